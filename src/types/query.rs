//! Converts between query strings and flat structs. A `Vec` field corresponds to a repeated parameter.
//!
//! Several structs can share one query string: each reads the parameters that it has fields for.

use std::borrow::Cow;
use std::fmt;
use std::iter::Peekable;

use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, Expected, IntoDeserializer, MapAccess, SeqAccess,
    Unexpected, Visitor,
};
use serde::{Serialize, forward_to_deserialize_any};
use serde_json::Value;
use url::form_urlencoded;

/// An invalid query string. The message names the parameter.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct QueryError {
    message: String,
    names_parameter: bool,
}

/// Encodes a struct, or a tuple of structs, as a query string without the `?`. `None` and an empty `Vec` are left out.
pub fn encode(parameters: &impl Serialize) -> String {
    let mut query = form_urlencoded::Serializer::new(String::new());
    let value = serde_json::to_value(parameters).expect("a flat struct encodes");

    // The outermost value needs no name, because each of its fields has its own.
    append_parameter(&mut query, "", &value);
    query.finish()
}

/// Appends `name=value` to the query. An array repeats the parameter. An object ignores `name`, and adds each field
/// under its own name. A null, which is how `None` is serialised, adds nothing.
fn append_parameter(query: &mut form_urlencoded::Serializer<'_, String>, name: &str, value: &Value) {
    match value {
        Value::Null => {}
        Value::Object(fields) => {
            for (field_name, field_value) in fields {
                append_parameter(query, field_name, field_value);
            }
        }
        Value::Array(items) => {
            for item in items {
                append_parameter(query, name, item);
            }
        }
        Value::String(text) => {
            query.append_pair(name, text);
        }
        Value::Bool(_) | Value::Number(_) => {
            query.append_pair(name, &value.to_string());
        }
    }
}

/// Reads the fields of `T`, and ignores other parameters. Only a `Vec` may be given more than once.
pub fn parse<T: DeserializeOwned>(query: &str) -> Result<T, QueryError> {
    T::deserialize(Parameters {
        query,
        uses_first_if_repeated: false,
        names: &mut &[][..],
    })
}

/// Like [`parse`], but takes the first value of a repeated parameter.
pub fn parse_first<T: DeserializeOwned>(query: &str) -> Result<T, QueryError> {
    T::deserialize(Parameters {
        query,
        uses_first_if_repeated: true,
        names: &mut &[][..],
    })
}

/// The names of the parameters that `T` reads.
pub fn names<T: DeserializeOwned>() -> &'static [&'static str] {
    let mut names = &[][..];
    // Parsing the empty query may fail, but serde has already supplied the field names by then.
    let _ = T::deserialize(Parameters {
        query: "",
        uses_first_if_repeated: false,
        names: &mut names,
    });
    names
}

impl QueryError {
    fn named(message: String) -> Self {
        Self {
            message,
            names_parameter: true,
        }
    }
}

impl de::Error for QueryError {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self {
            message: message.to_string(),
            names_parameter: false,
        }
    }

    fn invalid_type(_: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::custom(format_args!("must be {expected}"))
    }

    fn invalid_value(_: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::custom(format_args!("must be {expected}"))
    }

    fn unknown_variant(_: &str, expected: &'static [&'static str]) -> Self {
        Self::custom(format_args!("must be one of {}", expected.join(", ")))
    }

    fn missing_field(name: &'static str) -> Self {
        Self::named(format!("the parameter `{name}` is required"))
    }
}

/// A deserializer that reads a whole query string into a struct.
struct Parameters<'q> {
    query: &'q str,
    uses_first_if_repeated: bool,
    /// Receives the names of the struct's fields.
    names: &'q mut &'static [&'static str],
}

