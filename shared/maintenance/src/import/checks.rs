//! Checks, before an import writes anything, that the receiving home (the target) will serve the imported keys.

use anyhow::{Context, bail, ensure};
use dedup_core::{HomeState, HomeTable};

use super::Event;
use crate::KeyHasher;
use crate::format::{EndMarker, Header};
use crate::reader::SourceHome;
use crate::topics::TopicRouting;

/// Fails if the target is suspended because its data is outdated. Only an export of the home with the same name can update it.
pub fn check_in_service(target: &HomeState) -> anyhow::Result<()> {
    target.suspension(&target.merged_map()).map_or(Ok(()), |why| bail!("{}. Nothing was imported", why.message(&target.name)))
}

/// Checks the target for a list of keys. The configuration alone routes them, so it must agree with the prefixes that the homes record.
pub fn check_for_keys(target: &HomeState, table: &HomeTable) -> anyhow::Result<()> {
    check_in_service(target)?;
    table.mismatches(&target.merged_map()).first().map_or(Ok(()), |mismatch| bail!("{mismatch}. Nothing was imported"))
}

/// Checks that the target serves the export's prefixes with the same shards. For an export of the same home, it also updates `table` for
/// the prefixes that `dedup reshard` has moved.
pub fn check_for_export(target: &HomeState, table: &HomeTable, exported: &SourceHome) -> anyhow::Result<()> {
    let advice = "Nothing was imported; set up the target with that prefix (under `dedup start`, with --regions)";
    let Some(state) = &exported.state else {
        // Earlier versions did not export their prefixes.
        let topics = TopicRouting::parse_all(exported.topics.get()).context("line 1 has invalid topics")?;
        return topics.iter().find_map(|topic| topic.describe_unserved_prefix(table)).map_or(Ok(()), |why| bail!("{why}. {advice}"));
    };
    let (is_same_home, map) = (state.name == target.name, state.merged_map());
    if is_same_home {
        table.follow_moves(&map);
    }
    for prefix in &state.ownership.prefixes {
        let Ok(here) = table.homes_of(prefix) else {
            bail!("the export has keys of prefix {prefix}, which no configured home serves. {advice}")
        };
        let here: Vec<&str> = here.iter().map(|home| table.get(*home).name.as_str()).collect();
        let there = state.ownership.homes_of(prefix, &state.name).unwrap_or_default();
        // A home of another name can take over a whole prefix.
        ensure!(
            here == there || !is_same_home && there.len() == 1,
            "the export's ownership map places prefix {prefix} in {}, but the target's places it in {}. Nothing was imported; \
             use a current export, and the same `prefixes` and [shards] as the source",
            there.join(", "),
            here.join(", ")
        );
        ensure!(
            is_same_home || there.len() == 1,
            "the export is of shard {0}, but the target is home {1}. Nothing was imported; pass --home {0}",
            state.name,
            target.name
        );
    }
    Ok(())
}

/// Fails if a topic is pinned to one region on only one side. A pinned topic stores `order-1` where another stores `eu:order-1`, so the
/// imported keys would look new.
fn check_pins(header: &Header, key_hasher: &KeyHasher) -> anyhow::Result<()> {
    for topic in header.generations.keys().filter_map(|name| key_hasher.topic(name).ok()) {
        let name = &topic.name;
        match (header.pinned.contains(name), topic.policies.pinned_region.is_some()) {
            (true, false) => {
                bail!("topic {name} is pinned in the export but not here; recreate it with a pinned_region. Nothing was imported")
            }
            (false, true) => bail!(
                "topic {name} is pinned here but not in the export; recreate it with the source's settings \
                 (under `dedup start`, set DEDUP_PIN_NEW_TOPICS=false first). Nothing was imported"
            ),
            _ => {}
        }
    }
    Ok(())
}

/// Whether the file has a home's full state, made with this home's secret.
pub fn is_restorable(header: &Header, secret_id: [u8; 8]) -> bool {
    header.source.is_some() && header.secret_id == dedup_core::hex(&secret_id)
}

/// Fails unless the digests (key hashes) in the file can match keys of this home. A digest depends on the secret, and on the generations of
/// its topic and group: counters that rise when these are forgotten. `warm` stands for `--into warm`.
pub fn check_digests(
    header: &Header,
    end: &EndMarker,
    warm: bool,
    secret_id: [u8; 8],
    key_hasher: &KeyHasher,
    report: &mut dyn FnMut(Event),
) -> anyhow::Result<()> {
    check_pins(header, key_hasher)?;
    if end.digests + end.short_digests + end.entities == 0 && !is_restorable(header, secret_id) {
        return Ok(());
    }
    let here = dedup_core::hex(&secret_id);
    ensure!(
        header.secret_id == here,
        "the file has digests or entities hashed with a different secret (id {} in the file, {here} here), so no key would match. \
         Nothing was imported. Set up this home with the exported home's DEDUP_SECRET, or export single topics with --topic",
        header.secret_id
    );
    if warm && end.short_digests > 0 {
        // `ExportParser::check` then fails at the first such line.
        report(Event::Note("the file has short (18-digit) digests of archived records, which --into warm cannot import".into()));
    }
    for (topic, generation) in &header.generations {
        match key_hasher.has_generation(topic, *generation, header.groups.get(topic)) {
            Some(true) => {}
            None => report(Event::Note(format!(
                "topic {topic} does not exist here; its digests take effect once it is created with generation {generation}"
            ))),
            Some(false) => bail!(
                "topic {topic} or one of its groups has a different generation here than in the export (topic generation {generation}), \
                 because it was forgotten or recreated. Its digests would match no keys, or only forgotten ones. Nothing was imported"
            ),
        }
    }
    Ok(())
}
