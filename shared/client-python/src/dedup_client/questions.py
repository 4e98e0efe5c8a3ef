"""What is asked: one class per question, the same for single calls and batches. Absent members are the topic's or the service's choice."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from dataclasses import KW_ONLY, dataclass, field, replace
from datetime import datetime
from typing import TYPE_CHECKING, Any, Literal, Self, TypeAlias

from ._owner import default_owner
from .results import StoredResult

if TYPE_CHECKING:
    from ._outage import Deadlines
    from .decisions import Refusal


Detail: TypeAlias = Literal["full", "token", "verdict"]
"""The fields in each result of a batch: `verdict` alone, `token` to add a claim's token and fence, or `full` for all of them.

Only `full` includes a duplicate's `outcome` and `result`.
"""

ReleaseKind: TypeAlias = Literal["not_started", "no_effect", "failed"]
"""Why a claim is released.

- `not_started`: the handler never ran, so no attempt is used up.
- `no_effect`: the handler failed without an effect, so it can be retried even with `on_failure: hold`.
- `failed`: the handler may have had an effect, so the topic's `on_failure` applies.
"""


def new_request_id() -> str:
    """Returns a random request id. Pass it as `request_id` to retry a call after its deadline. Never derive an id from the message."""
    return os.urandom(16).hex()


class NaiveTime(ValueError):
    """A datetime without a time zone."""


def asked(what: Any) -> dict[str, Any]:
    """The members that are set, as the service's JSON; with a request id, so that each repetition is the same question."""
    wire = {name: value for name, value in vars(what).items() if value is not None and name != "join_transaction"}
    for name, value in wire.items():
        if isinstance(value, datetime):
            if value.tzinfo is None:
                raise NaiveTime(f"{name} needs a time zone")
            wire[name] = value.isoformat()
    wire.setdefault("request_id", new_request_id())
    return wire


@dataclass(frozen=True)
class Question:
    """What checks and claims have in common."""

    key: str
    """The idempotency key, 1 to 512 bytes: `<region>:<rest>`, unless the topic has a default or pinned region."""
    _: KW_ONLY
    group: str | None = None
    """Consumer group: the same key is independent in each."""
    fingerprint: str | None = None
    """A digest of the payload. A stored key with a different fingerprint returns `Mismatch`."""
    window_ms: int | Literal["forever"] | None = None
    """Overrides how long the topic retains the key."""
    sent_at: datetime | int | float | str | None = None
    """The message's creation time, with a time zone or in Unix milliseconds. If older than the window, a new key gets `OutsideWindow`."""
    request_id: str | None = None
    """Set it only to retry a call yourself after an error. By default, the client generates one for each call."""

    def write(self) -> dict[str, Any]:
        """Returns the request's JSON fields, with a new request id if none is set."""
        return asked(self)

    def _with_earlier_fingerprint(self) -> Self | None:
        """The same request with the digest that earlier releases computed for its payload, if that differs."""
        earlier = getattr(self.fingerprint, "earlier", None)
        return replace(self, fingerprint=earlier) if earlier else None


@dataclass(frozen=True)
class Check(Question):
    """A request to check a key. A `First` verdict marks the key as done at once.

    Args:
        key: The idempotency key, 1 to 512 bytes: `<region>:<rest>`, unless the topic has a default or pinned region.
        group: The consumer group. The same key is independent in each group.
        fingerprint: A digest of the payload. A stored key with a different fingerprint returns `Mismatch`.
        window_ms: Overrides how long the topic retains the key.
        sent_at: The message's creation time, with a time zone or in Unix milliseconds. A new key that is too old gets `OutsideWindow`.
        request_id: Set it only to retry a call yourself after an error. By default, the client generates one for each call.
    """


