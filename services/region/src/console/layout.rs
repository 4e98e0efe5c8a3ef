//! The layout that all pages share: the HTML head, navigation and security headers.

use actix_web::HttpResponse;
use actix_web::http::header::{self, HeaderMap, HeaderName, HeaderValue};
use actix_web::web::Bytes;
use dedup_runtime::config::Role;
use maud::{DOCTYPE, Markup, html};
use serde_json::Value;

use super::links::with_query;
use super::visitor::Visitor;
use super::{assets, runbook};
use crate::http::query;
use crate::service::Service;

pub const HTML: &str = "text/html; charset=utf-8";

/// Forbids third-party resources, inline scripts and styles, and framing.
const CSP: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'; \
                      base-uri 'none'; frame-ancestors 'none'";

/// A page in the navigation bar.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tab {
    Overview,
    Key,
    Claims,
    Conflicts,
    Topics,
    Machines,
    Storage,
    Audit,
    Runbook,
}

impl Tab {
    const ALL: [Self; 9] =
        [Self::Overview, Self::Key, Self::Claims, Self::Conflicts, Self::Topics, Self::Machines, Self::Storage, Self::Audit, Self::Runbook];

    /// Returns the tab's path, title and required role. The role is that of the REST calls whose data it shows.
    fn describe(self) -> (&'static str, &'static str, Role) {
        match self {
            Self::Overview => ("/console", "Overview", Role::Operate),
            Self::Key => ("/console/key", "Find a key", Role::Use),
            Self::Claims => ("/console/claims", "Open claims", Role::Operate),
            Self::Conflicts => ("/console/conflicts", "Conflicts", Role::Operate),
            Self::Topics => ("/console/topics", "Topics", Role::Use),
            Self::Machines => ("/console/machines", "State machines", Role::Use),
            Self::Storage => ("/console/storage", "Storage", Role::Operate),
            Self::Audit => ("/console/audit", "Audit", Role::Operate),
            Self::Runbook => (runbook::PATH, "Runbook", Role::Operate),
        }
    }

    fn path(self) -> &'static str {
        self.describe().0
    }

    fn title(self) -> &'static str {
        self.describe().1
    }

    fn role(self) -> Role {
        self.describe().2
    }
}

/// Returns `address` if its path is a tab's, without a trailing slash. The result is a safe redirect target.
pub fn tab_url(address: &str) -> Option<String> {
    let (path, query) = address.split_once('?').unwrap_or((address, ""));
    let path = Tab::ALL.into_iter().map(Tab::path).find(|own| *own == path.trim_end_matches('/'))?;
    let pairs = query::pairs(query).unwrap_or_default();
    Some(with_query(path, pairs.iter().map(|(name, value)| (name.as_str(), value.as_str()))))
}

/// Marks the outcome of a submitted form. `console.js` saves it in the browser's history and shows it after a reload or Back, so that the
/// browser never submits the form again.
pub fn form_outcome(content: &Markup) -> Markup {
    html! { div data-outcome { (content) } }
}

/// Gives the response to a form a URL, which `console.js` puts in the address bar so that a reload opens it.
pub fn reload_url(link: &str) -> Markup {
    html! { span hidden data-address=(link) {} }
}

/// Renders a full page, with the tabs that the visitor may open.
pub fn page(service: &Service, visitor: &Visitor, tab: Tab, content: &Markup) -> Markup {
    let tabs = Tab::ALL.into_iter().filter(|tab| visitor.caller.may(tab.role()));
    let unconfigured = service.store.homes().unconfigured();
    html! {
        (DOCTYPE)
        html lang="en" {
            (head(tab.title(), &format!("{} · {}", service.region, service.instance), tab == Tab::Overview))
            body {
                a.skip href="#main" { "Skip to content" }
                header.top {
                    a.brand href="/console" { "dedup" }
                    span."place" { (service.region) " · " (service.instance) }
                    @if visitor.signed_in {
                        form.who method="post" action="/console/sign-out" {
                            input type="hidden" name="proof" value=(visitor.csrf_token);
                            span { (visitor.caller.name()) }
                            button.link type="submit" { "Sign out" }
                        }
                    }
                    nav aria-label="Pages" {
                        @for other in tabs {
                            a href=(other.path()) aria-current=[(other == tab).then_some("page")] { (other.title()) }
                        }
                    }
                }
                main #main.wide[tab == Tab::Overview] tabindex="-1" {
                    @if !unconfigured.is_empty() {
                        p.notice.bad role="alert" {
                            "All lists and totals are incomplete, because this instance's configuration lacks the home "
                            (unconfigured.join(" and the home ")) ". Add it, or list it in removed_homes if it is gone for good, and restart the instance."
                        }
                    }
                    (content)
                }
            }
        }
    }
}

/// Renders a page without navigation, for sign-in and errors.
pub fn bare(title: &str, content: &Markup) -> Markup {
    html! {
        (DOCTYPE)
        html lang="en" {
            (head(title, "dedup", false))
            body.bare {
                header.top { a.brand href="/console" { "dedup" } }
                main #main { (content) }
            }
        }
    }
}

/// The browser's title is `title · location`. `is_live` adds the scripts for the overview's live updates and chart.
fn head(title: &str, location: &str, is_live: bool) -> Markup {
    html! {
        head {
            meta charset="utf-8";
            meta name="viewport" content="width=device-width, initial-scale=1";
            meta name="color-scheme" content="light dark";
            title { (title) " · " (location) }
            link rel="icon" type="image/svg+xml" href=(assets::url("icon.svg"));
            @if is_live {
                link rel="stylesheet" href=(assets::url("uplot.css"));
                script defer src=(assets::url("idiomorph.js")) {}
                script defer src=(assets::url("uplot.js")) {}
            }
            link rel="stylesheet" href=(assets::url("console.css"));
            script defer src=(assets::url("console.js")) {}
        }
    }
}

/// Returns a 200 response with this markup.
pub fn ok(page: Markup) -> HttpResponse {
    ok_html(page.into_string().into())
}

/// Returns a 200 response with HTML that is already rendered.
pub fn ok_html(html: Bytes) -> HttpResponse {
    let mut response = HttpResponse::Ok().content_type(HTML).body(html);
    add_security_headers(response.headers_mut());
    response
}

/// Returns a 200 response with JSON for a script.
pub fn ok_json(json: &Value) -> HttpResponse {
    let mut response = HttpResponse::Ok().content_type("application/json").body(json.to_string());
    add_security_headers(response.headers_mut());
    response
}

/// Returns a 303 redirect.
pub fn see_other(path: &str) -> HttpResponse {
    HttpResponse::SeeOther().insert_header((header::LOCATION, path)).finish()
}

/// Adds the security headers that every page has.
pub fn add_security_headers(headers: &mut HeaderMap) {
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, CSP),
        (header::CACHE_CONTROL, "no-store"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        // With `no-referrer`, browsers would submit the console's own forms with `Origin: null`.
        (header::REFERRER_POLICY, "same-origin"),
        (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
        (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
}
