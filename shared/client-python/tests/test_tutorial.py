"""Runs the Python consumers of the project's README and tutorial, and compares their stdout and stderr with the page."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]


@pytest.mark.parametrize(
    ("page", "topic", "routing"), [("README.md", "default", "default_region"), ("docs/tutorial.md", "shipments", "pinned_region")]
)
def test_consumer_prints_what_the_page_shows(page, topic, routing, client, demo, tmp_path):
    code, shown = re.search(r"```python\n(.*?)```\n```\n(.*?)```", (ROOT / page).read_text(), re.DOTALL).groups()
    own_topic = demo.key().replace(":", "-")
    client.put_topic(own_topic, {"window_ms": 600_000, routing: "eu"})
    code = code.replace("http://localhost:8080", demo.eu).replace(f'"{topic}"', repr(own_topic))
    # In this process, pytest would capture the log records that a terminal shows.
    consumer = subprocess.run([sys.executable, "-c", code], cwd=tmp_path, capture_output=True, text=True, timeout=60, check=False)
    assert (consumer.stdout, consumer.stderr, consumer.returncode) == (shown, "", 0)
