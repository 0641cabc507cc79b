//! Applies logged operations to a task's period ledger.

use xxhash_rust::xxh3::xxh3_64;

use crate::apply::fire::{conclude, skip};
use crate::apply::write::{is_duplicate_request, remember_request};
use crate::apply::{Batch, Tally, View};
use crate::features::periods::advance::{advance_periods, resolve};
use crate::features::periods::apply::parents::update_parent_statuses;
use crate::features::periods::apply::time::operation_time_ms;
use crate::features::periods::ledger::{
    ClosedPeriod, DETAIL_ROWS, Entry, LedgerMetadata, Mark, PeriodLedger, Ranges, Stage, failure_without_attempt,
};
use crate::history::ApplyRule;
use crate::op::period::{Change, ConsumedDueTimes, DuePeriods, PeriodOp, Review, ScheduleAdvance};
use crate::op::{Op, Reply, Stamp};
use crate::reason::Reason;
use crate::task::{FireKey, Outcome, PeriodRun, TaskState};
use xcron_types::id::TaskKey;
use xcron_types::limits::IDEMPOTENCY_RECORDS_KEPT;
use xcron_types::v1::ResolvedBy;

mod parents;
mod restore;
mod time;

/// The reply that makes the leader read the task again and repeat its decision.
const DECIDE_AGAIN: Reply = Reply::Changed;

impl<V: View> Batch<'_, V> {
    /// Applies a change to a task's ledger, which records the periods that are done.
    ///
    /// If the task has changed since the leader read it, this changes nothing and asks the leader to decide again.
    pub(crate) fn apply_period_op(&mut self, op: &PeriodOp) -> Result<Reply, V::Error> {
        let leader_generation = self.group.generation;

        // Each restore from a backup has a number (its epoch), and is described in the store under `restore_row`.
        let (restore_row, latest_restore) = self.latest_restore()?;

        let keeps_work = self.follows(ApplyRule::KeepWork)?;

        let (seen_revision, _seen_ledger_version) = op.seen;
        let (loaded, metrics) = self.load_task(op.key)?;
        let Some(state) = loaded.state_at_revision(seen_revision) else {
            return Ok(DECIDE_AGAIN);
        };
        let Some(effects) = apply_unless_outdated(state, op, leader_generation, latest_restore.epoch, metrics) else {
            return Ok(DECIDE_AGAIN);
        };
        if keeps_work
            && let Some(ledger) = &mut state.ledger
            && op.change.puts_missed_in_doubt(ledger.entries.len())
        {
            ledger.put_missed_in_doubt();
        }

        // After a restore, `PutInDoubt` marks the periods that the old cluster may have run. The time of the first such
        // change counts as the time of the restore, until which the old cluster may have kept running.
        if matches!(op.change, Change::PutInDoubt(_)) {
            self.record_restore_time_once(restore_row, latest_restore, op.stamp.at_ms)?;
        }
        self.raise_parent_wait_alert(op.key, &effects.parent_wait_alerts, op.stamp.at_ms)?;
        self.store_closed_periods(op.key, effects.closed)?;

        Ok(reply_after_applying(&op.change))
    }

    /// Raises a single alert for the periods that have waited too long for a parent task. `texts` has one text for each
    /// period. The alert shows the first of them, and their number.
    fn raise_parent_wait_alert(&mut self, key: TaskKey, texts: &[String], at_ms: u64) -> Result<(), V::Error> {
        match texts.first() {
            Some(first_text) => self.raise_overdue(key, first_text, texts.len() as u64, at_ms),
            None => Ok(()),
        }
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
        // After a resume or a schedule change, periods may be due already. Ask the leader to start them now, rather
        // than at the next due time.
        request_catch_up_if_resumed_or_rescheduled(state, op, at_ms);

        let progress = advance_periods(state, first_new_outcome, at_ms, metrics);

        // The dispatcher may be about to send a cancelled run, so make it read the task again.
        loaded.refreshes_dispatcher |= progress.has_cancelled_runs;

        // The details of periods that have just succeeded go into rows of their own.
        self.store_closed_periods(key, progress.closed)
    }

    pub(crate) fn drop_ledger(&mut self, key: TaskKey, ledger: &PeriodLedger) -> Result<(), V::Error> {
        for index in ledger.recorded_indexes().take(DETAIL_ROWS as usize) {
            self.remove_row(ClosedPeriod::row(key, index))?;
        }
        Ok(())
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
            // A client can run a period that precedes the ledger's first one. The list shows such a period only while
            // it is unfinished, so its details are not needed.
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
#[derive(Default)]
struct ChangeEffects {
    /// The periods that the change has closed.
    closed: Vec<ClosedPeriod>,
    /// The text of an alert for each period that has now waited too long for a parent task.
    parent_wait_alerts: Vec<String>,
}

/// Applies `op` to the task's ledger and state. Returns `None`, and changes nothing, if `op` is outdated.
fn apply_unless_outdated(
    state: &mut TaskState,
    op: &PeriodOp,
    leader_generation: u64,
    restore_epoch: u32,
    metrics: &mut Tally,
) -> Option<ChangeEffects> {
    if is_outdated(state, op) {
        return None;
    }

    // Take the ledger out of the state, so that both can be changed at once.
    let mut ledger = state.ledger.take()?;
    let mut editor = LedgerEditor {
        ledger: &mut ledger,
        state: &mut *state,
        metrics,
        at_ms: op.stamp.at_ms,
    };
    let effects = editor.apply(op, leader_generation, restore_epoch);

    // Raise the version, so that other operations which the leader based on the old ledger are rejected.
    ledger.version = ledger.version.wrapping_add(1);
    state.ledger = Some(ledger);

    remember_request(state, op.stamp);
    Some(effects)
}

/// Whether the task no longer is as the leader saw it when it decided on `op`.
fn is_outdated(state: &TaskState, op: &PeriodOp) -> bool {
    // A client may have sent its request twice, and the first copy may have been applied since.
    if is_duplicate_request(state, op.stamp) {
        return true;
    }

    // The operation may move the schedule past some due times. It is too late for that if they are no longer pending.
    if let Some(due_times) = due_times_consumed_by(&op.change)
        && !is_still_pending(state, due_times)
    {
        return true;
    }

    let (_seen_task_revision, seen_ledger_version) = op.seen;
    state
        .ledger
        .as_ref()
        .is_none_or(|ledger| ledger.version != seen_ledger_version)
}

/// Changes a task's ledger and its state together, on behalf of one operation.
struct LedgerEditor<'a> {
    ledger: &'a mut PeriodLedger,
    /// The task's state, from which `ledger` has been taken out.
    state: &'a mut TaskState,
    metrics: &'a mut Tally,
    /// The time of the operation.
    at_ms: u64,
}

