"""The regions `eu` and `us` for client tests, without the janitors and Prometheus of a demo."""

import json
from contextlib import ExitStack

from . import DEDUP_BIN, Redis, wait_until
from .dedup import LONG_LIMITS, LONG_STORE_TIMEOUTS
from .deployment import DAY_MS, deploy
from .instance import Instance

WINDOWS_MS = {"payments": 7 * DAY_MS, "emails": DAY_MS}


def create_topic(instance: Instance, name: str, window_ms: int) -> None:
    def is_applied() -> bool:
        homes = instance.call("PUT", f"/v1/topics/{name}", {"window_ms": window_ms})["homes"]
        return set(homes.values()) == {"applied"}

    wait_until(is_applied, what=f"the topic {name} in every home")


def start_regions(stack: ExitStack) -> dict[str, str]:
    deployment = stack.enter_context(deploy(DEDUP_BIN, ["eu", "us"]))
    deployment.reset()
    instances = {}
    for region in deployment.homes:
        redis = stack.enter_context(Redis())
        settings = LONG_LIMITS | LONG_STORE_TIMEOUTS | {"DEDUP_REDIS__URL": redis.url}
        instances[region] = stack.enter_context(deployment.serve(region, settings))
    for name, window_ms in WINDOWS_MS.items():
        create_topic(instances["eu"], name, window_ms)
    # As if it had been migrated, so that tests can store keys in the formats of earlier releases.
    deployment.sql("INSERT INTO dedup.legacy_topics VALUES ('payments')")
    urls = {region: f"http://127.0.0.1:{each.port}" for region, each in instances.items()}
    dsn = f"host=127.0.0.1 port={deployment.port} user=dedup_caller password=unused dbname=eu"
    return {"TEST_REGIONS": json.dumps(urls | {"dsn": dsn})}
