"""The audit log has one entry for the end of each verification."""

from testkit import Json

from keys import Key, Verifier
from records import Record, Verification
from report import ViolationError, matches, require
from world import World


def audit_entry(
    record: Record, verification: Verification, result: str | None, note: str | None
) -> Json | None:
    entry = {"action": f"verify-{result}", "attempt": record.attempt, "note": note}
    return entry | {"owner": verification.request.owner} if result else None


def read_audit(world: World, key: Key, verifier: Verifier) -> list[Json]:
    path = f"/v1/audit?limit=1000&topic={key.topic.name}&record={verifier.key_id}"
    return list(world.cluster.apis[world.operator].list(path, "entries"))


def check_audit(
    world: World, key: Key, verifier: Verifier, allowed: list[Json | None]
) -> Json | None:
    """Requires the record's earlier entries and one of the allowed new ones, which it returns."""
    entries = [e for e in read_audit(world, key, verifier) if e["action"].startswith("verify-")]
    place = {"at": world.now, "home_region": key.home, "group": key.group}
    earlier = key.audited.setdefault(verifier.key_id, [])
    for entry in allowed:
        expected = [entry | place, *earlier] if entry else earlier
        if len(expected) == len(entries) and all(map(matches, expected, entries, strict=True)):
            if entry:
                # Forgetting the key erases the other fields.
                earlier.insert(0, place | {name: entry[name] for name in ("action", "attempt")})
            return entry
    detail = f"expected one of {allowed} before {earlier}\nactual: {entries}"
    raise ViolationError("verify-audit", "wrong audit entries", detail)


def check_overruled(world: World, key: Key, record: Record, how: str) -> None:
    """Requires that a resolve has first audited the record's open verification, if any."""
    if not (ended := record.open_verification):
        return
    is_active = world.now < ended.ends
    note = "an operator overruled it" if is_active else "its lease expired"
    verifier = next(verifier for verifier in key.verifiers if verifier.fence == ended.fence)
    check_audit(world, key, verifier, [audit_entry(record, ended, "failed", note)])
    require("verify-audit", [{"action": f"resolve-{how}"}], read_audit(world, key, verifier)[0])
    world.cases[f"verify:{'overruled' if is_active else 'resolved-after-lease'}"] += 1
