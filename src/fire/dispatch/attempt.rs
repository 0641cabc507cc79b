//! Makes the attempts of one task: checks whether what is due may be sent, and sends it, one attempt after the other. `slot.rs` decides
//! which fire starts when, and `record.rs` writes to the log.

use std::sync::atomic::Ordering;
use std::time::Duration;

use self::slow::SLOW_AFTER;
use crate::dispatch::attempt_report::{AttemptReport, Blocked, NextStep, Requeue};
use crate::dispatch::claim::RunClaim;
use crate::dispatch::concurrent::may_overlap;
use crate::dispatch::loaded_task::{AttemptOutcome, LoadedTask};
use crate::dispatch::read::Step;
use crate::dispatch::record::is_acceptance;
use crate::dispatch::{Dispatcher, Queued, REQUEUE_MS};
use crate::window::Window;
use xcron_cluster::raft::Group;
use xcron_core::due::DueAttempt;
use xcron_core::reason::{NoAnswer, Reason};
use xcron_core::retry::TargetAnswer;
use xcron_outbound::deliver::{Attempt, Delivered, Exchanged, Extras, Learned, LocalLimit, MaySend};
use xcron_types::limits::LIVE_FIRES_MAX;

mod slow;

pub(super) use self::slow::RequestRuns;

/// How often a leader that has claimed a fire checks whether it may make the attempt.
const CLAIMED_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Delay before a claimed fire is tried again if this node lacked a resource for it.
const LOCAL_LIMIT_PAUSE: Duration = Duration::from_millis(REQUEUE_MS);

/// For this time, in milliseconds, a missing route or port counts as a problem of this node. After it, the attempt counts as
/// failed, so that the fire of an unreachable target ends at some time.
const LOCAL_GRACE_MS: u64 = 60_000;

impl Dispatcher {
    /// Makes the due attempts, one after the other, except as `concurrent.rs` allows. Each outcome except the last is reported
    /// before the next attempt starts.
    pub(super) async fn attempts(
        &self,
        group: &Group,
        fire: Queued,
        first: Box<LoadedTask>,
    ) -> Result<AttemptReport, Requeue> {
        let mut first = Some(first);
        for _ in 0..=LIVE_FIRES_MAX {
            let Some(task) = first
                .take()
                .map_or_else(|| self.load_task(group, fire), |task| Ok(Some(task)))?
            else {
                return Ok(AttemptReport::default());
            };
            let (attempt, is_last) = match self.decide_step(group, fire, &task).await {
                Step::Due {
                    attempt,
                    is_only_due_attempt,
                } => (attempt, is_only_due_attempt),
                Step::ReloadTask => continue,
                Step::SendNothing(report) => return Ok(report),
            };
            let task = task.requesting(attempt.fire, self.searches()).await;
            let claim = if task.at_most_once && attempt.skip.is_none() {
                // `None`: this node is about to stop, and another one claims the fire.
                Some(group.begin_claim().ok_or(Requeue)?)
            } else {
                None
            };
            let attempted = if let Some(reason) = attempt.skip {
                Ok(self.skip_record(fire, &task, attempt, reason).into())
            } else if may_overlap(fire, &task) {
                Box::pin(self.attempt_concurrently(group, fire, &task, attempt)).await
            } else {
                self.attempt(group, fire, &task, attempt).await
            };
            let outcome = match attempted {
                Ok(outcome) => outcome,
                Err(next_step) => return Ok(AttemptReport::without_outcome(next_step)),
            };
            // The target may have ended the task. Then nothing else is due.
            if is_last || outcome.settle.result.ends_task() {
                // The request counts for its flow's concurrency until the job does.
                if outcome.job.is_some() && self.0.queues.lock().needs_permit(fire.target) {
                    let is_recorded = self.report(group, fire, Some(&outcome)).await;
                    return is_recorded.then(AttemptReport::default).ok_or(Requeue);
                }
                return Ok(AttemptReport {
                    may_delay_write: task.may_delay_write(&outcome),
                    outcome: Some(outcome),
                    next_step: NextStep::Nothing,
                    at_most_once_guard: claim,
                });
            }
            if !self.report(group, fire, Some(&outcome)).await {
                return Err(Requeue);
            }
            if attempt.skip.is_none() && self.0.queues.lock().is_metered(fire.target) {
                break;
            }
        }
        // Other tasks wait for their turn too. This one goes to the end of the queue, without a pause.
        Ok(AttemptReport::without_outcome(NextStep::Defer(0)))
    }

