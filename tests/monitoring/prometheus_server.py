"""Prometheus servers that collect the same processes in different ways."""

import json
import os
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlencode

from testkit import ROOT, Instance, Json, Process, free_port

INFRA = ROOT / "infra"
# The directory of `prometheus` and `promtool` version 3. Without it, version 2 imitates them.
PROMETHEUS3 = os.environ.get("PROMETHEUS3_BIN") and Path(os.environ["PROMETHEUS3_BIN"]).resolve()
SETUPS = ["prometheus2", "prometheus3", "otlp"]
PUSHED_JOB = "shop/keys"
# Only waiting times are shortened. Rates keep their windows.
FASTER = {r"offset 1h": "offset 2s", r"for: \d+m": "for: 2s", r"\[2m]": "[6s]", r":1m]": ":2s]"}
LOOKBACK = "15s"

# Version 3 stores bucket bounds as OpenMetrics floats.
AS_VERSION_3 = [
    {"source_labels": ["le"], "regex": old, "target_label": "le", "replacement": new}
    for old, new in {
        r"(\d{1,6})": "${1}.0",
        "1209600": "1.2096e+06",
        "2592000": "2.592e+06",
        "7776000": "7.776e+06",
        "31536000": "3.1536e+07",
    }.items()
]
# Pushed series take job and instance from the resource, so no `up` series belongs to them.
AS_PUSHED = [
    {"target_label": "job", "replacement": PUSHED_JOB},
    {"source_labels": ["process"], "target_label": "instance"},
    {"action": "labeldrop", "regex": "process|service_(name|namespace|instance_id)"},
]


class Prometheus(Instance):
    def get(self, path: str, **parameters: object) -> Json:
        return self.call("GET", f"/api/v1/{path}?{urlencode(parameters)}")["data"]

    def query(self, expr: str, at: float | None = None) -> list[tuple[Json, float]]:
        """Returns the labels and the value of each series."""
        result = self.get("query", query=expr, time=at or "")["result"]
        return [(series["metric"], float(series["value"][1])) for series in result]

    def firing(self, alert: str, label: str) -> set[str]:
        series = self.query(f'ALERTS{{alertname="{alert}", alertstate="firing"}}')
        return {labels.get(label, "") for labels, _ in series}


def job(name: str, ports: dict[str, int], label: str = "instance", **more: object) -> Json:
    targets = [{"targets": [f"127.0.0.1:{p}"], "labels": {label: n}} for n, p in ports.items()]
    return {"job_name": name, "static_configs": targets, **more}


def dedup_jobs(setup: str, ports: dict[str, int]) -> list[Json]:
    if setup == "prometheus2":
        return [job("dedup", ports)]
    if setup == "prometheus3":
        return [job("pods", ports, metric_relabel_configs=[] if PROMETHEUS3 else AS_VERSION_3)]
    return [] if PROMETHEUS3 else [job("relay", ports, "process", metric_relabel_configs=AS_PUSHED)]


@contextmanager
def start_prometheus(
    setup: str, directory: Path, ports: dict[str, int], neighbour_port: int
) -> Iterator[Prometheus]:
    server = Prometheus(free_port())
    directory.mkdir()
    rule_files = ["dedup.rules.yml", "dedup.alerts.yml"]
    for name in rule_files:
        text = (INFRA / "prometheus" / name).read_text()
        for pattern, replacement in FASTER.items():
            text = re.sub(pattern, replacement, text)
        (directory / name).write_text(text)

    # Other services often carry a region label, and may share a host name with an instance.
    in_eu = [{"target_label": "region", "replacement": "eu"}]
    config = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "2s"},
        "rule_files": rule_files,
        "scrape_configs": [
            *dedup_jobs(setup, ports),
            job("prometheus", {"monitor": server.port}),
            job(
                "orders", {"eu-1": neighbour_port, "orders": neighbour_port}, relabel_configs=in_eu
            ),
        ],
    }
    (directory / "prometheus.yml").write_text(json.dumps(config))
    is_version_3 = PROMETHEUS3 and setup != "prometheus2"
    command = [
        PROMETHEUS3 / "prometheus" if is_version_3 else "prometheus",
        f"--config.file={directory}/prometheus.yml",
        f"--storage.tsdb.path={directory}/data",
        f"--web.listen-address=127.0.0.1:{server.port}",
        f"--query.lookback-delta={LOOKBACK}",
        "--log.level=error",
        *(["--web.enable-otlp-receiver"] if is_version_3 else []),
    ]
    with Process(command, directory / "prometheus.log") as process:
        process.wait_until_ready(lambda: server.request("GET", "/-/ready")[0] == 200)
        yield server