impl LedgerEditor<'_> {
    /// Applies the change in `op` to the ledger. `leader_generation` identifies the current leader's term, and
    /// `restore_epoch` the latest restore from a backup.
    fn apply(&mut self, op: &PeriodOp, leader_generation: u64, restore_epoch: u32) -> ChangeEffects {
        let mut effects = ChangeEffects::default();
        match &op.change {
            // Periods have come due.
            Change::Open(periods, due_times) => self.open_periods(periods, *due_times),
            // Like `Open`, but the periods to run are compressed. `rest` has the others, such as the missed ones.
            Change::OpenRanges(compressed, rest, due_times) => {
                self.open_compressed_periods(compressed, rest, *due_times);
            }
            // The leader has worked out how an edit, a resume or the schedule's end affects the periods.
            Change::Review(review) => effects.closed = self.apply_review(review),
            // After a restore or an import, the old cluster may have run any period that is due.
            Change::PutInDoubt(periods) => self.handle_restore_or_import(periods, restore_epoch),
            // A client has asked to run these periods. `stamp` has the request's time and idempotency key.
            Change::Start(entries) => self.add_requested_periods(entries, op.stamp, leader_generation),
            // A person has marked this period as done.
            Change::Resolve(index, note) => effects.closed.extend(self.resolve_by_person(*index, note)),
            // The leader has checked whether the tasks that these periods wait for are done.
            Change::Parents(updates) => effects.parent_wait_alerts = update_parent_statuses(self.ledger, updates),
        }
        effects
    }

    /// Adds the periods that have come due to the ledger, and moves the schedule past their `due_times`, if any.
    fn open_periods(&mut self, periods: &DuePeriods, due_times: Option<ConsumedDueTimes>) {
        if let Some(due_times) = due_times {
            let starts_any_period = !periods.entries.is_empty();
            self.consume_due_times(due_times, starts_any_period);
        }
        self.add_due_periods(periods);
    }

    /// Like [`Self::open_periods`], for an operation that lists the periods to run in `compressed`, to save space in
    /// the log. `rest` has everything else, such as the missed periods.
    fn open_compressed_periods(&mut self, compressed: &Ranges, rest: &DuePeriods, due_times: Option<ConsumedDueTimes>) {
        let periods_to_run = compressed.unpack();

        if let Some(due_times) = due_times {
            let starts_any_period = !periods_to_run.is_empty() || !rest.entries.is_empty();
            self.consume_due_times(due_times, starts_any_period);
        }

        for entry in periods_to_run {
            self.ledger.insert(entry);
        }
        self.add_due_periods(rest);
    }

    /// Marks one or more due times as handled, so that they do not come due again.
    ///
    /// A due time normally starts a run for a period, such as yesterday. `starts_any_period` is false if these start
    /// none, for example because a client has run that period early.
    fn consume_due_times(&mut self, due_times: ConsumedDueTimes, starts_any_period: bool) {
        let first_due_ms = due_times.due_ms;

        if let Some(advance) = due_times.schedule_advance {
            advance_schedule(self.state, first_due_ms, advance);
        } else {
            // A pause or an edit has already moved the schedule past the due time, and left a queued run as a
            // placeholder for it. Remove the placeholder.
            let queued_run = FireKey::scheduled(first_due_ms);
            self.state.live.retain(|run| run.fire != queued_run);
        }

        if starts_any_period {
            // `begun` is the count that `max_runs` limits. It rises by one, however many periods get a run.
            self.state.begun += 1;
        } else {
            self.record_skipped_due_time(first_due_ms);
        }
    }

    /// Records a skipped run for the due time `due_ms`, which had no period to start. The schedule must be past it
    /// already.
    fn record_skipped_due_time(&mut self, due_ms: u64) {
        let count = 1;
        skip(self.state, due_ms, count, Reason::NothingDue, self.at_ms, self.metrics);

        // `skip` adds the due time to `dues_past`, but it was already counted when the schedule moved past it.
        self.state.dues_past -= count;
    }

    /// Adds the periods that have come due to the ledger. Those in `periods.entries` will run, and those in
    /// `periods.missed` will not.
    fn add_due_periods(&mut self, periods: &DuePeriods) {
        for entry in &periods.entries {
            self.ledger.insert(entry.clone());
        }
        self.record_missed_periods(&periods.missed);

        // `next` is the first period that is not due yet, and `end_ms` is when the period before it ends.
        if let Some(position) = periods.new_position {
            self.ledger.next = position.next;
            self.ledger.end_ms = position.end_ms;
        }
    }

    /// Marks the periods with these `indexes` as missed, and reports them together as one failure.
    fn record_missed_periods(&mut self, indexes: &[u32]) {
        let Some(first_index) = indexes.first() else { return };

        for index in indexes {
            self.ledger.set(*index, Mark::Missed);
        }
        // Missed periods have no times of their own. The ledger keeps only when it last missed any.
        self.ledger.missed_ms = self.at_ms;

        // A failure must name a run, so use the one that the first missed period would have had.
        let run_never_sent = self.ledger.first_run(*first_index);
        let failure = failure_without_attempt(run_never_sent, Reason::Missed, self.at_ms);
        self.report_as_one_failure(failure, indexes.len());
    }

    /// Applies a review to the ledger, and returns the periods that it has closed as skipped.
    ///
    /// A review lists the changes to periods that follow from an edit, a resume, a calendar change or the end of the
    /// schedule. The leader computes it.
    fn apply_review(&mut self, review: &Review) -> Vec<ClosedPeriod> {
        // Two kinds of period may be done already, so a person must check them. Their entries arrive marked as failed.
        // - `in_doubt`: the task ran while it had no `period` setting, so the ledger did not record those runs.
        // - `late_workdays`: for example, Saturday became a workday after Monday's run had processed the weekend.
        for entry in review.in_doubt.iter().chain(&review.late_workdays) {
            self.ledger.insert(entry.clone());
        }
        self.report_periods_in_doubt(&review.in_doubt);
        self.report_late_workdays(&review.late_workdays);

        self.add_due_periods(&review.due_periods);

        // Mark the review as done, so that the leader does not repeat it. The same goes for the schedule's end, if this
        // review has handled it.
        let has_schedule_ended = review.has_ended;
        clear_review_request(self.ledger, has_schedule_ended);

        self.close_skipped_periods(&review.skipped)
    }

    /// Reports as one failure the periods that came due while the task's `period` setting was removed. The task kept
    /// running meanwhile, so their work may be done.
    fn report_periods_in_doubt(&mut self, periods: &[Entry]) {
        if let Some(first_failure) = periods.iter().find_map(Entry::failure) {
            self.report_as_one_failure(first_failure, periods.len());
        }
    }

    /// Reports a failure for each past day off that has since been changed to a workday.
    ///
    /// A later run may have done that day's work: Monday's run also processes the weekend, for example. Each day is
    /// reported separately, so that its alert can name the period of that run.
    fn report_late_workdays(&mut self, workdays: &[Entry]) {
        for failure in workdays.iter().filter_map(Entry::failure) {
            let period_count = 1;
            self.report_as_one_failure(failure, period_count);
        }
    }

    /// Closes the periods with these `indexes` without a run, because the task's new definition begins at a later
    /// period (`period.first`). Returns those that were not closed already.
    fn close_skipped_periods(&mut self, indexes: &[u32]) -> Vec<ClosedPeriod> {
        let mut closed = Vec::new();
        for index in indexes {
            closed.extend(resolve(self.ledger, *index, "Skipped by a later `first`.", self.at_ms));
        }
        closed
    }

    /// Closes the period `index` and its open failure, because a person has marked it as done. Returns `None` if the
    /// period was closed already.
    fn resolve_by_person(&mut self, index: u32, note: &str) -> Option<ClosedPeriod> {
        let run_id = self.ledger.latest_run(index).identity();
        let closed = resolve(self.ledger, index, note, self.at_ms);
        self.state.resolve(run_id, ResolvedBy::Person, self.at_ms, note);
        closed
    }

    /// Stops every period that is due or unfinished after a restore or an import, because the old cluster may have run
    /// it. Such a period runs again only if a client asks for it.
    fn handle_restore_or_import(&mut self, due_periods: &DuePeriods, restore_epoch: u32) {
        self.add_due_periods(due_periods);
        remove_period_runs(self.state);
        self.fail_unfinished_periods();

        // Record that the restore or import has been handled, so that the leader does not repeat this.
        self.ledger.handled_restore_epoch = restore_epoch;
        self.ledger.is_imported = false;
    }

    /// Marks every unfinished period as failed with the reason `Restored`, and reports them as one failure.
    ///
    /// The cluster that the ledger was restored or imported from may have run these periods. Marking them as failed
    /// keeps them from running again until a client asks.
    fn fail_unfinished_periods(&mut self) {
        // `entries` holds only the unfinished periods, oldest first.
        let unfinished = &mut self.ledger.entries;

        // The failures list no attempts, because those of the old cluster are unknown.
        for entry in unfinished.values_mut() {
            entry.stage = Stage::Failed(failure_without_attempt(entry.run, Reason::Restored, self.at_ms));
        }

        let oldest_failure = unfinished.values().find_map(Entry::failure);
        if let Some(oldest_failure) = oldest_failure {
            let period_count = unfinished.len();
            self.report_as_one_failure(oldest_failure, period_count);
        }
    }

    /// Adds the periods that a client has asked to run to the ledger. `request` has the id and time of that request.
    fn add_requested_periods(&mut self, entries: &[Entry], request: Stamp, leader_generation: u64) {
        for mut entry in entries.iter().cloned() {
            // Running a finished period again needs a new `webhook-id`, or the receiver would drop it as a duplicate.
            // That id is derived from the round number.
            if self.ledger.is_closed(entry.run.index) {
                entry.run.round = self.unused_round(leader_generation);
            }
            self.ledger.insert(entry);
        }

        // The response to the client can name only one run, so remember the first.
        let first_run = entries.first().map(|entry| entry.run);
        self.state.remember_period_for_response(request, first_run);
    }

    /// Derives a round number that no earlier operation is likely to have used, and that is the same on all replicas.
    fn unused_round(&self, leader_generation: u64) -> u32 {
        // The ledger's version differs for each operation, but a restore from a backup sets it back. The generation,
        // which rises with each new leader, and the time tell such repeated versions apart.
        new_round([leader_generation, self.ledger.version.into(), self.at_ms])
    }

    /// Adds `first_failure` to the task's outcomes on behalf of `period_count` periods, so that they raise one alert.
    fn report_as_one_failure(&mut self, first_failure: Outcome, period_count: usize) {
        let outcome = Outcome {
            count: period_count as u64,
            revision: self.state.revision,
            ..first_failure
        };
        conclude(self.state, outcome, self.metrics);
    }
}

