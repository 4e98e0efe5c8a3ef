"""Two instances and a proxy in eu, one instance in us, and another service beside them."""

import subprocess
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from deployment import (
    DAY_MS,
    ENVIRONMENT,
    TIMEOUT_S,
    Deployment,
    Instance,
    background,
    deploy,
    free_port,
    run,
    wait_until,
)
from prometheus_server import PROMETHEUS3, PUSHED_JOB, SETUPS, start_prometheus

INSTANCES = ["eu-1", "eu-2", "us-1"]
PROCESSES = [*INSTANCES, "proxy"]
# Far above anything that dedup reports, so that a sum that includes them stands out.
NEIGHBOUR_METRICS = b"""\
process_cpu_seconds_total 1e12
process_open_fds 1e12
process_resident_memory_bytes 1e12
process_start_time_seconds 1e12
target_info{service_name="orders",service_version="9"} 1
orders_total{otel_metric_overflow="true"} 1
"""


class Neighbour(BaseHTTPRequestHandler):
    """Serves another service's metrics, and is the proxy's backend."""

    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.send_header("Content-Length", str(len(NEIGHBOUR_METRICS)))
        self.end_headers()
        self.wfile.write(NEIGHBOUR_METRICS)

    do_POST = do_GET  # noqa: N815

    def log_message(self, *_: object) -> None:
        pass


class Cluster:
    def __init__(self, deployment: Deployment, stack: ExitStack) -> None:
        self.deployment = deployment
        self.apis = {name: Instance(free_port()) for name in PROCESSES}
        self.admin = {name: Instance(free_port()) for name in PROCESSES}
        self._running: dict[str, subprocess.Popen[bytes]] = {}
        directory = deployment.directory

        self._neighbour = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Neighbour))
        threading.Thread(target=self._neighbour.serve_forever, daemon=True).start()
        stack.callback(self._neighbour.shutdown)

        self._redis_port = free_port()
        options = ["--bind", "127.0.0.1", "--port", str(self._redis_port), "--save", ""]
        stack.enter_context(background("redis-server", *options, "--logfile", "/dev/null"))

        # It expires within a week, so that an alert fires.
        options = ["-x509", "-newkey", "ed25519", "-nodes", "-days", "3", "-subj", "/CN=localhost"]
        run("openssl", "req", *options, "-keyout", directory / "key", "-out", directory / "cert")

        ports = {name: admin.port for name, admin in self.admin.items()}
        self.prometheus = {
            setup: stack.enter_context(
                start_prometheus(setup, directory / setup, ports, self._neighbour.server_port)
            )
            for setup in SETUPS
        }
        stack.callback(self.kill_all)

    def _arguments(self, name: str) -> list[str | Path]:
        listen, admin = (f"127.0.0.1:{ports[name].port}" for ports in (self.apis, self.admin))
        if name == "proxy":
            return [
                "proxy",
                f"--url=http://127.0.0.1:{self.apis['eu-1'].port}",
                f"--upstream=http://127.0.0.1:{self._neighbour.server_port}",
                "--topic=other-calls",
                "--region=eu",
                f"--listen={listen}",
                f"--admin-listen={admin}",
            ]
        region, directory = name[:2], self.deployment.directory
        path = self.deployment.config(region, self.apis[name].port)
        text = f'instance = "{name}"\nadmin_listen = "{admin}"\n{path.read_text()}'
        if region == "eu":
            text += f'[redis]\nurl = "redis://127.0.0.1:{self._redis_port}"\ntimeout_ms = 1000\n'
        else:
            text += f'[tls]\ncertificate = "{directory}/cert"\nkey = "{directory}/key"\n'
            text += "admin = false\n"
        path.write_text(text)
        return ["serve", "--config", path]

    def start(self, name: str) -> None:
        namespace, service = PUSHED_JOB.split("/")
        environment = ENVIRONMENT | {
            "OTEL_SERVICE_NAME": service,
            "OTEL_RESOURCE_ATTRIBUTES": f"service.namespace={namespace}",
        }
        if PROMETHEUS3:
            receiver = f"http://127.0.0.1:{self.prometheus['otlp'].port}/api/v1/otlp/v1/metrics"
            environment |= {
                "OTEL_EXPORTER_OTLP_METRICS_ENDPOINT": receiver,
                "OTEL_METRIC_EXPORT_INTERVAL": "1000",
            }
        command = [self.deployment.executable, *self._arguments(name)]
        self._running[name] = subprocess.Popen(command, env=environment)
        wait_until(f"{name} to start", lambda: self.admin[name].request("GET", "/readyz")[0] == 200)

    def kill(self, name: str) -> None:
        process = self._running.pop(name)
        process.kill()
        process.wait(TIMEOUT_S)

    def kill_all(self) -> None:
        for name in list(self._running):
            self.kill(name)

    def advance_clock(self, days: int) -> None:
        for home in self.deployment.homes:
            self.deployment.sql(
                "CREATE OR REPLACE FUNCTION dedup.now() RETURNS timestamptz LANGUAGE sql "
                f"AS 'SELECT clock_timestamp() + make_interval(days => {days})'",
                home,
            )

    def build_filter(self) -> None:
        """Seals eu's segment, which is over a day old, so that the filter panels have data."""
        has_filter = "EXISTS (SELECT FROM dedup.segments WHERE filter_id IS NOT NULL)"
        self.deployment.run_janitor(has_filter, warm_ms=30 * DAY_MS)


@contextmanager
def start_cluster(executable: Path) -> Iterator[Cluster]:
    with deploy(executable, ["eu", "us"], "--jit=off") as deployment, ExitStack() as stack:
        deployment.reset()
        yield Cluster(deployment, stack)
