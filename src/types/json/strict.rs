//! The deserializer behind `parse`. It checks the names in an object before any value, so that a misspelt field is reported as such,
//! and not as a missing one.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;
use std::marker::PhantomData;

use serde::de::value::CowStrDeserializer;
use serde::de::{DeserializeSeed, Deserializer, Error as _, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, forward_to_deserialize_any};
use serde_json::value::RawValue;

use crate::json::error::Error;
use crate::json::invalid::Fault;
use crate::json::object::{JsonMembers, type_of};

// These newtype names request special handling from this deserializer, since serde has no other way to pass it options.
// Other deserializers ignore the name and call `visit_newtype_struct`.
/// Newtype name that makes the deserializer pass the value's raw JSON text to `visit_str`.
pub const RAW_JSON: &str = "$xcron::RawJson";
/// Newtype name for a string or an object. An object is passed to `visit_some`, so that its fields are still checked
/// strictly.
pub const NAME_OR_OBJECT: &str = "$xcron::NameOrObject";
/// Newtype name that reports an invalid string as [`Fault::BadSchedule`].
const SCHEDULE_TIME: &str = "$xcron::ScheduleTime";
/// Newtype name that allows duplicate keys in a map.
const LAST_KEY_WINS: &str = "$xcron::LastKeyWins";

/// For `deserialize_with`: reports a malformed time with the problem code `bad_schedule` instead of `malformed`.
pub fn schedule_time<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<T, D::Error> {
    deserializer.deserialize_newtype_struct(SCHEDULE_TIME, Inner(PhantomData))
}

/// For `deserialize_with`: allows duplicate keys in a map, and keeps the last value of each.
pub fn last_key_wins<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<T, D::Error> {
    deserializer.deserialize_newtype_struct(LAST_KEY_WINS, Inner(PhantomData))
}

struct Inner<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for Inner<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, deserializer: D) -> Result<T, D::Error> {
        T::deserialize(deserializer)
    }
}

pub(crate) struct Object<'de> {
    members: std::vec::IntoIter<(Cow<'de, str>, &'de RawValue)>,
    /// The member whose name was read last.
    current: Option<(Cow<'de, str>, &'de RawValue)>,
    is_struct: bool,
}

impl<'de> Object<'de> {
    #[inline]
    pub fn new(members: JsonMembers<'de>) -> Self {
        Self {
            members: members.0.into_iter(),
            current: None,
            is_struct: false,
        }
    }
}

impl<'de> Deserializer<'de> for Object<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let mut seen = BTreeSet::new();
        if let [_, _, ..] = self.members.as_slice()
            && let Some((name, _)) = self.members.as_slice().iter().find(|(name, _)| !seen.insert(name))
        {
            return Err(Error::duplicate(name));
        }
        visitor.visit_map(self)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        mut self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        // Check only for unknown fields here, because serde's derived visitor rejects duplicate fields itself.
        let mut names = self.members.as_slice().iter().map(|(name, _)| &**name);
        if let Some(name) = names.find(|name| !fields.contains(name)) {
            return Err(Error::unknown_field(name, fields));
        }
        self.is_struct = true;
        visitor.visit_map(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct seq tuple tuple_struct map
        enum identifier ignored_any
    }
}

impl<'de> MapAccess<'de> for Object<'de> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        self.current = self.members.next();
        let key = self.current.as_ref().map(|(name, _)| Cow::Borrowed(&**name));
        key.map(|name| seed.deserialize(CowStrDeserializer::new(name)))
            .transpose()
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        let (name, value) = self.current.take().expect("serde reads a key before its value");
        let value = Value {
            json: value.get(),
            is_field: self.is_struct,
            may_repeat_keys: false,
        };
        seed.deserialize(value).map_err(|error| error.in_member(&name))
    }
}

struct Items<'de>(std::iter::Enumerate<std::vec::IntoIter<&'de RawValue>>);

impl<'de> SeqAccess<'de> for Items<'de> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        let Some((index, item)) = self.0.next() else {
            return Ok(None);
        };

        let item = Value {
            json: item.get(),
            is_field: false,
            may_repeat_keys: false,
        };
        seed.deserialize(item).map(Some).map_err(|error| error.in_item(index))
    }
}

/// A deserializer for one JSON value whose syntax has already been checked.
#[derive(Clone, Copy)]
struct Value<'de> {
    json: &'de str,
    /// Whether the value is a struct field, where `null` counts as absent.
    is_field: bool,
    may_repeat_keys: bool,
}

