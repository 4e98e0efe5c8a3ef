"""A broker that redelivers payments, and a provider without idempotency keys that charges them.

In production, a settling time ensures that an attempt has ended before anyone looks for its charge.
No time is long enough on a stalled machine. Each claim's owner is therefore the id of a delivery,
and the provider's records count only once that delivery has ended.
"""

import threading
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from enum import Enum
from itertools import count
from random import Random

from testkit import Json
from testkit.http_server import HttpServer, Request, Response, json_response

UNFINISHED_PAYMENTS_MAX = 24
REDELIVERY_DELAY_S = (0.2, 1.2)
# A slow search lasts until an operator has listed the key, or this long.
SLOW_SEARCH_S = 3


class Charge(Enum):
    CONFIRMED = "confirmed"
    FAILS_BEFORE = "failed before its effect"
    FAILS_AFTER = "failed after its effect"


class Point(Enum):
    """Where a consumer can be killed."""

    BEFORE_CHARGE = "before a charge"
    AFTER_CHARGE = "after a charge"
    SEARCH = "during a verification"


@dataclass(eq=False)
class Payment:
    key: str
    random: Random
    # How its next charges end.
    plan: list[Charge]
    # The delivery of each charge that took effect.
    charges: list[str] = field(default_factory=list)
    is_confirmed: bool = False
    # The delivery of the latest verification.
    verifier: str | None = None
    history: list[str] = field(default_factory=list)


@dataclass(eq=False)
class Message:
    payment: Payment
    due: float = 0


@dataclass
class Delivery:
    id: str
    consumer: str
    message: Message

    @property
    def payment(self) -> Payment:
        return self.message.payment


class Shop(HttpServer):
    def __init__(self, seed: int) -> None:
        # Guards all fields, and is notified when an operator has listed the keys.
        self.lock = threading.Condition()
        self.payments: dict[str, Payment] = {}
        self.events: Counter[str] = Counter()
        # Payments that a consumer has tried to charge again.
        self.repeated: list[Payment] = []
        self.is_open = True
        # The deliveries that have not ended, and those of them that wait in a slow search.
        self.deliveries: dict[str, Delivery] = {}
        self.slow_searches: set[str] = set()
        self.kill_at: Point | None = None
        self.kill: Callable[[str], None] = lambda consumer: None
        self._seed = seed
        self._queue: list[Message] = []
        self._delivery_numbers = count()
        self._began = time.monotonic()
        super().__init__()

    @property
    def unfinished(self) -> set[Payment]:
        with self.lock:
            delivered = [delivery.message for delivery in self.deliveries.values()]
            return {message.payment for message in self._queue + delivered}

    def count(self, event: str) -> None:
        with self.lock:
            self.events[event] += 1

    def log(self, key: str, line: str) -> None:
        self.payments[key].history.append(f"{time.monotonic() - self._began:7.3f} s  {line}")

    def is_charged(self, key: str, owner: str) -> bool | None:
        """Reads the provider's records. Returns `None` while the owner can still charge."""
        with self.lock:
            return None if owner in self.deliveries else bool(self.payments[key].charges)

    def handle(self, request: Request) -> Response | None:
        body = request.json
        with self.lock:
            if request.path == "/receive":
                return json_response(200, self._receive(body["consumer"]))
            delivery = self.deliveries[body["id"]]
            match request.path:
                case "/charge":
                    response = self._charge(delivery)
                case "/search":
                    response = self._search(delivery, body["previous_owner"])
                case _:
                    self._finish(delivery, is_acknowledged=body["is_acknowledged"])
                    response = {}
            return None if response is None else json_response(200, response)

    def _publish(self) -> None:
        key = f"eu:pay-{len(self.payments)}"
        random = Random(f"{self._seed} {key}")
        plan = [Charge.FAILS_BEFORE] * random.choice([0, 1, 1, 1, 2, 3])
        plan.append(random.choices([Charge.FAILS_AFTER, Charge.CONFIRMED], weights=[3, 1])[0])
        self.payments[key] = Payment(key, random, plan)
        self._queue += [Message(self.payments[key]) for _ in range(random.choice([1, 1, 2]))]

    def _receive(self, consumer: str) -> Json:
        """Returns a delivery, or nothing after a short wait."""
        if self.is_open and len(self.unfinished) < UNFINISHED_PAYMENTS_MAX:
            self._publish()
        message = min(self._queue, key=lambda message: message.due, default=None)
        if not message or message.due > time.monotonic():
            self.lock.wait(0.1)
            return {}
        self._queue.remove(message)
        delivery = Delivery(f"{consumer}/{next(self._delivery_numbers)}", consumer, message)
        self.deliveries[delivery.id] = delivery
        return {"id": delivery.id, "key": message.payment.key}

    def _finish(self, delivery: Delivery, *, is_acknowledged: bool) -> None:
        del self.deliveries[delivery.id]
        self.events["deliveries"] += 1
        payment = delivery.payment
        if is_acknowledged:
            self.log(payment.key, f"{delivery.id} acknowledges")
        else:
            due = time.monotonic() + payment.random.uniform(*REDELIVERY_DELAY_S)
            self._queue.append(Message(payment, due))

    def _charge(self, delivery: Delivery) -> Json | None:
        payment = delivery.payment
        if payment.charges:
            self.repeated.append(payment)
        if self._kills(delivery, Point.BEFORE_CHARGE):
            return None
        charge = payment.plan.pop(0) if payment.plan else Charge.CONFIRMED
        if charge is not Charge.FAILS_BEFORE:
            payment.charges.append(delivery.id)
        self.events[f"charge {charge.value}"] += 1
        self.log(payment.key, f"{delivery.id} charges: {charge.value}")
        if charge is not Charge.FAILS_BEFORE and self._kills(delivery, Point.AFTER_CHARGE):
            return None
        payment.is_confirmed = charge is Charge.CONFIRMED
        return {"is_confirmed": payment.is_confirmed}

    def _search(self, delivery: Delivery, previous_owner: str) -> Json | None:
        payment = delivery.payment
        payment.verifier = delivery.id
        self.log(payment.key, f"{delivery.id} verifies the attempt of {previous_owner}")
        if self._kills(delivery, Point.SEARCH):
            return None
        is_charged = self.is_charged(payment.key, previous_owner)
        if self.is_open and payment.random.random() < 0.6:
            self.slow_searches.add(delivery.id)
            self.lock.wait_for(lambda: delivery.id not in self.slow_searches, SLOW_SEARCH_S)
            self.slow_searches.discard(delivery.id)
        result = {True: "a charge", False: "no charge", None: "an unsettled attempt"}[is_charged]
        self.events[f"verification found {result}"] += 1
        self.log(payment.key, f"{delivery.id} finds {result}")
        return {"is_charged": is_charged}

    def _kills(self, delivery: Delivery, point: Point) -> bool:
        if self.kill_at is not point:
            return False
        self.kill_at = None
        self.kill(delivery.consumer)
        self.events[f"consumer killed {point.value}"] += 1
        self.log(delivery.payment.key, f"{delivery.id} is killed {point.value}")
        self._finish(delivery, is_acknowledged=False)
        return True
