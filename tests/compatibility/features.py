"""Stores the kinds of data that only some releases support."""

from collections.abc import Callable

from testkit import wait_until
from testkit.deployment import DAY_MS

from steps import Recording, completion, pick, token


def policies(rec: Recording) -> None:
    body = {"key": "eu:1"}
    rec.topic("limited", max_attempts=1)
    rec.post("/v1/claims/release", token(rec.claim("limited", body)))
    rec.migrated.claim("exhausted attempts", "limited", body, "exhausted")

    rec.topic("held", on_lapse="hold")
    rec.claim("held", {**body, "lease_ms": 1000})
    rec.migrated.claim("claim in doubt", "held", body, "in_doubt")

    rec.topic("observed", mode="observe")
    rec.check("observed", body)
    rec.expect_verdict("observed key", "observed", body, "first", would_be="duplicate")


def issued_keys(rec: Recording) -> None:
    rec.topic("issued", keys="issued")
    used, unused = rec.post("/v1/topics/issued/tokens", {"count": 2})["tokens"]
    rec.check("issued", pick(used, "key"))
    rec.expect_verdict("used issued key", "issued", pick(used, "key"), "duplicate")
    rec.expect_verdict("unused issued key", "issued", pick(unused, "key"), "first")


def ids(rec: Recording) -> None:
    last = rec.post("/v1/ids", {"count": 2})["ids"][-1]
    query = f"""SELECT (id COLLATE "C" > '{last}')::text FROM dedup.next_ids() id"""
    rec.migrated.sql("ids keep rising", query, "true")


def machines(rec: Recording) -> None:
    expect = rec.migrated
    for order in ("arrival", "event_time"):
        path = f"/v1/machines/{order}"
        definition = {
            "initial": "created",
            "final": ["shipped"],
            "transitions": {"created": {"pay": "paid"}, "paid": {"ship": "shipped"}},
            "order": order,
            "window_ms": 365 * DAY_MS,
        }
        rec.instance.call("PUT", path, definition)
        rec.machines[order] = definition
        expect.get(f"{order}: machine", path, definition)

        entity = {"entity": "eu:order-1"}
        now_ms = int(rec.deployment.sql("SELECT dedup.now_ms()"))
        time = {"occurred_at": now_ms} if order == "event_time" else {}
        pay = {**entity, **time, "event": "pay", "event_id": "event-1"}
        ship = {**entity, **time, "event": "ship", "event_id": "event-2"}
        rec.post(f"{path}/events", pay)
        stored = rec.post(f"{path}/entities/lookup", entity)
        for steps in (rec.migrated, rec.imported):
            steps.post(f"{order}: entity", f"{path}/entities/lookup", entity, stored)
            steps.post(f"{order}: same event", f"{path}/events", pay, {"verdict": "duplicate"})
            steps.post(f"{order}: next event", f"{path}/events", ship, {"to": "shipped"})

    leased = {"entity": "eu:order-2", "event": "pay", "event_id": "event-1", "lease_ms": 600_000}
    expect.complete("complete an event's claim", rec.post("/v1/machines/arrival/events", leased))


def fallback_homes(rec: Recording) -> None:
    """Stores conflicts, journal entries and claims that another home granted."""
    deployment = rec.deployment
    rec.topic("eventual", consistency="eventual")
    rec.topic("available", consistency="available")

    rec.post("/v1/claims/release", token(rec.claim("eventual", {"key": "eu:retried"})))
    rec.check("eventual", {"key": "eu:retried"})
    for key in ("eu:conflict", "eu:acknowledged"):
        rec.check("eventual", {"key": key})
    with deployment.serve("us") as us:
        for key in ("eu:from-us", "eu:conflict", "eu:acknowledged"):
            us.call("POST", "/v1/topics/eventual/checks", {"key": key})
            rec.expect_verdict(f"{key} granted in us", "eventual", {"key": key}, "duplicate")
        deployment.wait_for_sql("count(*) = 2 FROM dedup.conflicts")
        deployment.wait_for_sql("count(*) = 0 FROM dedup.journal", "us")
    for conflict in rec.instance.call("GET", "/v1/conflicts")["conflicts"]:
        if conflict["key"] == "eu:acknowledged":
            rec.post(f"/v1/conflicts/{conflict['id']}/acknowledge", {"note": "refunded"})
    rec.expect_unchanged("conflicts", "/v1/conflicts")

    deployment.sql("ALTER DATABASE us ALLOW_CONNECTIONS false")
    deployment.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = 'us'")
    wait_until(
        lambda: rec.check("available", {"key": "us:outage"}),
        what="eu to decide for us",
        ignore=(RuntimeError,),
    )
    moved = rec.claim("available", {"key": "us:moved"})
    deployment.sql("ALTER DATABASE us ALLOW_CONNECTIONS true")
    deployment.wait_for_sql("count(*) = 0 FROM dedup.journal")
    rec.migrated.check("key granted in an outage", "available", {"key": "us:outage"}, "duplicate")
    rec.migrated.complete("complete a claim that moved to its home", moved)

    journaled = rec.claim("eventual", {"key": "us:journaled"})
    rec.migrated.complete("complete a claim in the journal", journaled)


def pinned_topics(rec: Recording) -> None:
    rec.topic("pinned", pinned_region="eu")
    for key in ("order-1", "us:order-1"):
        rec.check("pinned", {"key": key})
        rec.expect_verdict(f"pinned key {key}", "pinned", {"key": key}, "duplicate")
    rec.expect_verdict("pinned key with a prefix", "pinned", {"key": "eu:order-1"}, "first")


