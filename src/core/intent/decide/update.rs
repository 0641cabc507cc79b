//! Decides a `PUT` or a `PATCH` of a task that exists: whether anything changes, and which due time comes next
//! (doc/design/tasks.md#edits). Called by `with_task.rs`.
//!
//! A finished task refuses an edit that keeps its schedule, because the client may expect a callback. If it has failed
//! runs, it accepts the content and stays finished, so that its URL can be fixed. So does a task whose last run was
//! skipped, and one that is written back, whose client expects no callback. A bulk update writes each task back on the
//! condition of its revision, so it needs no operation of its own in the log.
//!
//! A due time that is in both schedules is one run. An attempt in flight knows only the old schedule, so the edit
//! stores the next due time according to the new one. A run that was claimed for at-most-once delivery is never
//! resent, whatever the task has become since.
//!
//! Rejected:
//!
//! - Taking every body with `delivery` for one that was read: a fresh definition can have that field too, and its
//!   countdown would silently stop restarting.
//! - Cancelling manual runs when the schedule changes: their due times are in no schedule, so even excluding a day
//!   next year would end them.

use crate::apply::View;
use crate::form::json::value_at;
use crate::form::read;
use crate::intent::decide::schedule::has_pending_run_at;
use crate::intent::decide::{
    Decided, Decider, Decision, Undecided, check_precondition, definition_to_store, replacement_to_store,
    success_response, with_former_origins,
};
use crate::intent::{Condition, Intent, Rejection};
use crate::op::{Amend, ExpectedState, Op, Replace};
use crate::reason::Reason;
use crate::spent::skip_spent_due_times;
use crate::stored;
use crate::target::target_in;
use crate::task::{Definition, Life, Schedule, Task, TaskState, Trigger};
use xcron_types::limits::FAILED_MS_MAX;

