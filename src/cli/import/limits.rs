//! Imports flows and quotas. Limits that are already set in the cluster are never overwritten.

use std::time::Duration;

use serde::Deserialize;

use crate::import::requests::send;
use xcron_client::{Client, Request};
use xcron_core::export::{FlowLine, QuotaLine};
use xcron_core::quota::FullQuota;
use xcron_types::flows::{Flow, FlowLimits, FlowWriteQuery, PauseFlow};
use xcron_types::limits::FLOW_NAME_BYTES_MAX;
use xcron_types::namespaces::SetQuota;

/// How long the import waits after writing a flow's limits, so that every node knows them before the flow's tasks are
/// created. Each node reloads the limits once a second.
pub(super) const SPREAD: Duration = Duration::from_secs(2);

/// The result of importing one setting. `Err` explains why the cluster still differs from the export.
pub(super) type Outcome = Result<(), String>;

/// Imports a flow's pause, rate limit and concurrency limit. Limits that the cluster already has are not overwritten.
///
/// Returns `Ok(Err(reason))` if the cluster has different limits, which lets the import continue. A failed request
/// aborts the import, because the flow's tasks would otherwise run without their limits or pause.
pub(super) async fn import_flow(client: &Client, flow: &FlowLine, owner: Option<&str>) -> anyhow::Result<Outcome> {
    let name = &flow.name;
    // `imported` makes the node accept an overlong name. Release 0.1.0 stored names of any length.
    let query = FlowWriteQuery {
        imported: (name.len() > FLOW_NAME_BYTES_MAX).then_some(true),
    };

    let stored = send_for_flow(flow, client.get_flow(name)).await?;
    if let Some(pause) = &flow.paused
        && stored.paused.is_none()
    {
        let note = Some(pause.note.clone());
        send_for_flow(flow, client.pause_flow(name, &PauseFlow { note }).query(&query)).await?;
    }

    let export_has_limits = flow.rate.is_some() || flow.concurrency.is_some();
    let are_limits_equal = flow.rate == stored.rate && flow.concurrency == stored.concurrency;
    if !export_has_limits || are_limits_equal {
        return Ok(Ok(()));
    }
    let cluster_has_limits = stored.rate.is_some() || stored.concurrency.is_some();
    if cluster_has_limits {
        return Ok(Err("it has different limits in this cluster".to_owned()));
    }

    let limits = FlowLimits {
        rate: flow.rate.clone(),
        concurrency: flow.concurrency.map(|count| u64::from(count).into()),
    };
    let mut request = client.put_flow(name, &limits).query(&query);
    if let Some(owner) = owner {
        request = request.param("owner", owner);
    }
    send_for_flow(flow, request).await?;
    Ok(Ok(()))
}

/// Sends a request in the flow's namespace. A refusal is an error that ends the import.
async fn send_for_flow(flow: &FlowLine, request: Request<Flow>) -> anyhow::Result<Flow> {
    match send(request.param("namespace", &flow.namespace)).await? {
        Ok(stored) => Ok(stored),
        Err(problem) => anyhow::bail!(
            "flow {:?} cannot be imported, so neither are the tasks after it: {}",
            flow.name,
            problem.detail
        ),
    }
}

/// Imports the quota of a namespace, or the default quota, unless the cluster already has one.
///
/// Returns `Ok(Err(reason))` if the cluster has a different quota or refuses this one, which lets the import continue.
pub(super) async fn import_quota(client: &Client, line: &QuotaLine) -> anyhow::Result<Outcome> {
    // The responses for a namespace and for the default quota both have `quota`, so one type decodes both.
    #[derive(Deserialize)]
    struct QuotaResponse {
        quota: FullQuota,
    }

    let name = &line.namespace;
    let is_default = name == QuotaLine::DEFAULT;
    let get: Request<QuotaResponse> = if is_default {
        client.get_default_quota().decode_as()
    } else {
        client.get_namespace(name).decode_as()
    };
    match send(get).await? {
        // A "free" quota has no limits, so there is nothing to overwrite.
        Ok(stored) if stored.quota.is_free() => {}
        Ok(stored) if stored.quota == line.quota => return Ok(Ok(())),
        Ok(_) => return Ok(Err("it has a different quota in this cluster".to_owned())),
        Err(problem) => return Ok(Err(problem.detail)),
    }

    // The client's methods require a typed body, but `.json` below replaces it with the quota as it was exported.
    let placeholder = SetQuota::default();
    let put: Request<QuotaResponse> = if is_default {
        client.put_default_quota(&placeholder).decode_as()
    } else {
        client.put_namespace(name, &placeholder).decode_as()
    };
    let result = send(put.json(serde_json::to_vec(&line.quota)?)).await?;
    Ok(result.map(drop).map_err(|problem| problem.detail))
}
