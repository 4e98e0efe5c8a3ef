"""Checks that an archive of the last release stays correct beside new ones, and after a merge."""

import argparse
import resource
import signal
import time
from dataclasses import dataclass, replace
from pathlib import Path

from testkit import Json, Process
from testkit.deployment import DAY_MS, Deployment, deploy
from testkit.instance import Instance

TOPIC = "/v1/topics/payments"
# The janitor merges this many archives at a time.
FAN_IN = 4
# For each of the new janitor's archives, where it is killed. It reaches the points in this order.
FAILPOINTS = [
    ["rotate.begun", "filter.built", "freeze.before", "archive.blocks"],
    ["rotate.done", "filter.published", "freeze.done", "archive.verified"],
    ["archive.built", "publish.done", "detach.before", "detach.done", "drop.done"],
]
# Without it, an instance could respond from its cache and never read an archive.
NO_CACHE = {"DEDUP_LOCAL__BYTES": "0"}
LIVE_ARCHIVES = "SELECT archive_id FROM dedup.archives WHERE state = 'live' ORDER BY 1"


@dataclass(frozen=True)
class Key:
    """A completed key, and the details that its archive must keep."""

    name: str
    fingerprint: str | None
    receipt: str | None
    grant: Json


def claim(instance: Instance, name: str, fingerprint: str | None) -> Json:
    body = {"key": name} | ({"fingerprint": fingerprint} if fingerprint else {})
    return instance.call("POST", f"{TOPIC}/claims", body)


def complete(instance: Instance, name: str, fingerprint: str | None, receipt: str | None) -> Key:
    grant = claim(instance, name, fingerprint)
    assert grant["verdict"] == "first", grant
    body = {"claim_token": grant["claim_token"], "outcome": "succeeded"}
    instance.call(
        "POST", "/v1/claims/complete", body | ({"inbox_receipt": receipt} if receipt else {})
    )
    return Key(name, fingerprint, receipt, grant)


def complete_keys(instance: Instance, number: int) -> list[Key]:
    """Completes one key with each combination of details."""
    return [
        complete(instance, f"eu:both-{number}", f"both-{number}", f"f{number:015x}"),
        complete(instance, f"eu:fingerprint-{number}", f"fingerprint-{number}", None),
        complete(instance, f"eu:receipt-{number}", None, f"1{number:015x}"),
        complete(instance, f"eu:plain-{number}", None, None),
    ]


def expect_fields(response: Json, **expected: object) -> None:
    """`None` expects an absent field."""
    assert {name: response.get(name) for name in expected} == expected, (expected, response)


def expect_archived(instance: Instance, keys: list[Key]) -> None:
    for key in keys:
        has_fingerprint = key.fingerprint is not None
        duplicate = claim(instance, key.name, key.fingerprint)
        expect_fields(
            duplicate,
            verdict="duplicate",
            tier="cold",
            fingerprint_checked=has_fingerprint,
            inbox_receipt=key.receipt,
            first_seen_at=key.grant["first_seen_at"] if key.receipt else None,
        )
        if key.receipt:
            expect_fields(duplicate, generation=key.grant["generation"])
        other = claim(instance, key.name, "other")
        expect_fields(other, verdict="mismatch" if has_fingerprint else "duplicate", tier="cold")
        earliest, latest = other["first_seen_between"]
        assert earliest <= key.grant["first_seen_at"] <= latest, other
        home = instance.call("POST", f"{TOPIC}/records/lookup", {"key": key.name})["home"]
        expect_fields(home["record"], has_fingerprint=has_fingerprint)


