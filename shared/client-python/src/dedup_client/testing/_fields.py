"""Validates requests with the service's default limits, and builds the errors."""

import base64
import re
from collections.abc import Collection
from datetime import datetime
from typing import Any

Json = dict[str, Any]

DAY_MS = 86_400_000
RESULT_BYTES_MAX = 65_536
UNSUPPORTED = "unsupported-in-memory"

# The end of the year 9999.
_TIME_MS_MAX = 253_402_300_799_999
_NO_CONTROLS = r"[^\x00-\x1f\x7f-\x9f]*"
_HEADER_NAME = r"[!#$%&'*+.^_`|~0-9A-Za-z-]+"
# The fewest and most bytes, the pattern, and its description.
_TEXTS = {
    "key": (1, 512, _NO_CONTROLS, "no control characters"),
    "group": (1, 255, _NO_CONTROLS, "no control characters"),
    "request_id": (1, 128, _NO_CONTROLS, "no control characters"),
    "owner": (0, 128, _NO_CONTROLS, "no control characters"),
    "reason": (1, 1024, _NO_CONTROLS, "no control characters"),
    "note": (0, 4096, r"[^\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f]*", "no control characters except line breaks and tabs"),
    "fingerprint": (1, 128, r"[ -~]*", "only printable ASCII"),
    "inbox_receipt": (16, 16, r"[0-9a-fA-F]*", "only hex digits"),
    "fence": (26, 26, r"[0-9]{5}-[0-9]{5}-[0-9]{14}", "the digits and hyphens of a fence"),
    "claim_token": (1, 1024, _NO_CONTROLS, "no control characters"),
    "default_region": (1, 255, _NO_CONTROLS, "no control characters"),
    "pinned_region": (1, 255, _NO_CONTROLS, "no control characters"),
}
_NUMBERS = {
    "lease_ms": (1000, DAY_MS),
    "lease_max_ms": (1000, DAY_MS),
    "wait_ms": (0, 30_000),
    "verify_after_ms": (0, DAY_MS),
    "max_attempts": (0, 1_000_000),
}
_WORDS = {
    "outcome": ("succeeded", "failed"),
    "kind": ("failed", "no_effect", "not_started"),
    "as": ("succeeded", "failed", "retry"),
    "detail": ("full", "verdict", "token"),
    "on_failure": ("retry", "hold"),
}


class Rejection(Exception):
    """An error response."""

    def __init__(self, status: int, code: str, detail: str, **more: object) -> None:
        super().__init__(detail)
        self.status = status
        self.body: Json = {"type": f"/problems/{code}", "title": code, "status": status, "code": code, "detail": detail, **more}


def unsupported(what: str) -> Rejection:
    """No client retries a 422, and the advice for an unknown code is to stop."""
    return Rejection(422, UNSUPPORTED, f"InMemoryDedup does not support {what}; use the test fixture with a real service")


def invalid(pointer: str, why: str) -> Rejection:
    return Rejection(400, "invalid-field", f"{pointer[1:]} {why}", pointer=pointer)


def parse(body: object, required: Collection[str], optional: Collection[str]) -> Json:
    """Returns the fields that are not null. The caller validates `sent_at`, `result`, `items` and `keys`."""
    if not isinstance(body, dict):
        raise Rejection(400, "malformed-request", "the request must be a JSON object")
    fields = {name: value for name, value in body.items() if value is not None}
    for name in fields:
        if name not in required and name not in optional:
            raise unsupported(f"the field {name}")
    for name in required:
        if name not in fields:
            raise invalid(f"/{name}", "is missing")
    for name, value in fields.items():
        _check(name, value)
    return fields


def check_range(pointer: str, value: object, least: int, most: int) -> None:
    if type(value) is not int or not least <= value <= most:
        raise invalid(pointer, f"must be an integer from {least} to {most}")