/// Removes the unfinished runs of all periods from the task, and ends their jobs.
fn remove_period_runs(state: &mut TaskState) {
    let unfinished_runs = &mut state.live;
    let removed_runs: Vec<_> = unfinished_runs
        .extract_if(.., |run| run.fire.trigger.period().is_some())
        .collect();

    for run in removed_runs {
        // Treat the job as lost rather than cancelled: it may still be running, and a late success still counts.
        state.end_job(run.fire, run.attempts, Reason::HeartbeatLost);
    }
}

/// The due times that `change` moves the schedule past, if any.
fn due_times_consumed_by(change: &Change) -> Option<ConsumedDueTimes> {
    match change {
        Change::Open(_, due_times) | Change::OpenRanges(_, _, due_times) => *due_times,
        _ => None,
    }
}

/// Whether the leader may still handle the first of `due_times`. It may not if that time is no longer pending, or if
/// the task is paused.
fn is_still_pending(state: &TaskState, due_times: ConsumedDueTimes) -> bool {
    if state.pause.is_some() {
        return false;
    }

    // If the operation is going to advance the schedule past the due time, that must still be the schedule's next one.
    let first_due_ms = due_times.due_ms;
    if due_times.schedule_advance.is_some() {
        return state.next_due_ms == Some(first_due_ms);
    }

    // Otherwise, a pause or an edit has turned the due time into a queued run. That run must still exist.
    let queued_run = FireKey::scheduled(first_due_ms);
    state.live.iter().any(|run| run.fire == queued_run)
}

