"""Each call of the service as steps: its path, what is sent, how the answer is read."""

import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from functools import lru_cache
from typing import Any
from urllib.parse import quote

from ._attempts import Attempts, Settings, Sleep, Steps, ask_batch, encode_json
from .decisions import CheckDecision, ClaimDecision, Grant, InProgress, Mismatch, Refusal, Settled, read_check, read_claim
from .errors import DedupError, Problem
from .machines import Event, EventAnswer
from .questions import Check, Claim, Complete, Detail, Extend, IssuedKey, Release, as_question, time_of

# The service waits no longer in one call.
WAIT_MS_MAX = 20_000
# A wait extends a request's time limit, so a claim that must fail fast waits in short requests.
WAIT_SLICE_MS = 1000
# The service's default limits for one request, less the JSON around the items.
BATCH_ITEMS_MAX = 1000
BODY_BYTES_MAX = 1024 * 1024 - 16
POLICY_WAIT_S = 2.0
POLICY_CACHE_S = 10.0
# An import can bring older keys into a topic, so the client checks again after this time.
CURRENT_TOPIC_CACHE_S = 10.0


@lru_cache(maxsize=256)
def topic_path(topic: str, *rest: str) -> str:
    return _path("topics", topic, *rest)


def _path(kind: str, name: str, *rest: str) -> str:
    # A URL swallows such segments, and the call would land elsewhere.
    if name in ("", ".", ".."):
        raise ValueError(f"{name!r} is not a valid name for {kind}")
    return "/".join(["/v1", kind, quote(name, safe=""), *rest])


def check(settings: Settings, topic: str, question: Check | str) -> Steps[CheckDecision]:
    question = as_question(Check, question)
    decision = read_check((yield from Attempts(settings).ask("POST", topic_path(topic, "checks"), question.write())))
    if isinstance(decision, Mismatch) and (earlier := question._with_earlier_fingerprint()):
        return (yield from check(settings, topic, earlier))
    return decision


def check_batch(settings: Settings, topic: str, questions: Iterable[Check | str], detail: Detail) -> Steps[list[CheckDecision | Problem]]:
    checks = [as_question(Check, item) for item in questions]
    answers = yield from ask_batch(settings, topic_path(topic, "checks", "batch"), [one.write() for one in checks], detail=detail)
    decisions = [answer if isinstance(answer, Problem) else read_check(answer) for answer in answers]
    for n, one in enumerate(checks):
        if isinstance(decisions[n], Mismatch) and (earlier := one._with_earlier_fingerprint()):
            try:
                decisions[n] = yield from check(settings, topic, earlier)
            except DedupError as error:
                # Raising would lose the verdicts of the other items.
                decisions[n] = error.problem
    return decisions


def claim(
    settings: Settings, topic: str, question: Claim | str, write: Callable[[Claim], dict[str, Any]] | None = None
) -> Steps[ClaimDecision]:
    """A claim for a handler passes `write`, which encodes each request and remembers it for a withdrawal."""
    question = as_question(Claim, question)
    if refusal := (yield from earlier_refusal(settings, topic, question)):
        return refusal
    fails_fast = write is not None and question._claim_deadlines() is not None
    decision = yield from send_claim(settings, topic, write(question) if write else question.write(), fails_fast)
    if isinstance(decision, Mismatch) and (fallback := question._fallback(needs_caller=write is None)):
        decision = yield from send_claim(settings, topic, write(fallback) if write else fallback.write(), fails_fast)
    return decision if isinstance(decision, Grant) else question._review(decision)


def earlier_refusal(settings: Settings, topic: str, question: Claim) -> Steps[Refusal | None]:
    key = question._earlier_key()
    if key is None or time.monotonic() < settings.current_topics.get(topic, 0.0):
        return None
    found = yield from lookup(settings, topic, key, question.group)
    if found.get("legacy_topic") is False:
        settings.current_topics[topic] = time.monotonic() + CURRENT_TOPIC_CACHE_S
        return None
    return question._review_earlier(found)


def earlier_refusals(settings: Settings, topic: str, claims: Mapping[int, Claim]) -> Steps[dict[int, Refusal | Problem]]:
    """Returns the items of a batch that must not be claimed, by index."""
    refusals: dict[int, Refusal | Problem] = {}
    for n, question in claims.items():
        try:
            if refusal := (yield from earlier_refusal(settings, topic, question)):
                refusals[n] = refusal
        except DedupError as error:
            refusals[n] = error.problem
    return refusals


