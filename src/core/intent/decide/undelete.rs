//! Computes where a task continues when its delete is undone. `features/undelete.rs` has the overview.

use crate::apply::View;
use crate::apply::failures::failure;
use crate::features::undelete::cleared_state;
use crate::intent::Rejection;
use crate::intent::decide::ledger::stored_ledger;
use crate::intent::decide::{Decided, Decider, Decision, Undecided, created_response, definition_to_store};
use crate::op::{Continuation, LifecycleOp, Op, Undelete};
use crate::reason::Reason;
use crate::spent::skip_spent_due_times;
use crate::stored;
use crate::target::Target;
use crate::task::lifecycle::CheckedDelete;
use crate::task::{
    Definition, FireKey, InitialState, MisfirePolicy, Outcome, Overlap, PauseState, Schedule, Task, TaskState, Trigger,
    Verdict,
};
use xcron_schedule::Timetable;
use xcron_types::limits::{CLOCK_OFFSET_MS_MAX, FAILED_MS_MAX, MISFIRE_MS_MIN};
use xcron_types::tasks::Fired;

impl<V: View> Decider<'_, V> {
    /// Decides a request to undo the delete of a task. `delete_to_undo` identifies that delete.
    ///
    /// The delete discarded the `definition`, so the client supplies it from an export. `tombstone` is the state that
    /// the delete left behind, or `None` if that has expired.
    pub(super) fn undelete(
        &self,
        definition: &Definition,
        delete_to_undo: CheckedDelete,
        tombstone: Option<&TaskState>,
    ) -> Decided<V> {
        // Refuse if the task's id has been written since the delete.
        if !delete_to_undo.is_still_latest_write(tombstone) {
            let revision = tombstone.map_or(0, |state| state.revision);
            return Err(Rejection::Outdated { revision }.into());
        }

        // An export adds a `progress` field to the definition, with facts about the task's past such as its creation
        // time.
        let exported = exported_progress(definition);
        let now_ms = self.at.now_ms;
        let task = Task {
            id: self.request.id.clone(),
            definition: definition_to_store(definition, None)?.into_owned(),
            created_ms: exported.created_ms.unwrap_or(now_ms).min(now_ms),
            revision: delete_to_undo.revision.saturating_add(1),
        };

        let response = created_response(task.revision);
        let op = self.undelete_op_with_ledger(task, exported, delete_to_undo, tombstone)?;

        // As for any new task, the operation must fail if the calendar that gave its due time changes first. It also
        // carries the initial state that the request asks for, such as being paused.
        Ok(self.with_calendar_check_and_initial_state(Decision::Propose(op, response)))
    }

    /// Builds the operation that brings `task` back, and chooses its ledger (record of finished periods) if it has the
    /// `period` setting.
    fn undelete_op_with_ledger(
        &self,
        mut task: Task,
        exported: InitialState,
        delete_to_undo: CheckedDelete,
        tombstone: Option<&TaskState>,
    ) -> Result<Op<'static>, Undecided<V::Error>> {
        // Continue with the ledger that the delete left behind. The definition's `period` setting may carry an exported
        // ledger too. Drop the exported one, because it is older.
        if stored_ledger(tombstone).is_some() {
            if let Some(rule) = &mut task.definition.period {
                rule.initial.ledger = None;
            }
            return self.undelete_op(&task, exported, delete_to_undo, tombstone);
        }

        // Otherwise `reconcile_with_ledger` gives the task a ledger as it does a new task: the exported one, or else an
        // empty one.
        let mut op = self.undelete_op(&task, exported, delete_to_undo, tombstone)?;
        self.reconcile_with_ledger(&mut op, tombstone)?;
        Ok(op)
    }

    /// Builds the operation that stores `task` again, and continues its schedule.
    ///
    /// `tombstone` is the state that the delete left behind, unless that has expired. `exported` is the task's progress
    /// according to its export.
    fn undelete_op(
        &self,
        task: &Task,
        exported: InitialState,
        delete_to_undo: CheckedDelete,
        tombstone: Option<&TaskState>,
    ) -> Result<Op<'static>, Undecided<V::Error>> {
        let jitter_ms = self.jitter_offset_ms(&task.definition);
        let continuation = self.plan_continuation(task, exported, delete_to_undo, tombstone, jitter_ms)?;

        let undelete = Undelete {
            key: self.key,
            task: stored::encode_task(task).into(),
            target: task.callback_target(),
            // Jitter delays the start of each run after its due time.
            delay_ms: jitter_ms,
            // The operation is refused unless this delete is still the task's latest write.
            checked: delete_to_undo,
            continuation,
            stamp: self.idempotency_stamp(),
            expire_ms: self.expire_ms_with_failures(&task.definition),
        };
        Ok(Op::Lifecycle(LifecycleOp::Undelete(Box::new(undelete))))
    }

    /// Plans where the schedule of an undeleted task continues.
    ///
    /// The plan starts from the `tombstone`, the state that the delete left behind. If that has expired, it is rebuilt
    /// from the export: its progress is in `exported`, and its revision and next due time are in `delete_to_undo`.
    fn plan_continuation(
        &self,
        task: &Task,
        exported: InitialState,
        delete_to_undo: CheckedDelete,
        tombstone: Option<&TaskState>,
        jitter_ms: u64,
    ) -> Result<Continuation, Undecided<V::Error>> {
        let now_ms = self.at.now_ms;
        let timetable = self.timetable_with_calendar(&task.definition, task.created_ms)?;

        let mut state = match tombstone {
            Some(tombstone) => tombstone.clone(),
            None => rebuild_tombstone_from_export(task, timetable.as_ref(), &exported, delete_to_undo, now_ms),
        };

        // A run starts at its due time plus `delay_ms`, the task's jitter. The planner needs it to tell which runs are
        // late.
        state.delay_ms = jitter_ms;

        let planner = ContinuationPlanner {
            state,
            timetable: timetable.as_ref(),
            outcomes: Vec::new(),
            now_ms,
        };
        Ok(planner.plan(&task.definition, exported))
    }

    /// When an undeleted or imported task expires if it has no run left. It may have failures, so it stays at least as
    /// long as those are kept.
    pub(super) fn expire_ms_with_failures(&self, definition: &Definition) -> u64 {
        let retention_ms = definition.retention_ms.unwrap_or(self.at.retention_ms);
        self.at.now_ms.saturating_add(retention_ms.max(FAILED_MS_MAX))
    }
}

