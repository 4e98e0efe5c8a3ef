//! The web console at `/console`: server-rendered pages for on-call operators, with the same data as the REST API.
//!
//! Architecture invariant: the console decides, looks up and counts only through the code that the REST API uses. Keys never appear
//! in the part of a URL that servers and logs see, and text from callers is always escaped.

mod action_kind;
mod actions;
mod alerts;
mod assets;
mod audit;
mod claims;
mod conflicts;
mod form;
mod formatting;
mod history;
mod key;
mod key_fields;
mod key_status;
mod key_view;
mod layout;
mod links;
mod machines;
mod overview;
mod page_error;
mod runbook;
mod sanitize;
mod scope;
mod search;
mod selection;
mod session;
mod state;
mod storage;
mod topics;
mod visitor;

use actix_web::web::{self, ServiceConfig};

pub use self::formatting::grouped;
pub use self::state::Console;

/// Registers the console's routes.
pub fn routes(c: &mut ServiceConfig) {
    c.route("/", web::get().to(async || layout::see_other("/console")));
    // Without JavaScript, the address bar shows the target of an action's form, which a visitor may open again.
    let to_search = async || layout::see_other("/console/key");
    let mut at = |path: &str, routes: Vec<actix_web::Route>| {
        let resource = routes.into_iter().fold(web::resource(path), actix_web::Resource::route);
        c.service(resource.default_service(web::to(page_error::method_not_allowed)));
    };
    at("/console", vec![web::get().to(overview::page)]);
    at("/console/live", vec![web::get().to(overview::live)]);
    at("/console/hour", vec![web::get().to(overview::chart)]);
    at("/console/key", vec![web::get().to(key::search_page), web::post().to(key::submit)]);
    at("/console/key/confirm", vec![web::get().to(to_search), web::post().to(actions::confirm)]);
    at("/console/key/do", vec![web::get().to(to_search), web::post().to(actions::perform)]);
    at("/console/claims", vec![web::get().to(claims::page), web::post().to(claims::resolve)]);
    at("/console/conflicts", vec![web::get().to(conflicts::page), web::post().to(conflicts::acknowledge)]);
    at("/console/topics", vec![web::get().to(topics::page)]);
    at("/console/machines", vec![web::get().to(machines::page), web::post().to(machines::entity)]);
    at("/console/storage", vec![web::get().to(storage::page)]);
    at("/console/audit", vec![web::get().to(audit::page)]);
    at(runbook::PATH, vec![web::get().to(runbook::page)]);
    at("/console/sign-in", vec![web::get().to(session::form), web::post().to(session::sign_in)]);
    at("/console/sign-out", vec![web::post().to(session::sign_out)]);
    at("/console/assets/{name}", vec![web::get().to(assets::file)]);
    at("/console/{other:.*}", vec![web::get().to(page_error::not_found)]);
}
