"""The `@idempotent` decorator, against a real service."""

import asyncio
import inspect
import multiprocessing
import os
import pickle
import subprocess
import sys
import uuid
from concurrent.futures import ProcessPoolExecutor
from functools import wraps
from operator import itemgetter
from types import SimpleNamespace

import fastapi
import pydantic
import pytest
from conftest import KEPT_LEASE_MS, is_held_after_expiry
from fastapi.testclient import TestClient
from faulty import Faulty, pass_on, reply
from pool_tasks import pooled

from dedup_client import (
    Advice,
    AsyncClient,
    Client,
    ConfigurationError,
    FailedForGood,
    MissingKey,
    OutcomeUnknown,
    PayloadMismatch,
    Rejected,
    ResultUnavailable,
    RetryLater,
    current_work,
    idempotent,
)


@pytest.fixture
def topic(client, demo, monkeypatch):
    monkeypatch.setenv("DEDUP_URL", demo.eu)
    name = f"idempotent-{uuid.uuid4().hex}"
    client.put_topic(name, {"window_ms": 600_000, "pinned_region": "eu"})
    return name


@pytest.fixture(params=["sync", "async"])
def once(request, topic):
    """Decorates a function as a sync or an async one, and returns a blocking callable."""

    def decorate(function, url=None, **options):
        options = {"topic": topic, "key": "order", "group": "default", "when_blocked": "raise", **options}
        if request.param == "sync":
            return idempotent(client=url and Client(url), **options)(function)

        @idempotent(client=url and AsyncClient(url), **options)
        @wraps(function)
        async def coroutine(*args, **kwargs):
            return function(*args, **kwargs)

        return lambda *args, **kwargs: asyncio.run(coroutine(*args, **kwargs))

    return decorate


def charge(order, amount=5):
    return uuid.uuid4()


def raising(*errors):
    pending = list(errors)

    def function(order):
        if pending:
            raise pending.pop(0)
        return "charged"

    return function


def test_each_key_runs_once_and_payloads_are_compared(once):
    pay = once(charge, payload="amount")
    assert pay(0) == pay(amount=5, order=0) != pay(1)
    with pytest.raises(PayloadMismatch):
        pay(0, 6)
    with pytest.raises(Rejected, match="payload is missing"):
        once(charge, payload="amount.total")(2)


def test_exception_propagates_and_the_retry_runs(once):
    error = OSError("refused\0")
    pay = once(raising(error))
    with pytest.raises(OSError, match="refused") as caught:
        pay(1)
    assert caught.value is error
    assert pay(1) == "charged"


@pytest.mark.parametrize("error", [TimeoutError, OutcomeUnknown])
def test_unknown_outcome_keeps_the_key(once, client, topic, error):
    client.put_topic(topic, {"window_ms": 600_000, "pinned_region": "eu", "on_failure": "hold"})
    pay = once(raising(error), lease_ms=1000, wait_ms=20_000)
    with pytest.raises(error):
        pay(1)
    with pytest.raises(RetryLater, match="in_doubt"):
        pay(1)
    assert is_held_after_expiry(client.claim(topic, "1"))


def test_lost_lease_is_retried(topic, client):
    @idempotent(topic, key="order", lease_ms=KEPT_LEASE_MS, group="default", when_blocked="raise")
    async def pay(order):
        client.release(current_work().grant.claim_token)
        await asyncio.sleep(60)

    with pytest.raises(RetryLater, match="lease was lost"):
        asyncio.run(pay(1))


def test_permanent_failure_is_replayed(once):
    pay = once(raising(FailedForGood("declined")))
    for _ in range(2):
        with pytest.raises(FailedForGood, match="declined"):
            pay(1)


