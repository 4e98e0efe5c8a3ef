#!/usr/bin/env python3
"""Checks the conventions of dashboards/*.json. Needs only the standard library."""

import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

Json = dict[str, Any]

DASHBOARDS = Path(__file__).resolve().parent / "dashboards"
DATASOURCE = {"type": "prometheus", "uid": "${datasource}"}
GRID_COLUMNS = 24


def query_errors(expr: str, variables: list[str]) -> Iterator[str]:
    # Label values can be regular expressions, whose brackets are not time windows.
    unquoted = re.sub(r'"[^"]*"', '""', expr)
    for window in re.findall(r"\[([^\]]*)\]", unquoted):
        if window not in ("$__rate_interval", "$__range"):
            yield f"a fixed window [{window}]"
    if re.search(r"\bavg(_over_time)?\b[^(]*\([^()]*(ratio|/)", unquoted):
        yield "an averaged ratio"
    for used in re.findall(r"\$([a-z]+)", expr):
        if used not in variables:
            yield f"the variable {used} does not exist"
    if "instance=~" not in expr and not re.search(r"[a-z]+:dedup_|ALERTS", expr):
        yield "the query does not filter by $instance"
    if re.search(r'\ble="\d', expr):
        yield "a literal bucket bound, which Prometheus 2 and 3 spell differently"
    # Counter queries read the start time only to filter dedup's own series.
    shown = unquoted.replace("process_start_time_seconds", "") if "resets(" in expr else unquoted
    is_restricted = "and on (job, instance) dedup_log_lines_dropped_total" in expr
    if re.search(r"\b(process_|target_info)", shown) and not is_restricted:
        yield "a metric that other services also export, without only_dedup()"


def panel_errors(panel: Json, variables: list[str]) -> Iterator[str]:
    description = panel.get("description", "")
    if len(description) < 15 or not description.endswith((".", ")")):
        yield "no description"
    defaults = panel["fieldConfig"]["defaults"]
    if not defaults.get("unit") or not defaults["thresholds"]["steps"]:
        yield "no unit or thresholds"
    if panel["gridPos"]["x"] + panel["gridPos"]["w"] > GRID_COLUMNS:
        yield "the panel extends beyond the right edge"
    if not panel["targets"]:
        yield "no query"
    if any(part["datasource"] != DATASOURCE for part in [panel, *panel["targets"]]):
        yield "a fixed data source"
    for target in panel["targets"]:
        yield from query_errors(target["expr"], variables)


def dashboard_errors(name: str, board: Json, names: list[str]) -> Iterator[str]:
    if board["uid"] != f"dedup-{name}" or board.get("id") is not None or board["editable"]:
        yield f"uid must be dedup-{name}, id must be absent and editable must be false"
    variables = [variable["name"] for variable in board["templating"]["list"]]
    if variables[:1] != ["datasource"] or not {"region", "instance"} <= set(variables):
        yield "the variables datasource, region and instance are required"
    links = {link["url"] for link in board["links"]}
    if any(f"/d/dedup-{other}" not in links for other in names if other != name):
        yield "a link to another dashboard is missing"
    if all(link["title"] != "Runbook" for link in board["links"]):
        yield "the link to the runbook is missing"
    for field in ("id", "title"):
        if len({panel[field] for panel in board["panels"]}) != len(board["panels"]):
            yield f"two panels have the same {field}"
    for panel in board["panels"]:
        if panel["type"] != "row":
            yield from (f"{panel['title']}: {error}" for error in panel_errors(panel, variables))


def main() -> None:
    boards = {path.stem: json.loads(path.read_bytes()) for path in DASHBOARDS.glob("*.json")}
    errors = [
        f"{name}: {error}"
        for name, board in sorted(boards.items())
        for error in dashboard_errors(name, board, list(boards))
    ]
    if errors or not boards:
        sys.exit("\n".join(errors) or f"{DASHBOARDS} has no dashboards")
    print(f"{len(boards)} dashboards, {sum(len(b['panels']) for b in boards.values())} panels")


if __name__ == "__main__":
    main()
