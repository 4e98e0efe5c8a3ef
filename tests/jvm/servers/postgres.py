"""Postgres servers."""

import os
import secrets
import signal
import subprocess
from contextlib import ExitStack, suppress
from pathlib import Path

from .host import free_port, wait_until
from .process import Process, find_program
from .server import Server

SETTINGS = {
    "listen_addresses": "127.0.0.1",
    "unix_socket_directories": "",
    "max_connections": 200,
    # Keeps the segments in the data directory, where they are deleted with it.
    "dynamic_shared_memory_type": "mmap",
}


class Postgres(Server):
    """The superuser is `postgres`, with `password`."""

    def __init__(self, cache_mb: int = 128) -> None:
        self._settings = SETTINGS | {"shared_buffers": f"{cache_mb}MB"}
        self.port = free_port()
        self.password = secrets.token_hex(16)

    def dsn(self, database: str) -> str:
        return f"postgresql://postgres:{self.password}@127.0.0.1:{self.port}/{database}"

    def execute(self, database: str, *statements: str) -> None:
        command = [_program("psql"), "-X", "-v", "ON_ERROR_STOP=1", self.dsn(database)]
        command += [f"--command={statement}" for statement in statements]
        Process(command, self.directory / "psql.log").run()

    def kill(self) -> None:
        """Kills the backends too, because they would block the next start."""
        if not self.process.running:
            return
        pid = self.process.pid
        self.process.send_signal(signal.SIGSTOP)
        children = subprocess.run(["pgrep", "-P", str(pid)], capture_output=True, timeout=60)
        backends = [int(child) for child in children.stdout.split()]
        for backend in backends:
            with suppress(ProcessLookupError):
                os.kill(backend, signal.SIGKILL)
        wait_until(lambda: all(map(_has_exited, backends)), what="Postgres backends to exit")
        super().kill()

    def _prepare(self, cleanup: ExitStack) -> Process:
        data = self.directory / "data"
        password = self.directory / "password"
        password.write_text(self.password)
        password.chmod(0o644)
        initdb = [_program("initdb"), f"--pgdata={data}", f"--pwfile={password}", "--no-sync"]
        initdb += ["--username=postgres", "--auth=scram-sha-256", "--encoding=UTF8", "--locale=C"]
        Process(initdb, self.directory / "initdb.log", unprivileged=True).run()
        settings = [f"--{name}={value}" for name, value in self._settings.items()]
        return Process(
            [_program("postgres"), "-D", data, "-p", str(self.port), *settings],
            self.directory / "postgres.log",
            unprivileged=True,
            # An immediate shutdown, which also frees the System V shared memory.
            death_signal=signal.SIGQUIT,
        )

    def _is_ready(self) -> bool:
        command = [_program("pg_isready"), "--quiet", "--dbname", self.dsn("postgres")]
        return subprocess.run(command, timeout=60).returncode == 0


class AppPostgres(Postgres):
    """An application's own server, without dedup. `user` owns `database` and can create others."""

    database = "app"
    user = "app"
    _has_user = False

    @property
    def jdbc_url(self) -> str:
        return f"jdbc:postgresql://127.0.0.1:{self.port}/{self.database}"

    def start(self) -> None:
        super().start()
        if not self._has_user:
            self.execute(
                "postgres",
                f"CREATE ROLE {self.user} LOGIN CREATEDB PASSWORD '{self.password}'",
                f"CREATE DATABASE {self.database} OWNER {self.user}",
            )
            self._has_user = True


def _program(name: str) -> str:
    if directory := os.environ.get("DEDUP_POSTGRES_BIN"):
        return find_program(name, directory)
    return find_program(name, *sorted(Path("/usr/lib/postgresql").glob("*/bin"), reverse=True))


def _has_exited(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "Z"
    except OSError:
        return True
