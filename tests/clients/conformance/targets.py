"""Starts the implementations under test."""

import json
import os
import re
import sys
import threading
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, contextmanager, nullcontext
from pathlib import Path

from deliveries import as_list
from effects import Effects
from relay import Relay
from servers import ROOT, START_TIMEOUT_S, call, process, start_proxy
from steps import Run, substitute

# Scenarios of one target that may wait for leases at the same time.
OVERLAPPING_MAX = 6
# More simultaneous starts would starve the relays, and short leases would expire before their handlers run.
START_SLOTS = threading.Semaphore(2)
# The same holds for scenarios that send requests without a pause, because all relays share one interpreter.
BUSY_SLOTS = threading.Semaphore(4)
JAVA_CLASSPATH = f"{ROOT}/target/clients/java/dedup-client.jar:{ROOT}/target/clients/java/adapter"
SPRING_BUILD = Path(os.environ.get("DEDUP_CONFORMANCE_SPRING", Path(__file__).parent / "adapters/spring/target"))
COMMANDS = {
    "python": [sys.executable, Path(__file__).parent / "adapters/python/main.py"],
    "java": ["java", "-XX:TieredStopAtLevel=1", "-cp", os.environ.get("DEDUP_CONFORMANCE_CLASSPATH", JAVA_CLASSPATH), "Adapter"],
    "rust": [os.environ.get("DEDUP_CONFORMANCE_BIN", ROOT / "target/debug/dedup-conformance")],
    "typescript": ["node", Path(__file__).parent / "adapters/typescript/main.mjs"],
    "go": [ROOT / "target/clients/go-adapter"],
}


def spring_command(directory):
    classpath = f"{SPRING_BUILD / 'classes'}:{(SPRING_BUILD / 'classpath.txt').read_text()}"
    options = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx256m", f"-Djava.io.tmpdir={directory}"]
    return ["java", *options, "-cp", classpath, "dedup.conformance.Launcher"]


def proxy_flags(config):
    flags = ["--require-key"] if config["required"] else []
    for name, value in config.items():
        if value is not None and name not in ("required", "deadline_ms"):
            for text in [",".join(map(str, value))] if name == "release_on" else map(str, as_list(value)):
                flags += ["--" + name.replace("_", "-"), text]
    return flags


def mostly_waits(scenario):
    return any("lease_ms" in step or step.get("fault") == "outage" for step in scenario["steps"])


class Target:
    """Runs scenarios on its own threads. Consecutive scenarios with equal settings share a process."""

    def __init__(self, name, service, log):
        self.name, self.service, self.log = name, service, log
        self.executor, self.waiting = ThreadPoolExecutor(1), ThreadPoolExecutor(OVERLAPPING_MAX)
        self.overlapping = []
        self.resources = ExitStack()
        self.config = None
        # A Spring target keeps its JVM when the settings change.
        self.jvm, self.launcher = ExitStack(), None

    def submit(self, kind, config, scenario):
        """Returns a function that waits for the scenario, and returns its failure message or None."""
        started = self.executor.submit(self.start, kind, config, scenario)
        return lambda: started.result()()

    def start(self, kind, config, scenario):
        if config != self.config or scenario.get("alone"):
            wait(self.overlapping)
        try:
            if config != self.config:
                with START_SLOTS:
                    self.restart(config)
        except (AssertionError, OSError) as error:
            failure = self.describe(error)
            return lambda: failure
        if mostly_waits(scenario) and not scenario.get("alone"):
            self.overlapping.append(self.waiting.submit(self.run, kind, scenario))
            return self.overlapping[-1].result
        with nullcontext() if mostly_waits(scenario) else BUSY_SLOTS:
            failure = self.run(kind, scenario)
        if failure:
            # The failure may have left the process unusable.
            wait(self.overlapping)
            self.config = None
        return lambda: failure

    def run(self, kind, scenario):
        try:
            for value in scenario.get("each", [None]):
                Run(self, kind).execute(substitute(scenario["steps"], "EACH", value))
        except (AssertionError, OSError) as error:
            return self.describe(error)
        return None

    def describe(self, error):
        return f"{error}\nEnd of the target's log:\n{self.read_log()[-1500:]}"

    def read_log(self):
        return self.log.read_text(errors="replace")

    def restart(self, config):
        self.config = None
        self.resources.close()
        token_file = self.log.with_suffix(".token") if config["token_file"] else None
        self.relay = self.resources.enter_context(Relay(self.service, token_file))
        self.effects = self.resources.enter_context(Effects())
        settings = config | {"token_file": token_file and str(token_file)}
        if self.name == "proxy":
            proxy = start_proxy(self.relay.url, ["--upstream", self.effects.url, *proxy_flags(settings)], self.log)
            self.url, self.admin_url = self.resources.enter_context(proxy)
        else:
            adapter = self.start_adapter(settings | {"service": self.relay.url, "callback": f"{self.effects.url}/callback"})
            self.url = self.resources.enter_context(adapter)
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

    def cancel(self):
        self.executor.shutdown(wait=False, cancel_futures=True)

    def close(self):
        self.executor.shutdown(cancel_futures=True)
        self.waiting.shutdown(cancel_futures=True)
        self.jvm.close()
        self.resources.close()
