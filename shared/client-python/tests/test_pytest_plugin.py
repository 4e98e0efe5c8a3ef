"""Runs the pytest plugin as an application would: in another session, through its entry point."""

import os
import shutil
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest
from doc_examples import GUIDE, example

SUITE = """
import asyncio, pathlib, pytest, types
from dedup_client import Client, Event, First, idempotent

@idempotent("orders", key="order", region="eu", group="default", when_blocked="raise")
def pay(order, effects):
    effects.append(order)

@pytest.fixture(scope="session")
def shared_topic(dedup_server):
    Client(dedup_server).put_topic("shared", {"window_ms": 60_000, "max_attempts": 3, "mode": "observe"})

@pytest.mark.parametrize("repeat", range(3))
def test_isolation(dedup_client, dedup_url, shared_topic, repeat):
    pathlib.Path("url").write_text(dedup_url)
    effects = []
    for _ in range(3):
        pay(1, effects)
    assert effects == [1]
    # A generation other than 0 makes the inbox rows of earlier test runs outdated.
    assert dedup_client.claim("orders", "generation").raw["generation"] != 0
    assert isinstance(dedup_client.claim("default", "open"), First)
    assert dedup_client.get_topic("orders")["on_failure"] == "retry"
    assert dedup_client.get_topic("shared")["max_attempts"] == 3
    for topic in ("orders", "shared"):
        dedup_client.put_topic(topic, {"window_ms": 60_000, "on_failure": "hold"})
        dedup_client.release(dedup_client.claim(topic, "held").claim_token)

def test_own_policy_is_kept(dedup_client):
    dedup_client.put_topic("held", {"window_ms": 60_000, "on_failure": "hold"})
    asyncio.run(idempotent("held", key="delay", group="default", when_blocked="raise")(asyncio.sleep)(0))
    assert dedup_client.get_topic("held")["on_failure"] == "hold"

consumer = types.SimpleNamespace(client=Client("http://127.0.0.1:1"))

def test_the_applications_client_is_replaced(dedup_client, monkeypatch):
    monkeypatch.setattr(consumer, "client", dedup_client)
    dedup_client.put_machine("order", {"initial": "new", "transitions": {"new": {"pay": "paid"}}, "final": ["paid"], "window_ms": 600_000})
    states = []
    for _ in range(2):
        consumer.client.process_event("order", Event("7", "pay", event_id="p"), lambda work, answer: states.append(answer.to_state))
    assert states == ["paid"]
"""

MIXED_SUITE = """
import httpx, pytest
from dedup_client import Client, First

pytestmark = pytest.mark.usefixtures("dedup_in_memory")

def assert_real(url, key):
    Client(url).check("default", key)
    assert httpx.post(f"{url}/v1/topics/default/checks", json={"key": key}, trust_env=False).json()["verdict"] == "duplicate"

def test_stand_in_first(dedup_client, dedup_url):
    assert_real(dedup_url, "a")

def test_server_only(dedup_server):
    assert_real(dedup_server, "b")

def test_requested_late(request):
    assert_real(request.getfixturevalue("dedup_url"), "c")

class TestRealFirst:
    @pytest.fixture(autouse=True)
    def url(self, dedup_url):
        return dedup_url

    def test(self, url):
        assert_real(url, "d")

def test_others_keep_the_stand_in():
    assert isinstance(Client("http://127.0.0.1:1").check("undeclared", "e"), First)
"""


def run_suite(directory, **variables):
    (directory / "test_mixed.py").write_text(MIXED_SUITE)
    (directory / "test_app.py").write_text(SUITE)
    (directory / "test_guide.py").write_text(example(GUIDE.with_name("testing.md"), "Test against a real service"))
    command = [sys.executable, "-m", "pytest", "-q"]
    return subprocess.run(command, cwd=directory, env=os.environ | variables, capture_output=True, text=True, timeout=300)


def test_fixtures_run_the_guides_example_isolate_tests_and_clean_up(tmp_path):
    with tempfile.TemporaryDirectory() as scratch:
        os.chmod(scratch, 0o755)
        result = run_suite(tmp_path, TMPDIR=scratch, DEDUP_POSTGRES_URL="must be ignored", DEDUP_URL="must be ignored")
        assert result.returncode == 0, result.stdout
        assert "11 passed" in result.stdout
        assert list(Path(scratch).iterdir()) == []
    with socket.socket() as probe:
        assert probe.connect_ex(("127.0.0.1", int((tmp_path / "url").read_text().rpartition(":")[2]))) != 0


@pytest.mark.parametrize(("executable", "message"), [("/absent/dedup", "set DEDUP_BIN"), (shutil.which("false"), "exited with status 1")])
def test_unusable_executable_fails_the_tests(tmp_path, executable, message):
    result = run_suite(tmp_path, DEDUP_BIN=executable)
    assert result.returncode == 1
    assert message in result.stdout
