"""Runs the consumers of infra/examples against a real broker, kills them where it hurts, and counts what they did.

run.py rabbitmq --demo FILE --crashes 1000
"""

from __future__ import annotations

import argparse
import importlib
import json
import logging
import random
import signal
import sys
import time
from pathlib import Path

from dedup_client import Client
from testkit.brokers import shared

import faults
from answers import EveryAnswer
from ways import Load, OneTransaction, ThreePhases, WithoutTheService

EXAMPLES = Path(__file__).parents[2] / "infra" / "examples"
# A home for each, so that they can run beside each other.
HOMES = {"rabbitmq": "eu", "nats": "us", "kafka": "ap"}
WAYS = ThreePhases, OneTransaction, EveryAnswer, WithoutTheService
# (Each rebalance costs a group a second, however many of its members died.)
FEW, MANY = Load(consumers=3, tries=12), Load(consumers=10, tries=60)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("broker", choices=HOMES)
    parser.add_argument("--demo", type=Path, required=True, help="the file that `dedup-chaos --stand` wrote")
    parser.add_argument("--crashes", type=int, default=40, help="in all, at least")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 30))
    parser.add_argument("--only", nargs="+", metavar="TEST", help="the names of the tests to run")
    args = parser.parse_args()
    print(f"{args.broker}: seed {args.seed}", flush=True)
    random.seed(args.seed)
    # An end by a signal cleans up too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    # What is injected here is no news.
    logging.disable()

    regions = {region["name"]: region for region in json.loads(args.demo.read_text())["regions"]}
    region = HOMES[args.broker]
    services = sorted((other["url"] for other in regions.values()), key=lambda url: url != regions[region]["url"])
    home = regions[region]["postgres"]
    load = FEW if args.crashes < 100 else MANY
    with Client(*services) as client:
        client.put_topic("orders", {"window_ms": 86_400_000, "lease_ms": 1000, "max_attempts": load.tries})
    sys.path.insert(0, str(EXAMPLES / args.broker))
    broker = importlib.import_module(f"on_{args.broker}")
    known = [test.__name__ for test in [*faults.TESTS[args.broker], *WAYS]]
    if set(args.only or ()) - set(known):
        parser.error(f"--only takes: {' '.join(known)}")
    with shared(args.broker) as url:
        tests = [test for test in faults.TESTS[args.broker] if not args.only or test.__name__ in args.only]
        faults.run(tests, broker.Broker, url, regions, region)
        half = args.crashes // 2
        for way, crashes in zip(WAYS, (half, half, 0, 4), strict=True):
            if args.only and way.__name__ not in args.only:
                continue
            began = time.monotonic()
            figures = way(broker.Broker, url, region, services, home, crashes, load).run()
            print(f"  {way.__name__} ({time.monotonic() - began:.0f} s): {figures}", flush=True)


if __name__ == "__main__":
    main()
