"""Runs the program of docs/guides/outbox.md as printed, and kills it between its steps."""

import os
import re
import signal
import subprocess
import sys
import uuid
from collections.abc import Iterator
from dataclasses import dataclass

import pytest
from testkit import ROOT, AppPostgres, Dedup
from testkit.dedup import LONG_STORE_TIMEOUTS

PAGE = (ROOT / "docs/guides/outbox.md").read_text()
[(PROGRAM, OUTPUT)] = re.findall(r"```python\n(.*?)```\n```\n(.*?)```", PAGE, re.DOTALL)
KILL = f"os.kill(os.getpid(), {signal.SIGKILL:d})"
# Lines of the program.
HANDLER_END = 'session.add(Outbox(message={"id": f"{event[\'id\']}/ship", "order_id": event["order_id"]}))'
RECEIVER_END = 'session.add(Shipment(order_id=message["order_id"]))'
PUBLISH = "publish(row.message)"


@dataclass
class Shop:
    dedup: Dedup
    postgres: AppPostgres
    name: str
    """Of the topic and the database."""

    def run(self, program: str = PROGRAM, status: int = 0) -> str:
        url = self.postgres.dsn(self.name).replace("postgresql:", "postgresql+psycopg:")
        done = subprocess.run(
            [sys.executable, "-c", program.replace('topic="shop-events"', f'topic="{self.name}"')],
            env=os.environ | {"DEDUP_URL": self.dedup.url, "DATABASE_URL": url},
            capture_output=True,
            text=True,
            timeout=120,
        )
        assert done.returncode == status, done.stderr
        return done.stdout

    def count_rows(self) -> tuple[int, ...]:
        """Returns the numbers of payments, outbox rows and shipments."""
        queries = [f"SELECT count(*) FROM {table}" for table in ("payments", "outbox", "shipments")]
        return tuple(map(int, self.postgres.execute(self.name, *queries).split()))


@pytest.fixture(scope="module")
def servers() -> Iterator[tuple[Dedup, AppPostgres]]:
    with Dedup(LONG_STORE_TIMEOUTS) as dedup, AppPostgres() as postgres:
        yield dedup, postgres


@pytest.fixture
def shop(servers: tuple[Dedup, AppPostgres]) -> Shop:
    shop = Shop(*servers, f"shop{uuid.uuid4().hex}")
    # A killed handler's key is blocked until its lease expires.
    shop.dedup.create_topic(shop.name, pinned_region="eu", lease_ms=5000)
    shop.postgres.execute("postgres", f"CREATE DATABASE {shop.name}")
    return shop


def edit(line: str, replacement: str) -> str:
    assert PROGRAM.count(line) == 1
    return PROGRAM.replace(line, replacement)


def test_output(shop: Shop) -> None:
    assert shop.run() == OUTPUT
    assert shop.count_rows() == (1, 0, 1)


@pytest.mark.parametrize(
    ("line", "replacement", "rows"),
    [
        pytest.param(HANDLER_END, f"{HANDLER_END}; session.flush(); {KILL}", (0, 0, 0), id="before-the-commit"),
        pytest.param(PUBLISH, KILL, (1, 1, 0), id="between-commit-and-send"),
        pytest.param(RECEIVER_END, f"{RECEIVER_END}; session.flush(); {KILL}", (1, 1, 0), id="in-the-receiver"),
        pytest.param(PUBLISH, f"{PUBLISH}; {KILL}", (1, 1, 1), id="between-send-and-delete"),
    ],
)
def test_a_kill_neither_loses_nor_repeats_work(shop: Shop, line: str, replacement: str, rows: tuple[int, ...]) -> None:
    shop.run(edit(line, replacement), status=-signal.SIGKILL)
    assert shop.count_rows() == rows
    assert shop.run() == OUTPUT
    assert shop.count_rows() == (1, 0, 1)


def test_an_unconfirmed_message_is_sent_again(shop: Shop) -> None:
    shop.run(edit(PUBLISH, "raise TimeoutError"), status=1)
    assert shop.count_rows() == (1, 1, 0)
    assert shop.run() == OUTPUT


def test_a_replay_sends_the_same_id(shop: Shop) -> None:
    shop.run()
    shop.dedup.api.call("POST", f"/v1/topics/{shop.name}/records/forget", {"group": "billing", "key": "order-1/paid", "reason": "replay"})
    assert "delivering order-1/paid/ship" in shop.run()
    assert shop.count_rows() == (2, 0, 1)
