"""Inserts keys into the inbox, and finds those that an earlier attempt has already applied."""

import json
from collections.abc import Callable, Sequence
from datetime import datetime

from .._outcomes import Run
from ..results import StoredResult
from .keys import Key, KeyFactory
from .table import Row, Table

RESULT_BYTES_MAX = 1024 * 1024
# A further round is needed only if a row is outdated, or is pruned between two statements.
ROUNDS_MAX = 5

LastForgotten = Callable[[list[str], str | None], list[datetime | None]]


class Admission:
    """Grants in observe mode get no rows."""

    def __init__(self, runs: Sequence[Run], factory: KeyFactory, last_forgotten: LastForgotten) -> None:
        self._runs, self._factory, self._last_forgotten = runs, factory, last_forgotten
        self._keys: dict[Run, Key] = {}
        self._inserted: set[bytes] = set()
        self.proofs: dict[Run, Row] = {}
        """The rows that show runs to be already applied."""

    def admit(self, table: Table) -> dict[Run, Row]:
        """Returns the inserted row of each run that may start."""
        keys = {run: self._factory.key(run.work.grant, run.work._claim.group) for run in self._runs if run.work.grant.enforced}
        # If a batch has two grants of one key, only the first gets the row.
        first = {key.row.key_id: run for run, key in reversed(keys.items())}
        self._keys = {run: keys[run] for run in first.values()}
        for _ in range(ROUNDS_MAX):
            missing = [key for key in self._keys.values() if key.row.key_id not in self._inserted]
            claim_row_ids = [key.claim_row_id for key in missing if key.claim_row_id]
            if not missing or (found := table.insert_or_lock([key.row for key in missing], claim_row_ids)) is None:
                return {run: key.row for run, key in self._keys.items()}
            obsolete = self._resolve(found)
            table.delete(obsolete)
            self._inserted.difference_update(obsolete)
        raise RuntimeError("a row of dedup_inbox can be neither inserted nor read")

    def _resolve(self, found: dict[bytes, Row]) -> list[bytes]:
        """Marks the runs that are already applied, and returns the ids of the rows to delete."""
        conflicts: dict[Run, list[Row]] = {}
        for run, key in self._keys.items():
            for row in [found[key_id] for key_id in (key.row.key_id, key.claim_row_id) if key_id in found]:
                if row.attempt_id == key.row.attempt_id:
                    self._inserted.add(row.key_id)
                else:
                    conflicts.setdefault(run, []).append(row)
        forgotten = self._forget_times([run for run in conflicts if self._keys[run].receipt is None])
        obsolete: list[bytes] = []
        for run, rows in conflicts.items():
            if proof := next((row for row in rows if self._keys[run].is_proven_by(row, forgotten.get(run))), None):
                run.already_applied(decode_result(proof.result))
                self.proofs[run] = proof
                obsolete += self._inserted & {self._keys.pop(run).row.key_id}
            else:
                obsolete += [row.key_id for row in rows]
        return obsolete

    def _forget_times(self, runs: list[Run]) -> dict[Run, datetime | None]:
        by_group: dict[str | None, list[Run]] = {}
        for run in runs:
            by_group.setdefault(run.work._claim.group, []).append(run)
        times: dict[Run, datetime | None] = {}
        for group, members in by_group.items():
            times.update(zip(members, self._last_forgotten([run.work._claim.key for run in members], group), strict=True))
        return times


def encode_result(result: StoredResult | None) -> bytes | None:
    if result is None:
        return None
    try:
        data = json.dumps(result.write(), ensure_ascii=False, separators=(",", ":")).encode()
    except ValueError:
        return None
    return data if len(data) <= RESULT_BYTES_MAX else None


def decode_result(data: bytes | None) -> StoredResult | None:
    try:
        return StoredResult.read(json.loads(data)) if data else None
    except ValueError, TypeError, AttributeError:
        return None
