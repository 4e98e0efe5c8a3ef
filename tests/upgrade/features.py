"""Stores the data of each feature, with the steps that read it back."""

from concurrent.futures import ThreadPoolExecutor
from itertools import count

from testkit import Json, wait_until
from testkit.deployment import DAY_MS

from steps import Recording, completion, pick, token

# Both end before the frozen time at which the steps run.
SHORT_CLAIM = {"lease_ms": 1000, "window_ms": 1000}


def store(rec: Recording) -> None:
    pinned_topics(rec)
    shards(rec)
    full_exports(rec)
    statistics(rec)
    ownership_maps(rec)
    policies(rec)
    held_failures(rec)
    verifications(rec)
    held_past_window(rec, "open")
    late_hold_policy(rec)
    audit_details(rec)
    used_groups(rec)
    issued_keys(rec)
    ids(rec)
    machines(rec)
    inbox_keys(rec)
    inbox_receipts(rec)
    fallback_homes(rec)
    sampled_rows(rec)
    # These come last, because the rows are unpacked within seconds.
    packed_texts(rec)
    packed_texts_of_two_topics(rec)


def store_before_archiving(rec: Recording, tier: str) -> None:
    archived_details(rec, tier)
    held_past_window(rec, tier)


def policies(rec: Recording) -> None:
    body = {"key": "eu:1"}
    rec.topic("limited", max_attempts=1)
    rec.post("/v1/claims/release", token(rec.claim("limited", body)))
    rec.migrated.claim("exhausted attempts", "limited", body, "exhausted")

    rec.topic("held", on_failure="hold")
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
    """An export also carries results, fingerprints and open claims."""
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
    series = "dedup.stats_totals WHERE topic = 'counted'"
    rec.deployment.wait_for_sql(f"sum(counts[1]) = 3 FROM {series}")
    path = "/v1/stats?period=24h&topic=counted"
    counts = {"region": "eu", "home_region": "eu", "first": 3, "duplicate": 1}
    rec.migrated.get("stored statistics", path, {"stats": [counts]})
    groups = [{"group": "default", "first": 2, "duplicate": 1}, {"sql_callers": True, "first": 1}]
    rec.migrated.get("statistics by group", path, {"groups": groups})


def ownership_maps(rec: Recording) -> None:
    """Waits for the maps. A release that misreads one suspends its home, which fails every step."""
    for home in rec.deployment.homes:
        rec.deployment.wait_for_sql("map <> '{}' AND checkpoint > 0 FROM dedup.ownership", home)


def inbox_keys(rec: Recording) -> None:
    """Consumers compare their inbox rows with a claim's `key_id` and the time of a forget."""
    rec.topic("inbox")
    body = {"key": "eu:forgotten"}
    claim = rec.claim("inbox", body)
    key_id = pick(claim, "key_id")
    rec.operate("inbox", "records/forget", force=True, fence=claim["fence"], **body)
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


def verifications(rec: Recording) -> None:
    """Stores keys in doubt whose verification has failed, is running, or has allowed a retry."""
    rec.topic("verified", on_failure="hold")
    verdicts = {"failed": "in_doubt", "running": "in_doubt", "retried": "in_progress"}
    verifying = {}
    for name in verdicts:
        body = {"key": f"eu:{name}"}
        rec.post("/v1/claims/release", token(rec.claim("verified", body)))
        verifying[name] = rec.claim("verified", {**body, "verify": True, "verify_after_ms": 0})
    rec.post("/v1/claims/release", token(verifying["failed"]))
    rec.post("/v1/claims/extend", {**token(verifying["retried"]), "not_happened": True})
    for steps in (rec.migrated, rec.imported):
        for name, verdict in verdicts.items():
            steps.claim(f"verification: {name}", "verified", {"key": f"eu:{name}"}, verdict)
        steps.complete("complete a verification", verifying["running"])
        steps.complete("complete a verified retry", verifying["retried"])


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


def packed_texts_of_two_topics(rec: Recording) -> None:
    """Concurrent claims share a row even if their topics differ."""
    topics, numbers = ["packed-a", "packed-b"] * 8, count()
    for topic in topics[:2]:
        rec.topic(topic)

    def claim(topic: str) -> None:
        rec.claim(topic, {"key": f"eu:packed-{next(numbers)}", "owner": topic})

    def shared_row() -> str:
        with ThreadPoolExecutor(len(topics)) as pool:
            list(pool.map(claim, topics))
        return rec.deployment.sql(
            "SELECT DISTINCT ON (owner) owner, key FROM dedup.packed_texts,"
            " unnest(owners, keys) AS item (owner, key) WHERE topic_ids[1] <> ANY (topic_ids)"
        )

    for line in wait_until(shared_row, what="claims of two topics in one row").splitlines():
        topic, key = line.split("|")
        for steps in (rec.migrated, rec.imported):
            steps.claim("packed claim", topic, {"key": key}, "in_progress", owner=topic)
            found = {"matches": [{"topic": topic, "state": "in_progress"}]}
            steps.post("topic of a packed claim", "/v1/records/find", {"key": key}, found)


