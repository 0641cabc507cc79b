//! Sends a batch, and derives a separate result for each of its runs.
//!
//! The pre-send check, made just before the request is written, confirms for every run that it may still be sent. If
//! any run fails the check, nothing is sent: that run is removed, and the request is rebuilt and signed again.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;

use crate::dispatch::attempt_report::{AttemptReport, NextStep};
use crate::dispatch::fired::{Ended, Fired, Settled};
use crate::dispatch::outcomes::{AT_ONCE, ActiveRun};
use crate::dispatch::{Dispatcher, Queued};
use crate::window::Window;
use xcron_cluster::raft::Group;
use xcron_core::batch::{self, Item};
use xcron_core::due::DueAttempt;
use xcron_core::retry::TargetAnswer;
use xcron_core::target::Target;
use xcron_core::task::{BodyFault, Captured};
use xcron_outbound::deliver::{Attempt, Batched, Delivered, Extras, Learned, MaySend, Reading};
use xcron_types::id::{FireId, GroupId};
use xcron_types::task::Capture;

/// Maximum number of times a batch request is built. It is rebuilt whenever one of its runs fails the check just before
/// sending. After this many builds, the unsent runs are requeued for later.
const BUILDS_MAX: usize = 8;
const TOO_LARGE: u16 = 413;

/// One flag per member of a batch, which the pre-send check sets to `true` if that run must not be sent.
type Refusals = Mutex<Vec<bool>>;

/// One run of a batch.
pub(super) struct Member {
    active: ActiveRun,
    task: Box<Fired>,
    attempt: DueAttempt,
    id: FireId,
    /// The task's next step once this run's outcome is recorded.
    next_step: NextStep,
}

/// The runs of a batch that belong to one Raft group. They are checked together just before the request is sent.
struct GroupRuns {
    group: Group,
    runs: Vec<(Queued, DueAttempt)>,
}

/// The HTTP request of a batch, and the means to read its response.
struct BatchRequest {
    request: Attempt,
    response_handling: Extras,
    /// While reading the response, the sender notes here which runs the receiver rejects.
    run_results: Option<Arc<Batched>>,
}

impl Member {
    pub(super) fn new(active: ActiveRun, task: Box<Fired>, attempt: DueAttempt, next_step: NextStep) -> Self {
        let id = task.state.run(attempt.fire).id(active.run.key);
        Self {
            active,
            task,
            attempt,
            id,
            next_step,
        }
    }

    fn item(&self) -> Item<'_> {
        Item {
            id: self.id,
            task: &self.task.id,
            due_ms: self.attempt.fire.due_ms,
            attempt: self.attempt.attempt,
            generation: self.active.run.generation,
            body: &self.task.body,
        }
    }

    fn is_retry(&self) -> bool {
        self.attempt.attempt > 1
    }

    /// The run's Raft group, and the generation of the leadership under which the run was queued.
    fn leadership(&self) -> (GroupId, u64) {
        (self.active.run.group, self.active.run.generation)
    }

    fn unsent(self, next_step: NextStep) -> (ActiveRun, AttemptReport) {
        (self.active, AttemptReport::without_outcome(next_step))
    }
}

