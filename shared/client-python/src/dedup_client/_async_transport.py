"""The connection pools of `AsyncClient`: one for each process and event loop."""

import asyncio
import os
import ssl
from collections.abc import AsyncGenerator, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from functools import cache, partial
from typing import Any

import anyio
import httpx

from . import _http, _stand_in
from ._attempts import NoReply, Reply, Send, Steps, drive
from ._pools import AsyncPool, find_pool, is_direct
from ._process import PerProcess
from ._transport import Transport

type _ByLoop = dict[asyncio.AbstractEventLoop, tuple[_Connections, AsyncGenerator[None]]]

TIMEOUT_SLACK_S = 0.2


class AsyncTransport:
    def __init__(self, urls: Sequence[str], supplied: httpx.AsyncClient | None) -> None:
        self._blocking = cache(lambda: Transport(urls, None))
        self._supplied = supplied
        self._pid = os.getpid()
        tls = cache(httpx.create_ssl_context)
        if supplied is None:
            # Reading the certificates later would block the event loop.
            tls()
        self._open_httpx = partial(_http.open_client, httpx.AsyncClient, supplied, tls)
        direct = [url for url in urls if supplied is None and is_direct(url)]
        self._new_pools: Callable[[], list[AsyncPool]] = lambda: [AsyncPool(url, tls) for url in direct]
        self._by_loop: PerProcess[_ByLoop] = PerProcess(dict)

    async def send(self, step: Send) -> Reply | NoReply:
        if stand_in := _stand_in.active:
            return await stand_in.send_async(step)
        connections = await self._for_this_loop()
        if pool := find_pool(connections.direct, step):
            return await pool.send(step)
        return await _send(self._httpx_client(connections), step)

    def run_anywhere[T](self, steps: Steps[T], origin: asyncio.AbstractEventLoop | None) -> T:
        """Carries out the steps without the application's event loop, which may be blocked."""
        if stand_in := _stand_in.active:
            return drive(steps, stand_in.send)
        if self._supplied is None:
            return self._blocking().run_anywhere(steps)
        if asyncio._get_running_loop() is None:
            return drive(steps, lambda step: self._send_from_thread(step, origin))
        with ThreadPoolExecutor(1) as thread:
            return thread.submit(copy_context().run, self.run_anywhere, steps, origin).result()

    def _send_from_thread(self, step: Send, origin: asyncio.AbstractEventLoop | None) -> Reply | NoReply:
        try:
            return asyncio.run(self._send_on_new_connection(step))
        except RuntimeError:
            # A third-party transport or authentication hook may be bound to the application's loop.
            if origin is None or not origin.is_running():
                raise
            return asyncio.run_coroutine_threadsafe(self.send(step), origin).result(step.timeout_s)

    async def _send_on_new_connection(self, step: Send) -> Reply | NoReply:
        http, created = self._open_httpx()
        try:
            return await _send(http, step)
        finally:
            for pool in created:
                await pool.aclose()

    async def aclose(self) -> None:
        """The pools of other loops close when those loops shut down."""
        if entry := self._by_loop.get().get(asyncio.get_running_loop()):
            await entry[1].aclose()
        if self._blocking.cache_info().currsize:
            self._blocking().close()
        # A forked child must not close its parent's connections.
        if self._supplied is not None and self._pid == os.getpid():
            await self._supplied.aclose()

    async def _for_this_loop(self) -> _Connections:
        by_loop, loop = self._by_loop.get(), asyncio.get_running_loop()
        if loop not in by_loop:
            # A loop that was closed without shutdown_asyncgens() leaves its sockets to the garbage collector.
            for other in list(by_loop):
                if other.is_closed():
                    by_loop.pop(other, None)
            connections = _Connections(self._new_pools())
            closer = _close_at_shutdown(by_loop, loop, connections)
            by_loop[loop] = connections, closer
            await anext(closer)
        return by_loop[loop][0]

    def _httpx_client(self, connections: _Connections) -> httpx.AsyncClient:
        if (http := connections.http) is None:
            http, created = self._open_httpx()
            connections.http = http
            connections.to_close += created
        if self._supplied is not None:
            # The application may have refreshed its credentials since the copy was made.
            http.auth, http.headers = self._supplied.auth, self._supplied.headers  # type: ignore[assignment]
        return http


class _Connections:
    """Those of one event loop."""

    def __init__(self, direct: list[AsyncPool]) -> None:
        self.direct = direct
        self.http: httpx.AsyncClient | None = None
        self.to_close: list[Any] = [*direct]


async def _send(http: httpx.AsyncClient, step: Send) -> Reply | NoReply:
    try:
        # httpx limits each phase separately. Its own timeout comes first, because it says whether the request was sent.
        with anyio.fail_after(step.timeout_s + TIMEOUT_SLACK_S):
            reply = await http.request(step.method, step.url, **_http.arguments(step))
    except (httpx.RequestError, ssl.SSLError, TimeoutError) as error:  # httpcore does not wrap every TLS error.
        return _http.no_reply(error)
    return Reply(reply.status_code, reply.headers, reply.content)


async def _close_at_shutdown(by_loop: _ByLoop, loop: asyncio.AbstractEventLoop, connections: _Connections) -> AsyncGenerator[None]:
    """asyncio has no shutdown hook, but `asyncio.run` closes suspended async generators after its tasks have ended."""
    try:
        yield
    finally:
        by_loop.pop(loop, None)
        for pool in connections.to_close:
            await pool.aclose()
