#!/usr/bin/env python3
"""Generates the Grafana dashboards in dashboards/*.json. Edit this file, run it, and commit it together with the JSON.

    python3 infra/grafana/build.py            write the files
    python3 infra/grafana/build.py --check    exit with 1 if a file is out of date or fails lint()

The output is Grafana's classic JSON (schema 39), for Grafana 10.3 or later. The script needs only the standard library.
"""

import json
import os
import pathlib
import re
import sys

HERE = pathlib.Path(__file__).resolve().parent
OUT = HERE / "dashboards"
# Target of the Runbook link. Set RUNBOOK_URL to your own copy and regenerate.
RUNBOOK = os.environ.get("RUNBOOK_URL", "https://example.org/dedup/docs/operate/runbook.md")
DATASOURCE = {"type": "prometheus", "uid": "${datasource}"}

# Label selectors shared by the queries.
R = 'region=~"$region", instance=~"$instance"'
RT = R + ', topic=~"$topic"'
Q = 'op=~"check|claim"'  # excludes complete, release and extend
RATE = "[$__rate_interval]"

GREEN, YELLOW, RED = "green", "yellow", "red"


def rate(metric, labels, by):
    return f"sum by ({by}) (rate({metric}{{{labels}}}{RATE}))"


def ratio(part, whole):
    """Divides two sums. Returns no data when there is no traffic."""
    return f"{part} / ({whole} > 0)"


def quantile(q, metric, labels, by):
    return f"histogram_quantile({q}, sum by ({by}, le) (rate({metric}_bucket{{{labels}}}{RATE})))"


def duplicate_ratio(by, labels=RT):
    dup = rate("dedup_decisions_total", f'{labels}, {Q}, verdict="duplicate"', by)
    return ratio(dup, rate("dedup_decisions_total", f'{labels}, {Q}, verdict=~"first|duplicate"', by))


def panel(kind, title, description, queries, unit, w=8, h=8, steps=None, **extra):
    """queries: (expression, legend) or (expression, legend, "table")."""
    targets = []
    for n, (expr, legend, *mode) in enumerate(queries):
        target = {"refId": chr(65 + n), "datasource": DATASOURCE, "expr": expr, "legendFormat": legend, "range": True, "instant": False}
        if mode or kind in ("stat", "gauge", "bargauge", "table"):
            target |= {"range": False, "instant": True}
        if mode == ["table"] or kind == "table":
            target["format"] = "table"
        if mode == ["heatmap"]:
            target |= {"range": True, "instant": False, "format": "heatmap"}
        targets.append(target)
    thresholds = [{"color": color, "value": value} for color, value in (steps or [(GREEN, None)])]
    defaults = {"unit": unit, "thresholds": {"mode": "absolute", "steps": thresholds}}
    options = {}
    if kind == "timeseries":
        defaults["custom"] = {"fillOpacity": 10, "lineWidth": 1, "showPoints": "never", "spanNulls": False,
                              "thresholdsStyle": {"mode": "line" if steps else "off"}}
        if extra.pop("stack", False):
            # Start the axis at zero, or the bottom series of a stack looks too small.
            defaults |= {"min": 0}
            defaults["custom"] |= {"stacking": {"mode": "normal", "group": "A"}, "fillOpacity": 40}
        if extra.pop("share", False):
            defaults["custom"] |= {"stacking": {"mode": "percent", "group": "A"}, "fillOpacity": 40}
        options = {"legend": {"displayMode": "list", "placement": "bottom", "showLegend": True}, "tooltip": {"mode": "multi", "sort": "desc"}}
    elif kind in ("stat", "gauge", "bargauge"):
        options = {"reduceOptions": {"calcs": ["lastNotNull"], "fields": "", "values": False}}
        if kind == "stat":
            options |= {"colorMode": "value", "graphMode": "none", "textMode": "auto", "justifyMode": "auto"}
        if kind == "bargauge":
            options |= {"orientation": "horizontal", "displayMode": "basic"}
    elif kind == "table":
        options = {"showHeader": True}
        defaults["custom"] = {"align": "auto", "cellOptions": {"type": "color-text"}}
    if "max" in extra:
        defaults["max"] = extra.pop("max")
    if "min" in extra:
        defaults["min"] = extra.pop("min")
    one = {"type": kind, "title": title, "description": description, "datasource": DATASOURCE, "targets": targets,
           "fieldConfig": {"defaults": defaults, "overrides": extra.pop("overrides", [])}, "options": options, "_size": (w, h)}
    return one | extra


def row(title):
    return {"type": "row", "title": title, "collapsed": False, "panels": [], "_size": (24, 1)}


def variable(name, label, query, multi=True):
    return {"type": "query", "name": name, "label": label, "datasource": DATASOURCE, "query": {"query": query, "refId": "v"},
            "refresh": 2, "sort": 1, "multi": multi, "includeAll": multi, "allValue": ".*" if multi else None,
            "current": {"text": "All", "value": "$__all"} if multi else {}, "hide": 0, "options": [], "regex": "", "skipUrlSync": False}


