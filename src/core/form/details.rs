//! Converts an attempt, with its response and the reports of its job, into the types of the API.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::features::jobs::reason_of;
use crate::reason::Reason;
use crate::task::secret::UrlVisibility;
use crate::task::{AttemptDetail, AttemptRecord, BodyFault, Captured, StoredReport, TaskState};
use xcron_types::fires::{Attempt, AttemptReport, ReportedStatus};
use xcron_types::id::NodeHex;
use xcron_types::json::Timestamp;
use xcron_types::v1::{AttemptError, AttemptResponse};

/// Converts an attempt to its API form.
///
/// `visibility` says whether the client may see secrets, in URLs or anywhere else. If not, response bodies, error
/// messages and the text of a job's reports are omitted, because they could contain some.
fn attempt(record: &AttemptRecord, detail: Option<&AttemptDetail>, visibility: UrlVisibility) -> Attempt {
    let result = convert_result(detail, visibility);

    // The worker of a long job reports its result. A late report is one that came after the job had its outcome.
    let report = detail.and_then(|detail| detail.report.as_ref());
    let late_report = detail.and_then(|detail| detail.late_report.as_ref());

    // If the response's body failed a check, that is the cause of the failure.
    let cause = result.body_fault.map(BodyFault::name).or(record.reason.cause());
    let ended_ms = record.at_ms;

    Attempt {
        attempt: record.number,
        started_at: Timestamp::from_millis(ended_ms.saturating_sub(record.took_ms)),
        took_ms: record.took_ms,
        reason: record.reason.name().into_owned(),
        cause: cause.map(str::to_owned),
        job_reason: None,
        sent: record.is_sent,
        node: NodeHex(record.node).to_string(),
        generation: record.generation,
        log_index: record.log_index,
        response: result.response,
        error: result.error,
        report: report.map(|report| convert_report(report, visibility)),
        late_report: late_report.map(|report| convert_report(report, visibility)),
    }
}

/// Converts the attempts of one run, and says how the long job of each has ended. `run_reason` is the reason of the
/// run's outcome, if it has one.
pub fn attempts<'d>(
    records: &[AttemptRecord],
    detail_of: impl Fn(&AttemptRecord) -> Option<&'d AttemptDetail>,
    state: &TaskState,
    run_reason: Option<Reason>,
    visibility: UrlVisibility,
) -> Vec<Attempt> {
    let is_about_job = |reason: &Reason| {
        matches!(
            reason,
            Reason::JobSucceeded | Reason::JobFailed | Reason::JobTimeout | Reason::HeartbeatLost
        )
    };

    let mut log = Vec::new();
    for record in records {
        let detail = detail_of(record);

        // A task remembers only its latest jobs. For older ones, a final report or the run's outcome may tell.
        let mut ended_jobs = state.jobs.ended().iter();
        let remembered = ended_jobs.rfind(|job| job.fire == record.fire && job.attempt == record.number);
        let reported = detail.and_then(|detail| reason_of(detail.report.as_ref()?));
        let of_run = run_reason.filter(|reason| is_about_job(reason) && records.last() == Some(record));
        let job_reason = remembered.map(|job| job.reason).or(reported).or(of_run);

        let mut shown = attempt(record, detail, visibility);
        shown.job_reason = job_reason.map(|reason| reason.name().into_owned());
        log.push(shown);
    }
    log
}

/// The API form of what came back from an attempt: a response or an error. Both are `None` if nothing was stored.
struct ApiResult {
    response: Option<AttemptResponse>,
    error: Option<AttemptError>,
    /// The check that the response's body failed, if any.
    body_fault: Option<BodyFault>,
}

/// Converts the response or error in an attempt's stored `detail` to its API form.
fn convert_result(detail: Option<&AttemptDetail>, visibility: UrlVisibility) -> ApiResult {
    let stored_result = detail.and_then(|detail| detail.captured.as_ref());
    let (response, error, body_fault) = captured(stored_result, visibility);
    ApiResult {
        response,
        error,
        body_fault,
    }
}

