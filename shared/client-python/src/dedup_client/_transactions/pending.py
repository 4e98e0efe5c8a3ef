"""Claims whose handlers have finished, and the open transactions that they wait for."""

from __future__ import annotations

import os
import time
import weakref
from collections.abc import Callable, Hashable, Iterable, Sequence
from contextvars import ContextVar
from typing import Literal, TypeAlias

from .._attempts import Settings
from .._process import PerProcess
from .._renewal import SLOW_RETRY_S, Renewal, Sender, identity, send_endings
from ..decisions import Duplicate, Mismatch
from ..once import Work, log
from ..questions import Claim, Complete, Release

Fate: TypeAlias = Literal["committed", "rolled back", "unknown"]

# A transaction without a statement or a handler for this long counts as abandoned, and its leases expire.
IDLE_S_MAX = 600.0

_by_key: PerProcess[dict[Hashable, PendingClaim]] = PerProcess(dict)
# Tasks and thread pools inherit this, and a thread pool does not pass it on to its next request.
_used_here: ContextVar[tuple[weakref.ref[Transaction], ...]] = ContextVar("dedup_transactions", default=())


class Transaction:
    """The current transaction of one connection or session. It must not refer to its owner, so that an abandoned owner is collected."""

    def __init__(self) -> None:
        self._claims: list[Waiter] = []
        self._savepoints: list[tuple[object, int]] = []
        self._pid = os.getpid()
        self.active_at = time.monotonic()
        self.is_open = True
        self.is_alive: Callable[[], bool] = lambda: True
        """False once nothing can end the transaction any more."""
        self.is_doomed: Callable[[], bool] = lambda: False
        """True if the work since the last savepoint can only be rolled back."""
        self.parts: Callable[[], list[Transaction]] = list
        """For a session, the transactions of its connections."""

    def touch(self) -> None:
        self.active_at = time.monotonic()

    def add(self, claim: Waiter) -> None:
        self.touch()
        self._claims.append(claim)
        claim.waiting_for.append(self)
        claim.joined.add(self)

    def start_savepoint(self, name: object) -> None:
        self._savepoints.append((name, len(self._claims)))

    def release_savepoint(self, name: object) -> None:
        self._savepoints = [savepoint for savepoint in self._savepoints if savepoint[0] != name]

    def roll_back_savepoint(self, name: object) -> list[PendingClaim]:
        """An unknown savepoint is older than this object, and therefore older than every claim."""
        names = [known for known, _ in self._savepoints]
        del self._savepoints[names.index(name) + 1 if name in names else 0 :]
        return self.settle_innermost("rolled back")

    def settle_innermost(self, fate: Fate, successors: Sequence[Transaction] = ()) -> list[PendingClaim]:
        """Settles the claims since the last savepoint, which then wait only for `successors`. Returns those that have ended."""
        start = self._savepoints[-1][1] if self._savepoints else 0
        claims, self._claims = self._claims[start:], self._claims[:start]
        # A forked child that closes an inherited connection must not end its parent's claims.
        if self._pid != os.getpid():
            return []
        for successor in successors:
            for claim in claims:
                successor.add(claim)
        return [claim for claim in claims if claim.settle(self, fate) and isinstance(claim, PendingClaim)]

    def end(self, fate: Fate) -> list[PendingClaim]:
        self.is_open = False
        self._savepoints.clear()
        return self.settle_innermost(fate)


class Transactions:
    """The current `Transaction` of each connection or session."""

    def __init__(self) -> None:
        self._by_owner: dict[int, tuple[weakref.ref[object], Transaction]] = {}

    def find(self, owner: object) -> Transaction | None:
        entry = self._by_owner.get(id(owner))
        return entry[1] if entry else None

    def get(self, owner: object) -> Transaction:
        key = id(owner)
        if key not in self._by_owner:
            # The database rolls back when a connection is collected. The renewal loop then sends the releases.
            self._by_owner[key] = weakref.ref(owner, lambda _: self._end(key, "rolled back")), Transaction()
        return self._by_owner[key][1]

    def end(self, owner: object, fate: Fate) -> list[PendingClaim]:
        return self._end(id(owner), fate)

    def _end(self, key: int, fate: Fate) -> list[PendingClaim]:
        entry = self._by_owner.pop(key, None)
        return entry[1].end(fate) if entry else []


