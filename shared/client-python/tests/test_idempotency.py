"""Requests with `Idempotency-Key`: claimed and answered by the table that all clients are held to, and known to `dedup proxy`."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import httpx
import pytest
from conftest import Demo
from faulty import Faulty, reply
from test_aio import Shop
from testkit import DEDUP_BIN, Process

from dedup_client import AsyncClient, http_claim, http_response
from dedup_client.asgi import IdempotencyMiddleware, header
from dedup_client.decisions import Grant, read_claim
from dedup_client.http_api import read_key

TABLE: dict[str, list[Any]] = json.loads((Path(__file__).parents[3] / "tests/clients/idempotency.json").read_text())


def test_claims() -> None:
    assert [[value, read_key(value.encode())] for value, _ in TABLE["values"]] == TABLE["values"]
    assert read_key(b"\xff") is None
    for region, caller, key, claimed in TABLE["keys"]:
        assert http_claim(region, caller, key, "POST", "/", b"").key == claimed
    for method, target, body, fingerprint in TABLE["fingerprints"]:
        assert http_claim("eu", "acme", "k", method, target, body.encode()).fingerprint == fingerprint, (method, target, body)


@pytest.mark.parametrize("row", TABLE["answers"], ids=lambda row: row[0])
def test_answers(row: list[Any]) -> None:
    refusal = read_claim({"verdict": row[0]})
    assert not isinstance(refusal, Grant)
    answer = http_response(refusal)
    assert [row[0], answer.status, answer.json()["code"]] == row


@contextmanager
def proxy(demo: Demo, upstream: str, folder: Path) -> Iterator[str]:
    ready = folder / "proxy.json"
    command = [DEDUP_BIN, "proxy", "--url", demo.eu, "--upstream", upstream, "--topic", "payments", "--region", "eu"]
    command += ["--caller-header", "x-customer", "--drain-ms", "0", "--listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0"]
    with Process([*command, "--ready-file", ready], folder / "proxy.log") as process:
        process.wait_until_ready(ready.exists)
        yield f"http://{json.loads(ready.read_text())['listen']}"


def test_the_proxy_and_the_middleware_know_each_others_requests(demo: Demo, tmp_path: Path) -> None:
    """An API may go from one to the other: a repeat gets the first answer, whichever took the request."""

    async def steps(proxied: str, backend: Faulty) -> None:
        shop, customer = Shop(), {"x-customer": demo.key()}
        async with AsyncClient(demo.eu) as client:
            app = IdempotencyMiddleware(shop, client, "payments", header("x-customer"), region="eu")
            through_the_proxy = httpx.AsyncClient(base_url=proxied, headers=customer)
            through_the_middleware = httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://shop", headers=customer)
            async with through_the_proxy, through_the_middleware:
                ways = [through_the_proxy, through_the_middleware]
                for first, second in (ways, ways[::-1]):
                    for n, (method, target, body, _) in enumerate(TABLE["fingerprints"]):
                        own = {"idempotency-key": f"{ways.index(first)}-{n}"}
                        told = await first.request(method, target, content=body.encode(), headers=own)
                        again = await second.request(method, target, content=body.encode(), headers=own)
                        assert (told.status_code, told.headers.get("idempotent-replayed")) == (201, None)
                        assert (again.status_code, again.content) == (201, told.content), target
                        assert again.headers["idempotent-replayed"] == "true"
                        other = await second.request(method, target, content=b"another", headers=own)
                        assert (other.status_code, other.json()["code"]) == (422, "key-reused")
        assert (shop.charged, len(backend.seen)) == (len(TABLE["fingerprints"]),) * 2

    with Faulty(reply(201, "charged")) as backend, proxy(demo, backend.url, tmp_path) as proxied:
        asyncio.run(asyncio.wait_for(steps(proxied, backend), 60))
