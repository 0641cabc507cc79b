//! Sends a batch, and derives a separate result for each of its runs.
//!
//! The pre-send check, made just before the request is written, confirms for every run that it may still be sent. If
//! any run fails the check, nothing is sent: that run is removed, and the request is rebuilt and signed again.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;

use crate::dispatch::attempt_report::{AttemptReport, NextStep};
use crate::dispatch::fired::{Ended, Fired, Settled};
use crate::dispatch::outcomes::Begun;
use crate::dispatch::{Dispatcher, Queued};
use crate::window::Window;
use xcron_cluster::raft::Group;
use xcron_core::batch::{self, Item};
use xcron_core::due::DueAttempt;
use xcron_core::retry::TargetAnswer;
use xcron_core::task::Captured;
use xcron_outbound::deliver::{Attempt, Batched, Delivered, Extras, MaySend, Reading};
use xcron_types::id::FireId;
use xcron_types::task::Capture;

/// Maximum number of times a batch request is built. It is rebuilt whenever one of its runs fails the check just before
/// sending. After this many builds, the unsent runs are requeued for later.
const BUILDS_MAX: usize = 8;
const TOO_LARGE: u16 = 413;

/// One run of a batch.
pub(super) struct Member {
    begun: Begun,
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

impl Member {
    pub(super) fn new(begun: Begun, task: Box<Fired>, attempt: DueAttempt, next_step: NextStep) -> Self {
        let id = task.state.run(attempt.fire).id(begun.fire.key);
        Self {
            begun,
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
            generation: self.begun.fire.generation,
            body: &self.task.body,
        }
    }

    fn unsent(self, next_step: NextStep) -> (Begun, AttemptReport) {
        (self.begun, AttemptReport::nothing(next_step))
    }
}

impl Dispatcher {
    /// Sends the members in one request, and returns each run's outcome and next step.
    ///
    /// Every run is checked once more just before the request is written. If one fails that check, for example because
    /// its task was deleted, the request is rebuilt without it. Runs that remain unsent are requeued.
    pub(super) async fn send_batch(
        &self,
        permit_holder: Queued,
        mut members: Vec<Member>,
    ) -> Vec<(Begun, AttemptReport)> {
        let parts = &self.0.parts;
        let mut reports = Vec::with_capacity(members.len());
        members.sort_by_key(|member| member.begun.fire.group);

        for _ in 0..BUILDS_MAX {
            let Some(first) = members.first() else { break };
            let is_ready = parts.deliver.is_ready_for(&first.task.id, &first.task.url).await;
            let may_begin = is_ready && !self.0.is_stopping.load(Ordering::SeqCst);

            // Tasks may have changed during that wait.
            reports.extend(self.remove_blocked(&mut members));
            let Some(first) = members.first() else { break };
            let Some(now_ms) = parts.trusted_clock.wall_ms() else {
                break;
            };
            if !may_begin {
                break;
            }

            let (request, reading) = self.build_batch_request(&members, now_ms);
            let batched = reading.batch.clone();
            let extras = Extras {
                reading,
                report_to: None,
            };
            let first_run = (&*first.task, first.attempt);

            let began = parts.clock.monotonic();
            let refused = Arc::default();
            let may_send = self.may_send_all(permit_holder, &members, &refused);
            let ((delivered, captured), learned) =
                self.deliver(permit_holder, first_run, request, extras, may_send).await;

            match delivered {
                Delivered::Ended { answer, is_sent } => {
                    parts.metrics.batches.inc();
                    if self.handle_too_large(permit_holder, &members, answer) {
                        // Make the runs due again at once, so that they form smaller batches.
                        reports.extend(members.into_iter().map(|member| member.unsent(NextStep::Defer(0))));
                        return reports;
                    }

                    let runs = members.len() as u64;
                    let response = (answer, is_sent, learned);
                    let batch_result =
                        self.count_request(permit_holder.target, first_run, response, (began, now_ms), runs);
                    for member in members {
                        reports.push(self.member_report(member, batch_result, batched.as_deref(), captured.as_deref()));
                    }
                    return reports;
                }
                Delivered::Withdrawn => {
                    // Nothing was sent. Remove the runs that failed the pre-send check, and try again with the rest.
                    let mut refusals = std::mem::take(&mut *refused.lock()).into_iter();
                    for member in members.extract_if(.., |_| refusals.next().unwrap_or(true)) {
                        let Begun { fire, group, .. } = &member.begun;
                        let next_step = self.after_withdrawal(group, *fire, (&member.task, member.attempt), learned);
                        reports.push(member.unsent(next_step));
                    }
                }
                Delivered::NotTried(limit) => {
                    self.log_not_tried(limit);
                    break;
                }
            }
        }

        reports.extend(members.into_iter().map(|member| member.unsent(NextStep::Requeue)));
        reports
    }