impl<'de> Deserializer<'de> for Parameters<'_> {
    type Error = QueryError;

    /// Presents the query's parameters to `visitor` as a map of the struct's fields.
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, QueryError> {
        // `self.names` is an output, from which `query::names` learns the struct's field names. Serde reveals them only
        // through this call.
        *self.names = names;

        // Group the values by name, because a parameter may be repeated. Unknown names are ignored here.
        let mut parameters: Vec<Parameter<'_>> = Vec::new();
        for (name, value) in form_urlencoded::parse(self.query.as_bytes()) {
            if let Some(parameter) = parameters.iter_mut().find(|parameter| parameter.name == name) {
                parameter.later_values.push(value);
            } else if let Some(name) = names.iter().find(|known| **known == name) {
                parameters.push(Parameter::new(name, value, self.uses_first_if_repeated));
            }
        }

        let unread_fields = Remaining(parameters.into_iter().peekable());
        visitor.visit_map(unread_fields)
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, QueryError> {
        Err(de::Error::custom("a query string must be read into a flat struct"))
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct newtype_struct seq tuple
        tuple_struct map enum identifier ignored_any
    }
}

/// All values of one parameter.
struct Parameter<'q> {
    name: &'static str,
    first: Cow<'q, str>,
    later_values: Vec<Cow<'q, str>>,
    uses_first_if_repeated: bool,
}

impl<'q> Parameter<'q> {
    fn new(name: &'static str, first: Cow<'q, str>, uses_first_if_repeated: bool) -> Self {
        Self {
            name,
            first,
            later_values: Vec::new(),
            uses_first_if_repeated,
        }
    }

    /// Returns the parameter's value. A repeated parameter is an error, unless `uses_first_if_repeated` is set.
    fn text(&self) -> Result<&str, QueryError> {
        if !self.later_values.is_empty() && !self.uses_first_if_repeated {
            return Err(QueryError::named(format!("`{}` must be given only once", self.name)));
        }
        Ok(&self.first)
    }

    /// Deserializes the parameter, and adds its name to any error. Doing that here also covers types that validate a
    /// value after reading it.
    fn read<'de, S: DeserializeSeed<'de>>(&self, seed: S) -> Result<S::Value, QueryError> {
        seed.deserialize(self).map_err(|error| {
            if error.names_parameter {
                return error;
            }
            QueryError::named(format!("invalid `{}` {:?}: {error}", self.name, self.first))
        })
    }
}

/// The fields of a struct, or the items of a `Vec`, that are still to be read.
struct Remaining<I: Iterator>(Peekable<I>);

impl<'de, 'q, I: Iterator<Item = Parameter<'q>>> MapAccess<'de> for Remaining<I> {
    type Error = QueryError;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, QueryError> {
        let name = self.0.peek().map(|parameter| parameter.name.into_deserializer());
        name.map(|name| seed.deserialize(name)).transpose()
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, QueryError> {
        self.0.next().expect("serde reads a key before its value").read(seed)
    }
}

impl<'de, 'q, I: Iterator<Item = Parameter<'q>>> SeqAccess<'de> for Remaining<I> {
    type Error = QueryError;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, QueryError> {
        self.0.next().map(|item| item.read(seed)).transpose()
    }
}

/// Generates `Deserializer` methods that parse the parameter's text as a boolean or a number.
macro_rules! parsed {
    ($($method:ident $visit:ident $expected:literal;)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, QueryError> {
            let value = self.text()?.parse();
            visitor.$visit(value.map_err(|_| <QueryError as de::Error>::custom(concat!("must be ", $expected)))?)
        }
    )*};
}

