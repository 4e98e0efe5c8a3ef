"""Compares inbox mode with claim mode, with the same handler on the application's own database."""

import argparse
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from statistics import median

from testkit import AppPostgres, Dedup, MySql
from testkit.brokers import Kafka

from . import CheckError
from .database import Database, MySqlDatabase, create_database
from .rounds import Round, add_counts, listeners

SERVERS: dict[str, type[MySql | AppPostgres]] = {"mysql": MySql, "postgres": AppPostgres}
MODES = ("claim", "inbox")
TARGET_RATIO = 0.8
DAY_MS = 86_400_000


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m shop.inbox_bench", description=__doc__)
    for flag, choices in [
        ("--database", list(SERVERS)),
        ("--listener", ["batch", "single"]),
        ("--inbox", ["empty", "aged"]),
    ]:
        parser.add_argument(flag, choices=choices, nargs="+", default=choices, help="default: both")
    add_counts(
        parser,
        ("--batch-payments", 15_000, 10, "distinct messages per round of the batch listeners"),
        ("--single-payments", 600, 10, "the same for the single-record listeners"),
        ("--rounds", 5, 1, "measured rounds per case"),
        ("--warmup", 5, 0, "rounds after each start of the JVM"),
        ("--aged-rows", 1_000_000, 1, "rows in the aged inbox"),
        ("--cache-mb", 512, 16, "innodb_buffer_pool_size and shared_buffers"),
    )
    return parser.parse_args()


def create_aged_inbox(database: Database, rows: int) -> None:
    """Fills `aged_inbox` in random key order, as traffic does. No row is due for pruning."""
    now = int(time.time() * 1000)
    values = f"n, {now - DAY_MS} + n, {now} + n, {now + DAY_MS} + n, NULL"
    if isinstance(database, MySqlDatabase):
        statements = [
            "CREATE TABLE aged_inbox LIKE dedup_inbox",
            f"SET cte_max_recursion_depth = {rows}",
            "INSERT INTO aged_inbox WITH RECURSIVE numbers (n) AS"
            f" (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < {rows})"
            f" SELECT unhex(left(sha2(n, 256), 32)), {values} FROM numbers",
            "ANALYZE TABLE aged_inbox",
        ]
    else:
        statements = [
            "CREATE TABLE aged_inbox (LIKE dedup_inbox INCLUDING ALL)",
            f"INSERT INTO aged_inbox SELECT decode(md5(n::text), 'hex'), {values}"
            f" FROM generate_series(1, {rows}) AS n",
            "VACUUM ANALYZE aged_inbox",
        ]
    for statement in statements:
        database.query(statement)


@contextmanager
def aged_inbox(database: Database) -> Iterator[None]:
    database.query("ALTER TABLE dedup_inbox RENAME TO empty_inbox")
    database.query("ALTER TABLE aged_inbox RENAME TO dedup_inbox")
    yield
    database.query("ALTER TABLE dedup_inbox RENAME TO aged_inbox")
    database.query("ALTER TABLE empty_inbox RENAME TO dedup_inbox")


def measure(database: Database, run: Round, payments: int, rounds: int) -> list[dict[str, float]]:
    """Returns the rates by round, after checking that each payment was recorded once."""
    for mode in MODES:
        database.query(f"TRUNCATE TABLE payments_{mode}")
    [(before,)] = database.query("SELECT count(*) FROM dedup_inbox")
    rates = [run(payments) for _ in range(rounds)]
    total = payments * rounds
    for mode in MODES:
        [found] = database.query(f"SELECT count(*), count(DISTINCT id) FROM payments_{mode}")
        if found != (total, total):
            raise CheckError(f"{mode} has (rows, ids) = {found} for {total} payments")
    [(after,)] = database.query("SELECT count(*) FROM dedup_inbox")
    if after - before != total:
        raise CheckError(f"the inbox gained {after - before} rows for {total} payments")
    return rates


def report(case: str, rates: list[dict[str, float]]) -> float:
    """Prints a row of the table, and returns the median of the rounds' ratios."""
    ratios = [each["inbox"] / each["claim"] for each in rates]
    claim, inbox = (median(each[mode] for each in rates) for mode in MODES)
    print(
        f"{case:26}{claim:10,.0f}{inbox:10,.0f}"
        f"{median(ratios):7.2f}{min(ratios):7.2f}{max(ratios):7.2f}",
        flush=True,
    )
    return median(ratios)


def compare(
    name: str, database: Database, kafka: Kafka, dedup: Dedup, arguments: argparse.Namespace
) -> Iterator[float]:
    """Yields the ratio of each selected case on one database."""
    database.create_inbox()
    for mode in MODES:
        database.query(f"CREATE TABLE payments_{mode} (id text NOT NULL, amount int NOT NULL)")
    if "aged" in arguments.inbox:
        create_aged_inbox(database, arguments.aged_rows)
    settings = database.settings | {"dedup.url": dedup.url}
    for listener in arguments.listener:
        payments = arguments.batch_payments if listener == "batch" else arguments.single_payments
        with listeners(listener, kafka, settings, arguments) as run:
            measure(database, run, payments, arguments.warmup)
            if "empty" in arguments.inbox:
                database.query("TRUNCATE TABLE dedup_inbox")
                rates = measure(database, run, payments, arguments.rounds)
                yield report(f"{name}, {listener}, empty", rates)
            if "aged" in arguments.inbox:
                with aged_inbox(database):
                    rates = measure(database, run, payments, arguments.rounds)
                yield report(f"{name}, {listener}, aged", rates)


def main() -> None:
    arguments = parse_arguments()
    ratios: list[float] = []
    with Kafka(optimize=True) as kafka, Dedup() as dedup:
        for mode in MODES:
            dedup.create_topic(mode)
        print(f"Service: {dedup.binary}")
        print(
            f"Messages per second: medians of {arguments.rounds} rounds,"
            f" {arguments.concurrency} threads, polls of {arguments.poll}."
            f" The aged inbox starts with {arguments.aged_rows:,} rows."
        )
        print(f"{'':26}{'claim':>10}{'inbox':>10}{'ratio':>7}{'min':>7}{'max':>7}")
        for name in arguments.database:
            with SERVERS[name](arguments.cache_mb) as server:
                database = create_database(server, "bench")
                ratios += compare(name, database, kafka, dedup, arguments)
                database.disconnect()
    reached = sum(ratio >= TARGET_RATIO for ratio in ratios)
    print(f"{reached} of {len(ratios)} cases reach the target ratio of {TARGET_RATIO}.")


if __name__ == "__main__":
    try:
        main()
    except CheckError as error:
        sys.exit(f"FAIL: {error}")
