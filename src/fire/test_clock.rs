//! Advances the test clock from one due time to the next, and waits at each until the node has done the due work.
//!
//! This module only moves the clock and observes. Runs are fired by the same code as in production.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::sync::{Mutex, mpsc};

use crate::dispatch::Dispatcher;
use crate::features::alerts::overdue::report_now;
use crate::features::calendars::has_pending_moves;
use crate::features::periods::check_now;
use crate::windows::{GroupWindow, Windows};
use xcron_cluster::raft::{Group, Groups};
use xcron_cluster::router::survey::Surveys;
use xcron_core::apply::TimerKind;
use xcron_core::directory::Directory;
use xcron_core::secondary_index::IndexTerm;
use xcron_runtime::clock::Clock;
use xcron_storage::store::{Due, GroupStore, StoreError};
use xcron_types::clock::{AdvanceEvent, ClockAttempt};
use xcron_types::id::TaskKey;
use xcron_types::json::Timestamp;

mod observed;

pub use observed::ObservedDeliver;

const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// A timer that stays due this long on an idle node counts as blocked, for example by a paused flow. Longer than a
/// second, because some loops poll only that often.
const STUCK_AFTER: Duration = Duration::from_millis(1_500);
/// Longest wait for due times to follow a calendar change. Exceeds the longest sleep of the calendar loop.
const MOVES_TIMEOUT: Duration = Duration::from_mins(1);
/// While the test clock advances through closely spaced due times, it searches for overdue work only once per this many
/// milliseconds of test time.
const OVERDUE_SEARCH_MS: u64 = 60_000;
/// Number of index rows that one read from the store returns.
const PAGE: usize = 1_024;

/// Sorts before all other task keys.
const LOWEST_KEY: TaskKey = TaskKey([0; 16]);

type Timer = (u64, TaskKey);

pub struct TestClock {
    pub clock: Arc<dyn Clock>,
    pub groups: Groups,
    pub windows: Windows,
    pub surveys: Arc<Surveys>,
    pub dispatcher: Dispatcher,
    pub observed: Arc<ObservedDeliver>,
    /// Timers that are due but cannot run, for example because their flow is paused. Later advances of the clock do not
    /// wait for them. The lock also ensures that only one advance runs at a time.
    pub stuck: Mutex<BTreeSet<Timer>>,
}

/// How far to advance the test clock: by a duration, or to a given time.
#[derive(Clone, Copy, Debug)]
pub enum Goal {
    By(u64),
    To(u64),
}

/// Snapshot of all groups: due timers, running jobs and the next due time.
#[derive(Default)]
struct WorkSnapshot {
    due: BTreeSet<Timer>,
    jobs: BTreeSet<TaskKey>,
    next_ms: Option<u64>,
    /// Whether some Raft group has due runs among its in-memory timers that it has not yet passed to the dispatcher's
    /// queues.
    has_undispatched_runs: bool,
}

/// The work that makes no progress, and for which an advance of the clock therefore no longer waits.
struct StalledWork<'a> {
    timers: &'a mut BTreeSet<Timer>,
    /// The tasks whose running jobs have outlasted `job_timeout`.
    jobs: BTreeSet<TaskKey>,
    job_timeout: Duration,
}

impl<'a> StalledWork<'a> {
    fn new(timers: &'a mut BTreeSet<Timer>, job_timeout: Duration) -> Self {
        Self {
            timers,
            jobs: BTreeSet::new(),
            job_timeout,
        }
    }

    /// Marks the timers and jobs in `work` as stalled if nothing has changed for too long. Forgets finished jobs.
    fn update(&mut self, work: &WorkSnapshot, unchanged_for: Duration) {
        if unchanged_for > STUCK_AFTER {
            self.timers.clone_from(&work.due);
        }
        if unchanged_for > self.job_timeout {
            self.jobs.clone_from(&work.jobs);
        }
        self.jobs.retain(|key| work.jobs.contains(key));
    }

    /// Whether `work` has anything that is still worth waiting for, after nothing has changed for `unchanged_for`.
    fn leaves_work_to_await(&self, work: &WorkSnapshot, unchanged_for: Duration) -> bool {
        // These runs are not identified one by one, so they all count as stalled after the same time as timers do.
        let awaits_dispatch = work.has_undispatched_runs && unchanged_for <= STUCK_AFTER;
        awaits_dispatch || !work.due.is_subset(self.timers) || !work.jobs.is_subset(&self.jobs)
    }
}

/// The state of one call of [`TestClock::advance`].
struct Advance<'a> {
    began_ms: u64,
    goal_ms: u64,
    stalled: StalledWork<'a>,
    /// The clock may move up to this time, exclusive, without another search for overdue work.
    next_overdue_search_ms: u64,
}

