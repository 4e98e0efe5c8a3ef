"""Runs the same Spring applications with and without dedup, and compares what they do."""

import argparse
import json
import os
import shutil
import subprocess
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from testkit import ROOT

from . import starter
from .result import Result

OUTPUT = ROOT / "target/jvm/differential"
BUILDS = {"3": "boot3/target", "4": "boot4/target"}
SERVERS = {
    "kafka": "TEST_KAFKA",
    "rocketmq": "TEST_ROCKETMQ",
    "rabbitmq": "TEST_RABBITMQ",
    "dedup": "DEDUP_JDBC_URL",
    "emptied-dedup": "EMPTIED_DEDUP_URL",
    "mysql": "MYSQL_JDBC_URL",
    "mariadb": "MARIADB_JDBC_URL",
    "postgres": "POSTGRES_JDBC_URL",
}


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="run.sh differential", description=__doc__)
    selection = parser.add_mutually_exclusive_group()
    selection.add_argument(
        "--all", action="store_true", help="run every pair of values instead of each value once"
    )
    selection.add_argument("--only", metavar="REGEX", help="select set-ups by id or by values")
    parser.add_argument("--boot", choices=BUILDS, help="run one Spring Boot version")
    parser.add_argument(
        "--starter", metavar="SOURCE", help="test the starter of another commit or checkout"
    )
    parser.add_argument("--parallel", type=int, default=16, help="set-ups at once in each JVM")
    parser.add_argument("--patience", type=int, default=240, help="seconds that one event may take")
    return parser.parse_args()


def output(options: argparse.Namespace) -> Path:
    return OUTPUT / "other" if options.starter else OUTPUT


def compare(boot: str, jars: list[Path], options: argparse.Namespace) -> list[Result]:
    """Runs one JVM, and prints each failure as it arrives."""
    directory = output(options) / f"boot{boot}"
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    build = Path(__file__).parent / BUILDS[boot]
    libraries = starter.replace((build / "classpath.txt").read_text().split(":"), jars)
    command = [
        *("setpriv", "--pdeathsig", "KILL", "java", "-Xmx1g", "-XX:+UseSerialGC"),
        *("-XX:TieredStopAtLevel=1", "-XX:ReservedCodeCacheSize=160m", "-Xms512m"),
        *("-XX:CompileThresholdScaling=4", "-XX:-UsePerfData"),
        # Avoids full collections while classes load.
        "-XX:MetaspaceSize=256m",
        f"-Duser.home={directory}",
        f"-Dpatience.seconds={options.patience}",
        # Applications start concurrently, and each would reset the shared logging system.
        "-Dorg.springframework.boot.logging.LoggingSystem=none",
        # These save searches of the whole class path at each start of an application.
        "-Dspring.config.location=classpath:/application.properties",
        "-Dspring.main.log-startup-info=false",
        "-Dspring.backgroundpreinitializer.ignore=true",
        "-Drocketmq.log.level=ERROR",
        "-Dcom.rocketmq.remoting.client.connect.timeout=60000",
        "-Drocketmq.client.rebalance.waitInterval=500",
        *("-cp", ":".join([str(build / "classes"), *libraries]), "dedup.differential.Main"),
        str(directory),
        str(options.parallel),
        ".*" if options.all else options.only or "subset",
    ]
    results = []
    log = directory / "applications.log"
    with (
        log.open("w") as errors,
        (directory / "results.jsonl").open("w") as saved,
        subprocess.Popen(command, stdout=subprocess.PIPE, stderr=errors, text=True) as jvm,
    ):
        for line in jvm.stdout or ():
            if not line.startswith("{"):
                errors.write(line)
                continue
            print(line, end="", file=saved, flush=True)
            results.append(Result.parse(boot, json.loads(line)))
            if not results[-1].is_acceptable:
                print(results[-1].describe(), flush=True)
    if jvm.returncode != 0:
        raise SystemExit(f"error: the JVM exited with status {jvm.returncode}; see {log}")
    return results


def main() -> int:
    options = parse_options()
    if missing := [name for name, variable in SERVERS.items() if variable not in os.environ]:
        servers = [sys.executable, "-m", "testkit", *missing, "--"]
        os.execv(sys.executable, [*servers, sys.executable, "-m", "differential", *sys.argv[1:]])

    jars = starter.build(options.starter, output(options) / "starter") if options.starter else []
    boots = [options.boot] if options.boot else list(BUILDS)
    with ThreadPoolExecutor() as pool:
        runs = list(pool.map(lambda boot: compare(boot, jars, options), boots))
    results = [result for run in runs for result in run]

    counts = Counter(result.verdict.lower() for result in results)
    summary = ", ".join(f"{count} {verdict}" for verdict, count in counts.most_common())
    if all(result.is_acceptable for result in results):
        print(f"PASS: Spring set-ups with and without dedup: {summary}")
        return 0
    print(f"FAIL: {summary}. The listeners, results and logs are in {output(options)}")
    return 1


if __name__ == "__main__":
    sys.exit(main())
