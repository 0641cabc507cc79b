//! Reads the body of a response as far as its task asks: to check it against `success_if`, and to keep its start for the history.

use std::collections::HashSet;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};

use http::header::{CONTENT_TYPE, LOCATION};
use http::{HeaderValue, Response};
use tokio::time::Sleep;

use crate::deliver::answer::asks_for_capture;
use crate::deliver::body::{BodyEnd, ReadBody, ResponseBody};
use crate::deliver::redact::Secrets;
use xcron_core::batch;
use xcron_core::reason::NoAnswer;
use xcron_core::retry::TargetAnswer;
use xcron_core::task::{BodyFault, Callback, Captured, Success, SuccessIf, Trigger, secret};
use xcron_types::id::FireId;
use xcron_types::limits::{ANSWER_BYTES_MAX, CAPTURED_BYTES_MAX, CAPTURED_TYPE_BYTES_MAX};
use xcron_types::task::Capture;

/// The status by which a receiver accepts a long job.
const ACCEPTED: u16 = 202;

/// Settings for checking a callback's response and capturing its body.
#[derive(Clone, Debug)]
pub struct Reading {
    pub capture: Capture,
    /// The HTTP statuses that count as success.
    pub success: Success,
    pub success_if: Option<Arc<SuccessIf>>,
    /// Whether the task is a long job, for which a 202 means acceptance regardless of the body.
    pub is_job: bool,
    /// Names of the headers that the task marks as secret. Their values are redacted from captured responses.
    pub secret_headers: Vec<String>,
    /// Set if the request is a batch.
    pub batch: Option<Arc<Batched>>,
}

/// The runs in a batch request, and which of them the response reports as failed.
#[derive(Debug)]
pub struct Batched {
    /// Each run's id, trigger and run number.
    pub runs: Vec<(FireId, Trigger, u64)>,
    failed: OnceLock<Result<HashSet<FireId>, BodyFault>>,
}

impl Batched {
    pub fn new(runs: Vec<(FireId, Trigger, u64)>) -> Self {
        let failed = OnceLock::new();
        Self { runs, failed }
    }

    /// Records which runs failed, given the complete response body or the error from reading it.
    pub fn receive(&self, body: Result<&[u8], BodyFault>) {
        self.failed
            .get_or_init(|| batch::failed(body?, self.runs.iter().map(|(id, ..)| *id)));
    }

    /// Records which runs the response's body lists as failed. An incomplete body or broken JSON could conceal such a
    /// list, so it fails all runs.
    fn record_failed_runs(&self, body: &ReadBody) {
        let validated_body = body
            .read_result
            .and_then(|()| batch::readable(&body.bytes, body.claims_json));
        self.receive(validated_body);
    }

    /// Returns why this run failed despite the batch's success status, or `None` if it was delivered.
    pub fn rejection(&self, run: FireId) -> Option<BodyFault> {
        match self.failed.get() {
            Some(Ok(failed)) => failed.contains(&run).then_some(BodyFault::Listed),
            Some(Err(fault)) => Some(*fault),
            None => Some(BodyFault::Incomplete),
        }
    }
}

impl Default for Reading {
    /// Returns settings that neither check nor capture the body.
    fn default() -> Self {
        Self::of(&Callback::default(), Capture::Never)
    }
}

impl Reading {
    /// Takes the settings from a task's callback. `default` is the capture mode to use if the callback does not set
    /// `capture`.
    pub fn of(callback: &Callback, default: Capture) -> Self {
        Self {
            capture: callback.capture().unwrap_or(default),
            success: callback.success.clone(),
            success_if: callback.success_if().cloned().map(Arc::new),
            is_job: callback.completion().is_some(),
            secret_headers: callback.secret_headers.clone(),
            batch: None,
        }
    }

    fn accepts_job(&self, status: u16) -> bool {
        self.is_job && status == ACCEPTED
    }

    /// Whether this HTTP status means that the run succeeded, or that the receiver accepted it as a long job.
    pub fn is_success(&self, status: u16) -> bool {
        self.success.includes(status) || self.accepts_job(status)
    }

    /// The condition that the body of a response with this status must meet.
    pub fn condition(&self, status: u16) -> Option<&SuccessIf> {
        let applies = self.success.includes(status) && !self.accepts_job(status);
        if applies { self.success_if.as_deref() } else { None }
    }

    /// Whether a response is kept for the history.
    pub fn keeps(&self, status: u16, is_rejected: bool) -> bool {
        match self.capture {
            Capture::Always => true,
            Capture::Failures => is_rejected || !self.is_success(status),
            Capture::Never => false,
        }
    }

    /// Like [`Self::keeps`], but also keeps a successful response that asks for it.
    fn keeps_response<B>(&self, response: &Response<B>, is_rejected: bool) -> bool {
        let is_asked = self.capture != Capture::Never && asks_for_capture(response.headers());
        is_asked || self.keeps(response.status().as_u16(), is_rejected)
    }

    /// Returns whether the body must be read: for capture, for `success_if`, or for a batch's results.
    pub(super) fn needs_body<B>(&self, response: &Response<B>) -> bool {
        let status = response.status().as_u16();
        self.keeps_response(response, false) || self.condition(status).is_some() || self.batch.is_some()
    }

