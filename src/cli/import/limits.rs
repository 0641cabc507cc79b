//! Imports flows and quotas. Limits that the cluster has already stay as they are.

use std::time::Duration;

use hyper::Method;
use serde_json::json;

use crate::cli::import::requests::send;
use crate::cli::online::Api;
use xcron_core::export::{FlowLine, QuotaLine};
use xcron_types::limits::FLOW_NAME_BYTES_MAX;

/// Every node knows the new limits of a flow after this time: each reads them once a second.
pub(super) const SPREAD: Duration = Duration::from_secs(2);

/// The reason if the limits are not as exported afterwards.
pub(super) type Outcome = Result<(), String>;

/// A text as one segment of a path, or one value of a query.
fn escaped(text: &str) -> String {
    url::form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

/// A pause is imported even if the flow has other limits here. It is an error if that fails: the flow's tasks would fire.
pub(super) async fn import_flow(api: &Api, flow: &FlowLine) -> anyhow::Result<Outcome> {
    let (name, namespace) = (escaped(&flow.name), escaped(&flow.namespace));
    let path = |method: &Method, call: &str| {
        // Release 0.1.0 has stored names of any length.
        let is_long = *method != Method::GET && flow.name.len() > FLOW_NAME_BYTES_MAX;
        let imported = if is_long { "&imported=true" } else { "" };
        format!("/v1/flows/{name}{call}?namespace={namespace}{imported}")
    };
    let failed = |why: String| {
        anyhow::anyhow!(
            "flow {:?} cannot be imported, so the tasks after it are not: {why}",
            flow.name
        )
    };
    let request = async |method: Method, call: &str, body: String| {
        let path = path(&method, call);
        send(api, method, &path, &body)
            .await?
            .map_err(|refused| failed(refused.detail))
    };
    let found = request(Method::GET, "", String::new()).await?;
    if let Some(pause) = flow.paused.as_ref().filter(|_| found.paused.is_null()) {
        request(Method::POST, "/pause", serde_json::to_string(pause)?).await?;
    }
    match ((&flow.rate, flow.concurrency), (&found.rate, found.concurrency)) {
        (wanted, there) if wanted == there || wanted == (&None, None) => {}
        ((rate, concurrency), (None, None)) => {
            request(
                Method::PUT,
                "",
                json!({"rate": rate, "concurrency": concurrency}).to_string(),
            )
            .await?;
        }
        _ => return Ok(Err("it has other limits in this cluster".to_owned())),
    }
    Ok(Ok(()))
}

pub(super) async fn import_quota(api: &Api, line: &QuotaLine) -> anyhow::Result<Outcome> {
    let path = match line.namespace.as_str() {
        QuotaLine::DEFAULT => "/v1/default-quota".to_owned(),
        name => format!("/v1/namespaces/{}", escaped(name)),
    };
    let done = match send(api, Method::GET, &path, "").await? {
        Ok(found) if found.quota.is_free() => {
            send(api, Method::PUT, &path, &serde_json::to_string(&line.quota)?).await?
        }
        Ok(found) if found.quota != line.quota => return Ok(Err("it has another quota in this cluster".to_owned())),
        other => other,
    };
    Ok(done.map(drop).map_err(|refused| refused.detail))
}
