//! Computes where a task continues when its delete is undone. `features/undelete.rs` has the overview.

use crate::apply::View;
use crate::apply::failures::failure;
use crate::features::undelete::cleared_state;
use crate::intent::decide::{Decided, Decider, Decision, without_hidden, written};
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
    /// Decides how to undo the delete of a task. The delete discarded the definition, so the client supplies it from an
    /// export. The task's progress comes from its `tombstone`, the state that the delete left behind, or from the
    /// export if the tombstone has expired (`None`).
    pub(super) fn undelete(
        &self,
        definition: &Definition,
        checked: CheckedDelete,
        tombstone: Option<&TaskState>,
    ) -> Decided<V> {
        // `checked` identifies the delete to undo. Refuse if the task's id has been written since.
        if !checked.is_still_latest_write(tombstone) {
            let revision = tombstone.map_or(0, |state| state.revision);
            return Err(Rejection::Outdated { revision }.into());
        }

        let now_ms = self.at.now_ms;
        let exported = exported_progress(definition);
        let mut task = Task {
            id: self.request.id.clone(),
            // Fails on a hidden secret (`***`), because there is no old definition to take its value from.
            definition: without_hidden(definition, None)?.into_owned(),
            created_ms: exported.created_ms.unwrap_or(now_ms).min(now_ms),
            revision: checked.revision.saturating_add(1),
        };

        let has_ledger = tombstone.is_some_and(|state| state.any_ledger().is_some());
        if has_ledger && let Some(rule) = &mut task.definition.period {
            // Ignore the exported period ledger, because the deleted task's tombstone has a newer one.
            rule.initial.ledger = None;
        }

        // Plan where the schedule continues, starting from the state at the time of the delete.
        let timetable = self
            .with_calendar(&task.definition)?
            .timetable(self.seed(), task.created_ms);
        let timetable = timetable.map_err(|error| Rejection::BadSchedule(error.to_string()))?;
        let mut state = match tombstone {
            Some(tombstone) => tombstone.clone(),
            None => assumed_tombstone(&task, timetable.as_ref(), &exported, checked, now_ms),
        };
        let jitter_ms = self.delay_ms(&task.definition);
        state.delay_ms = jitter_ms;
        let planner = ContinuationPlanner {
            state,
            timetable: timetable.as_ref(),
            outcomes: Vec::new(),
            now_ms,
        };

        let mut op = Op::Lifecycle(LifecycleOp::Undelete(Box::new(Undelete {
            key: self.key,
            task: stored::encode_task(&task).into(),
            target: task.callback_target(),
            delay_ms: jitter_ms,
            checked,
            continuation: planner.plan(&task.definition, exported),
            stamp: self.stamp(),
            expire_ms: self.undeleted_expire_ms(&task.definition),
        })));

        // With no ledger (record of finished periods) to continue, a task with `period` needs an initial one.
        if !has_ledger {
            self.reconcile_with_ledger(&mut op, tombstone)?;
        }

        let response = Written {
            is_new: true,
            ..written(task.revision)
        };
        Ok(self.with_calendar_check_and_initial_state(Decision::Propose(op, response)))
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
    // An export has no next due time for a one-shot task whose only run had begun. That run was due by now.
    let begun_one_shot_ms = match task.definition.schedule {
        Schedule::Once { at_ms } => Some(at_ms.min(now_ms)),
        Schedule::After { after_ms } => Some(task.created_ms.saturating_add(after_ms).min(now_ms)),
        _ => None,
    };
    let next_due_ms = delete_to_undo.exported_due_ms.or(begun_one_shot_ms);

    // Planning never looks at the callback's target.
    let mut state = TaskState::new(TaskState::NO_DUE, Target::default());
    state.revision = delete_to_undo.revision;
    let runs_towards_max = u64::from(exported.runs);
    state.begun = runs_towards_max;

    // `is_touched` means that a client has moved the next run. That must be so if the run is in the future, but not at
    // the schedule's next time.
    let is_in_future = next_due_ms.is_some_and(|due_ms| due_ms > now_ms);
    state.is_touched = is_in_future && timetable.is_some_and(|table| table.next_after(now_ms) != next_due_ms);

    // Like a real delete, end the next run and count its due time as past. The undelete reads the due time back from
    // this outcome, and treats the run as possibly sent if it was due before the outcome's time.
    if let Some(due_ms) = next_due_ms {
        let attempts = 0;
        let cancelled = failure(&state, FireKey::scheduled(due_ms), attempts, (now_ms, Reason::Deleted));
        state.outcomes.push(cancelled);
        state.dues_past = 1;
    }
    state
}

/// The creation time, run count, last success and pause that an export has added to the definition.
fn exported_progress(definition: &Definition) -> InitialState {
    definition.outset.as_deref().cloned().unwrap_or_default()
}

