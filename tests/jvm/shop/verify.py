"""Compares a deployment's tables with the events that the broker acknowledged."""

from collections import Counter, defaultdict
from collections.abc import Collection

from . import CheckError
from .database import ACCOUNTS
from .deployment import Deployment
from .traffic import Event

DEPOSIT = 100
PRICE = 30


def verify(deployment: Deployment, events: list[Event], resends: int) -> str:
    """Returns the counts for the PASS line, or raises CheckError."""
    query = deployment.database.query
    ledger = query("SELECT event_id, account, amount FROM ledger")
    ledger = [(i.decode() if isinstance(i, bytes) else i, *rest) for i, *rest in ledger]
    balances = dict(query("SELECT id, balance FROM accounts"))
    states = defaultdict(list)
    for order, state in query("SELECT id, state FROM orders"):
        states[order].append(state)

    applied = Counter(event_id for event_id, _, _ in ledger)
    repeated = [event_id for event_id, count in applied.items() if count > 1]
    _require_none("events were lost", {event.id for event in events} - set(applied))
    _require_none("events were never sent", set(applied) - {event.id for event in events})
    orders = {event.order for event in events if event.order}
    _require_none("orders are missing or open", [o for o in orders if {*states[o]} <= {"created"}])
    moved = {a: sum(amount for _, owner, amount in ledger if owner == a) for a in ACCOUNTS}
    _require_none("balances differ from the ledger", [a for a in moved if moved[a] != balances[a]])

    counts = f"{len(events)} events, 0 lost, {len(repeated)} applied twice"
    if deployment.mode == "none":
        deposited = sum(amount for _, _, amount in ledger if amount > 0)
        excess = deposited - DEPOSIT * sum(event.type == "DEPOSIT" for event in events)
        if excess <= 0:
            raise CheckError("the control shows no double deposit, so the run proves nothing")
        return f"{counts} ({excess} deposited in excess)"
    # Only faults may let a repeat past a claim, and they are far rarer than resends.
    stopped = deployment.count_logged("Rolled back")
    if (passed := len(ledger) - len(events) + stopped) > resends / 2:
        raise CheckError(f"{passed} repeats reached the shop, with only {resends} resends")
    if deployment.mode == "claim":
        return counts

    _require_none("events were applied twice", repeated)
    _require_none("orders were created twice", [o for o in orders if len(states[o]) > 1])
    final = {order: states[order][0] for order in orders}
    _verify_money(events, final, {event_id: amount for event_id, _, amount in ledger})
    paid = sum(state == "paid" for state in final.values())
    counts += f", {paid} orders paid, {len(final) - paid} cancelled"
    if deployment.mode == "mysql":
        if not stopped:
            raise CheckError("no repeat reached the unique key, so the run does not test it")
        counts += f", {stopped} repeats stopped by the unique key"
    return counts


def _verify_money(events: list[Event], final: dict[str, str], amounts: dict[str, int]) -> None:
    """Each state has an event that leads to it, and exactly the paid orders were charged."""
    requested = {(event.order, event.type) for event in events}
    cause = {"paid": "PAY", "cancelled": "CANCEL"}
    unexplained = [
        order for order, state in final.items() if (order, cause[state]) not in requested
    ]
    _require_none("orders have a state that no event requested", unexplained)

    def expected(event: Event) -> int:
        if event.order is None:
            return DEPOSIT
        return -PRICE if event.type == "PAY" and final[event.order] == "paid" else 0

    wrong = [event.id for event in events if amounts[event.id] != expected(event)]
    _require_none("events moved the wrong amount", wrong)


def _require_none(problem: str, offenders: Collection[str]) -> None:
    if offenders:
        raise CheckError(f"{len(offenders)} {problem}, such as {sorted(offenders)[:5]}")