VARIABLES = {
    "region": ("Region", "label_values(dedup_tier_up, region)"),
    "instance": ("Instance", 'label_values(dedup_tier_up{region=~"$region"}, instance)'),
    "home": ("Home", 'label_values(dedup_tier_up{region=~"$region", tier="warm"}, home_region)'),
    "topic": ("Topic", 'label_values(dedup_decisions_total{region=~"$region"}, topic)'),
}
UIDS = {"overview": "dedup-overview", "region": "dedup-region", "topic": "dedup-topic", "tiers": "dedup-tiers", "service": "dedup-service"}
TITLES = {"overview": "dedup / Overview", "region": "dedup / Region", "topic": "dedup / Topic", "tiers": "dedup / Tiers and segments",
          "service": "dedup / Service and database"}


def links(name):
    to = [{"type": "link", "title": TITLES[n].split(" / ")[1], "url": f"/d/{uid}", "includeVars": True, "keepTime": True, "targetBlank": False,
           "icon": "dashboard", "asDropdown": False, "tags": [], "tooltip": ""} for n, uid in UIDS.items() if n != name]
    return to + [{"type": "link", "title": "Runbook", "url": RUNBOOK, "includeVars": False, "keepTime": False, "targetBlank": True,
                  "icon": "doc", "asDropdown": False, "tags": [], "tooltip": "What each alert means and what to do"}]


def drill(title, uid, params):
    return {"links": [{"title": title, "url": f"/d/{uid}?{params}&${{__url_time_range}}", "targetBlank": False}]}


def dashboard(name, description, variables, panels):
    x = y = height = 0
    placed = []
    for n, one in enumerate(panels, 1):
        w, h = one.pop("_size")
        if x + w > 24 or one["type"] == "row":
            x, y, height = 0, y + height, 0
        placed.append({"id": n, "gridPos": {"x": x, "y": y, "w": w, "h": h}} | one)
        x, height = x + w, max(height, h)
    source = {"type": "datasource", "name": "datasource", "label": "Data source", "query": "prometheus", "current": {"text": "", "value": ""}, "hide": 0,
              "includeAll": False, "multi": False, "options": [], "refresh": 1, "regex": "", "skipUrlSync": False}
    return {
        "uid": UIDS[name], "title": TITLES[name], "description": description, "id": None, "schemaVersion": 39, "version": 1, "editable": False,
        "tags": ["dedup"], "graphTooltip": 1, "refresh": "30s", "time": {"from": "now-1h", "to": "now"}, "timezone": "", "fiscalYearStartMonth": 0,
        "weekStart": "", "liveNow": False, "timepicker": {}, "links": links(name), "annotations": {"list": [alerts_annotation()]},
        "templating": {"list": [source] + [variable(v, *VARIABLES[v]) for v in variables]}, "panels": placed,
    }


def alerts_annotation():
    return {"name": "Alerts", "datasource": DATASOURCE, "enable": True, "hide": False, "iconColor": "red",
            "expr": 'max by (alertname, region, home_region, topic) (ALERTS{alertname=~"Dedup.*", alertstate="firing"})',
            "titleFormat": "{{alertname}}", "textFormat": "{{region}} {{home_region}} {{topic}}", "step": "60s"}


LATENCY = [(GREEN, None), (YELLOW, 0.05), (RED, 0.25)]
BUDGET = [(GREEN, None), (YELLOW, 0.0005), (RED, 0.001)]
UP = [(RED, None), (GREEN, 1)]
ALERTS = 'max by (alertname, severity, region, home_region, topic) (ALERTS{alertname=~"Dedup.*", alertstate="firing"})'
DECIDED = f"{R}, {Q}"
AGE = "dedup_duplicate_age_seconds"


