"""The renewal loop: extends the leases of every client in the process, and retries completions and releases that could not be recorded.

It runs on operating system threads, so a blocked asyncio or gevent loop cannot delay it.
"""

import asyncio
import os
import time
from collections.abc import Hashable, Sequence
from contextvars import copy_context
from functools import partial
from typing import Protocol

from . import _calls as calls
from . import _endings, _threads
from ._attempts import Settings, Sleep, Steps
from ._endings import Ending
from ._outage import ALWAYS_FAIL_FAST
from ._process import PerProcess
from .errors import Problem
from .once import RELEASE_S_MAX, Work, log
from .questions import Claim, Complete, Extend

RETRY_S = 0.1
SLOW_RETRY_S = 1.0
# With this many, no further handler starts.
UNRECORDED_COMPLETIONS_MAX = 10_000
# The shortest lease is one second, and its first extension is due after a third of that.
TICK_S = 0.05
IDLE_TICKS_MAX = 20
# Further leases wait for a free thread, and then share its request.
SENDERS_MAX = 32


class Sender(Protocol):
    """What the loop needs from `Client` and `AsyncClient`."""

    _settings: Settings

    def _run_anywhere[T](self, steps: Steps[T], origin: asyncio.AbstractEventLoop | None) -> T:
        """Blocks the calling thread, which may be any. `origin` is the event loop that made the claim."""


def extend(settings: Settings, works: Sequence[Work]) -> Steps[None]:
    """Extends the leases together. Only the service's word that a claim has ended stops its renewal."""
    works = [work for work in works if work._renewed]
    sent = time.monotonic()
    left_s = min((work._expires - sent for work in works if work._expires > sent), default=2.0)
    requests = [Extend(work.grant.claim_token, work._claim.lease_ms) for work in works]
    answers = yield from calls.end_all(settings, requests, min(max(left_s, 1), settings.deadline_s), retry_items=False)
    for work, answer in zip(works, answers, strict=True):
        if not work._renewed:
            continue
        if not isinstance(answer, Problem):
            work._start_lease(sent, answer.get("lease_ms_left", 0))
        elif answer.code in ("lease-lost", "already-completed"):
            work._lose(answer)
        else:
            _retry_extension(work, answer)


def confirm(settings: Settings, work: Work, batch: Sequence[Work]) -> Steps[bool]:
    """Returns whether the handler may start. A lease that is overdue or may have expired is extended first."""
    if not work._is_overdue():
        return work._is_held()
    settings = settings.failing_fast(work._claim._claim_deadlines())
    # Waiting later in a batch would delay the completions of its finished handlers.
    deadline = time.monotonic() + (min(settings.deadline_s, settings.left_s) if work is batch[0] else 0)
    if work.lost is None:
        yield from extend(settings, batch)
    while work._renewed and not work._is_held() and time.monotonic() < deadline:
        yield Sleep(max(min(work._due, deadline) - time.monotonic(), TICK_S))
        yield from extend(settings, batch)
    return work._is_held()


def _retry_extension(work: Work, problem: Problem) -> None:
    """Also after the expiry: the service accepts an extension until another worker takes over."""
    now = time.monotonic()
    wait_s = max((problem.retry_after_ms or 0) / 1000, RETRY_S) if problem.may_repeat else SLOW_RETRY_S
    work._due = now + min(wait_s, work._lease_s / 6)
    if now >= work._expires:
        work.lost = problem


def identity(settings: Settings, topic: str, claim: Claim) -> Hashable:
    """Equal for claims of the same key."""
    return settings.urls[0], topic, str(claim.group or "default"), str(claim.key)


def has_own_work() -> bool:
    """Whether `own_work` can find any key."""
    timer = _timer.get()
    return bool(timer.running or timer.completing)


def own_work(settings: Settings, topic: str, claim: Claim) -> Work | None:
    """Returns the work for which this process still extends the key's lease, or tries to complete the key."""
    running = _timer.get().running
    if running and (work := running.get(identity(settings, topic, claim))) and work._renewed:
        return work
    renewal = unrecorded_completion(settings, topic, claim)
    return renewal.works[0] if renewal else None


