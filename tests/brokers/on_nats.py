"""What the harness needs to know of NATS JetStream."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

import nats
from nats.js import JetStreamContext
from nats.js.errors import NotFoundError

import consumer
import producer

T = TypeVar("T")


class Broker:
    def __init__(self, url: str, name: str, tries: int) -> None:
        self.url = url
        consumer.STREAM = name
        consumer.WORKERS, consumer.ACK_WAIT_S, consumer.PAUSE_S, consumer.FAILURES_MAX = 2, 1, 0.3, tries

    def send(self, orders: list[dict[str, Any]]) -> None:
        asyncio.run(producer.send(self.url, orders))

    send_much_later = send

    def send_with_headers(self, order: dict[str, Any], headers: dict[str, str]) -> dict[str, str]:
        """Returns the headers that a copy must have."""

        async def publish(stream: JetStreamContext) -> dict[str, str]:
            await consumer.declare(stream)
            subject = f"{consumer.STREAM}.new"
            await stream.publish(subject, json.dumps(order).encode(), headers=headers | {"Nats-Msg-Id": order["id"]})
            stored = await (await stream.subscribe(subject, ordered_consumer=True)).next_msg(60)
            return headers | {"Original-Nats-Msg-Id": order["id"], "Sent-At": stored.metadata.timestamp.isoformat()}

        return self._ask(publish)

    def left(self, stopped: bool = False) -> int:
        """Messages that are not settled."""

        async def count(stream: JetStreamContext) -> int:
            try:
                info = await stream.consumer_info(consumer.STREAM, "charge")
            except NotFoundError:
                # Nobody has begun.
                return 1
            return (info.num_pending or 0) + (info.num_ack_pending or 0)

        return self._ask(count)

    def dead(self) -> list[dict[str, Any]]:
        return [letter["order"] for letter in self.dead_letters()]

    def dead_letters(self) -> list[dict[str, Any]]:
        async def take(stream: JetStreamContext) -> list[dict[str, Any]]:
            subscription = await stream.pull_subscribe(f"{consumer.STREAM}.dead", durable="undertaker")
            found = []
            while (await subscription.consumer_info()).num_pending:
                for message in await subscription.fetch(100):
                    found.append({"order": json.loads(message.data), "headers": message.headers or {}})
                    await message.ack()
            return found

        return self._ask(take)

    def _ask(self, question: Callable[[JetStreamContext], Awaitable[T]]) -> T:
        async def connected() -> T:
            async with await nats.connect(self.url) as connection:
                return await question(connection.jetstream())

        return asyncio.run(connected())
