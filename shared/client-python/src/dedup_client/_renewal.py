"""Extends leases while handlers run."""

from __future__ import annotations

import asyncio
import os
import threading
import time
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from contextvars import copy_context
from typing import Any

from . import _calls as calls
from ._attempts import NoReply, Reply, Send, Settings, Sleep, Steps, drive
from ._process import PerProcess
from .errors import Problem
from .once import Work, log
from .questions import Extend

RETRY_S = 0.1
# The shortest lease is one second, and its first extension is due after a third of that.
TICK_S = 0.05
IDLE_TICKS_MAX = 20


def extend(settings: Settings, works: Sequence[Work]) -> Steps[None]:
    """Extends the leases together. A lease is lost if the service rejects the extension, or if it expires first."""
    works = [work for work in works if work._renewed]
    sent = time.monotonic()
    left_s = min((work._expires - sent for work in works if work._expires > sent), default=2.0)
    requests = [Extend(work.grant.claim_token, work._claim.lease_ms) for work in works]
    answers = yield from calls.end_all(settings, requests, min(max(left_s, 1), settings.deadline_s), retry_items=False)
    for work, answer in zip(works, answers, strict=True):
        if not isinstance(answer, Problem):
            work._start_lease(sent, answer.get("lease_ms_left", 0))
        elif work._renewed:
            now = time.monotonic()
            # Keep trying after the expiry: the service accepts an extension until another worker takes over.
            work._renewed = answer.may_repeat
            work._due = now + min(max((answer.retry_after_ms or 0) / 1000, RETRY_S), work._lease_s / 6)
            if not answer.may_repeat or now >= work._expires:
                work._lose(answer)


def keep(settings: Settings, works: Sequence[Work]) -> Steps[None]:
    """Extends the leases whenever one is due, until none needs it."""
    pid = os.getpid()
    # Greenlets, unlike threads, continue in a forked child.
    while (works := [work for work in works if work._renewed]) and pid == os.getpid():
        if (wait_s := min(work._due for work in works) - time.monotonic()) > 0:
            yield Sleep(wait_s)
        else:
            yield from extend(settings, works)


class Renewal:
    """Extends leases from a thread, which starts only when the first extension is due."""

    def __init__(self, settings: Settings, works: Sequence[Work], send: Callable[[Send], Reply | NoReply]) -> None:
        self._settings, self._works, self._send = settings, works, send
        self._context = copy_context()
        self._wake: threading.Event | None = None
        self.due = min(work._due for work in works)
        self._timer = _timer.get()
        self._timer.add(self)

    def start(self) -> None:
        self._wake = threading.Event()
        threading.Thread(target=self._context.run, args=(self._keep, self._wake), name="dedup-lease", daemon=True).start()

    def stop(self) -> None:
        self._timer.waiting.discard(self)
        for work in self._works:
            work._renewed = False
        if self._wake is not None:
            self._wake.set()

    def _keep(self, wake: threading.Event) -> None:
        def carry_out(step: Send | Sleep) -> Reply | NoReply | None:
            if wake.wait(step.seconds if isinstance(step, Sleep) else 0):
                raise _Stopped
            return self._send(step) if isinstance(step, Send) else None

        try:
            drive(keep(self._settings, self._works), carry_out)
        except _Stopped:
            pass
        except Exception as error:
            _give_up(self._works, error)


class AsyncRenewal:
    """Extends leases from a task, which starts only when the first extension is due."""

    def __init__(self, settings: Settings, works: Sequence[Work], run: Callable[[Steps[None]], Coroutine[Any, Any, None]]) -> None:
        self._settings, self._works, self._run = settings, works, run
        wait_s = min(work._due for work in works) - time.monotonic()
        self._pending: asyncio.TimerHandle | asyncio.Task[None] = asyncio.get_running_loop().call_later(wait_s, self._start)

    def stop(self) -> None:
        for work in self._works:
            work._renewed = False
        self._pending.cancel()

    def _start(self) -> None:
        self._pending = asyncio.create_task(self._keep())

    async def _keep(self) -> None:
        try:
            await self._run(keep(self._settings, self._works))
        except Exception as error:
            _give_up(self._works, error)


def _give_up(works: Sequence[Work], error: Exception) -> None:
    log.warning("failed to extend leases", exc_info=error)
    for work in works:
        work._lose(Problem(code="no-reply", detail=f"the lease extension raised {type(error).__name__}"))


class _Stopped(Exception):
    """The handlers have ended."""


class _Timer:
    """One thread per process that starts renewals. It polls, so that a short handler never pays for waking it, and exits when idle."""

    def __init__(self) -> None:
        self.waiting: set[Renewal] = set()
        self._lock = threading.Lock()
        self._running = False
        self._idle_ticks = 0

    def add(self, renewal: Renewal) -> None:
        with self._lock:
            if not self._running:
                threading.Thread(target=self._run, name="dedup-lease-timer", daemon=True).start()
                self._running = True
            self._idle_ticks = 0
            self.waiting.add(renewal)

    def _run(self) -> None:
        pid = os.getpid()
        # Not time.sleep, which the application's tests may have replaced.
        pause = threading.Event().wait
        while pid == os.getpid():
            with self._lock:
                self._idle_ticks = 0 if self.waiting else self._idle_ticks + 1
                if self._idle_ticks > IDLE_TICKS_MAX:
                    self._running = False
                    return
                for renewal in self.waiting.copy():
                    if renewal.due <= time.monotonic():
                        # If no thread can start now, the next tick tries again.
                        with suppress(RuntimeError):
                            renewal.start()
                            self.waiting.discard(renewal)
            pause(TICK_S)


_timer = PerProcess(_Timer)
