//! Determines whether a task's callback was sent before its delete (doc/design/tasks.md#the-delete-verdict).
//!
//! The result, or verdict, is `yes`, `no` or `maybe`. Clients rely on `no` meaning that nothing was sent. The verdict
//! is therefore `maybe` whenever the stored state and the leader's memory cannot rule out a send.

use crate::apply::View;
use crate::reason::Reason;
use crate::task::{AttemptRecord, FireKey, LiveFire, Outcome, Phase, TaskState, Trigger, Verdict};
use xcron_types::id::TaskKey;
use xcron_types::limits::DELETE_PAGES_MAX;
use xcron_types::tasks::Fired;

/// If a client moves or cancels a run less than this long before its due time, the run may have been sent before the
/// change was committed.
const NEAR_MS: u64 = 60_000;

/// The leader's knowledge of a task's requests that the stored state may lack. The leader blocks further sends for the
/// task (sets a fence) before it reads the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sends {
    /// The generation (a counter that rises with each new leader) of the leader that blocked the task's further sends.
    pub generation: u64,
    /// Runs due up to this time may have been sent without being recorded, in milliseconds since the Unix epoch.
    pub unrecorded_to_ms: u64,
}

impl Sends {
    /// The value to use if the leader has not blocked the task's sends: any run may have been sent without being
    /// recorded.
    pub fn unknown(generation: u64) -> Self {
        Self {
            generation,
            unrecorded_to_ms: u64::MAX,
        }
    }
}

/// Tells a client that deletes a task whether its callback was sent already. The answer is about the latest due time
/// that has come, and the runs that a client has started since. If there are none, it is about the next due time.
///
/// `sends` says which runs the leader may have sent without having recorded them yet.
pub(super) fn fired<V: View>(
    view: &V,
    key: TaskKey,
    state: &TaskState,
    sends: Sends,
    now_ms: u64,
) -> Result<Fired, V::Error> {
    // A receiver that is running a long job has certainly got the callback.
    if state.is_running() {
        return Ok(Fired::Yes);
    }

    // An unfinished (live) run that a client has started, such as a manual one, may be in flight at any moment.
    // `Trigger::Result` is the notification of a run's result, which xcron starts by itself.
    let is_started_by_client = |live: &LiveFire| !matches!(live.fire.trigger, Trigger::Schedule | Trigger::Result);
    if state.live.iter().any(is_started_by_client) {
        return Ok(Fired::Maybe);
    }

    // Begin with the recent history in the task's state, and add older pages, newest first, until the verdict is
    // certain.
    let mut history = SendHistory {
        state,
        sends,
        now_ms,
        outcomes: state.outcomes.clone(),
        attempts: state.attempts.clone(),
    };

    // Pages are numbered from 0, oldest first. Those before `pages.first` have been discarded.
    let mut page_number = state.pages.end;
    loop {
        let fired = history.verdict();

        // Stop reading history at an outcome from before the latest due time, because older outcomes cannot concern
        // that run.
        let oldest = history.outcomes.first();
        let has_read_enough = page_number == 0 || oldest.is_some_and(|oldest| oldest.at_ms < history.latest_due_ms());
        if has_read_enough || fired == Fired::Yes {
            return Ok(fired);
        }

        page_number -= 1;
        let may_read = page_number >= state.pages.first && state.pages.end - page_number <= DELETE_PAGES_MAX;
        if !may_read {
            return Ok(Fired::Maybe);
        }
        let Some(page) = view.page(key, page_number)? else {
            return Ok(Fired::Maybe);
        };
        history.outcomes.splice(..0, page.outcomes);
        history.attempts.extend(page.attempts);
    }
}

/// A task's state with the part of its history that was read.
struct SendHistory<'s> {
    state: &'s TaskState,
    sends: Sends,
    now_ms: u64,
    /// The outcomes read so far, oldest first.
    outcomes: Vec<Outcome>,
    attempts: Vec<AttemptRecord>,
}

