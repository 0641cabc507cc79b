//! Decides a `PUT` that may re-create a deleted task, or that restarts a countdown (a one-shot task with
//! `schedule.after`).

use crate::apply::View;
use crate::intent::decide::{Decided, Decider, Decision, check, without_hidden, written};
use crate::intent::{Arming, Condition, Rejection, Written};
use crate::op::{Create, LifecycleOp, Op, Rearm, Seen, Start};
use crate::stored;
use crate::target::{Target, target_in};
use crate::task::lifecycle::Restarts;
use crate::task::{Definition, Life, Schedule, Task, TaskState, Trigger};
use xcron_types::json::malformed;
use xcron_types::limits::TOUCH_BEFORE_MS;

/// Whether a restart finds the task still counting down.
#[derive(Clone, Copy)]
enum Countdown<'s> {
    New,
    Running(&'s TaskState),
}

/// The effect of restarting a countdown on the task's runs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RestartEffect {
    /// The next run moves to the new due time.
    MoveRun,
    /// The runs that are due still happen, and another follows at the new due time.
    AddRun,
    /// The next run and all unfinished ones are cancelled, and a new one takes their place.
    StartOver,
}

/// The result of restarting a countdown.
struct RestartPlan {
    effect: RestartEffect,
    /// The new due time, and the time from which `max_wait` counts.
    restarts: Restarts,
}

impl Task {
    /// Identifies the callback's scheme, host and port within the task's namespace.
    pub(super) fn callback_target(&self) -> Target {
        target_in(self.id.other_namespace(), &self.definition.callback.url)
    }
}

