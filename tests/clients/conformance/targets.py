"""Starts the implementations under test."""

import json
import os
import re
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

from effects import Effects
from relay import Relay
from servers import ROOT, START_TIMEOUT_S, call, process, start_proxy
from steps import Run, substitute

JAVA_CLASSPATH = f"{ROOT}/target/clients/java/dedup-client.jar:{ROOT}/target/clients/java/adapter"
SPRING_BUILD = Path(os.environ.get("DEDUP_CONFORMANCE_SPRING", Path(__file__).parent / "adapters/spring/target"))
COMMANDS = {
    "python": [sys.executable, Path(__file__).parent / "adapters/python/main.py"],
    "java": ["java", "-XX:TieredStopAtLevel=1", "-cp", os.environ.get("DEDUP_CONFORMANCE_CLASSPATH", JAVA_CLASSPATH), "Adapter"],
    "rust": [os.environ.get("DEDUP_CONFORMANCE_BIN", ROOT / "target/debug/dedup-conformance")],
}


def spring_command(directory):
    classpath = f"{SPRING_BUILD / 'classes'}:{(SPRING_BUILD / 'classpath.txt').read_text()}"
    options = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx256m", f"-Djava.io.tmpdir={directory}"]
    return ["java", *options, "-cp", classpath, "dedup.conformance.Launcher"]


def proxy_flags(config):
    flags = ["--require-key"] if config["required"] else []
    for name, value in config.items():
        if value is not None and name not in ("required", "deadline_ms"):
            flags += ["--" + name.replace("_", "-"), ",".join(map(str, value)) if isinstance(value, list) else str(value)]
    return flags


class Target:
    """Runs scenarios one at a time on its own thread. Consecutive scenarios with equal settings share a process."""

    def __init__(self, name, service, log):
        self.name, self.service, self.log = name, service, log
        self.executor = ThreadPoolExecutor(1)
        self.resources = ExitStack()
        self.config = None
        # A Spring target keeps its JVM when the settings change.
        self.jvm, self.launcher = ExitStack(), None

    def submit(self, kind, config, scenario):
        return self.executor.submit(self.run, kind, config, scenario)

    def run(self, kind, config, scenario):
        """Returns the failure message, or None if the scenario passes."""
        try:
            if config != self.config:
                self.restart(config)
            for value in scenario.get("each", [None]):
                Run(self.url, kind, config, self.relay, self.effects).execute(substitute(scenario["steps"], "EACH", value))
        except (AssertionError, OSError) as error:
            self.config = None
            return f"{error}\nEnd of the target's log:\n{self.log.read_text(errors='replace')[-1500:]}"
        return None

    def restart(self, config):
        self.resources.close()
        self.relay = self.resources.enter_context(Relay(self.service))
        self.effects = self.resources.enter_context(Effects())
        if self.name == "proxy":
            server = start_proxy(self.relay.url, ["--upstream", self.effects.url, *proxy_flags(config)], self.log)
        else:
            server = self.start_adapter(config | {"service": self.relay.url, "callback": f"{self.effects.url}/callback"})
        self.url = self.resources.enter_context(server)
        self.config = config

    @contextmanager
    def start_adapter(self, config):
        language, mode = self.name.split("-", 1)
        if language == "spring":
            self.launcher = self.launcher or self.jvm.enter_context(self.listen([*spring_command(self.log.parent), mode]))
            _, port = call(self.launcher, "POST", "/", config, START_TIMEOUT_S)
            yield f"http://127.0.0.1:{port}"
        else:
            with self.listen([*COMMANDS[language], mode, json.dumps(config)]) as url:
                yield url

    @contextmanager
    def listen(self, command):
        with process(command, self.log, lambda: re.search(r"(?m)^(\d+)\n", self.log.read_text())) as port:
            yield f"http://127.0.0.1:{port[1]}"

    def close(self):
        self.executor.shutdown(cancel_futures=True)
        self.jvm.close()
        self.resources.close()
