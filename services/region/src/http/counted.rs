//! Parses a JSON array without building more elements than any request may have.

use std::fmt;
use std::marker::PhantomData;

use serde::de::{IgnoredAny, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

/// The most elements that are parsed. No setting lets a request have more.
const ELEMENTS_MAX: usize = 1000;

/// An array whose surplus elements were only counted. The caller must check [`CountedArray::count`] against its limit.
#[derive(Debug)]
pub struct CountedArray<T> {
    /// At most [`ELEMENTS_MAX`] elements. None are missing if `count` is within the caller's limit.
    pub elements: Vec<T>,
    /// The length of the array.
    pub count: usize,
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for CountedArray<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(CountingVisitor(PhantomData))
    }
}

struct CountingVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for CountingVisitor<T> {
    type Value = CountedArray<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a sequence")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<CountedArray<T>, A::Error> {
        let mut elements = Vec::new();
        while elements.len() < ELEMENTS_MAX {
            match array.next_element()? {
                Some(element) => elements.push(element),
                None => return Ok(CountedArray { count: elements.len(), elements }),
            }
        }
        let mut count = elements.len();
        while array.next_element::<IgnoredAny>()?.is_some() {
            count += 1;
        }
        Ok(CountedArray { elements, count })
    }
}