/// Converts the stored result of an attempt to its API form. With [`UrlVisibility::Masked`], the response's body and
/// the error's message are omitted, because they could contain secrets.
///
/// Returns the response, the error if no response came, and the reason if the response's body failed a check.
pub fn captured(
    stored: Option<&Captured>,
    visibility: UrlVisibility,
) -> (Option<AttemptResponse>, Option<AttemptError>, Option<BodyFault>) {
    let shows_text = visibility.shows_text();
    match stored {
        Some(Captured::Response {
            status,
            content_type,
            body,
            is_truncated,
            rejection,
        }) => {
            let (body, body_base64) = if shows_text {
                match str::from_utf8(body) {
                    Ok(text) => (Some(text.to_owned()), None),
                    Err(_) => (None, Some(STANDARD.encode(body))),
                }
            } else {
                (None, None)
            };

            let mut response = AttemptResponse::default();
            response.status = *status;
            response.content_type.clone_from(content_type);
            response.body = body;
            response.body_base64 = body_base64;
            response.truncated = *is_truncated;
            (Some(response), None, *rejection)
        }
        Some(Captured::Error { message, address }) => {
            let mut error = AttemptError::default();
            error.message = shows_text.then(|| message.clone());
            error.address.clone_from(address);
            (None, Some(error), None)
        }
        None => (None, None, None),
    }
}

/// Converts a job's report to its API form. Its message and output are omitted unless the client may see secrets.
fn convert_report(stored: &StoredReport, visibility: UrlVisibility) -> AttemptReport {
    let shows_text = visibility.shows_text();
    let text = |text: &String| (shows_text && !text.is_empty()).then(|| text.clone());
    AttemptReport {
        at: Timestamp::from_millis(stored.at_ms),
        status: match stored.has_succeeded {
            None => ReportedStatus::Running,
            Some(true) => ReportedStatus::Succeeded,
            Some(false) => ReportedStatus::Failed,
        },
        progress: stored.progress.map(|millionths| f64::from(millionths) / 1e6),
        message: text(&stored.message),
        output: text(&stored.output),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::reason::Reason;
    use crate::task::FireKey;

    fn shown(captured: Captured, visibility: UrlVisibility) -> Value {
        let record = AttemptRecord {
            fire: FireKey::scheduled(1),
            number: 1,
            at_ms: 9,
            took_ms: 2,
            node: 1,
            generation: 1,
            reason: Reason::Rejected(200),
            is_sent: true,
            log_index: 1,
        };
        let report = StoredReport {
            at_ms: 0,
            has_succeeded: Some(false),
            progress: Some(400_000),
            message: "hush".to_owned(),
            output: "hush!".to_owned(),
        };
        let detail = AttemptDetail {
            captured: Some(captured),
            report: Some(report.clone()),
            late_report: Some(report),
        };
        json!(attempt(&record, Some(&detail), visibility))
    }

    fn response(body: &'static [u8]) -> Captured {
        Captured::Response {
            status: 200,
            content_type: None,
            body: body.into(),
            is_truncated: false,
            rejection: Some(BodyFault::NotJson),
        }
    }

    #[test]
    fn a_body_is_text_if_it_is_utf_8_and_otherwise_base64() {
        let text = shown(response("账".as_bytes()), UrlVisibility::Whole);
        assert_eq!(
            text["response"],
            json!({"status": 200, "body": "账", "truncated": false})
        );
        assert_eq!(text["cause"], "not_json");
        let at = "1970-01-01T00:00:00.000Z";
        let report = json!({"at": at, "status": "failed", "progress": 0.4, "message": "hush", "output": "hush!"});
        assert_eq!([&text["report"], &text["late_report"]], [&report; 2]);
        let binary = shown(response(b"\xff"), UrlVisibility::Whole);
        assert_eq!(
            binary["response"],
            json!({"status": 200, "body_base64": "/w==", "truncated": false})
        );
    }

    #[test]
    fn a_reader_sees_no_text_of_a_target_or_a_job() {
        let error = Captured::Error {
            message: "hush".to_owned(),
            address: None,
        };
        for captured in [response(b"hush"), response(b"\xff"), error] {
            let text = shown(captured, UrlVisibility::Masked).to_string();
            assert!(!text.contains("hush") && !text.contains("body"), "{text}");
            assert!(text.contains(r#""progress":0.4"#), "{text}");
        }
    }
}
