//! Decides a `PUT` that may re-create a deleted task, or that restarts a countdown (a one-shot task with
//! `schedule.after`).

use crate::apply::View;
use crate::intent::decide::{Decided, Decider, Decision, check_precondition, definition_to_store, written};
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

impl RestartEffect {
    /// Chooses what restarting a countdown does to the task's runs. `keeps_due_runs` forbids cancelling a run that is
    /// already due.
    fn choose(countdown: Countdown<'_>, keeps_due_runs: bool, state: &TaskState) -> Self {
        let is_counting_down = matches!(countdown, Countdown::Running(_));
        let has_unfinished_run = state.live.iter().any(|run| run.fire.trigger == Trigger::Schedule);
        let must_cancel_run = has_unfinished_run && !keeps_due_runs;

        if is_counting_down && !must_cancel_run {
            Self::MoveRun
        } else if keeps_due_runs {
            Self::AddRun
        } else {
            Self::StartOver
        }
    }

    /// The latest due time that an earlier run of the task occupies after a restart with this effect.
    fn last_used_due_ms(self, state: &TaskState) -> Option<u64> {
        match self {
            Self::MoveRun => state.latest_due_ms(),
            // The old next due time gets its run too.
            Self::AddRun => state.latest_due_ms().max(state.next_due_ms),
            // A task that starts over gets new run ids, so it may reuse any due time.
            Self::StartOver => None,
        }
    }
}

