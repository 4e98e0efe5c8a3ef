"""What every panel must show, given the true totals in a ledger."""

from collections import Counter, defaultdict
from dataclasses import dataclass
from functools import cached_property
from itertools import pairwise

from ledger import Ledger, Values

DECISIONS = "dedup_decisions_total"
SQL_DECISIONS = "dedup_sql_decisions_total"
GROUP_DECISIONS = "dedup_group_decisions_total"
UNDECIDED = "dedup_undecided_total"
DURATION = "dedup_decision_duration_seconds"
ROUND_TRIP = "dedup_home_roundtrip_seconds"
AGE = "dedup_duplicate_age_seconds"
CHECKS = "check|claim"
JUDGED = "first|duplicate"
HOME = "{home_region}"
LINK = "{region} → {home_region}"
TIER = "{region} {tier} {home_region}"
WINDOWS = {
    "1 minute": 60,
    "15 minutes": 900,
    "1 hour": 3_600,
    "6 hours": 21_600,
    "1 day": 86_400,
    "3 days": 259_200,
    "7 days": 604_800,
    "30 days": 2_592_000,
}


@dataclass(frozen=True)
class Between:
    """Equals every number in a range."""

    low: float
    high: float

    def __eq__(self, value: object) -> bool:
        return self.low - 1e-9 <= value <= self.high + 1e-9


def add(*parts: Values) -> Values:
    return {name: sum(part.get(name, 0) for part in parts) for each in parts for name in each}


def divide(part: Values, whole: Values) -> Values:
    return {name: part.get(name, 0) / value for name, value in whole.items() if value}


def interpolate(buckets: dict[float, float], q: float) -> float:
    """Returns a quantile of cumulative buckets, as Prometheus defines it."""
    points = [(0, 0), *sorted(buckets.items())]
    rank = q * points[-1][1]
    for (low, below), (high, up_to) in pairwise(points):
        if up_to >= rank:
            share = (rank - below) / (up_to - below)
            return low if high == float("inf") else low + (high - low) * share
    raise AssertionError(buckets)


