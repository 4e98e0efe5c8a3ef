"""The consumers of the Python guide, on RabbitMQ."""

import json
import sys
import uuid
from abc import abstractmethod
from collections.abc import Sequence
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import ClassVar

import celery
import dramatiq
from dramatiq.brokers.rabbitmq import RabbitmqBroker
from testkit import ROOT, Process, wait_until

from ..application import Application, Context, order_json
from ..queues import RabbitQueue

# Half of an outage, so that a task that waits behind blocked ones is noticed.
UNRELATED_WORK_S = 30


class GuideConsumer(Application):
    heading: ClassVar[str]

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self.url = context.servers.broker("rabbitmq")

    def process(self, log: Path) -> Process:
        env = self.context.env | {"RECIPE": self.heading, "BROKER_URL": self.url}
        command = [sys.executable, "-m", *self.arguments()]
        return Process(command, log, env, cwd=ROOT / "tests/clients/survival/apps", group=True)

    def send(self, orders: Sequence[str], partition: int) -> None:
        self.call("pay", [json.loads(order_json(order)) for order in orders])

    def do_unrelated_work(self) -> None:
        path = self.context.directory / uuid.uuid4().hex
        self.call("touch", [str(path)])
        wait_until(path.exists, UNRELATED_WORK_S, "a task without a key")

    @abstractmethod
    def arguments(self) -> list[str]:
        """Returns the module that starts the worker, and its arguments."""

    @abstractmethod
    def call(self, task: str, arguments: Sequence[object]) -> None:
        """Sends `pay` or `touch` one message for each argument."""


class FastStream(GuideConsumer):
    name = "faststream"
    heading = "Use FastStream"
    # Its grace period is 15 seconds.
    work_s = 8

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        other = replace(context, name=f"{context.name}-other")
        self._queues = {"pay": RabbitQueue(context), "touch": RabbitQueue(other)}

    def arguments(self) -> list[str]:
        return ["faststream", "run", "python_guide:app"]

    def call(self, task: str, arguments: Sequence[object]) -> None:
        queue = self._queues[task]
        with queue.connect() as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            for argument in arguments:
                channel.basic_publish("", queue.name, json.dumps(argument), mandatory=True)


class Dramatiq(GuideConsumer):
    name = "dramatiq"
    heading = "Use Dramatiq"

    def arguments(self) -> list[str]:
        # The default is one for each core. The backlog must be larger than the number of threads.
        return ["dramatiq", "python_guide", "--processes=2"]

    def call(self, task: str, arguments: Sequence[object]) -> None:
        with closing(RabbitmqBroker(url=self.url, confirm_delivery=True, middleware=[])) as broker:
            for argument in arguments:
                broker.enqueue(dramatiq.Message(self.context.name, task, (argument,), {}, {}))


class Celery(GuideConsumer):
    name = "celery"
    heading = "Use Celery"

    def arguments(self) -> list[str]:
        # The workers of all runs share the broker, and need different names.
        options = ["--concurrency=2", f"--hostname={self.context.name}"]
        return ["celery", "--app=python_guide", "worker", *options]

    def call(self, task: str, arguments: Sequence[object]) -> None:
        name = "shop.pay" if task == "pay" else task
        with celery.Celery(broker=self.url, set_as_current=False) as app:
            app.conf.task_default_queue = self.context.name
            app.conf.broker_transport_options = {"confirm_publish": True}
            with app.connection_for_write() as connection:
                for argument in arguments:
                    app.send_task(name, [argument], connection=connection)


SETUPS = [FastStream, Dramatiq, Celery]