impl<'de> Value<'de> {
    /// Returns the JSON text, or an error if its type differs from that of `empty`, such as `[]`. Returns `empty` for a
    /// struct field that is `null`.
    #[inline]
    fn expect_type(self, empty: &'static str) -> Result<&'de str, Error> {
        match self.json {
            "null" if self.is_field => Ok(empty),
            json if json.as_bytes().first() == empty.as_bytes().first() => Ok(json),
            json => Err(Error::custom(format_args!(
                "must be {}, not {}",
                type_of(empty),
                type_of(json)
            ))),
        }
    }

    #[inline]
    fn object(self) -> Result<Object<'de>, Error> {
        decode(self.expect_type("{}")?).map(Object::new)
    }

    #[inline]
    fn string(self) -> Result<Cow<'de, str>, Error> {
        let json = self.expect_type(r#""""#)?;
        if json.contains('\\') {
            return decode(json).map(Cow::Owned);
        }
        Ok(Cow::Borrowed(&json[1..json.len() - 1]))
    }

    /// Reads a value that may be a name or an object, and tells the visitor which of the two it is.
    ///
    /// `visit_map` would bypass the strict checks of the object's fields. So the visitors of such types agree to get an
    /// object through `visit_some`, which hands them this deserializer.
    fn deserialize_name_or_object<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let is_object = self.json.starts_with('{');
        if is_object {
            visitor.visit_some(self)
        } else {
            visitor.visit_newtype_struct(self)
        }
    }

    /// Reads a time in a schedule. A string that is no valid time gets the code `bad_schedule`. A value of another JSON
    /// type keeps its usual error.
    fn deserialize_schedule_time<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let is_string = self.string().is_ok();
        let time = visitor.visit_newtype_struct(self);
        if is_string {
            time.map_err(|error| error.with_fault(Fault::BadSchedule))
        } else {
            time
        }
    }
}

/// Decodes JSON whose syntax has been checked. The only possible error is an unpaired surrogate escape in a string.
fn decode<'de, T: Deserialize<'de>>(json: &'de str) -> Result<T, Error> {
    serde_json::from_str(json).map_err(|_| Error::custom("contains an invalid Unicode escape"))
}

impl<'de> Deserializer<'de> for Value<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.json.as_bytes() {
            [b'{', ..] => self.deserialize_map(visitor),
            [b'[', ..] => self.deserialize_seq(visitor),
            [b'"', ..] => self.deserialize_str(visitor),
            b"null" => visitor.visit_unit(),
            b"true" | b"false" => visitor.visit_bool(self.json == "true"),
            _ => match (self.json.parse(), self.json.parse()) {
                (Ok(unsigned), _) => visitor.visit_u64(unsigned),
                (_, Ok(signed)) => visitor.visit_i64(signed),
                _ => visitor.visit_f64(self.json.parse().map_err(|_| Error::custom("must be a number"))?),
            },
        }
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(self.json == "true" || self.expect_type("false")? != "false")
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        CowStrDeserializer::new(self.string()?).deserialize_str(visitor)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.json {
            "null" => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    /// Serde has no way to pass options to a deserializer, so a type asks for special handling through a reserved
    /// newtype name. Any other name is an ordinary newtype.
    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value, Error> {
        match name {
            // The type wants the unparsed JSON text.
            RAW_JSON => visitor.visit_str(self.json),
            NAME_OR_OBJECT => self.deserialize_name_or_object(visitor),
            SCHEDULE_TIME => self.deserialize_schedule_time(visitor),
            // The type is a map that tolerates duplicate keys.
            LAST_KEY_WINS => visitor.visit_newtype_struct(Self {
                may_repeat_keys: true,
                ..self
            }),
            _ => visitor.visit_newtype_struct(self),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let items: Vec<_> = decode(self.expect_type("[]")?)?;
        visitor.visit_seq(Items(items.into_iter().enumerate()))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.may_repeat_keys {
            return visitor.visit_map(self.object()?);
        }
        self.object()?.deserialize_map(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.object()?.deserialize_struct(name, fields, visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let name = self.string().map_err(|_| Error::unknown_variant("", names))?;
        visitor.visit_enum(CowStrDeserializer::new(name))
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    forward_to_deserialize_any! {
        i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char bytes byte_buf unit unit_struct tuple tuple_struct identifier
    }
}
