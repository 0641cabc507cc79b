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
use crate::task::declare::object;

object! {
    /// A retry policy with exponential backoff.
    pub struct Retry {
        /// The number of attempts, including the first, up to 1,000. Default: 6.
        #[schemars(range(min = 1, max = 1_000))]
        max_attempts: Option<u16> => u16,
        /// The delay before the second attempt, capped by `max_delay`. Default: `5s`.
        initial_delay: Option<Duration> => Duration,
        /// Multiplies the delay after each attempt: 1 to 10, with at most two decimals. Default: 3.
        #[schemars(range(min = 1, max = 10))]
        factor: Option<f64> => f64,
        /// The longest delay, up to `7d`. Default: `10m`.
        max_delay: Option<Duration> => Duration,
        /// The random share of each delay, from `0%` to `100%`. Default: `20%`.
        #[schemars(pattern("^(100|[0-9]?[0-9])%$"))]
        jitter: Option<String> => String,
        /// No attempt starts more than this after the due time, up to `30d`. Default: no limit.
        max_age: Option<Duration> => Duration,
    }

    /// A merge patch of `retry`.
    pub struct RetryPatch {}
}

named_enum! {
    /// A built-in retry policy.
    pub enum RetryPreset {
        /// One attempt.
        None = "none",
        /// Three attempts within seconds.
        Quick = "quick",
        /// Ten attempts within a day.
        Patient = "patient",
    }
}

/// The name of a built-in retry policy, or a policy of your own. Responses always show the policy's fields, never a
/// name.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum RetryRule<P = Retry> {
    Preset(RetryPreset),
    Policy(P),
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
