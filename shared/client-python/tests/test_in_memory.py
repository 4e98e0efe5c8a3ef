"""`InMemoryDedup` below every entry point. tests/clients/conformance compares its responses with the service's."""

import asyncio
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from unittest.mock import Mock

import httpx
import pytest
from celery import Celery
from doc_examples import GUIDE, example
from fastapi import FastAPI
from fastapi.testclient import TestClient
from flask import Flask
from inbox_fixtures import Consumer, with_each_framework
from sqlalchemy import MetaData, create_engine
from sqlalchemy.orm import Session
from testkit import wait_until

from dedup_client import (
    AsyncClient,
    Claim,
    Client,
    ConfigurationError,
    DedupError,
    Done,
    Duplicate,
    Event,
    First,
    Grant,
    Inbox,
    InDoubt,
    InProgress,
    OutsideWindow,
    RetryLater,
    StoredResult,
    _renewal,
    _waiting,
    _withdrawals,
    asgi,
    idempotent,
    wsgi,
)
from dedup_client.sqlalchemy import inbox_table
from dedup_client.testing import InMemoryDedup

PAGE = GUIDE.with_name("testing.md")
# As an application builds them: at import time, with production's settings.
URL = "http://127.0.0.1:1/v1/dedup"
CLIENT = Client(URL, token_file="/absent/token")
ASYNC_CLIENT = AsyncClient(URL, token_file="/absent/token")
RFC_2822 = "Thu, 24 Dec 2020 10:00:00 GMT"

DJANGO_TESTS = """
import django
from django.conf import settings

settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}})
django.setup()

from django.db import connection, transaction
from django.test import TestCase
from dedup_client import Client, ConfigurationError, idempotent
from dedup_client.testing import InMemoryDedup

client = Client("http://127.0.0.1:1")
connection.cursor().execute("CREATE TABLE paid (id text)")

@idempotent("orders", key="order", client=client, group="default", when_blocked="raise")
def pay(order):
    connection.cursor().execute("INSERT INTO paid VALUES (%s)", [order])

class Test(TestCase):
    def setUp(self):
        self.enterContext(InMemoryDedup())

    def assert_paid_once(self):
        pay("o")
        self.assertEqual(connection.cursor().execute("SELECT count(*) FROM paid").fetchone(), (1,))
        self.assertEqual(client.lookup("orders", "o")["home"]["state"], "done")

    def test_plain(self):
        pay("o")
        self.assert_paid_once()

    def test_atomic(self):
        with transaction.atomic():
            self.assertRaises(ConfigurationError, pay, "o")
        self.assert_paid_once()

    def test_on_commit(self):
        with self.captureOnCommitCallbacks(execute=True), transaction.atomic():
            transaction.on_commit(lambda: pay("o"))
        self.assert_paid_once()
"""


@pytest.fixture(autouse=True)
def connect(monkeypatch):
    """Fails a test that connects to anything."""
    connect = Mock(side_effect=OSError("sockets are blocked"))
    monkeypatch.setattr(socket.socket, "connect", connect)
    yield
    connect.assert_not_called()


def run_python(directory, source, *arguments):
    (directory / "test_app.py").write_text(source)
    result = subprocess.run([sys.executable, *arguments], cwd=directory, capture_output=True, text=True, timeout=300)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout + result.stderr


def test_pytest_example(tmp_path):
    assert "1 passed" in run_python(tmp_path, example(PAGE, "Test with pytest"), "-m", "pytest", "-q")


def test_unittest_example(tmp_path):
    assert "Ran 1 test" in run_python(tmp_path, example(PAGE, "Test with unittest or Django"), "-m", "unittest")


def test_django_test_case_completes_keys(tmp_path):
    assert "Ran 3 tests" in run_python(tmp_path, DJANGO_TESTS, "-m", "unittest")


def test_production_code_does_not_import_it(tmp_path):
    source = "import sys, dedup_client.asgi, dedup_client.wsgi; print('dedup_client.testing' in sys.modules)"
    assert run_python(tmp_path, source, "test_app.py") == "False\n"


@pytest.mark.parametrize("client", [None, CLIENT, Client(URL, http=httpx.Client())])
def test_decorator(dedup_in_memory, client):
    charge = Mock(return_value={"receipt": 1})
    pay = idempotent("orders", key="order", client=client, group="default", when_blocked="raise")(lambda order: charge())
    assert [pay("o"), pay("o")] == [{"receipt": 1}] * 2
    assert charge.call_count == 1


@pytest.mark.parametrize("client", [None, ASYNC_CLIENT, AsyncClient(URL, http=httpx.AsyncClient())])
def test_async_duplicate_waits_for_a_task_of_its_own_loop(dedup_in_memory, client):
    calls = []

    @idempotent("orders", key="order", client=client, wait_ms=60_000, group="default", when_blocked="raise")
    async def pay(order):
        calls.append(order)
        for _ in range(100):
            await asyncio.sleep(0)
        return len(calls)

    async def main():
        return await asyncio.gather(pay("o"), pay("o"))

    assert asyncio.run(main()) == [1, 1]


