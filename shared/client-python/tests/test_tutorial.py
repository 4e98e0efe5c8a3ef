"""Runs the Python consumers of the project's README and tutorial, and compares their stdout and stderr with the page."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from testkit import DEDUP_BIN

ROOT = Path(__file__).resolve().parents[3]


@pytest.mark.parametrize("page", ["README.md", "docs/tutorial.md"])
def test_consumer_prints_what_the_page_shows(page, demo, tmp_path):
    text = (ROOT / page).read_text()
    topic, options = re.search(r"^dedup topics create (\S+) (.*)", text, re.MULTILINE).groups()
    code, shown = re.search(r"```python\n(.*?)```\n```\n(.*?)```", text, re.DOTALL).groups()
    own_topic = demo.key().replace(":", "-")
    subprocess.run([DEDUP_BIN, "topics", "create", own_topic, *options.split(), "--url", demo.eu], timeout=60, check=True)
    code = code.replace("http://localhost:8080", demo.eu).replace(f'"{topic}"', repr(own_topic))
    # In this process, pytest would capture the log records that a terminal shows.
    command, env = [sys.executable, "-c", code], os.environ | {"DEDUP_URL": demo.eu}
    consumer = subprocess.run(command, cwd=tmp_path, env=env, capture_output=True, text=True, timeout=60, check=False)
    assert (consumer.stdout, consumer.stderr, consumer.returncode) == (shown, "", 0)
