"""The claims that a forget or a topic change would free."""

from collections import Counter, defaultdict

from testkit import Json

from cluster import REGIONS
from held_claims import NOT_LISTED
from keys import KeyId
from records import BLOCKING_STATES, state_for_operator
from report import Subject, ViolationError, require, show
from topics import Topic
from world import World


def list_unfinished(world: World, topic: Topic, group: str | None = None) -> list[Json]:
    """Returns the claims that block their keys, after comparing them with the model's records.

    The model alone cannot count them, because it stops tracking a key after an unknown outcome.
    No journal entry may be in transit.
    """
    api = world.cluster.apis[world.operator]
    found = api.list(f"/v1/claims?limit=1000&topic={topic.name}", "claims")
    claims = [claim for claim in found if claim["state"] in BLOCKING_STATES]
    listed: dict[KeyId, dict[str, Json]] = defaultdict(dict)
    for claim in claims:
        listed[topic.name, claim["group"], claim["key"]][claim["home_region"]] = claim
    for key in (key for key in world.all_keys if key.topic is topic):
        by_home = listed.pop(key.id, {})
        with world.checking(key):
            for home in REGIONS:
                records = key.records.get(home, [None])
                states = [state_for_operator(r, topic.policy, world.now) for r in records]
                expected = [{"state": s} if s in BLOCKING_STATES else NOT_LISTED for s in states]
                require("unfinished-listed", expected, by_home.get(home, NOT_LISTED))
            key.note_fence(by_home.get(key.home, {}).get("fence"))
    for key_id in listed.keys() - world.untracked:
        world.untracked.add(key_id)
        with world.checking(Subject(name=" ".join(key_id), home="")):
            summary = "a key without an unfinished claim is listed"
            raise ViolationError("unfinished-listed", summary, show(listed[key_id]))
    return [claim for claim in claims if group in (None, claim["group"])]


def count(claims: list[Json]) -> Json | None:
    """Returns a response's field `unfinished`, which is absent without such claims."""
    states = Counter(claim["state"] for claim in claims)
    return {state: states[state] for state in BLOCKING_STATES} if claims else None


def refusal(claims: list[Json]) -> Json:
    return {"http_status": 409, "code": "unfinished-claims", "unfinished": count(claims)}


def too_few(world: World, claims: list[Json]) -> int | None:
    """Draws a `free_unfinished` that does not cover the claims. `None` omits it."""
    return world.random.choice([None, len(claims) - 1])


def enough(world: World, claims: list[Json]) -> int | None:
    return world.random.choice([len(claims) or None, len(claims), len(claims) + 1])
