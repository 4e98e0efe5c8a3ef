"""The SQL statements on `dedup_inbox`."""

import secrets
import time
from collections.abc import Sequence
from typing import NamedTuple

from .._transactions.guard import MISCONFIGURED
from .._transactions.statements import MYSQL_DIALECTS
from ..call_errors import ConfigurationError
from .database import Connection, Result
from .sql_errors import RECREATE, fix_for

IDENTITY = bytes(16)
"""This row's `attempt_id` is the table's id. It never changes, so every transaction can share its lock."""
WATERMARK = (1).to_bytes(16, "big")
"""No stable row that is kept for longer than this row's `granted_at_ms` has been pruned."""
STABLE_OFFSET = 7 * 10**18
"""Added to the prune time of a stable row. It hides the row from pruners that keep no watermark."""

_PLACEHOLDER_ATTEMPT = -1
_COLUMNS = "key_id, attempt_id, granted_at_ms, expires_at_ms, prune_at_ms"


class Row(NamedTuple):
    key_id: bytes
    attempt_id: int
    granted_at_ms: int
    expires_at_ms: int | None
    prune_at_ms: int
    result: bytes | None = None

    @property
    def is_stable(self) -> bool:
        return self.prune_at_ms >= STABLE_OFFSET

    @property
    def kept_until_ms(self) -> int:
        return self.prune_at_ms % STABLE_OFFSET

    def is_expired_at(self, time_ms: int) -> bool:
        return self.expires_at_ms is not None and self.expires_at_ms <= time_ms