@dataclass(frozen=True, kw_only=True)
class Claim(Question):
    """A request to reserve a key with a lease, until the claim is completed or released. It also takes the arguments of `Check`."""

    owner: str | None = None
    """The worker's name, which other callers see while the claim is in progress. The default is `<hostname>:<pid>`."""
    lease_ms: int | None = None
    """How long the claim reserves the key unless it is extended. The default is the topic's lease."""
    wait_ms: int | None = None
    """How long to wait for another worker's claim before returning `InProgress`. It has no upper limit. Not allowed in `claim_batch`."""
    join_transaction: bool = True
    """Without inbox mode, a handler is refused inside an open Django or SQLAlchemy transaction, whose rollback would lose its writes.

    Pass False if no rollback undoes the handler's work. The key then completes when the handler returns.
    """

    def write(self) -> dict[str, Any]:
        """Returns the request's JSON fields, with a new request id and this process as the owner if they are not set."""
        return {"owner": default_owner(), **super().write()}

    # The claims of HTTP requests and decorated functions override these hooks.

    def _claim_deadlines(self) -> Deadlines | None:
        """Set if the claim must fail fast during an outage."""
        return None

    def _end_deadlines(self) -> Deadlines | None:
        """The same for recording the outcome, which then continues in the background."""
        return None

    def _is_wanted(self) -> bool:
        """Whether the handler should still start when the grant arrives."""
        return True

    def _earlier_key(self) -> str | None:
        """A key under which an earlier release may have stored this request. It is looked up before the claim."""
        return None

    def _review_earlier(self, lookup: Mapping[str, Any]) -> Refusal | None:
        """The verdict that follows from the earlier key's record, or None to claim."""
        return None

    def _fallback(self, *, needs_caller: bool = False) -> Claim | None:
        """A second claim to try after a `Mismatch`. With `needs_caller`, a request without a caller has none."""
        return self._with_earlier_fingerprint()

    def _review(self, refusal: Refusal) -> Refusal:
        """The verdict to return when the key was not granted."""
        return refusal

    def _end(self, end: Complete, value: object) -> Complete | Release | None:
        """The request that ends the claim, or None to let it expire. `value` is the handler's return value or its `FailedForGood`."""
        return end


def as_question[Q: (Check, Claim)](kind: type[Q], key: object) -> Q:
    """Wraps a plain key. Raises TypeError for a missing one."""
    if isinstance(key, str):
        return kind(key)
    if isinstance(key, kind):
        return key
    if isinstance(key, Question):
        return kind(**{name: value for name, value in vars(key).items() if value is not None and name != "join_transaction"})
    raise TypeError(f"the key must be a string or a {kind.__name__}, not {type(key).__name__}")


@dataclass(frozen=True)
class Complete:
    """An item of `Client.complete_batch`: marks a claimed key as done, and stores `result` for duplicates."""

    claim_token: str
    result: StoredResult | None = None
    outcome: Literal["succeeded", "failed"] = "succeeded"
    inbox_receipt: str | None = None
    """Set by inbox mode."""
    _on_recorded: Callable[[], None] | None = field(default=None, kw_only=True, repr=False, compare=False)

    def write(self) -> dict[str, Any]:
        """Returns the request's JSON fields."""
        result = {} if self.result is None else {"result": self.result.write()}
        receipt = {} if self.inbox_receipt is None else {"inbox_receipt": self.inbox_receipt}
        return {"claim_token": self.claim_token, "outcome": self.outcome, **result, **receipt}


@dataclass(frozen=True)
class Release:
    """An item of `Client.release_batch`: releases a claim whose work did not finish."""

    claim_token: str
    note: str | None = None
    kind: ReleaseKind = "failed"

    def write(self) -> dict[str, Any]:
        """Returns the request's JSON fields."""
        fields = {**vars(self), "kind": None if self.kind == "failed" else self.kind}
        return {name: value for name, value in fields.items() if value is not None}


@dataclass(frozen=True)
class Extend:
    """An item of `Client.extend_batch`: extends a claim's lease."""

    claim_token: str
    lease_ms: int | None = None
    note: str | None = None

    def write(self) -> dict[str, Any]:
        """Returns the request's JSON fields."""
        return {name: value for name, value in vars(self).items() if value is not None}


@dataclass(frozen=True)
class IssuedKey:
    """An idempotency key from `Client.issue_keys`. Its first use must come before `expires_at`."""

    key: str
    expires_at: datetime | None

    @classmethod
    def read(cls, wire: Mapping[str, Any]) -> IssuedKey:
        """Builds an instance from the service's JSON."""
        return cls(wire["key"], time_of(wire.get("expires_at")))


def time_of(value: object) -> datetime | None:
    """RFC 3339 as the service writes it, or a time that a database driver read."""
    if isinstance(value, str):
        return datetime.fromisoformat(value)
    return value if isinstance(value, datetime) else None
