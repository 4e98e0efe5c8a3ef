"""Starts the proxy, and limits the time that the driver waits for a target."""

import json
import os
from contextlib import contextmanager
from http.client import HTTPConnection

import testkit
from testkit.dedup import LONG_STORE_TIMEOUTS

# Only a failing test waits this long. It must be less than the default `deadline_ms` in scenarios.json.
TIMEOUT_S = int(os.environ.get("DEDUP_CONFORMANCE_TIMEOUT_S", "45"))


def wait_until(condition, description):
    return testkit.wait_until(condition, TIMEOUT_S, description)


def connect(port):
    return HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)


@contextmanager
def start_proxy(service_url, flags, log):
    """Yields the proxy's port and its admin API."""
    ready = log.with_suffix(".ready")
    ready.unlink(missing_ok=True)
    log.write_text("")
    options = ["--url", service_url, "--listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0", "--ready-file", ready]
    with testkit.Process([testkit.DEDUP_BIN, "proxy", *options, *flags], log, LONG_STORE_TIMEOUTS) as proxy:
        proxy.wait_until_ready(ready.exists)
        port, admin_port = (int(json.loads(ready.read_text())[name].rpartition(":")[2]) for name in ("listen", "admin_listen"))
        yield port, testkit.Instance(admin_port)
