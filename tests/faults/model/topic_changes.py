"""Changes of topics: none frees held work unconfirmed, and each is audited and sent twice."""

from dataclasses import replace

from testkit import Json

import unfinished
from admin import advance_clock, is_applied_everywhere, wait_for_version
from refusals import check_omission
from report import Subject, require, show
from settle import settle
from topics import Policy, Topic
from world import World

CASES = {"topic-change:frees-in_doubt", "topic-change:frees-exhausted"}


def change(world: World) -> str:
    topic = world.random.choice(world.topics)
    change_to(world, topic, topic.draw_policy(world.random))
    return "change-topic"


def change_to(world: World, topic: Topic, policy: Policy) -> None:
    # A home waits for an instance that was cut off, until 10 s of its own time have passed.
    if world.partitioned_at >= world.clock.step_start:
        advance_clock(world)
    settle(world)
    freed = policy.frees(topic.policy)
    claims = [c for c in unfinished.list_unfinished(world, topic) if c["state"] in freed]
    world.cases.update({f"topic-change:frees-{claim['state']}" for claim in claims})
    old, new = topic.policy.settings(), policy.settings()
    changes = {name: {"old": old[name], "new": new[name]} for name in old if old[name] != new[name]}
    expected = {"code": None, "changes": changes or None, "unfinished": unfinished.count(claims)}
    with world.checking(topic.subject):
        body = draw_body(world, topic, policy)
        world.log(topic.name, f"the topic changes to {show(body)}")
        world.expect_twice("topic-dry-run", "PUT", path_of(topic) + "?dry_run=true", body, expected)
        if claims:
            path = path_of(topic, unfinished.too_few(world, claims))
            world.expect_twice("topic-refused", "PUT", path, body, unfinished.refusal(claims))
        topic.change(policy, world.now)
        put(world, topic, path_of(topic, unfinished.enough(world, claims)), body, expected)
    settle(world)


def path_of(topic: Topic, free_unfinished: int | None = None) -> str:
    query = "" if free_unfinished is None else f"?free_unfinished={free_unfinished}"
    return f"/v1/topics/{topic.name}{query}"


def draw_body(world: World, topic: Topic, policy: Policy) -> Json:
    """May omit the default failure policy."""
    body = policy.settings()
    if world.random.random() < 0.4 and not policy.holds:
        omitting = {name: value for name, value in body.items() if name != "on_failure"}
        if not topic.policy.holds:
            return omitting
        check_omission(world, topic.name, omitting, world.operator)
    return body


def put(world: World, topic: Topic, path: str, body: Json, expected: Json) -> None:
    api = world.cluster.apis[world.operator]
    response = api.send("PUT", path, body)
    # Repeating the request changes nothing more, and waits for slow homes.
    repeated = api.call("PUT", path, body, until=is_applied_everywhere)
    wait_for_version(world, path_of(topic), repeated["version"])
    if response.get("http_status") != 503:
        require("topic-change", [expected], response)
        unchanged = {"version": response["version"], "changes": None, "unfinished": None}
        require("topic-change-repeated", [unchanged], repeated)
    changes = expected["changes"]
    entries = [{"action": "update-topic", "changes": changes}] if changes else []
    require("topic-audit", [{"entries": entries}], {"entries": audited_now(world, topic.name)})


def audited_now(world: World, topic: str) -> list[Json]:
    """Returns the topic's audit entries of the current millisecond."""
    api, path = world.cluster.apis[world.operator], f"/v1/audit?topic={topic}&limit=5"
    entries = api.call("GET", path, until=lambda page: not page["incomplete"])["entries"]
    return [
        {"action": entry["action"], "changes": entry.get("changes")}
        for entry in entries
        if entry["at"] == world.now
    ]


def create_and_delete(world: World) -> str:
    name = f"short-lived-{world.now}"
    policy = replace(world.random.choice(world.topics).policy, max_attempts=2)
    api, path = world.cluster.apis[world.operator], f"/v1/topics/{name}"
    with world.checking(Subject(name=f"topic {name}", home=name)):
        world.log(name, f"the topic is created with {show(policy.settings())}")
        api.call("PUT", path, policy.settings(), until=is_applied_everywhere)
        check_audited(world, name, "create-topic", "new", policy)
        use_and_forget(world, name)
        world.log(name, "the topic is deleted")
        api.call("DELETE", path)
        check_audited(world, name, "delete-topic", "old", policy)
    return "delete-topic"


def use_and_forget(world: World, topic: str) -> None:
    """A stored key prevents the topic's deletion until all its keys are forgotten."""
    api, path = world.cluster.apis[world.operator], f"/v1/topics/{topic}"
    world.log(topic, "the topic gets a key")
    api.call("POST", f"{path}/checks", {"key": f"{world.operator}:only"})
    refusal = api.send("DELETE", path)
    actual = refusal | {"is_dated": "used_until" in refusal}
    require("topic-in-use", [{"code": "topic-in-use", "is_dated": True}], actual)
    world.log(topic, "the topic's keys are forgotten")
    api.call("POST", f"{path}/records/forget-all", {"reason": "model"})


def check_audited(world: World, topic: str, action: str, side: str, policy: Policy) -> None:
    """Requires one entry, whose `old` or `new` values are the policy."""
    entries = audited_now(world, topic)
    require("topic-audit", [{"actions": [action]}], {"actions": [e["action"] for e in entries]})
    values = {name: change[side] for name, change in entries[0]["changes"].items()}
    require("topic-audit", [policy.settings()], values)
