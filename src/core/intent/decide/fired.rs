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

/// Whether a callback was sent for the latest due time that has come, or for a run that a client has started since. If
/// there are no such runs, the verdict is about the next due time.
pub(super) fn fired<V: View>(
    view: &V,
    key: TaskKey,
    state: &TaskState,
    sends: Sends,
    now_ms: u64,
) -> Result<Fired, V::Error> {
    if state.is_running() {
        return Ok(Fired::Yes);
    }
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
    let mut unread_pages = state.pages.end;
    loop {
        let fired = history.verdict();

        // Stop reading history at an outcome from before the latest due time, because older outcomes cannot concern
        // that run.
        let oldest = history.outcomes.first();
        let has_read_enough = unread_pages == 0 || oldest.is_some_and(|oldest| oldest.at_ms < history.latest_due_ms());
        if has_read_enough || fired == Fired::Yes {
            return Ok(fired);
        }

        unread_pages -= 1;
        let may_read = unread_pages >= state.pages.first && state.pages.end - unread_pages <= DELETE_PAGES_MAX;
        if !may_read {
            return Ok(Fired::Maybe);
        }
        let Some(page) = view.page(key, unread_pages)? else {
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

    /// The strongest evidence of a send among the runs from the latest due time on.
    fn verdict(&self) -> Fired {
        let latest_ms = self.latest_due_ms();
        let is_relevant = |fire: FireKey| fire.due_ms >= latest_ms && fire.trigger != Trigger::Result;
        let live = self.state.live.iter().filter(|live| is_relevant(live.fire));
        let ended = self.outcomes.iter().filter(|outcome| is_relevant(outcome.fire));

        let verdicts = live
            .map(|live| self.of_live(live))
            .chain(ended.map(|outcome| self.of_ended(outcome)))
            .chain(self.state.next_due_ms.map(|due_ms| self.of_unattempted(due_ms)))
            .chain([self.of_moved(latest_ms)]);

        let strongest = verdicts.max_by_key(|verdict| match verdict {
            Fired::No => 0,
            Fired::Maybe => 1,
            Fired::Yes => 2,
        });
        strongest.unwrap_or(Fired::Maybe)
    }

    fn of_unattempted(&self, due_ms: u64) -> Fired {
        if due_ms <= self.sends.unrecorded_to_ms {
            Fired::Maybe
        } else {
            Fired::No
        }
    }

    /// Whether a run was sent at its original due time before a client moved it. Such a send leaves no outcome.
    fn of_moved(&self, latest_ms: u64) -> Fired {
        let state = self.state;
        let written_ms = state.answered.last().map_or(u64::MAX, |write| write.at_ms);
        match state.moved_from_ms {
            0 => Fired::No,
            // An attempt was reported that matched no pending run, so it may have been for the original due time.
            _ if state.repeated > 0 => Fired::Maybe,
            due_ms if due_ms < latest_ms || due_ms > written_ms.saturating_add(NEAR_MS) => Fired::No,
            due_ms => self.of_unattempted(due_ms),
        }
    }

    fn of_live(&self, live: &LiveFire) -> Fired {
        // An at-most-once attempt is logged (claimed) before it is sent. If this leader logged it, `sends` already
        // shows whether the attempt began.
        let is_own = matches!(live.phase, Phase::Claimed { generation, .. } if generation == self.sends.generation);
        let is_unsent = !live.is_sent() || is_own;
        self.of_attempts(live.fire, is_unsent.then_some(live.attempts))
    }

    fn of_ended(&self, outcome: &Outcome) -> Fired {
        if outcome.verdict == Verdict::Delivered || outcome.http_status().is_some() {
            return Fired::Yes;
        }
        if !has_come(outcome) && outcome.fire.due_ms > outcome.at_ms.saturating_add(NEAR_MS) {
            return Fired::No;
        }
        self.of_attempts(outcome.fire, (!outcome.is_sent).then_some(outcome.attempts))
    }

    /// Whether `fire` was sent, judging by its attempt records. `attempts` is the run's number of attempts if the last
    /// one is known to have sent nothing, otherwise `None`.
    fn of_attempts(&self, fire: FireKey, attempts: Option<u16>) -> Fired {
        let records = || self.attempts.iter().filter(move |record| record.fire == fire);

        // A job or a response proves that the receiver got the request.
        if self.state.was_job(fire) || records().any(|record| !matches!(record.reason, Reason::None(_))) {
            return Fired::Yes;
        }

        let is_recorded = |number| records().any(|record| record.number == number);
        let has_every_record = attempts.is_some_and(|attempts| (1..=attempts).all(is_recorded));
        if has_every_record && records().all(|record| !record.is_sent) {
            self.of_unattempted(fire.due_ms)
        } else {
            Fired::Maybe
        }
    }
}

/// Whether the run was attempted or due by the time it ended. False if a client cancelled or skipped it in advance.
fn has_come(outcome: &Outcome) -> bool {
    outcome.attempts > 0 || outcome.fire.due_ms <= outcome.at_ms
}