/// Builds a substitute for an expired tombstone (the state that a delete leaves behind), so that an undelete can be
/// planned from the task's export alone. The time of the real delete is unknown, so it is taken to be now.
fn rebuild_tombstone_from_export(
    task: &Task,
    timetable: Option<&Timetable>,
    exported: &InitialState,
    delete_to_undo: CheckedDelete,
    now_ms: u64,
) -> TaskState {
    let unused_callback_target = Target::default();
    let mut tombstone = TaskState::new(TaskState::NO_DUE, unused_callback_target);
    tombstone.revision = delete_to_undo.revision;

    // `begun` is the number of runs that count towards `max_runs`.
    tombstone.begun = u64::from(exported.runs);

    // An export has no next due time for a one-shot task whose only run was already under way. Take that run's due time
    // from the schedule instead.
    let next_due_ms = delete_to_undo.exported_due_ms.or(started_one_shot_due_ms(task, now_ms));
    if let Some(due_ms) = next_due_ms {
        // `is_touched` means that a client has moved the next run.
        tombstone.is_touched = was_moved_by_client(due_ms, timetable, now_ms);

        // A real delete leaves an outcome for the run that it cancels, and the undelete restores the run from that.
        record_next_run_as_deleted(&mut tombstone, due_ms, now_ms);
    }
    tombstone
}

/// Whether a client must have moved a task's next run to `due_ms`: it is in the future, but is not the timetable's next
/// due time.
fn was_moved_by_client(due_ms: u64, timetable: Option<&Timetable>, now_ms: u64) -> bool {
    due_ms > now_ms && timetable.is_some_and(|table| table.next_after(now_ms) != Some(due_ms))
}

/// Records in a new `tombstone` that a delete at `now_ms` has ended the run due at `due_ms`, as a real delete does.
fn record_next_run_as_deleted(tombstone: &mut TaskState, due_ms: u64, now_ms: u64) {
    let attempts = 0;
    let outcome = failure(
        tombstone,
        FireKey::scheduled(due_ms),
        attempts,
        (now_ms, Reason::Deleted),
    );
    tombstone.outcomes.push(outcome);

    // The schedule has now passed this one due time.
    tombstone.dues_past = 1;
}

