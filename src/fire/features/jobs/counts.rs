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
use xcron_core::secondary_index::IndexTerm;
use xcron_core::target::Target;
use xcron_types::id::GroupId;

/// How long a node keeps counting the jobs of a group that it no longer leads, in microseconds. The new leader reports
/// them to the flow's limiter within this time. Until then their concurrency slots must not appear free.
const LINGER_US: u64 = 3_000_000;

/// Counts a flow's running jobs in a group. If `flow` is `None`, counts the jobs of all flows.
pub fn count_jobs(group: &Group, flow: Option<Target>) -> u64 {
    // Read errors can be ignored here, because an unreadable group stops the node anyway.
    let count = |place| group.store().index_count(IndexTerm::job(flow, place)).ok();
    // The index counts the tasks with more than 0 jobs, more than 1, and so on. Their sum is the number of jobs.
    let counts = (0..=u8::MAX).map_while(count).map(|count| count.tasks);
    counts.take_while(|tasks| *tasks > 0).sum()
}

/// Identifies a flow by its [`index_key`].
type FlowIndexKey = IndexTerm;

/// The key under which the secondary index counts the flow's tasks that have a running job.
fn index_key(flow: Target) -> FlowIndexKey {
    IndexTerm::job(Some(flow), 0)
}

/// The group and flow pairs whose cached job count is out of date.
#[derive(Debug, Default)]
pub(crate) struct ChangedJobs {
    stale: Mutex<BTreeSet<(GroupId, FlowIndexKey)>>,
}

impl ChangedJobs {
    pub(crate) fn note(&self, group: GroupId, changes: &Changes) {
        for flow in changes
            .index_terms
            .iter()
            .filter_map(|change| change.index_term.first_job())
        {
            self.stale.lock().insert((group, flow));
        }
    }
}

struct FlowJobs {
    flow: Target,
    /// The number of running jobs in every group that has any.
    by_group: BTreeMap<GroupId, u64>,
}

struct Leadership {
    generation: u64,
    /// The last time at which this node led the group, in monotonic microseconds.
    last_seen_us: u64,
}

pub(crate) struct JobCounts {
    groups: Groups,
    changed: Arc<ChangedJobs>,
    /// The flows whose jobs are counted.
    flows: BTreeMap<FlowIndexKey, FlowJobs>,
    /// The groups whose jobs are counted.
    led_groups: BTreeMap<GroupId, Leadership>,
    newly_led: BTreeSet<GroupId>,
}

impl JobCounts {
    pub(crate) fn new(groups: Groups, changed: Arc<ChangedJobs>) -> Self {
        Self {
            groups,
            changed,
            flows: BTreeMap::new(),
            led_groups: BTreeMap::new(),
            newly_led: BTreeSet::new(),
        }
    }

    /// Replaces the set of flows whose running jobs are counted. A flow is a queue of tasks that share limits, and a
    /// [`Target`] is its id. Flows that were watched before keep their counts.
    pub(crate) fn watch(&mut self, flows: impl Iterator<Item = Target>) {
        let mut previous = std::mem::take(&mut self.flows);

        for flow in flows {
            // The store reports changed job counts under this key, so the map uses it too.
            let key = index_key(flow);
            match previous.remove(&key) {
                Some(jobs) => drop(self.flows.insert(key, jobs)),
                None => self.add(flow),
            }
        }
    }

    /// Counts the jobs of one more flow, from the next update on.
    pub(crate) fn add(&mut self, flow: Target) {
        let key = index_key(flow);
        let by_group = BTreeMap::new();
        self.flows.insert(key, FlowJobs { flow, by_group });

        let uncounted = self.led_groups.keys().map(|group| (*group, key));
        self.changed.stale.lock().extend(uncounted);
    }

    pub(crate) fn remove(&mut self, flow: Target) {
        self.flows.remove(&index_key(flow));
    }

    /// Takes the groups that this node has begun to lead since the last call.
    pub(crate) fn take_newly_led(&mut self) -> BTreeSet<GroupId> {
        std::mem::take(&mut self.newly_led)
    }

    /// Has [`Self::take_newly_led`] list every group that this node leads.
    pub(crate) fn list_all_as_newly_led(&mut self) {
        self.newly_led.extend(self.led_groups.keys());
    }

    /// Refreshes the cached numbers of running jobs, per flow and Raft group, that log entries or leadership changes
    /// have made stale. `now_us` is monotonic.
    pub(crate) fn update(&mut self, now_us: u64) {
        let mut to_recount = std::mem::take(&mut *self.changed.stale.lock());
        if self.flows.is_empty() {
            self.led_groups.clear();
            return;
        }

        self.note_led_groups(&mut to_recount, now_us);
        self.forget_lost_groups(now_us);
        for (group_id, flow_key) in to_recount {
            self.recount(group_id, flow_key);
        }
    }

    /// Records in `led_groups` that this node leads its Raft groups as of `now_us`. Groups that it has lost are left to
    /// [`Self::forget_lost_groups`].
    ///
    /// Adds each flow of a newly led group to `to_recount`, because its jobs may have changed under another leader.
    fn note_led_groups(&mut self, to_recount: &mut BTreeSet<(GroupId, FlowIndexKey)>, now_us: u64) {
        for group in self.groups.with_tasks() {
            let Some(lead) = group.leads() else { continue };
            let leadership = Leadership {
                generation: lead.generation,
                last_seen_us: now_us,
            };
            let previous = self.led_groups.insert(group.id(), leadership);

            // The generation rises with each new leader, so this also notices a group that was lost and won back.
            let is_newly_led = previous.is_none_or(|previous| previous.generation != lead.generation);
            if is_newly_led {
                self.newly_led.insert(group.id());
                to_recount.extend(self.flows.keys().map(|flow_key| (group.id(), *flow_key)));
            }
        }
    }

    /// Forgets the groups that this node no longer leads, once their new leaders have had time to report their jobs.
    fn forget_lost_groups(&mut self, now_us: u64) {
        let lost = self
            .led_groups
            .extract_if(.., |_, leadership| now_us >= leadership.last_seen_us + LINGER_US);
        for (group_id, _) in lost {
            for jobs in self.flows.values_mut() {
                jobs.by_group.remove(&group_id);
            }
        }
    }

    /// Reads a flow's number of running jobs from a group's store, if both the flow and the group are being counted.
    fn recount(&mut self, group_id: GroupId, flow_key: FlowIndexKey) {
        if self.led_groups.contains_key(&group_id)
            && let Some(jobs) = self.flows.get_mut(&flow_key)
            && let Some(group) = self.groups.get(group_id)
        {
            match count_jobs(&group, Some(jobs.flow)) {
                0 => jobs.by_group.remove(&group_id),
                count => jobs.by_group.insert(group_id, count),
            };
        }
    }

    pub(crate) fn of(&self, flow: Target) -> usize {
        let jobs = self.flows.get(&index_key(flow));
        let count = jobs.map_or(0, |jobs| jobs.by_group.values().sum());
        usize::try_from(count).unwrap_or(usize::MAX)
    }
}
