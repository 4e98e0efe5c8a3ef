"""BullMQ's attempts."""

import pytest

from harness import Recipe
from queues import BullMq

pytestmark = pytest.mark.parametrize("kind", ["bullmq"])


def test_waiting_uses_no_attempt_and_does_not_complete_the_job(
    recipe: Recipe, queue: BullMq
) -> None:
    release = recipe.claim("held")
    queue.send("held", "other")
    worker = recipe.start()
    # The job has three attempts.
    recipe.wait_for(lambda: recipe.observer.verdicts["in_progress"] > 3 or queue.attempts_made(1))
    recipe.wait_for(lambda: queue.pending() < 2)
    assert (recipe.charged, queue.pending(), queue.attempts_made(1)) == (["other"], 1, 0)
    release()
    recipe.drain()
    assert (recipe.charged, queue.dead(), queue.attempts_made(1)) == (["other", "held"], 0, 1)
    assert worker.stop() == 0
