"""The checkout, installed programs and temporary directories."""

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]


def find_program(name: str, *directories: str | Path) -> str:
    """Searches the given directories, then PATH and /usr/sbin."""
    path = os.pathsep.join([*map(str, directories), *os.get_exec_path(), "/usr/sbin"])
    if found := shutil.which(name, path=path):
        return found
    raise FileNotFoundError(f"{name} is not installed; see infra/setup.sh")


def chown_unprivileged(path: Path) -> None:
    """Gives a file to the user of a `Process` with `unprivileged=True`."""
    if os.getuid() == 0:
        shutil.chown(path, "nobody", "nogroup")


@contextmanager
def work_dir() -> Iterator[Path]:
    """A temporary directory that is deleted even if this process is killed.

    Unprivileged servers can write to it.
    """
    directory = Path(tempfile.mkdtemp(prefix="dedup-test-"))
    # The pipe closes when this process ends. Dying servers may still write, hence the retries.
    script = 'read -r _; for _ in $(seq 100); do rm -rf "$0" && break; sleep 0.1; done'
    cleaner = subprocess.Popen(
        ["sh", "-c", script, directory], stdin=subprocess.PIPE, start_new_session=True
    )
    try:
        chown_unprivileged(directory)
        yield directory
    finally:
        cleaner.communicate(b"\n")
