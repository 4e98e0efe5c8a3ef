"""Dashboards and alerts show what happened, however the metrics were collected."""

import re
import time

import pytest
from testkit import DEDUP_BIN, wait_until

import traffic
from cluster import INSTANCES, PROCESSES, start_cluster
from dashboards import BOARDS, PANELS, Viewer, find_panel, reads_rules
from expected import Between, Expected
from ledger import Ledger
from prometheus_server import INFRA, PUSHED_JOB, SETUPS

TOPICS = "rest|sql|both"
# The duplicate rates of traffic.REST and traffic.SQL, by region and topic.
RATES = {"eu rest": 0.25, "eu sql": 0.75, "eu both": 0.6, "us sql": 0.5}

# Absolute errors of the values that change without traffic, between a scrape and the ledger.
DRIFT = {
    "Age of the oldest open claim": 10,
    "Age of the open segment": 10,
    "Client connections": 3,
    "CPU usage": 0.02,
    "CPU time per decision": 1e-4,
    "Open file descriptors": 10,
    # Another server's scrape can be under way.
    "Unsent response bytes": 1_000_000,
}


def about(counts):
    """Allows for the extrapolation of rate()."""
    return pytest.approx(counts, rel=0.15)


def near(ratios):
    return pytest.approx(ratios, abs=0.04)


@pytest.fixture(scope="module")
def cluster():
    with start_cluster(DEDUP_BIN) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def period(cluster):
    return traffic.send(cluster)


@pytest.fixture(params=SETUPS)
def view(request, cluster, period):
    return Viewer(cluster.prometheus[request.param], period)


def test_the_setups_differ_as_real_ones_do(cluster, period):
    def labels(setup, expr, name):
        return {found.get(name) for found, _ in cluster.prometheus[setup].query(expr, period.end)}

    buckets = "dedup_duplicate_age_seconds_bucket"
    assert {"60", "2592000"} < labels("prometheus2", buckets, "le")
    assert {"60.0", "2.592e+06"} < labels("prometheus3", buckets, "le")
    assert {"60", "2592000"} < labels("otlp", buckets, "le")
    assert labels("otlp", "dedup_tier_up", "job") == {PUSHED_JOB}
    assert PUSHED_JOB not in labels("otlp", "up", "job")
    assert labels("otlp", f'target_info{{job="{PUSHED_JOB}"}}', "service_name") == {None}
    for setup in SETUPS:
        assert {"prometheus", "orders"} < labels(setup, "process_open_fds", "job")


@pytest.mark.parametrize("board", BOARDS)
def test_every_query_has_data(view, board):
    queries = [("annotation", a["expr"]) for a in BOARDS[board]["annotations"]["list"]]
    for panel in BOARDS[board]["panels"]:
        queries += [(panel["title"], target["expr"]) for target in panel.get("targets", [])]
    assert len(queries) > 15
    assert [title for title, expr in queries if not view.query(board, expr)] == []


@pytest.mark.parametrize("board", BOARDS)
def test_every_panel_shows_what_the_processes_counted(view, period, board):
    firing = view.query(board, 'ALERTS{alertstate="firing"}')
    alerts = [labels for labels, _ in firing]
    ledger = Ledger(period.lives, {"eu-1", "us-1"}, period.end, period.seconds, alerts)
    expected = Expected(ledger, tolerance=0.15)
    wrong = []
    for title in [t for b, t in PANELS if b == board and not reads_rules(b, t)]:
        shown, true = view.nonzero(board, title), expected.panel(board, title)
        for legend in shown.keys() | true.keys():
            value = true.get(legend, 0)
            if not isinstance(value, Between):
                value = pytest.approx(value, rel=expected.tolerance, abs=DRIFT.get(title, 1e-9))
            if shown.get(legend, 0) != value:
                wrong.append(f"{title}, {legend}: {shown.get(legend)} in place of {value}")
    assert not wrong, "\n".join(wrong)


def test_checks_before_the_first_scrape_are_counted(view):
    sent = traffic.UNSEEN | {"replaced": traffic.REPLACED}
    counts = view.counts("region", "Decisions per second by topic", topic="|".join(sent))
    assert counts == about(sent)


def test_redis_evictions_count_once(view, period):
    assert view.counts("tiers", "Cache evictions") == about({"eu hot": period.redis_evictions})


def test_every_rule_evaluates(view):
    rules = [rule for group in view.prometheus.get("rules")["groups"] for rule in group["rules"]]
    assert len(rules) > 40
    assert [rule for rule in rules if rule["health"] != "ok"] == []
    recorded = [rule["name"] for rule in rules if rule["type"] == "recording"]
    assert [name for name in recorded if not view.query("overview", name)] == []


