"""Finds the transactions that a handler takes part in."""

from __future__ import annotations

import re
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any
from weakref import WeakSet

from .pending import PendingClaim, Transaction, Waiter

_COMMENTS = re.compile(r"(?:\s|\(|--[^\n]*|/\*.*?\*/)*", re.DOTALL)
_READ = re.compile(r"(?:SELECT|VALUES|TABLE|SHOW|SET|PRAGMA|EXPLAIN|DESCRIBE|FETCH|BEGIN|SAVEPOINT|RELEASE|ROLLBACK)\b", re.IGNORECASE)
_WITH = re.compile(r"WITH\b", re.IGNORECASE)
_CHANGE = re.compile(r"\b(?:INSERT|(?<!FOR )UPDATE|DELETE|MERGE)\b", re.IGNORECASE)
# `SELECT debit(…)` and `SELECT * FROM debit(…)` call a function for its effect.
_CALL = re.compile(r"SELECT\s+(\*\s+FROM\s+)?(?!(?:now|version|set_config|current_\w+|pg_(?!notify)\w+)\b)[\w.\"]+\s*\(", re.IGNORECASE)
_FROM = re.compile(r"\bFROM\b", re.IGNORECASE)

_current: ContextVar[Watch | None] = ContextVar("dedup_watch", default=None)


class Watch:
    """Collects the writes of the code in its `with` block, and of the tasks and threads that inherit that code's context."""

    def __init__(self, enclosing: list[Transaction]) -> None:
        self._enclosing = enclosing
        self._transactions: dict[Transaction, None] = {}
        self._parent: Watch | None = None
        self._is_active = False
        self.has_written = False
        self.teardown = Waiter()
        """Waits for the transactions that were open when a framework's response was ready, and its teardown began."""
        self.changed_sessions: WeakSet[Any] = WeakSet()
        """SQLAlchemy sessions in which objects were added, modified or deleted."""

    def __enter__(self) -> Watch:
        self._parent, self._is_active = _current.get(), True
        _current.set(self)
        return self

    def __exit__(self, *_: object) -> None:
        self._is_active = False
        # A coroutine that is being destroyed runs in another context.
        if _current.get() is self:
            _current.set(self._parent)

    def join(self, transaction: Transaction) -> None:
        self._transactions[transaction] = None

    def open_transactions(self) -> list[Transaction]:
        """A handler that has written elsewhere is not part of the enclosing transactions, whose rollback would not undo its work."""
        joined = dict.fromkeys(() if self.has_written else self._enclosing) | self._transactions
        return [transaction for transaction in joined if transaction.is_open]

    def settle_doomed(self) -> list[PendingClaim]:
        """Ends the claims that a database error has undone, so that their messages are not acknowledged."""
        doomed = [one for one in {*self._enclosing, *self._transactions} if one.is_open and one.is_doomed()]
        return [claim for one in doomed for claim in one.settle_innermost("rolled back")]


def is_watching() -> bool:
    return _current.get() is not None


def has_written() -> bool:
    """Whether the innermost running handler has written to a database."""
    watch = _current.get()
    return watch is not None and watch.has_written


def note_write(find: Callable[[], Transaction | None]) -> None:
    """`find` returns the transaction of the write, or None if the write committed by itself."""
    watch = _current.get()
    transaction = find() if watch is not None else None
    while watch is not None:
        if watch._is_active:
            watch.has_written = True
            if transaction is not None:
                watch.join(transaction)
        watch = watch._parent


def note_flush(transaction: Transaction) -> None:
    """A session's changes have become statements, which were noted for their connections."""
    watch = _current.get()
    while watch is not None:
        watch._transactions.pop(transaction, None)
        watch = watch._parent


def note_teardown() -> None:
    """The response is ready, but the framework has yet to run code that may commit."""
    if watch := _current.get():
        watch.teardown = Waiter()
        watch.teardown.wait_for(watch.open_transactions())


def note_session(session: object) -> None:
    if watch := _current.get():
        watch.changed_sessions.add(session)


def skip_comments(statement: str) -> int:
    """Returns the index of the first keyword."""
    comments = _COMMENTS.match(statement)
    return comments.end() if comments else 0


def is_write(statement: object) -> bool:
    """Anything that is not recognizably a read counts as a write."""
    if not isinstance(statement, str):
        return True
    start = skip_comments(statement)
    if _WITH.match(statement, start):
        return _CHANGE.search(statement, start) is not None
    if call := _CALL.match(statement, start):
        return bool(call[1]) or _FROM.search(statement, start) is None
    return _READ.match(statement, start) is None
