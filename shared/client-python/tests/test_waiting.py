"""The option `when_blocked` of `@idempotent`."""

import asyncio
import subprocess
import sys
import threading
from concurrent.futures import Future
from functools import partial

import httpx
import pytest
from dramatiq.middleware import Shutdown
from dramatiq.threading import raise_thread_exception
from faulty import Switched, lose_reply, pass_on, reply, unavailable
from inbox_fixtures import on_postgres, with_each_framework
from testkit import TIMEOUT_S, wait_until
from web_support import new_topic, resolve_as_retry

from dedup_client import Advice, AsyncClient, Claim, Client, Grant, PayloadMismatch, ResultUnavailable, RetryLater, _waiting, idempotent


@pytest.fixture(autouse=True)
def quick_polls(monkeypatch):
    monkeypatch.setattr(_waiting, "POLL_S", 0.02)


@pytest.fixture
def topic(client):
    return new_topic(client, on_failure="hold", lease_ms=300_000)


@pytest.fixture
def service(demo):
    with Switched(pass_on, demo.eu) as service:
        yield service


@pytest.fixture(params=["sync", "async"])
def decorate(request, service, topic):
    """Returns a sync function of a key, which is decorated as a sync or an async one. Its `runs` lists the keys that it ran."""

    def build(**options):
        def pay(key, amount=1):
            runs.append(key)
            return "paid"

        async def pay_async(key, amount=1):
            return pay(key)

        runs, decorator = [], partial(idempotent, topic, key="key", payload="amount", group="default", **options)
        if request.param == "sync":
            call = decorator(client=Client(service.url))(pay)
        else:
            decorated = decorator(client=AsyncClient(service.url))(pay_async)

            def call(*arguments):
                return asyncio.run(decorated(*arguments))

        call.runs = runs
        return call

    return build


def in_thread(function, *arguments):
    def run():
        try:
            future.set_result(function(*arguments))
        except BaseException as error:
            future.set_exception(error)

    future = Future()
    future.thread = threading.Thread(target=run, daemon=True)
    future.thread.start()
    return future


def await_polls(service, call, count=3):
    target = len(service.seen) + count
    wait_until(lambda: call.done() or len(service.seen) >= target)
    assert not call.done(), call.result()


@pytest.mark.parametrize("choice", ["wait", "wait_unless_in_doubt"])
def test_waits_for_a_key_in_progress_and_logs_why_once(decorate, client, service, topic, choice, caplog):
    grant, pay = client.claim(topic, "k"), decorate(when_blocked=choice)
    await_polls(service, call := in_thread(pay, "k"))
    assert caplog.text.count("in_progress") == 1
    client.release(grant.claim_token, kind="no_effect")
    assert (call.result(TIMEOUT_S), pay.runs) == ("paid", ["k"])


def test_only_wait_waits_for_a_key_in_doubt(decorate, demo, client, service, topic):
    client.release(client.claim(topic, "k").claim_token)
    with pytest.raises(RetryLater, match="in_doubt"):
        decorate(when_blocked="wait_unless_in_doubt")("k")
    await_polls(service, call := in_thread(decorate(when_blocked="wait"), "k"))
    resolve_as_retry(demo.eu, topic, "k")
    assert call.result(TIMEOUT_S) == "paid"


FAULTS = {
    "outage": unavailable,
    "lost grant": lose_reply,
    "wrong token": reply(401, {"code": "unauthenticated"}),
    "wrong topic": reply(404, {"code": "topic-not-found"}),
}


@pytest.mark.parametrize("fault", FAULTS)
def test_waits_until_the_service_works(decorate, service, fault, single_attempt):
    service.step, pay = FAULTS[fault], decorate(when_blocked="wait_unless_in_doubt")
    await_polls(service, call := in_thread(pay, "k"))
    service.step = pass_on
    assert (call.result(TIMEOUT_S), pay.runs) == ("paid", ["k"])


def test_a_bad_message_does_not_wait(decorate):
    pay = decorate(when_blocked="wait")
    pay("k", 1)
    with pytest.raises(PayloadMismatch):
        pay("k", 2)


def test_a_handler_that_is_blocked_inside_does_not_run_again(client, topic):
    runs = []

    @idempotent(topic, key="key", client=client, when_blocked="wait", group="default")
    def pay(key):
        runs.append(key)
        raise RetryLater("an inner step is blocked")

    with pytest.raises(RetryLater):
        pay("k")
    assert runs == ["k"]


def test_an_unknown_choice_is_rejected():
    with pytest.raises(ValueError, match="wait_unless_in_doubt"):
        idempotent("payments", key="key", when_blocked="block", group="default")


@pytest.mark.parametrize("end", ["cancel", "close"])
def test_an_async_wait_ends_as_cancelled(client, service, topic, end):
    grant, own = client.claim(topic, "k"), AsyncClient(service.url)

    @idempotent(topic, key="key", client=own, when_blocked="wait", group="default")
    async def pay(key):
        raise AssertionError

    async def main():
        task = asyncio.create_task(pay("k"))
        await asyncio.to_thread(wait_until, lambda: len(service.seen) > 1)
        task.cancel() if end == "cancel" else await own.aclose()
        await asyncio.wait([task], timeout=TIMEOUT_S)
        return task.cancelled()

    assert asyncio.run(main())
    client.release(grant.claim_token, kind="no_effect")
    wait_until(lambda: isinstance(client.claim(topic, "k"), Grant))


