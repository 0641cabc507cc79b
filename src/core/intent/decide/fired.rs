//! Finds out whether a delete comes before the callback (doc/decisions/053-delete-verdict.md).
//!
//! `no` must be true. So whatever the state and the leader's memory cannot rule out is `maybe`.

use crate::apply::View;
use crate::reason::Reason;
use crate::task::{AttemptRecord, FireKey, LiveFire, Outcome, Phase, TaskState, Trigger, Verdict};
use xcron_types::id::TaskKey;
use xcron_types::limits::DELETE_PAGES_MAX;
use xcron_types::tasks::Fired;

/// A due time that a client has moved or cancelled less than this before it came may have been sent before that was committed.
const NEAR_MS: u64 = 60_000;

/// What a leader knows of a task's requests besides its state. It has barred further ones before it read the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sends {
    /// The leadership.
    pub generation: u64,
    /// Fires that were due until this instant may have an attempt that the state lacks, in milliseconds since the Unix epoch.
    pub unrecorded_to_ms: u64,
}

impl Sends {
    /// Nothing is barred, so nothing is ruled out.
    pub fn unknown(generation: u64) -> Self {
        Self {
            generation,
            unrecorded_to_ms: u64::MAX,
        }
    }
}

/// The verdict on the latest due time that has come, and on the runs that clients have started since. If there are none, it is about
/// the next due time.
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
    let is_requested = |live: &LiveFire| !matches!(live.fire.trigger, Trigger::Schedule | Trigger::Result);
    if state.live.iter().any(is_requested) {
        return Ok(Fired::Maybe);
    }
    let mut past = Past {
        state,
        sends,
        now_ms,
        outcomes: state.outcomes.clone(),
        attempts: state.attempts.clone(),
    };
    let mut unread = state.pages.end;
    loop {
        let fired = past.verdict();
        // Older outcomes were final before the latest due time came, so none of them is about it.
        let has_all = unread == 0 || (past.outcomes.first()).is_some_and(|oldest| oldest.at_ms < past.latest_due_ms());
        if has_all || fired == Fired::Yes {
            return Ok(fired);
        }
        unread -= 1;
        let may_read = unread >= state.pages.first && state.pages.end - unread <= DELETE_PAGES_MAX;
        let Some(page) = may_read.then(|| view.page(key, unread)).transpose()?.flatten() else {
            return Ok(Fired::Maybe);
        };
        past.outcomes.splice(..0, page.outcomes);
        past.attempts.extend(page.attempts);
    }
}

/// A task's state with the part of its history that was read.
struct Past<'s> {
    state: &'s TaskState,
    sends: Sends,
    now_ms: u64,
    /// Oldest first.
    outcomes: Vec<Outcome>,
    attempts: Vec<AttemptRecord>,
}

impl Past<'_> {
    /// The latest due time of the schedule that has come; 0 if none has.
    fn latest_due_ms(&self) -> u64 {
        let ended = self.outcomes.iter().filter(|outcome| has_come(outcome));
        let fires = (ended.map(|outcome| outcome.fire)).chain(self.state.live.iter().map(|live| live.fire));
        let dues = fires.filter(|fire| fire.trigger == Trigger::Schedule);
        let next = self.state.next_due_ms.filter(|due_ms| *due_ms <= self.now_ms);
        dues.map(|fire| fire.due_ms).chain(next).max().unwrap_or(0)
    }

    fn verdict(&self) -> Fired {
        let latest_ms = self.latest_due_ms();
        let counts = |fire: FireKey| fire.due_ms >= latest_ms && fire.trigger != Trigger::Result;
        let live = self.state.live.iter().filter(|live| counts(live.fire));
        let ended = self.outcomes.iter().filter(|outcome| counts(outcome.fire));
        let verdicts = (live.map(|live| self.of_live(live)))
            .chain(ended.map(|outcome| self.of_ended(outcome)))
            .chain(self.state.next_due_ms.map(|due_ms| self.of_unattempted(due_ms)))
            .chain([self.of_moved(latest_ms)]);
        let weight = |fired: &Fired| {
            [Fired::No, Fired::Maybe, Fired::Yes]
                .iter()
                .position(|own| own == fired)
        };
        verdicts.max_by_key(weight).unwrap_or(Fired::Maybe)
    }

    fn of_unattempted(&self, due_ms: u64) -> Fired {
        if due_ms <= self.sends.unrecorded_to_ms {
            Fired::Maybe
        } else {
            Fired::No
        }
    }

    /// A due time that a client has moved leaves no outcome, even if it was sent meanwhile.
    fn of_moved(&self, latest_ms: u64) -> Fired {
        let state = self.state;
        let written_ms = state.answered.last().map_or(u64::MAX, |write| write.at_ms);
        match state.moved_from_ms {
            0 => Fired::No,
            // The report of an attempt has found no fire.
            _ if state.repeated > 0 => Fired::Maybe,
            due_ms if due_ms < latest_ms || due_ms > written_ms.saturating_add(NEAR_MS) => Fired::No,
            due_ms => self.of_unattempted(due_ms),
        }
    }

    fn of_live(&self, live: &LiveFire) -> Fired {
        // This leader knows whether the attempt of its own claim has begun.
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

    /// `attempts`: how many the fire has had, if the last one has sent no byte.
    fn of_attempts(&self, fire: FireKey, attempts: Option<u16>) -> Fired {
        let records = || self.attempts.iter().filter(move |record| record.fire == fire);
        if self.state.was_job(fire) || records().any(|record| !matches!(record.reason, Reason::None(_))) {
            return Fired::Yes;
        }
        let is_recorded = |number| records().any(|record| record.number == number);
        let knows_all = attempts.is_some_and(|attempts| (1..=attempts).all(is_recorded));
        if knows_all && records().all(|record| !record.is_sent) {
            self.of_unattempted(fire.due_ms)
        } else {
            Fired::Maybe
        }
    }
}

/// A client can cancel or skip a due time that is still ahead.
fn has_come(outcome: &Outcome) -> bool {
    outcome.attempts > 0 || outcome.fire.due_ms <= outcome.at_ms
}