    /// Removes the runs that may not start now, and returns their next steps. The pre-send check is not enough,
    /// because a connection that fails never reaches that check, and still counts as an attempt.
    fn remove_blocked(&self, members: &mut Vec<Member>) -> Vec<(Begun, AttemptReport)> {
        // `may_fire` checks the group's leader lease. The members are sorted by group, so remembering the latest result
        // avoids repeating that check.
        let mut last_lease_check = None;

        let blocked = members.extract_if(.., |member| {
            let Begun { fire, group, .. } = &member.begun;
            let may_fire = match last_lease_check {
                Some((group_id, may_fire)) if group_id == fire.group => may_fire,
                _ => group.may_fire(),
            };
            last_lease_check = Some((fire.group, may_fire));

            let Err(obstacle) = self.look(*fire, member.attempt, || may_fire) else {
                return false;
            };
            member.next_step = obstacle.next_step(*fire, &member.task.state);
            true
        });

        blocked
            .map(|member| (member.begun, AttemptReport::nothing(member.next_step)))
            .collect()
    }

    /// Returns whether the target rejected a batch of several runs with 413, and remembers a lower size limit if so.
    /// The runs are then requeued for smaller batches without using up an attempt.
    fn handle_too_large(&self, permit_holder: Queued, members: &[Member], answer: TargetAnswer) -> bool {
        let is_too_large = matches!(answer, TargetAnswer::Status { code: TOO_LARGE, .. });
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
            .speeds
            .lock()
            .note_too_large(permit_holder.target, namespace, runs, bytes, now);

        runs > 1
    }

    /// Builds the batch request and the settings for reading its response. `members` must not be empty.
    fn build_batch_request(&self, members: &[Member], now_ms: u64) -> (Attempt, Reading) {
        let mut batch_id = [0; 16];
        self.0.parts.entropy.fill(&mut batch_id);

        // All members have the same URL, method and headers, so the first supplies them.
        let first = &members[0];
        let request = Attempt {
            body: batch::body(members.iter().map(Member::item)).into(),
            fire_id: batch_id.into(),
            needs_own_connection: members.iter().any(|member| member.attempt.attempt > 1),
            ..first.task.request(first.begun.fire, first.attempt, now_ms)
        };
        let reading = self.batch_reading(members);

        let runs = members.iter().map(|member| (&*member.task, member.attempt));
        (self.marked(request, runs), reading)
    }

