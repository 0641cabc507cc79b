//! Problems of the cluster, each with the command or the page that fixes it. The overview and the cluster page begin with these.

use crate::format::short;
use crate::status::Badge;
use crate::visit::Visit;
use xcron_types::cluster::{ClusterProblem, ClusterStatus, NodeStatus};
use xcron_types::language::Phrase;
use xcron_types::limits::CLOCK_OFFSET_MS_MAX;

/// The most severe first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Severity {
    /// The cluster cannot do all of its work.
    Critical,
    /// Work is not getting done.
    Error,
    Warning,
    /// It may pass by itself.
    Notice,
}

/// One row in the table of problems on the overview or the cluster page.
pub(crate) struct ProblemRow {
    pub(crate) severity: Severity,
    pub(crate) what: String,
    /// What a receiver has said, or an empty string.
    pub(crate) quote: String,
    /// The task that it is about.
    pub(crate) task: Option<String>,
    pub(crate) advice: Phrase<'static>,
    pub(crate) remedy: Remedy,
    /// The cluster problem that this row describes in its own words.
    pub(crate) subject: Option<Subject>,
}

/// Identifies a cluster problem, without the figures that differ between two readings of the status.
#[derive(PartialEq)]
pub(crate) enum Subject {
    DeadNode(String),
    FullDisk(String),
    WrongClock(String),
    StaleDirectory(String),
    NoLeader,
    Replicas,
    Other(ClusterProblem),
}

impl Subject {
    pub(crate) fn of(problem: &ClusterProblem) -> Self {
        match problem {
            ClusterProblem::NodeDead { node, .. } => Self::DeadNode(node.clone()),
            ClusterProblem::DiskFull { node } => Self::FullDisk(node.clone()),
            ClusterProblem::ClockSkew { node, .. } => Self::WrongClock(node.clone()),
            ClusterProblem::StaleDirectory { node, .. } => Self::StaleDirectory(node.clone()),
            ClusterProblem::NoLeader { .. } => Self::NoLeader,
            ClusterProblem::TooFewReplicas { .. } => Self::Replicas,
            other => Self::Other(other.clone()),
        }
    }

    pub(crate) fn is_faulty_node(&self) -> bool {
        matches!(self, Self::DeadNode(_) | Self::FullDisk(_) | Self::WrongClock(_))
    }
}

pub(crate) enum Remedy {
    Command(String),
    /// A command with placeholders, which is not for copying.
    Pattern(String),
    /// The advice is a link to this path.
    Page(String),
}

impl ProblemRow {
    pub(crate) fn new(severity: Severity, what: impl Into<String>, advice: Phrase<'static>, remedy: Remedy) -> Self {
        Self {
            severity,
            what: what.into(),
            quote: String::new(),
            task: None,
            advice,
            remedy,
            subject: None,
        }
    }

    fn about(mut self, subject: Subject) -> Self {
        self.subject = Some(subject);
        self
    }

    pub(crate) fn badge(&self, v: &Visit) -> Badge {
        match self.severity {
            Severity::Critical => Badge::new("critical", v.t("Critical")),
            Severity::Error => Badge::new("bad", v.t("Error")),
            Severity::Warning => Badge::new("warn", v.t("Warning")),
            Severity::Notice => Badge::new("idle", v.t("Notice")),
        }
    }
}

/// Empty exactly if the status has no problem.
pub(crate) fn of_cluster(v: &Visit, cluster: &ClusterStatus) -> Vec<ProblemRow> {
    let status = cluster;
    let mut found: Vec<ProblemRow> = status
        .nodes
        .iter()
        .filter_map(|node| of_node(v, cluster, node))
        .collect();
    if !found.is_empty() || status.problems.is_empty() {
        return found;
    }
    let eligible = status.nodes.iter().filter(|node| node.is_eligible());
    let peers: Vec<&str> = eligible.map(|node| node.peer.as_str()).collect();
    let show_status = Remedy::Command(format!("xcron cluster status {}", v.api_flag()));
    found.push(if peers.len() < status.copies_wanted {
        let what = v.t("Degraded: only {} of {} replicas can be placed.");
        let join = format!(
            "xcron serve --peer-listen IP:PORT --secret-file FILE --join {}",
            peers.join(",")
        );
        let what = what.with(peers.len()).with(status.copies_wanted);
        ProblemRow::new(
            Severity::Critical,
            what,
            v.t("Restart the stopped nodes, or add a node:"),
            Remedy::Pattern(join),
        )
        .about(Subject::Replicas)
    } else if status.unsettled() == 0 || status.has_impaired_node() {
        let problem = &cluster.problems()[0];
        let what = problem_text(v, problem);
        ProblemRow::new(Severity::Critical, what, v.t("To list all problems:"), show_status).about(Subject::of(problem))
    } else {
        let advice = v.t("This usually resolves itself. Do not stop any node until this command reports no problems:");
        ProblemRow::new(
            Severity::Warning,
            v.t("Some groups are missing a leader or a replica."),
            advice,
            show_status,
        )
    });
    found
}

/// Words a problem in the visitor's language and time zone.
pub(crate) fn problem_text(v: &Visit, problem: &ClusterProblem) -> String {
    v.times.localize_timestamps(&problem.text(v.locale.0))
}

fn of_node(v: &Visit, cluster: &ClusterStatus, node: &NodeStatus) -> Option<ProblemRow> {
    let (what, advice, remedy) = if node.is_missing() && v.is_behind_dev_proxy {
        (
            v.t("Node {} ({}) is down."),
            v.t("Restart it"),
            Remedy::Page("/cluster#dev".to_owned()),
        )
    } else if node.is_missing() && node.successor.is_none() {
        let advice = v.t("Restart it with the same data directory and arguments:");
        (
            v.t("Node {} ({}) is down."),
            advice,
            Remedy::Pattern("xcron serve --data DIR ...".to_owned()),
        )
    } else if node.alive && node.disk_reserve {
        let what = v.t("Node {} ({}) is low on disk space and is rejecting new tasks.");
        (
            what,
            v.t("Free up disk space, or delete tasks"),
            Remedy::Page(v.link_to("/tasks")),
        )
    } else if node.alive && node.clock_offset_ms.unsigned_abs() > CLOCK_OFFSET_MS_MAX {
        let what = v.t("Node {} ({}) has clock skew and is not running tasks.");
        (
            what,
            v.t("Run this on its host:"),
            Remedy::Command("timedatectl set-ntp true".to_owned()),
        )
    } else {
        return None;
    };
    let what = match cluster.names.get(&node.id) {
        Some(name) => what.with(name).with(format!("{}, {}", short(&node.id), node.api)),
        None => what.with(short(&node.id)).with(&node.api),
    };

    let subject = if !node.alive {
        Subject::DeadNode(node.id.clone())
    } else if node.disk_reserve {
        Subject::FullDisk(node.id.clone())
    } else {
        Subject::WrongClock(node.id.clone())
    };
    Some(ProblemRow::new(Severity::Critical, what, advice, remedy).about(subject))
}
