"""Runs a load before and after an upgrade, and checks that each key is granted exactly once."""

import argparse
import random
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from itertools import groupby
from pathlib import Path

from testkit import Json, wait_until
from testkit.deployment import Deployment, deploy
from testkit.psql import Session

from upgrade_load import DEFINITIONS, TRY_FUNCTION, Key, Ledger, RestCaller, SqlCaller

INSTANCES, REST_WORKERS, SQL_WORKERS = 2, 4, 2
SEGMENT_MS = 2_000
PHASE_S = 2
ROUND_PAUSE_S = 0.02


@dataclass
class Load:
    """Runs in rounds. In each round, all workers send the same new keys at the same time."""

    ledger: Ledger
    sql: list[SqlCaller]
    rounds: int = 0

    @contextmanager
    def phase(self, name: str, rest: list[RestCaller]) -> Iterator[None]:
        """Sends requests to these instances during the block, and for at least `PHASE_S`."""
        self.ledger.phase = name
        stop, earliest_end = threading.Event(), time.monotonic() + PHASE_S
        with ThreadPoolExecutor(1 + REST_WORKERS + SQL_WORKERS) as pool:

            def run() -> None:
                while not stop.is_set() or time.monotonic() < earliest_end:
                    self._run_round(pool, rest)
                    time.sleep(ROUND_PAUSE_S)

            running = pool.submit(run)
            try:
                yield
            finally:
                stop.set()
                running.result()
        print(f"{name}: grants {dict(sorted(self.ledger.grants[name].items()))}", flush=True)

    def _run_round(self, pool: ThreadPoolExecutor, instances: list[RestCaller]) -> None:
        self.rounds += 1
        rest = [instances[worker % len(instances)] for worker in range(REST_WORKERS)]
        # SQL callers have the shorter path, and would win most keys if they joined every round.
        callers: list[RestCaller | SqlCaller] = [*rest, *(self.sql if self.rounds % 2 else [])]
        races: list[list[Callable[[int], None]]] = [
            [caller.check_one for caller in callers],
            [caller.check_batch for caller in callers],
            [caller.check_remote for caller in rest],
            [caller.apply_event for caller in rest],
            [partial(caller.claim, peer=random.choice(rest)) for caller in rest],
        ]
        for calls in races:
            random.shuffle(calls)
            list(pool.map(lambda call: call(self.rounds), calls))


def start_instances(
    stack: ExitStack, deployment: Deployment, name: str, ledger: Ledger
) -> list[RestCaller]:
    instances = [stack.enter_context(deployment.serve()) for _ in range(INSTANCES)]
    return [RestCaller(name, instance, ledger) for instance in instances]


def start_janitors(stack: ExitStack, deployment: Deployment) -> None:
    for region in deployment.homes:
        config = deployment.config(region, segment_ms=SEGMENT_MS)
        stack.enter_context(deployment.process("janitor", "--config", config))


def start_load(stack: ExitStack, deployment: Deployment, ledger: Ledger) -> Load:
    deployment.sql(TRY_FUNCTION)
    connect = partial(Session, deployment.postgres, "eu", "dedup_caller")
    sessions = [stack.enter_context(closing(connect())) for _ in range(SQL_WORKERS)]
    return Load(ledger, [SqlCaller(session, ledger) for session in sessions])


def define_topics(callers: list[RestCaller]) -> None:
    for path, body in DEFINITIONS.items():
        callers[0].instance.call("PUT", f"/v1/{path}", body)
        for caller in callers:
            wait_until(
                partial(caller.instance.call, "GET", f"/v1/{path}"),
                what=path,
                ignore=(RuntimeError,),
            )


def wait_for_rotations(deployment: Deployment, count: int) -> None:
    for _ in range(count):
        segment = deployment.sql("SELECT current_segment FROM dedup.layout")
        deployment.wait_for_sql(f"current_segment <> {segment} FROM dedup.layout")


def open_claim(caller: RestCaller, name: str) -> tuple[Key, Json]:
    key = Key("claims", f"eu:{name}")
    return key, caller.send(key)


def upgrade(old: Deployment, new: Deployment, ledger: Ledger) -> None:
    with ExitStack() as stack:
        load = start_load(stack, old, ledger)
        with ExitStack() as old_programs:
            start_janitors(old_programs, old)
            olds = start_instances(old_programs, old, "old", ledger)
            define_topics(olds)
            with load.phase("old", olds):
                early = open_claim(olds[0], "early")
                wait_for_rotations(old, 1)
            last = open_claim(olds[0], "last")
        for home in new.homes:
            new.dedup("migrate", "--owner", "dedup_owner", "--home", home)
        start_janitors(stack, new)
        news = start_instances(stack, new, "new", ledger)
        with load.phase("new", news):
            wait_for_rotations(new, 2)
            news[0].complete(*early)
            news[0].complete(*last)
        verify_stored(new, ledger)


def verify_stored(deployment: Deployment, ledger: Ledger) -> None:
    """Uses a new instance in `us`, which has nothing cached and reads each key from its home."""
    ledger.phase = "verification"
    deployment.wait_for_sql("count(*) = 0 FROM dedup.journal")
    with deployment.serve("us") as instance:
        caller = RestCaller("new", instance, ledger)
        for _, group in groupby(sorted(ledger.winners), lambda key: key.topic):
            keys = list(group)
            for start in range(0, len(keys), 500):
                for key, result in caller.send_batch(keys[start : start + 500]):
                    ledger.expect_duplicate(caller.name, key, result)
        ledger.expect("list conflicts", instance.call("GET", "/v1/conflicts"), conflicts=[])


def verify_grants(ledger: Ledger) -> None:
    for key, winners in ledger.winners.items():
        if len(winners) != 1:
            ledger.failures.append(f"{key} was granted {len(winners)} times: {winners}")
    for phase in ("old", "new"):
        # Two grants can be the uncontested claims that stay open during the upgrade.
        for caller in (phase, "sql"):
            if ledger.grants[phase][caller] <= 2:
                ledger.failures.append(f"{phase}: the {caller} callers won too few keys")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("old_executable", type=Path, help="the release to upgrade from")
    parser.add_argument("new_executable", type=Path, help="the release to upgrade to")
    arguments = parser.parse_args()
    ledger = Ledger()
    try:
        executable = arguments.old_executable.resolve()
        with deploy(executable, ["eu", "us"]) as old:
            old.reset()
            upgrade(old, replace(old, executable=arguments.new_executable.resolve()), ledger)
        verify_grants(ledger)
    finally:
        print(f"errors by code: {dict(ledger.errors) or 'none'}")
        for failure in list(dict.fromkeys(ledger.failures))[:20]:
            print(failure)
    if ledger.failures:
        print(f"FAIL: {len(ledger.failures)} failures")
        return 1
    print(f"PASS: {len(ledger.winners)} keys, each granted exactly once")
    return 0


if __name__ == "__main__":
    sys.exit(main())
