//! Derives this node's health from periodic samples of its store and disk. `cluster/gossip/health.rs` defines the
//! states, and `placement.rs` moves the leaderships. See doc/design/membership.md#leadership-follows-health.
//!
//! ```text
//! Healthy --half-full backlog--> Busy --40 good samples--> Healthy
//! any state --fault--> StoreBehind, DiskReserve or Stalled --fault ends--> Recovering --40 good samples--> Healthy
//! ```
//!
//! For example, a store whose backlog is full for 2 s becomes `StoreBehind`. The node is `Recovering` once the backlog
//! shrinks, and `Healthy` after 20 s without trouble.
//!
//! Thresholds count samples instead of elapsed time, so that a process that was paused gets a chance to catch up.
//!
//! An unhealthy node still stands for election, after the others, because it may have the longest log.

use std::time::Duration;

use crate::admin::vitals::Bottleneck;
use crate::gossip::{ClusterView, Health};
use crate::raft::{ApplyProgress, BACKLOG_FULL};

/// The node's health becomes `StoreBehind` after this many consecutive health samples in which the store's backlog is
/// full.
const BEHIND_SAMPLES: u32 = 4;
/// The store is stalled after this many consecutive samples in which log entries were waiting and none was applied.
const STALLED_SAMPLES: u32 = 8;
/// A node is healthy again after this many samples in a row without any trouble.
const CALM_SAMPLES: u32 = 40;
/// The store counts as busy when its backlog is at least this large.
const BACKLOG_BUSY: usize = BACKLOG_FULL / 2;
/// Extra time that an unhealthy node waits before it starts an election. Healthier nodes can make two attempts within
/// it.
const ELECTION_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sample {
    pub backlog: usize,
    pub is_disk_nearly_full: bool,
    pub progress: ApplyProgress,
}

/// Computes the node's [`Health`] from a series of samples. Does no I/O.
#[derive(Debug, Default)]
pub(super) struct HealthMonitor {
    health: Health,
    applied: u64,
    /// Number of consecutive samples in which the store's backlog was at its limit.
    backlogged: u32,
    /// Number of consecutive samples in which log entries were waiting and none was applied.
    stuck: u32,
    /// Number of consecutive samples without any trouble.
    calm: u32,
}

impl HealthMonitor {
    /// Adds a sample of the store, and returns the node's health.
    ///
    /// Health worsens at once, but returns to `Healthy` only after `CALM_SAMPLES` healthy samples in a row.
    pub fn observe(&mut self, sample: Sample) -> Health {
        self.update_fault_streaks(sample);
        let measured = self.classify(sample);
        self.calm = extend_streak(self.calm, measured == Health::Healthy);

        self.health = if self.calm >= CALM_SAMPLES {
            measured
        } else {
            // `Health` is ordered from best to worst. An earlier `Busy` remains, and a fault turns into `Recovering`.
            let aftermath = self.health.min(Health::Recovering);
            measured.max(aftermath)
        };
        self.health
    }

    /// Updates the counts of consecutive samples in which the store was backlogged, and in which it was stuck.
    ///
    /// The backlog is the storage engine's pending background work. The store is stuck if Raft log entries are waiting
    /// and none gets applied.
    fn update_fault_streaks(&mut self, sample: Sample) {
        let is_backlog_at_limit = sample.backlog >= BACKLOG_FULL;
        self.backlogged = extend_streak(self.backlogged, is_backlog_at_limit);

        let has_applied_entries = sample.progress.applied != self.applied;
        self.applied = sample.progress.applied;
        let is_stuck = self.has_waiting_entries(sample) && !has_applied_entries;
        self.stuck = extend_streak(self.stuck, is_stuck);
    }

    /// Whether Raft log entries are waiting to be synced or applied.
    fn has_waiting_entries(&self, sample: Sample) -> bool {
        // In a long stall, the replicas fall so far behind that they stop reporting waiting entries. That must not look
        // like a recovery, so assume that entries still wait for as long as the backlog is at its limit.
        let is_stall_continuing = self.health == Health::Stalled && sample.backlog >= BACKLOG_FULL;
        sample.progress.is_waiting || is_stall_continuing
    }

