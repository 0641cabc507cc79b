//! Sends the requests for long jobs to the leader of their task.

use crate::peer::BoxFuture;
use crate::router::call::{NOT_FOUND, Router};
use crate::router::details::History;
use crate::router::details::requests::ReadOpenFailure;
use crate::router::jobs::serve_output::RunningOutput;
use crate::router::jobs::{CancelRuns, JobCalls, JobsReply};
use crate::router::rpc::{Route, requests};
use crate::router::{CallResult, Failed};
use xcron_core::op::job::JobTicket;
use xcron_core::op::tracking::ReportSender;
use xcron_core::task::StoredReport;
use xcron_types::id::{FireId, GroupId, TaskId};
use xcron_types::job_output::{LiveOutputList, OutputUpdate};
use xcron_types::jobs::ReportResponse;

requests! { |replicas, group|
    ReportJob(ticket: JobTicket, report: StoredReport) -> JobsReply {
        wire: ([26, 0], [16]),
        to: (Route::Write, ticket.key),
        serve: replicas.report(group, ReportSender::default(), ticket, report).await?,
    }
    Cancel(request: CancelRuns) -> Option<u32> {
        wire: ([26, 1], [16, 1]),
        to: (Route::Write, request.id.key()),
        serve: replicas.cancel_runs(group, request).await?,
    }
    ReportJobBy(sender: ReportSender, ticket: JobTicket, report: StoredReport) -> JobsReply {
        wire: ([26, 2], [16]),
        to: (Route::Write, ticket.key),
        serve: replicas.report(group, *sender, ticket, report).await?,
    }
    RaiseGeneration(id: GroupId, least: u64) -> JobsReply {
        wire: ([26, 3], [16]),
        to: (Route::Write, id),
        serve: replicas.raise_generation(group, *least).await?,
    }
    PutOutput(sender: ReportSender, ticket: JobTicket, output: String, lines: Option<u64>) -> bool {
        wire: ([33, 0], [24, 0]),
        to: (Route::Leader, ticket.key),
        serve: replicas.put_output(group, *sender, ticket, output, *lines)?,
    }
    ReadOutput(id: TaskId) -> Option<Vec<RunningOutput>> {
        wire: ([33, 1], [24, 1]),
        to: (Route::Linearizable, id.key()),
        serve: replicas.read_output(group, id)?,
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
                JobsReply::Reported { cancel, late } => Ok(ReportResponse::new(cancel, late)),
                _ => Err(Failed::Unknown),
            }
        })
    }

    /// Sends a worker's report on a job to the task's leader. The report may claim the job, which is a request to be
    /// the only worker that runs it.
    fn report_by(
        &self,
        sender: ReportSender,
        ticket: JobTicket,
        report: StoredReport,
    ) -> BoxFuture<'_, CallResult<ReportResponse>> {
        Box::pin(async move {
            // `late` means that the job had already ended in another way, which this report does not change.
            let (response, fence) = match self.call(ReportJobBy(sender, ticket, report)).await? {
                JobsReply::Reported { cancel, late } => (ReportResponse::new(cancel, late), None),
                // The winner of a claim gets a fencing token, and is never told to cancel the job.
                JobsReply::ClaimWon { late, fence } => (ReportResponse::new(false, late), Some(fence)),
                // The other replies belong to other requests.
                _ => return Err(Failed::Unknown),
            };
            Ok(response.with_fence(fence))
        })
    }

    fn put_output(
        &self,
        sender: ReportSender,
        ticket: JobTicket,
        update: OutputUpdate,
    ) -> BoxFuture<'_, CallResult<bool>> {
        Box::pin(async move { self.call(PutOutput(sender, ticket, update.output, update.lines)).await })
    }

    fn live_output(&self, id: TaskId) -> BoxFuture<'_, CallResult<LiveOutputList>> {
        Box::pin(async move {
            let jobs = self.call(ReadOutput(id)).await?.ok_or(NOT_FOUND)?;

            let mut list = LiveOutputList::default();
            list.jobs = jobs.into_iter().map(Into::into).collect();
            Ok(list)
        })
    }

    fn open_failure(&self, id: TaskId, run: FireId) -> BoxFuture<'_, CallResult<History>> {
        Box::pin(async move { self.call(ReadOpenFailure(id, run)).await?.ok_or(NOT_FOUND) })
    }

    fn raise_generations(&self, least: u64) -> BoxFuture<'_, CallResult<()>> {
        Box::pin(self.ask_all(move |group| RaiseGeneration(group, least), |_, _| ()))
    }

    fn cancel(&self, request: CancelRuns) -> BoxFuture<'_, CallResult<Option<u32>>> {
        Box::pin(self.call(Cancel(request)))
    }
}
