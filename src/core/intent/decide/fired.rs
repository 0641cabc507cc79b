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

/// Determines whether the callback of a task that is being deleted was already sent: yes, no or maybe. For a recurring
/// task, only its current run counts.
///
/// `sends` says which runs the leader may have sent without having recorded them yet.
pub(super) fn was_callback_sent<V: View>(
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

    let recent_history = SendHistory {
        state,
        sends,
        now_ms,
        outcomes: state.outcomes.clone(),
        attempts: state.attempts.clone(),
    };
    recent_history.read_pages_until_verdict(view, key)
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
    /// Determines whether the task's callback was sent, reading as many older pages of its history as that takes.
    /// Returns `Maybe` if a page that is needed cannot be read.
    fn read_pages_until_verdict<V: View>(mut self, view: &V, key: TaskKey) -> Result<Fired, V::Error> {
        // Pages are numbered from 0, oldest first, so read them backwards.
        let state = self.state;
        let mut page_number = state.pages.end;
        loop {
            let verdict = self.verdict();
            let has_read_enough = page_number == 0 || self.covers_latest_run();
            if has_read_enough || verdict == Fired::Yes {
                return Ok(verdict);
            }

            page_number -= 1;
            let is_discarded = page_number < state.pages.first;
            let exceeds_read_limit = state.pages.end - page_number > DELETE_PAGES_MAX;
            if is_discarded || exceeds_read_limit {
                return Ok(Fired::Maybe);
            }
            let Some(page) = view.page(key, page_number)? else {
                return Ok(Fired::Maybe);
            };

            // Prepend the outcomes, to keep them oldest first.
            self.outcomes.splice(..0, page.outcomes);
            self.attempts.extend(page.attempts);
        }
    }

    /// Whether the history read so far begins before the latest due time. Older pages then cannot concern that run.
    fn covers_latest_run(&self) -> bool {
        let oldest = self.outcomes.first();
        oldest.is_some_and(|oldest| oldest.at_ms < self.latest_due_ms())
    }

    /// The latest due time of the schedule that has come; 0 if none has.
    fn latest_due_ms(&self) -> u64 {
        let ended = self.outcomes.iter().filter(|outcome| has_come(outcome));
        let fires = (ended.map(|outcome| outcome.fire)).chain(self.state.live.iter().map(|live| live.fire));
        let dues = fires.filter(|fire| fire.trigger == Trigger::Schedule);
        let next = self.state.next_due_ms.filter(|due_ms| *due_ms <= self.now_ms);
        dues.map(|fire| fire.due_ms).chain(next).max().unwrap_or(0)
    }

    /// Whether the task's callback was sent, judging by the history read so far. The answer is `Yes` if any relevant
    /// run was sent, `No` if none can have been, and otherwise `Maybe`.
    fn verdict(&self) -> Fired {
        let latest_ms = self.latest_due_ms();

        // A client that deletes a task asks about its current run. Earlier runs do not count, and neither do
        // notifications of a run's result.
        let is_relevant = |fire: FireKey| fire.due_ms >= latest_ms && fire.trigger != Trigger::Result;
        let live = self.state.live.iter().filter(|live| is_relevant(live.fire));
        let ended = self.outcomes.iter().filter(|outcome| is_relevant(outcome.fire));

        let verdicts = live
            .map(|live| self.unfinished_run_was_sent(live))
            .chain(ended.map(|outcome| self.ended_run_was_sent(outcome)))
            .chain(
                self.state
                    .next_due_ms
                    .map(|due_ms| self.was_sent_without_record(due_ms)),
            )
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
    fn was_sent_without_record(&self, due_ms: u64) -> Fired {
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
            due_ms => self.was_sent_without_record(due_ms),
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

    /// Whether any of the `attempt_count` attempts of the run `fire` was sent, judging by their records.
    ///
    /// An attempt is recorded only when it ends, so the last one may be in flight without a record. The caller sets
    /// `is_last_unsent` if it knows from the run's state that the last attempt was not sent.
    fn any_attempt_was_sent(&self, fire: FireKey, attempt_count: u16, is_last_unsent: bool) -> Fired {
        let records = || self.attempts.iter().filter(move |record| record.fire == fire);

        // A response, or a long job that the receiver started, proves that it got the request. `Reason::None` means
        // that no response came.
        let got_response = |record: &AttemptRecord| !matches!(record.reason, Reason::None(_));
        if self.state.was_job(fire) || records().any(got_response) {
            return Fired::Yes;
        }

        let is_recorded = |number| records().any(|record| record.number == number);
        let are_all_unsent =
            is_last_unsent && (1..=attempt_count).all(is_recorded) && records().all(|record| !record.is_sent);
        if are_all_unsent {
            // No known attempt was sent, but the leader may have started one that is not counted yet.
            self.was_sent_without_record(fire.due_ms)
        } else {
            Fired::Maybe
        }
    }
}

/// Whether the run was attempted or due by the time it ended. False if a client cancelled or skipped it in advance.
fn has_come(outcome: &Outcome) -> bool {
    outcome.attempts > 0 || outcome.fire.due_ms <= outcome.at_ms
}
