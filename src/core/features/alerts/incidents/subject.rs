//! What a trouble or an incident is about.

use serde::{Deserialize, Serialize};

use xcron_types::health::{FindingKind, HealthFinding};
use xcron_types::id::TaskKey;

/// Follows the namespace in the key of a subject that is outside the rule's namespace. No id or origin contains it.
const NAMESPACE_END: char = '\0';

/// Variants are stored by position, so add new ones only at the end.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Subject {
    /// A recurring task, by its id.
    Task(String),
    /// The one-shots whose callbacks have this scheme, host and port, and the recurring tasks there for which the log
    /// has no room.
    Target(String),
    /// Findings of the health report that are not about runs, by a key that leaves out their changing texts.
    HealthProblem(String),
    /// Everything else for which the log has no room.
    Others,
}

/// The key of a task or target. `other_namespace` is `None` in the rule's own namespace.
pub(super) fn key(other_namespace: Option<&str>, name: &str) -> String {
    match other_namespace {
        Some(namespace) => format!("{namespace}{NAMESPACE_END}{name}"),
        None => name.to_owned(),
    }
}

/// Whether the finding says that the node with the id in its `name` is down, or is refused.
pub(super) fn is_absent_node(finding: &HealthFinding) -> bool {
    let cause = finding.cause.as_deref().unwrap_or_default();
    finding.kind == FindingKind::Node && cause.starts_with("absent:")
}

/// Whether a finding about runs sums up recurring tasks for which the health report has no room.
pub(super) fn counts_unlisted_tasks(finding: &HealthFinding) -> bool {
    finding.recurring && finding.task.is_none()
}

impl Subject {
    /// The subject of a finding about runs.
    pub(super) fn of_runs(finding: &HealthFinding, rule_namespace: &str) -> Self {
        let other_namespace = finding.namespace.as_deref().filter(|name| *name != rule_namespace);
        match (&finding.task, &finding.target) {
            (Some(task), _) if finding.recurring => Self::Task(key(other_namespace, task)),
            (_, Some(target)) => Self::Target(key(other_namespace, target)),
            _ => Self::Others,
        }
    }

    /// The subject of any other finding. Findings with one `cause` share a subject, whichever nodes they name.
    pub(super) fn of_problem(finding: &HealthFinding) -> Self {
        // A node that is down causes problems of the cluster, and both are one incident.
        if is_absent_node(finding) {
            return Self::HealthProblem(format!("{}///", FindingKind::Cluster));
        }

        let detail = finding.cause.as_deref().or(finding.name.as_deref());
        let parts = [finding.namespace.as_deref(), finding.task.as_deref(), detail].map(Option::unwrap_or_default);
        Self::HealthProblem(format!("{}/{}", finding.kind, parts.join("/")))
    }

    pub(super) fn is_task(&self) -> bool {
        matches!(self, Self::Task(_))
    }

    /// Whether the subject is a single absent node, as a stored log may have. The cluster's subject has replaced it.
    pub(super) fn is_obsolete(&self) -> bool {
        matches!(self, Self::HealthProblem(key) if key.starts_with("node///absent:"))
    }

    /// A short stand-in for a task's key, which can be long.
    pub(super) fn digest(&self) -> String {
        let Self::Task(key) = self else { return String::new() };
        let TaskKey(hash) = TaskKey::of(key.as_bytes());
        format!("{:x}", u128::from_be_bytes(hash) >> 80)
    }

    /// The subject's namespace, unless that is the rule's own or the subject has none.
    pub(super) fn other_namespace(&self, rule_namespace: &str) -> Option<&str> {
        let namespace = match self {
            Self::Task(key) | Self::Target(key) => key.split_once(NAMESPACE_END)?.0,
            Self::HealthProblem(key) => key.split('/').nth(1)?,
            Self::Others => return None,
        };
        (!namespace.is_empty() && namespace != rule_namespace).then_some(namespace)
    }

    /// A task's id, or a target's host and port. Empty for other subjects.
    pub(super) fn name(&self) -> &str {
        let (Self::Task(key) | Self::Target(key)) = self else {
            return "";
        };
        let name = key.split_once(NAMESPACE_END).map_or(key.as_str(), |(_, name)| name);
        name.split_once("://").map_or(name, |(_scheme, host)| host)
    }
}
