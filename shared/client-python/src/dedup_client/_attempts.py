"""Whom to ask, when to ask again, and what a lost reply means. No I/O: calls are generators of steps, which a client carries out.

The rules: every repetition is the very same call, request ids included. Once an attempt may have been applied, only a verdict settles it,
whatever later attempts say. The service says when to come back; a reply that never came is asked for at the next address at once.
"""

import json
import math
import random
import threading
import time
from collections.abc import Callable, Generator, Mapping, Sequence
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any

from . import _stand_in
from ._outage import Deadlines, Outage
from ._tokens import Token
from .errors import DedupError, LeaseLost, Problem

encode_json = json.JSONEncoder(separators=(",", ":")).encode

traceparent: ContextVar[str | None] = ContextVar("traceparent", default=None)
"""Set this context variable to a W3C `traceparent` value to send it with each request. The service continues that trace."""

BACKOFF_S = 0.1
BACKOFF_S_MAX = 2.0
# Leaves time to acknowledge the message within the grace period of a deploy. Its redelivery would repeat the work.
COMPLETION_WAIT_S = 10.0
# What is left must be worth an attempt; one that is cut short only makes the outcome unknown.
ATTEMPT_S_MIN = 0.05
# How long an address that gave no reply is asked last.
SHUNNED_S = 5.0
DEADLINE_MS = 30_000


@dataclass(slots=True)
class Send:
    method: str
    url: str
    headers: Mapping[str, str]
    body: bytes | None
    timeout_s: float
    path: str = ""
    """The end of `url`, after the base URL."""


@dataclass(frozen=True)
class Sleep:
    seconds: float


@dataclass(slots=True)
class Reply:
    status: int
    headers: Mapping[str, str]
    body: bytes


@dataclass(frozen=True)
class NoReply:
    sent: bool
    """Whether the service may have got the request."""
    why: str


type Steps[T] = Generator[Send | Sleep, Reply | NoReply | None, T]


class Settings:
    """Where a client calls, as whom, how patiently; and which addresses gave no reply of late."""

    def __init__(self, urls: Sequence[str], token: Token, timeout_ms: int, deadline_ms: int | None, store_error_text: bool = False) -> None:
        if not urls or not all(url.startswith(("http://", "https://")) for url in urls):
            raise ValueError("pass at least one base URL; each must start with http:// or https://")
        self.urls = [url.rstrip("/") for url in urls]
        self.token = token
        self.timeout_s = timeout_ms / 1000
        self.deadline_s = (DEADLINE_MS if deadline_ms is None else deadline_ms) / 1000
        self.store_error_text = store_error_text
        self.fast_deadlines: Deadlines | None = None
        self._total_s = self._ends = math.inf
        self.outage = Outage()
        self._has_own_deadline = deadline_ms is not None
        self._policies: dict[str, tuple[Mapping[str, Any], float]] = {}
        # The topics that hold no keys of earlier formats, with the time until which the client relies on that.
        self.current_topics: dict[str, float] = {}
        self._shunned_until = [0.0] * len(urls)

    @property
    def policies(self) -> dict[str, tuple[Mapping[str, Any], float]]:
        """The cache of topics. It keeps none of a stand-in's, because the next test has others."""
        return {} if _stand_in.active else self._policies

    @property
    def left_s(self) -> float:
        """What is left of the time for all requests of a call."""
        return self._ends - time.monotonic()

    def restart_total(self) -> None:
        self._ends = time.monotonic() + self._total_s

    @property
    def completion_wait_s(self) -> float:
        """How long a finished handler's caller waits for its completion, which then continues in the background."""
        return self.deadline_s if self._has_own_deadline else min(self.deadline_s, COMPLETION_WAIT_S)

    def failing_fast(self, deadlines: Deadlines | None) -> Settings:
        """Returns the settings for one call with these deadlines. The program's own deadline takes precedence, within their total."""
        if deadlines is None or (self._has_own_deadline and deadlines.total_s is None):
            return self
        # `copy.copy` takes several times as long.
        settings = object.__new__(Settings)
        settings.__dict__ = self.__dict__.copy()
        if self._has_own_deadline:
            deadlines = deadlines._replace(known_outage_s=deadlines.first_s)
        if not self._has_own_deadline or self.deadline_s > deadlines.first_s:
            settings.deadline_s, settings.fast_deadlines = deadlines.first_s, deadlines
        if deadlines.total_s is not None:
            settings._total_s, settings._ends = deadlines.total_s, min(self._ends, time.monotonic() + deadlines.total_s)
        return settings

    def order(self) -> list[int]:
        """Addresses as they were given, the own region first; behind them those without a reply of late, the latest last."""
        if len(self.urls) == 1:
            return [0]
        now = time.monotonic()
        return sorted(range(len(self.urls)), key=lambda n: max(self._shunned_until[n], now))

    def shun(self, n: int) -> None:
        self._shunned_until[n] = time.monotonic() + SHUNNED_S


