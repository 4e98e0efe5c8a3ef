"""A row outlasts its retention until the service has its key's completion, or the key's window ends."""

import time
from contextlib import suppress
from typing import Any

import pytest
from faulty import Faulty, pass_on, reply
from inbox_fixtures import POLICY, Consumer, Database, lost_completions, on_postgres, wait_for_pruning, with_each_framework, with_session

from dedup_client import Client, RetryLater
from dedup_client._inbox import lookup
from dedup_client._inbox.pruning import BATCH_ROWS

DAY_MS = 86_400_000


def use_window(consumer: Consumer, window_ms: int | str) -> None:
    consumer.topic = f"inbox-{consumer.group}"
    consumer.client.put_topic(consumer.topic, {**POLICY, "window_ms": window_ms})


def prune_after(days: int, consumer: Consumer, store: Any) -> None:
    """A handler that fails starts the pruner, and adds no row."""
    wait_for_pruning()
    lookup.find_database(store.mode, False).source.state.next_prune = 0
    with pytest.MonkeyPatch.context() as patch:
        for module in "keys", "table":
            patch.setattr(f"dedup_client._inbox.{module}.now_ms", lambda: time.time_ns() // 1_000_000 + days * DAY_MS)
        with pytest.raises(ZeroDivisionError):
            consumer.payer(store)("trigger", lambda: 1 / 0)
        wait_for_pruning()


@with_each_framework
@pytest.mark.parametrize("window_ms", [30 * DAY_MS, "forever"])
def test_a_row_stays_until_its_key_is_completed(consumer: Consumer, store: Any, database: Database, window_ms: int | str) -> None:
    use_window(consumer, window_ms)
    pay = consumer.payer(store)
    with lost_completions():
        pay("crashed", lambda: 1)
    pay("single")
    consumer.batch(store, "ab")
    with store.begin():
        pay("joined")

    prune_after(8, consumer, store)

    assert pay("crashed", lambda: 2) == 1
    assert database.inbox_size() == 1
    prune_after(16, consumer, store)
    assert database.inbox_size() == 0
    pay("crashed")
    assert database.ledger() == ["crashed", "single", "a", "b", "joined"]


@with_session
def test_a_row_without_a_completion_goes_when_its_window_ends(consumer: Consumer, store: Any, database: Database) -> None:
    use_window(consumer, 30 * DAY_MS)
    with lost_completions():
        consumer.payer(store)("a")
    for days, rows in (8, 1), (29, 1), (31, 0):
        prune_after(days, consumer, store)
        assert database.inbox_size() == rows


@on_postgres
@with_session
def test_a_row_stays_while_the_service_cannot_record_its_completion(consumer: Consumer, store: Any, database: Database) -> None:
    use_window(consumer, 30 * DAY_MS)
    outage = [reply(503, {"code": "home-unavailable", "retry": "no"})] * 100
    with Faulty(pass_on, *outage, upstream=consumer.url) as service, Client(service.url) as client:
        with suppress(RetryLater):
            consumer.payer(store, client=client)("a")
        prune_after(8, consumer, store)
        assert (consumer.state("a"), database.inbox_size()) == ("in_progress", 1)


@with_session
def test_a_row_of_an_earlier_release_stays_for_its_window(consumer: Consumer, store: Any, database: Database) -> None:
    use_window(consumer, "forever")
    consumer.insert_claim_row(database, "a")
    prune_after(8, consumer, store)
    assert consumer.payer(store)("a") == "earlier"


@on_postgres
@with_session
def test_a_late_confirmation_spares_the_row_of_a_later_attempt(consumer: Consumer, store: Any, database: Database) -> None:
    use_window(consumer, 30 * DAY_MS)
    wait_for_pruning()
    lookup.find_database(store.mode, False).source.state.next_prune = float("inf")
    pay = consumer.payer(store)
    pay("a", lambda: 1)
    consumer.operate("forget", key="a")
    with lost_completions():
        pay("a", lambda: 2)
    prune_after(8, consumer, store)
    assert pay("a", lambda: 3) == 2


@with_session
def test_a_full_batch_of_rows_is_confirmed_without_waiting_for_the_interval(consumer: Consumer, store: Any, database: Database) -> None:
    use_window(consumer, "forever")
    lookup.find_database(store.mode, False).source.state.next_prune = float("inf")
    consumer.batch(store, [str(n) for n in range(BATCH_ROWS)])
    wait_for_pruning()
    assert database.query("SELECT count(*) FROM dedup_inbox WHERE expires_at_ms > 0") == [BATCH_ROWS]
