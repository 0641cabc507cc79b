//! Makes the attempts of one task: reads what is due now, checks whether it may be sent, and sends it, one attempt after the
//! other. `dispatch.rs` decides which fire starts when, and `record.rs` writes to the log.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;

use crate::deliver::{Attempt, Delivered, Exchanged, Extras, LocalLimit, MaySend, Reading};
use crate::dispatch::fired::{Ended, Fired, Settled};
use crate::dispatch::record::is_acceptance;
use crate::dispatch::{Dispatcher, Queued, REQUEUE_MS};
use crate::window::Window;
use xcron_cluster::raft::{FireGuard, Group};
use xcron_core::apply::{DueEntry, TimerKind, View, timers_of};
use xcron_core::due::{DueAttempt, DueNow, Rules, due_attempts, due_results};
use xcron_core::reason::NoAnswer;
use xcron_core::retry::TargetAnswer;
use xcron_core::task::{Delivery, JobTerms, MisfirePolicy, TaskState};
use xcron_types::limits::LIVE_FIRES_MAX;

/// How often a leader that has claimed a fire checks whether it may make the attempt.
const CLAIMED_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Delay before a claimed fire is tried again if this node lacked a resource for it.
const LOCAL_LIMIT_PAUSE: Duration = Duration::from_millis(REQUEUE_MS);

/// For this time, in milliseconds, a missing route or port counts as a problem of this node. After it, the attempt counts as
/// failed, so that the fire of an unreachable target ends at some time.
const LOCAL_GRACE_MS: u64 = 60_000;

impl Dispatcher {
    /// Makes the due attempts, one after the other: attempts of one task never overlap. Each outcome except the last is reported
    /// before the next attempt starts.
    pub(super) async fn attempts(&self, group: &Group, fire: Queued) -> Result<Made, Requeue> {
        for _ in 0..=LIVE_FIRES_MAX {
            // It was queued under a leadership that has ended: the task need not be read.
            let Some(firing_since_ms) = self.firing_since_ms(fire) else {
                return Ok(Made::default());
            };
            let Some((task, due)) = self.read(group, fire, firing_since_ms).await? else {
                return Ok(Made::default());
            };
            if let Some(claim) = task.state.claimed().filter(|_| !fire.is_result) {
                // The attempt of this claim has ended without a report: otherwise the task would be busy here.
                return Ok(Made {
                    settle: Some(self.unknown(fire, &task, claim).into()),
                    then: Then::Requeue,
                    _claim: None,
                });
            }
            if !fire.is_result
                && self
                    .resume(group, fire, &task, self.0.parts.trusted_clock.wall_ms().unwrap_or(0))
                    .await
            {
                continue;
            }
            let (due, waits_until_ms) = (due.attempts, due.waits_until_ms);
            let Some(attempt) = due.first() else {
                if let Some(at_ms) = waits_until_ms {
                    return Ok(Made::nothing(Then::Defer(at_ms)));
                }
                // It was due when it was taken. Since then the clock was set back, or another node has recorded the outcome.
                return Ok(Made::nothing(put_back(fire, &task.state)));
            };
            let task = task.requesting(attempt.fire);
            let claim = if task.at_most_once && attempt.skip.is_none() {
                // `None`: this node is about to stop, and another one claims the fire.
                Some(group.begin_claim().ok_or(Requeue)?)
            } else {
                None
            };
            let settle = match attempt.skip {
                Some(reason) => self.skip(fire, &task, *attempt, reason).into(),
                None => match self.attempt(group, fire, &task, *attempt).await {
                    Ok(settle) => settle,
                    Err(then) => return Ok(Made::nothing(then)),
                },
            };
            // The target may have ended the task. Then nothing else is due.
            let is_last = due.len() == 1 && waits_until_ms.is_none() && !task.is_each;
            if is_last || settle.settle.result.ends_task() {
                // The request counts for its flow's concurrency until the job does.
                if settle.job.is_some() && self.0.queues.lock().needs_permit(fire.target) {
                    let is_recorded = self.report(group, fire, Some(&settle)).await;
                    return is_recorded.then(Made::default).ok_or(Requeue);
                }
                return Ok(Made {
                    settle: Some(settle),
                    then: Then::Nothing,
                    _claim: claim,
                });
            }
            if !self.report(group, fire, Some(&settle)).await {
                return Err(Requeue);
            }
            if attempt.skip.is_none() && self.0.queues.lock().is_metered(fire.target) {
                break;
            }
        }
        // Other tasks wait for their turn too. This one goes to the end of the queue, without a pause.
        Ok(Made::nothing(Then::Defer(0)))
    }

