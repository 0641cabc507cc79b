//! Decides which past work a request for many runs leaves alone, because it is done, may be done, or is too late.
//!
//! A backfill runs a due time only on evidence that its work is undone. A due time without any record may have run
//! before the history begins, under an earlier schedule, or in the cluster from which the task was imported.

use std::collections::{BTreeMap, BTreeSet};

use crate::reason::Reason;
use crate::task::{Definition, Delivery, FireKey, OpenFailure, Outcome, Task, TaskState, Verdict};
use crate::template::{business_time, uses_last_success};
use xcron_types::failures::OmissionCause;
use xcron_types::id::FireId;
use xcron_types::limits::HISTORY_PAGE_OUTCOMES;

/// The time at which a calendar has its newest version.
const NEWEST_CALENDAR: u64 = u64::MAX;

/// The later of two neighbours among the sorted `dues_ms` whose callbacks would name the same business day.
pub fn repeated_business_day(definition: &Definition, dues_ms: &[u64]) -> Option<u64> {
    let time = |due_ms| business_time(definition, due_ms, NEWEST_CALENDAR);
    let mut pairs = dues_ms.array_windows();
    let [_, later_ms] =
        pairs.find(|&&[first_ms, later_ms]| time(first_ms).is_some_and(|first| Some(first) == time(later_ms)))?;
    Some(*later_ms)
}

/// The settings of a task that decide whether a bulk retry includes its failures.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BulkRetryRules {
    is_at_most_once: bool,
    grace_ms: Option<u64>,
}

impl BulkRetryRules {
    pub fn of(definition: &Definition) -> Self {
        Self {
            is_at_most_once: definition.delivery == Delivery::AtMostOnce,
            grace_ms: definition.misfire.grace_ms,
        }
    }

    /// Why a retry at `now_ms` leaves `failure` alone. `None` means that it is retried.
    pub fn omission(self, failure: &Outcome, includes_doubts: bool, now_ms: u64) -> Option<OmissionCause> {
        let latest_start_ms = self
            .grace_ms
            .map(|grace_ms| failure.fire.due_ms.saturating_add(grace_ms));

        if failure.reason == Reason::WaitingForParent {
            Some(OmissionCause::Parent)
        } else if failure.is_count() {
            Some(OmissionCause::TooOld)
        } else if self.may_be_done(failure) && !includes_doubts {
            Some(OmissionCause::InDoubt)
        } else if latest_start_ms.is_some_and(|latest_ms| now_ms > latest_ms) {
            Some(OmissionCause::Grace)
        } else {
            None
        }
    }

    /// Whether the work of `failure` may be done, so that only a person may send it again.
    fn may_be_done(self, failure: &Outcome) -> bool {
        // `Unknown` is the lost result of an at-most-once run, whatever the task has become since.
        failure.is_in_doubt() || failure.reason == Reason::Unknown || (self.is_at_most_once && failure.is_sent)
    }
}

/// A backfill's action for one due time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackfillStep {
    /// Start a new run.
    Run,
    /// Retry the open failure with this id.
    Retry(FireId),
    /// Nothing: the work is done, another run is responsible for it, or a person has resolved or skipped it.
    LeaveDone,
    /// Nothing: the work may be done.
    LeaveInDoubt,
}

/// The records of past due times of a task without `period`.
pub struct PastRuns<'a> {
    pub task: &'a Task,
    pub state: &'a TaskState,
    /// The task's history, newest first. It must be read after `state`, so that no run is missing from both, and may
    /// end before the first due time in question.
    pub history: &'a [Outcome],
}