def test_errors_have_advice_and_survive_pickling(once, client, topic):
    client.claim(topic, "busy")
    client.check(topic, "done")
    with Faulty(reply(503, {"retry_after_ms": 60_000})) as outage:
        for function, key, cls, advice in [
            (once(charge), "busy", RetryLater, Advice.HOLD),
            (once(charge, outage.url), "new", RetryLater, Advice.HOLD),
            (once(charge), "done", ResultUnavailable, Advice.DEAD_LETTER),
            (once(charge), "x" * 600, Rejected, Advice.DEAD_LETTER),
            (once(charge, topic=f"{topic}-absent"), "new", ConfigurationError, Advice.STOP),
        ]:
            with pytest.raises(cls) as caught:
                function(key)
            copy = pickle.loads(pickle.dumps(caught.value))
            assert (type(copy), copy.advice, str(copy), vars(copy)) == (cls, advice, str(caught.value), vars(caught.value))


def test_function_annotated_with_none_needs_no_stored_result(once, client, topic):
    def send(order) -> None:
        pytest.fail("ran again")

    client.check(topic, "done")
    assert once(send)("done") is None


def test_first_caller_gets_the_result_when_recording_fails(once, demo, caplog):
    with Faulty(pass_on, reply(503, {"retry_after_ms": 60_000}), upstream=demo.eu) as server:
        assert once(raising(), server.url)(1) == "charged"
    assert "not recorded" in caplog.text


def test_default_client_sends_the_token(once, demo, monkeypatch):
    with Faulty(pass_on, upstream=demo.eu) as server:
        monkeypatch.setenv("DEDUP_URL", f"{server.url}, {demo.us}")
        monkeypatch.setenv("DEDUP_TOKEN", "secret")
        once(charge)(1)
    assert server.seen[0].headers["authorization"] == "Bearer secret"


@pytest.mark.parametrize(
    ("key", "expected"),
    [
        ("order.id", "7"),
        ("order.items[0]['x-id']", "arn:aws:s3:::a"),
        ("tenant, order.id", "a%3Ab:7"),
        (["tenant", "order.id"], "a%3Ab:7"),
        (itemgetter("id"), "7"),
        (lambda o: f"Nonesuch-{o['id']}", "Nonesuch-7"),
        (lambda o: (o["items"][0]["x-id"],), "arn:aws:s3:::a"),
        (lambda tenant: tenant, "a:b"),
        (lambda tenant, **_: tenant, "a:b"),
        (lambda o, t: t, "a:b"),
        (lambda *args, **_: args[0]["id"], "7"),
    ],
)
def test_key_selectors(topic, key, expected):
    @idempotent(topic, key=key, region="eu", group="default", when_blocked="raise")
    def function(order, *, tenant="a:b"):
        return current_work().grant.key

    assert function(order={"id": 7, "items": [{"x-id": "arn:aws:s3:::a"}]}) == f"eu:{expected}"


@pytest.mark.parametrize(
    ("routing", "tenant", "expected"),
    [("default_region", "us", "us:7"), ("pinned_region", "acme", "acme:7")],
)
def test_a_key_of_several_parts_that_the_service_accepts_is_unchanged(once, client, routing, tenant, expected):
    client.put_topic(topic := f"parts-{uuid.uuid4().hex}", {"window_ms": 60_000, routing: "eu"})
    keys = []
    pay = once(lambda tenant, order: keys.append(current_work().grant.key), topic=topic, key="tenant, order.id")
    for _ in range(2):
        pay(tenant, {"id": 7})
    assert keys == [expected]


def test_a_key_of_several_parts_gets_no_guessed_region(once, client, hold_topic):
    order = uuid.uuid4().hex
    with pytest.raises(ConfigurationError, match=r'pass region="eu" .* unless their first part is the name of a region'):
        once(charge, topic=hold_topic, when_blocked="wait")(("acme", order))
    once(charge, topic=hold_topic, region="eu")(("acme", order))
    assert client.lookup(hold_topic, f"eu:acme:{order}")["home"]["state"] == "done"


