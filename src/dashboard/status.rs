//! The labels and visual styles for task health, the states of runs and failure reasons. A *tone* is a colour with an icon.
//!
//! The API says which state a run is in. No page derives one from a verdict.

use std::collections::BTreeSet;

use crate::arg::Arg;
use crate::format::grouped;
use crate::visit::Visit;
use xcron_types::fires::{Attempt, FireInProgress};
use xcron_types::language::Phrase;
use xcron_types::runs::Stats;
use xcron_types::v1::{FailureResolution, Health, Outcome, ResolvedBy, RunState, TaskInfo, Trigger, Verdict};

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

/// The number of runs in one state, for a legend or a chart.
pub(crate) struct Total {
    pub(crate) tone: &'static str,
    pub(crate) count: u64,
    /// The state's name, as it follows a number.
    pub(crate) word: String,
}

/// Joins totals into a text such as "4 succeeded, 1 failed".
pub(crate) fn in_words(totals: &[Total]) -> String {
    let parts = totals
        .iter()
        .map(|total| format!("{} {}", grouped(total.count), total.word));
    parts.collect::<Vec<_>>().join(", ")
}

pub(crate) fn tone(state: impl Arg<RunState>) -> &'static str {
    match state.value() {
        RunState::Succeeded | RunState::Repaired => "good",
        RunState::Failed | RunState::InDoubt => "bad",
        RunState::Retrying | RunState::Stopping => "warn",
        RunState::Running => "busy",
        _ => "off",
    }
}

/// Whether an entry of a task's history is a real run. Two kinds of entry are not: an `on_result` notification, and a
/// future due time that an update of the task cancelled.
pub(crate) fn is_run(outcome: &Outcome) -> bool {
    let is_replaced = outcome.verdict == Verdict::Cancelled && outcome.due_at > outcome.at;
    outcome.trigger != Trigger::Result && !is_replaced
}

/// Whether an edit has cancelled a run before its due time, and a later edit has brought that due time back.
pub(crate) fn is_scheduled_again(outcome: &Outcome, task: &TaskInfo) -> bool {
    outcome.verdict == Verdict::Cancelled && outcome.attempts == 0 && task.next_due_at == Some(outcome.due_at)
}

/// Keeps one entry for each run, the first, and drops the entries that are not runs. A manual retry gives its run
/// another entry with the same id.
pub(crate) fn distinct_runs<T>(newest_first: impl IntoIterator<Item = T>, outcome: fn(&T) -> &Outcome) -> Vec<T> {
    let mut seen_ids = BTreeSet::new();
    let is_new_run = |entry: &T| {
        let outcome = outcome(entry);
        is_run(outcome) && outcome.fire_id.clone().is_none_or(|id| seen_ids.insert(id))
    };
    newest_first.into_iter().filter(is_new_run).collect()
}

/// The task's latest runs, oldest first.
pub(crate) fn runs_of(task: &TaskInfo) -> Vec<&Outcome> {
    let mut runs = distinct_runs(task.outcomes.iter().rev(), |outcome| outcome);
    runs.reverse();
    runs
}

/// The number of these runs that a total shows under `state`. As in the API's counts, repaired runs have succeeded.
pub(crate) fn count_runs<'r>(runs: impl IntoIterator<Item = &'r Outcome>, state: RunState) -> u64 {
    let counts_as = |run: &Outcome| match run.run_state() {
        RunState::Repaired => RunState::Succeeded,
        other => other,
    };
    let matching = runs.into_iter().filter(|run| counts_as(run) == state);
    matching.map(|run| run.dues).sum()
}

impl Visit {
    /// Chooses the status badge for a task. The first matching arm wins, so that problems take precedence.
    pub(crate) fn health(&self, task: &TaskInfo) -> Badge {
        if let Some(state) = task.state_beyond_health() {
            return self.run_state(state);
        }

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

    pub(crate) fn run_state(&self, state: impl Arg<RunState>) -> Badge {
        let state = state.value();
        let text = match state {
            RunState::Running => self.t("Running"),
            RunState::Retrying => self.t("Retrying"),
            RunState::Stopping => self.t("Stopping"),
            RunState::Succeeded => self.t("Succeeded"),
            RunState::Repaired => self.t("Repaired"),
            RunState::Failed => self.t("Failed"),
            RunState::InDoubt => self.t("In doubt"),
            RunState::Resolved => self.t("Resolved"),
            RunState::Closed => self.t("Repaired or resolved"),
            RunState::Skipped => self.t("Skipped"),
            RunState::Cancelled => self.t("Cancelled"),
            _ => self.t("Result unknown"),
        };
        Badge::new(tone(state), text)
    }

    /// The badge for an entry of a task's history. A call to `on_result` is not a run, and must not look like one.
    pub(crate) fn outcome_state(&self, outcome: &Outcome) -> Badge {
        match (outcome.trigger, outcome.verdict) {
            (Trigger::Result, Verdict::Delivered) => Badge::new("off", self.t("Notified")),
            (Trigger::Result, _) => Badge::new("warn", self.t("Not notified")),
            _ => self.run_state(outcome.run_state()),
        }
    }

    pub(crate) fn in_progress(&self, run: &FireInProgress) -> Badge {
        self.run_state(RunState::from(run.status))
    }

    /// The totals of a legend, in the order of a chart's segments. Only successes and failures are included if they are zero.
    pub(crate) fn totals(&self, count: impl Fn(RunState) -> u64) -> Vec<Total> {
        let states = [
            RunState::Succeeded,
            RunState::Failed,
            RunState::InDoubt,
            RunState::Running,
            RunState::Retrying,
            RunState::Stopping,
            RunState::Resolved,
            RunState::Closed,
            RunState::Skipped,
            RunState::Cancelled,
        ];

        let mut totals = Vec::new();
        for state in states {
            let count = count(state);
            if count > 0 || matches!(state, RunState::Succeeded | RunState::Failed) {
                let Badge { tone, text } = self.run_state(state);
                let word = text.to_lowercase();
                totals.push(Total { tone, count, word });
            }
        }
        totals
    }

    pub(crate) fn totals_of_stats(&self, stats: &Stats) -> Vec<Total> {
        self.totals(|state| stats.count(state))
    }

    /// Says how a run's failure was closed.
    pub(crate) fn resolution(&self, resolution: &FailureResolution) -> Phrase<'static> {
        match resolution.by {
            ResolvedBy::Redrive => self.t("A retry has done this run's work."),
            ResolvedBy::Backfill => self.t("A backfill has done this run's work."),
            ResolvedBy::LaterRun => self.t("A later run has done this run's work."),
            ResolvedBy::LateSuccess => self.t("This run has succeeded after all."),
            _ => self.t("Resolved."),
        }
    }

    /// How an attempt has ended. If it started a long job, that is how the job has ended, not the response 202.
    pub(crate) fn attempt_result(&self, attempt: &Attempt) -> String {
        match &attempt.job_reason {
            Some(reason) => self.reason(reason),
            None => self.reason(&attempt.reason),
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
        let totals = self.totals(|state| count_runs(runs.iter().copied(), state));
        self.t("Last {} runs: {}")
            .with(runs.len())
            .with(in_words(&totals))
            .into()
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
