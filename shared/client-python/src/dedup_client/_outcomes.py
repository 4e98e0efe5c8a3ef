"""Decides how a claim ends, by the rules in docs/internals/client-rules.md, and records that decision."""

import json
import re
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Any, Literal, TypeAlias

from . import _celery, _endings, _models, _rq
from ._attempts import Settings, Steps
from ._control_flow import means_success
from ._deferred import NotAResult
from ._notes import note_of, own_message
from ._renewal import SLOW_RETRY_S, Renewal, Sender, identity, log_unrecorded
from ._transactions import FIXES, refusals
from ._transactions.writes import Writes
from ._uncertainty import is_declared_unknown, is_unknown
from ._web.claims import HttpClaim
from ._web.messages import APPLICATION_FAILED
from .decisions import NONE_RESULT, Answer, Duplicate, InDoubt
from .errors import FailedForGood, LeaseLost, NoEffect, Problem, describe
from .once import NOTE_CHARACTERS_MAX, Done, Failed, Released, Unsettled, Work, log
from .questions import Complete, Release, ReleaseKind
from .results import StoredResult

Ended: TypeAlias = Done[Any] | Failed | Released | Unsettled | Duplicate | InDoubt

NO_RESULT: Any = object()
"""A return value for which nothing is stored. Duplicates see a dropped result."""

ON_FAILURE_APPLIES = "the topic's on_failure decides whether its key is retried or held in doubt"

_NOT_IN_NOTES = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\ud800-\udfff]")
_ROLLED_BACK = "the handler's transaction was rolled back"
_RETRIED = "the handler asked its task queue for a retry"


class RolledBack(RuntimeError):
    """The `error` of a handler that returned, but whose transaction was rolled back before the call ended."""


@dataclass
class Transaction:
    """The transaction of an inbox handler."""

    is_callers: bool
    is_intact: Callable[[], bool]
    """Whether it is open and can commit, as far as its framework knows."""
    has_committed: bool = False

    def note_commit(self) -> None:
        self.has_committed = True


@dataclass(frozen=True)
class UnflushedResult(StoredResult):
    """Stands for an inbox handler's result with ORM objects, whose primary keys exist only after a flush."""

    store: Callable[[], StoredResult | None] = StoredResult


@dataclass
class Outcome:
    """The request that ends a claim, and the result for the caller. Without a request, the lease expires."""

    request: Complete | Release | None
    result: Ended