def test_other_unknown_regions_are_rejected(once, hold_topic):
    for order, options in ("acme:7", {}), (("acme", 7), {"region": "mars"}), (("acme", 7), {"topic": "payments"}):
        with pytest.raises(Rejected, match="unknown-region"):
            once(charge, **{"topic": hold_topic, **options})(order)


@pytest.mark.parametrize("order", ["order-7", "order:7"])
def test_a_key_without_a_region_is_rejected_at_once_with_both_fixes(once, order):
    with pytest.raises(Rejected, match=r"pass region= to @idempotent, or .* pinned_region"):
        once(charge, topic="payments", when_blocked="wait")(order)


def test_other_invalid_keys_get_no_advice_about_regions(once):
    with pytest.raises(Rejected, match="control characters") as raised:
        once(charge)("order\n7")
    assert "region" not in str(raised.value)


def test_missing_ids_are_errors(topic):
    keys = ["order.id", "amount, order.id", "order.absent", lambda m: m.id, lambda m: f"eu:{m.id}", lambda m: f"eu:{m.id}:pay"]
    cases = [(key, missing) for key in keys for missing in (None, "", " ", object())]
    cases += [("order.id", missing) for missing in ([], {}, b"", False, float("nan"), "eu:None", "eu:")]
    for key, missing in [*cases, (lambda m: f"eu:order_{m.id}", None), (lambda m: m.id["nested"], None)]:
        with pytest.raises(MissingKey):
            idempotent(topic, key=key, group="default", when_blocked="raise")(charge)(SimpleNamespace(id=missing))


@pytest.mark.parametrize("key", ["oder.id", "order.id()", "", [], lambda a, b, c: a])
def test_invalid_selectors_fail_at_decoration(key):
    with pytest.raises((ValueError, TypeError), match=r"expression|arguments"):
        idempotent("orders", key=key, group="default", when_blocked="raise")(charge)


@pytest.mark.parametrize("key", ["order", lambda order: order, lambda o: o])
def test_methods(topic, key):
    decorate = idempotent(topic, key=key, group="default", when_blocked="raise")

    class Shop:
        plain = decorate(lambda self, order: charge(order))
        with_self = idempotent(topic, key=lambda s, o: o, group="default", when_blocked="raise")(lambda self, order: charge(order))
        class_outside = classmethod(decorate(lambda cls, order: charge(order)))
        class_inside = decorate(classmethod(lambda cls, order: charge(order)))
        static_outside = staticmethod(decorate(charge))
        static_inside = decorate(staticmethod(charge))

    for name in ("plain", "with_self", "class_outside", "class_inside", "static_outside", "static_inside"):
        assert getattr(Shop(), name)(name) == getattr(Shop(), name)(order=name) != getattr(Shop(), name)(f"{name}-2")


def test_two_functions_share_keys_only_within_a_group(once):
    def ship(order):
        return "shipped"

    pay = once(charge)
    receipt = pay(1)
    assert once(ship, group="shipping")(1) == "shipped"
    assert once(ship, group="default")(1) == receipt


def test_renamed_function_does_not_run_again(topic):
    decorator = f"idempotent({topic!r}, key='order', group='default', when_blocked='raise')"
    code = f"from dedup_client import idempotent; {decorator}(lambda order: 'first')(1)"
    subprocess.run([sys.executable, "-c", code], check=True, timeout=120)
    assert idempotent(topic, key="order", group="default", when_blocked="raise")(charge)(1) == "first"


def test_lazy_results_are_rejected(once, topic):
    def generator(order):
        yield order

    with pytest.raises(TypeError, match="generator"):
        idempotent(topic, key="order", group="default", when_blocked="raise")(generator)
    functions = (
        once(lambda order: generator(order)),
        idempotent(topic, key="order", group="default", when_blocked="raise")(lambda order: asyncio.sleep(0)),
    )
    for order, function in enumerate(functions):
        with pytest.raises(TypeError):
            function(order)
        with pytest.raises(RetryLater):
            function(order)


