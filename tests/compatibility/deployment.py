"""Runs one release of dedup against a temporary Postgres server."""

import json
import os
import random
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

Json = dict[str, Any]

SECRET = bytes(range(32)).hex()
TIMEOUT_S = 60
# Outside the ephemeral range, where any connection could take a port before its server binds it.
UNUSED_PORTS = random.SystemRandom().sample(range(7_000, 10_000), 3_000)
# The caller's DEDUP_* and PG* variables must not redirect anything to another server.
ENVIRONMENT = {"PATH": os.environ["PATH"], "DEDUP_SECRET": SECRET, "PGTZ": "UTC"}
ROLES = """
CREATE ROLE dedup_owner LOGIN CREATEROLE;
CREATE ROLE dedup_service;
CREATE ROLE dedup_janitor ROLE dedup_owner;
CREATE ROLE dedup_app;
CREATE ROLE dedup_svc LOGIN IN ROLE dedup_service;
CREATE ROLE dedup_jan LOGIN IN ROLE dedup_janitor;
CREATE ROLE dedup_caller LOGIN IN ROLE dedup_app;
"""
CONFIG = """
region = "{region}"
listen = "127.0.0.1:{port}"
drain_ms = 0
[log]
level = "error"
[janitor]
user = "dedup_jan"
segment_ms = {segment_ms}
segments_ahead = 1
warm_ms = {warm_ms}
pause_ms = 50
layout_pause_ms = 20
clock_hold_ms = 0
"""
HOME_CONFIG = """
[[homes]]
name = "{home}"
region = "{region}"
prefixes = {prefixes}
postgres = "host=127.0.0.1 port={port} user=dedup_svc dbname={home}"
"""
DAY_MS = 86_400_000


def run(*command: str | Path, stdin: str = "", user: str | None = None) -> str:
    """Returns a command's standard output, or raises an error that contains all its output."""
    done = subprocess.run(
        command,
        input=stdin,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        env=ENVIRONMENT,
        user=user,
        cwd="/",
    )
    if done.returncode != 0:
        raise RuntimeError(f"{command} failed:\n{done.stdout}{done.stderr}")
    return done.stdout


@contextmanager
def background(*command: str | Path, user: str | None = None) -> Iterator[None]:
    """Runs a command until the block ends."""
    with subprocess.Popen(command, env=ENVIRONMENT, user=user, cwd="/") as process:
        try:
            yield
        finally:
            process.send_signal(signal.SIGINT)
            try:
                process.wait(TIMEOUT_S)
            finally:
                process.kill()


def wait_until(description: str, condition: Callable[[], object]) -> None:
    """Polls until the condition is true. Failed connections and commands count as false."""
    deadline = time.monotonic() + TIMEOUT_S
    last_error = None
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except (OSError, RuntimeError) as error:
            last_error = error
        time.sleep(0.1)
    raise TimeoutError(f"timed out waiting for: {description}") from last_error


def free_port() -> int:
    """Returns a free loopback port that no earlier call has returned."""
    while True:
        port = UNUSED_PORTS.pop()
        with suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return port


def postgres_program(name: str) -> Path:
    """Prefers the oldest installed version, because newer servers can restore its dumps."""
    found = min(Path("/usr/lib/postgresql").glob(f"*/bin/{name}"), default=None)
    return found or Path(name)


def dump(url: str, *options: str) -> str:
    lines = run(postgres_program("pg_dump"), *options, url).splitlines(keepends=True)
    # Older versions of psql do not know these commands.
    return "".join(line for line in lines if not line.startswith((r"\restrict", r"\unrestrict")))


class Session:
    """An open `psql` process, for queries that run too often to start one each time."""

    def __init__(self, url: str) -> None:
        self._process = subprocess.Popen(
            [postgres_program("psql"), "-XqAt", "-vON_ERROR_STOP=1", url],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            env=ENVIRONMENT,
        )

    def value(self, query: str) -> str:
        """Runs a query that returns one row."""
        assert self._process.stdin and self._process.stdout
        print(f"{query};", file=self._process.stdin, flush=True)
        if not (line := self._process.stdout.readline()):
            raise RuntimeError(f"psql failed: {query}")
        return str(line).strip()

    def close(self) -> None:
        self._process.communicate()


@dataclass
class Instance:
    """A running `dedup serve`."""

    port: int

    def request(self, method: str, path: str, body: Json | None = None) -> tuple[int, str]:
        payload = None if body is None else json.dumps(body)
        with closing(HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT_S)) as connection:
            connection.request(method, path, payload, {"Content-Type": "application/json"})
            response = connection.getresponse()
            return response.status, response.read().decode()

    def call(self, method: str, path: str, body: Json | None = None) -> Json:
        """Sends a request that must succeed."""
        status, text = self.request(method, path, body)
        if status >= 300:
            raise RuntimeError(f"{method} {path} {body} returned {status}: {text}")
        return dict(json.loads(text))


