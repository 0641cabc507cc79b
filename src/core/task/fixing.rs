//! Pins the values of a run's placeholders at its first attempt, so that all retries use the same values.

use crate::task::templated::{PinnedInputs, RunKey};
use crate::task::{FireKey, Outcome, Phase, TaskState, Trigger, Verdict};

impl Outcome {
    /// The run's due time if this outcome advances `last_success`, otherwise `None`. A backfill does not advance it,
    /// because a backfill covers only its own interval. Nor does a run with its own body.
    pub(crate) fn success_ms(&self) -> Option<u64> {
        let counts = self.fire.trigger != Trigger::Result && self.run().continues_last_success();
        (counts && self.verdict == Verdict::Delivered).then_some(self.fire.due_ms)
    }
}

impl TaskState {
    /// The due time of the latest delivered run. Also looks at recent outcomes, in case the task has only just had
    /// `callback.template` turned on, and so has not recorded this time yet.
    pub(crate) fn last_success_ms(&self) -> Option<u64> {
        let known_ms = self.templated.0.as_ref().and_then(|known| known.last_success_ms);
        known_ms.max(self.outcomes.iter().filter_map(Outcome::success_ms).max())
    }

    /// The inputs for a run's placeholders, such as `{{last_success}}`. They are fixed at the run's first attempt, so
    /// that retries send the same values. Before that attempt, returns the current inputs.
    pub fn fixed(&self, fire: FireKey) -> PinnedInputs {
        self.inputs_from_first_attempt(fire)
            .unwrap_or_else(|| self.current_inputs(fire))
    }

    /// The placeholder inputs that were pinned at the run's first attempt. `None` if none are stored.
    fn inputs_from_first_attempt(&self, fire: FireKey) -> Option<PinnedInputs> {
        self.templated.pinned(key_across_retries(fire))
    }

    /// The placeholder inputs that the run gets if its first attempt is made now.
    fn current_inputs(&self, fire: FireKey) -> PinnedInputs {
        // Business days come from the calendar as it was at the due time. A backfill's due time is in the past, so it
        // uses the calendar as it was when the backfill was queued.
        let calendar_ms = self.backfill_queued_ms(fire).unwrap_or(fire.due_ms);

        PinnedInputs {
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
        if !self.run_has_placeholders(fire) {
            return;
        }
        self.save_last_success();

        let inputs = self.inputs_of_attempt(fire, revision);
        self.store_inputs(fire, inputs);
    }

    /// Whether the run sends a callback with placeholders. The notification of a run's result has none.
    fn run_has_placeholders(&self, fire: FireKey) -> bool {
        let callback_has_placeholders = self.definition_summary.is_template;
        callback_has_placeholders && fire.trigger != Trigger::Result
    }

    /// Stores the time of the task's last success for `{{last_success}}`. If the task has only just started to use
    /// placeholders, that time is known only from its recent outcomes, which are dropped after a while.
    fn save_last_success(&mut self) {
        self.templated.note_success(self.last_success_ms());
    }

    /// Stores the placeholder `inputs` of the run `fire`, in place of any that it had. Keeps those of other runs only
    /// if they can still be retried.
    fn store_inputs(&mut self, fire: FireKey, inputs: PinnedInputs) {
        let run = key_across_retries(fire);
        let other_runs_to_keep = self.retryable_runs_except(run);
        self.templated.pin(run, inputs, &other_runs_to_keep);
    }

    /// The placeholder inputs with which an attempt was sent under `revision`.
    fn inputs_of_attempt(&self, fire: FireKey, revision: u32) -> PinnedInputs {
        let mut inputs = self.fixed(fire);

        // The task may have been edited while the attempt was in flight. Keep the revision that was sent.
        inputs.revision = inputs.revision.min(revision);
        inputs
    }

    fn retryable_runs_except(&self, excluded: RunKey) -> Vec<RunKey> {
        let unfinished = self.live.iter().map(|live| live.fire);
        let failed = self.failures.recent().iter().map(|failed| failed.fire);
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
