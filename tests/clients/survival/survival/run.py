"""One application in one scenario: its processes, its orders and the faults that it showed."""

import signal
import time
import uuid
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path

from testkit import Json, Process, work_dir

from .application import Application, Context
from .gateway import Gateway
from .link import Link
from .servers import Servers

# Default timeouts delay a crashed consumer's messages for up to two minutes.
PATIENCE_S = 200
# The default of Kubernetes, Spring Boot and gunicorn is 30 s. The rest allows for a busy machine.
GRACE_S = 40
POLL_S = 0.25


class AbortedError(Exception):
    """The scenario cannot go on."""


class Run:
    def __init__(
        self, setup: type[Application], servers: Servers, log: Path, *, protected: bool, hold: bool
    ) -> None:
        self.protected = protected
        self.faults: list[str] = []
        self.lost: list[str] = []
        self.was_aborted = False
        self.log = log
        self._setup, self._servers, self._hold = setup, servers, hold
        self._topic = f"orders-{uuid.uuid4().hex[:12]}"
        self._sent: list[str] = []
        self._process: Process | None = None

    def perform(self, script: Callable[[Run], None]) -> None:
        self.log.write_text("")
        with ExitStack() as cleanup:
            try:
                self._set_up(cleanup)
                script(self)
            except Exception as error:
                self.was_aborted = True
                self.faults.append(f"{type(error).__name__}: {error}")
            finally:
                if self._process:
                    self.kill()

    def _set_up(self, cleanup: ExitStack) -> None:
        dedup = self._servers.dedup
        policy = {"on_failure": "hold"} if self._hold else {}
        dedup.create_topic(self._topic, pinned_region="eu", **policy)
        self.link = cleanup.enter_context(Link(dedup.api.port))
        self.gateway = cleanup.enter_context(Gateway())
        env = {
            "TOPIC": self._topic,
            "DEDUP_URL": self.link.url,
            "PAYMENTS_URL": f"{self.gateway.url}/payments",
            "PROTECTED": str(int(self.protected)),
        }
        self._directory = cleanup.enter_context(work_dir())
        self.application = self._setup(
            Context(self._topic, self.protected, env, self._directory, self._servers, cleanup)
        )

    @property
    def process(self) -> Process:
        assert self._process
        return self._process

    def start(self) -> None:
        self._process = self.application.process(self._directory / f"{uuid.uuid4().hex}.log")
        self._process.start()

    def kill(self) -> None:
        process, self._process = self.process, None
        process.kill()
        with self.log.open("a") as log:
            log.write(f"{process.output()}\n--- exit status {process.returncode} ---\n")

    def terminate(self, meanwhile: Callable[[], None] = lambda: None) -> None:
        """Stops the process as an orchestrator would."""
        deadline_s = time.monotonic() + GRACE_S
        self.process.send_signal(signal.SIGTERM)
        meanwhile()
        while self.process.running and time.monotonic() < deadline_s:
            time.sleep(POLL_S)
        self.expect(not self.process.running, f"it did not exit within {GRACE_S} s of SIGTERM")
        self.kill()

    def send(self, prefix: str, count: int, partition: int = 0) -> list[str]:
        orders = [f"{prefix}-{number}" for number in range(1, count + 1)]
        self._sent += orders
        self.application.send(orders, partition)
        return orders

    def uncharged(self, orders: Sequence[str] | None = None) -> list[str]:
        charges = self.gateway.charges
        return [order for order in orders or self._sent if order not in charges]

    def incomplete(self) -> list[str]:
        return self.uncharged() or self.application.without_follow_up(self._sent)

    def unfinished_claims(self) -> list[Json]:
        path = f"/v1/claims?topic={self._topic}&limit=1000"
        claims: list[Json] = self._servers.dedup.api.call("GET", path)["claims"]
        return [claim for claim in claims if claim["state"] in ("in_progress", "in_doubt")]

    def resolve_as_retry(self) -> None:
        items = [
            {"record": claim["record"], "fence": claim["fence"]}
            for claim in self.unfinished_claims()
        ]
        body = {"as": "retry", "reason": "the gateway has no charge", "items": items}
        if items:
            path = f"/v1/topics/{self._topic}/records/resolve/batch"
            self._servers.dedup.api.call("POST", path, body)

    def expect(self, holds: object, fault: str) -> None:
        """Only a protected application is judged. The other shows what the framework loses."""
        if self.protected and not holds and fault not in self.faults:
            self.faults.append(fault)

    def eventually(self, condition: Callable[[], object], seconds: float = PATIENCE_S) -> bool:
        deadline_s = time.monotonic() + seconds
        while not condition():
            if not self.process.running:
                raise AbortedError(f"it exited with status {self.process.returncode}")
            if time.monotonic() > deadline_s:
                return False
            time.sleep(POLL_S)
        return True

    def require(self, condition: Callable[[], object], what: str) -> None:
        if not self.eventually(condition):
            raise AbortedError(f"waited {PATIENCE_S} s for {what}")

    def do_unrelated_work_for(self, seconds: float) -> None:
        end_s = time.monotonic() + seconds
        while time.monotonic() < end_s:
            try:
                self.application.do_unrelated_work()
            except Exception as error:
                self.expect(False, f"unrelated work failed: {type(error).__name__}: {error}")
            self.eventually(lambda: False, seconds=1)
