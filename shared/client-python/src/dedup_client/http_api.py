"""An API with the `Idempotency-Key` header of the IETF draft: how its requests are claimed, and answered after `process_once`.

`dedup proxy` and the clients in other languages do the same, so an API may go from one to the other (tests/clients/idempotency.json).
"""

from __future__ import annotations

import json
import re
from dataclasses import replace
from hashlib import sha256
from typing import Any

from .broker import Advice
from .decisions import Duplicate, Exhausted, InDoubt, InProgress, Mismatch, OtherVerdict, OutsideWindow
from .once import Done, Failed, Processed, Released, Unsettled
from .questions import Claim
from .results import StoredResult

_QUOTED = re.compile(r'"((?:[^"\\]|\\["\\])*)"\s*(?:;.*)?', re.DOTALL)
# Of a caller's digest, in a key: 128 bits.
_CALLER_DIGITS = 32


def read_key(value: bytes) -> str | None:
    """The key in the header's value: a quoted string (RFC 8941), whose parameters mean nothing, or as many send it, without quotes."""
    try:
        key = value.decode().strip()
    except UnicodeDecodeError:
        return None
    if key.startswith('"'):
        quoted = _QUOTED.fullmatch(key)
        key = re.sub(r"\\(.)", r"\1", quoted[1]) if quoted else ""
    return key if key.strip() else None


def http_claim(region: str | None, caller: str, key: str, method: str, target: str, body: bytes, *, wait_ms: int = 5_000) -> Claim:
    """The claim of a request. `caller` is a name that no other caller can take, or one customer gets another's response; `target` is the
    path with its query, as it was sent."""
    prefix = f"{region}:" if region else ""
    # (The caller's name may be a secret, and keys are shown to operators.)
    own = sha256(caller.encode()).hexdigest()[:_CALLER_DIGITS]
    # A query that is empty is none. The third line is for those who do not know their callers.
    path, _, query = target.partition("?")
    head = f"{method}\n{path}{'?' if query else ''}{query}\n\n"
    fingerprint = sha256(head.encode(errors="surrogateescape") + body).hexdigest()
    return Claim(f"{prefix}{own}/{key}", fingerprint=f"sha256:{fingerprint}", wait_ms=wait_ms)


def http_response(result: Processed[Any]) -> StoredResult:
    """The work's own response, the same again for a repeat, or a problem. Its status is always set."""
    match result:
        case Done(value=value):
            own = StoredResult.of(value) or StoredResult()
            return replace(own, status=own.status or 200)
        case Failed(error=error):
            own = error.result or StoredResult.of(str(error)) or StoredResult()
            return replace(own, status=own.status or 422)
        case Duplicate(result=StoredResult() as first, outcome=outcome):
            headers = {**first.headers, "idempotent-replayed": "true"}
            return replace(first, status=first.status or (422 if outcome == "failed" else 200), headers=headers)
        case Duplicate():
            return problem(410, "answer-not-kept", "The request was carried out before; its answer is not kept")
        case InDoubt(retry_after_ms=ms):
            return problem(409, "in-doubt", "Whether the first request was carried out is being looked into", ms)
        case InProgress(retry_after_ms=ms) | OtherVerdict(retry_after_ms=ms) | Unsettled(ran=True, retry_after_ms=ms):
            return problem(409, "in-progress", "A request is outstanding for this Idempotency-Key", ms)
        case Mismatch():
            return problem(422, "key-reused", "Idempotency-Key is already used")
        case OutsideWindow() | Exhausted():
            return problem(422, "exhausted", "Idempotency-Key cannot be used any more")
        case Unsettled(advice=Advice.DEAD_LETTER):
            return problem(400, "key-invalid", "Idempotency-Key is not valid")
        case Released(retry_after_ms=ms) | Unsettled(retry_after_ms=ms):
            return problem(503, "service-away", "The request could not be carried out now", ms)


def problem(status: int, code: str, title: str, retry_after_ms: int = 0) -> StoredResult:
    headers = {"retry-after": str(-(-retry_after_ms // 1000))} if retry_after_ms else {}
    return StoredResult(json.dumps({"status": status, "code": code, "title": title}).encode(), "application/problem+json", status, headers)
