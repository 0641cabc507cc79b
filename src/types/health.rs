//! The health report of `GET /v1/health`: everything that needs a person's attention.

use std::cmp::Reverse;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::{ClusterProblem, if_understood};
use crate::json::{Timestamp, is_default};
use crate::language::Language;
use crate::named_enum;

/// Unfinished work and other problems, as far as the token may see them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct HealthReport {
    /// The overall status, which follows from the most severe finding.
    pub status: HealthStatus,
    /// The only namespace that the report covers. Omitted if it covers the whole cluster.
    #[serde(default, skip_serializing_if = "is_default")]
    pub namespace: Option<String>,
    /// The number of overdue runs and periods.
    pub overdue: u64,
    /// The number of open failures, including those whose tasks have expired.
    pub open_failures: u64,
    /// The findings, most severe first. Recurring tasks come before timers, and the newest troubles first.
    pub findings: Vec<HealthFinding>,
}

impl HealthReport {
    /// Sorts the findings, and derives the status and the totals from them.
    pub fn new(namespace: Option<String>, mut findings: Vec<HealthFinding>) -> Self {
        findings.sort_by_key(|finding| {
            // The most severe findings come first. Within one severity, tasks with periods come first, then other
            // recurring tasks, then one-shots, and then the findings that name no task.
            let names_no_task = finding.task.is_none();
            let sort_of_task = (finding.periods.is_empty(), !finding.recurring);
            (finding.severity, names_no_task, sort_of_task, Reverse(finding.began_at))
        });

        let status = match findings.first().map(|worst| worst.severity) {
            Some(FindingSeverity::Critical) => HealthStatus::Critical,
            Some(FindingSeverity::Warning | FindingSeverity::Unfinished) => HealthStatus::Warning,
            Some(FindingSeverity::Unknown) => HealthStatus::Unknown,
            Some(FindingSeverity::Note) | None => HealthStatus::Ok,
        };

        let total = |kind| -> u64 {
            let of_kind = findings.iter().filter(|finding| finding.kind == kind);
            of_kind.map(|finding| finding.count).sum()
        };
        Self {
            status,
            namespace,
            overdue: total(FindingKind::Overdue),
            // A failure that nobody has retried or resolved still counts after its task has expired.
            open_failures: total(FindingKind::OpenFailures) + total(FindingKind::ExpiredFailures),
            findings,
        }
    }
}

named_enum! {
    /// The overall status of a health report. `ok` only if everything could be read and nothing but notes was found.
    #[non_exhaustive]
    pub enum HealthStatus {
        /// Everything could be read, and nothing needs attention.
        Ok = "ok",
        /// Work is unfinished, or the cluster has a problem.
        Warning = "warning",
        /// Some tasks cannot run.
        Critical = "critical",
        /// No problem was found, but a part could not be read.
        #[serde(other)]
        Unknown = "unknown",
    }
}

named_enum! {
    /// `critical` and `warning` are faults of the cluster or its settings. `unfinished` is work that is overdue, has
    /// failed, or is at risk. `unknown` is a part that could not be read. A `note` does not affect the status.
    #[derive(PartialOrd, Ord)]
    #[non_exhaustive]
    pub enum FindingSeverity {
        /// Some tasks cannot run.
        Critical = "critical",
        /// Tasks run, but the cluster or its settings need attention.
        Warning = "warning",
        /// Work is overdue, has failed, or is at risk.
        Unfinished = "unfinished",
        /// A part of the report could not be read.
        Unknown = "unknown",
        /// Information that does not affect the status.
        Note = "note",
    }
}

named_enum! {
    /// The kind of problem that a finding reports. More kinds may be added.
    #[derive(PartialOrd, Ord)]
    #[non_exhaustive]
    pub enum FindingKind {
        /// Runs or periods that should be finished by now.
        Overdue = "overdue",
        /// Failures that nobody has retried or resolved.
        OpenFailures = "open_failures",
        /// Failures that were never retried or resolved, and whose tasks were removed at the end of their retention.
        ExpiredFailures = "expired_failures",
        /// Runs that wait for their next attempt, and are not overdue yet.
        Retrying = "retrying",
        /// One of the `problems` that `GET /v1/cluster` lists.
        Cluster = "cluster",
        /// A problem that only one node knows of, such as its certificate.
        Node = "node",
        /// A problem of the continuous backup or of a restore.
        Backup = "backup",
        /// An alert channel that fails.
        Channel = "channel",
        /// A holiday calendar that is reaching, or has passed, the last date that it covers.
        Calendar = "calendar",
        /// A callback target that a node's settings forbid it to call.
        BlockedTarget = "blocked_target",
        /// A flow that is paused or whose target does not respond.
        Flow = "flow",
        /// No alert rule covers a namespace with tasks, an overdue task, or the cluster.
        NoAlertRule = "no_alert_rule",
        /// Runs that finished after their deadline, without having been reported as overdue.
        FinishedLate = "finished_late",
        /// Work that was lost without an open failure: a dropped `on_result` notification, or a skipped run.
        LostWork = "lost_work",
        /// A task that needs a parent which is gone, or whose schedule has become coarser than its period.
        Task = "task",
        /// Creates that keep being refused.
        RefusedCreates = "refused_creates",
        /// A token that is in use, and expires soon or has expired.
        Token = "token",
        // serde requires this variant to be last.
        /// A part of the report that could not be read.
        #[serde(other)]
        Unknown = "unknown",
    }
}

impl FindingKind {
    /// Whether such a finding reports what has happened to runs, and leaves no work to watch.
    pub fn is_past(self) -> bool {
        matches!(self, Self::FinishedLate | Self::LostWork)
    }