class Attempts:
    """All attempts of one call."""

    def __init__(self, settings: Settings, *, wait_ms: int = 0, deadline_s: float | None = None, await_token: bool = False) -> None:
        """With `await_token`, a 401 is retried like an outage, because the token may be replaced meanwhile."""
        self._settings = settings
        self._await_token = await_token
        deadline_s = settings.deadline_s if deadline_s is None else deadline_s
        # A second attempt must fit in. Half of a short deadline would fail a slow service, so only another address gets one.
        attempts = 2
        if fast := settings.fast_deadlines:
            deadline_s = min(deadline_s, fast.known_outage_s if settings.outage.is_known else fast.first_s)
            attempts = min(len(settings.urls), 2)
        self._timeout_s = min(settings.timeout_s, deadline_s / attempts) + wait_ms / 1000
        self._ends = time.monotonic() + min(deadline_s + wait_ms / 1000, settings.left_s)
        self._untried = settings.order()
        self._rounds = 0
        self.unknown = False
        """Whether an attempt may have been applied without anybody having been told."""

    def ask(self, method: str, path: str, body: object = None) -> Steps[dict[str, Any]]:
        """The JSON of a success, or `DedupError`."""
        sent = None if body is None else encode_json(body).encode()
        token_replaced = False
        while True:
            # A unit test has no token file, and must not call an identity provider.
            token = None if _stand_in.active else self._settings.token.get()
            at = self._untried.pop(0)
            timeout_s = max(min(self._timeout_s, self._ends - time.monotonic()), ATTEMPT_S_MIN)
            reply = yield Send(method, self._settings.urls[at] + path, self._headers(timeout_s, token), sent, timeout_s, path)
            answer = _read(reply)
            if not isinstance(answer, Problem):
                if method == "POST" and isinstance(body, dict) and not _belongs_to(body, answer):
                    raise DedupError(Problem(code="wrong-response", detail="the response belongs to another request"))
                # A batch succeeds even if all its items fail, and an instance reads topics from its cache.
                if method == "POST" and "results" not in answer:
                    self._settings.outage.end()
                # A caller that waits for a concurrent call goes on for as long as the service responds.
                if answer.get("verdict") == "in_progress":
                    self._settings.restart_total()
                return answer
            if answer.status == 0:
                self._settings.shun(at)
            problem = answer.after_unknown() if self.unknown else answer
            if problem.status == 401 and self._settings.token.replace(token) and not token_replaced:
                token_replaced = True
                self._untried.insert(0, at)
                continue
            if problem.status == 401 and self._await_token:
                yield from self.pause(problem)
                continue
            if not problem.may_repeat:
                raise (LeaseLost if problem.code == "lease-lost" else DedupError)(problem)
            self.unknown = problem.applied == "unknown"
            yield from self.pause(problem)

    def pause(self, problem: Problem) -> Steps[None]:
        """Waits for the next attempt; raises the problem if there is no time for one."""
        wait_s = (problem.retry_after_ms or 0) / 1000
        if not self._untried:
            self._untried = self._settings.order()
            self._rounds += 1
        if self._rounds > 0 or wait_s > 0:
            # Those who failed together must not come back together.
            wait_s += random.uniform(0.5, 1) * min(BACKOFF_S * 2 ** max(self._rounds - 1, 0), BACKOFF_S_MAX)
        fails_fast, outage = self._settings.fast_deadlines is not None, self._settings.outage
        if time.monotonic() + wait_s + ATTEMPT_S_MIN > self._ends or (fails_fast and self._rounds > 0 and outage.explains(problem)):
            if fails_fast:
                outage.note(problem)
            raise DedupError(problem)
        if wait_s > 0:
            yield Sleep(wait_s)

    def _headers(self, timeout_s: float, token: str | None) -> dict[str, str]:
        # The service gives up before we do, and can then say what became of the call.
        headers = {"content-type": "application/json", "dedup-deadline-ms": str(max(int(timeout_s * 900), 1))}
        if token is not None:
            headers["authorization"] = f"Bearer {token}"
        if (trace := traceparent.get()) and trace.isascii() and trace.isprintable():
            headers["traceparent"] = trace
        return headers


