//! Durations, timestamps, raw JSON, bounded integers, and the fields of a patch.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::{self, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};
use serde_json::value::RawValue;

use crate::instant::{self, Written};
use crate::json::strict::RAW_JSON;

/// Generates the `JsonSchema` methods of a type whose schema is inlined instead of referenced by name.
macro_rules! inline_schema {
    ($name:expr, $generator:pat => $schema:expr) => {
        fn inline_schema() -> bool {
            true
        }

        fn schema_name() -> Cow<'static, str> {
            $name.into()
        }

        fn json_schema($generator: &mut SchemaGenerator) -> Schema {
            $schema
        }
    };
}

/// A duration with a precision of milliseconds, written as `"90s"`, `"1h30m"` or `"7d"`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Duration(u64);

impl Duration {
    pub const fn from_millis(ms: u64) -> Self {
        Self(ms)
    }

    pub const fn from_secs(secs: u64) -> Self {
        Self(secs.saturating_mul(1_000))
    }

    pub const fn as_millis(self) -> u64 {
        self.0
    }
}

impl From<std::time::Duration> for Duration {
    fn from(duration: std::time::Duration) -> Self {
        Self(duration.as_millis().try_into().unwrap_or(u64::MAX))
    }
}

impl From<Duration> for std::time::Duration {
    fn from(duration: Duration) -> Self {
        Self::from_millis(duration.0)
    }
}

impl fmt::Display for Duration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&instant::duration(self.0))
    }
}

impl FromStr for Duration {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        instant::read_duration(text).map(Self)
    }
}

crate::as_text!(Duration);

impl JsonSchema for Duration {
    inline_schema!("Duration", _ => json_schema!({"type": "string", "examples": ["90s", "1h30m"]}));
}

/// A point in time from 1970 to 9999. Read from RFC 3339 with any offset or from Unix time, and written in UTC with milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(u64);

impl Timestamp {
    /// From milliseconds since the Unix epoch.
    pub const fn from_millis(ms: u64) -> Self {
        Self(ms)
    }

    /// Milliseconds since the Unix epoch.
    pub const fn as_millis(self) -> u64 {
        self.0
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&instant::rfc3339_ms(self.0))
    }
}

impl FromStr for Timestamp {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        instant::read_instant(text)?.absolute_ms().map(Self)
    }
}

crate::as_text!(Timestamp, or a number);

impl JsonSchema for Timestamp {
    inline_schema!("Timestamp", _ => json_schema!({"type": "string", "format": "date-time"}));
}

/// A time in a schedule. In a request it may be local time, which the schedule's `timezone` resolves. Responses have UTC.
#[derive(Clone, Copy, Debug, Eq)]
pub struct ScheduleTime(pub Written);

/// An instant is the same with any offset.
impl PartialEq for ScheduleTime {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0 || self.timestamp().is_some_and(|own| Some(own) == other.timestamp())
    }
}

impl ScheduleTime {
    /// Returns the absolute time, or `None` for a local time, which still needs a time zone.
    pub fn timestamp(self) -> Option<Timestamp> {
        self.0.absolute_ms().ok().map(Timestamp)
    }
}

impl From<Timestamp> for ScheduleTime {
    fn from(Timestamp(ms): Timestamp) -> Self {
        Self(Written::Absolute(ms))
    }
}

impl fmt::Display for ScheduleTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Written::Absolute(ms) => Timestamp(ms).fmt(f),
            Written::Local(ms) => f.pad(instant::rfc3339_ms(ms).trim_end_matches('Z')),
            Written::Offset(ms, minutes) => {
                let local = Self(Written::Local(ms.saturating_add_signed(i64::from(minutes) * 60_000)));
                let sign = if minutes < 0 { '-' } else { '+' };
                f.pad(&format!(
                    "{local}{sign}{:02}:{:02}",
                    minutes.abs() / 60,
                    minutes.abs() % 60
                ))
            }
        }
    }
}

impl FromStr for ScheduleTime {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        instant::read_keeping_offset(text).map(Self)
    }
}

crate::as_text!(ScheduleTime, or a number);

impl JsonSchema for ScheduleTime {
    // Reuse the `date-time` schema, so that generated clients keep their date type. Such clients send a local time by
    // omitting the offset.
    inline_schema!("ScheduleTime", generator => Timestamp::json_schema(generator));
}

/// A day of the civil calendar, written as `2027-01-05`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Date(pub jiff::civil::Date);

impl fmt::Display for Date {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for Date {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        instant::read_date(text).map(Self)
    }
}

crate::as_text!(Date);

impl JsonSchema for Date {
    inline_schema!("Date", _ => json_schema!({"type": "string", "format": "date"}));
}