impl SendHistory<'_> {
    /// The latest due time of the schedule that has come; 0 if none has.
    fn latest_due_ms(&self) -> u64 {
        let ended = self.outcomes.iter().filter(|outcome| has_come(outcome));
        let fires = (ended.map(|outcome| outcome.fire)).chain(self.state.live.iter().map(|live| live.fire));
        let dues = fires.filter(|fire| fire.trigger == Trigger::Schedule);
        let next = self.state.next_due_ms.filter(|due_ms| *due_ms <= self.now_ms);
        dues.map(|fire| fire.due_ms).chain(next).max().unwrap_or(0)
    }

    /// Whether the task's callback was sent, judging by the history read so far. The strongest evidence wins.
    ///
    /// A client that deletes a task asks about its current run, so runs before the latest due time do not count.
    /// Neither do notifications of a run's result (`Trigger::Result`).
    fn verdict(&self) -> Fired {
        let latest_ms = self.latest_due_ms();
        let is_relevant = |fire: FireKey| fire.due_ms >= latest_ms && fire.trigger != Trigger::Result;
        let live = self.state.live.iter().filter(|live| is_relevant(live.fire));
        let ended = self.outcomes.iter().filter(|outcome| is_relevant(outcome.fire));

        let verdicts = live
            .map(|live| self.unfinished_run_was_sent(live))
            .chain(ended.map(|outcome| self.ended_run_was_sent(outcome)))
            .chain(self.state.next_due_ms.map(|due_ms| self.was_sent_unrecorded(due_ms)))
            // A client may have moved the next run just as its old due time came.
            .chain([self.was_sent_before_rescheduling(latest_ms)]);

        let strongest = verdicts.max_by_key(|verdict| match verdict {
            Fired::No => 0,
            Fired::Maybe => 1,
            Fired::Yes => 2,
        });
        strongest.unwrap_or(Fired::Maybe)
    }

    /// Whether a run with no recorded send may have been sent all the same, because the record is not committed yet.
    fn was_sent_unrecorded(&self, due_ms: u64) -> Fired {
        if due_ms <= self.sends.unrecorded_to_ms {
            Fired::Maybe
        } else {
            Fired::No
        }
    }

    /// Whether a run was sent at its original due time before a client moved it. Such a send leaves no outcome.
    fn was_sent_before_rescheduling(&self, latest_ms: u64) -> Fired {
        let state = self.state;
        let written_ms = state.answered.last().map_or(u64::MAX, |write| write.at_ms);
        match state.moved_from_ms {
            0 => Fired::No,
            // An attempt was reported that matched no pending run, so it may have been for the original due time.
            _ if state.repeated > 0 => Fired::Maybe,
            due_ms if due_ms < latest_ms || due_ms > written_ms.saturating_add(NEAR_MS) => Fired::No,
            due_ms => self.was_sent_unrecorded(due_ms),
        }
    }

    fn unfinished_run_was_sent(&self, live: &LiveFire) -> Fired {
        // An at-most-once attempt is logged (claimed) before it is sent. If this leader logged it, `sends` already
        // shows whether the attempt began.
        let is_own = matches!(live.phase, Phase::Claimed { generation, .. } if generation == self.sends.generation);
        let is_unsent = !live.is_sent() || is_own;
        self.any_attempt_was_sent(live.fire, live.attempts, is_unsent)
    }

    fn ended_run_was_sent(&self, outcome: &Outcome) -> Fired {
        if outcome.verdict == Verdict::Delivered || outcome.http_status().is_some() {
            return Fired::Yes;
        }
        if !has_come(outcome) && outcome.fire.due_ms > outcome.at_ms.saturating_add(NEAR_MS) {
            return Fired::No;
        }
        self.any_attempt_was_sent(outcome.fire, outcome.attempts, !outcome.is_sent)
    }

    /// Whether the run `fire` was sent, judging by the records of its attempts.
    ///
    /// `is_last_unsent` means that the run's own state rules out a send by its last attempt. The records alone cannot
    /// do that, because an attempt gets its record only when it has ended.
    fn any_attempt_was_sent(&self, fire: FireKey, attempt_count: u16, is_last_unsent: bool) -> Fired {
        let records = || self.attempts.iter().filter(move |record| record.fire == fire);

        // A job or a response proves that the receiver got the request. `Reason::None` stands for no response.
        let got_response = |record: &AttemptRecord| !matches!(record.reason, Reason::None(_));
        if self.state.was_job(fire) || records().any(got_response) {
            return Fired::Yes;
        }

        let is_recorded = |number| records().any(|record| record.number == number);
        let are_all_unsent =
            is_last_unsent && (1..=attempt_count).all(is_recorded) && records().all(|record| !record.is_sent);
        if are_all_unsent {
            // A further attempt may be under way.
            self.was_sent_unrecorded(fire.due_ms)
        } else {
            Fired::Maybe
        }
    }
}

/// Whether the run was attempted or due by the time it ended. False if a client cancelled or skipped it in advance.
fn has_come(outcome: &Outcome) -> bool {
    outcome.attempts > 0 || outcome.fire.due_ms <= outcome.at_ms
}
