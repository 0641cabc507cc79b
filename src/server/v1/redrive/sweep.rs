//! Selects the runs of a bulk retry, which takes one request for each page of runs.
//!
//! A bulk retry reads the open failures, oldest first, and then each group's runs that wait for their next attempt. Its
//! whole state is in the page token, so any node can continue it. It uses only reads that release 0.4.0 serves.
//!
//! If the receiver is still down, a failure that the first stage has redriven is a waiting run in the second. The bulk
//! retry recognises it, and does not send it again.

use crate::ApiState;
use crate::v1::fires::Wanted;
use crate::v1::reads::failed_read_error;
use crate::v1::redrive::failures::{self, Position, SEARCH_TIME};
use crate::v1::redrive::writes::RunWrites;
use xcron_cluster::router::{Consistency, Cursor, FailedFire, Missing};
use xcron_core::reason::Reason;
use xcron_core::secondary_index::Facet;
use xcron_core::task::{FireKey, LiveFire, Outcome, PeriodRun, Phase, TaskState, TaskView};
use xcron_types::failures::{OmissionCause, RetriedRun, RetryRunsRequest};
use xcron_types::id::{FireId, TaskId};
use xcron_types::json::Timestamp;
use xcron_types::limits::REDRIVES_MAX;

/// The number of runs after which a page ends, unless it is a dry run.
const WRITTEN_PER_PAGE: usize = 250;

/// Where a bulk retry continues.
#[derive(Clone, PartialEq)]
pub(super) enum Stage {
    Failures(Position),
    Waiting(Cursor),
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
    pub(super) next: Option<Stage>,
    pub(super) unreadable_groups: Vec<Missing>,
}

