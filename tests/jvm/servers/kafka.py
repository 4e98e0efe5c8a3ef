"""Apache Kafka as a single KRaft node."""

import base64
import uuid
from contextlib import ExitStack

from .host import free_port, wait_until
from .jars import class_path
from .process import JavaProcess, Process
from .server import Server

SETTINGS = {
    "process.roles": "broker,controller",
    "node.id": 1,
    "controller.listener.names": "CONTROLLER",
    "offsets.topic.num.partitions": 2,
    "offsets.topic.replication.factor": 1,
    "transaction.state.log.num.partitions": 2,
    "transaction.state.log.replication.factor": 1,
    "transaction.state.log.min.isr": 1,
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": 1000,
    "group.initial.rebalance.delay.ms": 0,
    "group.min.session.timeout.ms": 1000,
    # After a kill, the controller rejects the new process until the old session has expired.
    "broker.session.timeout.ms": 4000,
    "broker.heartbeat.interval.ms": 250,
    "log.cleaner.dedupe.buffer.size": 8 << 20,
    "log.index.size.max.bytes": 1 << 20,
    # Tests may use old timestamps, which must not expire.
    "log.retention.ms": -1,
    "num.network.threads": 2,
    "num.io.threads": 4,
}


class Kafka(Server):
    """`settings` override the broker's. A write is in the page cache before it is acknowledged."""

    def __init__(self, settings: dict[str, object] | None = None, optimize: bool = False) -> None:
        self.address = f"127.0.0.1:{free_port()}"
        self._settings = settings or {}
        self._optimize = optimize
        self._starts = 0

    def create_topic(
        self, name: str, partitions: int = 1, config: dict[str, str] | None = None
    ) -> None:
        from confluent_kafka.admin import AdminClient
        from confluent_kafka.cimpl import NewTopic

        admin = AdminClient({"bootstrap.servers": self.address})
        topic = NewTopic(name, partitions, config=config or {})
        admin.create_topics([topic], operation_timeout=60, request_timeout=90)[name].result()

        def has_leaders() -> bool:
            found = admin.list_topics(timeout=60).topics.get(name)
            return found is not None and all(p.leader >= 0 for p in found.partitions.values())

        wait_until(has_leaders, what=f"the leaders of {name}")

    def start(self) -> None:
        self._starts = self._count_starts()
        super().start()

    def _prepare(self, cleanup: ExitStack) -> Process:
        controller = f"127.0.0.1:{free_port()}"
        settings = {
            **SETTINGS,
            "listeners": f"PLAINTEXT://{self.address},CONTROLLER://{controller}",
            "advertised.listeners": f"PLAINTEXT://{self.address}",
            "controller.quorum.voters": f"1@{controller}",
            "log.dirs": self.directory / "data",
            **self._settings,
        }
        config = self.directory / "server.properties"
        config.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        java = ["-cp", class_path("kafka"), "-Dorg.slf4j.simpleLogger.showDateTime=true"]
        cluster = base64.urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("=")
        storage = ["kafka.tools.StorageTool", "format", f"--cluster-id={cluster}", "-c", config]
        JavaProcess([*java, *map(str, storage)], self.directory / "format.log").run()
        log = self.directory / "kafka.log"
        log.touch()
        return JavaProcess([*java, "kafka.Kafka", config], log, heap_mb=512, optimize=self._optimize)

    def _is_ready(self) -> bool:
        # The port opens before the broker has recovered its logs.
        return self._count_starts() > self._starts

    def _count_starts(self) -> int:
        return self.process.output().count("Kafka Server started")
