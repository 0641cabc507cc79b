//! Adds JSON fields to API objects without changing their released structs, where a new field would break programs.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Serialize};

/// One JSON object with the fields of both structs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Widened<T, F> {
    #[serde(flatten)]
    pub base: T,
    #[serde(flatten)]
    pub fields: F,
}

impl<T, F> Widened<T, F> {
    pub fn new(base: T, fields: F) -> Self {
        Self { base, fields }
    }
}

/// Parses the object once for each struct, because serde's `flatten` cannot read raw JSON.
impl<'de, T: DeserializeOwned, F: DeserializeOwned> Deserialize<'de> for Widened<T, F> {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = Box::<serde_json::value::RawValue>::deserialize(deserializer)?;
        Ok(Self::new(
            T::deserialize(&*json).map_err(Error::custom)?,
            F::deserialize(&*json).map_err(Error::custom)?,
        ))
    }
}

impl<T, F> std::ops::Deref for Widened<T, F> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.base
    }
}

impl<T, F> std::ops::DerefMut for Widened<T, F> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.base
    }
}

/// Uses the schema of `T`. The fields of `F` are added to it separately, by [`widen`].
impl<T: JsonSchema, F> JsonSchema for Widened<T, F> {
    fn schema_name() -> Cow<'static, str> {
        T::schema_name()
    }

    fn schema_id() -> Cow<'static, str> {
        T::schema_id()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        T::json_schema(generator)
    }
}

/// Copies the listed `fields` from the schema of `F` into each of the named `schemas`. Skips schemas that the generator
/// does not have.
pub fn widen<F: JsonSchema>(generator: &mut SchemaGenerator, schemas: &[&str], fields: &[&str]) {
    let source = F::json_schema(generator).to_value();

    for (name, schema) in generator.definitions_mut() {
        if !schemas.contains(&name.as_str()) {
            continue;
        }
        for field in fields {
            schema["properties"][field] = source["properties"][field].clone();
        }
    }
}

/// Warnings about effects of a write that are often unintended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Notes {
    /// Effects of a write that you may not expect, in sentences. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}
