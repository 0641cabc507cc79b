//! Applies logged operations to a task's period ledger.

use xxhash_rust::xxh3::xxh3_64;

use crate::apply::fire::{conclude, skip};
use crate::apply::write::{is_duplicate_request, remember_request};
use crate::apply::{Batch, Tally, View};
use crate::auxiliary::{AuxKey, AuxRow};
use crate::features::periods::advance::{record_outcomes_and_start_next, resolve};
use crate::features::periods::ledger::{
    ClosedPeriod, DETAIL_ROWS, Entry, Mark, ParentStatus, PeriodLedger, RestoredLedgers, Stage, failure_without_attempt,
};
use crate::op::period::{Change, ConsumedDueTimes, DuePeriods, PeriodOp, Review, ScheduleAdvance};
use crate::op::tracking::TrackingOp;
use crate::op::{Op, Reply, Stamp};
use crate::reason::Reason;
use crate::task::{FireKey, Outcome, PeriodRun, TaskState};
use xcron_types::failures::ResolvedBy;
use xcron_types::id::TaskKey;
use xcron_types::limits::ANSWERED_KEPT;

impl<V: View> Batch<'_, V> {
    /// Applies a change to a task's ledger, which records the periods that are done.
    ///
    /// Replies `Changed` and does nothing if the task has changed since the leader read it, so that the leader decides
    /// again.
    pub(crate) fn apply_period_op(&mut self, op: &PeriodOp) -> Result<Reply, V::Error> {
        let at_ms = op.stamp.at_ms;
        let generation = self.group.generation;
        let (restore_row, latest_restore) = self.latest_restore()?;

        let (seen_revision, seen_version) = op.seen;
        let (loaded, metrics) = self.load_task(op.key)?;
        let Some(state) = loaded.state_at_revision(seen_revision) else {
            return Ok(Reply::Changed);
        };
        let is_repeated_request = is_duplicate_request(state, op.stamp);
        if is_repeated_request || !can_consume_due_time(state, &op.change) {
            return Ok(Reply::Changed);
        }

        // Take the ledger out of the state, so that both can be changed at once.
        let Some(mut ledger) = state.ledger.take_if(|ledger| ledger.version == seen_version) else {
            return Ok(Reply::Changed);
        };

        let ChangeEffects { closed, overdue_alerts } =
            change_ledger(&mut ledger, state, op, generation, &latest_restore, metrics);
        ledger.version = ledger.version.wrapping_add(1);
        state.ledger = Some(ledger);

        // Remember the request, so that a repetition is recognised.
        remember_request(state, op.stamp);

        if matches!(op.change, Change::PutInDoubt(_)) {
            self.record_restore_time_once(restore_row, latest_restore, at_ms)?;
        }

        // Raise a single alert, with the first text and the number of overdue periods.
        if let Some(text) = overdue_alerts.first() {
            self.raise_overdue(op.key, text, overdue_alerts.len() as u64, at_ms)?;
        }
        self.store_closed_periods(op.key, closed)?;

        Ok(reply_after_applying(&op.change))
    }

    /// Records when the first ledger handled the group's latest restore from a backup. The old cluster may have run
    /// periods until then.
    fn record_restore_time_once(
        &mut self,
        row: AuxKey,
        mut restore: RestoredLedgers,
        at_ms: u64,
    ) -> Result<(), V::Error> {
        let was_ever_restored = restore.epoch > 0;
        if was_ever_restored && restore.at_ms.is_none() {
            restore.at_ms = Some(at_ms);
            self.put_row(row, &restore)?;
        }
        Ok(())
    }

    /// Brings the task's period ledger up to date after `op` has been applied: records new outcomes, and starts the
    /// next period. The outcomes that `op` added are `state.outcomes[first_new_outcome..]`.
    pub(crate) fn advance_ledger(
        &mut self,
        key: TaskKey,
        op: &Op<'_>,
        first_new_outcome: usize,
    ) -> Result<(), V::Error> {
        let (loaded, metrics) = self.load_task(key)?;
        let Some(state) = &mut loaded.state else { return Ok(()) };

        let at_ms = operation_time_ms(op, state);
        request_catch_up_if_resumed_or_rescheduled(state, op, at_ms);

        let outcomes_before = state.outcomes.len();
        let succeeded_periods = record_outcomes_and_start_next(state, first_new_outcome, at_ms, metrics);

        // The step above adds outcomes only when it cancels runs. The dispatcher may be about to send one of those.
        let has_cancelled_runs = state.outcomes.len() > outcomes_before;
        loaded.refreshes_dispatcher |= has_cancelled_runs;

        self.store_closed_periods(key, succeeded_periods)
    }

    pub(crate) fn drop_ledger(&mut self, key: TaskKey, ledger: &PeriodLedger) -> Result<(), V::Error> {
        for index in ledger.recorded_indexes().take(DETAIL_ROWS as usize) {
            self.remove_row(ClosedPeriod::row(key, index))?;
        }
        Ok(())
    }

    pub(crate) fn note_restored(&mut self, ledger: &PeriodLedger) -> Result<(), V::Error> {
        let (row, mut restored) = self.latest_restore()?;
        restored.epoch = restored.epoch.max(ledger.handled_restore_epoch + 1);
        self.put_row(row, &restored)
    }

    pub(super) fn latest_restore(&mut self) -> Result<(AuxKey, RestoredLedgers), V::Error> {
        let row = RestoredLedgers::key([], self.group_key());
        let restored = self.row(&row)?;
        Ok((row, restored.unwrap_or_default()))
    }

    /// Stores the details of newly closed periods, for the list of the task's periods.
    pub(super) fn store_closed_periods(
        &mut self,
        key: TaskKey,
        periods: impl IntoIterator<Item = ClosedPeriod>,
    ) -> Result<(), V::Error> {
        // `any_ledger` also finds the ledger that a deleted task has left behind.
        let ledger = self.state_mut(key).and_then(|state| state.any_ledger());
        let first_index = ledger.map_or(0, |ledger| ledger.first);

        for closed in periods {
            // A client can run a period that precedes the ledger's first one. The list does not show those once closed.
            if closed.run.index < first_index {
                continue;
            }

            // The rows form a ring buffer, so several periods share one row. Never overwrite a newer period.
            let row = ClosedPeriod::row(key, closed.run.index);
            let stored = self.row::<ClosedPeriod>(&row)?;
            if stored.is_none_or(|stored| stored.run.index <= closed.run.index) {
                self.put_row(row, &closed)?;
            }
        }

        Ok(())
    }
}

