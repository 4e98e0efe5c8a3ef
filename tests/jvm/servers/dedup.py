"""The dedup service with its janitor, Postgres and Redis.

`dedup start` restarts a killed child at once, so it cannot stage an outage. This module runs the
same processes separately, with the restricted roles of a full deployment.
"""

import json
import os
import secrets
import urllib.error
import urllib.request
from contextlib import ExitStack
from pathlib import Path

from .host import ROOT, accepts_connections, free_port
from .postgres import Postgres
from .process import Process, find_program
from .server import Server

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

_http = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Dedup(Server):
    """One region, `eu`. Keys need no prefix, unless their topic sets `default_region`.

    `kill` and `start` act on the service process only. `user` is an application login with the
    role `dedup_app` and a schema of the same name. `settings` are extra `DEDUP_*` variables.
    `binary`, `config` and `env` let a test run other `dedup` commands.
    """

    user = "app"

    def __init__(self, settings: dict[str, str] | None = None) -> None:
        self.binary = Path(os.environ.get("DEDUP_BIN", ROOT / "target/debug/dedup")).resolve()
        self.url = f"http://127.0.0.1:{free_port()}"
        self.postgres = Postgres()
        self.password = secrets.token_hex(16)
        database = f"127.0.0.1:{self.postgres.port}/dedup"
        self.dsn = f"postgresql://{self.user}:{self.password}@{database}"
        self.jdbc_url = f"jdbc:postgresql://{database}"
        self.admin_dsn = self.postgres.dsn("dedup")
        self.admin_jdbc_url = f"{self.jdbc_url}?user=postgres&password={self.postgres.password}"
        self.env = {
            "DEDUP_SECRET": secrets.token_hex(32),
            "DEDUP_OWNER_PASSWORD": self.postgres.password,
            "DEDUP_HOME_EU_PASSWORD": self.postgres.password,
            "DEDUP_JANITOR_PASSWORD": self.postgres.password,
            **(settings or {}),
        }

    def create_topic(self, name: str, **policy: object) -> None:
        """Creates or replaces a topic. The default window is one day."""
        request = urllib.request.Request(
            f"{self.url}/v1/topics/{name}",
            json.dumps({"window_ms": 86_400_000, **policy}).encode(),
            {"content-type": "application/json"},
            method="PUT",
        )
        try:
            _http.open(request, timeout=60).close()
        except urllib.error.HTTPError as error:
            raise RuntimeError(f"cannot create the topic {name}: {error.read()!r}") from None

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
                redis_port=self._start_redis(cleanup),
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

    def _start_redis(self, cleanup: ExitStack) -> int:
        port = free_port()
        command = [find_program("redis-server"), "--bind", "127.0.0.1", "--port", str(port)]
        command += ["--save", "", "--maxmemory", "256mb", "--maxmemory-policy", "volatile-ttl"]
        redis = cleanup.enter_context(Process(command, self.directory / "redis.log"))
        redis.wait_until_ready(lambda: accepts_connections(port))
        return port

    def _command(self, name: str, *arguments: str) -> Process:
        command = [str(self.binary), name, "--config", str(self.config), *arguments]
        return Process(command, self.directory / f"{name}.log", self.env)

    def _is_ready(self) -> bool:
        try:
            _http.open(f"{self.url}/readyz", timeout=5).close()
        except OSError:
            return False
        return True
