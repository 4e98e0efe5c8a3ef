"""The dashboard "dedup / Tiers and segments"."""

from grafana_foundation_sdk.builders.dashboard import Row
from grafana_foundation_sdk.models.dashboard import Dashboard

from .frame import Panels, assemble
from .panels import (
    RED_FROM_ONE,
    UP,
    lines,
    shares,
    stacked,
    steps,
)
from .promql import (
    CHECKS,
    HOMES,
    SELECTED,
    gauge_max,
    gauge_sum,
    open_claims,
    rate,
    store_rate,
)

# Each instance has its own local tier. The instances of a region share the others.
LOCAL = f'{SELECTED}, tier="local"'
HOT = f'{SELECTED}, tier="hot"'
STORES = f'{SELECTED}, tier!="local"'
TIERS_UP = f"min by (region, tier, home_region) (dedup_tier_up{{{SELECTED}}})"
FALSE_POSITIVES = rate("dedup_filter_false_positives_total", HOMES, "home_region")
FILTER_TESTS = rate("dedup_filter_tests_total", HOMES, "home_region")
FILTER_BYTES = gauge_sum("dedup_filter_size_bytes", SELECTED, "region, instance")


def build() -> Dashboard:
    return assemble(
        "tiers",
        "Caches, Bloom filters and the storage segments of each home.",
        ["region", "instance", "home"],
        [*_tiers(), *_filters(), *_segments()],
    )


def _tiers() -> Panels:
    return [
        Row("Tiers"),
        lines(
            "Tier availability",
            "1 if every selected instance in the region can use the tier: process memory "
            "(local), Redis (hot) or a home database (warm).",
            "short",
            {"{{region}} {{tier}} {{home_region}}": TIERS_UP},
            UP,
        )
        .min(0)
        .max(1),
        shares(
            "Share of decisions by tier",
            "Share of REST checks and claims by the tier that served them.",
            "reqps",
            {"{{tier}}": rate("dedup_decisions_total", f"{SELECTED}, {CHECKS}", "tier")},
        ),
        lines(
            "Failed calls",
            "Failed or timed-out calls to Redis (hot) and to home databases (warm).",
            "ops",
            {
                "{{region}} {{tier}} {{home_region}}": rate(
                    "dedup_tier_errors_total", SELECTED, "region, tier, home_region"
                )
            },
            RED_FROM_ONE,
        ),
        lines(
            "Cache entries",
            "Records in each instance's memory (local) and keys in each region's Redis (hot).",
            "short",
            {
                "{{instance}} local": gauge_sum("dedup_tier_entries", LOCAL, "instance"),
                "{{region}} hot": gauge_max("dedup_tier_entries", HOT, "region"),
            },
        ),
        lines(
            "Size by tier",
            "Memory used by the local caches of a region's instances together and by its Redis, "
            "and the size of each home database.",
            "bytes",
            {
                "{{region}} local": gauge_sum("dedup_tier_size_bytes", LOCAL, "region"),
                "{{region}} {{tier}} {{home_region}}": gauge_max(
                    "dedup_tier_size_bytes", STORES, "region, tier, home_region"
                ),
            },
        ),
        lines(
            "Cache evictions",
            "Records evicted from process memory or Redis. Enlarge the cache if evictions are "
            "frequent and duplicates reach the database.",
            "ops",
            {
                "{{region}} local": rate("dedup_tier_evictions_total", LOCAL, "region"),
                "{{region}} hot": store_rate("dedup_tier_evictions_total", HOT),
            },
        ),
        lines(
            "Redis: dropped writes and forged values",
            "Cache writes dropped because Redis was down or slow, and values in Redis that this "
            "deployment did not write. There should be no forged values.",
            "ops",
            {
                "{{region}} dropped": rate("dedup_hot_dropped_total", SELECTED, "region"),
                "{{region}} forged": rate("dedup_hot_forged_total", SELECTED, "region"),
            },
        ),
    ]


