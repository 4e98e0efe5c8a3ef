"""JSON requests to a loopback port."""

import json
from contextlib import closing
from dataclasses import dataclass
from http.client import HTTPConnection
from typing import Any

from .wait import TIMEOUT_S

Json = dict[str, Any]


@dataclass
class Instance:
    """The address of a running `dedup serve`, or of another HTTP server."""

    port: int

    def request(self, method: str, path: str, body: Json | None = None) -> tuple[int, str]:
        payload = None if body is None else json.dumps(body)
        with closing(HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT_S)) as connection:
            connection.request(method, path, payload, {"Content-Type": "application/json"})
            response = connection.getresponse()
            return response.status, response.read().decode()

    def call(self, method: str, path: str, body: Json | None = None) -> Json:
        """Sends a request that must succeed."""
        status, text = self.request(method, path, body)
        if status >= 300:
            raise RuntimeError(f"{method} {path} {body} returned {status}: {text}")
        return dict(json.loads(text))

    def is_ready(self) -> bool:
        try:
            return self.request("GET", "/readyz")[0] == 200
        except OSError:
            return False
