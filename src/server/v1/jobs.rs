//! The routes for long jobs, which are runs whose receiver responds 202 and reports the outcome later. One route
//! accepts those reports, and the other cancels a run.
//!
//! A report needs no token, because its URL is signed. So that URL is a secret, and nothing in here logs or audits it.

mod output;

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use serde_json::Value;

use crate::auth::audit::trail::AuditedWrite;
use crate::http::call::{random_key, timed_out, within};
use crate::http::rate::{RequestClient, RequestRate};
use crate::http::{
    ApiError, Context, IdempotencyKey, Incoming, Input, Json, NoConditions, Operation, Path, PathParameter, READS,
    Routes, Signature, TaskInPath, WithEtag,
};
use crate::v1::writes::{bind_key_to_request, error_wording_with_advice};
use crate::{ApiState, Shared};
use xcron_cluster::router::jobs::{CancelRuns, JobCalls};
use xcron_cluster::router::{Failed, NotDone};
use xcron_core::intent::Condition;
use xcron_core::intent::Rejection;
use xcron_core::op::job::JobTicket;
use xcron_core::op::tracking::ReportSender;
use xcron_core::task::{Definition, HIDDEN, StoredReport};
use xcron_fire::features::jobs::ReportUrls;
use xcron_outbound::deliver::ReportTo;
use xcron_runtime::clock::Clock;
use xcron_types::id::{FireId, TaskKey};
use xcron_types::instant::rfc3339_ms;
use xcron_types::jobs::{CancelRunRequest, ReportRequest, ReportResponse, ReportStatus};
use xcron_types::json::{self, malformed, must_be};
use xcron_types::limits::{
    CLAIMANT_BYTES_MAX, JOB_MESSAGE_BYTES_MAX, REPORT_BYTES_MAX, REPORTS_PER_SECOND_MAX, REQUEST_BYTES_MAX,
};
use xcron_types::problem::Code;
use xcron_types::v1::TaskRevision;
use xcron_types::webhook::JOB_HEARTBEAT;

/// The two parts of the error for a report whose result is unknown.
const MAYBE_STORED: &str = "the report may or may not have been stored";
const SAFE_TO_RESEND: &str = "It is safe to send it again";

/// The shared state of the routes for long jobs.
pub struct Jobs {
    calls: Arc<dyn JobCalls>,
    urls: ReportUrls,
    /// Whether the node knows an address at which receivers can reach the API.
    has_public_url: bool,
    rate: RequestRate,
}

impl Jobs {
    pub fn new(calls: Arc<dyn JobCalls>, urls: ReportUrls, has_public_url: bool, clock: Arc<dyn Clock>) -> Self {
        let per_second = NonZeroU32::new(REPORTS_PER_SECOND_MAX).expect("a limit is not 0");
        Self {
            calls,
            urls,
            has_public_url,
            rate: RequestRate::new(per_second, clock),
        }
    }

    pub(crate) fn calls(&self) -> &dyn JobCalls {
        self.calls.as_ref()
    }

    pub(super) fn report_to(&self, namespace: &str, ticket: &JobTicket) -> ReportTo {
        self.urls.headers_in(namespace, ticket)
    }

    /// Rejects a task with `completion` if the node has no public URL to which its jobs could report.
    pub(crate) fn require_public_url_for_job(&self, definition: &Definition) -> Result<(), ApiError> {
        self.require_public_url_if(|| definition.callback.completion().is_some())
    }

    /// Like [`Self::require_public_url_for_job`], for a merge patch that may set `completion`.
    pub(crate) fn require_public_url_for_patch(&self, patch: &str) -> Result<(), ApiError> {
        let sets_completion = |patch: Value| patch["callback"]["completion"].is_object();
        self.require_public_url_if(|| serde_json::from_str(patch).is_ok_and(sets_completion))
    }

    fn ticket_signed_by_this_cluster(&self, token: &str) -> Option<JobTicket> {
        // No run is due before a restore at time 0, so this accepts no URL of an earlier cluster.
        self.urls.open_restored(token, || 0)
    }

