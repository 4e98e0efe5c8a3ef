"""Reports the transactions of SQLAlchemy's connections and sessions. The asyncio classes delegate to these.

A claim waits for a session while its changes are not flushed, and from then on for the session's connections.
"""

from __future__ import annotations

import asyncio
import sys
import threading
import weakref
from collections.abc import Callable, Sequence
from contextvars import ContextVar
from functools import partial
from typing import Any

from . import guard, watch
from .hooks import fate_of_failed_commit, is_mysql_deadlock, wrap
from .pending import PendingClaim, Transaction, Transactions, note_use, record

Method = Callable[..., Any]

_transactions = Transactions()
# The sessions and connections whose `with` block was entered, and the id of the task or thread that entered it.
_blocks: ContextVar[tuple[tuple[weakref.ref[Any], int], ...]] = ContextVar("dedup_sqlalchemy_blocks", default=())


def install_core() -> None:
    sqlalchemy = sys.modules["sqlalchemy"]
    connection_class = sqlalchemy.engine.Connection
    wrap(connection_class, "_commit_impl", _commit)
    wrap(connection_class, "_commit_twophase_impl", _commit)
    wrap(connection_class, "_rollback_impl", _roll_back)
    wrap(connection_class, "_rollback_twophase_impl", _roll_back)
    wrap(connection_class, "_savepoint_impl", _start_savepoint)
    wrap(connection_class, "_release_savepoint_impl", _release_savepoint)
    wrap(connection_class, "_rollback_to_savepoint_impl", _roll_back_savepoint)
    wrap(sqlalchemy.engine.util.TransactionalContext, "__enter__", _enter_block)
    wrap(sqlalchemy.engine.RootTransaction, "commit", _guard_commit)
    sqlalchemy.event.listen(sqlalchemy.engine.Engine, "before_cursor_execute", _guard_statement)
    sqlalchemy.event.listen(sqlalchemy.engine.Engine, "after_cursor_execute", _on_statement)
    sqlalchemy.event.listen(sqlalchemy.engine.Engine, "handle_error", _on_error)


def install_orm() -> None:
    orm, listen = sys.modules["sqlalchemy.orm"], sys.modules["sqlalchemy"].event.listen
    listen(orm.Session, "before_attach", lambda session, _: guard.before_change(session))
    listen(orm.Session, "after_attach", lambda session, _: _note_change(session))
    listen(orm.Session, "after_flush", _on_flush)
    listen(orm.Session, "after_commit", _on_session_commit)
    listen(orm.Session, "after_rollback", _on_session_rollback)
    listen(orm.Session, "after_transaction_create", _on_session_begin)
    listen(orm.Session, "after_transaction_end", _on_session_end)
    wrap(orm.Session, "commit", _guard_session_commit)
    wrap(orm.Session, "_delete_impl", _delete)
    wrap(orm.state.InstanceState, "_modified_event", _modify)


def enclosing() -> list[Transaction]:
    owners = [reference() for reference, runner in _blocks.get() if runner == _runner_id()]
    return [transaction for owner in owners if is_in_block(owner) and (transaction := transaction_of(owner))]


def connections_of(session: Any) -> list[Any]:
    root = session.get_transaction()
    return list({entry[0] for entry in root._connections.copy().values()}) if root else []


def transaction_of(owner: Any) -> Transaction | None:
    is_session = hasattr(owner, "flush")
    if not owner.in_transaction() or (not is_session and owner._is_autocommit_isolation()):
        return None
    transaction = _transactions.get(owner)
    if is_session:
        transaction.parts = partial(_parts, weakref.ref(owner))
    return transaction


def _parts(reference: weakref.ref[Any]) -> list[Transaction]:
    session = reference()
    return [part for connection in connections_of(session) if (part := _transactions.find(connection))] if session is not None else []


def _runner_id() -> int:
    """A task that was started inside a block may outlive it, so it does not inherit the block."""
    task = asyncio._get_running_loop() and asyncio.current_task()
    return id(task) if task else threading.get_ident()


def is_in_block(owner: Any) -> bool:
    return getattr(owner, "_trans_context_manager", None) is not None


def _enter_block(enter: Method, block: Any) -> Any:
    owner = block._get_subject()
    others = [entry for entry in _blocks.get() if is_in_block(entry[0]()) and entry[0]() is not owner]
    _blocks.set((*others, (weakref.ref(owner), _runner_id())))
    if transaction := transaction_of(owner):
        note_use([transaction])
    return enter(block)


def await_in_greenlet(awaitable: Any) -> Any:
    concurrency = sys.modules["sqlalchemy.util.concurrency"]
    # SQLAlchemy 2.1 renamed this function.
    return (getattr(concurrency, "await_", None) or concurrency.await_only)(awaitable)


