"""Runs the committed dashboards' queries as Grafana does."""

import json
import re
from dataclasses import dataclass

from testkit import Json

from prometheus_server import INFRA, Prometheus
from traffic import Period

BOARDS = {
    path.stem: json.loads(path.read_bytes())
    for path in sorted((INFRA / "grafana/dashboards").glob("*.json"))
}


def find_panel(board: str, title: str) -> Json:
    [panel] = [panel for panel in BOARDS[board]["panels"] if panel["title"] == title]
    return panel


@dataclass
class Viewer:
    """Shows a period. Variables that a call does not select are set to All."""

    prometheus: Prometheus
    period: Period

    def expand(self, board: str, expr: str, **selected: str) -> str:
        values = {v["name"]: v.get("allValue") for v in BOARDS[board]["templating"]["list"]}
        values |= dict.fromkeys(["__rate_interval", "__range"], f"{self.period.seconds}s")
        return re.sub(r"\$(\w+)", lambda match: (values | selected)[match[1]], expr)

    def query(self, board: str, expr: str, **selected: str) -> list[tuple[Json, float]]:
        return self.prometheus.query(self.expand(board, expr, **selected), self.period.end)

    def values(self, board: str, title: str, **selected: str) -> dict[str, float]:
        """Returns a panel's values by legend."""
        values = {}
        for target in find_panel(board, title)["targets"]:
            for labels, value in self.query(board, target["expr"], **selected):
                template = re.sub(r"{{(\w+)}}", r"{\1}", target["legendFormat"])
                legend = template.format_map(labels)
                assert legend not in values, f"{title} has two series named {legend}"
                values[legend] = value
        return values

    def counts(self, board: str, title: str, **selected: str) -> dict[str, float]:
        """Converts a panel's rates to counts over the period, and omits those of zero."""
        rates = self.values(board, title, **selected)
        return {legend: rate * self.period.seconds for legend, rate in rates.items() if rate}

    def options(self, board: str, name: str, **selected: str) -> set[str]:
        """Returns the values that a variable offers."""
        [variable] = [v for v in BOARDS[board]["templating"]["list"] if v["name"] == name]
        query = self.expand(board, variable["query"]["query"], **selected)
        series, label = re.fullmatch(r"label_values\((.+), (\w+)\)", query).groups()
        return set(self.prometheus.get(f"label/{label}/values", **{"match[]": series}))
