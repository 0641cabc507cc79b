//! Reads the filter of a bulk request. Each member is a parameter of `GET /v1/tasks`, and an array stands for a repeated one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::http::ApiError;
use xcron_types::id::Namespace;
use xcron_types::json::{Fault, Invalid, JsonMembers, RawJson, malformed, must_be};
use xcron_types::query;
use xcron_types::tasks::Filter;

#[derive(PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Scalar {
    String(String),
    Bool(bool),
}

/// Converts a JSON filter to a query string, and returns that string with the parsed filter. For example,
/// `{"label": ["a", "b"]}` becomes `label=a&label=b`.
///
/// The string keeps the client's order of members, because audit entries and confirmation tokens are made from it.
pub(super) fn parse(json: &RawJson, namespace: &Namespace) -> Result<(String, Filter), ApiError> {
    let JsonMembers(members) = serde_json::from_str(json.as_str()).map_err(|_| wrong_type_error())?;

    let mut parameters = Vec::new();
    if !namespace.is_default() {
        parameters.push(query_parameter(
            "namespace",
            vec![Scalar::String(namespace.to_string())],
        ));
    }

    for (name, value) in &members {
        let value_json = value.get();
        if name == "namespace" {
            check_same_namespace(value_json, namespace)?;
        } else {
            let values = parse_values(value_json).ok_or_else(wrong_type_error)?;
            reject_empty(name, &values)?;
            parameters.push(query_parameter(name, values));
        }
    }
    reject_unknown_names(members.iter().map(|(name, _value)| name.as_ref()))?;

    let query = query::encode(&parameters);
    let filter = query::parse(&query)?;
    Ok((query, filter))
}

fn wrong_type_error() -> Invalid {
    must_be(
        "filter",
        r#"an object with parameters of GET /v1/tasks, such as {"label": "team=billing"}"#,
    )
}

/// Wraps one parameter for [`query::encode`]. Each gets a map of its own, because a shared map would sort the names.
fn query_parameter(name: &str, values: Vec<Scalar>) -> BTreeMap<&str, Vec<Scalar>> {
    BTreeMap::from([(name, values)])
}

/// Checks the value of a filter's member `namespace`. It may repeat the request's namespace, but not choose another.
fn check_same_namespace(value_json: &str, namespace: &Namespace) -> Result<(), ApiError> {
    if let Some(values) = parse_values(value_json) {
        reject_empty("namespace", &values)?;
        if values == [Scalar::String(namespace.to_string())] {
            return Ok(());
        }
    }

    let message =
        "`filter.namespace` must match the request's namespace, which is set in the query string: ?namespace=billing";
    Err(Invalid::new(Fault::OtherNamespace, message).into())
}

/// Fails if the member `name` has no value other than empty strings. Otherwise a program that forgets to fill in a
/// value would match every task.
fn reject_empty(name: &str, values: &[Scalar]) -> Result<(), ApiError> {
    let is_empty = |value: &Scalar| *value == Scalar::String(String::new());
    if values.iter().all(is_empty) {
        return Err(malformed(format!(
            "`filter.{name}` must not be empty, because it would match every task"
        ))
        .into());
    }
    Ok(())
}

/// Fails if one of the `names` is neither `namespace` nor a parameter of [`Filter`].
fn reject_unknown_names<'a>(mut names: impl Iterator<Item = &'a str>) -> Result<(), ApiError> {
    let known = query::names::<Filter>();
    if let Some(name) = names.find(|name| *name != "namespace" && !known.contains(name)) {
        let message = format!("unknown filter {name:?}: expected one of {}", known.join(", "));
        return Err(ApiError::malformed(message));
    }
    Ok(())
}

/// Parses either an array of scalars or a single one.
fn parse_values(json: &str) -> Option<Vec<Scalar>> {
    if let Ok(values) = serde_json::from_str(json) {
        return Some(values);
    }
    let value = serde_json::from_str(json).ok()?;
    Some(vec![value])
}

#[cfg(test)]
mod tests {
    use super::*;
    use xcron_types::problem::Code;

    fn query(json: &str, namespace: &str) -> Result<String, Code> {
        let parsed = parse(&json.parse().expect("JSON"), &namespace.parse().expect("a name"));
        parsed.map(|(query, _)| query).map_err(|error| error.code)
    }

    #[test]
    fn the_query_string_keeps_the_order_of_the_members() {
        let json = r#"{"status":["paused"],"label":"b=1 2","namespace":"shop","failed":true,"label":["a=1","c=3"]}"#;
        let expected = "namespace=shop&status=paused&label=b%3D1+2&failed=true&label=a%3D1&label=c%3D3";
        assert_eq!(query(json, "shop").as_deref(), Ok(expected));
    }

    #[test]
    fn a_member_that_would_not_narrow_the_filter_is_rejected() {
        for json in [
            r#"{"labels":"a=b"}"#,
            r#"{"page_size":"5"}"#,
            r#"{"id_prefix":""}"#,
            r#"{"id_prefix":null}"#,
            r#"{"label":[]}"#,
            "null",
        ] {
            assert_eq!(query(json, "default"), Err(Code::Malformed), "{json}");
        }
    }

    #[test]
    fn another_namespace_is_rejected() {
        for json in [r#"{"namespace":"shop"}"#, r#"{"namespace":null}"#] {
            assert_eq!(query(json, "default"), Err(Code::OtherNamespace), "{json}");
        }
    }
}
