//! Keeps the work that a flow's pause with an end has held from counting as late (`core/directory/timed_pauses.rs`).

use std::sync::atomic::Ordering;

use crate::dispatch::Dispatcher;
use crate::window::Window;
use xcron_cluster::raft::Group;
use xcron_core::apply::View;
use xcron_core::directory::Directory;
use xcron_core::task::Task;
use xcron_runtime::clock::Clock;

impl Dispatcher {
    /// The time by which this node decides whether a pause has ended.
    pub(crate) fn now_ms(&self) -> u64 {
        self.0.parts.trusted_clock.last_trusted_ms()
    }

    /// Records that the pauses, limits and hold of `directory` are now in effect.
    pub(crate) fn note_applied(&self, directory: &Directory) {
        self.0.applied_revision.store(directory.revision, Ordering::SeqCst);
    }

    /// Whether the pauses, limits and hold of `directory`, or of a later revision, are in effect.
    pub(crate) fn has_applied(&self, directory: &Directory) -> bool {
        self.0.applied_revision.load(Ordering::SeqCst) >= directory.revision
    }

    /// Has this node look for ended pauses at once, instead of within a second.
    pub(crate) fn revisit_pauses(&self) {
        self.0.wanted.notify_one();
    }

    /// The end of the latest pause with an end of the task's flows, or 0. Lateness counts from then at the earliest.
    pub(super) fn paused_until_ms(&self, task: &Task) -> u64 {
        self.known_directory()
            .map_or(0, |directory| directory.paused_until_ms(task))
    }

    /// Age of the oldest due time without an outcome in the groups that this node leads, in milliseconds. For a run
    /// that a pause with an end holds, it counts from that end.
    pub fn behind_ms(&self, now_ms: u64) -> u64 {
        let parts = &self.0.parts;
        let Some(directory) = self.known_directory().filter(|known| !known.timed_pauses.is_empty()) else {
            return parts.windows.behind_ms(now_ms);
        };

        let groups = parts.groups.with_tasks();
        let oldest_ms = groups.filter_map(|group| self.expected_since_ms(&group, &directory, now_ms));
        now_ms.saturating_sub(oldest_ms.min().unwrap_or(now_ms))
    }

    /// The earliest time at which an unfinished run of the group could have started, and at most `now_ms`. Reads at
    /// most one task of each flow in memory. `None` if this node does not lead the group.
    fn expected_since_ms(&self, group: &Group, directory: &Directory, now_ms: u64) -> Option<u64> {
        let read = |window: &mut Window| Some((window.scanned_to_ms()?, window.oldest_of_each_flow()));
        let (scanned_to_ms, oldest_runs) = self.0.parts.windows.of(group.id()).with(read)??;

        let mut since_ms = scanned_to_ms.min(now_ms);
        for (due_ms, key) in oldest_runs {
            if due_ms < since_ms {
                // A run whose task cannot be read counts as late.
                let task = group.store().task(key).ok().flatten();
                let paused_until_ms = task.map_or(0, |task| directory.paused_until_ms(&task));
                since_ms = since_ms.min(due_ms.max(paused_until_ms));
            }
        }
        Some(since_ms)
    }
}
