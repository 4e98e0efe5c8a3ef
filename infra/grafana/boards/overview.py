"""The dashboard "dedup / Overview"."""

from grafana_foundation_sdk.models.dashboard import Dashboard

from . import shared
from .frame import Panels, assemble
from .panels import (
    ERROR_BUDGET,
    LATENCY,
    RED_FROM_ONE,
    UP,
    fractions,
    label_table,
    lines,
    number,
    stacked,
    steps,
    value_table,
)
from .promql import (
    FIRING,
    RECORDED_TOPICS,
    SELECTED,
    TOPICS,
    duplicate_rate,
    gauge_max,
    quantile,
    rate,
    ratio,
    verdicts,
)

# These labels tell alerts apart. Without `instance`, two stopped instances would count as one.
ALERT_LABELS = "alertname, severity, region, home_region, topic, instance, task, prefix"
ALERTS = f"max by ({ALERT_LABELS}) ({FIRING})"
DECIDED = rate("dedup_decisions_total", SELECTED)
UNDECIDED = rate("dedup_undecided_total", SELECTED)


def _share_up(tier: str, by: str) -> str:
    up = gauge_max("dedup_tier_up", f'tier="{tier}", {SELECTED}', by)
    return f"sum({up}) / count({up})"


def _recorded(operation: str) -> str:
    # `max` drops the metric name, which would keep the table's rows from merging.
    return gauge_max(f"region_topic:dedup_duplicate:{operation}", RECORDED_TOPICS, "region, topic")


def build() -> Dashboard:
    return assemble(
        "overview",
        "Traffic, duplicate rate, errors and alerts across all regions.",
        ["region", "instance", "topic"],
        [*_summary(), *_traffic(), *_health()],
    )


def _summary() -> Panels:
    return [
        number(
            "Decisions per second",
            "REST and SQL checks and claims that returned a verdict, summed over the selected "
            "regions and topics.",
            "reqps",
            {"decisions": verdicts(TOPICS)},
        ),
        number(
            "Duplicate rate",
            "Computed as duplicate / (first + duplicate), over REST and SQL. Replayed requests "
            "and claims in progress are excluded.",
            "percentunit",
            {"duplicate rate": duplicate_rate()},
        ),
        number(
            "Error rate (503)",
            "Share of REST requests that returned 503 instead of a verdict. The error budget is "
            "0.1%.",
            "percentunit",
            {"error rate": ratio(UNDECIDED, f"{UNDECIDED} + {DECIDED}")},
            ERROR_BUDGET,
        ),
        number(
            "Homes reachable",
            "Share of region-to-home connections that are up. A home is the Postgres database "
            "that stores a key. Red means that some region cannot reach a home.",
            "percentunit",
            {"homes up": _share_up("warm", "region, home_region")},
            UP,
        ),
        number(
            "Redis reachable",
            "Share of regions whose Redis responds, among regions that use Redis. A Redis "
            "outage adds latency but does not change verdicts.",
            "percentunit",
            {"Redis up": _share_up("hot", "region")},
            steps("yellow", green=1),
        ),
        number(
            "Firing alerts",
            "Number of dedup alerts that are firing. The Alerts table below lists them.",
            "short",
            {"alerts": f"count({ALERTS}) or vector(0)"},
            RED_FROM_ONE,
        ),
    ]


def _traffic() -> Panels:
    return [
        fractions(
            "Duplicate rate by region and topic",
            "Computed as duplicate / (first + duplicate). A spike usually means a retry storm. "
            "A drop to zero under traffic can mean that duplicates are not being detected.",
            {"{{region}} {{topic}}": duplicate_rate("region, topic")},
        )
        .span(12)
        .height(9),
        lines(
            "Decisions per second by region",
            "REST and SQL checks and claims that returned a verdict, by serving region.",
            "reqps",
            {"{{region}}": verdicts(TOPICS, "region")},
        )
        .span(12)
        .height(9),
        *shared.interfaces(),
        stacked(
            "Verdicts",
            "Checks and claims by verdict. SQL callers add only first and duplicate. "
            "in_progress: another worker holds the claim. mismatch: same key, different "
            "payload. replayed: a retry with the same request id.",
            "reqps",
            {"{{verdict}}": verdicts(TOPICS, "verdict")},
        ),
        shared.decisions_by_tier(),
    ]


def _health() -> Panels:
    return [
        lines(
            "Request latency by tier (p99)",
            "99th percentile of request latency, by the deepest tier that the request needed.",
            "s",
            {"{{tier}}": quantile(0.99, "dedup_decision_duration_seconds", SELECTED, "tier")},
            LATENCY,
        ),
        lines(
            "Round trip from region to home (p50)",
            "Median duration of a call to a home database. Network distance dominates between "
            "regions, and disk latency within a region.",
            "s",
            {
                "{{region}} → {{home_region}}": quantile(
                    0.5, "dedup_home_roundtrip_seconds", SELECTED, "region, home_region"
                )
            },
        ),
        lines(
            "503 errors by home and code",
            "Requests that returned 503 instead of a verdict, by the key's home and the error "
            "code.",
            "reqps",
            {
                "{{home_region}} {{code}}": rate(
                    "dedup_undecided_total", SELECTED, "home_region, code"
                )
            },
            RED_FROM_ONE,
        ),
        value_table(
            "Duplicate rate: current and baseline",
            "The last five minutes compared with the baseline, which is the 24 hours that ended "
            "an hour ago. Needs the recording rules and enough history for a baseline.",
            "percentunit",
            {"current": _recorded("ratio_rate5m"), "baseline": _recorded("ratio_past")},
        ),
        label_table(
            "Alerts",
            "The dedup alerts that are firing. The runbook explains each one.",
            ALERTS,
        )
        .span(24)
        .height(6),
    ]
