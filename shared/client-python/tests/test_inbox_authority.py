"""The table decides the keys that it should have a row for, and only those."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from threading import Barrier

import pytest
from inbox_fixtures import (
    POLICY,
    fail,
    kinds,
    lost_completions,
    on_all_servers,
    on_postgres,
    on_servers,
    wait_for_pruning,
    with_each_framework,
    with_session,
)
from inbox_stores import Entry, SessionStore
from testkit import wait_until

from dedup_client import RetryLater
from dedup_client._inbox import lookup

CLOCKS = ["keys", "review", "table"]
DAY_MS = 86_400_000


def prune(consumer, store):
    wait_for_pruning()
    lookup.find_database(store.mode, False).source.state.next_prune = 0
    consumer.payer(store)("trigger")
    wait_for_pruning()


def shift_clock(patch, by_ms):
    for module in CLOCKS:
        patch.setattr(f"dedup_client._inbox.{module}.now_ms", lambda: time.time_ns() // 1_000_000 + by_ms)


@with_each_framework
def test_a_replay_after_a_restore_applies_only_the_lost_messages(consumer, store, database):
    pay = consumer.payer(store)
    pay("a", lambda: 1)
    restore = database.back_up()
    pay("b", lambda: 2)
    with lost_completions():
        pay("c")
    consumer.batch(store, "cd")
    restore()

    with pytest.raises(KeyError):
        pay("b", fail)
    assert [pay(name, lambda: 3) for name in "ab"] + [pay("b", pytest.fail)] == [1, 3, 3]
    assert kinds(consumer.batch(store, "abcced")) == ["Duplicate", "Duplicate", "Done", "Duplicate", "Done", "Done"]
    assert kinds(consumer.batch(store, "abcde")) == ["Duplicate"] * 5
    assert database.ledger() == list("abced")


@on_postgres
@with_session
def test_a_replay_of_archived_keys_applies_only_the_lost_messages(archiving, store, database):
    consumer, archive = archiving
    pay = consumer.payer(store)
    pay("a", lambda: 1)
    consumer.batch(store, "b")
    restore = database.back_up()
    pay("c", lambda: 2)
    consumer.batch(store, "d")
    archive()
    assert [consumer.client.claim(consumer.topic, consumer.claim(name)).raw["tier"] for name in "abcd"] == ["cold"] * 4
    restore()
    assert database.ledger() == list("ab")

    assert kinds(consumer.batch(store, "bd")) == ["Duplicate", "Done"]
    assert [pay(name, lambda: 3) for name in "ac"] + [pay("c", pytest.fail)] == [1, 3, 3]
    assert kinds(consumer.batch(store, "abcd")) == ["Duplicate"] * 4
    assert database.ledger() == list("abdc")


@on_all_servers
@with_session
def test_concurrent_replays_apply_a_lost_message_once(consumer, store, database):
    pay, together = consumer.payer(store), Barrier(4)
    pay("first")
    restore = database.back_up()
    pay("a")
    restore()

    def replay(_):
        together.wait(60)
        try:
            pay("a", lambda: wait_until(lambda: database.is_running("INSERT")))
        except RetryLater:
            pay("a")
        finally:
            store.owner.remove()

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(replay, range(4)))
    assert database.ledger() == ["first", "a"]


@on_postgres
@with_session
def test_a_restore_undoes_the_run_after_a_forget(consumer, store, database, monkeypatch):
    pay = consumer.payer(store)
    pay("a")
    restore = database.back_up()
    consumer.operate("forget", key="a")
    shift_clock(monkeypatch, 5_000)
    pay("a")
    restore()
    for _ in range(2):
        pay("a")
    assert database.ledger() == ["a", "a"]


@on_postgres
@with_session
def test_keys_that_were_completed_elsewhere_are_skipped(consumer, store, database, empty_database):
    consumer.client.process_once(consumer.topic, consumer.claim("claim mode"), lambda _: None)
    consumer.client.claim(consumer.topic, consumer.claim("resolved"))
    consumer.operate("resolve", key="resolved", force=True, **{"as": "succeeded"})
    empty_database.create_tables()
    with closing(SessionStore(empty_database.url)) as other:
        consumer.payer(other)("other database")
        wait_for_pruning()

    assert kinds(consumer.batch(store, ["claim mode", "resolved", "other database", "new"])) == ["Duplicate"] * 3 + ["Done"]
    assert (database.ledger(), database.inbox_size()) == (["new"], 1)


@on_servers
@with_session
def test_a_row_that_a_fast_clock_has_pruned_is_not_missed(consumer, store, database, monkeypatch):
    consumer.payer(store)("a")
    with monkeypatch.context() as patch:
        shift_clock(patch, 8 * DAY_MS)
        prune(consumer, store)
    assert database.inbox_size() == 1
    store.mode = replace(store.mode, retention_ms=30 * DAY_MS)
    consumer.payer(store)("a", pytest.fail)


@on_postgres
@with_session
def test_a_rerun_under_a_shorter_retention_keeps_its_row_as_long_as_the_receipt(consumer, store, database):
    consumer.payer(store)("first")
    restore = database.back_up()
    consumer.payer(store)("a")
    restore()
    store.mode = replace(store.mode, retention_ms=1)
    consumer.payer(store)("a")
    prune(consumer, store)
    consumer.payer(store)("a", pytest.fail)


@on_servers
@with_session
@pytest.mark.parametrize("policy", [{"on_failure": "hold"}, {"max_attempts": 1}], ids=["in_doubt", "exhausted"])
def test_a_key_with_a_row_needs_no_operator(consumer, store, database, policy):
    consumer.topic = f"inbox-{consumer.group}"
    consumer.client.put_topic(consumer.topic, {**POLICY, **policy})
    pay = consumer.payer(store)
    with lost_completions():
        pay("a", lambda: 1)
    assert pay("a", pytest.fail) == 1

    consumer.operate("forget", key="a", force=True)
    with pytest.raises(KeyError):
        pay("a", fail)
    assert kinds(consumer.batch(store, "a")) == ["Exhausted" if "max_attempts" in policy else "InDoubt"]


@on_postgres
@with_session
def test_rows_outlive_the_service_until_the_next_forget_all(consumer, emptied, store, database):
    consumer.batch(store, "x")
    consumer.operate("forget-all")
    consumer.batch(store, "ab")
    assert kinds(emptied.batch(store, "a")) == ["Duplicate"]
    emptied.operate("forget-all")
    assert kinds(emptied.batch(store, "ab")) == ["Done", "Done"]


@on_postgres
@with_session
def test_a_key_that_an_older_client_applied_gets_no_receipt(consumer, store, database):
    pay = consumer.payer(store)
    consumer.insert_claim_row(database, "a")
    for _ in range(2):
        pay("a", pytest.fail)
    assert consumer.state("a") == "done"


@pytest.mark.parametrize("dialect", ["postgresql", "sqlite"])
@pytest.mark.parametrize("framework", ["django"])
def test_a_deferred_constraint_fails_only_its_own_message(consumer, store, database, caplog):
    database.query("CREATE TABLE lines (entry int REFERENCES ledger (id) DEFERRABLE INITIALLY DEFERRED)")
    try:
        results = consumer.batch(store, "abcdefghij", lambda name: name == "d" and store.execute("INSERT INTO lines VALUES (-1)"))
    finally:
        database.query("DROP TABLE lines")
    assert kinds(results) == ["Done"] * 3 + ["Released"] + ["Done"] * 6
    assert database.ledger() == list("abcefghij")
    assert "a handler's transaction failed; the topic's on_failure decides" in caplog.text


@on_postgres
@with_session
def test_a_rejected_commit_that_loses_earlier_changes_fails_every_message(consumer, store, database):
    database.query("CREATE TABLE lines (entry int REFERENCES ledger (id) DEFERRABLE INITIALLY DEFERRED)")
    try:
        # The client would refuse a write that it can see.
        store.driver_connection().execute("INSERT INTO lines VALUES (-1)")
        assert kinds(consumer.batch(store, "ab")) == ["Released"] * 2
    finally:
        store.owner.rollback()
        database.query("DROP TABLE lines")


@on_postgres
@with_session
def test_a_duplicate_does_not_flush_the_callers_session(consumer, store):
    pay = consumer.payer(store)
    pay("a")
    with store.begin():
        store.owner.add(audit := Entry(name="audit"))
        pay("a")
        assert audit in store.owner.new


@pytest.mark.parametrize("dialect", ["mysql"])
@with_session
def test_duplicates_with_older_snapshots_do_not_deadlock(consumer, store, database):
    pay, together = consumer.payer(store), Barrier(3)
    pay("first")
    has_snapshot = Barrier(4)

    def deliver():
        with store.begin():
            store.execute("SELECT * FROM ledger")
            has_snapshot.wait(60)
            has_snapshot.wait(60)
            pay("a", pytest.fail)
            together.wait(20)
        store.owner.remove()

    with ThreadPoolExecutor(3) as pool:
        deliveries = [pool.submit(deliver) for _ in range(3)]
        has_snapshot.wait(60)
        pay("a")
        has_snapshot.wait(60)
        for delivery in deliveries:
            delivery.result()
