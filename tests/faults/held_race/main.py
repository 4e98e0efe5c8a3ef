"""Races verifying consumers against operators with stale lists, through kills and a cut link.

No payment may run again once it is charged, and each must be charged in the end. The run continues
until every event in `REQUIRED` has occurred. A seed fixes the random draws, but not the timing.
"""

import argparse
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from random import Random

from testkit import DEDUP_BIN, TIMEOUT_S, Instance, Process, Redis, free_port, wait_until
from testkit.dedup import LONG_LIMITS
from testkit.deployment import DAY_MS, Deployment, deploy
from testkit.proxy import TcpProxy

from operators import STALE_RETRY, Operator
from service import GROUP, TOPIC, Service
from shop import Point, Shop

CONSUMERS, OPERATORS, INSTANCES = 12, 2, 3
CONSUMER_SCRIPT = Path(__file__).resolve().with_name("consumer.py")
# A fault lasts this many deliveries, so a slow machine does as much work during it as a fast one.
DELIVERIES_PER_FAULT = 15
REQUIRED = {
    "charge failed before its effect": 20,
    "charge failed after its effect": 20,
    "verification found a charge": 10,
    "verification found no charge": 10,
    **{
        f"{kind} {event}": 3
        for kind in ("single", "batch")
        for event in ("resolve accepted", "resolve refused", STALE_RETRY)
    },
    "command repeated": 5,
    **{f"consumer killed {point.value}": 2 for point in Point},
    "instance killed": 2,
    "link cut": 2,
}


class RepeatedChargeError(Exception):
    """Ends the run at the first charged payment that runs again."""


class Node:
    """An instance, and its own link to the home."""

    def __init__(self, deployment: Deployment, redis: Redis, stack: ExitStack) -> None:
        self.api = Instance(free_port())
        self.link = stack.enter_context(TcpProxy(deployment.port))
        config = deployment.config(port=self.api.port)
        text = config.read_text().replace(f"port={deployment.port} ", f"port={self.link.port} ")
        config.write_text(text)
        env = LONG_LIMITS | {"DEDUP_REDIS__URL": redis.url, "DEDUP_LOG__LEVEL": "off"}
        self.process = deployment.process("serve", "--config", config, env=env)
        self.process.start()
        stack.callback(self.process.kill)

    def wait_until_ready(self) -> None:
        self.process.wait_until_ready(self.api.is_ready)


