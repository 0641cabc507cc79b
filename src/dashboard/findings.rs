//! Problems, each with the command or the page that fixes it. The overview and the cluster page begin with these.

use crate::format::{TimestampExt, filter_of, short};
use crate::list::List;
use crate::visit::Visit;
use xcron_types::alerts::Channel;
use xcron_types::calendars::Calendar;
use xcron_types::cluster::{ClusterStatus, NodeStatus};
use xcron_types::fires::FailedFire;
use xcron_types::flows::Flow;
use xcron_types::json::Timestamp;
use xcron_types::language::Phrase;
use xcron_types::limits::CLOCK_OFFSET_MS_MAX;
use xcron_types::tasks::Task;

/// The page of the flows has all of them.
const FLOWS_NAMED: usize = 3;
/// A run is overdue if it has no result after this time, which is longer than the default timeout of an attempt.
const OVERDUE_MS: u64 = 15_000;

pub(crate) struct Finding {
    pub(crate) what: Phrase<'static>,
    pub(crate) advice: Phrase<'static>,
    pub(crate) remedy: Remedy,
}

pub(crate) enum Remedy {
    Command(String),
    /// The advice is a link to this path.
    Page(String),
}

/// Empty exactly if the status has no problem.
pub(crate) fn of_cluster(v: &Visit, status: &ClusterStatus) -> Vec<Finding> {
    let mut found: Vec<Finding> = status.nodes.iter().filter_map(|node| of_node(v, node)).collect();
    if !found.is_empty() || status.problems.is_empty() {
        return found;
    }
    let eligible = status.nodes.iter().filter(|node| node.is_eligible());
    let peers: Vec<&str> = eligible.map(|node| node.peer.as_str()).collect();
    found.push(if peers.len() < status.copies_wanted {
        Finding {
            what: v
                .t("Degraded: only {} of {} replicas can be placed.")
                .with(peers.len())
                .with(status.copies_wanted),
            advice: v.t("Restart the stopped nodes, or add a node:"),
            remedy: Remedy::Command(format!(
                "xcron serve --peer-listen IP:PORT --secret-file FILE --join {}",
                peers.join(",")
            )),
        }
    } else if let Some(problem) = status.problems.first().filter(|_| status.has_impaired_node()) {
        Finding {
            what: v.t("The cluster reports: {}.").with(problem),
            advice: v.t("To list all problems:"),
            remedy: Remedy::Command(format!("xcron cluster status {}", v.api_flag())),
        }
    } else {
        Finding {
            what: v.t("Some groups are missing a leader or a replica."),
            advice: v.t("This usually resolves itself. Do not stop any node until this command reports no problems:"),
            remedy: Remedy::Command(format!("xcron cluster status {}", v.api_flag())),
        }
    });
    found
}

fn of_node(v: &Visit, node: &NodeStatus) -> Option<Finding> {
    let command = |text: &str| Remedy::Command(text.to_owned());
    let (what, advice, remedy) = if node.is_missing() && v.is_dev {
        (
            v.t("Node {} ({}) is down."),
            v.t("Restart it with its button"),
            Remedy::Page("#dev".to_owned()),
        )
    } else if node.is_missing() && node.successor.is_none() {
        let advice = v.t("Restart it with the same data directory and arguments:");
        (
            v.t("Node {} ({}) is down."),
            advice,
            command("xcron serve --data DIR ..."),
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
        (what, v.t("Run this on its host:"), command("timedatectl set-ntp true"))
    } else {
        return None;
    };
    Some(Finding {
        what: what.with(short(&node.id)).with(&node.api),
        advice,
        remedy,
    })
}

/// What the status of the cluster does not show, such as a jump of this node's clock, or what the visitor may not see there.
pub(crate) fn of_unready(v: &Visit, reason: &str) -> Finding {
    Finding {
        what: v.t("This node is not ready: {}.").with(reason),
        advice: v.t("Refresh"),
        remedy: Remedy::Page(v.to("/")),
    }
}

pub(crate) fn of_channel(v: &Visit, channel: &Channel) -> Option<Finding> {
    Some(Finding {
        what: v
            .t("Alerts are not reaching channel {}: {}.")
            .with(&channel.name)
            .with(&channel.failing.as_ref()?.error),
        advice: v.t("To try it again:"),
        remedy: Remedy::Command(format!("xcron channel test {} {}", channel.name, v.flags())),
    })
}

pub(crate) fn of_calendar(v: &Visit, calendar: &Calendar) -> Option<Finding> {
    let last_day = calendar.warning.as_ref().and(calendar.definition.valid_until)?;
    Some(Finding {
        what: v
            .t("Calendar {} has no holidays after {}: only its weekend counts then.")
            .with(&calendar.name)
            .with(last_day),
        advice: v.t("To add the next ones:"),
        remedy: Remedy::Command(format!("xcron calendar import {} FILE {}", calendar.name, v.flags())),
    })
}

pub(crate) fn of_overdue(v: &Visit, first: &Task) -> Option<Finding> {
    let start = first.next_start_at.or(first.next_due_at)?;
    (start.as_millis() + OVERDUE_MS < v.host.now_ms()).then(|| Finding {
        what: v
            .t("Task {} was due at {} and has no result yet.")
            .with(&first.id)
            .with(start.utc()),
        advice: v.t("See why"),
        remedy: Remedy::Page(v.task(&first.id, "")),
    })
}

/// Those of the visit's namespace, and then the other namespaces.
pub(crate) fn of_flows(v: &Visit, flows: &[Flow]) -> Vec<Finding> {
    let finding = |flow: &Flow| {
        let activity = flow.activity.as_ref();
        let (what, advice, path) = if flow.paused.is_some() {
            (
                v.t("{} is paused: its callbacks are queued."),
                v.t("Resume it"),
                v.to("/flows"),
            )
        } else if activity?.breaker == "open" {
            (
                v.t("{} is not responding to callbacks."),
                v.t("Pause it until it recovers"),
                v.to("/flows"),
            )
        } else if activity?.failing {
            (
                v.t("The last callback to {} failed."),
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
            what: v.t("Callbacks are failing in namespace {}.").with(&other.name),
            advice: v.t("Switch"),
            remedy: Remedy::Page(format!("/?namespace={}", other.name)),
        });
    flows
        .iter()
        .filter_map(finding)
        .take(FLOWS_NAMED)
        .chain(others.take(FLOWS_NAMED))
        .collect()
}

/// `failed` has the runs that failed in the last hour, which began at `since`.
pub(crate) fn of_failed(v: &Visit, failed: &List<FailedFire>, since: Timestamp) -> Option<Finding> {
    let first = failed.entries.first()?;
    let more = if failed.is_complete() { "" } else { "+" };
    let count = format!("{}{more}", failed.entries.len());
    let what = if count == "1" {
        v.t("1 run failed in the last hour: task {} ({}).")
    } else {
        v.t("{} runs failed in the last hour, starting with task {} ({}).")
            .with(count)
    };
    Some(Finding {
        what: what.with(&first.task).with(&first.outcome.reason),
        advice: v.t("Review and redrive"),
        remedy: Remedy::Page(v.to(format!("/failed?since={since}"))),
    })
}
