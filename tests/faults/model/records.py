"""The documented rules for one record: verdicts, ending a claim, and reconciliation."""

from dataclasses import dataclass, replace
from enum import IntEnum

from testkit import Json

from clock import ARCHIVE_ROUNDING_MS
from topics import Policy

LEASE_LOST: Json = {"code": "lease-lost"}
# A claim in one of these states keeps its key from running, so forgetting it would free the key.
BLOCKING_STATES = ("in_progress", "in_doubt", "exhausted")


@dataclass(frozen=True)
class Request:
    """A check, or a claim if it has a lease."""

    request_id: str
    lease_ms: int | None
    fingerprint: str | None = None
    window_ms: int | None = None
    sent_at: int | None = None
    owner: str | None = None


@dataclass(frozen=True)
class Verification:
    """A consumer's lease to find out whether the work of a key in doubt has happened."""

    # The fence of the verifier's token.
    fence: str
    # The fence that the record has. It becomes `fence` when the verifier reports a result.
    record_fence: str
    request: Request
    # The end of the lease, or the time of the failure. 0 if the key need not settle after it.
    ends: int
    is_open: bool = True


@dataclass(frozen=True)
class Record:
    """What one home stores for a key or an event id. Times are in milliseconds."""

    request: Request
    # No two operations share a millisecond, so this also identifies one of a key's grants.
    first_seen: int
    expires: int
    # The end of the lease, or the time of the completion or release.
    ends: int
    state: str
    attempt: int
    # The grants whose tokens end this record.
    owners: frozenset[int]
    outcome: str = "succeeded"
    result: str | None = None
    may_be_archived: bool = False
    # An export of format 1 has no fingerprints.
    may_lack_fingerprint: bool = False
    note: str | None = None
    # The kind of the release that ended the claim. The state can still be `in_progress`, with an
    # expired lease: for a held failure, or if `not_started` has restored such a record.
    # It is `verification` or `force-release` if one of these has taken the lease from its owner.
    released_as: str | None = None
    is_held_failure: bool = False
    # What `previous` describes, and `not_started` restores.
    replaced: Record | None = None
    # The verification that gave the record its fence.
    verification: Verification | None = None

    @property
    def is_open(self) -> bool:
        """Whether the token can still complete the claim."""
        return self.state == "in_progress" and not self.released_as

    @property
    def open_verification(self) -> Verification | None:
        """The verification that a token can still end. Its lease may have expired."""
        return self.verification if self.verification and self.verification.is_open else None

    def active_verification(self, now: int) -> Verification | None:
        current = self.open_verification
        return current if current and now < current.ends else None

    def is_verified_under(self, fence: str) -> bool:
        return self.verification is not None and self.verification.fence == fence

    def is_running(self, now: int) -> bool:
        return self.state == "in_progress" and now < self.ends

    def is_held(self, policy: Policy, now: int) -> bool:
        """Whether the claim is in doubt or has outlasted its window, and so does not expire."""
        if self.state != "in_progress" or not policy.holds:
            return False
        had_expired = max(self.expires, self.ends) <= policy.holds_since
        return not had_expired and (now >= self.ends or now >= self.expires)

    def is_live(self, policy: Policy, now: int) -> bool:
        return now < self.expires or self.is_running(now) or self.is_held(policy, now)

    def expires_at(self, policy: Policy, now: int) -> int | None:
        return None if self.is_held(policy, now) else self.expires

    def archived(self, *, drops_fingerprint: bool) -> Record:
        may_lack = self.may_lack_fingerprint or drops_fingerprint
        return replace(self, may_be_archived=True, may_lack_fingerprint=may_lack)

    def ended(self, state: str, policy: Policy, now: int) -> Record:
        """Returns the claim as `done` or `released`. A held claim starts a new window."""
        window_ms = max(policy.window_ms, self.expires - self.first_seen)
        expires = now + window_ms if self.is_held(policy, now) else self.expires
        return replace(self, state=state, ends=now, expires=expires)


class Rank(IntEnum):
    """How restrictive a record is for a new request."""

    EXPIRED = 0
    FREE = 1
    EXHAUSTED = 2
    TAKEN = 3
    HELD_FAILURE = 4
    DONE = 5


def verdict_for_stranger(record: Record | None, policy: Policy, now: int) -> str:
    if record is None or not record.is_live(policy, now):
        return "first"
    if record.state == "done":
        return "duplicate"
    if record.state == "in_progress" and now < record.ends:
        return "in_progress"
    if record.state == "in_progress" and policy.holds:
        return "in_doubt"
    return "exhausted" if 0 < policy.max_attempts <= record.attempt else "first"


def state_for_operator(record: Record | None, policy: Policy, now: int) -> str:
    if record is None or not record.is_live(policy, now):
        return "absent"
    verdict = verdict_for_stranger(record, policy, now)
    if verdict == "first":
        return "released" if record.state == "released" else "lapsed"
    return "done" if verdict == "duplicate" else verdict


