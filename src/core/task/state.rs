//! The state of a task: everything that its fires and the calls of clients change.

use serde::{Deserialize, Serialize};

use crate::features::periods::ledger::PeriodLedger;
use crate::reason::Reason;
use crate::target::Target;
use crate::task::alerted::Alerted;
use crate::task::definition_summary::DefinitionSummary;
use crate::task::detail::AttemptKey;
use crate::task::failures::FailureStore;
use crate::task::fire::{FireKey, LiveFire, RunRef, Trigger};
use crate::task::history::{AttemptRecord, HistoryPages};
use crate::task::job::TaskJobs;
use crate::task::lifecycle::Lifecycle;
use crate::task::outcome::Outcome;
use crate::task::overdue::OverdueMarks;
use crate::task::pause::PauseState;
use crate::task::run_body::KeptBody;
use crate::task::run_failures::RunFailures;
use crate::task::templated::Templated;
use crate::task::tracking::Tracking;
use xcron_types::task::Verdict;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Life {
    /// It has a due time or a retry ahead.
    Pending,
    /// All fires have an outcome. The task is kept for queries until it expires.
    Finished,
    /// Deleted by a client; its id stays taken until it expires.
    Deleted,
}

impl Life {
    /// The name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Finished => "finished",
            Self::Deleted => "deleted",
        }
    }
}

/// How many due times of the schedule ended with each verdict.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    pub delivered: u64,
    pub failed: u64,
    pub skipped: u64,
    pub cancelled: u64,
}

impl Counts {
    pub fn of(&mut self, verdict: Verdict) -> &mut u64 {
        match verdict {
            Verdict::Delivered => &mut self.delivered,
            Verdict::Failed => &mut self.failed,
            Verdict::Skipped => &mut self.skipped,
            Verdict::Cancelled => &mut self.cancelled,
        }
    }

    pub fn total(&self) -> u64 {
        self.delivered + self.failed + self.skipped + self.cancelled
    }
}

/// A write that was done. A repetition of it gets the same answer and is not done again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyRecord {
    /// The request's key.
    pub request: u128,
    /// When it was done, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// The revision in the answer.
    pub revision: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct TaskState {
    pub target: Target,
    /// Revision of the definition.
    pub revision: u32,
    /// How many earlier revisions have fires that go on in this one, so that the reports of their attempts count.
    pub carried: u32,
    pub life: Life,
    /// The schedule's next due time without an outcome, in milliseconds since the Unix epoch.
    pub next_due_ms: Option<u64>,
    /// How long after each due time its fire starts, in milliseconds: the task's own part of its jitter.
    pub delay_ms: u64,
    /// A client has moved the next due time, so it does not match the schedule.
    pub is_touched: bool,
    /// The due time that was moved. The schedule goes on after it, and after the new one. 0 if none was moved.
    pub moved_from_ms: u64,
    /// Number of due times of the schedule before `next_due_ms`.
    pub dues_past: u64,
    /// Number of fires of the schedule that had an attempt, since the schedule was set.
    pub begun: u64,
    /// The outcomes of the schedule's due times.
    pub counts: Counts,
    pub definition_summary: DefinitionSummary,
    /// Read it through [`Self::open_failures`].
    pub failures: FailureStore,
    /// Number of fires that the schedule has not started.
    pub manual_fires: u32,
    /// Number of reported attempts for a fire that already had its final outcome.
    pub repeated: u64,
    /// Fires without a final outcome, sorted. At most `LIVE_FIRES_MAX` of them wait, besides `REPLAYS_MAX` replays, and at most one
    /// is claimed.
    pub live: Vec<LiveFire>,
    /// At most one record for each of those fires.
    pub run_failures: Vec<RunFailures>,
    /// Whether scheduled runs wait for a retry, and every due time counts. Those runs then hold back no other.
    pub has_owed_retries: bool,
    /// The newest final outcomes, oldest first; at most `OUTCOMES_KEPT`. The pages have those before them.
    pub outcomes: Vec<Outcome>,
    /// The newest attempts of the live fires and of these outcomes, oldest first; at most `ATTEMPTS_KEPT`.
    pub attempts: Vec<AttemptRecord>,
    /// The outcomes that `on_result` is still to be told of, by the number of that fire. At most `RESULTS_MAX`.
    pub results: Vec<(u32, Outcome)>,
    /// The stored pages of the history.
    pub pages: HistoryPages,
    pub pause: Option<PauseState>,
    /// The newest writes, oldest first; at most `IDEMPOTENCY_RECORDS_KEPT`.
    pub idempotency_records: Vec<IdempotencyRecord>,
    /// When the record is removed, in milliseconds since the Unix epoch. Set when the task is finished or deleted,
    /// unless it is kept for its open failures.
    pub expire_ms: Option<u64>,
    /// The attempts whose details are stored, oldest first; at most `ATTEMPT_DETAILS_KEPT`, and one for each open failure.
    pub details: Vec<AttemptKey>,
    /// Read it through [`Self::consecutive_failures`].
    pub failure_streak: u32,
    /// A run waits for its next attempt, and the index of such tasks has this one.
    pub is_retry_indexed: bool,
    pub jobs: TaskJobs,
    pub lifecycle: Lifecycle,
    pub alerted: Alerted,
    /// `None` until the task has had overdue work or a pause with an end.
    pub overdue: Option<Box<OverdueMarks>>,
    /// The next due time allows for each change of the task's calendar up to this instant.
    pub calendar_ms: u64,
    /// When the task was imported, if its next due time had passed by then. No node could run it earlier.
    pub imported_ms: u64,
    pub templated: Templated,
    pub tracking: Tracking,
    /// The ledger of a task with `period`. One that is not upgraded also stays here after a delete.
    pub ledger: Option<Box<PeriodLedger>>,
    /// The ledger of a task that is deleted or has lost its `period`. A task never has both ledgers.
    pub retired_ledger: Option<Box<PeriodLedger>>,
    /// Whether the task has a row of remembered edits, which must go when the task expires.
    pub has_revisions: bool,
    /// The bodies that clients have given to single runs, oldest first.
    pub run_bodies: Vec<KeptBody>,
}

