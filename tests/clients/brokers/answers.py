"""Every row of the guide's table for brokers, brought about in one run of an example, on a topic that holds what is in doubt.

An order is named for what happens to it. In the end each took effect once, though a worker died between an effect and its record.
"""

from __future__ import annotations

import inspect
import json
import random
import re
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import httpx
import psycopg
from dedup_client import AsyncClient, Client, Duplicate, FailedForGood, InProgress, NoEffect, StoredResult, Unsettled, Work
from testkit import TIMEOUT_S
from testkit.http_server import Request, Response
from testkit.proxy import HttpProxy

from crashes import Life, die, end_of
from topics import create_topic
from ways import Way, names, start, surrounded

ROOT = Path(__file__).parents[3]
# How the rows of the table begin, and what is noted when one occurs.
ROWS = {
    "`first`": "Done",
    "Temporary failure": "Released",
    "Permanent failure": "Failed",
    "`duplicate`, outcome `succeeded`": "Duplicate succeeded",
    "`duplicate`, outcome `failed`": "Duplicate failed",
    "`in_progress`": "InProgress",
    "`mismatch`": "Mismatch",
    "`outside_window`": "OutsideWindow",
    "`exhausted`": "Exhausted",
    "`in_doubt`": "InDoubt",
    "409 `lease-lost`": "Unsettled lease-lost",
    "409 `already-completed`": "Unsettled already-completed",
    "503 with `applied: no`": "claims 503 no",
    "The same on complete": "complete 503 no",
    "503 `claim-outcome-unknown`": "claims no reply",
    "Unusable message": "Unsettled unknown-region",
    "Any other 4xx": "Unsettled topic-not-found",
}
# The client handles these rows itself. The conformance scenarios `rejected-result-completes` and
# `token-expires-before-the-completion` test them.
RETRIED_BY_THE_CLIENT = ("400 or 413 with `retry_without`", "401 on complete")
OUTAGE = {ROWS["503 with `applied: no`"], ROWS["The same on complete"]}
# No live worker may lose its lease. The test itself shortens the lease of the worker that dies.
LEASE_MS = 60_000


class Lossy(HttpProxy):
    """Drops a fifth of the requests and a fifth of the responses."""

    def handle(self, request: Request) -> Response | None:
        roll = random.randrange(5)
        response = self.forward(request) if roll > 0 else None
        return response if roll > 1 else None