impl<V: View> Decider<'_, V> {
    /// Decides a `PUT` that creates a task. `options` are the request's parameters, such as `restart`. `deleted` is the
    /// revision of the id's deleted task, or `None` if the id is unused.
    pub(super) fn start(&self, definition: &Definition, options: Arming, deleted: Option<u32>) -> Decided<V> {
        // Masked secrets (`***`) are rejected, because there is no old definition to take their values from.
        let definition = without_hidden(definition, None)?.into_owned();
        let created_ms = self.created_ms()?;

        // With `restart`, the task is debounced: each further request starts its delay again. `series` records when the
        // first of these requests came, and the due time that the latest has set.
        let series = if options.restarts {
            Some(self.countdown_after_restart(&definition, options, Countdown::New)?)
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
                target: task.callback_target(),
                // The request's idempotency key and time.
                stamp: Some(self.stamp()),
            },
            // The task's jitter.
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

    /// Decides a `PUT` on an existing task. `options` are the request's parameters, which may ask to restart the task's
    /// countdown (the delay in `schedule.after`).
    pub(super) fn put_or_restart(
        &self,
        definition: &Definition,
        condition: Condition,
        options: Arming,
        state: &TaskState,
    ) -> Decided<V> {
        if options.restarts {
            check(condition, state.revision)?;
            self.reject_initial_state_on_existing(state)?;
            return self.restart(definition, options, state);
        }

        Ok(match self.put(definition, condition, state)? {
            // The task already has this definition. Record the request in the Raft log all the same, so that its retry
            // cannot re-create the task after a delete.
            Decision::Already(written) => {
                let confirm = LifecycleOp::Confirm {
                    key: self.key,
                    revision: state.revision,
                    // The request's idempotency key and time.
                    stamp: self.stamp(),
                };
                Decision::Propose(Op::Lifecycle(confirm), written)
            }
            changed @ Decision::Propose(..) => changed,
        })
    }

    /// Whether a run that starts at `start_ms` could be sent before this decision is committed.
    pub(super) fn is_imminent(&self, start_ms: u64) -> bool {
        start_ms <= self.at.now_ms + TOUCH_BEFORE_MS
    }

    /// Decides a `PUT` that restarts a task's countdown (the delay in `schedule.after`), as in debouncing. Proposes
    /// `Postpone` if only the due time changes, and otherwise `Rearm`, which also stores a new revision.
    fn restart(&self, definition: &Definition, options: Arming, state: &TaskState) -> Decided<V> {
        let old = self.task(state)?;

        // Masked secrets (`***`) keep their old values.
        let definition = &without_hidden(definition, Some(&old.definition))?;

        let RestartPlan { effect, restarts } = self.plan_restart(&old, definition, options, state)?;

        if effect == RestartEffect::MoveRun && old.definition.is_same(definition) {
            let postpone = LifecycleOp::Postpone {
                key: self.key,
                revision: state.revision,
                dues_past: state.dues_past,
                series: restarts,
                stamp: self.stamp(),
            };
            return Ok(Decision::Propose(Op::Lifecycle(postpone), written(state.revision)));
        }

        // If the task's runs continue, the operation is valid only while the schedule stands where it does now.
        let expected_position = match effect {
            RestartEffect::MoveRun | RestartEffect::AddRun => Some(Seen::of(state)),
            RestartEffect::StartOver => None,
        };
        let old_due_time_still_runs = effect == RestartEffect::AddRun && state.next_due_ms.is_some();
        let rearm = Rearm {
            replace: self.replacement(old, definition, (restarts.due_ms, expected_position), state)?,
            // The task's jitter.
            delay_ms: self.delay_ms(definition),
            keeps_due: old_due_time_still_runs,
            since_ms: restarts.since_ms,
        };
        let written = written(rearm.replace.revision);
        Ok(Decision::Propose(Op::Lifecycle(LifecycleOp::Rearm(rearm)), written))
    }

    /// Computes the due time of a task whose countdown (the delay in `schedule.after`) a client restarts, and what
    /// becomes of its current runs. The request's option `max_wait` limits how long restarts can postpone a run.
    fn plan_restart(
        &self,
        old: &Task,
        definition: &Definition,
        options: Arming,
        state: &TaskState,
    ) -> Result<RestartPlan, Rejection> {
        let was_countdown = is_countdown(old, state);

        // Treat a run that is about to be due as due: it would be sent before this restart is committed.
        let is_due = |start_ms| self.is_imminent(start_ms) && state.pause.is_none();
        let is_counting_down = was_countdown && state.next_start_ms().is_some_and(|start_ms| !is_due(start_ms));
        let countdown = if is_counting_down {
            Countdown::Running(state)
        } else {
            Countdown::New
        };
        let mut restarts = self.countdown_after_restart(definition, options, countdown)?;

        // With `max_wait`, keep the runs that are due. Otherwise continuous restarts would cancel every run that
        // `max_wait` forces.
        let keeps_due_runs = was_countdown && options.max_wait_ms.is_some() && state.life == Life::Pending;
        let has_unfinished_run = state.live.iter().any(|run| run.fire.trigger == Trigger::Schedule);
        let must_cancel_run = has_unfinished_run && !keeps_due_runs;
        let effect = if is_counting_down && !must_cancel_run {
            RestartEffect::MoveRun
        } else if keeps_due_runs {
            RestartEffect::AddRun
        } else {
            RestartEffect::StartOver
        };

        // Make the new due time later than any already used, because two runs with one due time would have the same id.
        // A task that starts over gets new ids anyway.
        let last_used_ms = match effect {
            RestartEffect::MoveRun => state.latest_due_ms(),
            RestartEffect::AddRun => state.latest_due_ms().max(state.next_due_ms),
            RestartEffect::StartOver => None,
        };
        if let Some(last_used_ms) = last_used_ms {
            restarts.due_ms = restarts.due_ms.max(last_used_ms + 1);
        }
        Ok(RestartPlan { effect, restarts })
    }

    /// Computes a countdown's due time after this restart. Restarts with no run in between form a series, and the due
    /// time is at most `max_wait` after the series' first restart.
    fn countdown_after_restart(
        &self,
        definition: &Definition,
        options: Arming,
        countdown: Countdown<'_>,
    ) -> Result<Restarts, Rejection> {
        let Schedule::After { after_ms } = definition.schedule else {
            let invalid = malformed("`schedule.after` is required with `restart`, which counts it from now");
            return Err(Rejection::Invalid(invalid));
        };

        let now_ms = self.at.now_ms;
        let (old_due_ms, since_ms) = match countdown {
            // A series continues only while the task still has the due time that its last restart set.
            Countdown::Running(state) => (state.next_due_ms, state.lifecycle.series_since_ms(state.next_due_ms)),
            Countdown::New => (None, None),
        };
        let since_ms = since_ms.unwrap_or(now_ms);
        let max_wait_end_ms = since_ms.saturating_add(options.max_wait_ms.unwrap_or(u64::MAX));

        // If `max_wait` has already elapsed, the task is due now, or keeps its earlier due time.
        let soonest_ms = now_ms.min(old_due_ms.unwrap_or(now_ms));
        let latest_allowed_ms = max_wait_end_ms.max(soonest_ms);
        let due_ms = now_ms.saturating_add(after_ms).min(latest_allowed_ms);
        Ok(Restarts { since_ms, due_ms })
    }
}

/// Whether the task has an `after` schedule, or had one before an import turned it into a fixed time. Only the recorded
/// restarts show the latter.
fn is_countdown(task: &Task, state: &TaskState) -> bool {
    matches!(task.definition.schedule, Schedule::After { .. })
        || state.lifecycle.series_since_ms(state.next_due_ms).is_some()
}