impl PastRuns<'_> {
    /// The step for each of the sorted `dues_ms`.
    pub fn plan_backfill(&self, dues_ms: &[u64]) -> Vec<BackfillStep> {
        let failures = self.state.open_failures().iter();
        let open: Vec<OpenFailure> = failures
            .filter(|failure| !failure.outcome.is_count() && is_for_due_time(failure.outcome.fire))
            .filter(|failure| dues_ms.binary_search(&failure.outcome.fire.due_ms).is_ok())
            .collect();

        let knows_every_backfill = self.knows_every_backfill();
        let step = |&due_ms: &u64| match self.step_by_records(due_ms, &open) {
            Some(step) => step,
            None if due_ms <= self.task.created_ms && knows_every_backfill => BackfillStep::Run,
            None => BackfillStep::LeaveInDoubt,
        };
        let mut steps: Vec<BackfillStep> = dues_ms.iter().map(step).collect();

        // After a change of the calendar, two due times can compute the same business day, such as with `due-1bd`.
        let mut due_of_business_time = self.business_times_of_sent_runs();
        for (&due_ms, step) in dues_ms.iter().zip(&mut steps) {
            if *step == BackfillStep::Run
                && let Some(time) = business_time(&self.task.definition, due_ms, NEWEST_CALENDAR)
                && *due_of_business_time.entry(time).or_insert(due_ms) != due_ms
            {
                *step = BackfillStep::LeaveDone;
            }
        }
        steps
    }

    /// The due time of each run that was sent or is unfinished, by the business time that its callback names.
    fn business_times_of_sent_runs(&self) -> BTreeMap<String, u64> {
        let sent = self.history.iter().filter(|outcome| outcome.attempts > 0);
        let ended = sent.map(|outcome| (outcome.fire, outcome.at_ms));
        let unfinished = self.state.live.iter().map(|live| (live.fire, NEWEST_CALENDAR));

        let mut times = BTreeMap::new();
        for (fire, at_ms) in ended.chain(unfinished).filter(|(fire, _)| is_for_due_time(*fire)) {
            let calendar_ms = if fire.is_backfill() { at_ms } else { fire.due_ms };
            let time = business_time(&self.task.definition, fire.due_ms, calendar_ms);
            times.extend(time.map(|time| (time, fire.due_ms)));
        }
        times
    }

    /// `None` means that the task has no record of `due_ms`.
    fn step_by_records(&self, due_ms: u64, open_failures: &[OpenFailure]) -> Option<BackfillStep> {
        let is_for_it = |fire: FireKey| fire.due_ms == due_ms && is_for_due_time(fire);
        let mut outcomes = self.history.iter().filter(|outcome| is_for_it(outcome.fire));

        let has_succeeded = outcomes.clone().any(|outcome| outcome.verdict == Verdict::Delivered);
        if has_succeeded || self.state.live.iter().any(|live| is_for_it(live.fire)) {
            return Some(BackfillStep::LeaveDone);
        }

        let rules = BulkRetryRules::of(&self.task.definition);
        if let Some(failure) = open_failures.iter().rfind(|failure| is_for_it(failure.outcome.fire)) {
            if failure.is_being_retried {
                return Some(BackfillStep::LeaveDone);
            }
            if rules.may_be_done(&failure.outcome) {
                return Some(BackfillStep::LeaveInDoubt);
            }
            return Some(BackfillStep::Retry(failure.outcome.run().id(self.task.id.key())));
        }
        if self.is_settled_otherwise(due_ms) {
            return Some(BackfillStep::LeaveDone);
        }

        if let Some(attempted) = outcomes.find(|outcome| outcome.attempts > 0 || outcome.is_sent) {
            if rules.may_be_done(attempted) || attempted.verdict != Verdict::Failed {
                return Some(BackfillStep::LeaveInDoubt);
            }
            // A failure that is neither open nor counted was closed.
            if self.is_counted_as_failed(attempted) {
                return Some(BackfillStep::Run);
            }
            return Some(BackfillStep::LeaveDone);
        }

        match self.reason_never_sent(due_ms)? {
            Reason::Asked => Some(BackfillStep::LeaveDone),
            Reason::Restored | Reason::Unknown => Some(BackfillStep::LeaveInDoubt),
            _ => Some(BackfillStep::Run),
        }
    }

    /// Whether the failure of `due_ms` is resolved, or a `last_success` window includes it.
    fn is_settled_otherwise(&self, due_ms: u64) -> bool {
        let (state, definition) = (self.state, &self.task.definition);
        let mut resolved = state.tracking.resolutions.iter();
        let is_in_window = definition.callback.is_template()
            && uses_last_success(&definition.callback)
            && due_ms > definition.bounds.start_ms.unwrap_or(self.task.created_ms);

        is_in_window || resolved.any(|known| known.run.due_ms == due_ms)
    }

    /// Whether `failure` is among those that were too many to keep, and are only counted.
    fn is_counted_as_failed(&self, failure: &Outcome) -> bool {
        let entries = self.state.open_failures().condensed_without_periods();
        let mut counts = entries.map(|entry| entry.outcome).filter(Outcome::is_count);
        counts.any(|count| count.fire.due_ms <= failure.fire.due_ms && failure.at_ms <= count.at_ms)
    }

    /// Why the schedule passed `due_ms` without an attempt. `None` if nothing shows that it did.
    fn reason_never_sent(&self, due_ms: u64) -> Option<Reason> {
        // A pause records its due times only when it ends.
        if let Some(pause) = &self.state.pause
            && due_ms > pause.at_ms
            && self.state.next_due_ms.is_some_and(|next_ms| next_ms <= due_ms)
        {
            return Some(Reason::Paused);
        }

        // An outcome for several due times has only the first, and ends before the schedule's next record. A due time
        // that an edit has cancelled in advance is no record.
        let scheduled = self
            .history
            .iter()
            .filter(|outcome| outcome.fire.trigger.is_scheduled());
        let latest = scheduled
            .filter(|outcome| outcome.fire.due_ms <= due_ms)
            .filter(|outcome| outcome.verdict != Verdict::Cancelled || outcome.is_undone())
            .max_by_key(|outcome| (outcome.fire.due_ms, outcome.at_ms))?;

        let is_included = latest.fire.due_ms == due_ms || (latest.count > 1 && due_ms <= latest.at_ms);
        is_included.then_some(latest.reason)
    }

    /// Whether the history shows every run that can have been due before the task was created.
    fn knows_every_backfill(&self) -> bool {
        let state = self.state;
        if state.lifecycle.was_ever_deleted() {
            return false;
        }

        let ever_ended = state.pages.end as usize * HISTORY_PAGE_OUTCOMES + state.outcomes.len();
        let ended = self.history.iter().map(|outcome| outcome.fire);
        let known = ended.chain(state.live.iter().map(|live| live.fire));
        let numbers: BTreeSet<u32> = known.map(|fire| fire.number).filter(|number| *number > 0).collect();

        // The history of an imported task lacks the runs with the first numbers.
        let is_history_whole = self.history.len() >= ever_ended && numbers.contains(&1);
        is_history_whole || numbers.len() >= state.manual_fires as usize
    }
}

/// Whether `fire` does the work of a due time of the schedule, unlike a manual run or a notification.
fn is_for_due_time(fire: FireKey) -> bool {
    let run = fire.run(0);
    run.is_scheduled() || run.is_backfill()
}
