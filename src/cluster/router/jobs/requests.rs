//! Sends the requests for long jobs to the leader of their task.

use crate::peer::BoxFuture;
use crate::router::call::Router;
use crate::router::jobs::{CancelRuns, JobCalls, JobsReply};
use crate::router::rpc::{Route, requests};
use crate::router::{CallResult, Failed};
use xcron_core::op::job::JobTicket;
use xcron_core::op::tracking::ReportSender;
use xcron_core::release::Feature;
use xcron_core::task::StoredReport;
use xcron_types::id::GroupId;
use xcron_types::jobs::{ClaimResponse, ReportResponse};

requests! { |replicas, group|
    ReportJob(ticket: JobTicket, report: StoredReport) -> JobsReply {
        wire: ([26, 0], [16], Feature::Jobs),
        to: (Route::Write, ticket.key),
        serve: replicas.report(group, ReportSender::default(), ticket, report).await?,
    }
    Cancel(request: CancelRuns) -> Option<u32> {
        wire: ([26, 1], [16, 1], Feature::Jobs),
        to: (Route::Write, request.id.key()),
        serve: replicas.cancel_runs(group, request).await?,
    }
    ReportJobBy(sender: ReportSender, ticket: JobTicket, report: StoredReport) -> JobsReply {
        wire: ([26, 2], [16], Feature::Tracking),
        to: (Route::Write, ticket.key),
        serve: replicas.report(group, *sender, ticket, report).await?,
    }
    RaiseGeneration(id: GroupId, least: u64) -> JobsReply {
        wire: ([26, 3], [16], Feature::Tracking),
        to: (Route::Write, id),
        serve: replicas.raise_generation(group, *least).await?,
    }
}

impl JobCalls for Router {
    fn restored_ms(&self) -> u64 {
        let generations = self.groups().with_tasks().map(|group| group.generation());
        generations.max().map_or(0, xcron_core::backup::restored_ms)
    }

    fn report(&self, ticket: JobTicket, report: StoredReport) -> BoxFuture<'_, CallResult<ReportResponse>> {
        Box::pin(async move {
            match self.call(ReportJob(ticket, report)).await? {
                JobsReply::Reported { cancel, late } => Ok(ReportResponse { cancel, late }),
                _ => Err(Failed::Unknown),
            }
        })
    }

    fn report_by(
        &self,
        sender: ReportSender,
        ticket: JobTicket,
        report: StoredReport,
    ) -> BoxFuture<'_, CallResult<Option<ClaimResponse>>> {
        Box::pin(async move {
            // Check the local groups too, because a node that has just started may not know its peers' releases. If a
            // local group already supports claims, the receiver must get a retryable error. `Ok(None)` would tell it to
            // start the job without a claim.
            if !self.supports(Feature::Tracking)
                && !self
                    .groups()
                    .with_tasks()
                    .any(|group| group.store().has_started_tracking())
            {
                return Ok(None);
            }
            let (cancel, late, fence) = match self.call(ReportJobBy(sender, ticket, report)).await? {
                JobsReply::Reported { cancel, late } => (cancel, late, None),
                JobsReply::Fenced { late, fence } => (false, late, Some(fence)),
                JobsReply::Untracked => return Ok(None),
                _ => return Err(Failed::Unknown),
            };
            Ok(Some(ClaimResponse::new(ReportResponse { cancel, late }, fence)))
        })
    }

    fn raise_generations(&self, least: u64) -> BoxFuture<'_, CallResult<()>> {
        Box::pin(self.ask_all(move |group| RaiseGeneration(group, least), |_, _| ()))
    }

    fn cancel(&self, request: CancelRuns) -> BoxFuture<'_, CallResult<Option<u32>>> {
        Box::pin(self.call(Cancel(request)))
    }
}
