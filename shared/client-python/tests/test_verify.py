"""`verify` resolves a key in doubt. tests/clients/conformance has the scenarios that all clients share."""

import asyncio
import pickle
import time
from dataclasses import dataclass
from datetime import timedelta
from unittest.mock import Mock

import httpx
import pytest
from celery import Celery
from celery.contrib.testing.worker import start_worker
from celery.signals import setup_logging, task_retry
from conftest import Blocking
from faulty import Faulty, lose_reply, pass_on, reply, unavailable
from testkit import TIMEOUT_S, wait_until
from web_support import new_topic, resolve_as_succeeded

from dedup_client import (
    INBOX,
    Advice,
    AsyncClient,
    Client,
    ConfigurationError,
    Done,
    Duplicate,
    Exhausted,
    FailedForGood,
    Happened,
    InDoubt,
    NoEffect,
    NotHappened,
    RetryLater,
    _waiting,
    current_work,
    idempotent,
)

AT_ONCE = {"group": "default", "verify_after_ms": 0}


@dataclass
class Receipt:
    charge: str


@setup_logging.connect
def keep_logging(**_):
    """Without a receiver, a worker changes the log level of the tests that follow."""


@pytest.fixture
def topic(client):
    """Its key `k` is in doubt."""
    topic = new_topic(client, on_failure="hold")
    hold(client, topic, "k")
    return topic


def hold(client, topic, key):
    client.release(client.claim(topic, key).claim_token)


def never(*_):
    pytest.fail("it must not be called")


@pytest.fixture
def protect(demo, connect):
    """Decorates `handler(key)` as a sync or an async function, and returns a blocking one."""

    def protect(topic, handler, verify, when_blocked="raise", **options):
        options = {"key": "key", "when_blocked": when_blocked} | AT_ONCE | options

        def pay(key) -> Receipt:
            return handler(key)

        async def pay_async(key) -> Receipt:
            return handler(key)

        async def verify_async(key):
            return verify(key)

        if connect is Client:
            return idempotent(topic, client=Client(demo.eu), verify=verify, **options)(pay)
        decorated = idempotent(topic, client=AsyncClient(demo.eu), verify=verify_async, **options)(pay_async)
        return lambda key: asyncio.run(decorated(key))

    return protect


@pytest.mark.parametrize("result", [Receipt("ch_1"), None])
def test_a_result_that_happened_is_returned_and_replayed_with_its_type(topic, protect, result):
    verify = Mock(return_value=Happened(result))
    pay = protect(topic, never, verify)
    assert [pay("k"), pay("k")] == [result] * 2
    verify.assert_called_once_with("k")


def test_work_that_did_not_happen_runs_as_the_next_attempt(topic, protect):
    pay = protect(topic, lambda _: Receipt(f"attempt {current_work().grant.attempt}"), lambda _: NotHappened())
    assert [pay("k"), pay("k")] == [Receipt("attempt 2")] * 2


@pytest.mark.parametrize(
    ("verify", "error"),
    [
        (Mock(side_effect=NoEffect("secret")), NoEffect),
        (Mock(side_effect=FailedForGood("secret")), FailedForGood),
        (Mock(side_effect=TimeoutError("secret")), TimeoutError),
        (lambda _: False, TypeError),
        (lambda _: NotHappened, TypeError),
        (lambda _: Happened(asyncio.sleep(0)), TypeError),
    ],
)
def test_a_failed_verification_keeps_the_doubt_and_notes_only_the_type(demo, topic, protect, caplog, verify, error):
    with pytest.raises(RetryLater) as raised:
        protect(topic, never, verify)("k")
    assert (raised.value.code, type(raised.value.__cause__)) == ("in_doubt", error)
    assert [record.exc_info[1] for record in caplog.records if record.name == "dedup_client"] == [raised.value.__cause__]
    entry = httpx.get(f"{demo.eu}/v1/audit?topic={topic}", trust_env=False).json()["entries"][0]
    assert (entry["action"], entry["note"]) == ("verify-failed", error.__name__)


def test_a_lazy_answer_is_a_failed_verification(demo, connect, topic):
    result = connect(demo.eu).process_once(topic, "k", never, verify=lambda: (one for one in ()), **AT_ONCE)
    assert (type(result), result.advice, "claim_token" in result.raw) == (InDoubt, Advice.HOLD, False)
    assert isinstance(pickle.loads(pickle.dumps(result)).error, TypeError)


