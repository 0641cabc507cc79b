//! Takes the timers of overdue long jobs from a window.
//!
//! These timers do not mark their task as busy. A timeout must not wait for a fire of the same task, which may itself
//! be waiting for the job's concurrency slot.

use crate::window::Window;
use crate::window::lanes::JOBS;
use xcron_types::id::TaskKey;

/// Maximum number of overdue job timers that one call of `take_overdue_jobs` takes.
const TAKEN_MAX: usize = 64;

impl Window {
    /// Takes a batch of tasks with overdue jobs. Returns the time since which this node has been able to fire, and the
    /// tasks, or `None` if there are none. The caller must put back any timers that remain in the due index.
    pub(crate) fn take_overdue_jobs(&mut self, now_ms: u64) -> Option<(u64, Vec<TaskKey>)> {
        let mut keys = Vec::new();
        while keys.len() < TAKEN_MAX
            && let Some(((_, key), _)) = self.lanes.take_aside(JOBS, now_ms)
        {
            self.lanes.give_back(JOBS);
            keys.push(key);
        }
        (!keys.is_empty()).then(|| (self.note_firing(now_ms), keys))
    }
}
