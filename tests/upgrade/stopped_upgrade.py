"""Checks that the programs of an old release must stop for the migration, and stay stopped."""

import argparse
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from testkit import Instance, Process, free_port, wait_until
from testkit.deployment import DAY_MS, Deployment, deploy

TOPIC = "/v1/topics/orders"
MIGRATE = ("migrate", "--owner", "dedup_owner")
# A program either reads the version that the home requires, or is rejected by a SQL function.
REJECTIONS = ("requires client version", "upgrade this program")
HAS_LEADER = "EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND objid = 4)"


def verdict(instance: Instance, key: str) -> object:
    return instance.call("POST", f"{TOPIC}/checks", {"key": key})["verdict"]


def is_rejection(output: str) -> bool:
    return any(text in output for text in REJECTIONS)


def error_of(deployment: Deployment, *arguments: str) -> str:
    try:
        output = deployment.dedup(*arguments)
    except RuntimeError as error:
        return str(error)
    raise AssertionError(f"dedup {arguments} succeeded:\n{output}")


def late_program(old: Deployment, command: str, port: int = 0) -> Process:
    """Returns an unstarted program with a log of its own."""
    config = old.config(port=port)
    process = old.process(command, "--config", config, env={"DEDUP_LOG__LEVEL": "warn"})
    process.log = old.directory / f"late-{command}.log"
    return process


def refuse_while_running(old: Deployment, new: Deployment) -> None:
    schema = old.sql("SELECT schema FROM dedup.home")
    with old.process("janitor", "--config", old.config()):
        old.wait_for_sql(HAS_LEADER)
        with old.serve() as instance:
            instance.call("PUT", TOPIC, {"window_ms": DAY_MS})
            assert verdict(instance, "eu:old") == "first"
            old.wait_for_sql("count(*) = 1 FROM dedup.feeds")
            error, name = error_of(new, *MIGRATE), old.sql("SELECT instance FROM dedup.feeds")
            assert f"the instance {name} in region eu" in error and "dedup_jan" in error, error
        error = error_of(new, *MIGRATE)
        assert "in use by a janitor (user dedup_jan" in error, error
    assert old.sql("SELECT schema FROM dedup.home") == schema


def expect_rejection(program: Process, is_rejected: Callable[[], bool]) -> None:
    """Depending on its release, a program exits with the reason, or runs without the home."""
    with program:
        wait_until(
            lambda: not program.running or is_rejected(), what="a rejection", ignore=(OSError,)
        )
        if not program.running:
            assert program.wait() == 1 and is_rejection(program.output()), program.output()


def reject_late_programs(old: Deployment) -> None:
    before, instance = old.dump("eu"), Instance(free_port())
    janitor = late_program(old, "janitor")
    expect_rejection(janitor, lambda: is_rejection(janitor.output()))

    def is_unavailable() -> bool:
        status, text = instance.request("POST", f"{TOPIC}/checks", {"key": "eu:late"})
        assert status == 503, text
        return True

    expect_rejection(late_program(old, "serve", instance.port), is_unavailable)
    error = error_of(old, "export")
    assert is_rejection(error), error
    assert old.dump("eu") == before, "an old program has changed the home"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("old_executable", type=Path, help="the release to upgrade from")
    parser.add_argument("new_executable", type=Path, help="the release to upgrade to")
    arguments = parser.parse_args()
    with deploy(arguments.old_executable.resolve(), ["eu"]) as old:
        new = replace(old, executable=arguments.new_executable.resolve())
        old.reset()
        refuse_while_running(old, new)
        old.wait_for_sql(f"NOT {HAS_LEADER}")
        new.dedup(*MIGRATE)
        reject_late_programs(old)
        with new.serve() as instance:
            assert verdict(instance, "eu:old") == "duplicate"
            assert verdict(instance, "eu:late") == "first"
    print("PASS: the migration refused running programs, and the home rejected later ones")


if __name__ == "__main__":
    main()
