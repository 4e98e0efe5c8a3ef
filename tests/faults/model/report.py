"""Violations of invariants, and how they are printed."""

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from testkit import Json

from clock import STEP_MS

# Fields that tell two responses apart at a glance.
HEADLINE_FIELDS = ["verdict", "code", "state"]
UNINTERESTING_FIELDS = {
    *["at", "caches", "certainty", "claim_token", "detail", "entity"],
    *["home_region", "key", "lease_ms_left", "owner", "previous", "reason", "retry_after_ms"],
    *["key_id", "served_by", "status", "title", "type", "verification"],
    *["verification_caller", "verification_lease_ms_left"],
}


class ViolationError(Exception):
    """`summary` is the same for similar violations, and `detail` describes this one."""

    def __init__(self, invariant: str, summary: str, detail: str = "") -> None:
        super().__init__(f"{invariant}: {summary}")
        self.invariant, self.summary, self.detail = invariant, summary, detail


def differences(expected: Json, actual: Json) -> list[str]:
    """Returns the expected fields that differ. `None` expects an absent field."""
    return [name for name, value in expected.items() if actual.get(name) != value]


def matches(expected: Json, actual: Json) -> bool:
    return not differences(expected, actual)


def headline(body: Json) -> str:
    return next((str(body[name]) for name in HEADLINE_FIELDS if body.get(name)), "nothing")


def unexpected(invariant: str, expected: Sequence[Json], actual: Json) -> ViolationError:
    summary = f"expected {headline(expected[0])}, got {headline(actual)}"
    if headline(expected[0]) == headline(actual):
        summary = f"{headline(actual)} with wrong {', '.join(differences(expected[0], actual))}"
    options = dict.fromkeys(f"expected: {show(option)}" for option in expected)
    return ViolationError(invariant, summary, "\n".join([*options, f"actual:   {show(actual)}"]))


def require(invariant: str, expected: Sequence[Json], actual: Json) -> None:
    """Raises a violation unless the response matches one of the expectations."""
    if not any(matches(option, actual) for option in expected):
        raise unexpected(invariant, expected, actual)


def show_time(ms: int) -> str:
    """Formats a time as the clock's step and the milliseconds into it."""
    return f"{ms // STEP_MS % 10_000}+{ms % STEP_MS}"


def show(body: Json) -> str:
    return " ".join(
        f"{name}={show_time(value) if name.endswith('_at') and value > 10**12 else value}"
        for name, value in body.items()
        if name not in UNINTERESTING_FIELDS and value is not None
    )


@dataclass(eq=False, kw_only=True)
class Subject:
    """A key, an entity or something else that is checked, with everything that happened to it."""

    name: str
    home: str
    history: list[tuple[int, str]] = field(default_factory=list)
    operations: int = 0

    def __str__(self) -> str:
        return self.name


@dataclass
class Report:
    """Counts violations, and prints the first of each kind with its history."""

    seed: int
    counts: Counter[tuple[str, str]] = field(default_factory=Counter)

    def add(
        self, violation: ViolationError, operation: int, history: Iterable[tuple[int, str]]
    ) -> None:
        kind = (violation.invariant, violation.summary)
        self.counts[kind] += 1
        if self.counts[kind] > 1:
            return
        print(f"\nVIOLATION {violation} (seed {self.seed}, operation {operation})")
        for now, line in history:
            print(f"  {show_time(now):>10}  {line}")
        print(violation.detail, flush=True)

    def print_summary(self) -> None:
        for (invariant, summary), count in sorted(self.counts.items()):
            print(f"{count:6}  {invariant}: {summary}")
