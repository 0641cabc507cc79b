//! Pins the values of a run's placeholders at its first attempt, so that all retries use the same values.

use crate::task::templated::{Fixed, RunKey};
use crate::task::{FireKey, Outcome, Phase, TaskState, Trigger, Verdict};

impl Outcome {
    /// The run's due time if this outcome advances `last_success`, otherwise `None`. A backfill does not advance it,
    /// because a backfill covers only its own interval.
    pub(crate) fn success_ms(&self) -> Option<u64> {
        let counts = self.fire.trigger != Trigger::Result && !self.fire.is_backfill();
        (counts && self.verdict == Verdict::Delivered).then_some(self.fire.due_ms)
    }
}

impl TaskState {
    /// The due time of the latest delivered run. Also looks at recent outcomes, in case the task has only just had
    /// `callback.template` turned on, and so has not recorded this time yet.
    pub fn last_success_ms(&self) -> Option<u64> {
        let known_ms = self.templated.0.as_ref().and_then(|known| known.last_success_ms);
        known_ms.max(self.outcomes.iter().filter_map(Outcome::success_ms).max())
    }

    /// The inputs for a run's placeholders, such as `{{last_success}}`. They are pinned at the run's first attempt, so
    /// that retries send the same values. Before that attempt, returns the current inputs.
    pub fn fixed(&self, fire: FireKey) -> Fixed {
        if let Some(pinned) = self.templated.pinned(key_across_retries(fire)) {
            return pinned;
        }

        // Business days come from the calendar as it was at the due time. A backfill's due time is in the past, so it
        // uses the calendar as it was when the backfill was queued.
        let calendar_ms = self.backfill_queued_ms(fire).unwrap_or(fire.due_ms);

        Fixed {
            revision: self.revision_in_run_id(fire),
            last_success_ms: self.last_success_ms(),
            calendar_ms,
        }
    }

    /// When the run `fire` was queued. `None` unless it is a backfill that is still in the queue.
    fn backfill_queued_ms(&self, fire: FireKey) -> Option<u64> {
        self.live.iter().find_map(|live| match live.phase {
            Phase::Queued { at_ms } if live.fire == fire && fire.trigger == Trigger::Backfill => Some(at_ms),
            _ => None,
        })
    }

    /// The revision from which the id of `fire` is derived if its first attempt is made now. Edits that keep run ids do
    /// not count, and a manual retry has the revision of the run that failed.
    fn revision_in_run_id(&self, fire: FireKey) -> u32 {
        fire.origin(self.tracking.id_revision(self.revision)).revision
    }

    /// Pins the placeholder inputs of a run attempted under `revision`, and drops those of runs that can no longer be
    /// retried.
    ///
    /// Pinning makes every retry of a run send the same values, even if `last_success` or the calendar changes in
    /// between.
    pub(crate) fn pin_template_inputs(&mut self, fire: FireKey, revision: u32) {
        let has_placeholders = self.extract.is_template;
        let is_result_notification = fire.trigger == Trigger::Result;
        if !has_placeholders || is_result_notification {
            return;
        }

        // If the task has only just started to use placeholders, its last success is recorded only among the recent
        // outcomes. Save it before that outcome is dropped.
        self.templated.note_success(self.last_success_ms());

        let inputs = self.inputs_of_attempt(fire, revision);
        let run = key_across_retries(fire);
        let runs_to_keep = self.retryable_runs_except(run);
        self.templated.pin(run, inputs, &runs_to_keep);
    }

    /// The placeholder inputs with which an attempt was sent under `revision`.
    fn inputs_of_attempt(&self, fire: FireKey, revision: u32) -> Fixed {
        let mut inputs = self.fixed(fire);

        // The task may have been edited while the attempt was in flight. Keep the revision that was sent.
        inputs.revision = inputs.revision.min(revision);
        inputs
    }

    fn retryable_runs_except(&self, excluded: RunKey) -> Vec<RunKey> {
        let unfinished = self.live.iter().map(|live| live.fire);
        let failed = self.failed.iter().map(|failed| failed.fire);
        unfinished
            .chain(failed)
            .map(key_across_retries)
            .filter(|key| *key != excluded)
            .collect()
    }
}

/// The key that a run shares with its manual retries, each of which has a `FireKey` of its own.
fn key_across_retries(fire: FireKey) -> RunKey {
    (fire.due_ms, fire.origin(0).beside)
}