    /// Whether the attempt may start: returns the current time, or what happens to the task instead. Claims an at-most-once fire.
    async fn admit(&self, group: &Group, fire: Queued, task: &Fired, attempt: DueAttempt) -> Result<u64, Then> {
        if self.0.is_stopping.load(Ordering::SeqCst) {
            return Err(Then::Nothing);
        }
        let now_ms = self
            .look(fire, attempt, || group.may_fire())
            .map_err(|blocked| blocked.then(fire, &task.state))?;
        if !task.at_most_once {
            return Ok(now_ms);
        }
        if !self.claim(group, fire, &task.state, attempt, now_ms).await {
            return Err(Then::Requeue);
        }
        self.admit_claimed(group, fire, task, attempt).await
    }

    /// The same for a claimed fire. It waits until the attempt may start, since no other node may make it.
    async fn admit_claimed(&self, group: &Group, fire: Queued, task: &Fired, attempt: DueAttempt) -> Result<u64, Then> {
        loop {
            // A transfer of leadership waits for this fire. So the transfer must not prevent the attempt.
            match self.look(fire, attempt, || group.may_act()) {
                Ok(now_ms) => return Ok(now_ms),
                Err(Blocked::Ended) => {
                    // Without effect if another node leads now, or if the task was deleted or replaced.
                    self.report(group, fire, Some(&self.released(fire, task, attempt).into()))
                        .await;
                    return Err(Then::Nothing);
                }
                // The commit took longer than the lease, or the clock is not trusted at the moment.
                Err(Blocked::Unsure) => tokio::time::sleep(CLAIMED_POLL_INTERVAL).await,
                // The claim has changed the task's entries in the index: they must be read again.
                Err(Blocked::Early) => return Err(Then::Requeue),
            }
        }
    }

    fn may_start(&self, fire: Queued) -> bool {
        self.firing_since_ms(fire).is_some()
    }

    /// Since when this node could fire the task's group; `None` if an attempt of the task may not start.
    fn firing_since_ms(&self, fire: Queued) -> Option<u64> {
        let window = self.0.parts.windows.of(fire.group);
        let now_ms = self.0.parts.trusted_clock.best_ms();
        let look = |window: &mut Window| {
            let may_start = window.may_start(&fire.ticket());
            may_start.then(|| window.note_firing(now_ms))
        };
        window.with(look).flatten()
    }

    /// Checks whether an attempt may be made now. Returns the current time.
    fn look(&self, fire: Queued, attempt: DueAttempt, may_lead: impl Fn() -> bool) -> Result<u64, Blocked> {
        if !self.may_start(fire) {
            return Err(Blocked::Ended);
        }
        let now_ms = self.0.parts.trusted_clock.wall_ms().ok_or(Blocked::Unsure)?;
        if now_ms < attempt.not_before_ms {
            self.0.parts.metrics.early.inc();
            return Err(Blocked::Early);
        }
        // The lease is checked last: without it another node may be firing this task already.
        if may_lead() { Ok(now_ms) } else { Err(Blocked::Unsure) }
    }

    /// The same check again, for directly before the first byte: connecting may have taken seconds.
    fn may_send(&self, group: &Group, fire: Queued, task: &Fired, attempt: DueAttempt) -> MaySend {
        let (dispatcher, group, at_most_once) = (self.clone(), group.clone(), task.at_most_once);
        Box::new(move || {
            if dispatcher.note_connected(fire) {
                dispatcher.start_allowed();
            }
            // A claimed fire is attempted even while the node stops or transfers leadership: no other leadership may do it.
            let may_lead = || {
                if at_most_once {
                    group.may_act()
                } else {
                    !dispatcher.0.is_stopping.load(Ordering::SeqCst) && group.may_fire()
                }
            };
            let pass = |window: &mut Window| window.pass(&fire.ticket(), attempt.fire.due_ms);
            dispatcher.look(fire, attempt, may_lead).is_ok()
                && dispatcher.0.parts.windows.of(fire.group).with(pass) == Some(true)
        })
    }

