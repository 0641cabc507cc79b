//! A task's history in full: its finished runs, those in progress, and the responses and reports of their attempts.

pub(super) mod requests;

use serde::{Deserialize, Serialize};

use crate::router::fires::{EndedFire, Fires, receive_attempts, send_attempts};
use xcron_core::reason::Reason;
use xcron_core::task::job::LongJob;
use xcron_core::task::{AttemptDetail, AttemptKey, AttemptRecord, FireKey, LiveFire, Outcome, StoredReport, TaskState};
use xcron_types::limits::{HISTORY_DETAIL_BYTES_MAX, HISTORY_PAGE_OUTCOMES};
use xcron_types::tasks::Fired;

/// The value of the `before` cursor that requests the first page of a history, with the newest runs.
pub const NEWEST: u64 = u64::MAX;

/// When a task was deleted, in milliseconds since the Unix epoch, and whether its callback had been sent by then, if
/// that was recorded.
pub type DeletedAt = (u64, Option<Fired>);

/// A page of a task's history. Sent between nodes, so the format is frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    pub ended: Fires,
    /// The runs in progress, newest first. Empty on all pages but the first.
    pub open: Vec<OpenFire>,
    /// The responses and job reports of attempts. The `u64` is the attempt's end time, which is needed because runs of
    /// two revisions can share an `AttemptKey`.
    details: Vec<(AttemptKey, u64, AttemptDetail)>,
}

/// A run that has had an attempt, but has no outcome yet. Sent between nodes, so the format is frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenFire {
    pub live: LiveFire,
    /// The version of the task's definition from which the run's `webhook-id` header is derived.
    pub revision: u32,
    /// The run's most recent attempts, oldest first.
    #[serde(serialize_with = "send_attempts", deserialize_with = "receive_attempts")]
    pub attempts: Vec<AttemptRecord>,
}

impl From<Fires> for History {
    fn from(ended: Fires) -> Self {
        Self {
            ended,
            ..Self::default()
        }
    }
}

impl History {
    pub fn detail(&self, attempt: &AttemptRecord) -> Option<&AttemptDetail> {
        let mut details = self.details.iter();
        let found = details.find(|(key, at_ms, _)| *key == key_of(attempt) && *at_ms == attempt.at_ms);
        found.map(|(.., detail)| detail)
    }

    /// Builds a history that consists of one unresolved failed run.
    ///
    /// `cause` is the stored response or job report that explains the failure, with the key of its attempt. That
    /// attempt's record may have been pruned, so it is rebuilt from `outcome`.
    pub(super) fn of_open_failure(outcome: Outcome, cause: Option<(AttemptKey, AttemptDetail)>) -> Self {
        let mut history = Self::default();
        let mut attempts = Vec::new();
        if let Some((key, detail)) = cause {
            attempts.push(AttemptRecord {
                reason: outcome.reason,
                is_sent: outcome.is_sent,
                ..placeholder_attempt(key, outcome.at_ms)
            });
            history.details.push((key, outcome.at_ms, detail));
        }

        history.ended.fires.push(EndedFire { outcome, attempts });
        history
    }

    /// Builds a page of a task's history from `ended`, the finished runs before the cursor `before`.
    ///
    /// Adds the runs in progress, and matches each of the `details` (a response or job report) to its attempt. The page
    /// is cut short if the details reach their size limit.
    pub(super) fn new(
        mut ended: Fires,
        state: &TaskState,
        before: u64,
        details: Vec<(AttemptKey, AttemptDetail)>,
    ) -> Self {
        let mut matcher = DetailMatcher {
            state,
            pending_details: details,
            attached_details: Vec::new(),
        };
        matcher.add_heartbeats();

        // Only the first page shows the runs in progress. They are matched on every page all the same, which uses up
        // their details, so that no finished run with the same due time gets them.
        let mut in_progress = runs_in_progress(state);
        matcher.match_runs_in_progress(&mut in_progress);
        if before != NEWEST {
            in_progress.clear();
            matcher.attached_details.clear();
        }

        let finished_runs = &mut ended.fires;
        let runs_that_fit = matcher.match_finished_runs(finished_runs);
        if runs_that_fit < finished_runs.len() {
            finished_runs.truncate(runs_that_fit);
            // A cursor counts outcomes from the task's first, and pages go from the newest to the oldest.
            let page_start = before.min(total_outcomes(state));
            ended.next = Some(page_start.saturating_sub(runs_that_fit as u64));
        }

        Self {
            ended,
            open: in_progress,
            details: matcher.attached_details,
        }
    }
}

/// Counts the outcomes that a task has ever had. The newest are in its state, and the others were moved to stored
/// pages of a fixed size.
fn total_outcomes(state: &TaskState) -> u64 {
    u64::from(state.pages.end) * HISTORY_PAGE_OUTCOMES as u64 + state.outcomes.len() as u64
}

fn key_of(attempt: &AttemptRecord) -> AttemptKey {
    AttemptKey {
        fire: attempt.fire,
        number: attempt.number,
    }
}