def send_claim(settings: Settings, topic: str, wire: dict[str, Any], fails_fast: bool) -> Steps[ClaimDecision]:
    until = time.monotonic() + wire.get("wait_ms", 0) / 1000
    wait_ms_max = 0 if fails_fast else WAIT_MS_MAX
    while True:
        sent = time.monotonic()
        wire["wait_ms"] = min(max(int((until - sent) * 1000), 0), wait_ms_max)
        attempts = Attempts(settings, wait_ms=wire["wait_ms"])
        decision = read_claim((yield from attempts.ask("POST", topic_path(topic, "claims"), wire)))
        left_s = until - time.monotonic()
        if not isinstance(decision, InProgress) or left_s <= 0:
            return decision
        wait_ms_max = WAIT_SLICE_MS if fails_fast else WAIT_MS_MAX
        # It answers early when it is about to stop.
        if (early_s := sent + wire["wait_ms"] / 1000 - time.monotonic()) > 0:
            yield Sleep(min(early_s, decision.retry_after_ms / 1000))


def claim_singly(
    settings: Settings, topic: str, items: Iterable[Mapping[str, Any]], deadline_s: float | None
) -> Steps[list[dict[str, Any] | Problem]]:
    """For claims that a batch does not allow. Errors are returned per item."""
    answers: list[dict[str, Any] | Problem] = []
    for item in items:
        try:
            answers.append((yield from Attempts(settings, deadline_s=deadline_s).ask("POST", topic_path(topic, "claims"), item)))
        except DedupError as error:
            answers.append(error.problem)
    return answers


def claim_batch(settings: Settings, topic: str, questions: Iterable[Claim | str], detail: Detail) -> Steps[list[ClaimDecision | Problem]]:
    def send(some: Mapping[int, Claim]) -> Steps[dict[int, ClaimDecision | Problem]]:
        items = yield from ask_batch(settings, topic_path(topic, "claims", "batch"), [one.write() for one in some.values()], detail=detail)
        return read_claims(some, items)

    claims = {n: as_question(Claim, item) for n, item in enumerate(questions)}
    refusals = yield from earlier_refusals(settings, topic, claims)
    answers = yield from send({n: one for n, one in claims.items() if n not in refusals})
    indexes, retries = list(answers), fallbacks(claims, answers)
    try:
        answers |= yield from send(retries)
    except DedupError as error:
        # Raising would lose the grants of the other items.
        answers |= dict.fromkeys(retries, error.problem)
    for n, answer in answers.items():
        if not isinstance(answer, Problem) and answer.of_index is not None and (refusals or n in retries):
            answer = replace(answer, of_index=None if n in retries else indexes[answer.of_index])
        answers[n] = answer if isinstance(answer, Grant | Problem) else claims[n]._review(answer)
    return [refusals.get(n) or answers[n] for n in claims]


def read_claims(indexes: Iterable[int], answers: Iterable[dict[str, Any] | Problem]) -> dict[int, ClaimDecision | Problem]:
    return {n: answer if isinstance(answer, Problem) else read_claim(answer) for n, answer in zip(indexes, answers, strict=True)}


def fallbacks(claims: Mapping[int, Claim], answers: Mapping[int, object]) -> dict[int, Claim]:
    """Returns the second claims to try for the mismatches of a batch."""
    return {n: old for n, answer in answers.items() if isinstance(answer, Mismatch) and (old := claims[n]._fallback(needs_caller=True))}


def end(settings: Settings, what: Complete | Release | Extend) -> Steps[Settled]:
    return Settled.read((yield from Attempts(settings).ask("POST", f"/v1/claims/{type(what).__name__.lower()}", what.write())))


def end_batch[End: (Complete, Release, Extend)](settings: Settings, kind: type[End], ends: Iterable[End]) -> Steps[list[Settled | Problem]]:
    answers = yield from ask_batch(settings, f"/v1/claims/{kind.__name__.lower()}/batch", [what.write() for what in ends])
    return [answer if isinstance(answer, Problem) else Settled.read(answer) for answer in answers]


def end_all(
    settings: Settings, ends: Sequence[Complete | Release | Extend], deadline_s: float, *, retry_items: bool = True
) -> Steps[list[dict[str, Any] | Problem]]:
    """Ends any number of claims, all in the same way, in as few requests as possible. Errors are returned per claim."""
    if not ends:
        return []
    path = f"/v1/claims/{type(ends[0]).__name__.lower()}"
    await_token = isinstance(ends[0], Complete)
    if len(ends) > 1:
        items = [one.write() for one in ends]
        return (yield from send_all(settings, f"{path}/batch", items, deadline_s, retry_items=retry_items, await_token=await_token))
    try:
        return [(yield from Attempts(settings, deadline_s=deadline_s, await_token=await_token).ask("POST", path, ends[0].write()))]
    except DedupError as error:
        return [error.problem]


