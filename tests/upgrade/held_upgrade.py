"""Checks that neither the migration nor the janitor frees a key that the last release held."""

import argparse
import time
from dataclasses import replace
from pathlib import Path

from testkit import Json, wait_until
from testkit.deployment import DAY_MS, Deployment, deploy
from testkit.instance import Instance

HOUR_MS = 3_600_000
TOPIC = "/v1/topics/payments"
POLICY: Json = {"window_ms": HOUR_MS, "lease_ms": 600_000, "on_failure": "hold"}


def claim(instance: Instance, key: str) -> Json:
    return instance.call("POST", f"{TOPIC}/claims", {"key": f"eu:{key}"})


def expect(instance: Instance, keys: list[str], verdict: str) -> None:
    for key in keys:
        response = claim(instance, key)
        assert response["verdict"] == verdict, response


def let_days_pass(release: Deployment, now_ms: int) -> int:
    """Lets the janitor rotate and drop segments, and returns the new time."""
    first_segment = release.sql("SELECT current_segment FROM dedup.layout")
    for _ in range(3):
        segment = release.sql("SELECT current_segment FROM dedup.layout")
        now_ms += DAY_MS + HOUR_MS
        release.freeze_clock(now_ms)
        release.run_janitor(f"current_segment <> {segment} FROM dedup.layout")
    release.run_janitor(f"to_regclass('dedup.claims_s{first_segment}') IS NULL")
    return now_ms


def upgrade(old: Deployment, new: Deployment) -> None:
    with old.serve() as instance:
        instance.call("PUT", TOPIC, POLICY)
        tokens = {key: claim(instance, key)["claim_token"] for key in ("resolved", "completed")}
        now_ms = let_days_pass(old, int(time.time() * 1000))
        expect(instance, list(tokens), "in_doubt")
        expect(instance, ["running"], "first")
    new.dedup("migrate", "--owner", "dedup_owner", "--home", "eu")
    # The migration has restored the real clock.
    new.freeze_clock(now_ms)
    with new.serve() as instance:
        expect(instance, list(tokens), "in_doubt")
        expect(instance, ["new"], "first")
        now_ms = let_days_pass(new, now_ms)
        held = [*tokens, "running", "new"]
        expect(instance, held, "in_doubt")
        listed = instance.call("GET", "/v1/claims?state=in_doubt")["claims"]
        assert {entry["key"] for entry in listed} == {f"eu:{key}" for key in held}, listed

        status, text = instance.request("PUT", TOPIC, {"window_ms": 2 * HOUR_MS})
        assert status != 200, text
        settings = POLICY | {"window_ms": 2 * HOUR_MS}
        instance.call("PUT", TOPIC, settings)
        wait_until(
            lambda: settings.items() <= instance.call("GET", TOPIC).items(), what="the new window"
        )
        expect(instance, held, "in_doubt")

        completion = {"claim_token": tokens["completed"], "outcome": "succeeded"}
        instance.call("POST", "/v1/claims/complete", completion)
        resolution = {"key": "eu:resolved", "as": "succeeded", "reason": "charged"}
        instance.call("POST", f"{TOPIC}/records/resolve", resolution)
        new.freeze_clock(now_ms + HOUR_MS)
        expect(instance, list(tokens), "duplicate")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("old_executable", type=Path, help="the release to upgrade from")
    parser.add_argument("new_executable", type=Path, help="the release to upgrade to")
    arguments = parser.parse_args()
    with deploy(arguments.old_executable.resolve(), ["eu"]) as old:
        old.reset()
        upgrade(old, replace(old, executable=arguments.new_executable.resolve()))
    print("PASS: no held key was freed")


if __name__ == "__main__":
    main()
