"""Inbox mode: a key commits together with the handler's writes, in the table `dedup_inbox` of the application's own database."""

from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

from ._inbox import lookup, startup


@dataclass(frozen=True, kw_only=True)
class Inbox:
    """The `mode` of `@idempotent`, `process_once` and `process_batch`. The client commits its own transaction, or joins the caller's.

    By default, it uses the SQLAlchemy session or connection among the function's arguments, and otherwise Django's default database.
    With several engines, the key goes to the session's default engine. The table must be in the connection's default schema. An async
    handler needs an `AsyncSession` or `AsyncConnection`.

    Inside `atomic()`, `ATOMIC_REQUESTS`, `begin()` or another inbox handler, the caller commits. Otherwise the client does, and it
    refuses a session with the caller's uncommitted writes. Every exception rolls back, including `FailedForGood`, and so does a view's
    response whose status releases the key. Redirects and Celery's `Ignore` commit. A handler that commits, returns after a rollback or
    writes through another session gets a `ConfigurationError`. If the database is unreachable, even a duplicate raises `RetryLater`, or
    the database's own error inside the caller's transaction.

    A joined key completes when the caller commits. Its lease is not extended after the handler has returned, so after a rollback, a retry
    runs once the lease has expired. The caller's transaction must be able to write.
    On MySQL, end it soon after a handler has failed, because InnoDB keeps a gap lock that
    blocks other keys. A worker that hangs keeps its key's row locked, so have the database end idle transactions.

    A function may return ORM objects, which are flushed for their generated ids. The commit expires them, so a FastAPI route that only
    calls the function needs `expire_on_commit=False`. Duplicates load the current rows.
    Results of up to 1 MiB stay in the table as long as their rows, whatever the topic's `keep_results_ms` is.

    If a session has `before_commit` listeners, the flush is left to the commit, and each message of a batch has its own transaction.
    The changes of a call inside your own transaction may still be flushed earlier.
    """

    using: str | None = None
    """A Django database alias."""
    session: Any = None
    """A SQLAlchemy session, `scoped_session` or connection. `@idempotent` also takes an expression, such as `"self.session"`."""
    retention_ms: int = 7 * 86_400_000
    """How long the table keeps a key at least. A replay after a restore of your database recovers the messages of this period.

    A row stays longer until the service has its key's completion, or the key's window ends. A process that is running handlers
    deletes old rows at least once a minute, on one connection outside your pool.
    """

    def __post_init__(self) -> None:
        if self.using is not None and self.session is not None:
            raise TypeError("pass either using= for Django or session= for SQLAlchemy")
        if not (self.session is None or isinstance(self.session, str) or lookup.is_session(self.session)):
            raise TypeError(f"session= takes the session or connection that the handler writes with, not {type(self.session).__name__}")
        if not isinstance(self.retention_ms, int) or not 0 < self.retention_ms < 2**62:
            raise ValueError("retention_ms must be a positive integer below 2**62")


INBOX = Inbox()
"""Inbox mode with the default settings: pass `mode=INBOX`."""


def validate_mode(mode: object) -> None:
    if mode is not None and not isinstance(mode, Inbox):
        raise TypeError(f"mode must be dedup_client.INBOX or an Inbox, not {mode!r}")


def check_inbox(database: Any = "default") -> None:
    """Raises `ConfigurationError` if the inbox table is missing or unusable. Call it at startup; it leaves no connection open.

    `database` is a Django alias, or a SQLAlchemy `Engine` or `AsyncEngine`. If it is unreachable, the driver's error propagates.

    Django's `runserver`, `check --database` and Celery workers make this check by themselves. For another server, call it in `wsgi.py`.
    """
    source = lookup.find_source(database)
    # Another connection would see an empty database. The first call checks it instead.
    if not source.is_in_memory:
        # The calling thread may have an event loop, in which neither framework can block.
        with ThreadPoolExecutor(1) as pool:
            pool.submit(startup.check_separately, source).result()
