"""Writes the files of a release's fixture."""

import gzip
from collections.abc import Iterable
from pathlib import Path


def write_names(path: Path, names: Iterable[str]) -> None:
    path.write_text("".join(f"{name}\n" for name in sorted(set(names))))


def write_compressed(path: Path, text: str) -> None:
    """Omits the time, so that the same text gives the same file."""
    path.write_bytes(gzip.compress(text.encode(), mtime=0))
