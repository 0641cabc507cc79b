//! A task while it is being fired, and the end of one of its attempts. Passed between `attempt.rs` and `record.rs`.

use std::sync::Arc;

use bytes::Bytes;

use crate::dispatch::Queued;
use xcron_core::due::{DueAttempt, Rules};
use xcron_core::flow::flow_key_of;
use xcron_core::form::result_body;
use xcron_core::op::{AttemptResult, RecordAttempt};
use xcron_core::retry::{RetryPlan, TargetAnswer};
use xcron_core::signing::Signer;
use xcron_core::task::parked::ParkedRun;
use xcron_core::task::{
    Captured, FireKey, JobTerms, Method, Misfire, MisfirePolicy, Success, Task, TaskState, Trigger,
};
use xcron_core::template;
use xcron_outbound::deliver::{Attempt, Reading};
use xcron_runtime::searches::Searches;
use xcron_types::id::TaskId;

/// A task that has been read for its attempts: the parts of its definition that they need, and its state.
#[derive(Clone)]
pub(super) struct LoadedTask {
    pub(super) id: TaskId,
    pub(super) rules: Rules,
    pub(super) created_ms: u64,
    pub(super) labels: Vec<(String, String)>,
    pub(super) overdue_after_ms: Option<u64>,
    /// The end of the latest pause with an end of the task's flows, or 0.
    pub(super) paused_until_ms: u64,
    /// How long the task is kept after its end, in milliseconds.
    pub(super) retention_ms: u64,
    pub(super) url: Arc<str>,
    pub(super) flow: Option<String>,
    pub(super) method: Method,
    pub(super) headers: Arc<[(String, String)]>,
    pub(super) body: Bytes,
    pub(super) timeout_ms: u64,
    pub(super) success: Success,
    pub(super) response_rules: Reading,
    /// Set if a 202 starts a long job.
    pub(super) job: Option<JobTerms>,
    /// The most runs in one request, if they are sent in batches.
    pub(super) batch_max: Option<u16>,
    /// Whether `batch_max` comes from the receiver's offer instead of the task (`batch/offered.rs`).
    pub(super) is_batch_offered: bool,
    pub(super) retry: RetryPlan,
    pub(super) at_most_once: bool,
    /// `false` for a request that shares the permit of another one (`concurrent.rs`).
    pub(super) has_permit: bool,
    pub(super) sign_with: Signer,
    /// Where outcomes are told.
    pub(super) on_result: Option<Arc<str>>,
    /// The task as it is stored. Kept only if it has placeholders or `period`.
    pub(super) stored_task: Option<Box<Task>>,
    pub(super) state: TaskState,
}

impl LoadedTask {
    /// The task with the request of this fire: that of its callback, or that which tells `on_result` of an outcome.
    pub(super) async fn requesting(mut self: Box<Self>, fire: FireKey, searches: &Searches) -> Box<Self> {
        if fire.trigger != Trigger::Result {
            if let Some(task) = self
                .stored_task
                .as_ref()
                .filter(|_| self.state.definition_summary.is_template)
            {
                let render = move |task: &Task, state: &TaskState| template::render(task, state, fire);
                let callback = searches
                    .patiently(self.id.namespace(), (&**task, &self.state), render)
                    .await;
                // The content type comes after the task's own headers.
                let typed = self.headers[callback.headers.len()..].iter().cloned();
                self.headers = callback.headers.into_iter().chain(typed).collect();
                (self.url, self.body) = (callback.url.into(), callback.body.into());
            }
            match self.state.own_body(fire) {
                Some(body) => self.body = body.json.clone().into(),
                // A restore has lost the body. The attempt must fail, because the task's body would do other work.
                None if fire.has_own_body() => self.url = Arc::default(),
                None => {}
            }
            return self;
        }
        let told = self.state.results.iter().find(|(number, _)| *number == fire.number);
        let body = told.map(|(_, outcome)| result_body(&self.id, outcome));
        let json = ("content-type".to_owned(), "application/json".to_owned());
        Box::new(Self {
            url: self.on_result.clone().unwrap_or_default(),
            flow: None,
            method: Method::Post,
            headers: [json].into(),
            body: body.unwrap_or_default().into(),
            success: Success::default(),
            response_rules: Reading {
                capture: self.response_rules.capture,
                ..Reading::default()
            },
            retry: RetryPlan::NOTIFICATIONS,
            at_most_once: false,
            job: None,
            ..*self
        })
    }

    /// The request of an attempt that starts at `now_ms`.
    pub(super) fn request(&self, fire: Queued, attempt: DueAttempt, now_ms: u64) -> Attempt {
        Attempt {
            url: self.url.clone(),
            method: self.method,
            headers: self.headers.clone(),
            body: self.body.clone(),
            task_id: self.id.clone(),
            fire_id: self.state.run(attempt.fire).id(fire.key),
            due_ms: attempt.fire.due_ms,
            trigger: attempt.fire.trigger,
            attempt: attempt.attempt,
            run: attempt.run,
            generation: fire.generation,
            now_ms,
            timeout_ms: self.timeout_ms,
            sign_with: self.sign_with.clone(),
            needs_own_connection: self.at_most_once || attempt.attempt > 1,
        }
    }

    /// Whether the outcome of an attempt may wait for the end of a burst: it is that of a plain one-shot that was
    /// delivered. Nothing but a reader waits for it, and a crash only repeats the request.
    pub(super) fn may_delay_write(&self, outcome: &AttemptOutcome) -> bool {
        let is_plain = self.rules.timetable.is_none() && self.on_result.is_none() && !self.at_most_once;
        is_plain && outcome.job.is_none() && outcome.settle.result == AttemptResult::Delivered
    }

    /// Whether the misfire policy would skip this attempt if it were later. While a clock is held, it may be.
    pub(super) fn depends_on_time(&self, attempt: DueAttempt) -> bool {
        let Misfire { policy, grace_ms } = self.rules.misfire;
        let is_new = self.state.live.iter().all(|live| live.fire != attempt.fire);
        is_new && (grace_ms.is_some() || (self.rules.timetable.is_some() && policy != MisfirePolicy::All))
    }

    pub(super) fn flow_key(&self) -> String {
        flow_key_of(&self.id, self.flow.as_deref(), &self.url)
    }
}

/// An attempt that has ended.
#[derive(Clone, Copy)]
pub(super) struct EndedAttempt {
    pub(super) answer: TargetAnswer,
    /// Whether a byte of the request may have been sent.
    pub(super) is_sent: bool,
    /// See [`xcron_outbound::deliver::Learned::was_stale`].
    pub(super) was_stale: bool,
    /// Whether a receiver that is recovering from an outage has responded with 429.
    pub(super) was_full: bool,
    /// When it ended, in milliseconds since the Unix epoch.
    pub(super) at_ms: u64,
    pub(super) took_ms: u64,
    /// The real duration of the request, which `took_ms` omits on the test clock.
    pub(super) elapsed_ms: u64,
}

/// The outcome of an attempt, to be written to the Raft log.
pub(super) struct AttemptOutcome {
    /// The attempt's number, result and times, in the log's format.
    pub(super) settle: RecordAttempt,
    pub(super) captured: Option<Box<Captured>>,
    /// Set if the receiver has accepted a long job.
    pub(super) job: Option<JobTerms>,
    /// Set if the leader may wake the run before its next attempt is due.
    pub(super) parked: Option<Box<ParkedRun>>,
}

impl From<RecordAttempt> for AttemptOutcome {
    fn from(settle: RecordAttempt) -> Self {
        Self {
            settle,
            captured: None,
            parked: None,
            job: None,
        }
    }
}