/// Removes the run for the schedule's next due time from the runs that a delete has `cancelled`, and returns it. It is
/// the last scheduled run in that list.
fn take_next_run(cancelled: &mut Vec<Outcome>) -> Option<Outcome> {
    let index = cancelled.iter().rposition(is_scheduled)?;
    Some(cancelled.remove(index))
}

fn is_scheduled(run: &Outcome) -> bool {
    run.fire.trigger == Trigger::Schedule
}

/// The due time of a one-shot task whose run has begun, and so was due by now at the latest. `None` for other tasks.
fn started_one_shot_due_ms(task: &Task, now_ms: u64) -> Option<u64> {
    let due_ms = match task.definition.schedule {
        Schedule::Once { at_ms } => at_ms,
        Schedule::After { after_ms } => task.created_ms.saturating_add(after_ms),
        _ => return None,
    };
    Some(due_ms.min(now_ms))
}

/// The creation time, run count, last success and pause that an export has added to the definition.
fn exported_progress(definition: &Definition) -> InitialState {
    definition.outset.as_deref().cloned().unwrap_or_default()
}

/// Whether the due times that passed during the delete stay due, so that the dispatcher treats them by the task's
/// `misfire.policy`.
fn is_left_to_dispatcher(definition: &Definition) -> bool {
    definition.misfire.policy != MisfirePolicy::Skip
        && definition.overlap == Overlap::QueueOne
        && definition.names_its_date()
}

/// Builds one outcome for `count` consecutive due times that passed while the task was deleted, starting with
/// `first_due_ms`.
fn missed_outcome(state: &TaskState, first_due_ms: u64, count: u64, policy: MisfirePolicy, now_ms: u64) -> Outcome {
    // The misfire policy `all` promises every run. So record a failure, which a person will notice and can backfill.
    let (verdict, reason) = match policy {
        MisfirePolicy::All => (Verdict::Failed, Reason::Missed),
        _ => (Verdict::Skipped, Reason::Misfire),
    };

    let attempts = 0;
    let defaults = failure(state, FireKey::scheduled(first_due_ms), attempts, (now_ms, reason));
    Outcome {
        count,
        verdict,
        is_sent: false,
        ..defaults
    }
}

/// Computes the state with which an undeleted task continues, by advancing a copy of its tombstone from the delete to
/// the present.
struct ContinuationPlanner<'t> {
    state: TaskState,
    /// The task's timetable. `None` for a one-shot task.
    timetable: Option<&'t Timetable>,
    outcomes: Vec<Outcome>,
    now_ms: u64,
}

