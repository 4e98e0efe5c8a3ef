"""Compares inbox mode with a hand-written inbox table, around the same handler."""

import argparse
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from statistics import median

from testkit import AppPostgres, Dedup, MySql
from testkit.brokers import Kafka

from . import CheckError
from .database import KEY_ROWS, Database, MySqlDatabase, create_database
from .rounds import Round, add_counts, listeners

SERVERS: dict[str, type[MySql | AppPostgres]] = {"mysql": MySql, "postgres": AppPostgres}
MODES = ("table", "inbox")
TABLES = ("seen", "dedup_inbox")
STABLE_OFFSET = 7 * 10**18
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
        ("--warmup", 20, 0, "rounds after each start of the JVM, which needs them to compile"),
        ("--aged-rows", 500_000, 1, "keys in each aged table"),
        ("--cache-mb", 512, 16, "innodb_buffer_pool_size and shared_buffers"),
    )
    return parser.parse_args()


def create_aged_tables(database: Database, keys: int) -> None:
    """Fills copies of both tables in random key order, as traffic does. No row is due."""
    now = int(time.time() * 1000)
    values = f"n, {now - DAY_MS} + n, {now} + n, {STABLE_OFFSET + now + DAY_MS} + n, NULL"
    if isinstance(database, MySqlDatabase):
        numbers = "WITH RECURSIVE s (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < {})"
        statements = [
            *(f"CREATE TABLE aged_{table} LIKE {table}" for table in TABLES),
            f"SET cte_max_recursion_depth = {keys}",
            f"INSERT INTO aged_dedup_inbox {numbers.format(keys)}"
            f" SELECT unhex(left(sha2(n, 256), 32)), {values} FROM s",
            f"INSERT INTO aged_seen {numbers.format(keys)} SELECT left(sha2(n, 256), 36) FROM s",
            "ANALYZE TABLE aged_dedup_inbox, aged_seen",
        ]
    else:
        statements = [
            *(f"CREATE TABLE aged_{table} (LIKE {table} INCLUDING ALL)" for table in TABLES),
            f"INSERT INTO aged_dedup_inbox SELECT decode(md5(n::text), 'hex'), {values}"
            f" FROM generate_series(1, {keys}) AS n",
            f"INSERT INTO aged_seen SELECT md5(n::text)::uuid FROM generate_series(1, {keys}) AS n",
            "VACUUM ANALYZE aged_dedup_inbox, aged_seen",
        ]
    for statement in statements:
        database.query(statement)


@contextmanager
def aged_tables(database: Database) -> Iterator[None]:
    for table in TABLES:
        database.query(f"ALTER TABLE {table} RENAME TO empty_{table}")
        database.query(f"ALTER TABLE aged_{table} RENAME TO {table}")
    yield
    for table in TABLES:
        database.query(f"ALTER TABLE {table} RENAME TO aged_{table}")
        database.query(f"ALTER TABLE empty_{table} RENAME TO {table}")


def measure(database: Database, run: Round, payments: int, rounds: int) -> list[dict[str, float]]:
    """Returns the rates by round, after checking that each payment was recorded once."""
    for mode in MODES:
        database.query(f"TRUNCATE TABLE payments_{mode}")
    [(before,)] = database.query(f"SELECT count(*) {KEY_ROWS}")
    rates = [run(payments) for _ in range(rounds)]
    total = payments * rounds
    for mode in MODES:
        [found] = database.query(f"SELECT count(*), count(DISTINCT id) FROM payments_{mode}")
        if found != (total, total):
            raise CheckError(f"{mode} has (rows, ids) = {found} for {total} payments")
    [(after,)] = database.query(f"SELECT count(*) {KEY_ROWS}")
    if after - before != total:
        raise CheckError(f"the inbox gained {after - before} keys for {total} payments")
    return rates


def report(case: str, rates: list[dict[str, float]]) -> None:
    ratios = [each["inbox"] / each["table"] for each in rates]
    table, inbox = (median(each[mode] for each in rates) for mode in MODES)
    print(
        f"{case:26}{table:10,.0f}{inbox:10,.0f}"
        f"{median(ratios):7.2f}{min(ratios):7.2f}{max(ratios):7.2f}",
        flush=True,
    )


def compare(
    name: str, database: Database, kafka: Kafka, dedup: Dedup, arguments: argparse.Namespace
) -> None:
    """Prints the ratio of each selected case on one database."""
    database.create_inbox()
    database.query("CREATE TABLE seen (id varchar(64) PRIMARY KEY)")
    for mode in MODES:
        database.query(f"CREATE TABLE payments_{mode} (id text NOT NULL, amount int NOT NULL)")
    if "aged" in arguments.inbox:
        create_aged_tables(database, arguments.aged_rows)
    settings = database.settings | {"dedup.url": dedup.url}
    for listener in arguments.listener:
        payments = arguments.batch_payments if listener == "batch" else arguments.single_payments
        with listeners(listener, kafka, settings, arguments) as run:
            measure(database, run, payments, arguments.warmup)
            if "empty" in arguments.inbox:
                for table in TABLES:
                    database.query(f"TRUNCATE TABLE {table}")
                rates = measure(database, run, payments, arguments.rounds)
                report(f"{name}, {listener}, empty", rates)
            if "aged" in arguments.inbox:
                with aged_tables(database):
                    rates = measure(database, run, payments, arguments.rounds)
                report(f"{name}, {listener}, aged", rates)


def main() -> None:
    arguments = parse_arguments()
    with Kafka(optimize=True) as kafka, Dedup() as dedup:
        dedup.create_topic("inbox")
        print(f"Service: {dedup.binary}")
        print(
            f"Messages per second: medians of {arguments.rounds} rounds,"
            f" {arguments.concurrency} threads, polls of {arguments.poll}."
            f" The aged tables start with {arguments.aged_rows:,} keys."
        )
        print(f"{'':26}{'table':>10}{'inbox':>10}{'ratio':>7}{'min':>7}{'max':>7}")
        for name in arguments.database:
            with SERVERS[name](arguments.cache_mb) as server:
                database = create_database(server, "bench")
                compare(name, database, kafka, dedup, arguments)
                database.disconnect()


if __name__ == "__main__":
    try:
        main()
    except CheckError as error:
        sys.exit(f"FAIL: {error}")
