"""What the scenarios need from an application under test."""

import json
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

from testkit import Process

from .servers import Servers


@dataclass(frozen=True)
class Context:
    """The surroundings of one run."""

    name: str
    """The name of the run's dedup topic. It is unique, so it can name queues and groups too."""
    protected: bool
    env: dict[str, str]
    """`TOPIC`, `DEDUP_URL`, `PAYMENTS_URL` and `PROTECTED` (1 or 0)."""
    directory: Path
    servers: Servers
    cleanup: ExitStack


class Application(ABC):
    """A recipe from the manual. For each order, it posts `{"id": ...}` to `PAYMENTS_URL`.

    Each run creates an instance, which sets up the queue. The instance outlives its processes.
    """

    name: ClassVar[str]
    build: ClassVar[str] = ""
    """Shell commands that run once, in the repository's root, after `tests/support/lib.sh`."""
    runs_unprotected: ClassVar[bool] = True
    """Whether it obeys `PROTECTED=0`. If it does not, it may lose no message at all."""
    work_s: ClassVar[float] = 12
    """How long a handler goes on after SIGTERM. It must fit the framework's grace period."""
    redelivery_s: ClassVar[float] = 0
    """How long the framework keeps a dead worker's messages, if that exceeds two minutes."""
    limits: ClassVar[Sequence[str]] = ()
    """The scenarios in which it delays unrelated work, as its guide says."""

    def __init__(self, context: Context) -> None:
        self.context = context

    @abstractmethod
    def process(self, log: Path) -> Process:
        """Returns a process that has not started. Pass `group=True` if it forks workers."""

    @abstractmethod
    def send(self, orders: Sequence[str], partition: int) -> None:
        """Sends a message for each order to partition 0 or 1. Unordered queues ignore that."""

    def do_unrelated_work(self) -> None:  # noqa: B027
        """Does work that needs no key, if there is any. Raises an error if that fails or hangs."""

    def without_follow_up(self, orders: Sequence[str]) -> list[str]:
        """Returns the orders whose later step, such as publishing a receipt, has not happened."""
        return []

    def faults_between(self, start_s: float, end_s: float) -> list[str]:
        """Returns what the sender saw go wrong during an outage. The times are monotonic."""
        return []


def order_json(order: str) -> bytes:
    return json.dumps({"id": order, "amount": 100}).encode()
