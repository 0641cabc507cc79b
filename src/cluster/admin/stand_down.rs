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

use std::collections::BTreeSet;

use crate::gossip::{ClusterView, Health, Member};
use xcron_core::plan::ZONES_MIN;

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

/// The signs of a fault in one health sample.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FaultSigns {
    pub has_lost_lease: bool,
    pub is_blocked: bool,
    pub is_disk_slow: bool,
}

#[derive(Debug, Default)]
pub(super) struct StandDown {
    health: Health,
    /// Number of health samples taken since the last fault or change of `health`.
    calm_samples: u32,
    backoff_samples: u32,
    /// Health samples since this node last lost a Raft leader lease, or `None` if no loss is recent. The count pauses
    /// while the node has given up its leaderships, because it then has no leases to lose.
    since_lost_lease: Option<u32>,
    /// When gossip last showed a node starting or dying.
    members_changed_ms: Option<u64>,
}

impl StandDown {
    /// Adds a health sample, and returns the node's new state.
    ///
    /// A fault makes the node stand down (give up its leaderships), unless too many nodes already do. After a backoff
    /// without a fault it is `Returning`, which brings the leaderships back gradually, and then `Healthy`.
    pub fn observe(&mut self, signs: FaultSigns, view: &ClusterView) -> Health {
        let FaultSigns {
            has_lost_lease,
            is_blocked,
            is_disk_slow,
        } = signs;
        let faults = [
            (is_disk_slow, Health::StoreBehind),
            (is_blocked, Health::EgressBlocked),
            (self.keeps_losing_leases(has_lost_lease, view), Health::LosingLeases),
        ];
        let fault = faults
            .into_iter()
            .find(|(is_present, cause)| *is_present && may_stand_down(*cause, view));

        // Count this sample as calm for now. `restart_in_state` resets the count on a fault or a change of state.
        self.calm_samples = self.calm_samples.saturating_add(1);
        if let Some((_, cause)) = fault {
            if !self.has_given_up_leaderships() {
                self.backoff_samples = self.next_backoff();
            }
            self.restart_in_state(cause);
        } else if self.has_given_up_leaderships()
            && (self.calm_samples >= self.backoff_samples || !may_stand_down(self.health, view))
        {
            self.restart_in_state(Health::Returning);
        } else if self.health == Health::Returning && self.calm_samples >= RETURNING_SAMPLES {
            self.restart_in_state(Health::Healthy);
        }
        self.health
    }

    fn restart_in_state(&mut self, health: Health) {
        self.health = health;
        self.calm_samples = 0;
    }

    /// Doubles the backoff after a relapse, and starts over after a long time without a fault.
    fn next_backoff(&self) -> u32 {
        if self.calm_samples >= BACKOFF_SAMPLES_MAX {
            return BACKOFF_SAMPLES_MIN;
        }
        (2 * self.backoff_samples).clamp(BACKOFF_SAMPLES_MIN, BACKOFF_SAMPLES_MAX)
    }

    fn has_given_up_leaderships(&self) -> bool {
        self.health > Health::Returning
    }

    /// Records whether this node has lost a leader lease since the last health sample, and returns whether that repeats
    /// an earlier loss, which suggests a faulty network.
    ///
    /// The earlier loss counts only if its age, in samples, is within `REPEAT_SAMPLES`. A more recent loss belongs to
    /// the same outage, noticed by another group, and an older one is unrelated.
    fn keeps_losing_leases(&mut self, has_lost_lease: bool, view: &ClusterView) -> bool {
        // Forget earlier losses when a node starts or dies: a crash or a clean partition explains them, and elections
        // handle those cases.
        let changed_ms = view.members.values().map(|member| member.since_ms).max();
        if self.members_changed_ms != changed_ms {
            self.members_changed_ms = changed_ms;
            self.since_lost_lease = None;
        }

        // The previous loss ages only while the node has leases to lose, and is forgotten once it is too old.
        let elapsed_samples = u32::from(!self.has_given_up_leaderships());
        let loss_age = self
            .since_lost_lease
            .map(|age| age + elapsed_samples)
            .filter(|age| *age < REPEAT_SAMPLES.end);

        let is_repeat = has_lost_lease && loss_age.is_some_and(|age| age >= REPEAT_SAMPLES.start);
        self.since_lost_lease = match loss_age {
            // After one repeat, even an immediate further loss counts as another.
            Some(_) if is_repeat => Some(REPEAT_SAMPLES.start),
            None if has_lost_lease => Some(0),
            age => age,
        };
        is_repeat
    }
}

/// Whether this node may stand down (give up its leaderships) for `cause`. Enough nodes must remain to lead, so at most
/// a third may stand down, or all nodes of one zone if there are three or more zones.
///
/// Nodes that have already stood down have priority. If too many did so at the same time, those with the highest ids
/// must lead again.
fn may_stand_down(cause: Health, view: &ClusterView) -> bool {
    // A slow disk is reported as `StoreBehind`. This cause limits itself: a disk counts as slow only if half of its
    // peers are much faster.
    let is_for_slow_disk = cause == Health::StoreBehind;
    if is_for_slow_disk {
        return true;
    }

    let own = &view.own().facts;
    let has_priority =
        |other: &&Member| other.facts.health == cause && (own.health != cause || other.facts.node < own.node);
    let others: Vec<&Member> = view.live().filter(has_priority).collect();

    // Count members that are down too. Otherwise a rolling restart would lower the limit, and make a faulty node take
    // its leaderships back.
    let members = view.members.values().filter(|member| is_permanent_member(member));
    let zones: BTreeSet<&String> = members
        .clone()
        .map(|member| &member.facts.zone)
        .filter(|zone| !zone.is_empty())
        .collect();

    let is_one_zone = zones.contains(&own.zone) && others.iter().all(|other| other.facts.zone == own.zone);
    // Count this node together with those that have priority over it.
    let is_within_a_third = 3 * (others.len() + 1) <= members.count();
    is_within_a_third || (zones.len() >= ZONES_MIN && is_one_zone)
}

/// Whether the node has joined the cluster, and is neither replaced nor leaving.
fn is_permanent_member(member: &Member) -> bool {
    member.facts.cluster.is_some() && member.successor.is_none() && !member.facts.draining
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gossip::testing::view;

    const LOST_LEASE: FaultSigns = FaultSigns {
        has_lost_lease: true,
        is_blocked: false,
        is_disk_slow: false,
    };
    const BLOCKED: FaultSigns = FaultSigns {
        has_lost_lease: false,
        is_blocked: true,
        is_disk_slow: false,
    };

    /// Feeds fault-free samples to `node`, and returns how many it takes to reach `health`.
    fn samples_until(node: &mut StandDown, health: Health) -> Option<u32> {
        let view = view(1, 1..=3);
        (1..5_000).find(|_| node.observe(FaultSigns::default(), &view) == health)
    }

    #[test]
    fn only_a_second_outage_within_a_minute_counts() {
        for (gap, expected) in [(1, Health::Healthy), (20, Health::LosingLeases), (130, Health::Healthy)] {
            let (mut node, view) = (StandDown::default(), view(1, 1..=3));
            for sample in 0..gap {
                node.observe(if sample == 0 { LOST_LEASE } else { FaultSigns::default() }, &view);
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