impl Dispatcher {
    /// Sends the members in one request, and returns each run's outcome and next step.
    ///
    /// A run can become unsendable while the connection opens, for example because its task is deleted. The request is
    /// then withdrawn, and rebuilt without that run. Runs that remain unsent are requeued.
    ///
    /// `permit_holder` is the run whose concurrency permit the request uses.
    pub(super) async fn send_batch(
        &self,
        permit_holder: Queued,
        mut members: Vec<Member>,
    ) -> Vec<(ActiveRun, AttemptReport)> {
        let parts = &self.0.parts;
        let flow = permit_holder.target;
        let mut reports = Vec::with_capacity(members.len());
        // The checks are made per Raft group, so keep each group's runs together.
        members.sort_by_key(|member| member.active.run.group);

        for _ in 0..BUILDS_MAX {
            let Some(first) = members.first() else { break };
            // This may wait for a DNS lookup.
            let is_ready = parts.deliver.is_ready_for(&first.task.id, &first.task.url).await;
            let node_can_send = is_ready && !self.0.is_stopping.load(Ordering::SeqCst);

            // Tasks may have changed during that wait. Remove their runs even if nothing can be sent, so that they are
            // not requeued with the rest.
            reports.extend(self.remove_blocked_members(&mut members));
            let Some(first) = members.first() else { break };
            let Some(now_ms) = parts.trusted_clock.wall_ms() else {
                break;
            };
            if !node_can_send {
                break;
            }

            let BatchRequest {
                request,
                response_handling,
                run_results,
            } = self.build_batch_request(&members, now_ms);
            let first_run = (&*first.task, first.attempt);

            let began = parts.clock.monotonic();
            let (pre_send_check, refusals) = self.build_pre_send_check(permit_holder, &members);
            let ((delivered, captured), connection_info) = self
                .deliver(permit_holder, first_run, request, response_handling, pre_send_check)
                .await;

            match delivered {
                Delivered::Ended { answer, is_sent } => {
                    parts.metrics.batches.inc();
                    let must_split = self.handle_too_large(flow, &members, answer);
                    if must_split {
                        // Make the runs due again at once, so that they form smaller batches.
                        let due_again = |member: Member| member.unsent(NextStep::Defer(AT_ONCE));
                        reports.extend(members.into_iter().map(due_again));
                        return reports;
                    }

                    let run_count = members.len() as u64;
                    let response = (answer, is_sent, connection_info);
                    let timed_response = self.measure_request(flow, first_run, response, (began, now_ms), run_count);
                    let run_results = run_results.as_deref();
                    for member in members {
                        reports.push(self.member_report(member, timed_response, run_results, captured.as_deref()));
                    }
                    return reports;
                }
                // Nothing was sent, so try again with the runs that passed the check.
                Delivered::Withdrawn => {
                    self.remove_failing_pre_send_check(&mut members, &refusals, connection_info, &mut reports);
                }
                // The obstacle is on this node, so no run has used up an attempt.
                Delivered::NotTried(local_obstacle) => {
                    self.log_not_tried(local_obstacle);
                    break;
                }
            }
        }

        reports.extend(members.into_iter().map(|member| member.unsent(NextStep::Requeue)));
        reports
    }

    /// Removes the runs that failed the pre-send check from `members`, and adds their next steps to `reports`. If the
    /// request was withdrawn before that check, `refusals` is empty and all runs are removed.
    fn remove_failing_pre_send_check(
        &self,
        members: &mut Vec<Member>,
        refusals: &Refusals,
        connection_info: Learned,
        reports: &mut Vec<(ActiveRun, AttemptReport)>,
    ) {
        let mut is_refused = std::mem::take(&mut *refusals.lock()).into_iter();
        for member in members.extract_if(.., |_| is_refused.next().unwrap_or(true)) {
            let ActiveRun { run, group, .. } = &member.active;
            let next_step = self.after_withdrawal(group, *run, (&member.task, member.attempt), connection_info);
            reports.push(member.unsent(next_step));
        }
    }

    /// Removes the runs that may not start now, and returns their next steps. A run may start if its task is unchanged,
    /// it is due by a trusted clock, and this node still leads its Raft group.
    ///
    /// The same is checked again once the connection is open. That alone is not enough, because a failure to connect
    /// already counts as an attempt.
    fn remove_blocked_members(&self, members: &mut Vec<Member>) -> Vec<(ActiveRun, AttemptReport)> {
        // `may_fire` checks the group's leader lease. The members are sorted by group, so remembering the latest result
        // avoids repeating that check.
        let mut last_lease_check = None;

        let blocked = members.extract_if(.., |member| {
            let ActiveRun { run, group, .. } = &member.active;
            let has_lease = match last_lease_check {
                Some((group_id, has_lease)) if group_id == run.group => has_lease,
                _ => group.may_fire(),
            };
            last_lease_check = Some((run.group, has_lease));

            // `look` checks the task and the clock, and asks the closure about the lease.
            match self.look(*run, member.attempt, || has_lease) {
                Ok(_now_ms) => false,
                Err(obstacle) => {
                    member.next_step = obstacle.next_step(*run, &member.task.state);
                    true
                }
            }
        });

        blocked
            .map(|member| (member.active, AttemptReport::without_outcome(member.next_step)))
            .collect()
    }