def overview():
    total = rate("dedup_decisions_total", DECIDED + ', topic=~"$topic"', "region")
    return dashboard("overview", "Traffic, duplicate rate, errors and alerts across all regions.", ["region", "instance", "topic"], [
        panel("stat", "Decisions per second", "Checks and claims that returned a verdict, summed over the selected regions and topics.",
              [(f"sum(rate(dedup_decisions_total{{{DECIDED}, topic=~\"$topic\"}}{RATE}))", "decisions")], "reqps", 4, 4),
        panel("stat", "Duplicate rate", "Computed as duplicate / (first + duplicate). Replayed requests and claims in progress are excluded.",
              [(ratio(f"sum(rate(dedup_decisions_total{{{RT}, {Q}, verdict=\"duplicate\"}}{RATE}))",
                      f"sum(rate(dedup_decisions_total{{{RT}, {Q}, verdict=~\"first|duplicate\"}}{RATE}))"), "duplicate rate")],
              "percentunit", 4, 4),
        panel("stat", "Error rate (503)", "Share of requests that returned 503 instead of a verdict. The error budget is 0.1%.",
              [(ratio(f"sum(rate(dedup_undecided_total{{{R}}}{RATE}))",
                      f"sum(rate(dedup_undecided_total{{{R}}}{RATE})) + sum(rate(dedup_decisions_total{{{R}}}{RATE}))"), "error rate")],
              "percentunit", 4, 4, BUDGET),
        panel("stat", "Homes reachable", "Share of region-to-home connections that are up. A home is the Postgres database that stores a key. Red means that some region cannot reach a home.",
              [('sum(max by (region, home_region) (dedup_tier_up{tier="warm", ' + R + '})) / count(max by (region, home_region) (dedup_tier_up{tier="warm", ' + R + "}))",
                "homes up")], "percentunit", 4, 4, UP),
        panel("stat", "Redis reachable", "Share of regions whose Redis responds, among regions that use Redis. A Redis outage adds latency but does not change verdicts.",
              [(f'sum(max by (region) (dedup_tier_up{{tier="hot", {R}}})) / count(max by (region) (dedup_tier_up{{tier="hot", {R}}}))', "Redis up")],
              "percentunit", 4, 4, [(YELLOW, None), (GREEN, 1)]),
        panel("stat", "Firing alerts", "Number of dedup alerts that are firing. The Alerts table below lists them.",
              [(f"count({ALERTS}) or vector(0)", "alerts")], "short", 4, 4, [(GREEN, None), (RED, 1)]),
        panel("timeseries", "Duplicate rate by region and topic", "Computed as duplicate / (first + duplicate). A spike usually means a retry storm. A drop to zero under traffic can mean that duplicates are not being detected.",
              [(duplicate_ratio("region, topic"), "{{region}} {{topic}}")], "percentunit", 12, 9, min=0, max=1,
              ) | {},
        panel("timeseries", "Decisions per second by region", "Checks and claims that returned a verdict, by serving region.",
              [(total, "{{region}}")], "reqps", 12, 9),
        panel("timeseries", "Verdicts", "Checks and claims by verdict. in_progress: another worker holds the claim. mismatch: same key, different payload. replayed: a retry with the same request id.",
              [(rate("dedup_decisions_total", f"{RT}, {Q}", "verdict"), "{{verdict}}")], "reqps", 8, 8, stack=True),
        panel("timeseries", "Decisions by tier", "Share of checks and claims by the tier that served them: local (process memory), hot (Redis), warm (Postgres rows) or cold (archives). Local and hot need no database call.",
              [(rate("dedup_decisions_total", f"{RT}, {Q}", "tier"), "{{tier}}")], "reqps", 8, 8, share=True),
        panel("timeseries", "Request latency by tier (p99)", "99th percentile of request latency, by the deepest tier that the request needed.",
              [(quantile(0.99, "dedup_decision_duration_seconds", R, "tier"), "{{tier}}")], "s", 8, 8, LATENCY),
        panel("timeseries", "Round trip from region to home (p50)", "Median duration of a call to a home database. Network distance dominates between regions, and disk latency within a region.",
              [(quantile(0.5, "dedup_home_roundtrip_seconds", R, "region, home_region"), "{{region}} → {{home_region}}")], "s", 8, 8),
        panel("timeseries", "503 errors by home and code", "Requests that returned 503 instead of a verdict, by the key's home and the error code.",
              [(rate("dedup_undecided_total", R, "home_region, code"), "{{home_region}} {{code}}")], "reqps", 8, 8, [(GREEN, None), (RED, 1)]),
        panel("table", "Duplicate rate: current and baseline", "The last five minutes compared with the baseline, which is the 24 hours that ended an hour ago. Needs the recording rules and enough history for a baseline.",
              [('region_topic:dedup_duplicate:ratio_rate5m{region=~"$region", topic=~"$topic"}', "current"), ('region_topic:dedup_duplicate:ratio_past{region=~"$region", topic=~"$topic"}', "baseline")],
              "percentunit", 8, 8, transformations=[{"id": "merge", "options": {}}]),
        panel("table", "Alerts", "The dedup alerts that are firing. The runbook explains each one.",
              [(ALERTS, "")], "short", 24, 6, transformations=[{"id": "organize", "options": {"excludeByName": {"Time": True, "Value": True}}}]),
    ])


