//! The routes that write and read the output of running jobs.

use std::time::Duration;

use axum::extract::State;

use crate::http::call::{timed_out, within};
use crate::http::{ApiError, Context, Incoming, Input, Json, Operation, Path, READS, Signature, TaskInPath};
use crate::v1::jobs::{Token, hash_claimant, verify_report_url};
use crate::v1::reads::failed_read_error;
use crate::{ApiState, Shared};
use xcron_core::op::job::JobTicket;
use xcron_core::op::tracking::ReportSender;
use xcron_core::task::HIDDEN;
use xcron_types::job_output::{LiveOutputList, OutputReceipt, OutputUpdate, plain_text, tail};
use xcron_types::json;
use xcron_types::limits::{JOB_OUTPUT_BYTES_MAX, REPORT_BYTES_MAX};
use xcron_types::problem::Code;
use xcron_types::tokens::Scope;

/// How long a node tries to reach the leader with an update. The next update replaces a lost one, and waiting requests
/// would take connections from heartbeats during a failover.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) static SEND: Operation = Operation {
    id: "sendJobOutput",
    summary: "Send the output of a running job",
    description: "Post the end of the job's output every few seconds to its `xcron-report-url`, followed by `/output`. No token is \
                  needed. An update is no heartbeat, and is kept in memory only: send it again even if it has not changed, \
                  and ignore errors.",
    scope: None,
    problems: &[READS, &[Code::BadReportUrl, Code::ReportUrlExpired]],
    examples: &[r#"{"output":"batch 1 of 5\nbatch 2 of 5\n","lines":2}"#],
    ..Operation::post("/v1/reports/{token}/output")
};

/// Forwards a running job's latest output to the task's leader, which keeps it in memory. The signed `token` in the URL
/// authenticates the job.
pub(super) async fn send(
    State(api): Shared,
    Path(Token(token)): Path<Token>,
    UnreadUpdate(mut request): UnreadUpdate,
) -> Result<Json<OutputReceipt>, ApiError> {
    let (ticket, mut sender) = verify_report_url(&api, &token)?;
    api.jobs.charge_rate_limit(&ticket, "output")?;

    let mut update: OutputUpdate = json::parse(&request.read_body(REPORT_BYTES_MAX).await?)?;
    // `claimant` names the worker. The leader discards the output if another worker has claimed the job.
    sender.claimant = hash_claimant(update.claimant.as_deref())?;
    update.output = redacted_tail(&update.output, &token);

    let forwarding = api.jobs.calls.put_output(sender, ticket, update);
    let Some(Ok(is_kept)) = within(Some(FORWARD_TIMEOUT), forwarding).await else {
        return Err(ApiError::new(
            Code::Unavailable,
            "the leader of the job's task has not confirmed the output. Send it again",
        ));
    };

    // `kept` is false if the leader has discarded the output, for example because the job is no longer running.
    let mut receipt = OutputReceipt::default();
    receipt.kept = is_kept;
    Ok(Json(receipt))
}

/// Passes on the output of a heartbeat that was stored. A failure is ignored, because it must not fail the heartbeat.
pub(super) async fn forward_heartbeat_output(api: &ApiState, sender: ReportSender, ticket: JobTicket, output: String) {
    let forwarding = api.jobs.calls.put_output(sender, ticket, OutputUpdate::new(output));
    let _ = within(Some(FORWARD_TIMEOUT), forwarding).await;
}

/// The end of a job's output as plain text, without the `token` of its report URL. Colour codes go first, because they
/// could split a secret and so hide it from redaction.
pub(super) fn redacted_tail(output: &str, token: &str) -> String {
    let plain = plain_text(output).replace(token, HIDDEN);
    tail(&plain, JOB_OUTPUT_BYTES_MAX).into_owned()
}

pub(super) static READ: Operation = Operation {
    id: "getLiveOutput",
    summary: "Read the output of a task's running jobs",
    description: "The latest output that each running job has sent. Once a job has ended, its output is in the task's past runs.",
    scope: Some(Scope::Write),
    problems: &[READS, &[Code::TaskNotFound]],
    ..Operation::get("/v1/tasks/{id}/output")
};

pub(super) async fn read(
    State(api): Shared,
    Context { timeout, .. }: Context,
    TaskInPath(id): TaskInPath,
) -> Result<Json<LiveOutputList>, ApiError> {
    match within(timeout, api.jobs.calls.live_output(id)).await {
        Some(Ok(list)) => Ok(Json(list)),
        Some(Err(failed)) => Err(failed_read_error(failed)),
        None => Err(timed_out(timeout, "could not read the output", "retry")),
    }
}

/// An update with its body still unread, so that the handler can verify the URL first.
pub(super) struct UnreadUpdate(Incoming);

impl Input for UnreadUpdate {
    fn describe(signature: &mut Signature) {
        signature.body::<OutputUpdate>(true);
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        Ok(Self(request.detach()))
    }
}
