"""The Python consumers of infra/examples."""

import asyncio
import runpy
import sys
import threading
from collections.abc import Sequence
from pathlib import Path
from typing import ClassVar

import nats
from testkit import ROOT, TIMEOUT_S, Process

from ..application import Application, Context, order_json
from ..queues import KafkaTopic, RabbitQueue

EXAMPLES = ROOT / "infra/examples"
RUNNER = ROOT / "tests/clients/survival/apps/python_examples/run_example.py"

# RabbitMQ 3.10 can fail to create several quorum queues at the same time.
_declaring = threading.Lock()


class Example(Application):
    broker: ClassVar[str]
    module: ClassVar[str] = "consumer"
    runs_unprotected = False

    def process(self, log: Path) -> Process:
        command = [
            sys.executable,
            str(RUNNER),
            self.module,
            self.context.servers.broker(self.broker),
        ]
        return Process(command, log, self.context.env | {"PYTHONPATH": str(EXAMPLES / self.broker)})


class Kafka(Example):
    name = "python-kafka-retry-topic"
    broker = "kafka"

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._topic = KafkaTopic(context, f"{context.name}.retry", f"{context.name}.dead")

    def send(self, orders: Sequence[str], partition: int) -> None:
        self._topic.send(orders, partition)


class OrderedKafka(Kafka):
    name = "python-kafka-ordered"
    module = "consumer_ordered"


class MinimalKafka(Kafka):
    name = "python-kafka-minimal"
    module = "consumer_minimal"


class RabbitMq(Example):
    name = "python-rabbitmq"
    broker = "rabbitmq"

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._queue = RabbitQueue(context, declare=False)
        declare = runpy.run_path(str(EXAMPLES / "rabbitmq/consumer.py"))["declare"]
        declare.__globals__["QUEUE"] = context.name
        with _declaring, self._queue.connect() as connection:
            declare(connection.channel())

    def send(self, orders: Sequence[str], partition: int) -> None:
        self._queue.send(orders)


class Nats(Example):
    name = "python-nats"
    broker = "nats"

    def send(self, orders: Sequence[str], partition: int) -> None:
        asyncio.run(self._publish(orders))

    async def _publish(self, orders: Sequence[str]) -> None:
        name = self.context.name
        async with await nats.connect(self.context.servers.broker("nats")) as connection:
            stream = connection.jetstream(timeout=TIMEOUT_S)
            await stream.add_stream(name=name, subjects=[f"{name}.new", f"{name}.dead"])
            for order in orders:
                await stream.publish(f"{name}.new", order_json(order))


SETUPS: list[type[Application]] = [Kafka, OrderedKafka, MinimalKafka, RabbitMq, Nats]
