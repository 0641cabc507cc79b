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

    /// A page with one open failure, and the attempt that has its `cause`. The attempt's own record may be gone with
    /// the history, so it is rebuilt from the outcome.
    pub(super) fn of_open_failure(outcome: Outcome, cause: Option<(AttemptKey, AttemptDetail)>) -> Self {
        let mut history = Self::default();
        let mut attempts = Vec::new();
        if let Some((key, detail)) = cause {
            attempts.push(AttemptRecord {
                reason: outcome.reason,
                is_sent: outcome.is_sent,
                ..unrecorded(key, outcome.at_ms)
            });
            history.details.push((key, outcome.at_ms, detail));
        }

        history.ended.fires.push(EndedFire { outcome, attempts });
        history
    }

    /// Builds a history page from the finished runs before the cursor `before`, adding the runs in progress from
    /// `state` and the `stored` attempt details. The page is cut short if the details reach their size limit.
    pub(super) fn new(
        mut ended: Fires,
        state: &TaskState,
        before: u64,
        stored: Vec<(AttemptKey, AttemptDetail)>,
    ) -> Self {
        let mut matcher = DetailMatcher {
            state,
            stored,
            attached: Vec::new(),
        };
        matcher.add_heartbeats();

        // Only the first page shows the runs in progress. They take their details on every page, so that no finished
        // run with the same due time gets them.
        let mut open = runs_in_progress(state);
        for fire in &mut open {
            matcher.attach_details(fire.live.fire, &mut fire.attempts);
        }
        if before != NEWEST {
            open.clear();
            matcher.attached.clear();
        }

        // A cursor counts outcomes from the task's first. Older outcomes are in full pages, and the newest in the
        // state.
        let total_outcomes = u64::from(state.pages.end) * HISTORY_PAGE_OUTCOMES as u64 + state.outcomes.len() as u64;
        let mut kept_runs = 0;
        for fire in &mut ended.fires {
            // Keep at least one run, so that paging always advances.
            if kept_runs > 0 && matcher.bytes() >= HISTORY_DETAIL_BYTES_MAX {
                ended.next = Some(before.min(total_outcomes).saturating_sub(kept_runs as u64));
                break;
            }
            if fire.outcome.attempts > 0 {
                matcher.attach_details(fire.outcome.fire, &mut fire.attempts);
            }
            kept_runs += 1;
        }
        ended.fires.truncate(kept_runs);

        Self {
            ended,
            open,
            details: matcher.attached,
        }
    }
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

        // If this due time already has an outcome, the attempts up to that outcome belong to an earlier revision's run.
        let earlier_outcome = state.outcomes.iter().rfind(|outcome| outcome.fire == live.fire);
        let attempts = state
            .attempts
            .iter()
            .filter(|attempt| attempt.fire == live.fire)
            .filter(|attempt| earlier_outcome.is_none_or(|outcome| attempt.at_ms > outcome.at_ms));

        runs.push(OpenFire {
            live: *live,
            revision: state.id_revision(live.fire),
            attempts: attempts.copied().collect(),
        });
    }
    runs
}

/// Matches a task's stored responses and job reports to its attempts. Runs are processed newest first.
struct DetailMatcher<'a> {
    state: &'a TaskState,
    stored: Vec<(AttemptKey, AttemptDetail)>,
    attached: Vec<(AttemptKey, u64, AttemptDetail)>,
}

impl DetailMatcher<'_> {
    /// Adds each running job's latest heartbeat, which is kept in the task's state instead of with the stored details.
    fn add_heartbeats(&mut self) {
        for (live, job) in self.state.running_jobs() {
            let key = AttemptKey {
                fire: live.fire,
                number: live.attempts,
            };
            let mut detail = match self.stored.iter().position(|(stored_key, _)| *stored_key == key) {
                Some(index) => self.stored.remove(index).1,
                None => AttemptDetail::default(),
            };

            detail.report = heartbeat(job);
            self.stored.push((key, detail));
        }
    }

    /// Moves the details of one run from `stored` to `attached`. An attempt that is known only from its job's reports
    /// is added to `attempts`; this happens when the leader died before it could record the response.
    fn attach_details(&mut self, fire: FireKey, attempts: &mut Vec<AttemptRecord>) {
        for (key, detail) in self.stored.extract_if(.., |(key, _)| key.fire == fire) {
            let recorded = attempts.iter().rfind(|attempt| attempt.number == key.number);
            let recorded_ms = recorded.map(|attempt| attempt.at_ms);

            // Runs of two revisions can share a due time. The detail belongs to the newest attempt with its key.
            let newest = self.state.attempts.iter().rfind(|attempt| key_of(attempt) == key);
            if newest.is_some_and(|newest| recorded_ms != Some(newest.at_ms)) {
                continue;
            }

            if let Some(at_ms) = recorded_ms {
                self.attached.push((key, at_ms, detail));
            } else if let Some(report) = detail.report.as_ref().or(detail.late_report.as_ref()) {
                let at_ms = report.at_ms;
                let index = attempts.partition_point(|attempt| attempt.number < key.number);
                attempts.insert(index, unrecorded(key, at_ms));
                self.attached.push((key, at_ms, detail));
            }
        }
    }

    fn bytes(&self) -> usize {
        self.attached.iter().map(|(.., detail)| detail.bytes()).sum()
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

fn unrecorded(key: AttemptKey, at_ms: u64) -> AttemptRecord {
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
