//! Formats attempts with their responses, errors and job reports. Text from a receiver or job is escaped, so that it
//! cannot control the terminal.

use crate::output::times::Times;
use xcron_types::fires::{Attempt, AttemptReport, ReportedStatus};
use xcron_types::text::{escaped, escaped_except};
use xcron_types::v1::AttemptResponse;

const EXCERPT_CHARS_MAX: usize = 120;

pub(super) fn reason(reason: &str, cause: Option<&str>) -> String {
    cause.map_or_else(|| reason.to_owned(), |cause| format!("{reason} ({cause})"))
}

/// The start of the last attempt's response, report or error, on one line. The table escapes control characters later.
pub(super) fn excerpt(log: &[Attempt]) -> String {
    let summary = log.last().map_or_default(Attempt::summary);
    let words = summary.lines().map(without_log_path).flat_map(str::split_whitespace);
    let line = words.collect::<Vec<_>>().join(" ");

    match line.char_indices().nth(EXCERPT_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &line[..end]),
        None => line,
    }
}

/// Drops the path of the worker's log file, which would leave no room for the error. Workers report that path
/// only as a part of their message.
fn without_log_path(line: &str) -> &str {
    line.split_once("; log: ").map_or(line, |(message, _)| message)
}

/// Formats one run: its heading, the details of each attempt, and an empty line.
pub(super) fn format_run(heading: &str, attempts: &[Attempt], times: &Times) -> String {
    let mut writer = AttemptWriter::default();
    writer.indented_line(0, heading);
    for attempt in attempts {
        writer.write_attempt(attempt, times);
    }
    writer.text + "\n"
}

#[derive(Default)]
struct AttemptWriter {
    text: String,
}

impl AttemptWriter {
    /// Appends a summary line for the attempt. Below it come its response or error, and the reports of its job.
    fn write_attempt(&mut self, attempt: &Attempt, times: &Times) {
        let number = attempt.attempt;
        let started_at = times.format(attempt.started_at);
        let reason = reason(&attempt.reason, attempt.cause.as_deref());
        let took_ms = attempt.took_ms;
        self.indented_line(
            1,
            &format!("attempt {number} at {started_at}: {reason} after {took_ms} ms"),
        );

        if let Some(response) = &attempt.response {
            self.write_response(response);
        }
        if let Some(error) = &attempt.error {
            match &error.address {
                Some(address) => self.indented_line(2, &format!("no response from {address}")),
                None => self.indented_line(2, "no response"),
            }
            self.quote(error.message.as_deref());
        }

        if let Some(report) = &attempt.report {
            self.write_report("report", report, times);
        }
        let has_final_report = attempt
            .report
            .as_ref()
            .is_some_and(|report| report.status != ReportedStatus::Running);
        if !has_final_report && let Some(reason) = &attempt.job_reason {
            self.indented_line(2, &format!("the job ended: {reason}"));
        }
        // A late report is a heartbeat or a final report that arrived after the job had ended.
        if let Some(report) = &attempt.late_report {
            self.write_report("late report", report, times);
        }
    }

    fn indented_line(&mut self, depth: usize, line: &str) {
        self.text.extend([&"  ".repeat(depth), &*escaped(line), "\n"]);
    }

    /// Appends text from a receiver or job, with `|` before each line, so that it cannot pass for the CLI's own output.
    fn quote(&mut self, text: Option<&str>) {
        for line in text.unwrap_or_default().lines() {
            self.text.extend(["    | ", &escaped_except(line, &['\t']), "\n"]);
        }
    }

    fn write_response(&mut self, response: &AttemptResponse) {
        let is_hidden = response.body.is_none() && response.body_base64.is_none();
        let status = format!("response {}", response.status);
        let facts = [
            Some(status.as_str()),
            response.content_type.as_deref(),
            response.body_base64.is_some().then_some("base64"),
            response.truncated.then_some("truncated"),
            is_hidden.then_some("the body requires the scope `write`"),
        ];
        self.indented_line(2, &facts.into_iter().flatten().collect::<Vec<_>>().join(", "));
        self.quote(response.body.as_deref().or(response.body_base64.as_deref()));
    }

    fn write_report(&mut self, name: &str, report: &AttemptReport, times: &Times) {
        let reported_at = times.format(report.at);
        let progress = match report.progress {
            Some(fraction) => format!(", {:.0}%", (fraction * 100.0).round()),
            None => String::new(),
        };

        self.indented_line(2, &format!("{name} at {reported_at}: {}{progress}", report.status));
        self.quote(report.message.as_deref());
        self.quote(report.output.as_deref());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const AT: &str = "2027-01-01T00:00:00.000Z";

    fn attempt(body: &str) -> [Attempt; 1] {
        let attempt = json!({
            "attempt": 1, "started_at": AT, "took_ms": 7, "reason": "http_202", "sent": true, "node": "a", "generation": 1,
            "log_index": 5,
            "response": {"status": 202, "content_type": "a/\u{202e}b", "body": body, "truncated": true},
            "late_report": {"at": AT, "status": "failed", "progress": 0.4, "message": "exit 3", "output": "a\rb\n"},
        });
        [serde_json::from_value(attempt).expect("an attempt")]
    }

    #[test]
    fn foreign_text_is_quoted_and_cannot_control_the_terminal() {
        let text = format_run("run", &attempt("\u{1b}[2Jx\r\nrun due: delivered"), &Times::default());
        let lines = [
            "run",
            &format!("  attempt 1 at {AT}: http_202 after 7 ms"),
            r"    response 202, a/\u202eb, truncated",
            r"    | \u001b[2Jx",
            "    | run due: delivered",
            &format!("    late report at {AT}: failed, 40%"),
            "    | exit 3",
            r"    | a\rb",
            "",
        ];
        assert_eq!(text.lines().collect::<Vec<_>>(), lines);
    }

    #[test]
    fn an_excerpt_is_one_short_line() {
        assert_eq!(excerpt(&attempt("{\n  \"a\": 1\n}")), r#"{ "a": 1 }"#);
        assert_eq!(excerpt(&attempt(&"账".repeat(300))), "账".repeat(120) + "…");
    }
}
