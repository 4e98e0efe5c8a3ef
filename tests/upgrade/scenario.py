"""Stores keys and claims in every tier, and forgets some of them."""

from testkit import Json
from testkit.deployment import DAY_MS

import features
from steps import Recording, completion, pick, token

RESULT = {"status": 201, "media_type": "text/plain", "headers": {"location": "/7"}, "body": "paid"}
# A claim token contains its topic. The first character of this name is also a valid length, so a
# reader that confuses the formats of tokens would misread it.
LONG_TOPIC = "long-" + "x" * 125


def store(rec: Recording) -> None:
    """Fills a merged archive, a plain archive, a sealed segment and the open segment."""
    rec.topic("orders", default_region="eu", keep_key="always")
    rec.topic("payments", window_ms=365 * DAY_MS, keep_results_ms=300 * DAY_MS)
    rec.topic("private", keep_key="never")
    rec.deployment.dedup("raise-epoch", "--home=eu", "--owner=dedup_owner", "--reason=fixture")

    done_keys(rec, "merged")
    features.store_before_archiving(rec, "merged")
    rotate(rec, archive=True)
    # The janitor merges four archives into one.
    for number in range(3):
        imported_key(rec, f"eu:imported-{number}", "cold")
    rec.deployment.run_janitor("bool_and(level = 1 AND state = 'live') FROM dedup.archives")

    done_keys(rec, "archived")
    features.store_before_archiving(rec, "archived")
    carried = rec.claim("payments", {"key": "eu:carried"})
    rec.migrated.complete("complete a claim that outlived its segment", carried)
    rotate(rec, archive=True)

    for tier in ("sealed", "open"):
        done_keys(rec, tier)
        retries(rec, tier)
        open_claims(rec, tier)
        if tier == "sealed":
            rotate(rec, archive=False)

    imported_key(rec, "eu:imported-warm", "warm")
    for tier in ("merged", "archived", "sealed", "open"):
        body = {"key": f"eu:{tier}-forgotten"}
        rec.operate("payments", "records/forget", **body)
        rec.expect_verdict(f"{tier}: forgotten key", "payments", body, "first")
    ended_claims(rec)
    sql_callers(rec)
    forgotten_groups(rec)
    forget_jobs(rec)
    deleted_topic(rec)


def rotate(rec: Recording, *, archive: bool) -> None:
    segment = rec.deployment.sql("SELECT current_segment FROM dedup.layout")
    row = f"FROM dedup.segments WHERE segment_id = {segment}"
    rec.deployment.run_janitor(f"filter_id IS NOT NULL {row}", segment_ms=1000)
    if archive:
        is_archived = f"NOT EXISTS (SELECT {row} AND (state <> 'cold' OR parted))"
        rec.deployment.run_janitor(is_archived, warm_ms=0)


def imported_key(rec: Recording, key: str, tier: str) -> None:
    file = rec.deployment.directory / "keys.txt"
    file.write_text(f"{key}\n")
    rec.deployment.dedup("import", "--topic=payments", f"--into={tier}", file)
    rec.expect_verdict(f"imported key {key}", "payments", {"key": key}, "duplicate")