    fn default_severity(self) -> FindingSeverity {
        match self {
            Self::Overdue
            | Self::OpenFailures
            | Self::ExpiredFailures
            | Self::Task
            | Self::RefusedCreates
            | Self::Token => FindingSeverity::Unfinished,
            Self::Retrying | Self::Flow | Self::NoAlertRule | Self::FinishedLate | Self::LostWork => {
                FindingSeverity::Note
            }
            Self::Unknown => FindingSeverity::Unknown,
            _ => FindingSeverity::Warning,
        }
    }
}

/// One entry of the health report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "the fields of the API")]
pub struct HealthFinding {
    /// The kind of problem.
    pub kind: FindingKind,
    /// How urgent the finding is.
    pub severity: FindingSeverity,
    /// The finding in English. The wording may change.
    pub message: String,
    /// The command that fixes the problem, or that shows the details you need to decide on a fix.
    #[serde(default, skip_serializing_if = "is_default")]
    pub command: Option<String>,
    /// The affected namespace. Omitted for a finding about the whole cluster.
    #[serde(default, skip_serializing_if = "is_default")]
    pub namespace: Option<String>,
    /// The affected task's id. Tasks that are not listed individually are summed up in a finding without `task`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub task: Option<String>,
    /// Whether the task is recurring.
    #[serde(default, skip_serializing_if = "is_default")]
    pub recurring: bool,
    /// The name of the channel, calendar, flow or node, the key of a transactional timer, or the first task that lost work.
    #[serde(default, skip_serializing_if = "is_default")]
    pub name: Option<String>,
    /// The number of affected runs or periods.
    #[serde(default, skip_serializing_if = "is_default")]
    pub count: u64,
    /// Whether more work may be affected than the report counts, because a scan of a large backlog lags.
    #[serde(default, skip_serializing_if = "is_default")]
    pub at_least: bool,
    /// The labels of the 8 oldest affected periods.
    #[serde(default, skip_serializing_if = "is_default")]
    pub periods: Vec<String>,
    /// The `webhook-id` of the oldest affected run.
    #[serde(default, skip_serializing_if = "is_default")]
    pub fire_id: Option<String>,
    /// When the oldest affected run was due. For a calendar, the last date that it covers, at midnight UTC. For runs
    /// that finished late or were lost, when the latest one ended. For a channel, when it began to fail.
    #[serde(default, skip_serializing_if = "is_default")]
    pub since: Option<Timestamp>,
    /// When a recurring task became overdue, or began to fail after its last success.
    #[serde(default, skip_serializing_if = "is_default")]
    pub began_at: Option<Timestamp>,
    /// Why the oldest affected run is unfinished, such as `retrying`, `paused` or `parent`. For a slow node, `disk` or `cpu`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub cause: Option<String>,
    /// How the last attempt ended, such as `http_503`. For a channel, its latest error.
    #[serde(default, skip_serializing_if = "is_default")]
    pub reason: Option<String>,
    /// The scheme, host and port of the affected runs' callback.
    #[serde(default, skip_serializing_if = "is_default")]
    pub target: Option<String>,
    /// The names of the alert rules that match the affected tasks.
    #[serde(default, skip_serializing_if = "is_default")]
    pub alert_rules: Vec<String>,
    /// Whether an affected task sets its own `overdue_after`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub has_deadline: bool,
    /// Whether an affected task is delivered at most once, so that a retry needs care.
    #[serde(default, skip_serializing_if = "is_default")]
    pub at_most_once: bool,
    /// The code and the values of `message`, for a problem that `GET /v1/cluster` lists too.
    #[serde(default, skip_serializing_if = "is_default", deserialize_with = "if_understood")]
    pub problem: Option<Box<ClusterProblem>>,
}

impl HealthFinding {
    /// Creates a finding with the default severity for `kind`, and with no details beyond `namespace` and `message`.
    pub fn new(kind: FindingKind, namespace: Option<&str>, message: impl Into<String>) -> Self {
        Self {
            kind,
            severity: kind.default_severity(),
            message: message.into(),
            command: None,
            namespace: namespace.map(str::to_owned),
            task: None,
            recurring: false,
            name: None,
            count: 0,
            at_least: false,
            periods: Vec::new(),
            fire_id: None,
            since: None,
            began_at: None,
            cause: None,
            reason: None,
            target: None,
            alert_rules: Vec::new(),
            has_deadline: false,
            at_most_once: false,
            problem: None,
        }
    }

    /// Creates a finding about the whole cluster, with the default severity for `kind`.
    pub fn of_problem(kind: FindingKind, problem: ClusterProblem) -> Self {
        let mut finding = Self::new(kind, None, problem.to_string());
        finding.problem = Some(Box::new(problem));
        finding
    }

    /// Returns the message in `language` if the finding has a `problem`, and otherwise in English.
    pub fn text(&self, language: Language) -> String {
        match &self.problem {
            Some(problem) => problem.text(language),
            None => self.message.clone(),
        }
    }

    /// Whether the finding is the note about a node's slow disk or lack of CPU time.
    pub fn is_slow_machine(&self) -> bool {
        self.kind == FindingKind::Node && matches!(self.cause.as_deref(), Some("disk" | "cpu"))
    }

    /// Whether a person should hear of the finding. `xcron check --strict` fails on exactly these findings.
    pub fn needs_attention(&self) -> bool {
        self.severity != FindingSeverity::Note || self.is_slow_machine()
    }
}

/// A request to close the failures whose tasks have expired.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
#[non_exhaustive]
pub struct ResolveExpired {
    /// Why the failed work need not be run again, in up to 256 characters. The audit log keeps the note.
    pub note: String,
}

/// The result of closing the failures whose tasks have expired.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ExpiredResolved {
    /// The number of failures that were closed.
    pub resolved: u64,
}
