//! Writes to the log of a fire's group: the claim before an at-most-once attempt, and the outcome of every attempt. `dispatch.rs`
//! decides when.

use std::time::Duration;

use url::Url;

use crate::dispatch::loaded_task::{AttemptOutcome, EndedAttempt, LoadedTask};
use crate::dispatch::responses::push_attempt;
use crate::dispatch::{Dispatcher, Queued};
use xcron_cluster::raft::{Group, ProposeError};
use xcron_core::apply::View;
use xcron_core::batch;
use xcron_core::due::DueAttempt;
use xcron_core::features::jobs::ACCEPTED;
use xcron_core::features::overdue::gone;
use xcron_core::history::has_current_rules;
use xcron_core::intent::passed;
use xcron_core::op::calendar::Preconditions;
use xcron_core::op::{AttemptResult, Claim, EncodedOps, FireRef, Op, RecordAttempt, Reply, Resume, Stamp};
use xcron_core::reason::Reason;
use xcron_core::retry::{Attempted, RetryPlan, TargetAnswer};
use xcron_core::task::{FireKey, LiveFire, Outcome, TaskState, Trigger};
use xcron_outbound::deliver::{LocalLimit, traceparent};
use xcron_runtime::events::Event;
use xcron_schedule::Timetable;
use xcron_types::id::{FireId, TaskKey};
use xcron_types::instant::rfc3339_ms;

/// Shortest time between two log lines about the same target or local resource.
pub(super) const LOG_PAUSE: Duration = Duration::from_secs(10);

/// Delay before a proposal is repeated.
const PROPOSE_AGAIN_DELAY: Duration = Duration::from_millis(200);

impl Dispatcher {
    /// The report of an attempt.
    pub(super) fn decide_outcome(
        &self,
        group: &Group,
        fire: Queued,
        task: &LoadedTask,
        attempt: DueAttempt,
        ended: EndedAttempt,
    ) -> AttemptOutcome {
        let (EndedAttempt { answer, is_sent, .. }, at_ms) = (ended, ended.at_ms);
        let parts = &self.0.parts;
        let is_delivered = matches!(answer, TargetAnswer::Status { code, .. } if task.success.includes(code));
        let random = match task.batch_max {
            _ if is_delivered => 0,
            // The runs of one request get the same delay, so that they can share the next.
            Some(_) => at_ms.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16,
            None => parts.entropy.next_u64(),
        };
        let judged = match task.batch_max {
            Some(_) => batch::without_end(answer, |code| task.success.includes(code)),
            None => answer,
        };
        let attempted = Attempted {
            key: fire.key,
            fire: attempt.fire,
            attempt: attempt.attempt,
            answer: judged,
            success: &task.success,
            is_sent,
            was_stale: ended.was_stale,
            at_ms,
            took_ms: ended.took_ms,
            elapsed_ms: ended.elapsed_ms,
            next_due_ms: attempt.next_due_ms,
        };
        let plan = if is_delivered { task.retry } else { plan_in(group, task) };
        let decision = plan.decide(&task.state, &attempted, random);
        let decided = decision.result;
        let result = match decided {
            // Whatever `success` lists.
            _ if task.job.is_some() && is_acceptance(&answer) && decided.ends_task() => AttemptResult::DeliveredLast,
            _ if task.job.is_some() && is_acceptance(&answer) => AttemptResult::Delivered,
            // The request may have done its work. An attempt that sent no byte may be repeated.
            AttemptResult::Retry { .. } if task.at_most_once && is_sent => AttemptResult::Failed,
            // The handler has begun its work, and only a person can find out how far it got.
            AttemptResult::Retry { .. } if answer.reason().is_incomplete_success() => AttemptResult::Failed,
            // It says that nobody wants to be told. The task goes on.
            AttemptResult::Stop if attempt.fire.trigger == Trigger::Result => AttemptResult::Failed,
            AttemptResult::DeliveredLast if attempt.fire.trigger == Trigger::Result => AttemptResult::Delivered,
            decided => decided,
        };
        let mut settle = RecordAttempt {
            result,
            is_sent,
            took_ms: Some(ended.took_ms),
            ..report_of(fire, task, attempt, answer.reason(), at_ms)
        };
        let has_failed = matches!(result, AttemptResult::Failed | AttemptResult::Stop)
            || task.state.open_failures().any_besides_retries();
        // A task that a 410 has ended waits for a person, even after its failed run was retried.
        let awaits_resume = || {
            let ending_run = gone::ending_run(&**group.store(), settle.of.key, &task.state);
            matches!(ending_run, Ok(Some(_)))
        };
        if has_failed || awaits_resume() {
            let expire_ms = at_ms.saturating_add(parts.failed_retention_ms);
            settle.expire_ms = settle.expire_ms.max(expire_ms);
        }
        if matches!(result, AttemptResult::Delivered | AttemptResult::DeliveredLast) {
            self.note_success_for_alerts(task, attempt.fire, at_ms);
        } else {
            parts.metrics.failures.inc(settle.reason.label());
        }
        if matches!(result, AttemptResult::Retry { .. }) {
            parts.metrics.retries.inc();
        }
        log_span(task, &settle);
        self.note_lost_work(task, &settle);
        self.log_failure(task, &settle);

        let parked = self.note_attempt_and_park(task, ended, &decision, &mut settle);
        AttemptOutcome {
            parked,
            ..settle.into()
        }
    }

