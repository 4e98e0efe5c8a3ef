"""Apache RocketMQ: one name server and one broker."""

from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path

from .. import (
    JavaProcess,
    Process,
    Server,
    accepts_connections,
    find_program,
    free_port,
    free_ports,
)
from .jars import MODULES, SKIP_VERIFICATION, class_path
from .rocketmq_client import BROKER_NAME, find_broker

SETTINGS = {
    "brokerName": BROKER_NAME,
    "brokerIP1": "127.0.0.1",
    "brokerIP2": "127.0.0.1",
    "bindAddress": "127.0.0.1",
    "autoCreateTopicEnable": "true",
    "messageDelayLevel": " ".join(["1s"] * 18),
    "flushDiskType": "SYNC_FLUSH",
    "flushConsumerOffsetInterval": 1000,
    "mappedFileSizeCommitLog": 32 << 20,
    "mappedFileSizeConsumeQueue": 600_000,
    "maxHashSlotNum": 10_000,
    "maxIndexNum": 400_000,
    # Retries use delay levels. The wheel for arbitrary delays allocates large files.
    "timerWheelEnable": "false",
    # The thread that saves these metrics spins for its first interval, which is 10 s by default.
    "transactionMetricFlushInterval": 1000,
    # A busy machine must not make the broker reject sends.
    "brokerFastFailureEnable": "false",
    "osPageCacheBusyTimeOutMills": 60_000,
    "syncFlushTimeout": 60_000,
}


class RocketMq(Server):
    """`address` is the name server. `kill` and `start` act on the broker."""

    def __init__(self, settings: dict[str, object] | None = None) -> None:
        self._name_server_port = free_port()
        # The broker also listens two ports below its main port.
        self._broker_port = free_ports(3)[-1]
        self._settings = settings or {}
        self._starts = 0
        self.address = f"127.0.0.1:{self._name_server_port}"

    def start(self) -> None:
        self._starts = self._count_starts()
        super().start()

    def _prepare(self, cleanup: ExitStack) -> Process:
        jars = class_path("rocketmq")
        java = [*SKIP_VERIFICATION, "-cp", f"{self._compile_plugin(jars)}:{jars}"]
        java.append(f"-Drocketmq.home.dir={self.directory}")
        # No client uses TLS, and each server would take seconds to generate a certificate.
        java.append("-Dtls.server.mode=disabled")
        java += [f"--add-opens=java.base/{p}=ALL-UNNAMED" for p in ("java.nio", "sun.nio.ch")]
        java.append("--add-opens=java.base/jdk.internal.ref=ALL-UNNAMED")

        config = self._write(
            "namesrv.conf", {"bindAddress": "127.0.0.1", "listenPort": self._name_server_port}
        )
        name_server = JavaProcess(
            [*java, "org.apache.rocketmq.namesrv.NamesrvStartup", "-c", config],
            self.directory / "namesrv.log",
        )
        cleanup.enter_context(name_server)
        name_server.wait_until_ready(lambda: accepts_connections(self._name_server_port))

        addresses = {"namesrvAddr": self.address, "listenPort": self._broker_port}
        config = self._write("broker.conf", {**SETTINGS, **addresses, **self._settings})
        log = self.directory / "broker.log"
        log.touch()
        main = "org.apache.rocketmq.broker.BrokerStartup"
        return JavaProcess([*java, main, "-c", config], log, heap_mb=512)

    def _compile_plugin(self, jars: str) -> Path:
        classes = self.directory / "classes"
        services = classes / "META-INF/service"
        services.mkdir(parents=True)
        (services / "org.apache.rocketmq.store.ha.HAService").write_text("NoReplication\n")
        source = MODULES / "rocketmq/NoReplication.java"
        # The compiler would index every jar.
        own = ":".join(jar for jar in jars.split(":") if Path(jar).name.startswith("rocketmq-"))
        javac = [find_program("javac"), "-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", own]
        Process([*javac, "-d", classes, source], self.directory / "javac.log").run()
        return classes

    def _write(self, name: str, settings: Mapping[str, object]) -> Path:
        path = self.directory / name
        path.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        return path

    def _is_ready(self) -> bool:
        # The name server keeps the route of a killed broker for a while.
        return self._count_starts() > self._starts and bool(find_broker(self.address))

    def _count_starts(self) -> int:
        return self.process.output().count("boot success")
