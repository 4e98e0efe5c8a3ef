"""Every held claim is listed, and no other."""

from collections import defaultdict

from testkit import Json

from cluster import REGIONS
from keys import Key, KeyId
from records import Record, describe_verification
from report import Subject, ViolationError, require, show
from world import World

# Small enough that lists have several pages.
PAGE_SIZE = 15
NOT_LISTED = {"state": "not listed"}
INDEX_DIFFERENCES = """
WITH expected AS (
       SELECT r.digest, r.fence, r.meta, r.first_seen, r.expires, r.ends, x.topic_id, x.grp
         FROM dedup.claims c JOIN dedup.claim_texts x USING (digest, fence), dedup.decode_row(c) r
        WHERE NOT dedup.is_done(c.meta)),
     actual AS (
       SELECT digest, fence, meta, first_seen, expires, ends, topic_id, grp
         FROM dedup.unfinished_claims)
SELECT jsonb_agg(d)
  FROM (SELECT 'missing' AS problem, * FROM (TABLE expected EXCEPT ALL TABLE actual) e
        UNION ALL
        SELECT 'surplus', * FROM (TABLE actual EXCEPT ALL TABLE expected) a) d
"""


def list_held(world: World) -> list[Json]:
    """Returns the claims that are in doubt, and those that still run after their window."""
    api, path = world.cluster.apis[world.operator], f"/v1/claims?limit={PAGE_SIZE}&state="
    running = api.list(path + "in_progress", "claims")
    return [*api.list(path + "in_doubt", "claims"), *(c for c in running if not c["expires_at"])]


def check_list(world: World) -> None:
    """Compares the list with each home's records. No journal entry may be in transit."""
    listed: dict[KeyId, list[Json]] = defaultdict(list)
    for claim in list_held(world):
        listed[claim["topic"], claim["group"], claim.get("key", "")].append(claim)
    for key in world.all_keys:
        with world.checking(key):
            check_key(world, key, listed.pop(key.id, []))
    for key_id in listed.keys() - world.untracked:
        world.untracked.add(key_id)
        with world.checking(Subject(name=" ".join(key_id), home="")):
            summary = "a key without an open claim is listed"
            raise ViolationError("held-listed", summary, show(listed[key_id][0]))


def check_key(world: World, key: Key, claims: list[Json]) -> None:
    for home in REGIONS:
        expected = [describe(record, key, world.now) for record in key.records.get(home, [None])]
        found = [claim for claim in claims if claim["home_region"] == home]
        if len(found) > 1:
            raise ViolationError("held-listed", "a claim is listed twice", show(found[0]))
        require("held-listed", expected, found[0] if found else NOT_LISTED)
        if found:
            key.note_fence(found[0]["fence"] if home == key.home else None)
            world.cases[f"held:listed-{'home' if home == key.home else 'fallback'}"] += 1


def describe(record: Record | None, key: Key, now: int) -> Json:
    if record is None or not record.is_held(key.topic.policy, now):
        return NOT_LISTED
    return describe_verification(record, now) | {
        "state": "in_progress" if now < record.ends else "in_doubt",
        "first_seen_at": record.first_seen,
        "lease_expires_at": record.ends,
        "attempt": record.attempt,
        "expires_at": None,
    }


def check_index(world: World) -> None:
    """Compares each home's index of unfinished claims with its records, by SQL."""
    for home, session in world.cluster.sessions.items():
        with world.checking(Subject(name=f"home {home}", home=home)):
            if differences := session.value(INDEX_DIFFERENCES):
                summary = "dedup.unfinished_claims differs from the records"
                raise ViolationError("held-index", summary, differences)