    /// The report of a due time that is skipped without an attempt.
    pub(super) fn skip_record(
        &self,
        fire: Queued,
        task: &LoadedTask,
        attempt: DueAttempt,
        reason: Reason,
    ) -> RecordAttempt {
        let at_ms = self.0.parts.trusted_clock.best_ms();
        let record = RecordAttempt {
            attempt: 0,
            ..report_of(fire, task, attempt, reason, at_ms)
        };
        self.note_lost_work(task, &record);
        record
    }

    /// The report of a fire that was claimed and has no report.
    pub(super) fn unknown(&self, fire: Queued, task: &LoadedTask, claimed: &LiveFire) -> RecordAttempt {
        let claimed = DueAttempt::of(claimed, &task.state);
        let at_ms = self.0.parts.trusted_clock.best_ms();
        // Also if an edit has made the task at least once since: the run was promised one request at most.
        let settle = RecordAttempt {
            result: AttemptResult::Unknown,
            is_sent: true,
            ..report_of(fire, task, claimed, Reason::Unknown, at_ms)
        };
        self.log_failure(task, &settle);
        self.note_lost_work(task, &settle);
        settle
    }

    /// What is reported of a claim under which no attempt was begun, since a client has stopped the fire meanwhile: if it is still due,
    /// as after a pause that was ended at once, it is claimed again.
    pub(super) fn released(&self, fire: Queued, task: &LoadedTask, attempt: DueAttempt) -> RecordAttempt {
        let at_ms = self.0.parts.trusted_clock.best_ms();
        RecordAttempt {
            // The clock may have been set back since the claim.
            result: AttemptResult::Retry {
                at_ms: at_ms.max(attempt.not_before_ms),
            },
            ..report_of(fire, task, attempt, Reason::Paused, at_ms)
        }
    }

    /// Logs a failed fire, with a limit for each target.
    pub(super) fn log_failure(&self, task: &LoadedTask, settle: &RecordAttempt) {
        if !matches!(
            settle.result,
            AttemptResult::Failed | AttemptResult::Stop | AttemptResult::Unknown
        ) {
            return;
        }
        let now = self.0.parts.clock.monotonic();
        let Some(left_out) = self.0.failure_log_limit.line(task.state.target, now) else {
            return;
        };
        // Without path and query, which may contain secrets.
        let target = Url::parse(&task.url).map(|url| url.origin().ascii_serialization());
        tracing::warn!(
            task = task.id.as_str(),
            fire = fire_id(task, settle).to_string(),
            due = rfc3339_ms(settle.of.fire.due_ms),
            target = target.as_deref().unwrap_or_default(),
            reason = %settle.reason.name(),
            cause = settle.reason.cause(),
            attempts = settle.attempt,
            left_out,
            "run failed; left_out counts suppressed log lines for this target"
        );
    }

    /// Logs that this node lacks a resource for callbacks, with a limit.
    pub(super) fn log_not_tried(&self, limit: LocalLimit) {
        self.0.parts.metrics.not_tried.inc(limit.name());
        let now = self.0.parts.clock.monotonic();
        if let Some(left_out) = self.0.not_tried.line(limit.name(), now) {
            tracing::warn!(
                lacks = limit.name(),
                left_out,
                "callback deferred: out of local resources; left_out counts suppressed log lines"
            );
        }
    }

