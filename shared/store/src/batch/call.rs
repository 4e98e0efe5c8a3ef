//! Sends one batch to its home, and responds to or retries each item.
//!
//! Of the items for one key, only the leader is sent. The responses of its followers are derived from the leader's, or they are retried.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::item::Item;
use super::operation::{Call, Operation, Reply};
use super::schedule::{ALL_TOPICS, Entry, KEYS_PER_CALL, Unfinished, Waiting};
use crate::home::Home;
use crate::home::link::{Lane, LargeCall};
use crate::postgres::calls::mismatched_response;
use crate::postgres::{CallError, CallResult, Connection, Identity, TIMED_OUT};
use crate::rejection::{Rejection, RejectionKind};
use crate::tools::chain::chain;
use crate::tools::sabotage;
use crate::tools::trace::Traced;

/// How long after the deadline a reply may still arrive before the connection counts as broken.
const CALL_GRACE: Duration = Duration::from_millis(500);
/// Maximum retries after a serialization failure, deadlock or lock timeout.
const RETRIES_MAX: u8 = 3;

type Entries<W> = Vec<Entry<Item<W>>>;

/// `locked_lane` selects the connection for retries of locked keys. Items without a final response are added to `unfinished`.
pub async fn call<W: Operation>(
    home: &Home,
    state: &W::State,
    mut entries: Entries<W>,
    locked_lane: bool,
    unfinished: &mut Unfinished<Item<W>>,
    span: &mut Traced,
) {
    let large = |item: &Item<W>| Some(LargeCall { topic: item.call_type().large_topic?, is_oversized: item.size() > KEYS_PER_CALL });
    let large = entries.first().and_then(|entry| large(&entry.leader));
    let is_shared = !locked_lane && large.is_some_and(|call| call.topic == ALL_TOPICS);
    let slot = if locked_lane { home.link.slot(Lane::Auxiliary) } else { home.link.request_slot(large) };
    let connection = match slot.connection().await {
        Ok(connection) => connection,
        Err(error) => {
            home.health.cannot_connect(&chain(&error));
            home.health.recheck_login(&error);
            home.health.record_failure(W::NAME, &CallError::NotSent(error.into()));
            span.failed("no connection");
            return reject(home, entries, RejectionKind::HomeUnavailable);
        }
    };
    // The statement is prepared separately, because after a failure here it is certain that no request was applied.
    if let Err(error) = W::prepare(connection.client()).await {
        home.link.connections.done(&connection, false);
        return handle_error(home, entries, &error, unfinished);
    }
    // `dedup reshard` gives the home a new id when it moves keys away, so that the home rejects requests that were routed before. This
    // instance adopts the new id only after those requests have ended. Read the id first and drop ended requests second, or one of them
    // could be sent with the new id.
    let server = home.server.verified();
    let abandoned: Entries<W> = entries.extract_if(.., |entry| !entry.leader.job.sending(entry.leader.index)).collect();
    home.backlog.remove(abandoned.len());
    unfinished.retry.extend(abandoned.into_iter().flat_map(|entry| entry.followers));
    if entries.is_empty() {
        return home.link.connections.done(&connection, true);
    }
    let sent = Instant::now();
    let result = match &server {
        Some(server) => send(home, state, &connection, &server.identity, &entries, is_shared, locked_lane).await,
        None => Err(CallError::NotSent("not connected to the home yet".into())),
    };
    home.link.connections.done(&connection, result.is_ok());
    drop((connection, slot));
    let result = match result {
        Ok(result) => result,
        Err(error) => {
            span.failed(error.summary());
            return handle_error(home, entries, &error, unfinished);
        }
    };
    home.metrics.roundtrip(&home.spec.name, sent.elapsed(), entries.len());
    span.record_results(entries.len());
    if !home.observe(result.home_ms, result.incarnation, sent) {
        return handle_error(home, entries, &CallError::Unknown("response came from an outdated primary".into()), unfinished);
    }
    match result.value {
        Some(replies) => {
            record_outcome(home, &entries, &replies, (result.incarnation, result.home_ms));
            handle_replies(home, entries, replies, unfinished);
        }
        None => handle_status(home, entries, &result.status, unfinished).await,
    }
}

