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
const ROUNDS_MAX: usize = 8;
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
struct Checked {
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
    /// Sends the members in one request, and returns each run's outcome and next step. `holder` is the fire that holds
    /// the concurrency permit.
    pub(super) async fn send_batch(&self, holder: Queued, mut members: Vec<Member>) -> Vec<(Begun, AttemptReport)> {
        let (parts, mut ended) = (&self.0.parts, Vec::with_capacity(members.len()));
        members.sort_by_key(|member| member.begun.fire.group);
        for _ in 0..ROUNDS_MAX {
            let Some(first) = members.first() else { break };
            let is_ready = parts.deliver.is_ready_for(&first.task.id, &first.task.url).await;
            let may_begin = is_ready && !self.0.is_stopping.load(Ordering::SeqCst);
            ended.extend(self.remove_blocked(&mut members));
            let Some(first) = members.first() else { break };
            let Some(now_ms) = parts.trusted_clock.wall_ms().filter(|_| may_begin) else {
                break;
            };
            let (request, reading) = self.compose(&members, now_ms);
            let (batched, refused) = (reading.batch.clone(), Arc::default());
            let (began, may_send) = (parts.clock.monotonic(), self.may_send_all(holder, &members, &refused));
            let (of, report_to) = ((&*first.task, first.attempt), None);
            let (exchanged, learned) = self
                .deliver(holder, of, request, Extras { reading, report_to }, may_send)
                .await;
            match exchanged {
                (Delivered::Ended { answer, is_sent }, captured) => {
                    parts.metrics.batches.inc();
                    if self.must_split(holder, &members, answer) {
                        ended.extend(members.into_iter().map(|member| member.unsent(NextStep::Defer(0))));
                        return ended;
                    }
                    let runs = members.len() as u64;
                    let all = self.count_request(holder.target, of, (answer, is_sent, learned), (began, now_ms), runs);
                    let result = |member| self.result(member, all, batched.as_deref(), captured.as_deref());
                    ended.extend(members.into_iter().map(result));
                    return ended;
                }
                (Delivered::Withdrawn, _) => {
                    let mut refused = std::mem::take(&mut *refused.lock()).into_iter();
                    for member in members.extract_if(.., |_| refused.next().unwrap_or(true)) {
                        let Begun { fire, group, .. } = &member.begun;
                        let next_step = self.after_withdrawal(group, *fire, (&member.task, member.attempt), learned);
                        ended.push(member.unsent(next_step));
                    }
                }
                (Delivered::NotTried(limit), _) => {
                    self.log_not_tried(limit);
                    break;
                }
            }
        }
        ended.extend(members.into_iter().map(|member| member.unsent(NextStep::Requeue)));
        ended
    }

    /// Removes the runs that may not start now, and returns their next steps. The pre-send check is not enough,
    /// because a connection that fails never reaches that check, and still counts as an attempt.
    fn remove_blocked(&self, members: &mut Vec<Member>) -> Vec<(Begun, AttemptReport)> {
        // The members are sorted by group, so remembering one group's result checks each lease only once.
        let mut checked = None;
        let blocked = members.extract_if(.., |member| {
            let Begun { fire, group, .. } = &member.begun;
            checked.take_if(|(id, _)| *id != fire.group);
            let (_, may_fire) = *checked.get_or_insert_with(|| (fire.group, group.may_fire()));
            let Err(blocked) = self.look(*fire, member.attempt, || may_fire) else {
                return false;
            };
            member.next_step = blocked.next_step(*fire, &member.task.state);
            true
        });
        blocked
            .map(|member| (member.begun, AttemptReport::nothing(member.next_step)))
            .collect()
    }

    /// Returns whether the target rejected a batch of several runs with 413, and remembers a lower size limit if so.
    /// The runs are then requeued for smaller batches without using up an attempt.
    fn must_split(&self, holder: Queued, members: &[Member], answer: TargetAnswer) -> bool {
        let is_refused = matches!(answer, TargetAnswer::Status { code: TOO_LARGE, .. })
            && members.iter().all(|member| !member.task.success.includes(TOO_LARGE));
        if is_refused {
            let bytes = members
                .iter()
                .map(|member| batch::item_bytes(&member.task.id, &member.task.body))
                .sum();
            let (namespace, now) = (members[0].task.id.namespace(), self.0.parts.clock.monotonic());
            self.0
                .speeds
                .lock()
                .note_too_large(holder.target, namespace, (members.len(), bytes), now);
        }
        is_refused && members.len() > 1
    }