    /// Returns the worst condition that applies to the store. Being stuck or backlogged is a fault only if it has
    /// lasted for several consecutive samples, which `self.stuck` and `self.backlogged` count.
    fn classify(&self, sample: Sample) -> Health {
        if self.stuck >= STALLED_SAMPLES {
            Health::Stalled
        } else if sample.is_disk_nearly_full {
            Health::DiskReserve
        } else if self.backlogged >= BEHIND_SAMPLES {
            Health::StoreBehind
        } else if sample.backlog >= BACKLOG_BUSY {
            Health::Busy
        } else {
            Health::Healthy
        }
    }
}

/// Counts the consecutive samples for which a condition `holds`.
fn extend_streak(streak: u32, holds: bool) -> u32 {
    if holds { streak.saturating_add(1) } else { 0 }
}

/// Returns how long this node delays its own elections, so that a healthier node wins. Returns zero if no live node is
/// healthier, because waiting would only slow down a failover.
pub(super) fn election_delay(own: Health, view: &ClusterView) -> Duration {
    let mut others = view.live().filter(|member| member.facts.node != view.me);
    if !others.any(|member| own.yields_to(member.facts.health)) {
        return Duration::ZERO;
    }

    match own {
        Health::Stalled => 2 * ELECTION_DELAY,
        _ => ELECTION_DELAY,
    }
}

/// Logs a change of this node's health from `before` to `health`, if it matters to an operator.
pub(super) fn log_change(before: Health, health: Health, bottleneck: Option<Bottleneck>) {
    if is_caused_by_lack_of_cpu(health, bottleneck) {
        tracing::warn!(
            health = health.label(),
            "short of CPU time: transferring leaderships to healthier voters if there are any"
        );
        return;
    }

    match health {
        Health::Stalled => tracing::error!(
            "the store is stalled: not ready, transferring leaderships to healthier voters; check the disk"
        ),
        Health::StoreBehind => log_store_behind(before, bottleneck),
        Health::LosingLeases | Health::EgressBlocked => tracing::warn!(
            cause = health.label(),
            "transferring leaderships to other voters; check this node's network"
        ),
        Health::Healthy => log_recovery(before),
        // A nearly full disk is logged where free space is monitored. The other states need no action.
        Health::DiskReserve | Health::Busy | Health::Returning | Health::Recovering => {}
    }
}

/// Whether a node's fault only looks like one of its store or network, and really comes from a lack of CPU time.
fn is_caused_by_lack_of_cpu(health: Health, bottleneck: Option<Bottleneck>) -> bool {
    let can_be_caused_by_cpu = matches!(health, Health::StoreBehind | Health::LosingLeases | Health::Stalled);
    can_be_caused_by_cpu && bottleneck == Some(Bottleneck::Cpu)
}

/// Logs that the store has fallen behind. A slow disk is always logged. A mere backlog is logged only if the node was
/// fit to lead `before`, so that a backlog that comes and goes is not logged each time.
fn log_store_behind(before: Health, bottleneck: Option<Bottleneck>) {
    if bottleneck == Some(Bottleneck::Disk) {
        tracing::warn!("the disk is slow: transferring leaderships to healthier voters if there are any");
    } else if before.takes_leaderships() {
        tracing::warn!(
            "the store is behind: rejecting new tasks, transferring leaderships to healthier voters if there are any"
        );
    }
}