def region():
    return dashboard("region", "Traffic, latency, errors and client connections of one region.", ["region", "instance", "topic"], [
        panel("timeseries", "Decisions per second by instance", "Checks and claims that returned a verdict. Instances in one region should have a similar load.",
              [(rate("dedup_decisions_total", DECIDED, "region, instance"), "{{instance}}")], "reqps"),
        panel("timeseries", "Decisions per second by topic", "Checks and claims that returned a verdict, by topic.",
              [(rate("dedup_decisions_total", f"{RT}, {Q}", "topic"), "{{topic}}")], "reqps", stack=True),
        panel("timeseries", "Decisions per second by home", "Checks and claims by the home that stores the key. A call to another region's home needs a cross-region round trip.",
              [(rate("dedup_decisions_total", f"{RT}, {Q}", "home_region"), "{{home_region}}")], "reqps", stack=True),
        panel("timeseries", "Duplicate rate by home and topic", "Computed as duplicate / (first + duplicate), by the key's home and the topic.",
              [(duplicate_ratio("home_region, topic"), "{{home_region}} {{topic}}")], "percentunit", 12, min=0, max=1),
        panel("timeseries", "Cache hit rate for duplicates", "Share of duplicates served from process memory or Redis, without a database call.",
              [(ratio(rate("dedup_decisions_total", f'{R}, {Q}, verdict="duplicate", tier=~"local|hot"', "region"),
                      rate("dedup_decisions_total", f'{R}, {Q}, verdict="duplicate"', "region")), "{{region}}")], "percentunit", 12, min=0, max=1),
        panel("timeseries", "Request latency by operation (p99)", "99th percentile of request latency, by operation.",
              [(quantile(0.99, "dedup_decision_duration_seconds", R, "op"), "{{op}}")], "s", 8, 8, LATENCY),
        panel("timeseries", "Request latency (p50, p99)", "Median and 99th percentile of request latency over all operations.",
              [(quantile(0.5, "dedup_decision_duration_seconds", R, "region"), "{{region}} p50"),
               (quantile(0.99, "dedup_decision_duration_seconds", R, "region"), "{{region}} p99")], "s", 8, 8, LATENCY),
        panel("timeseries", "Round trip to each home (p99)", "99th percentile of the duration of a call to a home database.",
              [(quantile(0.99, "dedup_home_roundtrip_seconds", R, "region, home_region"), "{{region}} → {{home_region}}")], "s", 8, 8),
        panel("timeseries", "Completions, releases and extensions", "Complete, release and extend calls by result. lease_lost means that the worker no longer held the claim.",
              [(rate("dedup_decisions_total", f'{RT}, op=~"complete|release|extend"', "op, verdict"), "{{op}} {{verdict}}")], "reqps"),
        panel("timeseries", "Lease takeovers and lost leases", "Expired leases that another worker took over, and calls from workers that had lost their lease. Both should be rare.",
              [(rate("dedup_lease_takeovers_total", R, "region"), "{{region}} takeovers"), (rate("dedup_lease_lost_total", R, "region"), "{{region}} lost")], "ops"),
        panel("timeseries", "503 errors by code", "Requests that returned 503 instead of a verdict, by error code.",
              [(rate("dedup_undecided_total", R, "region, code"), "{{region}} {{code}}")], "reqps", 8, 8, [(GREEN, None), (RED, 1)]),
        panel("timeseries", "Error rate (1 h, 6 h)", "Share of requests that returned 503 over 1 hour and 6 hours. The error budget is 0.1%. Needs the recording rules.",
              [('region:dedup_undecided:ratio_rate1h{region=~"$region"}', "{{region}} 1 h"), ('region:dedup_undecided:ratio_rate6h{region=~"$region"}', "{{region}} 6 h")],
              "percentunit", 8, 8, BUDGET),
        panel("timeseries", "Home availability (1 h)", "Share of the last hour in which this region could reach each home. Needs the recording rules.",
              [('region_home:dedup_home_up:avg1h{region=~"$region"}', "{{region}} → {{home_region}}")], "percentunit", 8, 8, min=0, max=1),
        panel("timeseries", "Client connections", "Open client connections and their limit (limits.open_connections). At the limit, new connections wait to be accepted.",
              [(f"sum by (instance) (dedup_http_connections{{{R}}})", "{{instance}}"), (f"max by (region) (dedup_http_connections_max{{{R}}})", "{{region}} limit")], "short"),
        panel("timeseries", "Unsent response bytes", "Bytes of large responses that clients have not read yet, and their limit (limits.unsent_bytes). At the limit, batch and list requests are rejected.",
              [(f"sum by (instance) (dedup_unsent_size_bytes{{{R}}})", "{{instance}}"), (f"max by (region) (dedup_unsent_size_max_bytes{{{R}}})", "{{region}} limit")], "bytes"),
        panel("timeseries", "Responses by HTTP status", "Responses under /v1 by status. 4xx is a client error. 503 means that the service could not return a verdict.",
              [(rate("dedup_http_responses_total", R, "status"), "{{status}}")], "reqps"),
    ])


