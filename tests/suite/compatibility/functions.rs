//! The instances and janitors of a release can still call each of their SQL functions after a migration.
//!
//! The arguments are placeholders, so this finds a changed signature, a missing grant or a dropped helper.
//! `adapters.rs` checks the results of the functions that only earlier releases call.

use dedup_testbed::Postgres;
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Error};

use super::Release;

/// Returns a role and a call for each of these functions that the role may execute.
const CALLS: &str = r"
    SELECT role, format('SELECT %s FROM dedup.%I(%s) AS f', coalesce(columns, 'f'), proname, arguments)
      FROM pg_proc p, unnest('{dedup_service,dedup_janitor}'::text[]) role,
           LATERAL (SELECT string_agg('f.' || quote_ident(name), ', ') AS columns
                      FROM (SELECT name FROM unnest(proargnames, proargmodes) a(name, mode) WHERE mode IN ('o', 'b', 't')
                            UNION ALL
                            SELECT attname FROM pg_attribute JOIN pg_type t ON attrelid = t.typrelid
                             WHERE t.oid = prorettype AND attnum > 0 AND NOT attisdropped) names) c,
           LATERAL (SELECT string_agg(format('%s::%s', CASE
                             WHEN proargnames[n] = 'p_home' AND t.oid = 'uuid'::regtype THEN quote_literal(h.home_id)
                             WHEN proargnames[n] = 'p_secret' THEN quote_literal(h.secret_id)
                             WHEN proargnames[n] = 'p_not_after' THEN '9223372036854775807'
                             WHEN typcategory = 'A' OR t.oid IN ('text'::regtype, 'jsonb'::regtype) THEN '''{}'''
                             WHEN typcategory = 'N' THEN '1'
                             WHEN typcategory = 'B' THEN 'false'
                             ELSE 'NULL' END, t.oid::regtype), ', ' ORDER BY n) AS arguments
                      FROM unnest(proargtypes::oid[]) WITH ORDINALITY a(type, n) JOIN pg_type t ON t.oid = a.type, dedup.home h) a
     WHERE pronamespace = 'dedup'::regnamespace AND prokind = 'f' AND proname = ANY ($1)
       AND has_function_privilege(role, p.oid, 'EXECUTE')";

struct Call {
    role: String,
    sql: String,
    columns: Vec<Type>,
}

/// The calls of one release, with the types that they return in its own schema.
pub struct ReleasedFunctions {
    release: String,
    calls: Vec<Call>,
}

impl ReleasedFunctions {
    /// Reads them from a restored home that has not been migrated.
    pub async fn read(release: &Release, home: &Postgres) -> Self {
        let mut functions = Self { release: format!("{release:?}"), calls: Vec::new() };
        // The programs of the first release must be stopped before a migration.
        if release.0.ends_with("21d8ba1") {
            return functions;
        }
        let (names, superuser) = (release.text("sql-names.txt"), home.connect("postgres").await);
        for row in superuser.query(CALLS, &[&names.lines().collect::<Vec<_>>()]).await.unwrap() {
            let columns = column_types(&superuser, row.get(1)).await.unwrap();
            functions.calls.push(Call { role: row.get(0), sql: row.get(1), columns });
        }
        assert!(functions.calls.len() > 60, "{release:?} has only {} calls", functions.calls.len());
        functions
    }

    /// Makes each call in a transaction that is rolled back.
    pub async fn call_all(&self, home: &Postgres) {
        let (session, mut failures) = (home.connect("postgres").await, Vec::new());
        for Call { role, sql, columns } in &self.calls {
            session.batch_execute(&format!("BEGIN; SET LOCAL ROLE {role}")).await.unwrap();
            match column_types(&session, sql).await {
                Ok(types) if types == *columns => match session.batch_execute(sql).await {
                    Err(error) if !rejects_arguments(&error) => failures.push(format!("{role}: {sql}: {error:?}")),
                    _ => {}
                },
                other => failures.push(format!("{role}: {sql}: expected {columns:?}, got {other:?}")),
            }
            session.batch_execute("ROLLBACK").await.unwrap();
        }
        assert!(failures.is_empty(), "{}:\n{}", self.release, failures.join("\n"));
    }
}

async fn column_types(session: &Client, sql: &str) -> Result<Vec<Type>, Error> {
    Ok(session.prepare(sql).await?.columns().iter().map(|column| column.type_().clone()).collect())
}

/// Whether the function ran and rejected the placeholders: with a data exception, a constraint, a lock timeout or an error of its own.
fn rejects_arguments(error: &Error) -> bool {
    error.code().is_some_and(|state| ["22", "23", "55", "DD", "P0"].contains(&&state.code()[..2]))
}
