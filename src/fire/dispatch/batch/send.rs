//! Sends a batch, and derives a separate result for each of its runs.
//!
//! The pre-send check, made just before the request is written, confirms for every run that it may still be sent. If
//! any run fails the check, nothing is sent: that run is removed, and the request is rebuilt and signed again.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;

use crate::dispatch::attempt::RequestRuns;
use crate::dispatch::attempt_report::{AttemptReport, NextStep};
use crate::dispatch::loaded_task::{AttemptOutcome, EndedAttempt, LoadedTask};
use crate::dispatch::outcomes::{ActiveRun, REVISIT_AT_ONCE};
use crate::dispatch::{Dispatcher, Queued};
use crate::keys::FlowKey;
use xcron_core::batch::{self, Item};
use xcron_core::due::DueAttempt;
use xcron_core::reason::Reason;
use xcron_core::retry::TargetAnswer;
use xcron_core::task::Captured;
use xcron_outbound::deliver::{Attempt, Batched, Delivered, Extras, Learned, MaySend, Reading};
use xcron_types::id::FireId;

use self::checks::{Verdict, split_by_group};
use self::response::BatchResponse;

mod checks;
mod response;

/// Maximum number of times a batch request is built. It is rebuilt whenever one of its runs fails the check just before
/// sending. After this many builds, the unsent runs are requeued for later.
const SEND_TRIES_MAX: usize = 8;
const TOO_LARGE: u16 = 413;

/// One flag per member of a batch, which the pre-send check sets to `true` if that run must not be sent.
type Refusals = Mutex<Vec<bool>>;

/// One run of a batch.
pub(super) struct Member {
    active: ActiveRun,
    task: Box<LoadedTask>,
    attempt: DueAttempt,
    id: FireId,
    /// The task's next step once this run's outcome is recorded.
    next_step: NextStep,
    /// Set once the run has failed the check before connecting.
    is_blocked: bool,
}

/// A batch that is being sent. Each run moves from `members` to `reports` once its next step is known.
struct OutgoingBatch {
    /// The run whose concurrency permit the request uses.
    permit_holder: Queued,
    /// Sorted by Raft group, because the runs of one group are checked together.
    members: Vec<Member>,
    reports: Vec<(ActiveRun, AttemptReport)>,
}

/// The HTTP request of a batch, and the means to read its response.
struct BatchRequest {
    request: Attempt,
    response_handling: Extras,
    /// While reading the response, the HTTP client notes here which runs the receiver rejects.
    rejected_runs: Option<Arc<Batched>>,
}

/// What came of one try to send a batch's request.
struct Exchange {
    result: Delivered,
    /// When the try began, by the monotonic clock and by the wall clock.
    began: Duration,
    began_ms: u64,
    connection_info: Learned,
    /// The runs that failed the pre-send check.
    refusals: Arc<Refusals>,
    /// The runs that the receiver's response lists as failed.
    rejected_runs: Option<Arc<Batched>>,
    /// The response, as captured for the history.
    captured: Option<Box<Captured>>,
}

impl BatchRequest {
    /// Pairs a batch's `request` with the rules by which the HTTP client checks and captures its response.
    fn new(request: Attempt, response_rules: Reading) -> Self {
        // A receiver can reject single runs of a batch. The HTTP client lists those in `response_rules.batch`, which is
        // an `Arc`, so this clone lets us read the list after the request.
        let rejected_runs = response_rules.batch.clone();
        let response_handling = Extras {
            reading: response_rules,
            // This URL is only for a long job, whose receiver responds 202 and reports the outcome later.
            report_to: None,
            claim: None,
        };

        Self {
            request,
            response_handling,
            rejected_runs,
        }
    }
}

impl OutgoingBatch {
    fn new(permit_holder: Queued, mut members: Vec<Member>) -> Self {
        let reports = Vec::with_capacity(members.len());
        members.sort_by_key(|member| member.active.run.group);
        Self {
            permit_holder,
            members,
            reports,
        }
    }

    /// Returns the reports of all runs. Those of the runs that are still unsent say to try again after a pause.
    fn requeue_unsent_and_finish(mut self) -> Vec<(ActiveRun, AttemptReport)> {
        let requeue = |member: Member| member.unsent(NextStep::Requeue);
        self.reports.extend(self.members.into_iter().map(requeue));
        self.reports
    }
}

