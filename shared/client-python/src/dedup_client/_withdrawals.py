"""Withdraws claims that got no verdict. The service may have granted them, and their leases would expire although no handler ran.

Repeating such a request is the only way to learn its claim token. A thread does so until the service is back.
"""

import time
from collections.abc import Hashable, Sequence
from dataclasses import dataclass
from typing import Any

from . import _calls as calls
from . import _endings, _threads
from ._attempts import Attempts, Settings, Steps
from ._outcomes import Run
from ._process import PerProcess
from ._renewal import SLOW_RETRY_S, Sender, identity, own_work
from .decisions import Grant, read_claim
from .errors import DedupError, Problem
from .once import RELEASE_S_MAX, Work, log
from .questions import Claim

KEYS_MAX = 10_000


@dataclass(eq=False)
class Withdrawal:
    client: Sender
    topic: str
    claim: Claim
    request: dict[str, Any]
    sending_until: float = 0.0
    """Keeps the thread from claiming a key that a caller has just released."""

    @property
    def key(self) -> Hashable:
        return identity(self.client._settings, self.topic, self.claim)

    def must_wait(self) -> bool:
        """Whether the repeated claim could take the key from this process's own work."""
        return own_work(self.client._settings, self.topic, self.claim) is not None


def start(withdrawal: Withdrawal) -> None:
    _backlog.get().add(withdrawal)


def has_pending() -> bool:
    return bool(_backlog.get().by_key)


def pending(settings: Settings, topic: str, claim: Claim) -> Sequence[Withdrawal]:
    by_key = _backlog.get().by_key
    return by_key.get(identity(settings, topic, claim), ()) if by_key else ()


def send(settings: Settings, withdrawals: Sequence[Withdrawal], deadline_s: float, *, retry_items: bool) -> Steps[list[Problem | None]]:
    """Sends withdrawals of one topic. Returns the problem of each that must be sent again, which is safe at any time."""
    if not withdrawals:
        return []
    path = calls.topic_path(withdrawals[0].topic, "claims", "batch")
    for one in withdrawals:
        one.sending_until = time.monotonic() + deadline_s
    answers: Sequence[dict[str, Any] | Problem]
    try:
        # A service that hangs would collect the repeats, and could grant one of them after the release.
        yield from Attempts(settings, deadline_s=deadline_s).ask("POST", path, {"items": []})
    except DedupError as error:
        answers = [error.problem] * len(withdrawals)
    else:
        answers = yield from calls.send_all(settings, path, [one.request for one in withdrawals], deadline_s, retry_items=retry_items)
    problems = [answer if isinstance(answer, Problem) else None for answer in answers]
    releases: dict[int, _endings.Ending] = {}
    for n, (one, answer) in enumerate(zip(withdrawals, answers, strict=True)):
        if not isinstance(answer, Problem):
            settings.outage.end()
            if isinstance(grant := read_claim(answer), Grant) and (release := Run(Work(grant, one.claim), one.topic).outcome.request):
                releases[n] = release
    for n, problem in zip(releases, (yield from _endings.send(settings, list(releases.values()), deadline_s)), strict=True):
        problems[n] = problem
    problems = [problem if problem and _endings.may_pass(problem) else None for problem in problems]
    for one, problem in zip(withdrawals, problems, strict=True):
        one.sending_until = 0.0
        if problem is None:
            _backlog.get().remove(one)
    return problems


class _Backlog:
    def __init__(self) -> None:
        self.by_key: dict[Hashable, tuple[Withdrawal, ...]] = {}
        self._lock = _threads.new_lock()
        self._running = False

    def add(self, withdrawal: Withdrawal) -> None:
        key = withdrawal.key
        if len(self.by_key) >= KEYS_MAX:
            log.warning("too many claims have no verdict; if the service granted the key %r, its lease will expire", withdrawal.claim.key)
            return
        with self._lock:
            self.by_key[key] = *self.by_key.get(key, ()), withdrawal
            if not self._running:
                try:
                    _threads.start("dedup-withdrawals", self._run)
                except RuntimeError:
                    # The next withdrawal tries again.
                    return
                self._running = True

    def remove(self, withdrawal: Withdrawal) -> None:
        key = withdrawal.key
        with self._lock:
            if others := tuple(one for one in self.by_key.get(key, ()) if one is not withdrawal):
                self.by_key[key] = others
            else:
                self.by_key.pop(key, None)

    def _run(self) -> None:
        # Not time.sleep, which gevent or the application's tests may have replaced.
        pause = _threads.new_lock()
        pause.acquire()
        while True:
            pause.acquire(timeout=SLOW_RETRY_S)
            with self._lock:
                withdrawals = [one for some in self.by_key.values() for one in some]
                self._running = bool(withdrawals)
            if not withdrawals:
                return
            groups: dict[tuple[int, str], list[Withdrawal]] = {}
            for one in withdrawals:
                if one.sending_until < time.monotonic() and not one.must_wait():
                    groups.setdefault((id(one.client), one.topic), []).append(one)
            for group in groups.values():
                for at in range(0, len(group), calls.BATCH_ITEMS_MAX):
                    self._send(group[at : at + calls.BATCH_ITEMS_MAX])

    def _send(self, group: Sequence[Withdrawal]) -> None:
        client = group[0].client
        try:
            client._run_anywhere(send(client._settings, group, RELEASE_S_MAX, retry_items=False), None)
        except Exception as error:
            log.warning("a background request to the service failed", exc_info=error)


_backlog = PerProcess(_Backlog)
