//! Rejects responses that belong to another request, for example because an intermediary mixed them up.

use crate::{Answer, BatchAnswer, Entity, Error, EventAnswer, Lookup, Result};

/// A response that names its key, unless the request asked for less `detail`.
pub trait Keyed {
    fn key(&self) -> Option<&str>;
}

impl Keyed for Answer {
    fn key(&self) -> Option<&str> {
        self.key.as_deref()
    }
}

impl Keyed for Lookup {
    fn key(&self) -> Option<&str> {
        self.key.as_deref()
    }
}

impl Keyed for EventAnswer {
    fn key(&self) -> Option<&str> {
        self.extra.get("entity")?.as_str()
    }
}

impl Keyed for Entity {
    fn key(&self) -> Option<&str> {
        Some(&self.entity)
    }
}

fn ensure_same_key(requested: &str, returned: Option<&str>) -> Result<()> {
    // A topic with a default region adds its prefix.
    let matches = |returned: &str| returned == requested || returned.split_once(':').is_some_and(|(_, rest)| rest == requested);
    if returned.is_none_or(matches) { Ok(()) } else { Err(Error::Decode("the response is for another key".to_owned())) }
}

/// Returns the response, unless it names another key than the requested one.
pub fn single<T: Keyed>(requested: &str, response: T) -> Result<T> {
    ensure_same_key(requested, response.key()).map(|()| response)
}

/// Returns the batch if it has one result for each requested item.
pub fn length<T>(requested: usize, batch: BatchAnswer<T>) -> Result<BatchAnswer<T>> {
    match batch.results.len() {
        returned if returned == requested => Ok(batch),
        returned => Err(Error::Decode(format!("the response has {returned} results for {requested} items"))),
    }
}

/// Returns the batch if its results match the requested keys, in number and order.
pub fn batch<'a, T: Keyed>(requested: impl ExactSizeIterator<Item = &'a str>, batch: BatchAnswer<T>) -> Result<BatchAnswer<T>> {
    let batch = length(requested.len(), batch)?;
    for (requested, item) in requested.zip(&batch.results) {
        ensure_same_key(requested, item.as_result().ok().and_then(T::key))?;
    }
    Ok(batch)
}
