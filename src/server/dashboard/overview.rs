//! `/`: what is wrong, what the cluster does, and what comes next.

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use futures_util::future::join4;
use tokio::time::timeout;

use crate::dashboard::findings::{self, Finding};
use crate::dashboard::flows;
use crate::dashboard::model::{FailedFire, List, Task, grouped, tenths};
use crate::dashboard::visit::{Page, Visit};
use xcron_cluster::admin::status::ClusterStatus;
use xcron_types::instant::rfc3339_ms;

/// How far back failed fires are a finding.
const FAILED_SINCE_MS: u64 = 60 * 60 * 1_000;
const ROWS: usize = 8;
/// A list waits seconds for a group without a leader. What is wrong must not wait with it.
const LIST_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Template)]
#[template(path = "overview.html")]
struct Overview<'a> {
    v: &'a Visit,
    cluster: Option<ClusterStatus>,
    findings: Vec<Finding>,
    /// `None`: it could not be read in time.
    next: Option<List<Task>>,
}

impl Overview<'_> {
    fn is_empty(&self) -> bool {
        let next = self.next.as_ref();
        next.is_some_and(|next| next.entries.is_empty() && next.next_page_token.is_none() && next.incomplete.is_empty())
    }
}

pub(super) async fn page(v: Arc<Visit>) -> Page {
    v.who.as_ref().map_err(Clone::clone)?;
    let since = rfc3339_ms(v.api.context.clock.wall_ms().saturating_sub(FAILED_SINCE_MS));
    let failed = v.to(format!("/v1/fires?verdict=failed&page_size={ROWS}&since={since}"));
    let next = v.to(format!("/v1/tasks?order=due&page_size={ROWS}"));
    let cluster = async {
        // A call that is not allowed would stand in the audit log.
        v.sees_cluster().then_some(())?;
        v.api.get::<ClusterStatus>("/v1/cluster?cached=true").await.ok()
    };
    let (cluster, flows, next, failed) = join4(
        cluster,
        flows::list(&v),
        timeout(LIST_TIMEOUT, v.api.list::<Task>(&next, "", ROWS)),
        timeout(LIST_TIMEOUT, v.api.list::<FailedFire>(&failed, "", 1)),
    )
    .await;
    let next = match next {
        Ok(Err(refused)) if refused.code().is_client_error() => return Err(refused),
        next => next.ok().and_then(Result::ok),
    };
    let mut findings: Vec<Finding> = cluster
        .iter()
        .flat_map(|status| findings::of_cluster(&v, status))
        .collect();
    if findings.is_empty() {
        findings.extend(v.api.unready().await.map(|reason| findings::of_unready(&v, &reason)));
    }
    findings.extend(findings::of_flows(&v, &flows.unwrap_or_default()));
    findings.extend(
        next.iter()
            .filter_map(|next| findings::of_overdue(&v, next.entries.first()?)),
    );
    if let Ok(Ok(failed)) = failed {
        findings.extend(failed.entries.first().map(|fire| findings::of_failed(&v, fire, &since)));
    }
    Ok(v.show(
        v.t("Overview"),
        &Overview {
            v: &v,
            cluster,
            findings,
            next,
        },
    ))
}
