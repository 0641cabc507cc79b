//! The cause that an incident is about.

use serde::{Deserialize, Serialize};

use xcron_types::health::HealthFinding;

/// Variants are stored by position, so add new ones only at the end.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Subject {
    /// A recurring task, by its id.
    Task(String),
    /// The one-shots whose callbacks have this scheme, host and port.
    Target(String),
    /// Findings of the health report that are not about runs, by a key that leaves out their changing texts.
    HealthProblem(String),
    /// Everything for which the log has no room.
    Others,
}

impl Subject {
    /// The subject of a finding about runs.
    pub(super) fn of_runs(finding: &HealthFinding) -> Self {
        match (&finding.task, &finding.target) {
            (Some(task), _) if finding.recurring => Self::Task(task.clone()),
            (_, Some(target)) => Self::Target(target.clone()),
            _ => Self::Others,
        }
    }

    /// The subject of any other finding. Findings with one `cause` share a subject, whichever nodes they name.
    pub(super) fn of_problem(finding: &HealthFinding) -> Self {
        let detail = finding.cause.as_deref().or(finding.name.as_deref());
        let parts = [finding.namespace.as_deref(), finding.task.as_deref(), detail].map(Option::unwrap_or_default);
        Self::HealthProblem(format!("{}/{}", finding.kind, parts.join("/")))
    }
}
