//! Describes a key's record (its stored state) in words, and predicts the next verdict with the same rules that decide requests.
//!
//! A record's `ends_ms` is the end of its lease, or the time of its completion or release. `expires_ms` is the end of its retention window.
//! `home_ms` is the home's current time. The tiers `Warm` and `Cold` are the home's recent rows and its archives of older keys. A topic in
//! observe mode returns `first` for every request.

use dedup_core::{
    Consistency, IssuedKeys, Judgement, Key, Keys, Mode, Outcome, Record, RequestTerms, Secret, State, Tier, TopicPolicy, Verdict, judge,
};
use dedup_store::{HomeLookup, KeyLookup, RejectionKind};
use maud::{Markup, html};

use super::formatting::{duration_text, time_with_age};
use super::sanitize::sanitize;
use crate::api::state_now;

/// A short label for a key's state.
pub struct Status {
    pub label: &'static str,
    /// The CSS class of the badge: `good`, `busy`, `bad` or `none`.
    pub mark: &'static str,
}

/// Returns the status of the record at the home's current time.
pub fn status_of(lookup: &HomeLookup, policy: &TopicPolicy) -> Status {
    let Some(record) = &lookup.record else { return Status { label: "No record", mark: "none" } };
    let lapsed = lookup.home_ms >= record.ends_ms;
    let state = state_now(record, policy.rules(), lookup.home_ms);
    let (label, mark) = match record.state {
        _ if is_expired(record, lookup.home_ms) => ("Expired", "none"),
        _ if lookup.verification.is_some() => ("In doubt, being verified", "busy"),
        _ if state == "in_doubt" => ("In doubt", "bad"),
        _ if state == "exhausted" => ("Exhausted", "bad"),
        State::InProgress if !lapsed => ("In progress", "busy"),
        State::InDoubt if record.is_held_failure() => ("Released", "busy"),
        State::InProgress | State::InDoubt => ("Lease expired", "bad"),
        State::Done if record.outcome == Outcome::Failed => ("Failed permanently", "bad"),
        State::Done => ("Done", "good"),
        State::Released => ("Released", "busy"),
        State::Issued => ("Issued, not used yet", "none"),
    };
    Status { label, mark }
}

/// Returns whether the record is in an archive, which keeps few of its details. Archives have negative location numbers.
pub fn is_archived(lookup: &HomeLookup) -> bool {
    lookup.segment.as_ref().is_some_and(|(location, _)| *location < 0)
}

/// Returns whether the record has expired.
pub fn is_expired(record: &Record, now_ms: i64) -> bool {
    now_ms >= record.present_until_ms()
}

/// Renders the common reasons why a key that was used is not found.
pub fn lookup_hints(key: &str) -> Markup {
    html! {
        @if key.trim() != key { p.notice.none { "The key begins or ends with white space, which is part of a key. Try it without." } }
        // `dedup proxy` and the HTTP middlewares store a key together with the request's path or caller.
        p { "A webhook's key needs its path, and an Idempotency-Key needs its caller. Enter them below." }
    }
}

