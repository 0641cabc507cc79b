//! Refuses an edit or a touch that would give a new run to a one-shot that was or may have been sent
//! (doc/design/tasks.md#edits).
//!
//! A request in flight is not in the stored state. So if [`may_move_due_timer`] says so, the leader blocks the task's
//! requests as for a delete, from before the decision until it is applied.

use crate::apply::View;
use crate::form::json::value_at;
use crate::intent::decide::fired::{NEAR_MS, was_callback_sent};
use crate::intent::decide::{Decider, Sends, Undecided};
use crate::intent::{Intent, Rejection, Request};
use crate::task::TaskState;
use xcron_types::limits::TOUCH_BEFORE_MS;
use xcron_types::tasks::Fired;

/// A pause that began this long before a due time was committed in time to hold its run.
const PAUSE_COMMIT_MS: u64 = 10_000;

/// Whether `request` may move the run of a one-shot that could be sent before the request is committed. Also true if
/// the task cannot be read.
pub fn may_move_due_timer<V: View>(request: &Request, view: &V, now_ms: u64) -> bool {
    let written_back = match request.intent.bare() {
        Intent::Touch(_) => None,
        Intent::Patch(patch, _) if value_at(patch, "schedule").is_some() => None,
        Intent::Arm(definition, _, options) if options.keeps_run() => Some(definition),
        _ => return false,
    };

    let key = request.id.key();
    match view.state(key) {
        Ok(Some(state)) if !state.is_recurring() && !is_far_ahead(&state, now_ms) => {}
        Ok(_) => return false,
        Err(_) => return true,
    }

    // A bulk update writes back many timers with their schedules, and must not hold them up.
    match (written_back, view.task(key)) {
        (Some(new), Ok(Some(old))) => new.schedule != old.definition.schedule,
        _ => true,
    }
}

fn is_far_ahead(state: &TaskState, now_ms: u64) -> bool {
    state.next_start_ms() > Some(now_ms + NEAR_MS)
}

impl<V: View> Decider<'_, V> {
    /// Fails if the run of this one-shot was or may have been sent.
    pub(super) fn refuse_if_sent(&self, state: &TaskState) -> Result<(), Undecided<V::Error>> {
        if self.may_have_sent_timer(state).map_err(Undecided::View)? {
            return Err(Rejection::AlreadySent.into());
        }
        Ok(())
    }

    fn may_have_sent_timer(&self, state: &TaskState) -> Result<bool, V::Error> {
        let now_ms = self.at.now_ms;
        let mut sends = self.sends;
        // Even if the leader knows nothing of its requests, it sends none before its time.
        if sends == Sends::unknown(sends.generation) {
            sends.unrecorded_to_ms = now_ms + TOUCH_BEFORE_MS;
        }

        let Some(due_ms) = state.next_due_ms else {
            // No edit stops the attempt of a claimed run.
            let is_claimed = state.claimed().is_some();
            return Ok(is_claimed || was_callback_sent(self.view, self.key, state, sends, now_ms)? != Fired::No);
        };

        // The next run has no record until its first attempt ends. Earlier runs were restarted on purpose.
        let is_held = state.pause.as_ref().is_some_and(|pause| {
            pause.at_ms + PAUSE_COMMIT_MS <= due_ms && pause.until_ms.is_none_or(|until_ms| until_ms > now_ms)
        });
        Ok(!is_held && !is_far_ahead(state, now_ms) && due_ms <= sends.unrecorded_to_ms)
    }
}
