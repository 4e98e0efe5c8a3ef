"""Requests that must be refused whatever the keys' states. Each is sent twice."""

from dataclasses import replace

from testkit import Json

from clock import format_time
from cluster import REGIONS
from event_requests import body_of, draw_event, look_up_entity, new_call
from report import Subject, require
from settle import reached_homes, settle
from topics import HOLDING, Topic
from unfinished import list_unfinished
from world import GROUPS, World


def invalid_field(pointer: str) -> Json:
    return {"http_status": 400, "code": "invalid-field", "pointer": pointer}


def invalid_policies(world: World) -> str:
    topic = world.random.choice(world.topics)
    hold = replace(topic.policy, consistency="strong", on_failure="hold").settings()
    cases = [
        (hold | {"consistency": "available"}, "/on_failure"),
        (hold | {"consistency": "eventual"}, "/on_failure"),
    ]
    with world.checking(topic.subject):
        path = f"/v1/topics/{topic.name}"
        for body, pointer in cases:
            world.expect_twice("invalid-policy", "PUT", path, body, invalid_field(pointer))
        stored = world.cluster.apis[world.operator].call("GET", path)
        require("invalid-policy", [topic.policy.settings()], stored)
    return "invalid-policy"


def omit_hold(world: World) -> str:
    """Omits a hold policy in each region, also during a partition."""
    topic = world.topic(HOLDING)
    body = {name: value for name, value in topic.policy.settings().items() if name != "on_failure"}
    with world.checking(topic.subject):
        for region in REGIONS:
            check_omission(world, topic.name, body, region)
        check_omission(world, topic.name, body | {"mode": "observe"}, world.operator)
        check_observe_mode(world, topic)
    return "omit-hold"


def check_observe_mode(world: World, topic: Topic) -> None:
    """A hold topic stops enforcing only if the request confirms it, and counts the freed keys."""
    path, body = f"/v1/topics/{topic.name}", topic.policy.settings() | {"mode": "observe"}
    expected = {"http_status": 409, "code": "hold-enforced", "pointer": "/mode"}
    for query in "", "?dry_run=true", "?free_unfinished=1000000":
        world.expect_twice("hold-enforced", "PUT", path + query, body, expected)
    path += "?stop_enforcing=true"
    settle(world)
    if any(claim["state"] == "in_doubt" for claim in list_unfinished(world, topic)):
        expected = {"http_status": 409, "code": "unfinished-claims"}
        world.expect_twice("hold-enforced", "PUT", path, body, expected)
    expected = {"code": None, "changes": {"mode": {"old": "enforce", "new": "observe"}}}
    world.expect_twice("hold-enforced", "PUT", f"{path}&dry_run=true", body, expected)


def check_omission(world: World, topic: str, body: Json, region: str) -> None:
    expected = {"http_status": 409, "code": "hold-omitted", "pointer": "/on_failure"}
    world.expect_twice("hold-omitted", "PUT", f"/v1/topics/{topic}", body, expected, region)


def free_without_a_count(world: World) -> None:
    """A region that cannot reach every home must not free keys, whatever number it confirms."""
    topic = world.topic(HOLDING)
    path, retry = f"/v1/topics/{topic.name}", replace(topic.policy, on_failure="retry").settings()
    requests = [
        ("PUT", f"{path}?free_unfinished=1000000", retry),
        ("POST", f"{path}/records/forget-all", {"reason": "model", "free_unfinished": 1_000_000}),
    ]
    with world.checking(topic.subject):
        for region in REGIONS:
            homes = [home for home in REGIONS if home not in reached_homes(world, region)]
            expected = {"code": "home-unavailable", "applied": "no", "homes": homes}
            for method, target, body in requests if homes else []:
                world.expect_twice("uncounted", method, target, body, expected, region)
    settle(world)


def use_groups(world: World) -> None:
    """Lets each group use each topic, so that operators can name it."""
    for topic in world.topics:
        for group in GROUPS:
            body = {"key": f"{world.operator}:first", "group": group}
            world.cluster.apis[world.operator].call("POST", f"/v1/topics/{topic.name}/checks", body)


def wrong_groups(world: World) -> str:
    """Forgets a key without its group, and something in a group that has never used the topic."""
    topic, api = world.topic(HOLDING), world.cluster.apis[world.operator]
    path, key = f"/v1/topics/{topic.name}", {"key": f"{world.operator}:grouped-{world.now}"}
    check = key | {"group": GROUPS[1]}
    action, fields = world.random.choice(
        [
            ("records/forget", key),
            ("records/forget-all", {}),
            ("forget-jobs", {"to": format_time(world.now + 1)}),
        ]
    )
    with world.checking(Subject(name=f"key {key['key']}", home=topic.name)):
        api.call("POST", f"{path}/checks", check)
        body = key | {"reason": "model"}
        expected = {"code": "record-not-found", "groups": GROUPS[1:]}
        world.expect_twice("wrong-group", "POST", f"{path}/records/forget", body, expected)
        body = fields | {"reason": "model", "group": "misspelled"}
        expected = {"code": "group-not-found", "groups": GROUPS}
        world.expect_twice("wrong-group", "POST", f"{path}/{action}", body, expected)
        duplicate = api.call("POST", f"{path}/checks", check)
        require("wrong-group", [{"verdict": "duplicate"}], duplicate)
    return "wrong-group"


def events_without_id(world: World) -> str:
    """Sends an event with a missing or empty id to each entity, alone and in a batch."""
    for entity in list(world.entities):
        path = f"/v1/machines/{entity.machine.name}/events"
        body = body_of(entity, new_call(world, entity.draft(), draw_event(world, entity)))
        del body["event_id"]
        body |= world.random.choice([{}, {"event_id": ""}])
        with world.checking(entity):
            world.expect_twice("event-id", "POST", path, body, invalid_field("/event_id"))
            batch = world.post(entity, world.operator, f"{path}/batch", {"items": [body, body]})
            for result in batch["results"]:
                problem = result.get("problem", result)
                require("event-id", [{"code": "invalid-field"}], problem)
            look_up_entity(world, entity)
    return "event-without-id"
