//! Loads the task of a due fire, and decides whether to attempt, skip or postpone the run.

use bytes::Bytes;

use crate::dispatch::attempt_report::{AttemptReport, NextStep, Requeue, put_back};
use crate::dispatch::fired::Fired;
use crate::dispatch::{Dispatcher, Queued};
use crate::window::Window;
use xcron_cluster::raft::Group;
use xcron_core::due::{DueAttempt, Rules, due_attempts, due_results};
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

impl Dispatcher {
    /// Loads the fire's task and state. Returns `None` if the task was deleted, and `Requeue` if it cannot be used
    /// right now.
    pub(super) fn read(&self, group: &Group, fire: Queued) -> Result<Option<Box<Fired>>, Requeue> {
        let fired = |stored, state, was_prepared| self.fired(fire, stored, state, was_prepared);
        let read = group.store().for_attempt(fire.key, self.0.prepared_bytes_max, fired);
        let read = read.map_err(|error| {
            self.0.parts.failure.report(error.to_string());
            Requeue
        });
        read?.transpose()
    }

    fn fired(&self, fire: Queued, stored: Task, state: TaskState, was_prepared: bool) -> Result<Box<Fired>, Requeue> {
        let parts = &self.0.parts;
        if stored.revision != state.revision {
            // The task was updated between the two reads.
            return Err(Requeue);
        }
        if stored.definition.callback.has_sealed() {
            self.log_not_tried(LocalLimit::HeaderKey);
            return Err(Requeue);
        }
        let rules = Rules::of(&stored).map_err(|error| {
            tracing::error!(task = stored.id.as_str(), %error, "this release cannot read a stored schedule");
            Requeue
        })?;
        parts.metrics.prepared.add(was_prepared.into());
        let template =
            (stored.definition.callback.is_template() || state.ledger.is_some()).then(|| Box::new(stored.clone()));
        let definition = stored.definition;
        let (callback, reading) = (&definition.callback, Reading::of(&definition.callback, parts.capture));
        let typed =
            (!callback.body.is_empty()).then(|| ("content-type".to_owned(), callback.content_type().to_owned()));
        Ok(Box::new(Fired {
            id: stored.id,
            created_ms: stored.created_ms,
            reading,
            job: callback.completion().map(JobTerms::from),
            batch_max: callback.batch_max().filter(|_| !fire.is_result),
            rules,
            retention_ms: definition.retention_ms.unwrap_or(parts.retention_ms),
            url: definition.callback.url.into(),
            flow: definition.flow,
            labels: definition.labels,
            overdue_after_ms: definition.overdue_after_ms,
            method: definition.callback.method,
            headers: definition.callback.headers.into_iter().chain(typed).collect(),
            body: Bytes::from(definition.callback.body),
            timeout_ms: definition.callback.timeout_ms,
            success: definition.callback.success,
            retry: definition
                .retry
                .unwrap_or_else(|| parts.retry.for_fixed_delay(definition.schedule.fixed_delay_ms())),
            at_most_once: definition.delivery == Delivery::AtMostOnce,
            sign_with: definition.callback.sign_with.map(Into::into),
            on_result: definition.callback.on_result.map(|told| told.url.into()),
            template,
            state,
        }))
    }

    /// Adds the periods (days, weeks or months to process) that have come due to the task's ledger, its record of which
    /// periods are done. Returns the step to take instead of an attempt, or `None` if the ledger needs no change.
    async fn open_periods(&self, group: &Group, task: &Fired, now_ms: u64) -> Option<Step> {
        let later = Step::Done(AttemptReport::nothing(NextStep::Requeue));
        let Ok(restored) = RestoredLedgers::read(group.store().as_ref()) else {
            return Some(later);
        };
        let open = move |task: &Task, state: &TaskState| open_due(task, state, restored, now_ms);
        let (namespace, stored) = (task.id.namespace(), task.template.as_deref()?);
        let op = if is_far_behind(&task.state, now_ms) {
            let (stored, state) = (stored.clone(), task.state.clone());
            self.searches()
                .turn(namespace)
                .await
                .run(move || open(&stored, &state))
                .await?
        } else {
            self.searches()
                .patiently(namespace, (stored, &task.state), open)
                .await?
        };
        Some(group.propose_waiting(&op).await.map_or(later, |_| Step::Again))
    }