    /// Adapts the flow's limit on batch size if the receiver has rejected the request with 413 (Content Too Large).
    /// Returns whether the runs should be sent again in smaller batches, which is impossible for a single run.
    fn handle_too_large(&self, flow: Target, members: &[Member], answer: TargetAnswer) -> bool {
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

    /// Builds one HTTP request (an [`Attempt`]) for the due attempts of all `members`, of which there must be at least
    /// one.
    fn build_batch_request(&self, members: &[Member], now_ms: u64) -> BatchRequest {
        // A batch contains several runs, so it is sent under a random id of its own.
        let mut batch_id = [0; 16];
        self.0.parts.entropy.fill(&mut batch_id);

        // All members have the same URL, method and headers, so the first supplies them.
        let first = &members[0];
        let request = Attempt {
            body: batch::body(members.iter().map(Member::item)).into(),
            fire_id: batch_id.into(),
            // Retries avoid pooled connections, which the receiver may be closing at this very moment.
            needs_own_connection: members.iter().any(Member::is_retry),
            ..first.task.request(first.active.run, first.attempt, now_ms)
        };
        let response_rules = self.combined_response_rules(members);

        // After a restore from a backup, a header warns the receiver that it may have seen some of the runs before.
        let runs = members.iter().map(|member| (&*member.task, member.attempt));
        BatchRequest {
            request: self.with_restore_header(request, runs),
            run_results: response_rules.batch.clone(),
            response_handling: Extras {
                reading: response_rules,
                // Only a long job needs a URL to report to.
                report_to: None,
            },
        }
    }

    /// Merges the settings by which each member's task reads a response into one set for the whole batch.
    fn combined_response_rules(&self, members: &[Member]) -> Reading {
        // A header that is secret for any task is secret for the batch.
        let mut secret_headers = Vec::new();
        for member in members {
            secret_headers.extend_from_slice(&member.task.response_rules.secret_headers);
        }
        secret_headers.sort_unstable();
        secret_headers.dedup();

        // Capture the response if any run may want it. Each run applies its own capture setting afterwards.
        let has_disk_space = self.0.parts.space.takes_more();
        let is_captured = has_disk_space
            && members
                .iter()
                .any(|member| member.task.response_rules.capture != Capture::Never);

        // The response may list the ids of failed runs, so its reader must know which runs the request contains.
        let runs = members
            .iter()
            .map(|member| (member.id, member.attempt.fire.trigger, member.attempt.run));
        Reading {
            capture: if is_captured { Capture::Always } else { Capture::Never },
            secret_headers,
            batch: Some(Arc::new(Batched::new(runs.collect()))),
            ..Reading::default()
        }
    }

    /// Builds the check that the sender calls once the connection is open, which passes only if every run may still be
    /// sent. Also returns the list in which the check flags the members that failed.
    ///
    /// `permit_holder` is the run whose concurrency permit the request uses.
    fn build_pre_send_check(&self, permit_holder: Queued, members: &[Member]) -> (MaySend, Arc<Refusals>) {
        let refusals = Arc::new(Refusals::default());
        let mut groups = Vec::new();
        for chunk in members.chunk_by(|member, next| member.leadership() == next.leadership()) {
            groups.push(GroupRuns {
                group: chunk[0].active.group.clone(),
                runs: chunk.iter().map(|member| (member.active.run, member.attempt)).collect(),
            });
        }

        let dispatcher = self.clone();
        let shared_refusals = refusals.clone();
        let check: MaySend = Box::new(move || {
            // On a node that is short of file descriptors, a request holds a second permit until it has connected.
            let has_freed_permit = dispatcher.release_connect_permit(permit_holder);
            if has_freed_permit {
                // Start a queued run that was waiting for that permit.
                dispatcher.start_allowed();
            }

            // Collect one flag per member, in their order: `true` if the run must not be sent.
            let mut refused = shared_refusals.lock();
            *refused = groups
                .iter()
                .flat_map(|runs| dispatcher.refuse_or_mark_in_flight(runs))
                .collect();
            !refused.contains(&true)
        });
        (check, refusals)
    }

    /// Checks one Raft group's runs just before their request is written. Returns `true` for each run that must not be
    /// sent, and marks the others as in flight.
    fn refuse_or_mark_in_flight(&self, GroupRuns { group, runs }: &GroupRuns) -> Vec<bool> {
        let parts = &self.0.parts;
        let node_may_send = !self.0.is_stopping.load(Ordering::SeqCst) && group.may_fire();
        let now_ms = parts.trusted_clock.wall_ms();

        // The window is the group's in-memory schedule. Its `pass` method marks a run as in flight. It returns `false`
        // instead if the run's task has changed or is being deleted.
        let check_runs = |window: &mut Window| {
            let mut refusals = Vec::with_capacity(runs.len());
            for (run, attempt) in runs {
                // No run counts as due while the clock is not trusted.
                let is_due = now_ms.is_some_and(|now_ms| now_ms >= attempt.not_before_ms);
                let is_in_flight = node_may_send && is_due && window.pass(&run.ticket(), attempt.fire.due_ms);
                refusals.push(!is_in_flight);
            }
            refusals
        };

        // A node that no longer leads the group has no window for it, and refuses every run.
        let refusals = parts.windows.of(group.id()).with(check_runs);
        refusals.unwrap_or_else(|| vec![true; runs.len()])
    }

    /// Derives one run's outcome from the result of the whole batch request.
    ///
    /// `run_results` says which runs the response lists as failed, and `captured` is the response as kept for the
    /// history.
    fn member_report(
        &self,
        member: Member,
        batch_result: Ended,
        run_results: Option<&Batched>,
        captured: Option<&Captured>,
    ) -> (ActiveRun, AttemptReport) {
        let Member {
            active,
            task,
            attempt,
            id,
            next_step,
        } = member;

        let rejection = rejection_of_run(&task, id, batch_result.answer, run_results);
        let mut result = batch_result;
        if rejection.is_some() {
            result.answer = batch_result.answer.rejected();
        }
        let captured = response_for_history(&task, batch_result.answer, rejection, captured);

        self.count_run(active.run.target, (&task, attempt), result);

        // The task's retry policy decides whether the run has succeeded, will be retried, or has failed for good.
        let log_record = self.decide_outcome(&active.group, active.run, &task, attempt, result);
        let outcome = Settled { captured, ..log_record };
        // During a burst, writing the outcome to the Raft log may be delayed if the task has nothing more to do.
        let may_delay_write = matches!(next_step, NextStep::Nothing) && task.may_delay_write(&outcome);
        let report = AttemptReport {
            may_delay_write,
            ..AttemptReport::with_outcome(outcome, next_step)
        };
        (active, report)
    }
}

/// Returns why the body of a batch's response fails the run `id`, although the status is a success for its `task`.
/// Returns `None` if the body accepts the run, or if the request as a whole has failed.
fn rejection_of_run(
    task: &Fired,
    id: FireId,
    answer: TargetAnswer,
    run_results: Option<&Batched>,
) -> Option<BodyFault> {
    match answer {
        TargetAnswer::Status { code, .. } if task.success.includes(code) => run_results?.rejection(id),
        _ => None,
    }
}

/// Copies a batch's `captured` response for the history of one run, and notes that run's own `rejection` in the copy.
/// Returns `None` if nothing was captured, or if the task's capture setting does not keep such a response.
fn response_for_history(
    task: &Fired,
    answer: TargetAnswer,
    rejection: Option<BodyFault>,
    captured: Option<&Captured>,
) -> Option<Box<Captured>> {
    let is_kept = match answer {
        TargetAnswer::Status { code, .. } => task.response_rules.keeps(code, rejection.is_some()),
        _ => task.response_rules.capture != Capture::Never,
    };
    if !is_kept {
        return None;
    }

    let mut copy = Box::new(captured?.clone());
    if let Captured::Response { rejection: stored, .. } = &mut *copy {
        *stored = rejection;
    }
    Some(copy)
}
