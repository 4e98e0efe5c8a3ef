"""Runs the Python consumers of the project's README and tutorial, and compares their output."""

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]


@pytest.mark.parametrize(("page", "topic"), [("README.md", "default"), ("docs/tutorial.md", "orders")])
def test_consumer_prints_what_the_page_shows(page, topic, client, demo, capsys):
    code, shown = re.search(r"```python\n(.*?)```\n```\n(.*?)```", (ROOT / page).read_text(), re.DOTALL).groups()
    own_topic = demo.key().replace(":", "-")
    client.put_topic(own_topic, {"window_ms": 600_000, "default_region": "eu"})
    exec(code.replace("http://localhost:8080", demo.eu).replace(f'"{topic}"', repr(own_topic)), {})
    assert capsys.readouterr().out == shown
