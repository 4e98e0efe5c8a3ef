"""The consumers' payment service, which counts effects, and their proxy to dedup.

Both can block a request, so that a test can kill an unmodified consumer at an exact point.
"""

import json
import threading
import urllib.error
import urllib.request
from collections import Counter, defaultdict
from contextlib import suppress
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Literal

from support import http

Point = Literal["before_effect", "after_effect", "after_completion"]


@dataclass
class Gate:
    """Blocks one request. With `drop`, the request has no further effect when the gate opens."""

    reached: threading.Event = field(default_factory=threading.Event)
    opened: threading.Event = field(default_factory=threading.Event)
    drop: bool = False


@dataclass(frozen=True)
class Effect:
    order: str
    consumer: int
    sequence: int


class Observer(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, dedup_url: str) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.effects: list[Effect] = []
        self.verdicts: Counter[str] = Counter()
        self.claims: list[dict[str, Any]] = []
        # For each completed key, the length of `effects` when it was completed.
        self.completed_at: dict[str, int] = {}
        # For each order, the error statuses of its next payments.
        self.failures: dict[str, list[int]] = defaultdict(list)
        self.dedup_is_down = False
        self._dedup_url = dedup_url
        self._gates: dict[Point, Gate] = {}
        self._keys_by_token: dict[str, str] = {}
        self._lock = threading.Lock()

    def block(self, point: Point) -> Gate:
        gate = self._gates[point] = Gate()
        return gate

    def charge(self, order: str, consumer: int) -> int:
        if self.failures[order]:
            return self.failures[order].pop()
        self._pass("before_effect")
        with self._lock:
            self.effects.append(Effect(order, consumer, len(self.effects)))
        self._pass("after_effect")
        return 200

    def forward(self, path: str, body: bytes) -> tuple[int, str, bytes]:
        """Returns the status, media type and body of dedup's response."""
        if self.dedup_is_down:
            self.verdicts["outage"] += 1
            raise ConnectionAbortedError
        headers = {"content-type": "application/json"}
        request = urllib.request.Request(self._dedup_url + path, body or None, headers)
        try:
            response = http.open(request, timeout=120)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            content = response.read()
        if body and response.status == 200:
            sent, received = json.loads(body), json.loads(content)
            items, results = sent.get("items", [sent]), received.get("results", [received])
            for item, result in zip(items, results, strict=True):
                self._record(item, result)
            if path.startswith("/v1/claims/complete"):
                self._pass("after_completion")
        return response.status, response.headers["content-type"], content

    def _record(self, item: dict[str, Any], result: dict[str, Any]) -> None:
        with self._lock:
            if "verdict" in result:
                self.claims.append(item)
                self.verdicts[result["verdict"]] += 1
                if "claim_token" in result:
                    self._keys_by_token[result["claim_token"]] = item["key"]
            elif "outcome" in item and "problem" not in result:
                key = self._keys_by_token[item["claim_token"]]
                self.completed_at.setdefault(key, len(self.effects))

    def _pass(self, point: Point) -> None:
        if gate := self._gates.pop(point, None):
            gate.reached.set()
            gate.opened.wait()
            if gate.drop:
                raise ConnectionAbortedError


class _Handler(BaseHTTPRequestHandler):
    server: Observer

    def do_POST(self) -> None:
        with suppress(ConnectionError):
            length = int(self.headers.get("content-length", 0))
            body = self.rfile.read(length)
            if len(body) < length:
                return
            if self.path.startswith("/payments/"):
                consumer = int(self.path.removeprefix("/payments/"))
                status = self.server.charge(json.loads(body).get("id", ""), consumer)
                self._respond(status, "text/plain", b"")
            else:
                self._respond(*self.server.forward(self.path, body))

    def do_GET(self) -> None:
        self.do_POST()

    def log_message(self, *_: object) -> None:
        pass

    def _respond(self, status: int, media_type: str, body: bytes) -> None:
        self.send_response(status)
        self.send_header("content-type", media_type)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