impl<'de> Deserializer<'de> for &Parameter<'_> {
    type Error = QueryError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, QueryError> {
        visitor.visit_str(self.text()?)
    }

    parsed! {
        deserialize_bool visit_bool "true or false";
        deserialize_u8 visit_u8 "an integer from 0 to 255";
        deserialize_u16 visit_u16 "an integer from 0 to 65535";
        deserialize_u32 visit_u32 "an integer from 0 to 4294967295";
        deserialize_u64 visit_u64 "a non-negative integer";
        deserialize_i64 visit_i64 "an integer";
        deserialize_f64 visit_f64 "a number";
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, QueryError> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, QueryError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, QueryError> {
        let values = std::iter::once(&self.first).chain(&self.later_values);
        let items = values.map(|value| Parameter::new(self.name, Cow::Borrowed(value), false));
        visitor.visit_seq(Remaining(items.peekable()))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, QueryError> {
        visitor.visit_enum(self.text()?.into_deserializer())
    }

    forward_to_deserialize_any! {
        i8 i16 i32 f32 char str string bytes byte_buf unit unit_struct tuple tuple_struct map struct identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    enum Order {
        DueFirst,
        Newest,
    }

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Search {
        name: Option<String>,
        #[serde(default)]
        label: Vec<String>,
        size: Option<u32>,
        paused: Option<bool>,
        order: Option<Order>,
    }

    #[derive(Debug, Serialize, Deserialize)]
    struct Cursor {
        token: String,
    }

    fn error(query: &str) -> String {
        parse::<Search>(query).expect_err(query).to_string()
    }

    #[test]
    fn what_is_encoded_is_parsed_back() {
        let search = Search {
            name: Some("a b&c=d+é%".to_owned()),
            label: vec!["x=1".to_owned(), String::new()],
            size: Some(7),
            paused: Some(false),
            order: Some(Order::DueFirst),
        };
        assert_eq!(parse(&encode(&search)), Ok(search));
    }

    #[test]
    fn a_tuple_is_one_query_string_without_absent_values() {
        let cursor = Cursor { token: "t".to_owned() };
        assert_eq!(encode(&(Search::default(), cursor)), "token=t");
    }

    #[test]
    fn parameters_of_other_structs_are_ignored() {
        assert_eq!(parse("token=a&token=b"), Ok(Search::default()));
    }

    #[test]
    fn an_error_names_the_parameter_and_its_value() {
        assert_eq!(error("paused=yes"), r#"invalid `paused` "yes": must be true or false"#);
        assert_eq!(
            error("order=x"),
            r#"invalid `order` "x": must be one of due_first, newest"#
        );
        assert!(error("size=-1").starts_with(r#"invalid `size` "-1": must be an integer"#));
    }

    #[test]
    fn an_error_of_a_parsed_string_names_the_parameter() {
        for (query, start) in [("label=a", "invalid `label`"), ("due_after=a", "invalid `due_after`")] {
            let error = parse::<crate::tasks::Filter>(query).expect_err(query).to_string();
            assert!(error.starts_with(start), "{error}");
        }
    }

    #[test]
    fn a_missing_parameter_is_named() {
        let error = parse::<Cursor>("").expect_err("no token");
        assert_eq!(error.to_string(), "the parameter `token` is required");
    }

    #[test]
    fn a_repeated_parameter_is_refused_unless_the_first_is_wanted() {
        assert_eq!(error("size=1&size=1"), "`size` must be given only once");
        assert_eq!(
            parse_first::<Search>("size=1&size=x").map(|search| search.size),
            Ok(Some(1))
        );
    }

    #[test]
    fn an_error_of_a_check_after_reading_names_the_parameter() {
        #[derive(Debug, Deserialize)]
        struct Checked {
            #[serde(rename = "even", deserialize_with = "even")]
            _even: u8,
        }
        fn even<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u8, D::Error> {
            let number = Some(u8::deserialize(deserializer)?).filter(|number| number.is_multiple_of(2));
            number.ok_or_else(|| de::Error::custom("must be even"))
        }
        let error = parse::<Checked>("even=3").expect_err("odd");
        assert_eq!(error.to_string(), r#"invalid `even` "3": must be even"#);
    }

    #[test]
    fn the_names_are_those_of_the_fields() {
        assert_eq!(names::<Search>(), ["name", "label", "size", "paused", "order"]);
        assert_eq!(names::<Cursor>(), ["token"]);
    }
}
