//! Recognises a stored recurring task that an HTTP 410 has ended. That may have been an accident, and the task has no
//! work left that could become overdue. A new 410 fails only its run.
//!
//! The evidence is the task's history. Its open failure is no evidence, because a retry closes that without restarting
//! the schedule.

use crate::apply::View;
use crate::reason::Reason;
use crate::task::{Life, Outcome, TaskState, Trigger, Verdict};
use xcron_types::id::TaskKey;

/// The `cause` of the health finding about such a task.
pub(crate) const CAUSE: &str = "gone";
/// The search reads at most this many pages of history: several times what a retry of every open failure adds.
const PAGES_MAX: usize = 64;

/// Whether the task is recurring, but has no further due time.
pub fn has_schedule_ended(state: &TaskState) -> bool {
    state.next_due_ms.is_none()
        && state.life != Life::Deleted
        && !state.definition_summary.stays_pending
        && state.is_recurring()
}

/// Returns the run whose 410 response has cut the task's schedule short. `None` if the schedule goes on, has run to its
/// end, or was ended on purpose with `xcron-stop`.
pub fn ending_run<V: View>(view: &V, key: TaskKey, state: &TaskState) -> Result<Option<Outcome>, V::Error> {
    if !has_schedule_ended(state) {
        return Ok(None);
    }

    let mut outcomes = state.outcomes.clone();
    let mut older_pages = (state.pages.first..state.pages.end).rev().take(PAGES_MAX);
    let mut is_cut_short = false;
    loop {
        // Going back in time: later manual runs and retries, then the cancelled runs, then the run that cancelled them.
        for outcome in outcomes.iter().rev() {
            let is_scheduled = outcome.fire.trigger == Trigger::Schedule;
            if outcome.verdict == Verdict::Cancelled && outcome.reason == Reason::Gone {
                is_cut_short |= is_scheduled;
            } else if is_cut_short && outcome.reason == Reason::Gone {
                return Ok(Some(*outcome));
            } else if is_cut_short || is_scheduled {
                return Ok(None);
            }
        }

        let Some(number) = older_pages.next() else {
            return Ok(None);
        };
        outcomes = view.page(key, number)?.map_or_default(|page| page.outcomes);
    }
}
