"""Waits for background work, then checks the homes' records, conflicts and held claims.

The SQL in this file only tells the test when to continue. Every check uses the REST API.
"""

from collections.abc import Iterable
from itertools import product

from testkit import Json, wait_until

from cluster import REGIONS
from held_claims import check_list
from keys import ABANDONED_AFTER_MS, Key
from records import (
    Record,
    archived_fingerprints,
    describe_archived,
    describe_verification,
    state_for_operator,
)
from report import matches, show, unexpected
from world import World

# A region decides in place of an unreachable home for at least this long, in home time.
STAND_IN_MS = 1_000


def sql_array(names: Iterable[str]) -> str:
    return f"'{{{','.join(names)}}}'::text[]"


def reached_homes(world: World, region: str) -> list[str]:
    return [home for home in REGIONS if world.cluster.reaches(region, home)]


def wait_for_journals(world: World) -> None:
    eventual = sql_array(t.name for t in world.topics if t.policy.consistency == "eventual")
    world.cluster.wake_instances()

    def is_sent(region: str) -> bool:
        session, homes = world.cluster.sessions[region], sql_array(reached_homes(world, region))
        since = session.value(
            f"SELECT max(since_ms) FROM dedup.sides WHERE apart AND for_home = ANY ({homes})"
        )
        if since and world.now <= int(since) + STAND_IN_MS:
            world.clock.tick(STAND_IN_MS + 1)
        # An open claim that stays in its region has a negative id.
        waiting = session.value(
            f"SELECT count(*) FROM dedup.journal WHERE for_home = ANY ({homes}) AND (id > 0"
            f" OR topic <> ALL ({eventual}) OR ends_ms < {world.now - ABANDONED_AFTER_MS})"
        )
        return not since and waiting == "0"

    try:
        wait_until(lambda: all(map(is_sent, REGIONS)), what="journals to be delivered")
    except TimeoutError:
        for region, table in product(REGIONS, ["sides", "journal"]):
            rows = world.cluster.sessions[region].value(f"SELECT jsonb_agg(t) FROM dedup.{table} t")
            print(f"{table} of {region} at {world.now}: {rows}", flush=True)
        raise


def wait_for_forgets(world: World) -> None:
    """Waits until every connected instance and stand-in has read every home's forget log."""
    sessions = world.cluster.sessions

    def is_read(home: str) -> bool:
        regions = set(REGIONS) - world.unreached(home)
        position = sessions[home].value(
            "SELECT (dedup.incarnation(), pos) FROM dedup.forget_position"
        )
        readers = sessions[home].value(
            "SELECT count(DISTINCT region) FROM dedup.feeds"
            f" WHERE (incarnation, pos) >= {position} AND region = ANY ({sql_array(regions)})"
        )
        behind = (
            f"SELECT count(*) FROM dedup.sides WHERE for_home = '{home}' AND at_once"
            f" AND (heard_incarnation, heard_pos) < {position}"
        )
        return int(readers) == len(regions) and all(
            sessions[region].value(behind) == "0" for region in regions
        )

    wait_until(lambda: all(map(is_read, REGIONS)), what="forget logs to be read")


def wait_for_links(world: World) -> None:
    """Waits until each instance reports exactly the homes as up that it can reach."""
    for region, api in world.cluster.apis.items():

        def is_current(body: Json, region: str = region) -> bool:
            up = [home["name"] for home in body["homes"] if home["state"] == "up"]
            return up == reached_homes(world, region)

        api.call("GET", "/v1/regions", until=is_current)


def settle(world: World, *, relist: bool = False) -> None:
    """Delivers every grant that can be delivered. `relist` reads old conflicts again, too."""
    wait_for_journals(world)
    for key in world.all_keys:
        if grants := key.in_transit(world.cluster.reaches, world.now):
            with world.checking(key):
                arrivals = ", ".join(f"{grant.decided_in} {grant.fence}" for grant in grants)
                key.history.append((world.now, f"* the home receives {arrivals}"))
                check_record(world, key, "reconciliation", key.deliver(grants, world.now))
                key.note_arrivals(world.now)
                world.reconciled.append(key)
    api = world.cluster.apis[world.operator]
    for key, conflicts in world.audit.read(api, world.all_keys, world.now, again=relist).items():
        with world.checking(key):
            world.audit.check(key, conflicts)
    world.audit.finish()
    check_list(world)
    world.retired = [k for k in world.retired if k.journal or k.is_unfinished(world.now)]


def check_record(
    world: World, key: Key, invariant: str, options: Iterable[Record | None] | None = None
) -> str | None:
    """Looks a key up in its home, keeps the options that match, and returns the record's fence."""
    records = list(dict.fromkeys(key.records[key.home] if options is None else options))
    path = f"/v1/topics/{key.topic.name}/records/lookup"
    home = world.post(key, key.home, path, {"key": key.name, "group": key.group})["home"]
    actual = {"state": home["state"]} | home.get("record", {})
    if home["state"] == "expired":
        actual = {"state": "absent"}
    key.history[-1] = (world.now, f"{key.home} lookup -> {show(actual)}")
    expected = [describe(record, key, world.now, actual) for record in records]
    found = [r for r, body in zip(records, expected, strict=True) if matches(body, actual)]
    if not found:
        raise unexpected(invariant, expected, actual)
    key.store(key.home, found)
    key.note_fence(actual.get("fence"))
    return str(actual["fence"]) if "fence" in actual else None


def describe(record: Record | None, key: Key, now: int, actual: Json) -> Json:
    policy = key.topic.policy
    if record is None or not record.is_live(policy, now):
        return {"state": "absent"}
    if archived := describe_archived(record, actual):
        allowed = [fingerprint is not None for fingerprint in archived_fingerprints(record)]
        reported = actual.get("has_fingerprint")
        has_fingerprint = reported if reported in allowed else allowed[0]
        return {"state": "done", "has_fingerprint": has_fingerprint} | archived
    state = state_for_operator(record, policy, now)
    return describe_verification(record, now) | {
        # A lookup does not tell these states apart.
        "state": "in_progress" if state == "lapsed" else state,
        "first_seen_at": record.first_seen,
        "expires_at": record.expires_at(policy, now),
        "ends_at": record.ends,
        "attempt": record.attempt,
        "outcome": record.outcome if record.state == "done" else None,
    }
