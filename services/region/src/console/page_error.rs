//! Error pages and the sign-in page, with the HTTP statuses that the REST API uses for the same errors.

use actix_web::body::BoxBody;
use actix_web::http::Method;
use actix_web::http::header::{CONTENT_TYPE, HeaderValue};
use actix_web::{HttpRequest, HttpResponse, ResponseError};
use maud::{Markup, html};

use super::layout;
use super::sanitize::sanitize;
use crate::http::problem::{Code, Problem};

/// The query parameter right after a sign-in.
pub const SIGNED_IN: &str = "signed-in";
/// The query parameter after the reload that follows a link from another site.
const RELOADED: &str = "again";

/// The reason that a page cannot be shown.
#[derive(Debug)]
pub enum PageError {
    /// The request has no valid session.
    SignIn {
        /// The page to open after signing in.
        next: String,
        /// An error message to show above the form.
        why: Option<&'static str>,
        /// The visitor followed a link from another site, so the browser omitted any session cookie. The page then reloads once.
        reload_once: bool,
    },
    /// Any other error, as the REST API reports it.
    Problem(Problem),
}

impl PageError {
    /// Returns the sign-in page for a request without a valid session.
    pub fn sign_in(request: &HttpRequest, had_cookie: bool) -> Self {
        let fetch_site = request.headers().get("sec-fetch-site").and_then(|value| value.to_str().ok());
        let has = |marker| request.query_string().split('&').any(|parameter| parameter == marker);
        let is_form = *request.method() == Method::POST;
        let why = match has(SIGNED_IN) {
            _ if is_form => Some("Your session has ended, so nothing was changed. Sign in and try again."),
            _ if had_cookie => Some("Your session has ended."),
            true => Some("The browser did not store the session cookie. HTTPS is required except on localhost."),
            false => None,
        };
        let next = next_page(&format!("{}?{}", request.path(), request.query_string()));
        Self::SignIn { next, why, reload_once: fetch_site == Some("cross-site") && !is_form && !has(RELOADED) }
    }

    /// Returns the sign-in page after an invalid token.
    pub fn sign_in_again(next: &str, why: &'static str) -> Self {
        Self::SignIn { next: next_page(next), why: Some(why), reload_once: false }
    }
}

/// Returns the page to open after a sign-in: the requested one, with its filters, or else the overview.
pub fn next_page(requested: &str) -> String {
    layout::tab_url(requested).unwrap_or_else(|| "/console".to_owned())
}

/// Adds a query parameter without a value. [`next_page`] drops it again.
pub fn with_marker(address: &str, marker: &str) -> String {
    format!("{address}{}{marker}", if address.contains('?') { '&' } else { '?' })
}

impl From<Problem> for PageError {
    fn from(problem: Problem) -> Self {
        Self::Problem(problem)
    }
}

impl std::fmt::Display for PageError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::SignIn { .. } => f.write_str("not signed in"),
            Self::Problem(problem) => problem.fmt(f),
        }
    }
}

impl ResponseError for PageError {
    fn error_response(&self) -> HttpResponse<BoxBody> {
        match self {
            Self::SignIn { next, why, reload_once } => {
                let problem = Problem::new(Code::Unauthenticated, why.unwrap_or("no console session"));
                with_status_of(&problem, layout::bare("Sign in", &sign_in_form(next, *why, *reload_once)))
            }
            Self::Problem(problem) => with_status_of(problem, layout::bare(problem.code.title(), &error_content(problem))),
        }
    }
}

/// Returns `page` with the HTTP status of `problem`.
pub fn with_status_of(problem: &Problem, page: Markup) -> HttpResponse {
    let mut response = problem.error_response().set_body(BoxBody::new(page.into_string()));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(layout::HTML));
    layout::add_security_headers(response.headers_mut());
    response.extensions_mut().insert(problem.clone());
    response
}

/// Handles an unknown path. A page's path with a trailing slash leads to that page.
pub async fn not_found(request: HttpRequest) -> Result<HttpResponse, PageError> {
    let page = layout::tab_url(&format!("{}?{}", request.path(), request.query_string()));
    Ok(layout::see_other(&page.ok_or_else(|| Problem::new(Code::NotFound, "The console has no such page."))?))
}

/// Handles an unsupported method on an existing path.
pub async fn method_not_allowed() -> Result<HttpResponse, PageError> {
    Err(Problem::new(Code::MethodNotAllowed, "This page does not support this HTTP method.").into())
}

fn error_content(problem: &Problem) -> Markup {
    html! {
        h1 { (problem.code.title()) }
        p { (sanitize(&problem.detail)) }
        p { a href="/console" { "Back to the console" } }
    }
}

fn sign_in_form(next: &str, why: Option<&str>, reload_once: bool) -> Markup {
    html! {
        h1 { "Sign in" }
        @if let Some(why) = why {
            p.notice.bad role="alert" { (why) }
        }
        form.stack method="post" action="/console/sign-in" data-keep-fragment data-reload=[reload_once.then(|| with_marker(next, RELOADED))] {
            input type="hidden" name="next" value=(next);
            label for="token" { "API token" }
            input #token type="password" name="token" required autocomplete="current-password" autofocus spellcheck="false";
            p.hint { "Enter a caller's bearer token. Its role determines what you can see and do." }
            button.main type="submit" { "Sign in" }
        }
    }
}
