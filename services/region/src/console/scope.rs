//! Determines which topics a console page may show, and renders the filter by topic.

use dedup_core::Topic;
use maud::{Markup, html};

use super::visitor::Visitor;
use crate::http::problem::{Code, Problem};
use crate::service::Service;
use crate::telemetry::metrics::OTHER_TOPICS;

/// Like [`Service::visible_topics`], but rejects a topic that has never existed, because its empty page would suggest that all is well.
pub async fn scope(service: &Service, visitor: &Visitor, requested: Option<&str>) -> Result<Option<Vec<String>>, Problem> {
    let scope = service.visible_topics(&visitor.caller, requested)?;
    // `OTHER_TOPICS` is not a topic, but the name under which the statistics sum the topics beyond their limit.
    let Some(topic) = requested.filter(|name| *name != OTHER_TOPICS).and_then(|name| Topic::from_stored(name).ok()) else {
        return Ok(scope);
    };
    let topics = service.store.topics();
    // A deleted topic still has statistics and audit entries.
    if topics.find_definition(&topic).await.map_err(Problem::from_rejection)?.is_none()
        && topics.names_including_deleted(|known| *known == topic).is_empty()
    {
        return Err(no_such_topic(topic.as_str()));
    }
    Ok(scope)
}

pub fn no_such_topic(name: &str) -> Problem {
    Problem::new(Code::NotFound, format!("No such topic: {name}. The page Topics lists those that exist."))
}

/// Renders a list's filter by topic.
pub fn topic_filter(service: &Service, visitor: &Visitor, chosen: Option<&str>) -> Markup {
    let names = service.store.topics().names();
    let mut names: Vec<&str> = names.iter().filter(|topic| visitor.caller.may_use(topic)).map(Topic::as_str).collect();
    names.extend(chosen.filter(|chosen| !names.contains(chosen)));
    html! {
        div {
            label for="topic" { "Topic" }
            select #topic name="topic" {
                option value="" { "all" }
                @for name in names { option value=(name) selected[chosen == Some(name)] { (name) } }
            }
        }
    }
}
