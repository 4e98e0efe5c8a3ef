"""A TCP relay to a server on loopback, which tests cut to cause an outage for one consumer."""

import socket
import threading
from contextlib import suppress


class Link:
    def __init__(self, port):
        self._target = ("127.0.0.1", port)
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._sockets = []
        self._lock = threading.Lock()
        self._is_cut = False
        self.port = self._listener.getsockname()[1]
        self.accepted = self.refused = 0
        self.sent = bytearray()
        """All bytes that clients have sent."""

    def __enter__(self):
        threading.Thread(target=self._accept, daemon=True).start()
        return self

    def __exit__(self, *_):
        self.cut()
        hang_up(self._listener)
        self._listener.close()

    def cut(self):
        with self._lock:
            self._is_cut = True
            hang_up(*self._sockets)
            self._sockets.clear()

    def restore(self):
        self._is_cut = False

    def _accept(self):
        with suppress(OSError):
            while True:
                self._connect(self._listener.accept()[0])

    def _connect(self, client):
        with self._lock:
            if self._is_cut:
                self.refused += 1
                hang_up(client)
                return
            server = socket.create_connection(self._target)
            self._sockets += client, server
            self.accepted += 1
        threading.Thread(target=pump, args=(client, server, self.sent), daemon=True).start()
        threading.Thread(target=pump, args=(server, client, bytearray()), daemon=True).start()


def pump(source, sink, copy):
    with suppress(OSError):
        sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(65536):
            copy += data
            sink.sendall(data)
    hang_up(source, sink)


def hang_up(*sockets):
    """Unlike close, shutdown also ends the copies that forked consumers have inherited."""
    for one in sockets:
        with suppress(OSError):
            one.shutdown(socket.SHUT_RDWR)
