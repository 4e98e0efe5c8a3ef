"""What the harness needs to know of Kafka. All of it runs in processes that end: a client's threads would not survive the forks of ours."""

from __future__ import annotations

import json
import os
import signal
import time
import traceback
from collections.abc import Callable
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition

import consumer
import producer
from local_brokers import kafka as server

__all__ = ["Broker", "server"]

QUIET_S = 0.5


class Broker:
    def __init__(self, url: str, name: str, tries: int) -> None:
        self.url = url
        producer.PARTITIONS = 10
        self.topics: list[str] = []
        self._consume(name)
        consumer.WORKERS, consumer.PAUSE_S, consumer.TRIES_MAX = 1, 0.2, tries
        # A dead member is missed after so long. (Apache Kafka takes no less than 6,000.)
        consumer.SETTINGS |= {"session.timeout.ms": 1500, "heartbeat.interval.ms": 300, "fetch.wait.max.ms": 100}

    def _consume(self, topic: str) -> None:
        consumer.TOPIC = topic
        self.topics.append(topic)

    def send(self, orders: list[dict[str, Any]]) -> None:
        elsewhere(producer.send, self.url, orders)

    def send_much_later(self, orders: list[dict[str, Any]]) -> None:
        """As after a move to a mirror: the same messages in another topic, where other offsets are theirs."""
        self._consume(f"{self.topics[0]}.mirror")
        self.send(orders)

    def send_outdated(self, orders: list[dict[str, Any]]) -> None:
        """As if they had been there for a month."""
        elsewhere(produce_outdated, self.url, orders)

    def left(self, stopped: bool = False) -> int:
        """Messages that are not settled."""
        return int(elsewhere(behind, self.url, [consumer.TOPIC, f"{consumer.TOPIC}.retry"]))

    def dead(self) -> list[dict[str, Any]]:
        return list(elsewhere(read, self.url, [f"{topic}.dead" for topic in self.topics]))


def elsewhere(function: Callable[..., Any], *args: Any) -> Any:
    receiver, sender = os.pipe()
    if (pid := os.fork()) == 0:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        try:
            with open(sender, "w") as answer:
                json.dump(function(*args), answer)
        except BaseException:
            traceback.print_exc()
        os._exit(0)
    os.close(sender)
    with open(receiver) as answer:
        text = answer.read()
    os.waitpid(pid, 0)
    return json.loads(text)


def produce_outdated(url: str, orders: list[dict[str, Any]]) -> None:
    client = Producer({"bootstrap.servers": url})
    for order in orders:
        client.produce(consumer.TOPIC, json.dumps(order), order["id"], timestamp=int((time.time() - 30 * 86_400) * 1000))
    client.flush()


def read(url: str, topics: list[str]) -> list[dict[str, Any]]:
    """All that is there. (The broker of the tests does not tell the end of a partition, so a silence does.)"""
    reader = Consumer({"bootstrap.servers": url, "group.id": "reader", "enable.auto.commit": False})
    reader.assign([TopicPartition(topic, n, 0) for topic in topics for n in range(producer.PARTITIONS)])
    found = []
    while (message := reader.poll(QUIET_S if found else 2 * QUIET_S)) is not None:
        if not message.error():
            found.append(json.loads(message.value()))
    return found


def behind(url: str, topics: list[str]) -> int:
    group = Consumer({"bootstrap.servers": url, **consumer.SETTINGS})
    committed = group.committed([TopicPartition(topic, n) for topic in topics for n in range(producer.PARTITIONS)])
    return len(read(url, topics)) - sum(max(partition.offset, 0) for partition in committed)
