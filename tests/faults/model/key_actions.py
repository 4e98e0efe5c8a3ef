"""Operators resolve, force-release and forget one key. Each request is sent twice."""

from testkit import Json

import fences
import records
from keys import Key
from records import BLOCKING_STATES, Record, state_for_operator
from report import require
from settle import check_record, wait_for_forgets
from verification_audit import check_overruled
from world import World

RESOLUTIONS = ["retry", "succeeded", "failed"]
FENCE_DIFFERS: Json = {"http_status": 409, "code": "fence-differs"}
FENCE_REQUIRED: Json = {"http_status": 409, "code": "fence-required", "pointer": "/fence"}
CASES = {
    *(
        f"{action}:{outcome}"
        for action in ("resolve", "force-release", "forget")
        for outcome in ("applied", "applied-fenced", "replayed", "fence-differs")
    ),
    *["resolve:record-not-found", "resolve:refused-in_progress", "resolve:forced"],
    *["resolve:fence-required", "resolve:refused-verifying"],
    *["force-release:record-not-found", "force-release:refused-in_doubt", "force-release:held"],
    *["forget:absent", "forget:dry-run", "forget:forced", "forget:fence-required"],
    *["forget:refused-in_progress", "forget:refused-in_doubt"],
}


def send_twice(
    world: World,
    key: Key,
    action: str,
    fields: Json,
    current: str | None,
) -> str:
    """`current` is the fence that a lookup shows. Draws a fence unless `fields` has one."""
    check = check_forget if action == "forget" else check_ending
    body = {"key": key.name, "group": key.group, "reason": "model"} | fields
    if fence := body.pop("fence") if "fence" in body else fences.draw(world, key, current):
        body["fence"] = fence
    for _ in range(2):
        world.clock.tick()
        path = f"/v1/topics/{key.topic.name}/records/{action}"
        response = world.post(key, world.operator, path, body)
        is_applied = "code" not in response and not response.get("replayed")
        fences.check_reach(world, key, action, fence, is_applied=is_applied)
        check(world, key, body, current, response)
        current = check_record(world, key, action)
    return action


def refused(state: str) -> Json:
    return {"http_status": 409, "code": "unfinished-claims", "state": state}


def count_case(world: World, action: str, body: Json, response: Json, *, is_forced: bool) -> None:
    if response.get("code") == "unfinished-claims":
        outcome = f"refused-{'verifying' if response.get('verifying') else response['state']}"
    elif "code" in response or response.get("replayed"):
        outcome = response.get("code", "replayed")
    elif body.get("dry_run") or response.get("removed") is False:
        outcome = "dry-run" if body.get("dry_run") else "absent"
    else:
        outcome = "forced" if is_forced else "applied-fenced" if "fence" in body else "applied"
    world.cases[f"{action}:{outcome}"] += 1


def resolve(world: World, key: Key) -> str | None:
    """Resolves or force-releases a key that only its home has granted."""
    if key.journal or key.is_live_elsewhere(world.now):
        return None
    current = check_record(world, key, "record")
    if len(key.records[key.home]) > 1:
        return None
    if world.random.random() < 0.4:
        return send_twice(world, key, "force-release", {}, current)
    fields: Json = {"as": world.random.choice(RESOLUTIONS)}
    fields |= {"force": True} if world.random.random() < 0.5 else {}
    return send_twice(world, key, "resolve", fields, current)


