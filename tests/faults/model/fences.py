"""A fence names one attempt, so an operator who has seen it cannot act on a later one.

A server that reuses a fence also shows it as the current one. The model therefore decides which
attempt a fence names when it first sees that fence, from its own records.
"""

from keys import Key
from report import ViolationError
from world import World

CASES = {
    f"old-fence:{action}-{seen}"
    for action in ("resolve", "resolve-batch", "force-release", "forget")
    for seen in ("granted", "verifying")
}


def draw(world: World, key: Key, current: str | None) -> str | None:
    """Draws no fence, `current`, or any fence that the key's home has returned for the key."""
    earlier = sorted({*key.fences, *(verifier.fence for verifier in key.verifiers)})
    # Another home's record could have an earlier fence by chance.
    is_stale = earlier and not key.is_live_elsewhere(world.now) and world.random.random() < 0.3
    return world.recent(earlier) if is_stale else world.random.choice([None, current])


def differs(key: Key, fence: str | None, current: str | None) -> bool:
    """Returns whether a home must reject the fence. `current` is the fence that a lookup shows."""
    return fence is not None and (fence != current or key.has_outlived(fence))


def check_reach(
    world: World, key: Key, action: str, fence: str | None, *, is_applied: bool
) -> None:
    """Requires that an action has spared later attempts. Call it before the model acts."""
    if fence is None or not key.has_outlived(fence):
        return
    if is_applied:
        summary = f"{action} has reached a later attempt"
        raise ViolationError("old-fence", summary, f"{fence} was seen before that attempt began")
    was_verifying = any(verifier.listed_fence == fence for verifier in key.verifiers)
    world.cases[f"old-fence:{action}-{'verifying' if was_verifying else 'granted'}"] += 1
