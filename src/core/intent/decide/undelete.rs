//! Computes where a task continues when its delete is undone. `features/undelete.rs` has the overview.

use crate::apply::View;
use crate::apply::failures::failure;
use crate::features::undelete::cleared_state;
use crate::intent::decide::{Decided, Decider, Decision, Undecided, definition_to_store, written};
use crate::intent::{Rejection, Written};
use crate::op::{Continuation, LifecycleOp, Op, Undelete};
use crate::reason::Reason;
use crate::spent::skip_spent_due_times;
use crate::stored;
use crate::target::Target;
use crate::task::lifecycle::CheckedDelete;
use crate::task::{
    Definition, FireKey, InitialState, MisfirePolicy, Outcome, PauseState, Schedule, Task, TaskState, Trigger, Verdict,
};
use xcron_schedule::Timetable;
use xcron_types::limits::{CLOCK_OFFSET_MS_MAX, FAILED_MS_MAX, MISFIRE_MS_MIN};
use xcron_types::tasks::Fired;

impl<V: View> Decider<'_, V> {
    /// Decides a request to undo the delete of a task. `checked` identifies that delete.
    ///
    /// The delete discarded the `definition`, so the client supplies it from an export. `tombstone` is the state that
    /// the delete left behind, or `None` if that has expired.
    pub(super) fn undelete(
        &self,
        definition: &Definition,
        checked: CheckedDelete,
        tombstone: Option<&TaskState>,
    ) -> Decided<V> {
        // Refuse if the task's id has been written since the delete.
        if !checked.is_still_latest_write(tombstone) {
            let revision = tombstone.map_or(0, |state| state.revision);
            return Err(Rejection::Outdated { revision }.into());
        }

        let now_ms = self.at.now_ms;
        let exported = exported_progress(definition);
        let mut task = Task {
            id: self.request.id.clone(),
            // Fails on a hidden secret (`***`), because there is no old definition to take its value from.
            definition: definition_to_store(definition, None)?.into_owned(),
            created_ms: exported.created_ms.unwrap_or(now_ms).min(now_ms),
            revision: checked.revision.saturating_add(1),
        };

        // A task with `period` has a ledger of its finished periods. The tombstone's is newer than the exported one.
        let has_ledger = tombstone.is_some_and(|state| state.any_ledger().is_some());
        if has_ledger && let Some(rule) = &mut task.definition.period {
            rule.initial.ledger = None;
        }

        let jitter_ms = self.jitter_offset_ms(&task.definition);
        let continuation = self.plan_continuation(&task, exported, checked, tombstone, jitter_ms)?;
        let mut op = Op::Lifecycle(LifecycleOp::Undelete(Box::new(Undelete {
            key: self.key,
            task: stored::encode_task(&task).into(),
            target: task.callback_target(),
            delay_ms: jitter_ms,
            checked,
            continuation,
            stamp: self.idempotency_stamp(),
            expire_ms: self.undeleted_expire_ms(&task.definition),
        })));

        // If the task has `period` but no ledger to continue, this adds an initial one to `op`.
        if !has_ledger {
            self.reconcile_with_ledger(&mut op, tombstone)?;
        }

        let response = Written {
            is_new: true,
            ..written(task.revision)
        };
        Ok(self.with_calendar_check_and_initial_state(Decision::Propose(op, response)))
    }

    /// Plans where the schedule of an undeleted task continues. Starts from the `tombstone` that the delete left
    /// behind, or from the `exported` progress if the tombstone has expired.
    fn plan_continuation(
        &self,
        task: &Task,
        exported: InitialState,
        delete_to_undo: CheckedDelete,
        tombstone: Option<&TaskState>,
        jitter_ms: u64,
    ) -> Result<Continuation, Undecided<V::Error>> {
        let now_ms = self.at.now_ms;
        let timetable = self
            .attach_calendar(&task.definition)?
            .timetable(self.seed(), task.created_ms);
        let timetable = timetable.map_err(|error| Rejection::BadSchedule(error.to_string()))?;

        let mut state = match tombstone {
            Some(tombstone) => tombstone.clone(),
            None => assumed_tombstone(task, timetable.as_ref(), &exported, delete_to_undo, now_ms),
        };
        state.delay_ms = jitter_ms;

        let planner = ContinuationPlanner {
            state,
            timetable: timetable.as_ref(),
            outcomes: Vec::new(),
            now_ms,
        };
        Ok(planner.plan(&task.definition, exported))
    }

    /// When an undeleted task expires if it has no run left. The undelete may record failures, so the task stays at
    /// least as long as those are kept.
    fn undeleted_expire_ms(&self, definition: &Definition) -> u64 {
        let retention_ms = definition.retention_ms.unwrap_or(self.at.retention_ms);
        self.at.now_ms.saturating_add(retention_ms.max(FAILED_MS_MAX))
    }
}

