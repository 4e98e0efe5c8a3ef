"""Consumers verify keys in doubt: the rules, the random operations and the scenarios.

A verification is not a grant. Starting one revokes the tokens of the record's grants, and ending
it gives its token to the record's grant, so that all other operations then use it. The attempt
that `not_happened` starts is a new grant.
"""

from dataclasses import replace

from testkit import Json

import held_claims
import key_endings
import key_requests
import records
from clock import duration_ms
from cluster import REGIONS
from conflicts import check_exclusive
from grants import Grant
from keys import Key, Verifier
from records import LEASE_LOST, Record, Request, Verification
from refusals import invalid_field
from report import ViolationError, matches, require, unexpected
from topics import LEASES_MS, Policy
from verification_audit import audit_entry, check_audit
from world import World

DEFAULT_AFTER_MS = 120_000
AFTER_MS = [None, 0, 0, 0, 0, 3, duration_ms(0), duration_ms(1), 86_400_000]
RELEASE_KINDS = ["failed", "no_effect", "not_started"]
CASES = {
    f"verify:{case}"
    for case in (
        *["rejected", "unsettled", "busy", "started", "replayed", "replaces-expired"],
        *["happened", "not-happened", "not-happened-repeated", "exhausted", "extended"],
        *(f"released-{kind}" for kind in RELEASE_KINDS),
        *["after-lease", "after-operator", "after-topic-change", "revoked-token"],
        *["overruled", "resolved-after-lease", "found-by-owner"],
        *["across-archive", "across-move-begin", "across-move-finish", "across-partition"],
    )
}
# A response, and the record after it.
Outcome = tuple[Json, Record | None]
Ending = tuple[str, Json]
HAPPENED: Ending = ("complete", {"outcome": "succeeded", "result": {"body": "x"}})
NOT_HAPPENED: Ending = ("extend", {"lease_ms": LEASES_MS[-1], "not_happened": True})
EXTEND: Ending = ("extend", {"lease_ms": LEASES_MS[-1]})
FAILED: Ending = ("release", {"note": "no provider"})


def lease_end(record: Record, lease_ms: int, now: int) -> int:
    return now + min(lease_ms, record.expires - record.first_seen)


def offer(
    record: Record, request: Request, after_ms: int, fences: tuple[str, str], now: int
) -> Outcome:
    """Decides a claim that offers to verify a key in doubt.

    A new verification gets `fences`: one for its token, and one for the record.
    """
    last = record.open_verification
    is_retry = last is not None and last.request == request and now < last.ends
    due = max(record.ends, record.verification.ends if record.verification else 0) + after_ms
    if now < due and not is_retry:
        return {"retry_after_ms": due - now, "claim_token": None, "lease_ms_left": None}, record
    ends = lease_end(record, request.lease_ms or 0, now)
    current = last if last and is_retry else Verification(*fences, request, ends)
    response: Json = {"retry_after_ms": None, "replayed": is_retry, "fence": current.fence}
    response |= {"lease_expires_at": current.ends, "lease_ms_left": current.ends - now}
    response |= {"attempt": record.attempt} | records.describe_previous(record)
    released_as = record.released_as or "verification"
    return response, replace(record, verification=current, released_as=released_as)