impl Member {
    pub(super) fn new(active: ActiveRun, task: Box<LoadedTask>, attempt: DueAttempt, next_step: NextStep) -> Self {
        let id = task.state.run(attempt.fire).id(active.run.key);
        Self {
            active,
            task,
            attempt,
            id,
            next_step,
            is_blocked: false,
        }
    }

    fn item(&self) -> Item<'_> {
        let own_body = self.task.state.own_body(self.attempt.fire);
        Item {
            id: self.id,
            task: &self.task.id,
            due_ms: self.attempt.fire.due_ms,
            attempt: self.attempt.attempt,
            generation: self.active.run.generation,
            body: own_body.map_or(&self.task.body[..], |body| body.json.as_bytes()),
        }
    }

    fn is_retry(&self) -> bool {
        self.attempt.attempt > 1
    }

    fn task_and_attempt(&self) -> (&LoadedTask, DueAttempt) {
        (&*self.task, self.attempt)
    }

    /// Finishes a run that was sent, with the `outcome` to write to the Raft log.
    fn into_report(self, outcome: AttemptOutcome) -> (ActiveRun, AttemptReport) {
        // During a burst, the write may be delayed if the task has nothing more to do.
        let has_nothing_more_to_do = matches!(self.next_step, NextStep::Nothing);
        let may_delay_write = has_nothing_more_to_do && self.task.may_delay_write(&outcome);

        let report = AttemptReport {
            may_delay_write,
            ..AttemptReport::with_outcome(outcome, self.next_step)
        };
        (self.active, report)
    }

    fn unsent(self, next_step: NextStep) -> (ActiveRun, AttemptReport) {
        (self.active, AttemptReport::without_outcome(next_step))
    }
}

impl Dispatcher {
    /// Sends the members in one request, and returns each run's outcome and next step. The request uses the concurrency
    /// permit of the run `permit_holder`.
    ///
    /// If a member drops out at the last moment, tries again without it, up to `SEND_TRIES_MAX` tries in all.
    pub(super) async fn send_batch(
        &self,
        permit_holder: Queued,
        members: Vec<Member>,
    ) -> Vec<(ActiveRun, AttemptReport)> {
        let mut batch = OutgoingBatch::new(permit_holder, members);

        for _ in 0..SEND_TRIES_MAX {
            let Some(now_ms) = self.prepare_to_send(&mut batch).await else {
                // No member is left, or this node cannot send now.
                break;
            };
            let mut exchange = self.send_request(permit_holder, &batch.members, now_ms).await;

            match exchange.result {
                // Only an offered batch can get a busy response.
                Delivered::Ended { .. } if exchange.connection_info.is_busy => {
                    self.slow_down(permit_holder, exchange.began).await;

                    let queue_again = |member: Member| member.unsent(NextStep::Busy);
                    batch.reports.extend(batch.members.drain(..).map(queue_again));
                    break;
                }
                Delivered::Ended { answer, is_sent } => {
                    let is_recovering =
                        |member: &Member| self.is_recovering(member.active.run, &member.task, member.attempt);
                    let is_full = answer.reason() == Reason::Http(429) && batch.members.iter().any(is_recovering);
                    exchange.connection_info.is_busy = is_full;

                    self.finish_members(&mut batch, &exchange, answer, is_sent);
                    if is_full {
                        self.slow_down(permit_holder, exchange.began).await;
                    }
                    break;
                }
                // Nothing was sent, for example because a task was deleted while the connection opened. Try again with
                // the runs that may still be sent.
                Delivered::Withdrawn => self.remove_refused_members(&mut batch, &exchange),
                // This node lacks a resource, such as a free port, so no run has used up an attempt.
                Delivered::NotTried(lacking_resource) => {
                    self.log_not_tried(lacking_resource);
                    break;
                }
            }
        }

        batch.requeue_unsent_and_finish()
    }

    /// Waits for any DNS lookup, and then removes the runs that may no longer start, such as those of deleted tasks.
    /// Returns the present time if the remaining runs can be sent, and `None` if none remain or this node cannot send
    /// now.
    async fn prepare_to_send(&self, batch: &mut OutgoingBatch) -> Option<u64> {
        let parts = &self.0.parts;

        // Wait for the DNS lookup of the URL, which all members share.
        let task = &batch.members.first()?.task;
        let is_host_resolved = parts.deliver.is_ready_for(&task.id, &task.url).await;
        let can_send = is_host_resolved && !self.0.is_stopping.load(Ordering::SeqCst);

        // Do this even if nothing can be sent, so that the runs of deleted tasks are not requeued with the rest.
        batch.reports.extend(self.remove_blocked_members(&mut batch.members));
        if batch.members.is_empty() {
            return None;
        }

        // `wall_ms` is `None` while the clock is not trusted, as after a jump. Nothing may be sent then.
        let now_ms = parts.trusted_clock.wall_ms()?;
        can_send.then_some(now_ms)
    }

