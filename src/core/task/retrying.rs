//! The runs that wait between two attempts, which a person may retry at once or resolve.

use crate::reason::Reason;
use crate::task::fire::{FireKey, LiveFire, Phase};
use crate::task::parked::ParkedRun;
use crate::task::run_failures::RunFailures;
use crate::task::state::TaskState;
use xcron_types::limits::TOUCH_BEFORE_MS;

impl TaskState {
    /// When a client last changed the task or started one of its runs.
    pub(crate) fn last_write_ms(&self) -> Option<u64> {
        self.idempotency_records.last().map(|write| write.at_ms)
    }

    /// Whether a client has asked for the next attempt of the run `fire` at its present time.
    pub fn is_requested(&self, fire: FireKey) -> bool {
        let Some(run) = self.live.iter().find(|live| live.fire == fire) else {
            return self.is_touched;
        };
        let is_at_write = self.idempotency_records.iter().any(|write| write.at_ms == run.at_ms());
        is_at_write || (run.attempts == 0 && !fire.trigger.is_scheduled())
    }

    /// The time from which a run's age counts towards `max_age`. The due time of a redrive or a backfill is old on
    /// purpose, so such a run does not age. A persistent one has no other limit, so it ages from the client's request.
    pub fn aging_since_ms(&self, fire: FireKey, is_persistent: bool, now_ms: u64) -> u64 {
        if !fire.trigger.is_replay() || fire.trigger == crate::task::Trigger::OwnBody {
            self.start_ms(fire)
        } else if is_persistent {
            self.last_write_ms().unwrap_or(now_ms)
        } else {
            now_ms
        }
    }

    /// The record of the run `fire` before its attempt number `attempt`, which has failed at `at_ms`.
    pub(crate) fn failures_before(&self, fire: FireKey, attempt: u16, at_ms: u64) -> RunFailures {
        match self.run_failures.iter().find(|failures| failures.fire == fire) {
            Some(stored) if attempt > 1 => *stored,
            _ => self.unrecorded_failures(fire, attempt, at_ms),
        }
    }

    /// Records that something, such as a pause, has kept the next attempt of `run` from starting before `until_ms`.
    pub(crate) fn note_held_until(&mut self, run: &LiveFire, until_ms: u64) {
        if let Some(failures) = self.run_failures.iter_mut().find(|failures| failures.fire == run.fire) {
            failures.postpone(run.held_ms(until_ms));
        }
    }

    /// Assumes the worst of the attempts before number `attempt`, which have left no record.
    fn unrecorded_failures(&self, fire: FireKey, attempt: u16, at_ms: u64) -> RunFailures {
        let earlier_ms = (attempt > 1).then(|| self.aging_since_ms(fire, true, at_ms));
        RunFailures {
            fire,
            first_ms: earlier_ms.unwrap_or(at_ms),
            unhandled: 0,
            first_handled_ms: earlier_ms,
            futile_since_ms: earlier_ms,
        }
    }

    /// Whether the run may be sent within a minute of its last attempt, even if nothing else shows that its receiver works.
    pub(crate) fn resumes_promptly(&self, run: &ParkedRun) -> bool {
        let last = self.attempts.iter().rfind(|attempt| attempt.fire == run.fire);
        last.is_none_or(|attempt| run.probe_from_ms <= attempt.at_ms + 60_000)
    }

    /// Whether a receiver may be working on this run, or may get it before an operation is committed.
    ///
    /// If the leader has blocked the task's further sends, `unrecorded_to_ms` is the latest due time of any attempt
    /// that may have been sent without being recorded. A later attempt is then known to be waiting, for example in a
    /// paused flow. If sends are not blocked, pass `u64::MAX`.
    pub(crate) fn may_be_in_flight(&self, live: &LiveFire, now_ms: u64, unrecorded_to_ms: u64) -> bool {
        let pause = self.pause.as_ref().filter(|_| live.fire.trigger.is_scheduled());
        let sendable_to_ms = pause.map_or(now_ms, |pause| pause.at_ms) + TOUCH_BEFORE_MS;
        let is_claimed = matches!(live.phase, Phase::Claimed { .. });
        live.is_running() || live.at_ms() <= sendable_to_ms && (is_claimed || live.at_ms() <= unrecorded_to_ms)
    }
}

impl LiveFire {
    /// For how long the run's retry has been held, if it starts at `start_ms`.
    pub(crate) fn held_ms(&self, start_ms: u64) -> u64 {
        match self.phase {
            Phase::Retrying { at_ms, .. } => start_ms.saturating_sub(at_ms),
            Phase::Queued { .. } | Phase::Claimed { .. } | Phase::Running { .. } => 0,
        }
    }

    /// Whether the run is waiting for a rerun after its job lost its heartbeat, in which case the work may already be
    /// done.
    pub fn is_in_doubt(&self) -> bool {
        matches!(
            self.phase,
            Phase::Retrying {
                reason: Reason::HeartbeatLost,
                ..
            }
        )
    }
}
