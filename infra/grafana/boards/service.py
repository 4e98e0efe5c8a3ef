"""The dashboard "dedup / Service and database"."""

from grafana_foundation_sdk.builders.dashboard import Row
from grafana_foundation_sdk.models.dashboard import Dashboard

from . import shared
from .frame import Panels, assemble
from .panels import (
    LATENCY,
    RED_FROM_ONE,
    label_table,
    lines,
    stacked,
    steps,
)
from .promql import (
    HOMES,
    RANGE,
    SELECTED,
    gauge_max,
    increase,
    only_dedup,
    quantile,
    rate,
    ratio,
    series_rate,
    total,
)


def _process(metric: str) -> str:
    return only_dedup(f"{metric}{{{SELECTED}}}")


CPU = total(only_dedup(series_rate("process_cpu_seconds_total", SELECTED)), "instance")
STARTED = _process("process_start_time_seconds")
# With OTLP, the service name becomes the job, and target_info may have no service_name.
TARGETS = only_dedup("target_info")
RELOADS = increase("dedup_config_reloads_total", SELECTED, RANGE, "instance, result")
# Each region keeps its own journal for a home, and all its instances report that one.
JOURNALS = gauge_max("dedup_journal_entries", HOMES, "region, home_region")
EXPIRY = f"dedup_certificate_not_after_seconds{{{SELECTED}}}"


def build() -> Dashboard:
    return assemble(
        "service",
        "Resource usage of the instances, database calls and proxies.",
        ["region", "instance", "home"],
        [*_service(), *_database(), *_proxies()],
    )


def _service() -> Panels:
    return [
        Row("Service"),
        lines(
            "CPU usage",
            "CPU usage of each instance. 100% is one core.",
            "percentunit",
            {"{{instance}}": CPU},
        ),
        lines(
            "CPU time per decision",
            "CPU time per decided key. Larger batches reduce it.",
            "s",
            {"{{instance}}": ratio(CPU, rate("dedup_decisions_total", SELECTED, "instance"))},
        ),
        lines(
            "Memory",
            "Resident memory of each instance.",
            "bytes",
            {"{{instance}}": total(_process("process_resident_memory_bytes"), "instance")},
        ),
        lines(
            "Open file descriptors",
            "Open files and sockets of each instance, including client connections.",
            "short",
            {"{{instance}}": total(_process("process_open_fds"), "instance")},
        ),
        shared.client_connections(),
        shared.unsent_bytes(),
        shared.responses_by_status(),
        lines(
            "Topics with their own label",
            "Topics that have their own metric label, and the limit (telemetry.topics_max). "
            "Further topics share the label 'other'.",
            "short",
            {
                "{{region}}": gauge_max("dedup_topics", SELECTED, "region"),
                "{{region}} limit": gauge_max("dedup_topics_max", SELECTED, "region"),
            },
        ),
        lines(
            "Auth and quota rejections",
            "Requests rejected for an unknown token, a missing permission or an exceeded quota. "
            "The log records some of them.",
            "reqps",
            {"{{region}} {{code}}": rate("dedup_refused_calls_total", SELECTED, "region, code")},
        ),
        lines(
            "Configuration reloads",
            "Reloads by result. taken: the new file was applied. refused: the file has an "
            "error, so the previous configuration stays active.",
            "short",
            {"{{instance}} {{result}}": RELOADS},
        ).span(12),
        lines(
            "Time until TLS certificate expiry",
            "Remaining validity of the server certificate, if TLS is enabled. "
            "DedupCertificateEnds fires at 7 days.",
            "s",
            {"{{region}} {{instance}}": f"min by (region, instance) ({EXPIRY}) - time()"},
            steps("red", yellow=604_800, green=1_209_600),
        ).span(12),
        label_table(
            "Instances",
            "Version, region and id of each instance.",
            f"max by (instance, service_version, cloud_region, service_instance_id) ({TARGETS})",
        ).span(12),
        lines(
            "Uptime",
            "Time since each instance started. A drop indicates a restart.",
            "s",
            {"{{instance}}": f"time() - max by (instance) ({STARTED})"},
        ).span(12),
    ]


