//! Loads the task of a due run, and decides whether to attempt, skip or postpone the run.

use bytes::Bytes;

use crate::dispatch::attempt_report::{AttemptReport, NextStep, Requeue, put_back};
use crate::dispatch::loaded_task::LoadedTask;
use crate::dispatch::{Dispatcher, Queued};
use crate::window::Window;
use xcron_cluster::raft::Group;
use xcron_core::due::{DueAttempt, DueNow, Rules, due_attempts, due_results};
use xcron_core::features::periods::due::{is_far_behind, open_due};
use xcron_core::features::periods::ledger::RestoredLedgers;
use xcron_core::task::{Delivery, JobTerms, LiveFire, MisfirePolicy, Task, TaskState, Trigger};
use xcron_outbound::deliver::{LocalLimit, Reading};

/// The dispatcher's next action for a task.
pub(super) enum Step {
    /// An attempt is due, or a due time must be recorded as skipped. `is_only_due_attempt` means that the task has
    /// nothing else due.
    Due {
        attempt: DueAttempt,
        is_only_due_attempt: bool,
    },
    /// The task's state has changed and must be read again.
    ReloadTask,
    SendNothing(AttemptReport),
}

impl Step {
    /// Sends and records nothing, and tries the task again shortly.
    pub(super) fn retry_later() -> Self {
        Self::SendNothing(AttemptReport::without_outcome(NextStep::Requeue))
    }
}

impl Dispatcher {
    /// Loads the run's task and state. Returns `None` if the task was deleted, and `Requeue` if it cannot be used
    /// right now.
    pub(super) fn load_task(&self, group: &Group, run: Queued) -> Result<Option<Box<LoadedTask>>, Requeue> {
        let convert = |stored, state, was_prefetched| self.convert_task(run, stored, state, was_prefetched);

        match group.store().for_attempt(run.key, self.0.prepared_bytes_max, convert) {
            Ok(task) => task.transpose(),
            Err(error) => {
                self.0.parts.failure.report(error.to_string());
                Err(Requeue)
            }
        }
    }

    /// Converts a stored task into a [`LoadedTask`], which holds everything that its attempts need, with this node's
    /// defaults filled in. `was_prefetched` means that the task came from the cache, which a metric counts.
    fn convert_task(
        &self,
        run: Queued,
        stored: Task,
        state: TaskState,
        was_prefetched: bool,
    ) -> Result<Box<LoadedTask>, Requeue> {
        let parts = &self.0.parts;
        if stored.revision != state.revision {
            // The task was updated between the reads of its definition and of its state.
            return Err(Requeue);
        }
        if stored.definition.callback.has_sealed() {
            // This node lacks the key that decrypts the task's secret headers.
            self.log_not_tried(LocalLimit::HeaderKey);
            return Err(Requeue);
        }

        let schedule_rules = Rules::of(&stored).map_err(|error| {
            tracing::error!(task = stored.id.as_str(), %error, "this release cannot read a stored schedule");
            Requeue
        })?;
        let cache_hits = was_prefetched.into();
        parts.metrics.prepared.add(cache_hits);

        // Filling in placeholders, and computing the periods (such as days) that a task must process, both need the
        // stored task. Only such tasks keep a copy of it.
        let needs_stored_task = stored.definition.callback.is_template() || state.ledger.is_some();
        let stored_task = needs_stored_task.then(|| Box::new(stored.clone()));

        let definition = stored.definition;
        let callback = &definition.callback;
        let default_capture = parts.capture;
        let response_rules = Reading::of(callback, default_capture);
        let content_type = if callback.body.is_empty() {
            None
        } else {
            Some(("content-type".to_owned(), callback.content_type().to_owned()))
        };

        Ok(Box::new(LoadedTask {
            id: stored.id,
            created_ms: stored.created_ms,
            response_rules,
            job: callback.completion().map(JobTerms::from),
            // A notification to the task's `on_result` URL is never batched.
            batch_max: if run.is_result { None } else { callback.batch_max() },
            rules: schedule_rules,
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
            // If the task repeats after a short fixed delay, the default backoff is capped at about that delay.
            retry: definition
                .retry
                .unwrap_or_else(|| parts.retry.for_fixed_delay(definition.schedule.fixed_delay_ms())),
            at_most_once: definition.delivery == Delivery::AtMostOnce,
            sign_with: definition.callback.sign_with.map(Into::into),
            on_result: definition.callback.on_result.map(|on_result| on_result.url.into()),
            stored_task,
            state,
        }))
    }