    pub(super) async fn step(&self, group: &Group, fire: Queued, task: &Fired) -> Step {
        let Some(now_ms) = self.0.parts.trusted_clock.wall_ms() else {
            return Step::Done(AttemptReport::nothing(NextStep::Requeue));
        };
        let look = |window: &mut Window| window.may_start(&fire.ticket()).then(|| window.note_firing(now_ms));
        // Get the time since which this node has been able to start the Raft group's runs, which decides whether a due
        // time counts as missed. Stop if the node no longer leads the group or the task has changed.
        let Some(firing_since_ms) = self.0.parts.windows.of(fire.group).with(look).flatten() else {
            return Step::Done(AttemptReport::default());
        };
        if let Some(claim) = task.state.claimed().filter(|_| !fire.is_result) {
            // The task has a claim (the log entry written before an at-most-once attempt), but no outcome for it. That
            // attempt has ended: if it were still running, the task would be marked busy and would not be read here.
            let withheld = self.withhold(group, fire, task, DueAttempt::of(claim, &task.state));
            return Step::Done(withheld.unwrap_or_else(|| AttemptReport {
                settle: Some(self.unknown(fire, task, claim).into()),
                ..AttemptReport::nothing(NextStep::Requeue)
            }));
        }
        if task.state.extract.calendar.is_some()
            && !fire.is_result
            && let Some(instead) = Box::pin(self.follow_calendar(group, fire, task, now_ms)).await
        {
            return instead;
        }
        if !fire.is_result && task.state.pause.is_some() && Box::pin(self.resume(group, fire, task, now_ms)).await {
            return Step::Again;
        }
        if !fire.is_result
            && task.state.ledger.is_some()
            && let Some(instead) = Box::pin(self.open_periods(group, task, now_ms)).await
        {
            return instead;
        }
        if task.at_most_once
            && let Some(report) = Box::pin(self.withhold_missed(group, fire, task, now_ms)).await
        {
            return Step::Done(report);
        }
        let due = if fire.is_result {
            due_results(&task.state, now_ms)
        } else {
            let due = move |state: &TaskState, rules: &Rules| due_attempts(state, rules, firing_since_ms, now_ms);
            (self
                .searches()
                .patiently(task.id.namespace(), (&task.state, &task.rules), due))
            .await
        };
        let Some(&attempt) = due.attempts.first() else {
            // Nothing is due: the run must wait, the clock was set back, or another node has already recorded the
            // outcome.
            let next_step = due
                .waits_until_ms
                .map_or_else(|| put_back(fire, &task.state), NextStep::Defer);
            return Step::Done(AttemptReport::nothing(next_step));
        };
        if task.state.ledger.is_some() && attempt.fire.trigger == Trigger::Schedule {
            // A task with a ledger (a record of the days, weeks or months that it has processed) runs only for the
            // periods in that ledger. So never send an ordinary scheduled run for it.
            return Step::Done(AttemptReport::nothing(NextStep::Requeue));
        }
        if task.depends_on_time(attempt) && self.0.parts.trusted_clock.hold().is_some() {
            return Step::Done(AttemptReport::nothing(NextStep::Requeue));
        }
        if let Some(report) = self.withhold(group, fire, task, attempt) {
            return Step::Done(report);
        }
        // With the misfire policy `all`, every missed due time gets a run, so more runs may be due after this attempt.
        let is_each = task.rules.misfire.policy == MisfirePolicy::All;
        let is_last = due.attempts.len() == 1 && due.waits_until_ms.is_none() && !is_each;
        Step::Due { attempt, is_last }
    }
}