def finish(
    record: Record, current: Verification, ending: Ending, policy: Policy, now: int
) -> Outcome:
    """Ends or extends the record's open verification."""
    action, body = ending
    if action == "release":
        record = replace(record, verification=replace(current, ends=now, is_open=False))
        expiry = {"expires_at": record.expires_at(policy, now)}
        return records.describe_release(record, policy, replayed=False) | expiry, record
    closed = replace(current, record_fence=current.fence, ends=0, is_open=False)
    answered = replace(record, verification=closed, released_as=None, is_held_failure=False)
    if action == "complete":
        return records.end(answered, action, body, policy, now)
    ends, state = lease_end(record, body["lease_ms"], now), "in_doubt"
    if not body.get("not_happened"):
        record = replace(record, verification=replace(current, ends=ends))
    elif 0 < policy.max_attempts <= record.attempt:
        return LEASE_LOST, replace(answered.ended("released", policy, now), ends=record.ends)
    else:
        state = "in_progress"
        record = replace(
            answered.ended(state, policy, now),
            request=replace(current.request, fingerprint=record.request.fingerprint),
            first_seen=now,
            owners=frozenset([now]),
            ends=ends,
            attempt=record.attempt + 1,
            note=None,
            replaced=replace(record, replaced=None),
        )
        # The new attempt has a whole window, even if the topic no longer holds the key.
        record = replace(record, expires=max(record.expires, now + policy.window_ms))
    response: Json = {"code": None, "state": state, "replayed": False, "lease_expires_at": ends}
    return response | {"expires_at": record.expires_at(policy, now)}, record


def claim(world: World, key: Key) -> str | None:
    """Offers to verify with a new request or a retry, and often ends the verification at once."""
    random = world.random
    if not key.topic.policy.holds and random.random() < 0.9:
        return None
    earlier = [verifier.request for verifier in key.verifiers]
    if random.random() < 0.2:
        earlier = [grant.request for grant in key.grants.values() if grant.request.lease_ms]
    request = key_requests.new_request(world, random.choice(LEASES_MS))
    if earlier and random.random() < 0.3:
        request = world.recent(earlier)
    region = random.choice(REGIONS)
    if key_requests.is_racing(world, key, region):
        return None
    started = len(key.verifiers)
    send_claim(world, key, request, random.choice(AFTER_MS), region)
    if len(key.verifiers) > started and random.random() < 0.5:
        world.clock.tick()
        send_ending(world, key, key.verifiers[-1], draw_ending(world), region)
    return "verify"


def end(world: World, key: Key) -> str | None:
    """Uses the token of a recent verification, or one that a verification has revoked."""
    if not key.verifiers or key.in_transit(world.cluster.reaches, world.now):
        return None
    if key.revoked and world.random.random() < 0.2:
        send_revoked(world, key, world.recent(key.revoked), draw_ending(world))
    else:
        region = world.random.choice(REGIONS)
        send_ending(world, key, world.recent(key.verifiers), draw_ending(world), region)
    return "end-verification"


def draw_ending(world: World) -> Ending:
    action = world.random.choices(["release", "complete", "extend"], weights=[4, 1, 5])[0]
    body = key_endings.draw_body(world, action)
    if action == "extend" and world.random.random() < 0.8:
        body["not_happened"] = world.random.random() < 0.9
    return action, body


def send_claim(world: World, key: Key, request: Request, after_ms: int | None, region: str) -> None:
    body = key_requests.body_of(key, request) | {"verify": True}
    body |= {} if after_ms is None else {"verify_after_ms": after_ms}
    allowed = key_requests.deciders(world, key, region)
    # Only the key's own home starts a verification, even if a fallback home holds the key.
    may_fail = not world.cluster.reaches(region, key.home)
    path = f"/v1/topics/{key.topic.name}/claims"
    response = world.post(key, region, path, body, may_fail=may_fail)
    if not key.topic.policy.holds:
        require("verify-rejected", [invalid_field("/verify")], response)
        world.cases["verify:rejected"] += 1
    elif response.get("verdict") == "in_doubt":
        verdict = response | {"claim_token": None}
        if "claim_token" in response:
            # This is the token's fence, and not the record's.
            del verdict["fence"]
        key_requests.check_response(world, key, region, allowed, request, verdict)
        check_offer(
            world, key, request, DEFAULT_AFTER_MS if after_ms is None else after_ms, response
        )
    elif response.get("http_status") != 503:
        key_requests.check_response(world, key, region, allowed, request, response)


