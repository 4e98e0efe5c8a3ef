"""Runs Python applications with and without dedup, and compares the results."""

import argparse
import re
import shutil
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path

from celery import Celery
from testkit import ROOT, DedupStart, Postgres, Redis, work_dir

from .comparison import SCHEMA, Comparison, group_by_process
from .frameworks import FRAMEWORKS, Setup, all_setups, subset
from .gateway import LEASE_MS, Gateway
from .journal import Journal
from .properties import Result, changed_caveats
from .workers import Environment

LOGS = ROOT / "target/differential/logs"
CLIENT_SOURCE = "shared/client-python/src"
GROUPS_AT_ONCE = 4


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="run.sh", description=__doc__)
    parser.add_argument("--all", action="store_true", help="run every set-up instead of the default subset")
    parser.add_argument("--only", metavar="REGEX", help="run the set-ups whose name or options match")
    parser.add_argument("--client", metavar="CHECKOUT_OR_COMMIT", help="test another version of the client")
    return parser.parse_args()


def find_client(version: str, scratch: Path) -> Path:
    source = ROOT / version / CLIENT_SOURCE
    if source.is_dir():
        return source
    archive = subprocess.run(["git", "archive", version, CLIENT_SOURCE], cwd=ROOT, stdout=subprocess.PIPE)
    if archive.returncode:
        sys.exit(f"error: --client {version} is neither a checkout nor a commit that contains {CLIENT_SOURCE}")
    subprocess.run(["tar", "-x"], cwd=scratch, input=archive.stdout, check=True)
    return scratch / CLIENT_SOURCE


def run(setups: list[Setup], arguments: argparse.Namespace) -> list[Result]:
    shutil.rmtree(LOGS, ignore_errors=True)
    LOGS.mkdir(parents=True)
    with (
        work_dir() as scratch,
        DedupStart() as service,
        Postgres(trust=True, settings={"fsync": "off", "max_connections": 600}) as database,
        Redis() as broker,
        Gateway(service) as gateway,
        Celery(broker=broker.url) as producer,
        ThreadPoolExecutor(GROUPS_AT_ONCE) as pool,
    ):
        service.api.call("PUT", "/v1/topics/orders", {"window_ms": 3_600_000, "lease_ms": LEASE_MS})
        database.execute("postgres", SCHEMA)
        client = find_client(arguments.client, scratch) if arguments.client else None
        environment = Environment(client, database, gateway.url, broker.url, Journal(scratch), LOGS)
        comparison, results = Comparison(environment, gateway, producer), []
        for group in as_completed(pool.submit(comparison.run, group) for group in group_by_process(setups)):
            for result in group.result():
                report(result)
                results.append(result)
        return results


def report(result: Result) -> None:
    if result.refusal is not None:
        print(f"REFUSED {result.setup}\n    {result.refusal}", flush=True)
    elif result.violations:
        print(f"FAIL {result.setup}", *result.violations, sep="\n    ", flush=True)


def main() -> None:
    # KeyboardInterrupt would wait for every running group.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    arguments = parse_arguments()
    generate = all_setups if arguments.all else subset
    setups = [setup for framework in FRAMEWORKS for setup in generate(framework) if re.search(arguments.only or "", str(setup))]
    if not setups:
        sys.exit(f"error: no set-up matches {arguments.only}")
    results = run(setups, arguments)
    failed = sum(bool(result.violations) for result in results)
    refused = sum(result.refusal is not None for result in results)
    print(f"{len(results)} set-ups: {len(results) - failed - refused} passed, {refused} refused, {failed} failed")
    if failed:
        sys.exit(f"The workers' logs are in {LOGS}.")
    if arguments.all and not (arguments.only or arguments.client) and (changes := list(changed_caveats(results))):
        sys.exit("\n    ".join(["error: the caveats have changed; fix the client, or update KNOWN_CAVEATS and docs/status.md", *changes]))


main()