def check_ending(world: World, key: Key, body: Json, current: str | None, response: Json) -> None:
    action = "resolve" if "as" in body else "force-release"
    how, fence = body.get("as", action), body.get("fence")
    record = key.records[key.home][0]
    state = state_for_operator(record, key.topic.policy, world.now)
    is_running = record is not None and record.is_running(world.now)
    endable = ["in_progress", "released"] if action == "resolve" else ["in_progress"]
    freed = "in_doubt" if action == "force-release" and key.topic.policy.holds else "released"
    ended: Json = {"code": None, "state": "done" if how in ("succeeded", "failed") else freed}
    if (how, fence) in key.actions:
        expected = ended | {"replayed": True, "fence": fence}
    elif not record or state == "absent" or record.state not in endable:
        expected = {"http_status": 404, "code": "record-not-found"}
    elif fences.differs(key, fence, current):
        expected = FENCE_DIFFERS
    elif action == "resolve" and is_running and not body.get("force"):
        expected = refused("in_progress")
    elif action == "resolve" and record.active_verification(world.now) and not body.get("force"):
        expected = refused("in_doubt") | {"verifying": True}
    elif action == "force-release" and state == "in_doubt":
        expected = refused("in_doubt")
    elif how in ("retry", "failed") and state in BLOCKING_STATES and not fence:
        expected = FENCE_REQUIRED
    else:
        expected = ended | {"replayed": False, "fence": current, "attempt": record.attempt}
    require(action, [expected], {"replayed": False} | response)
    if record and expected.get("replayed") is False:
        end_claim(world, key, key.home, record, how, current)
    count_case(world, action, body, response, is_forced=action == "resolve" and is_running)


def end_claim(
    world: World, key: Key, home: str, record: Record, how: str, current: str | None
) -> None:
    """Applies a resolution or a force-release. `current` is the record's fence."""
    was_held = record.is_held(key.topic.policy, world.now)
    world.cases.update(["held:resolve"] if was_held else [])
    ended = records.resolve(record, how, key.topic.policy, world.now)
    if how != "force-release":
        check_overruled(world, key, record, how)
    elif ended.state == "in_progress":
        key.revoke_tokens(record)
        world.cases["force-release:held"] += 1
    grant = key.grants[record.first_seen]
    # A region's copy of a grant that it has already delivered changes only there.
    if home == key.home or grant in key.journal:
        key.update_grants(ended, record.owners | {record.first_seen}, was_held=was_held)
    grant.is_resolved = True
    key.store(home, [ended])
    if current:
        (key.actions if home == key.home else key.fallback_actions).append((how, current))


def forget(world: World, key: Key) -> str | None:
    if key.in_transit(world.cluster.reaches, world.now):
        return None
    chances = {"force": 0.35, "dry_run": 0.25}
    fields = {name: True for name, chance in chances.items() if world.random.random() < chance}
    send_twice(world, key, "forget", fields, check_record(world, key, "record"))
    return "forget-key"


def visible_states(world: World, key: Key) -> list[set[str]]:
    """Returns, for each home, the states in which a forget may find the key there."""
    policy, undelivered = key.topic.policy, {grant.first_seen for grant in key.journal}
    homes = []
    for home, options in key.records.items():
        states = {state_for_operator(record, policy, world.now) for record in options}
        # A forget need not read a region that has only a copy of a delivered grant.
        if home != key.home and any(r and r.first_seen not in undelivered for r in options):
            states.add("absent")
        homes.append(states)
    return homes


def check_forget(world: World, key: Key, body: Json, current: str | None, response: Json) -> None:
    fence, homes = body.get("fence"), visible_states(world, key)
    is_blocked = any(states <= set(BLOCKING_STATES) for states in homes)
    done: Json = {"code": None, "removed": True, "replayed": False}
    if fences.differs(key, fence, current):
        is_replayed = ("forget", fence) in key.actions
        expected = [done | {"replayed": True} if is_replayed else FENCE_DIFFERS]
    else:
        blocking = [s for s in BLOCKING_STATES if any(s in states for states in homes)]
        is_forced = body.get("force") and fence
        refusals = [FENCE_REQUIRED if body.get("force") else refused(state) for state in blocking]
        expected = [] if is_forced else refusals
        if is_forced or not is_blocked:
            expected += [done] if any(states != {"absent"} for states in homes) else []
            expected += [done | {"removed": False}] if all("absent" in s for s in homes) else []
    require("forget", expected, {"replayed": False} | response)
    count_case(world, "forget", body, response, is_forced=is_blocked)
    if "code" not in response and not response.get("replayed") and not body.get("dry_run"):
        wait_for_forgets(world)
        key.forget(world.unreached(key.home), world.now)
        key.actions += [("forget", current)] if current else []
        world.audit.expect_blank(key)
