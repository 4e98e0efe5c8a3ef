"""Label selectors and PromQL expressions that the dashboards and rules share.

Each instance counts its own work, so its counters are added up: use rate() or increase(). The
instances of a region all report the values of their shared stores, which must count once: use
store_rate() or gauge_max().
"""

import re
from dataclasses import dataclass
from textwrap import indent

SELECTED = 'region=~"$region", instance=~"$instance"'
TOPICS = f'{SELECTED}, topic=~"$topic"'
HOMES = f'{SELECTED}, home_region=~"$home"'
DUPLICATES = f'{TOPICS}, verdict="duplicate"'
FIRSTS_AND_DUPLICATES = f'{TOPICS}, verdict=~"first|duplicate"'
# Recording rules have no instance label.
RECORDED_TOPICS = 'region=~"$region", topic=~"$topic"'
# Excludes complete, release and extend.
CHECKS = 'op=~"check|claim"'
FIRING = 'ALERTS{alertname=~"Dedup.*", alertstate="firing"}'
# A process may wait this long for its first scrape. If it waits longer, or Prometheus starts later,
# the first values can be of any age and are not counted.
FIRST_SCRAPE_S_MAX = 60


@dataclass(frozen=True)
class Window:
    """The time over which a counter is read."""

    duration: str
    # The same as a number, because Prometheus 2 cannot calculate with a duration.
    seconds: str
    # The start time of each process. Other services' series find no match, but cost time.
    started: str = 'process_start_time_seconds{region=~"$region"}'


INTERVAL = Window("$__rate_interval", "($__rate_interval_ms / 1000)")
RANGE = Window("$__range", "$__range_s")


def _parentheses(expr: str) -> str:
    return f"(\n{indent(expr, '  ')}\n)" if "\n" in expr else f"({expr})"


def _counted_from_zero(series: str, window: Window) -> str:
    """Returns the value of each series that has counted all of it within the window.

    rate() and increase() skip the first sample of such a series, which may be its only traffic.
    They also overlook a restart if the new process has already passed the old one's count. A
    series that is missing at the window's start proves nothing by itself, because Prometheus may
    not have been scraping. A series with a visible reset is left to rate(), which adds its parts.
    """
    w, started = window.duration, window.started
    unless, witness = "unless", series
    # rate() extrapolates, so a quantile would be skewed if it read only some of the buckets.
    if "_bucket" in series:
        unless = "unless ignoring (le)"
        witness = re.sub(r'(, le=~"[^"]*")?}$', ', le="+Inf"}', series)
    return f"""\
(
  # Series that are new, or whose process has restarted under the same name.
  last_over_time({series}[{w}])
  unless (
    {series} offset {w}
    unless timestamp({series}) > on (job, instance) group_left ()
      max by (job, instance) ({started} != {started} offset {w})
  )
  # The process was scraped before, or has just started.
  and on (job, instance) (
    {started} offset {w}
    or min_over_time({started}[{w}]) > time() - {window.seconds} - {FIRST_SCRAPE_S_MAX}
  )
)
{unless} resets({witness}[{w}]) > 0"""


def counter_rate(series: str, window: Window) -> str:
    """Like PromQL's rate(), for a counter that starts at 0 with its process."""
    from_zero = _parentheses(_counted_from_zero(series, window))
    return f"{from_zero} / {window.seconds}\nor rate({series}[{window.duration}])"


def counter_increase(series: str, window: Window) -> str:
    """Like PromQL's increase(), for a counter that starts at 0 with its process."""
    return f"{_counted_from_zero(series, window)}\nor increase({series}[{window.duration}])"


def store_counter_rate(series: str, window: Window) -> str:
    """Returns one rate for each of a store's counters, whose first sample is an old total.

    After a failover, a restarted instance reports slightly less than before. rate() would take
    that for a reset, and show the whole total as new.
    """
    w = window.duration
    rates = f"""\
rate({series}[{w}])
unless (resets({series}[{w}]) > 0 and on (job, instance) changes({window.started}[{w}]) > 0)"""
    return f"max by (region, home_region, topic, verdict, tier) {_parentheses(rates)}"


def series_rate(metric: str, labels: str) -> str:
    return counter_rate(f"{metric}{{{labels}}}", INTERVAL)


def total(expr: str, by: str = "") -> str:
    return f"sum by ({by}) {_parentheses(expr)}" if by else f"sum{_parentheses(expr)}"


def rate(metric: str, labels: str, by: str = "") -> str:
    return total(series_rate(metric, labels), by)


def increase(metric: str, labels: str, window: Window, by: str = "") -> str:
    return total(counter_increase(f"{metric}{{{labels}}}", window), by)


def store_rate(metric: str, labels: str) -> str:
    return store_counter_rate(f"{metric}{{{labels}}}", INTERVAL)


def gauge_sum(metric: str, labels: str, by: str) -> str:
    return total(f"{metric}{{{labels}}}", by)


def gauge_max(metric: str, labels: str, by: str) -> str:
    return f"max by ({by}) ({metric}{{{labels}}})"


def open_claims(labels: str, by: str) -> str:
    """Takes each home's count for a topic once, and then adds up the counts."""
    return total(gauge_max("dedup_open_claims", labels, "home_region, topic, state"), by)


def ratio(part: str, whole: str) -> str:
    """Divides two sums. Returns no data when there is no traffic."""
    return f"{part} / ({whole} > 0)"


def quantile(q: float, metric: str, labels: str, by: str) -> str:
    return f"histogram_quantile({q}, {rate(f'{metric}_bucket', labels, f'{by}, le')})"


def bucket(bound: int) -> str:
    """Matches a bound as 60 or 2592000, and as Prometheus 3 rewrites it: 60.0 or 2.592e+06."""
    pattern = f"{bound}([.]0)?"
    if bound >= 1_000_000:
        digits, exponent = f"{bound:.15e}".split("e+")
        pattern += f"|{digits.rstrip('0').rstrip('.').replace('.', '[.]')}e[+]{exponent}"
    return f'le=~"{pattern}"'


def only_dedup(expr: str) -> str:
    """Restricts a metric that other services also export to the selected dedup processes.

    The job name varies, but every instance and proxy exports dedup_log_lines_dropped_total.
    """
    marker = f"dedup_log_lines_dropped_total{{{SELECTED}}}"
    return f"{_parentheses(expr)} and on (job, instance) {marker}"


def _rest_verdicts(labels: str) -> str:
    return series_rate("dedup_decisions_total", f"{labels}, {CHECKS}")


def _sql_verdicts(labels: str) -> str:
    return store_rate("dedup_sql_decisions_total", labels)


def verdicts(labels: str, by: str = "") -> str:
    """Checks and claims per second, through REST and SQL."""
    # Only REST series have the label `op`, so `or` keeps both sides, and either may be missing.
    return total(f"{_rest_verdicts(labels)}\nor {_sql_verdicts(labels)}", by)


def verdicts_by_interface(labels: str, by: str = "interface") -> str:
    """Like verdicts(), with the label `interface` set to REST or SQL."""
    sides = [
        "label_replace" + _parentheses(f'{expr},\n"interface", "{name}", "", ""')
        for name, expr in [("REST", _rest_verdicts(labels)), ("SQL", _sql_verdicts(labels))]
    ]
    return total("\nor ".join(sides), by)


def duplicate_rate(by: str = "") -> str:
    return ratio(verdicts(DUPLICATES, by), verdicts(FIRSTS_AND_DUPLICATES, by))
