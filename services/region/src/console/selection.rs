//! Resolves the keys that an operator has selected in the list of claims: sets their outcome, or allows a retry. Only held keys, which are
//! in doubt or out of attempts, can be selected.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use actix_web::HttpRequest;
use actix_web::web::Payload;
use dedup_runtime::config::Role;
use maud::{Markup, html};

use super::action_kind::outcome_of;
use super::form::Form;
use super::formatting::{grouped, state_label};
use super::sanitize::{sanitize, shortened};
use super::visitor::Visitor;
use crate::api::{HeldKeys, TopicCall, resolve_held};
use crate::http::problem::{Code, Problem};
use crate::service::Service;
use crate::wire::parse::check_reason;
use crate::wire::{OpenClaimDetails, ResolveAs, ResolveItem, ResolveResult};

/// The number of rows on the list's largest page.
const SELECTED_MAX: usize = 1000;
/// A longer list of resolved keys starts collapsed.
const SHOWN_MAX: usize = 20;
/// The pause before retrying a batch with a locked key.
const BUSY_PAUSE: Duration = Duration::from_millis(200);
const LABEL_CHARS: usize = 100;
/// The limit on one checkbox's value. It fits the longest topic and label.
const VALUE_BYTES_MAX: usize = 1024;
/// Enough for `SELECTED_MAX` checkboxes with the longest topic and label, percent-encoded.
const FORM_BYTES_MAX: usize = 2 << 20;

/// A claim as the page showed it. `record` is its id. `fence` changes with each new owner of the key, so it prevents resolving a later
/// attempt that the operator has not seen.
struct Selected<'a> {
    record: &'a str,
    fence: &'a str,
    /// The key, shortened, for the list of results. The form carries it, because a home usually keeps only the key's hash once the claim is
    /// completed.
    label: &'a str,
}

/// Encodes a claim's topic and its [`Selected`] fields, separated by spaces.
pub fn checkbox_value(claim: &OpenClaimDetails) -> String {
    let label = shortened(claim.key.as_deref().unwrap_or(&claim.record), LABEL_CHARS);
    format!("{} {} {} {label}", claim.topic, claim.record, claim.fence)
}

pub async fn read_form(request: &HttpRequest, payload: Payload, visitor: &Visitor) -> Result<Form, Problem> {
    Form::read_up_to(request, payload, FORM_BYTES_MAX).await?.verified(visitor)
}

/// Resolves the selected keys and renders which were resolved and which were not. An error means that nothing was changed.
pub async fn resolve(form: &Form, service: &Service, visitor: &Visitor) -> Result<Markup, Problem> {
    let ((r#as, description), reason) = (outcome_of(form)?, check_reason(form.get("reason"))?);
    let (mut resolved, mut unfinished) = (Vec::new(), Vec::new());
    for (topic, selected) in by_topic(form)? {
        for batch in selected.chunks(service.limits().batch_items) {
            let results = resolve_batch(service, visitor, topic, batch, r#as, reason).await;
            let results = results.unwrap_or_else(|problem| batch.iter().map(|_| Err(problem.clone())).collect());
            for (claim, result) in batch.iter().zip(results) {
                match why_unfinished(result) {
                    Some(why) => unfinished.push((claim.label, topic, why)),
                    None => resolved.push(claim.label),
                }
            }
        }
    }
    Ok(html! {
        @if !resolved.is_empty() {
            p.notice.good role="status" { "Resolved " (grouped(resolved.len() as u64)) @if resolved.len() == 1 { " key. " } @else { " keys. " } (description) }
            details #resolved open[resolved.len() <= SHOWN_MAX] {
                summary { "Resolved keys" }
                ul.wraps { @for label in &resolved { li { bdi { (sanitize(label)) } } } }
            }
        }
        @if !unfinished.is_empty() {
            section role="alert" {
                h2 { "Not resolved: " (grouped(unfinished.len() as u64)) }
                table {
                    @for (label, topic, why) in &unfinished {
                        tr { th scope="row" { bdi { (sanitize(label)) } small { (sanitize(topic)) } } td { (sanitize(why)) } }
                    }
                }
            }
        }
    })
}

fn by_topic(form: &Form) -> Result<BTreeMap<&str, Vec<Selected<'_>>>, Problem> {
    if !(1..=SELECTED_MAX).contains(&form.all("claim").count()) {
        return Err(Problem::new(Code::InvalidField, "Select between 1 and 1,000 keys. Nothing was changed."));
    }
    let mut topics = BTreeMap::<_, Vec<_>>::new();
    for value in form.all("claim") {
        let parts: Vec<&str> = value.splitn(4, ' ').filter(|_| value.len() <= VALUE_BYTES_MAX).collect();
        let [topic, record, fence, label] = parts[..] else {
            return Err(Problem::new(Code::MalformedRequest, "The form data is malformed."));
        };
        topics.entry(topic).or_default().push(Selected { record, fence, label });
    }
    Ok(topics)
}

async fn resolve_batch(
    service: &Service,
    visitor: &Visitor,
    topic: &str,
    batch: &[Selected<'_>],
    r#as: ResolveAs,
    reason: &str,
) -> Result<Vec<Result<ResolveResult, Problem>>, Problem> {
    let item =
        |claim: &Selected<'_>| ResolveItem { record: Some(claim.record.into()), fence: Some(claim.fence.into()), ..ResolveItem::default() };
    let keys = HeldKeys { r#as, reason: reason.to_owned(), group: None, dry_run: false, items: batch.iter().map(item).map(Ok).collect() };
    let call = TopicCall::new(service, visitor.caller.clone(), Role::Operate, topic, keys).await?;
    // After a double click, the first request still has the keys locked. The fences make a retry safe.
    let last_try = Instant::now() + service.deadline / 2;
    loop {
        let results = resolve_held(service, &call).await?;
        if Instant::now() >= last_try || !results.iter().any(|result| result.as_ref().is_err_and(|problem| problem.code == Code::KeyBusy)) {
            return Ok(results);
        }
        tokio::time::sleep(BUSY_PAUSE).await;
    }
}

/// Explains why a key was not resolved, or returns `None` if it was.
fn why_unfinished(result: Result<ResolveResult, Problem>) -> Option<String> {
    match result {
        Ok(ResolveResult { status: "resolved" | "already_resolved", .. }) => None,
        Ok(ResolveResult { status: "changed", .. }) => {
            Some("Its claim has changed since you loaded the page, so it may have run again.".into())
        }
        Ok(ResolveResult { status: "verifying", .. }) => Some("A consumer is verifying it. Wait for the result.".into()),
        Ok(ResolveResult { state, .. }) => Some(format!("Only held keys are resolved, and its state is now “{}”.", state_label(&state))),
        Err(problem) if problem.code == Code::ClaimOutcomeUnknown => {
            Some("The database did not confirm the change. If the key is still listed, resolve it again.".into())
        }
        Err(problem) => Some(problem.detail),
    }
}