class Run:
    """One handler call under a claim. `outcome` is valid at every moment, because an interrupt can arrive at any moment."""

    fixes = FIXES
    """What a program can do about an open transaction."""

    def __init__(self, work: Work, topic: str, *, store_none: bool = True) -> None:
        self.work = work
        self.transaction: Transaction | None = None
        """Set once an inbox handler's transaction is ready to commit."""
        self.success_signal: Exception | None = None
        """The exception, if any, with which the handler told its framework that it had finished."""
        self._topic = topic
        self._store_none = store_none
        self._client: Sender | None = None
        self._outcome: Outcome | None = None
        self._ambient: BaseException | None = None
        self._started_at: float | None = None
        self._in_inbox = False
        self._writes: Writes | None = None

    @property
    def outcome(self) -> Outcome:
        if self._outcome is not None:
            transaction = self.transaction
            if not (self._in_inbox and self.completion) or (transaction and transaction.has_committed):
                return self._outcome
            if transaction and transaction.is_callers:
                return self._outcome if transaction.is_intact() else Outcome(None, Released(RolledBack(_ROLLED_BACK), self.work.grant))
            # Only a commit may complete the claim.
            return Outcome(self._release(_ROLLED_BACK), self._outcome.result)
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
        return _celery.is_soft_time_limit(getattr(self.outcome.result, "error", None))

    @property
    def is_joined(self) -> bool:
        """Whether the hook of the caller's commit ends the claim."""
        return self.transaction is not None and self.transaction.is_callers

    def prepare(self, client: Sender | None, *, in_inbox: bool = False) -> None:
        self._client, self._in_inbox = client, in_inbox

    def start(self, writes: Writes | None = None) -> None:
        _celery.install()
        self._writes = writes
        # An exception that the caller is already handling says nothing about this handler.
        self._started_at, self._ambient = time.perf_counter(), sys.exc_info()[1]

    def returned(self, value: object, outcome: Literal["succeeded", "failed"] = "succeeded") -> None:
        if wants_retry(value, self._writes):
            self.declined(_RETRIED)
        else:
            self._finish(Done(None if value is NO_RESULT else value, self.work.grant), outcome, value, value)

    def refuse_uncommitted(self, writes: Writes) -> None:
        """Call it after the handler. A permanent failure does not depend on a commit."""
        if self.work._claim.join_transaction and not self._in_inbox and self.completion and writes.has_uncommitted():
            assert self._client is not None
            error = refusals.add(identity(self._client._settings, self._topic, self.work._claim), self.fixes)
            self._outcome, self.success_signal = Outcome(self._release(self.note(error)), Released(error, self.work.grant)), None
            raise error

    def caught(self, error: BaseException, cancelled: bool = False) -> None:
        """Like `raised`, but also recognizes the exceptions with which a framework ends a handler successfully."""
        if isinstance(error, Exception) and means_success(error):
            self.success_signal = error
            self.returned(NO_RESULT)
        else:
            self.raised(error, cancelled=cancelled)

    def must_propagate(self, error: BaseException) -> bool:
        return must_propagate(error)

    def end_later(self, ending: Complete | Release) -> None:
        # With its own request id, the caller may get this grant again, and a late release would take it away.
        if self._client is not None and (isinstance(ending, Complete) or self.work._claim.request_id is None):
            _celery.install()
            Renewal(self._client, self._topic, [self.work]).end(ending, after_s=SLOW_RETRY_S, is_delay_logged=True)

    def raised(self, error: BaseException, *, cancelled: bool = False) -> None:
        no_effect = isinstance(error, NoEffect) and self.is_own(error)
        if isinstance(error, FailedForGood) and self.is_own(error):
            self._finish(Failed(error, self.work.grant), "failed", error, error.result or own_message(error) or None)
        elif isinstance(error, SystemExit) and isinstance(claim := self.work._claim, HttpClaim):
            # This is how gunicorn ends a request that has timed out, and it then responds with 500.
            self._count_as_500(claim, error)
        elif cancelled or not isinstance(error, Exception):
            self.work._renewed = False
        elif isinstance(claim := self.work._claim, HttpClaim) and not no_effect and not is_declared_unknown(error, self._ambient):
            self._count_as_500(claim, error)
        elif not self.work._is_held() or (not no_effect and is_unknown(error, self._ambient)):
            self.work._renewed = False
            problem = error.problem if isinstance(error, LeaseLost) else self.work.lost
            self._outcome = Outcome(
                None, Unsettled(problem or Problem(code="outcome-unknown", detail=as_note(describe(error))), ran=True, error=error)
            )
            log.warning("a handler's outcome is unknown; after its lease expires, %s", ON_FAILURE_APPLIES, exc_info=error)
        else:
            release = self._release(self.note(error), "no_effect" if no_effect else "failed")
            self._outcome = Outcome(release, Released(error, self.work.grant))
            log.warning("a handler failed; %s", "it reported no effect" if no_effect else ON_FAILURE_APPLIES, exc_info=error)

    def _count_as_500(self, claim: HttpClaim, error: BaseException) -> None:
        ending = claim.context.policy.ending(500)
        if ending == "complete":
            failure = FailedForGood(result=APPLICATION_FAILED.to_result())
            failure.__cause__ = error
            self._finish(Failed(failure, self.work.grant), "failed", failure, claim.store(APPLICATION_FAILED))
            consequence = "its retries get a 500"
        else:
            release = self._release(self.note(error), "no_effect" if ending == "no_effect" else "failed")
            # A `SystemExit` reaches the caller by propagating.
            reported = error if isinstance(error, Exception) else RuntimeError(self.note(error))
            self._outcome = Outcome(release, Released(reported, self.work.grant))
            consequence = "no_effect_on lists 500" if ending == "no_effect" else ON_FAILURE_APPLIES
        log.warning("a handler failed; %s", consequence, exc_info=error)

    def is_own(self, error: NoEffect | FailedForGood) -> bool:
        """One that has passed a handler that started later came from a nested call, and says nothing about this handler's other work."""
        if self._started_at is None or vars(error).get("_innermost_start", 0.0) > self._started_at:
            return False
        vars(error)["_innermost_start"] = self._started_at
        return True

    def note(self, error: BaseException) -> str:
        return note_of(error, with_text=bool(self._client and self._client._settings.store_error_text), ambient=self._ambient)

    def declined(self, note: str, kind: ReleaseKind = "failed") -> None:
        """The handler ended without an exception, but its work is not done."""
        self._outcome = Outcome(self._release(note, kind), Released(RuntimeError(note), self.work.grant))

    def already_applied(self, result: StoredResult | None) -> None:
        """The inbox shows that an earlier attempt committed, so the handler does not run."""
        self._outcome = Outcome(Complete(self.work.grant.claim_token, result), applied_duplicate(self.work.grant, result))

    def amend_completion(self, **fields: Any) -> None:
        if self._outcome and self.completion:
            self._outcome.request = replace(self.completion, **fields)

    def undo(self, result: Released | Unsettled) -> None:
        """Releases the key, because its inbox transaction failed."""
        note = self.note(result.error) if isinstance(result, Released) else result.problem.code
        self._outcome = Outcome(self._release(note), result)
        self.transaction = self.success_signal = None

    def _release(self, note: str, kind: ReleaseKind = "failed") -> Release | None:
        grant = self.work.grant
        if self._started_at is None:
            # With the caller's own request id, an earlier call may have run its handler under this grant.
            kind = "failed" if grant.replayed and self.work._claim.request_id is not None else "not_started"
        if kind == "not_started":
            return Release(grant.claim_token, kind=kind)
        return Release(grant.claim_token, as_note(note), kind) if self.work._is_held() else None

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
        # The result of an HTTP request is its response, which the program has chosen to send.
        if not isinstance(value, StoredResult) and not isinstance(self.work._claim, HttpClaim) and _models.find(value):
            if self._in_inbox:
                return UnflushedResult(store=lambda: _encode_references(value))
            return _encode_references(value)
        stored = None if value is NO_RESULT else StoredResult.of(value)
        if stored is not None and (stored is value or stored.status is not None):
            # Its fields come from the application. Fail here instead of in a request that other messages share.
            # A body of bytes cannot fail, and may be large.
            fields = stored.write()
            json.dumps(fields | {"body": None} if type(stored.body) is bytes else fields)
        return stored