def check_offer(world: World, key: Key, request: Request, after_ms: int, response: Json) -> None:
    home, fence = response.get("decided_in", key.home), response["fence"]
    is_new = response.get("replayed") is False and "claim_token" in response
    listed_fence = look_up_fence(world, key) if is_new else ""
    options = [
        (record, *offer(record, request, after_ms, (fence, listed_fence), world.now))
        for record in filter(None, key.records[home])
    ]
    found = [(old, new) for old, expected, new in options if matches(expected, response)]
    if not found:
        raise unexpected("verify-start", [expected for _, expected, _ in options], response)
    key.store(home, (new for _, new in found))
    record = found[0][0]
    if "retry_after_ms" in response:
        is_busy = record.active_verification(world.now)
        world.cases["verify:busy" if is_busy else "verify:unsettled"] += 1
        return
    token = response.get("claim_token")
    if not token or home != key.home:
        raise ViolationError("verify-start", "no token from the key's home")
    if response["replayed"]:
        require("verify-retry", [{"claim_token": key.verifiers[-1].token}], response)
        world.cases["verify:replayed"] += 1
        return
    if any(earlier >= listed_fence for earlier in [*key.fences, *(v.fence for v in key.verifiers)]):
        raise ViolationError("fence-order", "a verification gives the record no higher fence")
    if fence <= listed_fence:
        raise ViolationError("fence-order", "a verifier's fence is not higher than the record's")
    key.note_fence(listed_fence)
    key.revoke_tokens(record)
    verifier = Verifier(request, fence, listed_fence, token, response["key_id"], world.now)
    key.verifiers.append(verifier)
    world.cases["verify:started"] += 1
    # A move may have lost the earlier verification, which only the audit log then shows.
    entries = [
        audit_entry(old, expired, "failed", "its lease expired")
        if (expired := old.open_verification)
        else None
        for old, _ in found
    ]
    if check_audit(world, key, verifier, entries):
        world.cases["verify:replaces-expired"] += 1
    check_listed(world, key)


def look_up_fence(world: World, key: Key) -> str:
    path, body = (
        f"/v1/topics/{key.topic.name}/records/lookup",
        {"key": key.name, "group": key.group},
    )
    fence = str(world.post(key, key.home, path, body)["home"]["record"]["fence"])
    key.history[-1] = (world.now, f"{key.home} lookup -> fence={fence}")
    return fence


def send_ending(world: World, key: Key, verifier: Verifier, ending: Ending, region: str) -> None:
    if key.in_transit(world.cluster.reaches, world.now):
        return
    action, body = ending
    request = {"claim_token": verifier.token} | body
    may_fail = not world.cluster.reaches(region, key.home)
    path, note = f"/v1/claims/{action}", f"with the token of verification {verifier.fence}"
    response = world.post(key, region, path, request, may_fail=may_fail, note=note)
    if response.get("http_status") == 503:
        return
    owned = [r for r in key.records[key.home] if r and r.is_verified_under(verifier.fence)]
    if any(record.open_verification for record in owned):
        check_ending(world, key, verifier, ending, response)
        return
    if owned:
        grant = key.grants[owned[0].first_seen]
        key_endings.check_ending(world, key, grant, key.home, action, body, response)
        if body.get("not_happened") and response.get("state") == "in_progress":
            world.cases["verify:not-happened-repeated"] += 1
    else:
        require("verify-fenced", [LEASE_LOST], response)
        if any(fence == verifier.listed_fence for _, fence in key.actions):
            world.cases["verify:after-operator"] += 1
    check_audit(world, key, verifier, [None])


