//! Generates the contents of a new deployment's files.

use std::path::PathBuf;

use dedup_runtime::config::{HomeConfig, SECRET_ENV};
use dedup_runtime::variable;
use dedup_store::BOOTSTRAP;
use sha2::{Digest, Sha256};

use super::{Listeners, Region};
use crate::commands::random;

/// The Postgres passwords of one region's home.
struct Passwords {
    owner: String,
    service: String,
    janitor: String,
}

/// Returns the contents of every file, with its path relative to the output directory.
pub fn all(regions: &[Region], listeners: &Listeners) -> anyhow::Result<Vec<(PathBuf, String)>> {
    let secret = variable(SECRET_ENV).map_or_else(random::hex, Ok)?;
    let token = random::hex()?;
    let passwords = |_| Ok(Passwords { owner: random::hex()?, service: random::hex()?, janitor: random::hex()? });
    let passwords = regions.iter().map(passwords).collect::<anyhow::Result<Vec<_>>>()?;
    let homes = homes(regions);
    let mut logins = format!("DEDUP_SECRET={secret}\n");
    for (region, passwords) in regions.iter().zip(&passwords) {
        logins += &format!("{}={}\n", HomeConfig::password_env_of(&region.name), passwords.service);
    }
    let mut files = vec![
        ("ops.token".into(), format!("{token}\n")),
        ("topics.toml".into(), "[topics.orders]\nwindow_ms = 604800000   # retain keys for 7 days\n".into()),
    ];
    for (region, passwords) in regions.iter().zip(&passwords) {
        let name = &region.name;
        let mut add = |file: &str, text| files.push((PathBuf::from(name).join(file), text));
        add("bootstrap.sql", bootstrap(passwords));
        add("owner.env", format!("DEDUP_SECRET={secret}\nDEDUP_OWNER_PASSWORD={}\n", passwords.owner));
        add(&format!("{name}.toml"), config(region, &homes, &token, listeners));
        if let Some(pem) = &listeners.pem {
            add("tls.crt", pem.certificate.clone());
            add("tls.key", pem.key.clone());
            // The unit runs as a temporary user, which needs a group to read the key.
            add("secrets.conf", "[Service]\nSupplementaryGroups=dedup-secrets\n".into());
        }
        add(&format!("{name}.env"), if region.redis.is_some() { format!("{logins}DEDUP_REDIS_PASSWORD=\n") } else { logins.clone() });
        add(&format!("{name}.janitor.env"), format!("DEDUP_JANITOR_PASSWORD={}\n", passwords.janitor));
    }
    Ok(files)
}

fn bootstrap(Passwords { owner, service, janitor }: &Passwords) -> String {
    format!("\\set owner {owner}\n\\set service {service}\n\\set janitor {janitor}\n{BOOTSTRAP}")
}

/// Returns the `[[homes]]` tables, which are the same in every region.
fn homes(regions: &[Region]) -> String {
    let home = |region: &Region| {
        let (name, postgres) = (&region.name, toml::Value::from(region.service_login()));
        format!("\n[[homes]]\nname = \"{name}\"\nregion = \"{name}\"\nprefixes = [\"{name}\"]\npostgres = {postgres}\n")
    };
    regions.iter().map(home).collect()
}

fn config(region: &Region, homes: &str, token: &str, Listeners { pem, admin }: &Listeners) -> String {
    let tls = pem.as_ref().map_or_else(String::new, |_| {
        let files = "certificate = \"/etc/dedup/tls/tls.crt\"\nkey = \"/etc/dedup/tls/tls.key\"";
        format!("\n[tls]\n{files}\nadmin = {}   # whether admin_listen uses TLS too\n", !admin.ip().is_loopback())
    });
    let digest = dedup_core::hex(&Sha256::digest(token));
    let redis = region.redis.as_ref().map_or_else(String::new, |url| format!("\n[redis]\nurl = \"{url}\"\n"));
    format!(
        "region = \"{}\"\n\
         # instance = \"\"                 # set a unique name on each machine if the region has several\n\
         listen = \"0.0.0.0:8080\"\n\
         admin_listen = \"{admin}\"   # console, and unauthenticated health checks and metrics\n\
         {tls}{homes}{redis}\n\
         [[callers]]\nname = \"ops\"\nrole = \"admin\"\ntoken_sha256 = \"{digest}\"   # SHA-256 of the token in ops.token\n",
        region.name
    )
}
