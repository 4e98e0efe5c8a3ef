"""Decides how a claim ends, by the rules in docs/internals/client-rules.md, and records that decision."""

from __future__ import annotations

import json
import re
import sys
import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any, Literal, TypeAlias

from . import _endings
from ._attempts import Settings, Steps
from ._control_flow import means_success
from ._deferred import NotAResult
from ._renewal import SLOW_RETRY_S, Renewal, Sender, log_unrecorded
from ._transactions import Watch, enclosing, pending
from ._transactions.late_errors import Progress, progress_after_commit
from ._uncertainty import is_unknown
from .decisions import NONE_RESULT, Answer, Duplicate
from .errors import FailedForGood, LeaseLost, NoEffect, Problem, describe
from .once import NOTE_CHARACTERS_MAX, Done, Failed, Released, Unsettled, Work, log
from .questions import Complete, Release, ReleaseKind
from .results import StoredResult

Ended: TypeAlias = Done[Any] | Failed | Released | Unsettled | Duplicate

NO_RESULT: Any = object()
"""A return value for which nothing is stored. Duplicates see a dropped result."""

ON_FAILURE_APPLIES = "the topic's on_failure decides whether its key is retried or held in doubt"

_NOT_IN_NOTES = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\ud800-\udfff]")
_ROLLED_BACK = "the handler's transaction was rolled back"
_COMMIT_INTERRUPTED = Unsettled(Problem(code="outcome-unknown", detail="the handler's writes may not all have committed"), ran=True)


class RolledBack(RuntimeError):
    """The `error` of a handler that returned, but whose transaction was rolled back before the call ended."""


@dataclass
class Outcome:
    """The request that ends a claim, and the result for the caller. Without a request, the lease expires."""

    request: Complete | Release | None
    result: Ended


