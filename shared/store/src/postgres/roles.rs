//! The two ways to access a home: through its owner alone, or through separate roles.
//!
//! Both use the same SQL files. An owner-only home skips the statements that need roles, and runs the
//! skipped grants if it later switches to separate roles.

/// Creates the missing group roles and makes the owner a member of `dedup_janitor`, which owns the partitions.
/// It checks first, because Postgres requires the privilege even if there is nothing to do.
pub(super) const CREATE_GROUPS: &str = "
    DO $$
    DECLARE
      v_role text;
    BEGIN
      FOREACH v_role IN ARRAY ARRAY['dedup_service', 'dedup_janitor', 'dedup_app'] LOOP
        BEGIN
          IF to_regrole(v_role) IS NULL THEN EXECUTE format('CREATE ROLE %I NOLOGIN', v_role); END IF;
        EXCEPTION WHEN duplicate_object OR unique_violation THEN NULL;   -- created meanwhile for another home
        END;
      END LOOP;
      -- By name, because Supabase's extension mishandles GRANT … TO CURRENT_USER.
      IF NOT pg_has_role('dedup_janitor', 'USAGE') THEN EXECUTE format('GRANT dedup_janitor TO %I', current_user); END IF;
    EXCEPTION WHEN insufficient_privilege THEN
      RAISE EXCEPTION 'user % cannot set up the group roles: %', current_user, SQLERRM USING HINT = format(
        'As an administrator, create the roles dedup_service, dedup_janitor and dedup_app, and run: GRANT dedup_janitor TO %I',
        current_user);
    END $$";

/// Undoes the change that the baseline migration of released versions made to the owner's default privileges.
pub(super) const RESTORE_DEFAULT_PRIVILEGES: &str = "ALTER DEFAULT PRIVILEGES GRANT EXECUTE ON FUNCTIONS TO PUBLIC";

/// Which logins use a home.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// The owner of the schema runs everything. Nothing outside the schema is created or changed.
    OwnerOnly,
    /// The service, the janitor and SQL callers each have a role with limited privileges.
    SeparateRoles,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Definition,
    /// Changes the privileges or the owner of an object in the schema.
    Grant,
    /// Changes roles or database-wide defaults. Only the first migration has these, and [`CREATE_GROUPS`] replaces them.
    OutsideSchema,
}

impl Access {
    /// Returns the part of an SQL file that applies to a home with this access.
    pub(super) fn statements(self, sql: &str) -> String {
        match self {
            Self::OwnerOnly => select(sql, &[Kind::Definition]),
            Self::SeparateRoles => select(sql, &[Kind::Definition, Kind::Grant]),
        }
    }
}

/// Relies on the formatting of our own files: a top-level statement begins in the first column and ends with a semicolon at the end of a
/// line, and function bodies are quoted with `$$`.
fn select(sql: &str, wanted: &[Kind]) -> String {
    let (mut selected, mut statement, mut in_body) = (String::new(), String::new(), false);
    for line in sql.split_inclusive('\n') {
        let code = line.split_once("-- ").map_or(line, |(code, _)| code).trim();
        if statement.is_empty() && matches!(code, "" | "--") {
            continue;
        }
        statement.push_str(line);
        in_body ^= code.matches("$$").count() % 2 == 1;
        if !in_body && code.ends_with(';') {
            if wanted.contains(&kind(&statement)) {
                selected.push_str(&statement);
            }
            statement.clear();
        }
    }
    assert!(statement.is_empty(), "an embedded SQL file ends inside a statement: {statement}");
    selected
}

fn kind(statement: &str) -> Kind {
    match statement.split_whitespace().next() {
        Some("GRANT" | "REVOKE") if statement.split_whitespace().any(|word| word == "ON") => Kind::Grant,
        Some("GRANT" | "REVOKE") => Kind::OutsideSchema,
        Some("ALTER") if statement.contains(" OWNER TO ") => Kind::Grant,
        Some("ALTER") if statement.contains(" DEFAULT PRIVILEGES ") => Kind::OutsideSchema,
        Some("DO") if statement.contains("CREATE ROLE") => Kind::OutsideSchema,
        _ => Kind::Definition,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::postgres::tables;

    #[test]
    fn only_top_level_privilege_statements_are_skipped() {
        let function = "CREATE FUNCTION f() AS $$\nBEGIN\nGRANT x ON y TO z;\nEND $$;\n";
        let grant = "GRANT EXECUTE ON FUNCTION f()\n  TO dedup_app;   -- why\n";
        let sql = format!("-- Notes;\n--\n{function}\n{grant}GRANT dedup_janitor TO CURRENT_USER;\n");
        assert_eq!(Access::OwnerOnly.statements(&sql), function);
        assert_eq!(select(&sql, &[Kind::Grant]), grant);
    }

    /// Upgrades apply later migrations unfiltered, so their grants belong in `functions/`.
    #[test]
    fn only_the_baseline_migration_needs_roles() {
        for migration in tables::migrations().iter().skip(1) {
            let sql = migration.sql().expect("embedded migrations have their text");
            assert_eq!(select(sql, &[Kind::Grant, Kind::OutsideSchema]), "", "{migration}");
        }
    }
}
