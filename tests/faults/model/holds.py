"""Scenarios for held keys that random operations rarely produce. The model checks every step."""

from dataclasses import replace

import admin
import key_requests
import refusals
import verification_scripts
from bulk_forgets import forget_times
from cluster import REGIONS
from key_endings import send_ending
from keys import Key
from records import Request
from settle import settle
from topic_changes import change_to
from topics import CHANGING, LEASES_MS
from verifications import HAPPENED, NOT_HAPPENED
from world import World


def new_key(world: World, home: str) -> Key:
    world.clock.tick()
    topic = world.topic(CHANGING)
    key = Key(name=f"{home}:scripted-{world.now}", home=home, topic=topic, group="default")
    world.retired.append(key)
    return key


def claim(world: World, key: Key, region: str) -> None:
    world.clock.tick()
    request = Request(f"s{world.now}", LEASES_MS[-1])
    with world.checking(key):
        allowed = key_requests.deciders(world, key, region)
        path, body = f"/v1/topics/{key.topic.name}/claims", key_requests.body_of(key, request)
        response = world.post(key, region, path, body)
        key_requests.check_response(world, key, region, allowed, request, response)


def release(world: World, key: Key, kind: str) -> None:
    """Releases the latest grant, unless the model has given up on the key."""
    world.clock.tick()
    if key in world.all_keys:
        grant = key.grants[max(key.grants)]
        with world.checking(key):
            if done := send_ending(world, key, grant, "release", {"kind": kind}):
                world.operations[done] += 1


def partition_or_recover(world: World) -> str:
    """Every partition is also used for the cases that need one."""
    kind = admin.partition_or_recover(world)
    if kind == "partition":
        refusals.free_without_a_count(world)
        hold_in_fallback_home(world)
    return kind


def hold_in_fallback_home(world: World) -> None:
    """A hold topic has no fallback homes, but the grants from before its policy stay there."""
    topic, cluster = world.topic(CHANGING), world.cluster
    region, home = world.random.choice([p for p in cluster.links if not cluster.reaches(*p)])
    change_to(world, topic, replace(topic.policy, consistency="available", on_failure="retry"))
    key = new_key(world, home)
    claim(world, key, region)
    change_to(world, topic, replace(topic.policy, consistency="strong", on_failure="hold"))
    release(world, key, "failed")
    settle(world)


def send_stale_fence(world: World, key: Key) -> None:
    """Holds a key's second attempt, and then acts on the fence of its first one."""
    for kind in "no_effect", "failed":
        claim(world, key, key.home)
        release(world, key, kind)
    verification_scripts.Script(world, key).use_old_fences()


def free_held_keys(world: World) -> str:
    """A key in doubt and an exhausted one outlast a forget job, until topic changes free them.

    Verifications span the same changes.
    """
    topic, home = world.topic(CHANGING), world.random.choice(REGIONS)
    strict = replace(topic.policy, consistency="strong", on_failure="hold", max_attempts=1)
    change_to(world, topic, strict)
    began = world.now
    for kind in "failed", "no_effect":
        key = new_key(world, home)
        claim(world, key, home)
        release(world, key, kind)
    settle(world)
    forget_times(world, topic, None, range(began, world.now))
    verification_scripts.verifying(world, topic, home).end(NOT_HAPPENED, NOT_HAPPENED).verify()
    raised, freed, taken = (verification_scripts.verifying(world, topic, home) for _ in range(3))
    change_to(world, topic, replace(strict, max_attempts=2))
    raised.end(NOT_HAPPENED, HAPPENED)
    send_stale_fence(world, new_key(world, home))
    change_to(world, topic, replace(strict, on_failure="retry", max_attempts=0))
    freed.verify().end(NOT_HAPPENED, HAPPENED)
    taken.take_over().end(NOT_HAPPENED)
    verification_scripts.meet_endings(world)
    return "free-held-keys"
