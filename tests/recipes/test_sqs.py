"""SQS's visibility timeout and receive count."""

import pytest

from harness import Recipe
from queues import Sqs

pytestmark = pytest.mark.parametrize("kind", ["sqs"])


def test_long_work_and_long_waits_need_only_one_receive(recipe: Recipe, queue: Sqs) -> None:
    # If a message became visible, the consumer's idle pollers would now dead-letter it.
    queue.limit_receives(1)
    release = recipe.claim("held")
    work = recipe.observer.block("before_effect")
    queue.send("held", "slow")
    consumer = recipe.start()
    recipe.wait_for(lambda: work.reached.is_set() and recipe.observer.verdicts["in_progress"])
    recipe.assert_stays(lambda: queue.pending() == 2)
    work.opened.set()
    release()
    recipe.drain()
    assert (sorted(recipe.charged), queue.dead()) == (["held", "slow"], 0)
    assert consumer.stop() == 0


def test_a_queue_without_a_redrive_policy_is_refused(recipe: Recipe, queue: Sqs) -> None:
    consumer = recipe.start(QUEUE_URL=queue.create("no-redrive"))
    assert consumer.wait(240) == 1
    assert "give the queue a redrive policy" in consumer.output()
