//! Selects the runs of a bulk retry, which takes one request for each page of runs.
//!
//! A bulk retry reads the open failures, oldest first, and then each group's runs that wait for their next attempt. Its
//! whole state is in the page token, so any node can continue it.
//!
//! If the receiver is still down, a failure that the first stage has redriven is a waiting run in the second. The bulk
//! retry recognises it, and does not send it again.

use crate::ApiState;
use crate::v1::fires::Wanted;
use crate::v1::reads::failed_read_error;
use crate::v1::redrive::failures::{self, FailurePage, FailurePosition, SEARCH_TIME};
use crate::v1::redrive::writes::RunWrites;
use xcron_cluster::router::{Consistency, Cursor, FailedFire, Missing, Page};
use xcron_core::reason::Reason;
use xcron_core::secondary_index::IndexTerm;
use xcron_core::task::{AttemptRecord, FireKey, LiveFire, PeriodRun, Phase, TaskState, TaskView};
use xcron_types::failures::{OmissionCause, RetriedRun, RetryRunsRequest};
use xcron_types::id::{FireId, TaskId};
use xcron_types::json::Timestamp;
use xcron_types::limits::REDRIVES_MAX;

/// The number of runs after which a page ends, unless it is a dry run.
const WRITTEN_PER_PAGE: usize = 250;

/// Where a bulk retry continues.
#[derive(Clone, PartialEq)]
pub(super) enum ResumePoint {
    /// In the first stage, which reads the failed runs.
    InFailures(FailurePosition),
    /// In the second stage, which reads the tasks whose runs wait for their next attempt.
    InWaitingRuns(Cursor),
}

pub(super) struct BulkRetry<'a> {
    pub(super) api: &'a ApiState,
    pub(super) request: &'a RetryRunsRequest,
    pub(super) filter: &'a Wanted,
    pub(super) writes: &'a RunWrites,
    /// When the bulk retry's first request arrived. A run that was attempted since then needs no retry.
    pub(super) began_ms: u64,
}

#[derive(Default)]
pub(super) struct CandidatePage {
    pub(super) runs: Vec<Candidate>,
    pub(super) next: Option<ResumePoint>,
    pub(super) unreadable_groups: Vec<Missing>,
}

/// An unfinished run that matches the bulk retry's filter.
pub(super) struct Candidate {
    pub(super) task: TaskId,
    pub(super) id: FireId,
    /// Why the run must be left as it is. `None` means that it is to be retried.
    pub(super) omission: Option<OmissionCause>,
    /// The start of a page that begins with this run. Several runs of one task may share it.
    pub(super) resume_at: ResumePoint,
    fire: FireKey,
    reason: Reason,
    is_waiting: bool,
}

impl Candidate {
    pub(super) fn to_response(&self) -> RetriedRun {
        let mut run = RetriedRun::default();
        self.task.id().clone_into(&mut run.task);
        run.fire_id = self.id.to_string();
        run.due_at = Timestamp::from_millis(self.fire.due_ms);
        run.reason = self.reason.name().into_owned();
        run.waiting = self.is_waiting;
        run.period = self.fire.trigger.period().map(PeriodRun::label);
        run
    }
}