    /// Whether the attempt may start: returns the current time, or what happens to the task instead.
    fn admit(&self, group: &Group, fire: Queued, task: &LoadedTask, attempt: DueAttempt) -> Result<u64, NextStep> {
        if self.0.is_stopping.load(Ordering::SeqCst) {
            return Err(NextStep::Nothing);
        }
        self.look(fire, attempt, || group.may_fire())
            .map_err(|blocked| blocked.next_step(fire, &task.state))
    }

    /// Like [`Self::admit`], for a claimed run. Waits until the attempt may start, since no other node may make it.
    async fn admit_claimed(
        &self,
        group: &Group,
        fire: Queued,
        task: &LoadedTask,
        attempt: DueAttempt,
    ) -> Result<u64, NextStep> {
        loop {
            // A transfer of leadership waits for this fire. So the transfer must not prevent the attempt.
            match self.look(fire, attempt, || group.may_act()) {
                Ok(now_ms) => return Ok(now_ms),
                Err(Blocked::Ended) => {
                    // Without effect if another node leads now, or if the task was deleted or replaced.
                    self.report(group, fire, Some(&self.released(fire, task, attempt).into()))
                        .await;
                    return Err(NextStep::Nothing);
                }
                // The commit took longer than the lease, or the clock is not trusted at the moment.
                Err(Blocked::Unsure) => tokio::time::sleep(CLAIMED_POLL_INTERVAL).await,
                // The claim has changed the task's entries in the index: they must be read again.
                Err(Blocked::Early) => return Err(NextStep::Requeue),
            }
        }
    }

    fn may_start(&self, fire: Queued) -> bool {
        let window = self.0.parts.windows.of(fire.group);
        window.with(|window| window.may_start(&fire.ticket())) == Some(true)
    }