def topic():
    windows = [(60, "1 minute"), (900, "15 minutes"), (3600, "1 hour"), (21600, "6 hours"), (86400, "1 day"), (259200, "3 days"), (604800, "7 days"), (2592000, "30 days")]
    dup = f"{AGE}_bucket{{{RT}"
    missed = [(ratio(f'(sum(increase({AGE}_count{{{RT}}}[$__range])) - sum(increase({dup}, le="{s}"}}[$__range])))', f"sum(increase({AGE}_count{{{RT}}}[$__range]))"), word)
              for s, word in windows]
    return dashboard("topic", "Duplicate rate and age of duplicates for one topic. Use it to choose a window.", ["region", "instance", "topic"], [
        panel("timeseries", "Duplicate rate by region", "Computed as duplicate / (first + duplicate) for the selected topics, by serving region.",
              [(duplicate_ratio("region, topic"), "{{region}} {{topic}}")], "percentunit", 12, min=0, max=1),
        panel("timeseries", "Duplicates per new key", "Duplicates per first verdict over five minutes, and the baseline: the 24 hours that ended an hour ago. DedupDuplicateRateJump fires at three times the baseline. Needs the recording rules.",
              [('region_topic:dedup_duplicate:rate5m{region=~"$region", topic=~"$topic"} / (region_topic:dedup_first:rate5m > 0)', "{{region}} {{topic}} current"),
               ('region_topic:dedup_duplicate:rate_past{region=~"$region", topic=~"$topic"} / (region_topic:dedup_first:rate_past > 0)', "{{region}} {{topic}} baseline")], "short", 12),
        panel("timeseries", "Verdicts", "Checks and claims for the selected topics, by verdict.",
              [(rate("dedup_decisions_total", f"{RT}, {Q}", "verdict"), "{{verdict}}")], "reqps", stack=True),
        panel("timeseries", "Rejected by topic policy", "outside_window: the message is too old to accept. exhausted: no attempts are left. in_doubt: the worker's lease expired and the outcome is unknown. Each such message needs an operator's attention.",
              [(rate("dedup_decisions_total", f'{RT}, verdict=~"outside_window|exhausted|in_doubt"', "topic, verdict"), "{{topic}} {{verdict}}")], "reqps", 8, 8, [(GREEN, None), (RED, 1)]),
        panel("timeseries", "Would be rejected (observe mode)", "For topics in observe mode: the verdicts that clients would have received instead of first.",
              [(rate("dedup_decisions_total", f'{RT}, {Q}, verdict!~"first|replayed"', "topic, verdict") + " and on (topic) dedup_topic_observed", "{{topic}} {{verdict}}")], "reqps"),
        panel("timeseries", "Fingerprint mismatches", "A known key arrived with a different fingerprint. Either a producer reuses ids, or the fingerprint covers a field that changes between retries.",
              [(rate("dedup_decisions_total", f'{RT}, verdict="mismatch"', "region, topic"), "{{region}} {{topic}}")], "reqps", 8, 8, [(GREEN, None), (RED, 1)]),
        panel("timeseries", "Concurrent claims and replays", "in_progress: another worker held the claim. replayed: a client retried with the same request id. High rates suggest that clients retry too early.",
              [(rate("dedup_decisions_total", f'{RT}, verdict=~"in_progress|replayed"', "op, verdict"), "{{op}} {{verdict}}")], "reqps"),
        panel("heatmap", "Age of duplicates", "Time between a key's first request and its duplicate. The bucket bounds match common window lengths.",
              [(f"sum by (le) (increase({AGE}_bucket{{{RT}}}{RATE}))", "{{le}}", "heatmap")], "short", 12, 9,
              options={"calculate": False, "yAxis": {"unit": "s"}, "cellGap": 1, "legend": {"show": True}, "tooltip": {"mode": "single", "yHistogram": True},
                       "color": {"mode": "scheme", "scheme": "Oranges", "steps": 64}}),
        panel("bargauge", "Duplicates missed by a shorter window", "Share of the duplicates in the selected time range that each window length would have let through. Only duplicates that the current window caught are counted.",
              missed, "percentunit", 12, 9, [(GREEN, None), (YELLOW, 0.0001), (RED, 0.001)], min=0, max=1),
        panel("timeseries", "Age of duplicates (p99.9)", "99.9% of duplicates arrived within this time of the first request. Increase the topic's window if this value approaches it.",
              [(quantile(0.999, AGE, RT, "topic"), "{{topic}}")], "s", 12),
        panel("timeseries", "Completions, releases and extensions", "Complete, release and extend calls for the selected topics, by result.",
              [(rate("dedup_decisions_total", f'{RT}, op=~"complete|release|extend"', "op, verdict"), "{{op}} {{verdict}}")], "reqps", 12),
        panel("timeseries", "Decisions by tier", "Share of checks and claims by the tier that served them: local (process memory), hot (Redis), warm (Postgres rows) or cold (archives). Local and hot need no database call.", [(rate("dedup_decisions_total", f"{RT}, {Q}", "tier"), "{{tier}}")], "reqps", 12, share=True),
        panel("timeseries", "503 errors", "Requests for the selected topics that returned 503 instead of a verdict.",
              [(rate("dedup_undecided_total", RT, "home_region, code"), "{{home_region}} {{code}}")], "reqps", 12, 8, [(GREEN, None), (RED, 1)]),
        row("State machines"),
        panel("timeseries", "Events by verdict", "State machine events by machine and verdict.",
              [(rate("dedup_machine_events_total", R, "machine, verdict"), "{{machine}} {{verdict}}")], "reqps", 12, stack=True),
        panel("timeseries", "Invalid or out-of-order events", "Share of events with the verdict rejected, conflict, skipped, stale or mismatch. Reordering causes a few. A high share means that the producer and the machine definition disagree.",
              [(ratio(rate("dedup_machine_events_total", f'{R}, verdict=~"rejected|conflict|skipped|stale|mismatch"', "machine"),
                      rate("dedup_machine_events_total", R, "machine")), "{{machine}}")], "percentunit", 12, min=0, max=1),
    ])


