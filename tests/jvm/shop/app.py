"""Runs the example's jar as processes, and follows their logs."""

import re
import subprocess
from pathlib import Path

from servers import JavaProcess

from . import EXAMPLE, CheckError

_EVENT_LINE = re.compile(rb" : (Applied|Rolled back|Sent|Resending) ([\w-]+)")
_NAME_SERVER_TIMEOUT = re.compile(
    r"^Caused by: java.lang.RuntimeException: java.lang.IllegalStateException: .*\.Remoting\w+: ",
    re.MULTILINE,
)


class ShopProcess:
    """One JVM. `poll` collects the event ids that it has logged, by verb."""

    def __init__(self, arguments: list[str], log: Path) -> None:
        self.log = log
        self.logged: dict[str, list[str]] = {
            verb: [] for verb in ("Applied", "Rolled back", "Sent", "Resending")
        }
        self._offset = 0
        self._restarts = 0
        log.touch()
        self.java = JavaProcess(arguments, log=log, heap_mb=128)
        self.java.start()

    def poll(self) -> None:
        if self.log.stat().st_size == self._offset:
            return
        with self.log.open("rb") as file:
            file.seek(self._offset)
            text = file.read()
        whole_lines = text[: text.rfind(b"\n") + 1]
        self._offset += len(whole_lines)
        for verb, event_id in _EVENT_LINE.findall(whole_lines):
            self.logged[verb.decode()].append(event_id.decode())

    def require_running(self) -> None:
        if self.java.running:
            return
        # RocketMQ's client aborts the startup if the name server takes over 3 s, as it can on a
        # busy machine. Its API timeout has no property, so restart it as a supervisor would.
        aborted = len(_NAME_SERVER_TIMEOUT.findall(self.java.output()))
        if not self._restarts < aborted <= 3:
            raise CheckError(f"{self.log.stem} exited by itself")
        self._restarts = aborted
        print(f"restarting {self.log.stem}, which could not reach the name server")
        self.java.start()


class ShopApp:
    """Starts JVMs cheaply, from an unpacked jar and a class data archive."""

    def __init__(self, directory: Path, settings: dict[str, str]) -> None:
        jar = EXAMPLE / "target/shop.jar"
        if not jar.exists():
            raise CheckError(f"{jar} is missing; run `mvn -f tests/jvm/pom.xml package`")
        unpacked = directory / "app"
        extract = ["-Djarmode=tools", "-jar", str(jar), "extract", "--destination", str(unpacked)]
        subprocess.run(["java", "-XX:TieredStopAtLevel=1", *extract], check=True, timeout=120)
        self.directory = directory
        self.processes: list[ShopProcess] = []
        self._jar = unpacked / jar.name
        self._archive = directory / "classes.jsa"
        self._settings = settings

    def start(self, name: str, settings: dict[str, str], *, record: bool = False) -> ShopProcess:
        """With `record`, a graceful exit writes the archive that later processes load."""
        name = f"{name}-{len(self.processes)}"
        # A file keeps the passwords off the command line.
        properties = self.directory / f"{name}.properties"
        properties.write_text("".join(f"{k}={v}\n" for k, v in (self._settings | settings).items()))
        arguments = [
            f"-Drocketmq.log.root={self.directory}/rocketmq-client",
            "-Drocketmq.log.level=WARN",
            "-Xlog:cds=off",
            "-Xlog:cds+dynamic=off",
        ]
        if record:
            arguments.append(f"-XX:ArchiveClassesAtExit={self._archive}")
        elif self._archive.exists():
            arguments.append(f"-XX:SharedArchiveFile={self._archive}")
        arguments += ["-jar", str(self._jar), f"--spring.config.additional-location={properties}"]
        self.processes.append(ShopProcess(arguments, self.directory / f"{name}.log"))
        return self.processes[-1]

    def close(self) -> None:
        for process in self.processes:
            process.java.kill()