class Race:
    def __init__(self, seed: int, stack: ExitStack) -> None:
        self._seed, self._random, self._stack = seed, Random(seed), stack
        self._deployment = stack.enter_context(deploy(DEDUP_BIN, ["eu"], jit="off"))
        self._deployment.reset()
        redis = stack.enter_context(Redis())
        self._nodes = [Node(self._deployment, redis, stack) for _ in range(INSTANCES)]
        self._service = self._new_service("test")
        self.shop = stack.enter_context(Shop(seed))
        self.shop.kill = self._replace_consumer
        self._consumers: dict[str, Process] = {}
        self._operators: list[Future[None]] = []
        self._started = 0
        self._deadline = time.monotonic() + TIMEOUT_S

    def run(self) -> None:
        self._create_topic()
        self._stack.callback(self._kill_consumers)
        with self.shop.lock:
            for _ in range(CONSUMERS):
                self._start_consumer()
        with ThreadPoolExecutor(OPERATORS) as pool:
            try:
                for name in (f"operator-{number}" for number in range(OPERATORS)):
                    service = self._new_service(name)
                    operator = Operator(name, self.shop, service, Random(f"{self._seed} {name}"))
                    self._operators.append(pool.submit(operator.run))
                faults = self._deal_faults()
                while self.missing_events():
                    next(faults)()
            finally:
                self.shop.is_open = False
        self._wait(lambda: not self.shop.unfinished, "every message to be acknowledged")

    def missing_events(self) -> list[str]:
        return [event for event, least in REQUIRED.items() if self.shop.events[event] < least]

    def find_problems(self) -> Iterator[str]:
        for key, payment in self.shop.payments.items():
            if len(payment.charges) != 1:
                yield "\n  ".join([f"{key} has {len(payment.charges)} charges", *payment.history])
            body = {"key": key, "group": GROUP}
            claim = self._service.send("POST", f"/v1/topics/{TOPIC}/claims", body)
            if claim.get("verdict") != "duplicate":
                yield "\n  ".join([f"{key} is not done: {claim}", *payment.history])

    def _new_service(self, caller: str) -> Service:
        return Service([node.api.port for node in self._nodes], Random(f"{self._seed} {caller}"))

    def _create_topic(self) -> None:
        path = f"/v1/topics/{TOPIC}"
        for node in self._nodes:
            node.wait_until_ready()
        self._nodes[0].api.call("PUT", path, {"window_ms": DAY_MS, "on_failure": "hold"})
        # Operators can name a group only once it has used the topic.
        check = {"key": "eu:first", "group": GROUP}
        for node in self._nodes:
            send = partial(node.api.call, "POST", f"{path}/checks", check)
            wait_until(send, what="the topic", ignore=(RuntimeError,))

    def _start_consumer(self) -> None:
        self._started += 1
        name = f"consumer-{self._seed}-{self._started}"
        ports = [self.shop.port, *(node.api.port for node in self._nodes)]
        command = [sys.executable, str(CONSUMER_SCRIPT), name, *map(str, ports)]
        self._consumers[name] = Process(command, self._deployment.directory / f"{name}.log")
        self._consumers[name].start()

    def _replace_consumer(self, name: str) -> None:
        self._consumers.pop(name).kill()
        self._start_consumer()

    def _kill_consumers(self) -> None:
        with self.shop.lock:
            self.shop.kill_at = None
            for process in self._consumers.values():
                process.kill()

    def _deal_faults(self) -> Iterator[Callable[[], None]]:
        deck: list[Callable[[], None]] = [self._kill_instance, self._cut_link]
        deck += [partial(self._kill_consumer, point) for point in Point]
        while True:
            yield from self._random.sample(deck, len(deck))

    def _kill_consumer(self, point: Point) -> None:
        self.shop.kill_at = point
        self._wait(lambda: not self.shop.kill_at, f"a kill {point.value}")
        self._let_deliveries_pass()

    def _kill_instance(self) -> None:
        node = self._random.choice(self._nodes)
        self._wait(lambda: node.link.awaiting_response, "a query of the instance")
        node.process.kill()
        self._let_deliveries_pass()
        node.process.start()
        node.wait_until_ready()
        self.shop.count("instance killed")

    def _cut_link(self) -> None:
        link = self._random.choice(self._nodes).link
        self._wait(lambda: link.awaiting_response, "a query on the link")
        refused = link.refused
        link.cut()
        try:
            self._wait(lambda: link.refused > refused, "the instance to reconnect")
            self._let_deliveries_pass()
        finally:
            link.restore()
        self.shop.count("link cut")

    def _let_deliveries_pass(self) -> None:
        goal = self.shop.events["deliveries"] + DELIVERIES_PER_FAULT
        self._wait(lambda: self.shop.events["deliveries"] >= goal, "deliveries")

    def _wait(self, condition: Callable[[], object], what: str) -> None:
        """Also raises the first failure of a payment, a consumer or an operator."""

        def check() -> object:
            with self.shop.lock:
                is_met = condition()
                for payment in self.shop.repeated:
                    summary = f"{payment.key} ran again after it was charged"
                    raise RepeatedChargeError("\n  ".join([summary, *payment.history]))
                for name, process in self._consumers.items():
                    if not process.running:
                        raise RuntimeError(f"{name} has exited:\n{process.output()}")
            for operator in filter(Future.done, self._operators):
                operator.result()
            if time.monotonic() > self._deadline:
                missing = self.missing_events()
                raise TimeoutError(f"the run is still waiting for {what}; too rare: {missing}")
            return is_met

        wait_until(check, what=what)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=1, help="default: 1")
    seed = parser.parse_args().seed
    print(f"seed {seed}", flush=True)
    with ExitStack() as stack:
        race = Race(seed, stack)
        began = time.monotonic()
        try:
            race.run()
            problems = list(race.find_problems())
        except RepeatedChargeError as error:
            problems = [str(error)]
        seconds = time.monotonic() - began
    for event, times in sorted(race.shop.events.items()):
        print(f"{times:6}  {event}")
    print(f"{len(race.shop.payments)} payments in {seconds:.0f} s")
    print("\n".join([f"FAIL with seed {seed}:", *problems]) if problems else "PASS")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
