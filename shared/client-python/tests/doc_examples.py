"""Runs the Python examples of the README and the guide."""

import re
from pathlib import Path

README = Path(__file__).resolve().parents[1] / "README.md"
GUIDE = Path(__file__).resolve().parents[3] / "docs" / "guides" / "python.md"


def example(page, heading):
    """Returns the first Python block under a heading."""
    return re.search(rf"# {re.escape(heading)}\n.*?```python\n(.*?)```", page.read_text(), re.DOTALL)[1]


def run_example(page, heading, strings, **names):
    """Replaces string literals, runs the example with the given globals, and returns its globals."""
    code = example(page, heading)
    for old, new in strings.items():
        code = code.replace(f'"{old}"', repr(new))
    names.setdefault("__name__", __name__)
    exec(code, names)
    return names