@pytest.mark.parametrize("http", [None, httpx.AsyncClient()])
def test_background_thread_renews_a_lease(dedup_in_memory, http):
    def ends_at():
        return CLIENT.lookup("orders", "o")["home"]["record"]["ends_at"]

    async def handler(_):
        first = ends_at()
        wait_until(lambda: ends_at() > first)

    assert isinstance(
        asyncio.run(AsyncClient(URL, http=http).process_once("orders", Claim("o", lease_ms=3000), handler, group="default")), Done
    )


def test_middlewares(dedup_in_memory):
    charge = Mock(return_value="paid")
    api, site = FastAPI(), Flask(__name__)
    api.post("/pay")(lambda: charge())
    api.add_middleware(asgi.IdempotencyMiddleware, client=ASYNC_CLIENT, topic="api", caller=None)
    site.post("/pay")(lambda: charge())
    site.wsgi_app = wsgi.IdempotencyMiddleware(site.wsgi_app, CLIENT, "site", None)
    for http in TestClient(api), site.test_client():
        first, second = (http.post("/pay", headers={"Idempotency-Key": "k"}) for _ in range(2))
        assert (first.text, second.headers["idempotent-replayed"]) == (second.text, "true")
    assert charge.call_count == 2


def test_eager_celery_task(dedup_in_memory):
    app, charge = Celery(set_as_current=False), Mock(return_value="paid")
    app.conf.update(task_always_eager=True, broker_url="memory://")

    @app.task(shared=False)
    @idempotent("orders", key="order", client=CLIENT, group="default", when_blocked="raise")
    def pay(order):
        return charge()

    assert [pay.delay("o").get(), pay.apply(["o"]).get(), pay("o")] == ["paid"] * 3
    assert charge.call_count == 1


def test_a_call_does_not_wait_for_an_operator(dedup_in_memory, monkeypatch):
    monkeypatch.setattr(_waiting, "Sleep", Mock(side_effect=AssertionError("the call waits")))
    app, charge = Celery(set_as_current=False), Mock(side_effect=[RuntimeError, "paid"])
    app.conf.update(task_always_eager=True, task_eager_propagates=True, broker_url="memory://")
    dedup_in_memory.topic("orders", on_failure="hold")

    @app.task(name="held", shared=False)
    @idempotent("orders", key="order", when_blocked="wait", group="default")
    def pay(order):
        return charge()

    with pytest.raises(RuntimeError):
        pay.delay("o")
    for call in pay.delay, pay:
        with pytest.raises(RetryLater, match="in_doubt"):
            call("o")
    dedup_in_memory.resolve("orders", "o", "retry")
    assert pay.delay("o").get() == "paid"
    with pytest.raises(ConfigurationError, match="topic"):
        idempotent("not a name", key="order", when_blocked="wait", group="default")(lambda order: None)("o")


def test_a_call_waits_for_a_key_in_progress(dedup_in_memory):
    CLIENT.claim("orders", Claim("o", group="g", lease_ms=1000))
    assert idempotent("orders", key="order", group="g", when_blocked="wait")(lambda order: "paid")("o") == "paid"


def test_threads_get_one_grant(dedup_in_memory):
    barrier = threading.Barrier(8)

    def claim(_):
        barrier.wait()
        return type(CLIENT.claim("orders", "o"))

    with ThreadPoolExecutor(8) as pool:
        verdicts = list(pool.map(claim, range(8)))
    assert (verdicts.count(Grant), verdicts.count(InProgress)) == (1, 7)


def test_hold_and_resolve(dedup_in_memory):
    dedup_in_memory.topic("orders", on_failure="hold")
    claim = Claim("o", group="g")
    CLIENT.claim("orders", claim)
    dedup_in_memory.advance(timedelta(days=2))
    assert isinstance(CLIENT.claim("orders", claim), InDoubt)
    dedup_in_memory.resolve("orders", "o", "succeeded", group="g", result=StoredResult.of("paid"))
    assert CLIENT.claim("orders", claim).result.text == "paid"


def test_resolve_takes_a_fence_and_force(dedup_in_memory: InMemoryDedup) -> None:
    fence = CLIENT.claim("orders", "o").fence
    with pytest.raises(DedupError, match="unfinished-claims"):
        dedup_in_memory.resolve("orders", "o", "retry")
    for verdict in Grant, InProgress:
        dedup_in_memory.resolve("orders", "o", "retry", fence=fence, force=True)
        assert isinstance(CLIENT.claim("orders", "o"), verdict)