class Table:
    def __init__(self, connection: Connection, dialect: str, *, in_callers_block: bool = False) -> None:
        if dialect not in (*MYSQL_DIALECTS, "postgresql", "sqlite"):
            raise misconfigured(f"inbox mode supports MySQL, MariaDB, Postgres and SQLite, not {dialect}")
        self._connection = connection
        self._is_mysql, self._is_sqlite = dialect in MYSQL_DIALECTS, dialect == "sqlite"
        # MySQL may prefer to scan a small table, which would lock the rows of other workers.
        self._by_key = "dedup_inbox FORCE INDEX (PRIMARY)" if self._is_mysql else "dedup_inbox"
        self._delete = f"DELETE {'dedup_inbox ' if self._is_mysql else ''}FROM {self._by_key}"
        # On MySQL, an exclusive lock would deadlock with other duplicates, whose inserts have taken shared locks.
        self._lock = " LOCK IN SHARE MODE" if self._is_mysql else "" if dialect == "sqlite" else " FOR UPDATE"
        # On MySQL, a plain read would fix the caller's snapshot, and hide what commits before the caller takes its own locks.
        self._reads_lock = self._is_mysql and in_callers_block

    def insert(self, rows: Sequence[Row]) -> int:
        """Returns the number of new rows. It waits for transactions that hold the same keys; sorting prevents deadlocks with them.

        A row is expired until `mark_applied`, so a handler that commits early cannot make unfinished work look applied.
        """
        into = f"INTO dedup_inbox ({_COLUMNS}) VALUES " + ", ".join(["(%s, %s, %s, %s, %s)"] * len(rows))
        statement = f"INSERT IGNORE {into}" if self._is_mysql else f"INSERT {into} ON CONFLICT (key_id) DO NOTHING"
        return self._execute(statement, [value for row in sorted(rows) for value in row._replace(expires_at_ms=0)[:5]]).row_count

    def insert_or_lock(self, rows: Sequence[Row], other_ids: Sequence[bytes]) -> dict[bytes, Row] | None:
        """Returns None if all rows are new and no row has one of `other_ids`. Otherwise, returns the rows with any of these ids."""
        # On MySQL, a plain read would fix the handler's snapshot, and a locking read would block the gap of each missing row.
        placeholders = _placeholders(other_ids) if self._is_mysql else []
        are_new = self.insert([*rows, *placeholders]) == len(rows) + len(placeholders)
        if are_new and (placeholders or not self.read(other_ids)):
            self.delete([row.key_id for row in placeholders])
            return None
        return self._lock_without_placeholders([*(row.key_id for row in rows), *other_ids])

    def lock(self, key_ids: Sequence[bytes]) -> dict[bytes, Row]:
        """A plain read would use MySQL's snapshot, and miss a row that committed while the insert waited."""
        return self._select(key_ids, f" ORDER BY key_id{self._lock}")

    def read(self, key_ids: Sequence[bytes]) -> dict[bytes, Row]:
        if not key_ids:
            return {}
        if not self._reads_lock:
            return self._select(key_ids)
        # Locking a missing row would lock its whole gap, and block other keys.
        self.insert(_placeholders(key_ids))
        return self._lock_without_placeholders(key_ids)

    def _lock_without_placeholders(self, key_ids: Sequence[bytes]) -> dict[bytes, Row]:
        found = self.lock(key_ids)
        self.delete([key_id for key_id, row in found.items() if row.attempt_id == _PLACEHOLDER_ATTEMPT])
        return {key_id: row for key_id, row in found.items() if row.attempt_id != _PLACEHOLDER_ATTEMPT}

    def identity(self) -> Row:
        """Creates it if it is missing."""
        if found := self.lock([IDENTITY]) if self._reads_lock else self._select([IDENTITY]):
            return found[IDENTITY]
        self.insert_identity()
        return self.lock([IDENTITY])[IDENTITY]

    def insert_identity(self) -> None:
        # Inserting an existing watermark would lock it, and block the pruner.
        if self.insert([Row(IDENTITY, secrets.randbits(32), 0, None, 2**63 - 1)]):
            self.insert([Row(WATERMARK, 0, 0, None, 2**63 - 1)])

    def mark_applied(self, row: Row, result: bytes | None) -> bool:
        """Returns whether the row exists."""
        statement = f"UPDATE {self._by_key} SET expires_at_ms = %s, result = %s WHERE key_id = %s AND attempt_id = %s"
        return self._execute(statement, [row.expires_at_ms, result, row.key_id, row.attempt_id]).row_count == 1

    def delete(self, key_ids: Sequence[bytes], *, unless_applied: bool = False) -> None:
        if key_ids:
            self._execute(f"{self._delete} WHERE {_any_of(key_ids)}{' AND expires_at_ms = 0' if unless_applied else ''}", key_ids)

    def confirm(self, rows: Sequence[tuple[bytes, int]]) -> None:
        """Lets stable rows, given by `key_id` and `attempt_id`, expire at their prune time. The service must have their completions."""
        any_row = " OR ".join(["(key_id = %s AND attempt_id = %s)"] * len(rows))
        statement = f"UPDATE {self._by_key} SET expires_at_ms = prune_at_ms - {STABLE_OFFSET} WHERE {any_row}"
        self._execute(statement, [value for row in sorted(rows) for value in row])

    def prune(self, offset: int, limit: int, due_ms: int, next_due_ms: int) -> int:
        """Deletes the due rows that have expired, postpones the others, and returns the number of both.

        `offset` selects stable rows or claim rows. Writing by key avoids range locks.
        """
        statement = "SELECT key_id, prune_at_ms FROM dedup_inbox WHERE prune_at_ms >= %s AND prune_at_ms < %s ORDER BY prune_at_ms"
        if due := self._execute(f"{statement} LIMIT {limit}", [offset, offset + due_ms]).rows:
            key_ids, latest = sorted(bytes(row[0]) for row in due), due[-1][1]
            if offset:
                statement = "UPDATE dedup_inbox SET granted_at_ms = %s WHERE key_id = %s AND granted_at_ms < %s"
                self._execute(statement, [latest - offset, WATERMARK, latest - offset])
            still_due = f"WHERE {_any_of(key_ids)} AND prune_at_ms <= %s"
            next_time = f"{offset} + CASE WHEN expires_at_ms < {next_due_ms} THEN expires_at_ms ELSE {next_due_ms} END"
            statement = f"UPDATE {self._by_key} SET prune_at_ms = {next_time} {still_due} AND (expires_at_ms IS NULL OR expires_at_ms > %s)"
            self._execute(statement, [*key_ids, latest, due_ms])
            self._execute(f"{self._delete} {still_due}", [*key_ids, latest])
        return len(due)

    def _select(self, key_ids: Sequence[bytes], suffix: str = "") -> dict[bytes, Row]:
        statement = f"SELECT {_COLUMNS}, result FROM {self._by_key} WHERE {_any_of(key_ids)}{suffix}"
        return {
            bytes(key_id): Row(bytes(key_id), attempt_id, granted, expires, prune_at, None if result is None else bytes(result))
            for key_id, attempt_id, granted, expires, prune_at, result in self._execute(statement, key_ids).rows
        }

    def _execute(self, statement: str, parameters: Sequence[object]) -> Result:
        try:
            return self._connection.execute(statement, parameters)
        except Exception as error:
            cause = error.__cause__ or error
            if (fix := fix_for(cause, is_sqlite=self._is_sqlite)) is None:
                raise
            raise unusable(str(cause).partition("\n")[0], fix) from error


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def misconfigured(message: str) -> ConfigurationError:
    return ConfigurationError(message, code=MISCONFIGURED)


def unusable(reason: str, fix: str = RECREATE) -> ConfigurationError:
    return misconfigured(f"the table dedup_inbox is unusable: {reason}. {fix}")


def _placeholders(key_ids: Sequence[bytes]) -> list[Row]:
    """Rows that are inserted only to find out whether their ids exist. The same transaction deletes them."""
    return [Row(key_id, _PLACEHOLDER_ATTEMPT, 0, 0, 0) for key_id in key_ids]


def _any_of(key_ids: Sequence[bytes]) -> str:
    return f"key_id IN ({', '.join(['%s'] * len(key_ids))})"
