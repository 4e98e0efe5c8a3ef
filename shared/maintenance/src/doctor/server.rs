//! The checks of `dedup doctor` on a Postgres server's version, settings and roles.

use dedup_store::postgres::JsonText;
use tokio_postgres::Client;

use super::{Finding, HomeProbe};

/// The tested major versions (`tests/server/matrix.sh`).
const TESTED_MAJORS: std::ops::RangeInclusive<i32> = 15..=18;

/// The server's version and settings, and the privileges of the connected user.
#[derive(serde::Deserialize)]
pub struct ServerInfo {
    user: String,
    superuser: bool,
    /// The user has the privileges of the schema's owner.
    owner: bool,
    /// The role that owns the schema, or else the database, unless the user has its privileges.
    pub other_owner: Option<String>,
    /// The user has the privileges of `dedup_service`.
    member: bool,
    /// The schema's functions are installed.
    has_home: bool,
    /// The owner of `dedup.claims`. The janitor must own that table and its partitions (segments) to archive them.
    claims_owner: Option<String>,
    version: i32,
    connections_max: i32,
    connections_reserved: i32,
    connections_used: i32,
    standbys: String,
}

pub async fn read(client: &Client) -> Result<ServerInfo, tokio_postgres::Error> {
    let sql = "SELECT to_json(facts)::text FROM (
        SELECT current_user::text AS user, r.rolsuper AS superuser,
               coalesce(pg_has_role(n.nspowner, 'USAGE'), false) AS owner,
               CASE WHEN NOT pg_has_role(o.oid, 'USAGE') THEN pg_get_userbyid(o.oid)::text END AS other_owner,
               coalesce(pg_has_role(to_regrole('dedup_service')::oid, 'USAGE'), false) AS member,
               EXISTS (SELECT FROM pg_proc WHERE proname = 'hello_v1' AND pronamespace = n.oid) AS has_home,
               (SELECT pg_get_userbyid(relowner)::text FROM pg_class
                 WHERE relname = 'claims' AND relnamespace = n.oid) AS claims_owner,
               current_setting('server_version_num')::int AS version,
               current_setting('max_connections')::int AS connections_max,
               current_setting('superuser_reserved_connections')::int
                 + coalesce(current_setting('reserved_connections', true)::int, 0) AS connections_reserved,
               (SELECT sum(numbackends) FROM pg_stat_database)::int AS connections_used,
               current_setting('synchronous_standby_names') AS standbys
          FROM pg_roles r
          JOIN pg_database d ON d.datname = current_database()
          LEFT JOIN pg_namespace n ON n.nspname = 'dedup'
         CROSS JOIN coalesce(n.nspowner, d.datdba) o(oid)
         WHERE r.rolname = current_user) facts /* dedup: doctor */";
    let JsonText(info) = client.query_one(sql, &[]).await?.try_get(0)?;
    Ok(info)
}

impl ServerInfo {
    pub fn findings(&self, probe: &HomeProbe<'_>) -> [Finding; 5] {
        [self.user(), self.role(), self.version(), self.connections(probe.connections), self.standbys(probe.durability.durable_storage)]
    }

    /// Whether the schema exists and the user has the service's role.
    pub fn should_have_access(&self) -> bool {
        self.member && self.has_home
    }

    fn user(&self) -> Finding {
        let user = &self.user;
        let login = "use a dedicated role for the service: CREATE ROLE … LOGIN IN ROLE dedup_service \
                     (after `dedup start`, see \"Switch to separate roles\" in docs/operate/one-machine.md)";
        if self.superuser {
            Finding::warn(format!("connection: user {user} is a superuser"), login)
        } else if self.owner {
            Finding::warn(format!("connection: user {user} owns the schema and can alter it"), login)
        } else {
            Finding::ok(format!("connection: user {user} is neither a superuser nor the schema owner"))
        }
    }

    fn role(&self) -> Finding {
        let user = &self.user;
        if self.member && !self.owner && self.claims_owner.as_ref().is_some_and(|owner| owner != "dedup_janitor") {
            Finding::warn(
                "role: dedup_janitor does not own the segments, as after `pg_restore --no-owner`, and cannot archive them",
                "wait for any running restore to end, or else run `dedup migrate --separate-roles`",
            )
        } else if self.member || self.owner {
            Finding::ok("role: has the privileges of dedup_service")
        } else {
            Finding::fail(
                format!("role: {user} is not a member of dedup_service"),
                format!("after `dedup migrate`, run as the schema owner: GRANT dedup_service TO {user}"),
            )
        }
    }

    fn version(&self) -> Finding {
        let (major, minor) = (self.version / 10_000, self.version % 10_000);
        if TESTED_MAJORS.contains(&major) {
            Finding::ok(format!("server: Postgres {major}.{minor}"))
        } else {
            Finding::warn(
                format!("server: Postgres {major}.{minor}"),
                format!(
                    "dedup is tested on Postgres {} to {}; test this version with your workload first",
                    TESTED_MAJORS.start(),
                    TESTED_MAJORS.end()
                ),
            )
        }
    }

    fn connections(&self, configured: usize) -> Finding {
        let free = self.connections_max - self.connections_reserved - self.connections_used;
        // An instance needs one more each for notifications, for operator requests, and for delivering keys that one home decided in place
        // of another.
        let needed = configured + 3;
        let room = format!("connections: {free} free (max_connections is {}); each instance needs {needed}", self.connections_max);
        if usize::try_from(free).is_ok_and(|free| free >= needed) {
            Finding::ok(room)
        } else {
            Finding::warn(room, "raise max_connections, or lower this home's `connections` setting")
        }
    }

    fn standbys(&self, durable_storage: bool) -> Finding {
        if self.standbys.is_empty() && durable_storage {
            Finding::ok("standbys: none are needed, because the storage is replicated (durable_storage)")
        } else if self.standbys.is_empty() {
            Finding::warn(
                "standbys: synchronous_standby_names is empty, so a failover may lose acknowledged claims",
                "for failover without data loss, run two standbys and set synchronous_standby_names = 'ANY 1 (a, b)'; \
                 if the provider replicates the storage, set durable_storage = true for this home",
            )
        } else {
            Finding::ok(format!("standbys: synchronous_standby_names is {}", self.standbys))
        }
    }
}
