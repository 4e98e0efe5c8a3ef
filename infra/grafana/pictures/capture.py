#!/usr/bin/env python3
"""Queries a running Prometheus for the data of selected panels and writes it as JSON.

capture.py http://127.0.0.1:9090 out.json [SECONDS]
"""

import json
import math
import pathlib
import sys
import time
import urllib.parse
import urllib.request

BOARDS = pathlib.Path(__file__).resolve().parent.parent / "dashboards"
# The panels in the pictures: (dashboard, panel title, topic). In the demo, `emails` has the
# clearest jump in duplicates, and only `clicks` has duplicates late enough for windows to differ.
PANELS = [
    ("overview", "Duplicate rate by region and topic", ""),
    ("overview", "Decisions per second by region", ""),
    ("overview", "Verdicts", ""),
    ("overview", "Decisions by tier", ""),
    ("topic", "Duplicates per new key", "emails"),
    ("topic", "Duplicates missed by a shorter window", "clicks"),
]
FILL = {
    "$__rate_interval_ms": "10000",
    "$__rate_interval": "10s",
    "$__range_s": "120",
    "$__range": "2m",
    "$region": ".*",
    "$instance": ".*",
}


def main():
    prometheus, out = sys.argv[1], sys.argv[2]
    seconds = int(sys.argv[3]) if len(sys.argv) > 3 else 110
    end, captured = time.time(), []
    for board, title, topic in PANELS:
        panel = next(
            p
            for p in json.loads((BOARDS / f"{board}.json").read_text())["panels"]
            if p["title"] == title
        )
        series = []
        for target in panel["targets"]:
            expr = target["expr"]
            for name, value in (FILL | {"$topic": topic or ".*"}).items():
                expr = expr.replace(name, value)
            query = urllib.parse.urlencode(
                {"query": expr, "start": end - seconds, "end": end, "step": 1}
            )
            with urllib.request.urlopen(f"{prometheus}/api/v1/query_range?{query}") as answer:
                found = json.load(answer)["data"]["result"]
            for one in found:
                legend = target["legendFormat"]
                for name, value in one["metric"].items():
                    legend = legend.replace("{{" + name + "}}", value)
                series.append(
                    {
                        "name": legend,
                        "values": [
                            [t * 1000, float(v)]
                            for t, v in one["values"]
                            if math.isfinite(float(v))
                        ],
                    }
                )
        captured.append(
            {"panel": panel | {"title": f"{title}: {topic}" if topic else title}, "series": series}
        )
    pathlib.Path(out).write_text(
        json.dumps({"from": (end - seconds) * 1000, "to": end * 1000, "panels": captured})
    )
    print(f"{len(captured)} panels, {sum(len(c['series']) for c in captured)} series")


main()
