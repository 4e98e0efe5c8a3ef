"""Starts the service, the proxy and the driver's own HTTP servers on free loopback ports."""

import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
DEDUP_BIN = os.environ.get("DEDUP_BIN", ROOT / "target/debug/dedup")
# Only a failing test waits this long.
TIMEOUT_S = int(os.environ.get("DEDUP_CONFORMANCE_TIMEOUT_S", "45"))
START_TIMEOUT_S = 120
# Ends every wait when pytest is interrupted.
stopping = threading.Event()


def wait_until(condition, description, timeout_s=TIMEOUT_S):
    deadline, pause_s = time.monotonic() + timeout_s, 0.005
    while not (value := condition()):
        assert time.monotonic() < deadline, f"timed out waiting for {description}"
        assert not stopping.wait(pause_s), "interrupted"
        pause_s = min(pause_s * 2, 0.3)
    return value


def connect(url, timeout_s=TIMEOUT_S):
    return HTTPConnection(url.removeprefix("http://"), timeout=timeout_s)


def call(url, method, path, body=None, timeout_s=TIMEOUT_S):
    """Sends JSON and returns the status and the decoded response."""
    with closing(connect(url, timeout_s)) as connection:
        connection.request(method, path, body and json.dumps(body).encode(), {"content-type": "application/json"})
        response = connection.getresponse()
        return response.status, json.load(response)


def call_ok(url, method, path, body=None):
    status, response = call(url, method, path, body)
    assert status < 300, response
    return response


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self):
        if self.headers["transfer-encoding"] == "chunked":
            self.body = b"".join(iter(self.read_chunk, b""))
        else:
            self.body = self.rfile.read(int(self.headers.get("content-length", 0)))
        self.server.serve_request(self)

    do_GET = do_PUT = do_PATCH = do_POST  # noqa: N815

    def read_chunk(self):
        return self.rfile.read(int(self.rfile.readline(), 16) + 2)[:-2]

    def write_chunk(self, chunk):
        self.wfile.write(b"%x\r\n%b\r\n" % (len(chunk), chunk))

    def send_head(self, status, headers):
        self.send_response_only(status)
        for name, value in headers:
            self.send_header(name, value)
        self.end_headers()

    def respond(self, status, headers, body):
        self.send_head(status, [*headers, ("content-length", len(body))])
        self.wfile.write(body)

    def respond_json(self, status, value):
        media_type = "application/json" if status < 400 else "application/problem+json"
        self.respond(status, [("content-type", media_type)], json.dumps(value).encode())


class Server(ThreadingHTTPServer):
    """Calls `serve_request`, which a subclass defines, on a thread for each connection."""

    request_queue_size = 128

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"

    def __enter__(self):
        threading.Thread(target=self.serve_forever, args=(0.1,), daemon=True).start()
        return self

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def handle_error(self, request, client_address):
        # Cancelled handlers and killed adapters drop their connections.
        if not isinstance(sys.exc_info()[1], ConnectionError):
            super().handle_error(request, client_address)


@contextmanager
def process(command, log, ready, stop=signal.SIGKILL):
    """Runs a command and yields the first true value of `ready()`. Stops the command and its children on exit."""
    with log.open("w") as output:
        child = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True)

    def started():
        assert child.poll() is None, f"{command[0]} exited: {log.read_text()[-2000:]}"
        return ready()

    try:
        yield wait_until(started, f"{command[0]} to start", START_TIMEOUT_S)
    finally:
        with suppress(ProcessLookupError):
            os.killpg(child.pid, stop)
        child.wait(START_TIMEOUT_S)


@contextmanager
def start_service():
    with tempfile.TemporaryDirectory(prefix="dedup-conformance.") as name:
        directory = Path(name)
        # Under root, Postgres and Redis run as other users.
        directory.chmod(0o755)
        log = directory / "start.log"
        command = [DEDUP_BIN, "start", "--data-dir", directory / "data", "--listen", "127.0.0.1:0"]
        with process(command, log, lambda: re.search(r"Region main: \S+:(\d+)\n", log.read_text()), signal.SIGTERM) as match:
            yield f"http://127.0.0.1:{match[1]}"


@contextmanager
def start_proxy(service, flags, log):
    ready = log.with_suffix(".ready")
    ready.unlink(missing_ok=True)
    addresses = ["--url", service, "--listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0", "--ready-file", ready]
    with process([DEDUP_BIN, "proxy", *addresses, *flags], log, ready.exists):
        addresses = json.loads(ready.read_text())
        yield f"http://{addresses['listen']}", f"http://{addresses['admin_listen']}"
