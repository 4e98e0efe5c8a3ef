"""Pytest fixtures that run tests against the in-memory stand-in or a private `dedup start`. Installing the package registers them."""

import os
import re
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import httpx
import pytest

from . import _default_client, _stand_in
from ._calls import topic_path
from .client import Client
from .testing import InMemoryDedup

_START_TIMEOUT_S = 120
_STOP_TIMEOUT_S = 30
_READ_ONLY_FIELDS = ("topic", "version", "homes")
_DEFAULT_POLICY = {"window_ms": 7 * 86_400_000, "on_failure": "retry"}
# A test may leave any number of keys in progress, in doubt or exhausted.
_FORGET_ALL = {"reason": "reset for a test", "free_unfinished": 2**32 - 1}


@pytest.fixture
def dedup_in_memory(request: pytest.FixtureRequest) -> Iterator[InMemoryDedup]:
    """An empty `InMemoryDedup`, which every client of the process calls until the test ends, unless the test uses a real service."""
    dedup = InMemoryDedup()
    with nullcontext() if "dedup_server" in request.fixturenames else dedup:
        yield dedup


@pytest.fixture(scope="session")
def dedup_server() -> Iterator[str]:
    """The URL of a one-region service that runs until the session ends. Use `dedup_url` or `dedup_client` to isolate tests."""
    name = os.environ.get("DEDUP_BIN") or "dedup"
    executable = shutil.which(name)
    if executable is None:
        pytest.fail(f"cannot find the executable {name!r}; put dedup on PATH or set DEDUP_BIN to its path", pytrace=False)
    # Variables such as DEDUP_POSTGRES_URL would attach the service, and the cleanup after each test, to real data.
    environment = {name: value for name, value in os.environ.items() if not name.startswith("DEDUP_") or name == "DEDUP_POSTGRES_BIN"}
    # This stops the service even if pytest is killed. `dedup start` needs setpriv too, and reports its absence.
    launcher = ["setpriv", "--pdeathsig", "TERM"] if shutil.which("setpriv") else []
    with tempfile.TemporaryDirectory(prefix="dedup-pytest-") as directory:
        # Under root, Postgres runs as another user and must be able to reach its data.
        os.chmod(directory, 0o711)
        log = Path(directory, "start.log")
        command = [*launcher, executable, "start", "--listen", "127.0.0.1:0", "--data-dir", f"{directory}/data"]
        with log.open("wb") as output:
            process = subprocess.Popen(
                command, env=environment, stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True
            )
        try:
            yield _wait_until_ready(process, log)
        finally:
            process.terminate()
            try:
                process.wait(_STOP_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()


@pytest.fixture
def dedup_url(dedup_server: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """The service's URL, also set as DEDUP_URL. Creates the topics of `@idempotent` functions, and resets keys and policies afterwards.

    State machines are not reset, so give each test its own entity ids. The service's one region accepts keys with any prefix.
    """
    with httpx.Client(base_url=dedup_server, trust_env=False, timeout=30) as http, pytest.MonkeyPatch.context() as patch:
        # `dedup_in_memory` cannot foresee a call of `getfixturevalue`. The shared `monkeypatch` could undo this after its teardown.
        patch.setattr(_stand_in, "active", None)
        before = _policies(http)
        existing = set(before)

        def prepare_topic(topic: str) -> None:
            if topic not in existing:
                # `If-Match: 0` keeps a policy that the test has set. A separate connection is safe in forked workers.
                with httpx.Client(base_url=dedup_server, trust_env=False, timeout=30) as own:
                    if own.put(topic_path(topic), json=_DEFAULT_POLICY, headers={"If-Match": "0"}).is_success:
                        # The application's inbox table may have the rows of an earlier test run.
                        own.post(topic_path(topic, "records", "forget-all"), json=_FORGET_ALL)
                existing.add(topic)

        monkeypatch.setenv("DEDUP_URL", dedup_server)
        monkeypatch.delenv("DEDUP_TOKEN", raising=False)
        monkeypatch.setattr(_default_client, "prepare_topic", prepare_topic)
        yield dedup_server
        for topic, policy in _policies(http).items():
            http.post(topic_path(topic, "records", "forget-all"), json=_FORGET_ALL).raise_for_status()
            if policy != before.get(topic):
                # A topic cannot be deleted while it may have records, and its default region cannot change.
                initial = before.get(topic) or {**_DEFAULT_POLICY, "default_region": policy.get("default_region")}
                # The test may have made an observed topic enforce `on_failure: hold`.
                params = {"stop_enforcing": "true"} if initial.get("mode") == "observe" else {}
                http.put(topic_path(topic), params=params, json=initial).raise_for_status()


@pytest.fixture
def dedup_client(dedup_url: str) -> Iterator[Client]:
    """A `Client` for `dedup_url`."""
    with Client(dedup_url) as client:
        yield client


def _policies(http: httpx.Client) -> dict[str, dict[str, Any]]:
    topics = http.get("/v1/topics").raise_for_status().json()["topics"]
    return {topic["topic"]: {name: value for name, value in topic.items() if name not in _READ_ONLY_FIELDS} for topic in topics}


def _wait_until_ready(process: subprocess.Popen[bytes], log: Path) -> str:
    deadline = time.monotonic() + _START_TIMEOUT_S
    while process.poll() is None and time.monotonic() < deadline:
        if ready := re.search(r"^Region \S+: (\S+)$.*^Ready", log.read_text(errors="replace"), re.MULTILINE | re.DOTALL):
            return ready[1]
        time.sleep(0.05)
    reason = f"was not ready after {_START_TIMEOUT_S} s" if process.returncode is None else f"exited with status {process.returncode}"
    pytest.fail(f"dedup start {reason}:\n{log.read_text(errors='replace')}", pytrace=False)
