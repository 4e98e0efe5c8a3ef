"""Completes, releases and extends claims."""

from collections.abc import Iterable
from dataclasses import replace

from ._claims import check_lease, lease_fields
from ._fields import Json, Rejection, invalid, parse, parse_result
from ._state import Record, Topic, Verification, after, present, time_text

# The required and the optional fields.
_FIELDS = {
    "complete": (("claim_token", "outcome"), ("result", "inbox_receipt")),
    "release": (("claim_token",), ("kind", "note")),
    "extend": (("claim_token",), ("lease_ms", "note", "not_happened")),
}


def end(topics: Iterable[Topic], operation: str, body: object, now: int) -> Json:
    try:
        request = parse(body, *_FIELDS[operation])
        result, is_too_large = parse_result(request["result"]) if "result" in request else (None, False)
    except Rejection as rejection:
        # Clients repeat the request without this field, because the claim is still open.
        if (name := rejection.body.get("pointer", "/").split("/")[1]) in ("result", "note"):
            rejection.body["retry_without"] = name
        raise
    if "inbox_receipt" in request and request["outcome"] == "failed":
        raise invalid("/inbox_receipt", "is not allowed with outcome failed")
    key_id, _, fence = request["claim_token"].partition(".")
    topic, record = _find(topics, key_id)
    check_lease(topic, request)
    lease_end = now + min(request.get("lease_ms", topic.policy.lease_ms), record.window_ms)
    is_owner = record.token_fence == fence
    if is_owner and request.get("not_happened") and (verification := record.open_verification):
        _start_attempt(topic, record, verification, now)
    is_running = record.state == "in_progress" or record.open_verification is not None
    is_repeat = operation == "complete" if record.state == "done" else operation == "release"
    if not is_owner or not (is_running or is_repeat):
        detail = "the claim has ended, or another worker has taken over; nothing was changed"
        shown_fence = fence if is_owner else record.fence
        raise Rejection(409, "lease-lost", detail, state=record.state, attempt=record.attempt, fence=shown_fence)
    if operation == "complete":
        answer = _complete(topic, record, request, result, is_too_large, now)
    elif operation == "release":
        answer = _release(topic, record, request, now)
    else:
        answer = _extend(topic, record, request, lease_end, now)
    return answer | {"replayed": not is_running, "expires_at": time_text(topic.expiry(record, now))}


def _find(topics: Iterable[Topic], key_id: str) -> tuple[Topic, Record]:
    for topic in topics:
        if slot := topic.slots.get(key_id):
            return topic, topic.records[slot]
    raise invalid("/claim_token", "was not issued by this InMemoryDedup")


def _complete(topic: Topic, record: Record, request: Json, result: Json | None, is_too_large: bool, now: int) -> Json:
    failed = request["outcome"] == "failed"
    if record.state != "done":
        record.fence = record.token_fence
        finish(topic, record, failed, result, is_too_large, now)
        record.inbox_receipt = request.get("inbox_receipt", "").lower() or None
    elif (record.failed, record.result) != (failed, result):
        detail = "the claim was already completed with a different outcome or result; nothing was changed"
        outcome = "failed" if record.failed else "succeeded"
        raise Rejection(409, "already-completed", detail, state="done", outcome=outcome, fence=record.fence)
    has_expired = now >= record.expires
    reason = None if result is None else "window-ended" if has_expired else "too-large" if is_too_large else None
    stored = result is not None and reason is None
    return present(state="done", result_stored=stored, result_reason=reason, remembered=False if has_expired else None)


def finish(topic: Topic, record: Record, failed: bool, result: Json | None, is_too_large: bool, now: int) -> None:
    topic.restart_window_if_held(record, now)
    record.state, record.ends, record.failed = "done", now, failed
    record.result, record.result_omitted = result, is_too_large
    record.owner = record.note = None


def _release(topic: Topic, record: Record, request: Json, now: int) -> Json:
    kind = request.get("kind", "failed")
    if verification := record.open_verification:
        verification.is_open, verification.ends = False, now
    elif record.state == "in_progress" and kind == "not_started":
        _restore(record, now)
    elif record.state == "in_progress":
        if kind == "failed" and topic.policy.on_failure == "hold":
            record.state, record.failed = "in_doubt", True
        else:
            topic.restart_window_if_held(record, now)
            record.state = "released"
        record.ends, record.note = now, request.get("note", record.note)
    is_held = record.failed or (record.state == "in_doubt" and topic.policy.on_failure == "hold")
    return {"state": "in_doubt" if is_held else "released"}


def _start_attempt(topic: Topic, record: Record, verification: Verification, now: int) -> None:
    """Ends a verification that found no effect. Without an attempt left, the key is released, which ends the token."""
    record.fence, record.verification = verification.token_fence, None
    topic.restart_window_if_held(record, now)
    if 0 < topic.policy.max_attempts <= record.attempt:
        record.state, record.failed = "released", False
    else:
        record.replaced = replace(record)
        record.state, record.attempt, record.failed = "in_progress", record.attempt + 1, False
        record.request_id, record.owner, record.note = verification.request_id, verification.owner, None
        record.first_seen, record.expires = now, max(record.expires, after(now, topic.policy.window_ms))


def _restore(record: Record, now: int) -> None:
    """Undoes the attempt. The fence stays, so that earlier tokens remain invalid."""
    if earlier := record.replaced:
        record.state = "in_doubt" if earlier.is_open else "released"
        record.attempt, record.ends, record.fingerprint = earlier.attempt, earlier.ends, earlier.fingerprint
        record.owner, record.note, record.failed = earlier.owner, earlier.note, earlier.failed
    else:
        record.state, record.attempt, record.ends, record.expires = "released", 0, now, min(record.expires, now)
        record.owner = record.note = None


def _extend(topic: Topic, record: Record, request: Json, ends: int, now: int) -> Json:
    if verification := record.open_verification:
        verification.ends = ends
    else:
        record.ends, record.note = ends, request.get("note", record.note)
    return {"state": record.state, **lease_fields(record, request.get("lease_ms", 0), topic.expiry(record, now), now)}
