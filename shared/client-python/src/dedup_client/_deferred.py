"""Return values that stand for work that has not finished: threads, processes, futures, coroutines, generators and lazy iterators."""

import asyncio
import inspect
import multiprocessing
import threading
from collections.abc import AsyncGenerator, Callable, Generator, Iterator
from concurrent.futures import Future
from itertools import chain, islice
from subprocess import Popen
from typing import Any

from ._values import SCALARS, extends
from .results import StoredResult

READ_AHEAD_ITEMS_MAX = 100_000

_LAZY_MODULES = "itertools", "asyncio.tasks", "multiprocessing.pool"
_FINISHED = SCALARS | {bytes, StoredResult}
_CONTAINERS = frozenset((list, tuple, set, dict, frozendict))
_PLAIN = _FINISHED | _CONTAINERS


class NotAResult(TypeError):
    """The handler returned work that the client cannot wait for, so its outcome is unknown."""


def resolve(value: Any, has_effect: Callable[[], bool] = lambda: False) -> Any:
    """Returns a handler's final result, waiting for a future, thread or process if needed. Raises `NotAResult` for other deferred work.

    If the handler is known to have had an effect, it must not run again, so a lazy iterator is read into a list instead.
    """
    if type(value) in _FINISHED:
        return value
    while isinstance(value, Future) or (isinstance(value, asyncio.Future) and value.done()):
        value = value.result()
    objects = _objects(value)
    for wait in filter(None, map(_wait_method, objects)):
        wait()
    return _check(value, objects, has_effect)


async def resolve_async(value: Any, has_effect: Callable[[], bool] = lambda: False) -> Any:
    """Like `resolve`, but awaits any awaitable."""
    if type(value) in _FINISHED:
        return value
    while isinstance(value, Future) or inspect.isawaitable(value):
        result = await (asyncio.wrap_future(value) if isinstance(value, Future) else value)
        # Some ORM models and connection pools are awaitables that return themselves.
        if result is value:
            return value
        value = result
    if inspect.isasyncgen(value) and has_effect():
        return value
    for one in (objects := _objects(value)):
        if isinstance(one, asyncio.subprocess.Process) and not _has_pipe(one):
            await one.wait()
        elif wait := _wait_method(one):
            await asyncio.to_thread(wait)
    return _check(value, objects, has_effect)


def _objects(value: Any) -> list[Any]:
    """Returns the value or its items, without plain data."""
    items = value.values() if type(value) in (dict, frozendict) else value if type(value) in _CONTAINERS else (value,)
    return [item for item in items if type(item) not in _PLAIN]


def _wait_method(value: Any) -> Any:
    """A daemon may never end, and a subprocess with a pipe may not end until the caller has it."""
    if not _is_running(value) or getattr(value, "daemon", False) or _has_pipe(value):
        return None
    return None if isinstance(value, asyncio.subprocess.Process) else getattr(value, "join", None) or value.wait


def _has_pipe(value: Any) -> bool:
    return any((pipe := getattr(value, name, None)) and not getattr(pipe, "closed", False) for name in ("stdin", "stdout", "stderr"))


def _is_running(value: Any) -> bool:
    if isinstance(value, threading.Thread):
        return value.is_alive() and value not in (threading.current_thread(), threading.main_thread())
    if isinstance(value, multiprocessing.process.BaseProcess):
        return value in multiprocessing.active_children()
    if issubclass(type(value), (Popen, asyncio.subprocess.Process)):
        return (value.poll() if hasattr(value, "poll") else value.returncode) is None
    return extends(type(value), "multiprocessing.pool", "ApplyResult") and not value.ready()


def _check(value: Any, objects: list[Any], has_effect: Callable[[], bool]) -> Any:
    if type(value) in _CONTAINERS:
        # For example `[send(order) for order in orders]` with an async `send`.
        _reject(list(filter(_is_unfinished, objects)))
    elif objects and (_is_deferred(value) or _is_unfinished(value)):
        if isinstance(value, Iterator) and has_effect():
            items = list(islice(value, READ_AHEAD_ITEMS_MAX))
            return items if len(items) < READ_AHEAD_ITEMS_MAX else chain(items, value)
        _reject([value])
    return value


def _is_unfinished(value: Any) -> bool:
    if isinstance(value, (Future, asyncio.Future)):
        return not value.done() or value.cancelled() or value.exception() is not None
    if extends(type(value), "multiprocessing.pool", "ApplyResult"):
        return not value.successful()
    return inspect.iscoroutine(value) or _is_running(value)


def _is_deferred(value: Any) -> bool:
    if inspect.isawaitable(value) or isinstance(value, (Generator, AsyncGenerator)):
        return True
    # Other iterators, such as cursors, query results and files, only read the output of finished work.
    return isinstance(value, (map, filter, zip, enumerate)) or (isinstance(value, Iterator) and type(value).__module__ in _LAZY_MODULES)


def _reject(values: list[Any]) -> None:
    for value in values:
        # Python would add a "never awaited" warning to the error.
        if inspect.iscoroutine(value) and inspect.getcoroutinestate(value) == inspect.CORO_CREATED:
            value.close()
    if values:
        fix = "await it in an async handler and use the async API" if inspect.isawaitable(values[0]) else "finish the work before returning"
        raise NotAResult(f"the handler returned unfinished work ({type(values[0]).__name__}) instead of a result; {fix}")
