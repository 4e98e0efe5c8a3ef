//! `dedup migrate`: upgrades the schema of homes, and gives new homes their identity and the deployment secret, which hashes all keys.
//!
//! Before it adds a home or a key prefix, it takes a `Survey`: it reads the ownership map (which homes hold each prefix) from all homes.

use std::process::ExitCode;

use anyhow::{Context, bail, ensure};
use dedup_core::Secret;
use dedup_maintenance::doctor::home_secret;
use dedup_maintenance::recover::join_copy;
use dedup_runtime::config::{HomeConfig, SECRET_ENV};
use dedup_runtime::{Config, variable};
use dedup_store::{
    Access, HomeLogin, MigrateError, Migrated, PgTarget, Plan, SCHEMA_VERSION, Survey, migrate, plan_migration, separate_roles,
};
use secrecy::SecretString;

use super::config::{self, ConfigArgs};
use super::{ownership, random};
use dedup_runtime::output::{note, print_line};

const OWNER_PASSWORD_ENV: &str = "DEDUP_OWNER_PASSWORD";

/// Options of `dedup migrate`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Environment:
  DEDUP_OWNER_PASSWORD  password of --owner
  DEDUP_SECRET          deployment secret (64 hexadecimal digits) for a new home; if unset, it is copied from another home or generated")]
pub struct MigrateArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Connect as this Postgres user, which will own the schema (default: the user in the home's `postgres` setting)
    #[arg(long, value_name = "USER")]
    owner: Option<String>,
    /// Migrate only this home, which may be in any region (default: all homes of the configured region)
    #[arg(long, value_name = "NAME")]
    home: Option<String>,
    /// Print the pending changes without applying them
    #[arg(long)]
    dry_run: bool,
    /// Switch a database created by `dedup start` to separate roles for the service, the janitor and SQL callers, or restore their privileges
    #[arg(long, conflicts_with = "dry_run")]
    separate_roles: bool,
    /// Confirm that this sharded prefix is new and may be added to existing homes, which cannot be undone (repeatable)
    #[arg(long, value_name = "PREFIX")]
    new_prefix: Vec<String>,
}