/// The results of a change to a ledger that must be stored outside the task's state.
struct ChangeEffects {
    /// The periods that the change has closed.
    closed: Vec<ClosedPeriod>,
    /// The text of an alert for each period that has now waited too long for a parent task.
    overdue_alerts: Vec<String>,
}

/// Applies the change in `op` to the task's `ledger` and `state`. `generation` is that of the current leader.
fn change_ledger(
    ledger: &mut PeriodLedger,
    state: &mut TaskState,
    op: &PeriodOp,
    generation: u64,
    latest_restore: &RestoredLedgers,
    metrics: &mut Tally,
) -> ChangeEffects {
    let at_ms = op.stamp.at_ms;

    let mut closed = Vec::new();
    let mut overdue_alerts = Vec::new();
    match &op.change {
        // The leader has worked out how an edit, a resume or the schedule's end affects the periods.
        Change::Review(review) => closed = apply_review(ledger, state, review, at_ms, metrics),
        // Periods have come due. `OpenRanges` is the same change in compressed form.
        Change::Open(periods, due_times) => {
            open_due_periods(ledger, state, Vec::new(), periods, *due_times, at_ms, metrics);
        }
        Change::OpenRanges(ranges, periods, due_times) => {
            open_due_periods(ledger, state, ranges.unpack(), periods, *due_times, at_ms, metrics);
        }
        // After a restore or an import, the old cluster may have run any period that is due.
        Change::PutInDoubt(periods) => {
            add_periods(ledger, state, periods, at_ms, metrics);
            put_in_doubt(ledger, state, at_ms, metrics);
            ledger.handled_restore_epoch = latest_restore.epoch;
            ledger.is_imported = false;
        }
        // A client has asked to run these periods.
        Change::Start(entries) => add_requested_periods(ledger, state, entries, op.stamp, generation),
        // A person has marked this period as done.
        Change::Resolve(index, note) => {
            let run = ledger.latest_run(*index);
            closed.extend(resolve(ledger, *index, note, at_ms));
            state.resolve(run.identity(), ResolvedBy::Person, at_ms, note);
        }
        // The leader has checked whether the tasks that these periods wait for are done.
        Change::Parents(updates) => overdue_alerts = update_parent_statuses(ledger, updates),
    }

    ChangeEffects { closed, overdue_alerts }
}

