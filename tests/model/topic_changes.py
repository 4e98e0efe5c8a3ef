"""Changes of topics: an omission never frees held work, and every change is audited."""

from dataclasses import replace

from testkit import Json

from admin import is_applied_everywhere, wait_for_version
from cluster import REGIONS
from held_claims import list_held
from report import Subject, require, show
from settle import reached_homes, settle
from topics import HOLDING, Policy, Topic
from world import World

HOLD_SETTINGS = ["on_lapse", "on_failure"]


def change(world: World) -> str:
    settle(world)
    topic = world.random.choice(world.topics)
    policy = topic.draw_policy(world.random)
    body = policy.body()
    for name in HOLD_SETTINGS:
        if body.get(name) != "hold" and world.random.random() < 0.5:
            body.pop(name, None)
    with world.checking(Subject(name=f"topic {topic.name}", home=topic.name)):
        if refusal := expected_refusal(world, topic, body, world.operator):
            check_refused(world, topic, body, world.operator, refusal)
            body = policy.settings()
        put(world, topic, policy, body)
    settle(world)
    return "change-topic"


def omit_hold(world: World) -> str:
    """Omits a hold policy in each region that must refuse that, also during a partition."""
    settle(world)
    topic = next(topic for topic in world.topics if topic.name == HOLDING)
    body = {name: value for name, value in topic.policy.body().items() if name not in HOLD_SETTINGS}
    with world.checking(Subject(name=f"topic {topic.name}", home=topic.name)):
        for region in REGIONS:
            if refusal := expected_refusal(world, topic, body, region):
                check_refused(world, topic, body, region, refusal)
    return "omit-hold"


def expected_refusal(world: World, topic: Topic, body: Json, region: str) -> Json | None:
    """Takes the held keys from the list, which `settle` has just compared with the model."""
    governing = "on_failure" if topic.policy.on_failure == "hold" else "on_lapse"
    if not topic.policy.holds or governing in body or "hold" in map(body.get, HOLD_SETTINGS):
        return None
    reached = reached_homes(world, region)
    held = sum(c["topic"] == topic.name and c["home_region"] in reached for c in list_held(world))
    incomplete = [home for home in REGIONS if home not in reached]
    refusal = {"http_status": 409, "code": "hold-omitted", "held": held, "incomplete": incomplete}
    return refusal if held or incomplete else None


def check_refused(world: World, topic: Topic, body: Json, region: str, refusal: Json) -> None:
    response = world.cluster.apis[region].send("PUT", f"/v1/topics/{topic.name}", body)
    require("hold-omitted", [refusal], response)
    world.cases["held:omitted-partition" if refusal["incomplete"] else "held:omitted"] += 1


def put(world: World, topic: Topic, policy: Policy, body: Json) -> None:
    old, new = topic.policy.settings(), policy.settings()
    changes = {name: {"old": old[name], "new": new[name]} for name in old if old[name] != new[name]}
    lost = [name for name in HOLD_SETTINGS if old[name] == "hold" != new[name]]
    topic.change(policy, world.now)
    world.log(topic.name, f"the topic changes to {show(body)}")
    api, path = world.cluster.apis[world.operator], f"/v1/topics/{topic.name}"
    response = api.send("PUT", path, body)
    # Repeating the request changes nothing more, and waits for slow homes.
    repeated = api.call("PUT", path, policy.settings(), until=is_applied_everywhere)
    wait_for_version(world, path, repeated["version"])
    if response.get("http_status") != 503:
        warned = [n for n in HOLD_SETTINGS if any(n in w for w in response.get("warnings", []))]
        actual = response | {"changes": response.get("changes", {}), "warnings": warned}
        require("topic-change", [{"code": None, "changes": changes, "warnings": lost}], actual)
    expected = [{"action": "update-topic", "changes": changes}] if changes else []
    require("topic-audit", [{"entries": expected}], {"entries": audited_now(world, topic.name)})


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
        world.log(name, f"the topic is created with {show(policy.body())}")
        api.call("PUT", path, policy.body(), until=is_applied_everywhere)
        check_audited(world, name, "create-topic", "new", policy)
        world.log(name, "the topic is deleted")
        api.call("DELETE", path)
        check_audited(world, name, "delete-topic", "old", policy)
    return "delete-topic"


def check_audited(world: World, topic: str, action: str, side: str, policy: Policy) -> None:
    """Requires one entry, whose `old` or `new` values are the policy."""
    entries = audited_now(world, topic)
    require("topic-audit", [{"actions": [action]}], {"actions": [e["action"] for e in entries]})
    values = {name: change[side] for name, change in entries[0]["changes"].items()}
    require("topic-audit", [policy.settings()], values)
