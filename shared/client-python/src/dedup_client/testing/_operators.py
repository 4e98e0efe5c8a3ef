"""Looks up, resolves and force-releases keys."""

from ._claims import PLACE, slot_of
from ._endings import finish
from ._fields import Json, Rejection, invalid, parse, parse_result
from ._state import Record, Topic, present, time_text


def lookup(topic: Topic, body: object, now: int) -> Json:
    group, key = slot = slot_of(parse(body, ("key",), ("group",)))
    home: Json = {"state": "absent", "at": time_text(now)}
    if record := topic.records.get(slot):
        verdict = topic.judge(record, now)
        lapsed = "in_progress" if record.is_open else "released"
        home["state"] = {"new": "expired", "next_attempt": lapsed, "duplicate": "done"}.get(verdict, verdict)
        home["record"] = {"expires_at": time_text(topic.expiry(record, now))} | present(
            segment="memory",
            fence=record.fence,
            attempt=record.attempt,
            one_shot=record.is_check,
            first_seen_at=time_text(record.first_seen),
            ends_at=time_text(record.ends),
            outcome=None if record.state != "done" else "failed" if record.failed else "succeeded",
            has_fingerprint=record.fingerprint is not None,
            owner=record.owner,
            note=record.note,
            verification=_describe_verification(record, now),
            result=None if record.result_omitted else record.result,
        )
    return {"key": key, "group": group, **PLACE, "caches": [], "home": home}


def _describe_verification(record: Record, now: int) -> Json | None:
    if not (active := record.active_verification(now)):
        return None
    return present(owner=active.owner, caller="anonymous", lease_expires_at=time_text(active.ends), lease_ms_left=active.ends - now)


def last_forgotten(body: object) -> Json:
    """Inbox mode calls this. No key can be forgotten here."""
    keys = parse(body, ("keys",), ("group",))["keys"]
    if not isinstance(keys, list):
        raise invalid("/keys", "must be an array")
    return {"results": [{} for _ in keys]}


def end_claim(topic: Topic, body: object, is_resolve: bool, now: int) -> Json:
    """Resolves or force-releases a key. Its new fence ends the owner's token."""
    if is_resolve:
        request = parse(body, ("key", "reason", "as"), ("group", "fence", "result", "force"))
    else:
        request = parse(body, ("key", "reason"), ("group", "fence"))
    action = request.get("as", "release")
    result, is_too_large = parse_result(request["result"]) if "result" in request else (None, False)
    if result is not None and action == "retry":
        raise invalid("/result", "is not allowed when resolving as retry")
    group, key = slot = slot_of(request)
    if earlier := topic.applied.get((slot, action, request.get("fence", ""))):
        return earlier | {"replayed": True}
    record = _find_endable(topic, request, is_resolve, now)
    answer = present(key=key, group=group, home_region="memory", attempt=record.attempt, fence=record.fence, owner=record.owner)
    if action in ("succeeded", "failed"):
        finish(topic, record, action == "failed", result, is_too_large, now)
        answer |= {"state": "done", "outcome": action}
    else:
        topic.restart_window_if_held(record, now)
        stays_held = not is_resolve and topic.policy.on_failure == "hold"
        record.state, record.ends, record.failed = "in_doubt" if stays_held else "released", now, False
        record.attempt = 0 if action == "retry" else record.attempt
        answer |= {"state": record.state}
    topic.applied[slot, action, record.fence] = answer
    record.fence = topic.next_fence()
    return answer


def _find_endable(topic: Topic, request: Json, is_resolve: bool, now: int) -> Record:
    record = topic.records.get(slot_of(request))
    verdict = topic.judge(record, now)
    state = "absent" if record is None else "expired" if verdict == "new" else record.state
    if record is None or not (state in ("in_progress", "in_doubt") or (is_resolve and state == "released")):
        raise Rejection(404, "record-not-found", f"this key has no {'unfinished record' if is_resolve else 'open claim'}", state=state)
    if request.get("fence", record.fence) != record.fence:
        detail = "the key has changed since it had this fence, so nothing was done; look it up again"
        raise Rejection(409, "fence-differs", detail, pointer="/fence")
    if is_resolve and verdict == "in_progress" and not request.get("force"):
        detail = "the key's lease is active, so its work may still be running; wait for it, or stop its owner and set force"
        raise Rejection(409, "unfinished-claims", detail, state=verdict)
    if is_resolve and record.active_verification(now) and not request.get("force"):
        detail = "a consumer is verifying the key, and its lease is active; wait for its result, or stop it and set force"
        raise Rejection(409, "unfinished-claims", detail, state="in_doubt", verifying=True)
    if request.get("as") in ("retry", "failed") and "fence" not in request and verdict in ("in_progress", "in_doubt", "exhausted"):
        detail = "the key is held or running, so nothing was done; look it up, check that attempt's work, and set fence"
        raise Rejection(409, "fence-required", detail, pointer="/fence")
    if not is_resolve and verdict == "in_doubt":
        raise Rejection(409, "unfinished-claims", "the key is in doubt; find out whether its work was done, and resolve it", state=verdict)
    return record