/// The result of restarting a countdown.
#[derive(Clone, Copy)]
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
    /// Decides a `PUT` that creates a task. If a deleted task had the same id, `deleted` is its last revision.
    ///
    /// `options` are the request's parameters. With the option `restart`, the task is a debounce timer, which each
    /// further `PUT` postpones.
    pub(super) fn create_or_revive(
        &self,
        definition: &Definition,
        options: Arming,
        deleted: Option<u32>,
    ) -> Decided<V> {
        // Masked secrets (`***`) are rejected, because there is no old definition to take their values from.
        let definition = definition_to_store(definition, None)?.into_owned();
        let created_ms = self.created_ms()?;

        let restart_series = if options.restarts {
            Some(self.countdown_after_restart(&definition, options, Countdown::New)?)
        } else {
            None
        };
        let due_ms = match restart_series {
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
                stamp: Some(self.idempotency_stamp()),
            },
            delay_ms: self.jitter_offset_ms(&task.definition),
            revives: deleted,
            series: restart_series,
        };

        let response = Written {
            is_new: true,
            ..written(task.revision)
        };
        Ok(Decision::Propose(Op::Lifecycle(LifecycleOp::Start(start)), response))
    }

    /// Decides a `PUT` on an existing task. It replaces the definition, and with the option `restart` also starts the
    /// delay in `schedule.after` again from now.
    pub(super) fn put_or_restart(
        &self,
        definition: &Definition,
        condition: Condition,
        options: Arming,
        state: &TaskState,
    ) -> Decided<V> {
        if options.restarts {
            check_precondition(condition, state.revision)?;
            self.reject_initial_state_on_existing(state)?;
            return self.restart(definition, options, state);
        }

        Ok(match self.put(definition, condition, state)? {
            // The task already has this definition, but the request's idempotency key must still be stored. Otherwise
            // a retry of this request that arrives after a delete would create the task again.
            Decision::Already(written) => {
                let confirm = LifecycleOp::Confirm {
                    key: self.key,
                    revision: state.revision,
                    stamp: self.idempotency_stamp(),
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

    /// Decides a `PUT` that restarts a task's countdown (the delay in `schedule.after`), as in debouncing.
    fn restart(&self, definition: &Definition, options: Arming, state: &TaskState) -> Decided<V> {
        let old = self.read_task(state)?;

        // Masked secrets (`***`) keep their old values.
        let definition = &definition_to_store(definition, Some(&old.definition))?;
        let plan = self.plan_restart(&old, definition, options, state)?;

        let only_due_time_changes = plan.effect == RestartEffect::MoveRun && old.definition.is_same(definition);
        if only_due_time_changes {
            Ok(self.postpone_countdown(plan.restarts, state))
        } else {
            self.restart_as_new_revision(old, definition, plan, state)
        }
    }

    /// Proposes to move a countdown's next run to the due time in `restarts`, without a new revision of the task.
    fn postpone_countdown(&self, restarts: Restarts, state: &TaskState) -> Decision {
        let postpone = LifecycleOp::Postpone {
            key: self.key,
            revision: state.revision,
            dues_past: state.dues_past,
            series: restarts,
            stamp: self.idempotency_stamp(),
        };
        Decision::Propose(Op::Lifecycle(postpone), written(state.revision))
    }

    /// Proposes to store `definition` as the task's next revision, and to restart its countdown according to `plan`.
    fn restart_as_new_revision(
        &self,
        old: Task,
        definition: &Definition,
        plan: RestartPlan,
        state: &TaskState,
    ) -> Decided<V> {
        let RestartPlan { effect, restarts } = plan;

        // A plan that keeps the task's runs is valid only if the task makes no progress before it is applied.
        let expected_progress = match effect {
            RestartEffect::MoveRun | RestartEffect::AddRun => Some(Seen::of(state)),
            RestartEffect::StartOver => None,
        };
        let old_due_time_still_runs = effect == RestartEffect::AddRun && state.next_due_ms.is_some();

        let rearm = Rearm {
            replace: self.replacement(old, definition, (restarts.due_ms, expected_progress), state)?,
            delay_ms: self.jitter_offset_ms(definition),
            keeps_due: old_due_time_still_runs,
            since_ms: restarts.since_ms,
        };
        let response = written(rearm.replace.revision);
        Ok(Decision::Propose(Op::Lifecycle(LifecycleOp::Rearm(rearm)), response))
    }

    /// Plans the restart of a task's countdown (the delay in `schedule.after`): its new due time, and what happens to
    /// its current runs.
    fn plan_restart(
        &self,
        old: &Task,
        definition: &Definition,
        options: Arming,
        state: &TaskState,
    ) -> Result<RestartPlan, Rejection> {
        let was_countdown = is_countdown(old, state);
        let countdown = if was_countdown && self.can_still_postpone_next_run(state) {
            Countdown::Running(state)
        } else {
            Countdown::New
        };
        let mut restarts = self.countdown_after_restart(definition, options, countdown)?;

        // The option `max_wait` promises a run even if the restarts never stop. So with it, a restart must not cancel
        // a run that is already due.
        let keeps_due_runs = was_countdown && options.max_wait_ms.is_some() && state.life == Life::Pending;
        let effect = RestartEffect::choose(countdown, keeps_due_runs, state);

        // A run's id is derived from its due time, so the new due time must be later than any already used.
        if let Some(last_used_ms) = effect.last_used_due_ms(state) {
            restarts.due_ms = restarts.due_ms.max(last_used_ms + 1);
        }
        Ok(RestartPlan { effect, restarts })
    }

    /// Whether the task has a next run that cannot be sent before this decision is committed.
    fn can_still_postpone_next_run(&self, state: &TaskState) -> bool {
        let Some(start_ms) = state.next_start_ms() else {
            return false;
        };
        !self.is_imminent(start_ms) || state.pause.is_some()
    }

    /// Computes a countdown's due time after this restart: `schedule.after` from now, limited by the option `max_wait`.
    ///
    /// `max_wait` counts from the first restart since the last run. For example, with `after` 10s and `max_wait` 60s,
    /// a task that is restarted every second still runs 60s after the first restart.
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
        let (old_due_ms, first_restart_ms) = match countdown {
            Countdown::Running(state) => (state.next_due_ms, state.lifecycle.series_since_ms(state.next_due_ms)),
            Countdown::New => (None, None),
        };
        let first_restart_ms = first_restart_ms.unwrap_or(now_ms);
        let max_wait_end_ms = first_restart_ms.saturating_add(options.max_wait_ms.unwrap_or(u64::MAX));

        // `max_wait` may have ended already. It must not move the due time into the past, unless it was there before.
        let earliest_allowed_ms = now_ms.min(old_due_ms.unwrap_or(now_ms));
        let latest_allowed_ms = max_wait_end_ms.max(earliest_allowed_ms);
        let due_ms = now_ms.saturating_add(after_ms).min(latest_allowed_ms);
        Ok(Restarts {
            since_ms: first_restart_ms,
            due_ms,
        })
    }
}

/// Whether the task has an `after` schedule, or had one before an import turned it into a fixed time. Only the recorded
/// restarts show the latter.
fn is_countdown(task: &Task, state: &TaskState) -> bool {
    matches!(task.definition.schedule, Schedule::After { .. })
        || state.lifecycle.series_since_ms(state.next_due_ms).is_some()
}
