"""Stops an inbox handler before it separates its writes from its inbox row, by committing early or writing on another connection."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import NoReturn

from ..call_errors import ConfigurationError
from .watch import is_write, skip_comments

MISCONFIGURED = "inbox-misconfigured"
ROLLED_BACK = (
    "an inbox handler returned although its transaction was rolled back or closed; "
    "let database errors propagate, or catch them outside a savepoint (atomic() or begin_nested())"
)

# Narrower than `is_write`, because a read on another connection must never be refused.
_DML = re.compile(r"(?:INSERT|UPDATE|DELETE|REPLACE|MERGE|WITH)\b", re.IGNORECASE)
_END = re.compile(r"(?:COMMIT|END|ABORT|ROLLBACK(?!\s+(?:\w+\s+)?TO\b))\b", re.IGNORECASE)
_MYSQL_IMPLICIT_COMMIT = re.compile(r"(?:BEGIN|START|ALTER|RENAME|TRUNCATE|LOCK|(?:CREATE|DROP)(?!\s+TEMPORARY))\b", re.IGNORECASE)

_COMMITS = "an inbox handler must not commit or end its transaction, which commits after it returns; use flush() or a savepoint"
_WRITES_ELSEWHERE = (
    "an inbox handler wrote outside the transaction that holds its key; "
    "name the database that it writes to with Inbox(using=...) or Inbox(session=...), and do not roll back or close it"
)

_current: ContextVar[Guard | None] = ContextVar("dedup_guard", default=None)


class Guard:
    """Covers the code in its `with` block, and the tasks and threads that inherit that code's context."""

    def __init__(self, connection: object, dialect: str, session: object = None) -> None:
        self.connection, self.session = connection, session
        self.is_mysql = dialect in ("mysql", "mariadb")
        self.is_active = False
        self.violation: ConfigurationError | None = None

    def __enter__(self) -> None:
        self.is_active, self._token = True, _current.set(self)
        _by_owner.setdefault(id(self.connection), self)
        if self.session is not None:
            _by_owner.setdefault(id(self.session), self)

    def __exit__(self, *_: object) -> None:
        self.is_active = False
        for owner in self.connection, self.session:
            if _by_owner.get(id(owner)) is self:
                del _by_owner[id(owner)]
        _current.reset(self._token)

    def refuse(self, message: str) -> NoReturn:
        self.violation = ConfigurationError(message, code=MISCONFIGURED)
        raise self.violation


# The outermost guard of each connection and session. A commit is refused in any thread, whatever its context.
_by_owner: dict[int, Guard] = {}


@contextmanager
def suspended() -> Iterator[None]:
    """Allows writes on other connections."""
    token = _current.set(None)
    try:
        yield
    finally:
        _current.reset(token)


def before_statement(connection: object, statement: object) -> None:
    if not _by_owner or not isinstance(statement, str):
        return
    start, holder, guard = skip_comments(statement), _by_owner.get(id(connection)), _current.get()
    if holder and (_END.match(statement, start) or (holder.is_mysql and _MYSQL_IMPLICIT_COMMIT.match(statement, start))):
        holder.refuse(f"{_COMMITS} instead of {statement[start:].split()[0]}")
    if guard and guard.is_active and connection is not guard.connection and _DML.match(statement, start) and is_write(statement):
        guard.refuse(_WRITES_ELSEWHERE)


def before_change(session: object) -> None:
    """An object of this SQLAlchemy session is about to be added, modified or deleted."""
    guard = _current.get()
    if guard and guard.is_active and session is not None and session is not guard.session:
        guard.refuse(_WRITES_ELSEWHERE)


def before_commit(owner: object) -> None:
    if guard := _by_owner.get(id(owner)):
        guard.refuse(_COMMITS)