def test_a_waiting_call_verifies_when_the_key_has_settled(client, topic, protect, monkeypatch):
    monkeypatch.setattr(_waiting, "POLL_S", TIMEOUT_S)
    started = time.monotonic()
    hold(client, topic, "new")
    assert protect(topic, never, lambda _: Happened(Receipt("ch_1")), "wait", verify_after_ms=500)("new") == Receipt("ch_1")
    assert 0.49 < time.monotonic() - started < TIMEOUT_S / 2


def test_a_waiting_call_verifies_again_after_a_failure(topic, protect, monkeypatch):
    monkeypatch.setattr(_waiting, "POLL_S", 0.01)
    assert protect(topic, Receipt, Mock(side_effect=[ConnectionError, NotHappened()]), "wait")("k") == Receipt("k")


def test_an_unsettled_key_is_held_no_longer_than_without_verify(client, topic, protect):
    with pytest.raises(RetryLater) as raised:
        protect(topic, never, never, verify_after_ms=None)("k")
    assert raised.value.retry_after_ms == client.claim(topic, "k").retry_after_ms


def test_an_operator_overrules_a_verification(demo, topic, protect):
    def verify(key):
        resolve_as_succeeded(demo.eu, topic, key, force=True)
        return NotHappened()

    with pytest.raises(RetryLater, match="lease-lost"):
        protect(topic, never, verify)("k")


def test_a_key_without_attempts_left_does_not_run(client):
    topic = new_topic(client, on_failure="hold", max_attempts=1)
    hold(client, topic, "k")
    first, second = (client.process_once(topic, "k", never, verify=NotHappened, **AT_ONCE) for _ in range(2))
    assert (first.advice, first.ran, type(second)) == (Advice.HOLD, False, Exhausted)


def test_an_attempt_whose_start_is_not_confirmed_is_undone(demo, client, connect, topic):
    with Faulty(pass_on, lose_reply, reply(403, {"code": "topic-not-permitted"}), pass_on, upstream=demo.eu) as proxy:
        result = connect(proxy.url).process_once(topic, "k", never, verify=NotHappened, **AT_ONCE)
    assert (result.ran, proxy.seen[-1].json["kind"]) == (False, "not_started")
    assert (type(doubt := client.claim(topic, "k")), doubt.attempt) == (InDoubt, 1)


def test_a_claim_without_a_verdict_is_withdrawn(demo, client, topic, single_attempt):
    with Faulty(lose_reply, unavailable, pass_on, upstream=demo.eu) as proxy:
        assert not Client(proxy.url).process_once(topic, "new", never, verify=never, **AT_ONCE).ran
        wait_until(lambda: client.lookup(topic, "new")["home"]["state"] != "in_progress")
    assert client.claim(topic, "new").attempt == 1


def test_an_interrupt_propagates_and_frees_the_verification(client, topic):
    with pytest.raises(KeyboardInterrupt):
        client.process_once(topic, "k", never, verify=Mock(side_effect=KeyboardInterrupt), **AT_ONCE)
    assert client.process_once(topic, "k", never, verify=Happened, **AT_ONCE).advice is Advice.ACK


def test_a_cancellation_propagates_and_frees_the_verification(demo, client, topic):
    async def main():
        caller = asyncio.current_task()

        async def verify():
            caller.cancel()
            await asyncio.Event().wait()

        await AsyncClient(demo.eu).process_once(topic, "k", never, verify=verify, **AT_ONCE)

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(main())
    assert client.process_once(topic, "k", never, verify=Happened, **AT_ONCE).advice is Advice.ACK


def test_a_method_passes_its_instance(client, topic):
    class Billing:
        charge = "ch_1"

        def find(self, key):
            return Happened(f"{self.charge} for {key}")

        @idempotent(topic, key="key", when_blocked="raise", client=client, verify=find, **AT_ONCE)
        def pay(self, key):
            never()

    assert Billing().pay(key="k") == "ch_1 for k"


