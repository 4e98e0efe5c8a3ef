"""The set-ups that the runner gives this process."""

import json
import os
import sys
import traceback
from pathlib import Path

from runner.journal import Journal

SETTINGS = json.loads(os.environ["SHOP_SETTINGS"])
# All set-ups of a process share its server, pool and ATOMIC_REQUESTS.
PROCESS = next(iter(SETTINGS["setups"].values()))
journal = Journal(Path(SETTINGS["journal"]))

if SETTINGS["dedup"] is None:
    # The plain variant must run without the client, so make its import fail.
    assert sys.modules.setdefault("dedup_client", None) is None


def build_all(build):
    """Calls `build(name, options)` for each set-up, and tells the runner which ones the client refused."""
    built, refusals = {}, {}
    for name, options in SETTINGS["setups"].items():
        try:
            built[name] = build(name, options)
        except Exception as error:
            if "dedup_client" not in Path(traceback.extract_tb(error.__traceback__)[-1].filename).parts:
                raise
            refusals[name] = repr(error)
    journal.append(SETTINGS["name"], "refusals", json.dumps(refusals))
    # Formatting the tracebacks of scripted failures would take longer than handling the requests.
    sys.tracebacklimit = 0
    return built


def route_wsgi(applications):
    return lambda environ, start_response: applications[environ["PATH_INFO"][1:]](environ, start_response)


def route_asgi(applications):
    async def route(scope, receive, send):
        await applications[scope["path"][1:]](scope, receive, send)

    return route
