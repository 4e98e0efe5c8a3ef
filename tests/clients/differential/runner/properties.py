"""Compares what an application did with and without dedup."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from .frameworks import Setup
from .script import DUPLICATE, LAST, SCRIPT, Event, Reply

STREAMS = ("StreamingHttpResponse", "StreamingResponse", "generator")


@dataclass(frozen=True)
class Outcome:
    """What became of one message."""

    runs: int
    rows: int
    replies: list[Reply | None]
    stopped_consumer: bool
    claimed: bool

    def __str__(self) -> str:
        replies = [reply.content[:100] if reply else "no end" for reply in self.replies]
        return f"{self.runs} runs, {self.rows} rows, {replies}"


Outcomes = Mapping[Event, Outcome]


@dataclass(frozen=True)
class Result:
    setup: Setup
    refusal: str | None
    violations: list[str]
    needed_new_key: bool = False


def compare(setup: Setup, plain: Outcomes, dedup: Outcomes) -> Result:
    violations = [
        f"{event.name}: {problem}\n      plain: {plain[event]}\n      dedup: {dedup[event]}"
        for event in SCRIPT
        for problem in (*_test_errors(event, plain[event], dedup[event]), *_violations(setup, event, plain[event], dedup[event]))
    ]
    return Result(setup, None, violations, any(reply and reply.needed_new_key for each in dedup.values() for reply in each.replies))


def _violations(setup: Setup, event: Event, plain: Outcome, dedup: Outcome) -> Iterator[str]:
    if event.unusable_key is None and plain.rows and not dedup.rows:
        yield "the message was lost"
    if dedup.runs > plain.runs:
        yield "the handler ran more often"
    if None in dedup.replies or dedup.stopped_consumer:
        yield "the consumer did not reach the end"
    elif event.unusable_key is None and _succeeded(plain) and not _succeeded(dedup):
        yield "the delivery failed"
    if event == DUPLICATE:
        first, second = dedup.replies
        if (dedup.runs, dedup.rows) != (1, 1):
            yield "the duplicate was not suppressed"
        # A stream may not be stored. Its duplicate then gets an error, never another success.
        elif second != first and not (setup.options.get("response") in STREAMS and second and not second.succeeded):
            yield "the duplicate got another response"


def _succeeded(outcome: Outcome) -> bool:
    return any(reply and reply.succeeded for reply in outcome.replies)


def _test_errors(event: Event, plain: Outcome, dedup: Outcome) -> Iterator[str]:
    """Keeps a broken application or fault from passing because there is nothing to compare."""
    if None in plain.replies or not plain.runs:
        yield "test error: the plain application did not handle the message"
    elif not event.failure and (plain.runs, plain.rows, _succeeded(plain)) != (event.copies, event.copies, True):
        yield "test error: the plain application did not process each copy once"
    elif event.failure and plain.runs == plain.rows == 1 and _succeeded(plain):
        yield "test error: the plain application did not fail"
    if (event.fault or event == LAST) and not dedup.claimed:
        yield "test error: the gateway saw no claim"