impl TaskState {
    /// Stands for the due time in the operation that writes a task without one.
    pub const NO_DUE: u64 = u64::MAX;

    pub fn new(next_due_ms: u64, target: Target) -> Self {
        Self {
            target,
            revision: 1,
            life: Life::Pending,
            next_due_ms: Some(next_due_ms).filter(|due_ms| *due_ms != Self::NO_DUE),
            delay_ms: 0,
            is_touched: false,
            moved_from_ms: 0,
            carried: 0,
            dues_past: 0,
            begun: 0,
            counts: Counts::default(),
            definition_summary: DefinitionSummary::default(),
            failures: FailureStore::default(),
            manual_fires: 0,
            repeated: 0,
            live: Vec::new(),
            run_failures: Vec::new(),
            has_owed_retries: false,
            outcomes: Vec::new(),
            attempts: Vec::new(),
            results: Vec::new(),
            pages: HistoryPages::default(),
            pause: None,
            idempotency_records: Vec::new(),
            expire_ms: None,
            details: Vec::new(),
            failure_streak: 0,
            is_retry_indexed: false,
            jobs: TaskJobs::default(),
            lifecycle: Lifecycle::default(),
            alerted: Alerted::default(),
            overdue: None,
            calendar_ms: 0,
            imported_ms: 0,
            templated: Templated::default(),
            tracking: Tracking::default(),
            ledger: None,
            retired_ledger: None,
            has_revisions: false,
            run_bodies: Vec::new(),
        }
    }

    /// The latest due time that has come, among the live fires and the kept outcomes. One that was cancelled without an attempt, or
    /// skipped because a client asked for it, does not count: it may be in the future.
    pub fn latest_due_ms(&self) -> Option<u64> {
        let may_be_ahead = |outcome: &Outcome| outcome.verdict == Verdict::Cancelled || outcome.reason == Reason::Asked;
        let has_come = |outcome: &&Outcome| outcome.attempts > 0 || !may_be_ahead(outcome);
        let ended = self.outcomes.iter().filter(has_come).map(|outcome| outcome.fire);
        let live = self.live.iter().map(|live| live.fire);
        let scheduled = |fire: &FireKey| fire.trigger == Trigger::Schedule;
        ended.chain(live).filter(scheduled).map(|fire| fire.due_ms).max()
    }

    /// The task's ledger, whether it is in use or retired.
    pub fn any_ledger(&self) -> Option<&PeriodLedger> {
        self.ledger.as_deref().or(self.retired_ledger.as_deref())
    }

