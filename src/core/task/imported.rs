//! The state with which an exported task continues in another cluster. `export.rs` has the overview.
//!
//! Exports and logs contain these types, so their encoding is frozen. Times are in milliseconds since the Unix epoch.

use serde::{Deserialize, Serialize};

use crate::reason::Reason;
use crate::task::failure_ranges::{FAILURE_RANGES_MAX, FailureRange};
use crate::task::run_body::{self, KeptBody};
use crate::task::tracking::KeptDueTime;
use crate::task::{
    Counts, FireKey, Life, LiveFire, Outcome, PauseState, PeriodRun, Phase, RunRef, TaskState, Templated, Trigger,
    Verdict,
};
use xcron_types::limits::{FAILED_KEPT, INSTANT_MS_MAX, LIVE_FIRES_MAX, REPLAYS_MAX, RESULTS_MAX};

/// The largest revision or number of a run that is imported. It leaves room for all later ones.
pub(crate) const IMPORTED_NUMBER_MAX: u32 = u32::MAX / 2;

/// An exported task's place in its schedule, with its pause and its runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportedState {
    pub(crate) revision: u32,
    pub(crate) next_due_ms: Option<u64>,
    /// `None` means that no client has moved the next due time.
    pub(crate) moved_from_ms: Option<u64>,
    pub(crate) restarts_since_ms: Option<u64>,
    pub(crate) pause: Option<PauseState>,
    /// `None` if the task has no past, or its export does not have it.
    pub(crate) runs: Option<ExportedRuns>,
}

/// A task's unfinished runs and open failures, and the numbers from which the ids of its runs derive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportedRuns {
    /// How far the revision in the ids of new runs is behind the task's.
    pub(crate) edits: u32,
    pub(crate) manual_fires: u32,
    pub(crate) dues_past: u64,
    pub(crate) begun: u64,
    pub(crate) counts: Counts,
    /// Whether the schedule will never be due again.
    pub(crate) has_ended: bool,
    pub(crate) paused_ms: Option<u64>,
    pub(crate) spent_due_times: Vec<u64>,
    pub(crate) due_time_kept_by_edit: Option<KeptDueTime>,
    pub(crate) templated: Templated,
    /// The runs that wait for an attempt, sorted.
    pub(crate) live: Vec<LiveFire>,
    /// The failures that the import records for runs whose result only the old cluster can learn.
    pub(crate) in_doubt: Vec<Outcome>,
    pub(crate) results: Vec<(u32, Outcome)>,
    pub(crate) failed: Vec<Outcome>,
    pub(crate) redriven: Vec<Outcome>,
    pub(crate) ranges: Vec<FailureRange>,
    pub(crate) bodies: Vec<KeptBody>,
}

impl TaskState {
    /// Whether the task has never had a run, so that an import loses nothing by replacing its state.
    pub(crate) fn is_unused(&self) -> bool {
        let has_runs = self.dues_past > 0 || self.manual_fires > 0 || self.failures.has_recent_or_ranges();
        self.life == Life::Pending && !has_runs && !self.is_touched && self.any_ledger().is_none()
    }

    fn has_record_of(&self, run: RunRef) -> bool {
        self.open_failures().contains(run)
            || self.tracking.is_resolved(run)
            || self.live.iter().any(|live| self.run(live.fire) == run)
            || self.outcomes.iter().any(|outcome| outcome.run() == run)
    }
}

/// Whether the period begins before the last instant that xcron can write.
fn has_date(run: PeriodRun) -> bool {
    const DAY_MS: i64 = 86_400_000;
    run.unit.first_day(run.index).0 < INSTANT_MS_MAX.cast_signed() / DAY_MS
}

/// The failure of a run that the old cluster may have sent.
pub(crate) fn failure_in_doubt(fire: FireKey, revision: u32, attempts: u16) -> Outcome {
    Outcome {
        fire,
        revision,
        count: 1,
        // A failure without attempts is a mere count, and cannot be retried.
        attempts: attempts.max(1),
        verdict: Verdict::Failed,
        reason: Reason::Restored,
        is_sent: true,
        at_ms: 0,
        edits: 0,
        has_reported_doubt: false,
    }
}

impl ExportedRuns {
    pub(crate) fn of(state: &TaskState) -> Self {
        let skipped = state.outcomes.iter().filter(|ended| ended.reason == Reason::Asked);
        let mut spent_due_times = state.tracking.spent_due_times.clone();
        spent_due_times.extend(skipped.map(|ended| ended.fire.due_ms));
        spent_due_times.sort_unstable();
        spent_due_times.dedup();

        let is_outside_ledger = |failure: &&Outcome| failure.fire.trigger.period().is_none();
        let mut runs = Self {
            edits: state.revision - state.tracking.id_revision(state.revision),
            manual_fires: state.manual_fires,
            dues_past: state.dues_past,
            begun: state.begun,
            counts: state.counts,
            has_ended: state.next_due_ms.is_none() && !state.definition_summary.stays_pending,
            paused_ms: state.pause.as_ref().map(|pause| pause.at_ms),
            spent_due_times,
            due_time_kept_by_edit: state.tracking.due_time_kept_by_edit,
            templated: state.templated.clone(),
            live: Vec::new(),
            in_doubt: Vec::new(),
            results: state.results.clone(),
            failed: state
                .failures
                .recent()
                .iter()
                .filter(is_outside_ledger)
                .copied()
                .collect(),
            redriven: state
                .failures
                .retried()
                .iter()
                .filter(is_outside_ledger)
                .copied()
                .collect(),
            ranges: state.failures.ranges().listed().to_vec(),
            bodies: state.needed_bodies().cloned().collect(),
        };

        for live in state.live.iter().filter(|live| live.fire.trigger.period().is_none()) {
            runs.add(live, state);
        }
        if state.ledger.is_some() {
            runs.leave_periods_to_ledger();
        }
        runs
    }