@pytest.mark.parametrize("now", [lambda: datetime.now(UTC), lambda: time.time() * 1000], ids=["datetime", "float"])
def test_late_message_on_a_pinned_topic(dedup_in_memory, now):
    CLIENT.put_topic("orders", {"window_ms": 3_600_000, "pinned_region": "eu"})
    sent_at = now()
    assert isinstance(CLIENT.claim("orders", Claim("o", sent_at=sent_at)), Grant)
    dedup_in_memory.advance(timedelta(hours=1))
    assert isinstance(CLIENT.claim("orders", Claim("o", sent_at=sent_at)), OutsideWindow)


def test_clock_follows_a_replaced_time(dedup_in_memory, monkeypatch):
    for seconds, verdict in (0, First), (86_399, Duplicate), (86_400, First):
        monkeypatch.setattr(time, "time", Mock(return_value=1e9 + seconds))
        assert isinstance(CLIENT.check("orders", "o"), verdict)


@pytest.mark.parametrize(
    ("call", "named"),
    [
        (lambda: asyncio.run(ASYNC_CLIENT.process_once("orders", Claim("o", sent_at=RFC_2822), asyncio.sleep, group="default")), "sent_at"),
        (lambda: CLIENT.process_once("orders", Claim("o", sent_at=RFC_2822), print, group="default"), "sent_at"),
        (
            lambda: CLIENT.process_batch("orders", ["a", "b"], print, key=lambda key: Claim(key, sent_at=RFC_2822), group="default"),
            "sent_at",
        ),
        (lambda: CLIENT.event("order", Event("o", "pay", "e")), "/v1/machines/order/events"),
        (lambda: CLIENT.process_event("order", Event("o", "pay", event_id="e"), print), "/v1/machines/order/events"),
        (lambda: CLIENT.put_topic("orders", {"window_ms": 1000, "mode": "observe"}), "mode"),
        (lambda: InMemoryDedup().topic("orders", keep_results_ms=0), "keep_results_ms"),
    ],
)
def test_unsupported_call_raises(call, named):
    with InMemoryDedup(), pytest.raises(NotImplementedError, match=f"{named}.*real service"):
        call()
    assert not _withdrawals._backlog.get().by_key


@pytest.mark.parametrize(
    ("call", "error", "message"),
    [
        (lambda dedup: dedup.advance(30), TypeError, "timedelta"),
        (lambda dedup: dedup.advance(timedelta(seconds=-1)), ValueError, "forward"),
        (lambda dedup: dedup.topic("orders", on_failure="keep"), DedupError, "retry, hold"),
        (lambda dedup: dedup.resolve("orders", "o", "retry"), DedupError, "record-not-found"),
    ],
)
def test_bad_input(call, error, message):
    with pytest.raises(error, match=message):
        call(InMemoryDedup())


def test_instances_are_independent_and_the_service_is_restored():
    with InMemoryDedup():
        CLIENT.check("orders", "o")
        with InMemoryDedup():
            assert isinstance(CLIENT.check("orders", "o"), First)
        assert isinstance(CLIENT.check("orders", "o"), Duplicate)
    service = httpx.MockTransport(lambda _: httpx.Response(200, json={"from": "service"}))
    assert Client(URL, http=httpx.Client(transport=service)).get_topic("orders") == {"from": "service"}


def test_policy_is_not_cached_between_tests():
    def second_key_during_the_first_handler(**policy):
        with InMemoryDedup() as dedup:
            dedup.topic("orders", **policy)
            return CLIENT.process_batch("orders", "ab", lambda *_: CLIENT.lookup("orders", "b")["home"]["state"], key=str, group="default")[
                0
            ].value

    assert second_key_during_the_first_handler() == "in_progress"
    assert second_key_during_the_first_handler(on_failure="hold") == "absent"


def test_claim_that_outlives_the_test_never_reaches_the_service():
    service = Mock(return_value=httpx.Response(200, json={}))
    client = Client(URL, http=httpx.Client(transport=httpx.MockTransport(service)))
    renewals = _renewal._timer.get().renewals.copy()
    inbox_table(MetaData()).create(engine := create_engine("sqlite://"))
    with Session(engine) as session, session.begin():
        with InMemoryDedup():
            assert client.process_once("orders", "o", lambda _: None, group="default", mode=Inbox(session=session)).advice.name == "ACK"
            assert client.lookup("orders", "o")["home"]["state"] == "in_progress"
        assert _renewal._timer.get().renewals <= renewals
    service.assert_not_called()


@with_each_framework
@pytest.mark.parametrize("dialect", ["sqlite"])
def test_inbox_rows_of_an_earlier_test_do_not_count(store, database):
    pay = Consumer(CLIENT, URL).payer(store)
    for runs in 1, 2:
        with InMemoryDedup():
            assert pay("o") == pay("o")
            assert database.ledger() == ["o"] * runs
