"""Operators end claims: of one key in any state, or of those keys in a batch that are held."""

from testkit import Json

import records
from keys import Key
from records import Record, state_for_operator
from report import require, show
from world import UnknownOutcomeError, World

RESOLUTIONS = ["retry", "succeeded", "failed"]
RESOLVABLE_IN_BATCH = ("in_doubt", "exhausted")


def resolve(world: World, key: Key) -> str | None:
    """Resolves or force-releases a key that only its home has granted."""
    elsewhere = [r for home, rs in key.records.items() if home != key.home for r in rs if r]
    record, *other_options = key.records[key.home]
    if key.journal or other_options or any(key.is_live(r, world.now) for r in elsewhere):
        return None
    how = world.random.choice([*RESOLUTIONS, "force-release"])
    action = "force-release" if how == "force-release" else "resolve"
    body = {"key": key.name, "group": key.group, "reason": "model"}
    body |= {"as": how} if action == "resolve" else {}
    response = world.post(
        key, world.operator, f"/v1/topics/{key.topic.name}/records/{action}", body
    )
    states = ["in_progress", "released"] if action == "resolve" else ["in_progress"]
    if not record or not key.is_live(record, world.now) or record.state not in states:
        require("resolve", [{"code": "record-not-found"}], response)
    else:
        ended = apply(world, key, key.home, record, how)
        require("resolve", [{"code": None, "state": ended.state}], response)
    return action


def apply(world: World, key: Key, home: str, record: Record, how: str) -> Record:
    was_held = record.is_held(key.topic.policy, world.now)
    world.cases.update(["held:resolve"] if was_held else [])
    ended = records.resolve(record, how, key.topic.policy, world.now)
    key.update_grants(ended, record.owners | {record.first_seen}, was_held=was_held)
    key.grants[record.first_seen].is_resolved = True
    key.store(home, [ended])
    return ended


def resolve_batch(world: World, key: Key) -> str | None:
    """Sends keys in any state, including retired ones and those of fallback homes."""
    random = world.random
    pool = [k for k in world.all_keys if k.topic is key.topic and is_certain(world, k)]
    keys = random.sample(pool, min(len(pool), random.randint(1, 6)))
    if not keys:
        return None
    how, is_dry = random.choice(RESOLUTIONS), random.random() < 0.3
    items = [{"key": each.name, "group": each.group} for each in keys]
    body = {"as": how, "dry_run": is_dry, "reason": "model", "items": items}
    path = f"/v1/topics/{key.topic.name}/records/resolve/batch"
    response = world.cluster.apis[world.operator].send("POST", path, body)
    results = response.get("results", [{"problem": response}] * len(keys))
    for each, result in zip(keys, results, strict=True):
        call = f"{world.operator} resolve/batch as={how} dry_run={is_dry}"
        each.history.append((world.now, f"{call} -> {result.get('status')} {show(result)}"))
        with world.checking(each):
            check_item(world, each, None if is_dry else how, result)
    return "resolve-batch"


def is_certain(world: World, key: Key) -> bool:
    """Returns whether the model knows which homes would resolve the key."""
    if key.in_transit(world.cluster.reaches, world.now):
        return False
    policy = key.topic.policy
    return all(
        len(options) == 1
        or all(state_for_operator(r, policy, world.now) not in RESOLVABLE_IN_BATCH for r in options)
        for options in key.records.values()
    )


def check_item(world: World, key: Key, how: str | None, result: Json) -> None:
    """`how` is `None` in a dry run."""
    if result.get("incomplete") or "applied" in result.get("problem", {}):
        raise UnknownOutcomeError
    states = {
        (home, record): state_for_operator(record, key.topic.policy, world.now)
        for home, options in key.records.items()
        for record in options
    }
    held = {place: state for place, state in states.items() if state in RESOLVABLE_IN_BATCH}
    status = "not_held" if not held else "resolved" if how else "would_resolve"
    # A lookup does not tell these states apart.
    same = {"expired": "absent", "lapsed": "in_progress"}
    actual = result | {"state": same.get(result.get("state", ""), result.get("state"))}
    expected = {"status": status, "key": key.name, "group": key.group}
    allowed = list((held or states).values()) or ["absent"]
    # An expired record in one home can hide the state in another.
    allowed += ["absent"] if not held and len(key.records) > 1 else []
    require("resolve-batch", [expected | {"state": state} for state in allowed], actual)
    world.cases[f"resolve-batch:{status}"] += 1
    for home, record in held:
        if how and record:
            apply(world, key, home, record, how)
