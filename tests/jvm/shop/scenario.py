"""Injects faults into deployments that share one broker, one service and the same traffic."""

import time
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from itertools import cycle, islice
from random import Random

from servers import Dedup

from . import CheckError
from .app import ShopProcess
from .brokers import Broker
from .deployment import Deployment
from .traffic import Traffic

Fault = Callable[[], None]

WAIT_S = 300
# Shorter than a service outage, so that the client gives up and the listener container sees it.
CLIENT_DEADLINE_S = 3
SERVICE_OUTAGE_S = CLIENT_DEADLINE_S + 1


class Scenario:
    def __init__(
        self,
        broker: Broker,
        dedup: Dedup,
        deployments: list[Deployment],
        traffic: Traffic,
        seed: int,
    ) -> None:
        self.server_kills: Counter[str] = Counter()
        self._broker = broker
        self._dedup = dedup
        self._deployments = deployments
        self._traffic = traffic
        self._random = Random(seed)
        # Resends are enough to break the control, so it only gets kills when it runs alone.
        self._targets = [each for each in deployments if each.mode != "none"] or deployments

    def run(self, kills: int) -> None:
        self._start()
        self._crash_before_completion()
        for deployment in self._targets:
            deployment.join()
        for fault in self._plan(kills):
            fault()
        self._drain()

    def summary(self) -> str:
        kills = Counter(consumer=sum(each.kills for each in self._deployments)) + self.server_kills
        kinds = ", ".join(f"{count} {kind}" for kind, count in kills.items())
        leaves = sum(each.leaves for each in self._deployments)
        retries = len(self._traffic.sender.logged["Resending"])
        return (
            f"{kills.total()} kills ({kinds}), {leaves} graceful leaves,"
            f" {self._traffic.resends} resends, {retries} retries of failed sends"
        )

    def _start(self) -> None:
        first = self._deployments[0]
        first.join(record=True)
        first.leave(self._wait_for_work([first]))
        for deployment in self._deployments:
            deployment.join()
        self._wait(
            "every deployment to apply an event",
            lambda: all(each.consumers[0].logged["Applied"] for each in self._deployments),
        )

    def _plan(self, kills: int) -> list[Fault]:
        """Tops the kills up to `kills`. Every kind of fault occurs at least once."""
        kinds = [self._kill_broker, self._kill_service]
        if any(each.mode == "transactional" for each in self._deployments):
            kinds.insert(1, self._kill_postgres)
        done = self.server_kills.total()
        servers = list(islice(cycle(kinds), max(len(kinds), kills // 10) - done))
        done += len(servers) + sum(each.kills for each in self._targets)
        victims = islice(cycle(self._targets), max(len(self._targets), kills - done))
        leavers = islice(cycle(self._targets[::-1]), max(len(self._targets) - 1, kills // 20, 1))
        # Consumer kills take turns, so that one group recovers while the others are hit.
        plan: list[Fault] = [partial(self._kill_consumer, each) for each in victims]
        leaves: list[Fault] = [partial(self._replace_consumer, each) for each in leavers]
        for fault in servers + leaves:
            plan.insert(self._random.randrange(len(plan)), fault)
        return plan

    def _kill_consumer(self, deployment: Deployment) -> None:
        deployment.kill(self._wait_for_work([deployment]))
        deployment.join()

    def _replace_consumer(self, deployment: Deployment) -> None:
        deployment.leave(self._wait_for_work([deployment]))
        deployment.join()

    def _kill_broker(self) -> None:
        self._wait_for_work(self._targets)
        self._traffic.burst()
        self._broker.server.kill()
        self.server_kills["broker"] += 1
        self._broker.server.start()

    def _kill_postgres(self) -> None:
        self._wait_for_work([each for each in self._targets if each.mode == "transactional"])
        self._dedup.kill_postgres()
        self.server_kills["Postgres"] += 1
        for deployment in self._deployments:
            deployment.database.disconnect()
        self._dedup.start_postgres()

    def _kill_service(self) -> None:
        self._wait_for_work(self._claiming() or self._targets)
        self._dedup.kill()
        self._end_service_outage()

    def _end_service_outage(self) -> None:
        self.server_kills["service"] += 1
        end = time.monotonic() + SERVICE_OUTAGE_S
        self._wait("the outage to end", lambda: time.monotonic() > end)
        self._dedup.start()

    def _crash_before_completion(self) -> None:
        """Kills consumers between their commit and the claim's completion.

        Random kills can miss this gap. Row locks hold each consumer inside its transaction until
        the service is dead, so that it can commit but cannot complete.
        """
        claiming = self._claiming()
        if not claiming:
            return

        def transfers(deployment: Deployment) -> int:
            return len(deployment.database.query("SELECT 1 FROM ledger WHERE amount <> 0"))

        with ExitStack() as locks:
            for deployment in claiming:
                locks.enter_context(deployment.database.locked_accounts())
            self._wait(
                "consumers to block on the accounts",
                lambda: all(each.database.has_blocked_update() for each in claiming),
                interval_s=0.05,
            )
            self._dedup.kill()
            before = {each: transfers(each) for each in claiming}
        self._wait("the commits", lambda: all(transfers(each) > before[each] for each in claiming))
        for deployment in claiming:
            deployment.kill(deployment.consumers[0])
            deployment.join()
        self._end_service_outage()

    def _drain(self) -> None:
        """Waits for committed offsets, so that no duplicate is still on its way."""
        self._traffic.creates_orders = False
        self._wait("every order to be created and closed", lambda: self._traffic.finished)
        self._wait(
            "every group to commit the last offset",
            lambda: all(self._broker.is_drained(each.group) for each in self._deployments),
            interval_s=0.25,
        )

    def _claiming(self) -> list[Deployment]:
        return [each for each in self._deployments if each.mode in ("claim", "mysql")]

    def _wait_for_work(self, deployments: list[Deployment]) -> ShopProcess:
        """Returns a consumer at the moment when it applies an event."""
        self._poll()
        before = {c: len(c.logged["Applied"]) for each in deployments for c in each.consumers}

        def working() -> list[ShopProcess]:
            return [each for each in before if len(each.logged["Applied"]) > before[each]]

        modes = " or ".join(each.mode for each in deployments)
        self._wait(f"a {modes} consumer to apply an event", lambda: bool(working()))
        return self._random.choice(working())

    def _wait(self, what: str, condition: Callable[[], bool], interval_s: float = 0.005) -> None:
        """Keeps the traffic flowing until the condition holds."""
        deadline = time.monotonic() + WAIT_S
        while True:
            self._poll()
            if condition():
                return
            if time.monotonic() > deadline:
                raise CheckError(f"waited {WAIT_S} s for {what}")
            self._traffic.tick()
            time.sleep(interval_s)

    def _poll(self) -> None:
        consumers = [consumer for each in self._deployments for consumer in each.consumers]
        for process in [self._traffic.sender, *consumers]:
            process.poll()
            process.require_running()
