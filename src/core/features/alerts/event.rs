//! Builds alert events, which name the task and the run, and quote the receiver.
//!
//! All replicas must store identical events, whatever their library versions. URLs are therefore split as text rather
//! than parsed.

use crate::features::alerts::conditions::Finding;
use crate::features::alerts::message::{AlertEvent, EventKind, EventRun};
use crate::task::{AttemptDetail, Task, TaskState};
use xcron_types::limits::{ALERT_EXCERPT_BYTES_MAX, ALERT_TARGET_BYTES_MAX};

/// Marks where a text was cut.
const CUT: &str = "…";

/// Builds the alert event for `finding`, a rule condition that the task has met, with a count of 1 and an empty
/// excerpt.
pub fn describe(finding: Finding, at_ms: u64, task: &Task, state: &TaskState, run: Option<EventRun>) -> AlertEvent {
    AlertEvent {
        kind: finding.kind,
        at_ms,
        task: task.id.id().to_owned(),
        timezone: task.definition.timezone().map(str::to_owned),
        target: target(&task.definition.callback.url),
        run,
        count: 1,
        consecutive_failures: state.consecutive_failures(),
        elapsed_ms: finding.elapsed_ms,
        excerpt: String::new(),
        // Only a recovery needs this count, to warn that earlier failures still need attention.
        open_failures: if finding.kind == EventKind::Recovered {
            state.open_failures().count().try_into().unwrap_or(u16::MAX)
        } else {
            0
        },
        // A message about several events lists the prominent ones first, so that plain one-shots cannot crowd them out.
        is_prominent: state.is_recurring() || has_long_jobs(task),
    }
}

fn has_long_jobs(task: &Task) -> bool {
    task.definition.callback.completion().is_some()
}

/// The text that an alert quotes from an attempt: the start of the response or error. For a job, the excerpt is its
/// message and the end of its output, where a command says why it failed.
pub fn excerpt(detail: &AttemptDetail) -> String {
    let Some(report) = detail.report.as_ref().filter(|report| !report.output.trim().is_empty()) else {
        return head(detail.summary().trim(), ALERT_EXCERPT_BYTES_MAX);
    };
    let mut text = head(report.message.trim(), ALERT_EXCERPT_BYTES_MAX / 4);
    if !text.is_empty() {
        text.push('\n');
    }
    let room = ALERT_EXCERPT_BYTES_MAX - text.len();
    text + &tail(report.output.trim(), room)
}

fn head(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text.to_owned();
    }
    [&text[..text.floor_char_boundary(bytes_max - CUT.len())], CUT].concat()
}

fn tail(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text.to_owned();
    }
    [
        CUT,
        &text[text.ceil_char_boundary(text.len() + CUT.len() - bytes_max)..],
    ]
    .concat()
}

/// Returns only the scheme, host and port of `url`, because the rest may contain a secret.
pub(crate) fn target(url: &str) -> String {
    let (scheme, rest) = url.split_once(':').unwrap_or_default();
    let authority = rest.trim_start_matches(['/', '\\']).split(['/', '\\', '?', '#']).next();
    let host = authority.and_then(|authority| authority.rsplit('@').next());
    let target = format!("{scheme}://{}", host.unwrap_or_default());
    head(&target.to_ascii_lowercase(), ALERT_TARGET_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::task::{Captured, StoredReport};

    #[test]
    fn a_target_has_no_path_query_or_user() {
        for url in [
            "https://Api.example:8443/hook/secret",
            "https://api.example:8443?key=secret",
            "https://me:secret@api.example:8443#secret",
            "https:api.example:8443\\secret",
        ] {
            assert_eq!(target(url), "https://api.example:8443", "{url}");
        }
    }

    #[test]
    fn an_excerpt_has_the_start_of_a_response_and_the_end_of_an_output() {
        let long = format!("first{}last", "锁".repeat(1_000));
        let mut detail = AttemptDetail {
            captured: Some(Captured::Response {
                status: 500,
                content_type: None,
                body: long.clone().into(),
                is_truncated: false,
                rejection: None,
            }),
            ..AttemptDetail::default()
        };
        let response = excerpt(&detail);
        assert!(
            response.starts_with("first锁") && response.ends_with("锁…"),
            "{response}"
        );
        detail.report = Some(StoredReport {
            at_ms: 1,
            has_succeeded: Some(false),
            progress: None,
            message: "exit code 3".to_owned(),
            output: long + "\n",
        });
        let output = excerpt(&detail);
        assert!(
            output.starts_with("exit code 3\n…锁") && output.ends_with("锁last"),
            "{output}"
        );
        assert!(response.len().max(output.len()) <= ALERT_EXCERPT_BYTES_MAX);
    }
}
