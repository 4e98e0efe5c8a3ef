//! Operator actions on a key. A confirmation page explains the action, which then runs through the same functions as in the REST API.

use std::collections::BTreeMap;

use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use dedup_runtime::config::Role;
use maud::{Markup, html};
use serde::de::IgnoredAny;

use super::action_kind::{ActionKind, OUTCOMES, outcome_of};
use super::form::Form;
use super::key::{error_page, key_page};
use super::key_fields::KeyFields;
use super::key_view::hidden_inputs;
use super::layout::{self, Tab};
use super::page_error::{PageError, with_status_of};
use super::sanitize::sanitize;
use super::session::authenticate;
use super::visitor::Visitor;
use crate::api::{TopicCall, force_release_key, forget_key, resolve_key};
use crate::http::body::Object;
use crate::http::problem::{Code, Problem};
use crate::service::Service;
use crate::wire::{ForceReleaseRequest, ForgetRequest, ResolveRequest, ResultRequest};

/// Shows the confirmation page.
pub async fn confirm(request: HttpRequest, payload: Payload, service: Data<Service>) -> Result<HttpResponse, PageError> {
    let visitor = authenticate(&request, &service).await?;
    let form = Form::read_verified(&request, payload, &visitor).await?;
    visitor.caller.needs(Role::Operate)?;
    let page = confirmation_form(&visitor, ActionKind::of(&form)?, &form, None);
    Ok(layout::ok(layout::page(&service, &visitor, Tab::Key, &page)))
}

/// Renders the confirmation form. After an error, it keeps the operator's input.
fn confirmation_form(visitor: &Visitor, kind: ActionKind, form: &Form, problem: Option<&Problem>) -> Markup {
    let fields = &KeyFields::of(form);
    html! {
        (layout::reload_url(&fields.link()))
        @if let Some(problem) = problem { (layout::form_outcome(&html! { p.notice.bad role="alert" { (sanitize(&error_message(problem))) } })) }
        article.key {
            p.of { (fields.topic) @if !matches!(fields.group, "" | "default") { " · group " (sanitize(fields.group)) } }
            h1 { (kind.title()) " " bdi { (sanitize(fields.key)) } "?" }
            p { (kind.description()) }
            @if kind == ActionKind::Resolve && is_running(form) {
                p.notice.bad { "The lease is still active, so the work or its verification may be running. That worker will lose the claim." }
            }
            form.stack method="post" action="/console/key/do" {
                (hidden_inputs(visitor, fields))
                input type="hidden" name="kind" value=(kind.as_str());
                @for name in ["fence", "running"] { input type="hidden" name=(name) value=(form.get(name)); }
                @if kind == ActionKind::Resolve {
                    fieldset {
                        legend { "Outcome" }
                        @for (form_value, _, description) in OUTCOMES {
                            label.choice { input type="radio" name="as" value=(form_value) checked[form.get("as") == form_value] required; span { (description) } }
                        }
                    }
                    label for="result" { "Result for duplicates, as JSON (optional)" }
                    input #result name="result" value=(form.get("result")) maxlength="2048" autocomplete="off" spellcheck="false";
                }
                label for="reason" { "Reason (saved in the audit log)" }
                input #reason name="reason" value=(form.get("reason")) required maxlength="1024" autocomplete="off" autofocus;
                button.danger type="submit" { (kind.title()) " " bdi { (sanitize(fields.key)) } }
            }
            form method="post" action="/console/key" data-lookup {
                (hidden_inputs(visitor, fields))
                button.link type="submit" { "Cancel" }
            }
        }
    }
}

/// Performs the action and shows the key's new state.
pub async fn perform(request: HttpRequest, payload: Payload, service: Data<Service>) -> Result<HttpResponse, PageError> {
    let visitor = authenticate(&request, &service).await?;
    let form = Form::read_verified(&request, payload, &visitor).await?;
    visitor.caller.needs(Role::Operate)?;
    let (kind, fields) = (ActionKind::of(&form)?, KeyFields::of(&form));
    Ok(match apply(&service, &visitor, kind, &fields, &form).await {
        Ok(notice) => {
            let notice = layout::form_outcome(&html! { p.notice.good role="status" { (notice) } });
            key_page(&request, &service, &visitor, &fields, Some(notice)).await
        }
        Err(problem) if matches!(problem.code, Code::FenceDiffers | Code::RecordNotFound | Code::UnfinishedClaims) => {
            let detail = "No action was taken: the key changed after you loaded the page. Look it up again.";
            error_page(&service, &visitor, &fields, &Problem::new(Code::FenceDiffers, detail), None)
        }
        Err(problem) => {
            with_status_of(&problem, layout::page(&service, &visitor, Tab::Key, &confirmation_form(&visitor, kind, &form, Some(&problem))))
        }
    })
}

