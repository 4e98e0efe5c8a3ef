//! One call to the home with its consequences for each question in it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::Home;
use super::item::Item;
use super::lines::LargeCall;
use super::status::Learnt;
use super::work::{Reply, Work};
use crate::batching::schedule::{Entry, KEYS_A_CALL, Left, Waiting};
use crate::postgres::{CallError, Called, Line};
use crate::tools::trace::Traced;
use crate::{Applied, Refusal, RefusalKind, chain, sabotage};

/// Beyond the caller's deadline: long enough for a late reply to be told from a lost one, short enough to free the line.
const CALL_GRACE: Duration = Duration::from_millis(500);
/// Maximum retries after a serialization failure, deadlock or lock timeout.
const AGAIN_MAX: u8 = 3;

/// One call with its consequences.
pub async fn call<W: Work>(home: &Arc<Home>, entries: Vec<Entry<Item<W>>>, held_lane: bool, left: &mut Left<Item<W>>, span: &mut Traced) {
    let large = |item: &Item<W>| Some(LargeCall { topic: item.class().large_topic?, is_oversized: item.size() > KEYS_A_CALL });
    let slot = home.slot(held_lane, entries.first().and_then(|entry| large(&entry.leader)));
    let line = match slot.line().await {
        Ok(line) => line,
        Err(why) => {
            home.cannot_connect(&chain(&why));
            span.failed("no connection");
            for item in items(entries) {
                item.answer(home, Err(Refusal::not_applied(RefusalKind::HomeUnavailable)));
            }
            return;
        }
    };
    // Preparing changes nothing: only what comes after it may leave the outcome unknown.
    if let Err(error) = W::prepare(line.client()).await {
        home.lines.done(&line, false);
        failed(home, entries, &error, left);
        return;
    }
    // Read while the requests still wait, so that none gets an identity from after its key has moved.
    let who = home.identity();
    let (entries, gone): (Vec<_>, Vec<_>) = entries.into_iter().partition(|e| e.leader.job.sending(e.leader.index));
    for entry in gone {
        home.queued.fetch_sub(1, Ordering::Relaxed);
        left.again.extend(entry.followers);
    }
    if entries.is_empty() {
        home.lines.done(&line, true);
        return;
    }
    let deadline = entries.iter().map(|e| e.leader.job.deadline).max().unwrap_or_else(Instant::now);
    let time = deadline.saturating_duration_since(Instant::now());
    let asks: Vec<&W::Ask> = entries.iter().map(|e| &e.leader.ask).collect();
    let sent = Instant::now();
    if let Some(oldest) = entries.iter().map(|e| e.leader.job.asked).min() {
        home.metrics.waited(&home.spec.name, sent.saturating_duration_since(oldest));
    }
    let warnings = home.lines.warnings();
    let filters = home.filters.load_full();
    let called = match &who {
        Some(who) => {
            let call = W::call(line.client(), &who.identity, home.clock.not_after_ms(time), &asks, &filters);
            tokio::time::timeout(time + CALL_GRACE, sabotaged(&line, call))
                .await
                .unwrap_or_else(|_| Err(CallError::Unknown("timed out waiting for Postgres".into())))
        }
        None => Err(CallError::NotSent("not connected to the home yet".into())),
    };
    let called = match called {
        Ok(_) if home.lines.warnings() != warnings && !sabotage::is("warnings-ignored") && !sabotage::is("cancel-on-timeout") => {
            Err(CallError::Unknown("Postgres raised a warning during the commit".into()))
        }
        other => other,
    };
    if home.lines.warnings() != warnings && called.is_err() {
        home.doubt(line.client()).await;
    }
    home.lines.done(&line, called.is_ok());
    drop((line, slot));
    match called {
        Ok(called) => {
            home.metrics.roundtrip(&home.spec.name, sent.elapsed(), asks.len());
            home.metrics.filters(&home.spec.name, filters.drain());
            span.answered(asks.len());
            if home.learn(&Learnt { home_ms: called.home_ms, incarnation: called.incarnation, sent }) {
                took(home, entries, called, left).await;
            } else {
                failed(home, entries, &CallError::Unknown("response came from an outdated primary".into()), left);
            }
        }
        Err(error) => {
            span.failed(error.word());
            failed(home, entries, &error, left);
        }
    }
}