class Run:
    """One handler call under a claim. `outcome` is valid at every moment, because an interrupt can arrive at any moment."""

    def __init__(self, work: Work, topic: str, *, store_none: bool = True) -> None:
        self.work = work
        self.watch = Watch([])
        """The handler runs inside this."""
        self.pending: pending.PendingClaim | None = None
        """Set if the handler has finished and the claim ends with its transactions."""
        self.success_signal: Exception | None = None
        """The exception, if any, with which the handler told its framework that it had finished."""
        self.late_error: Exception | None = None
        """The exception, if any, that a framework raised after the finished handler's commit."""
        self._topic = topic
        self._store_none = store_none
        self._client: Sender | None = None
        self._outcome: Outcome | None = None
        self._ambient: BaseException | None = None
        self._started_at: float | None = None
        self._in_inbox = self._joins = False

    @property
    def outcome(self) -> Outcome:
        fate = self.pending and self.pending.fate
        if fate == "rolled back":
            return Outcome(None, Released(RolledBack(_ROLLED_BACK), self.work.grant))
        if fate == "unknown":
            return Outcome(None, _COMMIT_INTERRUPTED)
        if self._outcome is not None:
            if self._in_inbox and self.pending is None and self.completion:
                # Only a commit may complete the claim.
                return Outcome(self._release(_ROLLED_BACK), self._outcome.result)
            return self._outcome
        if self._started_at is not None:
            return Outcome(None, Unsettled(Problem(code="outcome-unknown", detail="the handler was interrupted"), ran=True))
        problem = self.work.lost or Problem(
            code="not-started", detail="the lease expired or the batch stopped before the handler started", applied="no"
        )
        return Outcome(self._release("the handler did not start"), Unsettled(problem, ran=False))

    @property
    def completion(self) -> Complete | None:
        """The request that records the handler's success, if it succeeded."""
        outcome = self._outcome
        if outcome and isinstance(outcome.request, Complete) and not isinstance(outcome.result, Failed):
            return outcome.request
        return None

    @property
    def hit_soft_time_limit(self) -> bool:
        """Celery kills the worker soon afterwards, so a batch must stop and record its completions."""
        return type(getattr(self.outcome.result, "error", self.late_error)).__name__ == "SoftTimeLimitExceeded"

    def prepare(self, client: Sender, *, in_inbox: bool = False) -> None:
        """Call it in the caller's own thread or task, whose transactions enclose the handler."""
        self._client, self._in_inbox = client, in_inbox
        self._joins = self.work._claim.join_transaction and not in_inbox
        self.watch = Watch([] if in_inbox else enclosing(), joins=self._joins)

    def start(self) -> None:
        # An exception that the caller is already handling says nothing about this handler.
        self._started_at, self._ambient = time.perf_counter(), sys.exc_info()[1]

    def returned(self, value: object, outcome: Literal["succeeded", "failed"] = "succeeded") -> None:
        try:
            self._finish(Done(None if value is NO_RESULT else value, self.work.grant), outcome, value, value)
        finally:
            self._join_transactions()

    def caught(self, error: BaseException, cancelled: bool = False) -> None:
        """Like `raised`, but also recognizes the exceptions with which a framework ends a handler successfully."""
        if isinstance(error, Exception) and means_success(error):
            self.success_signal = error
            self.returned(NO_RESULT)
        else:
            self.raised(error, cancelled=cancelled)

    def follow_transactions(self) -> None:
        """Call it after the handler, in the same thread or task as `prepare`."""
        self.watch.settle_doomed()
        if self.pending is not None:
            pending.note_use(self.pending.waiting_for)

    def abandon(self, client: Sender | None) -> None:
        """Takes the place of `prepare` if the handler will not start."""
        self._client = client

    def end_later(self, ending: Complete | Release) -> None:
        # With its own request id, the caller may get this grant again, and a late release would take it away.
        if self._client is not None and (isinstance(ending, Complete) or self.work._claim.request_id is None):
            Renewal(self._client, [self.work]).end(self._topic, ending, after_s=SLOW_RETRY_S, is_delay_logged=True)

    def raised(self, error: BaseException, *, cancelled: bool = False) -> None:
        no_effect = self.accept_no_effect(error)
        if isinstance(error, FailedForGood):
            self._finish(Failed(error, self.work.grant), "failed", error, error.result or describe(error, named=False) or None)
        elif cancelled or not isinstance(error, Exception):
            self.work._renewed = False
        elif (progress := self.progress_after_commit(error)) == "finished":
            log.error("an exception followed a handler's commit; the handler counts as finished, without a result", exc_info=error)
            self.late_error = error
            self._finish(Done(None, self.work.grant), "succeeded", NO_RESULT, NO_RESULT)
        elif progress or not self.work._is_held() or (not no_effect and is_unknown(error, self._ambient)):
            self.work._renewed = False
            problem = error.problem if isinstance(error, LeaseLost) else self.work.lost
            self._outcome = Outcome(
                None, Unsettled(problem or Problem(code="outcome-unknown", detail=_note(describe(error))), ran=True, error=error)
            )
            log.warning("a handler's outcome is unknown; after its lease expires, %s", ON_FAILURE_APPLIES, exc_info=error)
        else:
            release = self._release(describe(error), "no_effect" if no_effect else "failed")
            self._outcome = Outcome(release, Released(error, self.work.grant))
            log.warning("a handler failed; %s", "it reported no effect" if no_effect else ON_FAILURE_APPLIES, exc_info=error)

    def progress_after_commit(self, error: BaseException) -> Progress | None:
        """How far the handler had got, if a framework raised `error` after its commit. An inbox handler cannot commit."""
        return None if self._in_inbox else progress_after_commit(error, self.watch)

    def accept_no_effect(self, error: BaseException) -> bool:
        """Whether `error` is this handler's own `NoEffect`. One that has passed a handler that started later came from a nested call."""
        if not isinstance(error, NoEffect) or self._started_at is None or error._innermost_start > self._started_at:
            return False
        error._innermost_start = self._started_at
        return True

    def declined(self, note: str, kind: ReleaseKind = "failed") -> None:
        """The handler ended without an exception, but its work is not done."""
        self._outcome = Outcome(self._release(note, kind), Released(RuntimeError(note), self.work.grant))

    def already_applied(self, result: StoredResult | None) -> None:
        """The inbox shows that an earlier attempt committed, so the handler does not run."""
        self._outcome = Outcome(Complete(self.work.grant.claim_token, result), applied_duplicate(self.work.grant, result))

    def replace_result(self, result: StoredResult) -> None:
        if self._outcome and self.completion:
            self._outcome.request = replace(self.completion, result=result)

    def complete_on_commit(self, transaction: pending.Transaction, inbox_receipt: str | None) -> None:
        if self._client and self.completion:
            self.pending = pending.PendingClaim(self._client, self._topic, self.work, replace(self.completion, inbox_receipt=inbox_receipt))
            self.pending.wait_for({transaction: True}, has_committed=False)

    def undo(self, result: Released | Unsettled) -> None:
        """Releases the key, because its inbox transaction failed."""
        is_released = self.pending is not None and self.pending.fate == "rolled back"
        note = describe(result.error) if isinstance(result, Released) else result.problem.detail
        self._outcome = Outcome(None if is_released else self._release(note), result)
        self.pending = self.success_signal = None

    def _join_transactions(self) -> None:
        request = self.outcome.request
        # A permanent failure does not depend on the transaction, which it usually rolls back.
        if not (self._client and self._joins and isinstance(request, Complete) and request.outcome == "succeeded"):
            return
        try:
            self.watch.finish()
            self.watch.verify()
        finally:
            if self.watch.teardown.fate == "rolled back" or self.watch.has_lost_writes():
                self._outcome = Outcome(self._release(_ROLLED_BACK), Released(RolledBack(_ROLLED_BACK), self.work.grant))
            elif self.watch.teardown.fate == "unknown":
                self._outcome = Outcome(None, _COMMIT_INTERRUPTED)
            elif transactions := self.watch.open_transactions():
                self.pending = pending.PendingClaim(self._client, self._topic, self.work, request)
                self.pending.rules_out_writes = self.watch.rules_out_writes
                self.pending.wait_for(transactions, self.watch.has_committed())

    def _release(self, note: str, kind: ReleaseKind = "failed") -> Release | None:
        grant = self.work.grant
        if self._started_at is None:
            # With the caller's own request id, an earlier call may have run its handler under this grant.
            kind = "failed" if grant.replayed and self.work._claim.request_id is not None else "not_started"
        if kind == "not_started":
            return Release(grant.claim_token, kind=kind)
        return Release(grant.claim_token, _note(note), kind) if self.work._is_held() else None

    def _finish(self, result: Done[Any] | Failed, word: Literal["succeeded", "failed"], source: object, value: object) -> None:
        token = self.work.grant.claim_token
        # Set first: encoding runs application code, which may raise anything.
        self._outcome = outcome = Outcome(Complete(token, None, word), result)
        try:
            request = self.work._claim._end(Complete(token, self._encode(value), word), source)
            outcome.request = self._release(request.note or "", request.kind) if isinstance(request, Release) else request
        except Exception as error:
            log.warning(
                "a result of type %s cannot be encoded (%s); duplicates will not get it", type(value).__name__, type(error).__name__
            )

    def _encode(self, value: object) -> StoredResult | None:
        if value is None:
            return NONE_RESULT if self._store_none else None
        stored = None if value is NO_RESULT else StoredResult.of(value)
        if stored is not None and (stored is value or stored.status is not None):
            # Its fields come from the application. Fail here instead of in a request that other messages share.
            json.dumps(stored.write())
        return stored


