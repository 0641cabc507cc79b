//! Problems of the cluster, each with the command or the page that fixes it. The overview and the cluster page begin with these.

use crate::format::short;
use crate::status::Badge;
use crate::visit::Visit;
use xcron_types::cluster::{ClusterStatus, NodeStatus};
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

pub(crate) struct Finding {
    pub(crate) severity: Severity,
    pub(crate) what: String,
    /// What a receiver has said, or an empty string.
    pub(crate) quote: String,
    /// The task that it is about.
    pub(crate) task: Option<String>,
    pub(crate) advice: Phrase<'static>,
    pub(crate) remedy: Remedy,
}

pub(crate) enum Remedy {
    Command(String),
    /// A command with placeholders, which is not for copying.
    Pattern(String),
    /// The advice is a link to this path.
    Page(String),
}

impl Finding {
    pub(crate) fn new(severity: Severity, what: impl Into<String>, advice: Phrase<'static>, remedy: Remedy) -> Self {
        Self {
            severity,
            what: what.into(),
            quote: String::new(),
            task: None,
            advice,
            remedy,
        }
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
pub(crate) fn of_cluster(v: &Visit, status: &ClusterStatus) -> Vec<Finding> {
    let mut found: Vec<Finding> = status.nodes.iter().filter_map(|node| of_node(v, node)).collect();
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
        Finding::new(
            Severity::Critical,
            what,
            v.t("Restart the stopped nodes, or add a node:"),
            Remedy::Pattern(join),
        )
    } else if status.unsettled() == 0 || status.has_impaired_node() {
        let what = v.times.in_text(&v.locale.problem(&status.problems[0]));
        Finding::new(Severity::Critical, what, v.t("To list all problems:"), show_status)
    } else {
        let advice = v.t("This usually resolves itself. Do not stop any node until this command reports no problems:");
        Finding::new(
            Severity::Warning,
            v.t("Some groups are missing a leader or a replica."),
            advice,
            show_status,
        )
    });
    found
}

fn of_node(v: &Visit, node: &NodeStatus) -> Option<Finding> {
    let (what, advice, remedy) = if node.is_missing() && v.is_dev {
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
            Remedy::Page(v.to("/tasks")),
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
    let what = what.with(short(&node.id)).with(&node.api);
    Some(Finding::new(Severity::Critical, what, advice, remedy))
}
