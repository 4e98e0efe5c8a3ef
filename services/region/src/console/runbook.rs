//! Serves the manual's runbook, so that each alert can link to its section without a connection to the internet.

use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse};
use maud::{PreEscaped, html};
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use super::layout::{self, Tab};
use super::page_error::PageError;
use super::session::authenticate;
use crate::service::Service;

pub const PATH: &str = "/console/runbook";
const MARKDOWN: &str = include_str!("../../../../docs/operate/runbook.md");

pub async fn page(request: HttpRequest, service: Data<Service>) -> Result<HttpResponse, PageError> {
    let visitor = authenticate(&request, &service).await?;
    let content = html! { article.prose { (PreEscaped(render(MARKDOWN))) } };
    Ok(layout::ok(layout::page(&service, &visitor, Tab::Runbook, &content)))
}

/// Returns the address of an alert's section.
pub fn link(alert: &str) -> String {
    format!("{PATH}#{}", anchor(alert))
}

fn anchor(heading: &str) -> String {
    heading.to_lowercase().replace(' ', "-")
}

/// The console has no other page of the manual, so a link to one becomes its text, followed by the page's name.
fn render(markdown: &str) -> String {
    let (mut events, mut other_page) = (Vec::new(), None);
    let mut parser = Parser::new_ext(markdown, Options::ENABLE_TABLES).peekable();
    while let Some(event) = parser.next() {
        match event {
            Event::Start(Tag::Heading { level, classes, attrs, .. }) => {
                let id = if let Some(Event::Text(text)) = parser.peek() { Some(anchor(text).into()) } else { None };
                events.push(Event::Start(Tag::Heading { level, id, classes, attrs }));
            }
            Event::Start(Tag::Link { dest_url, .. }) if !dest_url.starts_with('#') => other_page = Some(dest_url),
            Event::End(TagEnd::Link) if let Some(page) = other_page.take() => {
                let file = page.rsplit('/').next().unwrap_or_default();
                events.push(Event::InlineHtml(html! { small { " (manual: " (file) ")" } }.into_string().into()));
            }
            event => events.push(event),
        }
    }
    let mut page = String::new();
    pulldown_cmark::html::push_html(&mut page, events.into_iter());
    page
}
