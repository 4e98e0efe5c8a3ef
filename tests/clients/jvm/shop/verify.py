"""Compares a deployment's tables with the events that the broker acknowledged."""

from collections import Counter, defaultdict
from collections.abc import Collection

from . import CheckError
from .database import ACCOUNTS, KEY_ROWS
from .deployment import Deployment
from .records import Records
from .traffic import Event

DEPOSIT = 100
PRICE = 30


def verify(deployment: Deployment, events: list[Event], records: Records) -> str:
    """Returns the counts for the PASS line, or raises CheckError."""
    query = deployment.database.query
    ledger = query("SELECT event_id, account, amount FROM ledger")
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
    if deployment.mode == "claim":
        if not repeated:
            raise CheckError("the faults made claim mode repeat nothing, so the run proves nothing")
        # Only an interrupted attempt may let a repeat past a claim.
        excessive = [i for i in repeated if applied[i] > records.get(deployment.group, i).attempt]
        _require_none("events were applied more often than they were granted", excessive)
        return counts

    _require_none("events were applied twice", repeated)
    _require_none("orders were created twice", [o for o in orders if len(states[o]) > 1])
    final = {order: states[order][0] for order in orders}
    _verify_money(events, final, {event_id: amount for event_id, _, amount in ledger})
    paid = sum(state == "paid" for state in final.values())
    counts += f", {paid} orders paid, {len(final) - paid} cancelled"
    if deployment.has_inbox:
        counts += f", {_verify_inbox(deployment, events, records)}"
    return counts


def _verify_inbox(deployment: Deployment, events: list[Event], records: Records) -> str:
    """Counts the redeliveries that passed the claim, and that only the inbox stopped."""
    rows = deployment.database.query(f"SELECT granted_at_ms {KEY_ROWS}")
    if len(rows) != len(events):
        raise CheckError(f"the inbox has {len(rows)} rows for {len(events)} events")
    latest = [records.get(deployment.group, event.id) for event in events]
    # A grant that was completed without a row of its own found the row of an earlier grant.
    committed = {granted_at_ms for (granted_at_ms,) in rows}
    skipped = [each for each in latest if each.completed and each.granted_at_ms not in committed]
    if any(each.attempt == 1 for each in skipped):
        raise CheckError("a key was completed on its first attempt without a row in the inbox")
    if not skipped:
        raise CheckError("no redelivery reached the inbox, so the run does not test it")
    regranted = sum(each.attempt > 1 for each in latest)
    return f"{regranted} keys granted again, {len(skipped)} of them skipped by the inbox"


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
