# Recording rules, named level:metric:operation. Each ratio divides two sums. Never average ratios.
# Rules that end in _past hold the baseline: the 24 hours that ended an hour ago.
# rate() skips the first sample of a new series, so infra/grafana/build.py expands each "Generated from" comment into
# an expression that counts it. Edit the comment and run that script. infra/grafana/boards/promql.py has the reasons.
groups:
  - name: dedup_duplicates
    rules:
      # REST plus SQL. Every instance in a region reports the same SQL counts, so store_rate() takes them once.
      # Only REST series have the label `op`, so `or` keeps both sides, and either may be missing.
      - record: region_home_topic:dedup_first:rate5m
        # Generated from: sum by (region, home_region, topic) (rate(dedup_decisions_total{op=~"check|claim", verdict="first"}[5m]) or store_rate(dedup_sql_decisions_total{verdict="first"}[5m]))
        expr: |
          sum by (region, home_region, topic) (
            (
              (
                # Series that are new, or whose process has restarted under the same name.
                last_over_time(dedup_decisions_total{op=~"check|claim", verdict="first"}[5m])
                unless (
                  dedup_decisions_total{op=~"check|claim", verdict="first"} offset 5m
                  unless timestamp(dedup_decisions_total{op=~"check|claim", verdict="first"}) > on (job, instance) group_left ()
                    max by (job, instance) (process_start_time_seconds{region!=""} != process_start_time_seconds{region!=""} offset 5m)
                )
                # The process was scraped before, or has just started.
                and on (job, instance) (
                  process_start_time_seconds{region!=""} offset 5m
                  or min_over_time(process_start_time_seconds{region!=""}[5m]) > time() - 300 - 60
                )
              )
              unless resets(dedup_decisions_total{op=~"check|claim", verdict="first"}[5m]) > 0
            ) / 300
            or rate(dedup_decisions_total{op=~"check|claim", verdict="first"}[5m])
            or max by (region, home_region, topic, verdict, tier) (
              rate(dedup_sql_decisions_total{verdict="first"}[5m])
              unless (resets(dedup_sql_decisions_total{verdict="first"}[5m]) > 0 and on (job, instance) changes(process_start_time_seconds{region!=""}[5m]) > 0)
            )
          )
      - record: region_home_topic:dedup_duplicate:rate5m
        # Generated from: sum by (region, home_region, topic) (rate(dedup_decisions_total{op=~"check|claim", verdict="duplicate"}[5m]) or store_rate(dedup_sql_decisions_total{verdict="duplicate"}[5m]))
        expr: |
          sum by (region, home_region, topic) (
            (
              (
                # Series that are new, or whose process has restarted under the same name.
                last_over_time(dedup_decisions_total{op=~"check|claim", verdict="duplicate"}[5m])
                unless (
                  dedup_decisions_total{op=~"check|claim", verdict="duplicate"} offset 5m
                  unless timestamp(dedup_decisions_total{op=~"check|claim", verdict="duplicate"}) > on (job, instance) group_left ()
                    max by (job, instance) (process_start_time_seconds{region!=""} != process_start_time_seconds{region!=""} offset 5m)
                )
                # The process was scraped before, or has just started.
                and on (job, instance) (
                  process_start_time_seconds{region!=""} offset 5m
                  or min_over_time(process_start_time_seconds{region!=""}[5m]) > time() - 300 - 60
                )
              )
              unless resets(dedup_decisions_total{op=~"check|claim", verdict="duplicate"}[5m]) > 0
            ) / 300
            or rate(dedup_decisions_total{op=~"check|claim", verdict="duplicate"}[5m])
            or max by (region, home_region, topic, verdict, tier) (
              rate(dedup_sql_decisions_total{verdict="duplicate"}[5m])
              unless (resets(dedup_sql_decisions_total{verdict="duplicate"}[5m]) > 0 and on (job, instance) changes(process_start_time_seconds{region!=""}[5m]) > 0)
            )
          )
      - record: region_home_topic:dedup_duplicate:ratio_rate5m
        expr: |
          region_home_topic:dedup_duplicate:rate5m
          / ((region_home_topic:dedup_first:rate5m + region_home_topic:dedup_duplicate:rate5m) > 0)
      - record: region_topic:dedup_first:rate5m
        expr: sum by (region, topic) (region_home_topic:dedup_first:rate5m)
      - record: region_topic:dedup_duplicate:rate5m
        expr: sum by (region, topic) (region_home_topic:dedup_duplicate:rate5m)
      - record: region_topic:dedup_judged:rate5m
        expr: region_topic:dedup_first:rate5m + region_topic:dedup_duplicate:rate5m
      - record: region_topic:dedup_duplicate:ratio_rate5m
        expr: region_topic:dedup_duplicate:rate5m / (region_topic:dedup_judged:rate5m > 0)
      # The baseline: average the rates first, then divide them.
      - record: region_topic:dedup_first:rate_past
        expr: avg_over_time(region_topic:dedup_first:rate5m[1d] offset 1h)
      - record: region_topic:dedup_duplicate:rate_past
        expr: avg_over_time(region_topic:dedup_duplicate:rate5m[1d] offset 1h)
      - record: region_topic:dedup_duplicate:ratio_past
        expr: |
          region_topic:dedup_duplicate:rate_past
          / ((region_topic:dedup_first:rate_past + region_topic:dedup_duplicate:rate_past) > 0)
      - record: region:dedup_duplicate:ratio_rate5m
        expr: |
          sum by (region) (region_topic:dedup_duplicate:rate5m)
          / (sum by (region) (region_topic:dedup_judged:rate5m) > 0)

  - name: dedup_tiers
    rules:
      - record: region_tier:dedup_decided:rate5m
        # Generated from: sum by (region, tier) (rate(dedup_decisions_total{op=~"check|claim"}[5m]))
        expr: |
          sum by (region, tier) (
            (
              (
                # Series that are new, or whose process has restarted under the same name.
                last_over_time(dedup_decisions_total{op=~"check|claim"}[5m])
                unless (
                  dedup_decisions_total{op=~"check|claim"} offset 5m
                  unless timestamp(dedup_decisions_total{op=~"check|claim"}) > on (job, instance) group_left ()
                    max by (job, instance) (process_start_time_seconds{region!=""} != process_start_time_seconds{region!=""} offset 5m)
                )
                # The process was scraped before, or has just started.
                and on (job, instance) (
                  process_start_time_seconds{region!=""} offset 5m
                  or min_over_time(process_start_time_seconds{region!=""}[5m]) > time() - 300 - 60
                )
              )
              unless resets(dedup_decisions_total{op=~"check|claim"}[5m]) > 0
            ) / 300
            or rate(dedup_decisions_total{op=~"check|claim"}[5m])
          )
      - record: region_tier:dedup_decided:ratio_rate5m
        expr: |
          region_tier:dedup_decided:rate5m
          / on (region) group_left () (sum by (region) (region_tier:dedup_decided:rate5m) > 0)
      - record: region_tier:dedup_duplicate:rate5m
        # Generated from: sum by (region, tier) (rate(dedup_decisions_total{op=~"check|claim", verdict="duplicate"}[5m]))
        expr: |
          sum by (region, tier) (
            (
              (
                # Series that are new, or whose process has restarted under the same name.
                last_over_time(dedup_decisions_total{op=~"check|claim", verdict="duplicate"}[5m])
                unless (
                  dedup_decisions_total{op=~"check|claim", verdict="duplicate"} offset 5m
                  unless timestamp(dedup_decisions_total{op=~"check|claim", verdict="duplicate"}) > on (job, instance) group_left ()
                    max by (job, instance) (process_start_time_seconds{region!=""} != process_start_time_seconds{region!=""} offset 5m)
                )
                # The process was scraped before, or has just started.
                and on (job, instance) (
                  process_start_time_seconds{region!=""} offset 5m
                  or min_over_time(process_start_time_seconds{region!=""}[5m]) > time() - 300 - 60
                )
              )
              unless resets(dedup_decisions_total{op=~"check|claim", verdict="duplicate"}[5m]) > 0
            ) / 300
            or rate(dedup_decisions_total{op=~"check|claim", verdict="duplicate"}[5m])
          )
      # Share of duplicates served from process memory or Redis.
      - record: region:dedup_duplicate_cached:ratio_rate5m
        expr: |
          sum by (region) (region_tier:dedup_duplicate:rate5m{tier=~"local|hot"})
          / (sum by (region) (region_tier:dedup_duplicate:rate5m) > 0)
      # A home counts as up for a region if any instance in that region can reach it.
      - record: region_home:dedup_home_up:max
        expr: max by (region, home_region) (dedup_tier_up{tier="warm"})
      - record: region_home:dedup_home_up:avg1h
        expr: avg_over_time(region_home:dedup_home_up:max[1h])
      - record: region:dedup_takeover:rate5m
        # Generated from: sum by (region) (rate(dedup_lease_takeovers_total[5m]))
        expr: |
          sum by (region) (
            (
              (
                # Series that are new, or whose process has restarted under the same name.
                last_over_time(dedup_lease_takeovers_total[5m])
                unless (
                  dedup_lease_takeovers_total offset 5m
                  unless timestamp(dedup_lease_takeovers_total) > on (job, instance) group_left ()
                    max by (job, instance) (process_start_time_seconds{region!=""} != process_start_time_seconds{region!=""} offset 5m)
                )
                # The process was scraped before, or has just started.
                and on (job, instance) (
                  process_start_time_seconds{region!=""} offset 5m
                  or min_over_time(process_start_time_seconds{region!=""}[5m]) > time() - 300 - 60
                )
              )
              unless resets(dedup_lease_takeovers_total[5m]) > 0
            ) / 300
            or rate(dedup_lease_takeovers_total[5m])
          )
      - record: region:dedup_takeover:rate_past
        expr: avg_over_time(region:dedup_takeover:rate5m[1d] offset 1h)
      - record: region:dedup_question:rate5m
        expr: sum by (region) (region_tier:dedup_decided:rate5m)
      - record: region:dedup_question:rate_past
        expr: avg_over_time(region:dedup_question:rate5m[1d] offset 1h)

  # The error budget: at most 0.1% of requests may return 503 instead of a verdict.
  - name: dedup_budget
    rules:
      - record: region:dedup_undecided:rate5m
        # Generated from: sum by (region) (rate(dedup_undecided_total[5m]))
        expr: |
          sum by (region) (
            (
              (
                # Series that are new, or whose process has restarted under the same name.
                last_over_time(dedup_undecided_total[5m])
                unless (
                  dedup_undecided_total offset 5m
                  unless timestamp(dedup_undecided_total) > on (job, instance) group_left ()
                    max by (job, instance) (process_start_time_seconds{region!=""} != process_start_time_seconds{region!=""} offset 5m)
                )
                # The process was scraped before, or has just started.
                and on (job, instance) (
                  process_start_time_seconds{region!=""} offset 5m
                  or min_over_time(process_start_time_seconds{region!=""}[5m]) > time() - 300 - 60
                )
              )
              unless resets(dedup_undecided_total[5m]) > 0
            ) / 300
            or rate(dedup_undecided_total[5m])
          )
      - record: region:dedup_verdict:rate5m
        # Generated from: sum by (region) (rate(dedup_decisions_total[5m]))
        expr: |
          sum by (region) (
            (
              (
                # Series that are new, or whose process has restarted under the same name.
                last_over_time(dedup_decisions_total[5m])
                unless (
                  dedup_decisions_total offset 5m
                  unless timestamp(dedup_decisions_total) > on (job, instance) group_left ()
                    max by (job, instance) (process_start_time_seconds{region!=""} != process_start_time_seconds{region!=""} offset 5m)
                )
                # The process was scraped before, or has just started.
                and on (job, instance) (
                  process_start_time_seconds{region!=""} offset 5m
                  or min_over_time(process_start_time_seconds{region!=""}[5m]) > time() - 300 - 60
                )
              )
              unless resets(dedup_decisions_total[5m]) > 0
            ) / 300
            or rate(dedup_decisions_total[5m])
          )
      - record: region:dedup_undecided:ratio_rate5m
        expr: region:dedup_undecided:rate5m / ((region:dedup_undecided:rate5m + region:dedup_verdict:rate5m) > 0)
      - record: region:dedup_undecided:rate30m
        # Generated from: sum by (region) (rate(dedup_undecided_total[30m]))
        expr: |
          sum by (region) (
            (
              (
                # Series that are new, or whose process has restarted under the same name.
                last_over_time(dedup_undecided_total[30m])
                unless (
                  dedup_undecided_total offset 30m
                  unless timestamp(dedup_undecided_total) > on (job, instance) group_left ()
                    max by (job, instance) (process_start_time_seconds{region!=""} != process_start_time_seconds{region!=""} offset 30m)
                )
                # The process was scraped before, or has just started.
                and on (job, instance) (
                  process_start_time_seconds{region!=""} offset 30m
                  or min_over_time(process_start_time_seconds{region!=""}[30m]) > time() - 1800 - 60
                )
              )
              unless resets(dedup_undecided_total[30m]) > 0
            ) / 1800
            or rate(dedup_undecided_total[30m])
          )
      - record: region:dedup_verdict:rate30m
        # Generated from: sum by (region) (rate(dedup_decisions_total[30m]))
        expr: |
          sum by (region) (
            (
              (
                # Series that are new, or whose process has restarted under the same name.
                last_over_time(dedup_decisions_total[30m])
                unless (
                  dedup_decisions_total offset 30m
                  unless timestamp(dedup_decisions_total) > on (job, instance) group_left ()
                    max by (job, instance) (process_start_time_seconds{region!=""} != process_start_time_seconds{region!=""} offset 30m)
                )
                # The process was scraped before, or has just started.
                and on (job, instance) (
                  process_start_time_seconds{region!=""} offset 30m
                  or min_over_time(process_start_time_seconds{region!=""}[30m]) > time() - 1800 - 60
                )
              )
              unless resets(dedup_decisions_total[30m]) > 0
            ) / 1800
            or rate(dedup_decisions_total[30m])
          )
      - record: region:dedup_undecided:ratio_rate30m
        expr: region:dedup_undecided:rate30m / ((region:dedup_undecided:rate30m + region:dedup_verdict:rate30m) > 0)
      - record: region:dedup_undecided:rate1h
        # Generated from: sum by (region) (rate(dedup_undecided_total[1h]))
        expr: |
          sum by (region) (
            (
              (
                # Series that are new, or whose process has restarted under the same name.
                last_over_time(dedup_undecided_total[1h])
                unless (
                  dedup_undecided_total offset 1h
                  unless timestamp(dedup_undecided_total) > on (job, instance) group_left ()
                    max by (job, instance) (process_start_time_seconds{region!=""} != process_start_time_seconds{region!=""} offset 1h)
                )
                # The process was scraped before, or has just started.
                and on (job, instance) (
                  process_start_time_seconds{region!=""} offset 1h
                  or min_over_time(process_start_time_seconds{region!=""}[1h]) > time() - 3600 - 60
                )
              )
              unless resets(dedup_undecided_total[1h]) > 0
            ) / 3600
            or rate(dedup_undecided_total[1h])
          )
      - record: region:dedup_verdict:rate1h
        # Generated from: sum by (region) (rate(dedup_decisions_total[1h]))
        expr: |
          sum by (region) (
            (
              (
                # Series that are new, or whose process has restarted under the same name.
                last_over_time(dedup_decisions_total[1h])
                unless (
                  dedup_decisions_total offset 1h
                  unless timestamp(dedup_decisions_total) > on (job, instance) group_left ()
                    max by (job, instance) (process_start_time_seconds{region!=""} != process_start_time_seconds{region!=""} offset 1h)
                )
                # The process was scraped before, or has just started.
                and on (job, instance) (
                  process_start_time_seconds{region!=""} offset 1h
                  or min_over_time(process_start_time_seconds{region!=""}[1h]) > time() - 3600 - 60
                )
              )
              unless resets(dedup_decisions_total[1h]) > 0
            ) / 3600
            or rate(dedup_decisions_total[1h])
          )
      - record: region:dedup_undecided:ratio_rate1h
        expr: region:dedup_undecided:rate1h / ((region:dedup_undecided:rate1h + region:dedup_verdict:rate1h) > 0)
      - record: region:dedup_undecided:rate6h
        # Generated from: sum by (region) (rate(dedup_undecided_total[6h]))
        expr: |
          sum by (region) (
            (
              (
                # Series that are new, or whose process has restarted under the same name.
                last_over_time(dedup_undecided_total[6h])
                unless (
                  dedup_undecided_total offset 6h
                  unless timestamp(dedup_undecided_total) > on (job, instance) group_left ()
                    max by (job, instance) (process_start_time_seconds{region!=""} != process_start_time_seconds{region!=""} offset 6h)
                )
                # The process was scraped before, or has just started.
                and on (job, instance) (
                  process_start_time_seconds{region!=""} offset 6h
                  or min_over_time(process_start_time_seconds{region!=""}[6h]) > time() - 21600 - 60
                )
              )
              unless resets(dedup_undecided_total[6h]) > 0
            ) / 21600
            or rate(dedup_undecided_total[6h])
          )
      - record: region:dedup_verdict:rate6h
        # Generated from: sum by (region) (rate(dedup_decisions_total[6h]))
        expr: |
          sum by (region) (
            (
              (
                # Series that are new, or whose process has restarted under the same name.
                last_over_time(dedup_decisions_total[6h])
                unless (
                  dedup_decisions_total offset 6h
                  unless timestamp(dedup_decisions_total) > on (job, instance) group_left ()
                    max by (job, instance) (process_start_time_seconds{region!=""} != process_start_time_seconds{region!=""} offset 6h)
                )
                # The process was scraped before, or has just started.
                and on (job, instance) (
                  process_start_time_seconds{region!=""} offset 6h
                  or min_over_time(process_start_time_seconds{region!=""}[6h]) > time() - 21600 - 60
                )
              )
              unless resets(dedup_decisions_total[6h]) > 0
            ) / 21600
            or rate(dedup_decisions_total[6h])
          )
      - record: region:dedup_undecided:ratio_rate6h
        expr: region:dedup_undecided:rate6h / ((region:dedup_undecided:rate6h + region:dedup_verdict:rate6h) > 0)
      # Adds up the recorded rates, because three days of every counter are too many samples for one query.
      - record: region:dedup_undecided:ratio_rate3d
        expr: |
          sum_over_time(region:dedup_undecided:rate5m[3d])
          / ((sum_over_time(region:dedup_undecided:rate5m[3d]) + sum_over_time(region:dedup_verdict:rate5m[3d])) > 0)