    /// Makes one attempt if it is allowed. Returns the report for the log, or what happens to the task instead.
    async fn attempt(&self, group: &Group, fire: Queued, task: &Fired, attempt: DueAttempt) -> Result<Settled, Then> {
        // This comes before the claim. While a name server has not answered, the task leaves its permit to others and comes back
        // later.
        if !self.0.parts.deliver.is_ready_for(&task.id, &task.url).await {
            return Err(Then::Requeue);
        }
        let mut now_ms = self.admit(group, fire, task, attempt).await?;
        loop {
            let began = self.0.parts.clock.monotonic();
            let may_send = self.may_send(group, fire, task, attempt);
            let (delivered, captured) = self.deliver(fire, task, attempt, now_ms, may_send).await;
            match delivered {
                Delivered::Ended { answer, is_sent } => {
                    let parts = &self.0.parts;
                    let lateness_ms = now_ms.saturating_sub(attempt.since_ms(&task.state, now_ms));
                    self.count(fire.target, attempt.attempt, began, lateness_ms, &answer, &task.success);
                    // Not from the wall clock: it may have jumped since.
                    let took = parts.clock.monotonic().saturating_sub(began);
                    let took_ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
                    let ended = Ended {
                        answer,
                        is_sent,
                        at_ms: now_ms + took_ms,
                        took_ms,
                    };
                    let settle = self.settle(group, fire, task, attempt, ended);
                    let job = task.job.filter(|_| is_acceptance(&answer));
                    return Ok(Settled { settle, captured, job });
                }
                Delivered::NotTried(limit) => {
                    self.log_not_tried(limit);
                    if !task.at_most_once {
                        return Err(Then::Requeue);
                    }
                    tokio::time::sleep(LOCAL_LIMIT_PAUSE).await;
                }
                // A delete may bar the task until its commit: do not reconnect in a tight loop.
                Delivered::Withdrawn if task.at_most_once => tokio::time::sleep(CLAIMED_POLL_INTERVAL).await,
                Delivered::Withdrawn => {
                    let blocked = self.look(fire, attempt, || group.may_fire()).err();
                    return Err(blocked.unwrap_or(Blocked::Unsure).then(fire, &task.state));
                }
            }
            now_ms = self.admit_claimed(group, fire, task, attempt).await?;
        }
    }

    /// Sends the request. After a while, a missing port or route counts as a failure of the target.
    async fn deliver(
        &self,
        fire: Queued,
        task: &Fired,
        attempt: DueAttempt,
        now_ms: u64,
        may_send: MaySend,
    ) -> Exchanged {
        let parts = &self.0.parts;
        let request = Attempt {
            url: task.url.clone(),
            method: task.method,
            headers: task.headers.clone(),
            body: task.body.clone(),
            task_id: task.id.clone(),
            fire_id: attempt.fire.id(fire.key, task.state.revision),
            due_ms: attempt.fire.due_ms,
            trigger: attempt.fire.trigger,
            attempt: attempt.attempt,
            run: attempt.run,
            generation: fire.generation,
            now_ms,
            timeout_ms: task.timeout_ms,
            sign_with: task.sign_with.clone(),
            needs_own_connection: task.at_most_once || attempt.attempt > 1,
        };
        let began = parts.clock.monotonic();
        self.0.recorder.lock().begin(now_ms, fire.target, || task.flow_key());
        self.0.calling.fetch_add(1, Ordering::SeqCst);
        let extras = Extras {
            report_to: self.report_to(fire, task, attempt, now_ms),
            ..self.extras(task)
        };
        let (delivered, captured) = parts.deliver.exchange(request, extras, may_send).await;
        self.0.calling.fetch_sub(1, Ordering::SeqCst);
        parts
            .metrics
            .callback
            .observe(parts.clock.monotonic().saturating_sub(began));
        let waited_ms = (now_ms - attempt.not_before_ms).min(parts.clock.monotonic_ms() - self.0.started_ms);
        let delivered = match delivered {
            Delivered::NotTried(LocalLimit::Ports | LocalLimit::Route) if waited_ms >= LOCAL_GRACE_MS => {
                Delivered::Ended {
                    answer: TargetAnswer::None {
                        kind: NoAnswer::Unreachable,
                    },
                    is_sent: false,
                }
            }
            other => other,
        };
        (delivered, captured)
    }

