"""Pools of direct connections. Both clients use them where they can, because httpx takes several times the CPU time.

They use httpx for a supplied client, a proxy, a URL with credentials, or so that OpenTelemetry traces the request.
"""

import asyncio
import ssl
import sys
import time
import weakref
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any
from urllib.request import getproxies

import httpx

from . import _http
from ._attempts import NoReply, Reply, Send
from ._connection import AsyncConnection, Connection


def is_direct(base_url: str) -> bool:
    url = httpx.URL(base_url)
    return not url.userinfo and (url.host in _http.LOOPBACK or not {url.scheme, "all"} & getproxies().keys())


def find_pool[P: (Pool, AsyncPool)](pools: Sequence[P], step: Send) -> P | None:
    """Returns None if the request must go through httpx."""
    # The application may load the instrumentation at any time.
    if "opentelemetry.instrumentation.httpx" not in sys.modules:
        for pool in pools:
            if step.url.startswith(pool.prefix):
                return pool
    return None


def close_all(idle: deque[Any]) -> None:
    with suppress(IndexError):
        while True:
            idle.pop().close()


class _BasePool[C: (Connection, AsyncConnection)]:
    """Idle connections to one base URL. It needs no lock, because deque operations are atomic."""

    def __init__(self, base_url: str, tls: Callable[[], ssl.SSLContext]) -> None:
        self.prefix = f"{base_url}/"
        url = httpx.URL(self.prefix)
        self._tls = tls() if url.scheme == "https" else None
        self._address = url.raw_host.decode(), url.port or (443 if self._tls else 80)
        self._path = url.raw_path.decode()
        self._headers = f"host: {url.netloc.decode()}", "user-agent: dedup-client-python", "accept-encoding: identity"
        self._idle_max = _http.IDLE_CONNECTIONS_MAX
        self.idle: deque[C] = deque()

    def _take(self) -> C | None:
        try:
            while not (connection := self.idle.pop()).is_usable():
                connection.close()
        except IndexError:
            return None
        return connection

    def _put(self, connection: C) -> None:
        if connection.keep_alive and len(self.idle) < self._idle_max:
            self.idle.append(connection)
        else:
            connection.close()

    def _encode(self, step: Send) -> bytes:
        lines = [f"{step.method} {self._path}{step.url[len(self.prefix) :]} HTTP/1.1", *self._headers]
        for name, value in step.headers.items():
            if not (value.isascii() and value.isprintable()):
                raise ValueError(f"the {name} header must be printable ASCII")
            lines.append(f"{name}: {value}")
        if step.body is not None:
            lines.append(f"content-length: {len(step.body)}")
        return "\r\n".join(lines).encode() + b"\r\n\r\n" + (step.body or b"")


class Pool(_BasePool[Connection]):
    def __init__(self, base_url: str, tls: Callable[[], ssl.SSLContext]) -> None:
        super().__init__(base_url, tls)
        weakref.finalize(self, close_all, self.idle)

    def send(self, step: Send) -> Reply | NoReply:
        connection = None
        try:
            request = self._encode(step)
            deadline = time.monotonic() + step.timeout_s
            connection = self._take() or Connection(*self._address, self._tls, min(step.timeout_s, _http.CONNECT_S_MAX))
            reply = connection.exchange(request, deadline)
        except BaseException as error:
            return _abandon(connection, error)
        self._put(connection)
        return reply


class AsyncPool(_BasePool[AsyncConnection]):
    """For one event loop."""

    async def send(self, step: Send) -> Reply | NoReply:
        connection = None
        try:
            request = self._encode(step)
            deadline = time.monotonic() + step.timeout_s
            connection = self._take() or await AsyncConnection.open(*self._address, self._tls, min(step.timeout_s, _http.CONNECT_S_MAX))
            reply = await connection.exchange(request, deadline)
        except GeneratorExit:
            # The task is being destroyed, so its loop may be closed, or belong to a parent process.
            raise
        except BaseException as error:
            return _abandon(connection, error)
        self._put(connection)
        return reply

    async def aclose(self) -> None:
        """Requests in flight finish, and then close their connections."""
        self._idle_max = 0
        close_all(self.idle)
        await asyncio.sleep(0)


def _abandon(connection: Connection | AsyncConnection | None, error: BaseException) -> NoReply:
    """Closes the connection of a failed request. Raises the error again if it is an interrupt or a bug."""
    if connection is not None:
        connection.close()
    if not isinstance(error, (OSError, ValueError)):
        raise error
    return NoReply(connection is not None, f"{type(error).__name__}: {error}")
