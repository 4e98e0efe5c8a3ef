"""Runs dedup's commands, instances and janitors."""

import json
import signal
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from http.client import HTTPException
from pathlib import Path

from deployment import ENVIRONMENT, TIMEOUT_S, Instance, Json

COMMAND_TIMEOUT_S = 180


@dataclass
class Result:
    status: int
    output: str

    @property
    def ok(self) -> bool:
        return self.status == 0

    @property
    def was_killed(self) -> bool:
        return self.status < 0


class Process:
    """A dedup process. Its other files are next to its configuration file."""

    def __init__(
        self, executable: Path, config: Path, *arguments: str, failpoint: str = ""
    ) -> None:
        self._log = config.with_suffix(".log")
        failpoint_file = config.with_suffix(".failpoint")
        failpoint_file.write_text(failpoint)
        with self._log.open("w") as log:
            self._process = subprocess.Popen(
                [executable, *arguments, "--config", config],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=ENVIRONMENT | {"DEDUP_FAILPOINT_FILE": str(failpoint_file)},
                cwd=config.parent,
            )

    @property
    def is_running(self) -> bool:
        return self._process.poll() is None

    @property
    def output(self) -> str:
        return self._log.read_text().strip()

    def finish(self, timeout_s: float, kill_when: Callable[[], bool] | None = None) -> Result:
        """Waits for the process, and kills it after the timeout or once the condition holds."""
        deadline = time.monotonic() + timeout_s
        try:
            while self.is_running and time.monotonic() < deadline:
                if kill_when and kill_when():
                    break
                time.sleep(0.003)
        finally:
            self._process.kill()
        return Result(self._process.wait(), self.output)

    def interrupt(self) -> None:
        self._process.send_signal(signal.SIGTERM)

    def close(self) -> None:
        self.interrupt()
        self.finish(TIMEOUT_S)


class Server(Process):
    """A `dedup serve`, which may refuse to start."""

    def __init__(self, executable: Path, config: Path, name: str) -> None:
        self.name = name
        self._ready = config.with_suffix(".json")
        super().__init__(executable, config, "serve", "--ready-file", str(self._ready))

    def wait_for_start(self) -> None:
        deadline = time.monotonic() + TIMEOUT_S
        while self.is_running and not self._ready.exists() and time.monotonic() < deadline:
            time.sleep(0.02)

    def send(self, method: str, path: str, body: Json | None = None) -> Json:
        """Returns the response's body. A failed connection is reported as a problem."""
        if not self.is_running:
            return {"code": "not-running", "detail": self.output[-500:]}
        try:
            port = int(json.loads(self._ready.read_text())["listen"].rpartition(":")[2])
            return dict(json.loads(Instance(port).request(method, path, body)[1]))
        except (OSError, HTTPException, json.JSONDecodeError) as error:
            return {"code": "no-response", "detail": str(error)}