/// Whether the due time that `change` uses up is still pending, and the task is not paused. Always true for a change
/// that uses up no due time.
fn can_consume_due_time(state: &TaskState, change: &Change) -> bool {
    let (Change::Open(_, Some(consumed)) | Change::OpenRanges(_, _, Some(consumed))) = change else {
        return true;
    };
    if state.pause.is_some() {
        return false;
    }

    let is_from_schedule = consumed.schedule_advance.is_some();
    if is_from_schedule {
        return state.next_due_ms == Some(consumed.due_ms);
    }

    // The schedule is past this due time, because a pause or an edit has queued a run for it. That run must
    // still exist.
    let fire = FireKey::scheduled(consumed.due_ms);
    state.live.iter().any(|live| live.fire == fire)
}

/// The reply to a change that has taken effect.
///
/// If a client's write finds the ledger outdated, the leader first proposes *maintenance* in its place, which only
/// brings the ledger up to date. `Changed` then makes the leader process the write again.
fn reply_after_applying(change: &Change) -> Reply {
    if change.is_maintenance() {
        Reply::Changed
    } else {
        Reply::Done
    }
}

/// When `op` happened. Replicas must not read a clock, so the time comes from the operation or from the task's state.
fn operation_time_ms(op: &Op<'_>, state: &TaskState) -> u64 {
    match timestamp_ms(op) {
        // `op` has no time, or 0. It is applied already, so the latest activity of the task is that of `op`.
        None | Some(0) => latest_activity_ms(state),
        Some(at_ms) => at_ms,
    }
}

/// The time that the leader has written into `op`. `None` for operations whose time is read from the task's state.
fn timestamp_ms(op: &Op<'_>) -> Option<u64> {
    match op {
        Op::Period(op) => Some(op.stamp.at_ms),
        Op::Ledger(op) => Some(op.stamp.at_ms),
        Op::Resume(resume) => Some(resume.stamp.at_ms),
        Op::Tracking(op) => match **op {
            TrackingOp::Release { at_ms, .. } => Some(at_ms),
            TrackingOp::Report(ref report) => Some(report.at_ms),
            _ => None,
        },
        _ => None,
    }
}

/// The time of the task's newest outcome, attempt or client request. 0 if it has none.
fn latest_activity_ms(state: &TaskState) -> u64 {
    let outcome_ms = state.outcomes.last().map_or(0, |outcome| outcome.at_ms);
    let attempt_ms = state.attempts.last().map_or(0, |attempt| attempt.at_ms);
    let request_ms = state.answered.last().map_or(0, |request| request.at_ms);
    outcome_ms.max(attempt_ms).max(request_ms)
}

/// If `op` has resumed the task or changed its schedule, asks the leader to start the task's past periods at once. They
/// would otherwise wait for the next due time. The request is stored in the ledger's metadata.
fn request_catch_up_if_resumed_or_rescheduled(state: &mut TaskState, op: &Op<'_>, at_ms: u64) {
    let Some(ledger) = &mut state.ledger else { return };
    // A ledger written by release 0.3.0 has no metadata, so its periods wait for the next due time.
    let Some(metadata) = &mut ledger.metadata else { return };

    let catches_up = match op {
        Op::Resume(_) => true,
        // If this same edit has added `period`, the task waits for its first due time, as a new task does.
        Op::ChangeSchedule(..) => !metadata.was_period_added_or_removed_by(state.revision),
        _ => false,
    };

    if catches_up && state.pause.is_none() {
        metadata.review_requested_ms = Some(at_ms);
        metadata.catches_up_at_once = true;
        // Raise the version, so that operations which the leader decided before this request are rejected.
        ledger.version = ledger.version.wrapping_add(1);
    }
}

/// Adds the periods that have come due to the ledger, and moves the schedule past their `due_times`, if any.
///
/// The periods to run are those in `due_periods.entries` and in `unpacked_entries`. The latter are the periods that the
/// operation carried in compressed form.
fn open_due_periods(
    ledger: &mut PeriodLedger,
    state: &mut TaskState,
    unpacked_entries: Vec<Entry>,
    due_periods: &DuePeriods,
    due_times: Option<ConsumedDueTimes>,
    at_ms: u64,
    metrics: &mut Tally,
) {
    if let Some(due_times) = due_times {
        let starts_any_period = !due_periods.entries.is_empty() || !unpacked_entries.is_empty();
        consume_due_times(state, due_times, starts_any_period, at_ms, metrics);
    }

    for entry in unpacked_entries {
        ledger.insert(entry);
    }
    add_periods(ledger, state, due_periods, at_ms, metrics);
}

