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
    /// `failed_attempt` has the key of the attempt that explains the failure, and its stored response or job report.
    /// That attempt's record may have been pruned, so it is rebuilt from `outcome`.
    pub(super) fn of_open_failure(outcome: Outcome, failed_attempt: Option<(AttemptKey, AttemptDetail)>) -> Self {
        let mut history = Self::default();
        let mut attempts = Vec::new();
        if let Some((key, detail)) = failed_attempt {
            attempts.push(AttemptRecord {
                reason: outcome.reason,
                is_sent: outcome.is_sent,
                ..placeholder_attempt(key, outcome.at_ms)
            });
            let attempt_ended_ms = outcome.at_ms;
            history.details.push((key, attempt_ended_ms, detail));
        }

        let finished_runs = &mut history.ended.fires;
        finished_runs.push(EndedFire { outcome, attempts });
        history
    }

    /// Builds a page of a task's history from `finished`, the page's finished runs. `page_cursor` is the position in
    /// the history at which they were read, or `NEWEST` for the first page. That page also lists the runs in
    /// progress.
    ///
    /// `details` are the stored HTTP responses and job reports, which are attached to their attempts. The page is cut
    /// short if they reach their size limit.
    pub(super) fn new(
        mut finished: Fires,
        state: &TaskState,
        page_cursor: u64,
        details: Vec<(AttemptKey, AttemptDetail)>,
    ) -> Self {
        let mut matcher = DetailMatcher::new(state, details);

        let is_first_page = page_cursor == NEWEST;
        let in_progress = if is_first_page {
            matcher.match_runs_in_progress()
        } else {
            // If these details were kept, a finished run with the same due time could get them.
            matcher.discard_details_of_runs_in_progress();
            Vec::new()
        };

        let finished_runs = &mut finished.fires;
        let runs_that_fit = matcher.match_finished_runs(finished_runs);
        if runs_that_fit < finished_runs.len() {
            finished_runs.truncate(runs_that_fit);
            finished.next = Some(next_page_cursor(state, page_cursor, runs_that_fit));
        }

        Self {
            ended: finished,
            open: in_progress,
            details: matcher.attached_details,
        }
    }
}

/// Returns the cursor that follows a page of `runs_listed` runs, which was read at the cursor `before`.
///
/// A cursor is the number of older outcomes that remain to be listed. For example, if a task has 100 outcomes and the
/// first page lists the newest 30, the next cursor is 70.
fn next_page_cursor(state: &TaskState, before: u64, runs_listed: usize) -> u64 {
    let remaining_before_page = before.min(total_outcomes(state));
    remaining_before_page.saturating_sub(runs_listed as u64)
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
    let runs_without_outcome = &state.live;
    runs_without_outcome
        .iter()
        .rev()
        .filter(|run| has_started(run))
        .map(|run| history_entry_of(state, run))
        .collect()
}

/// Whether a run has made an attempt, or is running as a job.
fn has_started(run: &LiveFire) -> bool {
    run.attempts > 0 || run.is_running()
}

/// Describes a run in progress for the task's history. The run itself only counts its attempts, so their records are
/// looked up in the task's `state`.
fn history_entry_of(state: &TaskState, run: &LiveFire) -> OpenFire {
    let run_key = run.fire;
    OpenFire {
        live: *run,
        // A run keeps its id when the task is edited, so the revision in the id may be older than the task's.
        revision: state.id_revision(run_key),
        attempts: attempts_of_run_in_progress(state, run_key),
    }
}

/// Returns the recorded attempts of the run in progress that has the key `run`.
///
/// A run's key is its due time, so a run that finished before the task was edited can have the same key. The attempts
/// up to that earlier run's outcome are left out.
fn attempts_of_run_in_progress(state: &TaskState, run: FireKey) -> Vec<AttemptRecord> {
    let earlier_outcome = state.outcomes.iter().rfind(|outcome| outcome.fire == run);
    let attempts = state
        .attempts
        .iter()
        .filter(|attempt| attempt.fire == run)
        .filter(|attempt| earlier_outcome.is_none_or(|outcome| attempt.at_ms > outcome.at_ms));
    attempts.copied().collect()
}

/// Whether the detail that is stored under `key` belongs to another run than the one whose attempt ended at `ended_ms`.
/// `ended_ms` is `None` if that run has no record of the attempt.
///
/// Runs from before and after an edit of the task can have the same due time, and so the same attempt keys. The stored
/// detail is always that of the newest attempt with the key.
fn is_detail_of_other_run(state: &TaskState, key: AttemptKey, ended_ms: Option<u64>) -> bool {
    let newest_attempt = state.attempts.iter().rfind(|attempt| key_of(attempt) == key);
    newest_attempt.is_some_and(|newest| ended_ms != Some(newest.at_ms))
}

