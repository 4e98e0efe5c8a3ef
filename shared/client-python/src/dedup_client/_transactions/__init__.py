"""Ties claims to the database transactions in which their handlers may have written.

`django` and `sqlalchemy` report events to `connection`, which gets its evidence from `driver`.
`watch` finds a handler's transactions, and `pending` holds the claims until those end. `Claim.join_transaction` has the rules.

Some writes leave no evidence, so the key of a handler that makes only those does not wait:

- An unflushed `session.delete()`, in a session that the handler has neither used nor received as an argument.
- A notification from a stored function or from `pg_notify` with a column alias. With asyncpg, also `NOTIFY`, and DDL that locks no table.
  On SQLite, all DDL.
- A write from a thread without the handler's `contextvars`, outside the caller's `begin()` or `atomic()` block.
- A call to the driver, such as `COPY`, after the last read on a connection that another thread has used, as in a sync FastAPI route.

With Django's autocommit off, `commit()` runs no callback, so it is noticed only at the thread's next statement or when the connection
closes. A raw `ROLLBACK` with mysqlclient, and a swallowed error of Django's `callproc()` or `copy()`, are not noticed at all.
"""

from __future__ import annotations

import re
import sys
from functools import cache

from ..once import log
from . import django, pending, sqlalchemy
from .watch import Watch, runner_id

__all__ = ["Watch", "enclosing", "install", "is_supported", "pending"]

_VERSIONS = {"django": ((4, 2), (6, 1)), "sqlalchemy": ((2, 0), (2, 1))}
_uninstalled = {
    "django.db": ("connections", django.install),
    "sqlalchemy": ("__version__", sqlalchemy.install_core),
    "sqlalchemy.orm": ("Session", sqlalchemy.install_orm),
}


@cache
def is_supported(framework: str) -> bool:
    version, (oldest, newest) = sys.modules[framework].__version__, _VERSIONS[framework]
    if not (supported := oldest <= tuple(map(int, re.findall(r"\d+", version)[:2])) <= newest):
        log.warning("%s %s is not supported, so keys do not wait for its commits; use %d.%d to %d.%d", framework, version, *oldest, *newest)
    return supported


def install() -> None:
    """Listens to the frameworks that the application has imported by now."""
    for name, (attribute, listen) in list(_uninstalled.items()):
        framework = name.partition(".")[0]
        # The attribute shows that the import has got far enough. Only one thread's `pop` succeeds.
        if hasattr(sys.modules.get(name), attribute) and _uninstalled.pop(name, None) is not None and is_supported(framework):
            listen()
    if hasattr(sys.modules.get("flask"), "request_finished"):
        _listen_to_flask()


@cache
def _listen_to_flask() -> None:
    for signal in sys.modules["flask"].got_request_exception, sys.modules["flask"].request_finished:
        # Flask before 2.3 has placeholder signals unless blinker is installed.
        if hasattr(signal, "receivers"):
            signal.connect(pending.note_failed_request)


def enclosing() -> list[pending.Transaction]:
    """Returns the open transactions of the calling thread or task."""
    install()
    return [*django.open_transactions(), *(one for one in pending.open_here() if one.runner == runner_id())]
