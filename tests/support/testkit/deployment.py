"""Several homes on one Postgres server, for tests that run dedup's commands themselves."""

import gzip
import json
import signal
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from .instance import Instance
from .ports import free_port
from .postgres import Postgres, postgres_program
from .process import Process, run
from .wait import wait_until

SECRET = bytes(range(32)).hex()
ENVIRONMENT = {"DEDUP_SECRET": SECRET}
# Postgres settings for tests in which no server crashes. They need `allow_weak_durability`.
NOT_DURABLE = {"fsync": "off", "full_page_writes": "off"}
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
request_deadline_ms = 60000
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


def dump(url: str, *options: str) -> str:
    pg_dump = postgres_program("pg_dump", oldest=True)
    lines = run(pg_dump, *options, url, env={"PGTZ": "UTC"}).splitlines(keepends=True)
    # Older versions of psql do not know these commands.
    return "".join(line for line in lines if not line.startswith((r"\restrict", r"\unrestrict")))


@dataclass
class Deployment:
    """An executable and its homes. Each home is a database of the same name."""

    executable: Path
    homes: list[str]
    postgres: Postgres
    shards: dict[str, list[str]] = field(default_factory=dict)
    # By home. A home's name is its default region and prefix.
    regions: dict[str, str] = field(default_factory=dict)
    prefixes: dict[str, list[str]] = field(default_factory=dict)

    @property
    def directory(self) -> Path:
        return self.postgres.directory

    @property
    def port(self) -> int:
        return self.postgres.port

    @property
    def log(self) -> Path:
        return self.directory / "dedup.log"

    def sql(self, script: str, database: str = "eu", user: str = "postgres") -> str:
        return run(*self.postgres.psql(database, user), stdin=script).strip()

    def wait_for_sql(self, condition: str, database: str = "eu") -> None:
        query = f"SELECT {condition}"
        wait_until(lambda: self.sql(query, database) == "t", what=query, ignore=(RuntimeError,))

    def dump(self, home: str) -> str:
        return dump(self.postgres.dsn(home))

    def reset(self, dumps: Path | None = None) -> None:
        """Recreates every home, empty or from a directory of dumps, and migrates it."""
        for home in self.homes:
            self.sql(f"DROP DATABASE IF EXISTS {home} WITH (FORCE)", "postgres")
            self.sql(f"CREATE DATABASE {home} OWNER dedup_owner", "postgres")
            if dumps:
                self.sql(gzip.decompress((dumps / f"{home}.dump.gz").read_bytes()).decode(), home)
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
        return run(self.executable, *arguments, "--config", self.config(), env=ENVIRONMENT)

    def process(self, *arguments: str | Path, env: Mapping[str, str] | None = None) -> Process:
        """Returns an unstarted command, which shuts down gracefully at the end of its block."""
        command, env = [self.executable, *arguments], {**ENVIRONMENT, **(env or {})}
        return Process(command, self.log, env, death_signal=signal.SIGTERM)

    @contextmanager
    def serve(self, region: str = "eu", env: Mapping[str, str] | None = None) -> Iterator[Instance]:
        instance = Instance(free_port())
        config = self.config(region, instance.port)
        with self.process("serve", "--config", config, env=env) as process:
            process.wait_until_ready(instance.is_ready)
            yield instance

    def run_janitor(self, until: str, segment_ms: int = DAY_MS, warm_ms: int = DAY_MS) -> None:
        """Runs the janitor of eu until an SQL condition holds."""
        config = self.config(segment_ms=segment_ms, warm_ms=warm_ms)
        with self.process("janitor", "--config", config):
            self.wait_for_sql(until)


@contextmanager
def deploy(executable: Path, homes: list[str], **settings: str) -> Iterator[Deployment]:
    """Starts Postgres with dedup's roles. Prints the log of dedup's processes at the end."""
    # Newer servers can restore the dumps of the oldest version.
    with Postgres(settings={"timezone": "UTC", **settings}, trust=True, oldest=True) as postgres:
        deployment = Deployment(executable, homes, postgres)
        deployment.sql(ROLES, "postgres")
        deployment.log.touch()
        try:
            yield deployment
        finally:
            sys.stderr.write(deployment.log.read_text(errors="replace"))
