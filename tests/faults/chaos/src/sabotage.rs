//! Deliberate defects, which test that the rig detects violations. Some patch the SQL functions in the testbed's homes. The others are in
//! the Rust code behind the feature `sabotage`, which release builds never enable.

use anyhow::{Context, ensure};
use dedup_testbed::Testbed;

/// A deliberate defect.
#[derive(Debug, Clone, Copy)]
pub struct Sabotage {
    /// Its name.
    pub name: &'static str,
    /// The description that `--list` prints.
    pub description: &'static str,
    /// The fault that exposes it.
    pub fault: &'static str,
    /// The SQL function, the text to find and its replacement. Empty if the defect patches no function.
    edits: &'static [(&'static str, &'static str, &'static str)],
}

/// All deliberate defects.
pub const SABOTAGES: &[Sabotage] = &[
    Sabotage { name: "no-unique-index", description: "segments have no unique index", fault: "none", edits: &[] },
    Sabotage {
        name: "loser-is-first",
        description: "an insert that changed zero rows is treated as a grant",
        fault: "none",
        edits: &[("insert_records", "p_owners, p_replaced);", "p_owners, p_replaced) ON CONFLICT DO NOTHING;"), ("find_existing", "IF v_found IS NULL AND p_to_judge IS NULL THEN", "IF true THEN")],
    },
    Sabotage {
        name: "rotation-without-lock",
        description: "claims do not take the rotation lock",
        fault: "rotation-long",
        edits: &[("lock_layout", "pg_advisory_xact_lock_shared(dedup.lock_class(), dedup.layout_lock_id()) IS NOT NULL", "true"), ("layout_lock_holders", "l.mode = 'RowExclusiveLock'", "false")],
    },
    Sabotage {
        name: "rotation-without-waiting",
        description: "the second step of a rotation does not wait for transactions that know only the old segment",
        fault: "rotation-long",
        edits: &[("settle_v1", "v_readers := dedup.layout_readers();", "v_readers := '{}';")],
    },
    Sabotage {
        name: "rotation-without-reservation",
        description: "between the steps of a rotation nothing is reserved in the next segment",
        fault: "rotation-long",
        edits: &[("reserve_keys", "WHERE digest IS NOT NULL", "WHERE false")],
    },
    Sabotage {
        name: "complete-by-key",
        description: "completions, releases and extensions ignore the fence",
        fault: "service-stall",
        edits: &[("finish_claims", "v_record := v_found[v_item].fact;", "v_record := v_found[v_item].fact; v_request.fence := v_record.fence;")],
    },
    Sabotage {
        name: "fence-not-raised",
        description: "fences go down",
        fault: "none",
        edits: &[("insert_records", "nextval('dedup.fence_counter')", "(10000000 - nextval('dedup.fence_counter'))")],
    },
    Sabotage {
        name: "short-memory",
        description: "records are forgotten after half a second",
        fault: "none",
        edits: &[(
            "judge_v2",
            "WHEN now >= dedup.present_until(meta, expires, ends) THEN 1",
            "WHEN now >= CASE meta & 7 WHEN 3 THEN least(expires, ends + 500) ELSE dedup.present_until(meta, expires, ends) END THEN 1",
        ), ("is_done_row", "now < expires", "false")],
    },
    Sabotage {
        name: "early-takeover",
        description: "a lease expires 300 ms early",
        fault: "none",
        edits: &[("judge_v2", "WHEN now < ends AND", "WHEN now < ends - 300 AND")],
    },
    Sabotage {
        name: "own-claim-unknown",
        description: "the request id of a grant is not stored",
        fault: "ack-eater",
        edits: &[("new_rows", "coalesce(request.request_hash,", "coalesce(request.request_hash # 1,")],
    },
    Sabotage {
        name: "archive-overlooked",
        description: "lookups skip the archives",
        fault: "cold",
        // Only the service is affected, because the janitor reads an archive before it publishes it.
        edits: &[("entry_in_block", "IF v_count IS NULL THEN RETURN NULL; END IF;", "IF session_user = 'dedup_svc' THEN v_size := 0; END IF;")],
    },
    Sabotage {
        name: "forgotten-group-counts",
        description: "the keys of a forgotten group are still duplicates",
        fault: "none",
        edits: &[("raise_generation_v1", "groups = v_groups, revision", "groups = o.groups, revision")],
    },
    Sabotage {
        name: "event-without-record",
        description: "an event is applied although its deduplication record exists",
        fault: "none",
        edits: &[
            ("read_event_state", "IF v_found IS NULL THEN RETURN; END IF;", "RETURN;"),
            ("insert_records", "p_owners, p_replaced);", "p_owners, p_replaced) ON CONFLICT DO NOTHING;"),
        ],
    },
    Sabotage {
        name: "version-not-compared",
        description: "an event is applied whatever version was expected",
        fault: "none",
        edits: &[("decide_new_event", "IF p_event.expected_version <> coalesce(p_entity.version, 0) THEN", "IF false THEN")],
    },
    Sabotage {
        name: "rejected-is-remembered",
        description: "a rejected event keeps its record, so that a later valid delivery is a duplicate",
        fault: "none",
        edits: &[(
            "plan_events",
            "CONTINUE WHEN (v_result.verdict IN ('applied', 'skipped')",
            "IF v_result.verdict IN ('rejected', 'conflict', 'stale') THEN
               v_written := v_written || v_event.record;
               v_items := v_items || v_index;
               v_requests := v_requests || dedup.record_request(v_event, v_window, NULL);
               IF v_found IS NOT NULL THEN v_records := v_records || v_found[v_index]; END IF;
             END IF;
             CONTINUE WHEN (v_result.verdict IN ('applied', 'skipped')",
        )],
    },
    Sabotage {
        name: "late-event-dropped",
        description: "in event-time order, a late event is stored but does not change the state",
        fault: "none",
        edits: &[(
            "decide_at_time",
            "v_result.state := v_rest.state;",
            "v_result.state := p_entity.state;",
        )],
    },
    Sabotage {
        name: "held-is-taken-over",
        description: "a lapsed claim is taken over where it should be held",
        fault: "none",
        edits: &[("judge_v2", "WHEN dedup.has_hold_policy(rules) THEN 9", "WHEN false THEN 9")],
    },
    Sabotage {
        name: "held-expires",
        description: "a held claim expires with its window",
        fault: "none",
        edits: &[("is_held_row", "RETURN EXISTS (", "RETURN false AND EXISTS (")],
    },
    Sabotage {
        name: "held-not-counted",
        description: "held claims are neither counted nor listed",
        fault: "none",
        edits: &[("listed_state", "WHERE (p_claim.has_key OR", "WHERE false AND (p_claim.has_key OR")],
    },
    Sabotage {
        name: "observing-changes-verdicts",
        description: "an observed topic grants completed keys again",
        fault: "none",
        edits: &[("judge_v2", "WHEN dedup.is_done(meta) THEN 7", "WHEN dedup.is_done(meta) AND NOT dedup.is_observed(rules) THEN 7"), ("is_done_row", "now < expires", "false")],
    },
    Sabotage {
        name: "expiry-by-the-application",
        description: "the expiry of an issued key is judged by an application's clock, which is a second slow",
        fault: "none",
        edits: &[("action_for", "now >= first_until", "now >= first_until::numeric + 1000")],
    },
    Sabotage {
        name: "ids-repeat",
        description: "the id counter does not increase with each call",
        fault: "none",
        edits: &[("reserve_id_blocks", "nextval('dedup.id_counter')::text", "(nextval('dedup.id_counter') / 3)::text")],
    },
    Sabotage { name: "application-clock", description: "each instance uses its own clock for verdicts", fault: "none", edits: &[] },
    Sabotage { name: "unknown-is-no", description: "an unknown outcome is reported as a failure", fault: "ack-eater", edits: &[] },
    Sabotage { name: "followers-inherit", description: "requests that waited behind a first also return first", fault: "hot-key", edits: &[] },
    Sabotage { name: "caches-in-progress", description: "open claims are cached", fault: "none", edits: &[] },
    Sabotage { name: "back-fill-after-forget", description: "caches still serve forgotten keys", fault: "none", edits: &[] },
    Sabotage { name: "warnings-ignored", description: "a commit with a replication warning is treated as a success", fault: "cancel-sync", edits: &[] },
    Sabotage {
        name: "cancel-on-timeout",
        description: "slow calls are cancelled, and their results are trusted",
        fault: "cancel-sync",
        edits: &[],
    },
    Sabotage {
        name: "unconfirmed-answers",
        description: "a primary responds without standby confirmation",
        fault: "old-primary",
        edits: &[("confirmed_v1", "IF current_setting('synchronous_standby_names') = '' THEN", "IF true THEN")],
    },
    Sabotage {
        name: "journal-apart",
        description: "some fallback grants are missing from the journal",
        fault: "away-cut",
        edits: &[("journal_grants", "WHERE decided.kind = dedup.kind_granted();", "WHERE decided.kind = dedup.kind_granted() AND decided.fence % 20 <> 0;")],
    },
    Sabotage {
        name: "provisional-in-doubt",
        description: "a fallback home decides a request that may have reached the key's home",
        fault: "away-cut",
        edits: &[],
    },
    Sabotage {
        name: "journal-overlooked",
        description: "a recovered home receives requests for keys that it has not reconciled yet",
        fault: "away-cut",
        // The second edit delays reconciliation by three seconds, so that the defect has time to show.
        edits: &[
            (
                "fallback_exclusions", "WHEN count(*) = 0 AND", "WHEN",
            ),
            (
                "journal_next_v1",
                "IF p_after = 0 THEN PERFORM",
                "IF EXISTS (SELECT 1 FROM dedup.sides s WHERE s.for_home = p_for AND s.since_ms > v_now - 3000) THEN status := 'another'; RETURN; END IF;
  IF p_after = 0 THEN PERFORM",
            ),
        ],
    },
    Sabotage {
        name: "taken-in-twice",
        description: "a journal entry that is delivered twice is reconciled twice",
        fault: "away-cut",
        edits: &[("reconcile_entry", "IF dedup.is_taken(p_from, p_entry) THEN RETURN; END IF;", "")],
    },
    Sabotage {
        name: "past-grants-overlooked",
        description: "a reconciled grant is compared only with the current record, and not with earlier grants of the key",
        fault: "away-cut",
        edits: &[("store_past_conflicts", "WHERE past.digest = p_incoming.digest", "WHERE false AND past.digest = p_incoming.digest")],
    },
    Sabotage {
        name: "held-key-stalls",
        description: "a locked key blocks its whole batch",
        fault: "caller-tx",
        edits: &[("decide_keys", "WHEN lock_not_available THEN", "WHEN division_by_zero THEN")],
    },
];

impl Sabotage {
    pub(crate) fn env(&self) -> Vec<(String, String)> {
        vec![("DEDUP_SABOTAGE".into(), self.name.into())]
    }

    /// Whether the defect needs an executable built with the feature `sabotage`.
    #[must_use]
    pub fn needs_sabotage_build(&self) -> bool {
        self.edits.is_empty() && self.name != "no-unique-index"
    }
}

pub(crate) async fn apply(testbed: &Testbed, sabotage: Sabotage) -> anyhow::Result<()> {
    for region in testbed.regions() {
        let owner = region.postgres.connect("dedup_owner").await;
        for (function, from, to) in sabotage.edits {
            let sql = "SELECT pg_get_functiondef(p.oid) FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace WHERE n.nspname = 'dedup' AND p.proname = $1";
            let text: String = owner.query_one(sql, &[function]).await.with_context(|| format!("dedup.{function}"))?.get(0);
            ensure!(text.contains(from), "dedup.{function} no longer contains {from:?}");
            owner.batch_execute(&text.replace(from, to)).await?;
        }
        match sabotage.name {
            "no-unique-index" => {
                owner
                    .batch_execute(
                        "DO $$ DECLARE r record; BEGIN
                           FOR r IN SELECT i.indexrelid::regclass AS idx, i.indrelid::regclass AS tab FROM pg_index i JOIN pg_inherits h ON h.inhrelid = i.indrelid
                               WHERE h.inhparent = 'dedup.claims'::regclass LOOP
                             EXECUTE format('DROP INDEX %s', r.idx);
                             EXECUTE format('CREATE INDEX ON %s (digest)', r.tab);
                           END LOOP; END $$",
                    )
                    .await?;
            }
            "application-clock" => {
                // Each instance passes its clock offset in the setting `dedup.skew`.
                owner
                    .batch_execute(
                        "CREATE OR REPLACE FUNCTION dedup.now() RETURNS timestamptz LANGUAGE sql VOLATILE PARALLEL SAFE AS $$
                           SELECT clock_timestamp() + coalesce(current_setting('dedup.skew', true), '0')::int * interval '1 ms' $$",
                    )
                    .await?;
            }
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::SABOTAGES;

    /// A change to a SQL function must also update the defects that patch it.
    #[test]
    fn each_defect_still_applies_to_its_function() {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../shared/store/functions");
        let directories = std::fs::read_dir(directory).expect("the directory is readable");
        let files = directories.flat_map(|entry| std::fs::read_dir(entry.expect("an entry").path())).flatten();
        let sql: String = files
            .map(|file| std::fs::read_to_string(file.expect("a file").path()).expect("the file is UTF-8"))
            .filter(|text| text.contains("CREATE"))
            .collect();
        for sabotage in SABOTAGES {
            for (function, from, _) in sabotage.edits {
                let begins = format!("FUNCTION dedup.{function}(");
                let fits = sql.split("CREATE OR REPLACE ").any(|text| text.starts_with(&begins) && text.contains(from));
                assert!(fits, "{}: dedup.{function} no longer contains {from:?}", sabotage.name);
            }
        }
    }
}