def tiers():
    store = f"{R}, home_region=~\"$home\""
    def most(metric, by):
        return f"max by ({by}) ({metric}{{{store}}})"
    return dashboard("tiers", "Caches, Bloom filters and the storage segments of each home.", ["region", "instance", "home"], [
        row("Tiers"),
        panel("timeseries", "Tier availability", "1 if every selected instance in the region can use the tier: process memory (local), Redis (hot) or a home database (warm).",
              [(f"min by (region, tier, home_region) (dedup_tier_up{{{R}}})", "{{region}} {{tier}} {{home_region}}")], "short", 8, 8, UP, min=0, max=1),
        panel("timeseries", "Share of decisions by tier", "Share of checks and claims by the tier that served them.",
              [(rate("dedup_decisions_total", DECIDED, "tier"), "{{tier}}")], "reqps", share=True),
        panel("timeseries", "Failed calls", "Failed or timed-out calls to Redis (hot) and to home databases (warm).",
              [(rate("dedup_tier_errors_total", R, "region, tier, home_region"), "{{region}} {{tier}} {{home_region}}")], "ops", 8, 8, [(GREEN, None), (RED, 1)]),
        panel("timeseries", "Cache entries", "Records in each instance's memory (local) and keys in each region's Redis (hot).",
              [(f'sum by (instance) (dedup_tier_entries{{{R}, tier="local"}})', "{{instance}} local"), (f'max by (region) (dedup_tier_entries{{{R}, tier="hot"}})', "{{region}} hot")], "short"),
        panel("timeseries", "Size by tier", "Memory used by the local cache and by Redis, and the size of each home database.",
              [(f"max by (region, tier, home_region) (dedup_tier_size_bytes{{{R}}})", "{{region}} {{tier}} {{home_region}}")], "bytes"),
        panel("timeseries", "Cache evictions", "Records evicted from process memory or Redis. Enlarge the cache if evictions are frequent and duplicates reach the database.",
              [(rate("dedup_tier_evictions_total", R, "region, tier"), "{{region}} {{tier}}")], "ops"),
        panel("timeseries", "Redis: dropped writes and forged values", "Cache writes dropped because Redis was down or slow, and values in Redis that this deployment did not write. There should be no forged values.",
              [(rate("dedup_hot_dropped_total", R, "region"), "{{region}} dropped"), (rate("dedup_hot_forged_total", R, "region"), "{{region}} forged")], "ops"),
        row("Bloom filters"),
        panel("timeseries", "Filter false positive rate", "Measured: the share of tests of new keys that a Bloom filter did not rule out. Estimated: the highest rate of any loaded filter, from its key count and size. The default target is 1%.",
              [(rate("dedup_filter_false_positives_total", store, "home_region") + " / " + rate("dedup_filter_tests_total", store, "home_region"), "{{home_region}} measured"),
               (most("dedup_filter_estimated_fpr", "home_region"), "{{home_region}} estimated")], "percentunit", 8, 8, [(GREEN, None), (YELLOW, 0.015), (RED, 0.03)]),
        panel("timeseries", "Loaded filters", "Bloom filters loaded for each home's sealed segments and archives, and the rate of failed loads.",
              [(most("dedup_filters", "home_region"), "{{home_region}}"), (rate("dedup_filter_refused_total", R, "region"), "{{region}} failed loads/s")], "short"),
        panel("timeseries", "Filter memory", "Memory that Bloom filters use in an instance, and its limit (filters.bytes).",
              [(f"max by (region) (sum by (region, instance) (dedup_filter_size_bytes{{{R}}}))", "{{region}}"), (f"max by (region) (dedup_filter_size_max_bytes{{{R}}})", "{{region}} limit")], "bytes"),
        row("Segments"),
        panel("timeseries", "Segments by state", "Segments (time partitions) of each home by state: prepared, open, sealed, frozen or cold.",
              [(most("dedup_segments", "home_region, state"), "{{home_region}} {{state}}")], "short"),
        panel("timeseries", "Rows by state", "Rows in segments, as estimated from Postgres statistics.",
              [(most("dedup_segment_rows", "home_region, state"), "{{home_region}} {{state}}")], "short", stack=True),
        panel("timeseries", "Size by state", "Size of segments, including records, stored results and indexes.",
              [(most("dedup_segment_size_bytes", "home_region, state"), "{{home_region}} {{state}}")], "bytes", stack=True),
        panel("timeseries", "Age of the open segment", "Age of the segment that receives new keys. By default, the janitor rotates it daily. DedupRotationLate fires at 26 hours.",
              [(most("dedup_open_segment_age_seconds", "home_region"), "{{home_region}}")], "s", 8, 8, [(GREEN, None), (YELLOW, 86400), (RED, 93600)]),
        panel("timeseries", "Task panics", "Panics in background tasks. Each one is a bug and fires DedupTaskPanicked.",
              [(rate("dedup_task_panics_total", R, "region, task"), "{{region}} {{task}}")], "ops"),
        panel("timeseries", "Dropped log lines", "Log lines that could not be written. Requests are not affected. Any dropped line fires DedupLogLinesDropped.",
              [(rate("dedup_log_lines_dropped_total", R, "region, instance"), "{{region}} {{instance}}")], "ops"),
        panel("timeseries", "Maintenance blocked by a transaction", "How long an open transaction has blocked the rotation, archiving or removal of segments. DedupLayoutWaits fires at one hour.",
              [(most("dedup_layout_wait_seconds", "home_region"), "{{home_region}}")], "s", 8, 8, [(GREEN, None), (YELLOW, 600), (RED, 3600)]),
        panel("timeseries", "Open claims", "Claims by state. in_progress: a worker holds the lease. lapsed: the lease expired without a takeover. in_doubt: waiting for an operator. exhausted: no attempts are left.",
              [(most("dedup_open_claims", "home_region, state"), "{{home_region}} {{state}}")], "short"),
        panel("timeseries", "Age of the oldest open claim", "Time since the oldest open claim was granted. DedupOpenClaimsAgeing fires at 12 hours.",
              [(most("dedup_open_claim_age_seconds", "home_region"), "{{home_region}}")], "s", 8, 8, [(GREEN, None), (YELLOW, 21600), (RED, 43200)]),
    ])