async fn send<W: Operation>(
    home: &Home,
    state: &W::State,
    connection: &Connection,
    identity: &Identity,
    entries: &[Entry<Item<W>>],
    is_shared: bool,
    has_locked_keys: bool,
) -> Result<CallResult<Vec<Reply<W::Response>>>, CallError> {
    let (now, jobs) = (Instant::now(), || entries.iter().map(|entry| &entry.leader.job));
    home.metrics.waited(&home.spec.name, now - jobs().map(|job| job.submitted).min().unwrap_or(now));
    let time = jobs().map(|job| job.deadline).max().unwrap_or(now).saturating_duration_since(now);
    let requests: Vec<&W::Request> = entries.iter().map(|entry| &entry.leader.request).collect();
    let (warnings, filters) = (home.link.connections.warnings(), home.filters.loaded());

    let not_after_ms = home.server.clock.not_after_ms(time);
    let (client, statements) = (connection.client(), &connection.statements);
    let call = Call { client, statements, identity, not_after_ms, filters: &filters, is_shared, has_locked_keys, state };
    let result = tokio::time::timeout(time + CALL_GRACE, sabotaged(connection, W::call(&call, &requests))).await;
    let result = result.unwrap_or_else(|_| Err(CallError::Unknown(TIMED_OUT.into())));
    home.metrics.filters(&home.spec.name, filters.drain());
    // A warning is the only sign that a commit stopped waiting for its standbys.
    if home.link.connections.warnings() != warnings
        && !sabotage::injects_bug("warnings-ignored")
        && !sabotage::injects_bug("cancel-on-timeout")
    {
        home.mark_unconfirmed(connection.client()).await;
        return result.and(Err(CallError::Unknown("Postgres raised a warning during the commit".into())));
    }
    match result? {
        CallResult { value: Some(replies), .. } if replies.len() != requests.len() => Err(mismatched_response()),
        result => Ok(result),
    }
}

/// Awaits the call. A build with deliberate bugs for the chaos tests (`tools/sabotage.rs`) cancels it if it is slow.
async fn sabotaged<T>(connection: &Connection, call: impl Future<Output = T>) -> T {
    let mut call = std::pin::pin!(call);
    if sabotage::injects_bug("cancel-on-timeout") {
        if let Ok(done) = tokio::time::timeout(Duration::from_millis(300), &mut call).await {
            return done;
        }
        let _ = connection.client().cancel_token().cancel_query(tokio_postgres::NoTls).await;
    }
    call.await
}

/// Updates the home's health, and remembers one committed write, whose absence after a failover or restore would reveal data loss.
/// `incarnation` is a number that rises with each failover or restore.
fn record_outcome<W: Operation>(home: &Home, entries: &Entries<W>, replies: &[Reply<W::Response>], (incarnation, home_ms): (i32, i64)) {
    // If all keys were locked, the whole table may be. That is no success, so a health probe must find out.
    if replies.iter().all(|reply| matches!(reply, Reply::Locked(_) | Reply::Blocked)) {
        return home.health.is_probe_due.store(true, Ordering::Relaxed);
    }
    let write = entries.iter().zip(replies).find_map(|(entry, reply)| match reply {
        Reply::Done(response) => W::write(&entry.leader.request, response),
        _ => None,
    });
    write.into_iter().for_each(|write| home.server.last_write.remember(write, incarnation, home_ms));
    home.health.record_success(W::NAME, write.is_some());
}