    /// Makes one try to send the `members`, of which there must be at least one, and waits for the response.
    /// `permit_holder` is the run whose concurrency permit the whole request uses.
    async fn send_request(&self, permit_holder: Queued, members: &[Member], now_ms: u64) -> Exchange {
        let BatchRequest {
            request,
            response_handling,
            rejected_runs,
        } = self.build_batch_request(members, now_ms);
        // `deliver` takes a single task and attempt, so those of the first member stand for the whole batch.
        let first_member = members[0].task_and_attempt();

        let began = self.0.parts.clock.monotonic();
        let (pre_send_check, refusals) = self.build_pre_send_check(permit_holder, members);
        let batched: Vec<_> = members.iter().map(|member| member.active.run).collect();
        let runs = RequestRuns {
            permit_holder,
            batched: &batched,
        };

        // This call fills in two shared lists:
        // - `refusals`, before sending: the runs that this node may no longer send, such as those of deleted tasks.
        // - `rejected_runs`, from the response: the runs that the receiver did not accept.
        let ((result, captured), connection_info) = self
            .deliver(runs, first_member, request, response_handling, pre_send_check)
            .await;

        Exchange {
            result,
            began,
            began_ms: now_ms,
            connection_info,
            refusals,
            rejected_runs,
            captured,
        }
    }

    /// Handles the end of the batch's request. Moves each run from `batch.members` to `batch.reports`, where it is
    /// paired with its task's next step and any outcome.
    ///
    /// `answer` is the HTTP status or the network error, and `exchange` has the request's timing and other details.
    /// `is_sent` says whether any of the request may have reached the receiver.
    fn finish_members(&self, batch: &mut OutgoingBatch, exchange: &Exchange, answer: TargetAnswer, is_sent: bool) {
        self.0.parts.metrics.batches.inc();

        // A 413 (Content Too Large) lowers the flow's limit on batch size. A batch of several runs must then be split.
        let flow = batch.permit_holder.flow();
        let must_split = self.lower_size_limit_if_too_large(flow, &batch.members, answer);
        if must_split {
            // Make the runs due again at once, so that they form smaller batches.
            let due_again = |member: Member| member.unsent(REVISIT_AT_ONCE);
            batch.reports.extend(batch.members.drain(..).map(due_again));
            return;
        }

        let response = BatchResponse {
            ended: self.measure_batch_request(batch, exchange, answer, is_sent),
            rejected_runs: exchange.rejected_runs.as_deref(),
            captured: exchange.captured.as_deref(),
        };
        // A proxy may respond with a success to a request that it does not understand. Only an SDK reports its time.
        let is_from_sdk = exchange.connection_info.transit.is_some();

        for member in batch.members.drain(..) {
            if member.task.is_batch_offered && !(is_from_sdk && response.has_delivered(&member)) {
                batch.reports.push(member.unsent(NextStep::SendAlone));
                continue;
            }

            let outcome = self.count_and_decide_outcome(&member, &response);
            batch.reports.push(member.into_report(outcome));
        }
    }

    /// Counts a batch's request in the statistics of its flow. Returns its `answer` together with its timing.
    fn measure_batch_request(
        &self,
        batch: &OutgoingBatch,
        exchange: &Exchange,
        answer: TargetAnswer,
        is_sent: bool,
    ) -> EndedAttempt {
        let flow = batch.permit_holder.flow();
        let first_attempt = batch.members[0].task_and_attempt();
        let result = (answer, is_sent, exchange.connection_info);
        let start_time = (exchange.began, exchange.began_ms);
        let run_count = batch.members.len() as u64;
        self.measure_request(flow, first_attempt, result, start_time, run_count)
    }

