"""The dashboard "dedup / Topic"."""

from grafana_foundation_sdk.builders.dashboard import Row
from grafana_foundation_sdk.models.dashboard import Dashboard

from . import shared
from .frame import Panels, assemble
from .panels import (
    RED_FROM_ONE,
    bars,
    fractions,
    lines,
    seconds_heatmap,
    stacked,
    steps,
)
from .promql import (
    DUPLICATES,
    FIRSTS_AND_DUPLICATES,
    INTERVAL,
    RANGE,
    RECORDED_TOPICS,
    SELECTED,
    TOPICS,
    bucket,
    duplicate_rate,
    increase,
    open_claims,
    quantile,
    rate,
    ratio,
    verdicts,
)

AGE = "dedup_duplicate_age_seconds"
GROUP_DECISIONS = "dedup_group_decisions_total"
GROUPS_SHOWN = 10
# Each is a bucket bound of that histogram.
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
NOT_FIRST = verdicts(f'{TOPICS}, verdict!~"first|replayed"', "topic, verdict")
INVALID_EVENTS = f'{SELECTED}, verdict=~"rejected|conflict|skipped|stale|mismatch"'


def _per_new_key(operation: str) -> str:
    duplicates = f"region_topic:dedup_duplicate:{operation}{{{RECORDED_TOPICS}}}"
    return ratio(duplicates, f"region_topic:dedup_first:{operation}")


def _missed(window_seconds: int) -> str:
    everything = increase(f"{AGE}_count", TOPICS, RANGE)
    caught = increase(f"{AGE}_bucket", f"{TOPICS}, {bucket(window_seconds)}", RANGE)
    return ratio(f"({everything} - {caught})", everything)


def build() -> Dashboard:
    return assemble(
        "topic",
        "Duplicates of one topic, by consumer group and by age. Use it to find their source, and "
        "to choose a window.",
        ["region", "instance", "topic"],
        [*_verdicts(), *_windows(), *_calls(), *_state_machines()],
    )


def _verdicts() -> Panels:
    return [
        fractions(
            "Duplicate rate by region",
            "Computed as duplicate / (first + duplicate) for the selected topics, by serving "
            "region.",
            {"{{region}} {{topic}}": duplicate_rate("region, topic")},
        ).span(12),
        lines(
            "Duplicates per new key",
            "Duplicates per first verdict over five minutes, and the baseline: the 24 hours "
            "that ended an hour ago. DedupDuplicateRateJump fires at three times the baseline. "
            "Needs the recording rules.",
            "short",
            {
                "{{region}} {{topic}} current": _per_new_key("rate5m"),
                "{{region}} {{topic}} baseline": _per_new_key("rate_past"),
            },
        ).span(12),
        *shared.interfaces(),
        *_consumers(),
        stacked(
            "Verdicts",
            "Checks and claims for the selected topics, by verdict. SQL callers add only first "
            "and duplicate.",
            "reqps",
            {"{{verdict}}": verdicts(TOPICS, "verdict")},
        ),
        lines(
            "Rejected by topic policy",
            "outside_window: the message is too old to accept. exhausted: no attempts are left. "
            "in_doubt: the outcome of the last attempt is unknown. Each such message "
            "needs an operator's attention.",
            "reqps",
            {
                "{{topic}} {{verdict}}": rate(
                    "dedup_decisions_total",
                    f'{TOPICS}, verdict=~"outside_window|exhausted|in_doubt"',
                    "topic, verdict",
                )
            },
            RED_FROM_ONE,
        ),
        lines(
            "Would be rejected (observe mode)",
            "For topics in observe mode: the verdicts that clients would have received instead "
            "of first.",
            "reqps",
            {"{{topic}} {{verdict}}": f"{NOT_FIRST} and on (topic) dedup_topic_observed"},
        ),
        lines(
            "Fingerprint mismatches",
            "A known key arrived with a different fingerprint. Either a producer reuses ids, or "
            "the fingerprint covers a field that changes between retries.",
            "reqps",
            {
                "{{region}} {{topic}}": rate(
                    "dedup_decisions_total", f'{TOPICS}, verdict="mismatch"', "region, topic"
                )
            },
            RED_FROM_ONE,
        ).span(12),
        lines(
            "Concurrent claims and replays",
            "in_progress: another worker held the claim. replayed: a client retried with the "
            "same request id. High rates suggest that clients retry too early.",
            "reqps",
            {
                "{{op}} {{verdict}}": rate(
                    "dedup_decisions_total",
                    f'{TOPICS}, verdict=~"in_progress|replayed"',
                    "op, verdict",
                )
            },
        ).span(12),
    ]


