"""Runs the example shop's jar on Kafka under the OpenTelemetry Java agent, once in each mode.

The arguments are the JVM options that load the agent. `run.sh traced` passes them.
"""

import re
import sys
from pathlib import Path

from testkit import Dedup, JavaProcess, work_dir
from testkit.proxy import TcpProxy

from . import EXAMPLE, CheckError
from .brokers import KafkaBroker
from .database import create_database
from .deployment import Deployment

MODES = ["inbox-postgres-jpa", "transactional", "claim"]
EVENTS = EXAMPLE / "events.jsonl"
# The file repeats three of its four events.
DELIVERIES = 7
EVENT_IDS = ["e1", "e2", "e3", "e4"]
_REQUEST_HEAD = re.compile(r"(?:GET|PUT|POST) (/\S*) HTTP/1\.1\r\n(.*?\r\n)\r\n", re.DOTALL)
_TRACE_ID = re.compile(r"^traceparent: 00-(\w{32})-\w{16}-\w\w\r$", re.MULTILINE | re.IGNORECASE)
_CONSUMER_TRACE_ID = re.compile(r"' : (\w{32}) \w{16} CONSUMER ")


def traced_shop(settings: dict[str, str], log: Path) -> JavaProcess:
    properties = log.with_suffix(".properties")
    properties.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    arguments = [*sys.argv[1:], "-jar", str(EXAMPLE / "target/shop.jar")]
    arguments.append(f"--spring.config.additional-location={properties}")
    return JavaProcess(arguments, log=log, heap_mb=384)


def consume(broker: KafkaBroker, dedup: Dedup, deployment: Deployment, directory: Path) -> str:
    """Returns the counts for the PASS line, or raises CheckError."""
    # HttpProxy would hide a repeated header.
    with TcpProxy(dedup.api.port, record=True) as proxy:
        settings = broker.settings() | deployment.settings | {"dedup.url": proxy.url}
        with traced_shop(settings, directory / f"{deployment.mode}.log") as shop:
            # Reading offsets fails until the group has a coordinator.
            shop.wait_until_ready(lambda: "Applied e1" in shop.output())
            shop.wait_until_ready(lambda: broker.is_drained(deployment.group))
            shop.stop()
    applied = sorted(each for (each,) in deployment.database.query("SELECT event_id FROM ledger"))
    dead = broker.dead_letters(deployment.group)
    if applied != EVENT_IDS or dead:
        raise CheckError(f"the shop applied {applied}, with {dead} dead letters")

    consumer_traces = _CONSUMER_TRACE_ID.findall(shop.output())
    if len(consumer_traces) < DELIVERIES:
        raise CheckError(f"the agent traced {len(consumer_traces)} of {DELIVERIES} deliveries")
    requests = _REQUEST_HEAD.findall(proxy.sent.decode("latin-1"))
    for path, headers in requests:
        traces = _TRACE_ID.findall(headers)
        if len(traces) != 1:
            raise CheckError(f"{path} has {len(traces)} traceparent headers")
        # Inbox mode completes the keys of several deliveries in one background request.
        is_shared = deployment.mode.startswith("inbox") and path.startswith("/v1/claims/complete")
        if "/claims" in path and not is_shared and traces[0] not in consumer_traces:
            raise CheckError(f"{path} is not in the trace of a delivery")
    if deployment.has_leases and len(requests) < DELIVERIES:
        raise CheckError(f"the proxy saw only {len(requests)} requests")
    return f"{len(applied)} events applied once, {len(requests)} requests traced"


def main() -> None:
    broker = KafkaBroker()
    with Dedup() as dedup, broker.server, work_dir() as directory:
        # No lease is due for renewal, so no renewal is sent outside a delivery.
        dedup.create_topic("shop", lease_ms=600_000)
        broker.create_topics([])
        sender = {"spring.profiles.active": "kafka,send", "shop.events": str(EVENTS)}
        traced_shop(broker.settings() | sender, directory / "sender.log").run()
        for mode in MODES:
            deployment = Deployment("kafka", mode, create_database(dedup, mode.replace("-", "_")))
            deployment.create_tables()
            print(f"PASS {mode}: {consume(broker, dedup, deployment, directory)}", flush=True)
            deployment.database.disconnect()


if __name__ == "__main__":
    main()