    /// Also accepts the report URLs of the cluster that this one was restored from, for runs due before the restore.
    fn ticket_signed_before_restore(&self, token: &str) -> Option<JobTicket> {
        self.urls.open_restored(token, || self.calls.restored_ms())
    }

    /// Counts a request towards a job's rate limit. Each `kind` of request has its own limit, so that a flood of
    /// heartbeats or output cannot block the outcome.
    fn charge_rate_limit(&self, ticket: &JobTicket, kind: &str) -> Result<(), ApiError> {
        let job = format!("{} {} {kind}", ticket.fire_id(), ticket.attempt);
        if self.rate.take(&RequestClient::Token(job.into())).is_err() {
            let limit = format_args!("the limit of {REPORTS_PER_SECOND_MAX} reports per second for one job");
            return Err(ApiError::limit_reached(limit, 1_000));
        }
        Ok(())
    }

    fn require_public_url_if(&self, has_completion: impl FnOnce() -> bool) -> Result<(), ApiError> {
        if self.has_public_url || !has_completion() {
            return Ok(());
        }
        let message = "`callback.completion` needs the setting `public_url`, because this node does not listen on loopback: set it on \
                       every node to the origins at which receivers reach the API, such as https://xcron.example.com";
        Err(ApiError::new(Code::NoPublicUrl, message))
    }
}

pub(super) fn routes() -> Routes {
    Routes::default()
        .route(&CANCEL_RUN, cancel_run)
        .route(&REPORT, report)
        .route(&output::SEND, output::send)
        .route(&output::READ, output::read)
}

static CANCEL_RUN: Operation = Operation {
    id: "cancelRun",
    summary: "Cancel a run",
    description: "The run ends as `cancelled`, and the schedule continues. The next report of a long job is answered with \
                  `{\"cancel\": true}`.",
    problems: &[READS, &[Code::TaskNotFound, Code::NotRunning]],
    examples: &["{}"],
    ..Operation::post("/v1/tasks/{id}/cancel-run")
};

/// Cancels the run `run_id`, or all of the task's running and retrying runs if that is `None`. The schedule continues.
async fn cancel_run(
    State(api): Shared,
    context: Context,
    _: NoConditions,
    IdempotencyKey(client_key): IdempotencyKey,
    RunToCancel(run_id): RunToCancel,
    TaskInPath(task): TaskInPath,
) -> Result<WithEtag<Json<TaskRevision>>, ApiError> {
    let request = CancelRuns {
        id: task.clone(),
        key: idempotency_key_of_cancel(&api, client_key, run_id),
        fire: run_id,
    };
    let revision = send_cancel(&api, context.timeout, request).await?;

    let id = task.id().to_owned();
    Ok(WithEtag(revision, Json(TaskRevision::new(id, revision))))
}

/// Returns the idempotency key to store for a cancel. It is random if the client has sent none.
#[inline]
fn idempotency_key_of_cancel(api: &ApiState, client_key: Option<u128>, run_id: Option<FireId>) -> u128 {
    // Hash the run's id into the key, so that the same key for another run counts as a new request.
    let run_id_text = run_id.map_or_default(|id| id.to_string());
    let stored_key = bind_key_to_request(client_key, "cancel-run", Condition::None, run_id_text.as_bytes());
    stored_key.unwrap_or_else(|| random_key(api.entropy.as_ref()))
}