@pytest.mark.parametrize("error", [asyncio.CancelledError, KeyboardInterrupt, SystemExit, Shutdown])
def test_a_sync_wait_ends_when_its_client_is_closed_or_it_is_interrupted(client, service, topic, error):
    client.claim(topic, "k")
    own = Client(service.url)
    await_polls(
        service, call := in_thread(idempotent(topic, key="key", client=own, when_blocked="wait", group="default")(lambda key: None), "k")
    )
    own.close() if error is asyncio.CancelledError else raise_thread_exception(call.thread.ident, error)
    assert isinstance(call.exception(TIMEOUT_S), error)


def test_a_wait_starts_no_threads(client, service, topic, monkeypatch):
    grant, parents, start = client.claim(topic, "k"), [], threading.Thread.start
    pay = idempotent(topic, key="key", client=Client(service.url), when_blocked="wait", group="default")(lambda key: None)
    await_polls(service, call := in_thread(pay, "k"))
    monkeypatch.setattr(threading.Thread, "start", lambda thread: parents.append(threading.current_thread()) or start(thread))
    await_polls(service, call)
    assert call.thread not in parents
    client.release(grant.claim_token, kind="no_effect")
    call.result(TIMEOUT_S)


def test_a_key_that_is_granted_after_the_client_was_closed_does_not_start(client, service, topic):
    grant, own, runs = client.claim(topic, "k"), Client(service.url), []
    pay = idempotent(topic, key="key", client=own, when_blocked="wait", group="default")(lambda key: runs.append(key))

    def close_and_free(server, request):
        service.step = pass_on
        own.close()
        client.release(grant.claim_token, kind="no_effect")
        return pass_on(server, request)

    await_polls(service, call := in_thread(pay, "k"))
    service.step = close_and_free
    assert (type(call.exception(TIMEOUT_S)), runs) == (asyncio.CancelledError, [])
    wait_until(lambda: isinstance(client.claim(topic, "k"), Grant))


def test_a_running_handler_completes_after_its_client_is_closed(demo, client, topic):
    own = Client(demo.eu, http=httpx.Client())
    idempotent(topic, key="key", client=own, group="default", when_blocked="raise")(lambda key: own.close())("k")
    assert client.lookup(topic, "k")["home"]["state"] == "done"


PROGRAM = """
import concurrent.futures, logging, sys, threading
from dedup_client import Client, idempotent

waiting = threading.Event()
logging.getLogger("dedup_client").addFilter(lambda record: waiting.set() or print("waiting", flush=True))
pay = idempotent(sys.argv[2], key="key", client=Client(sys.argv[1]), group="default", when_blocked="wait")(lambda key: print("paid"))
"""


@pytest.mark.parametrize(
    "start", ["threading.Thread(target=pay, args='k').start()", "concurrent.futures.ThreadPoolExecutor().submit(pay, 'k')"]
)
def test_a_waiting_thread_lets_the_process_exit(demo, client, topic, start):
    client.claim(topic, "k")
    command = [sys.executable, "-c", f"{PROGRAM}{start}; waiting.wait()", demo.eu, topic]
    assert subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=True).stdout == "waiting\n"


def test_a_consumer_thread_that_outlives_the_main_thread_keeps_waiting(demo, client, topic):
    grant = client.claim(topic, "k")
    start = "threading.Thread(target=lambda: threading.main_thread().join() or pay('k')).start()"
    with subprocess.Popen([sys.executable, "-c", PROGRAM + start, demo.eu, topic], stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout.readline() == "waiting\n"
        client.release(grant.claim_token, kind="no_effect")
        assert process.stdout.read().endswith("paid\n")


@on_postgres
@with_each_framework
def test_a_wait_in_inbox_mode_keeps_no_connection(consumer, store, database, service, topic, framework, monkeypatch):
    consumer.topic, held = topic, []
    consumer.client.release(consumer.client.claim(topic, consumer.claim("k")).claim_token)
    pause = _waiting.Wait.pause

    def look_and_pause(*arguments):
        held.append(bool(store.driver_connection() if framework == "django" else store.engine.pool.checkedout()))
        if len(held) == 2:
            consumer.operate("resolve", key="k", **{"as": "retry"})
        return pause(*arguments)

    monkeypatch.setattr(_waiting.Wait, "pause", look_and_pause)
    consumer.payer(store, when_blocked="wait")("k")
    assert (set(held), database.ledger()) == ({False}, ["k"])


def test_a_missing_result_does_not_acknowledge_a_message_with_later_steps(client, topic):
    client.complete(client.claim(topic, Claim("k", group="charge")).claim_token)
    with pytest.raises(ResultUnavailable) as raised:
        idempotent(topic, key="key", group="charge", client=client, when_blocked="raise")(lambda key: "receipt")("k")
    assert raised.value.advice is Advice.DEAD_LETTER
