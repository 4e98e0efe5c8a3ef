"""A TCP proxy that can be cut. One stands between each instance and each remote home."""

import socket
import threading
from contextlib import suppress


class Link:
    def __init__(self, target_port: int) -> None:
        self.is_up = True
        self._target = ("127.0.0.1", target_port)
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._sockets: set[socket.socket] = set()
        self._lock = threading.Lock()
        self.port = int(self._listener.getsockname()[1])
        threading.Thread(target=self._accept, daemon=True).start()

    def cut(self) -> None:
        """Closes every connection, and closes new ones until `restore`."""
        with self._lock:
            self.is_up = False
            for connection in self._sockets:
                shut_down(connection)

    def restore(self) -> None:
        self.is_up = True

    def close(self) -> None:
        self.cut()
        shut_down(self._listener)
        self._listener.close()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                threading.Thread(target=self._serve, args=(client,), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with client, socket.socket() as server, suppress(OSError):
            with self._lock:
                if not self.is_up:
                    return
                server.connect(self._target)
                self._sockets |= {client, server}
            responses = threading.Thread(target=forward, args=(server, client), daemon=True)
            responses.start()
            forward(client, server)
            responses.join()
            with self._lock:
                self._sockets -= {client, server}


def forward(source: socket.socket, target: socket.socket) -> None:
    with suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(65_536):
            target.sendall(data)
    shut_down(source)
    shut_down(target)


def shut_down(connection: socket.socket) -> None:
    with suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
