//! Sends the calls for long jobs to the leader of their task.

use crate::peer::BoxFuture;
use crate::router::call::Router;
use crate::router::jobs::{CancelRuns, JobCalls, JobsCall, JobsReply};
use crate::router::wire::{GroupCall, GroupReply};
use crate::router::{CallResult, Failed};
use xcron_core::op::job::JobTicket;
use xcron_core::task::StoredReport;
use xcron_types::jobs::ReportResponse;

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