def test_variables_offer_only_dedups_values(view):
    assert view.options("tiers", "region") == {"eu", "us"}
    assert view.options("tiers", "instance") == {*INSTANCES, "us-2"}
    assert view.options("tiers", "instance", region="us") == {"us-1", "us-2", "us-3"}
    assert view.options("tiers", "home") == {"eu", "us"}
    assert {"rest", "sql", "both"} < view.options("topic", "topic")
    assert "sql" in view.options("topic", "topic", region="us")


def test_the_duplicate_rate_includes_sql_callers(view):
    rates = near(RATES)
    assert view.values("overview", "Duplicate rate by region and topic", topic=TOPICS) == rates
    assert view.values("region", "Duplicate rate by home and topic", topic=TOPICS) == rates
    assert view.values("topic", "Duplicate rate by region", topic=TOPICS) == rates
    total = view.values("overview", "Duplicate rate", topic=TOPICS)
    assert total == near({"duplicate rate": 1200 / 2200})
    in_us = view.values("overview", "Duplicate rate", region="us", topic=TOPICS)
    assert in_us == near({"duplicate rate": 0.5})


def test_stored_statistics_equal_the_metrics(cluster, period, view):
    by = "by (region, home_region, topic, verdict)"
    verdicts = 'verdict=~"first|duplicate"'
    # The other topics have counts of processes that have ended.
    names = ["sql", "new-name", "new-topic", "observed"]
    topics = f'topic=~"{"|".join(names)}"'
    expr = f"""sum {by} (
        dedup_decisions_total{{op=~"check|claim", {verdicts}, {topics}}}
        or max {by} (dedup_sql_decisions_total{{{topics}}})
    ) > 0"""

    def key(labels, verdict):
        return labels["region"], labels["home_region"], labels["topic"], verdict

    def stored():
        rows = cluster.apis["eu-2"].call("GET", "/v1/stats?period=24h")["stats"]
        rows = [row for row in rows if row["topic"] in names]
        return {key(row, v): row[v] for row in rows for v in ["first", "duplicate"] if row[v]}

    rows = view.prometheus.query(expr, period.end)
    scraped = {key(labels, labels["verdict"]): count for labels, count in rows}
    assert scraped["us", "us", "sql", "duplicate"] == 200
    wait_until(
        lambda: stored() == scraped,
        what=f"the stored counts to equal {scraped}",
        ignore=(RuntimeError,),
    )


def test_the_documented_queries_work(view):
    page = (INFRA.parent / "docs/operate/monitoring.md").read_text()
    duplicate_rate, *others = re.findall(r"```promql\n(.*?)```", page, re.DOTALL)
    rows = view.query("overview", duplicate_rate)
    rates = {f"{labels['region']} {labels['topic']}": value for labels, value in rows}
    assert {name: rates[name] for name in RATES} == near(RATES)
    assert [expr for expr in others if not view.query("overview", expr)] == []


def test_sql_verdicts_count_once_per_region(view):
    def counts(board, title):
        return view.counts(board, title, topic=TOPICS)

    assert counts("overview", "Decisions per second") == about({"decisions": 2200})
    assert counts("overview", "Decisions per second by region") == about({"eu": 1800, "us": 400})
    assert counts("region", "Decisions per second by home") == about({"eu": 1800, "us": 400})
    by_topic = about({"rest": 400, "sql": 800, "both": 1000})
    assert counts("region", "Decisions per second by topic") == by_topic
    for board in ["overview", "topic"]:
        assert counts(board, "Verdicts") == about({"first": 1000, "duplicate": 1200})


@pytest.mark.parametrize("board", ["overview", "topic"])
def test_rest_and_sql_are_shown_apart(view, board):
    counts = view.counts(board, "First and duplicate verdicts by interface", topic="both")
    assert counts == about(
        {"REST first": 300, "REST duplicate": 100, "SQL first": 100, "SQL duplicate": 500}
    )
    rates = view.values(board, "Duplicate rate by interface", topic="both")
    assert rates == near({"REST": 0.25, "SQL": 500 / 600})


def test_the_group_panels_show_which_consumer_has_the_duplicates(view):
    # The SQL callers of the topic `both` have no group series, and `mail` has no duplicates.
    counts = view.counts("topic", "Duplicates per second by group", topic="groups|both")
    assert counts == about({"groups billing": 300, "groups search": 100, "both default": 100})
    rates = view.values("topic", "Duplicate rate by group", topic="groups|both")
    assert rates == near({"groups billing": 0.75, "groups search": 0.2, "both default": 0.25})


def test_open_claims_count_once_per_home_and_topic(view):
    def by_state(**selected):
        return view.values("topic", "Open claims by state", **selected)

    none = dict.fromkeys(["in_progress", "lapsed", "in_doubt", "exhausted"], 0)
    assert by_state() == none | {"in_doubt": 9, "in_progress": 2}
    assert by_state(topic="payments") == none | {"in_doubt": 4, "in_progress": 2}
    assert by_state(topic="payments", region="us") == none | {"in_doubt": 1}
    assert by_state(topic="rest") == none
    by_home = {"eu in_doubt": 8, "eu in_progress": 2, "us in_doubt": 1}
    assert view.nonzero("tiers", "Open claims") == by_home


