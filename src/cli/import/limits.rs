//! Imports flows, moves and quotas. Limits that are already set in the cluster are never overwritten.

use std::time::Duration;

use serde::Deserialize;

use crate::import::requests::send;
use xcron_client::{Client, Request};
use xcron_core::export::{FlowLine, MoveLine, QuotaLine};
use xcron_core::quota::FullQuota;
use xcron_types::flows::{Flow, FlowLimits, FlowWriteQuery, PauseFlow};
use xcron_types::json::Timestamp;
use xcron_types::namespaces::SetQuota;
use xcron_types::operations::{BulkRequest, BulkUpdate};
use xcron_types::problem::{Code, Problem};
use xcron_types::tasks::Filter;

/// How long the import waits after writing a flow's limits, so that every node knows them before the flow's tasks are
/// created. Each node reloads the limits once a second.
pub(super) const SPREAD: Duration = Duration::from_secs(2);

/// The result of importing one setting. The import continues in either case.
pub(super) enum Outcome {
    /// The cluster now has the exported setting, or had it already.
    MatchesExport,
    /// The cluster still differs from the export, for this reason.
    NotImported(String),
}

impl Outcome {
    /// The outcome of a write, given the node's `response` to it.
    pub(super) fn of_write<T>(response: Result<T, Problem>) -> Self {
        match response {
            Ok(_) => Self::MatchesExport,
            Err(problem) => Self::NotImported(problem.detail),
        }
    }
}

/// Imports a flow's pause, rate limit and concurrency limit. Limits that the cluster already has are not overwritten.
///
/// A flow is a set of tasks that share a queue and limits. `owner` is stored with the limits, and lets `xcron apply`
/// recognise the flows that it manages.
///
/// A failed request aborts the import, because the flow's tasks would otherwise run without their limits or pause.
pub(super) async fn import_flow(client: &Client, flow: &FlowLine, owner: Option<&str>) -> anyhow::Result<Outcome> {
    let stored = send_or_abort(flow, client.get_flow(&flow.name)).await?;
    if let Some(pause) = &flow.paused
        && stored.paused.is_none()
    {
        pause_flow(client, flow, &pause.note, pause.until).await?;
    }

    let export_has_limits = flow.rate.is_some() || flow.concurrency.is_some();
    let are_limits_equal = flow.rate == stored.rate && flow.concurrency == stored.concurrency;
    if !export_has_limits || are_limits_equal {
        return Ok(Outcome::MatchesExport);
    }

    let cluster_has_limits = stored.rate.is_some() || stored.concurrency.is_some();
    if cluster_has_limits {
        let reason = "it has different limits in this cluster";
        return Ok(Outcome::NotImported(reason.to_owned()));
    }

    write_flow_limits(client, flow, owner).await?;
    Ok(Outcome::MatchesExport)
}

/// Pauses the flow, unless `until` has passed since the export.
async fn pause_flow(client: &Client, flow: &FlowLine, note: &str, until: Option<Timestamp>) -> anyhow::Result<()> {
    let pause = PauseFlow {
        note: Some(note.to_owned()),
        until,
    };
    let request = client.pause_flow(&flow.name, &pause).query(&IMPORTED);
    match send(request.param("namespace", &flow.namespace)).await? {
        Err(problem) if problem.code != Code::Past => Err(refusal(flow, &problem)),
        _ => Ok(()),
    }
}

/// Sets the flow's rate and concurrency limits in the cluster to the exported ones.
async fn write_flow_limits(client: &Client, flow: &FlowLine, owner: Option<&str>) -> anyhow::Result<()> {
    let limits = FlowLimits {
        rate: flow.rate.clone(),
        concurrency: flow.concurrency.map(|count| u64::from(count).into()),
    };
    let mut request = client.put_flow(&flow.name, &limits).query(&IMPORTED);
    if let Some(owner) = owner {
        request = request.param("owner", owner);
    }
    send_or_abort(flow, request).await?;
    Ok(())
}

/// The query that makes the node accept each name that a stored flow can have, even before its tasks are imported.
const IMPORTED: FlowWriteQuery = FlowWriteQuery { imported: Some(true) };

/// Sends a request in the flow's namespace. A refusal is an error that ends the import.
async fn send_or_abort(flow: &FlowLine, request: Request<Flow>) -> anyhow::Result<Flow> {
    let response = send(request.param("namespace", &flow.namespace)).await?;
    response.map_err(|problem| refusal(flow, &problem))
}

fn refusal(flow: &FlowLine, problem: &Problem) -> anyhow::Error {
    anyhow::anyhow!(
        "flow {:?} cannot be imported, so neither are the tasks after it: {}",
        flow.name,
        problem.detail
    )
}

/// Repeats a bulk move for its effect on signatures. It selects no task, because each exported task has its own URL.
pub(super) async fn import_move(client: &Client, line: &MoveLine) -> anyhow::Result<Outcome> {
    let mut update = BulkUpdate::default();
    update.from = Some(line.origins.from.clone());
    update.to = Some(line.origins.to.clone());
    let no_task = Filter {
        due_before: Some(Timestamp::from_millis(0)),
        ..Filter::default()
    };
    let mut bulk = BulkRequest::update(no_task, update);

    match send(client.bulk_preview(&bulk).param("namespace", &line.namespace)).await? {
        Ok(preview) => bulk.confirm = Some(preview.confirm),
        Err(problem) => return Ok(Outcome::NotImported(problem.detail)),
    }
    let response = send(client.bulk(&bulk).param("namespace", &line.namespace)).await?;
    Ok(Outcome::of_write(response))
}

/// Imports the quota of a namespace, or the default quota, unless the cluster already has one.
pub(super) async fn import_quota(client: &Client, exported: &QuotaLine) -> anyhow::Result<Outcome> {
    // The responses for a namespace and for the default quota both have `quota`, so one type decodes both.
    #[derive(Deserialize)]
    struct QuotaResponse {
        quota: FullQuota,
    }

    let name = &exported.namespace;
    let is_default = name == QuotaLine::DEFAULT;
    let get: Request<QuotaResponse> = if is_default {
        client.get_default_quota().decode_as()
    } else {
        client.get_namespace(name).decode_as()
    };
    // `?` returns a failure to reach the node. The remaining `Err` is the node's refusal of the request.
    let stored_or_refusal = send(get).await?;
    match stored_or_refusal {
        // A "free" quota has no limits, so there is nothing to overwrite.
        Ok(stored) if stored.quota.is_free() => {}
        Ok(stored) if stored.quota == exported.quota => return Ok(Outcome::MatchesExport),
        Ok(_) => {
            return Ok(Outcome::NotImported(
                "it has a different quota in this cluster".to_owned(),
            ));
        }
        Err(problem) => return Ok(Outcome::NotImported(problem.detail)),
    }

    // The quota must be sent exactly as it was exported, but the client's methods accept only a `SetQuota`. So build
    // the request with an empty one, and then replace its body.
    let placeholder = SetQuota::default();
    let put: Request<QuotaResponse> = if is_default {
        client.put_default_quota(&placeholder).decode_as()
    } else {
        client.put_namespace(name, &placeholder).decode_as()
    };
    let quota_json = serde_json::to_vec(&exported.quota)?;
    let response = send(put.json(quota_json)).await?;
    Ok(Outcome::of_write(response))
}
