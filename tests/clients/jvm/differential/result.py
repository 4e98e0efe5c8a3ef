"""The verdict on one set-up."""

from dataclasses import dataclass
from typing import Any, Self


@dataclass(frozen=True)
class Result:
    boot: str
    id: str
    setup: dict[str, str]
    verdict: str
    reasons: list[str]

    @classmethod
    def parse(cls, boot: str, line: dict[str, Any]) -> Self:
        return cls(
            boot,
            line["id"],
            line["setup"],
            line["comparison"]["verdict"],
            line["comparison"]["reasons"],
        )

    @property
    def is_acceptable(self) -> bool:
        return self.verdict in ("PASSED", "REFUSED")

    def describe(self) -> str:
        setup = "; ".join(f"{option}: {value}" for option, value in self.setup.items())
        lines = [f"{self.verdict}: {self.id} on Boot {self.boot}", setup.replace("`", "")]
        return "\n    ".join([*lines, *(f"- {reason}" for reason in self.reasons)])
