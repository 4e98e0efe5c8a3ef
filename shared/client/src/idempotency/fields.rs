//! Reads an idempotency key or a webhook's delivery id from a request's header, JSON field or form field.

use std::collections::HashMap;

use percent_encoding::percent_decode;
use serde_json::from_str;
use serde_json::value::RawValue;

use super::{RequestHead, key};

/// `None` if the field is absent, and an error text if it is invalid.
pub type FieldValue = Option<Result<String, &'static str>>;

pub fn header(head: &RequestHead<'_>, name: &str) -> FieldValue {
    at_most_one(head.header_values(name).map(|value| key::read(value).ok_or("must be non-blank text or a quoted string (RFC 8941)")))
}

pub fn json(body: &[u8], pointer: &str) -> FieldValue {
    let json = json_text(body, pointer)?;
    // An integer keeps its digits: parsing would round large ids to the same number.
    let is_integer = json.trim_start_matches('-').bytes().all(|byte| byte.is_ascii_digit());
    let key = if is_integer { Some(json.to_owned()) } else { from_str(json).ok() };
    Some(key.filter(|key| !key.trim().is_empty()).ok_or("must be a non-blank string or an integer"))
}

pub fn form(head: &RequestHead<'_>, body: &[u8], name: &str) -> FieldValue {
    let media_type = head.header_texts("content-type").next()?.split(';').next()?.trim();
    if !media_type.eq_ignore_ascii_case("application/x-www-form-urlencoded") {
        return None;
    }
    let values = body.split(|byte| *byte == b'&').filter(|pair| pair.len() >= name.len()).filter_map(|pair| {
        let mut parts = pair.splitn(2, |byte| *byte == b'=');
        (form_decode(parts.next()?)? == name).then(|| form_decode(parts.next().unwrap_or_default()))
    });
    at_most_one(values.map(|value| value.filter(|value| !value.trim().is_empty()).ok_or("must be non-blank UTF-8 text")))
}

fn at_most_one(mut values: impl Iterator<Item = Result<String, &'static str>>) -> FieldValue {
    let first = values.next()?;
    Some(if values.next().is_some() { Err("must appear only once") } else { first })
}

/// Returns `None` for invalid UTF-8, because replacing it would turn different ids into one key.
fn form_decode(encoded: &[u8]) -> Option<String> {
    let spaced: Vec<u8> = encoded.iter().map(|byte| if *byte == b'+' { b' ' } else { *byte }).collect();
    String::from_utf8(percent_decode(&spaced).collect()).ok()
}

/// Returns the field's JSON text. Other values stay unparsed, so deep nesting or a lone surrogate cannot hide the key.
fn json_text<'a>(body: &'a [u8], pointer: &str) -> Option<&'a str> {
    let document = std::str::from_utf8(body).ok()?.trim_start_matches('\u{feff}').trim_start();
    pointer.split('/').skip(1).try_fold(document, |parent, token| {
        let child = if parent.starts_with('[') {
            *from_str::<Vec<&RawValue>>(parent).ok()?.get(token.parse::<usize>().ok()?)?
        } else {
            from_str::<HashMap<String, &RawValue>>(parent).ok()?.remove(&token.replace("~1", "/").replace("~0", "~"))?
        };
        Some(child.get())
    })
}
