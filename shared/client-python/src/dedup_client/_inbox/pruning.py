"""Deletes old inbox rows in the background. Handlers trigger it, so each forked worker prunes and an idle process has no thread.

A row is the only proof of its work until the service has the key's completion. The pruner therefore deletes only expired rows. A row
expires with its key's window, or at its prune time once the process that completed the key has confirmed it.
"""

import time
from contextlib import suppress
from contextvars import Context
from itertools import batched

from .. import _threads
from .._process import PerProcess
from ..once import log
from .database import Connection, Source, SourceState
from .keys import prune_time_ms
from .table import STABLE_OFFSET, Table

INTERVAL_S = 60.0
BATCH_ROWS = 500

_running: PerProcess[set[SourceState]] = PerProcess(set)


def start_if_due(source: Source, retention_ms: int) -> None:
    state, now = source.state, time.monotonic()
    is_due = now >= state.next_prune or len(state.completed) >= BATCH_ROWS
    if not is_due or source.is_in_memory or state in _running.get():
        return
    state.next_prune = now + INTERVAL_S
    # If no thread can start, the next interval tries again.
    with suppress(RuntimeError):
        _threads.start("dedup-inbox-prune", lambda: Context().run(_prune, source, retention_ms))


def _prune(source: Source, retention_ms: int) -> None:
    def delete_all(connection: Connection) -> None:
        table = Table(connection, source.dialect)
        for rows in batched(completed, BATCH_ROWS, strict=False):
            with connection.atomic():
                table.confirm(rows)
        # With a fixed time, a postponed row cannot become due again in this run.
        due_ms = prune_time_ms(0)
        for offset in 0, STABLE_OFFSET:
            count = BATCH_ROWS
            while count == BATCH_ROWS:
                with connection.atomic():
                    count = table.prune(offset, BATCH_ROWS, due_ms, prune_time_ms(retention_ms))

    _running.get().add(source.state)
    # Taken before connecting, because a full queue would make every call start another failing attempt.
    completed: list[tuple[bytes, int]] = []
    with suppress(IndexError):
        for _ in range(len(source.state.completed)):
            completed.append(source.state.completed.popleft())
    try:
        source.run_separately(delete_all)
    except Exception:
        log.warning("cannot prune the table dedup_inbox", exc_info=True)
    finally:
        _running.get().discard(source.state)