    /// Combines the members' settings for reading the response.
    fn batch_reading(&self, members: &[Member]) -> Reading {
        let mut secret_headers = Vec::new();
        for member in members {
            secret_headers.extend_from_slice(&member.task.reading.secret_headers);
        }
        secret_headers.sort_unstable();
        secret_headers.dedup();

        // Capture the response if any run may want it. Each run applies its own capture setting afterwards.
        let has_disk_space = self.0.parts.space.takes_more();
        let is_captured = has_disk_space
            && members
                .iter()
                .any(|member| member.task.reading.capture != Capture::Never);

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

    /// Builds the batch's pre-send check, which passes only if every run may be sent. The check stores one flag per
    /// member in `refused`, `true` for those that failed.
    fn may_send_all(&self, permit_holder: Queued, members: &[Member], refused: &Arc<Mutex<Vec<bool>>>) -> MaySend {
        let leadership_of = |member: &Member| (member.begun.fire.group, member.begun.fire.generation);
        let mut groups = Vec::new();
        for chunk in members.chunk_by(|member, next| leadership_of(member) == leadership_of(next)) {
            groups.push(GroupRuns {
                group: chunk[0].begun.group.clone(),
                runs: chunk.iter().map(|member| (member.begun.fire, member.attempt)).collect(),
            });
        }

        let dispatcher = self.clone();
        let refused = refused.clone();
        Box::new(move || {
            // The check runs once the connection is open, which may allow other fires to start.
            if dispatcher.note_connected(permit_holder) {
                dispatcher.start_allowed();
            }

            let mut refused = refused.lock();
            *refused = groups.iter().flat_map(|runs| dispatcher.refusals(runs)).collect();
            !refused.contains(&true)
        })
    }

    /// Runs the pre-send check for one group. Returns `true` for each run that must not be sent, and marks the others
    /// as in flight.
    fn refusals(&self, GroupRuns { group, runs }: &GroupRuns) -> Vec<bool> {
        let parts = &self.0.parts;
        let may_fire = !self.0.is_stopping.load(Ordering::SeqCst) && group.may_fire();
        let now_ms = parts.trusted_clock.wall_ms();

        let check_runs = |window: &mut Window| {
            let mut refusals = Vec::with_capacity(runs.len());
            for (fire, attempt) in runs {
                let is_due = now_ms.is_some_and(|now_ms| now_ms >= attempt.not_before_ms);
                let may_send = may_fire && is_due && window.pass(&fire.ticket(), attempt.fire.due_ms);
                refusals.push(!may_send);
            }
            refusals
        };

        // A node that no longer leads the group has no window for it, and refuses every run.
        let refusals = parts.windows.of(group.id()).with(check_runs);
        refusals.unwrap_or_else(|| vec![true; runs.len()])
    }

    /// Derives one run's outcome from the result of the whole batch request.
    ///
    /// `batched` says which runs the response lists as failed, and `captured` is the response as kept for the history.
    fn member_report(
        &self,
        member: Member,
        batch_result: Ended,
        batched: Option<&Batched>,
        captured: Option<&Captured>,
    ) -> (Begun, AttemptReport) {
        let Member {
            begun,
            task,
            attempt,
            id,
            next_step,
        } = member;

        // A successful response can still reject individual runs in its body.
        let mut result = batch_result;
        let mut rejection = None;
        let mut keeps_response = task.reading.capture != Capture::Never;
        if let TargetAnswer::Status { code, .. } = batch_result.answer {
            if let Some(batched) = batched
                && task.success.includes(code)
            {
                rejection = batched.rejection(id);
            }
            if rejection.is_some() {
                result.answer = batch_result.answer.rejected();
            }
            keeps_response = task.reading.keeps(code, rejection.is_some());
        }

        // Each run stores its own copy of the response, with its own rejection.
        let mut captured = if keeps_response {
            captured.cloned().map(Box::new)
        } else {
            None
        };
        if let Some(Captured::Response { rejection: stored, .. }) = captured.as_deref_mut() {
            *stored = rejection;
        }

        self.count_run(begun.fire.target, (&task, attempt), result);

        let settled = Settled {
            captured,
            ..self.settle(&begun.group, begun.fire, &task, attempt, result)
        };
        let report = AttemptReport {
            may_wait: matches!(next_step, NextStep::Nothing) && task.may_wait(&settled),
            settle: Some(settled),
            ..AttemptReport::nothing(next_step)
        };
        (begun, report)
    }
}