def unrecorded_completion(settings: Settings, topic: str, claim: Claim) -> Renewal | None:
    """Returns the renewal that is still trying to complete this key."""
    completing = _timer.get().completing
    return completing.get(identity(settings, topic, claim)) if completing else None


def full_backlog(settings: Settings) -> Problem | None:
    """Returns the problem that blocks new claims for handlers while too many completions wait for this service."""
    completing = _timer.get().completing
    if len(completing) < UNRECORDED_COMPLETIONS_MAX:
        return None
    count = sum(renewal.client._settings.urls[0] == settings.urls[0] for renewal in completing.copy().values())
    if count < UNRECORDED_COMPLETIONS_MAX:
        return None
    return Problem(code="not-started", detail=f"the completions of {count} finished handlers are not recorded yet", applied="no")


def finish_endings(client: Sender, origin: asyncio.AbstractEventLoop | None = None) -> Steps[None]:
    """Makes the last attempt to send what a closing client has not recorded. An async client closes only for the loop `origin`."""
    own = [one for one in _timer.get().renewals.copy() if one.client is client and one.ending and origin in (None, one.origin)]
    settings = client._settings.failing_fast(ALWAYS_FAIL_FAST)
    problems = yield from _endings.send(settings, [one.ending for one in own if one.ending], settings.deadline_s)
    for renewal, problem in zip(own, problems, strict=True):
        renewal.note_attempt(problem, is_last=True)


def wait_for_completions() -> None:
    """Delays the exit of a process while the loop retries its completions, each for up to its client's deadline."""
    started, completing = time.monotonic(), _timer.get().completing
    while any(time.monotonic() - started < renewal.client._settings.deadline_s for renewal in completing.copy().values()):
        time.sleep(TICK_S)


def log_unrecorded(topic: str, claim: Claim, completion: Complete, problem: Problem, *, will_retry: bool) -> None:
    """If the process exits before a retry succeeds, this line is the only record that the work is done."""
    if problem.code != "already-completed":
        log.warning(
            "a handler finished, but its completion %s (%s): key %r of topic %s, group %s; if it ends up in doubt, resolve it as %s",
            "is not recorded yet" if will_retry else "was not recorded",
            problem.code,
            claim.key,
            topic,
            claim.group or "default",
            completion.outcome,
        )


class Renewal:
    """Keeps leases until `stop` or `end`. It takes them over from any earlier `Renewal`."""

    def __init__(self, client: Sender, topic: str, works: Sequence[Work]) -> None:
        self.client, self._topic, self.works = client, topic, works
        self.context = copy_context()
        self.origin = asyncio._get_running_loop()
        self.ending: Ending | None = None
        self.sending = False
        self._ending_due = 0.0
        self._identity: Hashable = None
        self._is_delay_logged = False
        self._by_key = {identity(client._settings, topic, work._claim): work for work in works if work._renewed}
        for work in works:
            work._renewal = self
        self._timer = _timer.get()
        self._timer.add(self)
        self._timer.running.update(self._by_key)

    def stop(self) -> None:
        self._timer.renewals.discard(self)
        for key, work in self._by_key.items():
            if self._timer.running.get(key) is work:
                self._timer.running.pop(key, None)
        if self._timer.completing.get(self._identity) is self:
            self._timer.completing.pop(self._identity, None)
        for work in self.works:
            if work._renewal is self:
                work._renewed, work._renewal = False, None

    def end(self, ending: Ending, after_s: float, *, is_delay_logged: bool = False) -> None:
        """Sends `ending` instead of extensions, until the service records or rejects it, or the client closes. For a single lease."""
        self._is_delay_logged = is_delay_logged
        self._ending_due = time.monotonic() + after_s
        self.ending = ending
        if isinstance(ending, Complete):
            self._identity = identity(self.client._settings, self._topic, self.works[0]._claim)
            self._timer.completing[self._identity] = self
        self.works[0]._renewed = False

    def is_due(self, now: float) -> bool:
        if self.ending is not None:
            return now >= self._ending_due
        return any(work._due <= now and work._renewed and work._renewal is self for work in self.works)

    def note_attempt(self, problem: Problem | None, *, is_last: bool = False) -> None:
        """Takes the result of sending `ending`."""
        will_retry = problem is not None and _endings.may_pass(problem) and not is_last
        if problem and isinstance(self.ending, Complete) and not (will_retry and self._is_delay_logged):
            self._is_delay_logged = True
            log_unrecorded(self._topic, self.works[0]._claim, self.ending, problem, will_retry=will_retry)
        if will_retry:
            self._ending_due = time.monotonic() + SLOW_RETRY_S
        else:
            self.stop()


