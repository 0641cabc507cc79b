//! Decides when a node with a faulty network or a slow disk gives up its leaderships, and when it takes them back. Pure.
//!
//! ```text
//! Healthy --fault--> standing down --backoff without a fault--> Returning --25 s--> Healthy
//!                          ^------- fault, doubles the backoff -------'
//! ```
//!
//! A node stands down as `LosingLeases`, as `EgressBlocked`, or as `StoreBehind` for a slow disk.
//!
//! For example, a node with packet loss loses its leases twice and stands down for 30 s. It gets a few groups back, loses a lease
//! again, and stands down for 60 s. Durations are counted in samples, of which there are two a second.
//!
//! Only a limited number of nodes may stand down. Nodes that stood down first take precedence, so two targets that
//! admit different nodes cause no flapping. The limit is agreed by gossip: a node announces its state, and waits a
//! second before it moves a group.
//!
//! When a callback fails to connect, the node must find out whether the fault is its own or the receiver's. So it and
//! a peer take turns to probe the target, eight times each. A blocked target is probed again every ten seconds, also
//! by the voters that could take the node's groups. A probe opens a connection and sends no request. It obeys the
//! rules for targets and uses the proxy. Each node probes one target at a time for a namespace. Probes stay below the
//! quota `attempts_per_second`, but do not use it up.
//!
//! - The receiver is down for all nodes, returns an HTTP error, or is refused by the rules for targets: Nothing moves.
//! - More nodes have the fault: For each of the two network faults, at most a third of the nodes stand down, or one
//!   zone among three or more. The others keep their groups, and their blocked targets are reported.
//! - Attempts fail before the node has stood down: They count, and the next leader makes the retry. A task without
//!   retries fails.
//! - A blocked target goes down for all nodes: The node stays down until it can connect, for an hour at most.
//! - A target stays blocked for an hour: The node returns, and stands down again if the target is still in use.
//! - A node cannot or may not connect to an alert channel: A peer whose own rules allow it sends the message, and
//!   nothing moves. `xcron channel test` uses only the node that you ask.

use std::collections::BTreeSet;

use crate::gossip::{ClusterView, Health, Member};
use xcron_core::plan::ZONES_MIN;

/// The state of a node that stands down because of a slow disk. `Health` has no separate variant for that.
const SLOW_DISK: Health = Health::StoreBehind;
const BACKOFF_SAMPLES_MIN: u32 = 60;
/// The longest wait, in health samples, before a node that gave up its leaderships takes them back. After being healthy
/// for this long, the node starts again from the shortest wait.
const BACKOFF_SAMPLES_MAX: u32 = 1_200;
/// Number of health samples for which a node that has recovered from a fault stays in the state `Returning`, in
/// which it gets its Raft leaderships back gradually. This is a little longer than replica placement needs to offer the
/// node each group's leadership once.
const RETURNING_SAMPLES: u32 = 50;
/// Losing a Raft leader lease counts as a repeated loss, which suggests a faulty network, if the previous loss was this
/// many health samples ago. Losses closer together are one outage that several groups have noticed.
const REPEAT_SAMPLES: std::ops::Range<u32> = 4..120;

/// The faults that were seen in one health sample.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ObservedFaults {
    pub has_lost_lease: bool,
    pub is_blocked: bool,
    pub is_disk_slow: bool,
}

#[derive(Debug, Default)]
pub(super) struct StandDown {
    health: Health,
    /// Number of health samples since the node last entered its state, `health`. Each fault enters the state anew.
    samples_in_state: u32,
    backoff_samples: u32,
    /// Health samples since this node last lost a Raft leader lease, or `None` if no loss is recent. The count pauses
    /// while the node has given up its leaderships, because it then has no leases to lose.
    since_lost_lease: Option<u32>,
    /// When gossip last showed a node starting or dying.
    members_changed_ms: Option<u64>,
}

impl StandDown {
    /// Advances the state machine by one health sample, and returns the node's new state.
    ///
    /// A fault makes the node stand down, which means giving up its leaderships. Without faults, it recovers in steps.
    pub fn observe(&mut self, observed: ObservedFaults, view: &ClusterView) -> Health {
        let is_losing_leases = self.track_lease_losses(observed.has_lost_lease, view);
        self.samples_in_state = self.samples_in_state.saturating_add(1);

        match fault_state(observed, is_losing_leases, view) {
            Some(state) => self.stand_down_in(state),
            None => self.advance_recovery(view),
        }
        self.health
    }

    /// Whether the node is standing down because of a slow disk. This lasts for a while after the disk has recovered.
    pub(super) fn is_caused_by_slow_disk(&self) -> bool {
        self.health == SLOW_DISK
    }

