//! What all pages have in common: head, navigation, headers.

use actix_web::HttpResponse;
use actix_web::http::header::{self, HeaderMap, HeaderName, HeaderValue};
use actix_web::web::Bytes;
use dedup_runtime::config::Role;
use maud::{DOCTYPE, Markup, html};
use percent_encoding::{NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};
use serde_json::Value;

use super::assets;
use super::visitor::Visitor;
use crate::service::Service;

pub const HTML: &str = "text/html; charset=utf-8";

/// Nothing from elsewhere, nothing inline, nobody's frame.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'; \
                      base-uri 'none'; frame-ancestors 'none'";

/// A page that the navigation leads to.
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
}

impl Tab {
    const ALL: [Self; 8] =
        [Self::Overview, Self::Key, Self::Claims, Self::Conflicts, Self::Topics, Self::Machines, Self::Storage, Self::Audit];

    /// Its path, its name, and the role it takes: that of the calls of REST that it shows.
    fn describe(self) -> (&'static str, &'static str, Role) {
        match self {
            Self::Overview => ("/console", "Overview", Role::Operate),
            Self::Key => ("/console/key", "Find a key", Role::Use),
            Self::Claims => ("/console/claims", "Open claims", Role::Operate),
            Self::Conflicts => ("/console/conflicts", "Conflicts", Role::Operate),
            Self::Topics => ("/console/topics", "Topics", Role::Use),
            Self::Machines => ("/console/machines", "Machines", Role::Use),
            Self::Storage => ("/console/storage", "Storage", Role::Operate),
            Self::Audit => ("/console/audit", "Audit", Role::Operate),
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

/// The console's own page of this path; any other is the first one.
pub fn own_path(path: &str) -> &'static str {
    Tab::ALL.into_iter().map(Tab::path).find(|own| *own == path).unwrap_or("/console")
}

/// A page for a visitor.
pub fn page(service: &Service, visitor: &Visitor, tab: Tab, content: &Markup) -> Markup {
    let tabs = Tab::ALL.into_iter().filter(|tab| visitor.caller.may(tab.role()));
    html! {
        (DOCTYPE)
        html lang="en" {
            (head(tab.title(), &format!("{} · {}", service.region, service.instance), tab == Tab::Overview))
            body {
                a.skip href="#main" { "Skip to content" }
                header.top {
                    a.brand href="/console" { "dedup" }
                    span.place { (service.region) " · " (service.instance) }
                    @if visitor.signed_in {
                        form.who method="post" action="/console/sign-out" {
                            input type="hidden" name="proof" value=(visitor.proof);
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
                main #main tabindex="-1" { (content) }
            }
        }
    }
}

/// A page for nobody in particular.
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

fn head(title: &str, place: &str, moves: bool) -> Markup {
    html! {
        head {
            meta charset="utf-8";
            meta name="viewport" content="width=device-width, initial-scale=1";
            meta name="color-scheme" content="light dark";
            title { (title) " · " (place) }
            link rel="icon" type="image/svg+xml" href=(assets::url("icon.svg"));
            @if moves {
                link rel="stylesheet" href=(assets::url("uplot.css"));
                script defer src=(assets::url("idiomorph.js")) {}
                script defer src=(assets::url("uplot.js")) {}
            }
            link rel="stylesheet" href=(assets::url("console.css"));
            script defer src=(assets::url("console.js")) {}
        }
    }
}

/// 200 with a page or a part of one.
pub fn ok(page: Markup) -> HttpResponse {
    part(page.into_string().into())
}

/// 200 with a part of a page that is made already.
pub fn part(html: Bytes) -> HttpResponse {
    let mut response = HttpResponse::Ok().content_type(HTML).body(html);
    harden(response.headers_mut());
    response
}

/// 200 with figures for a script.
pub fn data(figures: &Value) -> HttpResponse {
    let mut response = HttpResponse::Ok().content_type("application/json").body(figures.to_string());
    harden(response.headers_mut());
    response
}

/// A text as a part of an address.
pub fn encoded(text: &str) -> PercentEncode<'_> {
    utf8_percent_encode(text, NON_ALPHANUMERIC)
}

/// Leads to another page.
pub fn see_other(path: &'static str) -> HttpResponse {
    HttpResponse::SeeOther().insert_header((header::LOCATION, path)).finish()
}

/// What browsers are told about every page.
pub fn harden(headers: &mut HeaderMap) {
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::CACHE_CONTROL, "no-store"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        // (With `no-referrer` browsers would send forms of these very pages with `Origin: null`.)
        (header::REFERRER_POLICY, "same-origin"),
        (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
        (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
}