/// An unfinished run that matches the bulk retry's filter.
pub(super) struct Candidate {
    pub(super) task: TaskId,
    pub(super) id: FireId,
    /// Why the run must be left as it is. `None` means that it is to be retried.
    pub(super) omission: Option<OmissionCause>,
    /// The start of a page that begins with this run. Several runs of one task may share it.
    pub(super) resume_at: Stage,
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
    pub(super) async fn read_page(&self, stage: Stage) -> CandidatePage {
        let mut page = CandidatePage::default();
        page.next = match stage {
            Stage::Failures(from) => self.read_failures(&from, &mut page).await,
            Stage::Waiting(from) => self.read_waiting(from, &mut page).await,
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
    fn has_retried(&self, state: &TaskState, run: FireId) -> bool {
        let key = self.writes.idempotency_key_for(run);
        key.is_some_and(|key| state.answer_to(key).is_some())
    }

    fn until_ms(&self) -> u64 {
        self.request.until.map_or(u64::MAX, Timestamp::as_millis)
    }

    /// Adds the unresolved failed runs to the page and, after the last one, the runs that wait for their next attempt.
    /// Returns the start of the next page.
    async fn read_failures(&self, from: &Position, page: &mut CandidatePage) -> Option<Stage> {
        // Stop at the end of the requested range. Also leave out runs that have failed since the bulk retry
        // began, because it may have sent them itself.
        let before_ms = self.began_ms.min(self.until_ms());
        let accept_any_outcome = |_: &Outcome| true;
        let failure_page = failures::search(
            self.api,
            self.filter,
            from,
            before_ms,
            self.page_size(),
            &accept_any_outcome,
        )
        .await;
        page.runs.extend(
            failure_page
                .fires
                .into_iter()
                .map(|fire| self.candidate_from_failure(fire)),
        );
        page.unreadable_groups = failure_page.unreadable_groups;

        match failure_page.next {
            Some(next) => Some(Stage::Failures(next)),
            None => self.read_waiting(Cursor::default(), page).await,
        }
    }

    /// Adds the runs that wait for their next attempt to the page, until it is full, the time is up or a group cannot
    /// be read. Returns the start of the next page, or `None` after the last task.
    async fn read_waiting(&self, mut from: Cursor, page: &mut CandidatePage) -> Option<Stage> {
        let ApiState { tasks, clock, .. } = self.api;
        let deadline = clock.monotonic() + SEARCH_TIME;

        while page.unreadable_groups.is_empty() && clock.monotonic() < deadline {
            let group = from.group;
            // Ask the leader: a replica that is cut off would wrongly report that nothing is waiting.
            let reading = tasks.page_of(
                &self.filter.namespace,
                Some(Facet::Retrying),
                from.clone(),
                Consistency::Linearizable,
            );
            let task_page = match reading.await {
                Ok(task_page) => task_page,
                Err(failed) => {
                    let reason = failed_read_error(failed).message;
                    page.unreadable_groups.push(Missing { group, reason });
                    return Some(Stage::Waiting(from.next_group()));
                }
            };

            for view in task_page.tasks.iter().filter(|view| self.filter.includes_task(view)) {
                for live in view.state.retrying() {
                    page.runs.extend(self.candidate_from_waiting_run(view, live, &from));
                }

                // Continue after this task.
                from = Cursor::behind(group, view.task.id.key());
                if page.runs.len() >= self.page_size() {
                    return Some(Stage::Waiting(from));
                }
            }
            from = task_page.next?;

            // Let other async tasks run, because a read from a group on this node may never yield.
            tokio::task::yield_now().await;
        }
        Some(Stage::Waiting(from))
    }

    /// Turns a failed run into a candidate for the bulk retry. Its `omission` is set if it must not be retried.
    fn candidate_from_failure(&self, failed_run: FailedFire) -> Candidate {
        let resume_at = Stage::Failures(Position::of(&failed_run));
        let FailedFire { task, outcome, .. } = failed_run;

        let omission = if outcome.reason == Reason::WaitingForParent {
            // The run failed because a task that it depends on had not finished its work.
            Some(OmissionCause::Parent)
        } else if outcome.is_count() {
            // This outcome is only a count of old failures. Their runs are no longer stored, so they cannot be retried.
            Some(OmissionCause::TooOld)
        } else if outcome.is_in_doubt() && !self.includes_runs_in_doubt() {
            // The run may have done its work, so the client must ask for its retry explicitly.
            Some(OmissionCause::InDoubt)
        } else {
            None
        };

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

    /// Turns a run that waits for its next attempt into a candidate for the bulk retry. Its `omission` is set if it
    /// must not be retried.
    ///
    /// Returns `None` if the run is not waiting, was due too late for the filter, or has been retried since the bulk
    /// retry began.
    fn candidate_from_waiting_run(
        &self,
        TaskView { task, state }: &TaskView,
        live: &LiveFire,
        from: &Cursor,
    ) -> Option<Candidate> {
        let Phase::Retrying { reason, .. } = live.phase else {
            return None;
        };
        let id = state.run(live.fire).id(task.id.key());
        let last_attempt = state.attempts.iter().rfind(|attempt| attempt.fire == live.fire);

        // Detect a repeat both by time and by idempotency key. The time alone is unreliable because nodes' clocks
        // differ, and the key alone because a task remembers only its latest keys.
        let last_start_ms = last_attempt.map(|last| last.at_ms.saturating_sub(last.took_ms));
        let was_attempted = last_start_ms.is_some_and(|start_ms| start_ms >= self.began_ms);
        let has_key_of_this_retry = self.has_retried(state, id);
        if was_attempted || has_key_of_this_retry || live.fire.due_ms >= self.until_ms() {
            return None;
        }

        let omission = if last_attempt.is_some_and(|last| last.at_ms < self.filter.since_ms) {
            Some(OmissionCause::BeforeSince)
        } else if reason == Reason::HeartbeatLost && !self.includes_runs_in_doubt() {
            // A job that has gone silent may still have done its work.
            Some(OmissionCause::InDoubt)
        } else if state.is_held(live) {
            Some(OmissionCause::Paused)
        } else {
            None
        };

        Some(Candidate {
            task: task.id.clone(),
            id,
            omission,
            resume_at: Stage::Waiting(from.clone()),
            fire: live.fire,
            reason,
            is_waiting: true,
        })
    }
}
