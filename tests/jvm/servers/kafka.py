"""Apache Kafka as one broker and one KRaft controller."""

import base64
import uuid
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from .host import free_port, wait_until
from .jars import class_path
from .process import JavaProcess, Process
from .server import Server

# Everything else keeps Kafka's default, because other values can hide faults that users would meet.
SETTINGS = {
    # A cluster with one broker needs these.
    "controller.listener.names": "CONTROLLER",
    "offsets.topic.replication.factor": 1,
    "transaction.state.log.replication.factor": 1,
    "transaction.state.log.min.isr": 1,
    "share.coordinator.state.topic.replication.factor": 1,
    "share.coordinator.state.topic.min.isr": 1,
    # Shortened periods.
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": 1000,
    "group.initial.rebalance.delay.ms": 0,
    "group.min.session.timeout.ms": 1000,
    "broker.session.timeout.ms": 4000,
    "broker.heartbeat.interval.ms": 1000,
    "log.initial.task.delay.ms": 1000,
    "log.retention.check.interval.ms": 1000,
}


class Kafka(Server):
    """`settings` override the broker's. A write is in the page cache before it is acknowledged."""

    def __init__(
        self,
        settings: Mapping[str, object] | None = None,
        optimize: bool = False,
        *,
        listeners: Sequence[str] = (),
        java_options: Sequence[str] = (),
    ) -> None:
        self.address = f"127.0.0.1:{free_port()}"
        self._listeners = ",".join([f"PLAINTEXT://{self.address}", *listeners])
        self._java_options = java_options
        self._settings = settings or {}
        self._optimize = optimize
        self._starts = 0
        self._expired_sessions: int | None = None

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

    def kill(self) -> None:
        self._expired_sessions = self._count_expired_sessions()
        super().kill()

    def start(self) -> None:
        # A broker that restarts within its old session briefly coordinates transactions while no
        # partition has a reachable leader. Kafka 4.4 then ends them without writing their markers,
        # and the producer's next commit exposes the aborted records.
        if (expired := self._expired_sessions) is not None:
            wait_until(lambda: self._count_expired_sessions() > expired, what="the session's end")
            self._expired_sessions = None
        self._starts = self._count_starts()
        super().start()

    def _prepare(self, cleanup: ExitStack) -> Process:
        voter = f"127.0.0.1:{free_port()}"
        cluster = base64.urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("=")
        controller = {"node.id": 0, "listeners": f"CONTROLLER://{voter}"}
        broker = {"node.id": 1, "listeners": self._listeners}
        with ThreadPoolExecutor() as pool:
            self._controller, process = pool.map(
                lambda role, settings: self._format(role, settings, voter, cluster),
                ("controller", "broker"),
                (controller, broker),
            )
        cleanup.enter_context(self._controller)
        return process

    def _format(self, role: str, own: dict[str, object], voter: str, cluster: str) -> Process:
        """Formats a node's storage, and returns its unstarted process."""
        settings = {
            **SETTINGS,
            **own,
            "process.roles": role,
            "controller.quorum.voters": f"0@{voter}",
            "log.dirs": self.directory / role,
            **self._settings,
        }
        config = self.directory / f"{role}.properties"
        config.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        java = ["-cp", class_path("kafka"), "-Dorg.slf4j.simpleLogger.showDateTime=true"]
        storage = ["kafka.tools.StorageTool", "format", f"--cluster-id={cluster}", "-c", config]
        JavaProcess([*java, *map(str, storage)], self.directory / f"format-{role}.log").run()
        log = self.directory / f"{role}.log"
        log.touch()
        command = [*java, *self._java_options, "kafka.Kafka", str(config)]
        if role == "controller":
            return JavaProcess(command, log, heap_mb=192)
        return JavaProcess(command, log, heap_mb=512, optimize=self._optimize)

    def _count_expired_sessions(self) -> int:
        return self._controller.output().count("because its session has timed out")

    def _is_ready(self) -> bool:
        # The port opens before the broker has recovered its logs.
        return self._count_starts() > self._starts

    def _count_starts(self) -> int:
        return self.process.output().count("Kafka Server started")