impl<V: View> Decider<'_, V> {
    pub(super) fn put(&self, definition: &Definition, condition: Condition, state: &TaskState) -> Decided<V> {
        let task = self.read_task(state)?;
        let definition = replacement_to_store(definition, &task.definition)?;
        let definition = &with_former_origins(definition, &task.definition);
        // Without a revision, the client asks for a result, not for a change: if the task is the same already, nothing is done. A
        // periodic task that has ended before its schedule was over starts again. A one-shot that has fired at this instant does not fire
        // again.
        let is_once = !definition.schedule.is_periodic();
        let is_done = match condition {
            Condition::None if self.keeps_run() => true,
            Condition::Revision(read) if self.keeps_run() && read == state.revision => true,
            Condition::None => {
                is_once || state.life == Life::Pending || self.next_due(definition, &task, state).is_err()
            }
            Condition::Revision(replaced) => replaced.checked_add(1) == Some(state.revision),
            Condition::Absent => state.revision == 1 || state.lifecycle.was_deleted(state.revision - 1),
            Condition::Unclaimed => false,
        };
        let is_same = is_done && task.definition.is_same(definition);
        if !is_same {
            check_precondition(condition, state.revision)?;
        }
        self.reject_initial_state_on_existing(state)?;
        if is_same {
            return Ok(Decision::Already(success_response(state.revision)));
        }
        self.update(task, definition, state, !self.keeps_run())
    }

    /// Whether the request writes back a definition that was read, and so asks for no new run.
    fn keeps_run(&self) -> bool {
        matches!(self.request.intent.bare(), Intent::Arm(_, _, options) if options.keeps_run())
    }

    pub(super) fn patch(&self, patch: &str, condition: Condition, state: &TaskState) -> Decided<V> {
        let task = self.read_task(state)?;
        let patched = read::patched(&task.definition, patch, self.at.now_ms);
        let (patched, _) = patched.map_err(Rejection::Invalid)?;
        let patched = definition_to_store(&patched, Some(&task.definition))?;
        let patched = &with_former_origins(patched, &task.definition);

        let restarts_countdown =
            self.request.intent.is_restarting() && matches!(patched.schedule, Schedule::After { .. });
        let restarts = restarts_countdown || self.restarts_count_of_runs(patched);
        let is_same = !restarts && patched.is_same(&task.definition) && patched.api() == task.definition.api();
        let is_repeated = matches!(condition, Condition::Revision(old) if old.checked_add(1) == Some(state.revision));
        if !(is_same && is_repeated) {
            check_precondition(condition, state.revision)?;
        }
        if is_same {
            return Ok(Decision::Already(success_response(state.revision)));
        }

        let names_countdown = restarts_countdown || value_at(patch, "schedule.after").is_some();
        self.update(task, patched, state, names_countdown)
    }

    /// An update that leaves no due time is refused, since its client may expect a callback. But a task with failed fires must be
    /// corrected before they are sent again, and so must one with `period`, whose periods can still be run by name.
    /// A client that writes back what it has read expects no callback.
    pub(super) fn update(&self, old: Task, definition: &Definition, state: &TaskState, is_named: bool) -> Decided<V> {
        let has_open_work = !state.open_failures().is_empty() || state.ledger.is_some();
        let was_skipped = state.outcomes.last().is_some_and(|last| last.reason == Reason::Asked);
        let may_amend = state.next_due_ms.is_none() && (has_open_work || was_skipped || self.keeps_run());

        let due = self.due_after_update(definition, &old, state, is_named);
        if let Ok((due_ms, None)) = due
            && self.gives_timer_another_run_unasked(&old, definition, due_ms, state)
        {
            self.refuse_if_sent(state)?;
        }

        match due {
            Err(Undecided::Rejected(Rejection::Finished)) if may_amend => Ok(self.amend(&revised(old, definition))),
            Ok((due_ms, seen)) if self.needs_decision_on_runs(&old, definition, due_ms, seen.is_some(), state) => {
                self.change_schedule(old, definition, due_ms, seen.is_some(), state)
            }
            due => self.replace(old, definition, due?, state),
        }
    }

    /// Whether an edit that is next due at `due_ms` replaces the run of a one-shot, although its client may only mean
    /// to move that run. A fresh definition asks for a run, and so does a restart.
    fn gives_timer_another_run_unasked(&self, old: &Task, new: &Definition, due_ms: u64, state: &TaskState) -> bool {
        let intent = &self.request.intent;
        if old.definition.schedule.is_periodic() || intent.is_fresh_definition() || intent.is_restarting() {
            return false;
        }

        let keeps_only_run = !new.schedule.is_periodic() && has_pending_run_at(state, due_ms);
        due_ms != TaskState::NO_DUE && !keeps_only_run
    }

    fn amend(&self, task: &Task) -> Decision {
        let amend = Amend {
            key: task.id.key(),
            task: stored::encode_task(task).into(),
            revision: task.revision,
            target: target_in(task.id.other_namespace(), &task.definition.callback.url),
            stamp: self.idempotency_stamp(),
            expire_ms: self.at.now_ms.saturating_add(
                task.definition
                    .retention_ms
                    .unwrap_or(self.at.retention_ms)
                    .max(FAILED_MS_MAX),
            ),
        };
        Decision::Propose(Op::Amend(amend), success_response(task.revision))
    }

    /// The next due time of a new revision, and the progress for which it was decided if that goes on. It does if the schedule stays.
    /// But if the client names a countdown (`is_named`), it begins again.
    fn due_after_update(
        &self,
        definition: &Definition,
        old: &Task,
        state: &TaskState,
        is_named: bool,
    ) -> Result<(u64, Option<ExpectedState>), Undecided<V::Error>> {
        // A one-shot's zone and jitter do not decide its due time.
        let keeps_time = !definition.schedule.is_periodic()
            && definition.schedule == old.definition.schedule
            && !self.request.intent.is_fresh_definition();
        let stays = keeps_time || self.is_same_schedule(definition, old)?;
        let begins_again = is_named && matches!(definition.schedule, Schedule::After { .. });
        let kept_ms = if stays && !begins_again {
            self.kept_due(old, state)?
        } else {
            None
        };
        match kept_ms {
            Some(due_ms) => Ok((due_ms, Some(ExpectedState::of(state)))),
            None => self.next_due(definition, old, state),
        }
    }

    /// The due time that stays when the schedule does. It may have come already: then its fire goes on with the new content. `None`:
    /// take the next one of the schedule.
    fn kept_due(&self, old: &Task, state: &TaskState) -> Result<Option<u64>, Rejection> {
        if let Some(due_ms) = state.next_due_ms {
            // Those that have passed during a pause are skipped.
            let Some(passed) = self.due_times_passed_in_pause(old, state)? else {
                return Ok(Some(due_ms));
            };

            // The schedule may have ended during the pause, but the work from before it still needs the new content.
            let has_work = due_ms < passed.from_ms || !state.live.is_empty() || !state.open_failures().is_empty();
            let stays_pending = has_work || self.keeps_run();
            return Ok(passed.next_due_ms.or(stays_pending.then_some(TaskState::NO_DUE)));
        }
        let mut live = state.live.iter();
        match live.find(|live| live.fire.trigger == Trigger::Schedule) {
            Some(last) => Ok(Some(last.fire.due_ms)),
            None if state.life == Life::Pending && state.definition_summary.stays_pending => {
                Ok(Some(TaskState::NO_DUE))
            }
            None if old.definition.schedule.is_periodic() && !self.keeps_run() => Ok(None),
            None => Err(Rejection::Finished),
        }
    }

    /// The first due time of a new revision. One that was fired before is not fired again. If the schedule stays and has a limit of
    /// runs, those before count: then the task must not have made progress when this is applied.
    fn next_due(
        &self,
        definition: &Definition,
        old: &Task,
        state: &TaskState,
    ) -> Result<(u64, Option<ExpectedState>), Undecided<V::Error>> {
        let runs_max = u64::from(definition.bounds.runs_max);
        let stays = self.is_same_schedule(definition, old)?;
        let counts_on = runs_max != 0 && stays;
        if counts_on && state.begun >= runs_max {
            return Err(Rejection::Finished.into());
        }
        let due = self.first_due_after(state.latest_due_ms().unwrap_or(0), definition, old.created_ms, stays);
        let mut due_ms = due.map_err(|rejection| match rejection {
            // The client has not touched it.
            Undecided::Rejected(Rejection::BadSchedule(_)) if stays => Rejection::Finished.into(),
            other => other,
        })?;

        // A task that has ended with a skip must not get that run back.
        if stays && let Some(timetable) = self.timetable_with_calendar(definition, old.created_ms)? {
            due_ms = skip_spent_due_times(&timetable, state, Some(due_ms)).ok_or(Rejection::Finished)?;
        }
        Ok((due_ms, counts_on.then(|| ExpectedState::of(state))))
    }

    fn replace(
        &self,
        old: Task,
        definition: &Definition,
        due: (u64, Option<ExpectedState>),
        state: &TaskState,
    ) -> Decided<V> {
        let (due_ms, expected_progress) = due;
        let replace = self.replacement(old, definition, due_ms, expected_progress, state)?;
        let written = success_response(replace.revision);
        let op = match self.jitter_offset_ms(definition) {
            0 => Op::Replace(replace),
            delay_ms => Op::ReplaceDelayed(replace, delay_ms),
        };
        Ok(Decision::Propose(op, written))
    }

    /// Builds the operation that stores `definition` as the task's next revision, first due at `due_ms`. With
    /// `expected_progress`, it is applied only if the task's schedule has made no progress since this decision.
    pub(super) fn replacement(
        &self,
        old: Task,
        definition: &Definition,
        due_ms: u64,
        expected_progress: Option<ExpectedState>,
        state: &TaskState,
    ) -> Result<Replace<'static>, Rejection> {
        let passed = self.due_times_passed_in_pause(&old, state)?;
        let task = revised(old, definition);
        Ok(Replace {
            key: task.id.key(),
            task: stored::encode_task(&task).into(),
            revision: task.revision,
            due_ms,
            target: target_in(task.id.other_namespace(), &definition.callback.url),
            passed,
            stamp: self.idempotency_stamp(),
            seen: expected_progress,
        })
    }
}

fn revised(old: Task, definition: &Definition) -> Task {
    Task {
        definition: definition.clone(),
        revision: old.revision.saturating_add(1),
        ..old
    }
}