def check_ending(
    world: World, key: Key, verifier: Verifier, ending: Ending, response: Json
) -> None:
    """Checks a response to the token of a verification that may be open."""
    policy, now = key.topic.policy, world.now
    # Each outcome comes with its audit entry.
    options: list[tuple[Json, Record | None, Json | None]] = []
    for record in key.records[key.home]:
        if not record or not record.is_verified_under(verifier.fence):
            options.append((LEASE_LOST, record, None))
        elif current := record.open_verification:
            entry = audit_entry(record, current, result_of(ending), ending[1].get("note"))
            options.append((*finish(record, current, ending, policy, now), entry))
            # The janitor may have removed it.
            options += [] if key.is_live(record, now) else [(LEASE_LOST, None, None)]
        else:
            options.append((*records.end(record, *ending, policy, now), None))
    found = [(record, entry) for expected, record, entry in options if matches(expected, response)]
    if not found:
        raise unexpected("verify-end", [expected for expected, _, _ in options], response)
    entry = check_audit(world, key, verifier, [entry for _, entry in found])
    before = next(record for record in key.records[key.home] if record and record.open_verification)
    key.store(key.home, (record for record, expected in found if expected == entry))
    after = key.records[key.home][0]
    if after and entry:
        hand_over(world, key, verifier, before, after)
    if after and (entry or "code" not in response) and not response.get("replayed"):
        count_ending(world, key, verifier, before, ending, response)
    check_listed(world, key)


def result_of(ending: Ending) -> str | None:
    """Returns how an ending is audited. An extension is not."""
    action, body = ending
    results = {"complete": "happened", "release": "failed"}
    return "not-happened" if body.get("not_happened") else results.get(action)


def hand_over(world: World, key: Key, verifier: Verifier, before: Record, after: Record) -> None:
    """Gives the token of the verification that has ended to the record's grant, or to a new one."""
    if after.attempt != before.attempt:
        key.update_grants(replace(before, state="released", ends=world.now), before.owners)
        grant = Grant(key.home, verifier.fence, after, after.request, lease_end=after.ends)
        world.audit.fences.add((grant.decided_in, grant.fence))
        check_exclusive(key, grant)
        key.add_grant(grant)
    key.grants[after.first_seen].tokens.append(verifier.token)
    if after.attempt == before.attempt and after.state != before.state:
        for grant in (key.grants[owner] for owner in after.owners):
            grant.record = replace(grant.record, attempt=after.attempt, expires=after.expires)
        key.update_grants(after, after.owners)


def count_ending(
    world: World, key: Key, verifier: Verifier, before: Record, ending: Ending, response: Json
) -> None:
    result = "exhausted" if "code" in response else result_of(ending) or "extended"
    cases = [f"released-{ending[1].get('kind', 'failed')}" if result == "failed" else result]
    if before.verification and before.verification.ends <= world.now:
        cases.append("after-lease")
    if len(key.topic.policies_since(verifier.started_at)) > 1:
        cases.append("after-topic-change")
    world.cases.update(f"verify:{case}" for case in cases)


def send_revoked(world: World, key: Key, token: str, ending: Ending) -> None:
    """The operators' region reaches the home of every token."""
    action, body = ending
    path, request = f"/v1/claims/{action}", {"claim_token": token} | body
    response = world.post(key, world.operator, path, request, note="with a revoked token")
    require("verify-fenced", [LEASE_LOST], response)
    world.cases["verify:revoked-token"] += 1


def check_listed(world: World, key: Key) -> None:
    if not key.in_transit(world.cluster.reaches, world.now):
        path = f"/v1/claims?limit=1000&topic={key.topic.name}"
        claims = world.cluster.apis[world.operator].list(path, "claims")
        own = [c for c in claims if (c["topic"], c["group"], c.get("key")) == key.id]
        held_claims.check_key(world, key, [claim for claim in own if not claim["expires_at"]])


def note_export(world: World, home: str) -> None:
    """A home that has moved may have lost its verifications' leases, and when they ended."""
    for key in world.all_keys:
        options = key.records.get(home, [])
        lost = [
            replace(r, verification=replace(r.verification, ends=0, is_open=False))
            for r in options
            if r and r.verification
        ]
        if lost:
            key.store(home, [*options, *lost])