fn handle_replies<W: Operation>(home: &Home, entries: Entries<W>, replies: Vec<Reply<W::Response>>, unfinished: &mut Unfinished<Item<W>>) {
    for (entry, reply) in entries.into_iter().zip(replies) {
        match reply {
            Reply::Done(response) => {
                if W::is_in_progress(&response) {
                    unfinished.in_progress.push(entry.leader.digest());
                }
                for follower in entry.followers {
                    match W::derive(&response, &follower.request) {
                        Some(derived) => follower.respond(home, Ok(derived)),
                        None => unfinished.retry.push(follower),
                    }
                }
                entry.leader.respond(home, Ok(response));
            }
            Reply::Blocked => unfinished.retry.extend(items([entry]).map(Item::without_other_topics)),
            Reply::Rejected(kind) => reject(home, [entry], kind),
            Reply::Locked(holder) => unfinished.locked.extend(items([entry]).map(|item| item.locked_by(holder))),
        }
    }
}

/// Handles a call in which the home did nothing.
async fn handle_status<W: Operation>(home: &Home, entries: Entries<W>, status: &str, unfinished: &mut Unfinished<Item<W>>) {
    match status {
        "stale-topics" => {
            let is_reloaded = home.topics.refresh(Instant::now()).await;
            reject(home, entries, if is_reloaded { RejectionKind::TopicUnknown } else { RejectionKind::HomeUnavailable });
        }
        // The home's clock may have stepped forward. This reply has corrected our estimate of it.
        "too-late" => items(entries).for_each(|item| {
            if item.retries < RETRIES_MAX && item.job.deadline > Instant::now() {
                retry(item, unfinished);
            } else {
                item.respond(home, Err(Rejection::not_applied(RejectionKind::Overloaded)));
            }
        }),
        _ => {
            home.mark_wrong_server(status);
            reject(home, entries, RejectionKind::HomeUnavailable);
        }
    }
}

fn handle_error<W: Operation>(home: &Home, entries: Entries<W>, error: &CallError, unfinished: &mut Unfinished<Item<W>>) {
    home.log_failed_call(error);
    home.metrics.home_error(&home.spec.name);
    if !matches!(error, CallError::NotApplied { is_retryable: true, .. }) {
        home.health.record_failure(W::NAME, error);
    }
    for Entry { mut leader, followers } in entries {
        match error {
            CallError::Unknown(_) if sabotage::injects_bug("unknown-is-no") => {
                leader.respond(home, Err(Rejection::not_applied(RejectionKind::HomeUnavailable)));
            }
            CallError::Unknown(_) => {
                home.metrics.unknown(&home.spec.name);
                // One retry with the same request id can find out whether the attempt committed.
                if !leader.maybe_applied && leader.job.deadline > Instant::now() {
                    leader.maybe_applied = true;
                    unfinished.retry.push(leader);
                } else {
                    leader.respond(home, Err(Rejection::unknown()));
                }
            }
            CallError::NotApplied { is_retryable: true, .. } if leader.retries < RETRIES_MAX => retry(leader, unfinished),
            CallError::NotApplied { .. } => leader.respond(home, Err(Rejection::not_applied(RejectionKind::StoreUnavailable))),
            CallError::NotSent(_) | CallError::WrongNode => {
                home.health.cannot_connect(&chain(error));
                leader.respond(home, Err(Rejection::not_applied(RejectionKind::HomeUnavailable)));
            }
        }
        // The followers were never sent.
        unfinished.retry.extend(followers);
    }
}

fn retry<W: Operation>(mut item: Item<W>, unfinished: &mut Unfinished<Item<W>>) {
    item.retries += 1;
    item.job.not_applied(item.index, item.maybe_applied, false);
    unfinished.retry.push(item);
}

fn reject<W: Operation>(home: &Home, entries: impl IntoIterator<Item = Entry<Item<W>>>, kind: RejectionKind) {
    items(entries).for_each(|item| item.respond(home, Err(Rejection::not_applied(kind))));
}

fn items<I>(entries: impl IntoIterator<Item = Entry<I>>) -> impl Iterator<Item = I> {
    entries.into_iter().flat_map(|entry| std::iter::once(entry.leader).chain(entry.followers))
}