def shards(rec: Recording) -> None:
    rec.topic("sharded")
    homes = set()
    for key in [f"pay:{number}" for number in range(6)] + ["pay:{customer-7}-order-1"]:
        home = pick(rec.check("sharded", {"key": key}), "home_region")
        homes.add(home["home_region"])
        rec.migrated.check(f"sharded key {key}", "sharded", {"key": key}, "duplicate", **home)
        claim = rec.claim("sharded", {"key": key, "group": "claims"})
        rec.migrated.complete(f"complete the claim of {key}", claim)
    if homes != set(rec.deployment.shards["pay"]):
        raise RuntimeError(f"the keys reached only the shards {homes}")


def full_exports(rec: Recording) -> None:
    """Export format 2 also carries results, fingerprints and open claims."""
    rec.topic("exported", keep_results_ms=300 * DAY_MS)
    body = {"key": "eu:done", "fingerprint": "a"}
    result = {"status": 201, "body": "paid"}
    rec.post("/v1/claims/complete", completion(rec.claim("exported", body), result=result))
    rec.imported.claim("exported result", "exported", body, "duplicate", result=result)
    rec.imported.claim("exported fingerprint", "exported", body | {"fingerprint": "b"}, "mismatch")
    claim = rec.claim("exported", {"key": "eu:open"})
    rec.imported.complete("complete an exported claim", claim)


def statistics(rec: Recording) -> None:
    rec.topic("counted")
    for key in ("eu:1", "eu:2", "eu:1"):
        rec.check("counted", {"key": key})
    rec.deployment.sql("SELECT FROM dedup.check('counted', 'eu:sql')", user="dedup_caller")
    rec.deployment.wait_for_sql("counts[1] = 3 FROM dedup.stats_totals WHERE topic = 'counted'")
    counts = {"region": "eu", "home_region": "eu", "first": 3, "duplicate": 1}
    rec.migrated.get("stored statistics", "/v1/stats?period=24h&topic=counted", {"stats": [counts]})


def ownership_maps(rec: Recording) -> None:
    """Waits for the maps. A release that misreads one suspends its home, which fails every step."""
    for home in rec.deployment.homes:
        rec.deployment.wait_for_sql("map <> '{}' AND checkpoint > 0 FROM dedup.ownership", home)


def inbox_keys(rec: Recording) -> None:
    """Consumers compare their inbox rows with a claim's `key_id` and the time of a forget."""
    rec.topic("inbox")
    body = {"key": "eu:forgotten"}
    key_id = pick(rec.claim("inbox", body), "key_id")
    rec.operate("inbox", "records/forget", **body)
    path, keys = "/v1/topics/inbox/records/last-forgotten", {"keys": [body["key"], "eu:unknown"]}
    times = rec.post(path, keys)
    for steps in (rec.migrated, rec.imported):
        steps.post("time of a forget", path, keys, times)
        steps.claim("key id", "inbox", body, "first", **key_id)


def held_failures(rec: Recording) -> None:
    """Stores a held failure, and a claim that a release of the kind `not_started` can undo."""
    rec.topic("failures", on_failure="hold")
    failed, retried = {"key": "eu:failed"}, {"key": "eu:retried"}
    rec.post("/v1/claims/release", {**token(rec.claim("failures", failed)), "note": "timeout"})
    rec.post("/v1/claims/release", {**token(rec.claim("failures", retried)), "kind": "no_effect"})
    unstarted = {**token(rec.claim("failures", retried)), "kind": "not_started"}
    for steps in (rec.migrated, rec.imported):
        steps.claim("held failure", "failures", failed, "in_doubt")
        steps.post("undo a claim", "/v1/claims/release", unstarted, {"state": "released"})
        steps.claim("attempt of an undone claim", "failures", retried, "first", attempt=2)


def inbox_receipts(rec: Recording) -> None:
    rec.topic("receipts")
    body, receipt = {"key": "eu:1"}, "0123456789abcdef"
    claim = rec.claim("receipts", body)
    rec.post("/v1/claims/complete", completion(claim, inbox_receipt=receipt))
    for steps in (rec.migrated, rec.imported):
        steps.claim("inbox receipt", "receipts", body, "duplicate", inbox_receipt=receipt)


def packed_texts(rec: Recording) -> None:
    """Claims in a batch keep their keys and owners in one shared row for their first seconds."""
    rec.topic("packed")
    items = [{"key": f"eu:{number}", "owner": "packer"} for number in range(8)]
    claims = rec.post("/v1/topics/packed/claims/batch", {"items": items})["results"]
    rec.deployment.wait_for_sql("count(*) > 0 FROM dedup.packed_texts")
    for steps in (rec.migrated, rec.imported):
        steps.claim("owner of a packed claim", "packed", items[0], "in_progress", owner="packer")
        steps.complete("complete a packed claim", claims[1])


# A function runs if the release has this command or flag.
BY_COMMAND: dict[str, Callable[[Recording], None]] = {
    "topics create --pinned-region": pinned_topics,
    "reshard": shards,
    "export --format": full_exports,
    "stats --period": statistics,
    "recover": ownership_maps,
    "topics create --on-failure": held_failures,
}
# A function runs if the release's OpenAPI document has its route.
BY_ROUTE: dict[str, Callable[[Recording], None]] = {
    "/v1/topics/{topic}/records/resolve": policies,
    "/v1/topics/{topic}/tokens": issued_keys,
    "/v1/ids": ids,
    "/v1/machines": machines,
    "/v1/topics/{topic}/records/last-forgotten": inbox_keys,
    "/v1/conflicts": fallback_homes,
}
# A function runs if the release's schema has this table and column.
BY_COLUMN: dict[tuple[str, str], Callable[[Recording], None]] = {
    ("journal", "inbox_receipt"): inbox_receipts,
    ("packed_texts", "digests"): packed_texts,
}
