"""Records what the applications did, outside their transactions. The runner and the applications share it."""

from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class Journal:
    directory: Path

    def append(self, ref: str, kind: str, line: str = "") -> int:
        """Returns the number of entries of this kind for the message."""
        with (self.directory / f"{ref}.{kind}").open("a") as file:
            file.write(line + "\n")
        return len(self.read(ref, kind))

    def read(self, ref: str, kind: str) -> list[str]:
        try:
            return (self.directory / f"{ref}.{kind}").read_text().split("\n")[:-1]
        except FileNotFoundError:
            return []
