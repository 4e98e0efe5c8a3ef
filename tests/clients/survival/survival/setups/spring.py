"""The Spring Boot recipes. Each is a profile of the application in `apps/spring`."""

import re
from abc import abstractmethod
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import ClassVar

from testkit import ROOT, AppPostgres, JavaProcess, Process, free_port
from testkit.brokers.jars import SKIP_VERIFICATION

from ..application import Application, Context
from ..queues import ROCKETMQ_JAVA_OPTION, KafkaTopic, RabbitQueue, RocketMqTopic
from ..web import WebApplication, get_unrelated

TARGET = ROOT / "tests/clients/survival/apps/spring/target"
# A jar on the class path changes Spring Boot's defaults, so each recipe gets only its own.
OPTIONAL_JARS = {
    "kafka": "kafka",
    "rabbitmq": "rabbit|amqp",
    "rocketmq": "rocketmq",
    "stream": "spring-cloud|integration",
}


class SpringApplication(Application):
    build = ". tests/support/java.sh; build_java"
    profile: ClassVar[str]
    libraries: ClassVar[Sequence[str]] = ()
    """Keys of `OPTIONAL_JARS`."""

    port: int
    _process: Process
    _is_warm = False

    def addresses(self) -> Mapping[str, str]:
        """Returns the properties that locate the broker."""
        return {}

    def process(self, log: Path) -> Process:
        database = self.context.servers.get("postgres", AppPostgres)
        properties = {
            "spring.profiles.active": self.profile,
            "server.address": "127.0.0.1",
            "server.port": str(self.port),
            "spring.datasource.url": database.jdbc_url,
            "spring.datasource.username": database.user,
            "spring.datasource.password": database.password,
            **self.addresses(),
        }
        arguments = [*SKIP_VERIFICATION, ROCKETMQ_JAVA_OPTION, "-cp", self._class_path()]
        arguments.append("survival.SurvivalApplication")
        arguments += [f"--{name}={value}" for name, value in properties.items()]
        self._process = JavaProcess(arguments, log, env=self.context.env)
        self._is_warm = False
        return self._process

    def do_unrelated_work(self) -> None:
        self.wait_until_warm()
        get_unrelated(self.port)

    def wait_until_warm(self) -> None:
        """The first request is slow, because it starts Spring MVC and the database pool."""
        if not self._is_warm:
            self._process.wait_until_ready(lambda: "Started Survival" in self._process.output())
            with suppress(TimeoutError):
                get_unrelated(self.port)
            self._process.wait_until_ready(lambda: "Start completed" in self._process.output())
            self._is_warm = True

    def _class_path(self) -> str:
        unused = [jars for name, jars in OPTIONAL_JARS.items() if name not in self.libraries]
        jars = (TARGET / "classpath.txt").read_text().split(":")
        used = [jar for jar in jars if not re.search("|".join(unused), Path(jar).name)]
        return ":".join([str(TARGET / "classes"), *used])


class Listener(SpringApplication):
    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self.port = free_port()
        self.create_queue()

    @abstractmethod
    def create_queue(self) -> None: ...

    @abstractmethod
    def publish(self, orders: Sequence[str], partition: int) -> None: ...

    def send(self, orders: Sequence[str], partition: int) -> None:
        self.wait_until_warm()
        self.publish(orders, partition)


class Kafka(Listener):
    name = "spring-kafka"
    profile = "kafka"
    libraries: ClassVar[Sequence[str]] = ("kafka",)

    def create_queue(self) -> None:
        self._topic = KafkaTopic(self.context)

    def addresses(self) -> Mapping[str, str]:
        return {"spring.kafka.bootstrap-servers": self._topic.address}

    def publish(self, orders: Sequence[str], partition: int) -> None:
        self._topic.send(orders, partition)


class StreamOnKafka(Kafka):
    name = "spring-stream-kafka"
    profile = "stream"
    libraries = ("kafka", "stream")
    # The guide says that a key in doubt blocks all partitions of the binder's consumer.
    limits: ClassVar[Sequence[str]] = ("held",)


class Rabbit(Listener):
    name = "spring-rabbitmq"
    profile = "rabbitmq"
    libraries: ClassVar[Sequence[str]] = ("rabbitmq",)

    def create_queue(self) -> None:
        self._queue = RabbitQueue(self.context)

    def addresses(self) -> Mapping[str, str]:
        # Spring reads a path of one slash as an empty virtual host.
        return {"spring.rabbitmq.addresses": "/".join(self._queue.url.split("/")[:3])}

    def publish(self, orders: Sequence[str], partition: int) -> None:
        self._queue.send(orders)


class StreamOnRabbit(Rabbit):
    name = "spring-stream-rabbitmq"
    profile = "stream"
    libraries = ("rabbitmq", "stream")

    def create_queue(self) -> None:
        self._queue = RabbitQueue(self.context, declare=False)
        # The binder declares the queue, and names it after the destination and the group.
        self._queue.name = f"{self.context.name}.{self.context.name}"


class RocketMq(Listener):
    name = "spring-rocketmq"
    profile = "rocketmq"
    libraries = ("rocketmq",)

    def create_queue(self) -> None:
        self._topic = RocketMqTopic(self.context)

    def addresses(self) -> Mapping[str, str]:
        return {"rocketmq.name-server": self._topic.address}

    def publish(self, orders: Sequence[str], partition: int) -> None:
        self._topic.send(orders, partition)


class Transactional(RocketMq):
    name = "spring-transactional"
    profile = "transactional"


class Filter(SpringApplication, WebApplication):
    name = "spring-filter"
    profile = "filter"


class Controller(SpringApplication, WebApplication):
    name = "spring-controller"
    profile = "controller"


SETUPS: list[type[Application]] = [
    Kafka,
    Rabbit,
    RocketMq,
    StreamOnKafka,
    StreamOnRabbit,
    Transactional,
    Filter,
    Controller,
]
