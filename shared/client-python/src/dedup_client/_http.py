"""How both clients use httpx."""

from __future__ import annotations

from copy import copy
from typing import Any, TypeVar

import httpcore
import httpx

from ._attempts import NoReply, Send

H = TypeVar("H", httpx.Client, httpx.AsyncClient)

# Proxy variables do not apply to these hosts.
LOOPBACK = ("localhost", "127.0.0.1", "::1")
IDLE_CONNECTIONS_MAX = 100
# An unreachable address must leave time for the next one.
CONNECT_S_MAX = 3.0

_UNSENT = (httpx.ConnectError, httpx.ConnectTimeout, httpx.PoolTimeout, httpx.UnsupportedProtocol)


def options() -> dict[str, Any]:
    direct = {str(httpx.URL(scheme="all", host=host)): None for host in LOOPBACK}
    return {"limits": httpx.Limits(max_connections=None, max_keepalive_connections=IDLE_CONNECTIONS_MAX), "mounts": direct}


def arguments(step: Send) -> dict[str, Any]:
    timeout = httpx.Timeout(step.timeout_s, connect=min(step.timeout_s, CONNECT_S_MAX))
    return {"content": step.body, "headers": dict(step.headers), "timeout": timeout}


def no_reply(error: Exception) -> NoReply:
    # This error quotes the invalid header, which may be the token.
    detail = "the request has an invalid header" if isinstance(error, httpx.LocalProtocolError) else error
    return NoReply(not isinstance(error, _UNSENT), f"{type(error).__name__}: {detail}")


def with_new_pools(http: H, created: list[Any] | None = None) -> H:
    """Copies a client with its settings but without its connections and locks. Appends the new pools to `created`.

    httpx has no public way to do this, and a supplied client's TLS and proxy settings cannot be read back.
    """
    created = [] if created is None else created
    new = copy(http)
    new.cookies = http.cookies
    new._transport = _renew(http._transport, created)
    new._mounts = {pattern: _renew(transport, created) for pattern, transport in http._mounts.items()}
    return new


def reopened(http: H, created: list[Any]) -> H:
    """Like `with_new_pools`, for a client that may have been closed."""
    new = with_new_pools(http, created)
    new._state = type(http._state).UNOPENED
    return new


def _renew(part: Any, created: list[Any]) -> Any:
    """Replaces the pools in a transport and in the transports that it wraps. Returns anything without a pool unchanged."""
    if isinstance(part, (httpcore.ConnectionPool, httpcore.AsyncConnectionPool)):
        pool: Any = copy(part)
        pool._connections, pool._requests, pool._optional_thread_lock = [], [], type(part._optional_thread_lock)()
        created.append(pool)
        return pool
    if hasattr(part, "handle_request") or hasattr(part, "handle_async_request"):
        members = getattr(part, "__dict__", {})
        if changed := {name: new for name, old in members.items() if not callable(old) and (new := _renew(old, created)) is not old}:
            return _with_own_attributes(part, changed)
    return part


def _with_own_attributes(original: Any, own: dict[str, Any]) -> Any:
    """Returns a copy that shares all other attributes with the original, because the application may still read or set them."""

    def attribute(name: str) -> property:
        return property(lambda _: own[name], lambda _, value: own.update({name: value}))

    new = copy(original)
    new.__dict__ = original.__dict__
    # Properties take precedence over the shared dictionary.
    new.__class__ = type(type(original).__name__, (type(original),), {"__slots__": (), **{name: attribute(name) for name in own}})
    return new