def send_endings(renewals: Sequence[Renewal], *, in_background: bool = False) -> None:
    """Makes one attempt in the calling thread. The loop retries what fails."""
    for group in _by_client([renewal for renewal in renewals if renewal.ending is not None]):
        client, endings = group[0].client, [renewal.ending for renewal in group if renewal.ending is not None]
        problems: Sequence[Problem | None]
        try:
            settings = client._settings.failing_fast(None if in_background else group[0].works[0]._claim._end_deadlines())
            steps = _endings.send(settings, endings, min(RELEASE_S_MAX, settings.deadline_s))
            problems = client._run_anywhere(steps, group[0].origin)
        except Exception as error:
            problems = [_unexpected(error)] * len(group)
        for renewal, problem in zip(group, problems, strict=True):
            renewal.note_attempt(problem)


def _send_extensions(group: Sequence[Renewal]) -> None:
    client = group[0].client
    works = [work for renewal in group for work in renewal.works if work._renewal is renewal]
    try:
        client._run_anywhere(extend(client._settings, works), group[0].origin)
    except Exception as error:
        problem = _unexpected(error)
        for work in works:
            _retry_extension(work, problem)


def _unexpected(error: Exception) -> Problem:
    log.warning("a background request to the service failed", exc_info=error)
    return Problem(code="no-reply", detail=f"the request raised {type(error).__name__}", retry_after_ms=int(SLOW_RETRY_S * 1000))


def _by_client(renewals: Sequence[Renewal]) -> list[list[Renewal]]:
    groups: dict[tuple[int, bool], list[Renewal]] = {}
    for renewal in renewals:
        groups.setdefault((id(renewal.client), renewal.ending is None), []).append(renewal)
    return list(groups.values())


class _Timer:
    """Polls, so that a short handler never pays for waking it, and exits when idle. A slow request never delays the next tick."""

    def __init__(self) -> None:
        self.renewals: set[Renewal] = set()
        self.running: dict[Hashable, Work] = {}
        self.completing: dict[Hashable, Renewal] = {}
        self._lock = _threads.new_lock()
        self._running = False
        self._idle_ticks = 0
        self._senders: set[int] = set()

    def add(self, renewal: Renewal) -> None:
        with self._lock:
            if not self._running:
                _threads.start("dedup-lease-timer", self._run)
                self._running = True
            self._idle_ticks = 0
            self.renewals.add(renewal)

    def _run(self) -> None:
        # Not time.sleep, which gevent or the application's tests may have replaced.
        pause, pid = _threads.new_lock(), os.getpid()
        pause.acquire()
        # Green threads of other libraries continue in a forked child.
        while pid == os.getpid():
            with self._lock:
                self._idle_ticks = 0 if self.renewals else self._idle_ticks + 1
                if self._idle_ticks > IDLE_TICKS_MAX:
                    self._running = False
                    return
            self._tick()
            pause.acquire(timeout=TICK_S)

    def _tick(self) -> None:
        now = time.monotonic()
        due = [renewal for renewal in self.renewals.copy() if not renewal.sending and renewal.is_due(now)]
        for group in _by_client(due)[: SENDERS_MAX - len(self._senders)]:
            self._start_sender(group)

    def _start_sender(self, group: list[Renewal]) -> None:
        def finish() -> None:
            self._senders.discard(id(group))
            for renewal in group:
                renewal.sending = False

        def send() -> None:
            try:
                group[0].context.copy().run(
                    _send_extensions if group[0].ending is None else partial(send_endings, in_background=True), group
                )
            finally:
                finish()

        self._senders.add(id(group))
        for renewal in group:
            renewal.sending = True
        try:
            _threads.start("dedup-lease", send)
        except RuntimeError:
            # The next tick tries again.
            finish()


_timer = PerProcess(_Timer)