/// The call itself; a build that is broken on purpose cancels it when it takes long.
async fn sabotaged<T>(line: &Line, call: impl Future<Output = T>) -> T {
    let mut call = std::pin::pin!(call);
    if sabotage::is("cancel-on-timeout") {
        if let Ok(done) = tokio::time::timeout(Duration::from_millis(300), &mut call).await {
            return done;
        }
        let _ = line.client().cancel_token().cancel_query(tokio_postgres::NoTls).await;
    }
    call.await
}

fn items<W: Work>(entries: Vec<Entry<Item<W>>>) -> impl Iterator<Item = Item<W>> {
    entries.into_iter().flat_map(|e| std::iter::once(e.leader).chain(e.followers))
}

/// Hands out the answers of a call that worked.
async fn took<W: Work>(home: &Arc<Home>, entries: Vec<Entry<Item<W>>>, called: Called<Vec<Reply<W::Answer>>>, left: &mut Left<Item<W>>) {
    let Some(replies) = called.answers else {
        // The home did nothing, and says why.
        let refusal = match called.status.as_str() {
            "stale-topics" => {
                let is_current = home.topics_as_of(Instant::now()).await;
                Refusal::not_applied(if is_current { RefusalKind::TopicUnknown } else { RefusalKind::HomeUnavailable })
            }
            // Really too late, or the home's clock stepped forward; this very reply has told the new time.
            "too-late" => {
                for mut item in items(entries) {
                    if item.again < AGAIN_MAX && item.job.deadline > Instant::now() {
                        item.again += 1;
                        item.job.not_applied(item.index, item.maybe, false);
                        left.again.push(item);
                    } else {
                        item.answer(home, Err(Refusal::not_applied(RefusalKind::Overloaded)));
                    }
                }
                return;
            }
            _ => {
                home.not_this_home(&called.status);
                Refusal::not_applied(RefusalKind::HomeUnavailable)
            }
        };
        items(entries).for_each(|item| item.answer(home, Err(refusal)));
        return;
    };
    for (entry, reply) in entries.into_iter().zip(replies) {
        match reply {
            Reply::Answer(answer) => {
                if W::is_open(&answer) {
                    left.open.push(W::digest(&entry.leader.ask));
                }
                for follower in entry.followers {
                    match W::follow(&answer, &follower.ask) {
                        Some(own) => follower.answer(home, Ok(own)),
                        None => left.again.push(follower),
                    }
                }
                entry.leader.answer(home, Ok(answer));
            }
            Reply::Refused(kind) => {
                let refusal = Refusal::not_applied(kind);
                std::iter::once(entry.leader).chain(entry.followers).for_each(|item| item.answer(home, Err(refusal)));
            }
            Reply::Busy => {
                left.held.push(entry.leader);
                left.held.extend(entry.followers);
            }
        }
    }
}

/// What an error means for each question of the call.
fn failed<W: Work>(home: &Arc<Home>, entries: Vec<Entry<Item<W>>>, error: &CallError, left: &mut Left<Item<W>>) {
    tracing::warn!(home = %home.spec.name, keys = entries.len(), error = chain(error), "call to home database failed");
    home.metrics.home_error(&home.spec.name);
    let now = Instant::now();
    for entry in entries {
        let mut leader = entry.leader;
        match error {
            CallError::Unknown(_) if sabotage::is("unknown-is-no") => {
                leader.answer(home, Err(Refusal::not_applied(RefusalKind::HomeUnavailable)));
            }
            CallError::Unknown(_) => {
                home.metrics.unknown(&home.spec.name);
                // Ask once more with the same request id, first in line; only a verdict may end it now.
                if !leader.maybe && leader.job.deadline > now {
                    leader.maybe = true;
                    left.again.push(leader);
                } else {
                    leader.maybe = true;
                    leader.answer(home, Err(Refusal::unknown()));
                }
            }
            CallError::NotApplied { again: true, .. } if leader.again < AGAIN_MAX => {
                leader.again += 1;
                leader.job.not_applied(leader.index, leader.maybe, false);
                left.again.push(leader);
            }
            CallError::NotApplied { .. } => leader.answer(home, Err(Refusal { kind: RefusalKind::StoreUnavailable, applied: Applied::No })),
            CallError::NotSent(_) | CallError::WrongNode => {
                home.cannot_connect(&chain(error));
                leader.answer(home, Err(Refusal::not_applied(RefusalKind::HomeUnavailable)));
            }
        }
        // Followers sent nothing: they go on as if they had just arrived.
        left.again.extend(entry.followers);
    }
}