def _encode_references(value: object) -> StoredResult | None:
    try:
        return StoredResult.of(_models.as_references(value))
    except TypeError as error:
        log.warning("cannot encode a result: %s", error)
        return None


def applied_duplicate(answer: Answer, result: StoredResult | None) -> Duplicate:
    """The verdict for a key that has an inbox row. The row's result counts, because the service's may come from work that was lost."""
    members = dict(answer.raw)
    if members.get("outcome") is None:
        members = {name: members.get(name) for name in ("key", "fence", "attempt", "first_seen_at", "expires_at")}
    if result is not None:
        members |= {"result": result.write(), "result_omitted": None}
    return Duplicate.read({**members, "verdict": "duplicate", "outcome": "succeeded"})


def wants_retry(value: object, writes: Writes | None) -> bool:
    """Whether a handler that returned `value` is to run again, so that its work has not finished."""
    return _rq.is_retry(value) or _celery.is_retry(value) or bool(writes and writes.has_retried)


def must_propagate(error: BaseException) -> bool:
    """Interrupts and programming errors are raised to the caller. Other exceptions become a result."""
    return not isinstance(error, Exception) or isinstance(error, NotAResult)


def record(settings: Settings, runs: Sequence[Run], deadline_s: float | None = None) -> Steps[list[Ended]]:
    """Ends the claims that do not wait for a transaction. It is safe to start again after an interrupt."""
    if _rq.is_in_job():
        # Its process exits after the job, so nothing can continue in the background.
        deadline_s = deadline_s or settings.deadline_s
    else:
        settings = settings.failing_fast(runs[0].work._claim._end_deadlines() if runs else None)
    outcomes = [run.outcome for run in runs]
    results = [outcome.result for outcome in outcomes]
    endings = {n: one.request for n, one in enumerate(outcomes) if one.request is not None and not runs[n].is_joined}
    problems = yield from _endings.send(settings, list(endings.values()), deadline_s or settings.completion_wait_s)
    for (n, ending), problem in zip(endings.items(), problems, strict=True):
        if problem is not None and isinstance(ending, Complete):
            error, value = getattr(results[n], "error", None), getattr(results[n], "value", None)
            results[n] = Unsettled(problem, ran=True, finished=True, error=error, value=value)
            log_unrecorded(runs[n]._topic, runs[n].work._claim, ending, problem, will_retry=_endings.may_pass(problem))
        if problem is not None and _endings.may_pass(problem):
            runs[n].end_later(ending)
        runs[n].work._renewed = False
    return results


def as_note(text: str) -> str:
    return _NOT_IN_NOTES.sub(" ", text[:NOTE_CHARACTERS_MAX])
