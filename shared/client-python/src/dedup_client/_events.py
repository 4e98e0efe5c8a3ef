"""Runs `process_event`: the event takes the place of the claim, and its corrections follow the handler."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from typing import Any

from . import _calls as calls
from ._attempts import Settings, Steps
from ._claiming import Single
from ._deferred import resolve, resolve_async
from ._missing_ids import find_missing_id
from ._outcomes import Ended, Run, must_propagate
from ._validation import find_unsendable
from .broker import Advice
from .call_errors import ConfigurationError
from .decisions import Grant, InProgress
from .errors import FailedForGood, Problem
from .machines import Correction, CorrectionKind, Event, EventAnswer, EventName, ProcessedEvent
from .once import LEASE_MS, Done, Failed, Released, Unsettled, Work, log
from .questions import Claim

_NO_ID = Problem(
    code="invalid-field",
    status=400,
    pointer="/event_id",
    applied="no",
    detail="process_event needs an event_id to recognize a redelivery; pass the producer's id of the event",
)
_NO_CALLBACK = "the event needs a compensation, or changes later events; pass on_correction to process_event"


class _EventRun(Run):
    fixes = "Call process_event outside the transaction, or apply the event inside it with sql.apply_event"

    def _encode(self, value: object) -> None:
        """The service returns no result with a duplicate event, so none is stored."""


class EventClaiming(Single):
    """One event. A request without a response is never repeated in the background, because that could apply the event.

    Its lease simply expires: a machine neither holds keys nor limits attempts.
    """

    fixes = _EventRun.fixes

    def __init__(self, settings: Settings, machine: str, event: Event) -> None:
        self._machine = machine
        self._answer: EventAnswer | None = None
        self._event = event = replace(event, lease_ms=LEASE_MS) if event.lease_ms is None else event
        claim = Claim(f"{event.entity}#{event.event_id}", lease_ms=event.lease_ms, request_id=event.request_id)
        super().__init__(settings, f"machine/{machine}", claim)

    def new_run(self, work: Work) -> Run:
        return _EventRun(work, self._topic)

    def startable(self) -> Iterator[tuple[Run, Any]]:
        return ((run, self._answer) for run in self.runs)

    def _find_problem(self) -> Problem | None:
        # A message without an id, such as a missing header, must not stop the consumer.
        event = self._event
        if event.event_id is None:
            return _NO_ID
        unsendable = find_unsendable(event, ("entity", "event", "event_id", "occurred_at"))
        return unsendable or find_missing_id(event.entity, "entity") or find_missing_id(event.event_id, "event_id")

    def _send(self) -> Steps[Grant | None]:
        self._answer = answer = yield from calls.event(self._settings, self._machine, self._event)
        return Grant.read({**answer.raw, "key": self._claim.key}) if answer.claim_token else None

    def finish(self, recorded: Sequence[Ended], on_correction: Callable[[Correction], object] | None) -> ProcessedEvent[Any]:
        """Performs the corrections, and returns the result."""
        result = self._before_corrections(recorded)
        try:
            for correction in _due(self._event, result):
                if on_correction is None:
                    return _without_callback(result)
                resolve(on_correction(correction))
        except Exception as error:
            return _after_failure(result, error)
        return self._after_corrections(result)

    async def finish_async(self, recorded: Sequence[Ended], on_correction: Callable[[Correction], object] | None) -> ProcessedEvent[Any]:
        result = self._before_corrections(recorded)
        try:
            for correction in _due(self._event, result):
                if on_correction is None:
                    return _without_callback(result)
                await resolve_async(on_correction(correction))
        except Exception as error:
            return _after_failure(result, error)
        return self._after_corrections(result)

    def _before_corrections(self, recorded: Sequence[Ended]) -> ProcessedEvent[Any]:
        answer, outcome = self._answer, recorded[0] if recorded else self.refusal
        if isinstance(outcome, InProgress):
            # This process's own lease on the event is overdue, so the event was not sent.
            answer, outcome = EventAnswer.read(outcome.raw), None
        if outcome is not None:
            assert isinstance(outcome, Done | Failed | Released | Unsettled)
            return ProcessedEvent(outcome.advice, outcome.retry_after_ms, answer, outcome, getattr(outcome, "error", None))
        assert answer is not None
        if answer.raw.get("outcome") == "failed":
            # The worker that failed may have crashed before it dead-lettered the message.
            return ProcessedEvent(Advice.DEAD_LETTER, answer.retry_after_ms, answer)
        # The compensation takes the place of a rejected event, which a redelivery might apply as well.
        is_compensated = answer.verdict == "rejected" and answer.compensate is not None
        return ProcessedEvent(Advice.ACK if is_compensated else answer.advice, answer.retry_after_ms, answer)

    def _after_corrections(self, result: ProcessedEvent[Any]) -> ProcessedEvent[Any]:
        # The handler's framework acknowledges the message when it sees this exception.
        if self.runs and (signal := self.runs[0].success_signal) is not None:
            raise signal
        return result


def _due(event: Event, result: ProcessedEvent[Any]) -> list[Correction]:
    """Returns none if the message will be redelivered, so that they always follow the event's own work."""
    answer = result.answer
    if answer is None or result.advice in (Advice.HOLD, Advice.STOP):
        return []
    own = [EventName(event.event_id, event.event, answer.compensate)]
    lists: list[tuple[CorrectionKind, Sequence[EventName]]] = [
        ("compensate", own),
        ("undo", answer.overturned),
        ("apply", answer.now_applied),
        ("compensate", answer.changed),
    ]
    return [
        Correction(kind, event.entity, one.event, one.event_id, one.compensate)
        for kind, names in lists
        for one in names
        if kind != "compensate" or one.compensate
    ]


def _without_callback(result: ProcessedEvent[Any]) -> ProcessedEvent[Any]:
    log.error(_NO_CALLBACK)
    return replace(result, advice=Advice.STOP, error=ConfigurationError(_NO_CALLBACK))


def _after_failure(result: ProcessedEvent[Any], error: Exception) -> ProcessedEvent[Any]:
    if must_propagate(error):
        raise error
    log.warning("a correction failed", exc_info=error)
    is_permanent = isinstance(error, FailedForGood)
    return replace(result, advice=Advice.DEAD_LETTER if is_permanent else Advice.HOLD, retry_after_ms=1000, error=error)
