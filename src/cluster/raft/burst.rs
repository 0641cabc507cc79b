//! Detects a burst of runs on this node, so that work that can wait leaves the processor to the callbacks
//! (doc/design/delivery.md#bursts).
//!
//! The [`Phase`] advances once per heartbeat. A heartbeat is *busy* if many runs have begun since the previous one.
//!
//! - `Calm` becomes `Burst` after three busy heartbeats in a row.
//! - `Burst` becomes `Recovery` after a second without a busy heartbeat, or after 30 seconds.
//! - `Recovery` becomes `Calm` once it has lasted as long as the burst, and the node is not busy. So deferred work gets at least half
//!   of the time, and a lasting load defers nothing after its first 30 seconds.
//!
//! For example, 200,000 callbacks are sent from 08:00:00 to 08:00:10. Raft followers write the outcomes to their logs
//! at once, but apply them to their stores from 08:00:11 on, a few groups per heartbeat.
//!
//! While a node begins more than 1,000 runs a second, it postpones three things: applying the log entries of groups
//! that it only follows, shortening its logs, and the scan for overdue work. The directory is never postponed. During
//! a burst, a node leaves at most 64 MiB of entries unapplied. Afterwards its groups catch up in sixteen waves, so
//! that clients' writes do not queue behind all of them.

use std::sync::atomic::{AtomicU32, Ordering};

use parking_lot::Mutex;

use xcron_types::id::{GroupCount, GroupId};

/// The interval between two Raft heartbeats counts as busy if at least this many runs began in it, which is 1,000 a
/// second.
pub(super) const BUSY_RUNS: u32 = 200;
/// A burst of runs, during which this node defers background work, starts after this many consecutive Raft heartbeat
/// intervals with at least `BUSY_RUNS` runs each.
const START_BEATS: u32 = 3;
/// A burst of runs ends after this many consecutive Raft heartbeat intervals with fewer than `BUSY_RUNS` runs each.
const END_BEATS: u32 = 5;
/// Longest time for which a burst defers other work, in heartbeats: 30 seconds.
const BURST_BEATS_MAX: u32 = 150;
/// After a burst of runs, this node's Raft followers resume applying their logs in this many waves, one per heartbeat.
/// If all resumed at once, the writes of clients would wait behind them.
const WAVES: u16 = 16;
/// Maximum bytes of log entries that all Raft followers on a node together leave unapplied during a burst of runs. This
/// bounds the delay of a failover, because a new leader must first apply the entries that it deferred.
const DEFERRED_BYTES_MAX: usize = 64 << 20;

/// Whether a node is in a burst of runs, during which it defers background work, is recovering from one, or neither.
/// All fields count Raft heartbeat intervals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Calm { busy_streak: u32 },
    Burst { age: u32, idle_streak: u32 },
    Recovery { age: u32, min_age: u32 },
}

impl Default for Phase {
    fn default() -> Self {
        Self::Calm { busy_streak: 0 }
    }
}

impl Phase {
    /// Returns the phase after one more heartbeat interval. `is_busy` says whether many runs began in that interval.
    ///
    /// The phases cycle from `Calm` through `Burst`, which defers background work, to `Recovery`, which catches up on
    /// it. Ages and streaks are counted in heartbeat intervals.
    fn next(self, is_busy: bool) -> Self {
        match self {
            Self::Calm { busy_streak } => {
                let busy_streak = if is_busy { busy_streak + 1 } else { 0 };
                if busy_streak >= START_BEATS {
                    Self::Burst { age: 1, idle_streak: 0 }
                } else {
                    Self::Calm { busy_streak }
                }
            }
            Self::Burst { age, idle_streak } => {
                // The streak does not include this interval yet, so the burst ends one interval after the streak is
                // complete.
                if idle_streak >= END_BEATS || age >= BURST_BEATS_MAX {
                    Self::recovery_after(age)
                } else {
                    let idle_streak = if is_busy { 0 } else { idle_streak + 1 };
                    Self::Burst {
                        age: age + 1,
                        idle_streak,
                    }
                }
            }
            Self::Recovery { age, min_age } => {
                // `min_age` is at least the burst's length, so that background work gets at least half of the time.
                if age >= min_age && !is_busy {
                    Self::Calm { busy_streak: 0 }
                } else {
                    let age = age.saturating_add(1);
                    Self::Recovery { age, min_age }
                }
            }
        }
    }