/// Logs that the node is healthy again, if its state `before` kept it from accepting leaderships.
fn log_recovery(before: Health) {
    if !before.takes_leaderships() {
        tracing::info!("recovered: accepting leaderships again");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Feeds `sample` to the monitor `times` times, and returns the states that it passes through.
    fn after(monitor: &mut HealthMonitor, times: u32, sample: Sample) -> Vec<Health> {
        let mut states: Vec<Health> = (0..times).map(|_| monitor.observe(sample)).collect();
        states.dedup();
        states
    }

    fn backlog(backlog: usize) -> Sample {
        Sample {
            backlog,
            ..Sample::default()
        }
    }

    fn waiting(applied: u64) -> Sample {
        let is_waiting = true;
        Sample {
            progress: ApplyProgress { applied, is_waiting },
            ..Sample::default()
        }
    }

    #[test]
    fn a_store_that_was_behind_gets_nothing_back_until_it_has_been_calm() {
        let monitor = &mut HealthMonitor::default();
        assert_eq!(
            after(monitor, BEHIND_SAMPLES - 1, backlog(BACKLOG_FULL)),
            [Health::Busy]
        );
        assert_eq!(after(monitor, 1, backlog(BACKLOG_FULL)), [Health::StoreBehind]);
        assert_eq!(after(monitor, 100, backlog(BACKLOG_BUSY)), [Health::Recovering]);
        assert_eq!(after(monitor, CALM_SAMPLES - 1, backlog(0)), [Health::Recovering]);
        assert_eq!(after(monitor, 1, backlog(0)), [Health::Healthy]);
    }

    #[test]
    fn only_waiting_entries_without_any_progress_are_a_stall() {
        let monitor = &mut HealthMonitor::default();
        assert_eq!(after(monitor, 100, Sample::default()), [Health::Healthy], "idle");
        for applied in 1..10 {
            assert_eq!(
                after(monitor, STALLED_SAMPLES, waiting(applied)),
                [Health::Healthy],
                "slow"
            );
        }
        assert_eq!(after(monitor, 1, waiting(9)), [Health::Stalled]);
        let mut far_behind = backlog(BACKLOG_FULL);
        far_behind.progress.applied = 9;
        assert_eq!(after(monitor, 100, far_behind), [Health::Stalled]);
        assert_eq!(after(monitor, 1, waiting(10)), [Health::Recovering]);
    }

    #[test]
    fn a_disk_in_its_reserve_counts_at_once() {
        let monitor = &mut HealthMonitor::default();
        let mut sample = backlog(0);
        sample.is_disk_nearly_full = true;
        assert_eq!(after(monitor, 1, sample), [Health::DiskReserve]);
        assert_eq!(
            after(monitor, CALM_SAMPLES, backlog(0)),
            [Health::Recovering, Health::Healthy]
        );
    }

    #[test]
    fn a_node_stands_late_only_beside_a_live_node_that_is_healthier() {
        let mut view = crate::gossip::testing::view(1, 1..=2);
        let delays = |view: &ClusterView| Health::ALL.map(|own| election_delay(own, view).as_secs());
        assert_eq!(delays(&view), [0, 0, 0, 0, 1, 1, 1, 1, 2]);
        view.members.get_mut(&2).expect("shown").facts.health = Health::StoreBehind;
        assert_eq!(delays(&view), [0, 0, 0, 0, 0, 0, 0, 0, 2]);
        view.members.get_mut(&2).expect("shown").is_alive = false;
        assert_eq!(delays(&view), [0; 9]);
    }

    #[test]
    fn equally_loaded_nodes_hand_nothing_over() {
        for phases in (0..30).flat_map(|second| (0..30).map(move |third| [0, second, third])) {
            // Each node's backlog rises to the limit and falls to 0 every 15 s, with a different phase on each node.
            let mut nodes = phases.map(|phase| (HealthMonitor::default(), phase));
            let mut behind = 0;
            for step in 0..200 {
                let states = nodes.each_mut().map(|(monitor, phase)| {
                    let rise: usize = (step + *phase) % 30;
                    monitor.observe(backlog((rise * 2 / 3).min(BACKLOG_FULL)))
                });
                behind += u32::from(states.contains(&Health::StoreBehind));
                let is_moved = states
                    .iter()
                    .any(|own| states.iter().any(|other| own.yields_to(*other)));
                assert!(step < 30 || !is_moved, "{phases:?}, step {step}: {states:?}");
            }
            assert!(behind > 20, "{phases:?}");
        }
    }
}
