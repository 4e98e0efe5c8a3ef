"""Lets the inbox table overrule the verdicts of keys that were not granted."""

from collections.abc import Mapping

from .._outcomes import applied_duplicate
from ..decisions import Duplicate, Exhausted, InDoubt, Refusal
from .admission import decode_result
from .keys import Key, Receipt
from .table import IDENTITY, WATERMARK, Row, Table, now_ms


def is_open_to_review(refusal: Refusal) -> bool:
    if isinstance(refusal, InDoubt | Exhausted):
        return refusal.first_seen_at is not None
    receipt = Receipt.of(refusal) if isinstance(refusal, Duplicate) else None
    return receipt is not None and receipt.kept_until_ms > now_ms()


def review(table: Table, refusals: Mapping[int, Refusal], keys: Mapping[int, Key]) -> tuple[dict[int, Duplicate], list[int]]:
    """Returns the verdicts of the keys that have a row, and the indexes of those that should have one and do not."""
    identity = table.read([IDENTITY]).get(IDENTITY)
    own = {n: key for n, key in keys.items() if key.receipt is None or key.receipt.names(identity)}
    found = table.read([key.row.key_id for key in own.values()])
    applied: dict[int, Duplicate] = {}
    missing: dict[bytes, tuple[int, Receipt]] = {}
    for n, key in own.items():
        row = found.get(key.row.key_id)
        if row and _proves_work(row, key):
            applied[n] = applied_duplicate(refusals[n], decode_result(row.result))
        elif key.receipt:
            # A batch may have a key twice.
            missing.setdefault(key.row.key_id, (n, key.receipt))
    # Read last, the watermark covers every row that was found pruned.
    watermark = table.read([WATERMARK]).get(WATERMARK) if missing else None
    return applied, [n for n, receipt in missing.values() if receipt.outlasts(watermark)]


def _proves_work(row: Row, key: Key) -> bool:
    # Without a receipt, the row of an earlier grant may have been forgotten.
    return key.is_proven_by(row) and (key.receipt is not None or row.granted_at_ms >= key.row.granted_at_ms)