def rank(record: Record | None, policy: Policy, now: int) -> Rank:
    if record is None or not record.is_live(policy, now):
        return Rank.EXPIRED
    if record.is_held_failure and policy.holds:
        return Rank.HELD_FAILURE
    ranks = {"duplicate": Rank.DONE, "exhausted": Rank.EXHAUSTED, "first": Rank.FREE}
    return ranks.get(verdict_for_stranger(record, policy, now), Rank.TAKEN)


def decide(
    record: Record | None, request: Request, policy: Policy, now: int
) -> tuple[Json, Record]:
    """Returns the response to a check or claim, and the record after it."""
    window_ms = request.window_ms or policy.window_ms
    lease_end = now + min(request.lease_ms or 0, window_ms)
    attempt, replaced = 1, None
    if record and record.is_live(policy, now):
        fingerprints = {record.request.fingerprint, request.fingerprint} - {None}
        if len(fingerprints) > 1 and record.state != "released":
            return {"verdict": "mismatch"}, record
        granted_state = "in_progress" if request.lease_ms else "done"
        # The attempt after a verification keeps the fingerprint of the one before.
        is_retry = record.request == replace(request, fingerprint=record.request.fingerprint)
        if is_retry and record.state == granted_state and not record.released_as:
            if request.lease_ms and now >= record.ends:
                record = replace(record, ends=lease_end)
            return describe(record, "first", policy, now) | {"replayed": True}, record
        if (verdict := verdict_for_stranger(record, policy, now)) != "first":
            return describe(record, verdict, policy, now), record
        attempt, replaced = record.attempt + 1, replace(record, replaced=None)
    state = "in_progress" if request.lease_ms else "done"
    granted = Record(request, now, now + window_ms, lease_end, state, attempt, frozenset([now]))
    granted = replace(granted, replaced=replaced)
    return describe(granted, "first", policy, now) | {"replayed": False}, granted


def describe(record: Record, verdict: str, policy: Policy, now: int) -> Json:
    body: Json = {"verdict": verdict, "first_seen_at": record.first_seen}
    body["expires_at"] = record.expires_at(policy, now)
    if verdict == "first":
        lease_end = record.ends if record.state == "in_progress" else None
        # A first attempt in a fallback home can replace a record when it arrives.
        replaced = record.replaced if record.attempt > 1 else None
        body |= describe_previous(replaced) if record.is_open else {}
        return body | {"attempt": record.attempt, "lease_expires_at": lease_end}
    if verdict == "duplicate":
        result = {"headers": {}, "body": record.result} if record.result else None
        # Archiving can remove a result before the journal has delivered it.
        stored = {} if record.may_be_archived else {"result": result}
        return body | {"outcome": record.outcome} | stored
    return body | {"claim_token": None}


def describe_verification(record: Record, now: int) -> Json:
    """Returns the fields that a verification decides in a lookup or a list."""
    active = record.active_verification(now)
    return ({"fence": record.verification.record_fence} if record.verification else {}) | {
        "verification_owner": active and active.request.owner,
        "verification_lease_expires_at": active and active.ends,
        "verification_lease_ms_left": active and active.ends - now,
    }


def describe_previous(record: Record | None) -> Json:
    if record is None or record.attempt == 0:
        return {"previous_attempt": None}
    was_released = record.state == "released" or record.is_held_failure
    return {
        "previous_attempt": record.attempt,
        "previous_ended": "released" if was_released else "lapsed",
        "previous_at": record.ends,
        "previous_owner": record.request.owner,
        "previous_note": record.note,
    }