    /// Until when the id of a deleted task is reserved. Its ledger is kept for longer.
    pub fn reserved_until_ms(&self) -> Option<u64> {
        self.any_ledger()
            .map(|ledger| ledger.id_reserved_until_ms)
            .or(self.expire_ms)
    }

    /// Whether no due time is left that could open a period.
    pub(crate) fn is_schedule_over(&self) -> bool {
        self.next_due_ms.is_none()
            && !self.definition_summary.stays_pending
            && self.live.iter().all(|live| live.fire.trigger != Trigger::Schedule)
    }

    /// When the leader must next review the ledger.
    pub(crate) fn ledger_review_ms(&self) -> Option<u64> {
        self.ledger
            .as_ref()?
            .metadata
            .as_ref()?
            .review_requested_ms
            .or(self.ledger_end_ms())
    }

    /// When to mark the periods that the end of the schedule cuts off: at `end_at`, or else once the last opened period is over.
    pub(crate) fn ledger_end_ms(&self) -> Option<u64> {
        let ledger = self.ledger.as_ref()?;
        let (end_ms, runs_max) = ledger.metadata.as_ref()?.unhandled_schedule_end?;
        let end_ms = if end_ms == 0 { ledger.end_ms } else { end_ms };
        (self.is_schedule_over() && (runs_max == 0 || self.begun < runs_max.into())).then_some(end_ms)
    }

    /// Whether the ledger keeps the task from finishing.
    pub(crate) fn ledger_has_work(&self) -> bool {
        self.ledger
            .as_ref()
            .is_some_and(|ledger| ledger.oldest_unclosed().is_some() || self.ledger_review_ms().is_some())
    }

    /// The next due time is that of the schedule again.
    pub fn forget_move(&mut self) {
        (self.is_touched, self.moved_from_ms) = (false, 0);
    }

    /// When the first attempt of a fire may start. Only fires of the schedule have the delay.
    pub fn start_ms(&self, fire: FireKey) -> u64 {
        let delay_ms = if fire.trigger == Trigger::Schedule {
            self.delay_ms
        } else {
            0
        };
        fire.due_ms.saturating_add(delay_ms)
    }

    /// The same for the schedule's next due time.
    pub fn next_start_ms(&self) -> Option<u64> {
        self.next_due_ms.map(|due_ms| self.start_ms(FireKey::scheduled(due_ms)))
    }

    /// The fire whose only attempt may have been made.
    pub fn claimed(&self) -> Option<&LiveFire> {
        self.live.iter().find(|live| live.is_claimed())
    }

    /// Whose limits the callback of a fire with this trigger shares.
    pub fn lane(&self, trigger: Trigger) -> Target {
        match self.definition_summary.on_result {
            Some(call) if trigger == Trigger::Result => call.target,
            _ => self.definition_summary.flow.unwrap_or(self.target),
        }
    }

    /// Number of fires that wait for an attempt, and could delay due times of the schedule.
    pub fn waiting(&self) -> usize {
        let waits = |live: &&LiveFire| {
            !live.is_claimed() && !live.fire.trigger.is_aside() && live.fire.trigger.period().is_none()
        };
        self.live.iter().filter(waits).count()
    }

    /// Number of due times of the past that clients want repeated.
    pub fn replays(&self) -> usize {
        self.live.iter().filter(|live| live.fire.trigger.is_replay()).count()
    }

    /// The revision in the id of a fire that has no outcome.
    pub fn id_revision(&self, fire: FireKey) -> u32 {
        self.tracking
            .id_revision(self.jobs.get(fire).map_or(self.revision, |job| job.revision))
    }

    /// The run of a fire that has no outcome.
    pub fn run(&self, fire: FireKey) -> RunRef {
        fire.run(self.id_revision(fire))
    }

    /// The number of the next fire that the schedule does not start.
    pub fn next_number(&mut self) -> u32 {
        self.manual_fires = self.manual_fires.saturating_add(1);
        self.manual_fires
    }

    /// The answer to the write with this key, if the write was done.
    pub fn answer_to(&self, request: u128) -> Option<IdempotencyRecord> {
        self.idempotency_records
            .iter()
            .copied()
            .find(|done| done.request == request)
    }
}