def _filters() -> Panels:
    return [
        Row("Bloom filters"),
        lines(
            "Filter false positive rate",
            "Measured: the share of tests of new keys that a Bloom filter did not rule out. "
            "Estimated: the highest rate of any loaded filter, from its key count and size. The "
            "default target is 1%.",
            "percentunit",
            {
                "{{home_region}} measured": f"{FALSE_POSITIVES} / {FILTER_TESTS}",
                "{{home_region}} estimated": gauge_max(
                    "dedup_filter_estimated_fpr", HOMES, "home_region"
                ),
            },
            steps(yellow=0.015, red=0.03),
        ),
        lines(
            "Loaded filters",
            "Bloom filters loaded for each home's sealed segments and archives, and the rate of "
            "failed loads.",
            "short",
            {
                "{{home_region}}": gauge_max("dedup_filters", HOMES, "home_region"),
                "{{region}} failed loads/s": rate("dedup_filter_refused_total", SELECTED, "region"),
            },
        ),
        lines(
            "Filter memory",
            "Memory that Bloom filters use in an instance, and its limit (filters.bytes).",
            "bytes",
            {
                "{{region}}": f"max by (region) ({FILTER_BYTES})",
                "{{region}} limit": gauge_max("dedup_filter_size_max_bytes", SELECTED, "region"),
            },
        ),
    ]


def _segments() -> Panels:
    failing = gauge_max("dedup_janitor_task_failing", HOMES, "home_region, task")
    any_failing = gauge_max("dedup_janitor_task_failing", HOMES, "home_region")
    return [
        Row("Segments"),
        lines(
            "Segments by state",
            "Segments (time partitions) of each home by state: prepared, open, sealed or frozen. "
            "cold: the archives that have replaced segments.",
            "short",
            {"{{home_region}} {{state}}": gauge_max("dedup_segments", HOMES, "home_region, state")},
        ),
        stacked(
            "Rows by state",
            "Rows in segments, as estimated from Postgres statistics. cold: keys in archives.",
            "short",
            {
                "{{home_region}} {{state}}": gauge_max(
                    "dedup_segment_rows", HOMES, "home_region, state"
                )
            },
        ),
        stacked(
            "Size by state",
            "Size of segments and archives, including records, stored results and indexes.",
            "bytes",
            {
                "{{home_region}} {{state}}": gauge_max(
                    "dedup_segment_size_bytes", HOMES, "home_region, state"
                )
            },
        ),
        lines(
            "Age of the open segment",
            "Age of the segment that receives new keys. By default, the janitor rotates it "
            "daily. DedupRotationLate fires at 26 hours.",
            "s",
            {"{{home_region}}": gauge_max("dedup_open_segment_age_seconds", HOMES, "home_region")},
            steps(yellow=86_400, red=93_600),
        ),
        lines(
            "Task panics",
            "Panics in background tasks. Each one is a bug and fires DedupTaskPanicked.",
            "ops",
            {"{{region}} {{task}}": rate("dedup_task_panics_total", SELECTED, "region, task")},
        ),
        lines(
            "Dropped log lines",
            "Log lines that could not be written. Requests are not affected. Any dropped line "
            "fires DedupLogLinesDropped.",
            "ops",
            {
                "{{region}} {{instance}}": rate(
                    "dedup_log_lines_dropped_total", SELECTED, "region, instance"
                )
            },
        ),
        lines(
            "Maintenance blocked by a transaction",
            "How long an open transaction has blocked the rotation, archiving or removal of "
            "segments. DedupLayoutWaits fires at one hour.",
            "s",
            {"{{home_region}}": gauge_max("dedup_layout_wait_seconds", HOMES, "home_region")},
            steps(yellow=600, red=3_600),
        ),
        lines(
            "Open claims",
            "Claims by state. in_progress: a worker holds the lease. lapsed: the lease expired "
            "without a takeover. in_doubt: waiting for an operator. exhausted: no attempts are "
            "left.",
            "short",
            {"{{home_region}} {{state}}": open_claims(HOMES, "home_region, state")},
        ),
        lines(
            "Age of the oldest open claim",
            "Time since the oldest open claim was granted. DedupOpenClaimsAgeing fires at 12 "
            "hours.",
            "s",
            {"{{home_region}}": gauge_max("dedup_open_claim_age_seconds", HOMES, "home_region")},
            steps(yellow=21_600, red=43_200),
        ),
        lines(
            "Failing janitor tasks",
            "1 for each task whose last run failed, or 0 for a home that has none. dedup doctor "
            "shows the error. DedupJanitorTaskFailing fires after 15 minutes.",
            "short",
            {"{{home_region}} {{task}}": f"{failing} > 0 or on (home_region) {any_failing}"},
            RED_FROM_ONE,
        )
        .span(24)
        .height(5),
    ]