def _database() -> Panels:
    return [
        Row("Database"),
        lines(
            "Database calls per second",
            "Calls to each home database. Each call is one commit.",
            "ops",
            {
                "{{region}} → {{home_region}}": rate(
                    "dedup_home_roundtrip_seconds_count", HOMES, "region, home_region"
                )
            },
        ),
        lines(
            "Keys per database call",
            "Average number of keys that share a call and a commit. Batches grow with load, "
            "which lowers the cost per key.",
            "short",
            {
                "{{region}} → {{home_region}}": ratio(
                    rate("dedup_batch_size_sum", HOMES, "region, home_region"),
                    rate("dedup_batch_size_count", HOMES, "region, home_region"),
                )
            },
        ),
        lines(
            "Database call latency (p99)",
            "99th percentile of the duration of a call to a home database.",
            "s",
            {
                "{{region}} → {{home_region}}": quantile(
                    0.99, "dedup_home_roundtrip_seconds", HOMES, "region, home_region"
                )
            },
            LATENCY,
        ),
        lines(
            "Queue wait (p99)",
            "99th percentile of the time that the oldest request in a database call spent in "
            "the queue.",
            "s",
            {
                "{{region}} → {{home_region}}": quantile(
                    0.99, "dedup_pool_wait_seconds", HOMES, "region, home_region"
                )
            },
            LATENCY,
        ),
        lines(
            "Queue depth",
            "Keys that are queued or in flight for each home, in the instance that has the most. "
            "Above queue_items (20,000 by default), an instance returns 503 overloaded.",
            "short",
            {
                "{{region}} → {{home_region}}": gauge_max(
                    "dedup_home_queued", HOMES, "region, home_region"
                )
            },
            steps(yellow=10_000, red=18_000),
        ),
        lines(
            "Provisional verdicts",
            "Verdicts that a fallback home returned on behalf of the key's home, and grants "
            "that the key's home has since reconciled. Applies to topics whose consistency mode "
            "allows a fallback.",
            "ops",
            {
                "{{home_region}} provisional": rate(
                    "dedup_provisional_answers_total", HOMES, "home_region"
                ),
                "{{home_region}} reconciled": rate("dedup_reconciled_total", HOMES, "home_region"),
            },
        ),
        lines(
            "Journal backlog",
            "Provisional grants that the key's home has not received yet, from all selected "
            "regions, and the age of the oldest one in seconds.",
            "short",
            {
                "{{home_region}} grants": total(JOURNALS, "home_region"),
                "{{home_region}} age (s)": gauge_max(
                    "dedup_journal_age_seconds", HOMES, "home_region"
                ),
            },
        ),
        lines(
            "Open conflicts",
            "Keys that two homes granted independently. A conflict counts until an operator "
            "acknowledges it.",
            "short",
            {"{{home_region}}": gauge_max("dedup_conflicts", HOMES, "home_region")},
            RED_FROM_ONE,
        ),
        lines(
            "Unknown outcomes and locked keys",
            "Unknown: keys whose database call was not confirmed and is retried once with the "
            "same request id. Locked: keys held by an open SQL transaction.",
            "ops",
            {
                "{{home_region}} unknown": rate(
                    "dedup_home_unknown_outcomes_total", HOMES, "home_region"
                ),
                "{{home_region}} locked": rate("dedup_held_keys_total", HOMES, "home_region"),
            },
        ),
        lines(
            "Database size",
            "Size of each home database.",
            "bytes",
            {
                "{{home_region}}": gauge_max(
                    "dedup_tier_size_bytes", f'{HOMES}, tier="warm"', "home_region"
                )
            },
        ).span(24),
    ]


def _proxies() -> Panels:
    return [
        Row("Proxies"),
        stacked(
            "Proxy requests by outcome",
            "Requests by outcome, as listed in docs/reference/http-idempotency.md. Replayed "
            "requests do not reach the backend.",
            "reqps",
            {"{{outcome}}": rate("dedup_proxy_requests_total", SELECTED, "outcome")},
        ),
        lines(
            "Unprotected proxy requests",
            "passed: forwarded without a verdict. unrecorded: the service did not store the "
            "response. A retry of either may run again, so both fire DedupProxyUnguarded.",
            "reqps",
            {
                "{{region}} {{outcome}}": rate(
                    "dedup_proxy_requests_total",
                    f'{SELECTED}, outcome=~"passed|unrecorded"',
                    "region, outcome",
                )
            },
            steps(red=0.001),
        ),
        lines(
            "Backend latency (p99)",
            "99th percentile of backend latency for requests with an idempotency key.",
            "s",
            {
                "{{region}} {{instance}}": quantile(
                    0.99, "dedup_proxy_backend_seconds", SELECTED, "region, instance"
                )
            },
        ),
    ]
