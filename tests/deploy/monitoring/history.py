"""A simulated period in which every metric moves, even those of faults that are hard to stage.

Each region has two instances. Halfway, eu-2 restarts under its name, and us-3 replaces us-2.
"""

import time
import zlib
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import product

from expected import WINDOWS
from ledger import Labels, Ledger, Life, Samples

SCRAPE_S = 15
# Times are seconds after this. It is recent enough for Prometheus to keep the samples.
ORIGIN = (int(time.time()) // 7200 - 2) * 7200
START, END = 300, 2700

# Each entry is a metric and its labels. `a|b` makes two series, and OWN is the process's region.
HOMES = "home_region=eu|us"
DECISIONS = f"dedup_decisions_total {HOMES} topic=orders|late"
COUNTERS = [
    f"{DECISIONS} op=check|claim verdict=duplicate tier=local|hot|warm",
    f"{DECISIONS} op=claim verdict=first|in_progress|mismatch|replayed|in_doubt tier=warm",
    f"{DECISIONS} op=complete verdict=applied|lease_lost tier=warm",
    # More groups than the panels show.
    "dedup_group_decisions_total topic=orders|late group=a|b|c|d|e|(other)"
    " verdict=first|duplicate|undecided",
    f"dedup_undecided_total {HOMES} topic=orders|late op=check code=overloaded|key-busy",
    f"dedup_machine_events_total {HOMES} machine=order verdict=applied|rejected",
    "dedup_http_responses_total status=200|503",
    "dedup_refused_calls_total code=quota-exceeded",
    "dedup_config_reloads_total result=taken|refused",
    "dedup_task_panics_total task=call",
    f"dedup_tier_errors_total {HOMES} tier=warm",
    "dedup_tier_evictions_total tier=local",
    "dedup_proxy_requests_total outcome=replayed|passed",
    f"dedup_batch_size_sum|dedup_batch_size_count {HOMES}",
    f"dedup_home_unknown_outcomes_total|dedup_held_keys_total {HOMES}",
    f"dedup_provisional_answers_total|dedup_reconciled_total {HOMES}",
    f"dedup_filter_tests_total|dedup_filter_false_positives_total {HOMES}",
    "dedup_lease_takeovers_total|dedup_lease_lost_total|dedup_filter_refused_total",
    "dedup_hot_dropped_total|dedup_hot_forged_total",
    "dedup_log_lines_dropped_total|process_cpu_seconds_total",
]
HISTOGRAMS = {
    "dedup_decision_duration_seconds op=check|claim tier=local|warm": [0.01, 0.1, 1],
    f"dedup_home_roundtrip_seconds|dedup_pool_wait_seconds {HOMES}": [0.01, 0.1, 1],
    "dedup_proxy_backend_seconds": [0.01, 0.1, 1],
    "dedup_duplicate_age_seconds topic=orders|late": [*WINDOWS.values(), 7_776_000],
}
GAUGES = [
    "dedup_http_connections|dedup_http_connections_max|dedup_topics|dedup_topics_max",
    "dedup_unsent_size_bytes|dedup_unsent_size_max_bytes|dedup_filter_size_max_bytes",
    "dedup_certificate_not_after_seconds|process_resident_memory_bytes|process_open_fds",
    "dedup_tier_entries|dedup_tier_size_bytes tier=local",
    f"dedup_home_queued|dedup_filters|dedup_filter_size_bytes|dedup_filter_estimated_fpr {HOMES}",
]
# All instances in a region report the same values for these.
STORE_COUNTERS = [
    "dedup_sql_decisions_total home_region=OWN topic=orders verdict=first|duplicate",
    "dedup_tier_evictions_total tier=hot",
]
STORE_GAUGES = [
    "dedup_tier_entries|dedup_tier_size_bytes tier=hot",
    "dedup_tier_size_bytes tier=warm home_region=OWN",
    "dedup_segments|dedup_segment_rows|dedup_segment_size_bytes home_region=OWN state=open|cold",
    "dedup_open_claims home_region=OWN topic=orders|late|other state=in_progress|lapsed",
    "dedup_open_claim_age_seconds home_region=OWN topic=orders|late|other",
    "dedup_open_segment_age_seconds home_region=OWN",
    "dedup_layout_wait_seconds|dedup_conflicts home_region=OWN",
    "dedup_janitor_task_failing home_region=OWN task=merge",
    # Both regions hold grants for a third.
    "dedup_journal_entries|dedup_journal_age_seconds home_region=ap",
]
ALERTS = [
    {"alertname": "DedupInstanceDown", "severity": "page", "instance": name}
    for name in ["ap-1", "ap-2"]
]


def series(entries: list[str], region: str) -> Iterator[tuple[str, Labels]]:
    for entry in entries:
        metrics, *labels = entry.replace("OWN", region).split()
        pairs = [label.split("=") for label in labels]
        choices = [[(name, value) for value in values.split("|")] for name, values in pairs]
        for metric, *chosen in product(metrics.split("|"), *choices):
            yield metric, (("region", region), *chosen)


def amount(*key: object) -> int:
    """Returns a number that differs between keys, but not between runs."""
    return 100 + zlib.crc32(repr(key).encode()) % 900


@dataclass
class Process:
    name: str
    started: int
    scrapes: range
    # The times at which each counter rises by its amount.
    bursts: list[int]

    def samples(self, at: int) -> Samples:
        region, bursts = self.name[:2], sum(burst <= at for burst in self.bursts)

        def counted(labels: Labels) -> int:
            # The topic `late` is first used during the period.
            is_late = ("topic", "late") in labels
            return sum(START < b <= at for b in self.bursts) if is_late else bursts

        values = {
            key: amount(key, self.name) * counted(key[1])
            for key in series(COUNTERS, region)
            if counted(key[1])
        }
        for entry, bounds in HISTOGRAMS.items():
            for metric, labels in series([entry], region):
                count = 0
                if counted(labels):
                    for bound in bounds:
                        count += amount(metric, labels, bound, self.name) * counted(labels)
                        values[f"{metric}_bucket", (*labels, ("le", str(bound)))] = count
                    values[f"{metric}_bucket", (*labels, ("le", "+Inf"))] = count
                    values[f"{metric}_count", labels] = count
        values |= {key: amount(key, self.name) for key in series(GAUGES, region)}
        values |= {key: amount(key) for key in series(STORE_GAUGES, region)}
        values |= {key: amount(key) * (1_000_000 + at) for key in series(STORE_COUNTERS, region)}
        flags = [
            f"dedup_tier_up tier=warm {HOMES}",
            "dedup_tier_up tier=hot",
            "dedup_topic_observed topic=late",
            "target_info cloud_region=OWN service_version=1",
        ]
        values |= dict.fromkeys(series(flags, region), 1)
        # No instance reaches the third home, and eu-2 reaches no Redis.
        values |= dict.fromkeys(series(["dedup_tier_up tier=warm home_region=ap"], region), 0)
        if self.name == "eu-2":
            values |= dict.fromkeys(series(["dedup_tier_up tier=hot"], region), 0)
        values["process_start_time_seconds", (("region", region),)] = ORIGIN + self.started
        return values

    def life(self) -> Life:
        first = self.samples(START) if self.started < START else {}
        return Life(self.name, first, self.samples(self.scrapes[-1]), END in self.scrapes)


def scrapes(first: int, last: int) -> range:
    return range(first, last + 1, SCRAPE_S)


DAY_AGO = -86_400
PROCESSES = [
    Process("eu-1", DAY_AGO, scrapes(0, END), [DAY_AGO, 600, 2000]),
    Process("us-1", DAY_AGO, scrapes(0, END), [DAY_AGO, 900]),
    Process("us-2", DAY_AGO, scrapes(0, 1500), [DAY_AGO, 700]),
    # Its traffic all arrives before its first scrape.
    Process("us-3", 1510, scrapes(1545, END), [1520, 1530]),
    # Its counters are higher after the restart than before, so Prometheus sees no reset.
    Process("eu-2", DAY_AGO, scrapes(0, 1500), [DAY_AGO]),
    Process("eu-2", 1510, scrapes(1530, END), [1515, 1520, 2100]),
]


def ledger() -> Ledger:
    lives = [process.life() for process in PROCESSES]
    return Ledger(lives, {"eu-1", "us-1"}, ORIGIN + END, END - START, ALERTS)


def line(metric: str, labels: dict[str, str], value: float, at: int) -> str:
    pairs = ",".join(f'{name}="{text}"' for name, text in labels.items())
    return f"{metric}{{{pairs}}} {value} {ORIGIN + at}\n"


def openmetrics() -> str:
    lines = defaultdict(list)
    for process in PROCESSES:
        target = {"job": "dedup", "instance": process.name}
        for at in process.scrapes:
            for (metric, labels), value in process.samples(at).items():
                lines[at].append(line(metric, dict(labels) | target, value, at))
    lines[END] += [line("ALERTS", alert | {"alertstate": "firing"}, 1, END) for alert in ALERTS]
    return "".join(text for at in sorted(lines) for text in lines[at])
