"""Plays the script to both variants of the set-ups that share a server or worker."""

from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from threading import Semaphore

import psycopg
from celery import Celery

from . import senders
from .frameworks import PROCESS_OPTIONS, Setup
from .gateway import Gateway
from .properties import Outcome, Outcomes, Result, compare, refused_at_startup
from .script import Event, Reply, play
from .workers import Environment, Worker, start_worker

SETUPS_AT_ONCE = 16
# More would only queue for the CPU, and make calls to the service time out on a slow machine.
BUSY_SETUPS_MAX = 2

# The deferred constraint lets a commit fail after the handler has returned.
SCHEMA = """
CREATE TABLE customers (id integer PRIMARY KEY);
INSERT INTO customers VALUES (1);
CREATE TABLE orders (
    id serial PRIMARY KEY,
    ref text NOT NULL,
    customer integer NOT NULL REFERENCES customers DEFERRABLE INITIALLY DEFERRED
)
"""


def group_by_process(setups: Iterable[Setup]) -> list[list[Setup]]:
    groups: dict[tuple[str | None, ...], list[Setup]] = {}
    for setup in setups:
        groups.setdefault((setup.framework.module, *map(setup.options.get, PROCESS_OPTIONS)), []).append(setup)
    return sorted(groups.values(), key=len, reverse=True)


@dataclass(frozen=True)
class Comparison:
    environment: Environment
    gateway: Gateway
    producer: Celery

    def run(self, setups: Sequence[Setup]) -> list[Result]:
        with ThreadPoolExecutor(2) as pool:
            plain, dedup = pool.map(lambda variant: self._run_variant(setups, variant), ("plain", "dedup"))
        results = []
        for setup, without, outcomes in zip(setups, plain, dedup, strict=True):
            assert not isinstance(without, str)
            results.append(refused_at_startup(setup, outcomes) if isinstance(outcomes, str) else compare(setup, without, outcomes))
        return results

    def _run_variant(self, setups: Sequence[Setup], variant: str) -> list[Outcomes | str]:
        """Returns each set-up's outcomes, or the error with which the client refused it."""
        turn = Semaphore(BUSY_SETUPS_MAX)
        with start_worker(self.environment, setups, variant) as worker, ThreadPoolExecutor(SETUPS_AT_ONCE) as pool:
            played = {
                setup.name: pool.submit(self._play, worker, setup, variant, turn) for setup in setups if setup.name not in worker.refusals
            }
        with psycopg.connect(self.environment.database.dsn("postgres")) as connection:
            rows: dict[str, int] = dict(connection.execute("SELECT ref, count(*) FROM orders GROUP BY ref").fetchall())

        def outcome(ref: str, replies: list[Reply | None]) -> Outcome:
            runs, stops, refusals = (self.environment.journal.read(ref, kind) for kind in ("runs", "stops", "refusals"))
            return Outcome(len(runs), rows.get(ref, 0), replies, bool(stops), self.gateway.keys[ref].claimed, len(refusals))

        return [
            {event: outcome(_ref(setup, variant, event), replies) for event, replies in played[setup.name].result().items()}
            if setup.name in played
            else worker.refusals[setup.name]
            for setup in setups
        ]

    def _play(self, worker: Worker, setup: Setup, variant: str, turn: Semaphore) -> dict[Event, list[Reply | None]]:
        def deliver(event: Event) -> Reply | None:
            ref = _ref(setup, variant, event)
            state = self.gateway.watch(ref, event.fault)
            order = {"id": event.unusable_key or ref, "ref": ref, "failure": event.failure}
            if "pool" in setup.options:
                return senders.publish(self.producer, worker.name, setup.name, order, self.environment.journal)
            return senders.post(worker.address, f"/{setup.name}", order, state, self.environment.journal)

        return play(deliver, turn, is_refused=setup.must_be_refused)


def _ref(setup: Setup, variant: str, event: Event) -> str:
    """Names a message in the journal and the database. It is also the message's key, unless that is unusable."""
    return f"{setup.name}-{variant}-{event.name}"