/// Describes what happened to the key in a few sentences.
pub fn describe(lookup: &HomeLookup, policy: &TopicPolicy, group: &str, key: &str) -> Markup {
    let now = lookup.home_ms;
    let Some(record) = lookup.record.as_deref() else {
        return html! {
            p { "The home has no record of this key in the group " b { (sanitize(group)) } ". It was never seen there, has expired, or was forgotten." }
            p { "Each consumer group has its own records. If your consumer sets another group, enter it below with the topic." }
            (lookup_hints(key))
        };
    };
    // The owner can be missing, because most topics discard it at completion. The text below does not say who ended the claim,
    // because the record does not show whether an operator did.
    let claimed = lookup.owner.as_deref().map_or_else(|| "Claimed on ".to_owned(), |owner| format!("{} claimed it on ", sanitize(owner)));
    let took = duration_text(record.ends_ms - record.first_seen_ms);
    let at = |ms| time_with_age(ms, now);
    html! {
        p {
            @match record.state {
                _ if is_archived(lookup) => { "First seen between " (at(record.first_seen_ms)) " and " (at(record.ends_ms)) "; " (record.outcome.as_str()) "." }
                State::Issued => { "Issued on " (at(record.first_seen_ms)) "." }
                State::Done if record.one_shot => { "First seen on " (at(record.first_seen_ms)) " by a check, which marks a key as done at once." }
                State::Done => {
                    (claimed) (at(record.first_seen_ms)) ". "
                    "It was marked as " b { (record.outcome.as_str()) } " " (took) " later."
                }
                State::Released | State::InDoubt if record.ends_ms < record.first_seen_ms => {
                    "A claim on " (at(record.first_seen_ms)) " did not start. The attempt before it ended on " (at(record.ends_ms)) "."
                }
                State::InDoubt if record.is_held_failure() => {
                    (claimed) (at(record.first_seen_ms)) ". It failed " (took) " later, and may have had an effect."
                }
                State::Released => { (claimed) (at(record.first_seen_ms)) ". It was released " (took) " later." }
                State::InProgress if now < record.ends_ms => {
                    (claimed) (at(record.first_seen_ms)) ". The lease expires in " b { (duration_text(record.ends_ms - now)) } "."
                }
                State::InProgress | State::InDoubt => {
                    (claimed) (at(record.first_seen_ms)) ". It was not completed. "
                    "The lease expired " b { (duration_text(now - record.ends_ms)) " ago" } "."
                }
            }
        }
        @if record.attempt > 1 {
            p {
                "This was attempt " (record.attempt) ", and the times are its own. "
                @if record.state == State::Done { "A completed key does not keep" } @else { "This page does not have" }
                " the times and errors of earlier attempts, so look for them in the consumer's log."
            }
        }
        @if let Some(note) = &lookup.note {
            p.wraps.note tabindex="0" { @if record.is_held_failure() { "Error: “" } @else { "Note: “" } bdi { (sanitize(note)) } "”" }
        }
        p {
            @if let Some(verification) = &lookup.verification {
                bdi { (sanitize(verification.owner.as_deref().unwrap_or(&verification.caller))) } " is verifying whether the work happened. "
                "Its lease expires in " b { (duration_text((verification.ends_ms - now).max(0))) } "."
            } @else if state_now(record, policy.rules(), now) == "in_doubt" {
                "It is held until a consumer verifies it, or an operator resolves it."
            } @else {
                @if is_expired(record, now) { "The record expired: " } @else { "Retained until: " }
                (at(record.expires_ms)) "."
            }
        }
    }
}

/// The response that a new request would get.
pub struct Prediction {
    /// A verdict, or a problem's code.
    pub label: &'static str,
    pub why: String,
    /// The tier that would return the verdict, or `None` if there would be no verdict.
    pub tier: Option<Tier>,
}

/// Predicts the response to a check or claim with a new request id and no fingerprint, without sending one.
pub fn predict(lookup: &KeyLookup, policy: &TopicPolicy, key: &Key<'_>, secret: &Secret) -> Prediction {
    // Some topics accept only keys that the service has issued. The `generation` changes when all keys of the topic are forgotten, which
    // invalidates those issued before.
    let issued = (policy.policies.keys == Keys::Issued).then(|| {
        let prefix = key.as_str().split_once(':').map_or("", |(prefix, _)| prefix);
        IssuedKeys::new(secret, &policy.topic, policy.generation, prefix).expiry(key.as_str())
    });
    let mut prediction = match issued {
        Some(None) => no_verdict("token-unknown", "the topic accepts only issued keys, and this key was not issued for it"),
        Some(Some(first_until_ms)) => predict_enforced(lookup, policy, first_until_ms),
        None => predict_enforced(lookup, policy, i64::MAX),
    };
    if policy.policies.mode == Mode::Observe && prediction.tier.is_some() {
        prediction.why =
            format!("the topic is in observe mode; in enforce mode the verdict would be {}: {}", prediction.label, prediction.why);
        prediction.label = Verdict::First.as_str();
    }
    prediction
}