/// Migrates the homes sequentially, because concurrent migrations could each generate a secret.
pub async fn run(args: MigrateArgs) -> anyhow::Result<ExitCode> {
    let config = args.config.load()?;
    let mut secret = config::secret(&config);
    let (homes, table) = (selected_homes(&config, args.home.as_deref())?, config.home_table());
    check_deployment(&args, &config, &homes).await?;
    let survey = check_prefixes(&args, &config, &homes).await?;
    let mut created = Vec::new();
    for home in homes.iter().copied() {
        let target = owner_target(home, args.owner.as_deref())?;
        if args.dry_run {
            let plan =
                plan_migration(&target, &table, config::home_id(&config, home)).await.with_context(|| format!("home {}", home.name))?;
            print_plan(home, &plan);
            continue;
        }
        let migrated = migrate_home(&config, home, &target, &mut secret).await.with_context(|| format!("home {}", home.name))?;
        if migrated.new_home {
            created.push(&home.name);
            let logins = ownership::logins(&config, &home.name, args.owner.as_deref())?;
            // If the other homes form a restored copy of a deployment, the new home joins that copy. Skip the unreachable ones,
            // because the survey has already waited for them.
            let has_responded = |login: &HomeLogin| survey.as_ref().is_some_and(|survey| !survey.unreachable.contains_key(&login.name));
            let others: Vec<HomeLogin> = logins.into_iter().skip(1).filter(has_responded).collect();
            join_copy(&target, &others).await.with_context(|| format!("home {}", home.name))?;
        }
        report(home, &migrated, args.owner.is_some());
        if args.separate_roles {
            separate_roles(&target).await.with_context(|| format!("home {}", home.name))?;
            print_line(format!("{}: uses the roles dedup_service, dedup_janitor and dedup_app", home.name));
        }
    }
    if let Some(before) = survey.filter(|_| !args.dry_run) {
        let mut survey = read_survey(&args, &config, homes[0]).await?;
        survey.map.merge(&before.map);
        // Stores the merged ownership map in every reachable home.
        survey.publish().await;
        for (name, why) in homes.iter().filter_map(|home| Some((&home.name, survey.suspension(&home.name)?.message(&home.name)))) {
            // A suspended home rejects all requests. That is expected of a new database that replaces another one and has yet to
            // import its export, but is an error for any other.
            ensure!(created.contains(&name), "the migration is complete, but in this database, {why}");
            note(&format!("in this database, {why}"));
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Fails if the region runs a restored copy (`dedup recover --as-copy`), and the migration would change a home outside it. The check
/// includes the region's other homes, because the ownership map is written to them too. With `--owner`, it needs no service login.
async fn check_deployment(args: &MigrateArgs, config: &Config, selected_homes: &[&HomeConfig]) -> anyhow::Result<()> {
    let is_affected =
        |home: &&HomeConfig| home.region == config.process.region || selected_homes.iter().any(|other| other.name == home.name);
    let login =
        |home: &HomeConfig| Ok(HomeLogin { name: home.name.clone(), service: owner_target(home, args.owner.as_deref())?, owner: None });
    let logins = config.homes.iter().filter(is_affected).map(login).collect::<anyhow::Result<Vec<_>>>()?;
    ownership::check_targets(config, &logins, |_| true).await
}

/// Reads the state of all configured homes, starting with `home`.
async fn read_survey(args: &MigrateArgs, config: &Config, home: &HomeConfig) -> anyhow::Result<Survey> {
    Ok(Survey::read(&ownership::logins(config, &home.name, args.owner.as_deref())?).await)
}

/// Checks the new homes and prefixes against all reachable homes. Returns the state of those homes, or `None` if there is nothing new.
async fn check_prefixes(args: &MigrateArgs, config: &Config, homes: &[&HomeConfig]) -> anyhow::Result<Option<Survey>> {
    let mut shared = None;
    for home in homes {
        let name = &home.name;
        let plan = plan_migration(&owner_target(home, args.owner.as_deref())?, &config.home_table(), config::home_id(config, home)).await;
        if matches!(plan, Err(MigrateError::Shards(_) | MigrateError::PrefixRemoved(_))) {
            let survey = read_survey(args, config, home).await?;
            if let Some(why) = survey.state(name).and_then(|state| state.outdated_prefix(&survey.map)) {
                bail!("home {name} must not decide, because {why}; {}", why.advice(name));
            }
        }
        let plan = plan.with_context(|| format!("home {name}"))?;
        if !plan.new_home && plan.new_prefixes.is_empty() {
            continue;
        }
        let survey = match &mut shared {
            Some(survey) => survey,
            none => none.insert(read_survey(args, config, home).await?),
        };
        for prefix in &plan.new_prefixes {
            ownership::check_new_prefix(config, survey, home, &plan, prefix)?;
            // A misspelled prefix would be permanent, and would bar its homes from `dedup reshard`.
            ensure!(
                plan.new_home || args.dry_run || !config.shards.contains_key(prefix) || args.new_prefix.contains(prefix),
                "[shards] adds the new prefix {prefix} to the existing home {name}, which cannot be undone; \
                 check its spelling, then pass --new-prefix {prefix}. Nothing was changed"
            );
        }
    }
    Ok(shared)
}

fn selected_homes<'a>(config: &'a Config, name: Option<&str>) -> anyhow::Result<Vec<&'a HomeConfig>> {
    let Some(name) = name else {
        return Ok(config.own_homes().collect());
    };
    let homes: Vec<&HomeConfig> = config.homes.iter().filter(|h| h.name == name).collect();
    if homes.is_empty() {
        let known: Vec<&str> = config.homes.iter().map(|home| home.name.as_str()).collect();
        bail!("--home {name}: unknown home; the configured homes are {}", known.join(", "));
    }
    Ok(homes)
}

/// Returns the home's address with the owner's login, or with the service's if no owner is given. The service's password is never sent
/// for the owner.
pub(super) fn owner_target(home: &HomeConfig, owner: Option<&str>) -> anyhow::Result<PgTarget> {
    let Some(owner) = owner else {
        return config::target(home);
    };
    let password = variable(OWNER_PASSWORD_ENV).map(SecretString::from);
    let target = PgTarget::parse(&home.postgres, None)?;
    let file = variable(&format!("{OWNER_PASSWORD_ENV}_FILE"));
    Ok(target.with_user(owner, password.as_ref()).with_password_file(file.as_ref().map(AsRef::as_ref))?)
}

/// Migrates one home. A new home gets the given secret, or else that of an existing home, or else a newly generated one.
async fn migrate_home(config: &Config, home: &HomeConfig, target: &PgTarget, secret: &mut Option<Secret>) -> anyhow::Result<Migrated> {
    let (table, id) = (config.home_table(), config::home_id(config, home));
    let apply = async |secret: Option<&Secret>| migrate(target, &table, id, secret, Access::SeparateRoles).await;
    let stored = match home_secret(target).await {
        Ok(stored) => stored,
        Err(error @ MigrateError::Connect(_)) => return Err(error.into()),
        // The home may be partly migrated. If so, the migration reports the real error.
        Err(_) => None,
    };
    if secret.is_some() || stored.is_some() {
        let migrated = apply(secret.as_ref()).await?;
        *secret = secret.take().or(stored);
        return Ok(migrated);
    }
    if let Some(found) = secret_elsewhere(config, home).await {
        return Ok(apply(Some(secret.insert(found))).await?);
    }
    let bytes = random::bytes()?;
    let new = Secret::new(bytes);
    let migrated = match apply(Some(&new)).await {
        Ok(migrated) => migrated,
        // Another process may have created the home meanwhile. Its secret then applies.
        Err(error) => match apply(None).await {
            Ok(migrated) => migrated,
            Err(_) => return Err(error.into()),
        },
    };
    if migrated.new_home {
        print_secret(config, home, &dedup_core::hex(&bytes));
        *secret = Some(new);
    } else {
        *secret = home_secret(target).await?;
    }
    Ok(migrated)
}

/// Returns the secret of another home of the deployment, if one is reachable and already migrated.
async fn secret_elsewhere(config: &Config, new: &HomeConfig) -> Option<Secret> {
    for home in config.homes.iter().filter(|home| home.name != new.name) {
        let Ok(target) = config::target(home) else {
            continue;
        };
        if let Ok(Some(secret)) = home_secret(&target).await {
            print_line(format!("{}: using the deployment secret from home {}", new.name, home.name));
            return Some(secret);
        }
    }
    None
}

/// Prints a newly generated deployment secret. No other code prints it.
fn print_secret(config: &Config, home: &HomeConfig, hex: &str) {
    print_line(format!("{}: generated the deployment secret. Store it safely: it is not shown again. The home keeps a copy.", home.name));
    print_line("  All other homes and instances need the same secret. Set it for their `dedup migrate` and `dedup serve`:");
    print_line(format!("    {SECRET_ENV}={hex}"));
    let others: Vec<&str> = config.homes.iter().filter(|other| other.name != home.name).map(|other| other.name.as_str()).collect();
    if !others.is_empty() {
        print_line(format!(
            "  No secret was found in the other homes ({}). If one of them already has a different secret, \
             drop schema dedup in this home and migrate again with that secret.",
            others.join(", ")
        ));
    }
}

fn print_plan(home: &HomeConfig, plan: &Plan) {
    let name = &home.name;
    if plan.is_empty() {
        return print_line(format!("{name}: up to date at schema version {}, nothing to apply", plan.schema));
    }
    if plan.new_home {
        print_line(format!("{name}: would create a new home in region {}", home.region));
    }
    if plan.needs_downtime() {
        print_line(format!(
            "{name}: schema version {} is too old for a live upgrade, so all instances and janitors must stop first",
            plan.schema
        ));
    }
    for version in &plan.pending {
        print_line(format!("{name}: would apply {version}"));
    }
    if plan.functions {
        print_line(format!("{name}: would atomically replace all SQL functions with those of schema version {SCHEMA_VERSION}"));
    }
    if !plan.new_prefixes.is_empty() {
        print_line(format!("{name}: would add the prefixes {}", plan.new_prefixes.join(", ")));
    }
}

/// Prints what was applied. `other_owner` means that `--owner` was given.
fn report(home: &HomeConfig, migrated: &Migrated, other_owner: bool) {
    if migrated.applied.is_empty() {
        print_line(format!("{}: up to date, nothing applied", home.name));
    }
    for version in &migrated.applied {
        print_line(format!("{}: applied {version}", home.name));
    }
    for dependency in &migrated.kept_functions {
        print_line(format!("{}: kept a function that dedup no longer uses or maintains, because {dependency}", home.name));
    }
    if migrated.counts_restarts {
        print_line(format!(
            "{}: the server refuses the WAL functions, so fences count its restarts (docs/operate/managed-postgres.md)",
            home.name
        ));
    }
    if migrated.new_home {
        let prefixes = match migrated.prefixes.as_slice() {
            [] => "that serves no keys until `dedup reshard` has run".to_owned(),
            prefixes => format!("with prefixes {}", prefixes.join(", ")),
        };
        print_line(format!("{}: created a new home in region {} {prefixes}", home.name, home.region));
        if other_owner {
            print_line(
                "  The user in the home's `postgres` setting needs the role dedup_service. bootstrap.sql grants it; without that file, \
                 run as the owner: GRANT dedup_service TO <user>",
            );
        }
    }
}
