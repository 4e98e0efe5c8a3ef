"""Sends known numbers of REST and SQL verdicts within a known period."""

import math
import time
from dataclasses import dataclass
from urllib.request import Request, urlopen

from testkit import TIMEOUT_S, wait_until
from testkit.deployment import DAY_MS

from cluster import INSTANCES, PROCESSES, Cluster

# First and duplicate verdicts by region and topic. Region us has only SQL callers.
REST = {("eu", "rest"): (300, 100), ("eu", "both"): (300, 100)}
SQL = {("eu", "sql"): (100, 300), ("eu", "both"): (100, 500), ("us", "sql"): (200, 200)}
# The topic `aged` gets this many duplicates that are two days old, and as many new ones.
AGED = 100
# rate() extrapolates by about one sample, so a longer period gives more exact counts.
PERIOD_S_MIN = 20


@dataclass
class Period:
    """Has samples from before and after all the counted traffic."""

    end: float
    seconds: int


def keys(region: str, prefix: str, count: int, distinct: int) -> list[str]:
    return [f"{region}:{prefix}-{n % distinct}" for n in range(count)]


def check_rest(cluster: Cluster, topic: str, names: list[str]) -> None:
    """Sends half of the keys to each instance in eu."""
    for instance, half in [("eu-1", names[: len(names) // 2]), ("eu-2", names[len(names) // 2 :])]:
        body = {"items": [{"key": key} for key in half]}
        cluster.apis[instance].call("POST", f"/v1/topics/{topic}/checks/batch", body)


def check_sql(cluster: Cluster, region: str, topic: str, names: list[str]) -> None:
    script = "".join(f"SELECT dedup.is_first('{topic}', '{key}');" for key in names)
    cluster.deployment.sql(f"BEGIN; {script} COMMIT;", region, "dedup_caller")


def other_calls(cluster: Cluster, name: str) -> None:
    """Gives the remaining panels data, on topics whose counts no test asserts."""
    api, key = cluster.apis["eu-1"], f"eu:{name}"
    claim = api.call("POST", "/v1/topics/other-calls/claims", {"key": key})
    ending = {"claim_token": claim["claim_token"], "outcome": "succeeded"}
    api.call("POST", "/v1/claims/complete", ending)
    late = {"key": f"{key}-late", "sent_at": "2020-01-01T00:00:00Z"}
    api.call("POST", "/v1/topics/other-calls/checks", late)
    for _ in range(2):
        api.call("POST", "/v1/topics/observed/checks", {"key": key})
        api.call("POST", "/v1/machines/order/events", {"entity": key, "event": "pay"})
    url = f"http://127.0.0.1:{cluster.apis['proxy'].port}/orders"
    urlopen(Request(url, b"", {"Idempotency-Key": f"proxied-{name}"}), timeout=TIMEOUT_S).close()


def prepare(cluster: Cluster) -> None:
    """Starts the processes and creates every series, because rate() misses a first sample."""
    with cluster.unmonitored_instance() as api:
        for topic in ["rest", "sql", "both", "aged", "other-calls"]:
            api.call("PUT", f"/v1/topics/{topic}", {"window_ms": 7 * DAY_MS})
        api.call("PUT", "/v1/topics/observed", {"window_ms": DAY_MS, "mode": "observe"})
        machine = {"initial": "new", "transitions": {"new": {"pay": "paid"}}, "final": ["paid"]}
        api.call("PUT", "/v1/machines/order", machine | {"window_ms": DAY_MS})
    check_sql(cluster, "eu", "aged", keys("eu", "old", AGED, AGED))
    cluster.advance_clock(days=2)
    cluster.build_filter()
    for name in PROCESSES:
        cluster.start(name)
    for topic in ["rest", "both", "aged"]:
        check_rest(cluster, topic, keys("eu", "warm-up", 4, 1))
    other_calls(cluster, "warm-up")


def wait_for_samples(cluster: Cluster, metric: str, sources: int) -> None:
    """Waits until every server has a new sample with that many different instance labels."""
    expr = f"count(count by (instance) (timestamp({metric}) > {time.time()})) == {sources}"
    for setup, server in cluster.prometheus.items():
        wait_until(lambda server=server: server.query(expr), what=f"{expr} in {setup}")


def wait_for_sql_counts(cluster: Cluster) -> None:
    for (region, topic), (_, duplicates) in SQL.items():
        series = (
            f'dedup_sql_decisions_total{{region="{region}", topic="{topic}", verdict="duplicate"}}'
        )
        instances = sum(name.startswith(region) for name in INSTANCES)
        expr = f"count({series} == {duplicates}) == {instances}"
        for setup, server in cluster.prometheus.items():
            wait_until(
                lambda server=server, expr=expr: server.query(expr), what=f"{expr} in {setup}"
            )


def fully_scraped_time(cluster: Cluster) -> float | None:
    """Returns the current time, unless a scrape has just timed out and left its series stale."""
    now = time.time()
    wait_for_samples(cluster, "dedup_log_lines_dropped_total", len(PROCESSES))
    failures = "min_over_time(up[8s]) == 0"
    has_gaps = any(server.query(failures, now) for server in cluster.prometheus.values())
    return None if has_gaps else now


def send(cluster: Cluster) -> Period:
    prepare(cluster)
    wait_for_samples(cluster, 'dedup_sql_decisions_total{topic="both"}', len(INSTANCES))
    wait_for_samples(cluster, "dedup_log_lines_dropped_total", len(PROCESSES))
    start = time.time()
    wait_for_samples(cluster, "dedup_log_lines_dropped_total", len(PROCESSES))

    for (region, topic), (first, duplicate) in REST.items():
        check_rest(cluster, topic, keys(region, "rest", first + duplicate, first))
    for (region, topic), (first, duplicate) in SQL.items():
        check_sql(cluster, region, topic, keys(region, "sql", first + duplicate, first))
    check_rest(cluster, "aged", keys("eu", "old", AGED, AGED))
    check_rest(cluster, "aged", keys("eu", "new", 2 * AGED, AGED))
    other_calls(cluster, "counted")

    wait_for_sql_counts(cluster)
    time.sleep(max(0, start + PERIOD_S_MIN - time.time()))
    # The recording rules must have seen the traffic too.
    wait_for_samples(cluster, "region:dedup_duplicate:ratio_rate5m{region='us'}", 1)
    end = wait_until(lambda: fully_scraped_time(cluster), what="scrapes without a timeout")
    return Period(end, math.ceil(end - start))