/// Predicts the verdict as if the topic were not in observe mode. `first_until_ms` is the deadline for an issued key's first use.
fn predict_enforced(lookup: &KeyLookup, policy: &TopicPolicy, first_until_ms: i64) -> Prediction {
    // As in the store, the first cache with a valid ("believed") entry decides.
    let caches = lookup.caches.iter().filter(|report| report.state == "believed");
    if let Some((tier, record)) = caches.filter_map(|report| Some((report.tier, report.record.as_deref()?))).next() {
        return predict_from_record(record, policy, record.first_seen_ms, tier);
    }
    let home = match &lookup.home {
        Ok(home) => home,
        Err(rejection) => {
            let allows_fallback = policy.policies.consistency != Consistency::Strong;
            let why = match rejection.kind {
                RejectionKind::HomeUnavailable if allows_fallback => {
                    "the key's home is unreachable; a fallback home, if there is one, decides provisionally"
                }
                RejectionKind::HomeUnavailable => "the key's home is unreachable, and the topic requires strong consistency",
                _ => "the key's home cannot serve requests right now",
            };
            return no_verdict("no verdict", why);
        }
    };
    match home.record.as_deref() {
        // In an eventually consistent topic, this region's fallback home decides, and `decided_in` is set only if it has the key.
        _ if lookup.is_eventual && home.decided_in.is_none() => Prediction {
            label: Verdict::First.as_str(),
            why: "the topic is eventually consistent, and this region has no record of the key".into(),
            tier: Some(Tier::Warm),
        },
        None if home.home_ms >= first_until_ms => Prediction {
            label: Verdict::OutsideWindow.as_str(),
            why: "the key was issued too long ago to be used for the first time".into(),
            tier: Some(Tier::Warm),
        },
        None => Prediction { label: Verdict::First.as_str(), why: "there is no record of the key".into(), tier: Some(Tier::Warm) },
        Some(record) => predict_from_record(record, policy, home.home_ms, if is_archived(home) { Tier::Cold } else { Tier::Warm }),
    }
}

fn no_verdict(label: &'static str, why: &str) -> Prediction {
    Prediction { label, why: why.into(), tier: None }
}

fn predict_from_record(record: &Record, policy: &TopicPolicy, now_ms: i64, tier: Tier) -> Prediction {
    let terms = RequestTerms { claim: true, request: None, fingerprint: None, rules: policy.rules() };
    let next = record.attempt + 1;
    let (verdict, why) = match judge(record, &terms, now_ms) {
        Judgement::FirstAfterWindow => (Verdict::First, "the key's window has expired".into()),
        Judgement::FirstAfterRelease => (Verdict::First, format!("the claim was released; this would be attempt {next}")),
        Judgement::TakeOver => (Verdict::First, format!("the lease has expired, so the next claim takes over as attempt {next}")),
        Judgement::Duplicate if record.fingerprint.is_some() => {
            (Verdict::Duplicate, "the key is already completed; a request with a different fingerprint would get mismatch".into())
        }
        Judgement::Duplicate => (Verdict::Duplicate, "the key is already completed".into()),
        Judgement::InProgress => (Verdict::InProgress, "the key is claimed, and the lease is still active".into()),
        Judgement::InDoubt => (Verdict::InDoubt, "the outcome of the work is unknown, so the key must be verified or resolved".into()),
        Judgement::Exhausted => {
            (Verdict::Exhausted, format!("the key has reached the topic's max_attempts of {}", policy.policies.max_attempts))
        }
        // These cannot occur without a request id or a fingerprint.
        Judgement::Again | Judgement::Renew | Judgement::Mismatch => (Verdict::Mismatch, String::new()),
    };
    Prediction { label: verdict.as_str(), why, tier: Some(tier) }
}
