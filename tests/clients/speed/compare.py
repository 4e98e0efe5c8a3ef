"""Measures messages per second with one thread and a handler that only returns its result.

run.sh starts dedup and Redis, and sets the PG* variables of dedup's database.
"""

import argparse
import asyncio
import io
import itertools
import json
import math
import sys
import time
import uuid
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from statistics import median
from types import SimpleNamespace
from typing import Any, NamedTuple
from wsgiref.util import setup_testing_defaults

import psycopg
from aws_lambda_powertools.utilities.idempotency import IdempotencyConfig, idempotent_function
from aws_lambda_powertools.utilities.idempotency.persistence.cache import CachePersistenceLayer
from dbos import DBOS, SetWorkflowID
from dedup_client import Advice, AsyncClient, Check, Client, asgi, idempotent, sql, wsgi
from testkit import Postgres

TOPIC = "default"
GROUP = "billing"
PEERS = ("Powertools", "DBOS", "table", "table batch")
# Kafka's default max.poll.records.
POLL_SIZE = 500
PHASES = ("new", "duplicate")
RESULTS = {
    "none": None,
    "20 KB": {"lines": [{"sku": f"sku-{n:05}", "title": "A product with an ordinary title", "count": n, "price": 9.5} for n in range(240)]},
}
BODIES = {name: json.dumps(result, separators=(",", ":")).encode() for name, result in RESULTS.items()}
BATCHED = ("process_batch", "table batch")
# `run_once` stores no result, and a poll of large results would measure the request's size limit.
WITHOUT_RESULT = (*BATCHED, "sql.run_once")

Consumer = Callable[[list[str]], object]


class Row(NamedTuple):
    result: str
    phase: str
    consumer: str


# Multiples of a peer's rate.
TARGETS = {
    Row("none", "new", "@idempotent"): {"Powertools": 0.4, "DBOS": 2.0},
    Row("none", "new", "process_once"): {"Powertools": 0.55},
    Row("none", "duplicate", "process_once"): {"Powertools": 1.0},
    Row("none", "new", "process_batch"): {"Powertools": 10.0},
}


class Handler:
    """Counts its calls, so that a consumer cannot be fast by being wrong."""

    calls = 0
    result = "none"

    def __call__(self, *_: object) -> object:
        self.calls += 1
        return RESULTS[self.result]

    def body(self) -> bytes:
        self.calls += 1
        return BODIES[self.result]


def powertools_consumer(redis_port: int, handler: Handler) -> Consumer:
    context: Any = SimpleNamespace(get_remaining_time_in_millis=lambda: 30_000)
    config = IdempotencyConfig(lambda_context=context)
    store = CachePersistenceLayer(host="127.0.0.1", port=redis_port, ssl=False)

    @idempotent_function(data_keyword_argument="key", persistence_store=store, config=config)
    def handle(key: str) -> object:
        return handler()

    return lambda keys: [handle(key=key) for key in keys]


@contextmanager
def dbos_consumer(dsn: str, handler: Handler) -> Iterator[Consumer]:
    """The workflow has no steps, each of which would add a commit."""

    @DBOS.workflow()
    def handle(key: str) -> object:
        return handler()

    def consume(keys: list[str]) -> None:
        for key in keys:
            with SetWorkflowID(key):
                handle(key)

    # This release of DBOS has no admin server.
    DBOS(config={"name": "compare", "system_database_url": dsn, "log_level": "ERROR"})
    try:
        DBOS.launch()
        yield consume
    finally:
        DBOS.destroy()


