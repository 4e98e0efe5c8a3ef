//! Console sessions. A visitor signs in once with a caller's token, unless authentication is off.
//!
//! A session is a signed cookie, so every instance accepts it. Its signature covers the digest of the caller's token, so removing
//! the token ends the session. Signing out stores the signature in the home databases, so that all instances reject it.

use actix_web::http::header::{COOKIE, HOST, LOCATION, SET_COOKIE};
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use dedup_core::Secret;
use dedup_runtime::config::TokenDigest;
use dedup_runtime::unix_seconds;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;
use uuid::Uuid;

use super::form::Form;
use super::layout;
use super::page_error::{PageError, SIGNED_IN, next_page, with_marker};
use super::visitor::Visitor;
use crate::auth::Caller;
use crate::auth::host_check::is_loopback;
use crate::auth::quota::QuotaKind;
use crate::http::problem::Problem;
use crate::service::{Service, admit};

const COOKIE_NAME: &str = "dedup_console";
/// Long enough for an on-call shift.
const SESSION_SECONDS: u64 = 12 * 3600;

/// Identifies the visitor and applies its quota, as REST does. Without a valid session, returns the sign-in page.
pub async fn authenticate(request: &HttpRequest, service: &Service) -> Result<Visitor, PageError> {
    let visitor = identify(request, service).await?;
    Ok(Visitor { caller: admit(request, visitor.caller, QuotaKind::Decide)?, ..visitor })
}

async fn identify(request: &HttpRequest, service: &Service) -> Result<Visitor, PageError> {
    let secret = service.store.secret();
    if let Some(caller) = service.live_config.load().callers.anonymous() {
        return Ok(Visitor { caller, signed_in: false, csrf_token: csrf_token(secret, "") });
    }
    let cookie = cookie(request);
    match cookie.and_then(|text| verify_cookie(text, secret, service)) {
        // Look up sign-outs by the signature, not by the whole cookie: a cookie with a leading zero added to `expires_at` is still valid.
        Some((caller, mac)) if !service.store.admin().session_has_ended(mac).await => {
            Ok(Visitor { caller, signed_in: true, csrf_token: csrf_token(secret, cookie.unwrap_or_default()) })
        }
        _ => Err(PageError::sign_in(request, cookie.is_some())),
    }
}

fn cookie(request: &HttpRequest) -> Option<&str> {
    let cookies = request.headers().get_all(COOKIE).filter_map(|header| header.to_str().ok());
    cookies.flat_map(|header| header.split(';')).find_map(|pair| pair.trim().strip_prefix(COOKIE_NAME)?.strip_prefix('='))
}

/// Returns the caller and the signature of a valid cookie, which is `<expires_at>.<caller>[~<nonce>].<signature>`.
fn verify_cookie<'c>(text: &'c str, secret: &Secret, service: &Service) -> Option<(Caller, &'c str)> {
    let (expires_at, rest) = text.split_once('.')?;
    let (subject, mac) = rest.rsplit_once('.')?;
    let expires_at: u64 = expires_at.parse().ok()?;
    let caller = service.live_config.load().callers.named(subject.split_once('~').map_or(subject, |(name, _)| name))?;
    let matches_signature =
        |token: &TokenDigest| bool::from(signature(secret, expires_at, subject, token.as_bytes()).as_bytes().ct_eq(mac.as_bytes()));
    (caller.tokens().iter().any(matches_signature) && unix_seconds() < expires_at).then_some((caller, mac))
}

/// `token` is the digest of the token that began the session.
fn signature(secret: &Secret, expires_at: u64, subject: &str, token: &[u8]) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(secret.session_mac(&[b"session", &expires_at.to_be_bytes()[..], subject.as_bytes(), token]))
}

fn csrf_token(secret: &Secret, cookie: &str) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(secret.session_mac(&[b"form", cookie.as_bytes()]))
}

/// Shows the sign-in page, or redirects to the console if the visitor is already signed in.
pub async fn form(request: HttpRequest, service: Data<Service>) -> Result<HttpResponse, PageError> {
    authenticate(&request, &service).await.map(|_| layout::see_other("/console"))
}

/// Begins a session with a caller's token.
pub async fn sign_in(request: HttpRequest, payload: Payload, service: Data<Service>) -> Result<HttpResponse, PageError> {
    let form = Form::read(&request, payload).await?;
    let token: [u8; 32] = Sha256::digest(form.get("token").trim().as_bytes()).into();
    let Some(caller) = service.live_config.load().callers.with_digest(&token) else {
        return Err(PageError::sign_in_again(form.get("next"), "Invalid token."));
    };
    let caller = admit(&request, caller, QuotaKind::Decide)?;
    let name = caller.name();
    tracing::info!(caller = %name, "signed in to the console");
    let expires_at = unix_seconds() + SESSION_SECONDS;
    // The nonce keeps sessions apart that begin in the same second.
    let subject = format!("{name}~{}", Uuid::new_v4().simple());
    let text = format!("{expires_at}.{subject}.{}", signature(service.store.secret(), expires_at, &subject, &token));
    // If the browser drops the cookie, the marker makes the sign-in page explain why.
    Ok(with_cookie(&request, &with_marker(&next_page(form.get("next")), SIGNED_IN), &text, SESSION_SECONDS))
}

/// Ends the session, also for copies of its cookie. An exhausted quota does not prevent it.
pub async fn sign_out(request: HttpRequest, payload: Payload, service: Data<Service>) -> Result<HttpResponse, PageError> {
    let visitor = identify(&request, &service).await?;
    Form::read_verified(&request, payload, &visitor).await?;
    if let Some((_, mac)) = cookie(&request).and_then(|text| verify_cookie(text, service.store.secret(), &service)) {
        service.store.admin().end_session(mac, SESSION_SECONDS.cast_signed()).await.map_err(Problem::from_rejection)?;
    }
    Ok(with_cookie(&request, "/console", "", 0))
}

/// Redirects to `to` and sets the session cookie for `seconds`. Except on loopback, the cookie is sent only over TLS.
fn with_cookie(request: &HttpRequest, to: &str, text: &str, seconds: u64) -> HttpResponse {
    let local = request.headers().get(HOST).and_then(|host| host.to_str().ok()).is_some_and(is_loopback);
    let secure = if local { "" } else { "; Secure" };
    let cookie = format!("{COOKIE_NAME}={text}; Path=/console; Max-Age={seconds}; HttpOnly; SameSite=Strict{secure}");
    HttpResponse::SeeOther().insert_header((LOCATION, to)).insert_header((SET_COOKIE, cookie)).finish()
}
