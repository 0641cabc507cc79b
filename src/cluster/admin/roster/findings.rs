//! Compares the roster with the nodes that run. Pure.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use crate::admin::roster::list::{Entry, RESTARTS_KEPT, Roster};
use crate::admin::status::node_text;
use xcron_types::cluster::ClusterStatus;
use xcron_types::health::{FindingKind, FindingSeverity, HealthFinding};

const CRASHES_MIN: usize = 3;
/// The restarts of a crash loop lie within this time.
const LOOP_MS: u64 = 30 * 60_000;
/// A crash loop is over once the node has not restarted for this long.
const CALM_MS: u64 = 15 * 60_000;

/// Returns the findings about nodes that are down, are refused, or keep crashing. `refusals` says why gossip from an
/// address is dropped.
pub(super) fn of(
    roster: &Roster,
    status: &ClusterStatus,
    refusals: &BTreeMap<SocketAddr, &str>,
    now_ms: u64,
) -> Vec<HealthFinding> {
    // A node may have returned at another address, or may send from another one than it listens on.
    let is_listed = |address: &SocketAddr| roster.nodes.values().any(|entry| entry.address == *address);
    let unlisted_refusal = match refusals.iter().find(|(address, _)| !is_listed(address)) {
        Some((address, why)) => format!(". It may be the node at {address}, which is refused because {why}"),
        None => String::new(),
    };

    let mut findings = Vec::new();
    for (node, entry) in roster.nodes.iter().filter(|(_, entry)| entry.retired_ms.is_none()) {
        let id = node_text(*node);
        if let Some(restarts) = restarts_in_loop(entry, now_ms) {
            let trouble = format!(
                "is in a crash loop. See its log, and its machine's memory. Restarts within 30 minutes: at least {restarts}"
            );
            findings.push(finding(&id, entry, "crash_loop", &trouble));
        }

        let known = status.nodes.iter().find(|known| known.id == id);
        if known.is_some_and(|known| known.alive) {
            continue;
        }

        // Both findings have one cause, so that a refused node that is stopped does not seem to have recovered.
        if let Some(why) = refusals.get(&entry.address) {
            findings.push(finding(
                &id,
                entry,
                "absent",
                &format!("runs, but is refused because {why}"),
            ));
        } else if known.is_none_or(|known| !known.responds) {
            let trouble = format!("is down. Start it, or remove it if it is gone for good{unlisted_refusal}");
            let mut down = finding(&id, entry, "absent", &trouble);
            // People paste commands, and a removed node cannot return. Suggest that only once no group needs the node.
            if status.replicas_on(&id) == Some(0) {
                down.command = Some(format!("xcron cluster remove {id}"));
            }
            findings.push(down);
        }
    }
    findings
}

/// Returns the number of recent restarts if they are a crash loop. Restarts that no peer has seen as a crash count only
/// if they are too many for deploys: a supervisor may keep stopping the node, or all nodes may crash together.
fn restarts_in_loop(entry: &Entry, now_ms: u64) -> Option<usize> {
    let last_ms = entry.restarts.last()?.at_ms;
    let recent = entry
        .restarts
        .iter()
        .filter(|restart| last_ms < restart.at_ms + LOOP_MS);
    let restarts = recent.clone().count();
    let crashes = recent.filter(|restart| restart.is_crash).count();

    let is_loop = crashes >= CRASHES_MIN || restarts >= RESTARTS_KEPT;
    (is_loop && now_ms < last_ms + CALM_MS).then_some(restarts)
}

/// The severity keeps the exit code of a plain `xcron check`, on which rolling restarts wait.
fn finding(id: &str, entry: &Entry, cause: &str, trouble: &str) -> HealthFinding {
    let message = format!(
        "Node {} at {} {trouble}",
        entry.name.as_deref().unwrap_or(id),
        entry.address
    );
    let mut finding = HealthFinding::new(FindingKind::Node, None, message);
    finding.severity = FindingSeverity::Unfinished;
    finding.name = Some(id.to_owned());
    finding.cause = Some(format!("{cause}:{id}"));
    finding.command = Some("xcron cluster status".to_owned());
    finding
}