impl BulkRetry<'_> {
    pub(super) async fn read_page(&self, start: ResumePoint) -> CandidatePage {
        let mut page = CandidatePage::default();
        page.next = match start {
            ResumePoint::InFailures(from) => self.read_failures(&from, &mut page).await,
            ResumePoint::InWaitingRuns(from) => {
                let next_task = self.read_waiting(from, &mut page).await;
                next_task.map(ResumePoint::InWaitingRuns)
            }
        };
        page
    }

    fn page_size(&self) -> usize {
        if self.request.dry_run {
            REDRIVES_MAX
        } else {
            WRITTEN_PER_PAGE
        }
    }

    fn includes_runs_in_doubt(&self) -> bool {
        self.request.in_doubt
    }

    /// Whether the task remembers the idempotency key with which this bulk retry retries the run.
    fn remembers_retry_key(&self, state: &TaskState, run: FireId) -> bool {
        let key = self.writes.idempotency_key_for(run);
        key.is_some_and(|key| state.answer_to(key).is_some())
    }

    fn until_ms(&self) -> u64 {
        self.request.until.map_or(u64::MAX, Timestamp::as_millis)
    }

    /// Adds the unresolved failed runs to the page and, after the last one, the runs that wait for their next attempt.
    /// Returns where the next page starts, or `None` if there is nothing more.
    async fn read_failures(&self, from: &FailurePosition, page: &mut CandidatePage) -> Option<ResumePoint> {
        let found = self.search_failures(from).await;
        let candidates = found
            .failures
            .into_iter()
            .map(|failure| self.candidate_from_failure(failure));
        page.runs.extend(candidates);
        page.unreadable_groups = found.unreadable_groups;

        if let Some(next_failure) = found.next {
            return Some(ResumePoint::InFailures(next_failure));
        }

        let first_task = Cursor::default();
        let next_task = self.read_waiting(first_task, page).await;
        next_task.map(ResumePoint::InWaitingRuns)
    }

    /// Finds one page of the unresolved failed runs that match the filter.
    async fn search_failures(&self, from: &FailurePosition) -> FailurePage {
        // Leave out runs that have failed since the bulk retry began, because it may have sent them itself.
        let before_ms = self.began_ms;
        // The search cannot stop at `until`, because a range of failures is listed under its last one.
        let is_before_until = |failure: &FailedFire| failure.outcome.at_ms < self.until_ms();
        failures::search(
            self.api,
            self.filter,
            from,
            before_ms,
            self.page_size(),
            &is_before_until,
        )
        .await
    }

    /// Adds the runs that wait for their next attempt to the page, until it is full, the time is up or a group cannot
    /// be read. Returns the position of the next task to read, or `None` after the last task.
    async fn read_waiting(&self, mut from: Cursor, page: &mut CandidatePage) -> Option<Cursor> {
        let clock = &self.api.clock;
        let deadline = clock.monotonic() + SEARCH_TIME;

        // `page` may come with unreadable groups from an earlier search. Then nothing more is read.
        while page.unreadable_groups.is_empty() && clock.monotonic() < deadline {
            let found = match self.read_tasks_with_waiting_runs(&from).await {
                Ok(found) => found,
                Err(unreadable_group) => {
                    page.unreadable_groups.push(unreadable_group);
                    // The response reports this group as unreadable, and the next page skips the rest of it.
                    return Some(from.next_group());
                }
            };

            let next_task_if_page_is_full = self.add_waiting_runs(&found.tasks, from, page);
            if next_task_if_page_is_full.is_some() {
                return next_task_if_page_is_full;
            }

            let Some(next_task) = found.next else {
                // All groups have been read to their end.
                return None;
            };
            from = next_task;

            // Let other async tasks run, because a read from a group on this node may never yield.
            tokio::task::yield_now().await;
        }
        Some(from)
    }

    /// Reads the next few tasks of one Raft group that have runs waiting for a retry. The error describes the group.
    async fn read_tasks_with_waiting_runs(&self, from: &Cursor) -> Result<Page, Missing> {
        let index = Some(IndexTerm::Retrying);
        // Ask the leader: a replica that is cut off would wrongly report that nothing is waiting.
        let consistency = Consistency::Linearizable;
        let reading = self
            .api
            .tasks
            .page_of(&self.filter.namespace, index, from.clone(), consistency);

        reading.await.map_err(|failed| Missing {
            group: from.group,
            reason: failed_read_error(failed).message,
        })
    }

    /// Adds the waiting runs of those `tasks` that match the filter to the page. `start` is the position at which the
    /// tasks were read. If the page becomes full, stops there and returns the position of the next task.
    fn add_waiting_runs(&self, tasks: &[TaskView], start: Cursor, page: &mut CandidatePage) -> Option<Cursor> {
        let mut position = start;
        for view in tasks.iter().filter(|view| self.filter.includes_task(view)) {
            for run in view.state.retrying() {
                page.runs.extend(self.candidate_from_waiting_run(view, run, &position));
            }

            position = Cursor::behind(position.group, view.task.id.key());
            if page.runs.len() >= self.page_size() {
                return Some(position);
            }
        }
        None
    }

    /// Turns a failed run into a candidate for the bulk retry. Its `omission` is set if it must not be retried.
    fn candidate_from_failure(&self, failed_run: FailedFire) -> Candidate {
        let resume_at = ResumePoint::InFailures(FailurePosition::of(&failed_run));
        let FailedFire {
            task,
            outcome,
            retry_rules,
            ..
        } = failed_run;
        let omission = retry_rules.omission(&outcome, self.includes_runs_in_doubt(), self.api.clock.wall_ms());

        Candidate {
            id: outcome.run().id(task.key()),
            task,
            omission,
            resume_at,
            fire: outcome.fire,
            reason: outcome.reason,
            is_waiting: false,
        }
    }

    /// Turns a run that waits for its next attempt into a candidate for the bulk retry. `task_position` is the cursor
    /// of the run's task, from which a later request can resume.
    ///
    /// Returns `None` if the run is not waiting, was due at or after the request's `until`, or has been retried since
    /// the bulk retry began.
    fn candidate_from_waiting_run(
        &self,
        TaskView { task, state }: &TaskView,
        run: &LiveFire,
        task_position: &Cursor,
    ) -> Option<Candidate> {
        let Phase::Retrying { reason, .. } = run.phase else {
            return None;
        };

        // The key identifies the run within its task. The id identifies it to clients.
        let run_key = run.fire;
        let run_id = state.run(run_key).id(task.id.key());
        let last_attempt = state.attempts.iter().rfind(|attempt| attempt.fire == run_key);

        if self.was_retried_already(state, run_id, last_attempt) || run_key.due_ms >= self.until_ms() {
            return None;
        }

        Some(Candidate {
            task: task.id.clone(),
            id: run_id,
            // If this is set, as for a paused task, the run is reported as left out instead of being retried.
            omission: self.cause_to_omit_waiting_run(state, run, reason, last_attempt),
            resume_at: ResumePoint::InWaitingRuns(task_position.clone()),
            fire: run_key,
            reason,
            is_waiting: true,
        })
    }

    /// Whether a run has been retried since the bulk retry began.
    ///
    /// This checks both the time and the idempotency key. The time alone is unreliable because nodes' clocks differ,
    /// and the key alone because a task remembers only its latest keys.
    fn was_retried_already(&self, state: &TaskState, run_id: FireId, last_attempt: Option<&AttemptRecord>) -> bool {
        let last_start_ms = last_attempt.map(|last| last.at_ms.saturating_sub(last.took_ms));
        let was_attempted = last_start_ms.is_some_and(|start_ms| start_ms >= self.began_ms);
        was_attempted || self.remembers_retry_key(state, run_id)
    }

    /// Returns why the bulk retry must leave out a run that waits for its next attempt, or `None` if it may retry it.
    fn cause_to_omit_waiting_run(
        &self,
        state: &TaskState,
        run: &LiveFire,
        last_failure_reason: Reason,
        last_attempt: Option<&AttemptRecord>,
    ) -> Option<OmissionCause> {
        if last_attempt.is_some_and(|last| last.at_ms < self.filter.since_ms) {
            return Some(OmissionCause::BeforeSince);
        }
        // A job that has gone silent may still have done its work.
        if last_failure_reason == Reason::HeartbeatLost && !self.includes_runs_in_doubt() {
            return Some(OmissionCause::InDoubt);
        }
        let is_held_by_paused_task = state.is_held(run);
        is_held_by_paused_task.then_some(OmissionCause::Paused)
    }
}
