//! Decides a `PUT` that may re-create a deleted task, or that restarts a countdown (a one-shot task with
//! `schedule.after`).

use crate::apply::View;
use crate::intent::decide::{
    Decided, Decider, Decision, check_precondition, created_response, definition_to_store, replacement_to_store,
    success_response, with_former_origins,
};
use crate::intent::{Arming, Condition, Rejection};
use crate::op::{Create, ExpectedState, LifecycleOp, Op, Rearm, Start};
use crate::stored;
use crate::target::{Target, target_in};
use crate::task::lifecycle::Restarts;
use crate::task::{Definition, Life, Schedule, Task, TaskState, Trigger};
use xcron_types::json::malformed;
use xcron_types::limits::TOUCH_BEFORE_MS;

/// The options of a `PUT`, such as `restart` and `max_wait`.
type PutOptions = Arming;

/// Whether a restart finds the task still counting down.
#[derive(Clone, Copy)]
enum Countdown<'s> {
    New,
    Running(&'s TaskState),
}

impl Countdown<'_> {
    /// When the first restart since the task's last run happened. `None` if there has been none.
    fn first_restart_ms(self) -> Option<u64> {
        match self {
            Self::Running(state) => state.lifecycle.series_since_ms(state.next_due_ms),
            Self::New => None,
        }
    }

    /// The earliest time to which `max_wait` may move the run: now, or the run's due time if that has passed.
    fn earliest_due_ms(self, now_ms: u64) -> u64 {
        match self {
            Self::Running(state) => now_ms.min(state.next_due_ms.unwrap_or(now_ms)),
            Self::New => now_ms,
        }
    }
}

/// The effect of restarting a countdown on the task's runs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RestartEffect {
    /// The next run moves to the new due time.
    MoveNextRun,
    /// The runs that are due still happen, and another follows at the new due time.
    KeepDueRuns,
    /// The next run and all unfinished ones are cancelled, and a new one takes their place.
    CancelAllRuns,
}

impl RestartEffect {
    /// Chooses what restarting a countdown does to the task's runs. `keeps_due_runs` forbids cancelling a run that is
    /// already due.
    fn choose(countdown: Countdown<'_>, keeps_due_runs: bool, state: &TaskState) -> Self {
        let is_counting_down = matches!(countdown, Countdown::Running(_));
        let has_unfinished_run = state.live.iter().any(|run| run.fire.trigger == Trigger::Schedule);
        let must_cancel_run = has_unfinished_run && !keeps_due_runs;

        if is_counting_down && !must_cancel_run {
            Self::MoveNextRun
        } else if keeps_due_runs {
            Self::KeepDueRuns
        } else {
            Self::CancelAllRuns
        }
    }

    /// The latest due time that an earlier run of the task occupies after a restart with this effect.
    fn last_used_due_ms(self, state: &TaskState) -> Option<u64> {
        match self {
            Self::MoveNextRun => state.latest_due_ms(),
            // The old next due time gets its run too.
            Self::KeepDueRuns => state.latest_due_ms().max(state.next_due_ms),
            // A task that starts over gets new run ids, so it may reuse any due time.
            Self::CancelAllRuns => None,
        }
    }

    /// The progress that the task must still have when the restart is applied, because the runs to keep were chosen
    /// from it. `None` if no run is kept.
    fn expected_progress(self, state: &TaskState) -> Option<ExpectedState> {
        match self {
            Self::MoveNextRun | Self::KeepDueRuns => Some(ExpectedState::of(state)),
            Self::CancelAllRuns => None,
        }
    }
}

/// The result of restarting a countdown.
#[derive(Clone, Copy)]
struct RestartPlan {
    effect: RestartEffect,
    new_due_ms: u64,
    /// The time of the first restart since the last run, from which `max_wait` counts.
    first_restart_ms: u64,
}

impl Task {
    /// Identifies the callback's scheme, host and port within the task's namespace.
    pub(super) fn callback_target(&self) -> Target {
        target_in(self.id.other_namespace(), &self.definition.callback.url)
    }
}

