//! Decides a `PUT` that may re-create a deleted task, or that restarts a countdown (a one-shot task with
//! `schedule.after`).

use crate::apply::View;
use crate::intent::decide::{Decided, Decider, Decision, check, without_hidden, written};
use crate::intent::{Arming, Condition, Rejection, Written};
use crate::op::{Create, LifecycleOp, Op, Rearm, Seen, Start};
use crate::stored;
use crate::target::target_in;
use crate::task::lifecycle::Restarts;
use crate::task::{Definition, Life, Schedule, Task, TaskState, Trigger};
use xcron_types::json::malformed;
use xcron_types::limits::TOUCH_BEFORE_MS;

impl<V: View> Decider<'_, V> {
    /// Decides a `PUT` that creates a task. `deleted` is the revision of the id's deleted task, or `None` if the id is
    /// unused.
    pub(super) fn start(&self, definition: &Definition, arming: Arming, deleted: Option<u32>) -> Decided<V> {
        let definition = without_hidden(definition, None)?.into_owned();
        let created_ms = self.created_ms()?;

        // With `restart`, the task is a countdown that later requests can postpone, and this request begins that
        // series.
        let series = if arming.restarts {
            Some(self.series(&definition, arming, None)?)
        } else {
            None
        };
        let due_ms = match series {
            Some(series) => series.due_ms,
            None => self.first_due(&definition, created_ms)?,
        };

        let task = Task {
            id: self.request.id.clone(),
            definition,
            created_ms,
            revision: deleted.map_or(1, |revision| revision.saturating_add(1)),
        };
        let start = Start {
            create: Create {
                key: self.key,
                task: stored::encode_task(&task).into(),
                due_ms,
                target: target_in(task.id.other_namespace(), &task.definition.callback.url),
                stamp: Some(self.stamp()),
            },
            delay_ms: self.delay_ms(&task.definition),
            revives: deleted,
            series,
        };

        let response = Written {
            is_new: true,
            ..written(task.revision)
        };
        Ok(Decision::Propose(Op::Lifecycle(LifecycleOp::Start(start)), response))
    }

    /// Decides a `PUT` on an existing task, restarting its countdown (the delay in `schedule.after`) if `arming` asks
    /// for that.
    pub(super) fn arm(
        &self,
        definition: &Definition,
        condition: Condition,
        arming: Arming,
        state: &TaskState,
    ) -> Decided<V> {
        if arming.restarts {
            check(condition, state.revision)?;
            self.check_initial_state(state)?;
            return self.restart(definition, arming, state);
        }

        // Log even a write that changes nothing, so that its retry cannot re-create the task after a delete.
        Ok(match self.put(definition, condition, state)? {
            Decision::Already(written) => {
                let confirm = LifecycleOp::Confirm {
                    key: self.key,
                    revision: state.revision,
                    stamp: self.stamp(),
                };
                Decision::Propose(Op::Lifecycle(confirm), written)
            }
            changed @ Decision::Propose(..) => changed,
        })
    }

    /// Decides the restart of a countdown: its new due time, and whether the runs that are already due still happen.
    ///
    /// A countdown is a one-shot task with `schedule.after`. Each restart postpones it, as in debouncing, but
    /// `max_wait` limits the total delay.
    fn restart(&self, definition: &Definition, arming: Arming, state: &TaskState) -> Decided<V> {
        let old = self.task(state)?;
        let definition = &without_hidden(definition, Some(&old.definition))?;

        // Check for recorded restarts as well as for an `after` schedule, because an import turns a countdown's
        // schedule into a fixed time.
        let was_countdown = matches!(old.definition.schedule, Schedule::After { .. })
            || state.lifecycle.series_since_ms(state.next_due_ms).is_some();

        // Treat a run that is about to be due as due: it would be sent before this restart is committed.
        let is_due = |start_ms| start_ms <= self.at.now_ms + TOUCH_BEFORE_MS && state.pause.is_none();
        let is_counting_down = was_countdown && state.next_start_ms().is_some_and(|start_ms| !is_due(start_ms));
        let mut series = self.series(definition, arming, is_counting_down.then_some(state))?;

        // With `max_wait`, keep the runs that are due. Otherwise continuous restarts would cancel every run that
        // `max_wait` forces.
        let keeps_runs = was_countdown && arming.max_wait_ms.is_some() && state.life == Life::Pending;
        let kept_due_ms = if keeps_runs && !is_counting_down {
            state.next_due_ms
        } else {
            None
        };
        let has_open_run = state.live.iter().any(|live| live.fire.trigger == Trigger::Schedule);
        let moves_due_time = is_counting_down && (keeps_runs || !has_open_run);

        // Make the new due time later than any already used, because two runs with one due time would have the same id.
        let keeps_progress = moves_due_time || keeps_runs;
        if keeps_progress && let Some(last_used_ms) = state.latest_due_ms().max(kept_due_ms) {
            series.due_ms = series.due_ms.max(last_used_ms + 1);
        }

        // An unchanged definition needs no new revision.
        if moves_due_time && old.definition.is_same(definition) {
            let postpone = LifecycleOp::Postpone {
                key: self.key,
                revision: state.revision,
                dues_past: state.dues_past,
                series,
                stamp: self.stamp(),
            };
            return Ok(Decision::Propose(Op::Lifecycle(postpone), written(state.revision)));
        }

        // A task that keeps its progress must still have that same progress when the operation is applied.
        let seen = keeps_progress.then(|| Seen::of(state));
        let rearm = Rearm {
            replace: self.replacement(old, definition, (series.due_ms, seen), state)?,
            delay_ms: self.delay_ms(definition),
            keeps_due: kept_due_ms.is_some(),
            since_ms: series.since_ms,
        };
        let written = written(rearm.replace.revision);
        Ok(Decision::Propose(Op::Lifecycle(LifecycleOp::Rearm(rearm)), written))
    }

    /// Computes a countdown's due time after this restart. Restarts with no run in between form a series, and the due
    /// time is at most `max_wait` after the series' first restart. `waiting` is the task's state if its countdown is
    /// still running, in which case this restart continues the series.
    fn series(
        &self,
        definition: &Definition,
        arming: Arming,
        waiting: Option<&TaskState>,
    ) -> Result<Restarts, Rejection> {
        let Schedule::After { after_ms } = definition.schedule else {
            let invalid = malformed("`schedule.after` is required with `restart`, which counts it from now");
            return Err(Rejection::Invalid(invalid));
        };

        let now_ms = self.at.now_ms;
        let old_due_ms = waiting.and_then(|state| state.next_due_ms);
        let since_ms = waiting.and_then(|state| state.lifecycle.series_since_ms(old_due_ms));
        let since_ms = since_ms.unwrap_or(now_ms);
        let max_wait_end_ms = since_ms.saturating_add(arming.max_wait_ms.unwrap_or(u64::MAX));

        // If `max_wait` has already elapsed, the task is due now, or keeps its earlier due time.
        let last_ms = max_wait_end_ms.max(now_ms.min(old_due_ms.unwrap_or(now_ms)));
        let due_ms = now_ms.saturating_add(after_ms).min(last_ms);
        Ok(Restarts { since_ms, due_ms })
    }
}