/// Whether the operator was shown an active lease.
fn is_running(form: &Form) -> bool {
    form.get("running") == "true"
}

fn error_message(problem: &Problem) -> String {
    match problem.code {
        Code::ClaimOutcomeUnknown => "The database did not confirm the action. It is safe to submit this form again.".to_owned(),
        Code::HomeUnavailable => format!("No action was taken, and the key's state is unknown: {}.", problem.detail),
        _ => format!("No action was taken: {}.", problem.detail.trim_end_matches('.')),
    }
}

/// Runs the action and returns a message for the operator. The form's fence, which changes with each new owner of the key, limits the
/// action to the record that the page showed, so a form that is sent twice acts once.
async fn apply(service: &Service, visitor: &Visitor, kind: ActionKind, fields: &KeyFields<'_>, form: &Form) -> Result<String, Problem> {
    let (key, group, reason) = (fields.key.to_owned(), fields.group(), form.get("reason").to_owned());
    let fence = Some(form.get("fence").to_owned());
    let caller = visitor.caller.clone();
    match kind {
        ActionKind::ForceRelease => {
            let call =
                TopicCall::new(service, caller, Role::Operate, fields.topic, ForceReleaseRequest { key, group, reason, fence }).await?;
            let released = force_release_key(service, &call).await?;
            let effect = if released.state == "in_doubt" { "The key is now in doubt." } else { "The next request gets the verdict first." };
            Ok(format!("Released attempt {}. {effect}{}", released.attempt, open_claim_warning(&released.incomplete)))
        }
        ActionKind::Resolve => {
            let (r#as, description) = outcome_of(form)?;
            let body = ResolveRequest { key, group, r#as, result: result_of(form)?, reason, fence, force: is_running(form) };
            let call = TopicCall::new(service, caller, Role::Operate, fields.topic, body).await?;
            let resolved = resolve_key(service, &call).await?;
            Ok(format!("Resolved. {description}{}", open_claim_warning(&resolved.incomplete)))
        }
        ActionKind::Forget => {
            let call = TopicCall::new(
                service,
                caller,
                Role::Operate,
                fields.topic,
                ForgetRequest { key, group, reason, fence, force: false, dry_run: false },
            )
            .await?;
            let forgotten = forget_key(service, &call).await?;
            let pending: Vec<String> =
                forgotten.regions.into_iter().filter(|(_, state)| *state != "done").map(|(region, _)| region).collect();
            Ok(match (forgotten.removed, pending.as_slice()) {
                (false, _) => "There was nothing to forget.".into(),
                (true, []) => "Forgotten in every region.".into(),
                (true, pending) => {
                    format!("Forgotten. These regions have not confirmed yet and may still return duplicate: {}.", pending.join(", "))
                }
            })
        }
    }
}

/// Returns the result that the operator has entered, if any.
fn result_of(form: &Form) -> Result<Option<Object<ResultRequest>>, Problem> {
    let json = form.get("result").trim();
    if json.is_empty() {
        return Ok(None);
    }
    serde_json::from_str::<IgnoredAny>(json).map_err(|error| Problem::field("/result", format_args!("is not valid JSON: {error}")))?;
    let (media_type, body) = (Some("application/json".to_owned()), Some(json.to_owned()));
    Ok(Some(Object(ResultRequest { media_type, body, status: None, headers: BTreeMap::new(), body_base64: None })))
}

/// Warns that `homes`, which did not respond, may have granted a claim as a fallback for the key's own home.
fn open_claim_warning(homes: &[String]) -> String {
    if homes.is_empty() { String::new() } else { format!(" A claim on the key may still be open in: {}.", homes.join(", ")) }
}
