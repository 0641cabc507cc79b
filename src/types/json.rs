//! The strict parser of request bodies, and the scalar types that requests and responses share.
//!
//! Strictness belongs to [`parse`], not to the types. So one type serves both directions: a node rejects an unknown field in a request,
//! and a client that uses `serde_json` ignores one in a response.
//!
//! A request type must not use serde's `flatten`, `untagged` or `tag`. They buffer the input, which bypasses these checks and breaks
//! [`RawJson`].

pub mod diff;
mod error;
mod interval;
pub mod invalid;
pub mod merge;
mod named;
pub(crate) mod object;
mod scalars;
mod strict;
#[cfg(test)]
mod tests;

use serde::Deserialize;
use serde::de::{DeserializeOwned, Error as _};

use crate::json::error::Error;
use crate::query;

pub use interval::Interval;
pub use invalid::{Fault, Invalid, malformed, must_be};
pub use named::one_of;
pub use object::{JsonMembers, wrong_type};
pub use scalars::{Bounded, Date, Duration, Patch, RawJson, ScheduleTime, Timestamp};
pub(crate) use strict::{NAME_OR_OBJECT, last_key_wins, schedule_time};

/// Parses a request body, which must be a JSON object.
///
/// Rejects unknown fields, duplicate fields and map keys, and arrays in place of objects. A field that is `null` counts as absent: it
/// is `None`, or an empty string, list, map or struct, or `false`. Only [`Patch`] tells the two apart. Each message begins with the
/// path of its field.
pub fn parse<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, Invalid> {
    from_members(JsonMembers::parse(bytes)?)
}

/// Like [`parse`], but an empty body counts as `{}`.
pub fn parse_optional<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, Invalid> {
    parse(if bytes.is_empty() { b"{}" } else { bytes })
}

/// Like [`parse`], for an object that has already been split into its members.
pub fn from_members<'a, T: Deserialize<'a>>(members: JsonMembers<'a>) -> Result<T, Invalid> {
    Ok(T::deserialize(strict::Object::new(members))?)
}

/// Checks that each member's name is a field of `T`, and appears only once. The values are not checked.
///
/// `parent` is the name of the field that holds this object, if any. It becomes part of the path in the error.
pub fn check_fields<T: DeserializeOwned>(members: &JsonMembers<'_>, parent: Option<&str>) -> Result<(), Invalid> {
    let known_names = query::names::<T>();
    let JsonMembers(members) = members;
    let with_parent = |error: Error| match parent {
        Some(parent) => error.in_member(parent),
        None => error,
    };

    for (index, (name, _)) in members.iter().enumerate() {
        let name: &str = name;
        if !known_names.contains(&name) {
            return Err(with_parent(Error::unknown_field(name, known_names)).into());
        }

        let is_duplicate = members[..index].iter().any(|(earlier, _)| earlier == name);
        if is_duplicate {
            return Err(with_parent(Error::duplicate(name)).into());
        }
    }

    Ok(())
}

/// Whether the value equals its type's default. Used with serde's `skip_serializing_if`.
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
