//! `/`: problems, cluster activity and upcoming runs.

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use futures_util::future::{join, join5};
use tokio::time::timeout;

use crate::findings::{self, Finding};
use crate::flows;
use crate::format::{TimestampExt, grouped, tenths};
use crate::list::{self, List};
use crate::visit::{PageResult, Visit};
use xcron_client::Error;
use xcron_types::cluster::ClusterStatus;
use xcron_types::fires::FailedFilter;
use xcron_types::json::Timestamp;
use xcron_types::tasks::{Filter, Task};
use xcron_types::tokens::Scope;

/// How far back failed runs are reported.
const FAILED_SINCE_MS: u64 = 60 * 60 * 1_000;
const ROWS: usize = 8;
/// A list waits seconds for a group without a leader. The findings must not wait for that.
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
        next.is_some_and(|next| next.entries.is_empty() && next.is_complete())
    }
}

pub(crate) async fn page(v: Arc<Visit>) -> PageResult {
    v.who.as_ref().map_err(Clone::clone)?;
    let since = Timestamp::from_millis(v.host.now_ms().saturating_sub(FAILED_SINCE_MS));
    let failed = v
        .scoped(v.api.list_failed(&FailedFilter::default()))
        .param("since", since);
    let next = v
        .scoped(v.api.list_tasks(&Filter::default()))
        .param("order", "due")
        .page_size(ROWS);
    let cluster = async {
        // A denied request would appear in the audit log.
        v.sees_cluster().then_some(())?;
        v.api.cluster().param("cached", true).await.ok()
    };
    let (cluster, flows, next, failed, (channels, calendars)) = join5(
        cluster,
        flows::list(&v),
        timeout(LIST_TIMEOUT, list::tasks(next, None, ROWS)),
        timeout(LIST_TIMEOUT, list::read(failed, None, 1)),
        join(
            timeout(LIST_TIMEOUT, v.scoped(v.api.list_channels()).into_future()),
            timeout(LIST_TIMEOUT, v.scoped(v.api.list_calendars()).into_future()),
        ),
    )
    .await;
    let next = match next {
        Ok(Err(error)) if error.status.is_client_error() => return Err(error),
        next => next.ok().and_then(Result::ok),
    };
    let mut findings: Vec<Finding> = cluster
        .iter()
        .flat_map(|status| findings::of_cluster(&v, status))
        .collect();
    if findings.is_empty() {
        findings.extend(
            not_ready_reason(&v)
                .await
                .map(|reason| findings::of_unready(&v, &reason)),
        );
    }
    let channels = channels.iter().flatten().flat_map(|list| &list.channels);
    findings.extend(channels.filter_map(|channel| findings::of_channel(&v, channel)));
    let calendars = calendars.iter().flatten().flat_map(|list| &list.calendars);
    findings.extend(calendars.filter_map(|calendar| findings::of_calendar(&v, calendar)));
    findings.extend(findings::of_flows(&v, &flows.unwrap_or_default()));
    findings.extend(
        next.iter()
            .filter_map(|next| findings::of_overdue(&v, next.entries.first()?)),
    );
    if let Ok(Ok(failed)) = failed {
        findings.extend(findings::of_failed(&v, &failed, since));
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

async fn not_ready_reason(v: &Visit) -> Option<String> {
    match v.api.ready().await {
        Ok(health) => health.reason,
        // The 503 of `/readyz` is not a problem document. The error shows its reason.
        Err(error @ Error::UnexpectedResponse { .. }) => Some(error.to_string()),
        Err(_) => None,
    }
}
