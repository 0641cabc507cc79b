//! Starts the runs of a task with `overlap: allow` on time, while its earlier requests are still in flight.
//!
//! A schedule normally advances when an attempt is recorded. So if a first attempt outlasts the next due time, the leader
//! first logs that its run has begun. For example, with a run every 2 s and a handler that takes 5 s, each run is logged
//! after 2 s and recorded after 5 s, and three requests are in flight.
//!
//! All these requests share one ticket and one permit. A flow's limits and a namespace's quota count each request, so
//! under those the runs follow each other instead.

use std::time::Duration;

use tokio::task::JoinSet;

use crate::dispatch::attempt_report::NextStep;
use crate::dispatch::loaded_task::{AttemptOutcome, LoadedTask};
use crate::dispatch::outcomes::REVISIT_AT_ONCE;
use crate::dispatch::read::Step;
use crate::dispatch::record::fire_ref;
use crate::dispatch::responses::push_attempt;
use crate::dispatch::{Dispatcher, Queued};
use xcron_cluster::raft::Group;
use xcron_core::due::DueAttempt;
use xcron_core::op::tracking::TrackingOp;
use xcron_core::op::{EncodedOps, Op, Reply};
use xcron_core::task::{FireKey, LiveFire, Phase, TaskState};

/// A run that is already due waits this long for the request before it, so that a quick handler gets a backlog in order.
const HEAD_START_MS: u64 = 250;

type AttemptResult = Result<AttemptOutcome, NextStep>;

/// The requests of one task that are in flight.
struct Flights<'a> {
    dispatcher: &'a Dispatcher,
    group: &'a Group,
    ticket: Queued,
    requests: JoinSet<(FireKey, AttemptResult)>,
    in_flight: Vec<FireKey>,
    /// The run whose request may give the permit back while it is slow.
    permit_holder: Option<FireKey>,
    /// The first attempt that the log does not know of yet, with its task's revision. The schedule waits for it.
    unlogged: Option<(DueAttempt, u32)>,
    /// When another run is due, if that is known.
    next_start_ms: Option<u64>,
}

/// Whether later runs may start while this one is in flight.
pub(super) fn may_overlap(run: Queued, task: &LoadedTask) -> bool {
    // An at-most-once task has one claim at a time, and a long job does not keep its request open.
    let is_plain = !run.is_result && !task.at_most_once && task.job.is_none();
    task.rules.is_concurrent && is_plain
}

/// Whether this node may start runs under the leadership in which `run` began.
fn leads_for(group: &Group, run: Queued) -> bool {
    group.may_fire() && group.generation() == run.generation
}

impl Dispatcher {
    /// Makes an attempt, and those of the task's runs that become due before the last request has ended.
    pub(super) async fn attempt_concurrently(
        &self,
        group: &Group,
        run: Queued,
        task: &LoadedTask,
        attempt: DueAttempt,
    ) -> AttemptResult {
        let mut flights = Flights {
            dispatcher: self,
            group,
            ticket: run,
            requests: JoinSet::new(),
            in_flight: Vec::new(),
            permit_holder: None,
            unlogged: None,
            next_start_ms: None,
        };
        flights.start(Box::new(task.clone()), attempt);

        let mut outcomes = Vec::new();
        let mut failed_step = None;
        while !flights.in_flight.is_empty() {
            let Some(result) = flights.next_result(failed_step.is_none()).await else {
                if flights.start_due_run().await.is_none() {
                    failed_step = Some(NextStep::Requeue);
                }
                continue;
            };

            match result {
                Ok(outcome) if flights.in_flight.is_empty() && outcomes.is_empty() => return Ok(outcome),
                Ok(outcome) => outcomes.push(outcome),
                Err(step) => failed_step = Some(step),
            }

            // After a transfer of leadership, the first outcome tells the new leader that the task is free.
            let may_record = flights.in_flight.is_empty() || leads_for(group, run);
            if !may_record || !self.record_all(group, run, &std::mem::take(&mut outcomes)).await {
                failed_step = Some(NextStep::Requeue);
            }
        }
        Err(failed_step.unwrap_or(REVISIT_AT_ONCE))
    }

    /// Returns `false` if the outcomes may not be in the log.
    async fn record_all(&self, group: &Group, run: Queued, outcomes: &[AttemptOutcome]) -> bool {
        if outcomes.is_empty() {
            return true;
        }

        let mut ops = EncodedOps::default();
        let recorded_count = outcomes
            .iter()
            .take_while(|outcome| push_attempt(&mut ops, outcome))
            .count();
        let Some(replies) = self.propose_with_retries(group, run, &ops).await else {
            return false;
        };

        for reply in replies {
            self.note_reply(run, reply);
        }
        for outcome in &outcomes[..recorded_count] {
            self.tell_settled(group, outcome);
        }
        recorded_count == outcomes.len()
    }
}

