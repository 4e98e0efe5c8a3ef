"""What inbox mode needs from a database framework."""

from collections import deque
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from typing import Any, NamedTuple, Protocol

from .._outcomes import Transaction

COMPLETED_ROWS_MAX = 100_000


class Result(NamedTuple):
    row_count: int
    rows: Sequence[Sequence[Any]]


class Connection(Protocol):
    def execute(self, statement: str, parameters: Sequence[object]) -> Result:
        """The statement's placeholders are `%s`."""

    def atomic(self) -> AbstractContextManager[object]:
        """A transaction, or a savepoint if one is open. An exception rolls it back."""


class Source(Protocol):
    """A database to which any thread can connect."""

    dialect: str
    is_in_memory: bool
    state: SourceState

    def run_separately(self, job: Callable[[Connection], None]) -> None:
        """Runs the job on a new connection outside the application's pool, which may be exhausted or share one connection."""


class SourceState:
    """Lives as long as the application's engine or database settings."""

    is_checked = False
    next_prune = 0.0

    def __init__(self) -> None:
        self.completed: deque[tuple[bytes, int]] = deque(maxlen=COMPLETED_ROWS_MAX)
        """The `key_id` and `attempt_id` of the rows to confirm. A row that drops out stays in the table until its window ends."""


class Database(Connection, Protocol):
    """The connection or session that the handler writes with."""

    @property
    def source(self) -> Source: ...

    @property
    def owner(self) -> object:
        """The session or connection whose transaction the handler is in."""

    def in_transaction(self) -> bool: ...

    def in_callers_block(self) -> bool:
        """Whether the caller began the transaction explicitly. Any other may stay open, with its locks, while a worker is idle."""

    def transaction(self) -> AbstractContextManager[Transaction]:
        """Like `atomic`, but commits unless the caller began a transaction explicitly."""

    def on_commit(self, callback: Callable[[], None], has_rows: Callable[[Connection], bool]) -> None:
        """Runs the callback after the caller's commit, unless `has_rows` shows that a rollback has undone the handler's work."""

    def handles(self) -> Sequence[object]:
        """The objects through which the handler may write, but not commit."""

    def flush(self) -> None:
        """Sends the changes that the framework has buffered."""

    def has_before_commit_listeners(self) -> bool:
        """Whether the application inspects the buffered changes at the commit. It misses those that were flushed earlier."""

    def last_before_commit(self, step: Callable[[], None]) -> None:
        """Runs the step after those listeners if `transaction` is going to commit, and otherwise at once."""


class Rollback(Exception):
    """Leaves an `atomic` block without committing it."""