def _consumers() -> Panels:
    """Fixed ids keep links to the panels below these valid."""
    duplicates = rate(GROUP_DECISIONS, DUPLICATES, "topic, group")
    top = f"topk({GROUPS_SHOWN}, {duplicates} > 0)"
    counts = lines(
        "Duplicates per second by group",
        f"The {GROUPS_SHOWN} consumer groups with the most duplicates at each moment, without SQL "
        "callers. Groups beyond an instance's limit of labels are summed as (other).",
        "reqps",
        {"{{topic}} {{group}}": top},
    )
    # Ranked by rate, a group with a single duplicate request would displace a retry storm.
    rates = fractions(
        "Duplicate rate by group",
        f"Computed as duplicate / (first + duplicate) for the {GROUPS_SHOWN} consumer groups with "
        "the most duplicates at each moment, without SQL callers.",
        {
            "{{topic}} {{group}}": ratio(
                top, rate(GROUP_DECISIONS, FIRSTS_AND_DUPLICATES, "topic, group")
            )
        },
    )
    # A topic without open claims has no series. The topic `other` shows that they are counted.
    zeros = "0 * " + open_claims(f'{SELECTED}, topic="other"', "state")
    claims = lines(
        "Open claims by state",
        "in_progress: a worker holds the lease. lapsed: the lease expired without a takeover. "
        "in_doubt: waiting for verify or an operator. exhausted: no attempts are left. Claims "
        "count in their home's region, and topics beyond telemetry.topics_max count as other.",
        "short",
        {"{{state}}": f"{open_claims(TOPICS, 'state')}\nor {zeros}"},
    )
    return [counts.id(103), rates.id(104), claims.id(105)]


def _windows() -> Panels:
    return [
        seconds_heatmap(
            "Age of duplicates",
            "Time between a key's first request and its duplicate, for REST callers. The bucket "
            "bounds match common window lengths.",
            increase(f"{AGE}_bucket", TOPICS, INTERVAL, "le"),
        )
        .span(12)
        .height(9),
        bars(
            "Duplicates missed by a shorter window",
            "Share of the REST duplicates in the selected time range that each window length "
            "would have let through. Only duplicates that the current window caught are "
            "counted.",
            "percentunit",
            {name: _missed(seconds) for name, seconds in WINDOWS.items()},
            steps(yellow=0.0001, red=0.001),
        )
        .min(0)
        .max(1)
        .span(12)
        .height(9),
        lines(
            "Age of duplicates (p99.9)",
            "99.9% of REST duplicates arrived within this time of the first request. Increase "
            "the topic's window if this value approaches it.",
            "s",
            {"{{topic}}": quantile(0.999, AGE, TOPICS, "topic")},
        ).span(12),
    ]


def _calls() -> Panels:
    return [
        shared.claim_endings().span(12),
        shared.decisions_by_tier().span(12),
        lines(
            "503 errors",
            "Requests for the selected topics that returned 503 instead of a verdict.",
            "reqps",
            {
                "{{home_region}} {{code}}": rate(
                    "dedup_undecided_total", TOPICS, "home_region, code"
                )
            },
            RED_FROM_ONE,
        ).span(12),
    ]


def _state_machines() -> Panels:
    return [
        Row("State machines"),
        stacked(
            "Events by verdict",
            "State machine events by machine and verdict.",
            "reqps",
            {
                "{{machine}} {{verdict}}": rate(
                    "dedup_machine_events_total", SELECTED, "machine, verdict"
                )
            },
        ).span(12),
        fractions(
            "Invalid or out-of-order events",
            "Share of events with the verdict rejected, conflict, skipped, stale or mismatch. "
            "Reordering causes a few. A high share means that the producer and the machine "
            "definition disagree.",
            {
                "{{machine}}": ratio(
                    rate("dedup_machine_events_total", INVALID_EVENTS, "machine"),
                    rate("dedup_machine_events_total", SELECTED, "machine"),
                )
            },
        ).span(12),
    ]
