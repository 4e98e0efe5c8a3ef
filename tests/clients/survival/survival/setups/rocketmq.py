"""The plain Java listener of `infra/examples/rocketmq`."""

from collections.abc import Sequence
from pathlib import Path

from testkit import ROOT, JavaProcess, Process

from ..application import Application, Context
from ..queues import ROCKETMQ_JAVA_OPTION, RocketMqTopic

JAR = ROOT / "infra/examples/rocketmq/target/rocketmq-example.jar"
SOURCE = ROOT / "tests/clients/survival/apps/rocketmq/Billing.java"


class PlainRocketMq(Application):
    name = "java-rocketmq"
    build = ". tests/support/java.sh; build_java"
    runs_unprotected = False

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._topic = RocketMqTopic(context)

    def process(self, log: Path) -> Process:
        arguments = [ROCKETMQ_JAVA_OPTION, "-cp", str(JAR), str(SOURCE), self._topic.address]
        return JavaProcess(arguments, log, env=self.context.env)

    def send(self, orders: Sequence[str], partition: int) -> None:
        self._topic.send(orders, partition)


SETUPS: list[type[Application]] = [PlainRocketMq]
