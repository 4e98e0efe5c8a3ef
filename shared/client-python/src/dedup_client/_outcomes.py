"""Decides how a claim ends, by the rules in docs/reference/handler-outcomes.md, and records that decision."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Sequence
from concurrent.futures import BrokenExecutor, CancelledError
from dataclasses import dataclass, replace
from typing import Any, Literal, TypeAlias

from . import _calls as calls
from ._attempts import Settings, Steps
from ._deferred import NotAResult, StillRunning
from .broker import Advice
from .decisions import NONE_RESULT
from .errors import FailedForGood, LeaseLost, OutcomeUnknown, Problem, describe
from .once import NOTE_CHARACTERS_MAX, RELEASE_S_MAX, Done, Failed, Released, Unsettled, Work, log
from .questions import Complete, Release
from .results import StoredResult

Ended: TypeAlias = Done[Any] | Failed | Released | Unsettled

NO_RESULT: Any = object()
"""A return value for which nothing is stored. Duplicates see a dropped result."""

# Matching names covers libraries that the client does not import.
_TIMEOUT = re.compile("Timeout|TimeOut|TimedOut|TimeLimitExceeded|DeadlineExceeded")
_UNKNOWN = (OutcomeUnknown, LeaseLost, StillRunning, CancelledError, BrokenExecutor)
_NOT_IN_NOTES = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\ud800-\udfff]")


@dataclass
class Outcome:
    """The request that ends a claim, and the result for the caller. Without a request, the lease expires."""

    request: Complete | Release | None
    result: Ended


class Run:
    """One handler call under a claim. `outcome` is valid at every moment, because an interrupt can arrive at any moment."""

    def __init__(self, work: Work, *, store_none: bool = True) -> None:
        self.work = work
        self._store_none = store_none
        self._outcome: Outcome | None = None
        self._ambient: BaseException | None = None
        self._started = False

    @property
    def outcome(self) -> Outcome:
        if self._outcome is not None:
            return self._outcome
        if self._started:
            return Outcome(None, Unsettled(Problem(code="outcome-unknown", detail="the handler was interrupted"), ran=True))
        problem = self.work.lost or Problem(
            code="not-started", detail="the lease expired or the batch stopped before the handler started", applied="no"
        )
        return Outcome(Release(self.work.grant.claim_token, "the handler did not start"), Unsettled(problem, ran=False))

    def start(self, ambient: BaseException | None = None) -> None:
        """`ambient` is the exception that the caller is already handling. It says nothing about this handler."""
        self._started, self._ambient = True, ambient

    def returned(self, value: object, outcome: Literal["succeeded", "failed"] = "succeeded") -> None:
        self._finish(Done(value, self.work.grant), outcome, value, value)

    def raised(self, error: BaseException, *, cancelled: bool = False) -> None:
        if isinstance(error, FailedForGood):
            self._finish(Failed(error, self.work.grant), "failed", error, error.result or describe(error, named=False) or None)
        elif cancelled or not isinstance(error, Exception):
            self.work._renewed = False
        elif not self.work._is_held() or is_unknown(error, self._ambient):
            self.work._renewed = False
            problem = error.problem if isinstance(error, LeaseLost) else self.work.lost
            self._outcome = Outcome(
                None, Unsettled(problem or Problem(code="outcome-unknown", detail=_note(describe(error))), ran=True, error=error)
            )
            log.warning("a handler's outcome is unknown, so its key was not released", exc_info=error)
        else:
            self._outcome = Outcome(self._release(describe(error)), Released(error, self.work.grant))
            log.warning("a handler failed, and its key was released", exc_info=error)

    def declined(self, note: str) -> None:
        """The handler reported that it had no effect."""
        self._outcome = Outcome(self._release(note), Released(RuntimeError(note), self.work.grant))

    def _release(self, note: str) -> Release | None:
        return Release(self.work.grant.claim_token, _note(note)) if self.work._is_held() else None

    def _finish(self, result: Done[Any] | Failed, word: Literal["succeeded", "failed"], source: object, value: object) -> None:
        token = self.work.grant.claim_token
        # Set first: encoding runs application code, which may raise anything.
        self._outcome = outcome = Outcome(Complete(token, None, word), result)
        try:
            request = self.work._claim._end(Complete(token, self._encode(value), word), source)
            outcome.request = self._release(request.note or "") if isinstance(request, Release) else request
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


def must_propagate(error: BaseException) -> bool:
    """Interrupts and programming errors are raised to the caller. Other exceptions become a result."""
    return not isinstance(error, Exception) or isinstance(error, NotAResult)


def is_unknown(error: BaseException, ambient: BaseException | None = None) -> bool:
    """Whether the exception, or one that led to it, means that the effect may have happened."""
    pending: list[object] = [error]
    seen: set[int] = set()
    while pending:
        one = pending.pop()
        if not isinstance(one, BaseException) or id(one) in seen:
            continue
        seen.add(id(one))
        names = " ".join(kind.__name__ for kind in type(one).__mro__)
        # urllib3 derives its error for a refused connection from ConnectTimeoutError.
        if not isinstance(one, Exception) or isinstance(one, _UNKNOWN) or (_TIMEOUT.search(names) and "NewConnectionError" not in names):
            return True
        pending += one.__cause__, *one.args
        if "ExceptionGroup" in names:
            # Its context is only the task group cancelling itself.
            pending += getattr(one, "exceptions", ())
        elif one.__context__ is not ambient:
            pending.append(one.__context__)
    return False


def record(settings: Settings, runs: Sequence[Run], deadline_s: float | None = None) -> Steps[list[Ended]]:
    """Sends the completions, then the releases. It is safe to start again after an interrupt."""
    outcomes = [run.outcome for run in runs]
    results = [outcome.result for outcome in outcomes]
    completions = {n: one.request for n, one in enumerate(outcomes) if isinstance(one.request, Complete)}
    deadline = time.monotonic() + (deadline_s or settings.deadline_s)
    while completions:
        answers = yield from calls.end_all(settings, list(completions.values()), max(deadline - time.monotonic(), 1))
        sent, completions = completions, {}
        for (n, request), answer in zip(sent.items(), answers, strict=True):
            if not isinstance(answer, Problem):
                continue
            if _retry_without_result(request, answer):
                completions[n] = replace(request, result=None)
            else:
                error, value = getattr(results[n], "error", None), getattr(results[n], "value", None)
                results[n] = Unsettled(answer, ran=True, finished=True, error=error, value=value)
    if releases := [one.request for one in outcomes if isinstance(one.request, Release)]:
        answers = yield from calls.end_all(settings, releases, RELEASE_S_MAX)
        # The service may be configured with a lower limit for notes.
        rejected = [one for one, answer in zip(releases, answers, strict=True) if isinstance(answer, Problem) and answer.status == 400]
        yield from calls.end_all(settings, [Release(one.claim_token) for one in rejected], RELEASE_S_MAX)
    return results


def _retry_without_result(request: Complete, problem: Problem) -> bool:
    if request.result is None:
        return False
    if request.result == NONE_RESULT and problem.code == "already-completed":
        # The handler may have completed the claim itself, with sql.complete.
        return True
    # A server that rejects a large body may reset the connection before its 413 arrives.
    if problem.advice is Advice.STOP or (problem.status == 0 and len(request.result.body or b"") > calls.BODY_BYTES_MAX):
        log.warning("the service rejected a result (%s); duplicates will not get it", problem.code)
        return True
    return False


def _note(text: str) -> str:
    return _NOT_IN_NOTES.sub(" ", text[:NOTE_CHARACTERS_MAX])
