"""The connection pools of `Client`."""

from collections import deque
from collections.abc import Callable, Sequence
from contextlib import closing
from functools import cache, partial
from typing import Any

import httpx

from . import _http, _stand_in, _threads
from ._attempts import NoReply, Reply, Send, Steps, drive
from ._pools import Pool, close_all, find_pool, is_direct
from ._process import PerProcess


class Transport:
    def __init__(self, urls: Sequence[str], supplied: httpx.Client | None) -> None:
        tls = cache(httpx.create_ssl_context)
        direct = [url for url in urls if supplied is None and is_direct(url)]
        self._open_httpx = partial(_http.open_client, httpx.Client, supplied, tls)
        self._new_connections: Callable[[], _Connections] = lambda: _Connections([Pool(url, tls) for url in direct])
        self._connections = PerProcess(self._new_connections, first=None if supplied is None else _Connections([], supplied))

    def send(self, step: Send) -> Reply | NoReply:
        return self._send(self._connections.get(), step)

    def run_anywhere[T](self, steps: Steps[T]) -> T:
        """Carries out the steps in the calling thread, which may be any, and also after `close`."""
        if not _threads.uses_greenlets():
            return drive(steps, self.send)
        # gevent's sockets belong to the thread that opened them.
        with closing(self._new_connections()) as own:
            return drive(steps, partial(self._send, own))

    def close(self) -> None:
        self._connections.get().close()

    def _send(self, connections: _Connections, step: Send) -> Reply | NoReply:
        if stand_in := _stand_in.active:
            return stand_in.send(step)
        if pool := find_pool(connections.direct, step):
            return pool.send(step)
        if (http := connections.http) is None or http.is_closed:
            http = connections.use(*self._open_httpx())
        try:
            reply = http.request(step.method, step.url, **_http.arguments(step))
        except httpx.RequestError as error:
            return _http.no_reply(error)
        return Reply(reply.status_code, reply.headers, reply.content)


class _Connections:
    """They open again after `close`, because a handler may still be running when a shutdown closes the client."""

    def __init__(self, direct: list[Pool], supplied: httpx.Client | None = None) -> None:
        self.direct, self.http = direct, supplied
        self.to_close: deque[Any] = deque([] if supplied is None else [supplied])

    def use(self, http: httpx.Client, to_close: list[Any]) -> httpx.Client:
        self.to_close += to_close
        self.http = http
        return http

    def close(self) -> None:
        self.http = None
        for idle in self.to_close, *(pool.idle for pool in self.direct):
            close_all(idle)
