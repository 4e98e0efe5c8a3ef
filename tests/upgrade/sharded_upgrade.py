"""Upgrades deployments that are sharded or in the middle of a move, and checks their keys."""

import argparse
import signal
import sys
import uuid
from collections import Counter
from dataclasses import dataclass, field, replace
from pathlib import Path

from testkit import Instance, wait_until
from testkit.deployment import DAY_MS, Deployment, deploy

SHARDS = ["eu", "eu2", "eu3"]
TOPIC = "/v1/topics/orders"
RESHARD = ["reshard", "--prefix", "eu", "--owner", "dedup_owner", "--max-pause-ms", "20000"]
FAILPOINTS = ["reshard.copied", "reshard.switched"]
# The states in which the old release leaves the deployment.
STATES = ["sharded", "resharded", *FAILPOINTS]
MOVE_PREFIXES = {"eu": ["eu"], "eu2": [], "eu3": []}
FINAL_PREFIXES: dict[str, list[str]] = {home: [] for home in SHARDS}


def expect(instance: Instance, keys: list[str], verdict: str) -> None:
    """Retries until all keys are decided. The request id keeps a retry from hiding a `first`."""
    items = [{"key": key, "request_id": str(uuid.uuid4())} for key in keys]

    def is_decided() -> bool:
        results = instance.call("POST", f"{TOPIC}/checks/batch", {"items": items})["results"]
        if problem := next((result for result in results if "verdict" not in result), None):
            raise RuntimeError(problem)
        verdicts = Counter(result["verdict"] for result in results)
        assert verdicts == {verdict: len(keys)}, f"expected {verdict}, got {dict(verdicts)}"
        return True

    wait_until(is_decided, what="a verdict for every key", ignore=(RuntimeError,))


@dataclass
class Keys:
    """The keys that the deployment has stored."""

    completed: list[str] = field(default_factory=list)
    claim_tokens: dict[str, str] = field(default_factory=dict)

    def add(self, instance: Instance, name: str) -> None:
        keys = [f"{prefix}:{name}-{n}" for prefix in ("eu", "us") for n in range(60)]
        expect(instance, keys, "first")
        self.completed += keys

    def add_archived(self, deployment: Deployment, homes: list[str]) -> None:
        keys, file = [f"eu:archived-{n}" for n in range(60)], deployment.directory / "keys"
        file.write_text("\n".join(keys))
        for home in homes:
            deployment.dedup("import", "--topic", "orders", "--home", home, file)
        self.completed += keys

    def open_claims(self, instance: Instance) -> None:
        for key in (f"eu:open-{n}" for n in range(12)):
            claim = instance.call("POST", f"{TOPIC}/claims", {"key": key, "lease_ms": 600_000})
            self.claim_tokens[key] = claim["claim_token"]

    def complete_claims(self, instance: Instance) -> None:
        for key, token in self.claim_tokens.items():
            body = {"claim_token": token, "outcome": "succeeded"}
            instance.call("POST", "/v1/claims/complete", body)
            self.completed.append(key)


def kill_reshard_at(deployment: Deployment, failpoint: str) -> None:
    file = deployment.directory / "failpoint"
    file.write_text(failpoint)
    env = {"DEDUP_FAILPOINT_FILE": str(file)}
    with deployment.process(*RESHARD, "--config", deployment.config(), env=env) as reshard:
        assert reshard.wait() == -signal.SIGABRT, f"did not stop at {failpoint}"


def prepare(old: Deployment, instance: Instance, state: str) -> Keys:
    keys = Keys()
    instance.call("PUT", TOPIC, {"window_ms": DAY_MS})
    keys.add(instance, "initial")
    keys.add_archived(old, SHARDS if state == "sharded" else ["eu"])
    keys.open_claims(instance)
    if state in FAILPOINTS:
        kill_reshard_at(old, state)
    elif state == "resharded":
        old.dedup(*RESHARD)
        old.prefixes = FINAL_PREFIXES
    keys.add(instance, "before-migration")
    return keys


def upgrade(old: Deployment, new_executable: Path, state: str) -> Keys:
    old.prefixes = FINAL_PREFIXES if state == "sharded" else MOVE_PREFIXES
    old.reset()
    with old.serve() as instance:
        keys = prepare(old, instance, state)
    new = replace(old, executable=new_executable)
    for home in new.homes:
        new.dedup("migrate", "--owner", "dedup_owner", "--home", home)
    with new.serve() as instance:
        expect(instance, keys.completed, "duplicate")
        keys.add(instance, "after-migration")
        if state in FAILPOINTS:
            new.dedup(*RESHARD)
        keys.add(instance, "after-move")
    new.prefixes = FINAL_PREFIXES
    # A new instance has nothing cached, and reads each key from its home.
    with new.serve("us") as instance:
        keys.complete_claims(instance)
        expect(instance, keys.completed, "duplicate")
        report = new.dedup("doctor")
        assert "dedup recover" not in report and "dedup reshard" not in report, report
    return keys


def recover_old_backups(old: Deployment, new_executable: Path) -> None:
    """Restores a target and then the source from before both the move and the upgrade."""
    old.prefixes = MOVE_PREFIXES
    old.reset()
    backups, keys = {home: old.dump(home) for home in ("eu2", "eu")}, Keys()
    with old.serve() as instance:
        instance.call("PUT", TOPIC, {"window_ms": DAY_MS})
        keys.add(instance, "moved")
        old.dedup(*RESHARD)
    new = replace(old, executable=new_executable, prefixes=FINAL_PREFIXES)
    for home in new.homes:
        new.dedup("migrate", "--owner", "dedup_owner", "--home", home)
    for home, backup in backups.items():
        new.sql(f"DROP DATABASE {home} WITH (FORCE)", "postgres")
        new.sql(f"CREATE DATABASE {home} OWNER dedup_owner", "postgres")
        new.sql(backup, home)
        new.dedup("recover", "--owner", "dedup_owner", "--home", home)
        with new.serve() as instance:
            expect(instance, keys.completed, "duplicate")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("old_executable", type=Path, help="the release to upgrade from")
    parser.add_argument("new_executable", type=Path, help="the release to upgrade to")
    arguments = parser.parse_args()
    executable = arguments.old_executable.resolve()
    with deploy(executable, [*SHARDS, "us"]) as old:
        old.shards, old.regions = {"eu": SHARDS}, dict.fromkeys(SHARDS, "eu")
        for state in STATES:
            keys = upgrade(old, arguments.new_executable.resolve(), state)
            print(f"{state}: {len(keys.completed)} keys are duplicates", flush=True)
        recover_old_backups(old, arguments.new_executable.resolve())
    print(f"PASS: {len(STATES)} deployments upgraded without repair, and old backups recovered")
    return 0


if __name__ == "__main__":
    sys.exit(main())
