//! Determines whether a task's callback was sent before its delete (doc/design/tasks.md#the-delete-verdict).
//!
//! The result, or verdict, is `yes`, `no` or `maybe`. Clients rely on `no` meaning that nothing was sent. The verdict
//! is therefore `maybe` whenever the stored state and the leader's memory cannot rule out a send.
//!
//! The latest time of an earlier leader is taken as the highest time that this process has trusted, or has seen its
//! peers trust, plus 2 s for clock skew. At startup it is the saved trusted time plus the 10 s between two saves.
//! Setting the clock back does not lower it.
//!
//! A refused delete removes its delete barrier immediately. An attempt that met the barrier is tried again within 500
//! ms.

use crate::apply::View;
use crate::reason::Reason;
use crate::task::{AttemptRecord, FireKey, HistoryPage, LiveFire, Outcome, Phase, TaskState, Trigger, Verdict};
use xcron_types::id::TaskKey;
use xcron_types::limits::DELETE_PAGES_MAX;
use xcron_types::tasks::Fired;

/// If a client moves or cancels a run less than this long before its due time, the run may have been sent before the
/// change was committed.
pub(super) const NEAR_MS: u64 = 60_000;

/// The leader's knowledge of a task's requests that the stored state may lack. The leader blocks further sends for the
/// task (sets a delete barrier) before it reads the state.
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
/// task, the question is about its current run, which is the one that came due last. For example, if an hourly task is
/// deleted at 10:30, that is the run of 10:00. A long job in progress or an unfinished manual run counts too.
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

    // An unfinished (live) run outside the schedule, such as a manual one, may be in flight at any moment.
    if state.live.iter().any(|run| is_unscheduled_callback(run.fire.trigger)) {
        return Ok(Fired::Maybe);
    }

    // Otherwise the task's history decides. The state has only its newest outcomes and attempts. They are copied here,
    // so that older ones can be added from storage.
    let history = SendHistory {
        state,
        sends,
        now_ms,
        outcomes: state.outcomes.clone(),
        attempts: state.attempts.clone(),
    };
    history.was_current_run_sent(view, key)
}