def done_keys(rec: Recording, tier: str) -> None:
    for name, topic, body in [
        ("key without a prefix", "orders", {"key": f"{tier}-größe"}),
        ("key of a group", "payments", {"key": f"eu:{tier}", "group": "billing"}),
        ("key without stored text", "private", {"key": f"eu:{tier}"}),
    ]:
        rec.check(topic, body)
        rec.expect_verdict(f"{tier}: {name}", topic, body, "duplicate")
    rec.expect_verdict(f"{tier}: another group", "payments", {"key": f"eu:{tier}"}, "first")
    rec.check("payments", {"key": f"eu:{tier}-forgotten"})

    key = f"order:{tier}"
    rec.check("orders", {"key": f"eu:{key}"})
    rec.expect_verdict(f"{key} in full", "orders", {"key": f"eu:{key}"}, "duplicate")
    query = f"SELECT verdict FROM dedup.check('orders', 'eu:{key}')"
    rec.migrated.sql(f"{key} in SQL", query, "duplicate")

    for outcome, result in [("succeeded", RESULT), ("failed", {"body_base64": "AP8="})]:
        body = {"key": f"eu:{tier}-{outcome}"}
        stored = {"outcome": outcome, "result": result}
        rec.post("/v1/claims/complete", token(rec.claim("payments", body)) | stored)
        rec.migrated.claim(f"{tier}: {outcome} result", "payments", body, "duplicate", **stored)
        rec.imported.check(f"{tier}: {outcome}", "payments", body, "duplicate", outcome=outcome)


def retries(rec: Recording, tier: str) -> None:
    """Covers the stored hashes of request ids, fingerprints and results."""
    expect = rec.migrated
    body = {"key": f"eu:{tier}-retried", "request_id": "request-1", "fingerprint": "a"}
    first = pick(rec.check("payments", body), "fence", "first_seen_at")
    expect.check(f"{tier}: same request id", "payments", body, "first", replayed=True, **first)
    body = body | {"request_id": "request-2"}
    expect.check(f"{tier}: same fingerprint", "payments", body, "duplicate", **first)
    expect.check(f"{tier}: mismatch", "payments", body | {"fingerprint": "b"}, "mismatch")

    path = "/v1/claims/complete"
    done = completion(rec.claim("payments", {"key": f"eu:{tier}-completed"}), result=RESULT)
    rec.post(path, done)
    expect.post(f"{tier}: same completion", path, done, {"replayed": True})
    expect.post(f"{tier}: another result", path, done | {"result": {"body": "x"}}, {}, 409)


def open_claims(rec: Recording, tier: str) -> None:
    expect = rec.migrated
    for group in ("default", "billing"):
        name = f"{tier}, group {group}"
        body = {"key": f"eu:{tier}-claimed", "group": group}
        request = body | {"owner": "worker-1", "request_id": "request-1"}
        claim = rec.claim("payments", request)
        expect.claim(f"{name}: open claim", "payments", body, "in_progress", owner="worker-1")
        expect.claim(f"{name}: retried claim", "payments", request, "first", fence=claim["fence"])
        expect.post(f"{name}: extend", "/v1/claims/extend", token(claim), {"state": "in_progress"})
        expect.complete(f"{name}: complete", claim)
        expect.claim(f"{name}: completed", "payments", body, "duplicate", fence=claim["fence"])
        rec.imported.claim(f"{name}: open claim after an import", "payments", body, "in_progress")
    claim = rec.claim("private", {"key": f"eu:{tier}-claimed"})
    expect.post(f"{tier}: release", "/v1/claims/release", token(claim), {"state": "released"})


def ended_claims(rec: Recording) -> None:
    released = rec.claim("payments", {"key": "eu:released"})
    rec.post("/v1/claims/release", token(released) | {"note": "try later"})
    evicted = rec.claim("payments", {"key": "eu:force-released"})
    rec.operate("payments", "records/force-release", key="eu:force-released")
    lapsed = rec.claim("payments", {"key": "eu:lapsed", "lease_ms": 1000})
    for name, claim, previous in [
        ("released", released, {"ended": "released", "note": "try later"}),
        ("force-released", evicted, {"ended": "released"}),
        ("lapsed", lapsed, {"ended": "lapsed"}),
    ]:
        body = {"key": f"eu:{name}"}
        rec.migrated.claim(f"{name} claim", "payments", body, "first", attempt=2, previous=previous)
        expect_lease_lost(rec, f"token of a {name} claim", claim)

    body = {"key": "eu:forgotten-claim"}
    claim = rec.claim("payments", body)
    rec.operate("payments", "records/forget", force=True, fence=claim["fence"], **body)
    expect_lease_lost(rec, "token of a forgotten claim", claim)

    rec.check("payments", {"key": "eu:expired", "window_ms": 1000})
    rec.migrated.check("expired key", "payments", {"key": "eu:expired"}, "first")

    claim = rec.claim("payments", {"key": "eu:large"})
    rec.post("/v1/claims/complete", completion(claim, result={"body": "x" * 70_000}))
    query = "SELECT result_omitted::text FROM dedup.claim('payments', 'eu:large')"
    rec.migrated.sql("result that was too large to store", query, "true")