    /// Adds the periods (days, weeks or months to process) that have come due to the task's ledger, its record of which
    /// periods are done. Returns the step to take instead of an attempt, or `None` if the ledger needs no change.
    async fn record_due_periods(&self, group: &Group, task: &LoadedTask, now_ms: u64) -> Option<Step> {
        // After a restore from a backup, the old cluster may already have run some periods. The search below needs to
        // know of such a restore.
        let Ok(restore_marker) = RestoredLedgers::read(group.store().as_ref()) else {
            return Some(Step::retry_later());
        };
        let namespace = task.id.namespace();
        // A task with a ledger always has `stored_task`.
        let stored = task.stored_task.as_deref()?;

        let open_due_periods = move |task: &Task, state: &TaskState| open_due(task, state, restore_marker, now_ms);
        let op = if is_far_behind(&task.state, now_ms) {
            // Catching up on many periods is slow, so wait for the namespace's turn on the blocking thread.
            let stored = stored.clone();
            let state = task.state.clone();
            let permit = self.searches().turn(namespace).await;
            permit.run(move || open_due_periods(&stored, &state)).await?
        } else {
            // Try on this thread first, and move to the blocking thread only if the search takes long.
            let input = (stored, &task.state);
            self.searches().patiently(namespace, input, open_due_periods).await?
        };

        match group.propose_waiting(&op).await {
            Ok(_) => Some(Step::ReloadTask),
            Err(_) => Some(Step::retry_later()),
        }
    }

    /// Decides what to do next for a due task: make an attempt, read the task again, or finish without sending.
    ///
    /// May first write to the Raft log to bring the task's state up to date. The rare paths are boxed, to keep this
    /// future small.
    pub(super) async fn decide_step(&self, group: &Group, run: Queued, task: &LoadedTask) -> Step {
        let Some(now_ms) = self.0.parts.trusted_clock.wall_ms() else {
            return Step::retry_later();
        };
        // Due times that passed before this node could send count as missed.
        let Some(able_to_send_since_ms) = self.able_to_send_since_ms(run, now_ms) else {
            // The task has changed, or this node no longer leads its group.
            return Step::SendNothing(AttemptReport::default());
        };

        // A notification to the task's `on_result` URL does not depend on the schedule, so it skips these checks.
        if !run.is_result {
            if let Some(claim) = task.state.claimed() {
                // A claim is logged before an at-most-once attempt, and cleared by its outcome. No task is read while
                // its attempt is running, so this attempt has ended without an outcome.
                return Step::SendNothing(self.report_abandoned_claim(group, run, task, claim));
            }

            if task.state.extract.calendar.is_some()
                && let Some(step) = Box::pin(self.apply_calendar_changes(group, run, task, now_ms)).await
            {
                return step;
            }

            // `resume` does nothing until the pause has reached its end time.
            let has_resumed = task.state.pause.is_some() && Box::pin(self.resume(group, run, task, now_ms)).await;
            if has_resumed {
                return Step::ReloadTask;
            }

            if task.state.ledger.is_some()
                && let Some(step) = Box::pin(self.record_due_periods(group, task, now_ms)).await
            {
                return step;
            }
        }

        // After a restore from a backup, the old cluster may already have sent this run.
        if task.at_most_once
            && let Some(report) = Box::pin(self.missed_run_failure_after_restore(group, run, task, now_ms)).await
        {
            return Step::SendNothing(report);
        }

        let due = if run.is_result {
            due_results(&task.state, now_ms)
        } else {
            self.find_due_attempts(task, &task.rules, able_to_send_since_ms, now_ms)
                .await
        };
        self.first_due_step(group, run, task, &due)
    }

