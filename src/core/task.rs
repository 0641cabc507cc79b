//! The types of a task: the definition that its client has set, and the state that changes with its fires.
//!
//! `core/stored/` has their stored bytes; `core/apply/` has the operations that change them.

mod alerted;
mod api;
mod callback;
mod definition;
mod definition_summary;
mod detail;
pub mod failure_ranges;
mod failures;
mod fire;
mod fixing;
mod handling;
mod health;
mod history;
pub mod imported;
pub mod job;
mod kept_bodies;
pub mod lifecycle;
mod outcome;
mod outset;
pub(crate) mod overdue;
pub mod parked;
mod pause;
mod policy;
mod retrying;
pub mod revisions;
pub mod run_body;
pub mod run_failures;
mod run_state;
mod sdk_timer;
pub mod secret;
mod start;
mod state;
mod templated;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod tracking;

pub use alerted::{AlertMarks, Alerted, DurationCondition, RuleId};
pub use callback::{BodyForm, Callback, OnResult, SEALED, Success};
pub use definition::{Api, Bounds, CalendarUse, Definition, Exclusion, Schedule};
pub use definition_summary::{DefinitionSummary, ResultCall};
pub use detail::{AttemptDetail, AttemptKey, Captured, StoredReport};
pub use failures::{FailureStore, OpenFailure, OpenFailures};
pub(crate) use fire::StartedBy;
pub use fire::{FireKey, LiveFire, Origin, PeriodRun, Phase, RunRef, Trigger};
pub use handling::{BodyFault, Completion, RareCallbackOptions, SuccessIf};
pub use history::{AttemptRecord, HistoryLimit, HistoryPage, HistoryPages};
pub use job::{EndedJob, JobTerms, LongJob, TaskJobs};
pub use outcome::{GONE, Outcome, Verdicts};
pub use outset::InitialState;
pub use pause::PauseState;
pub use policy::Misfire;
pub use run_state::RunStanding;
pub use secret::{HIDDEN, is_secret};
pub(crate) use start::Admission;
pub use state::{Counts, IdempotencyRecord, Life, TaskState};
pub use templated::{PinnedInputs, Templated};
pub use xcron_types::task::{Delivery, Dialect, Method, MisfirePolicy, Overlap, Verdict};

use std::iter;

use xcron_schedule::{CronError, Seed, Timetable};
use xcron_types::id::TaskId;

/// A task as it is stored, with the revision of its definition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Task {
    pub id: TaskId,
    pub definition: Definition,
    /// When the task was created, in milliseconds since the Unix epoch. A replacement keeps it.
    pub created_ms: u64,
    /// Revision of the definition, from 1; each replacement raises it. It is equal to that of the state if both were read at the
    /// same moment.
    pub revision: u32,
}

impl Task {
    /// The due times of a periodic task. `None` for a one-shot.
    pub fn timetable(&self) -> Result<Option<Timetable>, CronError> {
        // The seed costs a hash.
        if !self.definition.schedule.is_periodic() {
            return Ok(None);
        }
        self.definition.timetable(Seed::of(self.id.key()), self.created_ms)
    }

    /// The first `limit` due times of the schedule from `from_ms` on and before `to_ms`, also from before the task was created. A
    /// one-shot has none: it can be run instead.
    pub fn dues_between(&self, from_ms: u64, to_ms: u64, limit: usize) -> Result<Vec<u64>, CronError> {
        let Some(timetable) = self.timetable()? else {
            return Ok(Vec::new());
        };
        // An instant is a due time if it is the next one after the millisecond before it.
        let first = timetable.next_between(from_ms.saturating_sub(1), to_ms);
        let dues = iter::successors(first, |due_ms| timetable.next_between(*due_ms, to_ms));
        Ok(dues.take(limit).collect())
    }
}

/// A task and its state, read at the same moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskView {
    pub task: Task,
    pub state: TaskState,
}