def archived_details(rec: Recording, tier: str) -> None:
    """Completes one key with each combination of the details that an archive keeps."""
    topic = f"{tier}-details"
    rec.topic(topic)
    fingerprint, receipt = {"fingerprint": "a"}, {"inbox_receipt": "fedcba9876543210"}
    details: list[tuple[str, Json, Json]] = [
        ("fingerprint", fingerprint, {}),
        ("receipt", {}, receipt),
        ("both", fingerprint, receipt),
        ("neither", {}, {}),
    ]
    for name, claimed, completed in details:
        body = {"key": f"eu:{name}", **claimed}
        claim = rec.claim(topic, body)
        rec.post("/v1/claims/complete", completion(claim, **completed))
        kept = completed | pick(claim, "first_seen_at") if completed else {}
        other, verdict = body | {"fingerprint": "b"}, "mismatch" if claimed else "duplicate"
        rec.migrated.claim(f"{tier}: {name}, tier", topic, body, "duplicate", tier="cold")
        for steps in (rec.migrated, rec.imported):
            steps.claim(f"{tier}: {name}", topic, body, "duplicate", **kept)
            steps.claim(f"{tier}: {name}, another fingerprint", topic, other, verdict)


def held_past_window(rec: Recording, tier: str) -> None:
    """A held key outlives its window and its segment."""
    topic, keys = f"{tier}-on_failure", ["eu:lapsed", "eu:failed"]
    rec.topic(topic, on_failure="hold")
    rec.claim(topic, {"key": "eu:lapsed", **SHORT_CLAIM})
    rec.post("/v1/claims/release", token(rec.claim(topic, {"key": "eu:failed", **SHORT_CLAIM})))
    listed = {"claims": [{"key": key} for key in keys]}
    for steps in (rec.migrated, rec.imported):
        steps.get(f"{topic}: held keys", f"/v1/claims?topic={topic}&state=in_doubt", listed)
        for key in keys:
            steps.claim(f"{topic}: key past its window", topic, {"key": key}, "in_doubt")


def late_hold_policy(rec: Recording) -> None:
    """A claim that expired before its topic got a hold policy stays expired."""
    topic, body = "held-late", {"key": "eu:1"}
    rec.instance.call("PUT", f"/v1/topics/{topic}", {"window_ms": "forever"})
    expiry = rec.claim(topic, body | SHORT_CLAIM)["expires_at"]
    rec.deployment.wait_for_sql(f"dedup.now() > '{expiry}'::timestamptz + interval '1 second'")
    rec.topic(topic, on_failure="hold")
    rec.migrated.claim("claim that expired before the hold policy", topic, body, "first")


def audit_details(rec: Recording) -> None:
    """The audit log keeps a topic's old and new settings, and the claim that an operator ended."""
    rec.instance.call("PUT", "/v1/topics/audited", {"window_ms": "forever"})
    rec.topic("audited", on_failure="hold")
    claim = rec.claim("audited", {"key": "eu:1", "owner": "worker-1"})
    rec.post("/v1/claims/release", {**token(claim), "note": "timeout"})
    rec.operate("audited", "records/resolve", key="eu:1", **{"as": "succeeded"})
    rec.expect_unchanged("audit of a topic", "/v1/audit?topic=audited")
    rec.expect_verdict("resolved key", "audited", {"key": "eu:1"}, "duplicate")


def used_groups(rec: Recording) -> None:
    """A search finds a key without its group, because the topic's groups are stored."""
    rec.topic("grouped")
    body = {"key": "eu:grouped"}
    rec.check("grouped", {**body, "group": "shipping"})
    rec.deployment.wait_for_sql("count(*) > 0 FROM dedup.topic_groups WHERE grp = 'shipping'")
    found = {"matches": [{"topic": "grouped", "group": "shipping"}]}
    rec.migrated.post("key of a stored group", "/v1/records/find", body, found)


def sampled_rows(rec: Recording) -> None:
    """Waits for the samples. A release that misreads one suspends its home for lost rows."""
    rec.deployment.wait_for_sql("count(digest) > 0 FROM dedup.sampled_rows")
