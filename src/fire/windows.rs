//! The windows of all groups. The state machine reports every change to them, and the firing takes its work from them.
//!
//! A change reaches the window before the client gets its answer: an acknowledged delete has already stopped its fire.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::holds::Handovers;
use crate::metrics::Metrics;
use crate::window::{Dispatched, Next, Ticket, Window, Work};
use xcron_cluster::raft::{AppliedHook, AttemptHolder, Unrecorded};
use xcron_core::apply::{Changes, GroupState};
use xcron_types::id::{GroupCount, GroupId, TaskKey};

/// The window of one group. It is open while this node leads the group.
#[derive(Debug, Default)]
pub struct GroupWindow {
    slot: Mutex<Slot>,
    /// Wakes the group's loop earlier than planned.
    changed: Notify,
    /// The loop has run since the last counted round.
    has_run: AtomicBool,
    /// A client waits for an outcome that may be held back.
    is_awaited: AtomicBool,
}

/// The dispatcher's queues and attempts outlive a leadership. So its tasks are known even while no window is open.
#[derive(Debug)]
enum Slot {
    Open(Box<Window>),
    Closed(Dispatched),
}

impl Default for Slot {
    fn default() -> Self {
        Self::Closed(Dispatched::default())
    }
}

impl Slot {
    /// Closes the window if it is open. Returns the fires that the dispatcher still has.
    fn take(&mut self) -> Dispatched {
        match std::mem::take(self) {
            Self::Open(window) => window.close(),
            Self::Closed(dispatched) => dispatched,
        }
    }
}

impl GroupWindow {
    pub fn open(&self, mut window: Window) {
        let mut slot = self.slot.lock();
        if let Slot::Open(former) = &mut *slot {
            window.continue_numbers(former);
            window.continue_bars(former);
        }

        // Inherited attempts may last for minutes, so they must not fill their lanes.
        let dispatched = slot.take();
        window.inherit(dispatched.clone());
        for ticket in dispatched.values() {
            window.set_aside(ticket);
        }
        *slot = Slot::Open(Box::new(window));
    }

    /// Closes the window: no further attempt of this group may start on this node.
    pub fn close(&self) {
        let mut slot = self.slot.lock();
        *slot = Slot::Closed(slot.take());
    }

    /// Makes the next window treat another node's attempt like one that this node has begun. Returns `false` if this node
    /// already leads the group, or already has an attempt of that task.
    pub(crate) fn inherit_later(&self, ticket: Ticket) -> bool {
        match &mut *self.slot.lock() {
            Slot::Closed(dispatched) if !dispatched.contains_key(&ticket.work) => {
                dispatched.insert(ticket.work, ticket);
                true
            }
            _ => false,
        }
    }

    /// The ticket under which an attempt of `work` is being made or reported, whether or not a window is open.
    pub(crate) fn begun_ticket(&self, work: Work) -> Option<Ticket> {
        match &*self.slot.lock() {
            Slot::Open(window) => window.begun_ticket(work),
            Slot::Closed(dispatched) => dispatched.get(&work).copied(),
        }
    }

    /// Calls `look` with the window, under its lock. `None` while this node does not lead the group.
    pub fn with<T>(&self, look: impl FnOnce(&mut Window) -> T) -> Option<T> {
        match &mut *self.slot.lock() {
            Slot::Open(window) => Some(look(window)),
            Slot::Closed(_) => None,
        }
    }

    /// The dispatcher has finished with the task of this ticket, which may be from an earlier leadership. Wakes the group's loop
    /// if there is work for it.
    pub fn released(&self, ticket: &Ticket, next: Next, now_ms: u64) {
        let must_wake = match &mut *self.slot.lock() {
            Slot::Open(window) => {
                window.released(ticket, next);
                window.has_work(now_ms)
            }
            Slot::Closed(dispatched) => {
                if dispatched.get(&ticket.work) == Some(ticket) {
                    dispatched.remove(&ticket.work);
                }
                false
            }
        };
        if must_wake {
            self.wake();
        }
    }