class EveryAnswer(Way):
    """Exactly once, at the price of a person who looks."""

    def run(self) -> str:
        self.topic = "held-" + self.name.replace(":", "-")
        done = [self.order(name) for name in ("plain", "dies", "stolen", "overruled")]
        aside = [self.order("hopeless"), self.order("poison"), {"id": f"nowhere:{self.name}", "amount": 1}]
        forged = {**done[0], "amount": 1_000_000}
        self.outages: list[dict[str, Any]] = []
        # Who dies takes nobody along.
        self.consumer.WORKERS = 1
        with tempfile.TemporaryDirectory() as folder:
            self.folder = Path(folder)
            self.broker.send(done[:1])
            # There is no such topic yet.
            assert end_of(self.consume) == 1, "a consumer goes on though its configuration is wrong"
            # Every consumer can use up an attempt of the stolen order before the first has noted its lost lease.
            create_topic(self.services, self.topic, lease_ms=LEASE_MS, max_attempts=self.tries, on_failure="hold")
            self.broker.send(done + aside)
            self.settle(0)
            self.broker.send([done[0], aside[0], forged])
            if self.outdated:
                self.broker.send_outdated(self.outdated)
            self.settle(0)
            noted = self.noted()
        effects, dead = self.charges.books().effects, self.broker.dead()
        missing = [row for row, note in table().items() if note not in noted and (self.outdated or note != "OutsideWindow")]
        try:
            assert effects == {order["id"]: 1 for order in done + self.outages}, f"effects are {effects}, dead letters {dead}"
            assert names(dead) == names([*aside, forged, *self.outdated]), f"dead letters are {dead}"
            assert not missing, f"these rows of the guide's table did not occur: {missing}"
        except AssertionError as wrong:
            raise SystemExit(f"{type(self).__name__}: {wrong}\nnoted: {sorted(noted)}") from wrong
        return f"{len(effects)} orders took effect once; all rows of the guide's table{'' if self.outdated else ' but `outside_window`'}"

    def order(self, name: str) -> dict[str, Any]:
        return {"id": f"{self.name}/{name}", "amount": 1}

    def consume(self, life: Life) -> None:
        self.consumer.charge = surrounded(self.consumer.charge, self.charges.charge, after=lambda *_: self.charges.disconnect())
        with Lossy(self.services[0]) as line:
            client = (AsyncClient if inspect.iscoroutinefunction(self.consumer.charge) else Client)(line.url, *self.services[1:])
            start(self.consumer.consume(self.broker.url, self.consumer.in_three_phases(self.overheard(client))))

    def overheard(self, client: Any) -> Any:
        """The client as the example has it, which asks in our topic, lets happen what the order is named for, and notes what it is told."""
        like, ask = self.consumer.charge, client.process_once

        def process_once(_: str, question: Any, handler: Callable[[Work], Any]) -> Any:
            name = question.key.rpartition("/")[2]
            work = surrounded(like, lambda work: self.before(name, work) or handler(work), after=lambda _, work: self.after(name, work))
            return ask(self.topic, question, work)

        client.process_once = surrounded(like, process_once, after=self.note_result)
        client._send = surrounded(like, client._send, after=self.note_reply)
        return client

    def before(self, name: str, work: Work) -> bool:
        """Whether the worker stops there."""
        if name == "hopeless":
            raise FailedForGood("nobody can charge this")
        if name == "poison":
            # After any other exception, the topic would hold the order instead of using up its attempts.
            raise NoEffect("the bank is closed")
        if name == "stolen" and ROWS["409 `lease-lost`"] not in self.noted():
            # A force-release would leave the key in doubt.
            self.operate("records/resolve", key=work.grant.key, fence=work.grant.fence, force=True, **{"as": "retry"})
            return True
        return False

    def after(self, name: str, work: Work) -> None:
        """Between the effect and its record."""
        if name == "dies":
            (self.folder / "token.new").write_text(work.grant.claim_token)
            (self.folder / "token.new").rename(self.folder / "token")
            die("after the effect")
        if name == "overruled":
            with Client(*self.services) as other_worker:
                # Not as failed, because a redelivery would then be dead-lettered.
                other_worker.complete(work.grant.claim_token, StoredResult.of("another result"))
        if name.startswith("outage"):
            self.charges.kill_home()

    def operate(self, call: str, **what: object) -> None:
        self.request("POST", f"topics/{self.topic}/{call}", json={**what, "group": "billing", "reason": "test"})

    def request(self, method: str, path: str, **options: Any) -> Any:
        return httpx.request(method, f"{self.services[0]}/v1/{path}", timeout=TIMEOUT_S, **options).raise_for_status().json()

    def left(self) -> int:
        try:
            self.expire_dead_workers_lease()
            self.look_after_doubts()
        except psycopg.OperationalError, httpx.HTTPError:
            # The home is away.
            return 1
        # RabbitMQ does not count a message that a consumer has. Stopping that consumer would use up the message's deliveries.
        return super().left() + len(self.unhandled_outages(self.noted()))

    def expire_dead_workers_lease(self) -> None:
        """Waits for an `in_progress` first. With a short lease, a late redelivery would see only `in_doubt`."""
        token = self.folder / "token"
        if token.exists() and "InProgress" in self.noted():
            self.request("POST", "claims/extend", json={"claim_token": token.read_text(), "lease_ms": 1000})
            token.unlink()

    def unhandled_outages(self, noted: set[str]) -> list[dict[str, Any]]:
        return [order for order in self.outages if f"handled {order['id']}" not in noted]

    def look_after_doubts(self) -> None:
        """What is in doubt outlasts an outage of the home. Then somebody looks into the books, and says what became of it."""
        noted = self.noted()
        if "InDoubt" not in noted:
            return
        if noted >= OUTAGE:
            reply = self.request("GET", "claims", params={"topic": self.topic, "state": "in_doubt"})
            # Read after the list, so that the books include all that the listed claims did.
            effects = self.charges.books().effects
            for claim in reply["claims"]:
                outcome = "succeeded" if claim["key"] in effects else "retry"
                self.operate("records/resolve", key=claim["key"], fence=claim["fence"], **{"as": outcome})
        elif not self.unhandled_outages(noted):
            # Waiting for their effects could take for ever: one of them may itself be in doubt, or held behind such an order.
            self.outages.append(self.order(f"outage-{len(self.outages)}"))
            self.broker.send(self.outages[-1:])

    def noted(self) -> set[str]:
        notes = self.folder / "notes"
        return set(notes.read_text().splitlines()) if notes.exists() else set()

    def note(self, *words: object) -> None:
        with (self.folder / "notes").open("a") as notes:
            notes.write(" ".join(map(str, words)) + "\n")

    def note_result(self, result: Any, _topic: str, question: Any, *_: object) -> None:
        more = result.problem.code if isinstance(result, Unsettled) else result.outcome if isinstance(result, Duplicate) else None
        self.note(type(result).__name__, *([more] if more else []))
        # After `in_progress`, another consumer is still working on the order.
        if not isinstance(result, InProgress):
            self.note("handled", question.key)

    def note_reply(self, reply: Any, step: Any) -> None:
        call = step.url.rpartition("/")[2]
        if not hasattr(reply, "status"):
            self.note(call, "no reply")
        elif reply.status == 503:
            self.note(call, 503, json.loads(reply.body)["applied"])


def table() -> dict[str, str]:
    """Each row of the guide's table for brokers, and what is noted when it occurs."""
    page = (ROOT / "docs" / "guides" / "consumers.md").read_text()
    section = page.partition("| Response | Consumer |")[2].partition("\n\n")[0]
    rows = [row for row in re.findall(r"^\| (?!-)(.*?) \|", section, re.M) if not row.startswith(RETRIED_BY_THE_CLIENT)]
    assert len(rows) == len(ROWS), "the guide's table has other rows than this test"
    return {row: next(note for begins, note in ROWS.items() if row.startswith(begins)) for row in rows}
