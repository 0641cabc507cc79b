//! Decides whether the worker refuses a request, acknowledges it as a duplicate, starts a run, or handles it as a test
//! call or a health probe.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::config::{Job, WorkerConfig};
use crate::output::message;
use crate::request::{Refusal, RunRequest};
use crate::run_store::{RunState, RunStore};
use crate::runs::{ClaimResult, Worker};
use crate::{command, parameters};
use xcron_types::jobs::{ReportRequest, ReportStatus};
use xcron_types::limits::BODY_BYTES_MAX;
use xcron_types::{json, webhook};

/// Longest time that the worker delays its HTTP response while it waits for xcron to confirm a claim (the worker's
/// request for the sole right to execute a run), or for the command of a test call to end.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Body of the 503 response while xcron has not decided the worker's claim (its request for the sole right to execute
/// the run). The worker keeps retrying the claim, because a node may have granted it. If no node has, the 503 lets
/// xcron try another worker.
const CLAIM_UNDECIDED_TEXT: &str = "no node has confirmed the claim yet; check the worker's `origins`";

enum Admission {
    /// The worker already knows the run, and responds with this status and text.
    Repeat(StatusCode, &'static str),
    /// The run is new. The channel gets xcron's decision on whether this worker may execute it.
    AwaitingClaim(oneshot::Receiver<ClaimResult>),
}

impl Worker {
    pub(crate) async fn respond(self: &Arc<Self>, request: Request<Incoming>) -> Response<Full<Bytes>> {
        let (status, text) = self.handle(request).await.unwrap_or_else(|Refusal(status, text)| {
            warn!(status = status.as_u16(), "request refused: {text}");
            (status, text)
        });

        let response = Response::builder()
            .status(status)
            .header("content-type", "text/plain; charset=utf-8");
        response.body(Full::from(text)).expect("the head is a valid constant")
    }

    /// Responds to a health probe. `None` for any other request, including a callback to a probe's path.
    fn respond_to_health_check(&self, request: &Request<Incoming>) -> Option<(StatusCode, &'static str)> {
        let is_read = request.method() == Method::GET || request.method() == Method::HEAD;
        if !is_read || request.headers().contains_key(webhook::ID) {
            return None;
        }

        match request.uri().path() {
            "/readyz" if self.is_stopping() => Some((StatusCode::SERVICE_UNAVAILABLE, "the worker is stopping")),
            "/healthz" | "/readyz" => Some((StatusCode::OK, "ok")),
            _ => None,
        }
    }

    /// Handles a health check, a test call or a request to start a run, and returns the response's status and text.
    /// For a new run, the response waits for xcron's permission to execute it, but not for the command.
    async fn handle(self: &Arc<Self>, request: Request<Incoming>) -> Result<(StatusCode, String), Refusal> {
        if let Some((status, text)) = self.respond_to_health_check(&request) {
            return Ok((status, text.to_owned()));
        }

        let (head, body) = request.into_parts();
        let body = Limited::new(body, BODY_BYTES_MAX).collect().await;
        let body = body.map_err(|_| refusal(StatusCode::PAYLOAD_TOO_LARGE, "the body is truncated or too large"))?;

        let config = self.config();
        let request = RunRequest::parse(&config.secrets, self.clock.wall_ms(), &head.headers, body.to_bytes())?;
        if request.is_test {
            return self.handle_test_call(&config, request).await;
        }

        // For a new run, `admit` spawns a Tokio task, so a client that disconnects cannot leave the run half started.
        let admission = self.with_run_store(|run_store| self.admit(run_store, &config, request))?;
        match admission {
            Admission::Repeat(status, text) => Ok((status, text.to_owned())),
            Admission::AwaitingClaim(pending_claim) => respond_when_claim_is_decided(pending_claim).await,
        }
    }

