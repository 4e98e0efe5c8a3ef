"""The events that an application must survive."""

import time
from collections.abc import Callable
from dataclasses import dataclass

from .run import PATIENCE_S, Run

# More than the threads of any consumer under test. RocketMQ has the most, with 20.
BACKLOG = 30
# Longer than the default lease, the clients' deadline and a Kafka transaction's timeout.
OUTAGE_S = 70
# Long enough for a consumer to use up retries that follow each other quickly.
HELD_S = 30
QUIET_S = 3


def crash(run: Run) -> None:
    """Kills the process while its handlers run. Their messages must run again."""
    kill_during_work(run)
    finish(run)


def held_keys(run: Run) -> None:
    """The same crash on a hold topic leaves as many keys in doubt as there are threads."""
    interrupted = kill_during_work(run)
    run.require(
        lambda: {claim["state"] for claim in run.unfinished_claims()} == {"in_doubt"},
        "the leases to expire",
    )

    def overtakes(prefix: str) -> bool:
        healthy = run.send(prefix, 5, partition=1)
        return run.eventually(lambda: not run.uncharged(healthy))

    # A consumer that is still starting may fetch the first messages before it meets a held key.
    run.expect(overtakes("healthy") and overtakes("later"), "held keys delayed other messages")
    run.do_unrelated_work_for(HELD_S)
    run.expect(run.uncharged(interrupted) == interrupted, "held work ran without an operator")
    run.resolve_as_retry()
    finish(run)


def deploy(run: Run) -> None:
    """Sends SIGTERM while handlers run and a backlog waits."""
    warm_up(run)
    occupy_handlers(run)
    started = len(run.gateway.started)

    def finish_work() -> None:
        time.sleep(run.application.work_s)
        run.gateway.unblock()

    run.terminate(meanwhile=finish_work)
    late = len(run.gateway.started) - started
    run.expect(late <= 0, f"{late} messages started after SIGTERM")
    unfinished = run.unfinished_claims()
    run.expect(not unfinished, f"the deploy left {len(unfinished)} keys unfinished")
    run.start()
    finish(run)


def outage(run: Run) -> None:
    """Cuts off dedup while a handler runs. It first refuses connections, and then hangs."""
    warm_up(run)
    run.gateway.block()
    (running,) = run.send("running", 1)
    run.require(lambda: running in run.gateway.started, "the handler to start")
    run.link.cut()
    start_s = time.monotonic()
    run.gateway.unblock()
    for partition in (0, 1):
        run.send(f"waiting-{partition}", BACKLOG // 2, partition)
    run.do_unrelated_work_for(OUTAGE_S / 2)
    run.link.hang()
    run.do_unrelated_work_for(OUTAGE_S / 2)
    run.faults += run.application.faults_between(start_s, time.monotonic())[:3]
    run.link.restore()
    finish(run)


def deploy_in_outage(run: Run) -> None:
    """Sends SIGTERM while messages wait for dedup."""
    warm_up(run)
    # A client that lost the response to a completion would stay alive to retry it.
    run.require(lambda: not run.link.awaiting_response, "the responses to the first orders")
    run.link.cut()
    run.send("waiting", BACKLOG)
    run.require(lambda: run.link.refused, "a claim")
    run.do_unrelated_work_for(10)
    run.terminate()
    run.link.restore()
    run.start()
    finish(run)


def warm_up(run: Run) -> None:
    run.start()
    for partition in (0, 1):
        run.send(f"warm-up-{partition}", 1, partition)
    run.require(lambda: not run.uncharged() and not run.unfinished_claims(), "the first orders")


def occupy_handlers(run: Run) -> list[str]:
    """Sends a backlog, and returns the orders whose handlers are blocked in the gateway."""
    started, before = run.gateway.started, len(run.gateway.started)
    run.gateway.block()
    run.send("backlog", BACKLOG)
    run.require(lambda: len(started) > before, "a handler to start")

    def another_starts() -> bool:
        count = len(started)
        return run.eventually(lambda: len(started) > count, QUIET_S)

    while another_starts():
        pass
    return run.uncharged(started[before:])


def kill_during_work(run: Run) -> list[str]:
    warm_up(run)
    interrupted = occupy_handlers(run)
    run.kill()
    run.gateway.unblock(drop=True)
    run.start()
    return interrupted


def finish(run: Run) -> None:
    """Waits for every order, and sends a duplicate to show that the application is protected."""
    run.eventually(lambda: not run.incomplete(), PATIENCE_S + run.application.redelivery_s)
    run.lost = run.incomplete()
    if not run.protected:
        return
    run.application.send(["warm-up-1-1"], 1)
    last = run.send("last", 1, partition=1)
    run.expect(run.eventually(lambda: not run.uncharged(last)), "it stopped processing messages")
    run.do_unrelated_work_for(QUIET_S)
    repeated = [order for order, count in run.gateway.charges.items() if count > 1]
    run.expect(not repeated, f"it repeated {repeated}")
    if not run.lost:
        run.expect(run.eventually(lambda: not run.unfinished_claims()), "keys stayed unfinished")


@dataclass(frozen=True)
class Scenario:
    name: str
    script: Callable[[Run], None]
    baseline: Callable[[Run], None] | None
    """The run without dedup that shows how many messages the framework itself loses."""
    hold: bool = True


SCENARIOS = [
    Scenario("crash", crash, baseline=crash, hold=False),
    Scenario("held", held_keys, baseline=crash),
    Scenario("deploy", deploy, baseline=deploy),
    Scenario("outage", outage, baseline=None),
    Scenario("deploy-in-outage", deploy_in_outage, baseline=None),
]
