//! Sends a definition in its stored form: `#[serde(with = "as_record")]` on a field of a message between nodes.

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::stored::DefinitionRecord;
use crate::task::Definition;

pub fn serialize<S: Serializer>(definition: &Definition, serializer: S) -> Result<S::Ok, S::Error> {
    DefinitionRecord::from(definition).serialize(serializer)
}

pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Definition, D::Error> {
    DefinitionRecord::deserialize(deserializer)?
        .try_into()
        .map_err(D::Error::custom)
}