    /// Decides what to do with a request for a run, and starts the run in the background if it is new.
    ///
    /// xcron may send a run more than once, so a run that is in progress or has succeeded is not started again.
    fn admit(
        self: &Arc<Self>,
        run_store: &mut RunStore,
        config: &WorkerConfig,
        request: RunRequest,
    ) -> Result<Admission, Refusal> {
        match run_store.run_state(&request.id, request.sent_secs) {
            RunState::Startable => self.admit_new_run(run_store, config, request),
            // The worker has asked xcron whether it may execute the run, and has no response yet.
            RunState::Claiming => {
                record_repeat_of_unfinished_run(run_store, &request);
                Err(unavailable(CLAIM_UNDECIDED_TEXT))
            }
            RunState::Running => {
                record_repeat_of_unfinished_run(run_store, &request);
                Ok(Admission::Repeat(StatusCode::ACCEPTED, "already started"))
            }
            RunState::Succeeded => {
                log_repeat(&request);
                Ok(Admission::Repeat(StatusCode::OK, "already succeeded"))
            }
            // The request is no newer than the one whose run has failed, so it is a replay and not a retry.
            RunState::FailedAndRequestIsStale => {
                log_repeat(&request);
                let text = "this run has failed, and only a request with a later webhook-timestamp starts it again";
                Err(refusal(StatusCode::CONFLICT, text))
            }
        }
    }

    /// Starts a run in the background, if the request is valid for its job and the worker has capacity. The run first
    /// asks xcron for the sole right to execute it, which is called a claim.
    fn admit_new_run(
        self: &Arc<Self>,
        run_store: &mut RunStore,
        config: &WorkerConfig,
        mut request: RunRequest,
    ) -> Result<Admission, Refusal> {
        let job = find_job_and_add_parameters(config, &mut request)?;
        self.check_capacity(run_store, config, &request.job)?;
        run_store.make_room_for_record(self.clock.wall_ms()).map_err(busy)?;

        match self.start_run(run_store, job, request) {
            Ok(pending_claim) => Ok(Admission::AwaitingClaim(pending_claim)),
            Err(cause) => Err(unavailable(&format!("the worker cannot save its state: {cause}"))),
        }
    }

    /// Refuses another run if the worker is stopping, or if the worker or the job is at its concurrency limit.
    fn check_capacity(&self, run_store: &RunStore, config: &WorkerConfig, job_name: &str) -> Result<(), Refusal> {
        if self.is_stopping() {
            return Err(unavailable("the worker is stopping"));
        }

        let limit = config.concurrency;
        if run_store.running_count() >= limit {
            return Err(busy(format!("the worker has reached its `concurrency` of {limit}")));
        }

        if let Some(job) = config.jobs.get(job_name)
            && let Some(limit) = job.concurrency
            && run_store.running_count_of(job_name) >= limit
        {
            return Err(busy(format!(
                "the job {job_name} has reached its `concurrency` of {limit}"
            )));
        }
        Ok(())
    }