def describe_archived(record: Record, actual: Json) -> Json:
    """Returns the fields that an archive keeps, or nothing if the record was never archived.

    The tier does not tell: extending an archived record's window makes it warm again.
    """
    if not record.may_be_archived:
        return {}
    rounded = -(-record.expires // ARCHIVE_ROUNDING_MS) * ARCHIVE_ROUNDING_MS
    is_exact = actual.get("expires_at") == record.expires
    return {"outcome": record.outcome, "expires_at": record.expires if is_exact else rounded}


def archived_fingerprints(record: Record) -> list[str | None]:
    """Returns each fingerprint that an archive may hold for a record."""
    return [record.request.fingerprint, *([None] if record.may_lack_fingerprint else [])]


def decide_archived(record: Record, request: Request, actual: Json) -> list[Json]:
    """Returns each response that an archive may give. It has no request id, so it never replays."""
    if not (archived := describe_archived(record, actual)):
        return []
    responses: list[Json] = []
    for fingerprint in archived_fingerprints(record):
        is_checked = None not in (fingerprint, request.fingerprint)
        if is_checked and fingerprint != request.fingerprint:
            responses.append({"verdict": "mismatch"})
        else:
            responses.append({"verdict": "duplicate", "fingerprint_checked": is_checked} | archived)
    return responses


def restore(record: Record, policy: Policy, now: int) -> Record:
    """Undoes a claim whose handler did not start. The fence and the window stay."""
    earlier = record.replaced
    if earlier is None and record.attempt > 1:
        # The record has taken the attempt count of a grant that lost to it.
        state = "released" if policy.holds else "in_progress"
        request = replace(record.request, owner=None)
        return replace(record, request=request, state=state, attempt=record.attempt - 1, ends=now)
    if earlier is None:
        expires = min(record.expires, now)
        return replace(record, state="released", attempt=0, ends=now, expires=expires)
    request = replace(earlier.request, request_id=record.request.request_id)
    restored = replace(earlier, request=request, owners=record.owners)
    restored = replace(restored, verification=record.verification)
    return replace(restored, first_seen=record.first_seen, expires=record.expires)


def release(record: Record, body: Json, policy: Policy, now: int) -> Record:
    kind = body.get("kind", "failed")
    if kind == "not_started":
        return replace(restore(record, policy, now), released_as=kind)
    record = replace(record, note=body.get("note"), released_as=kind)
    if kind == "failed" and policy.on_failure == "hold":
        return replace(record, ends=now, is_held_failure=True)
    return record.ended("released", policy, now)


def resolve(record: Record, how: str, policy: Policy, now: int) -> Record:
    """Ends a claim as an operator. `how` is a resolution, or `force-release`."""
    if how == "force-release" and policy.holds:
        return replace(record, ends=now, released_as=how, verification=None)
    if how in ("succeeded", "failed"):
        record = replace(record.ended("done", policy, now), outcome=how)
    else:
        attempt = 0 if how == "retry" else record.attempt
        record = replace(record.ended("released", policy, now), attempt=attempt)
    return replace(record, owners=frozenset(), is_held_failure=False, verification=None)


def describe_release(record: Record, policy: Policy, *, replayed: bool) -> Json:
    is_in_doubt = record.is_held_failure or (record.state == "in_progress" and policy.holds)
    state = "in_doubt" if is_in_doubt else "released"
    return {"code": None, "state": state, "replayed": replayed, "lease_expires_at": None}


def end(record: Record, action: str, body: Json, policy: Policy, now: int) -> tuple[Json, Record]:
    """Completes, releases or extends a record with the token of one of its owners."""
    outcome, result = body.get("outcome", ""), body.get("result", {}).get("body")
    if record.state == "done" and action == "complete":
        if (record.outcome, record.result) != (outcome, result):
            return {"code": "already-completed"}, record
        return {"code": None, "state": "done", "replayed": True}, record
    if record.state != "done" and not record.is_open and action == "release":
        return describe_release(record, policy, replayed=True), record
    if not record.is_open:
        return LEASE_LOST, record
    if action == "release":
        record = release(record, body, policy, now)
        expiry = {"expires_at": record.expires_at(policy, now)}
        return describe_release(record, policy, replayed=False) | expiry, record
    if action == "complete":
        record = replace(record.ended("done", policy, now), outcome=outcome, result=result)
    else:
        window_ms = record.expires - record.first_seen
        record = replace(record, ends=now + min(body["lease_ms"], window_ms))
    lease_end = record.ends if action == "extend" else None
    response: Json = {"code": None, "state": record.state, "replayed": False}
    response["expires_at"] = record.expires_at(policy, now)
    return response | {"lease_expires_at": lease_end}, record


def end_options(
    record: Record | None, owner: int, action: str, body: Json, policy: Policy, now: int
) -> list[tuple[Json, Record | None]]:
    """Returns each allowed response to a token, with the record after it."""
    if record is None or owner not in record.owners:
        return [(LEASE_LOST, record)]
    options: list[tuple[Json, Record | None]] = [end(record, action, body, policy, now)]
    if not record.is_live(policy, now):
        # The janitor may have removed it.
        options.append((LEASE_LOST, None))
    elif record.may_be_archived:
        options.append((LEASE_LOST, record))
    return options


def reconcile(current: Record | None, arriving: Record, policy: Policy, now: int) -> Record | None:
    """Returns the home's record after a grant from another home has arrived."""
    ours, theirs = rank(current, policy, now), rank(arriving, policy, now)
    if theirs == Rank.EXPIRED:
        return current
    if current is None or ours == Rank.EXPIRED:
        return arriving
    is_later = ours == theirs == Rank.FREE and arriving.first_seen > current.first_seen
    winner = arriving if theirs > ours or is_later else current
    if winner is arriving and arriving.is_open and not arriving.replaced:
        winner = replace(arriving, replaced=replace(current, replaced=None))
    if winner.state != "done":
        # Attempt 0 means that an operator has reset the count.
        return replace(winner, attempt=winner.attempt and max(current.attempt, arriving.attempt))
    if ours == theirs:
        return replace(winner, expires=max(current.expires, arriving.expires))
    return winner