/// Sends a cancel to the task's leader, and records its result in the audit log. Returns the task's revision.
async fn send_cancel(api: &ApiState, timeout: Option<Duration>, request: CancelRuns) -> Result<u32, ApiError> {
    let retry_advice = "Retrying may cancel a later run, unless the request had `fire_id` or an Idempotency-Key";
    let run_id = request.fire;

    // The audit entry says "unknown" until `end` is called. After a timeout, that is the right result.
    let audit_entry = AuditedWrite::begin(&request.id);
    let Some(reply) = within(timeout, api.jobs.calls.cancel(request)).await else {
        return Err(timed_out(
            timeout,
            "the run may or may not have been cancelled",
            retry_advice,
        ));
    };

    let result = match reply {
        Ok(Some(revision)) => Ok(revision),
        Ok(None) => Err(nothing_to_cancel_error(run_id)),
        Err(failed) => {
            // "changed" is the verb for messages such as "the task was not changed".
            let wording = error_wording_with_advice("changed", retry_advice.to_owned());
            Err(wording.error(failed))
        }
    };
    audit_entry.end(result)
}

/// The error for a cancel that did not find the run `fire` or, if that is `None`, any run.
#[inline]
fn nothing_to_cancel_error(fire: Option<FireId>) -> ApiError {
    let message = if fire.is_some() {
        "the task has no open run with this `fire_id`"
    } else {
        "no run of the task is running or waiting for a retry"
    };
    ApiError::new(Code::NotRunning, message)
}

/// The run to cancel, from `fire_id` in the optional body. `None` means all running and retrying runs.
struct RunToCancel(Option<FireId>);

impl Input for RunToCancel {
    fn describe(signature: &mut Signature) {
        signature.body::<CancelRunRequest>(false);
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        let CancelRunRequest { fire_id } = json::parse_optional(&request.read_body(REQUEST_BYTES_MAX).await?)?;
        let parse = |text: String| FireId::parse(&text).ok_or_else(|| must_be("fire_id", "32 hexadecimal digits"));
        Ok(Self(fire_id.map(parse).transpose()?))
    }
}

static REPORT: Operation = Operation {
    id: "reportJob",
    summary: "Report on a long job",
    description: "The receiver of a callback with `completion` posts heartbeats and the outcome to the callback's \
                  `xcron-report-url`. No token is needed. Retry after 408, 429 and 5xx, also at the other origins in \
                  `xcron-report-origins`, and give up after any other error.",
    scope: None,
    problems: &[READS, &[Code::BadReportUrl, Code::ReportUrlExpired]],
    examples: &[
        r#"{"status":"running","progress":0.4,"message":"clearing batch 2 of 5"}"#,
        r#"{"status":"failed","message":"exit code 1","output":"ledger is locked by job J-771\n"}"#,
    ],
    ..Operation::post("/v1/reports/{token}")
};

/// Handles a long job's heartbeat or outcome, and counts the result in the metrics.
async fn report(
    State(api): Shared,
    Path(Token(token)): Path<Token>,
    UnreadReport(request): UnreadReport,
) -> Result<Json<ReportResponse>, ApiError> {
    let result = forward_report(&api, &token, request).await;

    let label = match &result {
        // The job had already ended in another way, so the report has changed nothing.
        Ok(response) if response.late => "late",
        Ok(response) if response.cancel => "cancelled",
        Ok(_) => "ok",
        Err(error) => match error.code {
            Code::BadReportUrl => "forged",
            Code::ReportUrlExpired => "expired",
            Code::TooManyRequests => "throttled",
            Code::Unavailable | Code::Unknown => "unavailable",
            _ => "invalid",
        },
    };
    api.metrics.job_reports.inc(label);

    result.map(Json)
}

