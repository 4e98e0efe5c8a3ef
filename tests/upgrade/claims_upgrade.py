"""Checks the claims and results of the last second before 0.5.0 stops.

That release keeps the texts of such claims (their groups, keys and owners) in dedup.packed_texts,
which the migration drops. A frozen clock keeps its programs from moving them elsewhere.
"""

import argparse
import time
from dataclasses import replace
from pathlib import Path

from testkit import Instance, Json
from testkit.deployment import DAY_MS, Deployment, deploy

from steps import completion, is_subset, pick

SHORT_LEASE_MS, LONG_LEASE_MS = 1_000, 600_000
TOPIC: Json = {"window_ms": DAY_MS, "lease_ms": LONG_LEASE_MS}
TOPICS = {"orders": TOPIC, "payments": TOPIC | {"on_failure": "hold"}}
NEW_KEYS = 20
# Parts of the statements with which an instance writes to a segment itself.
DIRECT_WRITES = ["INSERT INTO dedup.claims_s", "UPDATE dedup.claims_s"]
PACKED_KEYS = """
SELECT text.key FROM dedup.packed_texts pack, dedup.current_texts(pack) text ORDER BY 1
"""


def expect(response: Json, **expected: object) -> None:
    assert is_subset(expected, response), (expected, response)


def claim(instance: Instance, topic: str, key: str, **fields: object) -> Json:
    body = {"key": key, "group": "billing", **fields}
    return instance.call("POST", f"/v1/topics/{topic}/claims", body)


def grant(instance: Instance, topic: str, key: str, **fields: object) -> Json:
    """Returns the response, with the fields by which a list shows the claim."""
    owner = f"owner of {key}"
    response = claim(instance, topic, key, owner=owner, request_id=key, **fields)
    expect(response, verdict="first")
    return response | {"topic": topic, "group": "billing", "key": key, "owner": owner}


def complete(instance: Instance, granted: Json) -> None:
    body = completion(granted, result={"body": granted["key"]})
    expect(instance.call("POST", "/v1/claims/complete", body), state="done", replayed=False)


def expect_results(instance: Instance, grants: list[Json]) -> None:
    for granted in grants:
        response = claim(instance, granted["topic"], granted["key"])
        result = {"body": granted["key"]}
        expect(response, verdict="duplicate", fence=granted["fence"], result=result)


def expect_listed(instance: Instance, state: str, grants: list[Json]) -> None:
    def describe(claims: list[Json]) -> list[Json]:
        fields = "topic", "group", "key", "owner", "attempt", "fence"
        return [pick(each, *fields) for each in sorted(claims, key=lambda each: each["fence"])]

    listed = instance.call("GET", f"/v1/claims?state={state}")["claims"]
    assert describe(listed) == describe(grants), listed


def grant_new_keys(new: Deployment, instance: Instance) -> list[Json]:
    """An instance's first calls use SQL functions. Later ones need privileges on the segment."""
    log = new.directory / "postgres.log"
    start, grants = len(log.read_text()), []
    for number in range(NEW_KEYS):
        grants.append(grant(instance, "orders", f"eu:new-{number}"))
        complete(instance, grants[-1])
    statements = log.read_text()[start:]
    assert "permission denied" not in statements, "the instance lacks a privilege"
    for write in DIRECT_WRITES:
        assert write in statements, f"the instance has never run {write}"
    return grants


def upgrade(old: Deployment, new: Deployment, *, rotate: bool) -> None:
    """With `rotate`, the claims are no longer in the current segment when 0.5.0 stops."""
    old.reset()
    now_ms = int(time.time() * 1000)
    old.freeze_clock(now_ms)
    with old.serve() as instance:
        for name, settings in TOPICS.items():
            instance.call("PUT", f"/v1/topics/{name}", settings)
        claim(instance, "orders", "eu:taken-over", owner="crashed", lease_ms=SHORT_LEASE_MS)
        now_ms += 5 * SHORT_LEASE_MS
        old.freeze_clock(now_ms)
        takeover = grant(instance, "orders", "eu:taken-over")
        expect(takeover, attempt=2, previous={"owner": "crashed", "ended": "lapsed"})
        running = [takeover, *(grant(instance, topic, f"eu:open-{topic}") for topic in TOPICS)]
        held = grant(instance, "payments", "eu:held", lease_ms=SHORT_LEASE_MS)
        lapsed = grant(instance, "orders", "eu:lapsed", lease_ms=SHORT_LEASE_MS)
        done = [grant(instance, topic, f"eu:done-{topic}") for topic in TOPICS]
        for granted in done:
            complete(instance, granted)
    if rotate:
        segment = old.sql("SELECT current_segment FROM dedup.layout")
        old.run_janitor(f"current_segment <> {segment} FROM dedup.layout", segment_ms=1000)
    unfinished, packed = [*running, held, lapsed], old.sql(PACKED_KEYS).split()
    assert set(packed) == {granted["key"] for granted in unfinished}, packed

    new.dedup("migrate", "--owner", "dedup_owner")
    # The migration has restored the real clock.
    new.freeze_clock(now_ms)
    with new.serve() as instance:
        expect_listed(instance, "in_progress", unfinished)
        expect_results(instance, done)
        # No new janitor has run, so the segment has only the migration's grants. After the
        # rotation, an instance would not write to it until the sealed segment has a Bloom filter.
        if not rotate:
            done += grant_new_keys(new, instance)
        for granted in unfinished:
            response = claim(instance, granted["topic"], granted["key"])
            expect(response, verdict="in_progress", owner=granted["owner"])

        new.freeze_clock(now_ms + 2 * SHORT_LEASE_MS)
        expect_listed(instance, "in_progress", running)
        expect_listed(instance, "in_doubt", [held])
        expect(claim(instance, "payments", held["key"]), verdict="in_doubt")
        retry = claim(instance, "orders", lapsed["key"])
        expect(retry, verdict="first", attempt=2, previous=pick(lapsed, "owner"))
        replay = grant(instance, "orders", takeover["key"])
        expect(replay, replayed=True, **pick(takeover, "fence", "attempt", "previous"))

        for granted in [*running, held, lapsed | retry]:
            complete(instance, granted)
            done.append(granted)
        expect_listed(instance, "in_progress", [])
        expect_listed(instance, "in_doubt", [])
    # A new instance has nothing cached.
    with new.serve() as instance:
        expect_results(instance, done)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("old_executable", type=Path, help="the release to upgrade from")
    parser.add_argument("new_executable", type=Path, help="the release to upgrade to")
    arguments = parser.parse_args()
    with deploy(arguments.old_executable.resolve(), ["eu"], log_statement="all") as old:
        for rotate in (False, True):
            upgrade(old, replace(old, executable=arguments.new_executable.resolve()), rotate=rotate)
    print("PASS: every open claim kept its key, owner and token, and every result was returned")


if __name__ == "__main__":
    main()
