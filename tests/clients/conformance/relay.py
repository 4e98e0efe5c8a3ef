"""Forwards a target's calls to the real service, records them, and injects faults."""

import json
import secrets
import time
from collections import Counter
from dataclasses import dataclass, field, replace

from testkit import Json
from testkit.http_server import json_response
from testkit.proxy import HttpProxy

UNAVAILABLE = {"status": 503, "code": "home-unavailable", "title": "Outage", "applied": "no", "retry": "any", "retry_after_ms": 200}
FORBIDDEN = {"status": 403, "code": "topic-not-permitted", "title": "Forbidden"}
UNAUTHENTICATED = {"status": 401, "code": "unauthenticated", "title": "The token has expired"}
# A gateway that has no route during a deploy. Unlike the errors of the service, this has no code.
NO_ROUTE = {"status": 404}
FAULTS = {
    *(None, "outage", "no_route", "extensions_fail", "lookups_fail", "other_key", "cold_tier", "reject_result"),
    *("lose_claims_response", "lose_extend_response", "lose_complete_response", "stall", "unconfirmed_grant", "overtaken_grant"),
}


@dataclass
class Traffic:
    """The faults and calls of one scenario's keys."""

    fault: str | None = None
    # Replaces the lease of new claims. Topics have long leases, so a slow machine cannot expire the other claims.
    lease_ms: int | None = None
    claims: list = field(default_factory=list)
    releases: list[Json] = field(default_factory=list)
    extensions: Counter = field(default_factory=Counter)
    refusals: int = 0
    # These claims stay refused after the fault. A client repeats one that timed out, to release it, which would race with the next step.
    refused_request_ids: set = field(default_factory=set)
    claim_tokens: list = field(default_factory=list)
    # Claims whose handlers have ended and whose leases have expired. The relay drops their late extensions.
    abandoned_tokens: frozenset = frozenset()
    extensions_in_flight: set = field(default_factory=set)
    extensions_resume_at: float = 0

    def stall(self):
        """Blocks until the new lease has expired. Extensions then fail for the same time again."""
        lease_s = self.lease_ms / 1000
        self.fault, self.extensions_resume_at = None, time.monotonic() + 2 * lease_s
        time.sleep(lease_s)

    def refuse(self, operation, item):
        """Returns the problem that the fault causes, or None."""
        if operation == "extend" and (item["claim_token"] in self.abandoned_tokens or time.monotonic() < self.extensions_resume_at):
            return UNAVAILABLE
        if operation == "claims" and item.get("request_id") in self.refused_request_ids:
            return UNAVAILABLE
        problems = {
            ("outage", operation): UNAVAILABLE,
            ("no_route", operation): NO_ROUTE,
            ("extensions_fail", "extend"): UNAVAILABLE,
            ("unconfirmed_grant", "extend"): UNAVAILABLE,
            ("lookups_fail", "lookup"): FORBIDDEN,
        }
        problem = problems.get((self.fault, operation))
        self.refusals += problem is not None
        if problem and operation == "claims":
            self.refused_request_ids.add(item["request_id"])
        return problem