    /// Removes the runs that failed the check just before sending, and reports their next steps.
    fn remove_refused_members(&self, batch: &mut OutgoingBatch, exchange: &Exchange) {
        // There is one flag per member. If the request was withdrawn before the check, there are none, and all runs are
        // removed.
        let mut refusal_flags = std::mem::take(&mut *exchange.refusals.lock()).into_iter();
        let refused_members = batch.members.extract_if(.., |_| refusal_flags.next().unwrap_or(true));

        for member in refused_members {
            let ActiveRun { run, group, .. } = &member.active;
            let next_step = self.after_withdrawal(group, *run, member.task_and_attempt(), exchange.connection_info);
            batch.reports.push(member.unsent(next_step));
        }
    }

    /// Adapts the flow's limit on batch size if the receiver has rejected the request with 413 (Content Too Large).
    /// Returns whether the runs should be sent again in smaller batches, which is impossible for a single run.
    fn lower_size_limit_if_too_large(&self, flow: FlowKey, members: &[Member], answer: TargetAnswer) -> bool {
        let is_too_large = matches!(answer, TargetAnswer::Status { code: TOO_LARGE, .. });
        // A 413 is not a rejection if a task lists it among its success statuses.
        if !is_too_large || members.iter().any(|member| member.task.success.includes(TOO_LARGE)) {
            return false;
        }

        let runs = members.len();
        let bytes = members
            .iter()
            .map(|member| batch::item_bytes(&member.task.id, &member.task.body))
            .sum();
        let namespace = members[0].task.id.namespace();
        let now = self.0.parts.clock.monotonic();
        self.0
            .flow_statistics
            .lock()
            .adapt_batch_size_limit(flow, namespace, runs, bytes, now);

        runs > 1
    }

    /// Builds the HTTP request for the `members`, of which there must be at least one, and the rules for reading its
    /// response.
    fn build_batch_request(&self, members: &[Member], now_ms: u64) -> BatchRequest {
        let request = self.merge_into_one_request(members, now_ms);
        let response_rules = self.combined_response_rules(members);

        // After a restore from a backup, a header warns the receiver that it may have seen some of the runs before.
        let request = self.with_restore_header(request, members.iter().map(Member::task_and_attempt));
        BatchRequest::new(request, response_rules)
    }

    /// Builds one HTTP request (an [`Attempt`]) whose body lists the runs of all `members`.
    fn merge_into_one_request(&self, members: &[Member], now_ms: u64) -> Attempt {
        let mut random_id = [0; 16];
        self.0.parts.entropy.fill(&mut random_id);

        // All members have the same URL, method and headers, so the first supplies them.
        let first = &members[0];
        Attempt {
            body: batch::body(members.iter().map(Member::item)).into(),
            // The `webhook-id` header normally carries the run's id. A batch has several runs, so it gets a random id.
            fire_id: random_id.into(),
            // Retries avoid pooled connections, which the receiver may be closing at this very moment.
            needs_own_connection: members.iter().any(Member::is_retry),
            ..first.task.request(first.active.run, first.attempt, now_ms)
        }
    }

    /// Builds the check that the HTTP client calls once its connection is open, just before it writes the request.
    ///
    /// The check marks as in flight each run that may still be sent, and passes only if all may. It writes one flag per
    /// member to the returned list: `true` if that run was refused. `permit_holder` is the run whose concurrency permit
    /// the whole request uses.
    fn build_pre_send_check(&self, permit_holder: Queued, members: &[Member]) -> (MaySend, Arc<Refusals>) {
        let refusals = Arc::new(Refusals::default());
        // `members` is already sorted by Raft group, so splitting keeps its order, and the flags line up with it.
        let runs_by_group = split_by_group(members);

        let dispatcher = self.clone();
        let shared_refusals = refusals.clone();
        let check: MaySend = Box::new(move || {
            dispatcher.note_batch_connected(permit_holder);

            let mut refused = shared_refusals.lock();
            *refused = runs_by_group
                .iter()
                .flat_map(|runs| dispatcher.check_and_mark_in_flight(runs))
                .map(|verdict| verdict == Verdict::Refused)
                .collect();
            !refused.contains(&true)
        });
        (check, refusals)
    }

    /// Notes that the request of `permit_holder` has connected. On a node that is short of file descriptors, a request
    /// holds an extra concurrency permit until then, which a queued run can now use.
    fn note_batch_connected(&self, permit_holder: Queued) {
        let has_freed_permit = self.release_connect_permit(permit_holder);
        if has_freed_permit {
            self.start_allowed();
        }
    }
}
