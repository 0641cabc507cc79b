//! Generic requests that read and write calendars, flows, channels and alert rules.

use http::Method;
use serde::Deserialize;
use serde_json::value::RawValue;

use xcron_client::{Client, Error, Request};
use xcron_core::directory::resource::ResourceKind;
use xcron_types::calendars::CalendarEffect;
use xcron_types::json::{JsonMembers, RawJson};

/// The JSON definition of a flow (a set of tasks that share rate limits) that has no limits. The API returns this for
/// an unknown flow. Flows have no delete request, so the CLI writes this definition to remove one.
pub(crate) const NO_LIMITS: &str = r#"{"rate":null,"concurrency":null}"#;

/// The metadata fields in API responses about calendars, flows, channels and alert rules. Each kind has only some of
/// them.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ResourceMetadata {
    pub(crate) name: String,
    pub(crate) owner: Option<String>,
    pub(crate) target: Option<String>,
    pub(crate) used_by: Vec<String>,
    pub(crate) warning: Option<String>,
    pub(crate) notes: Vec<String>,
    pub(crate) unconfirmed_groups: Vec<u16>,
    pub(crate) effect: Option<CalendarEffect>,
}

/// Splits an API response about a resource into its metadata and its definition.
pub(crate) fn split(kind: &ResourceKind, json: &str) -> serde_json::Result<(ResourceMetadata, RawJson)> {
    Ok((serde_json::from_str(json)?, (kind.extract)(json)?))
}

pub(crate) async fn list(client: &Client, kind: &ResourceKind) -> anyhow::Result<Vec<(ResourceMetadata, RawJson)>> {
    let body = client.resource::<()>(Method::GET, kind.word, None).raw().await?.body;
    let array = JsonMembers::parse(&body)?.get(&format!("{}s", kind.word));
    let items: Vec<&RawValue> = serde_json::from_str(array.map_or("", RawValue::get))?;

    items.into_iter().map(|item| Ok(split(kind, item.get())?)).collect()
}

pub(crate) fn get(client: &Client, word: &str, name: &str) -> Request<RawJson> {
    client.resource(Method::GET, word, Some(name))
}

pub(crate) fn put(client: &Client, word: &str, name: &str, definition: &str) -> Request<RawJson> {
    let request = client.resource(Method::PUT, word, Some(name));
    request.json(definition.to_owned())
}

/// Converts a 404 error into `Ok(None)`.
pub(crate) fn found<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.problem().is_some_and(|problem| problem.status == 404) => Ok(None),
        result => result.map(Some),
    }
}
