//! The labels and visual styles for task health, run results and failure reasons. A *tone* is a colour with an icon.

use crate::arg::Arg;
use crate::format::grouped;
use crate::visit::Visit;
use xcron_types::runs::{Run, RunStatus};
use xcron_types::v1::{Health, Outcome, TaskInfo, Trigger, Verdict};

pub(crate) struct Badge {
    /// The CSS class and icon name: `good`, `bad`, `warn`, `busy`, `idle`, `paused` or `off`.
    pub(crate) tone: &'static str,
    pub(crate) text: String,
}

impl Badge {
    pub(crate) fn new(tone: &'static str, text: impl Into<String>) -> Self {
        let text = text.into();
        Self { tone, text }
    }
}

pub(crate) fn tone(verdict: impl Arg<Verdict>) -> &'static str {
    match verdict.value() {
        Verdict::Delivered => "good",
        Verdict::Failed => "bad",
        Verdict::Skipped | Verdict::Cancelled => "off",
    }
}

/// Whether an entry of a task's history is a real run. Two kinds of entry are not: an `on_result` notification, and a
/// future due time that an update of the task cancelled.
pub(crate) fn is_run(outcome: &Outcome) -> bool {
    let is_replaced = outcome.verdict == Verdict::Cancelled && outcome.due_at > outcome.at;
    outcome.trigger != Trigger::Result && !is_replaced
}

pub(crate) fn runs_of(task: &TaskInfo) -> Vec<&Outcome> {
    task.outcomes.iter().filter(|outcome| is_run(outcome)).collect()
}

impl Visit {
    /// Chooses the status badge for a task. The first matching arm wins, so that problems take precedence.
    pub(crate) fn health(&self, task: &TaskInfo) -> Badge {
        let has_recent_success = runs_of(task).iter().any(|run| run.verdict == Verdict::Delivered);
        let is_overdue = task.unfinished.overdue > 0;
        let has_open_failures = task.unfinished.open_failures > 0;

        match task.health {
            Health::Failing => Badge::new("bad", self.t("Failing")),
            _ if is_overdue => Badge::new("bad", self.t("Overdue")),
            // These two states would look fine, although an earlier failure still needs attention.
            Health::Scheduled | Health::Succeeded if has_open_failures => Badge::new("bad", self.t("Open failure")),
            Health::Scheduled if has_recent_success && task.definition.schedule.is_recurring() => {
                Badge::new("good", self.t("Healthy"))
            }
            Health::Running => Badge::new("busy", self.t("Running")),
            Health::Retrying => Badge::new("warn", self.t("Retrying")),
            Health::Paused => Badge::new("paused", self.t("Paused")),
            Health::Succeeded => Badge::new("good", self.t("Succeeded")),
            Health::Failed => Badge::new("bad", self.t("Failed")),
            Health::Skipped => Badge::new("off", self.t("Skipped")),
            // Any other scheduled task, or an unknown state.
            _ => Badge::new("idle", self.t("Scheduled")),
        }
    }

    pub(crate) fn verdict(&self, verdict: impl Arg<Verdict>) -> Badge {
        let text = match verdict.value() {
            Verdict::Delivered => self.t("Succeeded"),
            Verdict::Failed => self.t("Failed"),
            Verdict::Skipped => self.t("Skipped"),
            Verdict::Cancelled => self.t("Cancelled"),
        };
        Badge::new(tone(verdict), text)
    }

    pub(crate) fn in_progress(&self, status: impl Arg<RunStatus>) -> Badge {
        match status.value() {
            RunStatus::Retrying => Badge::new("warn", self.t("Retrying")),
            RunStatus::Running | RunStatus::Finished | RunStatus::Unknown => Badge::new("busy", self.t("Running")),
        }
    }

    pub(crate) fn run_status(&self, run: &Run) -> Badge {
        match run.verdict {
            Some(verdict) => self.verdict(verdict),
            None => self.in_progress(run.status),
        }
    }

    /// The label for what started a run. `None` for an ordinary scheduled run, which needs no label.
    pub(crate) fn trigger(&self, trigger: impl Arg<Trigger>) -> Option<String> {
        let text = match trigger.value() {
            Trigger::Manual => self.t("manual"),
            Trigger::Backfill => self.t("backfill"),
            Trigger::Redrive => self.t("manual retry"),
            Trigger::Result => self.t("result notification"),
            _ => return None,
        };
        Some(text.into())
    }

    /// A text summary of the dots that show a task's latest runs, such as "Last 5 runs: 4 succeeded, 1 failed".
    pub(crate) fn tally(&self, task: &TaskInfo) -> String {
        let runs = runs_of(task);
        let count = |verdict| grouped(runs.iter().filter(|run| run.verdict == verdict).count());
        let text = self.t("Last {} runs: {} succeeded, {} failed").with(runs.len());
        text.with(count(Verdict::Delivered)).with(count(Verdict::Failed)).into()
    }

    /// Translates an API reason code into a readable label. An unknown code is returned unchanged.
    pub(crate) fn reason(&self, reason: &str) -> String {
        if let Some(status) = reason.strip_prefix("http_") {
            return format!("HTTP {status}");
        }

        let label = match reason {
            "bad_url" => self.t("Invalid URL"),
            "dns" => self.t("DNS lookup failed"),
            "refused" => self.t("Connection refused"),
            "unreachable" => self.t("Host unreachable"),
            "tls" => self.t("TLS error"),
            "connect_timeout" => self.t("Connection timed out"),
            "connect" => self.t("Connection failed"),
            "timeout" => self.t("Timed out"),
            "reset" => self.t("Connection reset"),
            "bad_answer" => self.t("Invalid response"),
            "other" => self.t("No response"),
            "not_allowed" => self.t("Target not allowed"),
            "gone" => self.t("Ended by the target"),
            "misfire" | "missed" => self.t("Missed"),
            "overlap" => self.t("Previous run still in progress"),
            "unknown" => self.t("Result unknown"),
            "deleted" => self.t("Task deleted"),
            "updated" => self.t("Task updated"),
            "paused" => self.t("Task paused"),
            "grace" => self.t("Grace period exceeded"),
            "asked" => self.t("Skipped on request"),
            "rejected" => self.t("Response rejected"),
            "job_succeeded" => self.t("Job succeeded"),
            "job_failed" => self.t("Job failed"),
            "job_timeout" => self.t("Job timed out"),
            "heartbeat_lost" => self.t("Heartbeat lost"),
            "cancelled" => self.t("Cancelled on request"),
            "waiting_for_parent" => self.t("Waiting for another task"),
            "nothing_due" => self.t("No period was due"),
            "restored" => self.t("In doubt after a restore or an import"),
            other => return other.to_owned(),
        };
        label.into()
    }
}
