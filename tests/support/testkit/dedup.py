"""The dedup service with its janitor, Postgres and Redis."""

import os
import secrets
import signal
from contextlib import ExitStack
from pathlib import Path

from .deployment import SECRET
from .instance import Instance
from .paths import ROOT
from .ports import free_port
from .postgres import Postgres
from .process import Process
from .redis import Redis
from .server import Server

DEDUP_BIN = Path(os.environ.get("DEDUP_BIN", ROOT / "target/debug/dedup")).resolve()
# The defaults can expire on a busy machine.
LONG_LIMITS = {
    "DEDUP_REQUEST_DEADLINE_MS": "60000",
    "DEDUP_LIMITS__HEADER_TIMEOUT_MS": "60000",
    "DEDUP_REDIS__TIMEOUT_MS": "1000",
}
# Raises a debug build's internal timeouts. `Dedup` omits it, because outages would wait for them.
LONG_STORE_TIMEOUTS = {"DEDUP_TEST_TIMEOUT_MS": "10000"}
CONFIG = """\
region = "eu"
instance = "eu-test"
listen = "{listen}"
drain_ms = 0
pin_new_topics = true

[[homes]]
name = "eu"
region = "eu"
prefixes = ["eu"]
postgres = "host=127.0.0.1 port={postgres_port} user=dedup_svc dbname=dedup"

[janitor]
user = "dedup_jan"

[log]
format = "text"

[redis]
url = "redis://127.0.0.1:{redis_port}"
"""


class Dedup(Server):
    """One region, `eu`. Keys need no prefix, unless their topic sets `default_region`.

    `kill` and `start` act on the service process only. `user` is an application login with the
    role `dedup_app` and a schema of the same name. `settings` are extra `DEDUP_*` variables.
    `binary`, `config` and `env` let a test run other `dedup` commands.
    """

    user = "app"

    def __init__(self, settings: dict[str, str] | None = None) -> None:
        self.binary = DEDUP_BIN
        self.api = Instance(free_port())
        self.url = f"http://127.0.0.1:{self.api.port}"
        self.redis = Redis("--maxmemory", "256mb", "--maxmemory-policy", "volatile-ttl")
        self.postgres = Postgres()
        self.password = secrets.token_hex(16)
        database = f"127.0.0.1:{self.postgres.port}/dedup"
        self.dsn = f"postgresql://{self.user}:{self.password}@{database}"
        self.jdbc_url = f"jdbc:postgresql://{database}"
        self.admin_dsn = self.postgres.dsn("dedup")
        self.admin_jdbc_url = f"{self.jdbc_url}?user=postgres&password={self.postgres.password}"
        self.env = {
            "DEDUP_SECRET": SECRET,
            **LONG_LIMITS,
            "DEDUP_OWNER_PASSWORD": self.postgres.password,
            "DEDUP_HOME_EU_PASSWORD": self.postgres.password,
            "DEDUP_JANITOR_PASSWORD": self.postgres.password,
            **(settings or {}),
        }

    def create_topic(self, name: str, **policy: object) -> None:
        """Creates or replaces a topic. The default window is one day."""
        self.api.call("PUT", f"/v1/topics/{name}", {"window_ms": 86_400_000, **policy})

    def kill_postgres(self) -> None:
        self.postgres.kill()

    def start_postgres(self) -> None:
        self.postgres.start()

    def _prepare(self, cleanup: ExitStack) -> Process:
        if not self.binary.is_file():
            raise FileNotFoundError(f"{self.binary} does not exist; build it or set DEDUP_BIN")
        cleanup.enter_context(self.postgres)
        self._create_roles()
        self.config = self.directory / "dedup.toml"
        self.config.write_text(
            CONFIG.format(
                listen=self.url.removeprefix("http://"),
                postgres_port=self.postgres.port,
                redis_port=cleanup.enter_context(self.redis).port,
            )
        )
        self._command("migrate", "--owner", "dedup_owner").run()
        self.janitor = cleanup.enter_context(self._command("janitor"))
        return self._command("serve")

    def _create_roles(self) -> None:
        self.postgres.execute(
            "postgres",
            *(f"\\set {name} {self.postgres.password}" for name in ("owner", "service", "janitor")),
            f"\\include '{ROOT}/shared/store/bootstrap.sql'",
            "CREATE ROLE dedup_app",
            f"CREATE ROLE {self.user} LOGIN PASSWORD '{self.password}' IN ROLE dedup_app",
            f"GRANT CREATE ON DATABASE dedup TO {self.user}",
        )
        self.postgres.execute("dedup", f"CREATE SCHEMA AUTHORIZATION {self.user}")

    def _command(self, name: str, *arguments: str) -> Process:
        command = [str(self.binary), name, "--config", str(self.config), *arguments]
        return Process(command, self.directory / f"{name}.log", self.env)

    def _is_ready(self) -> bool:
        return self.api.is_ready()


class DedupStart(Server):
    """`dedup start` with one region, `main`.

    It restarts a killed child at once, so use `Dedup` to stage an outage.
    """

    def __init__(self, binary: Path = DEDUP_BIN) -> None:
        self.binary = binary
        self.api = Instance(free_port())
        self.url = f"http://127.0.0.1:{self.api.port}"

    def _prepare(self, cleanup: ExitStack) -> Process:
        # Under root, Postgres and Redis run as other users.
        self.directory.chmod(0o755)
        options = [f"--data-dir={self.directory}/data", f"--listen=127.0.0.1:{self.api.port}"]
        log = self.directory / "start.log"
        env = LONG_LIMITS | LONG_STORE_TIMEOUTS | {"DEDUP_DRAIN_MS": "0"}
        return Process([self.binary, "start", *options], log, env, death_signal=signal.SIGTERM)

    def _is_ready(self) -> bool:
        return "Ready" in self.process.output() and self.api.is_ready()
