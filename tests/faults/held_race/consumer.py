"""A consumer that verifies keys in doubt as docs/reference/rest.md describes.

Its arguments are its name, the shop's port and the ports of the instances.
"""

import sys
from random import Random

from testkit import Instance, Json

from service import GROUP, TOPIC, Service

LEASE_MS = 1_500


def process(service: Service, shop: Instance, delivery: Json) -> bool:
    """Returns whether to acknowledge the message."""
    request = {"key": delivery["key"], "group": GROUP, "lease_ms": LEASE_MS}
    request |= {"request_id": delivery["id"], "owner": delivery["id"]}
    request |= {"verify": True, "verify_after_ms": 0}
    claim = service.send("POST", f"/v1/topics/{TOPIC}/claims", request)
    if "claim_token" not in claim:
        return bool(claim["verdict"] == "duplicate")

    def end(action: str, **fields: object) -> bool:
        body = {"claim_token": claim["claim_token"]} | fields
        response = service.send("POST", f"/v1/claims/{action}", body)
        if response.get("code") not in (None, "lease-lost"):
            raise RuntimeError(f"{action} of {delivery} returned {response}")
        return "code" not in response

    if claim["verdict"] == "in_doubt":
        search = delivery | {"previous_owner": claim["previous"]["owner"]}
        is_charged = shop.call("POST", "/search", search)["is_charged"]
        if is_charged is None:
            end("release", note="the previous attempt has not settled")
            return False
        if is_charged:
            return end("complete", outcome="succeeded")
        if not end("extend", lease_ms=LEASE_MS, not_happened=True):
            return False
    if shop.call("POST", "/charge", delivery)["is_confirmed"]:
        return end("complete", outcome="succeeded")
    end("release", note="the provider failed")
    return False


def main() -> None:
    name, shop_port, *ports = sys.argv[1:]
    service, shop = Service([int(port) for port in ports], Random(name)), Instance(int(shop_port))
    while True:
        if delivery := shop.call("POST", "/receive", {"consumer": name}):
            is_acknowledged = process(service, shop, delivery)
            shop.call("POST", "/finish", delivery | {"is_acknowledged": is_acknowledged})


if __name__ == "__main__":
    main()
