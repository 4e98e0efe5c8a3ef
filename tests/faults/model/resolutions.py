"""Operators resolve those keys in a batch that are held. Each batch is sent twice."""

from itertools import chain

from testkit import Json

import fences
from key_actions import RESOLUTIONS, end_claim, send_twice
from keys import Key
from records import Record, state_for_operator
from report import require, show
from settle import check_record
from world import UnknownOutcomeError, World

RESOLVABLE = ("in_doubt", "exhausted")
CASES = {
    f"resolve-batch:{status}"
    for status in (
        *["resolved", "would_resolve", "not_held", "changed", "already_resolved"],
        *["verifying", "fence-required"],
    )
}


def resolve_batch(world: World, key: Key) -> str | None:
    """Sends keys in any state, including retired ones and those of fallback homes."""
    random = world.random
    pool = [k for k in world.all_keys if k.topic is key.topic and is_certain(world, k)]
    chosen = random.sample(pool, min(len(pool), random.randint(1, 6)))
    items = {each: item(each, draw_fence(world, each)) for each in chosen}
    how, is_dry = random.choice(RESOLUTIONS), random.random() < 0.3
    for _ in range(2):
        world.clock.tick()
        send(world, items, how, is_dry=is_dry)
    return "resolve-batch" if items else None


def item(key: Key, fence: str | None) -> Json:
    return {"key": key.name, "group": key.group} | ({"fence": fence} if fence else {})


def draw_fence(world: World, key: Key) -> str | None:
    """Like an operator with a saved list, this does not look the key up first."""
    if not key.is_live_elsewhere(world.now):
        return fences.draw(world, key, max(key.fences, default=None))
    # Each home has its own fence for a key.
    match list(held_records(world, key).items()):
        case [(home, record)] if home != key.home and world.random.random() < 0.5:
            return key.grants[record.first_seen].fence
    return None


def held_records(world: World, key: Key) -> dict[str, Record]:
    """Returns, by home, the records that a batch can resolve."""
    return {
        home: record
        for home, options in key.records.items()
        for record in filter(None, options)
        if state_for_operator(record, key.topic.policy, world.now) in RESOLVABLE
    }


def send(world: World, items: dict[Key, Json], how: str, *, is_dry: bool) -> None:
    """Leaves out the keys whose delivery an earlier batch has started."""
    current: dict[Key, str | None] = {}
    for key in (key for key in items if key in world.all_keys and is_certain(world, key)):
        with world.checking(key):
            current[key] = check_record(world, key, "resolve-batch")
    if not current:
        return
    body = {"as": how, "dry_run": is_dry, "reason": "model", "items": [items[k] for k in current]}
    path = f"/v1/topics/{next(iter(current)).topic.name}/records/resolve/batch"
    response = world.cluster.apis[world.operator].send("POST", path, body)
    results = response.get("results", [{"problem": response}] * len(current))
    for (key, fence), result in zip(current.items(), results, strict=True):
        call = f"{world.operator} resolve/batch as={how} dry_run={is_dry} {show(items[key])}"
        key.history.append((world.now, f"{call} -> {result.get('status')} {show(result)}"))
        with world.checking(key):
            check_item(world, key, body | items[key], fence, result)


def send_every_command(world: World, key: Key, fence: str) -> None:
    """Sends each command that could free the key, with a fence that none of them may accept."""
    current = check_record(world, key, "record")
    commands: dict[str, Json] = {
        "resolve": {"as": "retry", "force": True},
        "force-release": {},
        "forget": {"force": True},
    }
    for action, fields in commands.items():
        send_twice(world, key, action, fields | {"fence": fence}, current)
    send(world, {key: item(key, fence)}, "retry", is_dry=False)


def is_certain(world: World, key: Key) -> bool:
    """Returns whether the model knows which homes would resolve the key."""
    if key.in_transit(world.cluster.reaches, world.now):
        return False
    policy = key.topic.policy
    return all(
        len(options) == 1
        or all(state_for_operator(r, policy, world.now) not in RESOLVABLE for r in options)
        for options in key.records.values()
    )


def check_item(world: World, key: Key, request: Json, current: str | None, result: Json) -> None:
    """`request` has the fields of the batch and the item, and `current` is the key's fence."""
    if result.get("incomplete") or "applied" in result.get("problem", {}):
        raise UnknownOutcomeError
    how, fence, held = request["as"], request.get("fence"), held_records(world, key)
    if held.keys() == {key.home}:
        is_applied = result.get("status") in ("resolved", "would_resolve")
        fences.check_reach(world, key, "resolve-batch", fence, is_applied=is_applied)
        is_changed = fences.differs(key, fence, current)
    else:
        is_changed = fence not in (None, *(key.grants[r.first_seen].fence for r in held.values()))
    if (how, fence) in key.actions + key.fallback_actions and (is_changed or not held):
        status = "already_resolved"
    elif not held:
        status = "not_held"
    elif is_changed:
        status = "changed"
    elif any(record.active_verification(world.now) for record in held.values()):
        status = "verifying"
    elif not fence and how != "succeeded":
        status = "fence-required"
    else:
        status = "would_resolve" if request["dry_run"] else "resolved"
    if status == "fence-required":
        require("resolve-batch", [{"code": status}], result.get("problem", result))
    else:
        check_status(world, key, status, result)
    world.cases[f"resolve-batch:{status}"] += 1
    for home, record in held.items() if status == "resolved" else ():
        end_claim(world, key, home, record, how, current if home == key.home else fence)


def check_status(world: World, key: Key, status: str, result: Json) -> None:
    held = held_records(world, key)
    stored = held.values() or chain(*key.records.values())
    allowed = [state_for_operator(record, key.topic.policy, world.now) for record in stored]
    # An expired record in one home can hide the state in another.
    allowed += ["absent"] if not held and len(key.records) != 1 else []
    # The model does not know when the janitor removes an expired record.
    actual = result | ({"state": "absent"} if result.get("state") == "expired" else {})
    expected = {"status": status, "key": key.name, "group": key.group}
    require("resolve-batch", [expected | {"state": state} for state in allowed], actual)
