//! Parses the timestamps in requests, which are text with a time zone or milliseconds since 1970.

use dedup_core::timestamp::{self, TimestampError};
use serde::de::{Error, Unexpected, Visitor};
use serde::{Deserialize, Deserializer};
use utoipa::ToSchema;

use crate::http::problem::Problem;

/// A timestamp with a time zone, or milliseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimestampValue {
    /// Unix milliseconds, unless the caller sent seconds by mistake. [`TimestampValue::checked_ms`] rejects those, so use it unless the
    /// value is only compared with the caller's other timestamps.
    pub ms: i64,
    is_number: bool,
}

/// The last millisecond of the year 9999.
const TIMESTAMP_MS_MAX: i64 = 253_402_300_799_999;

impl TimestampValue {
    /// Returns Unix milliseconds, or a problem if the caller evidently sent seconds.
    pub fn checked_ms(self, pointer: &str) -> Result<i64, Problem> {
        if self.is_number && timestamp::is_probably_seconds(self.ms) {
            return Err(Problem::field(pointer, format!("{}; multiply it by 1000", TimestampError::Seconds)));
        }
        Ok(self.ms)
    }
}

impl utoipa::PartialSchema for TimestampValue {
    fn schema() -> utoipa::openapi::RefOr<utoipa::openapi::Schema> {
        use utoipa::openapi::schema::{KnownFormat, ObjectBuilder, OneOfBuilder, SchemaFormat, Type};
        let text = ObjectBuilder::new().schema_type(Type::String).format(Some(SchemaFormat::KnownFormat(KnownFormat::DateTime)));
        let number = ObjectBuilder::new().schema_type(Type::Integer).minimum(Some(0)).description(Some("Milliseconds since 1970."));
        OneOfBuilder::new().item(text).item(number).examples([serde_json::json!("2026-12-24T18:00:00Z")]).into()
    }
}

impl ToSchema for TimestampValue {}

impl<'de> Deserialize<'de> for TimestampValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(TimestampVisitor)
    }
}

struct TimestampVisitor;

impl Visitor<'_> for TimestampVisitor {
    type Value = TimestampValue;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an RFC 3339 timestamp such as 2026-12-24T18:00:00Z, or integer milliseconds since 1970")
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<TimestampValue, E> {
        match i64::try_from(number) {
            Ok(ms) if ms <= TIMESTAMP_MS_MAX => Ok(TimestampValue { ms, is_number: true }),
            _ => Err(E::custom(format_args!("the value {}", TimestampError::TooPrecise))),
        }
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<TimestampValue, E> {
        self.parse(&number.to_string(), Unexpected::Float(number))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<TimestampValue, E> {
        self.parse(text, Unexpected::Str(text))
    }
}

impl TimestampVisitor {
    fn parse<E: Error>(self, text: &str, given: Unexpected<'_>) -> Result<TimestampValue, E> {
        match timestamp::parse(text, None) {
            Ok(ms) => Ok(TimestampValue { ms: ms.max(0), is_number: false }),
            Err(TimestampError::Unrecognized) => Err(E::invalid_value(given, &self)),
            Err(error @ TimestampError::NoZone) => Err(E::custom(format_args!("the value {error}; add Z or an offset such as +01:00"))),
            Err(error) => Err(E::custom(format_args!("the value {error}"))),
        }
    }
}
