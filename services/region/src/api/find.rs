//! Finds a key in the topics that the caller may use, and in the consumer groups that are known to have used them.
//! A record is the key's stored state in one topic and group.

use std::sync::Arc;
use std::time::Instant;

use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use dedup_core::{Digest, Group, Key, TopicPolicy};
use dedup_runtime::config::Role;
use dedup_store::HomeLookup;
use futures_util::{StreamExt, stream};

use super::ok;
use super::records::state_now;
use super::topic_call::read_input;
use crate::auth::Caller;
use crate::http::problem::Problem;
use crate::service::Service;
use crate::wire::parse::{parse_group, parse_key};
use crate::wire::{FindRequest, FindResponse, KeyMatch};

/// Limits the matches in a response, because each costs a lookup.
const MATCHES_MAX: usize = 50;
const LOOKUPS_AT_ONCE: usize = 8;

/// Find a key
///
/// Returns the topics and groups that have a record of the key. It searches the group `default` and the groups that are known to have
/// used each topic. Changes nothing.
#[utoipa::path(post, path = "/v1/records/find", tag = "records",
    request_body = FindRequest,
    responses((status = 200, body = FindResponse), (status = 503, description = "Too many searches are running.")))]
pub async fn find(request: HttpRequest, payload: Payload, service: Data<Service>) -> Result<HttpResponse, Problem> {
    let (caller, deadline, search) = read_input::<FindRequest>(&service, &request, payload, Role::Use).await?;
    let _permit = service.list_limit.acquire(&request, deadline).await?;
    find_key(&service, &caller, &search, deadline).await.map(|body| ok(&body))
}

/// The result of a search, with the records themselves.
pub struct FoundRecords<'k> {
    /// Sorted by topic and group.
    pub matches: Vec<FoundRecord<'k>>,
    /// The key's digest (the hash that identifies its record) in each pair of topic and group that was searched.
    pub searched: Vec<Digest>,
    /// Whether the search stopped at a limit.
    pub truncated: bool,
    /// The homes that did not respond.
    pub incomplete: Vec<String>,
}

/// A key's record in one topic and group.
pub struct FoundRecord<'k> {
    pub policy: Arc<TopicPolicy>,
    pub group: Group<'static>,
    pub key: Key<'k>,
    /// The record as the key's home has it.
    pub home: HomeLookup,
}

/// Implements [`find`]. Other handlers call it too.
pub async fn find_key(service: &Service, caller: &Caller, search: &FindRequest, deadline: Instant) -> Result<FindResponse, Problem> {
    let FoundRecords { matches, searched, truncated, incomplete } = find_records(service, caller, search, deadline).await?;
    let describe = |FoundRecord { policy, group, key, home }| {
        Some(KeyMatch {
            topic: policy.topic.to_string(),
            group: group.as_str().to_owned(),
            key: key.as_str().to_owned(),
            home_region: service.home_name(key.home()),
            state: state_now(home.record.as_deref()?, policy.rules(), home.home_ms),
        })
    };
    Ok(FindResponse { matches: matches.into_iter().filter_map(describe).collect(), searched: searched.len(), truncated, incomplete })
}

/// Searches the topics that the caller may use, and reads each match from its home.
pub async fn find_records<'k>(
    service: &Service,
    caller: &Caller,
    search: &'k FindRequest,
    deadline: Instant,
) -> Result<FoundRecords<'k>, Problem> {
    let group = search.group.as_deref().map(|group| parse_group(Some(group))).transpose()?;
    let topics = parse_key_by_topic(service, &search.key, topics_to_search(service, caller, search.topic.as_deref()).await?)?;
    let mut found = service.store.admin().find(&topics, group, deadline).await;
    let truncated = found.is_truncated || found.scopes.len() > MATCHES_MAX;
    found.scopes.truncate(MATCHES_MAX);

    let lookup = async |(topic, group): (usize, Group<'static>)| {
        let (policy, key) = topics[topic].clone();
        match service.store.admin().lookup(&policy.topic, &group, &key, deadline).await.and_then(|tiers| tiers.home) {
            Ok(home) => Ok(FoundRecord { policy, group, key, home }),
            Err(_) => Err(key.home()),
        }
    };
    let mut matches = Vec::new();
    for result in stream::iter(found.scopes).map(lookup).buffered(LOOKUPS_AT_ONCE).collect::<Vec<_>>().await {
        match result {
            // The home may have no record, for example if the search found a copy left in the key's previous home by `dedup reshard`.
            Ok(record) => matches.extend(record.home.record.is_some().then_some(record)),
            Err(home) => _ = found.incomplete.insert(home),
        }
    }
    matches.sort_by(|a, b| (&a.policy.topic, a.group.as_str()).cmp(&(&b.policy.topic, b.group.as_str())));
    let incomplete = service.with_unconfigured_homes(found.incomplete.into_iter().map(|home| service.home_name(home)).collect());
    Ok(FoundRecords { matches, searched: found.searched, truncated, incomplete })
}

async fn topics_to_search(service: &Service, caller: &Caller, topic: Option<&str>) -> Result<Vec<Arc<TopicPolicy>>, Problem> {
    if let Some(name) = topic {
        return Ok(vec![service.topic(caller, name).await?]);
    }
    let topics = service.store.topics();
    let names = topics.refreshed_names().await;
    Ok(names.iter().filter(|name| name.machine().is_none() && caller.may_use(name)).filter_map(|name| topics.known(name)).collect())
}

/// Returns the topics in which the key is valid, each with the key's full form in that topic. Fails if it is valid in none.
fn parse_key_by_topic<'k>(
    service: &Service,
    key: &'k str,
    policies: Vec<Arc<TopicPolicy>>,
) -> Result<Vec<(Arc<TopicPolicy>, Key<'k>)>, Problem> {
    let (mut topics, mut problem) = (Vec::new(), None);
    for policy in policies {
        match parse_key(key, &service.limits(), &policy, service.store.table()) {
            Ok(key) => topics.push((policy, key)),
            Err(invalid) => problem = Some(invalid),
        }
    }
    problem.filter(|_| topics.is_empty()).map_or(Ok(topics), Err)
}
