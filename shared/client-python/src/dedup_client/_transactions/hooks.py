"""What the Django and SQLAlchemy hooks share. Neither framework reports every end of a transaction, so their methods are wrapped."""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from typing import Any

from .._uncertainty import is_unknown
from .pending import Fate

# libpq's PQTRANS_INERROR, as psycopg 2 and 3 report it.
_IN_ERROR = 3
_ER_LOCK_DEADLOCK = 1213


def wrap(cls: type, name: str, hook: Callable[..., Any]) -> None:
    """Replaces a method with `hook(original, self, *args, **kwargs)`."""
    original = getattr(cls, name)

    @wraps(original)
    def method(*args: Any, **kwargs: Any) -> Any:
        return hook(original, *args, **kwargs)

    setattr(cls, name, method)


def is_aborted(driver_connection: object) -> bool:
    """After an error, Postgres silently turns COMMIT into a rollback."""
    try:
        return getattr(getattr(driver_connection, "info", None), "transaction_status", None) == _IN_ERROR
    except Exception:
        return False


def is_mysql_deadlock(error: BaseException) -> bool:
    """MySQL has then rolled back the whole transaction, and silently begins another."""
    return error.args[:1] == (_ER_LOCK_DEADLOCK,)


def fate_of_failed_commit(error: BaseException, ambient: BaseException | None) -> Fate:
    """`ambient` is the exception that was already being handled when the commit began."""
    return "unknown" if getattr(error, "connection_invalidated", False) or is_unknown(error, ambient) else "rolled back"