    /// Writes the outcome to the log, if there is one. `false` if it may not be in the log. The task is then tried again, and a
    /// fire that is still open is repeated with the same id.
    pub(super) async fn report(&self, group: &Group, fire: Queued, outcome: Option<&AttemptOutcome>) -> bool {
        let Some(outcome) = outcome else { return true };
        let mut ops = EncodedOps::default();
        push_attempt(&mut ops, outcome);
        let Some(replies) = self.propose_with_retries(group, fire, &ops).await else {
            return false;
        };

        self.note_reply(fire, replies[0]);
        self.tell_settled(group, outcome);
        true
    }

    pub(super) fn tell_settled(&self, group: &Group, outcome: &AttemptOutcome) {
        if self.0.events.is_heard() {
            let RecordAttempt { of, at_ms, reason, .. } = outcome.settle;
            self.tell(group, (of.key, of.fire), of.expected_ms, (at_ms, Some(reason)));
        }
    }

    /// Tells those who listen of the outcomes that an operation has made: of its fire, if it has ended that for `reason`, and of the due
    /// times that were skipped from `expected_ms` on.
    pub(super) fn tell(
        &self,
        group: &Group,
        (key, fire): (TaskKey, FireKey),
        expected_ms: u64,
        (at_ms, reason): (u64, Option<Reason>),
    ) {
        let (Ok(Some(task)), Ok(Some(state))) = (group.store().task(key), group.store().state(key)) else {
            return;
        };
        let is_new = |outcome: &&Outcome| {
            let due_ms = outcome.fire.due_ms;
            outcome.at_ms == at_ms
                && outcome.fire.trigger == fire.trigger
                && ((outcome.fire, Some(outcome.reason)) == (fire, reason)
                    || (expected_ms..fire.due_ms).contains(&due_ms))
        };
        for outcome in state.outcomes.iter().filter(is_new) {
            self.0.events.tell(Event::Fire {
                task: task.id.clone(),
                labels: task.definition.labels.clone(),
                outcome: *outcome,
            });
        }
    }

    /// Claims the only attempt of a fire for this leadership. `false`: the attempt must not be made.
    pub(super) async fn claim(
        &self,
        group: &Group,
        fire: Queued,
        revision: u32,
        attempt: DueAttempt,
        at_ms: u64,
    ) -> bool {
        let op = Op::Claim(Claim {
            of: fire_ref(fire, revision, attempt),
            attempt: attempt.attempt,
            at_ms,
        });
        // Existed: an earlier proposal of this claim was committed without an answer. Only this fire makes claims for the task
        // under this leadership.
        matches!(self.record(group, fire, &op).await, Some(Reply::Done | Reply::Existed))
    }

    /// Resumes a task whose pause has ended by itself. `false` if the pause has not ended, or if this could not be recorded.
    pub(super) async fn resume_if_pause_has_ended(
        &self,
        group: &Group,
        fire: Queued,
        task: &LoadedTask,
        now_ms: u64,
    ) -> bool {
        let until_ms = task.state.pause.as_ref().and_then(|pause| pause.until_ms);
        if until_ms.is_none_or(|until_ms| until_ms > now_ms) {
            return false;
        }
        let search = move |table: &Option<Timetable>, state: &TaskState| passed(table.as_ref()?, state, now_ms);
        let input = (&task.rules.timetable, &task.state);
        let passed = self.searches().patiently(task.id.namespace(), input, search).await;
        let mut op = Op::Resume(Resume {
            key: fire.key,
            revision: task.state.revision,
            passed,
            stamp: Stamp {
                request: 0,
                at_ms: now_ms,
            },
            expire_ms: now_ms.saturating_add(task.retention_ms),
        });
        if let calendar @ Some(_) = task.calendar() {
            let terms = Preconditions {
                key: fire.key,
                calendar,
                outset: None,
            };
            op = Op::With(Box::new(terms), Box::new(op));
        }
        self.record(group, fire, &op).await.is_some()
    }

    /// `None` if the operation may not be in the log.
    async fn record(&self, group: &Group, fire: Queued, op: &Op<'_>) -> Option<Reply> {
        let reply = self
            .propose_with_retries(group, fire, &EncodedOps::one(op))
            .await?
            .pop()?;
        self.note_reply(fire, reply);
        Some(reply)
    }

