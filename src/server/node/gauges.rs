//! Sets the gauges that are only computed when somebody asks for `/metrics`. Made by `node.rs`.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::node::activity::{AHEAD_ROWS_MAX, count_ahead};
use crate::node::metrics::AllMetrics;
use crate::node::readiness::Unserved;
use xcron_cluster::gossip::ClusterView;
use xcron_cluster::raft::{Group, Groups};
use xcron_core::activity::{AHEAD_SECS, DueCount};
use xcron_core::secondary_index::IndexTerm;
use xcron_fire::dispatch::Dispatcher;
use xcron_fire::features::jobs::count_jobs;
use xcron_fire::windows::Windows;
use xcron_runtime::trusted_clock::TrustedClock;

/// Most groups that have series of their own on one node.
const GROUP_LABELS_MAX: usize = 64;

pub(super) struct GaugeSources {
    pub metrics: Arc<AllMetrics>,
    pub groups: Groups,
    pub windows: Windows,
    pub dispatcher: Dispatcher,
    pub trusted_clock: TrustedClock,
    pub view: watch::Receiver<Arc<ClusterView>>,
    pub unserved: Arc<Mutex<Unserved>>,
}

impl GaugeSources {
    /// The text of `/metrics`. Two calls must not overlap.
    pub(super) fn encode(&self) -> String {
        let (fire, node, now_ms) = (&self.metrics.fire, &self.metrics.node, self.trusted_clock.best_ms());
        let ((queued, in_flight), unserved) = (self.dispatcher.load(), *self.unserved.lock());
        fire.queued.set(queued);
        fire.in_flight.set(in_flight);
        fire.overdue
            .set(self.windows.overdue(now_ms) + queued + unserved.overdue);
        let unserved_ms = unserved.oldest_ms.map_or(0, |at_ms| now_ms.saturating_sub(at_ms));
        let behind_ms = self.dispatcher.behind_ms(now_ms).max(unserved_ms);
        fire.behind.set(Duration::from_millis(behind_ms));
        self.dispatcher.measure_bursts(now_ms);
        fire.breakers_open.set(self.dispatcher.silent_targets());
        let view = self.view.borrow().clone();
        node.nodes_dead.set(
            view.members
                .values()
                .filter(|member| !member.is_alive && !member.has_left)
                .count(),
        );
        node.store_bytes.set(self.groups.kv().table_bytes());
        node.store_backlog.set(self.groups.kv().backlog());
        node.nodes_draining.set(
            view.members
                .values()
                .filter(|member| member.is_alive && member.facts.draining)
                .count(),
        );
        fire.window_entries.set(self.windows.held_entries());
        self.count_led(now_ms);
        self.metrics.encode()
    }

    /// Each group is counted by its leader.
    fn count_led(&self, now_ms: u64) {
        let (fire, node) = (&self.metrics.fire, &self.metrics.node);
        let led: Vec<Group> = self
            .groups
            .with_tasks()
            .filter(|group| group.leads().is_some())
            .collect();
        fire.tasks_pending.set(led.iter().map(Group::pending).sum::<u64>());
        // A group that cannot be read stops the node by itself.
        let failed = led
            .iter()
            .filter_map(|group| group.store().index_count(IndexTerm::Failed).ok());
        fire.tasks_failed.set(failed.map(|count| count.tasks).sum::<u64>());
        (fire.jobs_running).set(led.iter().map(|group| count_jobs(group, None)).sum::<u64>());
        let paused = |group: &Group| {
            group
                .store()
                .with_index_term_bounded(IndexTerm::Paused, &[], AHEAD_ROWS_MAX / led.len())
                .ok()?
        };
        fire.tasks_paused
            .set(led.iter().filter_map(paused).flat_map(|paused| paused.found).count());
        let mut ahead = <[DueCount; 3]>::default();
        for group in &led {
            count_ahead(group, now_ms, AHEAD_ROWS_MAX / led.len(), &mut ahead);
        }
        for (secs, count) in AHEAD_SECS.iter().zip(ahead) {
            fire.due_soon.of(&format!("{secs}s")).set(count.tasks);
        }
        for gauges in [&node.generation, &node.applied_index, &node.voters, &node.learners] {
            gauges.clear();
        }
        for group in led.iter().take(GROUP_LABELS_MAX) {
            let label = group.id().0.to_string();
            node.generation
                .of(&label)
                .set(group.leads().map_or(0, |lead| lead.generation));
            node.applied_index.of(&label).set(group.applied_index());
            let members = group.members();
            node.voters.of(&label).set(members.committed.len());
            node.learners
                .of(&label)
                .set(members.members.len() - members.voters().len());
        }
    }
}
