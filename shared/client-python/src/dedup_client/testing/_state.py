"""Topics, their records, and the verdict for a request, as in the service's `claims/verdict.sql` and `claims/holds.sql`."""

import time
from dataclasses import dataclass, field

from ._fields import DAY_MS, Json

FOREVER = 2**53 - 1


@dataclass(frozen=True)
class Policy:
    window_ms: int = DAY_MS
    lease_ms: int = 30_000
    lease_max_ms: int = DAY_MS
    max_attempts: int = 0
    on_failure: str = "retry"
    # The regions are only reported back. They do not affect keys.
    default_region: str | None = None
    pinned_region: str | None = None


@dataclass
class Verification:
    """A consumer's lease on a key that stays in doubt, as in the service's `claims/verify.sql`."""

    token_fence: str
    """The record takes this fence only with the verifier's result."""
    request_id: str
    owner: str | None
    ends: int
    is_open: bool = True


@dataclass
class Record:
    """The latest grant of a key. Times are Unix milliseconds."""

    key_id: str
    fence: str
    state: str
    """`in_progress` (also after its lease), `in_doubt` (open, but no token can end it), `done` or `released`."""
    attempt: int
    first_seen: int
    expires: int
    ends: int
    """The end of the lease, or the time of the completion or release."""
    request_id: str
    is_check: bool
    fingerprint: str | None
    owner: str | None
    replaced: Record | None
    """The attempt before this one, which a `not_started` release restores."""
    failed: bool = False
    note: str | None = None
    result: Json | None = None
    result_omitted: bool = False
    inbox_receipt: str | None = None
    verification: Verification | None = None
    """The latest one since this attempt ended."""

    @property
    def open_verification(self) -> Verification | None:
        """The verification that the verifier's token can still end. Its lease may have expired."""
        last = self.verification
        return last if last and last.is_open and self.state == "in_doubt" else None

    def active_verification(self, now: int) -> Verification | None:
        last = self.open_verification
        return last if last and now < last.ends else None

    @property
    def token_fence(self) -> str:
        """The fence in the key's latest claim token."""
        return self.verification.token_fence if self.verification and self.state == "in_doubt" else self.fence

    @property
    def is_open(self) -> bool:
        return self.state in ("in_progress", "in_doubt")

    @property
    def window_ms(self) -> int:
        return self.expires - self.first_seen


@dataclass
class Topic:
    policy: Policy = field(default_factory=Policy)
    version: int = 0
    records: dict[tuple[str, str], Record] = field(default_factory=dict)
    """By group and key."""
    slots: dict[str, tuple[str, str]] = field(default_factory=dict)
    """The group and key of each `key_id`, which a claim token contains."""
    last_fence: int = 0
    hold_from: int = 0
    """When `on_failure` became `hold`. A key that had expired by then is not held."""
    applied: dict[tuple[tuple[str, str], str, str], Json] = field(default_factory=dict)
    """The responses to operators' actions, by group and key, action and fence."""

    def next_fence(self) -> str:
        self.last_fence += 1
        return f"00001-00001-{self.last_fence:014}"

    def is_held(self, record: Record, now: int) -> bool:
        is_overdue = record.state == "in_doubt" or (record.state == "in_progress" and now >= min(record.expires, record.ends))
        return is_overdue and self.policy.on_failure == "hold" and max(record.expires, record.ends) > self.hold_from

    def expiry(self, record: Record, now: int) -> int:
        """Time never frees a held key."""
        return FOREVER if self.is_held(record, now) else record.expires

    def restart_window_if_held(self, record: Record, now: int) -> None:
        """Call it before a claim ends. A held key gets a whole new window, because its message usually awaits redelivery."""
        if self.is_held(record, now):
            record.expires = after(now, max(self.policy.window_ms, record.window_ms) if record.expires < FOREVER else FOREVER)

    def judge(
        self, record: Record | None, now: int, *, is_check: bool = False, request_id: str = "", fingerprint: str | None = None
    ) -> str:
        """Returns a refusal's verdict, or one of three kinds of `first`: `new`, `next_attempt` and `replay`."""
        if record is None or now >= max(self.expiry(record, now), record.ends if record.is_open else 0):
            return "new"
        next_attempt = "exhausted" if 0 < self.policy.max_attempts <= record.attempt else "next_attempt"
        if record.state == "released":
            return next_attempt
        if fingerprint and record.fingerprint and fingerprint != record.fingerprint:
            return "mismatch"
        is_retry = request_id == record.request_id and is_check == record.is_check
        if record.state == "done":
            return "replay" if is_retry and is_check else "duplicate"
        if record.state == "in_progress" and is_retry:
            return "replay"
        if record.state == "in_progress" and now < record.ends:
            return "in_progress"
        return "in_doubt" if self.policy.on_failure == "hold" else next_attempt


def window_ms(word: int | str) -> int:
    return FOREVER if word == "forever" else int(word)


def after(now: int, duration_ms: int) -> int:
    return min(now + duration_ms, FOREVER)


def time_text(ms: int) -> str | None:
    return None if ms == FOREVER else time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(ms // 1000)) + f".{ms % 1000:03}Z"


def present(**fields: object) -> Json:
    """Responses omit the fields that do not apply."""
    return {name: value for name, value in fields.items() if value is not None}