    /// Checks whether an attempt may be made now. Returns the current time.
    pub(super) fn look(&self, fire: Queued, attempt: DueAttempt, may_lead: impl Fn() -> bool) -> Result<u64, Blocked> {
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
    fn may_send(&self, group: &Group, fire: Queued, task: &LoadedTask, attempt: DueAttempt) -> MaySend {
        let (dispatcher, group, at_most_once) = (self.clone(), group.clone(), task.at_most_once);
        Box::new(move || {
            if dispatcher.release_connect_permit(fire) {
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
    pub(super) async fn attempt(
        &self,
        group: &Group,
        fire: Queued,
        task: &LoadedTask,
        attempt: DueAttempt,
    ) -> Result<AttemptOutcome, NextStep> {
        // While a name server has not answered, the task leaves its permit to others and comes back later.
        if !self.0.parts.deliver.is_ready_for(&task.id, &task.url).await {
            return Err(NextStep::Requeue);
        }
        let mut now_ms = self.admit(group, fire, task, attempt)?;
        let claim = task
            .at_most_once
            .then(|| RunClaim::new(self, group, fire, (task, attempt)));
        loop {
            let began = self.0.parts.clock.monotonic();
            let may_send = self.may_send(group, fire, task, attempt);
            let extras = Extras {
                report_to: self.job_report_headers(fire, task, attempt, now_ms),
                claim: claim.clone().map(|claim| claim as _),
                ..self.response_settings(task)
            };
            let mut request = self.with_restore_header(task.request(fire, attempt, now_ms), [(task, attempt)]);
            // A retry avoids the connections that may have caused its failure, unless they are known to work again.
            let is_recovering = self.is_recovering(fire, task, attempt);
            if is_recovering {
                request.needs_own_connection = task.at_most_once;
            }

            let runs = RequestRuns {
                permit_holder: fire,
                batched: &[],
            };
            let ((delivered, captured), mut learned) =
                self.deliver(runs, (task, attempt), request, extras, may_send).await;
            let is_claimed = claim.as_ref().and_then(|claim| claim.is_accepted());
            match delivered {
                Delivered::Ended { .. } if learned.is_busy => {
                    Box::pin(self.slow_down(fire, began)).await;
                    return Err(NextStep::Busy);
                }
                Delivered::Ended { answer, is_sent } => {
                    learned.is_busy = is_recovering && answer.reason() == Reason::Http(429);
                    let ended = self.measure_request(
                        fire.target,
                        (task, attempt),
                        (answer, is_sent, learned),
                        (began, now_ms),
                        1,
                    );
                    self.count_run(fire.target, (task, attempt), ended);
                    if ended.was_full {
                        Box::pin(self.slow_down(fire, began)).await;
                    }

                    let outcome = self.decide_outcome(group, fire, task, attempt, ended);
                    let job = task.job.filter(|_| is_acceptance(&answer));
                    return Ok(AttemptOutcome {
                        captured,
                        job,
                        ..outcome
                    });
                }
                Delivered::NotTried(limit) => {
                    self.log_not_tried(limit);
                    if is_claimed != Some(true) {
                        return Err(NextStep::Requeue);
                    }
                    tokio::time::sleep(LOCAL_LIMIT_PAUSE).await;
                }
                Delivered::Withdrawn => match is_claimed {
                    // A delete may fence the task until its commit: do not reconnect in a tight loop.
                    Some(true) => tokio::time::sleep(CLAIMED_POLL_INTERVAL).await,
                    Some(false) => return Err(NextStep::Requeue),
                    None => return Err(self.after_withdrawal(group, fire, (task, attempt), learned)),
                },
            }
            now_ms = self.admit_claimed(group, fire, task, attempt).await?;
        }
    }

    /// Returns the next step for a task whose attempt was withdrawn before anything was sent.
    pub(super) fn after_withdrawal(
        &self,
        group: &Group,
        fire: Queued,
        (task, attempt): (&LoadedTask, DueAttempt),
        learned: Learned,
    ) -> NextStep {
        match self.look(fire, attempt, || group.may_fire()) {
            Err(blocked) => blocked.next_step(fire, &task.state),
            // The runs of a burst give up waiting together. A pause would leave the target idle, and hide them from
            // the counts of waiting runs.
            Ok(_) if learned.is_still_held => NextStep::Defer(0),
            Ok(_) => NextStep::Requeue,
        }
    }

    fn note_reachability(&self, task: &LoadedTask, delivered: Delivered) {
        let has_failed = match delivered {
            Delivered::Ended {
                answer: TargetAnswer::None { kind },
                is_sent,
            } => !is_sent && kind.is_connect_failure(),
            Delivered::Ended { .. } => return self.0.suspects.note_response(task.id.namespace(), &task.url),
            other => other == Delivered::NotTried(LocalLimit::Route),
        };
        if has_failed {
            self.0
                .suspects
                .note_failure(task.id.namespace(), &task.url, self.0.parts.clock.monotonic());
        }
    }

    /// Sends the request. After a while, a missing port or route counts as a failure of the target.
    pub(super) async fn deliver(
        &self,
        runs: RequestRuns<'_>,
        (task, attempt): (&LoadedTask, DueAttempt),
        request: Attempt,
        extras: Extras,
        may_send: MaySend,
    ) -> (Exchanged, Learned) {
        let (parts, now_ms) = (&self.0.parts, request.now_ms);
        let fire = runs.permit_holder;
        self.0.recorder.lock().begin(now_ms, fire.target, || task.flow_key());
        let calling = &self.0.calling[usize::from(self.0.is_told_to_stop.load(Ordering::SeqCst))];
        calling.fetch_add(1, Ordering::SeqCst);
        let pacing = self.pacing(fire.target, task);
        let path = task.path(fire.is_result);
        let body_bytes = request.body.len();

        let mut attempting = parts.deliver.attempt_paced(request, extras, may_send, pacing);
        let is_path_slow = self.0.queues.lock().is_path_slow(fire.target, path);
        let ((delivered, captured), learned) = if !task.has_permit {
            attempting.await
        } else if !is_path_slow && let Ok(ended) = tokio::time::timeout(SLOW_AFTER, &mut attempting).await {
            ended
        } else {
            Box::pin(self.finish_slow_request(runs, path, body_bytes, attempting)).await
        };

        calling.fetch_sub(1, Ordering::SeqCst);
        self.note_reachability(task, delivered);
        let waited_ms =
            || (now_ms.saturating_sub(attempt.not_before_ms)).min(parts.clock.monotonic_ms() - self.0.started_ms);
        let delivered = match delivered {
            Delivered::NotTried(LocalLimit::Ports | LocalLimit::Route) if waited_ms() >= LOCAL_GRACE_MS => {
                Delivered::Ended {
                    answer: TargetAnswer::None {
                        kind: NoAnswer::Unreachable,
                    },
                    is_sent: false,
                }
            }
            other => other,
        };
        ((delivered, captured), learned)
    }
}