def table_consumers(connection: psycopg.Connection, handler: Handler) -> dict[str, Consumer]:
    """Commits an insert before the work and an update after it, as a claim does. The table has no leases, and never expires a key."""
    connection.execute("CREATE TABLE handled (key text PRIMARY KEY, done boolean NOT NULL DEFAULT false, result text)")

    def once(key: str) -> object:
        if not connection.execute("INSERT INTO handled VALUES (%s) ON CONFLICT DO NOTHING", [key]).rowcount:
            [(stored,)] = connection.execute("SELECT result FROM handled WHERE key = %s AND done", [key])
            return json.loads(stored)
        result = handler()
        connection.execute("UPDATE handled SET done = true, result = %s WHERE key = %s", [json.dumps(result), key])
        return result

    def batch(keys: list[str]) -> None:
        for poll in itertools.batched(keys, POLL_SIZE, strict=False):
            inserted = connection.execute(
                "INSERT INTO handled SELECT unnest(%s::text[]) ON CONFLICT DO NOTHING RETURNING key", [list(poll)]
            )
            if new_keys := [key for (key,) in inserted]:
                for _ in new_keys:
                    handler()
                connection.execute("UPDATE handled SET done = true WHERE key = ANY (%s)", [new_keys])

    return {"table": lambda keys: [once(key) for key in keys], "table batch": batch}


def sync_consumers(client: Client, handler: Handler) -> dict[str, Consumer]:
    @idempotent(TOPIC, key="key", group=GROUP, when_blocked="wait", client=client)
    def handle(key: str) -> object:
        return handler()

    def once(keys: list[str]) -> None:
        for key in keys:
            assert client.process_once(TOPIC, key, handler, group=GROUP).advice is Advice.ACK

    def batch(keys: list[str]) -> None:
        for start in range(0, len(keys), POLL_SIZE):
            for result in client.process_batch(TOPIC, keys[start : start + POLL_SIZE], handler, key=str, group=GROUP):
                assert result.advice is Advice.ACK

    return {"process_once": once, "@idempotent": lambda keys: [handle(key) for key in keys], "process_batch": batch}


def async_consumer(client: AsyncClient, runner: asyncio.Runner, handler: Handler) -> Consumer:
    @idempotent(TOPIC, key="key", group=GROUP, when_blocked="wait", client=client)
    async def handle(key: str) -> object:
        return handler()

    async def consume(keys: list[str]) -> None:
        for key in keys:
            await handle(key)

    return lambda keys: runner.run(consume(keys))


def wsgi_consumer(client: Client, handler: Handler) -> Consumer:
    """Calls the middleware as a web server does. So does `asgi_consumer`."""

    def app(environ: wsgi.Environ, start_response: wsgi.StartResponse) -> list[bytes]:
        start_response("201 Created", [("content-type", "application/json")])
        return [handler.body()]

    def start_response(status: str, *_: object) -> None:
        assert status.startswith("201"), status

    middleware = wsgi.IdempotencyMiddleware(app, client, TOPIC, lambda _: "customer-1")
    request = {"REQUEST_METHOD": "POST", "CONTENT_TYPE": "application/json", "CONTENT_LENGTH": "2"}
    setup_testing_defaults(request)

    def consume(keys: list[str]) -> None:
        for key in keys:
            response = middleware(request | {"HTTP_IDEMPOTENCY_KEY": key, "wsgi.input": io.BytesIO(b"{}")}, start_response)
            assert b"".join(response) == BODIES[handler.result]
            if hasattr(response, "close"):
                response.close()

    return consume


def asgi_consumer(client: AsyncClient, runner: asyncio.Runner, handler: Handler) -> Consumer:
    async def app(scope: asgi.Scope, receive: asgi.Receive, send: asgi.Send) -> None:
        await send({"type": "http.response.start", "status": 201, "headers": [(b"content-type", b"application/json")]})
        await send({"type": "http.response.body", "body": handler.body()})

    middleware = asgi.IdempotencyMiddleware(app, client, TOPIC, lambda _: "customer-1")

    async def consume(keys: list[str]) -> None:
        for key in keys:
            received, sent = asyncio.Queue[asgi.Message](), asyncio.Queue[asgi.Message]()
            received.put_nowait({"type": "http.request", "body": b"{}"})
            headers = [(b"content-type", b"application/json"), (b"idempotency-key", key.encode())]
            await middleware({"type": "http", "method": "POST", "path": "/", "headers": headers}, received.get, sent.put)
            assert sent.get_nowait()["status"] == 201
            assert sent.get_nowait()["body"] == BODIES[handler.result]

    return lambda keys: runner.run(consume(keys))


