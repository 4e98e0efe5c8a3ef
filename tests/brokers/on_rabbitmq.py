"""What the harness needs to know of RabbitMQ."""

from __future__ import annotations

import json
import time
from typing import Any

import pika

import consumer
import producer


class Broker:
    def __init__(self, url: str, name: str, tries: int) -> None:
        self.url = url
        consumer.QUEUE = name
        consumer.WORKERS, consumer.PAUSE_MS, consumer.DELIVERIES_MAX = 2, 300, tries

    def send(self, orders: list[dict[str, Any]]) -> None:
        producer.send(self.url, orders)

    send_much_later = send

    def send_with_headers(self, order: dict[str, Any], headers: dict[str, str]) -> dict[str, Any]:
        """Returns the headers that a copy must have, and its timestamp as one of them."""
        properties = pika.BasicProperties(headers=headers, timestamp=int(time.time()) - 86_400)
        with pika.BlockingConnection(pika.URLParameters(self.url)) as connection:
            channel = connection.channel()
            consumer.declare(channel)
            channel.confirm_delivery()
            channel.basic_publish("", consumer.QUEUE, json.dumps(order).encode(), properties, mandatory=True)
        return headers | {"timestamp": properties.timestamp}

    def left(self, stopped: bool = False) -> int:
        """Messages that are not settled; without those that consumers have, unless these are stopped."""
        with pika.BlockingConnection(pika.URLParameters(self.url)) as connection:
            channel = connection.channel()
            deadline = time.monotonic() + 60
            while time.monotonic() < deadline:
                queues = [channel.queue_declare(f"{consumer.QUEUE}{kind}", passive=True).method for kind in ("", ".delay")]
                # The broker takes a moment to notice that a consumer is gone, and gives back what that had.
                if not (stopped and any(queue.consumer_count for queue in queues)):
                    return sum(queue.message_count for queue in queues)
                time.sleep(0.05)
        raise TimeoutError("RabbitMQ still lists consumers that were killed")

    def dead(self) -> list[dict[str, Any]]:
        return [letter["order"] for letter in self.dead_letters()]

    def dead_letters(self) -> list[dict[str, Any]]:
        found = []
        with pika.BlockingConnection(pika.URLParameters(self.url)) as connection:
            channel = connection.channel()
            while (message := channel.basic_get(f"{consumer.QUEUE}.dead", auto_ack=True))[0]:
                _, properties, body = message
                found.append({"order": json.loads(body), "headers": {**(properties.headers or {}), "timestamp": properties.timestamp}})
        return found
