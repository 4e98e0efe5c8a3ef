"""Decides checks and claims."""

import uuid
from collections import Counter

from ._fields import Json, Rejection, check_range, invalid, parse, parse_sent_at
from ._state import FOREVER, Record, Topic, Verification, after, present, time_text, window_ms

CHECK_DEFAULTS = ("group", "window_ms")
CLAIM_DEFAULTS = (*CHECK_DEFAULTS, "owner", "lease_ms")
VERIFY_AFTER_MS = 120_000
# The service's regions and instances do not exist here.
PLACE = {"home_region": "memory", "served_by": "memory"}


def parse_request(topic: Topic, body: object, is_check: bool) -> Json:
    own = CHECK_DEFAULTS if is_check else (*CLAIM_DEFAULTS, "wait_ms", "verify", "verify_after_ms")
    request = parse(body, ("key",), ("request_id", "fingerprint", "sent_at", *own))
    if "sent_at" in request:
        request["sent_at"] = parse_sent_at(request["sent_at"])
    check_lease(topic, request)
    if "verify_after_ms" in request and not request.get("verify"):
        raise invalid("/verify_after_ms", "requires verify")
    if request.get("verify") and topic.policy.on_failure != "hold":
        raise invalid("/verify", "requires on_failure: hold, because this topic never has a key in doubt")
    return {"request_id": uuid.uuid4().hex, **request}


def check_lease(topic: Topic, request: Json) -> None:
    if "lease_ms" in request:
        check_range("/lease_ms", request["lease_ms"], 1000, topic.policy.lease_max_ms)


def slot_of(request: Json) -> tuple[str, str]:
    return request.get("group", "default"), request["key"]


def decide(topic: Topic, request: Json, is_check: bool, now: int, generation: int, may_replay: bool = True) -> Json:
    record, fingerprint = topic.records.get(slot_of(request)), request.get("fingerprint")
    kind = topic.judge(record, now, is_check=is_check, request_id=request["request_id"] if may_replay else "", fingerprint=fingerprint)
    window = window_ms(request.get("window_ms", topic.policy.window_ms))
    body: Json = {"certainty": "exact", "tier": "warm", **PLACE, "key": request["key"], "request_id": request["request_id"]}
    if kind == "new" and now >= (first_until := request.get("sent_at", now) + window):
        return body | {"verdict": "outside_window", "first_until": time_text(first_until)}
    lease_ms = 0 if is_check else request.get("lease_ms", topic.policy.lease_ms)
    if record is None or kind in ("new", "next_attempt"):
        replaced = record if kind == "next_attempt" else None
        record = topic.records[slot_of(request)] = Record(
            key_id=record.key_id if record else uuid.uuid4().hex,
            fence=topic.next_fence(),
            state="done" if is_check else "in_progress",
            attempt=replaced.attempt + 1 if replaced else 1,
            first_seen=now,
            expires=after(now, window),
            ends=now + min(lease_ms, window),
            request_id=request["request_id"],
            is_check=is_check,
            fingerprint=fingerprint,
            owner=request.get("owner") or None,
            replaced=replaced,
        )
        topic.slots[record.key_id] = slot_of(request)
    elif kind == "replay" and not is_check and now >= record.ends:
        record.ends = now + min(lease_ms, window)

    verdict = "first" if kind in ("new", "next_attempt", "replay") else kind
    body |= {"verdict": verdict, "first_seen_at": time_text(record.first_seen)}
    if verdict == "mismatch":
        return body
    expires = topic.expiry(record, now)
    body |= {"fence": record.fence, "attempt": record.attempt, "expires_at": time_text(expires)}
    if kind not in ("new", "next_attempt"):
        body["fingerprint_checked"] = bool(fingerprint and record.fingerprint)
    if verdict == "first":
        # A check keeps nothing about the attempt before it.
        body |= present(replayed=kind == "replay", previous=None if is_check and kind == "replay" else _previous(record.replaced))
        if not is_check:
            body |= _token_fields(record, generation) | lease_fields(record, lease_ms, expires, now)
    elif verdict == "duplicate":
        body |= {"outcome": "failed" if record.failed else "succeeded", "completed_at": time_text(record.ends)}
        body |= {"result_omitted": True} if record.result_omitted else present(result=record.result)
        if record.inbox_receipt:
            body |= present(inbox_receipt=record.inbox_receipt, generation=None if is_check else generation)
    elif verdict == "in_progress":
        body |= present(owner=record.owner, lease_ms_left=record.ends - now, retry_after_ms=min(record.ends - now, 1000))
    else:
        body |= present(previous=_previous(record))
    if verdict == "in_doubt" and request.get("verify"):
        return _verify(topic, record, request, body, now, generation)
    return body


