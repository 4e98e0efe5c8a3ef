"""Calls to dedup, as the consumers and operators make them."""

import json
from collections.abc import Sequence
from dataclasses import dataclass
from http.client import HTTPException
from random import Random

from testkit import Instance, Json, wait_until

TOPIC = "payments"
GROUP = "billing"


@dataclass
class Service:
    ports: Sequence[int]
    random: Random

    def send(self, method: str, path: str, body: Json | None = None) -> Json:
        """Tries random instances until one returns anything but a 503. A problem has a `code`."""

        def attempt() -> Json | None:
            status, text = Instance(self.random.choice(self.ports)).request(method, path, body)
            if status >= 500 and status != 503:
                raise RuntimeError(f"{method} {path} {body} returned {status}: {text}")
            return None if status == 503 else dict(json.loads(text))

        return wait_until(attempt, what=f"{method} {path}", ignore=(OSError, HTTPException))

    def list_claims(self, query: str = "") -> list[Json]:
        """An instance that cannot reach the home returns an incomplete list, which is retried."""

        def attempt() -> Json | None:
            page = self.send("GET", f"/v1/claims?topic={TOPIC}&group={GROUP}&limit=1000{query}")
            return None if page["incomplete"] else page

        return list(wait_until(attempt, what="a complete list")["claims"])