    /// Makes the node give up its leaderships, and restarts its wait to get them back. `state` names the fault.
    fn stand_down_in(&mut self, state: Health) {
        let is_new_fault = !self.has_given_up_leaderships();
        if is_new_fault {
            self.backoff_samples = self.next_backoff();
        }
        self.enter_state(state);
    }

    /// Takes the next step of recovery if it is due. A node that has stood down first becomes `Returning`, and gets its
    /// leaderships back gradually. After that it is `Healthy`.
    fn advance_recovery(&mut self, view: &ClusterView) {
        if self.has_given_up_leaderships() && self.should_lead_again(view) {
            self.enter_state(Health::Returning);
        } else if self.health == Health::Returning && self.samples_in_state >= RETURNING_SAMPLES {
            self.enter_state(Health::Healthy);
        }
    }

    /// Whether a node that has given up its leaderships should take them back: either its backoff is over, or too many
    /// nodes have given up theirs.
    fn should_lead_again(&self, view: &ClusterView) -> bool {
        self.samples_in_state >= self.backoff_samples || !may_stand_down(self.health, view)
    }

    fn enter_state(&mut self, health: Health) {
        self.health = health;
        self.samples_in_state = 0;
    }

    /// Doubles the backoff after a relapse, and starts over after a long time without a fault.
    fn next_backoff(&self) -> u32 {
        if self.samples_in_state >= BACKOFF_SAMPLES_MAX {
            return BACKOFF_SAMPLES_MIN;
        }
        (2 * self.backoff_samples).clamp(BACKOFF_SAMPLES_MIN, BACKOFF_SAMPLES_MAX)
    }

    fn has_given_up_leaderships(&self) -> bool {
        self.health > Health::Returning
    }

    /// Records whether this node has lost a leader lease since the last health sample. Returns `true` if this is a
    /// repeated loss, which suggests a faulty network.
    ///
    /// A loss is a repeat if the number of samples since the previous loss is in the range `REPEAT_SAMPLES`. Losses
    /// that are closer together are one outage, and those further apart are unrelated.
    fn track_lease_losses(&mut self, has_lost_lease: bool, view: &ClusterView) -> bool {
        self.forget_loss_if_members_changed(view);
        self.age_previous_loss();

        let is_repeat = has_lost_lease && self.since_lost_lease.is_some_and(|age| age >= REPEAT_SAMPLES.start);
        if is_repeat {
            // Restart at the lowest age that counts, so that even an immediate further loss is a repeat.
            self.since_lost_lease = Some(REPEAT_SAMPLES.start);
        } else if has_lost_lease && self.since_lost_lease.is_none() {
            self.since_lost_lease = Some(0);
        }
        is_repeat
    }

    /// Forgets the previous loss of a lease if a node has started or died since the last sample. A crash or a clean
    /// partition then explains the loss, and elections handle those cases.
    fn forget_loss_if_members_changed(&mut self, view: &ClusterView) {
        let changed_ms = view.members.values().map(|member| member.since_ms).max();
        if self.members_changed_ms != changed_ms {
            self.members_changed_ms = changed_ms;
            self.since_lost_lease = None;
        }
    }

    /// Adds one sample to the age of the previous loss of a lease, and forgets a loss that is too old to matter.
    fn age_previous_loss(&mut self) {
        let Some(mut age) = self.since_lost_lease else { return };

        // A node that leads nothing has no leases to lose, so that time says nothing about its network.
        if !self.has_given_up_leaderships() {
            age += 1;
        }
        self.since_lost_lease = if age < REPEAT_SAMPLES.end { Some(age) } else { None };
    }
}

/// Returns the health with which this node stands down (gives up its leaderships). If there are several faults, the
/// first one that allows a stand-down decides. Returns `None` if there is no fault, or if too many nodes would then be
/// standing down.
///
/// `is_losing_leases` means repeated losses of leader leases. A single loss, as in `observed`, is not a fault.
fn fault_state(observed: ObservedFaults, is_losing_leases: bool, view: &ClusterView) -> Option<Health> {
    let ObservedFaults {
        is_blocked,
        is_disk_slow,
        ..
    } = observed;
    let faults = [
        (is_disk_slow, Health::StoreBehind),
        (is_blocked, Health::EgressBlocked),
        (is_losing_leases, Health::LosingLeases),
    ];

    for (is_present, cause) in faults {
        if is_present && may_stand_down(cause, view) {
            return Some(cause);
        }
    }
    None
}

/// Whether this node may stand down (give up its leaderships) for `cause`. Enough nodes must remain to lead, so at most
/// a third may stand down, or all nodes of one zone.
fn may_stand_down(cause: Health, view: &ClusterView) -> bool {
    // This needs no limit: a disk counts as slow only if half of the peers have much faster ones, and those can lead.
    if cause == SLOW_DISK {
        return true;
    }

    let peers = peers_counting_against_limit(cause, view);
    are_at_most_a_third(&peers, view) || are_in_one_of_several_zones(&peers, view)
}

