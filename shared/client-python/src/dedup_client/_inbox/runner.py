"""Claims keys and runs their handlers in inbox mode. Under asyncio, the same code runs in one of SQLAlchemy's greenlets."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import nullcontext
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING, Any

from .. import _async_runner, _runner
from .. import _calls as calls
from .._claiming import Claiming
from .._greenlets import await_in_greenlet
from .._outcomes import Ended, Run
from .._renewal import Renewal, confirm
from .._transactions import guard
from .._transactions.writes import Writes
from ..once import Work, log
from . import joined, lookup, pruning, startup
from .admission import Admission
from .keys import KeyFactory
from .review import is_open_to_review, review
from .table import Table
from .unit_of_work import UnitOfWork, refusal_for

if TYPE_CHECKING:
    from ..aio import AsyncClient
    from ..client import Client
    from ..inbox import Inbox

Handler = Callable[[Work, Any], object]


def process(client: Client, claiming: Claiming, handler: Handler, mode: Inbox) -> list[Ended]:
    return _Runner(client, claiming, handler, mode, asynchronous=False).process()


async def process_async(client: AsyncClient, claiming: Claiming, handler: Handler, mode: Inbox) -> list[Ended]:
    runner = _Runner(client, claiming, handler, mode, asynchronous=True)
    from sqlalchemy.util import greenlet_spawn

    return await greenlet_spawn(runner.process)


class _Runner:
    def __init__(self, client: Client | AsyncClient, claiming: Claiming, handler: Handler, mode: Inbox, *, asynchronous: bool) -> None:
        self._client, self._claiming, self._handler, self._mode = client, claiming, handler, mode
        self._database = lookup.find_database(mode, asynchronous)
        self._asynchronous = asynchronous
        self._runner: Any = _async_runner if asynchronous else _runner
        self._wait: Callable[[Any], Any] = await_in_greenlet if asynchronous else lambda result: result

    def process(self) -> list[Ended]:
        # An inbox handler may call one for another database, which has its own row there.
        with guard.Guard().applied():
            is_nested = self._database.in_transaction()
            try:
                startup.check_once(self._database)
            except Exception as error:
                self._claiming.skip(dict.fromkeys(self._claiming._claims, refusal_for(error, is_nested)))
                return []
            if self._database.in_callers_block():
                self._claiming.skip(joined.find_repeats(self._claiming, self._database))
            self._wait(self._runner.claim(self._client, self._claiming))
            return self._run_all(is_nested)

    def _run_all(self, is_nested: bool) -> list[Ended]:
        claiming, renewal = self._claiming, None
        try:
            if claiming.runs:
                renewal = Renewal(self._client, claiming._topic, [run.work for run in claiming.runs])
            factory = KeyFactory(claiming._topic, self._mode.retention_ms)
            self._review(factory, is_nested)
            if not claiming.runs:
                return []
            for run in claiming.runs:
                run.prepare(self._client, in_inbox=True)
            if self._database.has_before_commit_listeners():
                # In a shared transaction, each message's savepoint would flush the changes of the one before.
                for run, message in claiming.startable():
                    self._run_together([run], [(run, message)], factory)
                    if run.hit_soft_time_limit:
                        break
            else:
                claiming.commit_was_rejected = self._run_together(claiming.runs, claiming.startable(), factory)
        finally:
            try:
                results: list[Ended] = self._wait(self._runner.record(self._client, claiming.runs))
            finally:
                if renewal is not None:
                    renewal.stop()
        pruning.start_if_due(self._database.source, self._mode.retention_ms)
        return results

    def _run_together(self, runs: Sequence[Run], startable: Iterable[tuple[Run, Any]], factory: KeyFactory) -> bool:
        on_commit = partial(joined.complete_on_commit, self._client, self._claiming._topic, self._database)
        return UnitOfWork(self._database, runs, self._call, on_commit).run(Admission(runs, factory, self._last_forgotten), startable)

    def _review(self, factory: KeyFactory, is_nested: bool) -> None:
        refusals = {n: refusal for n, refusal in self._claiming.refusals().items() if is_open_to_review(refusal)}
        if not refusals:
            return
        claims = self._claiming._claims
        keys = {n: factory.key(refusal, claims[n].group) for n, refusal in refusals.items()}
        try:
            table = Table(self._database, self._database.source.dialect, in_callers_block=self._database.in_callers_block())
            # A savepoint would flush a session, whose pending changes belong to a call that may be skipped.
            with nullcontext() if is_nested else self._database.atomic():
                applied, lost = review(table, refusals, keys)
        except Exception as error:
            self._database.source.state.is_checked = False
            self._claiming.overrule(dict.fromkeys(refusals, refusal_for(error, is_nested)))
            return
        if lost:
            log.info("dedup_inbox has no committed row for %d completed keys", len(lost))
        self._claiming.overrule({**applied, **{n: self._claiming.new_run(Work._unclaimed(refusals[n], claims[n])) for n in lost}})

    def _call(self, run: Run, message: object, writes: Writes) -> None:
        if self._wait(self._client._run(confirm(self._client._settings, run.work, [one.work for one in self._claiming.runs]))):
            on_hang = [self._stop_renewal] if self._asynchronous else []
            self._wait(self._runner.call(run, self._handler, message, writes, *on_hang))

    def _stop_renewal(self) -> None:
        for run in self._claiming.runs:
            run.work._renewed = False

    def _last_forgotten(self, keys: list[str], group: str | None) -> list[datetime | None]:
        # The call's own time limit may have passed in waiting for a row lock.
        settings = self._client._settings.failing_fast(self._claiming.runs[0].work._claim._claim_deadlines())
        return list(self._wait(self._client._run(calls.last_forgotten(settings, self._claiming._topic, keys, group))))
