//! Loads the task of a due fire, and decides whether to attempt, skip or postpone the run.

use bytes::Bytes;

use crate::dispatch::attempt_report::{AttemptReport, NextStep, Requeue, put_back};
use crate::dispatch::fired::Fired;
use crate::dispatch::{Dispatcher, Queued};
use crate::window::Window;
use xcron_cluster::raft::Group;
use xcron_core::due::{DueAttempt, DueNow, Rules, due_attempts, due_results};
use xcron_core::features::periods::due::{is_far_behind, open_due};
use xcron_core::features::periods::ledger::RestoredLedgers;
use xcron_core::task::{Delivery, JobTerms, MisfirePolicy, Task, TaskState, Trigger};
use xcron_outbound::deliver::{LocalLimit, Reading};

/// The dispatcher's next action for a task.
pub(super) enum Step {
    /// An attempt is due, or a due time must be recorded as skipped. `is_last` means that the task has nothing else
    /// due.
    Due {
        attempt: DueAttempt,
        is_last: bool,
    },
    /// The task's state has changed and must be read again.
    Again,
    Done(AttemptReport),
}

impl Step {
    /// Sends and records nothing, and tries the task again shortly.
    pub(super) fn requeue() -> Self {
        Self::Done(AttemptReport::nothing(NextStep::Requeue))
    }
}

impl Dispatcher {
    /// Loads the fire's task and state. Returns `None` if the task was deleted, and `Requeue` if it cannot be used
    /// right now.
    pub(super) fn read(&self, group: &Group, fire: Queued) -> Result<Option<Box<Fired>>, Requeue> {
        let convert = |stored, state, was_prepared| self.convert_task(fire, stored, state, was_prepared);

        match group.store().for_attempt(fire.key, self.0.prepared_bytes_max, convert) {
            Ok(task) => task.transpose(),
            Err(error) => {
                self.0.parts.failure.report(error.to_string());
                Err(Requeue)
            }
        }
    }

    /// Converts a stored task into the form that attempts use, with this node's defaults filled in.
    fn convert_task(
        &self,
        fire: Queued,
        stored: Task,
        state: TaskState,
        was_prepared: bool,
    ) -> Result<Box<Fired>, Requeue> {
        let parts = &self.0.parts;
        if stored.revision != state.revision {
            // The task was updated between the two reads.
            return Err(Requeue);
        }
        if stored.definition.callback.has_sealed() {
            // This node lacks the key that decrypts the task's secret headers.
            self.log_not_tried(LocalLimit::HeaderKey);
            return Err(Requeue);
        }

        let rules = Rules::of(&stored).map_err(|error| {
            tracing::error!(task = stored.id.as_str(), %error, "this release cannot read a stored schedule");
            Requeue
        })?;
        parts.metrics.prepared.add(was_prepared.into());

        // Placeholders and periods are computed from the whole task. Other tasks are spared the copy.
        let needs_whole_task = stored.definition.callback.is_template() || state.ledger.is_some();
        let template = needs_whole_task.then(|| Box::new(stored.clone()));

        let definition = stored.definition;
        let callback = &definition.callback;
        let reading = Reading::of(callback, parts.capture);
        let content_type = if callback.body.is_empty() {
            None
        } else {
            Some(("content-type".to_owned(), callback.content_type().to_owned()))
        };

        Ok(Box::new(Fired {
            id: stored.id,
            created_ms: stored.created_ms,
            reading,
            job: callback.completion().map(JobTerms::from),
            batch_max: if fire.is_result { None } else { callback.batch_max() },
            rules,
            retention_ms: definition.retention_ms.unwrap_or(parts.retention_ms),
            url: definition.callback.url.into(),
            flow: definition.flow,
            labels: definition.labels,
            overdue_after_ms: definition.overdue_after_ms,
            method: definition.callback.method,
            headers: definition.callback.headers.into_iter().chain(content_type).collect(),
            body: Bytes::from(definition.callback.body),
            timeout_ms: definition.callback.timeout_ms,
            success: definition.callback.success,
            retry: definition
                .retry
                .unwrap_or_else(|| parts.retry.for_fixed_delay(definition.schedule.fixed_delay_ms())),
            at_most_once: definition.delivery == Delivery::AtMostOnce,
            sign_with: definition.callback.sign_with.map(Into::into),
            on_result: definition.callback.on_result.map(|on_result| on_result.url.into()),
            template,
            state,
        }))
    }