    /// The attempt's result if its body has ended in a way that overrules its `status`. A success must arrive whole,
    /// because the handler may have died halfway. An accepted job reports its own result.
    pub(super) fn incomplete_success(&self, status: u16, end: BodyEnd) -> Option<TargetAnswer> {
        let cause = end.err()?;
        let kind = NoAnswer::Caused(cause);
        (self.success.includes(status) && !self.accepts_job(status)).then_some(TargetAnswer::None { kind })
    }

    /// Reads the response's body until `deadline`, and returns the attempt's final result, with a redacted copy of the
    /// response if the task's history keeps one.
    ///
    /// The result is `result_by_status`, unless the body is incomplete or fails `success_if`. A batch request
    /// carries several runs, and those that failed are recorded in `self.batch`.
    pub(super) async fn read(
        &self,
        mut response: Response<impl ResponseBody>,
        result_by_status: TargetAnswer,
        secrets: &Secrets,
        mut deadline: Pin<&mut Sleep>,
    ) -> (TargetAnswer, Option<Box<Captured>>) {
        let status = response.status().as_u16();
        let condition = self.condition(status);
        let needs_whole_body = condition.is_some() || self.batch.is_some();
        let bytes_max = bytes_to_read(needs_whole_body, secrets);
        let body = ReadBody::of(&mut response, bytes_max, deadline.as_mut()).await;

        let end = body.finish(response.body_mut(), deadline).await;
        if let Some(answer) = self.incomplete_success(status, end) {
            return (
                answer,
                self.copy_if_kept(&response, &body, Some(BodyFault::Incomplete), secrets),
            );
        }

        if let Some(batch) = &self.batch {
            batch.record_failed_runs(&body);
        }

        let rejection = condition.and_then(|condition| reason_to_reject(condition, &body));
        let captured = self.copy_if_kept(&response, &body, rejection, secrets);

        match rejection {
            Some(_) => (result_by_status.rejected(), captured),
            None => (result_by_status, captured),
        }
    }

    /// Returns a redacted copy of the response if the task's history keeps one. `rejection` is the reason why the body
    /// failed the task's `success_if` condition, if it did.
    fn copy_if_kept<B>(
        &self,
        response: &Response<B>,
        body: &ReadBody,
        rejection: Option<BodyFault>,
        secrets: &Secrets,
    ) -> Option<Box<Captured>> {
        if !self.keeps_response(response, rejection.is_some()) {
            return None;
        }
        Some(Box::new(self.redacted_copy(response, body, rejection, secrets)))
    }

    /// Builds the copy of a response for the task's history, shortened and without secrets. `rejection` is why the body
    /// failed the task's `success_if` condition, if it did.
    ///
    /// If the attempt failed with a 3xx status, the copy begins with the `Location` header, to show where the receiver
    /// has moved.
    fn redacted_copy<B>(
        &self,
        response: &Response<B>,
        body: &ReadBody,
        rejection: Option<BodyFault>,
        secrets: &Secrets,
    ) -> Captured {
        let status = response.status().as_u16();
        let has_failed = rejection.is_some() || !self.is_success(status);
        let is_failed_redirect = has_failed && response.status().is_redirection();
        let is_whole = body.read_result.is_ok();

        let (redacted, is_truncated) = match response.headers().get(LOCATION) {
            Some(location) if is_failed_redirect => redact_with_location(location, body, secrets),
            _ => secrets.redact(&body.bytes, CAPTURED_BYTES_MAX, is_whole),
        };

        let content_type = response.headers().get(CONTENT_TYPE);
        Captured::Response {
            status,
            content_type: content_type.map(|text| secrets.redact_text(text.as_bytes(), CAPTURED_TYPE_BYTES_MAX)),
            body: redacted.into(),
            is_truncated,
            rejection,
        }
    }
}

/// How much of a body to read: all of it within the size limit, or else only the start for the task's history.
fn bytes_to_read(needs_whole_body: bool, secrets: &Secrets) -> usize {
    if needs_whole_body {
        return ANSWER_BYTES_MAX;
    }

    // Read more than the history keeps, so that a secret that crosses the cut is still recognised and redacted.
    ANSWER_BYTES_MAX.min(CAPTURED_BYTES_MAX + secrets.lookahead_bytes())
}

/// Returns why `body` fails the task's `success_if` condition, or `None` if it passes. An incomplete body always fails.
fn reason_to_reject(condition: &SuccessIf, body: &ReadBody) -> Option<BodyFault> {
    match body.read_result {
        Ok(()) => condition.check(&body.bytes).err(),
        Err(fault) => Some(fault),
    }
}

/// Puts a redirect's `Location` line before its body, and redacts both. Returns the text, and whether it is truncated.
fn redact_with_location(location: &HeaderValue, body: &ReadBody, secrets: &Secrets) -> (Vec<u8>, bool) {
    // Cut the body at its first invalid UTF-8. A binary copy would be shown in Base64, including the location.
    let text = body.bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    let is_whole = body.read_result.is_ok() && text.len() == body.bytes.len();

    let location = secret::masked(&String::from_utf8_lossy(location.as_bytes()));
    let with_location = format!("Location: {location}\n{text}");
    secrets.redact(with_location.as_bytes(), CAPTURED_BYTES_MAX, is_whole)
}
