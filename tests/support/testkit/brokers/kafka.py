"""Apache Kafka as one broker and one KRaft controller."""

import fcntl
import hashlib
import shutil
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path

from .. import ROOT, JavaProcess, Process, Server, free_port, wait_until
from .jars import SKIP_VERIFICATION, class_path

CLUSTER_ID = "ZGVkdXAtdGVzdC1rYWZrYQ"

# Everything else keeps Kafka's default, because other values can hide faults that users would meet.
SETTINGS = {
    # A cluster with one broker needs these.
    "controller.listener.names": "CONTROLLER",
    "offsets.topic.replication.factor": 1,
    "transaction.state.log.replication.factor": 1,
    "transaction.state.log.min.isr": 1,
    "share.coordinator.state.topic.replication.factor": 1,
    "share.coordinator.state.topic.min.isr": 1,
    # A busy machine must not end the start.
    "initial.broker.registration.timeout.ms": 240_000,
    # An idle controller would replicate an empty record twice a second, which only feeds a metric.
    "metadata.max.idle.interval.ms": 0,
    # Shortened periods.
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": 1000,
    "group.initial.rebalance.delay.ms": 0,
    "group.min.session.timeout.ms": 1000,
    "broker.heartbeat.interval.ms": 1000,
    "log.initial.task.delay.ms": 1000,
    "log.retention.check.interval.ms": 1000,
}


class Kafka(Server):
    """`settings` override the broker's. A write is in the page cache before it is acknowledged.

    With `killable`, the controller has a JVM of its own, so that it outlives the broker.
    """

    def __init__(
        self,
        settings: Mapping[str, object] | None = None,
        optimize: bool = False,
        *,
        killable: bool = False,
        listeners: Sequence[str] = (),
        java_options: Sequence[str] = (),
    ) -> None:
        self.address = f"127.0.0.1:{free_port()}"
        self._listeners = ",".join([f"PLAINTEXT://{self.address}", *listeners])
        self._java_options = java_options
        self._settings = settings or {}
        self._optimize = optimize
        self._killable = killable
        self._starts = 0
        self._expired_sessions: int | None = None

    def kill(self) -> None:
        assert self._killable, "create the broker with killable=True"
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
        controller = f"CONTROLLER://{voter}"
        if not self._killable:
            return self._node(0, "broker,controller", f"{self._listeners},{controller}", voter)
        self._controller = cleanup.enter_context(self._node(0, "controller", controller, voter))
        return self._node(1, "broker", self._listeners, voter)

    def _node(self, number: int, roles: str, listeners: str, voter: str) -> Process:
        """Creates a node's storage, and returns its unstarted process."""
        data = self.directory / roles.partition(",")[0]
        settings = {
            **SETTINGS,
            "node.id": number,
            "listeners": listeners,
            "process.roles": roles,
            "controller.quorum.voters": f"0@{voter}",
            "log.dirs": data,
            # A restart waits for this timeout. Otherwise it could only fence a slow broker.
            "broker.session.timeout.ms": 6000 if self._killable else 240_000,
            **self._settings,
        }
        config, log = data.with_suffix(".properties"), data.with_suffix(".log")
        config.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        log.touch()
        java = [*SKIP_VERIFICATION, "-cp", class_path("kafka"), *self._java_options]
        _format_storage(java, config, data, number)
        command = [*java, "-Dorg.slf4j.simpleLogger.showDateTime=true", "kafka.Kafka", str(config)]
        if roles == "controller":
            return JavaProcess(command, log, heap_mb=192)
        return JavaProcess(["-Xms512m", *command], log, heap_mb=1024, optimize=self._optimize)

    def _count_expired_sessions(self) -> int:
        return self._controller.output().count("because its session has timed out")

    def _is_ready(self) -> bool:
        # The port opens before the broker has recovered its logs.
        return self._count_starts() > self._starts

    def _count_starts(self) -> int:
        return self.process.output().count("Kafka Server started")


def _format_storage(java: list[str], config: Path, data: Path, node: int) -> None:
    """Runs Kafka's tool once per node id and Kafka version, and copies its result afterwards."""
    version = hashlib.sha256(class_path("kafka").encode()).hexdigest()[:16]
    template = ROOT / f"target/jvm/kafka-storage/{version}-{node}"
    template.parent.mkdir(parents=True, exist_ok=True)
    with template.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if template.exists():
            shutil.copytree(template, data)
            return
        tool = ["kafka.tools.StorageTool", "format", f"--cluster-id={CLUSTER_ID}", "-c"]
        JavaProcess([*java, *tool, config], data.with_name("format.log")).run()
        partial = template.with_suffix(".partial")
        shutil.copytree(data, partial, dirs_exist_ok=True)
        partial.rename(template)
