"""Sends a sequence of REST calls to a server, and normalises the responses so that those of two servers can be compared.

A sequence counts time in ticks. The real service gets ticks of a few seconds and real waiting, and a stand-in gets long ticks and
`/clock`. The calls between two ticks must take less than half a tick, and `Ticks(n)` lasts n - 0.5 ticks. No call is therefore near
an expiry, and every time in a response falls into the same half of a tick on both servers.
"""

import json
import secrets
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import nullcontext
from dataclasses import dataclass, field
from datetime import datetime
from itertools import groupby
from typing import Any

from testkit import Instance, Json

LONG_TICK_MS = 600_000
# The shortest lease is one second. After a stall, the sequence starts again with the next length.
REAL_TICKS_MS = 2000, 4000, 8000, 16_000, 32_000
# Spreads the calls of overlapping sequences over a tick.
STARTING = threading.Lock()
# These describe the deployment, or are prose.
IGNORED = {"tier", "home_region", "served_by", "caches", "segment", "homes", "pinned_region", "changes", "legacy_topic"}
PROBLEM_FIELDS = {"status", "code", "pointer", "state", "attempt", "fence", "outcome", "retry_without", "unfinished", "verifying"}
OPAQUE = {"claim_token", "key_id", "fence", "generation", "request_id"}
TICK = "tick"
# In a request, the time at which the sequence started.
START = object()


@dataclass(frozen=True)
class Ticks:
    """A duration that has ended after this many ticks."""

    count: int


@dataclass(frozen=True)
class Token:
    """A claim token of this sequence. 0 is the latest."""

    age: int = 0


@dataclass(frozen=True)
class Fence:
    """The fence of a claim of this sequence. 0 is the latest."""

    age: int = 0


@dataclass(frozen=True)
class SeenFence:
    """The fence that a lookup of this sequence returned. 0 is the latest."""

    age: int = 0


@dataclass(frozen=True)
class Call:
    path: str
    """Relative to the sequence's own topic, unless it starts with a slash."""
    body: Json | None
    method: str = "POST"
    waits: bool = False
    """The call must block until the next step has run."""
    query: str = ""


@dataclass(frozen=True)
class Sequence:
    steps: list[Call | str]
    policy: Json = field(default_factory=dict)

    @property
    def is_timed(self) -> bool:
        return TICK in self.steps


class TooSlow(Exception):
    """The calls of one tick took so long that a lease or window may have ended early."""


def record_real(api: Instance, sequence: Sequence) -> list[Json]:
    for tick_ms in REAL_TICKS_MS if sequence.is_timed else [LONG_TICK_MS]:
        try:
            return Recorder(api, tick_ms, is_real=True).run(sequence)
        except TooSlow:
            continue
    raise TooSlow("the machine stalled in every attempt")


def record_stand_in(api: Instance, sequence: Sequence) -> list[Json]:
    return Recorder(api, LONG_TICK_MS, is_real=False).run(sequence)


def unix_ms(text: str) -> float:
    return datetime.fromisoformat(text).timestamp() * 1000