impl<V: View> Decider<'_, V> {
    /// Decides a `PUT` that creates a task. If a deleted task had the same id, `deleted` is its last revision.
    pub(super) fn create_or_revive(
        &self,
        definition: &Definition,
        options: PutOptions,
        deleted: Option<u32>,
    ) -> Decided<V> {
        let task = Task {
            id: self.request.id.clone(),
            definition: definition_to_store(definition, None)?.into_owned(),
            created_ms: self.created_ms()?,
            revision: deleted.map_or(1, |revision| revision.saturating_add(1)),
        };

        // With the option `restart`, the task is a countdown that each further `PUT` postpones. This one starts it.
        let countdown = if options.restarts {
            Some(self.countdown_from_now(&task.definition, options, Countdown::New)?)
        } else {
            None
        };
        let due_ms = match countdown {
            Some(countdown) => countdown.due_ms,
            None => self.first_due(&task.definition, task.created_ms)?,
        };

        let op = LifecycleOp::Start(Start {
            create: self.creation_of(&task, due_ms),
            delay_ms: self.jitter_offset_ms(&task.definition),
            revives: deleted,
            // This records the start of the countdown, which later restarts need for `max_wait`.
            series: countdown,
        });
        Ok(Decision::Propose(Op::Lifecycle(op), created_response(task.revision)))
    }

    /// Builds the operation that stores the new `task`, first due at `due_ms`.
    fn creation_of(&self, task: &Task, due_ms: u64) -> Create<'static> {
        Create {
            key: self.key,
            task: stored::encode_task(task).into(),
            due_ms,
            target: task.callback_target(),
            stamp: Some(self.idempotency_stamp()),
        }
    }

    /// Decides a `PUT` on an existing task. It replaces the definition, and with the option `restart` also starts the
    /// delay in `schedule.after` again from now.
    pub(super) fn put_or_restart(
        &self,
        definition: &Definition,
        condition: Condition,
        options: PutOptions,
        state: &TaskState,
    ) -> Decided<V> {
        if options.restarts {
            return self.restart(definition, condition, options, state);
        }

        match self.put(definition, condition, state)? {
            // The task already has this definition, but the request's idempotency key must still be stored. Otherwise
            // a retry of this request that arrives after a delete would create the task again.
            Decision::Already(response) if options.revives => {
                Ok(Decision::Propose(self.op_to_store_idempotency_key(state), response))
            }
            decision => Ok(decision),
        }
    }

    /// Builds the operation that stores the request's idempotency key, and leaves the task as it is.
    fn op_to_store_idempotency_key(&self, state: &TaskState) -> Op<'static> {
        Op::Lifecycle(LifecycleOp::Confirm {
            key: self.key,
            revision: state.revision,
            stamp: self.idempotency_stamp(),
        })
    }

    /// Whether a run that starts at `start_ms` could be sent before this decision is committed.
    pub(super) fn is_imminent(&self, start_ms: u64) -> bool {
        start_ms <= self.at.now_ms + TOUCH_BEFORE_MS
    }

    /// Decides a `PUT` that restarts a task's countdown (the delay in `schedule.after`), as in debouncing.
    fn restart(
        &self,
        definition: &Definition,
        condition: Condition,
        options: PutOptions,
        state: &TaskState,
    ) -> Decided<V> {
        check_precondition(condition, state.revision)?;

        // A `PUT` can create a task as paused, but cannot pause an existing one. Refuse if this request tries that.
        self.reject_initial_state_on_existing(state)?;
        let old = self.read_task(state)?;

        // Masked secrets (`***`) keep their old values.
        let definition = replacement_to_store(definition, &old.definition)?;
        let definition = &with_former_origins(definition, &old.definition);
        let plan = self.plan_restart(&old, definition, options, state)?;

        let only_due_time_changes = plan.effect == RestartEffect::MoveNextRun && old.definition.is_same(definition);
        if only_due_time_changes {
            Ok(self.postpone_countdown(plan, state))
        } else {
            self.restart_as_new_revision(old, definition, plan, state)
        }
    }

    /// Proposes to move a countdown's next run to the due time in `plan`, without a new revision of the task.
    fn postpone_countdown(&self, plan: RestartPlan, state: &TaskState) -> Decision {
        let postpone = LifecycleOp::Postpone {
            key: self.key,
            revision: state.revision,
            dues_past: state.dues_past,
            series: Restarts {
                since_ms: plan.first_restart_ms,
                due_ms: plan.new_due_ms,
            },
            stamp: self.idempotency_stamp(),
        };
        Decision::Propose(Op::Lifecycle(postpone), success_response(state.revision))
    }

    /// Proposes to store `definition` as the task's next revision, and to restart its countdown (the delay in
    /// `schedule.after`) according to `plan`.
    fn restart_as_new_revision(
        &self,
        old: Task,
        definition: &Definition,
        plan: RestartPlan,
        state: &TaskState,
    ) -> Decided<V> {
        // If the plan keeps runs, it is valid only while no further run comes due or finishes.
        let expected_progress = plan.effect.expected_progress(state);
        let replace = self.replacement(old, definition, plan.new_due_ms, expected_progress, state)?;
        let response = success_response(replace.revision);

        let old_due_time_still_runs = plan.effect == RestartEffect::KeepDueRuns && state.next_due_ms.is_some();

        // `Rearm` is the operation for a restart with a new revision.
        let restart = LifecycleOp::Rearm(Rearm {
            replace,
            // This delay is the task's jitter, and has nothing to do with `schedule.after`.
            delay_ms: self.jitter_offset_ms(definition),
            keeps_due: old_due_time_still_runs,
            // The option `max_wait` counts from this time.
            since_ms: plan.first_restart_ms,
        });
        Ok(Decision::Propose(Op::Lifecycle(restart), response))
    }

    /// Plans the restart of a task's countdown (the delay in `schedule.after`): its new due time, and whether its
    /// current runs are moved, kept or cancelled.
    fn plan_restart(
        &self,
        old: &Task,
        definition: &Definition,
        options: PutOptions,
        state: &TaskState,
    ) -> Result<RestartPlan, Rejection> {
        // The old countdown continues if its run can still be postponed. A new one starts if that run may be in flight
        // already, or if the task had another kind of schedule.
        let was_countdown = is_countdown(old, state);
        let countdown = if was_countdown && self.can_still_postpone_next_run(state) {
            Countdown::Running(state)
        } else {
            Countdown::New
        };
        let restarted = self.countdown_from_now(definition, options, countdown)?;

        // The option `max_wait` promises a run even if the restarts never stop. So with that option, a restart must not
        // cancel a run that is already due. Only a `Pending` (unfinished) task can have such a run.
        let keeps_due_runs = was_countdown && options.max_wait_ms.is_some() && state.life == Life::Pending;
        let effect = RestartEffect::choose(countdown, keeps_due_runs, state);

        // A run's id is derived from its due time, so the new due time must be later than any already used.
        let first_unused_ms = effect.last_used_due_ms(state).map_or(0, |used_ms| used_ms + 1);
        Ok(RestartPlan {
            effect,
            new_due_ms: restarted.due_ms.max(first_unused_ms),
            // `max_wait` counts from the countdown's first restart.
            first_restart_ms: restarted.since_ms,
        })
    }

    /// Whether the task has a next run that cannot be sent before this decision is committed.
    fn can_still_postpone_next_run(&self, state: &TaskState) -> bool {
        let Some(start_ms) = state.next_start_ms() else {
            return false;
        };
        !self.is_imminent(start_ms) || state.pause.is_some()
    }

    /// Computes a countdown's due time after this restart: `schedule.after` from now, limited by the option `max_wait`.
    /// Also returns the time of the first restart, in `since_ms`.
    ///
    /// `max_wait` counts from the first restart since the last run. For example, with `after` 10s and `max_wait` 60s,
    /// a task that is restarted every second still runs 60s after the first restart.
    fn countdown_from_now(
        &self,
        definition: &Definition,
        options: PutOptions,
        countdown: Countdown<'_>,
    ) -> Result<Restarts, Rejection> {
        let Schedule::After { after_ms } = definition.schedule else {
            let invalid = malformed("`schedule.after` is required with `restart`, which counts it from now");
            return Err(Rejection::Invalid(invalid));
        };

        let now_ms = self.at.now_ms;
        let first_restart_ms = countdown.first_restart_ms().unwrap_or(now_ms);
        let latest_allowed_ms = match options.max_wait_ms {
            Some(max_wait_ms) => {
                // If the deadline has passed already, the run is due now. If the run's own due time has passed too,
                // the later of those two times is used instead.
                let deadline_ms = first_restart_ms.saturating_add(max_wait_ms);
                deadline_ms.max(countdown.earliest_due_ms(now_ms))
            }
            None => u64::MAX,
        };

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
