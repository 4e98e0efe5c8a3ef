"""Runs the steps of one scenario. The first field of a step names its method, and the others are arguments."""

import json
import re
import secrets
import socket
import threading
import time
from contextlib import nullcontext
from datetime import datetime
from hashlib import sha256

from deliveries import Message, Request, expand
from relay import FAULTS
from servers import wait_until

# Paces the start of overlapping scenarios to the speed of the machine, so that no short lease is spent in a queue.
STARTING = threading.Semaphore(4)
POLL_S_MAX = 3
EXPIRED = "in_doubt", "lapsed"
ENDED = "done", "released", "held_failure"


def digest(text):
    return "sha256:" + sha256(text.encode("latin-1")).hexdigest()


def substitute(steps, name, value):
    text = json.dumps(steps).replace(f'"${name}"', json.dumps(value))
    return json.loads(text.replace(f"${name}", json.dumps(str(value))[1:-1]))


class Run:
    def __init__(self, target, kind):
        self.target, self.config, self.relay, self.effects = target, target.config, target.relay, target.effects
        self.api = target.service.api
        self.delivery_type = {"handler": Message, "http": Request}[kind]
        # The key is also a JSON integer that does not fit into 64 bits.
        self.key = str(10**29 + secrets.randbelow(10**29))
        self.traffic = self.relay.watch(self.key)
        self.deliveries = []
        # The latest delivery whose handler ran, and the one that `start` began.
        self.first = self.started = None
        self.verifier = self.blocked = None
        self.resolution: dict[str, str] = {}

    def execute(self, steps):
        try:
            for number, step in enumerate(substitute(steps, "KEY", self.key), 1):
                (name, value), *arguments = step.items()
                try:
                    with STARTING if number == 1 else nullcontext():
                        getattr(self, f"step_{name}")(value, **dict(arguments))
                    for delivery in self.deliveries:
                        delivery.check_effects()
                except (AssertionError, TimeoutError) as error:
                    raise AssertionError(f"step {number}: {error}\n{json.dumps(step)}") from error
        finally:
            self.traffic.fault = None
            for delivery in self.deliveries:
                delivery.gate.set()
                delivery.tail.set()

    def warm_up(self):
        """Makes a new process load its code before a short limit applies."""
        delivery = self.deliver({}, runs={})
        delivery.gate.set()
        delivery.wait()

    def register(self, runs):
        delivery = self.delivery_type(runs)
        self.effects.deliveries[delivery.id] = delivery
        self.deliveries.append(delivery)
        return delivery

    def with_verifier(self, request, verifies):
        """The callback counts and blocks the calls of `verify` as it does those of a handler."""
        self.verifier = self.register(verifies)
        # It gets no response of its own.
        self.verifier.done = True
        if verifies is not None:
            self.first = self.verifier
        return request | {"verifier": self.verifier.id}

    def deliver(self, request, runs=None, lease_ms=None):
        delivery = self.register(runs)
        self.traffic.lease_ms = lease_ms
        if runs is not None:
            self.first = delivery
        delivery.start(self.target.port, self.config, self.key, **request)
        return delivery

    def check(self, delivery, expect, first=None):
        delivery.wait()
        delivery.check_effects()
        delivery.check(first or self.first, **expand(expect, "kind"))

    def call_topic(self, path, **body):
        return self.api.call("POST", f"/v1/topics/{self.config['topic']}/{path}", body)

    def service_key(self):
        return self.traffic.claims[-1]["key"]

    def state(self, key=None, await_expiry=False):
        home = self.call_topic("records/lookup", key=key or self.service_key())["home"]
        # A hold topic has the same state for an expired lease and for a failed release.
        if home["state"] == "in_doubt" and any(release.get("kind", "failed") == "failed" for release in self.traffic.releases):
            return "held_failure"
        if home["state"] != "in_progress":
            return home["state"]
        left_s = (datetime.fromisoformat(home["record"]["ends_at"]) - datetime.fromisoformat(home["at"])).total_seconds()
        if left_s < 0:
            return "lapsed"
        if await_expiry:
            # An earlier lookup would only use CPU time.
            time.sleep(min(left_s, POLL_S_MAX))
        return "in_progress"

    def step_send(self, request, expect, runs=None, lease_ms=None):
        delivery = self.deliver(request, runs, lease_ms)
        delivery.gate.set()
        self.check(delivery, expect)

    def step_start(self, request, runs, lease_ms=None):
        self.started = self.deliver(request, runs, lease_ms)
        wait_until(lambda: self.started.effects or self.started.done, "the handler to start")

    def step_send_verified(self, request, expect, verifies=None, runs=None, lease_ms=None):
        request = self.with_verifier(request, verifies)
        self.verifier.gate.set()
        self.step_send(request, expect, runs, lease_ms)

    def step_start_verified(self, request, verifies, runs=None, lease_ms=None):
        self.started = self.deliver(self.with_verifier(request, verifies), runs, lease_ms)
        self.started.gate.set()
        # The handler must not run before `finish_verified`.
        self.started.expected_effects = 0
        self.blocked = self.verifier, runs
        wait_until(lambda: self.verifier.effects or self.started.done, "verify to start")

    def step_finish_verified(self, expect):
        verifier, runs = self.blocked
        self.started.expected_effects = int(runs is not None)
        verifier.gate.set()
        self.check(self.started, expect)

    def step_resume(self, part):
        {"handler": self.started.gate, "tail": self.started.tail}[part].set()

    def step_receive(self, expect):
        self.check(self.started, expect, self.started)

    def step_disconnect(self, _):
        self.started.disconnect()

    def step_race(self, count, others):
        racers = [self.deliver({}) for _ in range(count)]
        self.first = wait_until(lambda: next((racer for racer in racers if racer.effects), None), "a handler to start")
        self.first.expected_effects = 1
        if others == "replay":
            wait_until(lambda: len({claim["request_id"] for claim in self.traffic.claims}) >= count, "all claims")
        else:
            wait_until(lambda: all(racer.done or racer.effects for racer in racers), "the duplicates' responses")
        for racer in racers:
            racer.gate.set()
        for racer in racers:
            self.check(racer, "fresh" if racer is self.first else others)

    def step_distinct_keys(self, count):
        requests = [{"key": f"{self.key}-{index}"} for index in range(count)]
        firsts = [self.deliver(request, runs={}) for request in requests]
        wait_until(lambda: all(first.effects or first.done for first in firsts), "all handlers to start")
        for first in firsts:
            first.gate.set()
        for request, first in zip(requests, firsts, strict=True):
            self.check(first, "fresh", first)
            self.first = first
            self.step_send(request, "replay")

    def step_fault(self, fault):
        assert fault in FAULTS
        self.traffic.fault = fault

    def step_token(self, change):
        {"expire": self.relay.expire_token, "replace": self.relay.replace_token}[change]()

    def step_ready(self, expected):
        wait_until(lambda: (self.target.admin.request("GET", "/readyz")[0] == 200) == expected, f"readiness to be {expected}")

    def step_until(self, event):
        extensions = self.traffic.extensions.total()
        conditions = {
            "extended_twice": lambda: self.traffic.extensions[self.service_key()] >= 2,
            "extended_again": lambda: self.traffic.extensions.total() > extensions,
            "fault_used": lambda: self.traffic.fault is None,
            "call_refused": lambda: self.traffic.refusals,
            "token_rejected": lambda: self.relay.rejected_tokens,
            "first_byte": lambda: self.started.body,
            "background_started": lambda: self.started.background_started,
            "result_expired": lambda: "result" not in self.call_topic("claims", key=self.service_key()),
        }
        wait_until(conditions[event], event)

    def step_state(self, expected, key=None):
        self.wait_for_state(expected, key)
        if expected in EXPIRED:
            # An extension that was sent before the handler ended or the fault began can arrive late and revive the lease.
            if all(delivery.done for delivery in self.deliveries):
                self.traffic.abandoned_tokens = frozenset(self.traffic.claim_tokens)
            wait_until(lambda: not self.traffic.extensions_in_flight, "the extensions in flight")
            self.wait_for_state(expected, key)

    def wait_for_state(self, expected, key):
        [state] = wait_until(lambda: {self.state(key, expected in EXPIRED)} & {expected, *ENDED}, f"the state {expected}")
        assert state == expected, f"the key is {state}"

    def step_next_state(self, expected):
        [state] = wait_until(lambda: {self.state()} - {"in_progress"}, "the claim to end")
        assert state == expected, f"the key is {state}"

    def step_pause_ms(self, duration_ms):
        time.sleep(duration_ms / 1000)

    def step_take_over(self, result: str) -> None:
        """Claims and completes the key as a worker in another process."""
        grant = self.call_topic("claims", key=self.service_key())
        assert grant["verdict"] == "first", f"the successor got {grant}"
        completion = {"claim_token": grant["claim_token"], "outcome": "succeeded", "result": {"media_type": "text/plain", "body": result}}
        self.api.call("POST", "/v1/claims/complete", completion)

    def step_result_is(self, result: str) -> None:
        record = self.call_topic("claims", key=self.service_key())
        assert record.get("result", {}).get("body") == result, f"the next claim got {record}"

    def step_resolve(self, outcome: str) -> None:
        """Overrules a running verification."""
        record = self.call_topic("records/lookup", key=self.service_key())["home"]["record"]
        guards = {"fence": record["fence"], "force": "verification" in record}
        self.resolution = {"key": self.service_key(), "as": outcome, "reason": "conformance", **guards}
        assert "replayed" not in self.call_topic("records/resolve", **self.resolution)

    def step_resolve_again(self, _: bool) -> None:
        assert self.call_topic("records/resolve", **self.resolution).get("replayed"), "the resolve was applied twice"

    def step_note(self, text: str) -> None:
        """Claims the key, and expects one earlier attempt with this text in its note."""
        grant = self.call_topic("claims", key=self.service_key())
        assert grant.get("attempt") == 2, f"the next claim got {grant}"
        assert text in grant["previous"].get("note", ""), f"the next claim got {grant}"

    def step_note_omits(self, text: str) -> None:
        """Claims the key, and expects one earlier attempt with the note of the first release, which lacks this text."""
        note = self.traffic.releases[0].get("note")
        assert note, f"the target sent {self.traffic.releases}"
        assert text not in note, f"the target sent {self.traffic.releases}"
        self.step_note(note)

    def step_owner_is_a_process(self, _: bool) -> None:
        owner = self.traffic.claims[-1].get("owner", "")
        assert re.fullmatch(rf"{re.escape(socket.gethostname())}:\d+", owner), f"the target claimed {self.traffic.claims}"

    def step_released_as(self, kind: str) -> None:
        self.step_state("released")
        assert self.traffic.releases[-1].get("kind", "failed") == kind, f"the target sent {self.traffic.releases}"

    def step_awaited_or_in_doubt(self, _: bool) -> None:
        """Allows a release only with the error of the returned work, which proves that the target waited for it."""
        wait_until(lambda: self.state(await_expiry=True) != "in_progress", "the claim to end")
        if self.traffic.releases:
            self.step_state("held_failure")
            self.step_resolve("retry")
            self.step_send({}, "hold", runs="raise")
            self.step_state("held_failure")
            awaited, raised = (release["note"].split()[-1] for release in self.traffic.releases)
            assert awaited == raised, f"the target sent {self.traffic.releases}"
        else:
            self.step_state("in_doubt")

    def step_seed(self, key, hashed, result=None, legacy=False, released=False, done=False, note=None, **claim):
        grant = self.call_topic("claims", key=key, fingerprint=digest(hashed), **claim)
        if released:
            kind = "failed" if released is True else released
            self.api.call("POST", "/v1/claims/release", {"claim_token": grant["claim_token"], "note": note, "kind": kind})
        if done:
            self.first = Request({})
            self.api.call("POST", "/v1/claims/complete", {"claim_token": grant["claim_token"], "outcome": "succeeded"})
        if result:
            self.first = Request({"status": result["status"], "body": result["body"]})
            if not legacy:
                result["headers"] = {"dedup-fingerprint": digest(hashed), **result.get("headers", {})}
            completion = {"claim_token": grant["claim_token"], "outcome": "succeeded", "result": result}
            self.api.call("POST", "/v1/claims/complete", completion)

    def step_stored(self, key, hashed, headers=None, compared=True):
        record = self.call_topic("claims", key=key, fingerprint=digest(hashed))
        assert (record["verdict"], record.get("fingerprint_checked", False)) == ("duplicate", compared), (
            f"the target claimed {self.traffic.claims}"
        )
        result, (status, _, body) = record["result"], self.first.planned_response
        assert (result["status"], result["media_type"], result["body"]) == (status, "application/x-receipt", body.decode()), result
        fingerprint = ("webhook:" if self.first.is_webhook else "") + digest(hashed)
        for name, value in {"dedup-fingerprint": fingerprint, **(headers or {})}.items():
            assert result.get("headers", {}).get(name) == value, f"wrong {name} in {result}"