def _record(claims: Sequence[PendingClaim]) -> None:
    concurrency = sys.modules["sqlalchemy.util.concurrency"]
    if claims and asyncio._get_running_loop() and "greenlet" in sys.modules and concurrency.in_greenlet():
        await_in_greenlet(asyncio.to_thread(record, claims))
    else:
        record(claims)


def _guard_statement(connection: Any, cursor: object, statement: str, *_: object) -> None:
    guard.before_statement(connection, statement)


def _guard_commit(commit: Method, root: Any) -> None:
    guard.before_commit(root.connection)
    commit(root)


def _guard_session_commit(commit: Method, session: Any) -> None:
    guard.before_commit(session)
    commit(session)


def _on_statement(connection: Any, cursor: object, statement: str, *_: object) -> None:
    if transaction := _transactions.find(connection):
        transaction.touch()
        if statement[:16].strip("; \n").upper() == "COMMIT":
            _record(_transactions.end(connection, "committed"))
            return
    if watch.is_watching() and watch.is_write(statement):
        watch.note_write(lambda: transaction_of(connection))


def _on_error(context: Any) -> None:
    """Postgres can only roll back after an error, even if the application catches it and commits."""
    error, transaction = context.original_exception, _transactions.find(context.connection)
    from_server = getattr(error, "sqlstate", None) or getattr(error, "pgcode", None)
    if transaction and from_server and context.statement is not None and context.dialect.name == "postgresql":
        _record(transaction.settle_innermost("rolled back"))
    elif transaction and is_mysql_deadlock(error):
        _record(_transactions.end(context.connection, "rolled back"))


def _commit(commit: Method, connection: Any, *args: Any) -> None:
    ambient = sys.exc_info()[1]
    try:
        commit(connection, *args)
    except BaseException as error:
        _record(_transactions.end(connection, fate_of_failed_commit(error, ambient)))
        raise
    _record(_transactions.end(connection, "committed"))


def _roll_back(roll_back: Method, connection: Any, *args: Any) -> None:
    try:
        roll_back(connection, *args)
    finally:
        _record(_transactions.end(connection, "rolled back"))


def _start_savepoint(start: Method, connection: Any, *args: Any) -> Any:
    name = start(connection, *args)
    if transaction := _transactions.find(connection):
        transaction.start_savepoint(name)
    return name


def _release_savepoint(release: Method, connection: Any, name: str) -> None:
    release(connection, name)
    if transaction := _transactions.find(connection):
        transaction.release_savepoint(name)


def _roll_back_savepoint(roll_back: Method, connection: Any, name: str) -> None:
    roll_back(connection, name)
    if transaction := _transactions.find(connection):
        claims = transaction.roll_back_savepoint(name)
        transaction.release_savepoint(name)
        _record(claims)


def _note_change(session: Any) -> None:
    if session is not None and watch.is_watching():
        watch.note_write(lambda: transaction_of(session))
        watch.note_session(session)


def _delete(delete: Method, session: Any, *args: Any, **kwargs: Any) -> None:
    guard.before_change(session)
    delete(session, *args, **kwargs)
    _note_change(session)


def _modify(modify: Method, state: Any, *args: Any, **kwargs: Any) -> None:
    if state.session_id and watch.is_watching():
        guard.before_change(state.session)
    modify(state, *args, **kwargs)
    if state.session_id and state.modified and watch.is_watching():
        _note_change(state.session)


def _on_flush(session: Any, _: object) -> None:
    if transaction := _transactions.find(session):
        transaction.touch()
        successors = [successor for connection in connections_of(session) if (successor := transaction_of(connection))]
        watch.note_flush(transaction)
        note_use(successors)
        _record(transaction.settle_innermost("committed", successors))


def _on_session_begin(session: Any, begun: Any) -> None:
    if begun.parent is None and (transaction := transaction_of(session)):
        note_use([transaction])
    elif begun.nested and (transaction := _transactions.find(session)):
        transaction.start_savepoint(id(begun))


def _on_session_commit(session: Any) -> None:
    if not session.in_nested_transaction():
        _record(_transactions.end(session, "committed"))


def _on_session_rollback(session: Any) -> None:
    if transaction := _transactions.find(session):
        _record(transaction.settle_innermost("rolled back"))


def _on_session_end(session: Any, ended: Any) -> None:
    if ended.parent is None:
        _record(_transactions.end(session, "rolled back"))
    elif ended.nested and (transaction := _transactions.find(session)):
        transaction.release_savepoint(id(ended))
