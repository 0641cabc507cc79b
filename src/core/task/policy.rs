//! What happens to a due time that cannot be fired in time, because no node could fire.

use xcron_types::task::MisfirePolicy;

/// Due times that were missed while no node could fire the task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Misfire {
    pub policy: MisfirePolicy,
    /// A fire that would begin later than this after its due time is skipped, in milliseconds.
    pub grace_ms: Option<u64>,
}
