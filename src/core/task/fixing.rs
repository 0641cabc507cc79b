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

    /// The values from which a run's template variables, such as `{{last_success}}`, are computed. They are pinned at
    /// the run's first attempt. Before that, returns the values that an attempt would pin now.
    pub fn fixed(&self, fire: FireKey) -> Fixed {
        if let Some(templated) = &self.templated.0
            && let Some((_, pinned)) = templated.runs.iter().find(|(key, _)| *key == run_key(fire))
        {
            return *pinned;
        }

        // A backfill uses the calendar as it was when the client asked for it, and any other run that of its due time.
        let backfill_queued_ms = self.live.iter().find_map(|live| match live.phase {
            Phase::Queued { at_ms } if live.fire == fire && fire.trigger == Trigger::Backfill => Some(at_ms),
            _ => None,
        });

        Fixed {
            revision: self.revision_in_run_id(fire),
            last_success_ms: self.last_success_ms(),
            calendar_ms: backfill_queued_ms.unwrap_or(fire.due_ms),
        }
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

        self.templated.note_success(self.last_success_ms());
        let mut pinned = self.fixed(fire);

        // The task may have been edited while the attempt was in flight. Keep the revision that was sent.
        pinned.revision = pinned.revision.min(revision);

        let unfinished = self.live.iter().map(|live| live.fire);
        let failed = self.failed.iter().map(|failed| failed.fire);
        let other_open_runs: Vec<RunKey> = unfinished
            .chain(failed)
            .map(run_key)
            .filter(|key| *key != run_key(fire))
            .collect();

        let pinned_runs = &mut self.templated.0.get_or_insert_default().runs;
        pinned_runs.retain(|(key, _)| other_open_runs.contains(key));
        pinned_runs.push((run_key(fire), pinned));
    }
}

fn run_key(fire: FireKey) -> RunKey {
    (fire.due_ms, fire.origin(0).beside)
}
