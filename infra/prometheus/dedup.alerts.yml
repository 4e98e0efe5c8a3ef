# Alerts for dedup. They need the recording rules in dedup.rules.yml.
# `runbook_url` points to each alert's entry in the runbook. docs/operate/monitoring.md shows how to make it a full URL.
# "Baseline" means the 24 hours that ended an hour ago.
# dedup.rules.yml explains "Generated from". Alerts that need a lasting rate use plain rate(): one sample cannot fire them.
groups:
  - name: dedup_alerts
    rules:
      - alert: DedupDuplicateRateJump
        expr: |
          (
            region_topic:dedup_duplicate:rate5m / region_topic:dedup_first:rate5m
            > 3 * region_topic:dedup_duplicate:rate_past / region_topic:dedup_first:rate_past
          )
          and region_topic:dedup_duplicate:ratio_rate5m - region_topic:dedup_duplicate:ratio_past > 0.1
          and region_topic:dedup_judged:rate5m > 1
        for: 5m
        keep_firing_for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Duplicates on topic {{ $labels.topic }} in {{ $labels.region }} are over three times the baseline"
          description: "Clients in {{ $labels.region }} send far more duplicates per new key than over the past day, which usually means a retry storm. The duplicates are still detected. Find the client that retries."
          runbook_url: docs/operate/runbook.md#dedupduplicateratejump
      - alert: DedupDuplicateRateFell
        expr: |
          region_topic:dedup_duplicate:ratio_rate5m < 0.1 * region_topic:dedup_duplicate:ratio_past
          and region_topic:dedup_duplicate:ratio_past * region_topic:dedup_judged:rate5m * 300 > 20
        for: 15m
        keep_firing_for: 5m
        labels: { severity: page }
        annotations:
          summary: "Duplicates on topic {{ $labels.topic }} in {{ $labels.region }} have almost stopped"
          description: "The baseline predicts more than 20 duplicates per five minutes, but less than a tenth of that arrives. If a client changed its key format, duplicates go undetected and work runs twice."
          runbook_url: docs/operate/runbook.md#dedupduplicateratefell
      - alert: DedupHomeUnreachable
        expr: region_home:dedup_home_up:max == 0
        for: 1m
        keep_firing_for: 2m
        labels: { severity: page }
        annotations:
          summary: "Region {{ $labels.region }} cannot reach the database of home {{ $labels.home_region }}"
          description: "No instance in {{ $labels.region }} can use the Postgres of {{ $labels.home_region }}, and dedup doctor names the cause. Requests for its keys return 503, except for cached duplicates and topics that allow a fallback home."
          runbook_url: docs/operate/runbook.md#deduphomeunreachable
      - alert: DedupPossibleLoss
        expr: max by (home_region, from, until) (dedup_possible_loss) > 0
        labels: { severity: page }
        annotations:
          summary: "Home {{ $labels.home_region }} may have lost the keys from {{ $labels.from }} to {{ $labels.until }}"
          description: "A failover or restore has undone commits, so keys granted or completed in that period can be accepted again. Check them in your application, then acknowledge the loss with dedup recover --home {{ $labels.home_region }}."
          runbook_url: docs/operate/runbook.md#deduppossibleloss
      - alert: DedupStandbysLost
        # The wait covers a standby's restart, or the old primary's return as a standby. A home without a primary has no gauge.
        expr: max by (home_region) (dedup_standbys_lost) > 0
        for: 15m
        keep_firing_for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Home {{ $labels.home_region }} has lost a synchronous standby"
          description: "Either a listed standby is not connected, and the home stops serving once too few are left. Or synchronous_standby_names was emptied in the past week, and a failover would lose keys. The console shows which."
          runbook_url: docs/operate/runbook.md#dedupstandbyslost
      - alert: DedupWalArchiveFailing
        # The wait covers a failover, after which the new primary has to catch up.
        expr: max by (home_region) (dedup_wal_archive_failing) > 0
        for: 15m
        keep_firing_for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The WAL archive of home {{ $labels.home_region }} is failing"
          description: "Postgres cannot archive its write-ahead log, or has fallen behind. A restore would lose recent keys, and the unarchived WAL fills the disk. The Postgres log names the cause."
          runbook_url: docs/operate/runbook.md#dedupwalarchivefailing
      - alert: DedupRedisDown
        expr: max by (region) (dedup_tier_up{tier="hot"}) == 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Redis is unavailable in {{ $labels.region }}"
          description: "No instance in {{ $labels.region }} can use Redis. Verdicts stay correct, but more duplicates need a database call."
          runbook_url: docs/operate/runbook.md#dedupredisdown
      - alert: DedupHotTierUseless
        expr: |
          region:dedup_duplicate_cached:ratio_rate5m < 0.2
          and on (region) sum by (region) (region_tier:dedup_duplicate:rate5m) > 5
          and on (region) max by (region) (dedup_tier_up{tier="hot"}) == 1
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: "Cache hit rate for duplicates in {{ $labels.region }} is below 20%"
          description: "Process memory and Redis serve less than 20% of the duplicates in {{ $labels.region }}. The caches are too small, or duplicates arrive after their cache entries expire."
          runbook_url: docs/operate/runbook.md#deduphottieruseless
      - alert: DedupLeaseTakeoversRising
        expr: |
          region:dedup_takeover:rate5m > 0.05
          and region:dedup_takeover:rate5m > 3 * region:dedup_takeover:rate_past
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "Lease takeovers in {{ $labels.region }} are over three times the baseline"
          description: "Workers are crashing, or their work takes longer than the lease. Each takeover runs the work again."
          runbook_url: docs/operate/runbook.md#dedupleasetakeoversrising
      - alert: DedupLeasesLost
        expr: |
          sum by (region) (rate(dedup_lease_lost_total[5m])) > 0.02
          and
          sum by (region) (rate(dedup_lease_lost_total[5m]))
          / sum by (region) (rate(dedup_decisions_total{op=~"complete|release|extend"}[5m])) > 0.01
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "Over 1% of complete, release and extend calls in {{ $labels.region }} have lost their lease"
          description: "Workers are finishing claims that another worker has taken over. The work ran twice unless the downstream system checks the fence."
          runbook_url: docs/operate/runbook.md#dedupleaseslost
      - alert: DedupOpenClaimsAgeing
        expr: max by (home_region, topic) (dedup_open_claim_age_seconds) > 43200
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "A claim on topic {{ $labels.topic }} in home {{ $labels.home_region }} has been open for over 12 hours"
          description: "The oldest open claim is {{ $value | humanizeDuration }} old. Its worker keeps extending the lease, or it crashed and the message was not redelivered."
          runbook_url: docs/operate/runbook.md#dedupopenclaimsageing
      - alert: DedupClaimsAbandoned
        expr: max by (home_region, topic) (dedup_open_claims{state="lapsed"}) > 10
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: "Expired claims on topic {{ $labels.topic }} in home {{ $labels.home_region }} are not being retried"
          description: "{{ $value }} claims have expired without a takeover. Their workers stopped and the messages have not been redelivered."
          runbook_url: docs/operate/runbook.md#dedupclaimsabandoned
      - alert: DedupInDoubt
        expr: max by (home_region, topic) (dedup_open_claims{state="in_doubt"}) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "Claims on topic {{ $labels.topic }} in home {{ $labels.home_region }} remain in doubt"
          description: "{{ $value }} claims expired or failed on a topic that holds them. Their keys are blocked until a consumer verifies them, or an operator runs dedup keys resolve."
          runbook_url: docs/operate/runbook.md#dedupindoubt
      - alert: DedupExhausted
        expr: max by (home_region, topic) (dedup_open_claims{state="exhausted"}) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "Keys on topic {{ $labels.topic }} in home {{ $labels.home_region }} have used all their attempts"
          description: "{{ $value }} keys have reached the topic's max_attempts and cannot be claimed. Look for their messages in the dead-letter queue."
          runbook_url: docs/operate/runbook.md#dedupexhausted
      - alert: DedupClaimGaugesMissing
        # A region reports gauges only for its own homes. Such a home has the region's name, or has had gauges in the past day.
        # A home without open claims still reports them as 0, under topic="other".
        expr: |
          (
            group by (region, home_region) (dedup_open_segment_age_seconds)
            or region_home:dedup_home_up:max == 1 and on (region, home_region) (
              label_replace(group by (region) (region_home:dedup_home_up:max), "home_region", "$1", "region", "(.+)")
              or group by (region, home_region) (last_over_time(dedup_open_segment_age_seconds[1d]))
            )
          )
          unless on (home_region) dedup_open_claims
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "The open claims of home {{ $labels.home_region }} are not being counted"
          description: "The home is up, but no instance in {{ $labels.region }} reports dedup_open_claims for it. The alerts for claims that are in doubt, exhausted or abandoned cannot fire."
          runbook_url: docs/operate/runbook.md#dedupclaimgaugesmissing
      - alert: DedupUndecidedFast
        expr: |
          region:dedup_undecided:ratio_rate1h > 14.4 * 0.001
          and region:dedup_undecided:ratio_rate5m > 14.4 * 0.001
          and region:dedup_undecided:rate5m > 0.01
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "503 rate in {{ $labels.region }} is above 1.44% over one hour"
          description: "At this rate, 503 responses use 2% of the monthly error budget (0.1% of requests) in one hour. Break down dedup_undecided_total by home_region and code to find the cause."
          runbook_url: docs/operate/runbook.md#dedupundecidedfast
      - alert: DedupUndecidedSlow
        expr: |
          region:dedup_undecided:ratio_rate6h > 6 * 0.001
          and region:dedup_undecided:ratio_rate30m > 6 * 0.001
          and region:dedup_undecided:rate30m > 0.01
        for: 15m
        labels: { severity: page }
        annotations:
          summary: "503 rate in {{ $labels.region }} is above 0.6% over six hours"
          description: "At this rate, 503 responses use 5% of the monthly error budget (0.1% of requests) in six hours. Break down dedup_undecided_total by home_region and code to find the cause."
          runbook_url: docs/operate/runbook.md#dedupundecidedslow
      - alert: DedupUndecidedLong
        expr: |
          region:dedup_undecided:ratio_rate3d > 1 * 0.001
          and region:dedup_undecided:ratio_rate6h > 1 * 0.001
          and region:dedup_undecided:rate6h > 0.01
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "503 rate in {{ $labels.region }} is above 0.1% over three days"
          description: "At this rate, 503 responses use 10% of the monthly error budget (0.1% of requests) in three days. Break down dedup_undecided_total by home_region and code to find the cause."
          runbook_url: docs/operate/runbook.md#dedupundecidedlong
      - alert: DedupOutcomesUnknown
        expr: sum by (home_region) (rate(dedup_home_unknown_outcomes_total[5m])) > 0.1
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "Database calls to home {{ $labels.home_region }} are not being confirmed"
          description: "Calls to {{ $labels.home_region }} get no confirmation in time. Likely causes are a network fault, a Postgres crash, or commits that wait for a synchronous standby."
          runbook_url: docs/operate/runbook.md#dedupoutcomesunknown
      - alert: DedupHeldKeys
        expr: sum by (home_region) (rate(dedup_held_keys_total[5m])) > 1
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "An open transaction is locking keys in home {{ $labels.home_region }}"
          description: "A transaction in the database of {{ $labels.home_region }} has locked keys that other clients need. Their requests fail with key-busy."
          runbook_url: docs/operate/runbook.md#dedupheldkeys
      - alert: DedupPoolWait
        expr: histogram_quantile(0.99, sum by (region, home_region, le) (rate(dedup_pool_wait_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "Requests in {{ $labels.region }} are queueing for home {{ $labels.home_region }}"
          description: "The p99 queue wait for a database call is above 250 ms. The home database is slow or overloaded."
          runbook_url: docs/operate/runbook.md#deduppoolwait
      - alert: DedupRotationLate
        expr: max by (home_region) (dedup_open_segment_age_seconds) > 93600
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "The open segment of home {{ $labels.home_region }} is over 26 hours old"
          description: "Segments rotate daily by default. The janitor for {{ $labels.home_region }} is not running, or a long transaction is blocking the rotation."
          runbook_url: docs/operate/runbook.md#deduprotationlate
      - alert: DedupTaskPanicked
        # Generated from: sum by (region, task) (increase(dedup_task_panics_total[1h])) > 0
        expr: |
          sum by (region, task) (
            (
              # Series that are new, or whose process has restarted under the same name.
              last_over_time(dedup_task_panics_total[1h])
              unless (
                dedup_task_panics_total offset 1h
                unless timestamp(dedup_task_panics_total) > on (job, instance) group_left ()
                  max by (job, instance) (process_start_time_seconds{region!=""} != process_start_time_seconds{region!=""} offset 1h)
              )
              # The process was scraped before, or has just started.
              and on (job, instance) (
                process_start_time_seconds{region!=""} offset 1h
                or min_over_time(process_start_time_seconds{region!=""}[1h]) > time() - 3600 - 60
              )
            )
            unless resets(dedup_task_panics_total[1h]) > 0
            or increase(dedup_task_panics_total[1h])
          ) > 0
        labels: { severity: ticket }
        annotations:
          summary: "Background task {{ $labels.task }} panicked in {{ $labels.region }}"
          description: "This is a bug in dedup. Either the affected requests returned claim-outcome-unknown, or the process exited. The log has the source location."
          runbook_url: docs/operate/runbook.md#deduptaskpanicked
      - alert: DedupLogLinesDropped
        # Generated from: sum by (region, instance) (increase(dedup_log_lines_dropped_total[15m])) > 0
        expr: |
          sum by (region, instance) (
            (
              # Series that are new, or whose process has restarted under the same name.
              last_over_time(dedup_log_lines_dropped_total[15m])
              unless (
                dedup_log_lines_dropped_total offset 15m
                unless timestamp(dedup_log_lines_dropped_total) > on (job, instance) group_left ()
                  max by (job, instance) (process_start_time_seconds{region!=""} != process_start_time_seconds{region!=""} offset 15m)
              )
              # The process was scraped before, or has just started.
              and on (job, instance) (
                process_start_time_seconds{region!=""} offset 15m
                or min_over_time(process_start_time_seconds{region!=""}[15m]) > time() - 900 - 60
              )
            )
            unless resets(dedup_log_lines_dropped_total[15m]) > 0
            or increase(dedup_log_lines_dropped_total[15m])
          ) > 0
        labels: { severity: ticket }
        annotations:
          summary: "Instance {{ $labels.instance }} in {{ $labels.region }} is dropping log lines"
          description: "The log disk is full, or the log reader has stopped or is too slow. Requests are not affected, but the log is incomplete."
          runbook_url: docs/operate/runbook.md#deduploglinesdropped
      - alert: DedupConnectionsNearLimit
        expr: |
          max by (region, instance) (dedup_http_connections)
          > 0.8 * max by (region, instance) (dedup_http_connections_max)
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Instance {{ $labels.instance }} in {{ $labels.region }} is above 80% of its connection limit"
          description: "At limits.open_connections, new connections wait to be accepted. This includes health checks."
          runbook_url: docs/operate/runbook.md#dedupconnectionsnearlimit
      - alert: DedupCertificateEnds
        expr: min by (region, instance) (dedup_certificate_not_after_seconds) - time() < 7 * 86400
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The TLS certificate of {{ $labels.instance }} in {{ $labels.region }} expires within 7 days"
          description: "Clients cannot connect after it expires. Replace the files at tls.certificate and tls.key. The instance reloads them automatically."
          runbook_url: docs/operate/runbook.md#dedupcertificateends
      - alert: DedupAnswersUntaken
        expr: |
          max by (region, instance) (dedup_unsent_size_bytes)
          > 0.75 * max by (region, instance) (dedup_unsent_size_max_bytes)
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Clients of {{ $labels.instance }} in {{ $labels.region }} are not reading their responses"
          description: "Unsent responses use over 75% of limits.unsent_bytes. Batch and list requests may return 503 overloaded until the clients catch up or are disconnected (limits.stalled_ms)."
          runbook_url: docs/operate/runbook.md#dedupanswersuntaken
      - alert: DedupJanitorTaskFailing
        expr: max by (home_region, task) (dedup_janitor_task_failing) > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "The janitor's task {{ $labels.task }} is failing in home {{ $labels.home_region }}"
          description: "The janitor keeps retrying the task, and its other tasks still run. The console and dedup doctor show the error."
          runbook_url: docs/operate/runbook.md#dedupjanitortaskfailing
      - alert: DedupLayoutWaits
        expr: max by (home_region) (dedup_layout_wait_seconds) > 3600
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "A transaction has blocked maintenance in home {{ $labels.home_region }} for over an hour"
          description: "The janitor cannot rotate, archive or remove segments, or build their filters, until the transaction ends. Claims are not affected."
          runbook_url: docs/operate/runbook.md#deduplayoutwaits
      - alert: DedupPartitionsAheadLow
        expr: |
          max by (home_region) (dedup_segments{state="prepared"}) == 0
          and max by (home_region) (dedup_open_segment_age_seconds) > 72000
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "Home {{ $labels.home_region }} has no prepared segment"
          description: "The open segment is due for rotation within four hours, and no segment is prepared to replace it."
          runbook_url: docs/operate/runbook.md#deduppartitionsaheadlow
      - alert: DedupFilterFalsePositives
        expr: |
          sum by (home_region) (rate(dedup_filter_false_positives_total[30m]))
          / sum by (home_region) (rate(dedup_filter_tests_total[30m])) > 0.03
          and sum by (home_region) (rate(dedup_filter_tests_total[30m])) > 10
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: "Bloom filter false positives in home {{ $labels.home_region }} are above 3%"
          description: "The false positive rate is {{ $value | humanizePercentage }}, and the default target is 1%. Verdicts stay correct, but each false positive costs a database lookup."
          runbook_url: docs/operate/runbook.md#dedupfilterfalsepositives
      - alert: DedupFilterMemoryFull
        expr: |
          max by (region) (sum by (region, instance) (dedup_filter_size_bytes))
          > 0.9 * max by (region) (dedup_filter_size_max_bytes)
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "Bloom filters in {{ $labels.region }} use over 90% of their memory limit"
          description: "Filters that do not fit in filters.bytes are not loaded, so the database searches their segments for every key."
          runbook_url: docs/operate/runbook.md#dedupfiltermemoryfull
      - alert: DedupFiltersRefused
        # Generated from: sum by (region) (increase(dedup_filter_refused_total[15m])) > 0
        expr: |
          sum by (region) (
            (
              # Series that are new, or whose process has restarted under the same name.
              last_over_time(dedup_filter_refused_total[15m])
              unless (
                dedup_filter_refused_total offset 15m
                unless timestamp(dedup_filter_refused_total) > on (job, instance) group_left ()
                  max by (job, instance) (process_start_time_seconds{region!=""} != process_start_time_seconds{region!=""} offset 15m)
              )
              # The process was scraped before, or has just started.
              and on (job, instance) (
                process_start_time_seconds{region!=""} offset 15m
                or min_over_time(process_start_time_seconds{region!=""}[15m]) > time() - 900 - 60
              )
            )
            unless resets(dedup_filter_refused_total[15m]) > 0
            or increase(dedup_filter_refused_total[15m])
          ) > 0
        labels: { severity: ticket }
        annotations:
          summary: "A Bloom filter failed to load in {{ $labels.region }}"
          description: "The filter is incomplete, corrupt or from another home. Verdicts stay correct, but the database searches its segment for every key."
          runbook_url: docs/operate/runbook.md#dedupfiltersrefused
      - alert: DedupNoTraffic
        expr: region:dedup_question:rate5m == 0 and region:dedup_question:rate_past > 1
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "Region {{ $labels.region }} is receiving no traffic"
          description: "The region averaged more than one request per second over the past day and has none at present. Check its clients, load balancer and DNS."
          runbook_url: docs/operate/runbook.md#dedupnotraffic
      - alert: DedupInstanceDown
        # A target of the job dedup, a target of another job that served dedup's metrics, or an instance that pushed them.
        # Pushes have no `up`. A silent instance counts only while its region has fewer instances than usual (the
        # median), because a rolling update replaces instances under new names.
        expr: |
          up{job="dedup"} == 0
          or (up == 0 and on (job, instance) present_over_time(dedup_tier_up[1h]))
          or (
            group by (region, job, instance) (present_over_time(dedup_tier_up[1h]))
            unless on (job, instance) present_over_time(dedup_tier_up[2m])
            unless on (job, instance) present_over_time(up[1h])
            unless on (region) (
              count by (region) (group by (region, job, instance) (present_over_time(dedup_tier_up[2m])))
              >= quantile_over_time(0.5, count by (region) (group by (region, job, instance) (dedup_tier_up))[2h:1m])
            )
          )
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "Prometheus receives no metrics from {{ $labels.instance }}"
          description: "The instance is down, the scrape address is wrong, the scrape needs a token, or its OTLP exports fail."
          runbook_url: docs/operate/runbook.md#dedupinstancedown
      - alert: DedupNoInstances
        # Failed scrapes already page as DedupInstanceDown.
        expr: label_replace(absent(dedup_tier_up), "job", "dedup", "", "") unless on () up{job="dedup"} == 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "Prometheus has no dedup metrics"
          description: "No instance is scraped or pushes its metrics, so the service is not monitored."
          runbook_url: docs/operate/runbook.md#dedupnoinstances
      - alert: DedupCardinalityOverflow
        # An overflow series has no region label, so the region comes from its instance.
        expr: |
          group by (region) (dedup_tier_up and on (job, instance) {__name__=~"dedup_.+", otel_metric_overflow="true"})
          or max by (region) (dedup_topics) >= max by (region) (dedup_topics_max)
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Region {{ $labels.region }} has reached its limit of topic labels"
          description: "Topics beyond telemetry.topics_max share the label 'other', so dashboards and alerts cannot distinguish them."
          runbook_url: docs/operate/runbook.md#dedupcardinalityoverflow
      - alert: DedupForgedValues
        # Generated from: sum by (region) (increase(dedup_hot_forged_total[1h])) > 0
        expr: |
          sum by (region) (
            (
              # Series that are new, or whose process has restarted under the same name.
              last_over_time(dedup_hot_forged_total[1h])
              unless (
                dedup_hot_forged_total offset 1h
                unless timestamp(dedup_hot_forged_total) > on (job, instance) group_left ()
                  max by (job, instance) (process_start_time_seconds{region!=""} != process_start_time_seconds{region!=""} offset 1h)
              )
              # The process was scraped before, or has just started.
              and on (job, instance) (
                process_start_time_seconds{region!=""} offset 1h
                or min_over_time(process_start_time_seconds{region!=""}[1h]) > time() - 3600 - 60
              )
            )
            unless resets(dedup_hot_forged_total[1h]) > 0
            or increase(dedup_hot_forged_total[1h])
          ) > 0
        labels: { severity: ticket }
        annotations:
          summary: "Redis in {{ $labels.region }} contains values that fail authentication"
          description: "Another program, or an instance with a different secret, writes to this deployment's Redis keys. The values are ignored, so verdicts stay correct."
          runbook_url: docs/operate/runbook.md#dedupforgedvalues
      - alert: DedupProxyUnguarded
        # Generated from: sum by (region) (increase(dedup_proxy_requests_total{outcome=~"passed|unrecorded"}[10m])) > 0
        expr: |
          sum by (region) (
            (
              # Series that are new, or whose process has restarted under the same name.
              last_over_time(dedup_proxy_requests_total{outcome=~"passed|unrecorded"}[10m])
              unless (
                dedup_proxy_requests_total{outcome=~"passed|unrecorded"} offset 10m
                unless timestamp(dedup_proxy_requests_total{outcome=~"passed|unrecorded"}) > on (job, instance) group_left ()
                  max by (job, instance) (process_start_time_seconds{region!=""} != process_start_time_seconds{region!=""} offset 10m)
              )
              # The process was scraped before, or has just started.
              and on (job, instance) (
                process_start_time_seconds{region!=""} offset 10m
                or min_over_time(process_start_time_seconds{region!=""}[10m]) > time() - 600 - 60
              )
            )
            unless resets(dedup_proxy_requests_total{outcome=~"passed|unrecorded"}[10m]) > 0
            or increase(dedup_proxy_requests_total{outcome=~"passed|unrecorded"}[10m])
          ) > 0
        labels: { severity: page }
        annotations:
          summary: "A proxy in {{ $labels.region }} is handling requests without idempotency protection"
          description: "The proxy forwarded requests without a verdict, or could not store their responses. A retry of such a request may run again on the backend."
          runbook_url: docs/operate/runbook.md#dedupproxyunguarded
      - alert: DedupJournalStuck
        expr: |
          max by (region, home_region) (dedup_journal_age_seconds) > 600
          and on (region, home_region) max by (region, home_region) (dedup_tier_up{tier="warm"}) == 1
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "Home {{ $labels.home_region }} is reachable but is not applying the journal from {{ $labels.region }}"
          description: "Grants that {{ $labels.region }} made on behalf of {{ $labels.home_region }} have waited over 10 minutes for delivery. Until they arrive, other regions may grant the same keys again."
          runbook_url: docs/operate/runbook.md#dedupjournalstuck
      - alert: DedupConflicts
        expr: max by (home_region) (dedup_conflicts) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Keys of home {{ $labels.home_region }} were granted twice"
          description: "Two homes granted the same key independently, so its work may have run twice. Review the conflicts with dedup conflicts list, then acknowledge them."
          runbook_url: docs/operate/runbook.md#dedupconflicts
      - alert: DedupMoveUnfinished
        # Without `state` and `home_region`, one move is one alert, and its steps do not restart the timer.
        expr: max by (region, prefix) (dedup_unfinished_moves) > 0
        for: 6h
        labels: { severity: ticket }
        annotations:
          summary: "The move of prefix {{ $labels.prefix }} has been unfinished for 6 hours"
          description: "Unless the command is still running, repeat dedup reshard --prefix {{ $labels.prefix }}. Before the switch, --cancel abandons the move. Archiving, imports and forget jobs can be blocked until then."
          runbook_url: docs/operate/runbook.md#dedupmoveunfinished