/// Validates a job's heartbeat or outcome, and forwards it to the task's leader. The response tells the job's worker
/// whether it must stop.
async fn forward_report(api: &ApiState, token: &str, mut request: Incoming) -> Result<ReportResponse, ApiError> {
    let jobs = &api.jobs;
    let timeout = request.context.timeout;

    // Verify the URL before reading the body, so that a forged request costs only a signature check.
    // The ticket in the URL identifies the job.
    let (mut ticket, mut sender) = verify_report_url(api, token)?;
    // The job gets its limits from the ticket. A heartbeat that the task states is there already.
    ticket.terms.heartbeat_ms = ticket.terms.heartbeat_ms.or(declared_heartbeat_ms(&request)?);

    let body: ReportRequest = json::parse(&request.read_body(REPORT_BYTES_MAX).await?)?;
    add_sender_details(&mut sender, &body)?;
    let mut report = validate_report(body, token)?;

    let is_heartbeat = report.has_succeeded.is_none();
    jobs.charge_rate_limit(&ticket, if is_heartbeat { "heartbeat" } else { "outcome" })?;

    // A heartbeat goes into the Raft log, but its output must not. Take the output out, and forward it separately.
    let live_output = if is_heartbeat {
        std::mem::take(&mut report.output)
    } else {
        String::new()
    };

    let Some(reply) = within(timeout, store_report(jobs, sender, ticket, report)).await else {
        return Err(report_timeout_error(timeout));
    };
    let response = reply.map_err(failed_report_error)?;

    if !live_output.is_empty() {
        output::forward_heartbeat_output(api, sender, ticket, live_output).await;
    }

    Ok(response)
}

/// The longest silence between its reports that a job declares in a header.
fn declared_heartbeat_ms(request: &Incoming) -> Result<Option<u64>, ApiError> {
    let Some(value) = request.parts.headers.get(JOB_HEARTBEAT) else {
        return Ok(None);
    };
    match value.to_str().map(str::parse::<NonZeroU32>) {
        Ok(Ok(seconds)) => Ok(Some(u64::from(seconds.get()) * 1_000)),
        _ => Err(must_be(JOB_HEARTBEAT, "a whole number of seconds, at least 1").into()),
    }
}

/// Validates the fields of a report that describe its worker, and copies them to `sender`.
///
/// If several workers have received the same job, each names itself in `claimant` to claim the sole right to run it.
/// `in_doubt` means that the job has failed, but may still have done its work.
#[inline]
fn add_sender_details(sender: &mut ReportSender, report: &ReportRequest) -> Result<(), ApiError> {
    sender.claimant = hash_claimant(report.claimant.as_deref())?;
    sender.is_in_doubt = report.in_doubt == Some(true);
    if sender.is_in_doubt && report.status != ReportStatus::Failed {
        return Err(malformed("`in_doubt` is allowed only with the status `failed`").into());
    }
    Ok(())
}

/// The error for a job's report whose result is unknown, because the task's leader has not replied in time.
#[inline]
fn report_timeout_error(timeout: Option<Duration>) -> ApiError {
    timed_out(timeout, MAYBE_STORED, SAFE_TO_RESEND)
}

/// Converts the failure to store a job's report into an API error.
#[inline]
fn failed_report_error(failed: Failed) -> ApiError {
    match failed {
        Failed::NotDone(NotDone::TooMany { limit, retry_after_ms }) => ApiError::limit_reached(limit, retry_after_ms),
        Failed::NotDone(NotDone::Unavailable(cause)) => ApiError::new(
            Code::Unavailable,
            format!("the report was not stored: {cause}. Try again"),
        ),
        Failed::Rejected(rejection @ Rejection::NotUpgraded) => {
            ApiError::new(Code::Unavailable, format!("the report was not stored: {rejection}"))
        }
        _ => ApiError::new(Code::Unknown, format!("{MAYBE_STORED}. {SAFE_TO_RESEND}")),
    }
}

/// Sends a job's report to the task's leader, with the details about its sender.
///
/// The details can include a claim, by which a worker asks to be the only one that runs the job.
async fn store_report(
    jobs: &Jobs,
    sender: ReportSender,
    ticket: JobTicket,
    report: StoredReport,
) -> Result<ReportResponse, Failed> {
    let has_sender_details = sender != ReportSender::default();
    if has_sender_details {
        return jobs.calls.report_by(sender, ticket, report).await;
    }

    jobs.calls.report(ticket, report).await
}

