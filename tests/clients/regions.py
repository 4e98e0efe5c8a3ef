"""Runs a command beside the regions `eu` and `us`, whose addresses it gets in TEST_REGIONS.

`dedup demo` would add a third region, janitors and Prometheus, which the tests do not need.
"""

import json
import os
import subprocess
import sys
from contextlib import ExitStack

from testkit import DEDUP_BIN, Redis, wait_until
from testkit.dedup import LONG_LIMITS, LONG_STORE_TIMEOUTS
from testkit.deployment import DAY_MS, deploy

WINDOWS_MS = {"payments": 7 * DAY_MS, "emails": DAY_MS}


def create_topic(instance, name, window_ms):
    def is_applied():
        return set(instance.call("PUT", f"/v1/topics/{name}", {"window_ms": window_ms})["homes"].values()) == {"applied"}

    wait_until(is_applied, what=f"the topic {name} in every home")


def main(command):
    with deploy(DEDUP_BIN, ["eu", "us"]) as deployment, ExitStack() as stack:
        deployment.reset()
        instances = {}
        for region in deployment.homes:
            settings = LONG_LIMITS | LONG_STORE_TIMEOUTS | {"DEDUP_REDIS__URL": stack.enter_context(Redis()).url}
            instances[region] = stack.enter_context(deployment.serve(region, settings))
        for name, window_ms in WINDOWS_MS.items():
            create_topic(instances["eu"], name, window_ms)
        addresses = {region: f"http://127.0.0.1:{instance.port}" for region, instance in instances.items()}
        addresses["dsn"] = f"host=127.0.0.1 port={deployment.port} user=dedup_caller password=unused dbname=eu"
        return subprocess.call(["setpriv", "--pdeathsig", "TERM", *command], env=os.environ | {"TEST_REGIONS": json.dumps(addresses)})


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