    /// [`Window::set_aside`]. While the dispatcher `has_backlog`, the group's loop is woken only when it can take many fires at once.
    pub fn set_aside(&self, ticket: &Ticket, has_backlog: bool, now_ms: u64) {
        let must_wake = self.with(|window| (window.set_aside(ticket) || !has_backlog) && window.has_work(now_ms));
        if must_wake == Some(true) {
            self.wake();
        }
    }

    /// Whether a client has waited for an outcome since the last call.
    pub fn take_awaited(&self) -> bool {
        self.is_awaited.swap(false, Ordering::Relaxed)
    }

    pub fn note_round(&self) {
        self.has_run.store(true, Ordering::Relaxed);
    }

    pub fn wake(&self) {
        self.changed.notify_one();
    }

    /// Completes when the loop must look again.
    pub async fn woken(&self) {
        self.changed.notified().await;
    }
}

#[derive(Clone, Debug)]
pub struct Windows {
    groups: Arc<[GroupWindow]>,
    pub(crate) changed_jobs: Arc<crate::features::jobs::ChangedJobs>,
    pub(crate) handovers: Arc<Handovers>,
    metrics: Arc<Metrics>,
}

impl Windows {
    pub fn new(count: GroupCount, metrics: Arc<Metrics>) -> Self {
        Self {
            groups: count.iter().map(|_| GroupWindow::default()).collect(),
            changed_jobs: Arc::default(),
            handovers: Arc::default(),
            metrics,
        }
    }

    pub fn count(&self) -> usize {
        self.groups.len()
    }

    pub fn of(&self, group: GroupId) -> &GroupWindow {
        &self.groups[usize::from(group.0)]
    }

    /// Every group with its window, beginning with this one.
    pub fn all_from(&self, first: GroupId) -> impl Iterator<Item = (GroupId, &GroupWindow)> {
        let all = (0..u16::MAX).map(GroupId).zip(self.groups.iter());
        all.cycle().skip(first.0.into()).take(self.groups.len())
    }

    /// Counts a round if the loops of all open windows have run since the last one.
    pub fn count_round(&self) {
        let is_alive = |group: &GroupWindow| group.has_run.load(Ordering::Relaxed) || group.with(|_| ()).is_none();
        if self.groups.iter().all(is_alive) {
            self.groups
                .iter()
                .for_each(|group| group.has_run.store(false, Ordering::Relaxed));
            self.metrics.rounds.inc();
        }
    }

    /// Closes every window: no further attempt starts on this node.
    pub fn close_all(&self) {
        self.groups.iter().for_each(GroupWindow::close);
    }

    /// Number of entries in memory that are due and not queued, over all groups.
    pub fn overdue(&self, now_ms: u64) -> usize {
        self.groups
            .iter()
            .filter_map(|group| group.with(|window| window.overdue(now_ms)))
            .sum()
    }

    /// Number of entries in memory, over all groups.
    pub fn held_entries(&self) -> usize {
        self.groups
            .iter()
            .filter_map(|group| group.with(|window| window.held_entries()))
            .sum()
    }

    /// Age of the oldest due time without an outcome, over all groups that this node leads, in milliseconds.
    pub fn behind_ms(&self, now_ms: u64) -> u64 {
        let oldest = self
            .groups
            .iter()
            .filter_map(|group| group.with(|window| window.finished_before_ms()).flatten());
        now_ms.saturating_sub(oldest.min().unwrap_or(now_ms))
    }
}

impl AppliedHook for Windows {
    fn applied(&self, group: GroupId, _state: &GroupState, changes: &Changes) {
        if group == GroupId::DIRECTORY {
            return;
        }
        self.metrics.count(&changes.tally);
        self.changed_jobs.note(group, changes);
        let shared = self.of(group);
        let must_wake = shared.with(|window| {
            let before = window.next_due_ms();
            for key in &changes.cancelled {
                window.cancelled(*key);
                // The next run of the task waits for it.
                shared.is_awaited.fetch_or(window.is_aside(*key), Ordering::Relaxed);
            }
            for due in &changes.dues {
                // The old entry may have had another target.
                if let Some(entry) = due.before {
                    window.removed(due.at_ms, due.key, entry);
                }
                if let Some(entry) = due.after {
                    window.added(due.at_ms, due.key, entry);
                }
            }
            // If the first due time becomes later, the loop need not wake: it finds nothing and plans again.
            window
                .next_due_ms()
                .is_some_and(|after| before.is_none_or(|before| after < before))
        });
        if must_wake == Some(true) {
            shared.wake();
        }
    }

