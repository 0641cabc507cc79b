//! How a failed run is retried.

use std::fmt;
use std::marker::PhantomData;

use schemars::{JsonSchema, Schema};
use serde::de::value::{MapAccessDeserializer, StrDeserializer};
use serde::de::{self, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::json::{Duration, NAME_OR_OBJECT, one_of};
use crate::named_enum;
use crate::v1::declare::{object, setters};

object! {
    /// A retry policy with exponential backoff.
    pub struct Retry {
        /// Retry until `max_age` instead of counting attempts, and resume as soon as the receiver works again. Cannot be
        /// combined with `max_attempts`. Default: `false`.
        persistent: Option<bool> => bool,
        /// The number of attempts, including the first, up to 1,000. Default: 6.
        #[schemars(range(min = 1, max = 1_000))]
        max_attempts: Option<u16> => u16,
        /// The delay before the second attempt, capped by `max_delay`. Default: `5s`, or `1s` if persistent.
        initial_delay: Option<Duration> => Duration,
        /// Multiplies the delay after each attempt: 1 to 10, with at most two decimals. Default: 3, or 2 if persistent.
        #[schemars(range(min = 1, max = 10))]
        factor: Option<f64> => f64,
        /// The longest delay, up to `7d`. Default: `10m`, or `6h` if persistent.
        max_delay: Option<Duration> => Duration,
        /// The random share of each delay, from `0%` to `100%`. Default: `20%`.
        #[schemars(pattern("^(100|[0-9]?[0-9])%$"))]
        jitter: Option<String> => String,
        /// No attempt starts more than this after the due time, up to `30d`. Default: no limit, or `3d` if persistent.
        max_age: Option<Duration> => Duration,
    }

    /// A merge patch of `retry`.
    pub struct RetryPatch {}
}

impl Retry {
    /// The fields of [`RetryPreset::Persistent`], as a response shows them. Start here to change some of them.
    pub fn persistent() -> Self {
        Self {
            persistent: Some(true),
            max_attempts: None,
            initial_delay: Some(Duration::from_secs(1)),
            factor: Some(2.0),
            max_delay: Some(Duration::from_secs(6 * 3_600)),
            jitter: Some("20%".to_owned()),
            max_age: Some(Duration::from_secs(3 * 86_400)),
        }
    }

    /// A policy with this many attempts, including the first.
    pub fn attempts(count: u16) -> Self {
        Self {
            max_attempts: Some(count),
            ..Self::default()
        }
    }

    setters! {
        with_initial_delay(initial_delay: Duration),
        with_factor(factor: f64),
        with_max_delay(max_delay: Duration),
        with_max_age(max_age: Duration),
    }
}

named_enum! {
    /// A built-in retry policy.
    #[non_exhaustive]
    pub enum RetryPreset {
        /// One attempt.
        None = "none",
        /// Three attempts within seconds.
        Quick = "quick",
        /// Ten attempts within a day.
        Patient = "patient",
        /// For three days, resuming as soon as the receiver works again.
        Persistent = "persistent",
    }
}

/// The name of a built-in retry policy, or a policy of your own. Responses always show the policy's fields, never a
/// name.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
#[non_exhaustive]
pub enum RetryRule<P = Retry> {
    Preset(RetryPreset),
    Policy(P),
}

impl From<Retry> for RetryRule {
    fn from(policy: Retry) -> Self {
        Self::Policy(policy)
    }
}

impl<P> From<RetryPreset> for RetryRule<P> {
    fn from(preset: RetryPreset) -> Self {
        Self::Preset(preset)
    }
}

impl<'de, P: Deserialize<'de>> Deserialize<'de> for RetryRule<P> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_newtype_struct(NAME_OR_OBJECT, Rule(PhantomData))
    }
}

/// Flattens the nested `anyOf` in the schema of an optional [`RetryRule`], because client generators fail on nested
/// unions.
pub(crate) fn flatten_union(schema: &mut Schema) {
    if let Some(Value::Array(variants)) = schema.get_mut("anyOf") {
        let inner = |variant: &Value| {
            variant["anyOf"]
                .as_array()
                .cloned()
                .unwrap_or_else(|| vec![variant.clone()])
        };
        *variants = variants.iter().flat_map(inner).collect();
    }
}

struct Rule<P>(PhantomData<P>);

impl<'de, P: Deserialize<'de>> Visitor<'de> for Rule<P> {
    type Value = RetryRule<P>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "an object, {}", one_of(&RetryPreset::ALL.map(|(name, _)| name)))
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_any(self)
    }

    fn visit_str<E: de::Error>(self, name: &str) -> Result<Self::Value, E> {
        RetryPreset::deserialize(StrDeserializer::new(name)).map(RetryRule::Preset)
    }

    fn visit_some<D: Deserializer<'de>>(self, object: D) -> Result<Self::Value, D::Error> {
        P::deserialize(object).map(RetryRule::Policy)
    }

    fn visit_map<A: MapAccess<'de>>(self, object: A) -> Result<Self::Value, A::Error> {
        self.visit_some(MapAccessDeserializer::new(object))
    }
}