/// Matches a task's stored responses and job reports to its attempts. Runs are processed newest first.
struct DetailMatcher<'a> {
    state: &'a TaskState,
    pending_details: Vec<(AttemptKey, AttemptDetail)>,
    attached_details: Vec<(AttemptKey, u64, AttemptDetail)>,
}

impl<'a> DetailMatcher<'a> {
    fn new(state: &'a TaskState, stored_details: Vec<(AttemptKey, AttemptDetail)>) -> Self {
        let mut matcher = Self {
            state,
            pending_details: stored_details,
            attached_details: Vec::new(),
        };
        matcher.add_heartbeats();
        matcher
    }

    /// Sets each running job's latest heartbeat as the report in the detail of its current attempt. The stored details
    /// lack heartbeats, because those are kept in the task's state.
    fn add_heartbeats(&mut self) {
        for (run, job) in self.state.running_jobs() {
            let current_attempt = AttemptKey {
                fire: run.fire,
                number: run.attempts,
            };
            let mut detail = self.take_pending_detail(current_attempt).unwrap_or_default();
            detail.report = heartbeat(job);
            self.pending_details.push((current_attempt, detail));
        }
    }

    fn take_pending_detail(&mut self, attempt: AttemptKey) -> Option<AttemptDetail> {
        let index = self.pending_details.iter().position(|(key, _)| *key == attempt)?;
        let (_, detail) = self.pending_details.remove(index);
        Some(detail)
    }

    /// Attaches the details of the task's runs in progress, and returns those runs.
    fn match_runs_in_progress(&mut self) -> Vec<OpenFire> {
        let mut runs = runs_in_progress(self.state);
        for run in &mut runs {
            self.attach_details_of(run.live.fire, &mut run.attempts);
        }
        runs
    }

    /// Discards the details of the task's runs in progress, for a page that does not show those runs. Otherwise a
    /// finished run with the same due time could get their details.
    fn discard_details_of_runs_in_progress(&mut self) {
        for run in runs_in_progress(self.state) {
            let run_key = run.live.fire;
            self.pending_details.retain(|(attempt, _)| attempt.fire != run_key);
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

    /// Moves one run's details, the stored HTTP responses and job reports, from `pending_details` to
    /// `attached_details`, and discards those that fit none of its attempts. Adds a placeholder to `run_attempts` for
    /// an attempt that has a report but no record.
    fn attach_details_of(&mut self, run_key: FireKey, run_attempts: &mut Vec<AttemptRecord>) {
        let is_of_this_run = |(attempt_key, _): &mut (AttemptKey, AttemptDetail)| attempt_key.fire == run_key;
        for (attempt_key, detail) in self.pending_details.extract_if(.., is_of_this_run) {
            let attempt = run_attempts
                .iter()
                .rfind(|attempt| attempt.number == attempt_key.number);
            // This is `None` if the run has no record of the attempt.
            let ended_ms = attempt.map(|attempt| attempt.at_ms);

            // A run's key is its due time, so a run from before an edit of the task and one from after it can share
            // attempt keys. Only the newest attempt with a key has its detail stored.
            if is_detail_of_other_run(self.state, attempt_key, ended_ms) {
                continue;
            }

            if let Some(at_ms) = ended_ms {
                self.attached_details.push((attempt_key, at_ms, detail));
            } else if let Some(at_ms) = time_of_job_report(&detail) {
                // The leader died before it could record the attempt, but the job's report proves that it was made.
                insert_placeholder_attempt(run_attempts, attempt_key, at_ms);
                self.attached_details.push((attempt_key, at_ms, detail));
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

/// Returns when the job reported on this attempt, whether in time or late. Returns `None` if it has not reported.
fn time_of_job_report(detail: &AttemptDetail) -> Option<u64> {
    let report = detail.report.as_ref().or(detail.late_report.as_ref())?;
    Some(report.at_ms)
}

/// Inserts a stand-in for the missing record of attempt `key` into `attempts`, which stay sorted by number.
fn insert_placeholder_attempt(attempts: &mut Vec<AttemptRecord>, key: AttemptKey, at_ms: u64) {
    let index = attempts.partition_point(|attempt| attempt.number < key.number);
    attempts.insert(index, placeholder_attempt(key, at_ms));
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