def _read(reply: Reply | NoReply | None) -> dict[str, Any] | Problem:
    if not isinstance(reply, Reply):
        sent, why = (reply.sent, reply.why) if reply else (True, "")
        return Problem(code="no-reply", detail=why, applied="unknown" if sent else "no")
    try:
        answer = json.loads(reply.body.decode())
    except ValueError:
        answer = None
    if 200 <= reply.status < 300:
        # A success that cannot be read is a lost reply.
        return answer if isinstance(answer, dict) else Problem(code="no-reply", detail="the response is not a JSON object")
    seconds = reply.headers.get("retry-after", "")
    retry_after_ms = int(seconds) * 1000 if seconds.isdecimal() else None
    return Problem.read(answer if isinstance(answer, dict) else {}, reply.status, retry_after_ms)


def _belongs_to(request: Mapping[str, Any], response: object) -> bool:
    """Compares the identifiers that the response repeats. Brief batch responses have none."""
    if not isinstance(response, dict):
        return False
    if "items" in request:
        items, results = request["items"], response.get("results")
        return isinstance(results, list) and len(results) == len(items) and all(map(_belongs_to, items, results, strict=True))
    if "claim_token" in request:
        return "verdict" not in response and "results" not in response
    name, other = ("entity", "key") if "entity" in request else ("key", "entity")
    if name not in request:
        return True
    if other in response or response.get("event") not in (None, request.get("event")):
        return False
    if response.get(name) in (None, request[name]):
        return True
    # A topic with a default region adds its prefix. In a pinned topic that would be another key, so the request id must match too.
    return bool(str(response[name]).partition(":")[2] == request[name]) and response.get("request_id") in (None, request.get("request_id"))


def ask_batch(
    settings: Settings,
    path: str,
    items: Sequence[Mapping[str, Any]],
    deadline_s: float | None = None,
    retry_items: bool = True,
    await_token: bool = False,
    **common: str,
) -> Steps[list[dict[str, Any] | Problem]]:
    """One answer per item. Items that could not be decided are asked again, by themselves, as they were."""
    attempts = Attempts(settings, deadline_s=deadline_s, await_token=await_token)
    answers: list[dict[str, Any]] = [{} for _ in items]
    unknown: set[int] = set()
    asked = list(range(len(items)))
    while asked:
        try:
            reply = yield from attempts.ask("POST", path, {"items": [items[n] for n in asked], **common})
        except DedupError as error:
            if not any(answers):
                raise
            # The others have their answers, and some of them a claim.
            for n in asked:
                answers[n] = {"problem": _told(error.problem, n in unknown)}
            break
        again: list[tuple[int, Problem]] = []
        for n, answer in zip(asked, reply.get("results") or [], strict=True):
            if "of_index" in answer:
                answer["of_index"] = asked[answer["of_index"]]
            answers[n] = answer
            if "problem" in answer:
                problem = Problem.read(answer["problem"])
                if problem.may_repeat:
                    if attempts.unknown or problem.applied == "unknown":
                        unknown.add(n)
                    answer["problem"] = _told(problem, n in unknown)
                    again.append((n, problem))
        if not again or not retry_items:
            break
        asked = [n for n, _ in again]
        attempts.unknown = False
        try:
            yield from attempts.pause(max((problem for _, problem in again), key=lambda problem: problem.retry_after_ms or 0))
        except DedupError:
            break
    return [Problem.read(answer["problem"]) if "problem" in answer else answer for answer in answers]


def _told(problem: Problem, unknown: bool) -> dict[str, Any]:
    problem = problem.after_unknown() if unknown else problem
    return {**problem.raw, "code": problem.code, "status": problem.status, "applied": problem.applied}


def _wait(seconds: float) -> None:
    # Not time.sleep, which the application's tests may have replaced.
    threading.Event().wait(seconds)


def drive[T](steps: Steps[T], send: Callable[[Send], Reply | NoReply], sleep: Callable[[float], None] = _wait) -> T:
    """Carries out the steps one after the other."""
    answer = None
    while True:
        try:
            step = steps.send(answer)
        except StopIteration as end:
            result: T = end.value
            return result
        if isinstance(step, Sleep):
            sleep(step.seconds)
            answer = None
        else:
            answer = send(step)
