//! Imports calendars, channels and alert rules. Existing ones are never overwritten.

use crate::import::limits::Outcome;
use crate::import::requests::send;
use crate::resource::{self, ResourceMetadata};
use xcron_client::Client;
use xcron_core::directory::Edit;
use xcron_core::directory::resource::ResourceKind;
use xcron_core::export::NamedLine;
use xcron_types::alerts::FALLBACK_RULE;
use xcron_types::json::RawJson;
use xcron_types::problem::Problem;

#[derive(Debug)]
pub(super) struct Named {
    pub(super) kind: &'static ResourceKind,
    pub(super) line: NamedLine<RawJson>,
    pub(super) owner: Option<String>,
}

/// Imports a calendar, channel or alert rule. If the cluster already has one of that name, only compares the two.
pub(super) async fn import(client: &Client, named: &Named) -> anyhow::Result<Outcome> {
    let Named { kind, line, .. } = named;
    let get = resource::get(client, kind.word, &line.name).param("namespace", &line.namespace);
    let response: Result<RawJson, Problem> = send(get).await?;

    match response {
        // The cluster has none of that name yet.
        Err(problem) if problem.status == 404 => create(client, named).await,
        Err(problem) => Ok(Outcome::NotImported(problem.detail)),
        Ok(stored) => Ok(compare_with_export(&stored, named)?),
    }
}

async fn create(client: &Client, named: &Named) -> anyhow::Result<Outcome> {
    let Named { kind, line, owner } = named;
    let definition = line.definition.as_str();

    let mut put = resource::put(client, kind.word, &line.name, definition).param("namespace", &line.namespace);
    if let Some(owner) = owner {
        put = put.param("owner", owner);
    }
    // Nodes of the previous release do not know the parameter, so only a calendar that needs it gets it.
    if let Ok(Edit::PutCalendar(_, days, _)) = (kind.put)(String::new(), definition)
        && xcron_core::form::calendar::require_end(&days, None).is_err()
    {
        put = put.param("imported", true);
    }
    let response = send(put).await?;

    // A namespace's first channel gets a fallback rule, but the export has the rules that are wanted.
    if let Ok(created) = &response
        && !serde_json::from_str::<ResourceMetadata>(created.as_str())?
            .used_by
            .is_empty()
    {
        let removal = client.delete_alert(FALLBACK_RULE).param("namespace", &line.namespace);
        return Ok(Outcome::of_write(send(removal).await?));
    }
    Ok(Outcome::of_write(response))
}

/// The outcome for a resource that the cluster already has. `stored` is the API's response for that resource.
fn compare_with_export(stored: &RawJson, exported: &Named) -> serde_json::Result<Outcome> {
    if is_same(exported.kind, stored, exported.line.definition.as_str())? {
        return Ok(Outcome::MatchesExport);
    }

    let reason = "it has a different definition in this cluster";
    Ok(Outcome::NotImported(reason.to_owned()))
}

/// Whether the resource in an API `response` has the `exported` definition.
fn is_same(kind: &ResourceKind, response: &RawJson, exported: &str) -> serde_json::Result<bool> {
    let (stored, definition) = resource::split(kind, response.as_str())?;

    // The API never returns a channel's secrets, which include its URL. To detect a different destination, compare the
    // `target` field, which the API does return.
    if let Ok(Edit::PutChannel(_, channel)) = (kind.put)(String::new(), exported)
        && stored.target.as_ref() != Some(&channel.target)
    {
        return Ok(false);
    }

    Ok((kind.normalize)(exported).is_ok_and(|normalized| normalized == definition))
}
