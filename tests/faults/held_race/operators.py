"""An operator who clears held work as docs/guides/failures.md describes, but slowly."""

import time
from dataclasses import dataclass
from random import Random

from testkit import Json, wait_until

from service import GROUP, TOPIC, Service
from shop import Shop

RESOLVE = f"/v1/topics/{TOPIC}/records/resolve"
DELAY_S = (0, 0.4)
REFUSALS = {"fence-differs", "record-not-found", "unfinished-claims"}
BATCH_REFUSALS = {"changed", "not_held", "verifying"}
# Only the fence prevents a second charge here.
STALE_RETRY = "retry of a payment that its listed verifier has since charged"


@dataclass(frozen=True)
class Decision:
    key: str
    fence: str
    resolution: str
    # The delivery that was verifying the key during the whole listing.
    verifier: str | None


@dataclass(frozen=True)
class Command:
    """All its decisions have the same resolution. Only a batch has several."""

    decisions: list[Decision]
    is_batch: bool
    is_forced: bool = False


class Operator:
    def __init__(self, name: str, shop: Shop, service: Service, random: Random) -> None:
        self._name, self._shop, self._service, self._random = name, shop, service, random
        self._history: list[Command] = []

    def run(self) -> None:
        while self._shop.is_open:
            decisions = self._decide()
            self._delay(decisions)
            for command in self._commands(decisions):
                self._send(command)
                self._history.append(command)
            if self._history and self._random.random() < 0.5:
                self._send(self._random.choice(self._history[-20:]))
                self._shop.count("command repeated")

    def _decide(self) -> list[Decision]:
        """Lists the keys in doubt, and then reads the provider's records for some of them."""
        shop = self._shop
        with shop.lock:
            searches = set(shop.slow_searches)
        claims = self._service.list_claims("&state=in_doubt")
        decisions = []
        with shop.lock:
            verifiers = {
                shop.deliveries[id].payment.key: id for id in searches & shop.slow_searches
            }
            for claim in claims:
                key, fence = claim["key"], claim["fence"]
                is_charged = shop.is_charged(key, claim["owner"])
                if is_charged is not None and (key in verifiers or self._random.random() < 0.2):
                    resolution = "succeeded" if is_charged else "retry"
                    decisions.append(Decision(key, fence, resolution, verifiers.get(key)))
                    shop.log(key, f"{self._name} lists fence {fence}, and decides on {resolution}")
            shop.slow_searches -= searches
            shop.lock.notify_all()
        return decisions

    def _delay(self, decisions: list[Decision]) -> None:
        """Usually outlasts the listed verifications, however slow the machine is."""
        shop, verifiers = self._shop, {decision.verifier for decision in decisions}
        if self._random.random() < 0.8:
            wait_until(
                lambda: not shop.is_open or verifiers.isdisjoint(shop.deliveries.copy()),
                what="the listed verifiers",
            )
        time.sleep(self._random.uniform(*DELAY_S))

    def _commands(self, decisions: list[Decision]) -> list[Command]:
        random = self._random
        if random.random() < 0.5:
            return [
                Command([d], is_batch=False, is_forced=random.random() < 0.3) for d in decisions
            ]
        files = ([d for d in decisions if d.resolution == how] for how in ("succeeded", "retry"))
        return [Command(file, is_batch=True) for file in files if file]

    def _send(self, command: Command) -> None:
        shop, kind = self._shop, "batch" if command.is_batch else "single"
        stale = list(filter(self._is_stale_retry, command.decisions))
        body: Json = {"as": command.decisions[0].resolution, "reason": self._name}
        items = [{"key": d.key, "group": GROUP, "fence": d.fence} for d in command.decisions]
        if command.is_batch:
            response = self._service.send("POST", f"{RESOLVE}/batch", body | {"items": items})
            outcomes = [batch_outcome(result) for result in response["results"]]
        else:
            body |= items[0] | {"force": command.is_forced}
            outcomes = [single_outcome(self._service.send("POST", RESOLVE, body))]
        for decision, outcome in zip(command.decisions, outcomes, strict=True):
            shop.count(f"{kind} resolve {outcome}")
            # A verification that has begun meanwhile would also have changed the fence.
            if decision in stale and self._is_stale_retry(decision):
                shop.count(f"{kind} {STALE_RETRY}")
            call = f"resolves fence {decision.fence} as {decision.resolution}"
            shop.log(decision.key, f"{self._name} {call} ({kind}): {outcome}")

    def _is_stale_retry(self, decision: Decision) -> bool:
        """Whether the verifier's own attempt is in doubt, and no later verification has begun."""
        payment = self._shop.payments[decision.key]
        return (
            decision.resolution == "retry"
            and payment.verifier == decision.verifier
            and decision.verifier in payment.charges
            and not payment.is_confirmed
            and decision.verifier not in self._shop.deliveries
        )


def single_outcome(response: Json) -> str:
    if response.get("code") in REFUSALS:
        return "refused"
    if "code" in response:
        raise RuntimeError(f"a resolve returned {response}")
    return "replayed" if response.get("replayed") else "accepted"


def batch_outcome(result: Json) -> str:
    if result.get("status") in BATCH_REFUSALS:
        return "refused"
    if result.get("problem", {}).get("status") == 503:
        return "unavailable"
    if result.get("status") not in ("resolved", "already_resolved"):
        raise RuntimeError(f"an item of a batch returned {result}")
    return "accepted" if result["status"] == "resolved" else "replayed"