def test_wrong_kind_of_client_is_rejected(client):
    with pytest.raises(TypeError, match="AsyncClient"):
        idempotent("orders", key="delay", client=client, group="default", when_blocked="raise")(asyncio.sleep)


def test_serializer_and_replay_hook(once):
    serializer = SimpleNamespace(dumps=lambda value: str(value.stop), loads=lambda data: range(int(data)))
    function = once(lambda order: range(order), serializer=serializer, on_replay=lambda value, duplicate: (value, duplicate.key))
    assert [function(3), function(3)] == [range(3), (range(3), "3")]


def test_concurrent_tasks_have_their_own_claims(topic):
    runs, replays = [], []

    async def count(value, duplicate):
        replays.append(value)

    @idempotent(topic, key="order", wait_ms=20_000, on_replay=count, group="default", when_blocked="raise")
    async def function(order):
        runs.append(current_work().grant.fence)
        await asyncio.sleep(0.05)
        return current_work().grant.key

    async def run():
        return await asyncio.gather(*map(function, "ababab"))

    assert asyncio.run(run()) == list("ababab")
    assert (len(runs), all(runs), len(replays)) == (2, True, 4)
    with pytest.raises(RuntimeError, match="outside"):
        current_work()


@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_process_pools(topic, demo, method):
    pooled(demo.key())
    with ProcessPoolExecutor(2, multiprocessing.get_context(method)) as pool:
        assert len(set(pool.map(pooled, [demo.key(), demo.key()] * 4, timeout=120))) == 2
        assert isinstance(pool.submit(pooled, None).exception(60), MissingKey)


class Order(pydantic.BaseModel):
    id: str


def test_fastapi_routes(topic):
    app = fastapi.FastAPI()

    @app.post("/sync")
    @idempotent(topic, key="order.id", payload="order", group="default", when_blocked="raise")
    def create(order: Order) -> Order:
        return Order(id=uuid.uuid4().hex)

    @app.post("/async")
    @idempotent(topic, key=lambda o: o.id, group="default", when_blocked="raise")
    async def create_async(order: Order, request: fastapi.Request):
        return Order(id=uuid.uuid4().hex)

    assert inspect.signature(create) == inspect.signature(create.__wrapped__)
    with TestClient(app) as http:
        for path in ("/sync", "/async"):
            assert len({http.post(path, json={"id": path}).raise_for_status().text for _ in range(2)}) == 1


TYPED = """
from typing import assert_type
from dedup_client import idempotent

@idempotent(topic="orders", key=lambda order: order, group="default", when_blocked="raise")
def pay(order: int) -> str:
    return ""

idempotent(topic="orders", key="order", when_blocked="raise")  # type: ignore[call-arg]

class Shop:
    @idempotent(topic="orders", key="order", group="default", when_blocked="raise")
    async def ship(self, order: int) -> bytes:
        assert_type(pay(order=1), str)
        pay("1")  # type: ignore[arg-type]
        return assert_type(await self.ship(1), bytes)
"""

# The decorator's signature uses no third-party types, so mypy need not analyze SQLAlchemy, psycopg and httpx.
MYPY_CONFIG = """
[mypy]
strict = True
follow_imports = skip

[mypy-dedup_client.*]
follow_imports = silent
"""


def test_mypy_sees_the_original_types(tmp_path):
    (tmp_path / "mypy.ini").write_text(MYPY_CONFIG)
    subprocess.run([sys.executable, "-m", "mypy", "--cache-dir", os.devnull, "-c", TYPED], cwd=tmp_path, check=True, timeout=300)


def test_a_selector_that_cannot_read_one_message_rejects_it(once):
    for options in {"key": lambda order: int(order)}, {"payload": lambda order: order["amount"]}:
        with pytest.raises(Rejected):
            once(charge, **options)("12.0")