    /// Ends an at-most-once run whose attempt has left no outcome, so that nobody knows whether it was sent.
    fn report_abandoned_claim(&self, group: &Group, run: Queued, task: &LoadedTask, claim: &LiveFire) -> AttemptReport {
        if let Some(report) = self.failure_after_restore(group, run, task, DueAttempt::of(claim, &task.state)) {
            return report;
        }

        let unknown_outcome = self.unknown(run, task, claim);
        AttemptReport::with_outcome(unknown_outcome, NextStep::Requeue)
    }

    /// Searches the task's schedule for the attempts that are due under `rules`, on a blocking thread if that takes
    /// long.
    pub(super) fn find_due_attempts(
        &self,
        task: &LoadedTask,
        rules: &Rules,
        able_to_send_since_ms: u64,
        now_ms: u64,
    ) -> impl Future<Output = DueNow> {
        let search = move |state: &TaskState, rules: &Rules| due_attempts(state, rules, able_to_send_since_ms, now_ms);
        self.searches()
            .patiently(task.id.namespace(), (&task.state, rules), search)
    }

    /// Returns the time since which this node has been able to start runs in this Raft group, which decides
    /// whether a due time counts as missed. `None` means that the node no longer leads the group, or that the task has
    /// changed.
    fn able_to_send_since_ms(&self, run: Queued, now_ms: u64) -> Option<u64> {
        let note_firing = |window: &mut Window| {
            if !window.may_start(&run.ticket()) {
                return None;
            }
            Some(window.note_firing(now_ms))
        };
        self.0.parts.windows.of(run.group).with(note_firing)?
    }

    /// Decides whether to make the first of the `due` attempts of the run's `task` now. If nothing is to be sent, the
    /// result says what to record, and when to look at the task again.
    fn first_due_step(&self, group: &Group, run: Queued, task: &LoadedTask, due: &DueNow) -> Step {
        let Some(&attempt) = due.attempts.first() else {
            // Nothing is due: the run must wait, the clock was set back, or another node has already recorded the
            // outcome.
            let revisit = match due.waits_until_ms {
                Some(until_ms) => NextStep::Defer(until_ms),
                // Wait for the task's stored timers again.
                None => put_back(run, &task.state),
            };
            return Step::SendNothing(AttemptReport::without_outcome(revisit));
        };

        if self.must_postpone(task, attempt) {
            return Step::retry_later();
        }
        // After a restore from a backup, some runs are recorded as failed instead of being sent.
        if let Some(report) = self.failure_after_restore(group, run, task, attempt) {
            return Step::SendNothing(report);
        }

        // With the misfire policy `all`, every missed due time gets a run, so more runs may be due after this attempt.
        let runs_every_missed = task.rules.misfire.policy == MisfirePolicy::All;
        let is_only_due_attempt = due.attempts.len() == 1 && due.waits_until_ms.is_none() && !runs_every_missed;
        Step::Due {
            attempt,
            is_only_due_attempt,
        }
    }

    /// Whether an attempt that appears to be due must wait, because it is not yet certain that it should be made.
    fn must_postpone(&self, task: &LoadedTask, attempt: DueAttempt) -> bool {
        // A task with a ledger processes periods, such as days. Its schedule starts no runs directly: each due time
        // must first be added to the ledger as a period, which the next try does.
        if task.state.ledger.is_some() && attempt.fire.trigger == Trigger::Schedule {
            return true;
        }

        // The trusted clock does not follow a large jump of the system clock at once. Meanwhile the real time may be
        // so much later that this run ought to be skipped as missed.
        let has_unconfirmed_clock_jump = || self.0.parts.trusted_clock.hold().is_some();
        task.depends_on_time(attempt) && has_unconfirmed_clock_jump()
    }
}
