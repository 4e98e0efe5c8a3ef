//! Connects directly to a home database of the configured region, for `dedup import` and `dedup export`.

use anyhow::{Context, bail};
use dedup_maintenance::doctor::home_secret;
use dedup_maintenance::{KeyHasher, Session, check_hosts};
use dedup_runtime::output::note;
use dedup_store::{HomeLogin, check_same_copy};

use super::config;

/// Logs in as the janitor's Postgres user to the home of this name, or to the region's only one. Also returns the `KeyHasher`: the topics,
/// routes and secret that turn keys into their stored hashes.
pub async fn open(config: &config::ConfigArgs, name: Option<&str>) -> anyhow::Result<(Session, KeyHasher)> {
    let config = config.load()?;
    let own: Vec<_> = config.own_homes().filter(|h| name.is_none_or(|name| name == h.name)).collect();
    let [home] = own.as_slice() else { bail!("pass --home with the name of one of this region's homes") };
    let secret = match config::secret(&config) {
        Some(secret) => secret,
        None => {
            let login = password_source(home.password.is_some() || home.password_file.is_some(), &home.password_env());
            let why = || format!("cannot read the deployment secret from home {} as the service user ({login})", home.name);
            home_secret(&config::target(home)?).await.with_context(why)?.context("the home has no secret yet; run `dedup migrate`")?
        }
    };
    let login = match config.janitor.password_file {
        Some(_) => password_source(true, "DEDUP_JANITOR_PASSWORD_FILE"),
        None => password_source(config.janitor.password.is_some(), "DEDUP_JANITOR_PASSWORD"),
    };
    let why = || format!("cannot connect to home {} as the janitor ({login})", home.name);
    let target = dedup_janitor::target(home, &config.janitor).with_context(why)?;
    let own = HomeLogin { name: home.name.clone(), service: target.clone(), owner: None };
    // Fail if the region runs a restored copy (`dedup recover --as-copy`) that lacks this home, or if the home has several primaries.
    check_same_copy(std::slice::from_ref(&own), &dedup_janitor::logins(&config)?).await?;
    check_hosts(&own, note).await?;
    let connection = dedup_janitor::connect_to(&target, &config, home, |_| {}).await.with_context(why)?;
    let session = Session { name: home.name.clone(), connection };
    let key_hasher = KeyHasher::read(&session, secret, config.home_table(), config::home_id(&config, home)).await?;
    Ok((session, key_hasher))
}

/// Names the variable that a password comes from, for the message about a failed login.
fn password_source(is_set: bool, variable: &str) -> String {
    format!("password: {variable}{}", if is_set { "" } else { ", which is not set" })
}