/// Checks the signature and expiry of the `token` in a long job's report URL. Returns the ticket in it, which
/// identifies the job's attempt, and a `ReportSender` that says whether the URL was issued before a restore.
fn verify_report_url(api: &ApiState, token: &str) -> Result<(JobTicket, ReportSender), ApiError> {
    let jobs = &api.jobs;

    // A job can outlive a restore from a backup. Its URL was then signed by the cluster that made the backup.
    let own_ticket = jobs.ticket_signed_by_this_cluster(token);
    let Some(ticket) = own_ticket.or_else(|| jobs.ticket_signed_before_restore(token)) else {
        return Err(ApiError::new(
            Code::BadReportUrl,
            "this cluster has not signed this report URL",
        ));
    };

    if api.clock.wall_ms() > ticket.expire_ms {
        let message = format!("the report URL expired at {}", rfc3339_ms(ticket.expire_ms));
        return Err(ApiError::new(Code::ReportUrlExpired, message));
    }

    let sender = ReportSender {
        is_from_before_restore: own_ticket.is_none(),
        ..ReportSender::default()
    };
    Ok((ticket, sender))
}

/// Checks the field `claimant`, and returns its hash.
fn hash_claimant(given: Option<&str>) -> Result<Option<u128>, ApiError> {
    let Some(text) = given else { return Ok(None) };

    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
    if !(1..=CLAIMANT_BYTES_MAX).contains(&text.len()) || !text.bytes().all(is_allowed) {
        let wanted = format_args!("1 to {CLAIMANT_BYTES_MAX} letters, digits, `_` and `-`");
        return Err(must_be("claimant", wanted).into());
    }
    Ok(Some(u128::from_be_bytes(TaskKey::of(text.as_bytes()).0)))
}

/// Validates a report, and converts it for storage. Redacts the secret `token` from its texts, because a job that
/// prints its environment would otherwise show it to everyone who reads an alert.
fn validate_report(request: ReportRequest, token: &str) -> Result<StoredReport, ApiError> {
    let has_succeeded = match request.status {
        // A heartbeat has no outcome yet.
        ReportStatus::Running => None,
        status => Some(status == ReportStatus::Succeeded),
    };

    if request
        .progress
        .is_some_and(|progress| !(0.0..=1.0).contains(&progress))
    {
        return Err(must_be("progress", "a number from 0 to 1").into());
    }

    let message = request.message.unwrap_or_default();
    if message.len() > JOB_MESSAGE_BYTES_MAX {
        let complaint = format!(
            "`message` must be at most {JOB_MESSAGE_BYTES_MAX} bytes, but has {}",
            message.len()
        );
        return Err(ApiError::new(Code::TooLarge, complaint));
    }

    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "it is from 0 to 1"
    )]
    let millionths = |progress: f64| (progress * 1e6).round() as u32;
    Ok(StoredReport {
        // The task's leader fills in the time from its own clock.
        at_ms: 0,
        has_succeeded,
        progress: request.progress.map(millionths),
        message: message.replace(token, HIDDEN),
        output: output::redacted_tail(&request.output.unwrap_or_default(), token),
    })
}

struct Token(String);

impl PathParameter for Token {
    const DESCRIPTION: &str = "The last part of the path in `xcron-report-url`.";
    const EXAMPLE: &str = "5dc5206f0c511f4c61d8151760b1e501.AAAAAAAAAAAAAAAAAAAAAQH6K3y3o7aHsjzjto1u6MhxAYCFi_\
                           asNAAAAYCFi_asNAAAAACAurcDAIDF1r-vNLhnneoJKbKKWxCtxD6RauwQbfhKlXjbcwgiMcTcPrFQ";

    fn parse(text: String) -> Result<Self, ApiError> {
        Ok(Self(text))
    }
}

/// A report request with its body still unread, so that the handler can verify the URL first.
struct UnreadReport(Incoming);

impl Input for UnreadReport {
    fn describe(signature: &mut Signature) {
        let description = "The seconds without a report after which the job counts as dead. It applies if the task has no \
                           `completion.heartbeat`.";
        signature.header(JOB_HEARTBEAT, "^[1-9][0-9]{0,8}$", description, "60");
        signature.body::<ReportRequest>(true);
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        Ok(Self(request.detach()))
    }
}