/// Builds the outcome of `count` due times from `first_due_ms` on, which passed while the task was deleted.
fn missed_outcome(state: &TaskState, first_due_ms: u64, count: u64, policy: MisfirePolicy, now_ms: u64) -> Outcome {
    // The policy `all` wants every run, so the missed ones become a failure that a person sees and can backfill.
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
    /// Plans how a task continues when its delete is undone: its next due time and pause, and which of its runs are in
    /// doubt (possibly sent) or were missed.
    ///
    /// `self.state` begins as the tombstone, the state that the delete left behind. `exported` is the task's progress
    /// in the backup from which `definition` comes.
    fn plan(mut self, definition: &Definition, exported: InitialState) -> Continuation {
        let before_delete = cleared_state(&self.state);
        self.state.pause = before_delete.pause;
        self.state.tracking = before_delete.tracking;
        self.resume_runs(before_delete.runs, definition);

        if self.state.lifecycle.saved_for_undelete().is_none() {
            // The delete has saved no pause, so use the backup's.
            let at_ms = self.assumed_pause_start_ms();
            self.state.pause = exported
                .pause
                .map(|(until_ms, note)| PauseState { at_ms, until_ms, note });
        }

        if definition.period.is_none() && self.state.pause.is_none() {
            self.apply_misfire_policy(definition.misfire.policy);
        }

        let is_moved_by_client = self.state.is_touched;
        Continuation {
            next_due_ms: self.state.next_due_ms,
            moved_from_ms: is_moved_by_client.then_some(self.state.moved_from_ms),
            // How many due times the task has behind it, and how many runs count towards `max_runs`.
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

    /// Restores a task's runs when a user undoes its delete.
    ///
    /// The delete has recorded a `cancelled` outcome for each unfinished run, and a last one for the schedule's next
    /// due time. A request may have been in flight at that moment. Such a run is not repeated, but recorded as in doubt
    /// (possibly sent), for a person to check.
    fn resume_runs(&mut self, mut cancelled: Vec<Outcome>, definition: &Definition) {
        let is_scheduled = |run: &Outcome| run.fire.trigger == Trigger::Schedule;
        let next_index = cancelled.iter().rposition(is_scheduled);
        let next_run = next_index.map(|index| cancelled.remove(index));

        // With a fixed delay, the next run cannot have been sent while an earlier one was unfinished.
        let was_waiting_for_earlier_run = definition.schedule.is_fixed_delay() && cancelled.iter().any(is_scheduled);

        // A task with `period` has its own record of which days, weeks or months are possibly done.
        let must_record_doubt = definition.period.is_none();
        if must_record_doubt {
            for run in cancelled {
                let run_count = 1;
                self.put_in_doubt(run, run_count);
            }
        }

        let Some(next_run) = next_run else { return };
        self.rewind_schedule_to(next_run.fire.due_ms);
        if must_record_doubt && !was_waiting_for_earlier_run && self.may_have_been_sent_before_delete(&next_run) {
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
    fn put_in_doubt(&mut self, run: Outcome, count: u64) {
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
        let (further, latest_ms) = self.dues_after(next.fire.due_ms, until_ms);
        self.put_in_doubt(next, further + 1);
        self.state.begun += further + 1;
        self.advance(further + 1, self.following(latest_ms));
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
            self.advance(0, self.following(deleted_ms));
        }
    }

    /// Records the due times that passed while a recurring task was deleted as skipped or failed, according to its
    /// `misfire` policy, and moves its schedule past them.
    fn apply_misfire_policy(&mut self, policy: MisfirePolicy) {
        let Some(due_ms) = self.state.next_due_ms else { return };
        if self.timetable.is_none() {
            return;
        }

        let (later_count, latest_ms) = self.dues_after(due_ms, self.now_ms);
        let passed_count = 1 + later_count;

        // The latest missed due time still runs, unless the policy is `skip` and that time is long past.
        let jitter_ms = self.state.delay_ms;
        let skips_latest = policy == MisfirePolicy::Skip && latest_ms + jitter_ms + MISFIRE_MS_MIN < self.now_ms;
        let count = if skips_latest { passed_count } else { passed_count - 1 };
        if count == 0 {
            return;
        }

        let missed = missed_outcome(&self.state, due_ms, count, policy, self.now_ms);
        self.outcomes.push(missed);

        // Stopping just short of the latest due time makes it the next one.
        let passed_until_ms = if skips_latest { latest_ms } else { latest_ms - 1 };
        self.advance(count, self.following(passed_until_ms));
    }

    /// Counts the due times after `next_ms` whose runs could start by `until_ms`. Returns the count and the latest due
    /// time reached.
    fn dues_after(&self, next_ms: u64, until_ms: u64) -> (u64, u64) {
        // If a client moved the next run to an earlier time, count from its original due time, which that run uses up.
        let from_ms = next_ms.max(self.state.moved_from_ms);
        self.timetable.map_or((0, from_ms), |table| {
            let missed = table.missed(from_ms, until_ms.saturating_sub(self.state.delay_ms).max(from_ms));
            (missed.skipped, missed.latest_ms)
        })
    }

    fn following(&self, after_ms: u64) -> Option<u64> {
        let table = self.timetable?;
        skip_spent_due_times(table, &self.state, table.following(after_ms, self.state.begun))
    }

    fn advance(&mut self, passed: u64, next_due_ms: Option<u64>) {
        self.state.dues_past += passed;
        self.state.next_due_ms = next_due_ms;
        self.state.forget_move();
    }
}