/// Uses up `due_times`, so that they do not come due again. Together they count as one run towards `max_runs` if they
/// start any period, and are recorded as skipped otherwise.
fn consume_due_times(
    state: &mut TaskState,
    due_times: ConsumedDueTimes,
    starts_any_period: bool,
    at_ms: u64,
    metrics: &mut Tally,
) {
    if let Some(advance) = due_times.schedule_advance {
        advance_schedule(state, due_times.due_ms, advance);
    } else {
        // The schedule is past this due time already, because a pause or an edit has queued a run for it. Drop
        // that run.
        let queued_run = FireKey::scheduled(due_times.due_ms);
        state.live.retain(|run| run.fire != queued_run);
    }

    if starts_any_period {
        state.begun += 1;
    } else {
        record_nothing_due(state, due_times.due_ms, at_ms, metrics);
    }
}

/// Records a skipped run for the due time `due_ms`, which had no period to start. The schedule must be past it already.
fn record_nothing_due(state: &mut TaskState, due_ms: u64, at_ms: u64, metrics: &mut Tally) {
    let count = 1;
    skip(state, due_ms, count, Reason::NothingDue, at_ms, metrics);

    // `skip` adds the due time to `dues_past`, but it was already counted when the schedule moved past it.
    state.dues_past -= count;
}

/// Moves the task's next due time on from `due_ms`.
fn advance_schedule(state: &mut TaskState, due_ms: u64, advance: ScheduleAdvance) {
    state.dues_past += advance.passed_count;
    state.next_due_ms = advance.next_due_ms;

    // The calendar may have changed since the leader computed the next due time, so have that time checked again.
    state.calendar_ms = state.calendar_ms.min(due_ms.saturating_sub(1));
    state.forget_move();
}

/// Adds the periods that have come due to the ledger. Those in `due_periods.missed` get no run, and are reported
/// together as one failure.
fn add_periods(
    ledger: &mut PeriodLedger,
    state: &mut TaskState,
    due_periods: &DuePeriods,
    at_ms: u64,
    metrics: &mut Tally,
) {
    for entry in &due_periods.entries {
        ledger.insert(entry.clone());
    }
    for index in &due_periods.missed {
        ledger.set(*index, Mark::Missed);
    }

    // `next` is the first period that is not due yet, and `end_ms` is when the period before it ends.
    if let Some(position) = due_periods.new_position {
        ledger.next = position.next;
        ledger.end_ms = position.end_ms;
    }

    if let Some(oldest) = due_periods.missed.first() {
        ledger.missed_ms = at_ms;
        let unsent_run = ledger.first_run(*oldest);
        let failure = failure_without_attempt(unsent_run, Reason::Missed, at_ms);
        record_combined_failure(state, failure, due_periods.missed.len(), metrics);
    }
}

/// Applies a review to the task's ledger, and returns the periods that it has closed as skipped.
///
/// A review lists the changes to periods that follow from an edit, a resume, a calendar change or the end of the
/// schedule. The leader computes it.
fn apply_review(
    ledger: &mut PeriodLedger,
    state: &mut TaskState,
    review: &Review,
    at_ms: u64,
    metrics: &mut Tally,
) -> Vec<ClosedPeriod> {
    add_possibly_done_periods(ledger, state, review, metrics);
    add_periods(ledger, state, &review.due_periods, at_ms, metrics);
    clear_review_request(ledger, review.has_ended);

    // The task's new definition begins at a later period (`period.first`), so the ones before it need no run.
    let mut closed = Vec::new();
    for index in &review.skipped {
        closed.extend(resolve(ledger, *index, "Skipped by a later `first`.", at_ms));
    }
    closed
}

/// Records as failed the periods of `review` whose work another run may have done, so that a person checks them.
fn add_possibly_done_periods(ledger: &mut PeriodLedger, state: &mut TaskState, review: &Review, metrics: &mut Tally) {
    for entry in review.in_doubt.iter().chain(&review.late_workdays) {
        ledger.insert(entry.clone());
    }

    // These periods came due while the task had no `period`, so its plain runs may have done them. They share
    // one alert.
    if let Some(oldest) = review.in_doubt.iter().find_map(Entry::failure) {
        record_combined_failure(state, oldest, review.in_doubt.len(), metrics);
    }

    // These past days off have been changed to workdays. Another period may have covered them, as Monday's run covers
    // a Sunday. Each gets its own alert, which names that other period.
    for missed in review.late_workdays.iter().filter_map(Entry::failure) {
        let period_count = 1;
        record_combined_failure(state, missed, period_count, metrics);
    }
}

/// Clears the request for a review, and the inputs that the review has handled.
fn clear_review_request(ledger: &mut PeriodLedger, has_schedule_ended: bool) {
    let metadata = ledger.metadata.get_or_insert_default();

    // An imported ledger has one more step to come, and its pending request keeps the task from finishing until then.
    if !ledger.is_imported {
        metadata.review_requested_ms = None;
    }
    if has_schedule_ended {
        metadata.unhandled_schedule_end = None;
    }
    metadata.catches_up_at_once = false;
    metadata.runs_without_period_ms = Vec::new();
}

