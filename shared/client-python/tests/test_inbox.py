"""Inbox mode: crashes, results, forgetting and pruning."""

import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from decimal import Decimal

import inbox_stores
import pytest
from faulty import Faulty, pass_on, reply
from inbox_fixtures import POLICY, fail, lost_completions, on_postgres, on_servers, wait_for_pruning, with_each_framework, with_session
from testkit import wait_until

from dedup_client import Client, FailedForGood, ResultUnavailable, RetryLater
from dedup_client._inbox import lookup


@on_servers
@with_each_framework
def test_a_worker_that_is_paused_past_its_lease_and_then_killed_applies_each_key_once(consumer, store, database, framework):
    pay = consumer.payer(store, wait_ms=60_000)
    arguments = framework, database.url.render_as_string(False), consumer.url, consumer.topic, consumer.group

    def resume_when_the_successor_waits():
        try:
            wait_until(lambda: database.is_running("INSERT"))
        finally:
            worker.send_signal(signal.SIGCONT)

    pay("first")
    with subprocess.Popen([sys.executable, inbox_stores.__file__, *arguments]) as worker, ThreadPoolExecutor() as pool:
        try:
            assert os.WIFSTOPPED(os.waitpid(worker.pid, os.WUNTRACED)[1])
            resumed = pool.submit(resume_when_the_successor_waits)
            with store.begin():
                # This read fixes MySQL's snapshot before the worker commits.
                store.execute("SELECT * FROM dedup_inbox")
                assert pay("paused", pytest.fail) == Decimal("9.90")
            resumed.result()
            assert worker.wait(60) == -signal.SIGKILL
        finally:
            worker.kill()
    assert consumer.state("killed") != "done"
    assert [pay("killed", pytest.fail) for _ in range(2)] == [Decimal("9.90")] * 2
    assert database.ledger() == ["first", "paused", "killed"]
    assert consumer.state("paused") == consumer.state("killed") == "done"


def test_a_redelivery_replays_the_row_and_completes_the_claim(consumer, store, database):
    replays, value = [], {"text": "é💶", "bytes": b"\xff\0"}
    pay = consumer.payer(store, on_replay=lambda value, duplicate: replays.append(value))
    with lost_completions():
        pay("a", lambda: value)
    assert pay("a") == value
    database.query("DELETE FROM dedup_inbox")
    assert pay("a") == value
    assert (replays, database.ledger(), database.inbox_size()) == ([value] * 2, ["a"], 0)


@on_servers
@with_each_framework
def test_keys_compare_byte_for_byte(consumer, store, database):
    pay, names = consumer.payer(store), ["cafe", "CAFE", "café", "cafe\u0301", "cafe "]
    for name in names:
        pay(name)
    assert (database.ledger(), database.inbox_size()) == (names, 5)


def test_an_exception_rolls_back_the_row_and_the_writes(consumer, store, database):
    pay = consumer.payer(store)
    with pytest.raises(KeyError):
        pay("a", fail)
    for then in lambda: fail(FailedForGood), pytest.fail:
        with pytest.raises(FailedForGood):
            pay("a", then)
    assert (database.ledger(), database.inbox_size()) == ([], 0)


@on_servers
@with_session
@pytest.mark.parametrize("value", ["x" * 2**20, object()], ids=["large", "unencodable"])
def test_a_result_that_cannot_be_stored_does_not_repeat_the_work(consumer, store, database, value):
    pay = consumer.payer(store)
    with lost_completions():
        assert pay("a", lambda: value) is value
    with pytest.raises(ResultUnavailable):
        pay("a")
    assert database.ledger() == ["a"]


@with_each_framework
def test_a_forgotten_key_runs_once_more_even_after_a_failed_attempt(consumer, store, database):
    pay = consumer.payer(store)
    pay("a", lambda: 1)
    consumer.operate("forget", key="a")
    assert [time is None for time in consumer.client.last_forgotten(consumer.topic, ["b", "a"], consumer.group)] == [True, False]
    with pytest.raises(KeyError):
        pay("a", fail)
    with lost_completions():
        assert pay("a", lambda: 2) == 2
    assert (pay("a"), database.ledger(), database.inbox_size()) == (2, ["a", "a"], 1)


@on_servers
@with_session
def test_a_key_runs_again_after_forget_all(consumer, store, database):
    pay = consumer.payer(store)
    pay("a")
    consumer.operate("forget-all")
    pay("a")
    assert database.ledger() == ["a", "a"]


@on_postgres
@with_session
def test_a_key_runs_again_after_its_window(consumer, store, database):
    pay = consumer.payer(store, window_ms=1000, lease_ms=1000)

    def has_run_twice():
        with suppress(RetryLater):
            pay("a")
        return database.ledger() == ["a", "a"]

    wait_until(has_run_twice)


@on_postgres
@with_session
def test_observe_mode_commits_without_a_row(consumer, store, database):
    consumer.topic = "inbox-observed"
    consumer.client.put_topic(consumer.topic, {**POLICY, "mode": "observe"})
    for _ in range(2):
        consumer.payer(store)("a")
    assert (database.ledger(), database.inbox_size()) == (["a", "a"], 0)


@on_postgres
@with_session
def test_a_row_is_not_trusted_while_last_forgotten_fails(consumer, store, database):
    with lost_completions():
        consumer.payer(store)("a")
    outage = reply(503, {"code": "home-unavailable", "retry": "no"})
    with Faulty(pass_on, outage, pass_on, upstream=consumer.url) as service, pytest.raises(RetryLater, match="home-unavailable"):
        consumer.payer(store, client=Client(service.url))("a")
    assert (consumer.state("a"), database.ledger()) == ("released", ["a"])


@with_each_framework
def test_old_rows_are_pruned_in_batches(consumer, store, database, monkeypatch):
    pay, state = consumer.payer(store), lookup.find_database(store.mode, False).source.state
    state.next_prune = float("inf")
    store.mode = replace(store.mode, retention_ms=1)
    consumer.batch(store, "abcde")
    assert database.inbox_size() == 5
    # Only now, because a full batch of completed keys also starts the pruning.
    monkeypatch.setattr("dedup_client._inbox.pruning.BATCH_ROWS", 2)
    state.next_prune = 0
    pay("f")
    wait_for_pruning()
    assert database.inbox_size() == 1
