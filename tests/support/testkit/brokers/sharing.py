"""Chooses between a broker that `python -m testkit` has started and a new one."""

import os
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext

from .kafka import Kafka
from .nats_server import nats
from .rabbit import rabbitmq
from .rocketmq import RocketMq


def shared(name: str) -> AbstractContextManager[str]:
    """Like `private`, but uses the broker of an enclosing `python -m testkit` if there is one.

    Other suites may use it at the same time, so give topics, queues and groups unique names.
    """
    address = os.environ.get(address_variable(name))
    return nullcontext(address) if address else private(name)


@contextmanager
def private(name: str) -> Iterator[str]:
    """Starts `kafka`, `rocketmq`, `rabbitmq` or `nats`, and yields its address or URL."""
    if name in ("kafka", "rocketmq"):
        with Kafka() if name == "kafka" else RocketMq() as server:
            yield server.address
    else:
        with {"rabbitmq": rabbitmq, "nats": nats}[name]() as url:
            yield url


def address_variable(name: str) -> str:
    return f"TEST_{name.upper()}"