class Janitors:
    """Runs one janitor at a time, on a clock that advances by one segment for each archive."""

    def __init__(self, home: Deployment) -> None:
        self._home = home
        self._failpoint = home.directory / "failpoint"
        self._now_ms = int(time.time() * 1000)

    def age_segment(self) -> str:
        """Makes a rotation due. Returns the SQL condition that the segment is archived and gone."""
        segment = self._home.sql("SELECT current_segment FROM dedup.layout")
        self._now_ms += DAY_MS + 3_600_000
        self._home.freeze_clock(self._now_ms)
        return (
            f"to_regclass('dedup.claims_s{segment}') IS NULL AND NOT EXISTS ("
            f"SELECT FROM dedup.segments WHERE segment_id = {segment}"
            " AND (state <> 'cold' OR parted))"
        )

    def run(self, release: Deployment, until: str) -> None:
        with self._process(release) as janitor:
            janitor.wait_until_ready(
                lambda: janitor.output() or self._home.sql(f"SELECT {until}") == "t"
            )
        assert not janitor.output(), f"the janitor logged a failure:\n{janitor.output()}"

    def kill_at(self, release: Deployment, point: str) -> None:
        self._failpoint.write_text(point)
        with self._process(release) as janitor:
            janitor.wait_until_ready(lambda: janitor.output() or not self._failpoint.exists())
            assert not janitor.output(), f"the janitor logged a failure:\n{janitor.output()}"
            assert janitor.wait() == -signal.SIGABRT, point

    def _process(self, release: Deployment) -> Process:
        """Its log receives only warnings and errors."""
        env = {"DEDUP_FAILPOINT_FILE": str(self._failpoint), "DEDUP_LOG__LEVEL": "warn"}
        janitor = release.process("janitor", "--config", release.config(warm_ms=0), env=env)
        janitor.log = release.directory / "janitor.log"
        return janitor


def upgrade(old: Deployment, new: Deployment) -> None:
    janitors = Janitors(old)
    with old.serve(env=NO_CACHE) as instance:
        instance.call("PUT", TOPIC, {"window_ms": 90 * DAY_MS})
        keys = complete_keys(instance, len(FAILPOINTS))
        janitors.run(old, janitors.age_segment())
    new.dedup("migrate", "--owner", "dedup_owner", "--home", "eu")
    with new.serve(env=NO_CACHE) as instance:
        expect_archived(instance, keys)

        for number, points in enumerate(FAILPOINTS):
            keys += complete_keys(instance, number)
            is_dropped = janitors.age_segment()
            for point in points:
                janitors.kill_at(new, point)
                for key in keys:
                    response = claim(instance, key.name, key.fingerprint)
                    assert response["verdict"] == "duplicate", (point, response)
            if number < len(FAILPOINTS) - 1:
                janitors.run(new, is_dropped)
        janitors.kill_at(new, "merge.verified")
        unmerged = new.sql(LIVE_ARCHIVES).split()
        assert len(unmerged) == FAN_IN, unmerged
        expect_archived(instance, keys)

        forgotten = ["eu:plain-3", "eu:both-0", "eu:both-1"]
        for name in forgotten:
            instance.call("POST", f"{TOPIC}/records/forget", {"key": name, "reason": "test"})
        keys = [key for key in keys if key.name not in forgotten]
        expect_fields(claim(instance, forgotten.pop(), "other"), verdict="first")

        janitors.kill_at(new, "merge.built")
        janitors.run(new, "bool_or(state = 'live' AND level > 0) FROM dedup.archives")
        remaining = new.sql(LIVE_ARCHIVES).split()
        assert set(remaining).isdisjoint(unmerged), remaining
        expect_archived(instance, keys)
        for name in forgotten:
            expect_fields(claim(instance, name, "other"), verdict="first")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("old_executable", type=Path, help="the release to upgrade from")
    parser.add_argument("new_executable", type=Path, help="the release to upgrade to")
    arguments = parser.parse_args()
    # A janitor aborts at a failpoint.
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    with deploy(arguments.old_executable.resolve(), ["eu"]) as old:
        old.reset()
        upgrade(old, replace(old, executable=arguments.new_executable.resolve()))
    print("PASS: every archived key kept its verdict, fingerprint and receipt")


if __name__ == "__main__":
    main()