impl ContinuationPlanner<'_> {
    /// Plans how a task continues when its delete is undone: its next due time, its pause, and the outcomes of the runs
    /// that the delete interrupted or made it miss. `exported` is the task's progress according to its export.
    fn plan(mut self, definition: &Definition, exported: InitialState) -> Continuation {
        let last_success_ms = exported.last_success_ms;
        self.restore_what_delete_removed(definition);

        // The tombstone may have no saved copy of what the delete removed, for example if it is an old one.
        // The task's pause is then known only from the export.
        if self.state.lifecycle.saved_for_undelete().is_none() {
            self.restore_pause_from_export(exported);
        }

        // Handle the due times that passed while the task was deleted. A task with `period` catches up on them by
        // itself, and a paused task would not have run at those times anyway.
        if definition.period.is_none() && self.state.pause.is_none() && !is_left_to_dispatcher(definition) {
            self.apply_misfire_policy(definition.misfire.policy);
        }

        self.into_continuation(last_success_ms)
    }

    /// Puts back the pause, the run tracking and the runs that the delete removed from the task's state.
    fn restore_what_delete_removed(&mut self, definition: &Definition) {
        let removed_by_delete = cleared_state(&self.state);
        self.state.pause = removed_by_delete.pause;
        (self.state.tracking, _) = removed_by_delete.tracking.into_parts();
        self.restore_cancelled_runs(removed_by_delete.runs, definition);
    }

    fn restore_pause_from_export(&mut self, exported: InitialState) {
        let at_ms = self.assumed_pause_start_ms();
        self.state.pause = exported
            .pause
            .map(|(until_ms, note)| PauseState { at_ms, until_ms, note });
    }

    /// Collects the parts of the planned state that the undelete stores.
    fn into_continuation(self, last_success_ms: Option<u64>) -> Continuation {
        let is_moved_by_client = self.state.is_touched;
        Continuation {
            next_due_ms: self.state.next_due_ms,
            moved_from_ms: is_moved_by_client.then_some(self.state.moved_from_ms),
            dues_past: self.state.dues_past,
            begun: self.state.begun,
            last_success_ms,
            pause: self.state.pause,
            outcomes: self.outcomes,
        }
    }

    /// The start for a pause whose real one is unknown. Must precede the next due time, or that run would not be
    /// skipped.
    fn assumed_pause_start_ms(&self) -> u64 {
        match self.state.next_due_ms {
            Some(due_ms) => self.now_ms.min(due_ms.saturating_sub(1)),
            None => self.now_ms,
        }
    }

    /// Handles the runs that a delete has `cancelled`, now that the delete is undone. They are the task's unfinished
    /// runs, followed by the run for the schedule's next due time.
    ///
    /// A run that may have been sent before the delete is not repeated. It is recorded as in doubt, for a person to
    /// check.
    fn restore_cancelled_runs(&mut self, mut cancelled: Vec<Outcome>, definition: &Definition) {
        let next_run = take_next_run(&mut cancelled);
        let unfinished_runs = cancelled;

        // A task with `period` has its own record of which work is in doubt, except for runs with their own body.
        if definition.period.is_some() {
            for run in unfinished_runs.into_iter().filter(|run| run.fire.has_own_body()) {
                self.record_in_doubt(run, 1);
            }
            if let Some(run) = next_run {
                self.restore_next_run(&run);
            }
            return;
        }

        // With a fixed delay, the next run starts only after the previous one has ended. So if a scheduled run was
        // still unfinished, the next one was certainly not sent, and is safe to restore.
        let is_next_run_unsent = definition.schedule.is_fixed_delay() && unfinished_runs.iter().any(is_scheduled);

        for run in unfinished_runs {
            let run_count = 1;
            self.record_in_doubt(run, run_count);
        }

        // In any other case, the next run may have been in flight when the task was deleted.
        match next_run {
            Some(run) if is_next_run_unsent => self.restore_next_run(&run),
            Some(run) => self.restore_next_run_unless_in_doubt(run),
            None => {}
        }
    }

    /// Makes `run`, which the delete cancelled, the task's next run again.
    fn restore_next_run(&mut self, run: &Outcome) {
        self.rewind_schedule_to(run.fire.due_ms);

        // The run's date may have become a holiday in the meantime.
        let deleted_ms = run.at_ms;
        self.apply_calendar_changes_since(deleted_ms);
    }

    /// Like [`Self::restore_next_run`], but if the run may have been sent before the delete, records it as in doubt and
    /// continues the schedule after it.
    fn restore_next_run_unless_in_doubt(&mut self, run: Outcome) {
        self.rewind_schedule_to(run.fire.due_ms);

        if self.may_have_been_sent_before_delete(&run) {
            self.advance_past_doubtful_runs(run);
        } else {
            let deleted_ms = run.at_ms;
            self.apply_calendar_changes_since(deleted_ms);
        }
    }

    /// Makes the due time that the delete has cancelled the next one again, and no longer counts it as past.
    fn rewind_schedule_to(&mut self, due_ms: u64) {
        self.state.next_due_ms = Some(due_ms);
        self.state.dues_past = self.state.dues_past.saturating_sub(1);
    }

    /// Whether this run, which the delete cancelled, may have been sent before the delete.
    fn may_have_been_sent_before_delete(&self, run: &Outcome) -> bool {
        let stopped_ms = self.state.pause.as_ref().map_or(run.at_ms, |pause| pause.at_ms);
        let sendable_to_ms = match self.state.lifecycle.fired(self.state.revision) {
            Some(Fired::No) => 0,
            Some(Fired::Yes) => stopped_ms,
            // Allow for clock skew: an earlier leader's clock may have been ahead.
            Some(Fired::Maybe) | None => stopped_ms.saturating_add(CLOCK_OFFSET_MS_MAX),
        };
        run.attempts > 0 || self.state.start_ms(run.fire) <= sendable_to_ms
    }

    /// Records `count` runs, of which `run` is the first, as one failure whose work may have been done.
    fn record_in_doubt(&mut self, run: Outcome, count: u64) {
        // Give a single run at least one attempt. A failure with none is treated as a mere count of runs, and cannot be
        // retried.
        let attempts = if count == 1 { run.attempts.max(1) } else { 0 };
        let failed = failure(&self.state, run.fire, attempts, (self.now_ms, Reason::Restored));
        self.outcomes.push(Outcome {
            count,
            revision: run.revision,
            ..failed
        });
    }

    /// Records the next run as in doubt (possibly sent before the delete), together with any further due times up to
    /// the delete.
    fn advance_past_doubtful_runs(&mut self, next: Outcome) {
        // If the run had attempts, no later due time is in doubt: either the schedule was over, or this run was in
        // flight.
        let until_ms = if next.attempts == 0 { next.at_ms } else { 0 };
        let (further, latest_ms) = self.count_missed_and_find_latest(next.fire.due_ms, until_ms);
        self.record_in_doubt(next, further + 1);
        self.state.begun += further + 1;
        self.advance_schedule(further + 1, self.next_due_after(latest_ms));
    }

    /// Applies the changes that the task's calendar has had since the delete.
    fn apply_calendar_changes_since(&mut self, deleted_ms: u64) {
        let calendar_ms = self
            .timetable
            .and_then(|table| Some(table.business()?.calendar.since_ms));
        if calendar_ms > Some(self.state.calendar_ms)
            && !self.state.is_touched
            && self.state.next_due_ms > Some(deleted_ms)
        {
            self.advance_schedule(0, self.next_due_after(deleted_ms));
        }
    }

    /// Records the due times that passed while a recurring task was deleted as missed, and advances its schedule.
    ///
    /// For example, an hourly task that was next due at 09:00 is undeleted at 11:30. It has missed 09:00 and 10:00. The
    /// latest due time, 11:00, still gets its run, unless the `policy` is `skip` and that run would be too late.
    fn apply_misfire_policy(&mut self, policy: MisfirePolicy) {
        let Some(next_due_ms) = self.state.next_due_ms else {
            return;
        };
        let is_one_shot = self.timetable.is_none();
        if is_one_shot {
            return;
        }

        // In the example, the latest due time is 11:00, and there are 2 before it: 09:00 and 10:00.
        let (count_before_latest, latest_ms) = self.count_missed_and_find_latest(next_due_ms, self.now_ms);

        if policy == MisfirePolicy::Skip && self.is_too_late_to_run(latest_ms) {
            let count_with_latest = count_before_latest + 1;
            self.record_missed(next_due_ms, count_with_latest, policy);
            self.advance_schedule(count_with_latest, self.next_due_after(latest_ms));
        } else if count_before_latest > 0 {
            self.record_missed(next_due_ms, count_before_latest, policy);
            self.advance_schedule(count_before_latest, self.next_due_at_or_after(latest_ms));
        }
    }

    /// Whether the run due at `due_ms` would start so late that it counts as a misfire.
    fn is_too_late_to_run(&self, due_ms: u64) -> bool {
        // A run starts after the task's jitter, which the state stores as `delay_ms`.
        let planned_start_ms = due_ms + self.state.delay_ms;
        planned_start_ms + MISFIRE_MS_MIN < self.now_ms
    }

    /// Records `count` consecutive due times, starting with `first_due_ms`, as missed.
    fn record_missed(&mut self, first_due_ms: u64, count: u64, policy: MisfirePolicy) {
        let outcome = missed_outcome(&self.state, first_due_ms, count, policy, self.now_ms);
        self.outcomes.push(outcome);
    }

    /// Counts the due times after `next_ms` whose runs could start by `until_ms`. Returns the count and the latest due
    /// time reached.
    fn count_missed_and_find_latest(&self, next_ms: u64, until_ms: u64) -> (u64, u64) {
        // If a client moved the next run to an earlier time, count from its original due time, which that run uses up.
        let from_ms = next_ms.max(self.state.moved_from_ms);
        self.timetable.map_or((0, from_ms), |table| {
            let missed = table.missed(from_ms, until_ms.saturating_sub(self.state.delay_ms).max(from_ms));
            (missed.skipped, missed.latest_ms)
        })
    }

    fn next_due_after(&self, after_ms: u64) -> Option<u64> {
        let table = self.timetable?;
        skip_spent_due_times(table, &self.state, table.following(after_ms, self.state.begun))
    }

    fn next_due_at_or_after(&self, from_ms: u64) -> Option<u64> {
        self.next_due_after(from_ms - 1)
    }

    fn advance_schedule(&mut self, passed: u64, next_due_ms: Option<u64>) {
        self.state.dues_past += passed;
        self.state.next_due_ms = next_due_ms;
        self.state.forget_move();
    }
}
