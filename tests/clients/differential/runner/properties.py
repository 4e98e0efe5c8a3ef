"""Compares what an application did with and without dedup."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum

from .frameworks import Setup
from .script import DUPLICATE, LAST, SCRIPT, Event, Reply

STREAMS = ("StreamingHttpResponse", "StreamingResponse", "generator")
LATE_COMMITS = ("commit after yield", "commit in teardown_request")


class Caveat(Enum):
    """A known difference from the application without dedup. docs/status.md lists them."""

    STORED_ERROR = "a 5xx response is replayed, so a retry needs a new key"
    WEBHOOK_REDIRECT = "a redirect does not acknowledge a webhook, so the redelivery runs the handler"
    STREAM = "a streamed response is not stored, so the duplicate gets an error"
    LATE_COMMIT = "a success is replayed although a later commit failed"


# The caveats that each integration meets in a run of all set-ups. The others meet none.
KNOWN_CAVEATS = {
    "middleware": {Caveat.STORED_ERROR, Caveat.LATE_COMMIT},
    "middleware with 500 in release_on": {Caveat.LATE_COMMIT},
    "webhook middleware": {Caveat.WEBHOOK_REDIRECT, Caveat.LATE_COMMIT},
    "decorator on the view": {Caveat.STORED_ERROR, Caveat.STREAM},
}


@dataclass(frozen=True)
class Outcome:
    """What became of one message."""

    runs: int
    rows: int
    replies: list[Reply | None]
    stopped_consumer: bool
    claimed: bool
    refusals: int

    def __str__(self) -> str:
        replies = [reply.content[:100] if reply else "no end" for reply in self.replies]
        return f"{self.runs} runs, {self.rows} rows, {replies}"


Outcomes = Mapping[Event, Outcome]


@dataclass(frozen=True)
class Result:
    setup: Setup
    refusal: str | None
    violations: list[str]
    caveats: frozenset[Caveat] = frozenset()


def compare(setup: Setup, plain: Outcomes, dedup: Outcomes) -> Result:
    if setup.must_be_refused:
        return _check_refusal(setup, plain[DUPLICATE], dedup[DUPLICATE])
    violations, caveats = [], set()
    for event in SCRIPT:
        without, outcome = plain[event], dedup[event]
        if event.failure == "commit once" and setup.options["transaction"] in LATE_COMMITS and _hides_failed_commit(without):
            caveats.add(Caveat.LATE_COMMIT)
            continue
        problems = [*_test_errors(event, without, outcome), *_violations(event, without, outcome)]
        if difference := _replay_difference(event, without, outcome):
            if caveat := _documented_cause(setup, outcome):
                caveats.add(caveat)
            else:
                problems.append(difference)
        if any(reply and reply.needed_new_key for reply in outcome.replies):
            caveats.add(Caveat.STORED_ERROR)
        if problems:
            violations.append(f"{event.name}: {'; '.join(problems)}\n      plain: {without}\n      dedup: {outcome}")
    return Result(setup, None, violations, frozenset(caveats))


def refused_at_startup(setup: Setup, error: str) -> Result:
    if setup.must_be_refused:
        return Result(setup, error, [])
    return Result(setup, None, [f"the set-up is safe, but was refused at startup: {error}"])


def changed_caveats(results: Sequence[Result]) -> Iterator[str]:
    """Compares a run of all set-ups with `KNOWN_CAVEATS`. A smaller run may miss some."""
    met = {(result.setup.options["integration"], caveat.value) for result in results for caveat in result.caveats}
    known = {(integration, caveat.value) for integration, caveats in KNOWN_CAVEATS.items() for caveat in caveats}
    for integration, caveat in sorted(met ^ known):
        yield f"{'new' if (integration, caveat) in met else 'gone'} for {integration}: {caveat}"


def _check_refusal(setup: Setup, plain: Outcome, dedup: Outcome) -> Result:
    """Each copy must be refused, so no key has completed, and nothing may have been written."""
    violations = list(_test_errors(DUPLICATE, plain, dedup))
    if dedup.refusals < DUPLICATE.copies or dedup.rows or _succeeded(dedup) or None in dedup.replies:
        violations.append(f"the set-up was not refused: {dedup.refusals} refusals, {dedup}")
    is_django = "ATOMIC_REQUESTS" in setup.options or setup.options["transaction"].startswith("Django")
    if is_django and dedup.claimed:
        violations.append("the key was claimed before the refusal")
    when = "after the handler" if dedup.claimed else "before the claim"
    return Result(setup, None if violations else f"ConfigurationError {when}", violations)


def _hides_failed_commit(plain: Outcome) -> bool:
    """Whether every copy succeeded without dedup, although one of them has no row."""
    return all(reply and reply.succeeded for reply in plain.replies) and plain.runs == len(plain.replies) > plain.rows


def _violations(event: Event, plain: Outcome, dedup: Outcome) -> Iterator[str]:
    """No documented caveat of a response excuses these."""
    if event.unusable_key is None and plain.rows and not dedup.rows:
        yield "the message was lost"
    if dedup.runs > plain.runs:
        yield "the handler ran more often"
    if dedup.refusals:
        yield "the call was refused"
    if None in dedup.replies or dedup.stopped_consumer:
        yield "the consumer did not reach the end"


def _replay_difference(event: Event, plain: Outcome, dedup: Outcome) -> str | None:
    if event == DUPLICATE and (dedup.runs, dedup.rows) != (1, 1):
        return "the duplicate was not suppressed"
    if event == DUPLICATE and dedup.replies[0] != dedup.replies[1]:
        return "the duplicate got another response"
    if event.unusable_key is None and _succeeded(plain) and not _succeeded(dedup):
        return "the delivery failed"
    return None


def _documented_cause(setup: Setup, dedup: Outcome) -> Caveat | None:
    integration, response, last = setup.options["integration"], setup.options.get("response"), dedup.replies[-1]
    if integration == "decorator on the view" and response in STREAMS and dedup.runs == dedup.rows == 1 and last and not last.succeeded:
        return Caveat.STREAM
    if integration == "webhook middleware" and response == "redirect" and last and last.succeeded:
        return Caveat.WEBHOOK_REDIRECT
    return None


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
