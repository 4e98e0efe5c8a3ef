"""An example consumer with its own queue, dedup topic and observer."""

import os
import time
from collections.abc import Callable
from pathlib import Path

from testkit import Process

from observer import Observer, Point
from queues import NODE_ENV, TIMEOUT_S, Queue
from support import call

DEADLINE_S = 240
POLL_S = 0.5


class Recipe:
    def __init__(
        self, queue: Queue, observer: Observer, directory: Path, region: str | None
    ) -> None:
        self.queue = queue
        self.observer = observer
        self.consumers: list[Process] = []
        self._directory = directory
        self._routing = {"pinned_region": region} if region else {}
        self._api = f"{os.environ['TEST_DEDUP']}/v1"
        self._topic = f"{self._api}/topics/{queue.env['TOPIC']}"
        self.set_policy()

    @property
    def charged(self) -> list[str]:
        return [effect.order for effect in self.observer.effects]

    def set_policy(self, **policy: object) -> None:
        defaults = {"window_ms": 86_400_000, "lease_ms": TIMEOUT_S * 1000}
        call(self._topic, defaults | self._routing | policy, "PUT")

    def claim(self, order: str, release_kind: str = "no_effect") -> Callable[[], object]:
        """Claims an order as another worker would. Returns a function that releases it."""
        body = {"key": self.queue.dedup_key(order), "group": self.queue.group, "lease_ms": 900_000}
        token = call(f"{self._topic}/claims", body)["claim_token"]
        return lambda: call(
            f"{self._api}/claims/release", {"claim_token": token, "kind": release_kind}
        )

    def leave_in_doubt(self, order: str) -> Callable[[], object]:
        """Needs the policy `on_failure: hold`. Returns a function that allows another attempt."""
        self.claim(order, release_kind="failed")()
        key = {"key": self.queue.dedup_key(order), "group": self.queue.group}
        fence = call(f"{self._topic}/records/lookup", key)["home"]["record"]["fence"]
        resolution = key | {"as": "retry", "fence": fence, "reason": "not charged"}
        return lambda: call(f"{self._topic}/records/resolve", resolution)

    def state(self, order: str) -> str:
        body = {"key": self.queue.dedup_key(order), "group": self.queue.group}
        return str(call(f"{self._topic}/records/lookup", body)["home"]["state"])

    def start(self, **env: str) -> Process:
        number, url = len(self.consumers), self.observer.url
        env = (
            NODE_ENV
            | self.queue.env
            | {"DEDUP_URL": url, "PAYMENTS_URL": f"{url}/payments/{number}"}
            | env
        )
        consumer = Process(self.queue.command, self._directory / f"consumer-{number}.log", env)
        self.consumers.append(consumer)
        consumer.start()
        return consumer

    def crash_at(self, point: Point) -> None:
        """Starts a consumer and sends it SIGKILL when it reaches the point."""
        gate = self.observer.block(point)
        consumer = self.start()
        self.wait_for(gate.reached.is_set)
        consumer.kill()
        gate.drop = True
        gate.opened.set()

    def wait_for(self, condition: Callable[[], object], poll_s: float = POLL_S) -> None:
        deadline = time.monotonic() + DEADLINE_S
        while not condition():
            assert self.consumers[-1].running, "the consumer exited"
            assert time.monotonic() < deadline, f"timed out; verdicts: {self.observer.verdicts}"
            time.sleep(poll_s)

    def drain(self) -> None:
        self.wait_for(lambda: self.queue.pending() == 0)

    def assert_stays(self, condition: Callable[[], bool], seconds: float = TIMEOUT_S * 1.5) -> None:
        """By default, checks the condition for longer than the consumer's timeouts."""
        end = time.monotonic() + seconds

        def is_over() -> bool:
            assert condition()
            return time.monotonic() > end

        self.wait_for(is_over)

    def close(self) -> None:
        for consumer in self.consumers:
            consumer.kill()
            print(f"--- {consumer.log.name}\n{consumer.output()[-3000:]}")
