"""A granted claim that the middlewares end themselves. A lost lease never stops their work."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Any, cast

from . import _async_runner, _runner
from ._outcomes import NO_RESULT, Ended, Run
from ._renewal import Renewal
from .once import Done, Unsettled

if TYPE_CHECKING:
    from .aio import AsyncClient
    from .client import Client


class Lease:
    """Extended in the background until one of its methods ends it. Run the work inside `watch`, and call `abandon` in a `finally` block."""

    def __init__(self, client: Client, run: Run) -> None:
        self._client, self._run, self.work = client, run, run.work
        self._renewal = Renewal(client, [run.work])
        run.prepare(client)
        self.watch = run.watch
        run.start(sys.exc_info()[1])

    def complete(self, value: object, failed: bool = False, *, deadline_s: float | None = None) -> Done[Any] | Unsettled:
        """Records the result; None stores nothing. After `deadline_s`, retries continue in the background."""
        self._run.returned(NO_RESULT if value is None else value, "failed" if failed else "succeeded")
        return cast("Done[Any] | Unsettled", self._end(deadline_s))

    def release(self, note: str) -> None:
        """Reports that the work had no effect. Does nothing after a lost lease."""
        self._run.declined(note)
        self._end()

    def fail(self, error: BaseException) -> Ended:
        """Releases the key unless the exception means an unknown outcome."""
        self._run.raised(error)
        return self._end()

    def abandon(self) -> None:
        """Lets the lease expire, unless it has already ended."""
        self._renewal.stop()

    def _end(self, deadline_s: float | None = None) -> Ended:
        try:
            return _runner.record(self._client, [self._run], deadline_s)[0]
        finally:
            self.abandon()


class AsyncLease:
    """`Lease` for asyncio. A cancellation is raised only after the outcome is recorded."""

    def __init__(self, client: AsyncClient, run: Run) -> None:
        self._client, self._run, self.work = client, run, run.work
        self._renewal = Renewal(client, [run.work])
        run.prepare(client)
        self.watch = run.watch
        run.start(sys.exc_info()[1])

    async def complete(self, value: object, failed: bool = False, *, deadline_s: float | None = None) -> Done[Any] | Unsettled:
        self._run.returned(NO_RESULT if value is None else value, "failed" if failed else "succeeded")
        return cast("Done[Any] | Unsettled", await self._end(deadline_s))

    async def release(self, note: str) -> None:
        self._run.declined(note)
        await self._end()

    async def fail(self, error: BaseException) -> Ended:
        self._run.raised(error)
        return await self._end()

    def abandon(self) -> None:
        self._renewal.stop()

    async def _end(self, deadline_s: float | None = None) -> Ended:
        try:
            return (await _async_runner.record(self._client, [self._run], deadline_s))[0]
        finally:
            self.abandon()
