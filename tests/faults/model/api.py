"""An HTTP client for one instance."""

import json
import time
from collections.abc import Callable, Iterator
from http.client import HTTPConnection, RemoteDisconnected

from testkit import TIMEOUT_S, Json, wait_until

from clock import parse_time


def normalize(body: Json) -> Json:
    """Parses the times, and turns `previous.note` into `previous_note` and so on."""
    for part in "previous", "verification":
        body |= {f"{part}_{name}": value for name, value in (body.get(part) or {}).items()}
    for name, value in body.items():
        if (name == "at" or name.endswith("_at")) and isinstance(value, str):
            body[name] = parse_time(value)
    return body


class Api:
    """Times in responses become milliseconds. Only problems have a `code` and an `http_status`."""

    def __init__(self, port: int) -> None:
        self._connection = HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)
        self._last_used = time.monotonic()

    def close(self) -> None:
        self._connection.close()

    def send(self, method: str, path: str, body: Json | None = None) -> Json:
        # The server closes idle connections.
        if time.monotonic() - self._last_used > 1:
            self.close()
        payload = None if body is None else json.dumps(body).encode()
        try:
            self._connection.request(method, path, payload, {"Content-Type": "application/json"})
            response = self._connection.getresponse()
            parsed: Json = json.loads(response.read(), object_hook=normalize)
        except RemoteDisconnected, ConnectionResetError, BrokenPipeError:
            self.close()
            return {"http_status": 503, "code": "connection-lost", "applied": "unknown"}
        self._last_used = time.monotonic()
        if response.status >= 400:
            parsed["http_status"] = response.status
        return parsed

    def send_until_available(self, method: str, path: str, body: Json) -> Json:
        """Repeats a request after each 503 that has changed nothing."""

        def attempt() -> Json | None:
            response = self.send(method, path, body)
            return None if response.get("applied") == "no" else response

        return wait_until(attempt, what=f"{method} {path} {body}")

    def call(
        self,
        method: str,
        path: str,
        body: Json | None = None,
        until: Callable[[Json], object] = lambda _: True,
    ) -> Json:
        """Repeats an idempotent request until it succeeds and its response satisfies `until`."""
        response: Json = {}

        def attempt() -> bool:
            nonlocal response
            response = self.send(method, path, body)
            # A new topic or job is not found until the instance has heard of it.
            if response.get("http_status") not in (None, 404, 503):
                raise RuntimeError(f"{method} {path} {body} returned {response}")
            return "http_status" not in response and bool(until(response))

        try:
            wait_until(attempt, what=f"{method} {path} {body}")
        except TimeoutError as error:
            raise TimeoutError(f"{error}; last response: {response}") from None
        return response

    def list(self, path: str, field: str) -> Iterator[Json]:
        """Yields the entries of every page of a list. `path` must have a query."""
        cursor = ""
        while True:
            page = self.call("GET", path + cursor, until=lambda page: not page["incomplete"])
            yield from page[field]
            if not page.get("next_cursor"):
                return
            cursor = f"&cursor={page['next_cursor']}"
