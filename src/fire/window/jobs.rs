//! Takes the entries of overdue long jobs from a window.
//!
//! Their tasks do not become busy: a timeout must not wait for a fire of its task, which may itself wait for the place of that job.

use crate::window::Window;
use crate::window::lanes::JOBS;
use xcron_types::id::TaskKey;

/// Most entries that are taken at once.
const TAKEN_MAX: usize = 64;

impl Window {
    /// Takes some tasks with an overdue job, if there are any, and tells since when this node could fire. The caller adds those entries
    /// again that stay in the index.
    pub fn take_overdue_jobs(&mut self, now_ms: u64) -> Option<(u64, Vec<TaskKey>)> {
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