def service():
    home = f"{R}, home_region=~\"$home\""
    per_key = ratio(f"sum by (instance) (rate(process_cpu_seconds_total{{{R}}}{RATE}))", rate("dedup_decisions_total", R, "instance"))
    return dashboard("service", "Resource usage of the instances, database calls and proxies.", ["region", "instance", "home"], [
        row("Service"),
        panel("timeseries", "CPU usage", "CPU usage of each instance. 100% is one core.",
              [(rate("process_cpu_seconds_total", R, "instance"), "{{instance}}")], "percentunit"),
        panel("timeseries", "CPU time per decision", "CPU time per decided key. Larger batches reduce it.",
              [(per_key, "{{instance}}")], "s"),
        panel("timeseries", "Memory", "Resident memory of each instance.", [(f"sum by (instance) (process_resident_memory_bytes{{{R}}})", "{{instance}}")], "bytes"),
        panel("timeseries", "Open file descriptors", "Open files and sockets of each instance, including client connections.",
              [(f"sum by (instance) (process_open_fds{{{R}}})", "{{instance}}")], "short"),
        panel("timeseries", "Client connections", "Open client connections and their limit (limits.open_connections). At the limit, new connections wait to be accepted.",
              [(f"sum by (instance) (dedup_http_connections{{{R}}})", "{{instance}}"), (f"max by (region) (dedup_http_connections_max{{{R}}})", "{{region}} limit")], "short"),
        panel("timeseries", "Unsent response bytes", "Bytes of large responses that clients have not read yet, and their limit (limits.unsent_bytes). At the limit, batch and list requests are rejected.",
              [(f"sum by (instance) (dedup_unsent_size_bytes{{{R}}})", "{{instance}}"), (f"max by (region) (dedup_unsent_size_max_bytes{{{R}}})", "{{region}} limit")], "bytes"),
        panel("timeseries", "Responses by HTTP status", "Responses under /v1 by status. 4xx is a client error. 503 means that the service could not return a verdict.", [(rate("dedup_http_responses_total", R, "status"), "{{status}}")], "reqps"),
        panel("timeseries", "Topics with their own label", "Topics that have their own metric label, and the limit (telemetry.topics_max). Further topics share the label 'other'.",
              [(f"max by (region) (dedup_topics{{{R}}})", "{{region}}"), (f"max by (region) (dedup_topics_max{{{R}}})", "{{region}} limit")], "short"),
        panel("timeseries", "Auth and quota rejections", "Requests rejected for an unknown token, a missing permission or an exceeded quota. The log records some of them.",
              [(rate("dedup_refused_calls_total", R, "region, code"), "{{region}} {{code}}")], "reqps"),
        panel("timeseries", "Configuration reloads", "Reloads by result. taken: the new file was applied. refused: the file has an error, so the previous configuration stays active.",
              [(f"sum by (instance, result) (increase(dedup_config_reloads_total{{{R}}}[$__range]))", "{{instance}} {{result}}")], "short"),
        panel("timeseries", "Time until TLS certificate expiry", "Remaining validity of the server certificate, if TLS is enabled. DedupCertificateEnds fires at 7 days.",
              [(f"min by (region, instance) (dedup_certificate_not_after_seconds{{{R}}}) - time()", "{{region}} {{instance}}")], "s", 8, 8, [(RED, None), (YELLOW, 604800), (GREEN, 1209600)]),
        panel("table", "Instances", "Version, region and id of each instance.",
              [(f'max by (instance, service_version, cloud_region, service_instance_id) (target_info{{service_name="dedup", instance=~"$instance"}})', "")], "short", 12, 8,
              transformations=[{"id": "organize", "options": {"excludeByName": {"Time": True, "Value": True}}}]),
        panel("timeseries", "Uptime", "Time since each instance started. A drop indicates a restart.",
              [(f"time() - max by (instance) (process_start_time_seconds{{{R}}})", "{{instance}}")], "s", 12),
        row("Database"),
        panel("timeseries", "Database calls per second", "Calls to each home database. Each call is one commit.",
              [(rate("dedup_home_roundtrip_seconds_count", home, "region, home_region"), "{{region}} → {{home_region}}")], "ops"),
        panel("timeseries", "Keys per database call", "Average number of keys that share a call and a commit. Batches grow with load, which lowers the cost per key.",
              [(ratio(rate("dedup_batch_size_sum", home, "region, home_region"), rate("dedup_batch_size_count", home, "region, home_region")), "{{region}} → {{home_region}}")], "short"),
        panel("timeseries", "Database call latency (p99)", "99th percentile of the duration of a call to a home database.",
              [(quantile(0.99, "dedup_home_roundtrip_seconds", home, "region, home_region"), "{{region}} → {{home_region}}")], "s", 8, 8, LATENCY),
        panel("timeseries", "Queue wait (p99)", "99th percentile of the time that the oldest request in a database call spent in the queue.",
              [(quantile(0.99, "dedup_pool_wait_seconds", home, "region, home_region"), "{{region}} → {{home_region}}")], "s", 8, 8, LATENCY),
        panel("timeseries", "Queue depth", "Keys that are queued or in flight for each home. Above queue_items (20,000 by default), an instance returns 503 overloaded.",
              [(f"sum by (region, home_region) (dedup_home_queued{{{home}}})", "{{region}} → {{home_region}}")], "short", 8, 8, [(GREEN, None), (YELLOW, 10000), (RED, 18000)]),
        panel("timeseries", "Provisional verdicts", "Verdicts that a fallback home returned on behalf of the key's home, and grants that the key's home has since reconciled. Applies to topics whose consistency mode allows a fallback.",
              [(rate("dedup_provisional_answers_total", home, "home_region"), "{{home_region}} provisional"), (rate("dedup_reconciled_total", home, "home_region"), "{{home_region}} reconciled")], "ops"),
        panel("timeseries", "Journal backlog", "Provisional grants that the key's home has not received yet, and the age of the oldest one in seconds.",
              [(f"max by (home_region) (dedup_journal_entries{{{home}}})", "{{home_region}} grants"), (f"max by (home_region) (dedup_journal_age_seconds{{{home}}})", "{{home_region}} age (s)")], "short"),
        panel("timeseries", "Open conflicts", "Keys that two homes granted independently. A conflict counts until an operator acknowledges it.",
              [(f"max by (home_region) (dedup_conflicts{{{home}}})", "{{home_region}}")], "short", 8, 8, [(GREEN, None), (RED, 1)]),
        panel("timeseries", "Unknown outcomes and locked keys", "Unknown: keys whose database call was not confirmed and is retried once with the same request id. Locked: keys held by an open SQL transaction.",
              [(rate("dedup_home_unknown_outcomes_total", home, "home_region"), "{{home_region}} unknown"), (rate("dedup_held_keys_total", home, "home_region"), "{{home_region}} locked")], "ops"),
        panel("timeseries", "Database size", "Size of each home database.",
              [(f'max by (home_region) (dedup_tier_size_bytes{{{home}, tier="warm"}})', "{{home_region}}")], "bytes", 24),
        row("Proxies"),
        panel("timeseries", "Proxy requests by outcome", "Requests by outcome, as listed in docs/guides/http-apis.md. Replayed requests do not reach the backend.",
              [(rate("dedup_proxy_requests_total", R, "outcome"), "{{outcome}}")], "reqps", stack=True),
        panel("timeseries", "Unprotected proxy requests", "passed: forwarded without a verdict. unrecorded: the service did not store the response. A retry of either may run again, so both fire DedupProxyUnguarded.",
              [(rate("dedup_proxy_requests_total", f'{R}, outcome=~"passed|unrecorded"', "region, outcome"), "{{region}} {{outcome}}")], "reqps", 8, 8, [(GREEN, None), (RED, 0.001)]),
        panel("timeseries", "Backend latency (p99)", "99th percentile of backend latency for requests with an idempotency key.",
              [(quantile(0.99, "dedup_proxy_backend_seconds", R, "region, instance"), "{{region}} {{instance}}")], "s"),
    ])


