"""Forwards the applications' calls to the dedup service, and injects faults for single keys."""

import json
import sys
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from enum import Enum, auto
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from typing import Any

CLIENT_DEADLINE_MS = 8000
LEASE_MS = 8000
CRASHED_LEASE_MS = 2000
# Outlasts both the client's own retries and the lease.
OUTAGE_S = 10
SERVICE_TIMEOUT_S = 60


class Fault(Enum):
    HELD_KEY = auto()
    OUTAGE = auto()
    OUTAGE_AFTER_CLAIM = auto()


@dataclass
class KeyState:
    fault: Fault | None
    """Starts with the key's first claim."""
    claimed: bool = False
    outage_ends: float = 0
    waits: int = 0
    """Calls that met an outage or a key in progress."""

    def start_outage(self) -> None:
        self.outage_ends = self.outage_ends or time.monotonic() + OUTAGE_S

    def is_unreachable(self) -> bool:
        return time.monotonic() < self.outage_ends


class Gateway(ThreadingHTTPServer):
    request_queue_size = 1024

    def __init__(self, service: str) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.service = service
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.keys: dict[str, KeyState] = {}
        self.claim_tokens: dict[str, KeyState] = {}

    def watch(self, key: str, fault: Fault | None) -> KeyState:
        return self.keys.setdefault(key, KeyState(fault))

    def state_of(self, item: dict[str, Any]) -> KeyState:
        # Middlewares put digests in front of the sender's key.
        key = str(item.get("key")).rpartition("/")[2]
        return self.claim_tokens.get(item.get("claim_token", "")) or self.keys.get(key) or KeyState(None)

    def handle_error(self, request: Any, client_address: Any) -> None:
        # Workers drop their connections when they exit.
        if not isinstance(sys.exc_info()[1], ConnectionError):
            super().handle_error(request, client_address)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Gateway

    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["content-length"])))
        items = body.get("items", [body])
        states = [self.server.state_of(item) for item in items]
        is_claim = self.path.removesuffix("/batch").endswith("/claims")
        for item, state in zip(items, states, strict=True):
            if is_claim and not state.claimed:
                self.start_fault(item, state)
            elif state.fault == Fault.OUTAGE_AFTER_CLAIM:
                state.start_outage()
        if all(state.is_unreachable() for state in states):
            self.drop(states)
        else:
            self.forward(body, states)

    def forward(self, body: object, states: list[KeyState]) -> None:
        status, response = call(self.server.service, "POST", self.path, body)
        for result, state in zip(response.get("results", [response]), states, strict=False):
            if "claim_token" in result:
                self.server.claim_tokens[result["claim_token"]] = state
            if result.get("verdict") == "in_progress":
                state.waits += 1
        self.respond(status, json.dumps(response).encode())

    def start_fault(self, claim: dict[str, Any], state: KeyState) -> None:
        state.claimed = True
        if state.fault == Fault.HELD_KEY:
            # To the service, a worker that crashed is one that claimed the key and never called again.
            same = {name: claim[name] for name in ("key", "group", "fingerprint") if name in claim}
            _, response = call(self.server.service, "POST", self.path.removesuffix("/batch"), same | {"lease_ms": CRASHED_LEASE_MS})
            assert response.get("verdict") == "first", response
        elif state.fault == Fault.OUTAGE:
            state.start_outage()

    def drop(self, states: list[KeyState]) -> None:
        for state in states:
            state.waits += 1
        self.close_connection = True

    def respond(self, status: int, body: bytes) -> None:
        self.send_response_only(status)
        self.send_header("content-type", "application/json" if status < 400 else "application/problem+json")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def call(service: str, method: str, path: str, body: object) -> tuple[int, dict[str, Any]]:
    with closing(HTTPConnection(service, timeout=SERVICE_TIMEOUT_S)) as connection:
        connection.request(method, path, json.dumps(body).encode(), {"content-type": "application/json"})
        response = connection.getresponse()
        return response.status, json.load(response)


@contextmanager
def start_gateway(service: str) -> Iterator[Gateway]:
    status, response = call(service, "PUT", "/v1/topics/orders", {"window_ms": 3_600_000, "lease_ms": LEASE_MS})
    assert status < 300, response
    with Gateway(service) as gateway:
        Thread(target=gateway.serve_forever, daemon=True).start()
        try:
            yield gateway
        finally:
            gateway.shutdown()
