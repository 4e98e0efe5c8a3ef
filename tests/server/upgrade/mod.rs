//! The data of every release in `tests/upgrade/releases` still opens.

mod data;
mod start_directory;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;

use dedup_testbed::Postgres;
use serde_json::Value;
use tempfile::NamedTempFile;

use crate::repository::documents::root;

/// The fixture directory of one release.
#[derive(Debug)]
struct Release(PathBuf);

impl Release {
    fn all() -> Vec<Self> {
        let entries = std::fs::read_dir(root().join("tests/upgrade/releases")).unwrap();
        let releases: Vec<Self> = entries.map(|entry| Self(entry.unwrap().path())).collect();
        assert!(releases.len() >= 7);
        releases
    }

    fn text(&self, file: &str) -> String {
        let path = self.0.join(file);
        let bytes = if file.ends_with(".gz") {
            let gzip = Command::new("gzip").arg("-dc").arg(&path).output().unwrap();
            assert!(gzip.status.success(), "{}", String::from_utf8_lossy(&gzip.stderr));
            gzip.stdout
        } else {
            std::fs::read(&path).unwrap()
        };
        let text = String::from_utf8(bytes).unwrap();
        assert!(!text.is_empty(), "{self:?}: {file}");
        text
    }

    /// Returns a temporary file with the uncompressed content of `file`.
    fn unpacked(&self, file: &str) -> NamedTempFile {
        let unpacked = NamedTempFile::new().unwrap();
        std::fs::write(&unpacked, self.text(file)).unwrap();
        unpacked
    }

    fn json(&self, file: &str) -> Value {
        serde_json::from_str(&self.text(file)).unwrap()
    }
}

/// Lists the columns, indexes, replica identities, types, functions and role privileges of a home. Segment numbers, topic numbers and the
/// owner are omitted.
pub async fn describe_schema(postgres: &Postgres) -> BTreeSet<String> {
    let sql = r"
        WITH relations AS (SELECT * FROM pg_class WHERE relnamespace = 'dedup'::regnamespace),
        functions AS (SELECT * FROM pg_proc WHERE pronamespace = 'dedup'::regnamespace),
        roles (role) AS (VALUES ('public'), ('dedup_service'), ('dedup_janitor'), ('dedup_app')),
        facts (fact) AS (
            SELECT concat_ws(' ', relname, relreplident, attname, atttypid::regtype, attnotnull, pg_get_userbyid(relowner) = 'dedup_janitor')
              FROM relations r JOIN pg_attribute ON attrelid = r.oid AND attnum > 0 AND NOT attisdropped
            UNION SELECT concat_ws(' ', relname, role, privilege)
              FROM relations, roles, unnest('{SELECT,INSERT,UPDATE,DELETE,TRUNCATE}'::text[]) privilege
             WHERE relkind IN ('r', 'p', 'v') AND has_table_privilege(role, oid, privilege)
            UNION SELECT concat_ws(' ', oid::regprocedure, role, has_function_privilege(role, oid, 'EXECUTE'))
              FROM functions, roles
            UNION SELECT 'type ' || typname FROM pg_type WHERE typnamespace = 'dedup'::regnamespace)
        SELECT regexp_replace(fact, '(_s|sql_first_|sql_duplicate_)\d+', '\1N') FROM facts";
    postgres.connect("postgres").await.query(sql, &[]).await.unwrap().iter().map(|row| row.get(0)).collect()
}
