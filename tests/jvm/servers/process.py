"""Child processes that can be killed and restarted, and that die with their parent."""

import os
import shutil
import signal
import subprocess
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Self

from .host import wait_until

Arguments = Sequence[str | Path]

START_TIMEOUT_S = 240
STOP_TIMEOUT_S = 90

# Linux sends the parent-death signal when the spawning *thread* ends, so one lasting thread spawns.
_spawner = ThreadPoolExecutor(max_workers=1, thread_name_prefix="spawner")


def find_program(name: str, *directories: str | Path) -> str:
    """Searches the given directories, then PATH and /usr/sbin."""
    path = os.pathsep.join([*map(str, directories), *os.get_exec_path(), "/usr/sbin"])
    if found := shutil.which(name, path=path):
        return found
    raise FileNotFoundError(f"{name} is not installed; run `sh infra/setup.sh jvm`")


class Process:
    """A command that runs in the directory of `log` and appends its output to that file.

    The environment holds only PATH, HOME, LANG and `env`, so the developer's settings cannot
    redirect it. With `unprivileged`, root runs it as `nobody`. `death_signal` ends it when its
    parent dies or its `with` block is left.
    """

    def __init__(
        self,
        command: Arguments,
        log: Path,
        env: Mapping[str, str] | None = None,
        *,
        unprivileged: bool = False,
        death_signal: signal.Signals = signal.SIGKILL,
    ) -> None:
        self.log = log
        self._command = ["setpriv", "--pdeathsig", death_signal.name.removeprefix("SIG")]
        if unprivileged and os.getuid() == 0:
            self._command += ["--reuid", "nobody", "--regid", "nogroup", "--clear-groups"]
        self._command += map(str, command)
        self._env = {"PATH": os.environ["PATH"], "HOME": str(log.parent), "LANG": "C.UTF-8"}
        self._env.update(env or {})
        self._death_signal = death_signal
        self._child: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def running(self) -> bool:
        return self._child is not None and self._child.poll() is None

    @property
    def pid(self) -> int:
        return self._started().pid

    @property
    def returncode(self) -> int | None:
        return self._started().poll()

    def output(self) -> str:
        return self.log.read_text(errors="replace")

    def start(self) -> None:
        if self.running:
            raise RuntimeError(f"{self.log.stem} is already running")
        with self.log.open("ab") as log:
            self._child = _spawner.submit(
                lambda: subprocess.Popen(
                    self._command,
                    cwd=self.log.parent,
                    env=self._env,
                    stdin=subprocess.DEVNULL,
                    stdout=log,
                    stderr=log,
                )
            ).result()

    def wait_until_ready(self, is_ready: Callable[[], object]) -> None:
        """Raises an error with the end of the log if the process exits or takes too long."""
        try:
            wait_until(lambda: not self.running or is_ready(), START_TIMEOUT_S)
        except TimeoutError:
            raise self._failure(f"was not ready within {START_TIMEOUT_S} s") from None
        if not self.running:
            raise self._failure(f"exited with status {self.returncode}")

    def run(self) -> None:
        """Runs the command to its end, and raises an error unless it succeeds."""
        with self:
            if self.wait(START_TIMEOUT_S) != 0:
                raise self._failure(f"exited with status {self.returncode}")

    def wait(self, timeout: float = STOP_TIMEOUT_S) -> int:
        """Returns the exit status."""
        try:
            return self._started().wait(timeout)
        except subprocess.TimeoutExpired:
            self.kill()
            raise self._failure(f"did not exit within {timeout} s") from None

    def send_signal(self, number: signal.Signals) -> None:
        self._started().send_signal(number)

    def stop(self) -> int:
        """Sends SIGTERM and returns the exit status."""
        self.send_signal(signal.SIGTERM)
        return self.wait()

    def kill(self) -> None:
        """Sends SIGKILL, if the process is running, and waits for its end."""
        if self._child is not None:
            self._child.kill()
            self._child.wait()

    def close(self) -> None:
        if self.running:
            self.send_signal(self._death_signal)
            self.wait()

    def _started(self) -> subprocess.Popen[bytes]:
        if self._child is None:
            raise RuntimeError(f"{self.log.stem} was never started")
        return self._child

    def _failure(self, problem: str) -> RuntimeError:
        return RuntimeError(f"{self.log.stem} {problem}. Its log ends:\n{self.output()[-4000:]}")


class JavaProcess(Process):
    """`java ARGUMENTS`, with its home and temporary files in the directory of `log`.

    It is tuned to start quickly. Benchmarks pass `optimize=True` to enable the optimizing compiler.
    """

    def __init__(
        self,
        arguments: Arguments,
        log: Path,
        heap_mb: int = 128,
        env: Mapping[str, str] | None = None,
        *,
        optimize: bool = False,
    ) -> None:
        options = [
            f"-Xmx{heap_mb}m",
            "-XX:+UseSerialGC",
            "-XX:+ExitOnOutOfMemoryError",
            # A killed JVM would leave its performance counters in /tmp.
            "-XX:-UsePerfData",
            f"-XX:TieredStopAtLevel={4 if optimize else 1}",
            f"-XX:CompileThresholdScaling={1 if optimize else 4}",
            # Avoids full collections while classes load.
            "-XX:MetaspaceSize=192m",
            f"-Duser.home={log.parent}",
            f"-Djava.io.tmpdir={log.parent}",
            "-Djava.net.preferIPv4Stack=true",
        ]
        super().__init__([find_program("java"), *options, *arguments], log, env)
