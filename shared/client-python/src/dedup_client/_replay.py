"""Stores a decorated function's result, and turns verdicts into its return value or an exception."""

import json
import time
from collections.abc import Callable, Sequence
from typing import Any
from urllib.parse import quote, unquote

from . import _control_flow
from ._classes import full_name
from ._models import LoadFailed
from ._signatures import signature_of
from ._views import View
from .broker import Advice
from .call_errors import ConfigurationError, IdempotencyError, PayloadMismatch, Rejected, ResultUnavailable, RetryLater
from .decisions import Duplicate, InDoubt, Refusal
from .errors import FailedForGood, Problem
from .once import Unsettled, log
from .results import StoredResult
from .serializers import Serializer, TypedJson

_KEY_BYTES_MAX = 512
_FUNCTION_HEADER = "dedup-function"
_RAISED_HEADER = "dedup-raised"
_INJECTED_HEADER = "dedup-injected-response"
_ERRORS: dict[Advice, type[IdempotencyError]] = {Advice.DEAD_LETTER: Rejected, Advice.STOP: ConfigurationError}
_VERDICTS = {
    "in_progress": "another call holds the key; retry later",
    "in_doubt": "an earlier call failed or has an unknown outcome; verify or an operator must resolve the key",
    "mismatch": "the key was first used with a different payload",
    "exhausted": "the key has used all the attempts that the topic allows",
}
_CANNOT_ENCODE = (
    "cannot encode the result of %s (%s); duplicates will raise ResultUnavailable. "
    "If no caller needs the result, return nothing and annotate the function with `-> None`"
)


class Replayer:
    """Writes and reads the stored results of one function."""

    def __init__(self, function: Callable[..., Any], topic: str, serializer: Serializer | None) -> None:
        self.name = full_name(function if hasattr(function, "__qualname__") else type(function))
        self._quoted_name = quote(self.name)
        self._topic = topic
        self._serializer = serializer or TypedJson(function)
        self._returns_none = signature_of(function).return_annotation in (None, "None")

    def store_signal(self, signal: Exception) -> StoredResult:
        """For a function that ended with an exception that means success. Duplicates raise an equal one."""
        try:
            body = json.dumps(_control_flow.to_data(signal))
        except Exception:
            return StoredResult(headers={_FUNCTION_HEADER: self._quoted_name})
        return StoredResult(b"null", "application/json", None, {_FUNCTION_HEADER: self._quoted_name, _RAISED_HEADER: quote(body)})

    def store(self, value: object, view: View) -> StoredResult:
        """Never raises, because the function has finished. A result without a media type marks a value that could not be encoded."""
        headers = {_FUNCTION_HEADER: self._quoted_name}
        try:
            data = self._serializer.dumps(view.to_store(value) if isinstance(self._serializer, TypedJson) else value)
            if injected := view.injected_state():
                headers[_INJECTED_HEADER] = quote(json.dumps(injected))
            body = data.encode() if isinstance(data, str) else bytes(memoryview(data))
        except Exception as error:
            if not self._returns_none:
                log.warning(_CANNOT_ENCODE, self.name, _reason(error))
            return StoredResult(headers=headers)
        return StoredResult(
            body, "application/json" if isinstance(self._serializer, TypedJson) else "application/octet-stream", None, headers
        )

    def replay(self, duplicate: Duplicate, view: View, sessions: Sequence[Any]) -> Any:
        value = self._load(duplicate, sessions)
        injected = duplicate.result.headers.get(_INJECTED_HEADER) if duplicate.result else None
        view.prepare_replay(value, json.loads(unquote(injected)) if injected else None)
        return value

    def _load(self, duplicate: Duplicate, sessions: Sequence[Any]) -> Any:
        stored = duplicate.result or StoredResult()
        if duplicate.outcome == "failed":
            failure = FailedForGood((stored.body or b"").decode(errors="replace"), result=duplicate.result)
            # A handler that made this call must not take the failure for its own.
            vars(failure)["_innermost_start"] = time.perf_counter()
            raise failure
        author = stored.headers.get(_FUNCTION_HEADER, "")
        if raised := stored.headers.get(_RAISED_HEADER):
            raise self._load_signal(raised)
        if duplicate.returned_none:
            return None
        if stored.media_type is None and not stored.body:
            if self._returns_none:
                return None
            raise ResultUnavailable(f"{self.name} already ran for this key, but {_why_missing(duplicate, author)}", code="duplicate")
        try:
            # `process_once` stores text and bytes unchanged.
            if not author and isinstance(self._serializer, TypedJson) and "json" not in (stored.media_type or "json"):
                return stored.text if str(stored.media_type).startswith("text/") else stored.body
            if isinstance(self._serializer, TypedJson):
                return self._serializer.loads(stored.body or b"", sessions)
            return self._serializer.loads(stored.body or b"")
        except LoadFailed as error:
            raise error.__cause__ or error from None
        except Exception as error:
            if self._returns_none:
                return None
            message = f"{self.name} already ran for this key, but its result cannot be decoded ({_reason(error)})"
            raise ResultUnavailable(message, code="duplicate") from error

    def _load_signal(self, text: str) -> Exception:
        try:
            return _control_flow.from_data(json.loads(unquote(text)))
        except Exception:
            return ResultUnavailable(f"{self.name} already ran for this key, in a framework that is not loaded", code="duplicate")

    def error(self, result: Refusal | Unsettled, key: str) -> IdempotencyError:
        if isinstance(result, Unsettled):
            code, detail = result.problem.code, result.problem.detail + _region_advice(result.problem, key)
        else:
            code, detail = result.verdict, _VERDICTS.get(result.verdict, "the service did not grant the key")
        cls = PayloadMismatch if code == "mismatch" else _ERRORS.get(result.advice, RetryLater)
        error = cls(f"{self.name} on topic {self._topic}: {code}: {detail}", code=code, retry_after_ms=result.retry_after_ms)
        if isinstance(result, InDoubt) and result.error is not None:
            error.__cause__ = result.error
        return error


def _why_missing(duplicate: Duplicate, author: str) -> str:
    if duplicate.result_omitted or (duplicate.result is None and duplicate.raw.get("tier") == "cold"):
        return "its result has expired, or was too large for the service to store; the topic's keep_results_ms sets how long it is kept"
    if author:
        return "its result could not be encoded; the first call logged the reason"
    return "the key has no result: an operator resolved it without one, other code completed it, or its result was too large to send"


def _region_advice(problem: Problem, key: str) -> str:
    """The service has no code of its own for a key without a prefix, but no other fault remains in a short, printable one."""
    lacks_prefix = problem.pointer == "/key" and ":" not in key and key.isprintable() and len(key.encode()) <= _KEY_BYTES_MAX
    if problem.code == "unknown-region" or lacks_prefix:
        return "; pass region= to @idempotent, or use a topic with a pinned_region"
    return ""


def _reason(error: Exception) -> str:
    """Omits the text of validation errors, which quotes the value."""
    return str(error) if type(error) is TypeError else type(error).__name__
