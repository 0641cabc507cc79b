//! Buffers run outcomes, and decides whether to write them to the log at once or hold them until a burst eases.
//!
//! This module does no I/O; `dispatch/outcomes.rs` calls it under a lock. A crash repeats the runs whose outcomes are
//! held, so their number and age are bounded (doc/design/delivery.md#bursts).

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use xcron_types::id::GroupId;
use xcron_types::limits::{ENTRY_OPS_MAX, OUTCOME_HELD_MS_MAX};

/// How often [`Outbox::tick_and_expedite`] is called while outcomes are held.
pub(crate) const TICK: Duration = Duration::from_millis(10);
/// Threshold for a burst, during which writing outcomes to the log is delayed. If backlogged flows produce fewer
/// outcomes than this in one tick, the delayed outcomes are written.
const BURST_PER_TICK: usize = 100;
/// Maximum number of held outcomes being written at once. Bounded because clients' writes queue behind them.
const OUTCOMES_BEING_WRITTEN_MAX: usize = 4 * ENTRY_OPS_MAX;
const HELD_MAX: Duration = Duration::from_millis(OUTCOME_HELD_MS_MAX);

#[derive(Debug)]
pub(crate) struct Outbox<T> {
    /// Outcomes to write without delay. A group stays in the map until its writer takes them.
    ready: BTreeMap<GroupId, Vec<T>>,
    held: BTreeMap<GroupId, HeldOutcomes<T>>,
    held_count: usize,
    /// Number of held outcomes handed to writers but not yet recorded.
    outcomes_being_written: usize,
    /// Upper bound on `held_count + outcomes_being_written`.
    unrecorded_max: usize,
    backlogged_in_tick: usize,
    has_burst_eased: bool,
    /// Whether no write has started since the last tick. The first may exceed `OUTCOMES_BEING_WRITTEN_MAX`.
    is_first_write_of_tick: bool,
    is_ticking: bool,
}

#[derive(Debug)]
struct HeldOutcomes<T> {
    outcomes: VecDeque<(Duration, T)>,
    /// Number of outcomes at the front of the queue that must be written now, because a caller is waiting for them.
    urgent_count: usize,
}

impl<T> HeldOutcomes<T> {
    /// Removes and returns up to `limit` outcomes, oldest first.
    fn take_oldest(&mut self, limit: usize) -> Vec<T> {
        let count = self.outcomes.len().min(limit);
        self.urgent_count = self.urgent_count.saturating_sub(count);
        self.outcomes.drain(..count).map(|(_, outcome)| outcome).collect()
    }
}

impl<T> Outbox<T> {
    pub(crate) fn new(unrecorded_max: usize) -> Self {
        Self {
            ready: BTreeMap::new(),
            held: BTreeMap::new(),
            held_count: 0,
            outcomes_being_written: 0,
            unrecorded_max,
            backlogged_in_tick: 0,
            has_burst_eased: false,
            is_first_write_of_tick: false,
            is_ticking: false,
        }
    }

    /// Adds an outcome that must be written without delay. Returns `true` if the caller must start a writer for the
    /// Raft group, which then calls [`Self::take_ready`].
    pub(crate) fn push_immediate(&mut self, group: GroupId, outcome: T) -> bool {
        let ready = self.ready.entry(group).or_default();
        ready.push(outcome);
        ready.len() == 1
    }

    pub(crate) fn take_ready(&mut self, group: GroupId) -> Vec<T> {
        self.ready.remove(&group).unwrap_or_default()
    }

    pub(crate) fn unrecorded(&self) -> usize {
        self.held_count + self.outcomes_being_written
    }

    pub(crate) fn has_room(&self) -> bool {
        self.unrecorded() < self.unrecorded_max
    }

    /// Holds an outcome for a later write. The caller must have checked [`Self::has_room`]. Returns `true` if the
    /// caller must start the loop that calls [`Self::tick_and_expedite`].
    pub(crate) fn push_delayed(&mut self, group: GroupId, outcome: T, has_backlog: bool, now: Duration) -> bool {
        let held = self.held.entry(group).or_insert_with(|| HeldOutcomes {
            outcomes: VecDeque::new(),
            urgent_count: 0,
        });
        held.outcomes.push_back((now, outcome));
        self.held_count += 1;
        self.backlogged_in_tick += usize::from(has_backlog);
        !std::mem::replace(&mut self.is_ticking, true)
    }

    /// Returns each group that has held outcomes, with its oldest outcome.
    pub(crate) fn oldest_of_each_group(&self) -> impl Iterator<Item = (GroupId, &T)> {
        (self.held.iter()).filter_map(|(group, held)| Some((*group, &held.outcomes.front()?.1)))
    }

    /// Checks whether the burst has eased, and marks the held outcomes of the `awaited` groups as urgent.
    pub(crate) fn tick_and_expedite(&mut self, awaited: impl Iterator<Item = GroupId>) {
        self.has_burst_eased = std::mem::take(&mut self.backlogged_in_tick) < BURST_PER_TICK;
        self.is_first_write_of_tick = true;
        for group in awaited {
            if let Some(held) = self.held.get_mut(&group) {
                held.urgent_count = held.outcomes.len();
            }
        }
    }