/// Records a single outcome for `count` failed periods starting with `oldest`, so that they raise only one alert.
fn record_combined_failure(state: &mut TaskState, oldest: Outcome, count: usize, metrics: &mut Tally) {
    let outcome = Outcome {
        count: count as u64,
        revision: state.revision,
        ..oldest
    };
    conclude(state, outcome, metrics);
}

/// Stops every unfinished period after a restore or an import, because the old cluster may have run it.
///
/// Each period is marked as failed with an unknown result. It runs again only if a client asks for that specific
/// period.
fn put_in_doubt(ledger: &mut PeriodLedger, state: &mut TaskState, at_ms: u64, metrics: &mut Tally) {
    // Remove the unfinished runs of all periods.
    let period_runs: Vec<_> = state
        .live
        .extract_if(.., |live| live.fire.trigger.period().is_some())
        .collect();
    for live in period_runs {
        // Treat the job as lost rather than cancelled: it may still be running, and a late success still counts.
        state.end_job(live.fire, live.attempts, Reason::HeartbeatLost);
    }

    // `entries` holds only unfinished periods. Their failures list no attempts, because the old cluster's are unknown.
    for entry in ledger.entries.values_mut() {
        entry.stage = Stage::Failed(failure_without_attempt(entry.run, Reason::Restored, at_ms));
    }

    if let Some(oldest) = ledger.entries.values().find_map(Entry::failure) {
        record_combined_failure(state, oldest, ledger.entries.len(), metrics);
    }
}

/// Adds the periods that a client has asked to run to the ledger.
fn add_requested_periods(
    ledger: &mut PeriodLedger,
    state: &mut TaskState,
    entries: &[Entry],
    stamp: Stamp,
    generation: u64,
) {
    for mut entry in entries.iter().cloned() {
        // Running a finished period again needs a new `webhook-id`, or the receiver would drop it as a duplicate. That
        // id is derived from the round number.
        if ledger.is_closed(entry.run.index) {
            let unique_seed = [generation, ledger.version.into(), stamp.at_ms];
            entry.run.round = new_round(unique_seed);
        }
        ledger.insert(entry);
    }

    // The response to the client can name only one run, so remember the first.
    state.remember_period_for_response(stamp, entries.first().map(|entry| entry.run));
}

impl TaskState {
    /// Remembers which period a request has started, so that its response can identify the run.
    pub(crate) fn remember_period_for_response(&mut self, stamp: Stamp, run: Option<PeriodRun>) {
        self.tracking.edit(|tracked| {
            let all = &mut tracked.manual_runs;
            all.extend(run.map(|run| (stamp.request, run.index)));
            all.drain(..all.len().saturating_sub(ANSWERED_KEPT));
        });
    }
}

/// Derives a non-zero round number, which tells a deliberate rerun of a finished period from its first run (round 0).
/// The number is a hash, because a counter would repeat earlier values after a restore.
pub(super) fn new_round(parts: [u64; 3]) -> u32 {
    u32::try_from(xxh3_64(parts.map(u64::to_be_bytes).as_flattened()) >> 32)
        .unwrap_or(0)
        .max(1)
}

/// Stores whether the parent tasks (those listed in `needs`) still block a waiting period. Returns the text of an alert
/// if the wait has just become overdue.
fn update_parent_status(entry: &mut Entry, parents: &ParentStatus) -> Option<String> {
    let was_overdue = matches!(
        entry.stage,
        Stage::Waiting(ParentStatus::Unmet { is_overdue: true, .. })
    );
    entry.stage = Stage::Waiting(parents.clone());

    let ParentStatus::Unmet {
        task,
        unmet,
        is_overdue,
    } = parents
    else {
        return None;
    };
    if was_overdue || !is_overdue {
        return None;
    }

    let awaited = match &unmet.period {
        Some(period) => format!("period {period} of {task}"),
        None => format!("{task}, which is deleted, is unreachable or has no period"),
    };
    Some(format!("Period {} is still waiting for {awaited}.", entry.run.label()))
}

/// Calls [`update_parent_status`] for each period index in `updates`, and returns the texts of the alerts.
fn update_parent_statuses(ledger: &mut PeriodLedger, updates: &[(u32, ParentStatus)]) -> Vec<String> {
    let mut overdue_alerts = Vec::new();
    for (index, parents) in updates {
        if let Some(entry) = ledger.entries.get_mut(index) {
            overdue_alerts.extend(update_parent_status(entry, parents));
        }
    }
    overdue_alerts
}
