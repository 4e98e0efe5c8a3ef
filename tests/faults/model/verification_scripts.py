"""Fixed sequences of verifications and operators' commands, which random steps rarely meet."""

from collections.abc import Callable
from functools import partial
from urllib.parse import quote

from testkit import Json

import admin
import key_actions
import key_endings
import key_requests
import resolutions
from cluster import REGIONS
from keys import Key
from records import Request
from report import require
from settle import check_record
from topics import HOLDING, LEASES_MS, Topic
from verifications import (
    EXTEND,
    FAILED,
    HAPPENED,
    NOT_HAPPENED,
    RELEASE_KINDS,
    Ending,
    draw_ending,
    send_claim,
    send_ending,
    send_revoked,
)
from world import World


class Script:
    """Takes a key through fixed steps, for as long as the model tracks it."""

    def __init__(self, world: World, key: Key) -> None:
        self._world, self._key = world, key

    def fail(self) -> Script:
        def release(world: World, key: Key) -> None:
            key_endings.send_ending(world, key, key.grants[max(key.grants)], "release", {})

        return self._run(release)

    def verify(self, after_ms: int | None = 0) -> Script:
        request = Request(f"v{self._world.now}", LEASES_MS[0], owner=f"É{self._world.now}")
        return self._run(
            partial(send_claim, request=request, after_ms=after_ms, region=self._key.home)
        )

    def retry(self) -> Script:
        return self._run(
            lambda world, key: send_claim(world, key, key.verifiers[-1].request, 0, world.operator)
        )

    def end(self, *endings: Ending) -> Script:
        def send(world: World, key: Key, ending: Ending) -> None:
            send_ending(world, key, key.verifiers[-1], ending, world.operator)

        for ending in endings:
            self._run(partial(send, ending=ending))
        return self

    def take_over(self) -> Script:
        return self._run(key_requests.claim_by_sql)

    def use_revoked_token(self) -> Script:
        return self._run(lambda world, key: send_revoked(world, key, key.revoked[-1], HAPPENED))

    def find_by_owner(self) -> Script:
        """Filters the list by the latest verifier. The filter ignores the case of any letter."""

        def find(world: World, key: Key) -> None:
            owner = quote(str(key.verifiers[-1].request.owner).lower())
            path = f"/v1/claims?topic={key.topic.name}&owner={owner}"
            found = [c["key"] for c in world.cluster.apis[world.operator].list(path, "claims")]
            require("verify-owner", [{"keys": [key.name]}], {"keys": found})
            world.cases["verify:found-by-owner"] += 1

        return self._run(find)

    def operate(self, action: str, fields: Json, *, is_fenced: bool = True) -> Script:
        """Sends an operator's command with the current fence, or with none."""

        def send(world: World, key: Key) -> None:
            current = check_record(world, key, "record")
            fence = {"fence": current if is_fenced else None}
            key_actions.send_twice(world, key, action, fields | fence, current)

        return self._run(send)

    def resolve_in_batch(self, *, is_fenced: bool = True, is_dry: bool = False) -> Script:
        def send(world: World, key: Key) -> None:
            item = resolutions.item(key, max(key.fences) if is_fenced else None)
            resolutions.send(world, {key: item}, "retry", is_dry=is_dry)

        return self._run(send)

    def use_old_fences(self) -> Script:
        """Sends each command with the fence of each earlier attempt and its verifications."""

        def send(world: World, key: Key) -> None:
            for fence in list(filter(key.has_outlived, key.fences)):
                resolutions.send_every_command(world, key, fence)

        return self._run(send)

    def _run(self, step: Callable[[World, Key], object]) -> Script:
        world, key = self._world, self._key
        if key in world.all_keys:
            world.clock.tick()
            with world.checking(key):
                step(world, key)
        return self


def running(world: World, topic: Topic, home: str) -> Script:
    """Claims a new key. It is not in doubt, so the claim with `verify` is an ordinary one."""
    world.clock.tick()
    key = Key(name=f"{home}:verified-{world.now}", home=home, topic=topic, group="default")
    world.retired.append(key)
    return Script(world, key).verify()


def verifying(world: World, topic: Topic, home: str) -> Script:
    """Puts a new key in doubt, and starts to verify it."""
    return running(world, topic, home).fail().verify()


def meet_endings(world: World) -> None:
    """Ends verifications in each way that needs no change of the topic."""
    topic, home = world.topic(HOLDING), world.random.choice(REGIONS)
    script = running(world, topic, home).fail().verify(after_ms=None)
    for kind in RELEASE_KINDS:
        script.verify().retry().verify().end(EXTEND, ("release", {"kind": kind}), NOT_HAPPENED)
    script.verify().end(NOT_HAPPENED, NOT_HAPPENED, FAILED).verify().end(HAPPENED, HAPPENED)
    meet_operators(world, topic, home)
    overdue = verifying(world, topic, home)
    crashed_worker = running(world, topic, home)
    crashed, slow = verifying(world, topic, home), verifying(world, topic, home)
    admin.advance_clock(world)
    crashed_worker.verify().use_revoked_token().end(FAILED).verify()
    crashed_worker.end(NOT_HAPPENED, ("release", {"kind": "not_started"})).verify().end(HAPPENED)
    crashed.verify().end(HAPPENED)
    overdue.resolve_in_batch(is_dry=True).resolve_in_batch().end(NOT_HAPPENED)
    slow.end(NOT_HAPPENED).retry().end(HAPPENED)


def meet_operators(world: World, topic: Topic, home: str) -> None:
    """Operators act during a verification, and on the attempts before and after one."""
    failed, forced = {"as": "failed"}, {"force": True}
    script = verifying(world, topic, home).end(NOT_HAPPENED, FAILED).use_old_fences()
    script.operate("resolve", failed, is_fenced=False).resolve_in_batch(is_fenced=False)
    script.operate("forget", forced, is_fenced=False).operate("forget", forced)
    script = running(world, topic, home).operate("force-release", {}, is_fenced=False)
    script.use_revoked_token().verify().find_by_owner().resolve_in_batch()
    script.operate("resolve", failed).operate("resolve", failed | forced)
    script.end(NOT_HAPPENED, HAPPENED)
    running(world, topic, home).fail().operate("resolve", {"as": "succeeded"}, is_fenced=False)


def across(card: Callable[[World], str], world: World) -> str:
    """Runs a slow operation while each home has an open verification."""
    earlier = [key for key in world.retired if key.verifiers]
    scripts = [verifying(world, world.topic(HOLDING), home) for home in REGIONS]
    kind = card(world)
    for script in scripts:
        if world.random.random() < 0.5:
            script.retry()
        # A failure changes only the verification, which the move's second export must notice.
        script.end(FAILED if kind == "move-begin" else draw_ending(world))
    for key in earlier if kind == "move-finish" else []:
        Script(world, key).end(NOT_HAPPENED)
    world.cases[f"verify:across-{kind}"] += 1
    return kind