class Waiter:
    """Its fate is "committed" when all its transactions have committed. The first that does not decides it."""

    def __init__(self) -> None:
        self.fate: Fate | None = None
        self.waiting_for: list[Transaction] = []
        self.joined: weakref.WeakSet[Transaction] = weakref.WeakSet()

    def wait_for(self, transactions: Iterable[Transaction]) -> None:
        for transaction in transactions:
            transaction.add(self)

    def settle(self, transaction: Transaction, fate: Fate) -> bool:
        """Returns whether this decided the fate. It does no I/O and takes no lock."""
        self.waiting_for.remove(transaction)
        if self.fate is not None or (fate == "committed" and self.waiting_for):
            return False
        self.fate = fate
        return True


class PendingClaim(Waiter):
    """A claim that ends with its transactions."""

    def __init__(self, client: Sender, topic: str, work: Work, completion: Complete, transactions: Iterable[Transaction]) -> None:
        super().__init__()
        self._topic, self._work, self._completion = topic, work, completion
        self._reported_idle = False
        self._key = identity(client._settings, topic, work._claim)
        self._index = _by_key.get()
        self._index[self._key] = self
        self.renewal = Renewal(client, [work], self._is_wanted)
        self.wait_for(transactions)

    def settle(self, transaction: Transaction, fate: Fate) -> bool:
        if not super().settle(transaction, fate):
            return False
        if self._index.get(self._key) is self:
            del self._index[self._key]
        if fate == "unknown":
            self.renewal.stop()
        else:
            release = Release(self._completion.claim_token, "the transaction was rolled back")
            # The delay leaves the first attempt to `record`.
            self.renewal.end(self._topic, self._completion if fate == "committed" else release, after_s=SLOW_RETRY_S)
        return True

    def verdict_for(self, repeat: Claim) -> Duplicate | Mismatch:
        grant, first = self._work.grant, self._work._claim.fingerprint
        members = {"key": grant.key, "fence": grant.fence, "attempt": grant.attempt}
        if first is not None and repeat.fingerprint not in (None, first):
            return Mismatch.read({**members, "verdict": "mismatch"})
        completion = self._completion.write()
        return Duplicate.read({**members, "verdict": "duplicate", "outcome": completion["outcome"], "result": completion.get("result")})

    def _is_wanted(self) -> bool:
        now, transactions = time.monotonic(), self.waiting_for.copy()
        if all(one.is_alive() and now - one.active_at < IDLE_S_MAX for one in transactions):
            return True
        if not self._reported_idle:
            self._reported_idle = True
            log.warning("a handler's transaction seems abandoned, so its lease will expire; commit or roll back every transaction")
        return False


def record(claims: Sequence[PendingClaim]) -> None:
    """Sends the completions and releases before the commit or rollback returns, so that an immediate retry sees them."""
    if claims:
        send_endings([claim.renewal for claim in claims])


def note_use(transactions: Iterable[Transaction]) -> None:
    """Remembers that the calling context takes part in these transactions."""
    _used_here.set(tuple(map(weakref.ref, {*_open_here(), *transactions})))


def find_repeat(settings: Settings, topic: str, claim: Claim, enclosing: Callable[[], list[Transaction]]) -> Duplicate | Mismatch | None:
    """Returns the verdict for a key that waits for the caller's own transaction. The service would say `in_progress` until it ends."""
    index = _by_key.get()
    pending = index.get(identity(settings, topic, claim)) if index else None
    if pending is None:
        return None
    own = [part for transaction in (*enclosing(), *_open_here()) for part in (transaction, *transaction.parts())]
    return pending.verdict_for(claim) if any(transaction in pending.joined for transaction in own) else None


def _open_here() -> list[Transaction]:
    return [transaction for reference in _used_here.get() if (transaction := reference()) and transaction.is_open]