    /// Builds the batch request and the settings for reading its response. `members` must not be empty.
    fn compose(&self, members: &[Member], now_ms: u64) -> (Attempt, Reading) {
        let (first, mut id) = (&members[0], [0; 16]);
        self.0.parts.entropy.fill(&mut id);
        let request = Attempt {
            body: batch::body(members.iter().map(Member::item)).into(),
            fire_id: id.into(),
            needs_own_connection: members.iter().any(|member| member.attempt.attempt > 1),
            ..first.task.request(first.begun.fire, first.attempt, now_ms)
        };
        let readings = || members.iter().map(|member| &member.task.reading);
        let mut secret_headers: Vec<String> = readings().flat_map(|own| own.secret_headers.clone()).collect();
        secret_headers.sort_unstable();
        secret_headers.dedup();
        let run = |member: &Member| (member.id, member.attempt.fire.trigger, member.attempt.run);
        // Capture the response if any run may want it. Each run applies its own capture setting afterwards.
        let is_kept = self.0.parts.space.takes_more() && readings().any(|own| own.capture != Capture::Never);
        let reading = Reading {
            capture: if is_kept { Capture::Always } else { Capture::Never },
            secret_headers,
            batch: Some(Arc::new(Batched::new(members.iter().map(run).collect()))),
            ..Reading::default()
        };
        (
            self.marked(request, members.iter().map(|member| (&*member.task, member.attempt))),
            reading,
        )
    }

    /// Builds the batch's pre-send check, which passes only if every run may be sent. The check stores one flag per
    /// member in `refused`, `true` for those that failed.
    fn may_send_all(&self, holder: Queued, members: &[Member], refused: &Arc<Mutex<Vec<bool>>>) -> MaySend {
        let of_groups = members.chunk_by(|one, next| {
            let (one, next) = (one.begun.fire, next.begun.fire);
            (one.group, one.generation) == (next.group, next.generation)
        });
        let checked = |members: &[Member]| Checked {
            group: members[0].begun.group.clone(),
            runs: members
                .iter()
                .map(|member| (member.begun.fire, member.attempt))
                .collect(),
        };
        let (dispatcher, refused, groups) = (
            self.clone(),
            refused.clone(),
            of_groups.map(checked).collect::<Vec<_>>(),
        );
        Box::new(move || {
            if dispatcher.note_connected(holder) {
                dispatcher.start_allowed();
            }
            let mut refused = refused.lock();
            *refused = groups.iter().flat_map(|of_group| dispatcher.refuse(of_group)).collect();
            !refused.contains(&true)
        })
    }

    /// Runs the pre-send check for one group. Returns `true` for each run that must not be sent, and marks the others
    /// as in flight.
    fn refuse(&self, Checked { group, runs }: &Checked) -> Vec<bool> {
        let may_fire = !self.0.is_stopping.load(Ordering::SeqCst) && group.may_fire();
        let now_ms = self.0.parts.trusted_clock.wall_ms().filter(|_| may_fire);
        let pass = |window: &mut Window| {
            let is_refused = |(fire, attempt): &(Queued, DueAttempt)| {
                now_ms < Some(attempt.not_before_ms) || !window.pass(&fire.ticket(), attempt.fire.due_ms)
            };
            runs.iter().map(is_refused).collect()
        };
        (self.0.parts.windows.of(group.id()).with(pass)).unwrap_or_else(|| vec![true; runs.len()])
    }

    /// Derives one run's outcome from `all`, the result of the whole batch request.
    fn result(
        &self,
        member: Member,
        all: Ended,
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
        let (mut ended, mut rejection, mut is_kept) = (all, None, task.reading.capture != Capture::Never);
        if let TargetAnswer::Status { code, .. } = all.answer {
            rejection = batched
                .filter(|_| task.success.includes(code))
                .and_then(|batched| batched.rejection(id));
            ended.answer = rejection.map_or(all.answer, |_| all.answer.rejected());
            is_kept = task.reading.keeps(code, rejection.is_some());
        }
        let mut captured = captured.filter(|_| is_kept).cloned().map(Box::new);
        if let Some(Captured::Response { rejection: own, .. }) = captured.as_deref_mut() {
            *own = rejection;
        }
        self.count_run(begun.fire.target, (&task, attempt), ended);
        let settled = Settled {
            captured,
            ..self.settle(&begun.group, begun.fire, &task, attempt, ended)
        };
        let report = AttemptReport {
            may_wait: matches!(next_step, NextStep::Nothing) && task.may_wait(&settled),
            settle: Some(settled),
            ..AttemptReport::nothing(next_step)
        };
        (begun, report)
    }
}
