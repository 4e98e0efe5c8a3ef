"""The one known violation. Its set-ups are reported as limited, never as passed."""

OPTION = "`@Transactional`"
DESCRIPTION = (
    "limited on a batch listener that calls an annotated service: a rejected message rolls the"
    " batch back, so its other messages run once more"
)
_REPEATS = {
    f"ran more often: {neighbour}-unusable-key, 2 times instead of 1"
    for neighbour in ("before", "after")
}


def explains(setup: dict[str, str], violations: list[str]) -> bool:
    return (
        setup.get("Delivery") == "batch"
        and setup[OPTION] == "on the listener"
        and setup["`@Idempotent` on"] != "listener"
        and set(violations) <= _REPEATS
    )
