"""Warns when two handlers use one topic without a group, because each then skips the keys that the other has handled."""

from __future__ import annotations

import inspect
from functools import partial
from typing import Any

from .once import log

# Beyond these limits, further topics and handlers are not compared.
TOPICS_MAX = 1000
HANDLERS_MAX = 20

_handlers: dict[str, dict[object, str]] = {}


def note_handler(topic: str, handler: Any) -> None:
    """Call it for each handler that names no group. It warns once for each handler after the first."""
    while isinstance(handler, partial):
        handler = handler.func
    function = inspect.unwrap(handler)
    code = getattr(function, "__code__", None) or getattr(type(function).__call__, "__code__", None)
    if code is None or (topic not in _handlers and len(_handlers) >= TOPICS_MAX):
        return
    known, place = _handlers.setdefault(topic, {}), (code.co_filename, code.co_firstlineno)
    if place in known or len(known) >= HANDLERS_MAX:
        return
    known[place] = f"{getattr(function, '__qualname__', type(function).__qualname__)} ({place[0]}:{place[1]})"
    first, *others = list(known.values())
    if others:
        log.warning(
            "%s and %s share the keys of topic %s, so only one of them runs for each key; "
            "give them different groups to run both, or group='default' to share keys",
            first,
            known[place],
            topic,
        )