    /// Adds the periods (days, weeks or months to process) that have come due to the task's ledger, its record of which
    /// periods are done. Returns the step to take instead of an attempt, or `None` if the ledger needs no change.
    async fn open_periods(&self, group: &Group, task: &Fired, now_ms: u64) -> Option<Step> {
        let Ok(restored) = RestoredLedgers::read(group.store().as_ref()) else {
            return Some(Step::requeue());
        };
        let namespace = task.id.namespace();
        // `template` is the whole stored task, which is always kept for a task with a ledger.
        let stored = task.template.as_deref()?;

        let open_due_periods = move |task: &Task, state: &TaskState| open_due(task, state, restored, now_ms);
        let op = if is_far_behind(&task.state, now_ms) {
            // Catching up on many periods is slow, so go straight to the blocking thread.
            let stored = stored.clone();
            let state = task.state.clone();
            let permit = self.searches().turn(namespace).await;
            permit.run(move || open_due_periods(&stored, &state)).await?
        } else {
            let input = (stored, &task.state);
            self.searches().patiently(namespace, input, open_due_periods).await?
        };

        match group.propose_waiting(&op).await {
            Ok(_) => Some(Step::Again),
            Err(_) => Some(Step::requeue()),
        }
    }

    /// Decides what to do next for a due task: make an attempt, read the task again, or finish without sending.
    pub(super) async fn step(&self, group: &Group, fire: Queued, task: &Fired) -> Step {
        let Some(now_ms) = self.0.parts.trusted_clock.wall_ms() else {
            return Step::requeue();
        };
        let Some(firing_since_ms) = self.firing_since_ms(fire, now_ms) else {
            return Step::Done(AttemptReport::default());
        };

        // Bring the task's state up to date before a run. A result notification does not depend on it. These paths are
        // rare, so their futures are boxed.
        if !fire.is_result {
            if let Some(claim) = task.state.claimed() {
                // The task has a claim (the log entry written before an at-most-once attempt), but no outcome for it.
                // That attempt has ended: otherwise the task would be marked busy, and would not be read here.
                let withheld = self.withhold(group, fire, task, DueAttempt::of(claim, &task.state));
                return Step::Done(withheld.unwrap_or_else(|| AttemptReport {
                    settle: Some(self.unknown(fire, task, claim).into()),
                    ..AttemptReport::nothing(NextStep::Requeue)
                }));
            }

            if task.state.extract.calendar.is_some()
                && let Some(step) = Box::pin(self.follow_calendar(group, fire, task, now_ms)).await
            {
                return step;
            }
            if task.state.pause.is_some() && Box::pin(self.resume(group, fire, task, now_ms)).await {
                return Step::Again;
            }
            if task.state.ledger.is_some()
                && let Some(step) = Box::pin(self.open_periods(group, task, now_ms)).await
            {
                return step;
            }
        }

        // After a restore from a backup, the old cluster may already have sent this run.
        if task.at_most_once
            && let Some(report) = Box::pin(self.withhold_missed(group, fire, task, now_ms)).await
        {
            return Step::Done(report);
        }

        let due = if fire.is_result {
            due_results(&task.state, now_ms)
        } else {
            let search = move |state: &TaskState, rules: &Rules| due_attempts(state, rules, firing_since_ms, now_ms);
            let input = (&task.state, &task.rules);
            self.searches().patiently(task.id.namespace(), input, search).await
        };
        self.first_due_step(group, fire, task, &due)
    }

    /// Returns the time since which this node has been able to start the runs of the fire's group, which decides
    /// whether a due time counts as missed. `None` means that the node no longer leads the group, or that the task has
    /// changed.
    fn firing_since_ms(&self, fire: Queued, now_ms: u64) -> Option<u64> {
        let note_firing = |window: &mut Window| {
            if !window.may_start(&fire.ticket()) {
                return None;
            }
            Some(window.note_firing(now_ms))
        };
        self.0.parts.windows.of(fire.group).with(note_firing)?
    }

    /// Returns the step for the first of the task's due attempts: normally that attempt, unless it must be held back.
    fn first_due_step(&self, group: &Group, fire: Queued, task: &Fired, due: &DueNow) -> Step {
        let Some(&attempt) = due.attempts.first() else {
            // Nothing is due: the run must wait, the clock was set back, or another node has already recorded the
            // outcome.
            let next_step = match due.waits_until_ms {
                Some(until_ms) => NextStep::Defer(until_ms),
                None => put_back(fire, &task.state),
            };
            return Step::Done(AttemptReport::nothing(next_step));
        };

        if task.state.ledger.is_some() && attempt.fire.trigger == Trigger::Schedule {
            // A task with a ledger (a record of the days, weeks or months that it has processed) runs only for the
            // periods in that ledger. So never send an ordinary scheduled run for it.
            return Step::requeue();
        }
        // While the clock is held, the real time may be later, so that the misfire policy would skip this run.
        if task.depends_on_time(attempt) && self.0.parts.trusted_clock.hold().is_some() {
            return Step::requeue();
        }
        // After a restore from a backup, some runs are recorded as failed instead of being sent.
        if let Some(report) = self.withhold(group, fire, task, attempt) {
            return Step::Done(report);
        }

        // With the misfire policy `all`, every missed due time gets a run, so more runs may be due after this attempt.
        let runs_every_missed = task.rules.misfire.policy == MisfirePolicy::All;
        let is_last = due.attempts.len() == 1 && due.waits_until_ms.is_none() && !runs_every_missed;
        Step::Due { attempt, is_last }
    }
}
