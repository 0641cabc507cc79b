//! Measures the health of this node, and tells the others. `cluster/gossip/health.rs` has the states, and `placement.rs` moves the
//! leaderships. See doc/decisions/041-health.md.
//!
//! Samples are counted, not timed: a process that was paused must first get a chance to catch up.

use std::time::Duration;

use crate::gossip::{ClusterView, Health};
use crate::raft::{ApplyProgress, BACKLOG_FULL};

pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// The store is behind after this many samples in a row with a full backlog.
const BEHIND_SAMPLES: u32 = 4;
/// It is stalled after this many samples in a row in which entries have waited and none was applied.
const STALLED_SAMPLES: u32 = 8;
/// A node is healthy again after this many samples in a row without any trouble.
const CALM_SAMPLES: u32 = 40;
/// A store is busy from this backlog on.
const BACKLOG_BUSY: usize = BACKLOG_FULL / 2;
/// How much later an unhealthy node stands for election: longer than the others need for two tries.
const ELECTION_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sample {
    pub backlog: usize,
    pub is_in_reserve: bool,
    pub progress: ApplyProgress,
}

/// Turns samples into a state. Pure.
#[derive(Debug, Default)]
pub(super) struct HealthMonitor {
    health: Health,
    applied: u64,
    /// Samples in a row with a full backlog, without progress, and without any trouble.
    full: u32,
    stuck: u32,
    calm: u32,
}

impl HealthMonitor {
    pub fn observe(&mut self, sample: Sample) -> Health {
        let count = |before: u32, holds: bool| if holds { before.saturating_add(1) } else { 0 };
        let has_applied = std::mem::replace(&mut self.applied, sample.progress.applied) != self.applied;
        let is_full = sample.backlog >= BACKLOG_FULL;
        // Replicas that have fallen far behind do not count as waiting. That must not end a stall.
        let is_waiting = sample.progress.is_waiting || self.health == Health::Stalled && is_full;
        self.full = count(self.full, is_full);
        self.stuck = count(self.stuck, is_waiting && !has_applied);
        let now = if self.stuck >= STALLED_SAMPLES {
            Health::Stalled
        } else if sample.is_in_reserve {
            Health::DiskReserve
        } else if self.full >= BEHIND_SAMPLES {
            Health::StoreBehind
        } else if sample.backlog >= BACKLOG_BUSY {
            Health::Busy
        } else {
            Health::Healthy
        };
        self.calm = count(self.calm, now == Health::Healthy);
        self.health = if self.calm >= CALM_SAMPLES {
            now
        } else {
            now.max(self.health.min(Health::Recovering))
        };
        self.health
    }
}

/// How long this node lets the others stand first. If none is healthier, that would only delay a failover.
pub(super) fn election_delay(own: Health, view: &ClusterView) -> Duration {
    let mut others = view.live().filter(|member| member.facts.node != view.me);
    match own {
        _ if !others.any(|member| own.yields_to(member.facts.health)) => Duration::ZERO,
        Health::Stalled => 2 * ELECTION_DELAY,
        _ => ELECTION_DELAY,
    }
}

/// Logs a change that an operator should know of. `space.rs` logs the reserve.
pub(super) fn log_change(before: Health, now: Health) {
    match now {
        Health::Stalled => tracing::error!(
            "the store is stalled: not ready, transferring leaderships to healthier voters; check the disk"
        ),
        Health::StoreBehind if before.takes_leaderships() => tracing::warn!(
            "the store is behind: rejecting new tasks, transferring leaderships to healthier voters if there are any"
        ),
        _ if now.stands_down() => tracing::warn!(
            cause = now.label(),
            "transferring leaderships to other voters; check this node's network"
        ),
        Health::Healthy if !before.takes_leaderships() => {
            tracing::info!("recovered: accepting leaderships again");
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The states after `times` equal samples.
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
        sample.is_in_reserve = true;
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
            // The backlog of each node rises to the limit and falls to 0 every 15 s, each at its own time.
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
