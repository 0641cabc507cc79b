//! What is wrong, each with the command or the page that mends it. The overview and the page of the cluster begin with these.

use crate::dashboard::flows::Flow;
use crate::dashboard::model::{FailedFire, Task, filter_of, short};
use crate::dashboard::visit::Visit;
use xcron_cluster::admin::status::{ClusterStatus, NodeStatus};
use xcron_types::language::Phrase;
use xcron_types::limits::CLOCK_OFFSET_MS_MAX;

/// The page of the flows has all of them.
const FLOWS_NAMED: usize = 3;
/// A fire that has no result so long after its time is a finding: longer than the default timeout of an attempt.
const OVERDUE_MS: u64 = 15_000;

pub(super) struct Finding {
    pub(super) what: Phrase<'static>,
    pub(super) advice: Phrase<'static>,
    pub(super) remedy: Remedy,
}

pub(super) enum Remedy {
    Command(String),
    /// The advice is a link to this path.
    Page(String),
}

/// Empty exactly if the status has no problem.
pub(super) fn of_cluster(v: &Visit, status: &ClusterStatus) -> Vec<Finding> {
    let mut found: Vec<Finding> = status.nodes.iter().filter_map(|node| of_node(v, node)).collect();
    if !found.is_empty() || status.problems.is_empty() {
        return found;
    }
    let able: Vec<&NodeStatus> = status
        .nodes
        .iter()
        .filter(|node| (node.alive || node.responds) && !node.draining)
        .collect();
    let peers: Vec<&str> = able.iter().map(|node| node.peer.as_str()).collect();
    found.push(if able.len() < status.copies_wanted {
        Finding {
            what: v
                .t("Every task should be on {} nodes; nodes that can hold it: {}.")
                .with(status.copies_wanted)
                .with(able.len()),
            advice: v.t("Start the stopped nodes again, or add one:"),
            remedy: Remedy::Command(format!(
                "xcron serve --peer-listen IP:PORT --secret-file FILE --join {}",
                peers.join(",")
            )),
        }
    } else if let Some(problem) = status.problems.first().filter(|_| status.has_impaired_node()) {
        Finding {
            what: v.t("The cluster reports: {}.").with(problem),
            advice: v.t("This lists all problems:"),
            remedy: Remedy::Command(format!("xcron cluster status {}", v.api_flag())),
        }
    } else {
        Finding {
            what: v.t("Some groups lack a leader or a copy."),
            advice: v.t("This usually ends by itself. Stop no node until this finds nothing wrong:"),
            remedy: Remedy::Command(format!("xcron cluster status {}", v.api_flag())),
        }
    });
    found
}

fn of_node(v: &Visit, node: &NodeStatus) -> Option<Finding> {
    let command = |text: &str| Remedy::Command(text.to_owned());
    let (what, advice, remedy) = if node.is_missing() && v.is_dev {
        (
            v.t("Node {} ({}) is lost."),
            v.t("Start it with its button"),
            Remedy::Page("#dev".to_owned()),
        )
    } else if node.is_missing() && node.successor.is_none() {
        let advice = v.t("Start it again, with its data directory and its old arguments:");
        (
            v.t("Node {} ({}) is lost."),
            advice,
            command("xcron serve --data DIR ..."),
        )
    } else if node.alive && node.disk_reserve {
        let what = v.t("The disk of node {} ({}) is nearly full: it refuses new tasks.");
        (
            what,
            v.t("Make room on it, or delete tasks"),
            Remedy::Page(v.to("/tasks")),
        )
    } else if node.alive && node.clock_offset_ms.unsigned_abs() > CLOCK_OFFSET_MS_MAX {
        let what = v.t("The clock of node {} ({}) is wrong: it fires nothing.");
        (what, v.t("On its machine:"), command("timedatectl set-ntp true"))
    } else {
        return None;
    };
    Some(Finding {
        what: what.with(short(&node.id)).with(&node.api),
        advice,
        remedy,
    })
}

/// What the status of the cluster does not show, such as a jump of this node's clock, or what the viewer may not see there.
pub(super) fn of_unready(v: &Visit, reason: &str) -> Finding {
    Finding {
        what: v.t("This node is not ready: {}.").with(reason),
        advice: v.t("Look again"),
        remedy: Remedy::Page(v.to("/")),
    }
}

pub(super) fn of_overdue(v: &Visit, first: &Task) -> Option<Finding> {
    let start = first.next_start_at.or(first.next_due_at)?;
    (start.0 + OVERDUE_MS < v.api.context.clock.wall_ms()).then(|| Finding {
        what: v
            .t("The task {} is due since {}, and has no result yet.")
            .with(&first.id)
            .with(start.text()),
        advice: v.t("See why"),
        remedy: Remedy::Page(v.task(&first.id, "")),
    })
}

/// Those of the visit's namespace, and then the other namespaces.
pub(super) fn of_flows(v: &Visit, flows: &[Flow]) -> Vec<Finding> {
    let finding = |flow: &Flow| {
        let (what, advice, path) = if flow.paused.is_some() {
            (
                v.t("{} is paused: its callbacks wait."),
                v.t("Resume it"),
                v.to("/flows"),
            )
        } else if flow.activity.breaker == "open" {
            (
                v.t("{} did not answer its last callbacks."),
                v.t("Pause it until it is repaired"),
                v.to("/flows"),
            )
        } else if flow.activity.failing {
            (
                v.t("The latest callback to {} has failed."),
                v.t("See why"),
                v.tasks(filter_of(&flow.name), &flow.name),
            )
        } else {
            return None;
        };
        Some(Finding {
            what: what.with(&flow.name),
            advice,
            remedy: Remedy::Page(path),
        })
    };
    let others = v.activity.iter().flat_map(|activity| &activity.namespaces);
    let others = others
        .filter(|other| other.failing && other.name != v.namespace())
        .map(|other| Finding {
            what: v.t("Callbacks fail in the namespace {}.").with(&other.name),
            advice: v.t("Switch to it"),
            remedy: Remedy::Page(format!("/?namespace={}", other.name)),
        });
    flows
        .iter()
        .filter_map(finding)
        .take(FLOWS_NAMED)
        .chain(others.take(FLOWS_NAMED))
        .collect()
}

pub(super) fn of_failed(v: &Visit, first: &FailedFire, since: &str) -> Finding {
    Finding {
        what: v
            .t("Fires have failed in the last hour, the first of the task {} ({}).")
            .with(&first.task)
            .with(&first.reason),
        advice: v.t("Send them again"),
        remedy: Remedy::Page(v.to(format!("/failed?since={since}"))),
    }
}
