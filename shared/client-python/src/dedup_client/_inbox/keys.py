"""The rows of a key, and the receipts that refer to them.

A key's stable row has an id that does not depend on the service's data. Earlier releases also wrote a claim row, with the service's
`key_id`. It is the only row of a key that release 0.2.0 stored.
"""

import hashlib
import secrets
from datetime import UTC, datetime, timedelta
from typing import NamedTuple

from ..decisions import Answer, Grant
from .table import STABLE_OFFSET, Row, now_ms

# The rest of `attempt_id` is the key's generation.
_RANDOM_BITS = 40
_RECEIPT_TIME_MS_MAX = (2**32 - 1) * 1000
# If the window equals the retention, their ends differ only by the skew of two clocks.
_CONFIRMATION_GAIN_MS_MIN = 60_000
_EPOCH = datetime.fromtimestamp(0, UTC)


class Receipt(NamedTuple):
    """What the service stores with a completion: the table that has the key's row, and until which second it keeps it."""

    table_id: int
    kept_until_ms: int

    @classmethod
    def of(cls, answer: Answer) -> Receipt | None:
        text = answer.raw.get("inbox_receipt")
        return cls(int(text[:8], 16), int(text[8:], 16) * 1000) if text else None

    def write(self) -> str:
        return f"{self.table_id:08x}{self.kept_until_ms // 1000:08x}"

    def names(self, identity: Row | None) -> bool:
        return identity is not None and identity.attempt_id == self.table_id

    def outlasts(self, watermark: Row | None) -> bool:
        return watermark is None or watermark.granted_at_ms < self.kept_until_ms


class Key(NamedTuple):
    row: Row
    """The stable row to insert."""
    claim_row_id: bytes | None
    """Set for a grant."""
    receipt: Receipt | None
    """Set for a duplicate."""

    def is_proven_by(self, found: Row, forgotten_at: datetime | None = None) -> bool:
        """Whether an existing row shows that the work is done.

        For a grant, it does not if the key's window has ended since, or an operator has forgotten the key. The attempt number
        proves neither: it also restarts after a restore, and rises after a failed attempt.
        """
        own = self.row
        if found.is_expired_at(own.granted_at_ms):
            return False
        if self.receipt is not None:
            # A row that is pruned earlier belongs to a previous life of the key.
            return found.kept_until_ms >= self.receipt.kept_until_ms
        # A forget-all changes a claim row's id instead. An emptied service starts again at generation 0.
        if found.is_stable and own.attempt_id >> _RANDOM_BITS not in (0, found.attempt_id >> _RANDOM_BITS):
            return False
        return forgotten_at is None or not found.granted_at_ms < _to_ms(forgotten_at) <= own.granted_at_ms


class KeyFactory:
    """Turns the service's decisions into the rows of one attempt."""

    def __init__(self, topic: str, retention_ms: int) -> None:
        self._topic, self._prune_at_ms = topic, prune_time_ms(retention_ms)
        self._random_bits = secrets.randbits(_RANDOM_BITS)

    def key(self, answer: Answer, group: str | None) -> Key:
        receipt = Receipt.of(answer)
        if receipt or not isinstance(answer, Grant):
            # The row must last as long as the receipt says, even if the retention is shorter by now.
            return Key(self._stable_row(answer, group, max(self._prune_at_ms, receipt.kept_until_ms if receipt else 0)), None, receipt)
        assert answer.key_id is not None, "every enforced grant has a key_id"
        return Key(self._stable_row(answer, group, self._prune_at_ms), bytes.fromhex(answer.key_id), None)

    def _stable_row(self, answer: Answer, group: str | None, kept_until_ms: int) -> Row:
        assert answer.first_seen_at is not None
        return Row(
            key_id=hashlib.sha256("\0".join((self._topic, group or "default", answer.key)).encode()).digest()[:16],
            attempt_id=answer.raw.get("generation", 0) << _RANDOM_BITS | self._random_bits,
            granted_at_ms=_to_ms(answer.first_seen_at),
            expires_at_ms=_to_ms(answer.expires_at) if answer.expires_at else None,
            prune_at_ms=STABLE_OFFSET + kept_until_ms,
        )


def prune_time_ms(retention_ms: int) -> int:
    """Returns the end of a retention that starts now, or the latest time that a receipt can hold."""
    return min(now_ms() + retention_ms, _RECEIPT_TIME_MS_MAX)


def needs_confirmation(row: Row, grant: Grant) -> bool:
    """Whether a confirmation would let the pruner delete this stable row sooner."""
    assert grant.first_seen_at is not None
    # The receipt refers to this row, so it must not expire before the grant.
    outlasts_grant = row.kept_until_ms > _to_ms(grant.first_seen_at)
    return outlasts_grant and not row.is_expired_at(row.kept_until_ms + _CONFIRMATION_GAIN_MS_MIN)


def _to_ms(instant: datetime) -> int:
    return (instant - _EPOCH) // timedelta(milliseconds=1)
