"""The server that all clients use, installed from the tarball."""

import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
from servers import Process, free_port, work_dir

from installation import install_tarball


@pytest.fixture(scope="session")
def executable(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return install_tarball(tmp_path_factory.mktemp("home"))


@pytest.fixture(scope="session")
def url(executable: Path) -> Iterator[str]:
    address = f"127.0.0.1:{free_port()}"
    env = {name: value for name, value in os.environ.items() if name == "DEDUP_POSTGRES_BIN"}
    with work_dir() as directory:
        # Under root, Postgres and Redis run as their own users.
        directory.chmod(0o755)
        command = [str(executable), "start", f"--data-dir={directory}/data", f"--listen={address}"]
        with Process(command, directory / "dedup.log", env, death_signal=signal.SIGTERM) as server:
            server.wait_until_ready(lambda: "Ready" in server.output())
            yield f"http://{address}"
