"""Reads and changes topics."""

import re
from dataclasses import asdict, replace
from typing import Any

from ._fields import DAY_MS, Json, Rejection, check_range, invalid, parse, unsupported
from ._state import FOREVER, Policy, Topic, present, window_ms

# Only the defaults of these settings are supported.
_FIXED = {"keep_key": "open", "keys": "any", "token_lifetime_ms": 1_800_000, "mode": "enforce", "consistency": "strong"}


def put_topic(topic: Topic, body: object, query: str, now: int) -> Json:
    given = parse(body, ("window_ms",), (*asdict(topic.policy), *_FIXED))
    old, new, may_free = topic.policy, _parse_policy(given), _parse_free_unfinished(query)
    if old.on_failure == "hold" and "on_failure" not in given:
        detail = 'the topic has on_failure "hold", which this update omits; set on_failure to "hold" or "retry"'
        raise Rejection(409, "hold-omitted", detail, pointer="/on_failure")
    if old.on_failure == "hold" and given.get("mode") == "observe":
        detail = 'the topic has on_failure "hold", and in observe mode its completed and running work would run again'
        raise Rejection(409, "hold-enforced", detail, pointer="/mode")
    for name, default in _FIXED.items():
        if given.get(name, default) != default:
            raise unsupported(f"the policy {name}: {given[name]}")
    freed = _count_freed(topic, new, now)
    if (total := sum(freed.values())) > may_free:
        detail = f"the update would free {total} held keys; resolve them first, or set free_unfinished={total}"
        raise Rejection(409, "unfinished-claims", detail, unfinished=freed)
    if topic.records and replace(old, on_failure=new.on_failure, max_attempts=new.max_attempts) != new:
        raise unsupported("changing a topic that has keys, except for on_failure and max_attempts (declare it before its first use)")
    if old.on_failure != "hold":
        topic.hold_from = now
    if new != old or topic.version == 0:
        topic.policy, topic.version = new, topic.version + 1
    return present(version=topic.version, homes={"memory": "applied"}, unfinished=freed if total else None)


def get_topic(topic: Topic, name: str) -> Json:
    version, window = max(topic.version, 1), "forever" if topic.policy.window_ms == FOREVER else topic.policy.window_ms
    policy = present(**asdict(topic.policy))
    return {"topic": name, "version": version, **policy, "window_ms": window, **_FIXED, "homes": {"memory": version}}


def _parse_policy(given: Json) -> Policy:
    lease_max_ms, on_failure = given.get("lease_max_ms", DAY_MS), given.get("on_failure", "retry")
    lease_ms: Any = given.get("lease_ms", min(30_000, lease_max_ms))
    check_range("/lease_ms", lease_ms, 1000, lease_max_ms)
    regions = given.get("default_region"), given.get("pinned_region")
    if all(regions):
        raise invalid("/pinned_region", "cannot be combined with default_region; set one of them")
    return Policy(window_ms(given["window_ms"]), lease_ms, lease_max_ms, given.get("max_attempts", 0), on_failure, *regions)


def _parse_free_unfinished(query: str) -> int:
    if match := re.fullmatch(r"(?:free_unfinished=([0-9]{1,10}))?", query):
        return int(match[1] or 0)
    raise unsupported(f"the query {query}")


def _count_freed(topic: Topic, new: Policy, now: int) -> dict[str, int]:
    """Counts the held keys that would run again under the new policy."""
    verdicts = [topic.judge(record, now) for record in topic.records.values()]
    has_more_attempts = new.max_attempts == 0 or new.max_attempts > topic.policy.max_attempts
    return {
        "in_progress": 0,
        "in_doubt": verdicts.count("in_doubt") if new.on_failure != "hold" else 0,
        "exhausted": verdicts.count("exhausted") if has_more_attempts else 0,
    }
