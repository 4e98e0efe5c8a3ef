"""Compares the starter's batch listeners with a hand-written dedup table, on Kafka and Postgres."""

import argparse
import statistics
import sys
from functools import partial
from pathlib import Path

import psycopg

from servers import Dedup, JavaProcess, Kafka, work_dir

from . import REPOSITORY, CheckError

TARGET = REPOSITORY / "tests/jvm/bench/target"
LISTENERS = {
    "table": "a. dedup table, one transaction per message",
    "table_batch": "b. dedup table, one transaction per poll",
    "claim": "c. batch listener, claim mode",
    "transactional": "d. batch listener, transactional mode",
}
TARGET_RATIO = 3


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m shop.bench", description=__doc__)
    for flag, default, minimum, meaning in [
        ("--payments", 30_000, 10, "distinct messages per round; a tenth are sent twice"),
        ("--rounds", 7, 1, "measured rounds"),
        ("--warmup", 2, 0, "rounds before those"),
        ("--concurrency", 2, 1, "partitions, and threads per listener"),
        ("--poll", 500, 1, "max.poll.records"),
    ]:
        parser.add_argument(
            flag,
            type=partial(at_least, minimum),
            default=default,
            help=f"{meaning} (default: {default})",
        )
    return parser.parse_args()


def at_least(minimum: int, text: str) -> int:
    if not text.isdecimal() or int(text) < minimum:
        raise argparse.ArgumentTypeError(f"must be an integer of at least {minimum}")
    return int(text)


def create_tables(dedup: Dedup) -> None:
    with psycopg.connect(dedup.dsn) as database:
        for setting in ("fsync", "synchronous_commit"):
            if database.execute(f"SHOW {setting}").fetchone() != ("on",):
                raise CheckError(f"Postgres must run with {setting} = on")
        for name in LISTENERS:
            database.execute(
                f"CREATE TABLE payments_{name} (id text NOT NULL, amount int NOT NULL)"
            )
        for name in ("table", "table_batch"):
            database.execute(
                f"CREATE TABLE seen_{name} (id text PRIMARY KEY, seen_at timestamptz DEFAULT now())"
            )


def measure(
    kafka: Kafka, dedup: Dedup, directory: Path, arguments: argparse.Namespace
) -> dict[str, list[float]]:
    """Returns each listener's messages per second, by round."""
    resends = arguments.payments // 10
    settings = {
        "bench.rounds": arguments.warmup + arguments.rounds,
        "bench.payments": arguments.payments,
        "bench.resends": resends,
        "bench.partitions": ",".join(map(str, range(arguments.concurrency))),
        "spring.kafka.listener.concurrency": arguments.concurrency,
        "spring.kafka.consumer.max-poll-records": arguments.poll,
        "spring.kafka.bootstrap-servers": kafka.address,
        "spring.datasource.url": dedup.jdbc_url,
        "spring.datasource.username": dedup.user,
        "spring.datasource.password": dedup.password,
        "dedup.url": dedup.url,
    }
    properties, log = directory / "bench.properties", directory / "bench.log"
    properties.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    classpath = f"{TARGET}/classes:{(TARGET / 'classpath.txt').read_text().strip()}"
    command = ["-cp", classpath, "bench.Rounds"]
    command.append(f"--spring.config.additional-location=file:{properties}")
    with JavaProcess(command, log, heap_mb=512, optimize=True) as java:
        java.wait(timeout=3600)

    rates: dict[str, list[float]] = {name: [] for name in LISTENERS}
    for line in log.read_text().splitlines():
        if line.startswith("RESULT "):
            _, name, seconds = line.split()
            rates[name].append((arguments.payments + resends) / float(seconds))
    if any(len(rounds) != settings["bench.rounds"] for rounds in rates.values()):
        raise CheckError(f"the listeners did not finish:\n{log.read_text()[-4000:]}")
    return {name: rounds[arguments.warmup :] for name, rounds in rates.items()}


def verify(dedup: Dedup, payments: int) -> None:
    with psycopg.connect(dedup.dsn) as database:
        for name in LISTENERS:
            query = f"SELECT count(*), count(DISTINCT id) FROM payments_{name}"
            if (found := database.execute(query).fetchone()) != (payments, payments):
                raise CheckError(f"{name} has (rows, ids) = {found} for {payments} payments")


def report(rates: dict[str, list[float]]) -> bool:
    """Prints the medians, and returns whether both of the starter's modes reach the target."""
    median = {name: statistics.median(rounds) for name, rounds in rates.items()}
    print(f"{'':45}{'messages/s':>11}{'min':>9}{'max':>9}{'vs a':>7}{'vs b':>7}")
    for name, label in LISTENERS.items():
        print(
            f"{label:45}{median[name]:11,.0f}{min(rates[name]):9,.0f}{max(rates[name]):9,.0f}"
            f"{median[name] / median['table']:7.2f}{median[name] / median['table_batch']:7.2f}"
        )
    return min(median["claim"], median["transactional"]) >= TARGET_RATIO * median["table"]


def main() -> None:
    arguments = parse_arguments()
    if not (TARGET / "classpath.txt").exists():
        raise CheckError(f"{TARGET} is not built; run `mvn -f tests/jvm/pom.xml package`")
    with Kafka(optimize=True) as kafka, Dedup() as dedup, work_dir() as directory:
        kafka.create_topic("payments", arguments.concurrency)
        for topic in ("claim", "transactional"):
            dedup.create_topic(topic)
        create_tables(dedup)
        rates = measure(kafka, dedup, directory, arguments)
        payments = arguments.payments * (arguments.warmup + arguments.rounds)
        verify(dedup, payments)
    print(f"Service: {dedup.binary}")
    print(
        f"Medians of {arguments.rounds} rounds, {arguments.concurrency} threads,"
        f" polls of {arguments.poll}. Each listener recorded {payments:,} payments exactly once."
    )
    reached = report(rates)
    print(f"{'Met' if reached else 'Missed'}: the target for c and d is {TARGET_RATIO} times a.")


if __name__ == "__main__":
    try:
        main()
    except CheckError as error:
        sys.exit(f"FAIL: {error}")
