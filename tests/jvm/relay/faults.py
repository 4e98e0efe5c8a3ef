"""The fault run: two relays, a producer that resends, rebalances and kill -9."""

import random
import threading
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import KafkaError
from testkit.brokers.kafka_client import TIMEOUT_S, Record, send

from .delivery import LAST_WEEK_MS
from .route import SHORT_TIMEOUTS, Relay, Route, Stack

PARTITIONS = 4
BURST, BURST_INTERVAL_S = 20, 0.04
RECORDS_MAX = 2_000_000
# "named" has an --instance-id. Restarts of "anonymous" cause rebalances and transaction timeouts.
VICTIMS = ("anonymous", "broker", "named", "service")


def traffic(seed: int) -> Iterator[Record]:
    """Yields new events, resends of recent and old ones, and records without an id."""
    rng = random.Random(seed)
    events = 0
    for serial in range(RECORDS_MAX):
        roll = rng.random()
        if roll < 0.7 or events == 0:
            event, events = events, events + 1
        elif roll < 0.9:
            event = rng.randrange(max(events - 20, 0), events)
        else:
            event = rng.randrange(events)
        # The value and timestamp differ between copies, which shows which copy was forwarded.
        headers = (("trace", b"%d" % serial), ("id" if roll < 0.99 else "no-id", b"%d" % event))
        key, value = b"customer-%d" % (event % 100), b"%d" % serial
        yield Record(event % PARTITIONS, key, value, headers, LAST_WEEK_MS + serial)


def produce(route: Route, seed: int, done: threading.Event) -> list[Record]:
    producer = route.cluster.producer(**{"message.timeout.ms": 0})
    errors: list[KafkaError] = []
    sent = []
    for record in traffic(seed):
        send(producer, route.source, record, errors)
        sent.append(record)
        producer.poll(0)
        if len(sent) % BURST == 0 and done.wait(BURST_INTERVAL_S):
            break
    assert producer.flush(TIMEOUT_S) == 0 and not errors, errors
    return sent


class Pair:
    """Two relays in one consumer group."""

    def __init__(self, route: Route) -> None:
        self.route = route
        self.relays = {name: self.start(name) for name in ("named", "anonymous")}

    def start(self, name: str) -> Relay:
        flags = ["--instance-id=named"] if name == "named" else []
        return self.route.start(*flags, properties=SHORT_TIMEOUTS, key="header:id", batch_size="50")

    def wait_until_flowing(self) -> None:
        """Waits until both relays have partitions, so that the next fault interrupts real work."""
        for relay in self.relays.values():
            relay.wait_for_log(r"Relaying partitions \[\d")
            self.route.catch_up(relay)
        for name, relay in self.relays.items():
            assert relay.process.running, f"the relay {name} exited:\n{relay.output()[-3000:]}"

    def kill(self, name: str) -> None:
        self.relays[name].process.kill()
        self.relays[name] = self.start(name)

    def restart_cleanly(self) -> None:
        self.relays["anonymous"].stop()
        self.route.catch_up(self.relays["named"])
        self.relays["anonymous"] = self.start("anonymous")


def inject(stack: Stack, pair: Pair, kills: int, rng: random.Random) -> Counter[str]:
    faults: Counter[str] = Counter()
    victims: list[str] = []
    for _ in range(kills):
        if not victims:
            victims = rng.sample(VICTIMS, len(VICTIMS))
            pair.wait_until_flowing()
            pair.restart_cleanly()
            faults["SIGTERM"] += 1
        pair.wait_until_flowing()
        # Catching up ends just after a commit. Spread the kills over the next transactions.
        threading.Event().wait(rng.uniform(0, 0.4))
        victim = victims.pop()
        if victim in pair.relays:
            pair.kill(victim)
        else:
            server = stack.kafka if victim == "broker" else stack.dedup
            server.kill()
            server.start()
            stack.cluster.connect()
        faults[victim] += 1
    return faults


def verify(route: Route, sent: list[Record]) -> str:
    firsts: dict[bytes | None, Record] = {}
    keyless = []
    for record in sent:
        if "id" in (headers := dict(record.headers)):
            firsts.setdefault(headers["id"], record)
        else:
            keyless.append(record.value)
    forwarded = route.forwarded()
    counts = Counter(dict(record.headers)["id"] for record in forwarded)
    lost, twice = len(firsts.keys() - counts.keys()), counts.total() - len(counts)
    assert (lost, twice) == (0, 0), f"of {len(firsts)} keys, {lost} lost and {twice} repeated"
    expected = sorted(firsts.values(), key=lambda record: record.partition)
    for got, wanted in zip(forwarded, expected, strict=True):
        assert got == wanted, f"wrong copy, order or content: {got} instead of {wanted}"
    letters = Counter(record.value for record in route.dead_letters())
    assert letters == Counter(keyless), "each record without an id must be dead-lettered once"
    assert keyless and len(sent) > len(firsts) + len(keyless), "the traffic was too simple"
    return f"{len(sent)} records, {len(firsts)} keys each once, {len(keyless)} dead letters"


def run(stack: Stack, kills: int, seed: int) -> str:
    done = threading.Event()
    with Route(stack, "faults", PARTITIONS) as route, ThreadPoolExecutor(1) as pool:
        pair = Pair(route)
        producing = pool.submit(produce, route, seed, done)
        try:
            faults = inject(stack, pair, kills, random.Random(seed))
            pair.wait_until_flowing()
            assert not producing.done(), "the traffic ended before the faults"
        finally:
            done.set()
        sent = producing.result()
        pair.wait_until_flowing()
        return f"{verify(route, sent)}; faults: {dict(faults)}"
