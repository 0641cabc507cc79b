//! The runs that wait between two attempts, which a person may retry at once or resolve.

use crate::reason::Reason;
use crate::task::fire::{LiveFire, Phase};
use crate::task::state::TaskState;
use xcron_types::limits::TOUCH_BEFORE_MS;

impl TaskState {
    /// Whether a receiver may be working on this run, or may get it before an operation is committed.
    pub(crate) fn may_be_in_flight(&self, live: &LiveFire, now_ms: u64) -> bool {
        let pause = self.pause.as_ref().filter(|_| live.fire.trigger.is_scheduled());
        live.is_running() || live.at_ms() <= pause.map_or(now_ms, |pause| pause.at_ms) + TOUCH_BEFORE_MS
    }
}

impl LiveFire {
    /// Whether the run waits for a rerun after its job went silent, so that its work may be done.
    pub(crate) fn is_in_doubt(&self) -> bool {
        matches!(
            self.phase,
            Phase::Retrying {
                reason: Reason::HeartbeatLost,
                ..
            }
        )
    }
}