impl<'a> Advance<'a> {
    fn new(began_ms: u64, goal: Goal, stalled: StalledWork<'a>) -> Self {
        let goal_ms = match goal {
            Goal::By(ms) => began_ms.saturating_add(ms),
            Goal::To(ms) => ms,
        };
        Self {
            began_ms,
            goal_ms,
            stalled,
            next_overdue_search_ms: 0,
        }
    }
}

/// What the test clock does after it has waited for the work that is due.
enum NextMove {
    /// More work has become due at the same time.
    Stay,
    JumpTo(u64),
    Finish,
}

impl TestClock {
    /// Advances the clock to `goal`, sending each attempt and finally `Done` to `events`. Stops early if that channel
    /// is closed.
    ///
    /// The clock stops at each time at which something is due, until that work is done. A stop waits for running jobs
    /// until nothing has changed for `job_timeout` of real time.
    pub async fn advance(
        &self,
        goal: Goal,
        job_timeout: Duration,
        events: mpsc::Sender<AdvanceEvent>,
    ) -> Result<(), StoreError> {
        // `stuck` holds the timers that earlier advances have given up waiting for. Its lock keeps other advances out.
        let mut stalled_timers = self.stuck.lock().await;
        // Callback attempts are recorded for `events` until this guard is dropped.
        let _recording = self.observed.record();

        let stalled = StalledWork::new(&mut stalled_timers, job_timeout);
        let mut advance = Advance::new(self.clock.wall_ms(), goal, stalled);
        self.wait_for_calendar_changes(&events).await?;

        loop {
            match self.finish_due_work(&mut advance, &events).await? {
                NextMove::Stay => {}
                NextMove::JumpTo(next_stop_ms) => {
                    // Only a test clock can be moved.
                    let Some(frozen) = self.clock.frozen() else { break };
                    frozen.advance_to(next_stop_ms);
                }
                NextMove::Finish => break,
            }
        }

        let at = Timestamp::from_millis(self.clock.wall_ms());
        // Ignore the error: it only means that the client has gone.
        drop(events.send(AdvanceEvent::Done { at }).await);
        Ok(())
    }

    /// Waits for the work that is due at the clock's present time, and decides where the clock goes next.
    ///
    /// Also starts waiting periods, and retries runs whose receivers have recovered. The background loops that normally
    /// do this are not driven by the test clock. Either step may make more runs due right now.
    async fn finish_due_work(
        &self,
        advance: &mut Advance<'_>,
        events: &mpsc::Sender<AdvanceEvent>,
    ) -> Result<NextMove, StoreError> {
        let is_at_goal = self.clock.wall_ms() >= advance.goal_ms;
        let context = self.surveys.overdue_context(self.clock.wall_ms());
        let directory = context.unwrap_or_default().directory;
        self.wait_until_applied(&directory, events).await;
        let next_resume_ms = self.resume_flows(&directory, advance);
        let next_due_ms = self.wait_until_idle(&mut advance.stalled, is_at_goal, events).await?;

        // Start the periods whose parent tasks are done.
        let periods = check_now(&self.groups, &directory, self.clock.wall_ms()).await?;
        if periods.has_changed {
            return Ok(NextMove::Stay);
        }

        // Retry the failed runs whose receivers work again. The further the clock is from `began_ms`, the less often
        // receivers are tested, so that a long advance stays fast. The result is the time of the next check.
        let next_recovery_ms = self.dispatcher.recover_now(advance.began_ms).await?;
        let may_have_new_retries = next_recovery_ms == Some(self.clock.wall_ms());
        if may_have_new_retries && !events.is_closed() {
            return Ok(NextMove::Stay);
        }

        // The clock's next stop is the earliest time at which anything happens, and at the latest the goal.
        let upcoming = [next_due_ms, next_resume_ms, periods.next_alert_ms, next_recovery_ms];
        let planned_stop_ms = upcoming.into_iter().flatten().fold(advance.goal_ms, u64::min);
        // This also raises alerts, so it is needed even at the goal.
        let next_stop_ms = self.check_overdue_work(advance, planned_stop_ms, is_at_goal).await?;

        if is_at_goal || events.is_closed() {
            return Ok(NextMove::Finish);
        }
        Ok(NextMove::JumpTo(next_stop_ms))
    }

