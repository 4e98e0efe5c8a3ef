"""The load of loaded_upgrade.py: REST and SQL callers that compete for the same keys."""

import json
import threading
import time
import uuid
from collections import Counter, defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple

from testkit import Instance, Json
from testkit.deployment import DAY_MS
from testkit.psql import Session

from steps import completion, token

TOPIC: Json = {"window_ms": DAY_MS, "lease_ms": 3_600_000}
DEFINITIONS: dict[str, Json] = {
    "topics/checks": TOPIC,
    "topics/claims": TOPIC,
    "topics/eventual": TOPIC | {"consistency": "eventual"},
    # The state allows every event, so only the event id prevents a repeat.
    "machines/events": {
        "initial": "off",
        "transitions": {"off": {"toggle": "on"}, "on": {"toggle": "off"}},
        "window_ms": DAY_MS,
    },
}
BATCH_KEYS = 20
RETRYABLE = {"key-busy", "overloaded", "55P03", "57014", "40001", "40P01"}
ATTEMPTS = 20
# An uncaught error would end psql.
TRY_FUNCTION = """
CREATE FUNCTION public.try(query text, OUT response jsonb) LANGUAGE plpgsql AS $$
BEGIN
  EXECUTE query INTO response;
EXCEPTION WHEN OTHERS OR query_canceled THEN
  response := jsonb_build_object('code', SQLSTATE, 'detail', SQLERRM);
END $$
"""


class Key(NamedTuple):
    """A key and its topic, or an entity and its machine."""

    topic: str
    name: str


@dataclass
class Ledger:
    """Everything that the callers saw."""

    phase: str = ""
    # By key, the callers that got `first` and did not release it.
    winners: dict[Key, list[str]] = field(default_factory=dict)
    # By phase, the number of such grants to each caller.
    grants: dict[str, Counter[str]] = field(default_factory=lambda: defaultdict(Counter))
    errors: Counter[str] = field(default_factory=Counter)
    failures: list[str] = field(default_factory=list)
    lock: threading.Lock = field(default_factory=threading.Lock)

    def expect(self, action: str, response: Json, **expected: object) -> None:
        if any(response.get(name) != value for name, value in expected.items()):
            self.failures.append(f"{self.phase}: {action}: expected {expected}, got {response}")

    def record(self, caller: str, key: Key, response: Json) -> None:
        with self.lock:
            winners = self.winners.setdefault(key, [])
            if response["verdict"] in ("first", "applied"):
                winners.append(caller)
                self.grants[self.phase][caller] += 1
            elif (key.topic, response["verdict"]) != ("claims", "in_progress"):
                self.expect_duplicate(caller, key, response)

    def expect_duplicate(self, caller: str, key: Key, response: Json) -> None:
        result = {"headers": {}, "body": key.name} if key.topic == "claims" else None
        self.expect(f"{caller} {key}", response, verdict="duplicate", result=result)

    def retry(self, action: str, send: Callable[[], Json]) -> Json:
        """Repeats a request until all its items succeed. Only contention may cause errors."""
        for _ in range(ATTEMPTS):
            response = send()
            items = [item.get("problem", item) for item in response.get("results", [response])]
            problems = {item["code"]: item for item in items if "code" in item}
            if not problems:
                return response
            with self.lock:
                self.errors.update(problems.keys())
            for code in problems.keys() - RETRYABLE:
                self.failures.append(f"{self.phase}: {action} returned {problems[code]}")
            time.sleep(0.1)
        raise RuntimeError(f"{self.phase}: {action} failed {ATTEMPTS} times: {problems}")


def batch_keys(number: int) -> list[Key]:
    return [Key("checks", f"eu:{number}-{index}") for index in range(BATCH_KEYS)]


def request_for(key: Key) -> tuple[str, Json]:
    """Returns a path and a body. The request id keeps a retried batch from losing its grants."""
    body = {"request_id": uuid.uuid4().hex}
    if key.topic == "events":
        event = {"entity": key.name, "event": "toggle", "event_id": "1"}
        return "/v1/machines/events/events", body | event
    call = "claims" if key.topic == "claims" else "checks"
    return f"/v1/topics/{key.topic}/{call}", body | {"key": key.name}


@dataclass
class RestCaller:
    name: str
    instance: Instance
    ledger: Ledger

    def post(self, path: str, body: Json) -> Json:
        return self.ledger.retry(
            f"{self.name} {path}", lambda: json.loads(self.instance.request("POST", path, body)[1])
        )

    def send(self, key: Key) -> Json:
        response = self.post(*request_for(key))
        self.ledger.record(self.name, key, response)
        return response

    def send_batch(self, keys: list[Key]) -> list[tuple[Key, Json]]:
        """Sends keys of one topic, without recording the results."""
        paths, items = zip(*map(request_for, keys), strict=True)
        results = self.post(f"{paths[0]}/batch", {"items": items})["results"]
        return list(zip(keys, results, strict=True))

    def complete(self, key: Key, claim: Json) -> None:
        response = self.post("/v1/claims/complete", completion(claim, result={"body": key.name}))
        self.ledger.expect(f"{self.name} completes {key}", response, state="done", replayed=False)

    def check_one(self, number: int) -> None:
        self.send(Key("checks", f"eu:{number}"))

    def check_batch(self, number: int) -> None:
        for key, result in self.send_batch(batch_keys(number)):
            self.ledger.record(self.name, key, result)

    def check_remote(self, number: int) -> None:
        key = Key("eventual", f"us:{number}")
        if (response := self.send(key))["verdict"] == "first":
            self.ledger.expect(f"{self.name} {key}", response, decided_in="eu")

    def apply_event(self, number: int) -> None:
        self.send(Key("events", f"eu:{number}"))

    def claim(self, number: int, peer: RestCaller) -> None:
        """Ends its claims through `peer`. Every other key is released once before it completes."""
        key = Key("claims", f"eu:{number}")
        claim = self.post(*request_for(key))
        if number % 2 and claim["verdict"] == "first" and claim["attempt"] == 1:
            released = peer.post("/v1/claims/release", token(claim))
            action = f"{peer.name} releases {key}"
            self.ledger.expect(action, released, state="released", replayed=False)
            claim = self.post(*request_for(key))
        self.ledger.record(self.name, key, claim)
        if claim["verdict"] == "first":
            self.ledger.expect(f"{self.name} {key}", claim, attempt=1 + number % 2)
            peer.complete(key, claim)


@dataclass
class SqlCaller:
    """Keeps one connection, so its cached plans must survive the migration."""

    session: Session
    ledger: Ledger

    def query(self, query: str) -> Json:
        statement = f"SELECT public.try($query${query}$query$)"
        return self.ledger.retry(query, lambda: json.loads(self.session.value(statement)))

    def check_one(self, number: int) -> None:
        key = Key("checks", f"eu:{number}")
        call = f"dedup.is_first('{key.topic}', '{key.name}')"
        is_first = self.query(f"SELECT jsonb_build_object('first', {call})")["first"]
        self.ledger.record("sql", key, {"verdict": "first" if is_first else "duplicate"})

    def check_batch(self, number: int) -> None:
        keys = batch_keys(number)
        rows = f"dedup.check_many('checks', ARRAY{[key.name for key in keys]})"
        response = self.query(f"SELECT jsonb_build_object('results', jsonb_agg(r)) FROM {rows} r")
        for key, result in zip(keys, response["results"], strict=True):
            self.ledger.record("sql", key, result)