def send_all(
    settings: Settings,
    path: str,
    items: Sequence[Mapping[str, Any]],
    deadline_s: float | None,
    *,
    retry_items: bool,
    await_token: bool = False,
) -> Steps[list[dict[str, Any] | Problem]]:
    """Sends a batch, halving it until it fits the service's limits. Errors are returned per item."""
    if len(items) <= 1 or len(encode_json(items)) <= BODY_BYTES_MAX:
        try:
            return (yield from ask_batch(settings, path, items, deadline_s, retry_items, await_token))
        except DedupError as error:
            if len(items) == 1 or not (error.problem.status == 413 or error.code == "malformed-request"):
                return [error.problem] * len(items)
    half = len(items) // 2
    first = yield from send_all(settings, path, items[:half], deadline_s, retry_items=retry_items, await_token=await_token)
    return first + (yield from send_all(settings, path, items[half:], deadline_s, retry_items=retry_items, await_token=await_token))


def lookup(settings: Settings, topic: str, key: str, group: str | None) -> Steps[Mapping[str, Any]]:
    record = {"key": key} if group is None else {"key": key, "group": group}
    return (yield from Attempts(settings).ask("POST", topic_path(topic, "records", "lookup"), record))


def last_forgotten(settings: Settings, topic: str, keys: Sequence[str], group: str | None) -> Steps[list[datetime | None]]:
    if not keys:
        return []
    body = {"keys": keys} if group is None else {"keys": keys, "group": group}
    if len(keys) == 1 or (len(keys) <= BATCH_ITEMS_MAX and len(encode_json(body)) <= BODY_BYTES_MAX):
        try:
            answer = yield from Attempts(settings).ask("POST", topic_path(topic, "records", "last-forgotten"), body)
            return [time_of(result.get("forgotten_at")) for result in answer["results"]]
        except DedupError as error:
            if len(keys) == 1 or error.problem.status != 413:
                raise
    half = len(keys) // 2
    first = yield from last_forgotten(settings, topic, keys[:half], group)
    return first + (yield from last_forgotten(settings, topic, keys[half:], group))


def get_topic(settings: Settings, topic: str) -> Steps[Mapping[str, Any]]:
    return (yield from Attempts(settings).ask("GET", topic_path(topic)))


def cached_policy(settings: Settings, topic: str, deadline_s: float) -> Steps[Mapping[str, Any]]:
    policy, expires = settings.policies.get(topic, ({}, 0.0))
    if time.monotonic() >= expires:
        policy = yield from Attempts(settings, deadline_s=deadline_s).ask("GET", topic_path(topic))
        settings.policies[topic] = policy, time.monotonic() + POLICY_CACHE_S
    return policy


def put_topic(settings: Settings, topic: str, policy: Mapping[str, Any]) -> Steps[Mapping[str, Any]]:
    settings.policies.pop(topic, None)
    return (yield from Attempts(settings).ask("PUT", topic_path(topic), dict(policy)))


def issue_keys(settings: Settings, topic: str, count: int, lifetime_ms: int | None, region: str | None) -> Steps[list[IssuedKey]]:
    asked = {"count": count, "lifetime_ms": lifetime_ms, "region": region}
    wire = {name: value for name, value in asked.items() if value is not None}
    answer = yield from Attempts(settings).ask("POST", topic_path(topic, "tokens"), wire)
    return [IssuedKey.read(token) for token in answer["tokens"]]


def new_ids(settings: Settings, count: int, region: str | None) -> Steps[list[str]]:
    wire = {"count": count} if region is None else {"count": count, "region": region}
    answer = yield from Attempts(settings).ask("POST", "/v1/ids", wire)
    return list(answer["ids"])


def event(settings: Settings, machine: str, what: Event) -> Steps[EventAnswer]:
    return EventAnswer.read((yield from Attempts(settings).ask("POST", _path("machines", machine, "events"), what.write())))


def event_batch(settings: Settings, machine: str, events: Iterable[Event]) -> Steps[list[EventAnswer | Problem]]:
    answers = yield from ask_batch(settings, _path("machines", machine, "events", "batch"), [what.write() for what in events])
    return [answer if isinstance(answer, Problem) else EventAnswer.read(answer) for answer in answers]


def lookup_entity(settings: Settings, machine: str, entity: str) -> Steps[Mapping[str, Any]]:
    return (yield from Attempts(settings).ask("POST", _path("machines", machine, "entities", "lookup"), {"entity": entity}))


def get_machine(settings: Settings, machine: str) -> Steps[Mapping[str, Any]]:
    return (yield from Attempts(settings).ask("GET", _path("machines", machine)))


def put_machine(settings: Settings, machine: str, definition: Mapping[str, Any]) -> Steps[Mapping[str, Any]]:
    return (yield from Attempts(settings).ask("PUT", _path("machines", machine), dict(definition)))
