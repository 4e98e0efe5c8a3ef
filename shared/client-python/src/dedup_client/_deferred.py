"""Return values that stand for work that has not finished: futures, coroutines, generators and lazy iterators."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future
from itertools import chain, islice
from typing import Any

READ_AHEAD_ITEMS_MAX = 100_000

_SCALARS = frozenset((type(None), bool, int, float, str, bytes))
_CONTAINERS = frozenset((list, tuple, set, dict))
_PLAIN = _SCALARS | _CONTAINERS


class NotAResult(TypeError):
    """The handler returned work that the client cannot wait for."""


class StillRunning(NotAResult):
    """The returned work has already started, so its outcome is unknown."""


def resolve(value: Any, has_effect: Callable[[], bool] = lambda: False) -> Any:
    """Returns a handler's final result, waiting for a thread or process pool if needed. Raises `NotAResult` for other deferred work.

    If the handler is known to have had an effect, it must not run again, so a lazy iterator is read into a list instead.
    """
    if type(value) in _SCALARS:
        return value
    while isinstance(value, Future) or (isinstance(value, asyncio.Future) and value.done()):
        value = value.result()
    if type(value) in _CONTAINERS:
        # For example `[send(order) for order in orders]` with an async `send`.
        items = value.values() if type(value) is dict else value
        _reject([item for item in items if type(item) not in _PLAIN and _is_unfinished(item)])
    elif _is_deferred(value):
        if isinstance(value, Iterator) and has_effect():
            return _read_ahead(value)
        _reject([value])
    return value


async def resolve_async(value: Any, has_effect: Callable[[], bool] = lambda: False) -> Any:
    """Like `resolve`, but awaits any awaitable."""
    while isinstance(value, Future) or inspect.isawaitable(value):
        result = await (asyncio.wrap_future(value) if isinstance(value, Future) else value)
        # Some ORM models and connection pools are awaitables that return themselves.
        if result is value:
            return value
        value = result
    if inspect.isasyncgen(value) and has_effect():
        return value
    return resolve(value, has_effect)


def _read_ahead(iterator: Iterator[Any]) -> Iterable[Any]:
    items = list(islice(iterator, READ_AHEAD_ITEMS_MAX))
    return items if len(items) < READ_AHEAD_ITEMS_MAX else chain(items, iterator)


def _is_unfinished(value: Any) -> bool:
    if isinstance(value, (Future, asyncio.Future)):
        return not value.done() or value.cancelled() or value.exception() is not None
    return inspect.iscoroutine(value)


def _is_deferred(value: Any) -> bool:
    if inspect.isawaitable(value) or type(value).__module__ == "multiprocessing.pool":
        return True
    # Other iterators, such as cursors, query results and files, only read the output of finished work.
    is_generator = inspect.isgenerator(value) or inspect.isasyncgen(value)
    is_adapter = type(value) in (map, filter, zip, enumerate) or type(value).__module__.startswith(("itertools", "asyncio."))
    return is_generator or (is_adapter and isinstance(value, Iterator))


def _has_started(value: Any) -> bool:
    if inspect.iscoroutine(value):
        return inspect.getcoroutinestate(value) != inspect.CORO_CREATED
    if inspect.isgenerator(value):
        frame = value.gi_frame
        # Executor.map and as_completed return a new generator over work that is already running.
        from_pool = frame is not None and frame.f_globals.get("__name__", "").startswith(("concurrent.", "multiprocessing.", "asyncio."))
        return from_pool or inspect.getgeneratorstate(value) != inspect.GEN_CREATED
    if inspect.isasyncgen(value):
        return value.ag_frame is None or value.ag_frame.f_lineno != value.ag_code.co_firstlineno
    return isinstance(value, Future) or asyncio.isfuture(value) or type(value).__module__.startswith(("multiprocessing.", "asyncio."))


def _reject(values: list[Any]) -> None:
    if not values:
        return
    error = NotAResult
    for value in values:
        if _has_started(value):
            error = StillRunning
        elif inspect.iscoroutine(value) or inspect.isgenerator(value):
            value.close()
    fix = "await it in an async handler and use the async API" if inspect.isawaitable(values[0]) else "finish the work before returning"
    raise error(f"the handler returned unfinished work ({type(values[0]).__name__}) instead of a result; {fix}")