/// The reply to a change that has taken effect.
///
/// If a client's write finds the ledger outdated, the leader first proposes *maintenance* in its place, which only
/// brings the ledger up to date. The leader must then decide on the write again.
fn reply_after_applying(change: &Change) -> Reply {
    if change.is_maintenance() {
        DECIDE_AGAIN
    } else {
        Reply::Done
    }
}

/// If `op` has resumed the task or changed its schedule, asks the leader to start the task's past periods at once. They
/// would otherwise wait for the next due time.
fn request_catch_up_if_resumed_or_rescheduled(state: &mut TaskState, op: &Op<'_>, at_ms: u64) {
    let Some(ledger) = &mut state.ledger else { return };
    // A ledger that is not upgraded has no metadata to hold the request, so its periods wait.
    let Some(metadata) = &mut ledger.metadata else { return };

    if calls_for_catch_up(op, metadata, state.revision) && state.pause.is_none() {
        // Ask the leader to review the ledger, and to start the past periods as part of that review.
        metadata.review_requested_ms = Some(at_ms);
        metadata.catches_up_at_once = true;

        // Raise the version, so that operations which the leader decided before this request are rejected.
        ledger.version = ledger.version.wrapping_add(1);
    }
}

/// Whether `op` resumes a task, or changes the schedule of a task that already had the `period` setting.
/// `current_revision` is the task's revision after `op`.
fn calls_for_catch_up(op: &Op<'_>, metadata: &LedgerMetadata, current_revision: u32) -> bool {
    match op {
        Op::Resume(_) => true,
        Op::ChangeSchedule(..) => {
            // A task that has only just got its `period` waits for its first due time, as a new task does.
            let has_just_got_period = metadata.was_period_added_or_removed_by(current_revision);
            !has_just_got_period
        }
        _ => false,
    }
}

/// Moves the task's next due time on from `due_ms`.
fn advance_schedule(state: &mut TaskState, due_ms: u64, advance: ScheduleAdvance) {
    state.dues_past += advance.passed_count;
    state.next_due_ms = advance.next_due_ms;

    // The calendar may have changed since the leader computed the next due time, so have that time checked again.
    state.calendar_ms = state.calendar_ms.min(due_ms.saturating_sub(1));
    state.forget_move();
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

impl TaskState {
    /// Remembers which period a request has started, so that its response can identify the run.
    pub(crate) fn remember_period_for_response(&mut self, stamp: Stamp, run: Option<PeriodRun>) {
        self.tracking.edit(|tracked| {
            let all = &mut tracked.manual_runs;
            all.extend(run.map(|run| (stamp.request, run.index)));
            all.drain(..all.len().saturating_sub(IDEMPOTENCY_RECORDS_KEPT));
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
