//! Services broken on purpose: each must be caught. Some are changes of the home's functions, made by their owner in the testbed's own
//! homes; the others are in the program, behind the feature `sabotage`, which no release has.

use anyhow::{Context, ensure};
use dedup_testbed::Testbed;

/// One way to break it.
#[derive(Debug, Clone, Copy)]
pub struct Sabotage {
    /// Its name.
    pub name: &'static str,
    /// What is broken.
    pub what: &'static str,
    /// The fault under which it shows.
    pub fault: &'static str,
    /// Function, text to find, text to put in its place; none: it is in the program.
    edits: &'static [(&'static str, &'static str, &'static str)],
}

/// All of them.
pub const SABOTAGES: &[Sabotage] = &[
    Sabotage { name: "no-unique-index", what: "segments have no unique index", fault: "none", edits: &[] },
    Sabotage {
        name: "loser-is-first",
        what: "an insert that changed zero rows is taken for a grant",
        fault: "none",
        edits: &[("insert_records", "WHERE i.digest IS NOT NULL;", "WHERE i.digest IS NOT NULL ON CONFLICT DO NOTHING;")],
    },
    Sabotage {
        name: "rotation-without-lock",
        what: "claims do not take the rotation lock",
        fault: "rotation-long",
        edits: &[("lock_layout", "pg_advisory_xact_lock_shared(dedup.lock_class(), dedup.layout_lock_id()) IS NOT NULL", "true")],
    },
    Sabotage {
        name: "rotation-without-waiting",
        what: "the second step of a rotation does not wait for those who know of one segment only",
        fault: "rotation-long",
        edits: &[("settle_v1", "v_readers := dedup.layout_readers();", "v_readers := '{}';")],
    },
    Sabotage {
        name: "rotation-without-reservation",
        what: "between the steps of a rotation nothing is reserved in the next segment",
        fault: "rotation-long",
        edits: &[("reserve_keys", "WHERE digest IS NOT NULL", "WHERE false")],
    },
    Sabotage {
        name: "complete-by-key",
        what: "ends do not look at the fence",
        fault: "service-stall",
        edits: &[("finish_claims", "f := v_records[i].fact;", "f := v_records[i].fact; r.fence := f.fence;")],
    },
    Sabotage {
        name: "fence-not-raised",
        what: "fences go down",
        fault: "none",
        edits: &[("insert_records", "nextval('dedup.fence_counter')", "(10000000 - nextval('dedup.fence_counter'))")],
    },
    Sabotage {
        name: "short-memory",
        what: "records are forgotten after half a second",
        fault: "none",
        edits: &[(
            "judge_v2",
            "WHEN now >= dedup.present_until(meta, expires, ends) THEN 1",
            "WHEN now >= CASE meta & 7 WHEN 3 THEN least(expires, ends + 500) ELSE dedup.present_until(meta, expires, ends) END THEN 1",
        ), ("is_done_row", "now < expires", "false")],
    },
    Sabotage {
        name: "early-takeover",
        what: "a lease is over 300 ms early",
        fault: "none",
        edits: &[("judge_v2", "WHEN now < ends AND", "WHEN now < ends - 300 AND")],
    },
    Sabotage {
        name: "own-claim-unknown",
        what: "the request id that was granted is not kept",
        fault: "ack-eater",
        edits: &[("insert_records", "coalesce(i.request_hash,", "coalesce(i.request_hash # 1,")],
    },
    Sabotage {
        name: "archive-overlooked",
        what: "nobody looks into archives",
        fault: "cold",
        // (The janitor looks itself, before it publishes one.)
        edits: &[("entry_in_block", "IF v_count IS NULL THEN RETURN NULL; END IF;", "IF session_user = 'dedup_svc' THEN v_size := 0; END IF;")],
    },
    Sabotage {
        name: "forgotten-group-counts",
        what: "what was forgotten with its group still counts",
        fault: "none",
        edits: &[("raise_generation_v1", "groups = v_groups, revision", "groups = o.groups, revision")],
    },
    Sabotage {
        name: "event-without-record",
        what: "an event moves its entity though its record is there, as if the two were made apart",
        fault: "none",
        edits: &[
            ("read_event_state", "IF v_found IS NULL THEN RETURN; END IF;", "RETURN;"),
            ("insert_records", "WHERE i.digest IS NOT NULL;", "WHERE i.digest IS NOT NULL ON CONFLICT DO NOTHING;"),
        ],
    },
    Sabotage {
        name: "version-not-compared",
        what: "an event is applied whatever version was expected",
        fault: "none",
        edits: &[("decide_new_event", "IF v.expected_version <> coalesce(e.version, 0) THEN", "IF false THEN")],
    },
    Sabotage {
        name: "rejected-is-remembered",
        what: "an event that was not allowed keeps its record, so that it is a duplicate when its time has come",
        fault: "none",
        edits: &[(
            "plan_events",
            "CONTINUE WHEN (r.verdict IN ('applied', 'skipped')",
            "IF r.verdict IN ('rejected', 'conflict', 'stale') THEN
               v_written := v_written || v.record;
               v_items := v_items || i;
               v_requests := v_requests || dedup.record_request(v, v_window, NULL);
               IF v_found IS NOT NULL THEN v_records := v_records || v_found[i]; END IF;
             END IF;
             CONTINUE WHEN (r.verdict IN ('applied', 'skipped')",
        )],
    },
    Sabotage {
        name: "late-event-dropped",
        what: "by event time a late event is kept, but changes no state",
        fault: "none",
        edits: &[(
            "decide_at_time",
            "r.state := v_rest.state;",
            "r.state := e.state;",
        )],
    },
    Sabotage {
        name: "held-is-taken-over",
        what: "a lapsed claim is taken over where it should be held",
        fault: "none",
        edits: &[("judge_v2", "WHEN dedup.has_hold_policy(rules) THEN 9", "WHEN false THEN 9")],
    },
    Sabotage {
        name: "held-expires",
        what: "a held claim expires with its window",
        fault: "none",
        edits: &[("is_held_row", "RETURN EXISTS (", "RETURN false AND EXISTS (")],
    },
    Sabotage {
        name: "held-not-counted",
        what: "held claims are neither counted nor listed",
        fault: "none",
        edits: &[("listed_state", "WHERE (u.has_key OR", "WHERE false AND (u.has_key OR")],
    },
    Sabotage {
        name: "observing-changes-verdicts",
        what: "where verdicts are only observed, what is done is decided anew",
        fault: "none",
        edits: &[("judge_v2", "WHEN dedup.is_done(meta) THEN 7", "WHEN dedup.is_done(meta) AND NOT dedup.is_observed(rules) THEN 7"), ("is_done_row", "now < expires", "false")],
    },
    Sabotage {
        name: "expiry-by-the-application",
        what: "the expiry of an issued key is judged by an application's clock, which is a second slow",
        fault: "none",
        edits: &[("action_for", "now >= first_until", "now >= first_until::numeric + 1000")],
    },
    Sabotage {
        name: "ids-repeat",
        what: "the counter of ids does not rise with each call",
        fault: "none",
        edits: &[("id_calls", "nextval('dedup.id_counter')::text", "(nextval('dedup.id_counter') / 3)::text")],
    },
    Sabotage { name: "application-clock", what: "each instance judges by a clock of its own", fault: "none", edits: &[] },
    Sabotage { name: "unknown-is-no", what: "an unknown outcome is called a failure", fault: "ack-eater", edits: &[] },
    Sabotage { name: "followers-inherit", what: "who waited behind a first is first, too", fault: "hot-key", edits: &[] },
    Sabotage { name: "caches-in-progress", what: "open claims are cached", fault: "none", edits: &[] },
    Sabotage { name: "back-fill-after-forget", what: "what was forgotten is still believed in caches", fault: "none", edits: &[] },
    Sabotage { name: "warnings-ignored", what: "a success with a warning counts", fault: "cancel-sync", edits: &[] },
    Sabotage {
        name: "cancel-on-timeout",
        what: "calls that take too long are cancelled, and then believed",
        fault: "cancel-sync",
        edits: &[],
    },
    Sabotage {
        name: "unconfirmed-answers",
        what: "a primary answers without its standbys' word",
        fault: "old-primary",
        edits: &[("confirmed_v1", "IF current_setting('synchronous_standby_names') = '' THEN", "IF true THEN")],
    },
    Sabotage {
        name: "journal-apart",
        what: "a grant in place of another home and its line in the journal are made apart, so that now and then the second is missing",
        fault: "away-cut",
        edits: &[("journal_grants", "WHERE f.kind = dedup.kind_granted();", "WHERE f.kind = dedup.kind_granted() AND f.fence % 20 <> 0;")],
    },
    Sabotage {
        name: "provisional-in-doubt",
        what: "what may have reached its home is decided by another one",
        fault: "away-cut",
        edits: &[],
    },
    Sabotage {
        name: "journal-overlooked",
        what: "a home that is back is asked for keys that it has not been told of yet",
        fault: "away-cut",
        // (And it is told after three seconds only, or nobody would notice.)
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
        what: "what a home is told twice it takes in twice",
        fault: "away-cut",
        edits: &[("reconcile_entry", "IF dedup.is_taken(p_from, e) THEN RETURN; END IF;", "")],
    },
    Sabotage {
        name: "past-grants-overlooked",
        what: "a grant that another home tells of is compared with the record alone, not with earlier grants of the key",
        fault: "away-cut",
        edits: &[("list_past_conflicts", "WHERE g.digest = e.digest", "WHERE false AND g.digest = e.digest")],
    },
    Sabotage {
        name: "held-key-stalls",
        what: "a held key is waited for with its whole batch",
        fault: "caller-tx",
        edits: &[("decide_v4", "OR lock_not_available THEN", "THEN")],
    },
];

impl Sabotage {
    pub(crate) fn env(&self) -> Vec<(String, String)> {
        vec![("DEDUP_SABOTAGE".into(), self.name.into())]
    }

    /// Whether it needs a program that was built with the feature `sabotage`.
    #[must_use]
    pub fn in_program(&self) -> bool {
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
                // The program says how far its own clock is off.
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

    /// Whoever changes a function takes its breaks along.
    /// Seen to fail with a text that the function has not.
    #[test]
    fn each_break_fits_its_function() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../shared/store/functions");
        let directories = std::fs::read_dir(folder).expect("the folder can be read");
        let files = directories.flat_map(|entry| std::fs::read_dir(entry.expect("an entry").path())).flatten();
        let sql: String = files
            .map(|file| std::fs::read_to_string(file.expect("a file").path()).expect("a text"))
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