    /// Waits until the dispatcher follows `directory`. It learns of an edit in the background, so the clock could
    /// otherwise reach a due time before an acknowledged pause holds its run.
    async fn wait_until_applied(&self, directory: &Directory, events: &mpsc::Sender<AdvanceEvent>) {
        while !self.dispatcher.has_applied(directory) && !events.is_closed() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// If a flow's pause ends now, has the advance wait for the timers that it has held. Returns when the next one ends.
    fn resume_flows(&self, directory: &Directory, advance: &mut Advance<'_>) -> Option<u64> {
        let now_ms = self.clock.wall_ms();
        if directory.flow_pause_ends_ms().any(|end_ms| end_ms == now_ms) {
            advance.stalled.timers.clear();
            self.dispatcher.revisit_pauses();
        }
        directory.flow_pause_ends_ms().filter(|end_ms| *end_ms > now_ms).min()
    }

    /// Raises alerts for overdue work before the clock jumps to `planned_stop_ms`. Returns where the clock has to stop:
    /// there, or earlier if more work becomes overdue on the way.
    ///
    /// Searching for overdue work at every stop would be slow. So this searches only if the clock is at the goal, or if
    /// the jump reaches one of these times:
    /// - the time at which, according to the last search, more work becomes overdue;
    /// - `OVERDUE_SEARCH_MS` after the last search.
    async fn check_overdue_work(
        &self,
        advance: &mut Advance<'_>,
        planned_stop_ms: u64,
        is_at_goal: bool,
    ) -> Result<u64, StoreError> {
        let is_search_due = is_at_goal || planned_stop_ms >= advance.next_overdue_search_ms;
        if !is_search_due {
            return Ok(planned_stop_ms);
        }

        let now_ms = self.clock.wall_ms();
        let next_overdue_ms = self.alert_overdue_work(now_ms, planned_stop_ms).await?;
        advance.next_overdue_search_ms = next_overdue_ms.min(now_ms + OVERDUE_SEARCH_MS);
        Ok(planned_stop_ms.min(next_overdue_ms))
    }

    /// Raises alerts for the work that is overdue now, before the clock jumps to `next_stop_ms`. Returns the next time
    /// at which more work becomes overdue, or `u64::MAX` if there is none.
    async fn alert_overdue_work(&self, now_ms: u64, next_stop_ms: u64) -> Result<u64, StoreError> {
        let next_overdue_ms = report_now(&self.groups, &self.surveys, now_ms, next_stop_ms.max(now_ms)).await?;
        Ok(next_overdue_ms.unwrap_or(u64::MAX))
    }

    /// Runs `work` while no advance is under way, so that it sees no run that is due but not attempted yet.
    pub async fn between_advances<T>(&self, work: impl Future<Output = T>) -> T {
        let _no_advance = self.stuck.lock().await;
        work.await
    }

    /// Waits until due times reflect all calendar changes, which may add runs that are not in the due index yet.
    async fn wait_for_calendar_changes(&self, events: &mpsc::Sender<AdvanceEvent>) -> Result<(), StoreError> {
        for group in self.groups.with_tasks() {
            let end = self.clock.monotonic() + MOVES_TIMEOUT;
            while has_pending_moves(&group).await? && !events.is_closed() && self.clock.monotonic() < end {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Waits until the node has done the work that is due at the current clock time, and sends its attempts to
    /// `events`. Returns the next due time, if any.
    ///
    /// Work that makes no progress is added to `stalled`, and is not awaited again. The removal of expired tasks is
    /// awaited only if the clock `is_at_goal`.
    async fn wait_until_idle(
        &self,
        stalled: &mut StalledWork<'_>,
        is_at_goal: bool,
        events: &mpsc::Sender<AdvanceEvent>,
    ) -> Result<Option<u64>, StoreError> {
        let mut changed_at = self.clock.monotonic();
        let mut previous = WorkSnapshot::default();

        loop {
            let current = self.wake_groups_and_take_snapshot(is_at_goal)?;

            // A run's timer is removed only while the dispatcher is active. So check the dispatcher after taking the
            // snapshot: an unfinished run then either has a timer in the snapshot, or counts as active here.
            let has_active_runs = self.has_active_runs();
            let new_attempts = self.observed.take();
            let is_working = has_active_runs || !new_attempts.is_empty();
            if is_working || current.has_other_work_than(&previous) {
                changed_at = self.clock.monotonic();
            }
            send_attempts(events, new_attempts).await;

            let unchanged_for = self.clock.monotonic().saturating_sub(changed_at);
            stalled.update(&current, unchanged_for);

            // Two snapshots in a row must agree on the next due time, because a write may commit while one is being
            // taken.
            let must_wait = is_working
                || !current.confirms_next_due_time_of(&previous)
                || stalled.leaves_work_to_await(&current, unchanged_for);
            if !must_wait || events.is_closed() {
                return Ok(current.next_ms);
            }

            previous = current;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether the dispatcher is making an attempt, or has an outcome that is not in the log yet.
    fn has_active_runs(&self) -> bool {
        let becomes_idle = self.dispatcher.idle();
        becomes_idle.now_or_never().is_none()
    }

    /// Prompts every Raft group to look for due runs, and returns the due timers, running jobs and next due time of
    /// all. Timers that remove expired tasks count only with `include_expiry`.
    fn wake_groups_and_take_snapshot(&self, include_expiry: bool) -> Result<WorkSnapshot, StoreError> {
        let mut snapshot = WorkSnapshot::default();
        for group in self.groups.with_tasks() {
            // A group's window holds its earliest timers in memory. Waking it makes the group dispatch the due ones.
            let window = self.windows.of(group.id());
            window.wake();
            let now_ms = self.clock.wall_ms();

            // The stored timers are not enough, because only those in memory have the new times of postponed runs.
            snapshot.add_timers_in_memory(window, now_ms);
            snapshot.add_stored_timers(&group, include_expiry, now_ms)?;
            snapshot.add_jobs(&group)?;
        }
        Ok(snapshot)
    }
}

impl WorkSnapshot {
    /// Whether the due timers or the running jobs differ from those in `other`.
    fn has_other_work_than(&self, other: &Self) -> bool {
        self.due != other.due || self.jobs != other.jobs
    }

    /// Whether this snapshot has the same next due time as the `previous` one. A single snapshot cannot be trusted on
    /// that, because a write may have been committed while it was being taken.
    fn confirms_next_due_time_of(&self, previous: &Self) -> bool {
        self.next_ms == previous.next_ms
    }

    /// Takes note of the earliest timer that a group's `window` holds in memory, if this node leads the group. If that
    /// timer is due, the group has yet to pass its run to the dispatcher.
    fn add_timers_in_memory(&mut self, window: &GroupWindow, now_ms: u64) {
        let earliest_if_leader = window.with(|timers| timers.next_due_ms());
        let Some(earliest_ms) = earliest_if_leader.flatten() else {
            return;
        };

        if earliest_ms <= now_ms {
            self.has_undispatched_runs = true;
        } else {
            self.note_due_time(earliest_ms);
        }
    }

    /// Adds the group's stored timers that are due by `now_ms`, and notes the time of the first later one.
    ///
    /// The clock never stops just to remove an expired task. Such timers are added only with `include_expiry`.
    fn add_stored_timers(&mut self, group: &Group, include_expiry: bool, now_ms: u64) -> Result<(), StoreError> {
        let store = group.store();
        let no_timer_before_ms = store.low_water_ms();

        let mut next_page = Some((no_timer_before_ms, LOWEST_KEY));
        while let Some(from) = next_page {
            let page = TimerPage::read(store, from)?;
            next_page = page.next_start;

            for (at_ms, key, entry) in page.timers {
                let is_expiry = entry.kind == TimerKind::Expire;
                if at_ms <= now_ms {
                    if !is_expiry || include_expiry {
                        self.due.insert((at_ms, key));
                    }
                } else if !is_expiry {
                    // Timers are sorted by time, so this is the next one to stop at.
                    self.note_due_time(at_ms);
                    return Ok(());
                }
            }
        }

        Ok(())
    }

    fn note_due_time(&mut self, at_ms: u64) {
        if self.next_ms.is_none_or(|next_ms| at_ms < next_ms) {
            self.next_ms = Some(at_ms);
        }
    }

    /// Adds the group's tasks that have running jobs.
    fn add_jobs(&mut self, group: &Group) -> Result<(), StoreError> {
        let mut from = Vec::new();
        while let Some(page) = group
            .store()
            .with_index_term_bounded(IndexTerm::Running, &from, PAGE + 1)?
        {
            self.jobs.extend(page.found.iter().map(|(_, key)| *key));

            let extra_row = page.found.get(PAGE).map(|(position, _)| position.clone());
            let Some(next) = extra_row.or(page.stopped_at) else {
                break;
            };
            from = next;
        }
        Ok(())
    }
}

/// Consecutive stored timers of a group, sorted by time.
struct TimerPage {
    /// The last may also be the first of the next page. That does no harm, because the timers go into a set.
    timers: Vec<Due>,
    /// Where the next page starts. `None` after the last page.
    next_start: Option<Timer>,
}

impl TimerPage {
    fn read(store: &GroupStore, from: Timer) -> Result<Self, StoreError> {
        // Read one extra row, at which the next page starts.
        let scan = store.dues_bounded(from, u64::MAX, PAGE + 1)?;
        let extra_row = scan.found.get(PAGE).map(|(at_ms, key, _)| (*at_ms, *key));
        Ok(Self {
            // A scan that meets too many deleted rows stops early. The next page then starts where it has stopped.
            next_start: extra_row.or(scan.stopped_at),
            timers: scan.found,
        })
    }
}

/// Sends the `attempts` to the client that is advancing the clock. Does nothing if that client has gone.
async fn send_attempts(events: &mpsc::Sender<AdvanceEvent>, attempts: Vec<ClockAttempt>) {
    for attempt in attempts {
        drop(events.send(AdvanceEvent::Attempt(attempt)).await);
    }
}
