"""Runs applications, with and without dedup, through a crash, a deploy and an outage."""

import argparse
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from testkit import ROOT

from . import setups
from .comparison import LOGS, Comparison, Result
from .scenarios import SCENARIOS
from .servers import Servers

BUILD_TIMEOUT_S = 1800


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/clients/survival/run.sh", description=__doc__)
    parser.add_argument("pattern", nargs="?", default="", help="a regular expression for set-ups")
    parser.add_argument("--scenario", action="append", choices=[each.name for each in SCENARIOS])
    parser.add_argument("--jobs", type=int, default=7, help="runs at a time; they mostly wait")
    parser.add_argument("--no-build", action="store_true", help="use the last build")
    return parser.parse_args()


def build(commands: str) -> None:
    script = f". tests/support/lib.sh\n{commands}"
    subprocess.run(["sh", "-euc", script], cwd=ROOT, check=True, timeout=BUILD_TIMEOUT_S)


def main() -> int:
    arguments = parse_arguments()
    known = setups.find_all()
    selected = [setup for setup in known if re.search(arguments.pattern, setup.name)]
    if not selected:
        sys.exit(f"no set-up matches; choose from {', '.join(setup.name for setup in known)}")
    scenarios = [each for each in SCENARIOS if each.name in (arguments.scenario or [each.name])]
    if not arguments.no_build:
        for commands in dict.fromkeys(setup.build for setup in selected):
            build(commands)

    results: list[Result] = []
    with ExitStack() as cleanup, ThreadPoolExecutor(arguments.jobs) as pool:
        servers = Servers(cleanup)
        for comparison in [Comparison(setup, scenarios, servers, pool) for setup in selected]:
            for result in comparison.results():
                results.append(result)
                heading = f"{result.verdict:7} {result.setup.name} {result.scenario.name}"
                print(heading, *result.details, sep="\n        ", flush=True)

    failed = sum(result.verdict == "FAIL" for result in results)
    print(f"{len(results)} scenarios, {failed} failed. The logs are in {LOGS.relative_to(ROOT)}.")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
