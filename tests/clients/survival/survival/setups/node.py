"""The BullMQ, SQS and kafkajs examples."""

from collections.abc import Sequence
from pathlib import Path
from typing import ClassVar

from testkit import ROOT, Process, Redis
from testkit.brokers.sqs import Moto, SqsQueue

from ..application import Application, Context, order_json
from ..queues import KafkaTopic

PROGRAMS = ROOT / "target/recipes/tree/infra/examples/node/dist"
# The lowest value that the guide allows.
MAX_RECEIVE_COUNT = 5


class NodeExample(Application):
    build = ". tests/clients/recipes/build.sh; build_node_examples"
    runs_unprotected = False
    program: ClassVar[str]
    env: dict[str, str]

    def process(self, log: Path) -> Process:
        return Process(["node", PROGRAMS / self.program], log, self.context.env | self.env)


class BullMq(NodeExample):
    name = "bullmq"
    program = "bullmq.js"

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self.env = {"REDIS_URL": context.cleanup.enter_context(Redis()).url}

    def send(self, orders: Sequence[str], partition: int) -> None:
        jobs = [order_json(order).decode() for order in orders]
        command = ["node", str(PROGRAMS / "bullmq-send.js"), *jobs]
        Process(command, self.context.directory / "send.log", self.context.env | self.env).run()


class Sqs(NodeExample):
    name = "sqs"
    program = "sqs.js"
    suffix = ""

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        endpoint = context.servers.get("sqs", Moto).url
        self._queue = SqsQueue(endpoint, context.name + self.suffix)
        dead_letters = SqsQueue(endpoint, f"{context.name}-dead{self.suffix}")
        self._queue.redrive_to(dead_letters, MAX_RECEIVE_COUNT)
        self.env = self._queue.env

    def send(self, orders: Sequence[str], partition: int) -> None:
        # Several groups per partition, so that a backlog occupies every poller.
        for number, order in enumerate(orders):
            self._queue.send(order_json(order).decode(), group=f"{partition}-{number % 5}")


class SqsFifo(Sqs):
    name = "sqs-fifo"
    suffix = ".fifo"


class KafkaJs(NodeExample):
    name = "kafkajs"
    program = "kafka.js"

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._topic = KafkaTopic(context, f"{context.name}.dead")
        self.env = {"KAFKA_BROKERS": self._topic.address}

    def send(self, orders: Sequence[str], partition: int) -> None:
        self._topic.send(orders, partition)


SETUPS: list[type[Application]] = [BullMq, Sqs, SqsFifo, KafkaJs]