@dataclass
class Deployment:
    """An executable and its homes. Each home is a database of the same name."""

    executable: Path
    homes: list[str]
    directory: Path
    port: int
    shards: dict[str, list[str]] = field(default_factory=dict)
    # By home. A home's name is its default region and prefix.
    regions: dict[str, str] = field(default_factory=dict)
    prefixes: dict[str, list[str]] = field(default_factory=dict)

    def url(self, database: str, user: str = "postgres") -> str:
        return f"postgresql://{user}@127.0.0.1:{self.port}/{database}"

    def sql(self, script: str, database: str = "eu", user: str = "postgres") -> str:
        psql = postgres_program("psql")
        return run(
            psql, "-XqAt", "-vON_ERROR_STOP=1", self.url(database, user), stdin=script
        ).strip()

    def wait_for_sql(self, condition: str, database: str = "eu") -> None:
        wait_until(condition, lambda: self.sql(f"SELECT {condition}", database) == "t")

    def dump(self, home: str) -> str:
        return dump(self.url(home))

    def reset(self, dumps: Path | None = None) -> None:
        """Recreates every home, empty or from a directory of dumps, and migrates it."""
        for home in self.homes:
            self.sql(f"DROP DATABASE IF EXISTS {home} WITH (FORCE)", "postgres")
            self.sql(f"CREATE DATABASE {home} OWNER dedup_owner", "postgres")
            if dumps:
                self.sql((dumps / f"{home}.dump").read_text(), home)
        # `dedup migrate` also reads the other homes.
        for home in self.homes:
            self.dedup("migrate", "--owner", "dedup_owner", "--home", home)

    def freeze_clock(self, now_ms: int) -> None:
        for home in self.homes:
            self.sql(
                "CREATE OR REPLACE FUNCTION dedup.now() RETURNS timestamptz LANGUAGE sql "
                f"AS 'SELECT to_timestamp({now_ms} / 1000.0)'",
                home,
            )

    def config(
        self, region: str = "eu", port: int = 0, segment_ms: int = DAY_MS, warm_ms: int = DAY_MS
    ) -> Path:
        text = CONFIG.format(region=region, port=port, segment_ms=segment_ms, warm_ms=warm_ms)
        for home in self.homes:
            text += HOME_CONFIG.format(
                home=home,
                region=self.regions.get(home, home),
                prefixes=json.dumps(self.prefixes.get(home, [home])),
                port=self.port,
            )
        if self.shards:
            text += "[shards]\n"
            text += "".join(f"{name} = {homes}\n" for name, homes in self.shards.items())
        path = self.directory / f"{region}-{port}-{segment_ms}-{warm_ms}.toml"
        path.write_text(text)
        return path

    def dedup(self, *arguments: str | Path) -> str:
        return run(self.executable, *arguments, "--config", self.config())

    @contextmanager
    def serve(self, region: str = "eu") -> Iterator[Instance]:
        instance = Instance(free_port())
        with background(self.executable, "serve", "--config", self.config(region, instance.port)):
            wait_until("/readyz", lambda: instance.request("GET", "/readyz")[0] == 200)
            yield instance

    def run_janitor(self, until: str, segment_ms: int = DAY_MS, warm_ms: int = DAY_MS) -> None:
        """Runs the janitor of eu until an SQL condition holds."""
        config = self.config(segment_ms=segment_ms, warm_ms=warm_ms)
        with background(self.executable, "janitor", "--config", config):
            self.wait_for_sql(until)


@contextmanager
def deploy(executable: Path, homes: list[str], *postgres_options: str) -> Iterator[Deployment]:
    """Starts a Postgres server with dedup's roles, and deletes it when the block ends."""
    user = "postgres" if os.geteuid() == 0 else None
    with tempfile.TemporaryDirectory(prefix="dedup-record-") as directory:
        if user:
            shutil.chown(directory, user)
        deployment = Deployment(executable, homes, Path(directory), free_port())
        data = f"-D{directory}/postgres"
        options = ["--no-sync", "--auth=trust", "--encoding=UTF8", "--locale=C", "-Upostgres"]
        run(postgres_program("initdb"), data, *options, user=user)
        options = [
            f"-p{deployment.port}",
            "-h127.0.0.1",
            f"-k{directory}",
            "--log_min_messages=panic",
            *postgres_options,
        ]
        with background(postgres_program("postgres"), data, *options, user=user):
            deployment.wait_for_sql("true", "postgres")
            deployment.sql(ROLES, "postgres")
            yield deployment