/// Builds a substitute for an expired tombstone (the state that a delete leaves behind), so that an undelete can be
/// planned from the task's export alone.
///
/// The time of the real delete is unknown, so the task is treated as deleted just now. For example, if the export was
/// next due on Monday and today is Wednesday, all runs since Monday count as possibly sent.
fn assumed_tombstone(
    task: &Task,
    timetable: Option<&Timetable>,
    exported: &InitialState,
    delete_to_undo: CheckedDelete,
    now_ms: u64,
) -> TaskState {
    // An export has no next due time for a one-shot task whose only run had already begun.
    let next_due_ms = delete_to_undo.exported_due_ms.or(begun_one_shot_due_ms(task, now_ms));

    // Planning never looks at the callback's target.
    let mut state = TaskState::new(TaskState::NO_DUE, Target::default());
    state.revision = delete_to_undo.revision;
    let runs_towards_max = u64::from(exported.runs);
    state.begun = runs_towards_max;

    // A future run that is not at the schedule's next time must have been moved by a client.
    let is_in_future = next_due_ms.is_some_and(|due_ms| due_ms > now_ms);
    let is_moved_by_client = is_in_future && timetable.is_some_and(|table| table.next_after(now_ms) != next_due_ms);
    state.is_touched = is_moved_by_client;

    // Record the next run as ended by the delete, as a real delete does. The planner finds its due time there.
    if let Some(due_ms) = next_due_ms {
        let attempts = 0;
        let cancelled = failure(&state, FireKey::scheduled(due_ms), attempts, (now_ms, Reason::Deleted));
        state.outcomes.push(cancelled);
        state.dues_past = 1;
    }
    state
}

/// The due time of a one-shot task whose run has begun, and so was due by now at the latest. `None` for other tasks.
fn begun_one_shot_due_ms(task: &Task, now_ms: u64) -> Option<u64> {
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
    /// that the delete interrupted or made it miss.
    ///
    /// `self.state` begins as the state that the delete left behind. `exported` is the task's progress in the export
    /// from which `definition` comes.
    fn plan(mut self, definition: &Definition, exported: InitialState) -> Continuation {
        // Put back what the delete cleared.
        let before_delete = cleared_state(&self.state);
        self.state.pause = before_delete.pause;
        self.state.tracking = before_delete.tracking;
        self.restore_cancelled_runs(before_delete.runs, definition);

        // Some deletes save no copy of what they clear. Only the export then knows whether the task was paused.
        if self.state.lifecycle.saved_for_undelete().is_none() {
            let at_ms = self.assumed_pause_start_ms();
            self.state.pause = exported
                .pause
                .map(|(until_ms, note)| PauseState { at_ms, until_ms, note });
        }

        // A task with `period` catches up on missed runs by itself, and a pause skips them.
        if definition.period.is_none() && self.state.pause.is_none() {
            self.apply_misfire_policy(definition.misfire.policy);
        }

        let is_moved_by_client = self.state.is_touched;
        Continuation {
            next_due_ms: self.state.next_due_ms,
            moved_from_ms: is_moved_by_client.then_some(self.state.moved_from_ms),
            dues_past: self.state.dues_past,
            begun: self.state.begun,
            last_success_ms: exported.last_success_ms,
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
        let is_scheduled = |run: &Outcome| run.fire.trigger == Trigger::Schedule;
        let next_index = cancelled.iter().rposition(is_scheduled);
        let next_run = next_index.map(|index| cancelled.remove(index));
        let unfinished_runs = cancelled;

        // With a fixed delay, the next run cannot have been sent while an earlier one was unfinished.
        let next_run_was_blocked = definition.schedule.is_fixed_delay() && unfinished_runs.iter().any(is_scheduled);

        // A task with `period` needs no outcomes here, because it has its own record of which work is in doubt.
        let must_record_doubt = definition.period.is_none();
        if must_record_doubt {
            for run in unfinished_runs {
                let run_count = 1;
                self.record_in_doubt(run, run_count);
            }
        }

        let Some(next_run) = next_run else { return };
        self.rewind_schedule_to(next_run.fire.due_ms);

        let is_next_run_in_doubt =
            must_record_doubt && !next_run_was_blocked && self.may_have_been_sent_before_delete(&next_run);
        if is_next_run_in_doubt {
            self.advance_past_doubtful_runs(next_run);
        } else {
            // The run stays next, but its date may have become a holiday in the meantime.
            let deleted_ms = next_run.at_ms;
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
        let (further, latest_ms) = self.count_dues_after(next.fire.due_ms, until_ms);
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

    /// Records the due times that passed while a recurring task was deleted as skipped or failed, according to its
    /// `misfire` policy, and moves its schedule past them.
    fn apply_misfire_policy(&mut self, policy: MisfirePolicy) {
        let Some(next_due_ms) = self.state.next_due_ms else {
            return;
        };
        let is_one_shot = self.timetable.is_none();
        if is_one_shot {
            return;
        }

        // If `next_due_ms` is still in the future, `later_count` is 0, and nothing is missed.
        let (later_count, latest_ms) = self.count_dues_after(next_due_ms, self.now_ms);

        // The latest due time still gets its run, unless the policy is `skip` and the run would start too late.
        let jitter_ms = self.state.delay_ms;
        let skips_latest = policy == MisfirePolicy::Skip && latest_ms + jitter_ms + MISFIRE_MS_MIN < self.now_ms;
        let missed_count = if skips_latest { later_count + 1 } else { later_count };
        if missed_count == 0 {
            return;
        }

        let missed = missed_outcome(&self.state, next_due_ms, missed_count, policy, self.now_ms);
        self.outcomes.push(missed);

        // Continuing from just before the latest due time makes it the next one.
        let continue_after_ms = if skips_latest { latest_ms } else { latest_ms - 1 };
        self.advance_schedule(missed_count, self.next_due_after(continue_after_ms));
    }

    /// Counts the due times after `next_ms` whose runs could start by `until_ms`. Returns the count and the latest due
    /// time reached.
    fn count_dues_after(&self, next_ms: u64, until_ms: u64) -> (u64, u64) {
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

    fn advance_schedule(&mut self, passed: u64, next_due_ms: Option<u64>) {
        self.state.dues_past += passed;
        self.state.next_due_ms = next_due_ms;
        self.state.forget_move();
    }
}
