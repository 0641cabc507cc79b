//! Loads the task of a due run, and decides whether to attempt, skip or postpone the run.

use bytes::Bytes;

use crate::dispatch::attempt_report::{AttemptReport, NextStep, Requeue};
use crate::dispatch::loaded_task::LoadedTask;
use crate::dispatch::{Dispatcher, Queued};
use crate::window::Window;
use xcron_cluster::raft::Group;
use xcron_core::due::{DueAttempt, DueNow, Rules, due_attempts, due_results};
use xcron_core::features::lost;
use xcron_core::features::periods::due::{is_far_behind, open_due};
use xcron_core::features::periods::ledger::RestoredLedgers;
use xcron_core::op::Op;
use xcron_core::retry::RetryPlan;
use xcron_core::signing::Signer;
use xcron_core::task::{Callback, Delivery, JobTerms, LiveFire, MisfirePolicy, Task, TaskState, Trigger};
use xcron_outbound::deliver::{LocalLimit, Reading};
use xcron_types::id::TaskId;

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

    /// Converts a stored task into the form that attempts use. Fails with `Requeue`, which means "try again shortly",
    /// if this node cannot run the task now.
    ///
    /// `was_prefetched` means that the task was read into a cache before its due time.
    fn convert_task(
        &self,
        run: Queued,
        stored: Task,
        state: TaskState,
        was_prefetched: bool,
    ) -> Result<Box<LoadedTask>, Requeue> {
        let was_edited_between_reads = stored.revision != state.revision;
        if was_edited_between_reads || self.is_held_by_target(run, &stored) {
            return Err(Requeue);
        }

        // Reading a task decrypts its secret headers. Any that are still encrypted need a key that this node lacks.
        let has_encrypted_headers = stored.definition.callback.has_sealed();
        if has_encrypted_headers {
            self.log_not_tried(LocalLimit::HeaderKey);
            return Err(Requeue);
        }

        let schedule_rules = Rules::of(&stored).map_err(|error| {
            tracing::error!(task = stored.id.as_str(), %error, "this release cannot read a stored schedule");
            Requeue
        })?;

        let prefetch_hit_counter = &self.0.parts.metrics.prepared;
        prefetch_hit_counter.add(was_prefetched.into());

        Ok(self.build_loaded_task(run, stored, state, schedule_rules))
    }

    /// Takes from a stored task the settings that its attempts need, and fills in this node's defaults for those that
    /// the task does not set.
    fn build_loaded_task(&self, run: Queued, stored: Task, state: TaskState, schedule_rules: Rules) -> Box<LoadedTask> {
        // The dispatcher's `parts` include the node-wide settings for capture, retry and retention.
        let defaults = &self.0.parts;
        // `stored` is taken apart below. Keep a whole copy if one is needed to fill in a template or compute periods.
        let stored_task = copy_if_has_template_or_periods(&stored, &state);

        let paused_until_ms = self.paused_until_ms(&stored);
        let definition = stored.definition;
        let retry = RetryPlan::of(&definition, defaults.retry).after_pause(paused_until_ms);
        let callback = definition.callback;
        // The rules say which responses count as success, and what to keep of them.
        let response_rules = Reading::of(&callback, defaults.capture);
        let content_type = content_type_header(&callback);
        let sign_with = self.signer(run, &stored.id, &callback);
        let batch_max = if run.is_result_notification() {
            // A notification to the task's `on_result` URL is never batched.
            None
        } else {
            callback.batch_max()
        };

        Box::new(LoadedTask {
            id: stored.id,
            created_ms: stored.created_ms,
            response_rules,
            job: callback.completion().map(JobTerms::from),
            batch_max,
            is_batch_offered: false,
            rules: schedule_rules,
            retention_ms: definition.retention_ms.unwrap_or(defaults.retention_ms),
            url: callback.url.into(),
            flow: definition.flow,
            labels: definition.labels,
            overdue_after_ms: definition.overdue_after_ms,
            paused_until_ms,
            method: callback.method,
            headers: callback.headers.into_iter().chain(content_type).collect(),
            body: Bytes::from(callback.body),
            timeout_ms: callback.timeout_ms,
            success: callback.success,
            retry,
            has_permit: true,
            at_most_once: definition.delivery == Delivery::AtMostOnce,
            sign_with,
            on_result: callback.on_result.map(|on_result| on_result.url.into()),
            stored_task,
            state,
        })
    }

    /// The signer for the requests of `run`, which go to `on_result` if it is a notification.
    fn signer(&self, run: Queued, id: &TaskId, callback: &Callback) -> Signer {
        let url = match &callback.on_result {
            Some(on_result) if run.is_result_notification() => &on_result.url,
            _ => &callback.url,
        };
        match self.known_directory() {
            Some(directory) => directory.signer(id.namespace(), callback, url),
            None => Signer::of(callback, url, &[]),
        }
    }

    /// Adds the periods (days, weeks or months to process) that have come due to the task's ledger, its record of which
    /// periods are done. Returns the step to take instead of an attempt, or `None` if the ledger needs no change.
    async fn record_due_periods(&self, group: &Group, task: &LoadedTask, now_ms: u64) -> Option<Step> {
        // If this cluster was restored from a backup, the update must allow for periods that the old one may have run.
        let Ok(last_restore) = RestoredLedgers::read(group.store().as_ref()) else {
            return Some(Step::retry_later());
        };

        let update_if_needed = self.compute_ledger_update(task, last_restore, now_ms).await;
        let update = update_if_needed?;

        match group.propose_waiting(&update).await {
            Ok(_) => Some(Step::ReloadTask),
            Err(_) => Some(Step::retry_later()),
        }
    }

    /// Returns the log operation that adds the task's due periods to its ledger, or `None` if there is nothing to
    /// change. The ledger records which periods, such as days, the task has processed. `last_restore` describes the
    /// latest restore from a backup, after which the ledger must be corrected first.
    ///
    /// A slow computation runs on a blocking thread, so that it does not delay other callbacks.
    async fn compute_ledger_update(
        &self,
        task: &LoadedTask,
        last_restore: RestoredLedgers,
        now_ms: u64,
    ) -> Option<Op<'static>> {
        // This is set for every task that has a ledger.
        let stored = task.stored_task.as_deref()?;
        let open_due_periods = move |task: &Task, state: &TaskState| open_due(task, state, last_restore, now_ms);

        // Slow computations share one queue with the searches in schedules. It runs one at a time on a blocking thread,
        // and the namespaces take turns.
        let slow_work_queue = self.searches();
        let namespace = task.id.namespace();

        if is_far_behind(&task.state, now_ms) {
            // Catching up on many periods is known to be slow, so join the queue at once.
            let stored = stored.clone();
            let state = task.state.clone();
            let turn = slow_work_queue.turn(namespace).await;
            turn.run(move || open_due_periods(&stored, &state)).await
        } else {
            // `patiently` tries on this thread first, and joins the queue only if that takes too long.
            let input = (stored, &task.state);
            slow_work_queue.patiently(namespace, input, open_due_periods).await
        }
    }

    /// Decides what to do next for a due task: make an attempt, read the task again, or finish without sending.
    ///
    /// May first write to the Raft log to bring the task's state up to date.
    pub(super) async fn decide_step(&self, group: &Group, run: Queued, task: &LoadedTask) -> Step {
        let Some(now_ms) = self.0.parts.trusted_clock.wall_ms() else {
            // The clock is not trusted at the moment.
            return Step::retry_later();
        };
        let Some(able_to_send_since_ms) = self.able_to_send_since_ms(run, now_ms) else {
            // This node may not send the run at all: the task has changed, or the node no longer leads its group.
            // The default report records nothing, and schedules no further try.
            return Step::SendNothing(AttemptReport::default());
        };

        let is_fragile = task.at_most_once || !task.retry.is_persistent();
        if is_fragile && !self.0.queues.lock().admit_fragile_run(run.target) {
            return Step::retry_later();
        }

        // If the task's state needs an update, that takes the place of the attempt, and usually yields `ReloadTask`.
        // A notification to the task's `on_result` URL does not depend on that state.
        let is_notification = run.is_result_notification();
        if !is_notification && let Some(step) = self.bring_state_up_to_date(group, run, task, now_ms).await {
            return step;
        }

        // After a restore from a backup, the old cluster may already have sent this run. This rare check is boxed, to
        // keep the future small.
        if task.at_most_once
            && let Some(report) = Box::pin(self.failure_if_old_cluster_may_have_sent(run, task, now_ms)).await
        {
            return Step::SendNothing(report);
        }

        let due = if is_notification {
            due_results(&task.state, now_ms)
        } else if task.state.definition_summary.calendar.is_some() {
            Box::pin(self.find_attempts_within_calendar(task, able_to_send_since_ms, now_ms)).await
        } else {
            // Due times that passed before this node could send count as missed.
            self.find_due_attempts(task, &task.rules, able_to_send_since_ms, now_ms)
                .await
        };
        let step = self.first_due_step(run, task, &due, now_ms);

        if let Step::Due { attempt, .. } = step
            && attempt.skipped.count() > 0
        {
            let list = move |task: &Task, state: &TaskState| lost::before_attempt(task, state, attempt, now_ms);
            return Box::pin(self.keep_lost_runs(group, task, list)).await.unwrap_or(step);
        }
        step
    }

    /// Checks whether the task's state needs an update before an attempt. Returns `None` if the attempt may proceed.
    ///
    /// Otherwise makes one update, and returns what to do instead of the attempt. That is normally to reload the task,
    /// or to try again later if the update has failed. The rare paths are boxed, to keep this future small.
    async fn bring_state_up_to_date(&self, group: &Group, run: Queued, task: &LoadedTask, now_ms: u64) -> Option<Step> {
        // An at-most-once attempt stores a claim before it sends, and its outcome removes the claim. So a claim that is
        // found here belongs to an attempt that was cut off, for example by a crash.
        if let Some(claim) = task.state.claimed() {
            return Some(Step::SendNothing(self.report_abandoned_claim(run, task, claim)));
        }

        let uses_calendar = task.state.definition_summary.calendar.is_some();
        if uses_calendar && let Some(step) = Box::pin(self.apply_calendar_changes(group, run, task, now_ms)).await {
            return Some(step);
        }

        let is_paused = task.state.pause.is_some();
        if is_paused {
            let list = move |task: &Task, state: &TaskState| lost::before_end_of_pause(task, state, now_ms);
            if let Some(step) = Box::pin(self.keep_lost_runs(group, task, list)).await {
                return Some(step);
            }

            let has_resumed = Box::pin(self.resume_if_pause_has_ended(group, run, task, now_ms)).await;
            if has_resumed {
                return Some(Step::ReloadTask);
            }
        }

        let processes_periods = task.state.ledger.is_some();
        if processes_periods {
            return Box::pin(self.record_due_periods(group, task, now_ms)).await;
        }
        None
    }

    /// Ends an at-most-once run whose attempt has left no outcome, so that nobody knows whether it was sent.
    fn report_abandoned_claim(&self, run: Queued, task: &LoadedTask, claim: &LiveFire) -> AttemptReport {
        if let Some(report) = self.failure_after_restore(run, task, DueAttempt::of(claim, &task.state)) {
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

    /// Decides whether to make the first of the task's `due` attempts now. If nothing is to be sent, the result says
    /// what to record, and when to look at the task again.
    fn first_due_step(&self, run: Queued, task: &LoadedTask, due: &DueNow, now_ms: u64) -> Step {
        if let Some(report) = self.end_or_postpone_waiting_run(run, task, due, now_ms) {
            return Step::SendNothing(report);
        }

        // A run that a person has asked for does not wait behind one that an exclusion holds.
        let startable = due
            .attempts
            .iter()
            .find(|attempt| task.excluded_until_ms(attempt, now_ms).is_none());
        let Some(&attempt) = startable else {
            let excluded_until_ms = due
                .attempts
                .first()
                .and_then(|attempt| task.excluded_until_ms(attempt, now_ms));
            let when_to_revisit = match excluded_until_ms.or(due.waits_until_ms) {
                // The run waits for the end of an exclusion, or for an earlier run of the task.
                Some(until_ms) => NextStep::Defer(until_ms),
                // Nothing is due after all, for example because the clock was set back.
                None => NextStep::wait_for_stored_timers(run, &task.state),
            };
            return Step::SendNothing(AttemptReport::without_outcome(when_to_revisit));
        };

        // Wait in two cases:
        // - The task processes periods, such as days, and this due time is not stored as a period yet. The next try
        //   stores it.
        // - The clock has just jumped, so it is unclear whether the attempt is too late to send.
        if needs_period_recorded_first(task, attempt) || self.may_be_missed_after_clock_jump(task, attempt) {
            return Step::retry_later();
        }
        // After a restore from a backup, some runs are recorded as failed instead of being sent.
        if let Some(report) = self.failure_after_restore(run, task, attempt) {
            return Step::SendNothing(report);
        }

        Step::Due {
            attempt,
            // If this is true, the caller need not read the task again afterwards to look for further due attempts.
            is_only_due_attempt: has_single_due_attempt(task, due),
        }
    }

    /// Whether the system clock has jumped, so that the attempt may really be late enough to be skipped as missed. The
    /// trusted clock follows a large jump only after a while, and until then the real time is uncertain.
    fn may_be_missed_after_clock_jump(&self, task: &LoadedTask, attempt: DueAttempt) -> bool {
        let is_skipped_if_late = task.depends_on_time(attempt);
        let has_unconfirmed_clock_jump = || self.0.parts.trusted_clock.hold().is_some();
        is_skipped_if_late && has_unconfirmed_clock_jump()
    }
}

/// Copies the task if it has placeholders to fill in, or periods (such as days) to compute. Both need all of the task.
fn copy_if_has_template_or_periods(task: &Task, state: &TaskState) -> Option<Box<Task>> {
    let is_needed = task.definition.callback.is_template() || state.ledger.is_some();
    is_needed.then(|| Box::new(task.clone()))
}

/// Returns the callback's `content-type` header, or `None` if it has no body.
fn content_type_header(callback: &Callback) -> Option<(String, String)> {
    if callback.body.is_empty() {
        return None;
    }
    Some(("content-type".to_owned(), callback.content_type().to_owned()))
}

/// Whether the attempt comes straight from the schedule of a task that processes periods, such as days. Such a task
/// must first record each due time as a period in its ledger, which the next try does.
fn needs_period_recorded_first(task: &LoadedTask, attempt: DueAttempt) -> bool {
    task.state.ledger.is_some() && attempt.fire.trigger == Trigger::Schedule
}

/// Whether `due` has exactly one attempt, and the task is sure to have nothing else due after it.
fn has_single_due_attempt(task: &LoadedTask, due: &DueNow) -> bool {
    let has_waiting_run = due.waits_until_ms.is_some();
    // With these policies, every due time that has passed gets a run, but `due` lists only the first of them.
    let may_have_more_missed_runs = task.rules.misfire.policy == MisfirePolicy::All || task.rules.is_concurrent;
    due.attempts.len() == 1 && !has_waiting_run && !may_have_more_missed_runs
}
