//! Long jobs for the tests of the API that have no node. `node/tests/jobs.rs` tests their routes.

use super::*;
use xcron_cluster::router::continuity::{ContinuityCalls, OverdueCursor, OverdueRuns};
use xcron_cluster::router::details::History;
use xcron_cluster::router::jobs::{CancelRuns, JobCalls};
use xcron_core::backup::log::LogRead;
use xcron_core::op::job::JobTicket;
use xcron_core::op::tracking::ReportSender;
use xcron_core::task::StoredReport;
use xcron_fire::features::jobs::ReportUrls;
use xcron_runtime::secret::ClusterSecret;
use xcron_types::id::FireId;
use xcron_types::job_output::LiveOutputList;
use xcron_types::jobs::ReportResponse;

/// Accepts every report, and cancels every run.
struct FakeJobs;

impl JobCalls for FakeJobs {
    fn raise_generations(&self, _: u64) -> BoxFuture<'_, CallResult<()>> {
        Box::pin(async { Ok(()) })
    }

    fn report(&self, _: JobTicket, _: StoredReport) -> BoxFuture<'_, CallResult<ReportResponse>> {
        Box::pin(std::future::ready(Ok(ReportResponse::default())))
    }

    fn report_by(&self, _: ReportSender, _: JobTicket, _: StoredReport) -> BoxFuture<'_, CallResult<ReportResponse>> {
        Box::pin(async { Ok(ReportResponse::default().with_fence(Some(1))) })
    }

    fn live_output(&self, _: TaskId) -> BoxFuture<'_, CallResult<LiveOutputList>> {
        Box::pin(async { Ok(LiveOutputList::default()) })
    }

    fn open_failure(&self, _: TaskId, _: FireId) -> BoxFuture<'_, CallResult<History>> {
        Box::pin(async { Ok(History::default()) })
    }

    fn cancel(&self, _: CancelRuns) -> BoxFuture<'_, CallResult<Option<u32>>> {
        Box::pin(std::future::ready(Ok(Some(1))))
    }
}

/// The example of a report URL in the OpenAPI document is signed for this cluster.
pub(super) fn fake() -> Arc<crate::Jobs> {
    let urls = ReportUrls {
        secret: ClusterSecret::parse("the secret of these tests").expect("long enough"),
        cluster: 1,
        origins: Arc::new(Vec::new),
    };
    Arc::new(crate::Jobs::new(
        Arc::new(FakeJobs),
        urls,
        true,
        Arc::new(FixedClock(super::NOW_MS)),
    ))
}

/// A cluster without entries or overdue runs.
pub(super) struct Quiet;

impl ContinuityCalls for Quiet {
    fn read_logs<'r>(&'r self, _: &'r [u64]) -> BoxFuture<'r, CallResult<LogRead>> {
        Box::pin(async { Ok(LogRead::default()) })
    }

    fn freeze(&self, _: bool) -> BoxFuture<'_, CallResult<u32>> {
        Box::pin(async { Ok(0) })
    }

    fn overdue(&self, _: OverdueCursor, _: xcron_core::directory::Restored) -> BoxFuture<'_, CallResult<OverdueRuns>> {
        Box::pin(async { Ok((Vec::new(), None)) })
    }
}
