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

/// Imports the limits and the paused state of a flow (a set of tasks that share rate limits). The pause is imported
/// even if the flow has different limits in this cluster. A failed request aborts the whole import, because the flow's
/// tasks would otherwise run without their limits or pause.
pub(super) async fn import_flow(client: &Client, flow: &FlowLine, owner: Option<&str>) -> anyhow::Result<Outcome> {
    let name = &flow.name;
    let read = async |request: Request<Flow>| {
        let response = send(request.param("namespace", &flow.namespace)).await?;
        response.map_err(|problem| {
            anyhow::anyhow!(
                "flow {name:?} cannot be imported, so neither are the tasks after it: {}",
                problem.detail
            )
        })
    };
    // Ask the node to accept an overlong name, because release 0.1.0 stored names of any length.
    let imported = FlowWriteQuery {
        imported: (name.len() > FLOW_NAME_BYTES_MAX).then_some(true),
    };
    let found = read(client.get_flow(name)).await?;
    if let Some(pause) = flow.paused.as_ref().filter(|_| found.paused.is_none()) {
        let note = Some(pause.note.clone());
        read(client.pause_flow(name, &PauseFlow { note }).query(&imported)).await?;
    }
    match ((&flow.rate, flow.concurrency), (&found.rate, found.concurrency)) {
        (wanted, there) if wanted == there || wanted == (&None, None) => {}
        ((rate, concurrency), (None, None)) => {
            let limits = FlowLimits {
                rate: rate.clone(),
                concurrency: concurrency.map(|count| u64::from(count).into()),
            };
            let put = client.put_flow(name, &limits).query(&imported);
            read(owner.iter().fold(put, |put, owner| put.param("owner", owner))).await?;
        }
        _ => return Ok(Err("it has different limits in this cluster".to_owned())),
    }
    Ok(Ok(()))
}

pub(super) async fn import_quota(client: &Client, line: &QuotaLine) -> anyhow::Result<Outcome> {
    // The responses for a namespace and for the default quota both have `quota`, so one type decodes both.
    #[derive(Deserialize)]
    struct Current {
        quota: FullQuota,
    }
    let (name, unset) = (&line.namespace, SetQuota::default());
    let (get, put): (Request<Current>, Request<Current>) = if name == QuotaLine::DEFAULT {
        (
            client.get_default_quota().decode_as(),
            client.put_default_quota(&unset).decode_as(),
        )
    } else {
        (
            client.get_namespace(name).decode_as(),
            client.put_namespace(name, &unset).decode_as(),
        )
    };
    let done = match send(get).await? {
        Ok(found) if found.quota.is_free() => send(put.json(serde_json::to_vec(&line.quota)?)).await?,
        Ok(found) if found.quota != line.quota => {
            return Ok(Err("it has a different quota in this cluster".to_owned()));
        }
        other => other,
    };
    Ok(done.map(drop).map_err(|problem| problem.detail))
}