/// Whether a run with this trigger sends the task's callback outside its schedule.
fn is_unscheduled_callback(trigger: Trigger) -> bool {
    match trigger {
        Trigger::Manual | Trigger::Backfill | Trigger::Redrive(_) | Trigger::Period(_) | Trigger::OwnBody => true,
        // `Result` sends the notification of another run's result, not the callback.
        Trigger::Schedule | Trigger::Result => false,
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
    /// Determines whether the task's current run was sent, reading as many older pages of its history as that takes.
    /// Returns `Maybe` if a page that is needed is not available.
    fn was_current_run_sent<V: View>(mut self, view: &V, key: TaskKey) -> Result<Fired, V::Error> {
        let pages_newest_first = (0..self.state.pages.end).rev();
        for page_number in pages_newest_first {
            // The newest history is in memory already, and may be enough. Older pages cannot undo a `Yes`, and say
            // nothing about the run if they were written before it was due.
            let verdict = self.verdict_so_far();
            if verdict == Fired::Yes || self.has_read_back_to_due_time() {
                return Ok(verdict);
            }

            match self.read_page(view, key, page_number)? {
                Some(page) => self.add_older_page(page),
                None => return Ok(Fired::Maybe),
            }
        }
        Ok(self.verdict_so_far())
    }

    /// Reads one page of the task's history. `None` if it was discarded, or is further back than a delete may read.
    fn read_page<V: View>(&self, view: &V, key: TaskKey, number: u32) -> Result<Option<HistoryPage>, V::Error> {
        let stored_pages = &self.state.pages;
        let is_discarded = number < stored_pages.first;
        let is_too_far_back = stored_pages.end - number > DELETE_PAGES_MAX;
        if is_discarded || is_too_far_back {
            return Ok(None);
        }
        view.page(key, number)
    }

    fn add_older_page(&mut self, page: HistoryPage) {
        // Prepend the outcomes, to keep them oldest first.
        self.outcomes.splice(..0, page.outcomes);
        self.attempts.extend(page.attempts);
    }

    /// Whether the history read so far begins before the latest due time. Older pages then cannot concern that run.
    fn has_read_back_to_due_time(&self) -> bool {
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

    /// Whether the task's callback was sent, judging by the history read so far: `Yes` if a run was certainly sent,
    /// `No` if none can have been, and otherwise `Maybe`.
    fn verdict_so_far(&self) -> Fired {
        // A client that deletes a task asks about its current run, so runs that were due earlier do not count.
        let current_due_ms = self.latest_due_ms();
        let recorded_runs = self.any_run_was_sent_since(current_due_ms);

        // The next scheduled run has no record yet, but may be in flight if its due time has come.
        let next_run = match self.state.next_due_ms {
            Some(due_ms) => self.was_sent_without_record(due_ms),
            None => Fired::No,
        };

        // If a client has moved the next run, it may have been sent at its original time. Such a send is ignored if the
        // original time is before `current_due_ms`.
        let next_run_before_move = self.was_sent_before_rescheduling(current_due_ms);

        any_sent([recorded_runs, next_run, next_run_before_move])
    }

    /// Whether any unfinished or ended run that was due at `since_ms` or later has sent the callback.
    fn any_run_was_sent_since(&self, since_ms: u64) -> Fired {
        // The notification of a run's result is not the task's callback.
        let is_relevant = |fire: FireKey| fire.due_ms >= since_ms && fire.trigger != Trigger::Result;
        let unfinished = self.state.live.iter().filter(|run| is_relevant(run.fire));
        let ended = self.outcomes.iter().filter(|run| is_relevant(run.fire));

        any_sent([
            any_sent(unfinished.map(|run| self.unfinished_run_was_sent(run))),
            any_sent(ended.map(|run| self.ended_run_was_sent(run))),
        ])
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
        let written_ms = state.idempotency_records.last().map_or(u64::MAX, |write| write.at_ms);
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

    /// Answers yes, no or maybe to whether any of the `attempt_count` attempts of the run `fire` was sent.
    ///
    /// An attempt is recorded only when it ends, so the last one may be in flight without a record. The caller sets
    /// `is_last_unsent` if it knows from the run's state that the last attempt was not sent.
    fn any_attempt_was_sent(&self, fire: FireKey, attempt_count: u16, is_last_unsent: bool) -> Fired {
        if self.has_proof_of_receipt(fire) {
            return Fired::Yes;
        }

        let is_known_unsent = is_last_unsent && self.are_all_recorded_as_unsent(fire, attempt_count);
        if !is_known_unsent {
            return Fired::Maybe;
        }

        // None of those attempts was sent, but the leader may just have started another one.
        self.was_sent_without_record(fire.due_ms)
    }

    /// Whether the receiver certainly got the run `fire`, because it started a long job for it or responded.
    fn has_proof_of_receipt(&self, fire: FireKey) -> bool {
        // `Reason::None` means that no response came.
        let got_response = |record: &AttemptRecord| !matches!(record.reason, Reason::None(_));
        self.state.was_job(fire) || self.records_of(fire).any(got_response)
    }

    /// Whether each of the `attempt_count` attempts of the run `fire` has a record, and no record shows a send.
    fn are_all_recorded_as_unsent(&self, fire: FireKey, attempt_count: u16) -> bool {
        let is_recorded = |number| self.records_of(fire).any(|record| record.number == number);
        (1..=attempt_count).all(is_recorded) && self.records_of(fire).all(|record| !record.is_sent)
    }

    fn records_of(&self, fire: FireKey) -> impl Iterator<Item = &AttemptRecord> {
        self.attempts.iter().filter(move |record| record.fire == fire)
    }
}

/// Whether the run was attempted or due by the time it ended. False if a client cancelled or skipped it in advance.
fn has_come(outcome: &Outcome) -> bool {
    outcome.attempts > 0 || outcome.fire.due_ms <= outcome.at_ms
}

/// Combines the verdicts on several runs: `Yes` if any is `Yes`, else `Maybe` if any is `Maybe`, and else `No`.
fn any_sent(verdicts: impl IntoIterator<Item = Fired>) -> Fired {
    let mut combined = Fired::No;
    for verdict in verdicts {
        match verdict {
            Fired::Yes => return Fired::Yes,
            Fired::Maybe => combined = Fired::Maybe,
            Fired::No => {}
        }
    }
    combined
}
