"""HTTP/1.1 connections on a blocking socket and on asyncio. A request takes a fraction of the CPU time of httpx.

Each carries one request at a time. It raises OSError, or ValueError for an invalid response; the caller must then close it.
"""

import asyncio
import ipaddress
import select
import socket
import ssl
import time
from contextlib import suppress
from typing import Self, cast

from ._attempts import Reply
from ._response import ResponseParser

# Load balancers drop idle connections without notice.
IDLE_S_MAX = 5.0
RECEIVE_BYTES = 64 * 1024


class Connection:
    def __init__(self, host: str, port: int, tls: ssl.SSLContext | None, timeout_s: float) -> None:
        self._idle_until = 0.0
        self.keep_alive = False
        self._parser = ResponseParser()
        deadline = time.monotonic() + timeout_s
        self._socket = _connect(host, port, deadline)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls is not None:
            self._socket.settimeout(_left_s(deadline))
            self._socket = tls.wrap_socket(self._socket, server_hostname=host)

    def is_usable(self) -> bool:
        return time.monotonic() <= self._idle_until and not _is_readable(self._socket)

    def exchange(self, request: bytes, deadline: float) -> Reply:
        self._socket.settimeout(_left_s(deadline))
        # The server may reject a large request and close the connection before it has read everything.
        with suppress(ConnectionError, ssl.SSLEOFError):
            self._socket.sendall(request)
        reply = None
        while reply is None:
            # A fixed timeout would restart with each packet.
            self._socket.settimeout(_left_s(deadline))
            reply = self._parser.feed(self._socket.recv(RECEIVE_BYTES))
        self.keep_alive, self._idle_until = self._parser.keep_alive, time.monotonic() + IDLE_S_MAX
        return reply

    def close(self) -> None:
        # No shutdown(): after a fork it would end the connection for the parent too.
        self._socket.close()


class AsyncConnection(asyncio.Protocol):
    """Belongs to the event loop that opened it."""

    _transport: asyncio.Transport

    def __init__(self) -> None:
        self._idle_until = 0.0
        self.keep_alive = False
        self._parser = ResponseParser()
        self._reply: asyncio.Future[Reply] | None = None

    @classmethod
    async def open(cls, host: str, port: int, tls: ssl.SSLContext | None, timeout_s: float) -> Self:
        """Shares the time among the host's addresses, because uvloop has no `happy_eyeballs_delay`."""
        loop, deadline = asyncio.get_running_loop(), time.monotonic() + timeout_s

        async def connect(address: str) -> Self:
            _, connection = await loop.create_connection(cls, address, port, ssl=tls, server_hostname=host if tls else None)
            return connection

        try:
            async with asyncio.timeout(timeout_s):
                *others, last = await _resolve(host, port)
                for n, address in enumerate(others):
                    with suppress(OSError):
                        async with asyncio.timeout(_left_s(deadline) / (len(others) + 1 - n)):
                            return await connect(address)
                return await connect(last)
        except TimeoutError:
            # asyncio's own error has no text.
            raise TimeoutError("timed out") from None

    def is_usable(self) -> bool:
        """Checks the socket too, because the loop may have been blocked or stopped since the server closed it."""
        if time.monotonic() > self._idle_until or self._transport.is_closing():
            return False
        own = self._transport.get_extra_info("socket")
        return own is not None and not _is_readable(own)

    async def exchange(self, request: bytes, deadline: float) -> Reply:
        if self._transport.is_closing():
            raise ConnectionResetError("the server closed the connection")
        loop = asyncio.get_running_loop()
        self._reply = loop.create_future()
        # Unlike `asyncio.timeout`, this keeps a response that arrived while the loop was blocked.
        timer = loop.call_later(_left_s(deadline), self._fail, TimeoutError("timed out"))
        try:
            self._transport.write(request)
            reply = await self._reply
        finally:
            timer.cancel()
            self._reply = None
        # The server may respond before it has read a large request.
        self.keep_alive = self._parser.keep_alive and not self._transport.get_write_buffer_size()
        self._idle_until = time.monotonic() + IDLE_S_MAX
        return reply

    def close(self) -> None:
        """The socket closes in the loop's next iteration."""
        self._transport.abort()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        if self._reply is None or self._reply.done():
            self.close()
            return
        try:
            if reply := self._parser.feed(data):
                self._reply.set_result(reply)
        except ValueError as error:
            self._fail(error)

    def eof_received(self) -> None:
        self.data_received(b"")

    def connection_lost(self, exc: Exception | None) -> None:
        self._fail(exc or ConnectionResetError("the server closed the connection"))

    def _fail(self, error: Exception) -> None:
        if self._reply is not None and not self._reply.done():
            self._reply.set_exception(error)


def _connect(host: str, port: int, deadline: float) -> socket.socket:
    """Shares the time among the host's addresses. `create_connection` would give each of them all of it."""
    *others, last = [str(address[0]) for *_, address in socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)]
    for n, address in enumerate(others):
        with suppress(OSError):
            return socket.create_connection((address, port), _left_s(deadline) / (len(others) + 1 - n))
    return socket.create_connection((last, port), _left_s(deadline))


async def _resolve(host: str, port: int) -> list[str]:
    """An IP address skips the loop's thread pool, which the application may have filled."""
    with suppress(ValueError):
        return [str(ipaddress.ip_address(host))]
    return [str(address[0]) for *_, address in await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)]


def _is_readable(idle: socket.socket) -> bool:
    """An idle connection is readable only if the server closed it or sent unexpected data."""
    if not hasattr(select, "poll"):
        return bool(select.select([idle], [], [], 0)[0])
    poll = select.poll()
    poll.register(idle, select.POLLIN)
    return bool(poll.poll(0))


def _left_s(deadline: float) -> float:
    if (left_s := deadline - time.monotonic()) <= 0:
        raise TimeoutError("timed out")
    return left_s
