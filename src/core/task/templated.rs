//! The state that gives a run's placeholders the same values in all of its attempts. These types are stored, so their
//! encoding is frozen. Times are in milliseconds since the Unix epoch.

use serde::{Deserialize, Serialize};

/// A task's stored inputs for placeholders. Empty for a task without placeholders.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Templated(pub(super) Option<Box<TemplateInputs>>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TemplateInputs {
    pub(super) last_success_ms: Option<u64>,
    /// The pinned placeholder inputs of each run that is unfinished or can still be retried manually.
    pub(super) runs: Vec<(RunKey, PinnedInputs)>,
}

/// Identifies a run together with its manual retries (redrives), under any revision: the due time, plus the trigger and
/// number of an unscheduled run.
pub(super) type RunKey = (u64, Option<(u8, u32)>);

/// The inputs of a run's placeholders other than its due time, pinned at the run's first attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinnedInputs {
    /// The task revision at the run's first attempt, from which the run's id is derived.
    pub revision: u32,
    /// The due time of the task's last successful run. `None` before the first success.
    pub last_success_ms: Option<u64>,
    /// Business-day offsets use the calendar version that was in force at this time.
    pub calendar_ms: u64,
}

impl Templated {
    /// The inputs that [`Self::pin`] has stored for `run`, if any.
    pub(super) fn pinned(&self, run: RunKey) -> Option<PinnedInputs> {
        let pinned_runs = &self.0.as_ref()?.runs;
        let (_, inputs) = pinned_runs.iter().find(|(key, _)| *key == run)?;
        Some(*inputs)
    }

    /// Stores the `inputs` of `run`, and forgets those of all runs that are not in `runs_to_keep`.
    pub(super) fn pin(&mut self, run: RunKey, inputs: PinnedInputs, runs_to_keep: &[RunKey]) {
        let pinned_runs = &mut self.0.get_or_insert_default().runs;
        pinned_runs.retain(|(key, _)| runs_to_keep.contains(key));
        pinned_runs.push((run, inputs));
    }

    pub(super) fn times_ms(&self) -> Vec<u64> {
        let Some(known) = &self.0 else { return Vec::new() };
        let of_runs = known.runs.iter().map(|(_, inputs)| inputs);
        let of_runs = of_runs.flat_map(|inputs| [inputs.last_success_ms, Some(inputs.calendar_ms)]);
        of_runs.chain([known.last_success_ms]).flatten().collect()
    }

    pub fn note_success(&mut self, due_ms: Option<u64>) {
        if due_ms.is_some() {
            let last_ms = &mut self.0.get_or_insert_default().last_success_ms;
            *last_ms = due_ms.max(*last_ms);
        }
    }
}
