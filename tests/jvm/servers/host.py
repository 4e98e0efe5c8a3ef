"""Ports, temporary directories and polling."""

import os
import random
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TypeVar

T = TypeVar("T")

ROOT = Path(__file__).resolve().parents[3]
# Below Linux's ephemeral range, so that no outgoing connection takes a killed server's port.
PORTS = range(10_000, 32_000)

_reservations: list[socket.socket] = []


def free_port() -> int:
    """Returns an unused port that no other test receives while this process lives."""
    return free_ports(1)[0]


def free_ports(count: int) -> range:
    """Like `free_port`, for consecutive ports."""
    for _ in range(1000):
        first = random.SystemRandom().choice(PORTS)
        ports = range(first, first + count)
        if all(_reserve(port) for port in ports):
            return ports
    raise RuntimeError(f"found no {count} free ports in {PORTS}")


def _reserve(port: int) -> bool:
    # An abstract socket is a machine-wide lock that disappears with its process.
    lock = socket.socket(socket.AF_UNIX)
    try:
        lock.bind(f"\0dedup-test-port-{port}")
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", port))
    except OSError:
        lock.close()
        return False
    _reservations.append(lock)
    return True


def accepts_connections(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def wait_until(
    condition: Callable[[], T | None], timeout: float = 120, what: str = "a condition"
) -> T:
    """Returns the condition's first truthy value. Raises TimeoutError after `timeout` seconds."""
    deadline = time.monotonic() + timeout
    while not (value := condition()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {timeout} s for {what}; the last value was {value!r}")
        time.sleep(0.1)
    return value


@contextmanager
def work_dir() -> Iterator[Path]:
    """A temporary directory that is deleted even if this process is killed.

    Under root it belongs to `nobody`, so that unprivileged servers can write to it.
    """
    directory = Path(tempfile.mkdtemp(prefix="dedup-jvm-"))
    # The pipe closes when this process ends. Dying servers may still write, hence the retries.
    script = 'read -r _; for _ in $(seq 100); do rm -rf "$0" && break; sleep 0.1; done'
    cleaner = subprocess.Popen(
        ["sh", "-c", script, directory], stdin=subprocess.PIPE, start_new_session=True
    )
    try:
        if os.getuid() == 0:
            shutil.chown(directory, "nobody", "nogroup")
        yield directory
    finally:
        cleaner.communicate()
