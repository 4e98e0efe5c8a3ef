"""The franz-go example, the Watermill recipe of the Go client's README, and an asynq server."""

import json
from collections.abc import Sequence
from pathlib import Path

import pika
from testkit import ROOT, Process, Redis

from ..application import Application, Context, order_json
from ..queues import KafkaTopic, RabbitQueue

PROGRAMS = ROOT / "target/survival/go"


def go_build(directory: str, name: str) -> str:
    return f"""
        use_go
        go_lint {directory}
        quietly 900 go build -C {directory} -buildvcs=false -o "{PROGRAMS / name}" .
    """


class FranzGo(Application):
    name = "franz-go"
    build = go_build("infra/examples/go", name)
    runs_unprotected = False

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._topic = KafkaTopic(context, f"{context.name}.dead")

    def process(self, log: Path) -> Process:
        env = self.context.env | {"KAFKA_BROKERS": self._topic.address}
        return Process([PROGRAMS / self.name], log, env)

    def send(self, orders: Sequence[str], partition: int) -> None:
        self._topic.send(orders, partition)


class Watermill(Application):
    name = "watermill"
    directory = "tests/clients/survival/apps/watermill"
    build = go_build(directory, name) + f"quietly 900 go test -C {directory} ."

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._queue = RabbitQueue(context)
        self._receipts: set[str] = set()
        with self._queue.connect() as connection:
            for suffix in ("receipts", "poison"):
                connection.channel().queue_declare(f"{context.name}.{suffix}", durable=True)

    def process(self, log: Path) -> Process:
        env = self.context.env | {"RABBITMQ_URL": self._queue.url}
        return Process([PROGRAMS / self.name], log, env)

    def send(self, orders: Sequence[str], partition: int) -> None:
        with self._queue.connect() as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            for order in orders:
                properties = pika.BasicProperties(headers={"_watermill_message_uuid": order})
                channel.basic_publish("", self._queue.name, order_json(order), properties)

    def without_follow_up(self, orders: Sequence[str]) -> list[str]:
        with self._queue.connect() as connection:
            channel = connection.channel()
            while body := channel.basic_get(f"{self._queue.name}.receipts", auto_ack=True)[2]:
                self._receipts.add(json.loads(body)["id"])
        return [order for order in orders if order not in self._receipts]


class Asynq(Application):
    name = "asynq"
    build = go_build("tests/clients/survival/apps/asynq", name)
    # Its grace period is 8 seconds.
    work_s = 3
    # Up to two minutes to notice an expired lease, and then the delay of a first retry.
    redelivery_s = 170

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._env = context.env | {"REDIS_URL": context.cleanup.enter_context(Redis()).url}

    def process(self, log: Path) -> Process:
        return Process([PROGRAMS / self.name], log, self._env)

    def send(self, orders: Sequence[str], partition: int) -> None:
        command = [str(PROGRAMS / self.name), *(order_json(order).decode() for order in orders)]
        Process(command, self.context.directory / "send.log", self._env).run()


SETUPS: list[type[Application]] = [FranzGo, Watermill, Asynq]
