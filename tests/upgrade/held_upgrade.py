"""Checks that the programs of the last release free no held key in a migrated home."""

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


def expect(instances: list[Instance], keys: list[str], verdict: str) -> None:
    for instance in instances:
        for key in keys:
            response = claim(instance, key)
            assert response["verdict"] == verdict, response


def wait_for_settings(instance: Instance, topic: str, settings: Json) -> None:
    wait_until(
        lambda: settings.items() <= instance.call("GET", f"/v1/topics/{topic}").items(),
        what=f"{topic} to have {settings}",
    )


def let_days_pass(old: Deployment, now_ms: int) -> int:
    """Lets the old janitor rotate and drop segments, and returns the new time."""
    first_segment = old.sql("SELECT current_segment FROM dedup.layout")
    for _ in range(3):
        segment = old.sql("SELECT current_segment FROM dedup.layout")
        now_ms += DAY_MS + HOUR_MS
        old.freeze_clock(now_ms)
        old.run_janitor(f"current_segment <> {segment} FROM dedup.layout")
    old.run_janitor(f"to_regclass('dedup.claims_s{first_segment}') IS NULL")
    return now_ms


def upgrade(old: Deployment, new: Deployment) -> None:
    now_ms = int(time.time() * 1000)
    with old.serve() as old_instance:
        old_instance.call("PUT", TOPIC, POLICY)
        tokens = {key: claim(old_instance, key)["claim_token"] for key in ("before", "completed")}
        new.dedup("migrate", "--owner", "dedup_owner", "--home", "eu")
        claim(old_instance, "after")
        with new.serve() as new_instance:
            both = [old_instance, new_instance]
            claim(new_instance, "new")
            now_ms = let_days_pass(old, now_ms)
            held = ["before", "completed", "after", "new"]
            expect(both, held, "in_doubt")
            for instance in both:
                listed = instance.call("GET", "/v1/claims?state=in_doubt")["claims"]
                assert {entry["key"] for entry in listed} == {f"eu:{key}" for key in held}, listed

            status, text = old_instance.request("PUT", TOPIC, {"window_ms": 2 * HOUR_MS})
            assert status != 200, text
            old_instance.call("PUT", TOPIC, POLICY | {"window_ms": 2 * HOUR_MS})
            expect(both, held, "in_doubt")

            completion = {"claim_token": tokens["completed"], "outcome": "succeeded"}
            old_instance.call("POST", "/v1/claims/complete", completion)
            resolution = {"key": "eu:before", "as": "succeeded", "reason": "charged"}
            old_instance.call("POST", f"{TOPIC}/records/resolve", resolution)
            old.freeze_clock(now_ms + HOUR_MS)
            expect(both, ["before", "completed"], "duplicate")
            wait_for_settings(new_instance, "payments", POLICY | {"window_ms": 2 * HOUR_MS})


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
