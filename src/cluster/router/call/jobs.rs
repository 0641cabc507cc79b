//! Sends the calls for long jobs to the leader of their task.

use crate::peer::BoxFuture;
use crate::router::call::Router;
use crate::router::jobs::{CancelRuns, JobCalls, JobsCall, JobsReply};
use crate::router::wire::{GroupCall, GroupReply};
use crate::router::{CallResult, Failed};
use futures_util::future::try_join_all;
use xcron_core::op::job::JobTicket;
use xcron_core::op::tracking::ReportSender;
use xcron_core::release::Feature;
use xcron_core::task::StoredReport;

use xcron_types::jobs::{ClaimResponse, ReportResponse};

impl JobCalls for Router {
    fn restored_ms(&self) -> u64 {
        let generations = self.groups().with_tasks().map(|group| group.generation());
        generations.max().map_or(0, xcron_core::backup::restored_ms)
    }

    fn report(&self, ticket: JobTicket, report: StoredReport) -> BoxFuture<'_, CallResult<ReportResponse>> {
        Box::pin(async move {
            let group = self.groups().group_of(ticket.key);
            let call = GroupCall::Jobs(JobsCall::Report(Box::new((ticket, report))));
            match self.search(group, &call).await? {
                GroupReply::Jobs(JobsReply::Reported { cancel, late }) => Ok(ReportResponse { cancel, late }),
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
            // A node that has just started may not know the others' releases. A receiver must then retry, not start without a claim.
            if !self.supports(Feature::Tracking)
                && !self
                    .groups()
                    .with_tasks()
                    .any(|group| group.store().has_started_tracking())
            {
                return Ok(None);
            }
            let group = self.groups().group_of(ticket.key);
            let call = GroupCall::Jobs(JobsCall::ReportBy(sender, Box::new((ticket, report))));
            let (cancel, late, fence) = match self.search(group, &call).await? {
                GroupReply::Jobs(JobsReply::Reported { cancel, late }) => (cancel, late, None),
                GroupReply::Jobs(JobsReply::Fenced { late, fence }) => (false, late, Some(fence)),
                GroupReply::Jobs(JobsReply::Untracked) => return Ok(None),
                _ => return Err(Failed::Unknown),
            };
            Ok(Some(ClaimResponse::new(ReportResponse { cancel, late }, fence)))
        })
    }

    fn raise_generations(&self, least: u64) -> BoxFuture<'_, CallResult<()>> {
        let raise = move |group| async move {
            self.search(group, &GroupCall::Jobs(JobsCall::RaiseGeneration(group, least)))
                .await
        };
        Box::pin(async move { try_join_all(self.groups().count().iter().map(raise)).await.map(drop) })
    }

    fn cancel(&self, request: CancelRuns) -> BoxFuture<'_, CallResult<Option<u32>>> {
        Box::pin(async move {
            let group = self.group_of(&request.id);
            let call = GroupCall::Jobs(JobsCall::Cancel(Box::new(request)));
            match self.search(group, &call).await? {
                GroupReply::Jobs(JobsReply::Cancelled(revision)) => Ok(revision),
                _ => Err(Failed::Unknown),
            }
        })
    }
}