def applied_duplicate(answer: Answer, result: StoredResult | None) -> Duplicate:
    """The verdict for a key that has an inbox row. The row's result counts, because the service's may come from work that was lost."""
    members = dict(answer.raw)
    if members.get("outcome") is None:
        members = {name: members.get(name) for name in ("key", "fence", "attempt", "first_seen_at", "expires_at")}
    if result is not None:
        members |= {"result": result.write(), "result_omitted": None}
    return Duplicate.read({**members, "verdict": "duplicate", "outcome": "succeeded"})


def must_propagate(error: BaseException) -> bool:
    """Interrupts and programming errors are raised to the caller. Other exceptions become a result."""
    return not isinstance(error, Exception) or isinstance(error, NotAResult)


def record(settings: Settings, runs: Sequence[Run], deadline_s: float | None = None) -> Steps[list[Ended]]:
    """Ends the claims that do not wait for a transaction. It is safe to start again after an interrupt."""
    settings = settings.failing_fast(runs[0].work._claim._end_deadlines() if runs else None)
    outcomes = [run.outcome for run in runs]
    results = [outcome.result for outcome in outcomes]
    endings = {n: one.request for n, one in enumerate(outcomes) if one.request is not None and runs[n].pending is None}
    problems = yield from _endings.send(settings, list(endings.values()), deadline_s or settings.deadline_s)
    for (n, ending), problem in zip(endings.items(), problems, strict=True):
        if problem is not None and isinstance(ending, Complete):
            error, value = getattr(results[n], "error", None), getattr(results[n], "value", None)
            results[n] = Unsettled(problem, ran=True, finished=True, error=error, value=value)
            log_unrecorded(runs[n]._topic, runs[n].work._claim, ending, problem, will_retry=_endings.may_pass(problem))
        if problem is not None and _endings.may_pass(problem):
            runs[n].end_later(ending)
    return results


def _note(text: str) -> str:
    return _NOT_IN_NOTES.sub(" ", text[:NOTE_CHARACTERS_MAX])