/// Returns the task's runs that have started and have no outcome yet, newest first.
fn runs_in_progress(state: &TaskState) -> Vec<OpenFire> {
    let mut runs = Vec::new();
    for live in state.live.iter().rev() {
        if live.attempts == 0 && !live.is_running() {
            continue;
        }

        // A run is keyed by its due time, so a run from before an edit of the task can have the same key. If the key
        // already has an outcome, the attempts up to that outcome belong to that earlier run.
        let run_key = live.fire;
        let earlier_outcome = state.outcomes.iter().rfind(|outcome| outcome.fire == run_key);
        let attempts = state
            .attempts
            .iter()
            .filter(|attempt| attempt.fire == run_key)
            .filter(|attempt| earlier_outcome.is_none_or(|outcome| attempt.at_ms > outcome.at_ms));

        runs.push(OpenFire {
            live: *live,
            // A run keeps its id when the task is edited, so the revision in the id may be older than the task's.
            revision: state.id_revision(run_key),
            attempts: attempts.copied().collect(),
        });
    }
    runs
}

/// Matches a task's stored responses and job reports to its attempts. Runs are processed newest first.
struct DetailMatcher<'a> {
    state: &'a TaskState,
    pending_details: Vec<(AttemptKey, AttemptDetail)>,
    attached_details: Vec<(AttemptKey, u64, AttemptDetail)>,
}

impl DetailMatcher<'_> {
    /// Adds each running job's latest heartbeat to `pending_details`, the responses and reports that have yet to be
    /// attached to their attempts. The stored details lack heartbeats, which are kept in the task's state.
    fn add_heartbeats(&mut self) {
        for (live, job) in self.state.running_jobs() {
            let key = AttemptKey {
                fire: live.fire,
                number: live.attempts,
            };
            let mut detail = match self
                .pending_details
                .iter()
                .position(|(stored_key, _)| *stored_key == key)
            {
                Some(index) => self.pending_details.remove(index).1,
                None => AttemptDetail::default(),
            };

            detail.report = heartbeat(job);
            self.pending_details.push((key, detail));
        }
    }

    fn match_runs_in_progress(&mut self, runs: &mut [OpenFire]) {
        for run in runs {
            self.attach_details_of(run.live.fire, &mut run.attempts);
        }
    }

    /// Attaches the details of `runs` until they reach the size limit of a page. Returns the number of runs that fit.
    fn match_finished_runs(&mut self, runs: &mut [EndedFire]) -> usize {
        for (matched_runs, run) in runs.iter_mut().enumerate() {
            // Keep at least one run, so that paging always advances.
            if matched_runs > 0 && self.bytes() >= HISTORY_DETAIL_BYTES_MAX {
                return matched_runs;
            }
            if run.outcome.attempts > 0 {
                self.attach_details_of(run.outcome.fire, &mut run.attempts);
            }
        }
        runs.len()
    }

    /// Attaches one run's details (the stored HTTP responses and job reports) to its attempts.
    ///
    /// An attempt that is known only from its job's reports is added to `run_attempts`. This happens when the leader
    /// died before it could record the response.
    fn attach_details_of(&mut self, run: FireKey, run_attempts: &mut Vec<AttemptRecord>) {
        let attempts_of_all_runs = &self.state.attempts;
        for (key, detail) in self.pending_details.extract_if(.., |(key, _)| key.fire == run) {
            let recorded = run_attempts.iter().rfind(|attempt| attempt.number == key.number);
            let recorded_ms = recorded.map(|attempt| attempt.at_ms);

            // Runs from before and after an edit can share a due time, and so a key. Only their end times tell such
            // attempts apart. The detail belongs to the newest, and is discarded if that is another run's.
            let newest = attempts_of_all_runs.iter().rfind(|attempt| key_of(attempt) == key);
            let belongs_to_other_run = newest.is_some_and(|newest| recorded_ms != Some(newest.at_ms));
            if belongs_to_other_run {
                continue;
            }

            if let Some(at_ms) = recorded_ms {
                self.attached_details.push((key, at_ms, detail));
            } else if let Some(report) = detail.report.as_ref().or(detail.late_report.as_ref()) {
                let at_ms = report.at_ms;
                let index = run_attempts.partition_point(|attempt| attempt.number < key.number);
                run_attempts.insert(index, placeholder_attempt(key, at_ms));
                self.attached_details.push((key, at_ms, detail));
            }
        }
    }

    fn bytes(&self) -> usize {
        self.attached_details.iter().map(|(.., detail)| detail.bytes()).sum()
    }
}

fn heartbeat(job: &LongJob) -> Option<StoredReport> {
    Some(StoredReport {
        at_ms: job.heard_ms?,
        has_succeeded: None,
        progress: job.progress,
        message: job.message.clone(),
        output: String::new(),
    })
}

fn placeholder_attempt(key: AttemptKey, at_ms: u64) -> AttemptRecord {
    AttemptRecord {
        fire: key.fire,
        number: key.number,
        at_ms,
        took_ms: 0,
        node: 0,
        generation: 0,
        reason: Reason::Unknown,
        is_sent: true,
        log_index: 0,
    }
}

#[cfg(test)]
mod tests;