    /// Reads the task and its due attempts; `None` if the task was deleted.
    async fn read(
        &self,
        group: &Group,
        fire: Queued,
        firing_since_ms: u64,
    ) -> Result<Option<(Fired, DueNow)>, Requeue> {
        let parts = &self.0.parts;
        let now_ms = parts.trusted_clock.wall_ms().ok_or(Requeue)?;
        let fault = |error: xcron_storage::store::StoreError| {
            parts.failure.report(error.to_string());
            Requeue
        };
        let Some(state) = group.store().state(fire.key).map_err(fault)? else {
            return Ok(None);
        };
        let Some(stored) = group.store().task(fire.key).map_err(fault)? else {
            return Ok(None);
        };
        if stored.revision != state.revision {
            // The task was updated between the two reads.
            return Err(Requeue);
        }
        if stored.definition.callback.has_sealed() {
            self.log_not_tried(LocalLimit::HeaderKey);
            return Err(Requeue);
        }
        let rules = match Rules::of(&stored) {
            Ok(rules) => rules,
            Err(error) => {
                tracing::error!(task = stored.id.as_str(), %error, "this release cannot read a stored schedule");
                return Err(Requeue);
            }
        };
        let due = if fire.is_result {
            due_results(&state, now_ms)
        } else {
            let due = move |state: &TaskState, rules: &Rules| due_attempts(state, rules, firing_since_ms, now_ms);
            let namespace = stored.id.namespace();
            self.searches().patiently(namespace, (&state, &rules), due).await
        };
        let definition = stored.definition;
        let mut headers = definition.callback.headers.clone();
        if !definition.callback.body.is_empty() {
            headers.push(("content-type".to_owned(), definition.callback.content_type().to_owned()));
        }
        let task = Fired {
            id: stored.id,
            reading: Reading::of(&definition.callback, parts.capture),
            job: definition.callback.completion().map(JobTerms::from),
            is_each: rules.misfire.policy == MisfirePolicy::All,
            overlap: rules.overlap,
            timetable: rules.timetable,
            retention_ms: definition.retention_ms.unwrap_or(parts.retention_ms),
            url: definition.callback.url.into(),
            flow: definition.flow,
            method: definition.callback.method,
            headers: headers.into(),
            body: Bytes::from(definition.callback.body),
            timeout_ms: definition.callback.timeout_ms,
            success: definition.callback.success,
            retry: definition.retry.unwrap_or(parts.retry),
            at_most_once: definition.delivery == Delivery::AtMostOnce,
            sign_with: definition.callback.sign_with.map(Into::into),
            on_result: definition.callback.on_result.map(|told| told.url.into()),
            state,
        };
        Ok(Some((task, due)))
    }
}

/// The task cannot be fired now: try it again later.
pub(super) struct Requeue;

/// What remains to be done after the attempts of one task.
#[derive(Default)]
pub(super) struct Made {
    /// The last outcome, which is not reported yet.
    pub(super) settle: Option<Settled>,
    pub(super) then: Then,
    /// Held until the outcome is recorded.
    _claim: Option<FireGuard>,
}

impl Made {
    fn nothing(then: Then) -> Self {
        Self {
            then,
            ..Self::default()
        }
    }
}

/// What happens to the task after its outcome is recorded.
#[derive(Default)]
pub(super) enum Then {
    #[default]
    Nothing,
    /// It is not due yet: these are its entries in the index.
    PutBack(Vec<(u64, DueEntry)>),
    /// It has further due attempts.
    Requeue,
    /// It waits for an earlier fire, which has something to do at this instant.
    Defer(u64),
}

enum Blocked {
    /// The leadership has ended, or the task was deleted or updated.
    Ended,
    /// The attempt is not due yet.
    Early,
    /// This node does not know the time or whether it leads, or it is transferring leadership.
    Unsure,
}

impl Blocked {
    /// What happens to a task that is not claimed.
    fn then(self, fire: Queued, state: &TaskState) -> Then {
        match self {
            Self::Ended => Then::Nothing,
            Self::Early => put_back(fire, state),
            Self::Unsure => Then::Requeue,
        }
    }
}

/// The entries of the task in the index that are for the same work.
fn put_back(fire: Queued, state: &TaskState) -> Then {
    let is_its = |entry: &DueEntry| entry.kind != TimerKind::Job && fire.is_result == (entry.kind == TimerKind::Result);
    let entries = timers_of(state).into_iter().filter(|(_, entry)| is_its(entry));
    Then::PutBack(entries.collect())
}
