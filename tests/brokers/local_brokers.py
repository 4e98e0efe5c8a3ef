"""Starts brokers on free loopback ports and yields their addresses. The package `servers` is in tests/jvm."""

from collections.abc import Iterator
from contextlib import contextmanager

from servers import Kafka, Process, accepts_connections, free_port, rabbitmq, work_dir

__all__ = ["kafka", "nats", "rabbitmq"]


@contextmanager
def nats() -> Iterator[str]:
    port = free_port()
    with work_dir() as directory:
        command = ["nats-server", "-a", "127.0.0.1", "-p", str(port), "-js", "-sd", directory / "data"]
        with Process(command, directory / "nats.log", unprivileged=True) as server:
            server.wait_until_ready(lambda: accepts_connections(port))
            yield f"nats://127.0.0.1:{port}"


@contextmanager
def kafka() -> Iterator[str]:
    with Kafka() as broker:
        yield broker.address