/// Whether this node and `others` together are at most a third of the cluster's members.
fn are_at_most_a_third(others: &[&Member], view: &ClusterView) -> bool {
    3 * (others.len() + 1) <= permanent_members(view).count()
}

/// Whether this node and `others` are all in the same zone, in a cluster with at least `ZONES_MIN` zones.
fn are_in_one_of_several_zones(others: &[&Member], view: &ClusterView) -> bool {
    let named_zones: BTreeSet<&String> = permanent_members(view)
        .map(|member| &member.facts.zone)
        .filter(|zone| !zone.is_empty())
        .collect();

    let own_zone = &view.own().facts.zone;
    let are_all_in_own_zone = others.iter().all(|other| other.facts.zone == *own_zone);
    named_zones.len() >= ZONES_MIN && named_zones.contains(own_zone) && are_all_in_own_zone
}

/// Returns the live peers that have stood down (given up their leaderships) for `cause`, and so limit whether this node
/// may.
///
/// If this node has already stood down too, only peers with lower ids count. That breaks the tie when too many nodes
/// stand down at once: if nodes 2 and 5 do so and only one may, node 2 stays down and node 5 leads again.
fn peers_counting_against_limit(cause: Health, view: &ClusterView) -> Vec<&Member> {
    let own = &view.own().facts;
    let has_stood_down = own.health == cause;
    view.live()
        .filter(|other| other.facts.health == cause)
        .filter(|other| !has_stood_down || other.facts.node < own.node)
        .collect()
}

/// Returns the nodes that have joined the cluster, and are neither replaced nor leaving.
///
/// This includes nodes that are down. Otherwise a rolling restart would lower the number of nodes that may give up
/// their leaderships, and a faulty node would take its own back.
fn permanent_members(view: &ClusterView) -> impl Iterator<Item = &Member> {
    view.members
        .values()
        .filter(|member| member.facts.cluster.is_some() && member.successor.is_none() && !member.facts.draining)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gossip::testing::view;

    const LOST_LEASE: ObservedFaults = ObservedFaults {
        has_lost_lease: true,
        is_blocked: false,
        is_disk_slow: false,
    };
    const BLOCKED: ObservedFaults = ObservedFaults {
        has_lost_lease: false,
        is_blocked: true,
        is_disk_slow: false,
    };

    /// Feeds fault-free samples to `node`, and returns how many it takes to reach `health`.
    fn samples_until(node: &mut StandDown, health: Health) -> Option<u32> {
        let view = view(1, 1..=3);
        (1..5_000).find(|_| node.observe(ObservedFaults::default(), &view) == health)
    }

    #[test]
    fn only_a_second_outage_within_a_minute_counts() {
        for (gap, expected) in [(1, Health::Healthy), (20, Health::LosingLeases), (130, Health::Healthy)] {
            let (mut node, view) = (StandDown::default(), view(1, 1..=3));
            for sample in 0..gap {
                node.observe(
                    if sample == 0 {
                        LOST_LEASE
                    } else {
                        ObservedFaults::default()
                    },
                    &view,
                );
            }
            assert_eq!(node.observe(LOST_LEASE, &view), expected, "{gap}");
        }
    }

    #[test]
    fn the_backoff_doubles_up_to_ten_minutes() {
        let mut node = StandDown::default();
        for backoff in [60, 120, 240, 480, 960, 1_200, 1_200] {
            assert_eq!(node.observe(BLOCKED, &view(1, 1..=3)), Health::EgressBlocked);
            assert_eq!(samples_until(&mut node, Health::Returning), Some(backoff));
        }
        assert_eq!(samples_until(&mut node, Health::Healthy), Some(RETURNING_SAMPLES));
    }

    #[test]
    fn at_most_a_third_of_the_nodes_or_one_zone_stands_down() {
        // Each letter is a node's zone, in upper case if the node has given up its leaderships. `expected` is whether
        // the second node may give up its own.
        for (nodes, expected) in [
            ("aa", false),
            ("aaa", true),
            ("aaA", false),
            ("Aaaaaa", true),
            ("Aabc", true),
            ("aaBc", false),
            ("Aabb", false),
            ("aAA", true),
            ("AAa", false),
        ] {
            let mut view = view(2, 1..=nodes.len() as u64);
            for (member, zone) in view.members.values_mut().zip(nodes.chars()) {
                member.facts.zone = zone.to_lowercase().collect();
                if zone.is_uppercase() {
                    member.facts.health = Health::EgressBlocked;
                }
            }
            assert_eq!(may_stand_down(Health::EgressBlocked, &view), expected, "{nodes}");
        }
    }
}