def lint(name, board):
    """Checks the conventions that all dashboards follow. Returns one message per violation."""
    found = []
    if board["uid"] != UIDS[name] or board["id"] is not None or board["editable"]:
        found.append("uid must match UIDS, id must be null and editable must be false")
    names = [v["name"] for v in board["templating"]["list"]]
    if names[:1] != ["datasource"] or not {"region", "instance"} <= set(names):
        found.append("the variables datasource, region and instance are required")
    if not any(link["url"] == RUNBOOK for link in board["links"]) or len(board["links"]) != len(UIDS):
        found.append("missing a link to another dashboard or to the runbook")
    titles = [p["title"] for p in board["panels"]]
    if len(titles) != len(set(titles)):
        found.append("two panels have the same title")
    for one in board["panels"]:
        say = lambda what: found.append(f"{one['title']}: {what}")
        if one["type"] == "row":
            continue
        if len(one.get("description", "")) < 15 or not one["description"].endswith((".", ")")):
            say("no description")
        defaults = one["fieldConfig"]["defaults"]
        if not defaults.get("unit") or not defaults["thresholds"]["steps"]:
            say("no unit or thresholds")
        if one["datasource"] != DATASOURCE:
            say("a fixed data source")
        if not one["targets"]:
            say("no query")
        for target in one["targets"]:
            expr = target["expr"]
            if target["datasource"] != DATASOURCE:
                say("a fixed data source in a query")
            for window in re.findall(r"\[([^\]]*)\]", expr):
                if window not in ("$__rate_interval", "$__range"):
                    say(f"a fixed window [{window}]")
            if re.search(r"\bavg(_over_time)?\b[^(]*\([^()]*(ratio|/)", expr):
                say("an averaged ratio")
            for used in re.findall(r"\$([a-z]+)", expr.replace("$__", "")):
                if used not in names:
                    say(f"the variable {used} does not exist")
            if "instance=~" not in expr and not re.search(r"[a-z]+:dedup_|ALERTS", expr):
                say("the query does not filter by $instance")
    return found


def main():
    boards = {f.__name__: f() for f in (overview, region, topic, tiers, service)}
    bad = [f"{name}: {what}" for name, board in boards.items() for what in lint(name, board)]
    for name, board in boards.items():
        file, text = OUT / f"{name}.json", json.dumps(board, indent=2, ensure_ascii=False) + "\n"
        if "--check" not in sys.argv:
            OUT.mkdir(exist_ok=True)
            file.write_text(text)
        elif not file.exists() or file.read_text() != text:
            bad.append(f"{file.name} is out of date; run build.py")
    if {f.name for f in OUT.glob("*.json")} != {f"{name}.json" for name in boards}:
        bad.append("dashboards/ has a missing or unexpected JSON file")
    print("\n".join(bad) or f"{len(boards)} dashboards, {sum(len(b['panels']) for b in boards.values())} panels", file=sys.stderr if bad else sys.stdout)
    sys.exit(1 if bad else 0)


main()