    fn add(&mut self, live: &LiveFire, state: &TaskState) {
        if live.is_claimed() || live.is_running() {
            let revision = state.jobs.get(live.fire).map_or(state.revision, |job| job.revision);
            let attempts = live.attempts.saturating_add(live.is_claimed().into());
            self.in_doubt.push(failure_in_doubt(live.fire, revision, attempts));
            return;
        }

        // The new cluster would not wake a parked run when its receiver recovers, so the long backoff ends.
        let mut live = *live;
        let parked = state.tracking.parked.iter().find(|parked| parked.describes(&live));
        if let Some(parked) = parked
            && let Phase::Retrying { at_ms, .. } = &mut live.phase
        {
            *at_ms = parked.not_before_ms.min(*at_ms);
        }
        self.live.push(live);
    }

    /// Drops what the ledger of a task with `period` keeps by itself. Only the calls to `on_result` and the runs with
    /// their own body remain.
    pub(crate) fn leave_periods_to_ledger(&mut self) {
        self.live
            .retain(|live| live.fire.trigger == Trigger::Result || live.fire.has_own_body());
        for failures in [&mut self.in_doubt, &mut self.failed, &mut self.redriven] {
            failures.retain(|failure| failure.fire.has_own_body());
        }
        self.dues_past = 0;
        self.counts = Counts::default();
    }

    /// Whether `state` has a record of each run of a task that was exported at `revision`. The first run of a range
    /// stands for the others.
    pub(crate) fn are_known_to(&self, state: &TaskState, revision: u32) -> bool {
        let id_revision = revision - self.edits;
        let live = self.live.iter().map(|live| live.fire.run(id_revision));
        let in_doubt = self.in_doubt.iter();
        let in_doubt = in_doubt.map(|failure| failure.fire.run(failure.revision.min(id_revision)));
        let of_ranges = self.ranges.iter().filter_map(|range| range.failures().next());
        let failed = self.failed.iter().copied().chain(of_ranges);

        let mut runs = live.chain(in_doubt).chain(failed.map(|failure| failure.run()));
        runs.all(|run| state.has_record_of(run))
    }

    /// Whether a task at `revision` could have these runs. A client supplies them, and every replica applies them.
    pub(crate) fn are_valid(&self, revision: u32) -> bool {
        self.edits < revision
            && self.are_within_limits()
            && self.are_numbers_valid()
            && self.are_live_runs_valid()
            && run_body::are_valid(&self.bodies, self.live.iter().map(|live| live.fire))
            && self.are_outcomes_valid(revision)
    }

    fn are_within_limits(&self) -> bool {
        let unfinished_max = 2 * (LIVE_FIRES_MAX + REPLAYS_MAX + RESULTS_MAX);
        self.live.len() + self.in_doubt.len() <= unfinished_max
            && self.redriven.len() <= unfinished_max
            && self.results.len() <= RESULTS_MAX
            && self.failed.len() <= 3 * FAILED_KEPT
            && self.ranges.len() <= FAILURE_RANGES_MAX
    }

    fn are_numbers_valid(&self) -> bool {
        let Counts {
            delivered,
            failed,
            skipped,
            cancelled,
        } = self.counts;
        let counts = [self.dues_past, self.begun, delivered, failed, skipped, cancelled];
        let following_ms = self.due_time_kept_by_edit.and_then(|kept| kept.following_ms);
        let times = self.spent_due_times.iter().copied().chain(self.templated.times_ms());

        // A task has at most one due time in a millisecond, so one bound serves for counts and times.
        let mut numbers = times.chain(self.paused_ms).chain(following_ms).chain(counts);
        self.manual_fires <= IMPORTED_NUMBER_MAX && numbers.all(|number| number <= INSTANT_MS_MAX)
    }

    fn are_live_runs_valid(&self) -> bool {
        let is_valid = |live: &LiveFire| {
            let has_result = self.results.iter().any(|(number, _)| *number == live.fire.number);
            matches!(live.phase, Phase::Queued { .. } | Phase::Retrying { .. })
                && live.fire.trigger.period().is_none()
                && (live.fire.trigger != Trigger::Result || has_result)
                && live.fire.number <= self.manual_fires
                && live.fire.due_ms.max(live.at_ms()).max(live.run) <= INSTANT_MS_MAX
        };
        self.live.iter().all(is_valid) && self.live.is_sorted_by(|one, next| one.fire < next.fire)
    }

    fn are_outcomes_valid(&self, revision: u32) -> bool {
        let is_valid = |outcome: &Outcome| {
            outcome.edits < outcome.revision
                && outcome.revision <= revision
                && outcome.fire.due_ms.max(outcome.at_ms).max(outcome.count) <= INSTANT_MS_MAX
                && outcome.fire.trigger.period().is_none_or(has_date)
        };
        let is_failure = |outcome: &Outcome| {
            is_valid(outcome) && !matches!(outcome.fire.trigger, Trigger::Result | Trigger::Period(_))
        };

        let mut failures = self.failed.iter().chain(&self.redriven).chain(&self.in_doubt);
        failures.all(is_failure)
            && self.results.iter().all(|(_, outcome)| is_valid(outcome))
            && self.ranges.iter().all(|range| range.is_valid(is_failure))
    }
}