@dataclass
class Expected:
    """Has a method for each dashboard, which returns values by panel title and legend."""

    ledger: Ledger
    # The relative error of a count, which a quantile turns into a range of ranks.
    tolerance: float

    def per_second(self, counts: Values) -> Values:
        return {name: count / self.ledger.seconds for name, count in counts.items()}

    def rate(self, metric: str, legend: str, **where: str) -> Values:
        return self.per_second(self.ledger.count(metric, legend, **where))

    def store_rate(self, metric: str, legend: str, **where: str) -> Values:
        return self.per_second(self.ledger.store_count(metric, legend, **where))

    def rest(self, legend: str, **where: str) -> Values:
        return self.rate(DECISIONS, legend, op=CHECKS, **where)

    def sql(self, legend: str, **where: str) -> Values:
        return self.store_rate(SQL_DECISIONS, legend, **where)

    def verdicts(self, legend: str, **where: str) -> Values:
        return add(self.rest(legend, **where), self.sql(legend, **where))

    def duplicate_rate(self, legend: str, source=None) -> Values:
        source = source or self.verdicts
        return divide(source(legend, verdict="duplicate"), source(legend, verdict=JUDGED))

    def buckets(self, metric: str, legend: str, source=None) -> dict[str, dict[float, float]]:
        histograms, source = defaultdict(dict), source or self.ledger.count
        for name, count in source(f"{metric}_bucket", legend + "|{le}").items():
            name, bound = name.split("|")
            histograms[name][float(bound)] = count
        return {name: counts for name, counts in histograms.items() if any(counts.values())}

    def quantile(self, q: float, metric: str, legend: str) -> dict[str, Between]:
        slack = (1 - q) * self.tolerance
        # rate() extrapolates each bucket back to the start of the period, but not below zero.
        # Earlier observations therefore leak into the buckets that have them.
        lifetime = self.buckets(metric, legend, self.ledger.lifetime_count)
        return {
            name: Between(
                min(interpolate(each, q - slack) for each in (counts, lifetime[name])),
                max(interpolate(each, q + slack) for each in (counts, lifetime[name])),
            )
            for name, counts in self.buckets(metric, legend).items()
        }

    def with_limit(self, metric: str, limit: str) -> Values:
        gauge = self.ledger.gauge
        return gauge(sum, metric, "{instance}") | gauge(max, limit, "{region} limit")

    def share_up(self, name: str, tier: str) -> Values:
        up = self.ledger.gauge(max, "dedup_tier_up", LINK, tier=tier)
        return {name: sum(up.values()) / len(up)}

    def shared(self) -> dict[str, Values]:
        """The panels that several dashboards have."""
        return {
            "First and duplicate verdicts by interface": self.rest("REST {verdict}", verdict=JUDGED)
            | self.sql("SQL {verdict}"),
            "Duplicate rate by interface": self.duplicate_rate("REST", self.rest)
            | self.duplicate_rate("SQL", self.sql),
            "Verdicts": self.verdicts("{verdict}"),
            "Decisions by tier": self.rest("{tier}"),
            "Completions, releases and extensions": self.rate(
                DECISIONS, "{op} {verdict}", op="complete|release|extend"
            ),
            "Client connections": self.with_limit(
                "dedup_http_connections", "dedup_http_connections_max"
            ),
            "Unsent response bytes": self.with_limit(
                "dedup_unsent_size_bytes", "dedup_unsent_size_max_bytes"
            ),
            "Responses by HTTP status": self.rate("dedup_http_responses_total", "{status}"),
        }

    def overview(self) -> dict[str, Values]:
        errors = self.rate(UNDECIDED, "error rate")
        columns = ["alertname", "home_region", "instance", "prefix", "region", "severity", "task"]
        rows = [
            " ".join(alert[name] for name in [*columns, "topic"] if name in alert)
            for alert in self.ledger.alerts
        ]
        return {
            "Decisions per second": self.verdicts("decisions"),
            "Duplicate rate": self.duplicate_rate("duplicate rate"),
            "Error rate (503)": divide(errors, add(errors, self.rate(DECISIONS, "error rate"))),
            "Homes reachable": self.share_up("homes up", "warm"),
            "Redis reachable": self.share_up("Redis up", "hot"),
            "Firing alerts": {"alerts": len(rows)},
            "Duplicate rate by region and topic": self.duplicate_rate("{region} {topic}"),
            "Decisions per second by region": self.verdicts("{region}"),
            "Request latency by tier (p99)": self.quantile(0.99, DURATION, "{tier}"),
            "Round trip from region to home (p50)": self.quantile(0.5, ROUND_TRIP, LINK),
            "503 errors by home and code": self.rate(UNDECIDED, "{home_region} {code}"),
            "Alerts": dict.fromkeys(rows, 1),
        }

    def region(self) -> dict[str, Values]:
        return {
            "Decisions per second by instance": self.rest("{instance}"),
            "Decisions per second by topic": self.verdicts("{topic}"),
            "Decisions per second by home": self.verdicts(HOME),
            "Duplicate rate by home and topic": self.duplicate_rate("{home_region} {topic}"),
            "Cache hit rate for duplicates": divide(
                self.rest("{region}", verdict="duplicate", tier="local|hot"),
                self.rest("{region}", verdict="duplicate"),
            ),
            "Request latency by operation (p99)": self.quantile(0.99, DURATION, "{op}"),
            "Request latency (p50, p99)": self.quantile(0.5, DURATION, "{region} p50")
            | self.quantile(0.99, DURATION, "{region} p99"),
            "Round trip to each home (p99)": self.quantile(0.99, ROUND_TRIP, LINK),
            "Lease takeovers and lost leases": self.rate("dedup_lease_lost_total", "{region} lost")
            | self.rate("dedup_lease_takeovers_total", "{region} takeovers"),
            "503 errors by code": self.rate(UNDECIDED, "{region} {code}"),
        }

    def topic(self) -> dict[str, Values]:
        ages = self.buckets(AGE, "")[""]
        observed = "|".join(self.ledger.gauge(max, "dedup_topic_observed", "{topic}"))
        events = "dedup_machine_events_total"
        group = "{topic} {group}"
        duplicates = self.rate(GROUP_DECISIONS, group, verdict="duplicate")
        top_groups = dict(Counter(duplicates).most_common(10))
        return {
            "Duplicate rate by region": self.duplicate_rate("{region} {topic}"),
            "Duplicates per second by group": top_groups,
            "Duplicate rate by group": divide(
                top_groups, self.rate(GROUP_DECISIONS, group, verdict=JUDGED)
            ),
            "Open claims by state": self.ledger.store_gauge("dedup_open_claims", "{state}"),
            "Rejected by topic policy": self.rest(
                "{topic} {verdict}", verdict="outside_window|exhausted|in_doubt"
            ),
            "Would be rejected (observe mode)": self.verdicts(
                "{topic} {verdict}", topic=observed, verdict="(?!first|replayed).*"
            ),
            "Fingerprint mismatches": self.rest("{region} {topic}", verdict="mismatch"),
            "Concurrent claims and replays": self.rate(
                DECISIONS, "{op} {verdict}", verdict="in_progress|replayed"
            ),
            "Age of duplicates": {str(bound): count for bound, count in ages.items()},
            "Duplicates missed by a shorter window": {
                name: 1 - ages[bound] / ages[float("inf")] for name, bound in WINDOWS.items()
            },
            "Age of duplicates (p99.9)": self.quantile(0.999, AGE, "{topic}"),
            "503 errors": self.rate(UNDECIDED, "{home_region} {code}"),
            "Events by verdict": self.rate(events, "{machine} {verdict}"),
            "Invalid or out-of-order events": divide(
                self.rate(events, "{machine}", verdict="rejected|conflict|skipped|stale|mismatch"),
                self.rate(events, "{machine}"),
            ),
        }

    def tiers(self) -> dict[str, Values]:
        gauge, store = self.ledger.gauge, self.ledger.store_gauge
        entries, size = "dedup_tier_entries", "dedup_tier_size_bytes"
        evictions, state = "dedup_tier_evictions_total", "{home_region} {state}"
        filter_bytes = defaultdict(float)
        for name, value in gauge(sum, "dedup_filter_size_bytes", "{region} {instance}").items():
            region = name.split()[0]
            filter_bytes[region] = max(filter_bytes[region], value)
        measured = "{home_region} measured"
        return {
            "Tier availability": gauge(min, "dedup_tier_up", TIER),
            "Share of decisions by tier": self.rest("{tier}"),
            "Failed calls": self.rate("dedup_tier_errors_total", TIER),
            "Cache entries": gauge(sum, entries, "{instance} local", tier="local")
            | store(entries, "{region} hot", tier="hot"),
            "Size by tier": gauge(sum, size, "{region} local", tier="local")
            | store(size, TIER, tier="hot|warm"),
            "Cache evictions": self.rate(evictions, "{region} {tier}", tier="local")
            | self.store_rate(evictions, "{region} {tier}", tier="hot"),
            "Redis: dropped writes and forged values": add(
                self.rate("dedup_hot_dropped_total", "{region} dropped"),
                self.rate("dedup_hot_forged_total", "{region} forged"),
            ),
            "Filter false positive rate": divide(
                self.rate("dedup_filter_false_positives_total", measured),
                self.rate("dedup_filter_tests_total", measured),
            )
            | gauge(max, "dedup_filter_estimated_fpr", "{home_region} estimated"),
            "Loaded filters": gauge(max, "dedup_filters", HOME)
            | self.rate("dedup_filter_refused_total", "{region} failed loads/s"),
            "Filter memory": filter_bytes
            | gauge(max, "dedup_filter_size_max_bytes", "{region} limit"),
            "Segments by state": store("dedup_segments", state),
            "Rows by state": store("dedup_segment_rows", state),
            "Size by state": store("dedup_segment_size_bytes", state),
            "Age of the open segment": store("dedup_open_segment_age_seconds", HOME),
            "Task panics": self.rate("dedup_task_panics_total", "{region} {task}"),
            "Dropped log lines": self.rate("dedup_log_lines_dropped_total", "{region} {instance}"),
            "Maintenance blocked by a transaction": store("dedup_layout_wait_seconds", HOME),
            "Open claims": store("dedup_open_claims", state),
            "Age of the oldest open claim": gauge(max, "dedup_open_claim_age_seconds", HOME),
            "Failing janitor tasks": store("dedup_janitor_task_failing", "{home_region} {task}"),
        }

    def service(self) -> dict[str, Values]:
        gauge, store, end = self.ledger.gauge, self.ledger.store_gauge, self.ledger.end
        expiry = gauge(min, "dedup_certificate_not_after_seconds", "{region} {instance}")
        started = gauge(max, "process_start_time_seconds", "{instance}")
        cpu = self.rate("process_cpu_seconds_total", "{instance}", instance="|".join(started))
        proxied = "dedup_proxy_requests_total"
        return {
            "CPU usage": cpu,
            "CPU time per decision": divide(cpu, self.rate(DECISIONS, "{instance}")),
            "Memory": gauge(sum, "process_resident_memory_bytes", "{instance}"),
            "Open file descriptors": gauge(sum, "process_open_fds", "{instance}"),
            "Topics with their own label": gauge(max, "dedup_topics", "{region}")
            | gauge(max, "dedup_topics_max", "{region} limit"),
            "Auth and quota rejections": self.rate("dedup_refused_calls_total", "{region} {code}"),
            "Configuration reloads": self.ledger.count(
                "dedup_config_reloads_total", "{instance} {result}"
            ),
            "Time until TLS certificate expiry": {name: at - end for name, at in expiry.items()},
            "Instances": gauge(max, "target_info", "{cloud_region} {instance} {service_version}"),
            "Uptime": {name: end - at for name, at in started.items()},
            "Database calls per second": self.rate(f"{ROUND_TRIP}_count", LINK),
            "Keys per database call": divide(
                self.rate("dedup_batch_size_sum", LINK), self.rate("dedup_batch_size_count", LINK)
            ),
            "Database call latency (p99)": self.quantile(0.99, ROUND_TRIP, LINK),
            "Queue wait (p99)": self.quantile(0.99, "dedup_pool_wait_seconds", LINK),
            # The limit applies to each instance.
            "Queue depth": gauge(max, "dedup_home_queued", LINK),
            "Provisional verdicts": add(
                self.rate("dedup_provisional_answers_total", "{home_region} provisional"),
                self.rate("dedup_reconciled_total", "{home_region} reconciled"),
            ),
            # Each region keeps its own journal for a home.
            "Journal backlog": store("dedup_journal_entries", "{home_region} grants")
            | gauge(max, "dedup_journal_age_seconds", "{home_region} age (s)"),
            "Open conflicts": store("dedup_conflicts", HOME),
            "Unknown outcomes and locked keys": add(
                self.rate("dedup_home_unknown_outcomes_total", "{home_region} unknown"),
                self.rate("dedup_held_keys_total", "{home_region} locked"),
            ),
            "Database size": store("dedup_tier_size_bytes", HOME, tier="warm"),
            "Proxy requests by outcome": self.rate(proxied, "{outcome}"),
            "Unprotected proxy requests": self.rate(
                proxied, "{region} {outcome}", outcome="passed|unrecorded"
            ),
            "Backend latency (p99)": self.quantile(
                0.99, "dedup_proxy_backend_seconds", "{region} {instance}"
            ),
        }

    @cached_property
    def boards(self) -> dict[str, dict[str, Values]]:
        boards = [self.overview, self.region, self.topic, self.tiers, self.service]
        return {board.__name__: self.shared() | board() for board in boards}

    def panel(self, board: str, title: str) -> Values:
        """Returns a panel's values, without those of zero."""
        assert title in self.boards[board], f"add the panel {title!r} to expected.py"
        return {legend: value for legend, value in self.boards[board][title].items() if value}