def test_a_batch_claims_and_verifies_each_key_in_turn(demo, client, connect, topic):
    answers = {"k": Happened("found"), "absent": NotHappened(), "unclear": None}
    for key in "absent", "unclear":
        hold(client, topic, key)
    with Faulty(pass_on, upstream=demo.eu) as proxy:
        messages = ["new", *answers, "k"]
        results = connect(proxy.url).process_batch(topic, messages, lambda _, key: f"ran {key}", key=str, verify=answers.get, **AT_ONCE)
    assert [type(result) for result in results] == [Done, Done, Done, InDoubt, Duplicate]
    assert [*(result.value for result in results[:3]), results[4].result.text] == ["ran new", "found", "ran absent", "found"]
    assert not any("batch" in request.path for request in proxy.seen)


def test_a_topic_that_does_not_hold_fails_even_a_waiting_call(client, protect):
    with pytest.raises(ConfigurationError, match="on_failure: hold"):
        protect(new_topic(client), never, never, "wait")("k")


@pytest.mark.parametrize("options", [{"verify_after_ms": 0}, {"verify": never, "mode": INBOX}, {"verify": never, "verify_after_ms": -1}])
def test_wrong_options_are_rejected_before_any_work(demo, client, options):
    with pytest.raises(ConfigurationError, match="verify"):
        idempotent("payments", key="key", group="default", when_blocked="wait", **options)(lambda key: None)
    for one in client, Blocking(demo.eu):
        with pytest.raises(ConfigurationError, match="verify"):
            one.process_once("payments", "k", never, group="default", **options)
        with pytest.raises(ConfigurationError, match="verify"):
            one.process_batch("payments", ["k"], never, key=str, group="default", **options)


@pytest.mark.parametrize("verify", [lambda key: None, lambda task, key, amount: None])
def test_a_verify_with_other_parameters_is_rejected_at_decoration(verify):
    with pytest.raises(TypeError, match=r"parameters \(task, key\)"):
        idempotent("payments", key="key", group="default", when_blocked="wait", verify=verify)(lambda task, key: None)


def test_verify_may_name_its_parameters_differently(client, topic):
    protect = idempotent(topic, key="key", when_blocked="raise", client=client, verify=lambda k, c: Happened(f"{k} {c}"), **AT_ONCE)
    assert protect(lambda key, currency="EUR": never())(key="k") == "k EUR"


def test_a_sync_function_needs_a_sync_verify():
    with pytest.raises(TypeError, match="only if the handler is async"):
        idempotent("payments", key="key", group="default", when_blocked="wait", verify=asyncio.sleep)(lambda key: None)


@pytest.mark.parametrize(
    ("answers", "after_ms", "last_delay_s"),
    [([NotHappened()], 2000, 60), ([ConnectionError, NotHappened()], 0, 0)],
    ids=["a long back-off ends when the key has settled", "a failed verification is postponed"],
)
def test_a_celery_task_resolves_itself_without_using_its_retries(client, topic, answers, after_ms, last_delay_s):
    app = Celery(broker="memory://", set_as_current=False)
    app.conf.task_default_queue = topic
    app.conf.broker_transport_options = {"polling_interval": 0.02}
    delays, retries = [], []
    options = {"group": "default", "verify": Mock(side_effect=answers), "verify_after_ms": after_ms}

    @app.task(bind=True, acks_late=True, reject_on_worker_lost=True, shared=False, autoretry_for=(Exception,), max_retries=0)
    @idempotent(topic, key="key", when_blocked="wait", client=client, **options)
    def pay(self, key):
        retries.append(self.request.retries)

    def note(reason, **_):
        delays.append(reason.when)

    task_retry.connect(note)
    with start_worker(app, pool="threads", concurrency=1, perform_ping_check=False):
        hold(client, topic, "new")
        pay.apply_async(["new"], headers={"dedup_delay_s": last_delay_s})
        wait_until(lambda: retries)
    assert (retries, options["verify"].call_count) == ([0], len(answers))
    assert all(delay <= 2 for delay in delays)


def test_the_stand_in_lets_a_test_skip_the_settling_time(dedup_in_memory):
    dedup_in_memory.topic("payments", on_failure="hold")
    charge = Mock(side_effect=[TimeoutError, "ch_2"])
    pay = idempotent("payments", key="key", group="billing", when_blocked="wait", verify=lambda _: NotHappened())(lambda key: charge())
    with pytest.raises(TimeoutError):
        pay("k")
    dedup_in_memory.advance(timedelta(minutes=2))
    with pytest.raises(RetryLater, match="in_doubt"):
        pay("k")
    dedup_in_memory.advance(timedelta(seconds=30))
    assert pay("k") == "ch_2"
