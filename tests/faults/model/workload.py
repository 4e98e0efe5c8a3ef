"""Draws the operations of a run."""

from collections.abc import Callable, Iterator
from functools import partial
from random import Random

import admin
import archives
import batches
import bulk_forgets
import event_batches
import event_requests
import fences
import holds
import key_actions
import key_endings
import key_requests
import refusals
import resolutions
import topic_changes
import unknown_outcomes
import verification_scripts
import verifications
from entities import Entity
from keys import Key
from move import Move
from world import World

KEY_OPERATIONS: dict[Callable[[World, Key], str | None], float] = {
    key_requests.check: 4,
    key_requests.claim: 24,
    key_requests.claim_by_sql: 6,
    key_requests.retry: 18,
    batches.check: 3,
    batches.claim: 8,
    batches.end_claims: 5,
    key_endings.end_claim: 30,
    key_endings.claim_and_release: 14,
    key_endings.release_by_sql: 10,
    key_endings.look_up: 3,
    key_actions.resolve: 6,
    resolutions.resolve_batch: 2,
    key_actions.forget: 2,
    verifications.claim: 12,
    verifications.end: 8,
}
ENTITY_OPERATIONS: dict[Callable[[World, Entity], str | None], float] = {
    event_requests.new_event: 30,
    event_requests.redeliver_event: 25,
    event_requests.retry_event: 15,
    event_batches.send: 20,
    event_requests.end_event: 30,
    event_requests.look_up_entity: 8,
}
KINDS = {
    *["check", "claim", "retry", "complete", "release", "release-old", "extend", "lookup"],
    "sql-claim",
    *(
        f"release-{place}-{kind}"
        for place in ("home", "fallback", "sql")
        for kind in ("failed", "held", "no_effect", "not_started")
    ),
    *["check-batch", "claim-batch", "complete-batch", "release-batch", "extend-batch"],
    *["resolve", "force-release", "forget-key", "forget-group", "forget-topic", "forget-range"],
    *["event", "late-event", "redeliver-event", "retry-event", "lookup-entity"],
    *["complete-event", "release-event", "extend-event", "event-batch"],
    *["advance-clock", "change-topic", "partition", "recover", "archive"],
    *["move-begin", "move-finish", "resolve-batch", "omit-hold", "delete-topic", "unknown-retry"],
    *["free-held-keys", "invalid-policy", "wrong-group", "event-without-id"],
    *["verify", "end-verification"],
}
CASES = {
    *archives.CASES,
    *bulk_forgets.CASES,
    *event_batches.CASES,
    *fences.CASES,
    *key_actions.CASES,
    *resolutions.CASES,
    *topic_changes.CASES,
    *verifications.CASES,
    "duplicate-compensates",
    *["held:after-window-home", "held:listed-home", "held:listed-fallback"],
    *["held:complete", "held:release", "held:resolve"],
}
OPERATIONS_PER_CLOCK_STEP = 150
OPERATIONS_PER_CARD = 200
# After this many operations, cards are dealt half as often to keep long runs fast.
SHORT_RUN = 15_000


def missing_coverage(world: World) -> set[str]:
    """Returns the kinds of operation and the cases that have not occurred."""
    return (KINDS - world.operations.keys()) | (CASES - world.cases.keys())


def deal(random: Random) -> Iterator[Callable[[World], str]]:
    """Deals the slow operations from a shuffled deck, so that even a short run has all of them."""
    move = Move()
    partition, archive, begin, finish = (
        partial(verification_scripts.across, card)
        for card in (holds.partition_or_recover, admin.archive, move.begin, move.finish)
    )
    deck: list[Callable[[World], str]] = [
        *[topic_changes.change] * 8,
        holds.free_held_keys,
        refusals.omit_hold,
        refusals.invalid_policies,
        refusals.wrong_groups,
        refusals.events_without_id,
        topic_changes.create_and_delete,
        unknown_outcomes.retry_during_delivery,
        *[bulk_forgets.forget_range] * 5,
        *[partition] * 4,
        begin,
        *[archive] * 2,
        bulk_forgets.forget_group,
        bulk_forgets.forget_topic,
    ]
    while True:
        cards = random.sample(deck, len(deck))
        cards.insert(cards.index(begin) + random.randint(2, 4), finish)
        yield from cards


def operations(world: World) -> Iterator[str]:
    """Runs one operation at a time, and yields its kind."""
    schedule = Random(world.report.seed)
    cards = deal(schedule)
    while True:
        # A separate generator for each burst keeps a race in one from changing all later ones.
        world.random = Random(schedule.getrandbits(64))
        length = schedule.randint(1, 7)
        if schedule.random() < length / OPERATIONS_PER_CLOCK_STEP:
            world.clock.tick()
            yield admin.advance_clock(world)
        pace = 1 if world.operations.total() < SHORT_RUN else 0.5
        if schedule.random() < pace * length / OPERATIONS_PER_CARD:
            world.clock.tick()
            yield next(cards)(world)
        while world.reconciled:
            if (key := world.reconciled.pop()) in world.all_keys:
                with world.checking(key):
                    yield from key_endings.release_old_claims(world, key)
                    yield from key_endings.release_winning_claim(world, key)
        if schedule.random() < 0.75:
            yield from burst(world, world.keys, KEY_OPERATIONS, length)
        else:
            yield from burst(world, world.entities, ENTITY_OPERATIONS, length)


def burst[S: (Key, Entity)](
    world: World, pool: list[S], weights: dict[Callable[[World, S], str | None], float], length: int
) -> Iterator[str]:
    """Runs several operations on one key or entity."""
    slot = world.random.randrange(len(pool))
    for operation in world.random.choices(list(weights), list(weights.values()), k=length):
        subject, kind = pool[slot], None
        world.clock.tick()
        with world.checking(subject):
            kind = operation(world, subject)
        if kind:
            world.count_use(subject)
            yield kind
