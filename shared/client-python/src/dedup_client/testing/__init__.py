"""An in-memory stand-in for the service, for unit tests. Production code never imports this package."""

from datetime import timedelta
from typing import Literal

from .. import _stand_in
from .._calls import topic_path
from ..errors import DedupError, Problem
from ..results import StoredResult
from ._engine import Engine
from ._fields import DAY_MS, UNSUPPORTED, Json
from ._leftovers import Leftovers
from ._transport import EngineTransport

__all__ = ["InMemoryDedup"]


class InMemoryDedup:
    """Inside its `with` block, every client of the process calls this object instead of the service, whatever its URL and token.

    With pytest, use the fixture `dedup_in_memory`. With `unittest`, call `self.enterContext(InMemoryDedup())` in `setUp`.

    A topic that you do not declare has the service's defaults and a window of one day. A call, field or policy that the stand-in does
    not support raises `NotImplementedError`. That includes state machines, issued keys and `keep_results_ms`.

    A unit test has no operator, so even with `when_blocked="wait"`, a call raises for a key in doubt or a wrong setting. freezegun and
    time-machine move the stand-in's clock too, but under freezegun, a call with `wait_ms` never reaches its time limit.

    To test a `verify` function, let the handler fail, `advance` past its lease and `verify_after_ms`, and call it again.
    """

    def __init__(self) -> None:
        self._engine = Engine()
        self._entered: list[tuple[_stand_in.StandIn | None, Leftovers]] = []

    def topic(self, name: str, **policy: int | str) -> None:
        """Declares a topic before its first use, as in `topic("payments", on_failure="hold")`.

        It takes `window_ms`, `lease_ms`, `lease_max_ms`, `max_attempts` and `on_failure`. A `default_region` or
        `pinned_region` has no effect.
        """
        self._call("PUT", topic_path(name), {"window_ms": DAY_MS, **policy})

    def advance(self, duration: timedelta) -> None:
        """Moves the stand-in's clock forward, so that leases and windows end. It does not move the application's clock."""
        if not isinstance(duration, timedelta):
            raise TypeError(f"the duration must be a timedelta, such as timedelta(seconds=30), not {type(duration).__name__}")
        if duration < timedelta():
            raise ValueError("the clock only moves forward; pass a duration that is not negative")
        self._engine.advance(duration // timedelta(milliseconds=1))

    def resolve(
        self,
        topic: str,
        key: str,
        outcome: Literal["retry", "succeeded", "failed"],
        *,
        group: str | None = None,
        result: StoredResult | None = None,
        fence: str | None = None,
        force: bool = False,
    ) -> None:
        """Resolves an unfinished key, as an operator does with `dedup keys resolve`. Raises `DedupError` if there is none.

        It acts on the key's current attempt. With `fence`, a repeated call changes nothing, and a call for an earlier attempt raises.
        A key needs `force` while the lease of its owner or verifier is active. Duplicates receive `result`.
        """
        if fence is None:
            home = self._call("POST", topic_path(topic, "records", "lookup"), {"key": key, "group": group})["home"]
            fence = home.get("record", {}).get("fence")
        request = {"key": key, "group": group, "as": outcome, "result": result and result.write(), "reason": "resolved by a test"}
        self._call("POST", topic_path(topic, "records", "resolve"), {**request, "fence": fence, "force": force})

    def _call(self, method: str, path: str, body: Json) -> Json:
        status, response = self._engine.handle(method, path, body)
        if response.get("code") == UNSUPPORTED:
            raise NotImplementedError(response["detail"])
        if status != 200:
            raise DedupError(Problem.read(response))
        return response

    def __enter__(self) -> InMemoryDedup:
        self._entered.append((_stand_in.active, Leftovers()))
        _stand_in.active = EngineTransport(self._engine)
        return self

    def __exit__(self, *_: object) -> None:
        outer, leftovers = self._entered.pop()
        leftovers.drop()
        _stand_in.active = outer
