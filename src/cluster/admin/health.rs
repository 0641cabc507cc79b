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
    /// Number of consecutive samples with a full backlog. Likewise, `stuck` counts those without progress, and `calm`
    /// those without any trouble.
    full: u32,
    stuck: u32,
    calm: u32,
}

impl HealthMonitor {
    /// Adds a sample of the store, and returns the node's health.
    ///
    /// Health worsens at once, but returns to `Healthy` only after `CALM_SAMPLES` healthy samples in a row.
    pub fn observe(&mut self, sample: Sample) -> Health {
        let measured = self.measure(sample);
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

    /// Returns the store's condition at this sample, and updates the counts of consecutive `full` and `stuck` samples.
    /// A backlog or a lack of progress is a fault only if it lasts for several samples.
    ///
    /// `sample.backlog` is the storage engine's pending background work. `sample.progress` is about the Raft log
    /// entries that wait to be synced or applied.
    fn measure(&mut self, sample: Sample) -> Health {
        let has_progressed = sample.progress.applied != self.applied;
        self.applied = sample.progress.applied;

        // Replicas that have fallen far behind do not report waiting log entries. So once the store is stalled, a full
        // backlog also counts as waiting entries; otherwise the stall would seem to have ended.
        let is_full = sample.backlog >= BACKLOG_FULL;
        let is_waiting = sample.progress.is_waiting || (self.health == Health::Stalled && is_full);
        self.full = extend_streak(self.full, is_full);
        self.stuck = extend_streak(self.stuck, is_waiting && !has_progressed);

        if self.stuck >= STALLED_SAMPLES {
            Health::Stalled
        } else if sample.is_disk_nearly_full {
            Health::DiskReserve
        } else if self.full >= BEHIND_SAMPLES {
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

/// Logs the health changes that matter to an operator. A nearly full disk is logged elsewhere, where free space is
/// monitored.
pub(super) fn log_change(before: Health, health: Health, bottleneck: Option<Bottleneck>) {
    let was_accepting_leaderships = before.takes_leaderships();
    match health {
        Health::StoreBehind | Health::LosingLeases | Health::Stalled if bottleneck == Some(Bottleneck::Cpu) => {
            tracing::warn!(
                health = health.label(),
                "short of CPU time: transferring leaderships to healthier voters if there are any"
            );
        }
        Health::StoreBehind if bottleneck == Some(Bottleneck::Disk) => {
            tracing::warn!("the disk is slow: transferring leaderships to healthier voters if there are any");
        }
        Health::Stalled => tracing::error!(
            "the store is stalled: not ready, transferring leaderships to healthier voters; check the disk"
        ),
        Health::StoreBehind if was_accepting_leaderships => tracing::warn!(
            "the store is behind: rejecting new tasks, transferring leaderships to healthier voters if there are any"
        ),
        _ if health.has_network_fault() => tracing::warn!(
            cause = health.label(),
            "transferring leaderships to other voters; check this node's network"
        ),
        Health::Healthy if !was_accepting_leaderships => {
            tracing::info!("recovered: accepting leaderships again");
        }
        _ => {}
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
