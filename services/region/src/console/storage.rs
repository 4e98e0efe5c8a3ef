//! The storage page, which shows each home's segments (partitions of recent keys) and archives (compacted older keys) on a timeline.

use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse};
use dedup_runtime::config::Role;
use dedup_store::SegmentInfo;
use maud::{Markup, html};

use super::formatting::{bytes, clock_text, duration_text, grouped};
use super::layout::{self, Tab};
use super::page_error::PageError;
use super::session::authenticate;
use crate::service::Service;
use crate::wire::time_text;

pub async fn page(request: HttpRequest, service: Data<Service>) -> Result<HttpResponse, PageError> {
    let visitor = authenticate(&request, &service).await?;
    visitor.caller.needs(Role::Operate)?;
    let deadline = service.deadline_of(&request)?;
    let permit = service.list_limit.acquire(&request, deadline).await?;
    let homes = service.store.homes().segments(deadline).await;
    drop(permit);
    let content = html! {
        h1 { "Storage" }
        p {
            "A home is the Postgres database that stores a region's keys. It writes new keys to its open segment. "
            "The janitor, a maintenance process, regularly opens the next one, and compacts old segments into archives, "
            "which keep fewer details per key."
        }
        @for (home, found) in &homes {
            section {
                h2 { "Home " (home) }
                @match found {
                    Ok(found) => (timeline(found)),
                    Err(_) => p.notice.bad { "This home is not responding." },
                }
            }
        }
    };
    Ok(layout::ok(layout::page(&service, &visitor, Tab::Storage, &content)))
}

/// The width and height of a timeline bar, in SVG user units.
const SIZE: (i64, i64) = (1000, 12);

/// Renders one home's table. The `bool` says whether this instance has loaded the segment's Bloom filter. A negative `location` is an
/// archive, and a `prepared` segment is a spare that is not in use yet.
fn timeline(found: &[(SegmentInfo, bool)]) -> Markup {
    let timed: Vec<&(SegmentInfo, bool)> = found.iter().filter(|(segment, _)| segment.state != "prepared").collect();
    let begin = timed.iter().filter_map(|(segment, _)| segment.from_ms).min().unwrap_or(0);
    let latest = timed.iter().flat_map(|(segment, _)| [segment.from_ms, segment.to_ms]).flatten().max().unwrap_or(0);
    // The open segment has no end, so its bar extends a little beyond the latest known time.
    let end = latest + ((latest - begin) / 20).max(1);
    let at = |ms: i64| (ms - begin) * SIZE.0 / (end - begin);
    let prepared = found.len() - timed.len();
    html! {
        table.segments {
            thead { tr { th scope="col" { "Location" } th scope="col" { "Time range" } th scope="col" { "Keys" } } }
            tbody {
                @for (segment, loaded) in timed {
                    @let from = at(segment.from_ms.unwrap_or(begin));
                    @let to = at(segment.to_ms.unwrap_or(end)).max(from + 4);
                    tr {
                        th scope="row" {
                            (if segment.location < 0 { "archive" } else { "segment" }) " " (segment.location.unsigned_abs())
                            small { (segment.state) }
                        }
                        td {
                            svg.lane viewBox={ "0 0 " (SIZE.0) " " (SIZE.1) } preserveAspectRatio="none" aria-hidden="true" {
                                rect.all width=(SIZE.0) height=(SIZE.1) {}
                                rect.(if segment.location < 0 { "cold" } else { "warm" }) x=(from) width=(to - from) height=(SIZE.1) {}
                            }
                            small {
                                (clock_text(segment.from_ms.and_then(time_text).as_deref()))
                                @match segment.to_ms {
                                    Some(to) if segment.from_ms == Some(to) => {}
                                    Some(to) => { " for " (duration_text(to - segment.from_ms.unwrap_or(to))) }
                                    None => " until now"
                                }
                            }
                        }
                        td.n {
                            // A segment's keys are only counted exactly when its Bloom filter is built.
                            @let is_estimate = segment.location > 0 && segment.filter_id.is_none() && segment.keys > Some(0);
                            @if is_estimate { "about " }
                            (segment.keys.map_or_else(|| "–".into(), |keys| grouped(u64::try_from(keys).unwrap_or(0))))
                            small {
                                @if is_estimate { "estimated from the size" br; }
                                (segment.bytes.map(|n| bytes(usize::try_from(n).unwrap_or(0))).unwrap_or_default())
                                @if segment.filter_id.is_some() { br; (if *loaded { "filter loaded" } else { "filter not loaded" }) }
                            }
                        }
                    }
                }
            }
        }
        p.hint { "Spare segments: " (prepared) }
    }
}