    /// Takes the next batch of run outcomes to write to one Raft group's log, as many as fit in one entry. Returns
    /// `None` if no write should start now. Call [`Self::written`] after the write.
    ///
    /// Outcomes are held in memory during a burst of runs, so that log writes do not slow the burst's callbacks.
    pub(crate) fn take_due_write(&mut self, now: Duration) -> Option<Vec<T>> {
        // One write per `TICK` may exceed this limit, so that groups with stuck writes do not block the others.
        let is_at_limit = self.outcomes_being_written >= OUTCOMES_BEING_WRITTEN_MAX;
        if is_at_limit && !self.is_first_write_of_tick {
            return None;
        }

        let group = self.group_to_write(now)?;
        let held = self.held.get_mut(&group)?;
        let outcomes = held.take_oldest(ENTRY_OPS_MAX);
        if held.outcomes.is_empty() {
            self.held.remove(&group);
        }

        self.held_count -= outcomes.len();
        self.outcomes_being_written += outcomes.len();
        self.is_first_write_of_tick = false;
        Some(outcomes)
    }

    /// Returns the group whose held outcomes should be written next, or `None` if all may be held for longer.
    ///
    /// Outcomes are released when a caller waits for them, the burst eases, the buffer is nearly full, or they have
    /// been held for too long.
    fn group_to_write(&self, now: Duration) -> Option<GroupId> {
        // The lowest rank wins: first the groups for which a caller is waiting, and then the one held longest.
        let rank = |(group, held): (&GroupId, &HeldOutcomes<T>)| {
            let (held_since, _) = held.outcomes.front()?;
            let may_wait = held.urgent_count == 0;
            Some((may_wait, *held_since, *group))
        };
        let (may_wait, held_since, group) = self.held.iter().filter_map(rank).min()?;

        // Leave a quarter of the buffer for the callbacks that finish during the write.
        let is_nearly_full = self.held_count > self.unrecorded_max / 4 * 3;
        let is_due = !may_wait || self.has_burst_eased || is_nearly_full || now >= held_since + HELD_MAX;
        is_due.then_some(group)
    }

    pub(crate) fn written(&mut self, count: usize) {
        self.outcomes_being_written -= count;
    }

    /// Notes that the calls of [`Self::tick_and_expedite`] end if no outcome is held. Returns whether they do.
    pub(crate) fn stop_ticking_if_empty(&mut self) -> bool {
        self.is_ticking = self.held_count > 0;
        self.has_burst_eased &= self.is_ticking;
        !self.is_ticking
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::ZERO;

    /// Builds an outbox one tick into a burst, with `each` outcomes in each of two groups.
    fn in_a_burst(unrecorded_max: usize, each: usize) -> Outbox<u16> {
        let mut outbox = Outbox::new(unrecorded_max);
        for group in (0..2).flat_map(|group| std::iter::repeat_n(group, each)) {
            outbox.push_delayed(GroupId(group), group, true, NOW);
        }
        outbox.tick_and_expedite(std::iter::empty());
        outbox
    }

    fn given(outbox: &mut Outbox<u16>, now: Duration) -> Vec<(u16, usize)> {
        std::iter::from_fn(|| outbox.take_due_write(now))
            .map(|entry| (entry[0], entry.len()))
            .collect()
    }

    #[test]
    fn outcomes_wait_until_the_burst_is_over() {
        let mut outbox = in_a_burst(1_000, 60);
        assert_eq!(given(&mut outbox, NOW), []);
        outbox.tick_and_expedite(std::iter::empty());
        assert_eq!(given(&mut outbox, NOW), [(0, 60), (1, 60)]);
        assert!(outbox.stop_ticking_if_empty());
    }

    #[test]
    fn a_slow_backlog_is_recorded_at_every_tick() {
        assert_eq!(given(&mut in_a_burst(1_000, 40), NOW), [(0, 40), (1, 40)]);
    }

    #[test]
    fn outcomes_wait_for_a_second_at_most() {
        assert_eq!(given(&mut in_a_burst(1_000, 60), HELD_MAX), [(0, 60), (1, 60)]);
    }

    #[test]
    fn awaited_outcomes_do_not_wait() {
        let mut outbox = in_a_burst(1_000, 60);
        outbox.backlogged_in_tick = BURST_PER_TICK;
        outbox.tick_and_expedite([GroupId(1)].into_iter());
        assert_eq!(given(&mut outbox, NOW), [(1, 60)]);
    }

    #[test]
    fn outcomes_count_for_the_bound_until_they_are_recorded() {
        let mut outbox = in_a_burst(120, 60);
        assert_eq!(given(&mut outbox, NOW), [(0, 60)]);
        assert!(!outbox.has_room());
        outbox.written(60);
        assert!(outbox.has_room());
    }

    #[test]
    fn few_are_recorded_at_once_but_stuck_ones_do_not_stop_the_rest() {
        let mut outbox = in_a_burst(100_000, 3_000);
        assert_eq!(given(&mut outbox, HELD_MAX), [(0, ENTRY_OPS_MAX); 4]);
        outbox.tick_and_expedite(std::iter::empty());
        assert_eq!(given(&mut outbox, HELD_MAX).len(), 1);
    }
}
