"""The life cycle that all servers share."""

from abc import ABC, abstractmethod
from contextlib import ExitStack
from pathlib import Path
from typing import Self

from .paths import work_dir
from .process import Process


class Server(ABC):
    """A server with its own directory, which runs for the duration of a `with` block."""

    directory: Path
    process: Process

    def __enter__(self) -> Self:
        with ExitStack() as cleanup:
            self.directory = cleanup.enter_context(work_dir())
            self.process = self._prepare(cleanup)
            cleanup.callback(self.process.close)
            self.start()
            self._cleanup = cleanup.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._cleanup.close()

    def start(self) -> None:
        """Starts the server on its existing data and port, and waits until it is ready."""
        self.process.start()
        self.process.wait_until_ready(self._is_ready)

    def kill(self) -> None:
        """Ends the server with SIGKILL."""
        self.process.kill()

    @abstractmethod
    def _prepare(self, cleanup: ExitStack) -> Process:
        """Creates the data, starts supporting processes and returns the unstarted main process."""

    @abstractmethod
    def _is_ready(self) -> bool: ...