    /// Handles a test call, with which a user tries out a task. The command runs only if the job has opted in. Its
    /// result goes into the response, and the worker neither records a run nor reports to xcron.
    async fn handle_test_call(
        &self,
        config: &WorkerConfig,
        mut request: RunRequest,
    ) -> Result<(StatusCode, String), Refusal> {
        let job = find_job_and_add_parameters(config, &mut request)?;
        if !job.runs_on_test_calls {
            return Ok((
                StatusCode::OK,
                "the test call is valid; the command was not run".to_owned(),
            ));
        }

        self.with_run_store(|run_store| self.check_capacity(run_store, config, &request.job))?;

        // All test calls share one lock file, so only one of them runs at a time.
        let lock_path = config.state_directory.join("test.guard");
        let log_path = self.log_path(&request);
        if command::is_running(&lock_path) {
            return Err(busy("the command of another test call is running".to_owned()));
        }

        request.set_variable("XCRON_TEST", true);
        // A command may write its progress to this file. A test call reports no progress, so discard it.
        request.set_variable("XCRON_PROGRESS_FILE", "/dev/null");

        // The response waits for the command, so limit the command to the time allowed for a response.
        let time_limit = job.timeout.unwrap_or(RESPONSE_TIMEOUT).min(RESPONSE_TIMEOUT);
        let stop = async {
            sleep(time_limit).await;
            format!("timed out after {}", json::Duration::from(time_limit))
        };

        // Nobody watches the live output of a test call, so it goes to a channel without receivers.
        let report = command::run(job, request, &lock_path, log_path, &watch::Sender::default(), stop).await;
        Ok(test_call_response(report))
    }
}

fn log_repeat(request: &RunRequest) {
    info!(job = request.job, id = request.id, "request repeated");
}

/// Logs and stores a repeated request for an unfinished run. It can bring a new URL at which xcron expects the result.
fn record_repeat_of_unfinished_run(run_store: &mut RunStore, request: &RunRequest) {
    log_repeat(request);
    run_store.record_repeated_request(&request.id, request.sent_secs, &request.headers.report_path);
}

/// Returns the HTTP status and text with which the worker responds to a new run.
///
/// Several workers may get the same run, so each must first claim it from the xcron server. This waits for the server's
/// decision.
async fn respond_when_claim_is_decided(
    pending_claim: oneshot::Receiver<ClaimResult>,
) -> Result<(StatusCode, String), Refusal> {
    // The claim is undecided if the time runs out, or if the run gives up and drops the channel.
    let Ok(Ok(claim)) = timeout(RESPONSE_TIMEOUT, pending_claim).await else {
        return Err(unavailable(CLAIM_UNDECIDED_TEXT));
    };

    let text = match claim {
        ClaimResult::Won { .. } => "started",
        // The worker could not save the claim to disk, so it will not start the command. Still respond with 202: xcron
        // has assigned the run to this worker, and learns of the failure from the final report.
        ClaimResult::WonButDiskWriteFailed(reason) => &format!("not started: {reason}"),
        ClaimResult::Lost => "not started: another worker has the run, or it has ended",
        // The claim request has failed permanently, without a decision. `origins` is the worker's setting that lists
        // the server's addresses.
        ClaimResult::Refused(cause) => {
            return Err(unavailable(&format!(
                "the worker's `origins` refuse the claim: {cause}"
            )));
        }
    };
    Ok((StatusCode::ACCEPTED, text.to_owned()))
}

/// Turns the result of a test call's command into the status and text of the response.
fn test_call_response(report: ReportRequest) -> (StatusCode, String) {
    let status = if report.status == ReportStatus::Succeeded {
        StatusCode::OK
    } else {
        StatusCode::INTERNAL_SERVER_ERROR
    };
    let message = report.message.unwrap_or_default();
    let output = report.output.unwrap_or_default();
    (status, format!("{message}\n{output}"))
}

/// Finds the job that the request names, and adds that job's parameters to the request's environment variables.
fn find_job_and_add_parameters<'c>(config: &'c WorkerConfig, request: &mut RunRequest) -> Result<&'c Job, Refusal> {
    let name = &request.job;
    let Some(job) = config.jobs.get(name) else {
        let text = format!("the worker's file has no job {name:?}");
        return Err(refusal(StatusCode::NOT_FOUND, &text));
    };

    let variables = parameters::variables(&job.parameters, &request.body)
        .map_err(|reason| refusal(StatusCode::BAD_REQUEST, &reason))?;
    request.variables.extend(variables);
    Ok(job)
}

fn refusal(status: StatusCode, text: &str) -> Refusal {
    Refusal(status, message(text))
}

fn unavailable(text: &str) -> Refusal {
    refusal(StatusCode::SERVICE_UNAVAILABLE, text)
}

fn busy(text: String) -> Refusal {
    Refusal(StatusCode::TOO_MANY_REQUESTS, text)
}
