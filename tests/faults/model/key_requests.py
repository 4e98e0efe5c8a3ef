"""Checks and claims. Each operation returns its kind, or `None` if it cannot run now."""

from dataclasses import asdict

from testkit import Json

from clock import STEP_MS
from cluster import REGIONS
from conflicts import check_exclusive
from grants import Grant
from keys import Key
from records import Record, Request, decide, decide_archived
from report import ViolationError, matches, require, unexpected
from topics import LEASES_MS, WINDOWS_MS
from world import UnknownOutcomeError, World

UNAVAILABLE = "unavailable"


def check(world: World, key: Key) -> str | None:
    return "check" if send(world, key, new_request(world, lease_ms=None)) else None


def claim(world: World, key: Key) -> str | None:
    request = new_request(world, world.random.choice(LEASES_MS))
    return "claim" if send(world, key, request) else None


def claim_by_sql(world: World, key: Key) -> str | None:
    request = new_request(world, world.random.choice(LEASES_MS))
    return "sql-claim" if send(world, key, request, by_sql=True) else None


def retry(world: World, key: Key) -> str | None:
    """Repeats a request that was granted, with its request id."""
    if not key.grants:
        return None
    grant = world.recent(list(key.grants.values()))
    return "retry" if send(world, key, grant.request) else None


def new_request(world: World, lease_ms: int | None) -> Request:
    random = world.random
    window_ms = random.choice(WINDOWS_MS) if random.random() < 0.25 else None
    is_dated = window_ms is None and random.random() < 0.1
    return Request(
        request_id=f"r{world.operations.total()}",
        lease_ms=lease_ms,
        fingerprint=random.choices([None, "a", "b"], weights=[5, 4, 1])[0],
        window_ms=window_ms,
        sent_at=world.clock.step_start - random.randrange(12) * STEP_MS if is_dated else None,
        owner=f"w{world.operations.total()}" if lease_ms else None,
    )


def deciders(world: World, key: Key, region: str) -> set[str]:
    """Returns the homes that may decide a request in a region, and `UNAVAILABLE` for a 503."""
    consistency = key.topic.policy.consistency
    home = key.home if world.cluster.reaches(region, key.home) else UNAVAILABLE
    unsent = [grant for grant in key.journal if grant.decided_in == region]
    if region == key.home:
        return {home}
    if consistency == "eventual":
        return {region, home} if region in key.deferring else {region}
    if any(not grant.forgotten_at and not grant.may_be_forgotten for grant in unsent):
        return {region}
    if home == UNAVAILABLE and consistency == "available":
        return {region}
    return {region, home} if unsent else {home}


def is_racing(world: World, key: Key, region: str) -> bool:
    """Returns whether the response depends on when a journal entry is delivered."""
    in_transit = key.in_transit(world.cluster.reaches, world.now)
    is_leaving = any(g.decided_in == region and g.record.state == "in_progress" for g in in_transit)
    return is_leaving or bool(in_transit and key.home in deciders(world, key, region))


def send(world: World, key: Key, request: Request, *, by_sql: bool = False) -> bool:
    if world.random.random() < 0.4:
        key.region = world.random.choice(REGIONS)
    region = key.home if by_sql else key.region or key.home
    if is_racing(world, key, region):
        return False
    allowed = deciders(world, key, region)
    path = f"/v1/topics/{key.topic.name}/{'claims' if request.lease_ms else 'checks'}"
    response = world.post(
        key, region, path, body_of(key, request), may_fail=UNAVAILABLE in allowed, by_sql=by_sql
    )
    if response.get("http_status") != 503:
        check_response(world, key, region, allowed, request, response)
    return True


def body_of(key: Key, request: Request) -> Json:
    fields = {name: value for name, value in asdict(request).items() if value is not None}
    return {"key": key.name, "group": key.group} | fields


def check_response(
    world: World, key: Key, region: str, allowed: set[str], request: Request, response: Json
) -> None:
    """`allowed` holds the key's `deciders` from before the request."""
    decider = response.get("decided_in", key.home)
    if response.get("tier") in ("local", "hot"):
        check_cached(world, key, region, request, response)
    elif decider in allowed:
        check_decision(world, key, decider, request, response)
    elif decider == region and key.topic.policy.consistency == "available":
        # An instance that stalls for two seconds takes a reachable home for unreachable.
        raise UnknownOutcomeError
    else:
        raise ViolationError("routing", "the wrong home decided", f"expected one of {allowed}")


def check_cached(world: World, key: Key, region: str, request: Request, response: Json) -> None:
    """A cache goes by the last time that its instance heard from the home."""
    heard = world.heard.get((region, key.home), 0)
    expected = [
        option
        for record, users in key.cached.items()
        if key.is_live(record, heard) and (users is None or region in users)
        for option, _ in outcomes(key, record, request, heard, response)
    ]
    require("cache", expected or [{"verdict": "no cached response"}], response)


def outcomes(
    key: Key, record: Record | None, request: Request, now: int, actual: Json
) -> list[tuple[Json, Record | None]]:
    """Returns each allowed response, with the record after it."""
    decided: list[tuple[Json, Record | None]] = [decide(record, request, key.topic.policy, now)]
    if record and key.is_live(record, now):
        return decided + [(body, record) for body in decide_archived(record, request, actual)]
    if request.sent_at is None:
        return decided
    windows = [policy.window_ms for policy in key.topic.policies_since(request.sent_at)]
    too_late = ({"verdict": "outside_window"}, record)
    if now >= request.sent_at + min(windows[0], windows[-1]):
        return [too_late]
    # The docs do not say whether a window counts that was set and replaced since.
    return [*decided, too_late] if now >= request.sent_at + min(windows) else decided


def check_decision(world: World, key: Key, decider: str, request: Request, response: Json) -> None:
    now = world.now
    options = [
        o for record in key.records[decider] for o in outcomes(key, record, request, now, response)
    ]
    found = [record for expected, record in options if matches(expected, response)]
    grant = None
    if response.get("verdict") == "first" and not response["replayed"]:
        record = found[0] if found else None
        record = record or decide(None, request, key.topic.policy, now)[1]
        grant = Grant(decider, response["fence"], record, request, lease_end=record.ends)
        world.audit.fences.add((grant.decided_in, grant.fence))
        check_exclusive(key, grant)
    if not found:
        raise unexpected("verdict", [expected for expected, _ in options], response)
    if found[0] and response.get("verdict") == "in_doubt" and now >= found[0].expires:
        world.cases[f"held:after-window-{'home' if decider == key.home else 'fallback'}"] += 1
    # SQL reports no tier, but only an archive omits the time.
    if response.get("verdict") == "mismatch" and "first_seen_at" not in response:
        world.cases[f"archived:mismatch-{'rest' if 'tier' in response else 'sql'}"] += 1
    key.store(decider, found)
    if response.get("verdict") == "in_doubt" and decider == key.home and "fence" in response:
        if found[0] and found[0].verification:
            require("verify-fence", [{"fence": found[0].verification.record_fence}], response)
        key.note_fence(response["fence"])
    if grant:
        key.add_grant(grant)
    if (token := response.get("claim_token")) and found[0]:
        key.update_grants(found[0], found[0].owners)
        key.grants[found[0].first_seen].tokens.append(token)
