"""Redis without persistence."""

from contextlib import ExitStack

from .paths import find_program
from .ports import accepts_connections, free_port
from .process import Process
from .server import Server


class Redis(Server):
    """`options` are further arguments of `redis-server`."""

    def __init__(self, *options: str) -> None:
        self._options = options
        self.port = free_port()
        self.url = f"redis://127.0.0.1:{self.port}"

    def _prepare(self, cleanup: ExitStack) -> Process:
        command = [find_program("redis-server"), "--bind", "127.0.0.1", "--port", str(self.port)]
        return Process([*command, "--save", "", *self._options], self.directory / "redis.log")

    def _is_ready(self) -> bool:
        return accepts_connections(self.port)