def sql_consumer(connection: sql.Connection, handler: Handler) -> Consumer:
    return lambda keys: [sql.run_once(connection, TOPIC, Check(key, group=GROUP), handler) for key in keys]


def dedup_consumers(url: str, handler: Handler, cleanup: ExitStack) -> dict[str, Consumer]:
    client, async_client = cleanup.enter_context(Client(url)), AsyncClient(url)
    runner = cleanup.enter_context(closing(asyncio.Runner()))
    return {
        **sync_consumers(client, handler),
        "async @idempotent": async_consumer(async_client, runner, handler),
        "WSGI middleware": wsgi_consumer(client, handler),
        "ASGI middleware": asgi_consumer(async_client, runner, handler),
        "sql.run_once": sql_consumer(cleanup.enter_context(psycopg.connect()), handler),
    }


def measure(consume: Consumer, keys: list[str]) -> tuple[float, float]:
    """Returns messages per second, and this process's CPU microseconds per message."""
    wall, cpu = time.perf_counter(), time.process_time()
    consume(keys)
    return len(keys) / (time.perf_counter() - wall), (time.process_time() - cpu) / len(keys) * 1e6


def report(samples: dict[Row, list[tuple[float, float]]]) -> bool:
    """Prints the medians and their ratios to each peer, and returns whether all targets are met."""
    peers = " ".join(f"{peer:>11}" for peer in PEERS)
    print(f"{'consumer':18} {'result':6} {'keys':10} {'messages/s':>10} {'min':>7} {'max':>7} {'CPU us':>7} {peers}  targets")
    medians = {row: median(rate for rate, _ in rounds) for row, rounds in samples.items()}
    passed = True
    for row, rounds in sorted(samples.items()):
        rates, cpu = zip(*rounds, strict=True)
        ratios = {peer: medians[row] / medians.get(row._replace(consumer=peer), math.nan) for peer in PEERS}
        line = f"{row.consumer:18} {row.result:6} {row.phase:10} {medians[row]:10.0f} {min(rates):7.0f} {max(rates):7.0f}"
        line += f" {median(cpu):7.0f} " + " ".join(f"{ratio:11.2f}" for ratio in ratios.values())
        for peer, target in TARGETS.get(row, {}).items():
            passed &= ratios[peer] >= target
            line += f"  {peer} {target} {'PASS' if ratios[peer] >= target else 'FAIL'}"
        print(line)
    return passed


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("url")
    parser.add_argument("redis_port", type=int)
    parser.add_argument("--rounds", type=int, default=7, help="rounds after one warm-up round")
    parser.add_argument("--messages", type=int, default=300, help="messages per round; ten times as many for batches")
    args = parser.parse_args()
    handler, samples = Handler(), defaultdict(list)
    with ExitStack() as cleanup:
        peer_dsn = cleanup.enter_context(Postgres(settings={"fsync": "on", "synchronous_commit": "on"})).dsn("postgres")
        consumers = {
            "Powertools": powertools_consumer(args.redis_port, handler),
            "DBOS": cleanup.enter_context(dbos_consumer(peer_dsn, handler)),
            **table_consumers(cleanup.enter_context(psycopg.connect(peer_dsn, autocommit=True)), handler),
            **dedup_consumers(args.url, handler, cleanup),
        }
        order = [(name, result) for result in RESULTS for name in consumers if result == "none" or name not in WITHOUT_RESULT]
        for number in range(args.rounds + 1):
            for name, result in order:
                keys = [uuid.uuid4().hex for _ in range(args.messages * (10 if name in BATCHED else 1))]
                handler.calls, handler.result = 0, result
                for phase in PHASES:
                    sample = measure(consumers[name], keys)
                    assert handler.calls == len(keys), f"{name} ran {handler.calls} handlers for {len(keys)} keys"
                    if number > 0:
                        samples[Row(result, phase, name)].append(sample)
            order.reverse()
    return 0 if report(samples) else 1


if __name__ == "__main__":
    sys.exit(main())
