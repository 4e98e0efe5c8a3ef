"""Records the compatibility fixtures of one release. See README.md."""

import argparse
import json
from pathlib import Path

from testkit import ROOT, Json, run
from testkit.deployment import SECRET, Deployment, deploy

import features
import interface
import scenario
import start_directory
from files import write_compressed, write_names
from steps import Recording, replay

# The frozen clock is this far ahead of the recording, so one-second leases and windows have ended.
CLOCK_LEAD_MS = 10_000


def record_data(deployment: Deployment, routes: Json, commands: list[str], output: Path) -> Json:
    """Writes the dumps and the export, and returns the content of expected.json."""
    deployment.reset()
    with deployment.serve() as instance:
        recording = Recording(deployment, instance, "export --format" in commands)
        scenario.store(recording)
        for command, store in features.BY_COMMAND.items():
            if command in commands:
                store(recording)
        for route, store in features.BY_ROUTE.items():
            if route in routes:
                store(recording)
        for (table, column), store in features.BY_COLUMN.items():
            if interface.has_column(deployment, table, column):
                store(recording)
        recording.expect_unchanged("audit", "/v1/audit")
    deployment.dedup("export", "--output", output / "export.bin")
    for home in deployment.homes:
        write_compressed(output / f"{home}.dump.gz", deployment.dump(home))
    return {
        "secret": SECRET,
        "now_ms": int(deployment.sql("SELECT dedup.now_ms()")) + CLOCK_LEAD_MS,
        "homes": deployment.homes,
        "shards": deployment.shards,
        "topics": recording.topics,
        "machines": recording.machines,
        "after_migration": recording.migrated.items,
        "after_import": recording.imported.items,
    }


def verify_dumps(deployment: Deployment, expected: Json, output: Path) -> list[str]:
    """Replays `after_migration` and returns the metrics that the instance then exposes."""
    deployment.reset(dumps=output)
    deployment.freeze_clock(expected["now_ms"])
    with deployment.serve() as instance:
        replay(expected["after_migration"], deployment, instance)
        return interface.metrics(instance)


def verify_export(deployment: Deployment, expected: Json, output: Path) -> None:
    deployment.reset()
    deployment.freeze_clock(expected["now_ms"])
    with deployment.serve() as instance:
        for kind in ("topics", "machines"):
            for name, body in expected[kind].items():
                instance.call("PUT", f"/v1/{kind}/{name}", body)
        deployment.dedup("import", output / "export.bin")
        replay(expected["after_import"], deployment, instance)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("executable", type=Path, help="the release's dedup executable")
    parser.add_argument("output_dir", type=Path, help="directory for the fixtures")
    parser.add_argument(
        "--source",
        type=Path,
        default=ROOT,
        help="a checkout of the release (default: this one)",
    )
    arguments = parser.parse_args()
    executable, output = arguments.executable.resolve(), arguments.output_dir.resolve()
    output.mkdir(parents=True, exist_ok=True)

    openapi = run(executable, "openapi")
    write_compressed(output / "openapi.json.gz", openapi)
    commands = list(interface.flags(executable))
    write_names(output / "flags.txt", commands)
    write_names(output / "sql-names.txt", interface.sql_names(arguments.source))
    for name, text in interface.configs((arguments.source / "infra/dedup.toml").read_text()):
        (output / name).write_text(text)
        run(executable, "check-config", "--config", output / name)

    routes = json.loads(openapi)["paths"]
    homes = ["eu", "us"] if "/v1/conflicts" in routes else ["eu"]
    with deploy(executable, homes) as deployment:
        if "reshard" in commands:
            deployment.shards = {"pay": homes}
        expected = record_data(deployment, routes, commands, output)
        write_names(output / "sql-functions.txt", interface.sql_functions(deployment))
        write_names(output / "metrics.txt", verify_dumps(deployment, expected, output))
        verify_export(deployment, expected, output)
    (output / "expected.json").write_text(json.dumps(expected, indent=1) + "\n")
    if "start" in commands:
        start_directory.record(executable, output / "start")


if __name__ == "__main__":
    main()
