"""Reports the transactions of Django's connections."""

from __future__ import annotations

import sys
import threading
import weakref
from collections.abc import Callable
from typing import Any

from . import guard, watch
from .hooks import fate_of_failed_commit, is_aborted, is_mysql_deadlock, wrap
from .pending import Transaction, Transactions, record

Method = Callable[..., Any]

_transactions = Transactions()
# Under `TestCase`, the savepoint of the application's outermost `atomic` block stands for its transaction.
_test_savepoints: weakref.WeakKeyDictionary[Transaction, str] = weakref.WeakKeyDictionary()
_connections: Any = None


def install() -> None:
    global _connections
    connection_class = sys.modules["django.db.backends.base.base"].BaseDatabaseWrapper
    wrap(connection_class, "commit", _commit)
    wrap(connection_class, "rollback", _roll_back)
    wrap(connection_class, "close", _roll_back)
    wrap(connection_class, "savepoint", _start_savepoint)
    wrap(connection_class, "savepoint_commit", _release_savepoint)
    wrap(connection_class, "savepoint_rollback", _roll_back_savepoint)
    for name in "execute", "executemany", "callproc":
        wrap(sys.modules["django.db.backends.utils"].CursorWrapper, name, _execute)
    _connections = sys.modules["django.db"].connections


def enclosing() -> list[Transaction]:
    if _connections is None or not sys.modules["django.conf"].settings.configured:
        return []
    in_blocks = [connection for connection in _connections.all(initialized_only=True) if connection.in_atomic_block]
    return [transaction for connection in in_blocks if (transaction := transaction_of(connection))]


def transaction_of(connection: Any) -> Transaction | None:
    if transaction := _transactions.find(connection):
        return transaction
    test_savepoint = None
    if any(getattr(block, "_from_testcase", False) for block in connection.atomic_blocks):
        # The outermost block has no savepoint.
        levels = zip(connection.atomic_blocks[::-1], connection.savepoint_ids[::-1], strict=False)
        own = [name for block, name in levels if name and not getattr(block, "_from_testcase", False)]
        if not own:
            return None
        test_savepoint = own[-1]
    elif connection.autocommit and not connection.in_atomic_block:
        return None
    transaction, reference = _transactions.get(connection), weakref.ref(connection)
    transaction.is_doomed = lambda: (owner := reference()) is not None and (owner.needs_rollback or is_aborted(owner.connection))
    if not connection.allow_thread_sharing:
        transaction.is_alive = threading.current_thread().is_alive
    if test_savepoint:
        _test_savepoints[transaction] = test_savepoint
    return transaction


def _execute(execute: Method, cursor: Any, *args: Any, **kwargs: Any) -> Any:
    guard.before_statement(cursor.db, args[0] if args else None)
    if transaction := _transactions.find(cursor.db):
        transaction.touch()
    if watch.is_watching() and watch.is_write(args[0] if args else None):
        watch.note_write(lambda: transaction_of(cursor.db))
    try:
        return execute(cursor, *args, **kwargs)
    except Exception as error:
        if is_mysql_deadlock(error):
            record(_transactions.end(cursor.db, "rolled back"))
        raise


def _commit(commit: Method, connection: Any) -> None:
    # Inside a block, Django refuses to commit.
    if _transactions.find(connection) is None or connection.in_atomic_block:
        commit(connection)
        return
    aborted, ambient = is_aborted(connection.connection), sys.exc_info()[1]
    try:
        commit(connection)
    except BaseException as error:
        record(_transactions.end(connection, fate_of_failed_commit(error, ambient)))
        raise
    record(_transactions.end(connection, "rolled back" if aborted else "committed"))


def _roll_back(roll_back: Method, connection: Any) -> None:
    try:
        roll_back(connection)
    finally:
        # Inside a block, Django refuses to roll back, but it does close.
        if not connection.in_atomic_block or connection.closed_in_transaction:
            record(_transactions.end(connection, "rolled back"))


def _start_savepoint(start: Method, connection: Any) -> Any:
    name = start(connection)
    if name and (transaction := _transactions.find(connection)):
        transaction.start_savepoint(name)
    return name


def _release_savepoint(release: Method, connection: Any, sid: str) -> None:
    release(connection, sid)
    if transaction := _transactions.find(connection):
        transaction.release_savepoint(sid)
        if _test_savepoints.get(transaction) == sid:
            record(_transactions.end(connection, "committed"))


def _roll_back_savepoint(roll_back: Method, connection: Any, sid: str) -> None:
    roll_back(connection, sid)
    if transaction := _transactions.find(connection):
        record(transaction.roll_back_savepoint(sid))