    pub(super) fn note_reply(&self, fire: Queued, reply: Reply) {
        if reply == Reply::Stale {
            self.0.parts.metrics.stale.inc();
        }
        if reply != Reply::Done {
            let window = self.0.parts.windows.of(fire.group);
            window.with(|window| window.note_unrecorded(&fire.ticket()));
        }
    }

    /// Repeats the proposal while the leadership of `fire` lasts. Otherwise a leader that cannot reach the others for a moment would make
    /// one attempt more than the policy allows, only because it could not report the first one. A repeated report changes
    /// nothing. `None` if the operations may not be in the log.
    pub(super) async fn propose_with_retries(
        &self,
        group: &Group,
        fire: Queued,
        ops: &EncodedOps,
    ) -> Option<Vec<Reply>> {
        let windows = &self.0.parts.windows;
        let still_leads = || windows.of(fire.group).with(|window| window.generation()) == Some(fire.generation);
        let has_handed_over = || windows.handovers.has_handed_over(fire.group, fire.generation);

        loop {
            if has_handed_over() && !still_leads() {
                return Box::pin(windows.handovers.forward(fire.group, ops)).await;
            }
            match group.propose_all_waiting(ops.clone()).await {
                Ok(replies) => return Some(replies),
                Err(error @ (ProposeError::NotLeader | ProposeError::Unknown | ProposeError::Overloaded)) => {
                    tracing::debug!(task = ?fire.key, %error, "failed to record a claim or an outcome");
                }
            }
            if !still_leads() && !has_handed_over() {
                return None;
            }
            tokio::time::sleep(PROPOSE_AGAIN_DELAY).await;
        }
    }
}

/// The task's retry plan, which must count attempts as the replicas of its `group` do.
fn plan_in(group: &Group, task: &LoadedTask) -> RetryPlan {
    match has_current_rules(group.store().as_ref()) {
        Ok(false) => task.retry.during_upgrade(),
        // If the rules are unknown, it is safer to count the attempt.
        Ok(true) | Err(_) => task.retry,
    }
}

/// Whether this answer accepts a job, if the task has `completion`.
pub(super) fn is_acceptance(answer: &TargetAnswer) -> bool {
    matches!(answer, TargetAnswer::Status { code: ACCEPTED, .. })
}

/// The `webhook-id` of the fire.
fn fire_id(task: &LoadedTask, RecordAttempt { of, .. }: &RecordAttempt) -> FireId {
    task.state.run(of.fire).id(of.key)
}

fn log_span(task: &LoadedTask, settle: &RecordAttempt) {
    tracing::debug!(
        target: "xcron::spans",
        task = task.id.as_str(),
        fire = fire_id(task, settle).to_string(),
        traceparent = traceparent(fire_id(task, settle), settle.attempt),
        due = rfc3339_ms(settle.of.fire.due_ms),
        attempt = settle.attempt,
        reason = %settle.reason.name(),
        failed = !matches!(settle.result, AttemptResult::Delivered | AttemptResult::DeliveredLast),
        took_us = settle.took_ms.map(|ms| ms.saturating_mul(1_000)),
        "callback"
    );
}

/// A report that no byte was sent and the due is skipped, for others to be made of.
pub(super) fn report_of(
    fire: Queued,
    task: &LoadedTask,
    attempt: DueAttempt,
    reason: Reason,
    at_ms: u64,
) -> RecordAttempt {
    RecordAttempt {
        of: fire_ref(fire, task.state.revision, attempt),
        attempt: attempt.attempt,
        result: AttemptResult::Skipped,
        reason,
        is_sent: false,
        at_ms,
        took_ms: None,
        expire_ms: at_ms.saturating_add(task.retention_ms),
    }
}

/// Identifies the fire in the log, with the due times around it.
pub(super) fn fire_ref(fire: Queued, revision: u32, attempt: DueAttempt) -> FireRef {
    FireRef {
        key: fire.key,
        generation: fire.generation,
        revision,
        fire: attempt.fire,
        expected_ms: attempt.expected_ms,
        skipped: attempt.skipped,
        next_due_ms: attempt.next_due_ms,
    }
}
