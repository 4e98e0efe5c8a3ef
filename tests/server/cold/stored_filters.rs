//! SQL callers probe the stored Bloom filters instead of reading a block of every archive.

use std::collections::BTreeSet;
use std::time::Duration;

use dedup_core::{Digest, FilterPart};
use dedup_testbed::{Testbed, wait_until};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use uuid::Uuid;

use super::Cold;
use crate::support::api::{check, topic_with};
use crate::support::harness::{options, run};

#[test]
fn p7_sql_probes_agree_with_the_filter_and_damage_excludes_nothing() {
    const BLOCKS: u32 = 20_000;
    run(async {
        let testbed = Testbed::start(options(&["eu"], 1)).await.unwrap();
        let owner = testbed.region("eu").postgres.connect("dedup_owner").await;
        let mut random = StdRng::seed_from_u64(1);
        let digests: Vec<Uuid> = [0, u128::MAX].into_iter().chain((0..700_000).map(|_| random.random())).map(Uuid::from_u128).collect();
        let (stored, new) = digests.split_at(digests.len() - 2_000);
        let (mut filter, id) = (FilterPart::new(BLOCKS, 0, BLOCKS), Uuid::new_v4());
        stored.iter().for_each(|digest| filter.insert(&Digest(*digest)));
        for (chunk, bytes) in (0_i32..).zip(filter.to_bytes().chunks(256 * 1024)) {
            owner.execute("SELECT dedup.store_filter_chunk_v1($1, $2, $3, $4)", &[&id, &i64::from(BLOCKS), &chunk, &bytes]).await.unwrap();
        }
        let archive = format!(
            "INSERT INTO dedup.filters VALUES ('{id}', -1, 0, {BLOCKS} * 32, 3, '');
             INSERT INTO dedup.archives VALUES (1, 'built', 0, '{{}}', 0, 0, 0, 0, 0, '{id}', '{{}}', '{{}}', '{{}}');
             SET jit = off; SET enable_seqscan = off"
        );
        owner.batch_execute(&archive).await.unwrap();
        let probed = [&stored[..2_000], new].concat();
        let hits = async || -> BTreeSet<Uuid> {
            owner
                .query("SELECT digest FROM dedup.probe_filters($1, '{1}')", &[&probed])
                .await
                .unwrap()
                .iter()
                .map(|row| row.get(0))
                .collect()
        };
        let expected: BTreeSet<Uuid> = probed.iter().copied().filter(|digest| filter.may_hold(&Digest(*digest))).collect();
        assert!((2_001..2_300).contains(&expected.len()), "{}", expected.len());
        assert_eq!(hits().await, expected);

        for damage in [
            "UPDATE dedup.filter_chunks SET data = set_byte(data, 17, 255 - get_byte(data, 17))",
            "UPDATE dedup.filter_chunks SET data = ''",
            "UPDATE dedup.filter_chunks SET checksum = NULL",
            "UPDATE dedup.filter_chunks SET page = -1 - page; UPDATE dedup.filter_chunks SET page = -page",
            "DELETE FROM dedup.filter_chunks",
            "UPDATE dedup.filters SET bytes = bytes - 32",
            "UPDATE dedup.filters SET place = -2",
            "DELETE FROM dedup.filters",
        ] {
            owner.batch_execute(&format!("BEGIN; {damage}")).await.unwrap();
            assert_eq!(hits().await.len(), probed.len(), "{damage}");
            owner.batch_execute("ROLLBACK").await.unwrap();
        }
        testbed.stop().await.unwrap();
    });
}

#[test]
fn the_janitor_splits_only_intact_filters_of_earlier_releases() {
    run(async {
        let mut cold = Cold::start("warm_ms = 86400000\n").await;
        let topic = topic_with(&cold.url(), "pages", json!({"window_ms": "forever"})).await;
        let mut day = 0;
        while cold.archives().await < 2 {
            assert!(day < 10, "no two archives");
            check(&cold.url(), &topic, json!({"key": format!("eu:{day}")})).await.is("first");
            cold.next_day().await;
            day += 1;
        }
        let (owner, caller) = (cold.owner().await, cold.region().postgres.connect("dedup_caller").await);
        let as_released = "UPDATE dedup.filter_chunks c
            SET checksum = NULL, data = CASE a.archive_id WHEN 1 THEN decode(repeat('00', length(data)), 'hex') ELSE data END
            FROM dedup.archives a WHERE a.filter_id = c.filter_id";
        owner.batch_execute(as_released).await.unwrap();
        wait_until("only the damaged filter lacks checksums", Duration::from_secs(30), || async {
            let sql = "SELECT ARRAY(SELECT place FROM dedup.filters JOIN dedup.filter_chunks USING (filter_id) WHERE checksum IS NULL)";
            let unsplit: Vec<i32> = owner.query_one(sql, &[]).await.unwrap().get(0);
            if unsplit == [-1] { Ok(()) } else { Err(format!("{unsplit:?}")) }
        })
        .await;
        let is_first =
            async |key: &str| caller.query_one("SELECT dedup.is_first($1, $2)", &[&topic, &key]).await.unwrap().get::<_, bool>(0);
        assert!(!is_first("eu:0").await && !is_first("eu:1").await);
        // An instance may still have the filter of an archive that a merge has replaced.
        let with_old_filter = "SELECT d.fences[1] IS NOT NULL
            FROM dedup.home h, dedup.topics t, dedup.archives a, dedup.digest_v1(t.name, 0, 'default', 0, 'eu:0') digest,
                 dedup.decide_v5(h.home_id, h.secret_id, dedup.forever(), ARRAY[t.name], ARRAY[t.revision],
                   ARRAY[a.filter_id], ARRAY[digest], '{-1}', ARRAY[digest], '{1}', '{1000}', '{0}', '{1}',
                   NULL, NULL, NULL, NULL, NULL, NULL, false, NULL, NULL) d
            WHERE a.archive_id = 1 AND d.status = 'ok'";
        assert!(!owner.query_one(with_old_filter, &[]).await.unwrap().get::<_, bool>(0));
        owner
            .batch_execute("BEGIN; UPDATE dedup.archives SET state = 'dead' WHERE archive_id = 1; SET CONSTRAINTS ALL IMMEDIATE")
            .await
            .unwrap();
        assert!(owner.query_one(with_old_filter, &[]).await.unwrap().get::<_, bool>(0), "a dead archive was searched");
        owner.batch_execute("ROLLBACK").await.unwrap();

        // Reading a missing block is an error, so a new key must be excluded by the filter alone.
        owner.batch_execute("DELETE FROM dedup.blocks WHERE archive_id > 1").await.unwrap();
        assert!(is_first("eu:new").await);
        cold.testbed.stop().await.unwrap();
    });
}