def _check(name: str, value: object) -> None:
    if name in _TEXTS:
        least, most, pattern, rule = _TEXTS[name]
        if not isinstance(value, str) or not least <= _size(value) <= most or not re.fullmatch(pattern, value):
            raise invalid(f"/{name}", f"must be a string of {least} to {most} bytes with {rule}")
        if name in ("key", "reason") and not value.strip():
            raise invalid(f"/{name}", "must not be blank")
    elif name in _NUMBERS:
        check_range(f"/{name}", value, *_NUMBERS[name])
    elif name in _WORDS and value not in _WORDS[name]:
        raise invalid(f"/{name}", f"must be one of {', '.join(_WORDS[name])}")
    elif name in ("force", "verify", "not_happened") and not isinstance(value, bool):
        raise invalid(f"/{name}", "must be true or false")
    elif name == "window_ms" and value != "forever":
        why = 'must be from 1 second to 365 days in whole milliseconds, or "forever"'
        if type(value) is not int or value < 0:
            raise invalid("/window_ms", why)
        if not 1000 <= value <= 365 * DAY_MS:
            raise Rejection(422, "invalid-window", f"window_ms {why}", pointer="/window_ms")


def parse_sent_at(given: object) -> int:
    """Returns Unix milliseconds."""
    if isinstance(given, str) and re.fullmatch(r"[0-9]{9,13}", given):
        given = int(given)
    if isinstance(given, str):
        # `fromisoformat` would also accept forms outside RFC 3339, such as week dates.
        layout = "%Y-%m-%dT%H:%M:%S.%f%z" if "." in given else "%Y-%m-%dT%H:%M:%S%z"
        try:
            sent = datetime.strptime(re.sub(r"(\.[0-9]{3})[0-9]+", r"\1", given), layout)
        except ValueError:
            raise unsupported("a sent_at other than Unix milliseconds or RFC 3339 with a time zone") from None
        return max(round(sent.timestamp() * 1000), 0)
    if isinstance(given, bool) or not isinstance(given, int | float) or not 0 <= given <= _TIME_MS_MAX or 10**8 <= given < 10**11:
        raise invalid("/sent_at", "must be Unix milliseconds, not seconds or microseconds")
    return int(given)


def parse_result(given: object) -> tuple[Json, bool]:
    """Returns the result as duplicates receive it, and whether it is too large to store."""
    if not isinstance(given, dict):
        raise invalid("/result", "must be an object")
    result = parse(given, (), ("status", "media_type", "headers", "body", "body_base64"))
    if "status" in result:
        check_range("/result/status", result["status"], 100, 599)
    media_type, headers = result.get("media_type", ""), result.setdefault("headers", {})
    if not _matches(_NO_CONTROLS, media_type):
        raise invalid("/result/media_type", "must be a string without control characters")
    if not isinstance(headers, dict) or len({name.lower() for name in headers}) < len(headers):
        raise invalid("/result/headers", "must be an object that has each name once")
    if not all(_matches(_HEADER_NAME, name) and _matches(_NO_CONTROLS, value) for name, value in headers.items()):
        raise invalid("/result/headers", "must have valid header names, and values without control characters")
    size = _parse_body(result) + _size(media_type) + sum(_size(name) + _size(value) for name, value in headers.items())
    return result, size > RESULT_BYTES_MAX


def _parse_body(result: Json) -> int:
    """Returns the body's size. Like the service, it turns base64 that encodes UTF-8 into `body`."""
    if not isinstance(result.get("body", ""), str):
        raise invalid("/result/body", "must be a string")
    if "body_base64" not in result:
        return _size(result.get("body", ""))
    if "body" in result:
        raise invalid("/result/body_base64", "cannot be combined with body")
    try:
        body = base64.b64decode(result["body_base64"], validate=True)
    except TypeError, ValueError:
        raise invalid("/result/body_base64", "must be standard base64") from None
    if (text := body.decode(errors="replace")).encode() == body:
        result["body"] = text
        del result["body_base64"]
    return len(body)


def _matches(pattern: str, value: object) -> bool:
    return isinstance(value, str) and re.fullmatch(pattern, value) is not None


def _size(text: str) -> int:
    return len(text.encode(errors="replace"))