    fn bar(&self, group: GroupId, generation: u64, key: TaskKey) -> Option<Unrecorded> {
        let bar = |window: &mut Window| (window.generation() == generation).then(|| window.bar(key));
        let (shared, unrecorded) = (self.of(group), self.of(group).with(bar)??);
        shared
            .is_awaited
            .fetch_or(unrecorded == Some(Unrecorded::InFlight), Ordering::Relaxed);
        unrecorded
    }

    fn lift(&self, group: GroupId, generation: u64, key: TaskKey) {
        let lift = |window: &mut Window| (window.generation() == generation).then(|| window.lift(key));
        self.of(group).with(lift);
    }

    fn attempt_holder(&self) -> Option<&dyn AttemptHolder> {
        Some(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use xcron_core::apply::{DueEntry, TimerKind};
    use xcron_core::target::Target;

    const KEY: TaskKey = TaskKey([1; 16]);
    const ENTRY: DueEntry = DueEntry {
        kind: TimerKind::Fire,
        target: Target([1; 16]),
    };

    fn opened(shared: &GroupWindow, generation: u64) {
        shared.open(Window::new(generation, 0, 100));
        shared.with(|window| {
            let begun = window.begin_refill(10).expect("room");
            window.end_refill(begun, vec![(1, KEY, ENTRY)].into_iter());
        });
    }

    /// Takes what is due, and starts it.
    fn taken(shared: &GroupWindow) -> Vec<Ticket> {
        let taken = shared.with(|window| {
            let taken = window.take_due(5, 10, |_| 10).into_iter().map(|(.., ticket)| ticket);
            let taken: Vec<_> = taken.collect();
            for ticket in &taken {
                assert!(window.begin(ticket));
            }
            taken
        });
        taken.unwrap_or_default()
    }

    fn may_start(shared: &GroupWindow, ticket: &Ticket) -> bool {
        shared.with(|window| window.may_start(ticket)) == Some(true)
    }

    #[tokio::test]
    async fn the_end_of_an_old_leaderships_attempt_wakes_the_loop() {
        let shared = GroupWindow::default();
        opened(&shared, 1);
        let first = taken(&shared)[0];
        shared.close();
        opened(&shared, 2);
        assert_eq!(taken(&shared), [], "the old attempt is still in flight");
        shared.released(&first, Next::Nothing, 5);
        shared.woken().await;
        let second = taken(&shared)[0];
        assert!(may_start(&shared, &second) && !may_start(&shared, &first));
    }

    #[test]
    fn a_round_needs_the_loop_of_every_open_window() {
        let windows = Windows::new(GroupCount::new(4).expect("a divisor"), Arc::default());
        for group in 0..2 {
            windows.of(GroupId(group)).open(Window::new(1, 0, 64));
        }
        let rounds = [0, 0, 1, 1, 0].map(|group| {
            windows.of(GroupId(group)).note_round();
            windows.count_round();
            windows.metrics.rounds.get()
        });
        assert_eq!(rounds, [0, 0, 1, 1, 2]);
    }

    #[test]
    fn a_fire_that_ends_without_an_open_window_blocks_nothing() {
        let shared = GroupWindow::default();
        opened(&shared, 1);
        let first = taken(&shared)[0];
        shared.close();
        shared.released(&first, Next::Nothing, 5);
        opened(&shared, 2);
        assert_eq!(taken(&shared).len(), 1);
    }

    #[test]
    fn tickets_of_a_replaced_window_are_not_valid() {
        let shared = GroupWindow::default();
        opened(&shared, 1);
        let queued = shared.with(|window| window.take_due(5, 10, |_| 10)[0].2);
        let queued = queued.expect("open");
        opened(&shared, 1);
        let again = taken(&shared)[0];
        assert!(may_start(&shared, &again) && !may_start(&shared, &queued), "{queued:?}");
    }
}
