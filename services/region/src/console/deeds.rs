//! What operators do about a key: first a page that says what it means and repeats the key, then the deed. The same functions do it as for REST.

use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use dedup_runtime::config::Role;
use maud::{Markup, html};

use super::action_kind::{Kind, OUTCOMES, outcome_of};
use super::form::Form;
use super::inert::inert;
use super::key::{mistaken, shown};
use super::key_fields::Meant;
use super::key_view::{hidden, seen};
use super::layout::{self, Tab};
use super::refused::Refused;
use super::session::enter;
use super::visitor::Visitor;
use crate::api::{Opened, force_release_key, forget_key, look_up, resolve_key};
use crate::http::problem::{Code, Problem};
use crate::service::Service;
use crate::wire::{ForceReleaseRequest, ForgetRequest, LookupRequest, ResolveRequest};

/// The page that asks once more.
pub async fn confirm(request: HttpRequest, payload: Payload, service: Data<Service>) -> Result<HttpResponse, Refused> {
    let visitor = enter(&request, &service).await?;
    let form = Form::read_proven(&request, payload, &visitor).await?;
    visitor.caller.needs(Role::Operate)?;
    let page = question(&visitor, Kind::of(&form)?, &Meant::of(&form), form.get("seen"));
    Ok(layout::ok(layout::page(&service, &visitor, Tab::Key, &page)))
}

fn question(visitor: &Visitor, kind: Kind, meant: &Meant<'_>, seen: &str) -> Markup {
    html! {
        article.key {
            p.of { (meant.topic) @if !matches!(meant.group, "" | "default") { " · group " (inert(meant.group)) } }
            h1 { (kind.title()) " " bdi { (inert(meant.key)) } "?" }
            p { (kind.means()) }
            form.stack method="post" action="/console/key/do" {
                (hidden(visitor, meant))
                input type="hidden" name="deed" value=(kind.as_str());
                input type="hidden" name="seen" value=(seen);
                @if kind == Kind::Resolve {
                    fieldset {
                        legend { "Outcome" }
                        @for (word, _, means) in OUTCOMES {
                            label.choice { input type="radio" name="as" value=(word) required; span { (means) } }
                        }
                    }
                }
                label for="reason" { "Reason (saved in the audit log)" }
                input #reason name="reason" required maxlength="1024" autocomplete="off" autofocus;
                button.danger type="submit" { (kind.title()) " " bdi { (inert(meant.key)) } }
            }
            form method="post" action="/console/key" {
                (hidden(visitor, meant))
                button.link type="submit" { "Cancel" }
            }
        }
    }
}

/// Does it, and shows the key as it is now.
pub async fn perform(request: HttpRequest, payload: Payload, service: Data<Service>) -> Result<HttpResponse, Refused> {
    let visitor = enter(&request, &service).await?;
    let form = Form::read_proven(&request, payload, &visitor).await?;
    visitor.caller.needs(Role::Operate)?;
    let (kind, meant) = (Kind::of(&form)?, Meant::of(&form));
    // A page that is sent again, or was open while the key went on, means a record that is no longer there.
    if let Err(problem) = still_there(&request, &service, &visitor, &meant, form.get("seen")).await {
        return Ok(mistaken(&service, &visitor, &meant, &problem, None));
    }
    Ok(match done(&service, &visitor, kind, &meant, &form).await {
        Ok(done) => shown(&request, &service, &visitor, &meant, Some(html! { (done) })).await,
        Err(problem) => mistaken(&service, &visitor, &meant, &problem, None),
    })
}

async fn still_there(request: &HttpRequest, service: &Service, visitor: &Visitor, meant: &Meant<'_>, then: &str) -> Result<(), Problem> {
    if then.is_empty() {
        return Ok(());
    }
    let asked = LookupRequest { key: meant.key.to_owned(), group: meant.group() };
    let opened = Opened::by(service, visitor.caller.clone(), Role::Use, meant.topic, asked).await?;
    let now = seen(&look_up(service, request, &opened).await?.looked);
    let changed =
        || Problem::new(Code::VersionDiffers, "No action was taken: the key changed after you loaded the page. Look it up again.");
    if now == then { Ok(()) } else { Err(changed()) }
}

async fn done(service: &Service, visitor: &Visitor, kind: Kind, meant: &Meant<'_>, form: &Form) -> Result<String, Problem> {
    let (key, group, reason) = (meant.key.to_owned(), meant.group(), form.get("reason").to_owned());
    let caller = visitor.caller.clone();
    match kind {
        Kind::ForceRelease => {
            let opened = Opened::by(service, caller, Role::Operate, meant.topic, ForceReleaseRequest { key, group, reason }).await?;
            let released = force_release_key(service, &opened).await?;
            Ok(format!("Released attempt {}. The next request gets the verdict first.", released.attempt))
        }
        Kind::Resolve => {
            let (r#as, means) = outcome_of(form)?;
            let asked = ResolveRequest { key, group, r#as, result: None, reason };
            let opened = Opened::by(service, caller, Role::Operate, meant.topic, asked).await?;
            resolve_key(service, &opened).await?;
            Ok(format!("Resolved. {means}"))
        }
        Kind::Forget => {
            let opened = Opened::by(service, caller, Role::Operate, meant.topic, ForgetRequest { key, group, reason }).await?;
            let forgotten = forget_key(service, &opened).await?;
            let late: Vec<String> = forgotten.regions.into_iter().filter(|(_, state)| *state != "done").map(|(region, _)| region).collect();
            Ok(match (forgotten.removed, late.as_slice()) {
                (false, _) => "There was nothing to forget.".into(),
                (true, []) => "Forgotten in every region.".into(),
                (true, late) => {
                    format!("Forgotten. These regions have not confirmed yet and may still return duplicate: {}.", late.join(", "))
                }
            })
        }
    }
}