/// Any JSON value, kept byte for byte. Two are equal if their bytes are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawJson(String);

impl RawJson {
    /// Serializes a value.
    pub fn of(value: &impl Serialize) -> Result<Self, serde_json::Error> {
        serde_json::to_string(value).map(Self)
    }

    /// Checks that the bytes are JSON. Whitespace around the value is dropped.
    pub fn from_slice(bytes: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice::<&RawValue>(bytes).map(Self::from)
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub fn into_string(self) -> String {
        self.0
    }
}

impl From<&RawValue> for RawJson {
    fn from(value: &RawValue) -> Self {
        Self(value.get().to_owned())
    }
}

impl From<serde_json::Value> for RawJson {
    fn from(value: serde_json::Value) -> Self {
        Self(value.to_string())
    }
}

impl FromStr for RawJson {
    type Err = serde_json::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::from_slice(text.as_bytes())
    }
}

impl fmt::Display for RawJson {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Serialize for RawJson {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let value: &RawValue = serde_json::from_str(&self.0).map_err(ser::Error::custom)?;
        value.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for RawJson {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Raw;
        impl<'de> Visitor<'de> for Raw {
            type Value = RawJson;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("JSON")
            }

            // This crate's strict deserializer recognises the name `RAW_JSON`, and passes the value's JSON text here.
            fn visit_str<E>(self, json: &str) -> Result<RawJson, E> {
                Ok(RawJson(json.to_owned()))
            }

            // Other deserializers, such as that of `serde_json`, ignore the name and call this method.
            fn visit_newtype_struct<D: Deserializer<'de>>(self, deserializer: D) -> Result<RawJson, D::Error> {
                Box::<RawValue>::deserialize(deserializer).map(|value| RawJson(Box::<str>::from(value).into()))
            }
        }
        deserializer.deserialize_newtype_struct(RAW_JSON, Raw)
    }
}

impl JsonSchema for RawJson {
    inline_schema!("RawJson", _ => json_schema!({}));
}

/// An integer in a request that must be from `MIN` to `MAX`. The range is checked only on deserialization, and appears
/// in the JSON schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(transparent)]
pub struct Bounded<const MIN: u64, const MAX: u64>(pub u64);

impl<const MIN: u64, const MAX: u64> From<u64> for Bounded<MIN, MAX> {
    fn from(number: u64) -> Self {
        Self(number)
    }
}

impl<'de, const MIN: u64, const MAX: u64> Deserialize<'de> for Bounded<MIN, MAX> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Within {
            min: u64,
            max: u64,
        }

        impl Visitor<'_> for Within {
            type Value = u64;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "an integer from {} to {}", self.min, self.max)
            }

            fn visit_u64<E: de::Error>(self, number: u64) -> Result<u64, E> {
                if (self.min..=self.max).contains(&number) {
                    return Ok(number);
                }
                Err(E::invalid_value(Unexpected::Unsigned(number), &self))
            }
        }
        deserializer.deserialize_u64(Within { min: MIN, max: MAX }).map(Self)
    }
}

impl<const MIN: u64, const MAX: u64> JsonSchema for Bounded<MIN, MAX> {
    inline_schema!(format!("Bounded{MIN}To{MAX}"), _ => json_schema!({"type": "integer", "minimum": MIN, "maximum": MAX}));
}

/// A field of a merge patch. Declare it with `#[serde(default, skip_serializing_if = "Patch::is_keep")]`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Patch<T> {
    /// Absent: the field keeps its value.
    #[default]
    Keep,
    /// `null`: the field is reset to its default.
    Reset,
    /// The new value. An object is merged into the old one.
    Set(T),
}

impl<T> Patch<T> {
    pub fn is_keep(&self) -> bool {
        matches!(self, Self::Keep)
    }

    /// The new value, if there is one.
    pub fn value(&self) -> Option<&T> {
        match self {
            Self::Set(value) => Some(value),
            Self::Keep | Self::Reset => None,
        }
    }

    /// Converts `Some` to `Set`, and `None` to `Keep`.
    pub fn or_keep(value: Option<T>) -> Self {
        value.map_or(Self::Keep, Self::Set)
    }
}

impl<T> From<T> for Patch<T> {
    fn from(value: T) -> Self {
        Self::Set(value)
    }
}

impl<T: Serialize> Serialize for Patch<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.value().serialize(serializer)
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Patch<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Option::deserialize(deserializer)?.map_or(Self::Reset, Self::Set))
    }
}

impl<T: JsonSchema> JsonSchema for Patch<T> {
    inline_schema!(format!("PatchOf{}", T::schema_name()), generator => generator.subschema_for::<Option<T>>());
}