class Recorder:
    def __init__(self, api: Instance, tick_ms: int, is_real: bool) -> None:
        self.api, self.tick_ms, self.is_real = api, tick_ms, is_real
        self.topic = f"t{secrets.token_hex(8)}"
        self.tokens: list[str] = []
        self.claim_fences: list[str] = []
        self.seen_fences: list[str] = []
        self.numbers: dict[str, dict[object, int]] = {name: {} for name in OPAQUE}
        self.fences: dict[str, str] = {}
        self.transcript: list[Json] = []
        self.waiting: tuple[Call, Future[tuple[int, Json]]] | None = None
        self.start_ms = 0.0

    def run(self, sequence: Sequence) -> list[Json]:
        self.send(Call("", {"window_ms": Ticks(1000), "lease_ms": Ticks(100), **sequence.policy}, "PUT"))
        ticks = 0
        with ThreadPoolExecutor(1) as self.pool:
            for is_tick, steps in groupby(sequence.steps, lambda step: step == TICK):
                if is_tick:
                    for _ in steps:
                        ticks += 1
                        self.advance_to(ticks)
                    self.collect()
                    continue
                with STARTING if self.is_real and ticks == 0 else nullcontext():
                    self.start_ms = self.start_ms or unix_ms(self.send(Call("records/lookup", {"key": "clock"}))[1]["home"]["at"]) - 5
                    for step in steps:
                        self.perform(step)
                if self.is_real and time.time() * 1000 - self.start_ms > (ticks + 0.45) * self.tick_ms:
                    raise TooSlow
        return self.transcript

    def advance_to(self, ticks: int) -> None:
        if self.is_real:
            time.sleep(max((self.start_ms + 5 + ticks * self.tick_ms) / 1000 - time.time(), 0))
        else:
            self.api.call("POST", "/clock", {"advance_ms": self.tick_ms})

    def perform(self, call: Call) -> None:
        if call.waits:
            self.waiting = call, self.pool.submit(self.send, call)
            self.transcript.append({"returned without waiting": bool(wait([self.waiting[1]], timeout=0.2).done)})
        else:
            self.note(call, *self.send(call))
            self.collect()

    def collect(self) -> None:
        """The time limit is below the call's `wait_ms`, so the server must have woken it. When it did so is not compared."""
        if self.waiting:
            (call, future), self.waiting = self.waiting, None
            status, body = future.result(timeout=25)
            self.note(call, status, {name: body.get(name) for name in ("verdict", "attempt", "result")})

    def send(self, call: Call) -> tuple[int, Json]:
        path = call.path if call.path.startswith("/") else f"/v1/topics/{self.topic}/{call.path}".rstrip("/")
        status, text = self.api.request(call.method, path + call.query, json.loads(json.dumps(call.body, default=self.fill_in)))
        return status, json.loads(text)

    def fill_in(self, value: object) -> object:
        if isinstance(value, Ticks):
            return value.count * self.tick_ms - self.tick_ms // 2
        if isinstance(value, Token):
            return self.tokens[-1 - value.age % len(self.tokens)] if self.tokens else "none"
        if isinstance(value, Fence):
            return self.claim_fences[-1 - value.age % len(self.claim_fences)] if self.claim_fences else None
        if isinstance(value, SeenFence):
            return self.seen_fences[-1 - value.age % len(self.seen_fences)] if self.seen_fences else None
        assert value is START
        return round(self.start_ms)

    def note(self, call: Call, status: int, body: Json) -> None:
        request = f"{call.method} {call.path}{call.query} {call.body}"[:300]
        self.transcript.append({"request": request, "status": status, "response": self.normalise("problem" if status >= 400 else "", body)})

    def normalise(self, name: str, value: Any) -> Any:
        if value is None or name == "result":
            return value
        if isinstance(value, list):
            return [self.normalise(name, item) for item in value]
        if isinstance(value, dict):
            if "claim_token" in value and "fence" in value and value["fence"] not in self.claim_fences:
                self.claim_fences.append(value["fence"])
            if name == "record":
                self.seen_fences.append(value["fence"])
            if value.get("verdict") == "in_doubt" and "retry_after_ms" in value:
                # This is the time until a verification can start, so it depends on the length of a tick.
                value = value | {"retry_after_ms": None, "must wait to verify": value["retry_after_ms"] >= self.tick_ms // 20}
            names = value.keys() & PROBLEM_FIELDS if name == "problem" else value.keys() - IGNORED
            return {inner: self.normalise(inner, value[inner]) for inner in sorted(names)} | self.compare_fence(value)
        if name == "claim_token" and value not in self.tokens:
            self.tokens.append(value)
        if name in OPAQUE:
            return f"{name} {self.numbers[name].setdefault(value, len(self.numbers[name]))}"
        if name == "at" or name.endswith("_at"):
            return f"tick {(unix_ms(value) - self.start_ms) * 2 // self.tick_ms / 2}"
        if name == "first_until" and unix_ms(value) > self.start_ms:
            return f"tick {round(unix_ms(value) - self.start_ms) / self.tick_ms}"
        if name == "lease_ms_left":
            return f"{-(-value // self.tick_ms)} ticks"
        if name == "retry_after_ms":
            return 1 <= value <= 1000
        return value == self.topic if name == "topic" else value

    def compare_fence(self, response: Json) -> Json:
        if "key_id" not in response:
            return {}
        earlier, self.fences[response["key_id"]] = self.fences.get(response["key_id"], ""), response["fence"]
        return {"fence has increased": response["fence"] > earlier}
