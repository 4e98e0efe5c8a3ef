//! The setup instructions that `dedup init` prints. Indented lines are commands.

use std::path::Path;

use super::Region;

/// Returns the lines of the instructions.
pub fn of(directory: &Path, regions: &[Region], has_tls: bool) -> Vec<String> {
    let directory = directory.display();
    let first = "1. Create the roles and the database on each Postgres server. Use your administrator's name, which may differ:";
    let mut lines = vec![first.to_owned()];
    for region in regions {
        let escape = |text: String, special: char| text.replace(special, &format!("\\{special}"));
        let login = ['\\', '"', '$', '`'].into_iter().fold(region.admin_login(), escape);
        lines.push(format!("   psql \"{login}\" -f {directory}/{}/bootstrap.sql", region.name));
    }
    lines.push("2. Create the schema in each database:".to_owned());
    for Region { name, .. } in regions {
        lines.push(format!(
            "   (set -a; . {directory}/{name}/owner.env; dedup migrate --config {directory}/{name}/{name}.toml --owner dedup_owner)"
        ));
    }
    for (step, Region { name, redis, .. }) in (3..).zip(regions) {
        let redis = if redis.is_some() { format!(" set the Redis password in {name}.env,") } else { String::new() };
        lines.push(format!("{step}. Copy {directory}/{name} to each machine in region {name},{redis} then run as root:"));
        lines.push(format!("   install -D -m 644 {directory}/{name}/{name}.toml /etc/dedup/{name}.toml"));
        lines.push(format!("   install -m 600 {directory}/{name}/{name}.env {directory}/{name}/{name}.janitor.env /etc/dedup"));
        if has_tls {
            lines.push("   groupadd --system --force dedup-secrets".to_owned());
            lines.push(format!(
                "   install -D -m 640 -g dedup-secrets -t /etc/dedup/tls {directory}/{name}/tls.crt {directory}/{name}/tls.key"
            ));
            lines.push(format!("   install -D -m 644 -t /etc/systemd/system/dedup@.service.d {directory}/{name}/secrets.conf"));
        }
        lines.push(format!("   (set -a; . /etc/dedup/{name}.env; dedup doctor --config /etc/dedup/{name}.toml)"));
        lines.push(format!("   systemctl enable --now dedup@{name} dedup-janitor@{name}"));
    }
    let step = 3 + regions.len();
    let (url, instruction) = match has_tls {
        true => ("https://HOST:8080", "With a machine's name from the certificate as HOST, run".to_owned()),
        false => {
            ("http://127.0.0.1:8080", format!("Copy {directory}/ops.token and {directory}/topics.toml to one of these machines, then run"))
        }
    };
    lines.push(format!("{step}. Create the topics. {instruction}:"));
    lines.push(format!("   DEDUP_TOKEN=$(cat {directory}/ops.token) dedup topics apply --url {url} {directory}/topics.toml"));
    lines.push(format!("{}. Move {directory} to your secret store and delete all other copies.", step + 1));
    lines
}
