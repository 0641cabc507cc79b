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
use crate::windows::Windows;
use xcron_cluster::raft::{Group, Groups};
use xcron_cluster::router::survey::Surveys;
use xcron_core::apply::TimerKind;
use xcron_core::secondary_index::Facet;
use xcron_runtime::clock::Clock;
use xcron_storage::store::StoreError;
use xcron_types::clock::AdvanceEvent;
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
    has_unqueued_runs: bool,
}

/// The work that makes no progress, and for which an advance of the clock therefore no longer waits.
struct StalledWork<'a> {
    timers: &'a mut BTreeSet<Timer>,
    /// The tasks whose running jobs have outlasted `job_timeout`.
    jobs: BTreeSet<TaskKey>,
    job_timeout: Duration,
}

impl StalledWork<'_> {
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

    /// Whether all due timers and running jobs in `work` are stalled, so that there is nothing left to wait for.
    fn includes_all(&self, work: &WorkSnapshot) -> bool {
        work.due.is_subset(self.timers) && work.jobs.is_subset(&self.jobs)
    }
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
        let mut stuck = self.stuck.lock().await;
        let _recording = self.observed.record();

        let began_ms = self.clock.wall_ms();
        let end_ms = match goal {
            Goal::By(ms) => began_ms.saturating_add(ms),
            Goal::To(ms) => ms,
        };
        self.wait_for_calendar_changes(&events).await?;

        let mut stalled = StalledWork {
            timers: &mut stuck,
            jobs: BTreeSet::new(),
            job_timeout,
        };
        let mut next_overdue_search_ms = 0;
        loop {
            let is_at_goal = self.clock.wall_ms() >= end_ms;
            let next_due_ms = self.wait_until_idle(&mut stalled, is_at_goal, &events).await?;

            // Start the periods whose parent tasks are done, and retry the failed runs whose receivers work again.
            // Either makes more work due at the present time, which must finish before the clock moves.
            let periods = check_now(&self.groups, self.clock.wall_ms()).await?;
            if periods.has_changed {
                continue;
            }
            let next_recovery_ms = self.dispatcher.recover_now(began_ms).await?;
            let may_have_new_retries = next_recovery_ms == Some(self.clock.wall_ms());
            if may_have_new_retries && !events.is_closed() {
                continue;
            }

            // The clock's next stop is the earliest time at which anything happens.
            let upcoming = [next_due_ms, periods.next_alert_ms, next_recovery_ms];
            let mut next_stop_ms = upcoming.into_iter().flatten().fold(end_ms, u64::min);
            // Work that becomes overdue needs a stop too, but searching for it at every stop would be slow.
            if is_at_goal || next_stop_ms >= next_overdue_search_ms {
                let now_ms = self.clock.wall_ms();
                let next_overdue_ms = self.alert_overdue_work(now_ms, next_stop_ms).await?;
                next_stop_ms = next_stop_ms.min(next_overdue_ms);
                next_overdue_search_ms = next_overdue_ms.min(now_ms + OVERDUE_SEARCH_MS);
            }

            if is_at_goal || events.is_closed() {
                break;
            }
            let Some(frozen) = self.clock.frozen() else { break };
            frozen.advance_to(next_stop_ms);
        }

        let at = Timestamp::from_millis(self.clock.wall_ms());
        drop(events.send(AdvanceEvent::Done { at }).await);
        Ok(())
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

            // Check the dispatcher only after taking the snapshot. A run's timer is removed only while the dispatcher
            // is active, so every unfinished run shows up in one of the two.
            let is_idle = self.dispatcher.idle().now_or_never().is_some();
            let attempts = self.observed.take();
            let is_quiet = is_idle && attempts.is_empty();
            if !is_quiet || current.due != previous.due || current.jobs != previous.jobs {
                changed_at = self.clock.monotonic();
            }

            for attempt in attempts {
                drop(events.send(AdvanceEvent::Attempt(attempt)).await);
            }

            let unchanged_for = self.clock.monotonic().saturating_sub(changed_at);
            stalled.update(&current, unchanged_for);

            // Trust the next due time only if two consecutive snapshots agree on it, because a write may have been
            // committed while the first was being taken.
            let is_next_due_time_stable = current.next_ms == previous.next_ms;
            let awaits_queueing = current.has_unqueued_runs && unchanged_for <= STUCK_AFTER;
            let is_done = is_quiet && is_next_due_time_stable && !awaits_queueing && stalled.includes_all(&current);
            if is_done || events.is_closed() {
                return Ok(current.next_ms);
            }

            previous = current;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Prompts every group to look for due runs, and returns the due timers, running jobs and next due time of all.
    /// Timers that remove expired tasks count only with `awaits_expiry`.
    fn wake_groups_and_take_snapshot(&self, awaits_expiry: bool) -> Result<WorkSnapshot, StoreError> {
        let mut snapshot = WorkSnapshot::default();
        for group in self.groups.with_tasks() {
            self.windows.of(group.id()).wake();
            let now_ms = self.clock.wall_ms();

            // The stored timers are not enough, because only the in-memory ones have the new times of postponed runs.
            let window = self.windows.of(group.id());
            match window.with(|window| window.next_due_ms()).flatten() {
                Some(at_ms) if at_ms <= now_ms => snapshot.has_unqueued_runs = true,
                Some(at_ms) => snapshot.note_due_time(at_ms),
                None => {}
            }

            snapshot.add_stored_timers(&group, awaits_expiry, now_ms)?;
            snapshot.add_jobs(&group)?;
        }
        Ok(snapshot)
    }
}

impl WorkSnapshot {
    /// Adds the group's stored timers that are due by `now_ms`, and notes the time of the first later one. Timers that
    /// remove expired tasks count only with `awaits_expiry`, and only once they are due.
    fn add_stored_timers(&mut self, group: &Group, awaits_expiry: bool, now_ms: u64) -> Result<(), StoreError> {
        let store = group.store();
        let no_timer_before_ms = store.low_water_ms();

        let mut next_page = Some((no_timer_before_ms, LOWEST_KEY));
        while let Some(from) = next_page {
            // Read one extra row, at which the next page starts.
            let page = store.dues_bounded(from, u64::MAX, PAGE + 1)?;
            let extra_row = page.found.get(PAGE).map(|(at_ms, key, _)| (*at_ms, *key));
            next_page = extra_row.or(page.stopped_at);

            for (at_ms, key, entry) in page.found {
                let is_future = at_ms > now_ms;
                if entry.kind == TimerKind::Expire && (is_future || !awaits_expiry) {
                    continue;
                }
                if is_future {
                    // Timers are sorted by time, so no later one is due.
                    self.note_due_time(at_ms);
                    return Ok(());
                }
                self.due.insert((at_ms, key));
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
        while let Some(page) = group.store().with_facet_bounded(Facet::Running, &from, PAGE + 1)? {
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