def expect_lease_lost(rec: Recording, name: str, claim: Json) -> None:
    rec.migrated.post(name, "/v1/claims/complete", completion(claim), {"code": "lease-lost"}, 409)


def sql_callers(rec: Recording) -> None:
    rec.topic(LONG_TOPIC)
    claim = rec.claim(LONG_TOPIC, {"key": "eu:rest"})
    rec.migrated.complete("complete a claim of a long topic", claim)
    for name, topic in [("short topic", "payments"), ("long topic", LONG_TOPIC)]:
        query = f"SELECT claim_token FROM dedup.claim('{topic}', 'eu:sql', grp => 'billing')"
        text = rec.deployment.sql(query, user="dedup_caller")
        for action, state in [("extend", "in_progress"), ("complete", "done")]:
            query = f"SELECT state FROM dedup.{action}('{text}')"
            rec.migrated.sql(f"{name}: {action} in SQL", query, state)
    query = f"SELECT (fence > '{claim['fence']}')::text FROM dedup.check('payments', 'eu:new')"
    rec.migrated.sql("fences keep rising", query, "true")


def forgotten_groups(rec: Recording) -> None:
    """Forgets a whole topic and then two of its three groups."""
    rec.topic("reset")
    # An import rejects a topic that exists with other generations than those in the export.
    del rec.topics["reset"]
    rec.check("reset", {"key": "eu:early", "group": "kept"})
    rec.operate("reset", "records/forget-all")
    rec.migrated.check("forgotten topic", "reset", {"key": "eu:early", "group": "kept"}, "first")
    for group in ("kept", "default", "billing"):
        body = {"key": "eu:done", "group": group}
        rec.check("reset", body)
        claim = rec.claim("reset", {"key": "eu:claimed", "group": group})
        if group == "kept":
            rec.migrated.check("key beside forgotten groups", "reset", body, "duplicate")
            rec.migrated.complete("token beside forgotten groups", claim)
        else:
            rec.operate("reset", "records/forget-all", group=group, free_unfinished=1)
            rec.migrated.check(f"key of forgotten group {group}", "reset", body, "first")
            expect_lease_lost(rec, f"token of forgotten group {group}", claim)


def forget_jobs(rec: Recording) -> None:
    body = {"key": "eu:job", "group": "job"}
    since = {"from": rec.check("orders", body)["first_seen_at"]}
    # The job leaves this claim alone, and counts it.
    rec.claim("orders", {"key": "eu:unfinished", "group": "job"})
    done = rec.operate("orders", "forget-jobs", group="job", **since)
    rec.deployment.run_janitor("bool_and(state = 'done') FROM dedup.jobs")
    rec.expect_unchanged("finished job", f"/v1/jobs/{done['job_id']}")
    rec.expect_verdict("key forgotten by a job", "orders", body, "first")
    queued = rec.operate("orders", "forget-jobs", dry_run=True, **since)
    rec.migrated.get("queued job", f"/v1/jobs/{queued['job_id']}", {"dry_run": True})


def deleted_topic(rec: Recording) -> None:
    path = "/v1/topics/deleted"
    rec.instance.call("PUT", path, {"window_ms": DAY_MS, "default_region": "eu"})
    rec.instance.call("DELETE", path)
    rec.migrated.get("deleted topic", path, {"code": "topic-not-found"}, 404)