impl Flights<'_> {
    fn start(&mut self, mut task: Box<LoadedTask>, attempt: DueAttempt) {
        let state = &task.state;
        if state.live.iter().all(|live| live.fire != attempt.fire) {
            self.unlogged = Some((attempt, state.revision));
        }
        self.in_flight.push(attempt.fire);
        let head_start_end_ms = self.dispatcher.0.parts.trusted_clock.best_ms() + HEAD_START_MS;
        let next_start_ms = self.next_start_of(state, attempt.next_due_ms);
        self.next_start_ms = next_start_ms.map(|at_ms| at_ms.max(head_start_end_ms));

        task.has_permit = *self.permit_holder.get_or_insert(attempt.fire) == attempt.fire;
        let (dispatcher, group, run) = (self.dispatcher.clone(), self.group.clone(), self.ticket);
        self.requests
            .spawn(async move { (attempt.fire, dispatcher.attempt(&group, run, &task, attempt).await) });
    }

    /// The earliest time at which the schedule or a run that is not in flight has something to start.
    fn next_start_of(&self, state: &TaskState, next_due_ms: Option<u64>) -> Option<u64> {
        let scheduled_ms = next_due_ms.map(|due_ms| state.start_ms(FireKey::scheduled(due_ms)));
        let waiting = state.live.iter().filter(|live| !self.in_flight.contains(&live.fire));
        waiting.map(LiveFire::at_ms).chain(scheduled_ms).min()
    }

    /// Waits for the end of a request. Returns `None` instead if another run becomes due first, and `may_start` it.
    async fn next_result(&mut self, may_start: bool) -> Option<AttemptResult> {
        let clock = &self.dispatcher.0.parts.trusted_clock;
        let start_ms = self.next_start_ms.filter(|_| may_start);
        let is_due = async {
            let Some(start_ms) = start_ms else {
                return std::future::pending().await;
            };
            while let wait_ms @ 1.. = start_ms.saturating_sub(clock.best_ms()) {
                tokio::time::sleep(Duration::from_millis(wait_ms)).await;
            }
        };

        let (fire, result) = tokio::select! {
            biased;
            Some(ended) = self.requests.join_next() => ended.expect("an attempt does not panic"),
            () = is_due => return None,
        };

        self.in_flight.retain(|other| *other != fire);
        self.permit_holder.take_if(|holder| *holder == fire);
        self.unlogged.take_if(|(attempt, _)| attempt.fire == fire);
        // The task has room for another run.
        self.next_start_ms.get_or_insert(0);
        Some(result)
    }

    /// Starts the task's next run, if it is due and has room. `None` means that no further run may start.
    async fn start_due_run(&mut self) -> Option<()> {
        let (dispatcher, group, run) = (self.dispatcher, self.group, self.ticket);
        let must_queue = {
            let queues = dispatcher.0.queues.lock();
            queues.has_limits(run.flow()) || queues.is_winding_down()
        };
        if must_queue || !dispatcher.may_start_runs() || !leads_for(group, run) {
            return None;
        }
        self.log_begun_run().await?;

        let task = dispatcher.load_task(group, run).ok()??;
        let mut without_flights = task.clone();
        for live in &mut without_flights.state.live {
            if self.in_flight.contains(&live.fire) {
                live.phase = Phase::Queued { at_ms: u64::MAX };
            }
        }

        match dispatcher.decide_step(group, run, &without_flights).await {
            Step::Due { attempt, .. } if attempt.skip.is_none() => {
                let task = task.requesting(attempt.fire, dispatcher.searches()).await;
                self.start(task, attempt);
            }
            Step::SendNothing(report) if report.outcome.is_none() => {
                let now_ms = dispatcher.0.parts.trusted_clock.best_ms();
                let next_ms = self.next_start_of(&task.state, task.state.next_due_ms);
                self.next_start_ms = next_ms.filter(|at_ms| *at_ms > now_ms);
            }
            // The ordinary path handles these once the requests have ended.
            Step::Due { .. } | Step::SendNothing(_) | Step::ReloadTask => return None,
        }
        Some(())
    }

    /// Lets the schedule advance past the run whose first attempt is in flight.
    async fn log_begun_run(&mut self) -> Option<()> {
        let Some((attempt, revision)) = self.unlogged.take() else {
            return Some(());
        };
        // Skipped due times are recorded with the attempt.
        if attempt.skipped.count() > 0 {
            return None;
        }

        let begin = TrackingOp::Begin(fire_ref(self.ticket, revision, attempt));
        let reply = self.group.propose_waiting(&Op::Tracking(Box::new(begin))).await;
        (reply == Ok(Reply::Done)).then_some(())
    }
}
