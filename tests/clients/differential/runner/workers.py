"""Starts and stops the server or Celery worker that hosts a group of set-ups."""

import json
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from .frameworks import Setup
from .gateway import CLIENT_DEADLINE_MS
from .journal import Journal

START_TIMEOUT_S = 180
STOP_TIMEOUT_S = 60
THREADS = 64
PREFORK_PROCESSES = 12


@dataclass(frozen=True)
class Environment:
    client: Path
    """The directory that contains the package `dedup_client`."""
    dedup_url: str
    broker_url: str
    journal: Journal
    logs: Path


@dataclass(frozen=True)
class Worker:
    name: str
    """Also the name of a Celery worker's queue."""
    address: str
    refusals: dict[str, str]
    """The client's error for each set-up that it refused at startup."""


@contextmanager
def start_worker(environment: Environment, setups: Sequence[Setup], variant: str) -> Iterator[Worker]:
    """`variant` is `plain` or `dedup`. A plain worker cannot import the client."""
    name = f"{setups[0].name}-{variant}"
    settings = {
        "name": name,
        "setups": {setup.name: setup.options for setup in setups},
        "journal": str(environment.journal.directory),
        "broker_url": environment.broker_url,
        "dedup": {"url": environment.dedup_url, "deadline_ms": CLIENT_DEADLINE_MS} if variant == "dedup" else None,
    }
    path = [Path(__file__).parents[1], *([environment.client] if variant == "dedup" else [])]
    variables = os.environ | {"SHOP_SETTINGS": json.dumps(settings), "PYTHONPATH": os.pathsep.join(map(str, path))}
    log = environment.logs / f"{name}.log"
    with socket.create_server(("127.0.0.1", 0), backlog=1024) as listener, log.open("w") as output:
        # The worker must not outlive a runner that is killed.
        command = ["setpriv", "--pdeathsig=KILL", sys.executable, "-m", *_command(setups[0], name, listener.fileno())]
        process = subprocess.Popen(
            command, env=variables, stdout=output, stderr=output, pass_fds=[listener.fileno()], start_new_session=True
        )
        try:
            deadline = time.monotonic() + START_TIMEOUT_S
            while not (started := environment.journal.read(name, "refusals")):
                if process.poll() is not None or time.monotonic() > deadline:
                    raise RuntimeError(f"{name} did not start:\n{log.read_text()[-3000:]}")
                time.sleep(0.1)
            yield Worker(name, f"127.0.0.1:{listener.getsockname()[1]}", json.loads(started[0]))
            # A graceful stop lets the transactions end that outlive their response.
            process.terminate()
            with suppress(subprocess.TimeoutExpired):
                process.wait(STOP_TIMEOUT_S)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()


def _command(setup: Setup, name: str, listener: int) -> list[str]:
    module = f"shop.{setup.framework.module}"
    if pool := setup.options.get("pool"):
        concurrency = PREFORK_PROCESSES if pool == "prefork" else THREADS
        alone = ["--without-mingle", "--without-gossip", "--without-heartbeat"]
        return ["celery", "-A", module, "worker", f"--pool={pool}", f"--concurrency={concurrency}", f"--queues={name}", *alone]
    if setup.options["server"] == "uvicorn":
        return ["uvicorn", f"{module}:application", f"--fd={listener}", "--lifespan=off", "--no-access-log"]
    worker_class = setup.options["server"].removeprefix("gunicorn ")
    threads = [f"--threads={THREADS}"] if worker_class == "gthread" else []
    options = [f"--bind=fd://{listener}", f"--worker-class={worker_class}", "--timeout=0", "--no-control-socket", *threads]
    return ["gunicorn", f"{module}:application", *options]