def _verify(topic: Topic, record: Record, request: Json, body: Json, now: int, generation: int) -> Json:
    """Adds a lease to the verdict `in_doubt` if the key has settled."""
    last, lease_ms = record.verification, request.get("lease_ms", topic.policy.lease_ms)
    is_retry = last is not None and last.is_open and last.request_id == request["request_id"] and now < last.ends
    if not is_retry:
        due = max(record.ends, last.ends if last else 0) + request.get("verify_after_ms", VERIFY_AFTER_MS)
        if now < due:
            return body | {"retry_after_ms": due - now}
        record.state, record.fence = "in_doubt", topic.next_fence()
        ends = now + min(lease_ms, record.window_ms)
        record.verification = Verification(topic.next_fence(), request["request_id"], request.get("owner") or None, ends)
        del body["fingerprint_checked"]
    lease = lease_fields(record, lease_ms, topic.expiry(record, now), now)
    return body | {"fence": record.token_fence, "replayed": is_retry} | _token_fields(record, generation) | lease


def _token_fields(record: Record, generation: int) -> Json:
    return {"claim_token": f"{record.key_id}.{record.token_fence}", "key_id": record.key_id, "generation": generation}


def lease_fields(record: Record, requested_ms: int, expires: int, now: int) -> Json:
    is_cut = expires != FOREVER and requested_ms > record.window_ms
    ends = (record.open_verification or record).ends
    return present(lease_expires_at=time_text(ends), lease_ms_left=ends - now, lease_cut=is_cut or None)


def _previous(record: Record | None) -> Json | None:
    """An operator's `retry` resets the attempt to 0."""
    if record is None or record.attempt == 0:
        return None
    ended = "released" if record.state == "released" or record.failed else "lapsed"
    return present(attempt=record.attempt, ended=ended, owner=record.owner, note=record.note, at=time_text(record.ends))


def parse_batch(body: object, optional: tuple[str, ...]) -> Json:
    batch = parse(body, ("items",), optional)
    if not isinstance(batch["items"], list):
        raise invalid("/items", "must be an array")
    if len(batch["items"]) > 1000:
        raise Rejection(413, "batch-too-large", "a batch may have at most 1000 items")
    return batch


def decide_batch(topic: Topic, body: object, is_check: bool, now: int, generation: int) -> Json:
    defaults = parse_batch(body, ("detail", *(CHECK_DEFAULTS if is_check else CLAIM_DEFAULTS)))
    check_lease(topic, defaults)
    items, detail = defaults.pop("items"), defaults.pop("detail", "full")
    results: list[Json] = []
    # By group and key, the index of the item from which the verdicts of later items follow.
    causes: dict[tuple[str, str], int] = {}
    for index, item in enumerate(items):
        try:
            request = defaults | parse_request(topic, item, is_check)
            if "wait_ms" in request or request.get("verify"):
                raise invalid("/wait_ms" if "wait_ms" in request else "/verify", "is not allowed in a batch; send a single claim instead")
        except Rejection as rejection:
            results.append({"problem": rejection.body})
            continue
        cause = results[causes[slot_of(request)]] if slot_of(request) in causes else {}
        # A request id that already got `first` in this batch is not a retry: the caller would do the work twice.
        may_replay = (cause.get("verdict"), cause.get("request_id")) != ("first", request["request_id"])
        result = decide(topic, request, is_check, now, generation, may_replay)
        follows = cause.get("verdict") != "mismatch" or result["verdict"] in ("mismatch", "duplicate")
        if cause and follows and result["verdict"] not in ("first", "outside_window"):
            result["of_index"] = causes[slot_of(request)]
        else:
            causes[slot_of(request)] = index
        results.append(result)
    counts = Counter(result.get("verdict", "invalid") for result in results)
    return {"results": [_shorten(result, detail) for result in results], "counts": dict(counts)}


def _shorten(result: Json, detail: str) -> Json:
    if detail == "full" or "problem" in result:
        return result
    names = ("verdict", "claim_token", "fence") if detail == "token" and "claim_token" in result else ("verdict",)
    return {name: result[name] for name in names}
