//! The plan for the nodes that count now, from what gossip, the directory and the groups of this node show.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::gossip::{ClusterView, Member};
use crate::raft::Groups;
use xcron_core::directory::Directory;
use xcron_core::plan::{Candidate, Known, Plan, candidates, plan};
use xcron_types::id::NodeId;

/// A dead node whose address another one has is given up after so long, in milliseconds: where addresses are handed out anew at each
/// start, it may be back at another one.
const SUCCEEDED_MS: u64 = 10_000;

/// The last plan. The loop asks for it twice a second, and the nodes rarely change.
#[derive(Default)]
pub(super) struct Plans {
    last: Option<Planned>,
}

/// A plan, with what it was made from.
struct Planned {
    candidates: Vec<Candidate>,
    replicas: u8,
    plan: Arc<Plan>,
}

impl Plans {
    /// The plan at `now_ms` (monotonic).
    pub(super) fn current(
        &mut self,
        view: &ClusterView,
        directory: &Directory,
        groups: &Groups,
        now_ms: u64,
        replace_after_ms: u64,
    ) -> Arc<Plan> {
        let replicas = wanted_replicas(view, directory);
        let mut known = known(view, groups, now_ms);
        known.retain(|known| !directory.removed_nodes.contains(&known.node));
        let candidates = candidates(&known, replicas, replace_after_ms);
        let is_same = |last: &&Planned| last.replicas == replicas && last.candidates == candidates;
        if let Some(last) = self.last.as_ref().filter(is_same) {
            return last.plan.clone();
        }
        let plan = Arc::new(plan(&candidates, groups.count(), replicas));
        self.last = Some(Planned {
            candidates,
            replicas,
            plan: plan.clone(),
        });
        plan
    }
}

/// The plan at `now_ms` (monotonic).
pub fn current_plan(
    view: &ClusterView,
    directory: &Directory,
    groups: &Groups,
    now_ms: u64,
    replace_after_ms: u64,
) -> Arc<Plan> {
    Plans::default().current(view, directory, groups, now_ms, replace_after_ms)
}

/// The number of replicas that every group should have. It comes from the directory, else it is the highest setting of any node,
/// even of a dead one. So a larger setting takes effect with the first node that is restarted with it, a smaller one with the
/// last.
pub fn wanted_replicas(view: &ClusterView, directory: &Directory) -> u8 {
    if let Some(replicas) = directory.replicas {
        return replicas;
    }
    let counts =
        |member: &&Member| member.facts.cluster.is_some() && !directory.removed_nodes.contains(&member.facts.node);
    let told = view.members.values().filter(counts);
    told.map(|member| member.facts.replicas).max().unwrap_or(1).max(1)
}

/// The nodes that gossip shows, and further members of groups that this node leads. The latter have been dead since this node
/// started. Only a leader's list of members counts, because that of another replica may be very old.
fn known(view: &ClusterView, groups: &Groups, now_ms: u64) -> Vec<Known> {
    let holders: BTreeSet<NodeId> = groups
        .iter()
        .filter(|group| group.leads().is_some())
        .flat_map(|group| group.members().members.into_keys())
        .collect();
    let shown = view.members.values().filter(|member| member.facts.cluster.is_some());
    // Another node has its address: it does not come back there.
    let is_succeeded = |member: &Member, dead_ms| member.successor.is_some() && dead_ms >= SUCCEEDED_MS;
    let successions = view.successions();
    // A successor counts as soon as its namesake does not, or a plan without both would move replicas in vain.
    let known_ms = |member: &Member| {
        if successions.values().any(|new| *new == member.facts.node) {
            return u64::MAX;
        }
        now_ms.saturating_sub(member.known_since_ms)
    };
    let unchanged_ms = |member: &Member| match now_ms.saturating_sub(member.since_ms) {
        _ if successions.contains_key(&member.facts.node) => u64::MAX,
        dead_ms if !member.is_alive && is_succeeded(member, dead_ms) => u64::MAX,
        since_ms => since_ms,
    };
    let shown = shown.map(|member| Known {
        node: member.facts.node,
        zone: member.facts.zone.clone(),
        is_alive: member.is_alive,
        is_leaving: member.facts.draining,
        unchanged_ms: unchanged_ms(member),
        known_ms: known_ms(member),
        is_member: holders.contains(&member.facts.node),
    });
    let hidden = holders.iter().filter(|node| !view.members.contains_key(node));
    let hidden = hidden.map(|node| Known {
        node: *node,
        zone: String::new(),
        is_alive: false,
        is_leaving: false,
        unchanged_ms: now_ms.saturating_sub(view.own().since_ms),
        known_ms: 0,
        is_member: true,
    });
    shown.chain(hidden).collect()
}