class Relay(HttpProxy):
    def __init__(self, service, token_file):
        """With a `token_file`, the relay accepts only its current token."""
        super().__init__(service.url)
        self.api, self.token_file = service.api, token_file
        self.traffic, self.grants = {}, {}
        self.token, self.rejected_tokens = None, 0
        if token_file:
            self.expire_token()
            self.replace_token()

    def expire_token(self):
        self.token, self.rejected_tokens = secrets.token_hex(16), 0

    def replace_token(self):
        draft = self.token_file.with_suffix(".new")
        draft.write_text(f"{self.token}\n")
        draft.replace(self.token_file)

    def watch(self, key):
        """Returns the traffic of all keys that contain `key`."""
        return self.traffic.setdefault(key, Traffic())

    def traffic_of(self, item):
        key = self.grants[item["claim_token"]][0] if "claim_token" in item else item.get("key", "")
        return next((traffic for part, traffic in self.traffic.copy().items() if part in key), Traffic())

    def handle(self, request):
        # The service's probes need no token.
        if self.token and request.path.startswith("/v1/") and request.headers.get("authorization") != f"Bearer {self.token}":
            self.rejected_tokens += 1
            return json_response(401, UNAUTHENTICATED)
        operation = request.path.removesuffix("/batch").rpartition("/")[2]
        body = request.json
        items = body.get("items", [body]) if body else []
        extended = [self.traffic_of(item) for item in items if operation == "extend"]
        for traffic in extended:
            traffic.extensions_in_flight.add(request)
        try:
            return self.serve_items(request, operation, body, items)
        finally:
            for traffic in extended:
                traffic.extensions_in_flight.discard(request)

    def serve_items(self, request, operation, body, items):
        problems = [self.traffic_of(item).refuse(operation, item) for item in items]
        if problems and all(problems):
            return json_response(problems[0]["status"], problems[0])
        if any(problems):
            # A client may renew the leases of several scenarios in one batch.
            body["items"] = items = [item for item, problem in zip(items, problems, strict=True) if not problem]
        status, response = self.forward_items(request, operation, body, items)
        if any(problems) and status == 200:
            results = iter(response["results"])
            response["results"] = [{"problem": problem} if problem else next(results) for problem in problems]
        for traffic in map(self.traffic_of, items):
            if operation == "claims":
                self.delay_grant(traffic, request.path.rpartition("/claims")[0])
            if traffic.fault == f"lose_{operation}_response":
                traffic.fault = None
                return None
        return json_response(status, response)

    def delay_grant(self, traffic: Traffic, topic_path: str) -> None:
        match traffic.fault:
            case "stall":
                traffic.stall()
            case "unconfirmed_grant":
                time.sleep(traffic.lease_ms / 1000)
            case "overtaken_grant":
                traffic.fault = None
                self.finish_as_another_worker(topic_path, traffic.claims[-1]["key"])
                time.sleep(traffic.lease_ms / 1000)

    def finish_as_another_worker(self, topic_path: str, key: str) -> None:
        """Does not wait for the lease to expire, because a retry of the delayed claim would renew it."""
        self.api.call("POST", f"{topic_path}/records/force-release", {"key": key, "reason": "conformance"})
        grant = self.api.call("POST", f"{topic_path}/claims", {"key": key})
        self.api.call("POST", "/v1/claims/complete", {"claim_token": grant["claim_token"], "outcome": "succeeded"})

    def forward_items(self, request, operation, body, items):
        if operation == "release":
            for item in items:
                self.traffic_of(item).releases.append(item)
        leases_ms = [self.traffic_of(item).lease_ms for item in items]
        if edit := {"claims": self.edit_claim, "extend": self.edit_extension, "complete": self.edit_completion}.get(operation):
            for item in items:
                edit(item, self.traffic_of(item))
        # Without the client's `dedup-deadline-ms` header, the service applies its own long deadline.
        edited = replace(request, headers={"content-type": "application/json"}, body=request.body and json.dumps(body).encode())
        received = self.forward(edited)
        status, response = received.status, received.json
        # The topics stand for migrated ones, which can hold the keys of earlier releases.
        if operation == "lookup" and status == 200 and not request.path.startswith("/v1/topics/new/"):
            response["legacy_topic"] = True
        if operation == "claims" and status == 200:
            for item, lease_ms, result in zip(items, leases_ms, response.get("results", [response]), strict=True):
                if "claim_token" in result:
                    self.grants[result["claim_token"]] = item["key"], lease_ms
                    self.traffic_of(item).claim_tokens.append(result["claim_token"])
        return status, response

    def edit_claim(self, claim, traffic):
        traffic.claims.append(dict(claim))
        if traffic.lease_ms:
            claim["lease_ms"] = traffic.lease_ms
        if traffic.fault == "other_key":
            claim["key"] += "-other"
        if traffic.fault == "cold_tier":
            # The service then responds with `fingerprint_checked: false`, as it does for an archived key.
            claim.pop("fingerprint", None)

    def edit_extension(self, extension, traffic):
        key, lease_ms = self.grants[extension["claim_token"]]
        traffic.extensions[key] += 1
        if lease_ms:
            extension["lease_ms"] = min(lease_ms, extension.get("lease_ms") or lease_ms)

    def edit_completion(self, completion, traffic):
        if traffic.fault == "reject_result" and completion.get("result"):
            traffic.refusals += 1
            completion["result"] = {"body": {"not": "a string"}}
