"""A TCP server on a free loopback port, whose connections a test can cut."""

import socket
import threading
from abc import ABC, abstractmethod
from contextlib import suppress
from typing import Self


class Listener(ABC):
    """Serves each connection on its own thread, until `close` or the end of a `with` block."""

    def __init__(self) -> None:
        self._listener = socket.create_server(("127.0.0.1", 0), backlog=1024)
        self._connections: set[socket.socket] = set()
        self._connections_lock = threading.Lock()
        self.port: int = self._listener.getsockname()[1]
        self.url = f"http://127.0.0.1:{self.port}"
        self.is_up = True
        self.accepted = 0
        self.refused = 0
        threading.Thread(target=self._accept, daemon=True).start()

    @abstractmethod
    def serve(self, connection: socket.socket) -> None:
        """Serves one connection, which is closed afterwards."""

    def cut(self) -> None:
        """Closes every connection. Until `restore`, closes new ones and counts them as refused."""
        with self._connections_lock:
            self.is_up = False
            shut_down(*self._connections)

    def restore(self) -> None:
        self.is_up = True

    def close(self) -> None:
        shut_down(self._listener)
        self.cut()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _accept(self) -> None:
        with self._listener, suppress(OSError):
            while True:
                connection, _ = self._listener.accept()
                threading.Thread(target=self._run, args=(connection,), daemon=True).start()

    def _run(self, connection: socket.socket) -> None:
        # Tests kill clients and stop servers, so a broken connection is not an error.
        with connection, suppress(OSError):
            try:
                if self._admit(connection):
                    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    self.serve(connection)
            finally:
                with self._connections_lock:
                    self._connections.discard(connection)
                shut_down(connection)

    def _admit(self, connection: socket.socket) -> bool:
        with self._connections_lock:
            if not self.is_up:
                self.refused += 1
                return False
            self.accepted += 1
            self._connections.add(connection)
            return True


def shut_down(*sockets: socket.socket) -> None:
    """Unlike `close`, this wakes blocked threads and ends the copies in forked processes."""
    for one in sockets:
        with suppress(OSError):
            one.shutdown(socket.SHUT_RDWR)