def test_the_baseline_table_has_one_full_row_per_topic(view):
    panel = find_panel("overview", "Duplicate rate: current and baseline")
    current, baseline = (
        {tuple(sorted(labels.items())): value for labels, value in rows}
        for rows in (view.query("overview", t["expr"], topic=TOPICS) for t in panel["targets"])
    )
    # Grafana makes a column of every label, and merges rows only if all of these agree.
    assert {tuple(name for name, _ in row) for row in current} == {("region", "topic")}
    assert {" ".join(dict(row).values()): value for row, value in current.items()} == near(RATES)
    assert baseline.keys() == current.keys()
    merge, organize = panel["transformations"]
    assert merge["id"] == "merge"
    assert organize["options"] == {
        "excludeByName": {"Time": True},
        "renameByName": {"Value #A": "current", "Value #B": "baseline"},
    }


def test_shorter_windows_miss_the_old_duplicates(view):
    missed = view.values("topic", "Duplicates missed by a shorter window", topic="aged")
    too_short = dict.fromkeys(["1 minute", "15 minutes", "1 hour", "6 hours", "1 day"], 0.5)
    assert missed == near(too_short | dict.fromkeys(["3 days", "7 days", "30 days"], 0))


@pytest.mark.parametrize("title", ["CPU usage", "Memory", "Open file descriptors", "Uptime"])
def test_process_panels_show_only_dedup(view, title):
    values = view.values("service", title)
    assert values.keys() == set(PROCESSES)
    assert all(0 <= value < 1e10 for value in values.values()), values
    assert view.values("service", title, region="us").keys() == {"us-1", "us-3"}


def test_the_instance_table_lists_dedup_under_any_service_name(view):
    [target] = find_panel("service", "Instances")["targets"]
    rows = [labels for labels, _ in view.query("service", target["expr"])]
    assert sorted(row["instance"] for row in rows) == sorted(PROCESSES)
    assert all(row["service_version"] and row["cloud_region"] in ("eu", "us") for row in rows)


def test_healthy_instances_fire_no_alert(view):
    names = (
        "DedupNoInstances|DedupInstanceDown|DedupCardinalityOverflow|DedupClaimGaugesMissing"
        "|DedupStandbysLost|DedupWalArchiveFailing"
    )
    assert view.query("overview", f'ALERTS{{alertname=~"{names}", alertstate="firing"}}') == []


def test_keys_in_doubt_fire_an_alert_for_each_topic(view):
    firing = view.query("overview", 'ALERTS{alertname="DedupInDoubt", alertstate="firing"}')
    owners = sorted(f"{labels['home_region']} {labels['topic']}" for labels, _ in firing)
    assert owners == ["eu payments", "eu refunds", "us payments"]


def test_removed_standbys_fire_an_alert_until_the_runbook_ends_it(cluster, period):
    def wait_for(homes):
        for setup, server in cluster.prometheus.items():
            wait_until(
                lambda server=server: server.firing("DedupStandbysLost", "home_region") == homes,
                what=f"DedupStandbysLost for {homes} in {setup}",
            )

    # As if a commit had required a standby a moment ago.
    cluster.deployment.sql("UPDATE dedup.heartbeat SET at = clock_timestamp()", "us")
    wait_for({"us"})

    runbook = (INFRA.parent / "docs/operate/runbook.md").read_text()
    [statement] = re.findall(r"UPDATE dedup\.heartbeat .*;", runbook)
    cluster.deployment.sql(statement, "us", "dedup_owner")
    wait_for(set())


def test_stopped_instances_fire_alerts(cluster, period):
    def wait_for(alert, label, expected):
        for setup, server in cluster.prometheus.items():
            description = f"{alert} for {expected} in {setup}"
            wait_until(
                lambda server=server: server.firing(alert, label) == expected, what=description
            )

    cluster.kill("eu-2")
    wait_for("DedupInstanceDown", "instance", {"eu-2"})

    restarted = time.time()
    cluster.start("eu-2")
    wait_for("DedupInstanceDown", "instance", set())
    # A restarted instance that first reported 0 would show the home's whole count as a burst.
    traffic.wait_for_sql_counts(cluster)
    series = 'dedup_sql_decisions_total{instance="eu-2", topic="sql", verdict="duplicate"}'
    for server in cluster.prometheus.values():
        lowest = f"min_over_time({series}[{int(time.time() - restarted) + 2}s])"
        assert [value for _, value in server.query(lowest)] == [300]

    cluster.kill_all()
    pushed = cluster.prometheus["otlp"]
    wait_until(lambda: pushed.firing("DedupNoInstances", "job"), what="DedupNoInstances")
