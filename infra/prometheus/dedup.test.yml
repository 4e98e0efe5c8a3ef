# Tests when each alert fires and when it must not. Run with: promtool test rules dedup.test.yml
# Cases for SQL callers and OTLP are in tests/deploy/monitoring.
# For alerts that compare with a baseline, the incident begins at minute 1500 in the first test, which fills the
# whole 24 hours. In the others it begins at minute 180, because promtool evaluates every rule at every step.
rule_files: [dedup.rules.yml, dedup.alerts.yml]
evaluation_interval: 2m
tests:
  - name: "a retry storm fires within minutes for its topic only; a steady rate, a restart, a quiet topic and no traffic do not fire"
    interval: 1m
    input_series:
      - series: 'dedup_decisions_total{region="eu", home_region="eu", topic="storm", op="check", verdict="first", tier="warm", instance="a"}'
        values: '0+600x1559'
      - series: 'dedup_decisions_total{region="eu", home_region="eu", topic="storm", op="check", verdict="duplicate", tier="warm", instance="a"}'
        values: '0+300x1499 450000+3000x59'
      - series: 'dedup_decisions_total{region="eu", home_region="eu", topic="usual", op="check", verdict="first", tier="warm", instance="a"}'
        values: '0+600x1559'
      - series: 'dedup_decisions_total{region="eu", home_region="eu", topic="usual", op="check", verdict="duplicate", tier="warm", instance="a"}'
        values: '0+300x1559'
      - series: 'dedup_decisions_total{region="eu", home_region="eu", topic="restarted", op="check", verdict="first", tier="warm", instance="a"}'
        values: '0+600x1499 0+600x59'
      - series: 'dedup_decisions_total{region="eu", home_region="eu", topic="restarted", op="check", verdict="duplicate", tier="warm", instance="a"}'
        values: '0+300x1499 0+300x59'
      - series: 'dedup_decisions_total{region="eu", home_region="eu", topic="quiet", op="check", verdict="first", tier="warm", instance="a"}'
        values: '0+1x1559'
      - series: 'dedup_decisions_total{region="eu", home_region="eu", topic="quiet", op="check", verdict="duplicate", tier="warm", instance="a"}'
        values: '0+0x1499 0+10x59'
      - series: 'dedup_decisions_total{region="eu", home_region="eu", topic="silent", op="check", verdict="first", tier="warm", instance="a"}'
        values: '0+0x1559'
      - series: 'dedup_decisions_total{region="eu", home_region="eu", topic="silent", op="check", verdict="duplicate", tier="warm", instance="a"}'
        values: '0+0x1559'
      - series: 'dedup_decisions_total{region="eu", home_region="eu", topic="new", op="check", verdict="first", tier="warm", instance="a"}'
        values: '_x1500 0+600x59'
      - series: 'dedup_decisions_total{region="eu", home_region="eu", topic="new", op="check", verdict="duplicate", tier="warm", instance="a"}'
        values: '_x1500 0+6000x59'
      - series: 'dedup_decisions_total{region="eu", home_region="eu", topic="busier", op="check", verdict="first", tier="warm", instance="a"}'
        values: '0+600x1499 900000+6000x59'
      - series: 'dedup_decisions_total{region="eu", home_region="eu", topic="busier", op="check", verdict="duplicate", tier="warm", instance="a"}'
        values: '0+300x1499 450000+3000x59'
    promql_expr_test:
      - expr: count by (region, topic) (ALERTS{alertname="DedupDuplicateRateJump", alertstate="firing"})
        eval_time: 1498m
        exp_samples: []
      - expr: count by (region, topic) (ALERTS{alertname="DedupDuplicateRateJump", alertstate="firing"})
        eval_time: 1520m
        exp_samples:
          - { labels: '{region="eu", topic="storm"}', value: 1 }
      - expr: count by (region, topic) (ALERTS{alertname="DedupDuplicateRateJump", alertstate="firing"})
        eval_time: 1556m
        exp_samples:
          - { labels: '{region="eu", topic="storm"}', value: 1 }
      - expr: count by (region, topic) (ALERTS{alertname="DedupDuplicateRateFell", alertstate="firing"})
        eval_time: 1556m
        exp_samples: []
  - name: "the alert resolves after the retry storm ends"
    interval: 1m
    input_series:
      - series: 'dedup_decisions_total{region="eu", home_region="eu", topic="storm", op="check", verdict="first", tier="warm", instance="a"}'
        values: '0+600x279'
      - series: 'dedup_decisions_total{region="eu", home_region="eu", topic="storm", op="check", verdict="duplicate", tier="warm", instance="a"}'
        values: '0+300x179 54000+3000x19 114000+300x79'
    promql_expr_test:
      - expr: count by (region, topic) (ALERTS{alertname="DedupDuplicateRateJump", alertstate="firing"})
        eval_time: 196m
        exp_samples:
          - { labels: '{region="eu", topic="storm"}', value: 1 }
      - expr: count by (region, topic) (ALERTS{alertname="DedupDuplicateRateJump", alertstate="firing"})
        eval_time: 220m
        exp_samples: []
  - name: "undetected duplicates fire; a topic without duplicates, low volume and stopped traffic do not fire"
    interval: 1m
    input_series:
      - series: 'dedup_decisions_total{region="eu", home_region="eu", topic="broken", op="check", verdict="first", tier="warm", instance="a"}'
        values: '0+600x179 108000+900x59'
      - series: 'dedup_decisions_total{region="eu", home_region="eu", topic="broken", op="check", verdict="duplicate", tier="warm", instance="a"}'
        values: '0+300x179 54000+0x59'
      - series: 'dedup_decisions_total{region="eu", home_region="eu", topic="clean", op="check", verdict="first", tier="warm", instance="a"}'
        values: '0+600x239'
      - series: 'dedup_decisions_total{region="eu", home_region="eu", topic="clean", op="check", verdict="duplicate", tier="warm", instance="a"}'
        values: '0+0x239'
      - series: 'dedup_decisions_total{region="eu", home_region="eu", topic="few", op="check", verdict="first", tier="warm", instance="a"}'
        values: '0+2x239'
      - series: 'dedup_decisions_total{region="eu", home_region="eu", topic="few", op="check", verdict="duplicate", tier="warm", instance="a"}'
        values: '0+2x179 360+0x59'
      - series: 'dedup_decisions_total{region="eu", home_region="eu", topic="ended", op="check", verdict="first", tier="warm", instance="a"}'
        values: '0+600x179 108000+0x59'
      - series: 'dedup_decisions_total{region="eu", home_region="eu", topic="ended", op="check", verdict="duplicate", tier="warm", instance="a"}'
        values: '0+300x179 54000+0x59'
      - series: 'dedup_decisions_total{region="eu", home_region="eu", topic="restarted", op="check", verdict="first", tier="warm", instance="a"}'
        values: '0+600x179 0+600x59'
      - series: 'dedup_decisions_total{region="eu", home_region="eu", topic="restarted", op="check", verdict="duplicate", tier="warm", instance="a"}'
        values: '0+300x179 0+300x59'
    promql_expr_test:
      - expr: count by (region, topic) (ALERTS{alertname="DedupDuplicateRateFell", alertstate="firing"})
        eval_time: 178m
        exp_samples: []
      - expr: count by (region, topic) (ALERTS{alertname="DedupDuplicateRateFell", alertstate="firing"})
        eval_time: 190m
        exp_samples: []
      - expr: count by (region, topic) (ALERTS{alertname="DedupDuplicateRateFell", alertstate="firing"})
        eval_time: 220m
        exp_samples:
          - { labels: '{region="eu", topic="broken"}', value: 1 }
  - name: "a home that a whole region cannot reach fires for that region; one failing instance or a short outage does not fire"
    interval: 1m
    input_series:
      - series: 'dedup_tier_up{region="eu", home_region="us", tier="warm", instance="a"}'
        values: '1x9 0x20'
      - series: 'dedup_tier_up{region="eu", home_region="us", tier="warm", instance="b"}'
        values: '1x9 0x20'
      - series: 'dedup_tier_up{region="us", home_region="us", tier="warm", instance="c"}'
        values: '1x29'
      - series: 'dedup_tier_up{region="eu", home_region="ap", tier="warm", instance="a"}'
        values: '1x9 0x20'
      - series: 'dedup_tier_up{region="eu", home_region="ap", tier="warm", instance="b"}'
        values: '1x29'
      - series: 'dedup_tier_up{region="ap", home_region="ap", tier="warm", instance="d"}'
        values: '1x9 0x0 1x19'
    promql_expr_test:
      - expr: count by (region, home_region) (ALERTS{alertname="DedupHomeUnreachable", alertstate="firing"})
        eval_time: 8m
        exp_samples: []
      - expr: count by (region, home_region) (ALERTS{alertname="DedupHomeUnreachable", alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - { labels: '{region="eu", home_region="us"}', value: 1 }
      - expr: count by (region, home_region) (ALERTS{alertname="DedupHomeUnreachable", alertstate="firing"})
        eval_time: 26m
        exp_samples:
          - { labels: '{region="eu", home_region="us"}', value: 1 }
  - name: "a Redis outage fires; a short outage, one failing instance or a region without Redis does not fire"
    interval: 1m
    input_series:
      - series: 'dedup_tier_up{region="eu", home_region="", tier="hot", instance="a"}'
        values: '1x9 0x20'
      - series: 'dedup_tier_up{region="us", home_region="", tier="hot", instance="b"}'
        values: '1x9 0x1 1x18'
      - series: 'dedup_tier_up{region="ap", home_region="", tier="hot", instance="c"}'
        values: '1x9 0x20'
      - series: 'dedup_tier_up{region="ap", home_region="", tier="hot", instance="d"}'
        values: '1x29'
      - series: 'dedup_tier_up{region="af", home_region="af", tier="warm", instance="e"}'
        values: '1x29'
    promql_expr_test:
      - expr: count by (region) (ALERTS{alertname="DedupRedisDown", alertstate="firing"})
        eval_time: 12m
        exp_samples: []
      - expr: count by (region) (ALERTS{alertname="DedupRedisDown", alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{region="eu"}', value: 1 }
  - name: "a low cache hit rate fires; a good hit rate, a Redis outage or a region with few duplicates does not fire"
    interval: 1m
    input_series:
      - series: 'dedup_decisions_total{region="eu", home_region="eu", topic="t", op="check", verdict="duplicate", tier="warm", instance="a"}'
        values: '0+600x59'
      - series: 'dedup_decisions_total{region="eu", home_region="eu", topic="t", op="check", verdict="duplicate", tier="hot", instance="a"}'
        values: '0+30x59'
      - series: 'dedup_tier_up{region="eu", home_region="", tier="hot", instance="a"}'
        values: '1x60'
      - series: 'dedup_decisions_total{region="us", home_region="us", topic="t", op="check", verdict="duplicate", tier="warm", instance="a"}'
        values: '0+600x59'
      - series: 'dedup_decisions_total{region="us", home_region="us", topic="t", op="check", verdict="duplicate", tier="local", instance="a"}'
        values: '0+600x59'
      - series: 'dedup_tier_up{region="us", home_region="", tier="hot", instance="b"}'
        values: '1x60'
      - series: 'dedup_decisions_total{region="ap", home_region="ap", topic="t", op="check", verdict="duplicate", tier="warm", instance="a"}'
        values: '0+600x59'
      - series: 'dedup_decisions_total{region="ap", home_region="ap", topic="t", op="check", verdict="duplicate", tier="hot", instance="a"}'
        values: '0+0x59'
      - series: 'dedup_tier_up{region="ap", home_region="", tier="hot", instance="c"}'
        values: '0x60'
      - series: 'dedup_decisions_total{region="af", home_region="af", topic="t", op="check", verdict="duplicate", tier="warm", instance="a"}'
        values: '0+60x59'
      - series: 'dedup_decisions_total{region="af", home_region="af", topic="t", op="check", verdict="duplicate", tier="hot", instance="a"}'
        values: '0+0x59'
      - series: 'dedup_tier_up{region="af", home_region="", tier="hot", instance="d"}'
        values: '1x60'
    promql_expr_test:
      - expr: count by (region) (ALERTS{alertname="DedupHotTierUseless", alertstate="firing"})
        eval_time: 20m
        exp_samples: []
      - expr: count by (region) (ALERTS{alertname="DedupHotTierUseless", alertstate="firing"})
        eval_time: 50m
        exp_samples:
          - { labels: '{region="eu"}', value: 1 }
  - name: "takeovers far above the baseline fire; a steady rate, or a few with a baseline of zero, does not fire"
    interval: 1m
    input_series:
      - series: 'dedup_lease_takeovers_total{region="eu"}'
        values: '0+6x179 1080+60x59'
      - series: 'dedup_lease_takeovers_total{region="us"}'
        values: '0+6x239'
      - series: 'dedup_lease_takeovers_total{region="ap"}'
        values: '0+0x179 0+2x59'
    promql_expr_test:
      - expr: count by (region) (ALERTS{alertname="DedupLeaseTakeoversRising", alertstate="firing"})
        eval_time: 178m
        exp_samples: []
      - expr: count by (region) (ALERTS{alertname="DedupLeaseTakeoversRising", alertstate="firing"})
        eval_time: 220m
        exp_samples:
          - { labels: '{region="eu"}', value: 1 }
  - name: "lost leases fire above 1%; a single one or a small share does not fire"
    interval: 1m
    input_series:
      - series: 'dedup_lease_lost_total{region="eu"}'
        values: '0+60x59'
      - series: 'dedup_decisions_total{region="eu", home_region="eu", topic="t", op="complete", verdict="applied", tier="warm", instance="a"}'
        values: '0+600x59'
      - series: 'dedup_lease_lost_total{region="us"}'
        values: '0x29 1x30'
      - series: 'dedup_decisions_total{region="us", home_region="us", topic="t", op="complete", verdict="applied", tier="warm", instance="a"}'
        values: '0+6x59'
      - series: 'dedup_lease_lost_total{region="ap"}'
        values: '0+3x59'
      - series: 'dedup_decisions_total{region="ap", home_region="ap", topic="t", op="complete", verdict="applied", tier="warm", instance="a"}'
        values: '0+6000x59'
    promql_expr_test:
      - expr: count by (region) (ALERTS{alertname="DedupLeasesLost", alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - { labels: '{region="eu"}', value: 1 }
  - name: "claims that stay open fire for their topic; claims that finish do not fire"
    interval: 1m
    input_series:
      - series: 'dedup_open_claim_age_seconds{region="eu", home_region="eu", topic="orders", instance="a"}'
        values: '40000+60x120'
      - series: 'dedup_open_claim_age_seconds{region="eu", home_region="eu", topic="orders", instance="c"}'
        values: '40000+60x120'
      - series: 'dedup_open_claim_age_seconds{region="eu", home_region="eu", topic="emails", instance="a"}'
        values: '5x120'
      - series: 'dedup_open_claim_age_seconds{region="eu", home_region="eu", topic="other", instance="a"}'
        values: '0x120'
      - series: 'dedup_open_claim_age_seconds{region="us", home_region="us", topic="orders", instance="b"}'
        values: '0+60x60 0+60x59'
      - series: 'dedup_open_claims{region="eu", home_region="eu", topic="orders", state="lapsed", instance="a"}'
        values: '50x120'
      # Both instances report the same six claims.
      - series: 'dedup_open_claims{region="eu", home_region="eu", topic="emails", state="lapsed", instance="a"}'
        values: '6x120'
      - series: 'dedup_open_claims{region="eu", home_region="eu", topic="emails", state="lapsed", instance="c"}'
        values: '6x120'
      - series: 'dedup_open_claims{region="us", home_region="us", topic="orders", state="lapsed", instance="b"}'
        values: '50x20 0x100'
      - series: 'dedup_open_claims{region="us", home_region="us", topic="orders", state="in_progress", instance="b"}'
        values: '5000x120'
    promql_expr_test:
      - expr: count by (home_region, topic) (ALERTS{alertname="DedupOpenClaimsAgeing", alertstate="firing"})
        eval_time: 30m
        exp_samples: []
      - expr: count by (home_region, topic) (ALERTS{alertname="DedupOpenClaimsAgeing", alertstate="firing"})
        eval_time: 100m
        exp_samples:
          - { labels: '{home_region="eu", topic="orders"}', value: 1 }
      - expr: count by (home_region, topic) (ALERTS{alertname="DedupClaimsAbandoned", alertstate="firing"})
        eval_time: 100m
        exp_samples:
          - { labels: '{home_region="eu", topic="orders"}', value: 1 }
  - name: "keys that stay in doubt or exhausted fire once for each topic; keys that are resolved quickly do not fire"
    interval: 1m
    input_series:
      # A topic has series only while it has open claims.
      - series: 'dedup_open_claims{region="eu", home_region="eu", topic="payments", state="in_doubt", instance="a"}'
        values: '_x10 1x50'
      - series: 'dedup_open_claims{region="eu", home_region="eu", topic="payments", state="in_doubt", instance="c"}'
        values: '_x10 1x50'
      - series: 'dedup_open_claims{region="eu", home_region="eu", topic="payments", state="exhausted", instance="a"}'
        values: '_x10 0x50'
      - series: 'dedup_open_claims{region="eu", home_region="eu", topic="refunds", state="in_doubt", instance="a"}'
        values: '_x10 2x25 stale'
      - series: 'dedup_open_claims{region="eu", home_region="eu", topic="other", state="in_doubt", instance="a"}'
        values: '0x60'
      - series: 'dedup_open_claims{region="us", home_region="us", topic="payments", state="in_doubt", instance="b"}'
        values: '_x10 1x5 stale'
      - series: 'dedup_open_claims{region="us", home_region="us", topic="emails", state="exhausted", instance="b"}'
        values: '_x10 3x50'
    promql_expr_test:
      - expr: count by (home_region, topic) (ALERTS{alertname="DedupInDoubt", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{home_region="eu", topic="payments"}', value: 1 }
          - { labels: '{home_region="eu", topic="refunds"}', value: 1 }
      - expr: count by (home_region, topic) (ALERTS{alertname="DedupInDoubt", alertstate="firing"})
        eval_time: 50m
        exp_samples:
          - { labels: '{home_region="eu", topic="payments"}', value: 1 }
      - expr: count by (home_region, topic) (ALERTS{alertname="DedupExhausted", alertstate="firing"})
        eval_time: 50m
        exp_samples:
          - { labels: '{home_region="us", topic="emails"}', value: 1 }
  - name: "a lost standby fires until it returns; a standby's restart and a failover do not fire"
    interval: 1m
    input_series:
      # The gauge is missing for a moment at minute 32.
      - series: 'dedup_standbys_lost{region="eu", home_region="eu", instance="a"}'
        values: '0x9 1x21 stale _ 1x15 0x10'
      - series: 'dedup_standbys_lost{region="eu", home_region="eu", instance="c"}'
        values: '0x9 1x21 stale _ 1x15 0x10'
      - series: 'dedup_standbys_lost{region="us", home_region="us", instance="b"}'
        values: '0x9 1x4 0x45'
      # A failover.
      - series: 'dedup_standbys_lost{region="ap", home_region="ap", instance="d"}'
        values: '0x9 stale _ 1x11 0x36'
    promql_expr_test:
      - expr: count by (home_region) (ALERTS{alertname="DedupStandbysLost", alertstate="firing"})
        eval_time: 14m
        exp_samples: []
      - expr: count by (home_region) (ALERTS{alertname="DedupStandbysLost", alertstate="firing"})
        eval_time: 22m
        exp_samples: []
      - expr: count by (home_region) (ALERTS{alertname="DedupStandbysLost", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{home_region="eu"}', value: 1 }
      - expr: count by (home_region) (ALERTS{alertname="DedupStandbysLost", alertstate="firing"})
        eval_time: 36m
        exp_samples:
          - { labels: '{home_region="eu"}', value: 1 }
      - expr: count by (home_region) (ALERTS{alertname="DedupStandbysLost", alertstate="firing"})
        eval_time: 60m
        exp_samples: []
  - name: "a failing WAL archive fires until it works; a short failure and a failover do not fire"
    interval: 1m
    input_series:
      # The gauge is missing for a moment at minute 32.
      - series: 'dedup_wal_archive_failing{region="eu", home_region="eu", instance="a"}'
        values: '0x9 1x21 stale _ 1x15 0x10'
      - series: 'dedup_wal_archive_failing{region="eu", home_region="eu", instance="c"}'
        values: '0x9 1x21 stale _ 1x15 0x10'
      - series: 'dedup_wal_archive_failing{region="us", home_region="us", instance="b"}'
        values: '0x9 1x4 0x45'
      # A failover.
      - series: 'dedup_wal_archive_failing{region="ap", home_region="ap", instance="d"}'
        values: '0x9 stale _ 1x11 0x36'
    promql_expr_test:
      - expr: count by (home_region) (ALERTS{alertname="DedupWalArchiveFailing", alertstate="firing"})
        eval_time: 14m
        exp_samples: []
      - expr: count by (home_region) (ALERTS{alertname="DedupWalArchiveFailing", alertstate="firing"})
        eval_time: 22m
        exp_samples: []
      - expr: count by (home_region) (ALERTS{alertname="DedupWalArchiveFailing", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{home_region="eu"}', value: 1 }
      - expr: count by (home_region) (ALERTS{alertname="DedupWalArchiveFailing", alertstate="firing"})
        eval_time: 36m
        exp_samples:
          - { labels: '{home_region="eu"}', value: 1 }
      - expr: count by (home_region) (ALERTS{alertname="DedupWalArchiveFailing", alertstate="firing"})
        eval_time: 60m
        exp_samples: []
  - name: "error budget: a home outage fires quickly and a low error rate slowly; one bad minute or no errors does not fire"
    interval: 1m
    input_series:
      - series: 'dedup_undecided_total{region="eu", home_region="us", topic="t", op="check", code="home-unavailable", instance="a"}'
        values: '0+0x399 0+600x99'
      - series: 'dedup_decisions_total{region="eu", home_region="eu", topic="t", op="check", verdict="first", tier="warm", instance="a"}'
        values: '0+600x499'
      - series: 'dedup_undecided_total{region="us", home_region="us", topic="t", op="check", code="home-unavailable", instance="a"}'
        values: '0+0x399 0+600x0 600+0x98'
      - series: 'dedup_decisions_total{region="us", home_region="eu", topic="t", op="check", verdict="first", tier="warm", instance="a"}'
        values: '0+60000x499'
      - series: 'dedup_undecided_total{region="ap", home_region="us", topic="t", op="check", code="home-unavailable", instance="a"}'
        values: '0+6x499'
      - series: 'dedup_decisions_total{region="ap", home_region="eu", topic="t", op="check", verdict="first", tier="warm", instance="a"}'
        values: '0+600x499'
      - series: 'dedup_undecided_total{region="af", home_region="us", topic="t", op="check", code="home-unavailable", instance="a"}'
        values: '0+0x499'
      - series: 'dedup_decisions_total{region="af", home_region="eu", topic="t", op="check", verdict="first", tier="warm", instance="a"}'
        values: '0+0x499'
    promql_expr_test:
      - expr: count by (region) (ALERTS{alertname="DedupUndecidedFast", alertstate="firing"})
        eval_time: 398m
        exp_samples: []
      - expr: count by (region) (ALERTS{alertname="DedupUndecidedFast", alertstate="firing"})
        eval_time: 430m
        exp_samples:
          - { labels: '{region="eu"}', value: 1 }
      - expr: count by (region) (ALERTS{alertname="DedupUndecidedSlow", alertstate="firing"})
        eval_time: 498m
        exp_samples:
          - { labels: '{region="ap"}', value: 1 }
          - { labels: '{region="eu"}', value: 1 }
      - expr: count by (region) (ALERTS{alertname="DedupUndecidedLong", alertstate="firing"})
        eval_time: 498m
        exp_samples:
          - { labels: '{region="ap"}', value: 1 }
          - { labels: '{region="eu"}', value: 1 }
  - name: "sustained unknown outcomes and locked keys fire; a few do not fire"
    interval: 1m
    input_series:
      - series: 'dedup_home_unknown_outcomes_total{region="eu", home_region="eu", instance="a"}'
        values: '0+30x59'
      - series: 'dedup_home_unknown_outcomes_total{region="eu", home_region="us", instance="a"}'
        values: '0x19 40x40'
      - series: 'dedup_held_keys_total{region="eu", home_region="eu", instance="a"}'
        values: '0+600x59'
      - series: 'dedup_held_keys_total{region="eu", home_region="us", instance="a"}'
        values: '0x19 100x40'
    promql_expr_test:
      - expr: count by (home_region) (ALERTS{alertname="DedupOutcomesUnknown", alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - { labels: '{home_region="eu"}', value: 1 }
      - expr: count by (home_region) (ALERTS{alertname="DedupHeldKeys", alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - { labels: '{home_region="eu"}', value: 1 }
  - name: "long queue waits fire; a rare long wait does not fire"
    interval: 1m
    input_series:
      - series: 'dedup_pool_wait_seconds_bucket{region="eu", home_region="eu", le="0.1", instance="a"}'
        values: '0+600x59'
      - series: 'dedup_pool_wait_seconds_bucket{region="eu", home_region="eu", le="0.25", instance="a"}'
        values: '0+600x59'
      - series: 'dedup_pool_wait_seconds_bucket{region="eu", home_region="eu", le="0.5", instance="a"}'
        values: '0+660x59'
      - series: 'dedup_pool_wait_seconds_bucket{region="eu", home_region="eu", le="1", instance="a"}'
        values: '0+660x59'
      - series: 'dedup_pool_wait_seconds_bucket{region="eu", home_region="eu", le="+Inf", instance="a"}'
        values: '0+660x59'
      - series: 'dedup_pool_wait_seconds_bucket{region="eu", home_region="us", le="0.1", instance="a"}'
        values: '0+6000x59'
      - series: 'dedup_pool_wait_seconds_bucket{region="eu", home_region="us", le="0.25", instance="a"}'
        values: '0+6000x59'
      - series: 'dedup_pool_wait_seconds_bucket{region="eu", home_region="us", le="0.5", instance="a"}'
        values: '0+6006x59'
      - series: 'dedup_pool_wait_seconds_bucket{region="eu", home_region="us", le="1", instance="a"}'
        values: '0+6006x59'
      - series: 'dedup_pool_wait_seconds_bucket{region="eu", home_region="us", le="+Inf", instance="a"}'
        values: '0+6006x59'
    promql_expr_test:
      - expr: count by (region, home_region) (ALERTS{alertname="DedupPoolWait", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{region="eu", home_region="eu"}', value: 1 }
  - name: "a late rotation fires and a timely one does not; a missing prepared segment fires only shortly before the rotation"
    interval: 1m
    input_series:
      - series: 'dedup_open_segment_age_seconds{region="eu", home_region="eu", instance="a"}'
        values: '60000+60x700'
      - series: 'dedup_segments{region="eu", home_region="eu", state="prepared", instance="a"}'
        values: '0x700'
      - series: 'dedup_open_segment_age_seconds{region="us", home_region="us", instance="a"}'
        values: '60000+60x420 0+60x279'
      - series: 'dedup_segments{region="us", home_region="us", state="prepared", instance="a"}'
        values: '2x700'
    promql_expr_test:
      - expr: count by (home_region) (ALERTS{alertname="DedupPartitionsAheadLow", alertstate="firing"})
        eval_time: 100m
        exp_samples: []
      - expr: count by (home_region) (ALERTS{alertname="DedupPartitionsAheadLow", alertstate="firing"})
        eval_time: 300m
        exp_samples:
          - { labels: '{home_region="eu"}', value: 1 }
      - expr: count by (home_region) (ALERTS{alertname="DedupRotationLate", alertstate="firing"})
        eval_time: 500m
        exp_samples: []
      - expr: count by (home_region) (ALERTS{alertname="DedupRotationLate", alertstate="firing"})
        eval_time: 650m
        exp_samples:
          - { labels: '{home_region="eu"}', value: 1 }
  - name: "dropped log lines fire, and the alert resolves when logging recovers"
    interval: 1m
    input_series:
      - series: 'dedup_log_lines_dropped_total{region="eu", instance="a"}'
        values: '0x10 7x40'
      - series: 'dedup_log_lines_dropped_total{region="eu", instance="b"}'
        values: '0x50'
    promql_expr_test:
      - expr: count by (region, instance) (ALERTS{alertname="DedupLogLinesDropped", alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: count by (region, instance) (ALERTS{alertname="DedupLogLinesDropped", alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - { labels: '{region="eu", instance="a"}', value: 1 }
      - expr: count by (region, instance) (ALERTS{alertname="DedupLogLinesDropped", alertstate="firing"})
        eval_time: 40m
        exp_samples: []
  - name: "a recent task panic fires; an old one does not fire"
    interval: 1m
    input_series:
      - series: 'dedup_task_panics_total{region="eu", task="call", instance="a"}'
        values: '0x10 1x30'
      - series: 'dedup_task_panics_total{region="us", task="call", instance="a"}'
        values: '3x100'
    promql_expr_test:
      - expr: count by (region, task) (ALERTS{alertname="DedupTaskPanicked", alertstate="firing", region="eu"})
        eval_time: 9m
        exp_samples: []
      - expr: count by (region, task) (ALERTS{alertname="DedupTaskPanicked", alertstate="firing"})
        eval_time: 80m
        exp_samples: []
      - expr: count by (region, task) (ALERTS{alertname="DedupTaskPanicked", alertstate="firing", region="eu"})
        eval_time: 12m
        exp_samples:
          - { labels: '{region="eu", task="call"}', value: 1 }
  - name: "a janitor's task that keeps failing fires once for all instances, until it succeeds; a short failure does not fire"
    interval: 1m
    input_series:
      - series: 'dedup_janitor_task_failing{region="eu", home_region="eu", task="merge", instance="a"}'
        values: '0x9 1x29 0x20'
      - series: 'dedup_janitor_task_failing{region="eu", home_region="eu", task="merge", instance="b"}'
        values: '0x9 1x29 0x20'
      - series: 'dedup_janitor_task_failing{region="eu", home_region="eu", task="rotate", instance="a"}'
        values: '0x60'
      - series: 'dedup_janitor_task_failing{region="us", home_region="us", task="merge", instance="c"}'
        values: '0x19 1x11 0x28'
    promql_expr_test:
      - expr: count by (home_region, task) (ALERTS{alertname="DedupJanitorTaskFailing", alertstate="firing"})
        eval_time: 24m
        exp_samples: []
      - expr: count by (home_region, task) (ALERTS{alertname="DedupJanitorTaskFailing", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{home_region="eu", task="merge"}', value: 1 }
      - expr: count by (home_region, task) (ALERTS{alertname="DedupJanitorTaskFailing", alertstate="firing"})
        eval_time: 44m
        exp_samples: []
  - name: "a transaction that is open for over an hour fires; half an hour does not fire"
    interval: 1m
    input_series:
      - series: 'dedup_layout_wait_seconds{region="eu", home_region="eu", instance="a"}'
        values: '0+60x100'
      - series: 'dedup_layout_wait_seconds{region="us", home_region="us", instance="a"}'
        values: '0+60x30 0x70'
    promql_expr_test:
      - expr: count by (home_region) (ALERTS{alertname="DedupLayoutWaits", alertstate="firing"})
        eval_time: 50m
        exp_samples: []
      - expr: count by (home_region) (ALERTS{alertname="DedupLayoutWaits", alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - { labels: '{home_region="eu"}', value: 1 }
  - name: "a region that loses all traffic fires; a region that never had traffic, or a restart, does not fire"
    interval: 1m
    input_series:
      - series: 'dedup_decisions_total{region="eu", home_region="eu", topic="t", op="check", verdict="first", tier="warm", instance="a"}'
        values: '0+600x179 108000+0x59'
      - series: 'dedup_decisions_total{region="us", home_region="eu", topic="t", op="check", verdict="first", tier="warm", instance="a"}'
        values: '0+0x239'
      - series: 'dedup_decisions_total{region="ap", home_region="eu", topic="t", op="check", verdict="first", tier="warm", instance="a"}'
        values: '0+600x179 0+600x59'
    promql_expr_test:
      - expr: count by (region) (ALERTS{alertname="DedupNoTraffic", alertstate="firing"})
        eval_time: 178m
        exp_samples: []
      - expr: count by (region) (ALERTS{alertname="DedupNoTraffic", alertstate="firing"})
        eval_time: 210m
        exp_samples:
          - { labels: '{region="eu"}', value: 1 }
  - name: "an instance that cannot be scraped fires; a healthy one does not fire"
    interval: 1m
    input_series:
      - series: 'up{job="dedup", instance="a"}'
        values: '1x9 0x20'
      - series: 'up{job="dedup", instance="b"}'
        values: '1x29'
      - series: 'up{job="other", instance="c"}'
        values: '0x29'
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="DedupInstanceDown", alertstate="firing"})
        eval_time: 8m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="DedupInstanceDown", alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - { labels: '{instance="a"}', value: 1 }
      - expr: count by (job) (ALERTS{alertname="DedupNoInstances", alertstate="firing"})
        eval_time: 16m
        exp_samples: []
  - name: "a job without targets fires"
    interval: 1m
    input_series:
      - series: 'up{job="other", instance="c"}'
        values: '1x29'
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DedupNoInstances", alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - { labels: '{job="dedup"}', value: 1 }
  - name: "too many series or topics fire; counts below the limit do not fire"
    interval: 1m
    input_series:
      - series: 'dedup_decisions_total{otel_metric_overflow="true", instance="a"}'
        values: '5x30'
      - series: 'dedup_tier_up{region="eu", home_region="eu", tier="warm", instance="a"}'
        values: '1x30'
      - series: 'dedup_topics{region="us", instance="b"}'
        values: '1000x30'
      - series: 'dedup_topics_max{region="us", instance="b"}'
        values: '1000x30'
      - series: 'dedup_topics{region="ap", instance="c"}'
        values: '999x30'
      - series: 'dedup_topics_max{region="ap", instance="c"}'
        values: '1000x30'
    promql_expr_test:
      - expr: count by (region) (ALERTS{alertname="DedupCardinalityOverflow", alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{region="eu"}', value: 1 }
          - { labels: '{region="us"}', value: 1 }
  - name: "a certificate that expires within a week fires; a later expiry does not fire"
    interval: 1m
    input_series:
      - series: 'dedup_certificate_not_after_seconds{region="eu", instance="a"}'
        values: '600000x30'
      - series: 'dedup_certificate_not_after_seconds{region="us", instance="b"}'
        values: '700000x30'
    promql_expr_test:
      - expr: count by (region) (ALERTS{alertname="DedupCertificateEnds", alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{region="eu"}', value: 1 }
  - name: "connections and unsent bytes near their limits fire; lower values do not fire"
    interval: 1m
    input_series:
      - series: 'dedup_http_connections{region="eu", instance="a"}'
        values: '900x30'
      - series: 'dedup_http_connections_max{region="eu", instance="a"}'
        values: '1000x30'
      - series: 'dedup_http_connections{region="us", instance="b"}'
        values: '700x30'
      - series: 'dedup_http_connections_max{region="us", instance="b"}'
        values: '1000x30'
      - series: 'dedup_unsent_size_bytes{region="us", instance="b"}'
        values: '80x30'
      - series: 'dedup_unsent_size_max_bytes{region="us", instance="b"}'
        values: '100x30'
      - series: 'dedup_unsent_size_bytes{region="eu", instance="a"}'
        values: '70x30'
      - series: 'dedup_unsent_size_max_bytes{region="eu", instance="a"}'
        values: '100x30'
    promql_expr_test:
      - expr: count by (region) (ALERTS{alertname="DedupConnectionsNearLimit", alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{region="eu"}', value: 1 }
      - expr: count by (region) (ALERTS{alertname="DedupAnswersUntaken", alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{region="us"}', value: 1 }
  - name: "forged Redis values fire immediately; a count of zero does not fire"
    interval: 1m
    input_series:
      - series: 'dedup_hot_forged_total{region="eu"}'
        values: '0x9 1x50'
      - series: 'dedup_hot_forged_total{region="us"}'
        values: '0x60'
    promql_expr_test:
      - expr: count by (region) (ALERTS{alertname="DedupForgedValues", alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: count by (region) (ALERTS{alertname="DedupForgedValues", alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - { labels: '{region="eu"}', value: 1 }
  - name: "many false positives, full filter memory and failed loads fire; healthy filters, few tests and no filters do not fire"
    interval: 1m
    input_series:
      - series: 'dedup_filter_tests_total{region="eu", home_region="eu", instance="a"}'
        values: '0+6000x119'
      - series: 'dedup_filter_false_positives_total{region="eu", home_region="eu", instance="a"}'
        values: '0+600x119'
      - series: 'dedup_filter_tests_total{region="eu", home_region="us", instance="a"}'
        values: '0+6000x119'
      - series: 'dedup_filter_false_positives_total{region="eu", home_region="us", instance="a"}'
        values: '0+60x119'
      - series: 'dedup_filter_tests_total{region="eu", home_region="ap", instance="a"}'
        values: '0+6x119'
      - series: 'dedup_filter_false_positives_total{region="eu", home_region="ap", instance="a"}'
        values: '0+6x119'
      - series: 'dedup_filter_tests_total{region="eu", home_region="af", instance="a"}'
        values: '0+0x119'
      - series: 'dedup_filter_false_positives_total{region="eu", home_region="af", instance="a"}'
        values: '0+0x119'
      - series: 'dedup_filter_size_bytes{region="eu", home_region="eu", instance="a"}'
        values: '60x120'
      - series: 'dedup_filter_size_bytes{region="eu", home_region="us", instance="a"}'
        values: '35x120'
      - series: 'dedup_filter_size_max_bytes{region="eu", instance="a"}'
        values: '100x120'
      - series: 'dedup_filter_size_bytes{region="us", home_region="us", instance="b"}'
        values: '80x120'
      - series: 'dedup_filter_size_bytes{region="us", home_region="us", instance="c"}'
        values: '80x120'
      - series: 'dedup_filter_size_max_bytes{region="us", instance="b"}'
        values: '100x120'
      - series: 'dedup_filter_refused_total{region="eu"}'
        values: '0x59 2x60'
      - series: 'dedup_filter_refused_total{region="us"}'
        values: '3x120'
    promql_expr_test:
      - expr: count by (home_region) (ALERTS{alertname="DedupFilterFalsePositives", alertstate="firing"})
        eval_time: 110m
        exp_samples:
          - { labels: '{home_region="eu"}', value: 1 }
      - expr: count by (region) (ALERTS{alertname="DedupFilterMemoryFull", alertstate="firing"})
        eval_time: 60m
        exp_samples:
          - { labels: '{region="eu"}', value: 1 }
      - expr: count by (region) (ALERTS{alertname="DedupFiltersRefused", alertstate="firing"})
        eval_time: 66m
        exp_samples:
          - { labels: '{region="eu"}', value: 1 }
      - expr: count by (region) (ALERTS{alertname="DedupFiltersRefused", alertstate="firing"})
        eval_time: 110m
        exp_samples: []
  - name: "passed or unrecorded proxy requests fire; replayed or rejected requests do not fire"
    interval: 1m
    input_series:
      - series: 'dedup_proxy_requests_total{region="eu", outcome="passed", instance="a"}'
        values: '0x20 3x40'
      - series: 'dedup_proxy_requests_total{region="us", outcome="unrecorded", instance="b"}'
        values: '0x20 1x40'
      - series: 'dedup_proxy_requests_total{region="ap", outcome="replayed", instance="c"}'
        values: '0+10x60'
      - series: 'dedup_proxy_requests_total{region="ap", outcome="service-away", instance="c"}'
        values: '0+10x60'
    promql_expr_test:
      - expr: count by (region) (ALERTS{alertname="DedupProxyUnguarded", alertstate="firing"})
        eval_time: 26m
        exp_samples:
          - { labels: '{region="eu"}', value: 1 }
          - { labels: '{region="us"}', value: 1 }
      - expr: count by (region) (ALERTS{alertname="DedupProxyUnguarded", alertstate="firing"})
        eval_time: 50m
        exp_samples: []
  - name: "a stuck journal fires unless its home is unreachable; conflicts fire until they are acknowledged"
    interval: 1m
    input_series:
      - series: 'dedup_journal_age_seconds{region="eu", home_region="us", instance="a"}'
        values: '0+60x60'
      - series: 'dedup_journal_age_seconds{region="eu", home_region="ap", instance="a"}'
        values: '0+60x60'
      - series: 'dedup_tier_up{region="eu", home_region="us", tier="warm", instance="a"}'
        values: '1x60'
      - series: 'dedup_tier_up{region="eu", home_region="ap", tier="warm", instance="a"}'
        values: '0x60'
      - series: 'dedup_conflicts{region="us", home_region="us", instance="b"}'
        values: '0x10 3x20 0x30'
      - series: 'dedup_conflicts{region="eu", home_region="eu", instance="a"}'
        values: '0x60'
    promql_expr_test:
      - expr: count by (home_region) (ALERTS{alertname="DedupJournalStuck", alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - { labels: '{home_region="us"}', value: 1 }
      - expr: count by (home_region) (ALERTS{alertname="DedupConflicts", alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{home_region="us"}', value: 1 }
      - expr: count by (home_region) (ALERTS{alertname="DedupConflicts", alertstate="firing"})
        eval_time: 45m
        exp_samples: []
  - name: "an unfinished move fires once after 6 hours, across its states, until it ends; a shorter move does not fire"
    interval: 2m
    input_series:
      - series: 'dedup_unfinished_moves{region="eu", home_region="eu", prefix="pay", state="copied", instance="a"}'
        values: '1x100 stale'
      - series: 'dedup_unfinished_moves{region="eu", home_region="eu2", prefix="pay", state="receiving", instance="a"}'
        values: '1x100 stale'
      - series: 'dedup_unfinished_moves{region="eu", home_region="eu", prefix="pay", state="switched", instance="a"}'
        values: '_x100 1x90 stale'
      - series: 'dedup_unfinished_moves{region="us", home_region="us", prefix="us", state="copying", instance="b"}'
        values: '1x150 0x50'
    promql_expr_test:
      - expr: count by (prefix) (ALERTS{alertname="DedupMoveUnfinished", alertstate="firing"})
        eval_time: 350m
        exp_samples: []
      - expr: count by (prefix) (ALERTS{alertname="DedupMoveUnfinished", alertstate="firing"})
        eval_time: 370m
        exp_samples:
          - { labels: '{prefix="pay"}', value: 1 }
      - expr: count by (prefix) (ALERTS{alertname="DedupMoveUnfinished", alertstate="firing"})
        eval_time: 390m
        exp_samples: []
  - name: "a possible loss fires once for all instances, with its period, until it is acknowledged"
    interval: 1m
    input_series:
      - series: 'dedup_possible_loss{region="eu", home_region="eu", from="10:00", until="10:01", instance="a"}'
        values: '1x10 stale'
      - series: 'dedup_possible_loss{region="us", home_region="eu", from="10:00", until="10:01", instance="b"}'
        values: '1x10 stale'
    promql_expr_test:
      - expr: count by (home_region, from, until) (ALERTS{alertname="DedupPossibleLoss", alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - { labels: '{home_region="eu", from="10:00", until="10:01"}', value: 1 }
      - expr: count by (home_region) (ALERTS{alertname="DedupPossibleLoss", alertstate="firing"})
        eval_time: 15m
        exp_samples: []
  - name: "missing claim gauges fire for a home that is up; a short gap, a home that is down and a home of another region do not fire"
    interval: 1m
    input_series:
      # Only the claims are missing, until minute 40.
      - series: 'dedup_tier_up{region="eu", home_region="eu", tier="warm", instance="a"}'
        values: '1x60'
      - series: 'dedup_open_segment_age_seconds{region="eu", home_region="eu", instance="a"}'
        values: '1x60'
      - series: 'dedup_open_claims{region="eu", home_region="eu", topic="other", state="in_doubt", instance="a"}'
        values: '0x10 stale _x28 0x20'
      # A shard loses all its gauges.
      - series: 'dedup_tier_up{region="eu", home_region="eu2", tier="warm", instance="a"}'
        values: '1x60'
      - series: 'dedup_open_segment_age_seconds{region="eu", home_region="eu2", instance="a"}'
        values: '1x10 stale'
      - series: 'dedup_open_claims{region="eu", home_region="eu2", topic="other", state="in_doubt", instance="a"}'
        values: '0x10 stale'
      # A home never had any.
      - series: 'dedup_tier_up{region="us", home_region="us", tier="warm", instance="b"}'
        values: '1x60'
      # A short gap.
      - series: 'dedup_tier_up{region="eu", home_region="eu3", tier="warm", instance="a"}'
        values: '1x60'
      - series: 'dedup_open_segment_age_seconds{region="eu", home_region="eu3", instance="a"}'
        values: '1x60'
      - series: 'dedup_open_claims{region="eu", home_region="eu3", topic="other", state="in_doubt", instance="a"}'
        values: '0x22 stale _x4 0x32'
      # A home that is down.
      - series: 'dedup_tier_up{region="eu", home_region="eu4", tier="warm", instance="a"}'
        values: '1x10 0x49'
      - series: 'dedup_open_segment_age_seconds{region="eu", home_region="eu4", instance="a"}'
        values: '1x10 stale'
      - series: 'dedup_open_claims{region="eu", home_region="eu4", topic="other", state="in_doubt", instance="a"}'
        values: '0x10 stale'
      # Another Prometheus monitors the region of this home.
      - series: 'dedup_tier_up{region="eu", home_region="ap", tier="warm", instance="a"}'
        values: '1x60'
      # One of two instances still counts.
      - series: 'dedup_tier_up{region="af", home_region="af", tier="warm", instance="c"}'
        values: '1x60'
      - series: 'dedup_tier_up{region="af", home_region="af", tier="warm", instance="d"}'
        values: '1x60'
      - series: 'dedup_open_segment_age_seconds{region="af", home_region="af", instance="c"}'
        values: '1x60'
      - series: 'dedup_open_claims{region="af", home_region="af", topic="other", state="in_doubt", instance="d"}'
        values: '0x60'
    promql_expr_test:
      - expr: count by (home_region) (ALERTS{alertname="DedupClaimGaugesMissing", alertstate="firing"})
        eval_time: 8m
        exp_samples: []
      - expr: count by (home_region) (ALERTS{alertname="DedupClaimGaugesMissing", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{home_region="eu"}', value: 1 }
          - { labels: '{home_region="eu2"}', value: 1 }
          - { labels: '{home_region="us"}', value: 1 }
      - expr: count by (home_region) (ALERTS{alertname="DedupClaimGaugesMissing", alertstate="firing"})
        eval_time: 50m
        exp_samples:
          - { labels: '{home_region="eu2"}', value: 1 }
          - { labels: '{home_region="us"}', value: 1 }
