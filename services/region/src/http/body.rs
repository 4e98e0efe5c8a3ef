//! Reads and parses request bodies, with limits on size, time and depth. Errors name the invalid field by its JSON pointer.

use std::marker::PhantomData;
use std::time::Duration;

use actix_web::HttpRequest;
use actix_web::http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE};
use actix_web::web::{BytesMut, Payload};
use dedup_core::Limits;
use futures_util::StreamExt;
use serde::de::value::MapAccessDeserializer;
use serde::de::{IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use crate::http::body_memory::{self, SMALL_BODY_BYTES};
use crate::http::counted::CountedArray;
use crate::http::problem::{Code, Problem, excerpt};

/// The error messages of `serde_json` for an unpaired UTF-16 surrogate.
const UNPAIRED_SURROGATE_ERRORS: [&str; 2] = ["lone leading surrogate in hex escape", "unexpected end of hex escape"];
/// The limit on the characters of a field's name in an error.
const NAME_CHARS_MAX: usize = 100;
/// The time within which the whole body must arrive.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// Reads a JSON body of at most `max` bytes.
///
/// A missing body counts as an empty object if the request has an `Idempotency-Key` header.
pub async fn read(request: &HttpRequest, payload: Payload, max: usize) -> Result<BytesMut, Problem> {
    let header = |name: &str| request.headers().get(name).and_then(|v| v.to_str().ok());
    let no_body = header("content-length").is_none_or(|n| n == "0") && header("transfer-encoding").is_none();
    if no_body && request.headers().contains_key("idempotency-key") {
        return Ok(BytesMut::from(&b"{}"[..]));
    }
    // Requiring this media type forces a CORS preflight, so a page on another site cannot post here without permission.
    let media = header(CONTENT_TYPE.as_str()).unwrap_or_default();
    if !media.split(';').next().unwrap_or_default().trim().eq_ignore_ascii_case("application/json") {
        return Err(Problem::new(Code::UnsupportedMediaType, "Content-Type must be application/json"));
    }
    let charset = media
        .split(';')
        .skip(1)
        .filter_map(|parameter| parameter.split_once('='))
        .find(|(name, _)| name.trim().eq_ignore_ascii_case("charset"));
    if let Some((_, charset)) = charset
        && !["utf-8", "utf8", "us-ascii"].iter().any(|known| charset.trim().trim_matches('"').eq_ignore_ascii_case(known))
    {
        return Err(Problem::new(Code::UnsupportedMediaType, "the charset in Content-Type must be UTF-8"));
    }
    if request.headers().get(CONTENT_ENCODING).is_some_and(|v| !v.as_bytes().eq_ignore_ascii_case(b"identity")) {
        return Err(Problem::new(Code::UnsupportedMediaType, "compressed request bodies are not supported; remove Content-Encoding"));
    }
    collect(request, payload, max).await
}

/// Reads a body of any media type, of at most `max` bytes.
pub async fn collect(request: &HttpRequest, mut payload: Payload, max: usize) -> Result<BytesMut, Problem> {
    let too_large = || Problem::new(Code::PayloadTooLarge, format!("the body must be at most {max} bytes")).with("max", max);
    let announced = request.headers().get(CONTENT_LENGTH).and_then(|v| v.to_str().ok()?.parse::<usize>().ok());
    if announced.is_some_and(|n| n > max) {
        return Err(too_large());
    }
    let deadline = tokio::time::Instant::now() + BODY_TIMEOUT;
    let mut body = BytesMut::with_capacity(announced.unwrap_or(0).min(SMALL_BODY_BYTES));
    while let Some(chunk) = tokio::time::timeout_at(deadline, payload.next()).await.map_err(|_| too_slow())? {
        let chunk = chunk.map_err(|e| Problem::new(Code::MalformedRequest, format!("failed to read the request body: {e}")))?;
        let length = body.len() + chunk.len();
        if length > max {
            return Err(too_large());
        }
        if body.len() <= SMALL_BODY_BYTES && length > SMALL_BODY_BYTES {
            let reservation = body_memory::reserve(request, announced.unwrap_or(max));
            tokio::time::timeout_at(deadline, reservation).await.map_err(|_| no_memory())?;
            body.reserve(announced.unwrap_or(0).saturating_sub(body.len()));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

fn too_slow() -> Problem {
    Problem::new(Code::RequestTimeout, format!("the body did not arrive within {} s", BODY_TIMEOUT.as_secs()))
}

fn no_memory() -> Problem {
    let problem = Problem::new(Code::Overloaded, "too many large requests are in progress");
    problem.with("applied", "no").with("retry", "any").with("retry_after_ms", 1000)
}

/// Deserializes a `T` only from a JSON object. A derived `Deserialize` also accepts an array of the fields, which is not part of the API.
#[derive(Debug)]
pub struct Object<T>(pub T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct ObjectVisitor<T>(PhantomData<T>);
        impl<'de, T: Deserialize<'de>> Visitor<'de> for ObjectVisitor<T> {
            type Value = Object<T>;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Object<T>, A::Error> {
                T::deserialize(MapAccessDeserializer::new(map)).map(Object)
            }
        }
        deserializer.deserialize_map(ObjectVisitor(PhantomData))
    }
}

/// Parses a JSON object as a `T`. The problem describes what is invalid.
pub fn parse<'a, T: Deserialize<'a>>(text: &'a [u8], depth_max: usize) -> Result<T, Problem> {
    // Try the fast parser first, and parse again with path tracking only after an error. Valid input needs no depth check: typed
    // fields cannot nest deeply, and a `RawValue` is checked when it is parsed.
    let parsed: Result<Object<T>, _> = serde_json::from_slice(text);
    parsed.map(|object| object.0).map_err(|first| check_depth(text, depth_max).err().unwrap_or_else(|| explain::<T>(text, &first)))
}

/// Parses the items of a batch. An invalid item gets its own problem. Fails if `items` is not an array, too long or too deep.
pub fn parse_items<'a, T: Deserialize<'a>>(items: &'a RawValue, limits: &Limits) -> Result<Vec<Result<T, Problem>>, Problem> {
    let text = items.get();
    if let Ok(all) = serde_json::from_str::<CountedArray<Object<T>>>(text) {
        check_count(all.count, limits)?;
        return Ok(all.elements.into_iter().map(|object| Ok(object.0)).collect());
    }
    check_depth(text.as_bytes(), limits.json_depth.saturating_sub(1))?;
    let raw: CountedArray<&'a RawValue> = serde_json::from_str(text).map_err(|_| Problem::field("/items", "must be an array"))?;
    check_count(raw.count, limits)?;
    Ok(raw.elements.into_iter().map(|item| parse(item.get().as_bytes(), limits.json_depth)).collect())
}

/// Rejects a batch with too many items.
pub fn check_count(items: usize, limits: &Limits) -> Result<(), Problem> {
    let max = limits.batch_items;
    if items > max {
        let detail = format!("a batch may have at most {max} items, but this one has {items}");
        return Err(Problem::new(Code::BatchTooLarge, detail).with("max", max));
    }
    Ok(())
}

fn check_depth(text: &[u8], max: usize) -> Result<(), Problem> {
    if deeper_than(text, max) {
        return Err(Problem::new(Code::MalformedRequest, format!("the body must be at most {max} levels deep")).with("max", max));
    }
    Ok(())
}

/// Parses invalid input again to find the field at fault. `first` is the error of the first attempt.
fn explain<'a, T: Deserialize<'a>>(text: &'a [u8], first: &serde_json::Error) -> Problem {
    if text.starts_with("\u{feff}".as_bytes()) {
        return Problem::new(Code::MalformedRequest, "the body starts with a byte order mark, which JSON does not allow; remove it");
    }
    let mut deserializer = serde_json::Deserializer::from_slice(text);
    let Err(error) = serde_path_to_error::deserialize::<_, Object<T>>(&mut deserializer) else {
        // The value is valid, so the error is about trailing characters.
        return Problem::new(Code::MalformedRequest, first.to_string());
    };
    let inner = error.inner();
    let message = inner.to_string();
    let message = replace_rust_types(message.rsplit_once(" at line ").map_or(message.as_str(), |(m, _)| m));
    // `serde_json` reports a null in place of an enum value as a syntax error, although the text is valid JSON.
    let is_json = serde_json::from_slice::<IgnoredAny>(text).is_ok();
    // It does the same for an unpaired surrogate, which JSON allows but a Rust string cannot hold. That is an invalid field too.
    let surrogate = is_json && UNPAIRED_SURROGATE_ERRORS.contains(&message.as_str());
    let message = if surrogate { "contains an unpaired UTF-16 surrogate".to_owned() } else { message };
    let syntax = inner.is_eof() || inner.is_syntax() && !surrogate && !(is_json && message == "expected value");
    if syntax || message.starts_with("duplicate field") {
        return Problem::new(Code::MalformedRequest, format!("{message} (line {}, column {})", inner.line(), inner.column()));
    }
    let mut pointer = String::new();
    for segment in error.path() {
        use serde_path_to_error::Segment;
        match segment {
            Segment::Map { key } => pointer.push_str(&format!("/{}", key.replace('~', "~0").replace('/', "~1"))),
            Segment::Seq { index } => pointer.push_str(&format!("/{index}")),
            _ => {}
        }
    }
    // The path of a missing or unknown field can end at its parent object, so append the field's name.
    for prefix in ["missing field `", "unknown field `"] {
        if let Some((name, _)) = message.strip_prefix(prefix).and_then(|rest| rest.split_once('`'))
            && !pointer.ends_with(&format!("/{name}"))
        {
            pointer.push_str(&format!("/{name}"));
        }
    }
    if pointer.is_empty() {
        return Problem::new(Code::MalformedRequest, message);
    }
    let name = pointer.trim_start_matches('/');
    let detail = if message.contains(&format!("`{name}`")) { message } else { format!("{name}: {message}") };
    let short_name = excerpt(name, NAME_CHARS_MAX);
    Problem::new(Code::InvalidField, detail.replacen(name, &short_name, 1)).with("pointer", format!("/{short_name}"))
}

/// Replaces Rust type names in a parser error with plain descriptions.
fn replace_rust_types(message: &str) -> String {
    let mut text = message.to_owned();
    for (rust, plain) in [(", expected u64", ", expected a non-negative integer"), (", expected i16", ", expected an integer")] {
        text = text.replace(rust, plain);
    }
    text
}

/// Returns whether arrays and objects nest deeper than `max`. It only scans the text, so deep nesting allocates nothing.
fn deeper_than(text: &[u8], max: usize) -> bool {
    let (mut depth, mut in_string, mut escaped) = (0usize, false, false);
    for byte in text {
        if in_string {
            match byte {
                _ if escaped => escaped = false,
                b'\\' => escaped = true,
                b'"' => in_string = false,
                _ => {}
            }
            continue;
        }
        match byte {
            b'"' => in_string = true,
            b'[' | b'{' => {
                depth += 1;
                if depth > max {
                    return true;
                }
            }
            b']' | b'}' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    #[expect(dead_code, reason = "only parsed")]
    struct Sample {
        key: String,
        lease_ms: Option<u64>,
    }

    fn problem(text: &str) -> (Code, Option<String>) {
        let problem = parse::<Sample>(text.as_bytes(), 4).expect_err("the body is invalid");
        (problem.code, problem.extensions.get("pointer").and_then(|p| p.as_str()).map(str::to_owned))
    }

    #[test]
    fn errors_have_a_code_and_pointer() {
        assert_eq!(problem("{"), (Code::MalformedRequest, None));
        assert_eq!(problem("[]x"), (Code::MalformedRequest, None));
        assert_eq!(problem(r#"{"key":"a"} {}"#), (Code::MalformedRequest, None));
        assert_eq!(problem(r#"{"key":"a","key":"b"}"#), (Code::MalformedRequest, None));
        assert_eq!(problem("[[[[[]]]]]"), (Code::MalformedRequest, None));
        assert_eq!(problem("\"\\ud800\""), (Code::MalformedRequest, None));
        assert_eq!(problem("{}"), (Code::InvalidField, Some("/key".into())));
        assert_eq!(problem(r#"{"key":"a","kee":1}"#), (Code::InvalidField, Some("/kee".into())));
        assert_eq!(problem(r#"{"key":"a","lease_ms":-1}"#), (Code::InvalidField, Some("/lease_ms".into())));
        assert_eq!(problem(r#"{"key":"a","lease_ms":1.5}"#), (Code::InvalidField, Some("/lease_ms".into())));
        for half in ["\\ud800", "\\udc00", "\\ud800x", "\\ud800\\ud800", "a\\ud83d\\n"] {
            assert_eq!(problem(&format!(r#"{{"key":"{half}"}}"#)), (Code::InvalidField, Some("/key".into())), "{half}");
        }
        assert_eq!(problem(r#"{"key":"\ud8"}"#), (Code::MalformedRequest, None));
        assert_eq!(problem(r#"{"\ud800":"a"}"#), (Code::MalformedRequest, None));
        assert_eq!(problem(r#"["a",null]"#), (Code::MalformedRequest, None));
        assert_eq!(problem(r#"{"key":1}"#), (Code::InvalidField, Some("/key".into())));
        assert!(parse::<Sample>(br#"{"key":"[[[[[[\"[[[["}"#, 4).is_ok(), "brackets inside strings are text");
    }
}