    /// Starts the recovery from a burst that has lasted `burst_length` heartbeat intervals.
    ///
    /// A recovery lasts at least as long as its burst, so that background work gets half of the time. It also lasts at
    /// least `WAVES` intervals, because it takes that long until all Raft groups have resumed their work.
    fn recovery_after(burst_length: u32) -> Self {
        Self::Recovery {
            age: 0,
            min_age: burst_length.max(WAVES.into()),
        }
    }

    fn is_burst(self) -> bool {
        matches!(self, Self::Burst { .. })
    }

    /// Returns how many bytes of log entries a follower of `group` may leave unapplied now. 0 means that nothing is deferred.
    pub(crate) fn deferred_bytes_max(self, group: GroupId, count: GroupCount) -> usize {
        let wave = group.0 % WAVES;
        let defers = self.is_burst() || matches!(self, Self::Recovery { age, .. } if age < u32::from(wave));
        // The directory (the Raft group with the cluster settings) never defers, because changes to API tokens, or an
        // order to stop starting runs, must take effect at once.
        if !defers || group == GroupId::DIRECTORY {
            return 0;
        }

        // The groups' logs grow equally fast, so with equal limits all groups would reach theirs and start applying at
        // the same time. Give each wave of groups a different limit instead.
        DEFERRED_BYTES_MAX / usize::from(count.get()) / usize::from(2 * WAVES) * usize::from(WAVES + wave)
    }
}

/// Counts the runs that begin on this node, and holds the resulting [`Phase`].
#[derive(Default)]
pub(super) struct BurstWatch {
    runs: AtomicU32,
    phase: Mutex<Phase>,
}

impl BurstWatch {
    pub fn count_run(&self) {
        self.runs.fetch_add(1, Ordering::Relaxed);
    }

    pub fn is_burst(&self) -> bool {
        self.phase.lock().is_burst()
    }

    /// Ends a heartbeat interval, and returns the new phase.
    pub fn tick(&self) -> Phase {
        let mut phase = self.phase.lock();
        *phase = phase.next(self.runs.swap(0, Ordering::Relaxed) >= BUSY_RUNS);
        *phase
    }
}

#[cfg(test)]
mod tests {
    use std::iter::repeat_n;

    use super::*;

    fn phases(load: impl Iterator<Item = bool>) -> Vec<Phase> {
        let step = |phase: &mut Phase, is_busy| {
            *phase = phase.next(is_busy);
            Some(*phase)
        };
        load.scan(Phase::default(), step).collect()
    }

    fn burst_beats(load: impl Iterator<Item = bool>) -> usize {
        phases(load).iter().filter(|phase| phase.is_burst()).count()
    }

    #[test]
    fn a_lasting_load_defers_work_only_at_its_start() {
        assert_eq!(burst_beats(repeat_n(true, 10_000)), 150);
    }

    #[test]
    fn a_short_spike_in_every_second_is_no_burst() {
        assert_eq!(burst_beats((0..10_000).map(|beat| beat % 5 < 2)), 0);
    }

    #[test]
    fn repeated_bursts_leave_half_of_the_time_to_deferred_work() {
        for busy in [3, 10, 100, 149, 400] {
            for idle in [1, 4, 5, 6, 50] {
                let beats = burst_beats((0..20_000).map(|beat| beat % (busy + idle) < busy));
                assert!((151..=10_075).contains(&beats), "{busy} busy, {idle} idle: {beats}");
            }
        }
    }

    #[test]
    fn all_groups_together_defer_at_most_the_nodes_limit() {
        let burst = Phase::Burst { age: 1, idle_streak: 0 };
        for count in (1..=10_240).filter_map(GroupCount::new) {
            let limits = count
                .with_directory()
                .map(|group| burst.deferred_bytes_max(group, count));
            assert!((1..=DEFERRED_BYTES_MAX).contains(&limits.sum()), "{count:?}");
        }
    }

    #[test]
    fn followers_resume_in_waves_after_a_burst() {
        let count = GroupCount::new(64).expect("valid");
        let deferring = |phase: &Phase| {
            count
                .with_directory()
                .filter(|group| phase.deferred_bytes_max(*group, count) > 0)
                .count()
        };
        let mut counts: Vec<_> = phases((0..40).map(|beat| beat < 3))
            .iter()
            .skip(2)
            .map(deferring)
            .collect();
        counts.dedup();
        assert_eq!(counts, (0..=16).rev().map(|waves| 4 * waves).collect::<Vec<_>>());
    }
}
