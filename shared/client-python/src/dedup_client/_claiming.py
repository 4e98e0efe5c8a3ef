"""Claims the keys of `process_once` and `process_batch`, and withdraws the claims if the caller is interrupted."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import islice
from typing import Any, Generic, TypeAlias, TypeVar
from uuid import UUID

from . import _calls as calls
from ._attempts import Settings, Steps
from ._outcomes import Run, record
from .decisions import Duplicate, Grant, InProgress, Mismatch, Refusal, read_claim
from .errors import DedupError, Problem, describe
from .once import RELEASE_S_MAX, Done, Failed, Processed, Unsettled, Work, log
from .questions import Claim, Complete, NaiveTime, as_question

M = TypeVar("M")
MessageKey: TypeAlias = Claim | str | int | UUID | bytes

# The service enforces its own, lower limit, but only for a key that fits in a request.
KEY_BYTES_MAX = 64 * 1024
# The result of formatting a missing id, as in f"eu:{message.id}".
_MISSING_ID = re.compile(r"(?:[^:]*:)?None")


class Claiming:
    """The claims of one call. `runs` has an entry for each granted key."""

    def __init__(self, settings: Settings, topic: str) -> None:
        self._settings, self._topic = settings, topic
        self._unanswered: list[dict[str, Any]] = []
        self.runs: list[Run] = []

    def claim(self) -> Steps[None]:
        raise NotImplementedError

    def withdraw(self) -> Steps[None]:
        """Releases the keys before any handler has run. Repeating an unanswered request is the only way to learn its claim token."""
        answers = yield from self._claim_all([_without_wait(item) for item in self._unanswered], RELEASE_S_MAX)
        self.runs += [Run(Work(answer)) for answer in answers if isinstance(answer, Grant)]
        self._unanswered = []
        yield from record(self._settings, self.runs)

    def _claim_all(self, items: Sequence[dict[str, Any]], deadline_s: float | None = None) -> Steps[list[Grant | Refusal | Problem]]:
        # Retrying the keys of an unreachable region would use up the leases of the others.
        path = calls.topic_path(self._topic, "claims", "batch")
        answers = yield from calls.send_all(self._settings, path, items, deadline_s, retry_items=False)
        return [answer if isinstance(answer, Problem) else read_claim(answer) for answer in answers]


class Single(Claiming):
    """One key. `refusal` is set if it was not granted."""

    def __init__(self, settings: Settings, topic: str, key: Claim | str) -> None:
        super().__init__(settings, topic)
        self._claim = as_question(Claim, key)
        self.refusal: Refusal | Unsettled | None = None
        if _MISSING_ID.fullmatch(str(self._claim.key)):
            log.warning("the key %r looks like a missing id; all messages with this key are duplicates of the first", self._claim.key)

    def claim(self) -> Steps[None]:
        try:
            if refusal := (yield from calls.earlier_refusal(self._settings, self._topic, self._claim)):
                self.refusal = refusal
                return
            decision = yield from self._send(self._claim)
            if isinstance(decision, Mismatch) and (fallback := self._claim._fallback()):
                decision = yield from self._send(fallback)
        except DedupError as error:
            self.refusal = Unsettled(error.problem, ran=False)
        else:
            if isinstance(decision, Grant):
                self.runs.append(Run(Work(decision, self._claim)))
            else:
                self.refusal = self._claim._review(decision)
        self._unanswered = []

    def _send(self, claim: Claim) -> Steps[Grant | Refusal]:
        self._unanswered = [claim.write()]
        return calls.send_claim(self._settings, self._topic, self._unanswered[0])


class Batch(Claiming, Generic[M]):
    """As many messages as fit in one request. `granted` holds the message of each run."""

    def __init__(self, settings: Settings, topic: str, messages: Sequence[M], key: Callable[[M], MessageKey]) -> None:
        super().__init__(settings, topic)
        self._messages = messages
        self._claims: list[tuple[int, Claim, dict[str, Any]]] = []
        self._entries: dict[int, Run | Refusal | Unsettled] = {}
        self.granted: list[M] = []
        for n, message in enumerate(messages):
            try:
                claim = as_question(Claim, _id_as_text(key(message)))
                if not isinstance(claim.key, str) or _MISSING_ID.fullmatch(claim.key):
                    raise ValueError("the message has no id, or its id is not a string")
                if len(claim.key.encode()) > KEY_BYTES_MAX:
                    raise ValueError("the key is too long")
                self._claims.append((n, claim, _without_wait(claim.write())))
            except Exception as error:
                # A wrong time is the consumer's error. Reported as a wrong key, it would dead-letter every message.
                field = "sent_at" if isinstance(error, NaiveTime) else "key"
                log.warning("message %d of the batch has no usable %s", n, field, exc_info=error)
                problem = Problem(code="invalid-field", status=400, pointer=f"/{field}", applied="no", detail=describe(error))
                self._entries[n] = Unsettled(problem, ran=False, error=error)

    def claim(self) -> Steps[None]:
        refusals = yield from calls.earlier_refusals(self._settings, self._topic, [claim for _, claim, _ in self._claims])
        for at, refusal in refusals.items():
            self._entries[self._claims[at][0]] = Unsettled(refusal, ran=False) if isinstance(refusal, Problem) else refusal
        self._claims = [one for at, one in enumerate(self._claims) if at not in refusals]
        items = [item for _, _, item in self._claims]
        self._unanswered = items
        sent = time.monotonic()
        answers = yield from self._claim_all(items)
        retries = []
        for at, (_, claim, _) in enumerate(self._claims):
            if isinstance(answers[at], Mismatch) and (fallback := claim._fallback(needs_caller=True)):
                items[at] = _without_wait(fallback.write())
                retries.append(at)
        for at, answer in zip(retries, (yield from self._claim_all([items[at] for at in retries])), strict=True):
            answers[at] = answer
        # These keys may have been granted. Without a second request they would stay claimed, although no handler ran.
        unknown = [at for at, answer in enumerate(answers) if isinstance(answer, Problem) and answer.status and answer.applied == "unknown"]
        for at, answer in zip(unknown, (yield from self._claim_all([items[at] for at in unknown], RELEASE_S_MAX)), strict=True):
            if not isinstance(answer, Problem):
                answers[at] = answer
        for (n, claim, _), answer in zip(self._claims, answers, strict=True):
            if isinstance(answer, Grant):
                self._entries[n] = run = Run(Work(answer, claim, sent), store_none=False)
                self.runs.append(run)
                self.granted.append(self._messages[n])
            else:
                self._entries[n] = Unsettled(answer, ran=False) if isinstance(answer, Problem) else claim._review(answer)
        self._unanswered = []

    def results(self, recorded: Sequence[Processed[Any]], offset: int) -> list[Processed[Any]]:
        """Returns one result per message, given one per run. `offset` is the number of messages in earlier batches."""
        results: list[Processed[Any]] = []
        of_runs = iter(recorded)
        finished: dict[tuple[str, str | None, str], tuple[int, Complete]] = {}
        groups = {n: claim.group or "default" for n, claim, _ in self._claims}
        for n in range(len(self._messages)):
            entry = self._entries[n]
            if isinstance(entry, Run):
                result, request = next(of_runs), entry.outcome.request
                if isinstance(result, (Done, Failed)) and isinstance(request, Complete):
                    finished[result.grant.key, result.grant.fence, groups[n]] = offset + n, request
            elif isinstance(entry, InProgress) and (first := finished.get((entry.key, entry.fence, groups.get(n, "")))):
                result = _duplicate(entry, *first)
            else:
                # The service's index counts only the items of one request.
                result = entry if isinstance(entry, Unsettled) or entry.of_index is None else replace(entry, of_index=None)
            results.append(result)
        return results


def batches(settings: Settings, topic: str, messages: Iterable[M], key: Callable[[M], MessageKey]) -> Iterator[Batch[M]]:
    if not callable(key):
        raise TypeError("key must be a function that returns the key of a message")
    remaining = iter(messages)
    while part := list(islice(remaining, calls.BATCH_ITEMS_MAX)):
        yield Batch(settings, topic, part, key)


def _id_as_text(key: MessageKey) -> object:
    if isinstance(key, bytes):
        return key.decode()
    return str(key) if type(key) is int or isinstance(key, UUID) else key


def _duplicate(repeat: InProgress, index: int, completion: Complete) -> Duplicate:
    """The verdict for a repeated key after an earlier message of the same batch has completed it."""
    members = {**repeat.raw, "verdict": "duplicate", "outcome": completion.outcome, "of_index": index}
    return replace(Duplicate.read(members), result=completion.result)


def _without_wait(item: dict[str, Any]) -> dict[str, Any]:
    item.pop("wait_ms", None)
    return item
