//! Counts the running long jobs of each flow (a set of tasks that share limits) that has a `concurrency` limit, in the
//! Raft groups that this node leads.
//!
//! Each group stores these counts, so a new leader has them without reading a task. They are cached here, and read
//! again when a write to the group's store has changed them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;

use xcron_cluster::raft::{Group, Groups};
use xcron_core::apply::Changes;
use xcron_core::secondary_index::Facet;
use xcron_core::target::Target;
use xcron_types::id::GroupId;

/// How long a node keeps counting the jobs of a group that it no longer leads, in microseconds. The new leader reports
/// them to the flow's limiter within this time. Until then their concurrency slots must not appear free.
const LINGER_US: u64 = 3_000_000;

/// Counts a flow's running jobs in a group. If `flow` is `None`, counts the jobs of all flows.
pub fn count_jobs(group: &Group, flow: Option<Target>) -> u64 {
    // Read errors can be ignored here, because an unreadable group stops the node anyway.
    let count = |place| group.store().facet_count(Facet::job(flow, place)).ok();
    // The index counts the tasks with more than 0 jobs, more than 1, and so on. Their sum is the number of jobs.
    let counts = (0..=u8::MAX).map_while(count).map(|count| count.tasks);
    counts.take_while(|tasks| *tasks > 0).sum()
}

/// The group and flow pairs whose cached job count is out of date. A flow is identified by `Facet::job(flow, 0)`.
#[derive(Debug, Default)]
pub(crate) struct ChangedJobs(Mutex<BTreeSet<(GroupId, Facet)>>);

impl ChangedJobs {
    pub(crate) fn note(&self, group: GroupId, changes: &Changes) {
        for flow in changes.facets.iter().filter_map(|change| change.facet.first_job()) {
            self.0.lock().insert((group, flow));
        }
    }
}

pub(crate) struct JobCounts {
    groups: Groups,
    changed: Arc<ChangedJobs>,
    /// For each watched flow, the number of running jobs in every group that has any.
    flows: BTreeMap<Facet, (Target, BTreeMap<GroupId, u64>)>,
    /// For each counted group, its leadership generation and the last time this node led it, in microseconds.
    led_groups: BTreeMap<GroupId, (u64, u64)>,
}

impl JobCounts {
    pub(crate) fn new(groups: Groups, changed: Arc<ChangedJobs>) -> Self {
        Self {
            groups,
            changed,
            flows: BTreeMap::new(),
            led_groups: BTreeMap::new(),
        }
    }

    /// Replaces the set of flows whose running jobs are counted.
    pub(crate) fn watch(&mut self, flows: impl Iterator<Item = Target>) {
        let mut previous = std::mem::take(&mut self.flows);

        for flow in flows {
            // Changes are reported under this index key, that of the flow's tasks with more than 0 jobs.
            let facet = Facet::job(Some(flow), 0);
            if let Some(counts) = previous.remove(&facet) {
                self.flows.insert(facet, counts);
                continue;
            }

            // The flow is new, so the next update must count its jobs in every group.
            self.flows.insert(facet, (flow, BTreeMap::new()));
            let uncounted = self.led_groups.keys().map(|group| (*group, facet));
            self.changed.0.lock().extend(uncounted);
        }
    }

    /// Refreshes the counts affected by applied log entries or leadership changes. `now_us` is monotonic.
    pub(crate) fn update(&mut self, now_us: u64) {
        let mut stale = std::mem::take(&mut *self.changed.0.lock());
        if self.flows.is_empty() {
            self.led_groups.clear();
            return;
        }

        // All counts of a group are stale when this node has just become its leader.
        for group in self.groups.with_tasks() {
            let Some(lead) = group.leads() else { continue };
            let previous = self.led_groups.insert(group.id(), (lead.generation, now_us));
            if previous.is_none_or(|(generation, _)| generation != lead.generation) {
                stale.extend(self.flows.keys().map(|flow| (group.id(), *flow)));
            }
        }

        // Forget a lost group only once its new leader has had time to report its jobs.
        for (lost_group, _) in self
            .led_groups
            .extract_if(.., |_, (_, last_led_us)| now_us >= *last_led_us + LINGER_US)
        {
            for (_, jobs) in self.flows.values_mut() {
                jobs.remove(&lost_group);
            }
        }

        for (group_id, facet) in stale {
            if self.led_groups.contains_key(&group_id)
                && let Some((flow, jobs)) = self.flows.get_mut(&facet)
                && let Some(group) = self.groups.get(group_id)
            {
                match count_jobs(&group, Some(*flow)) {
                    0 => jobs.remove(&group_id),
                    count => jobs.insert(group_id, count),
                };
            }
        }
    }

    pub(crate) fn of(&self, flow: Target) -> usize {
        let jobs = self.flows.get(&Facet::job(Some(flow), 0));
        let count = jobs.map_or(0, |(_, jobs)| jobs.values().sum());
        usize::try_from(count).unwrap_or(usize::MAX)
    }
}
