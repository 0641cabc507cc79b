//! Applies the committed entries of all groups on one thread, so that a store that stalls does not stop heartbeats or fires.
//!
//! Groups for which a client waits go first. Between two rounds of them, one follower and one replica that catches up have their
//! turn. Fed by `engine.rs`. Only a lone write is applied on the log's thread instead.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::raft::machine::{BATCH_BYTES_MAX, Machine};
use crate::raft::metrics::Metrics;
use xcron_runtime::blocking::Blocking;
use xcron_runtime::clock::Clock;
use xcron_runtime::failure::Failure;
use xcron_storage::store::{BACKLOG_FULL, Kv};
use xcron_types::id::GroupId;

/// From this backlog of the store on, replicas that catch up wait. The rest is left to the node's other groups, whose creates would be
/// refused otherwise. A node that stays above it without them cannot keep up with more groups.
const BACKLOG_CATCHING_UP_MAX: usize = BACKLOG_FULL / 2;
/// The batch of a replica that catches up. Every client of this node waits for one.
const CATCHING_UP_BYTES_MAX: usize = 64 << 10;

/// Whether somebody waits for the entries of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Priority {
    Awaited,
    Background,
    /// A learner, or a follower that was away, may get a long log much faster than it can be applied and saved. That must not delay the
    /// groups that this node leads.
    CatchingUp,
}

#[derive(Debug)]
pub(super) struct Applier {
    thread: Arc<dyn Blocking>,
    kv: Arc<dyn Kv>,
    failure: Failure,
    clock: Arc<dyn Clock>,
    metrics: Arc<Metrics>,
    queue: Mutex<Queue>,
}

#[derive(Debug, Default)]
struct Queue {
    awaited: BTreeMap<GroupId, Arc<Machine>>,
    background: BTreeMap<GroupId, Arc<Machine>>,
    catching_up: BTreeMap<GroupId, Arc<Machine>>,
    is_running: bool,
}

impl Applier {
    pub fn new(
        thread: Arc<dyn Blocking>,
        kv: Arc<dyn Kv>,
        failure: Failure,
        clock: Arc<dyn Clock>,
        metrics: Arc<Metrics>,
    ) -> Self {
        Self {
            thread,
            kv,
            failure,
            clock,
            metrics,
            queue: Mutex::default(),
        }
    }

    /// Called at least once for each heartbeat, so replicas that wait for the store need no timer.
    pub fn schedule(self: &Arc<Self>, machines: impl IntoIterator<Item = (Arc<Machine>, Priority)>) {
        let mut queue = self.queue.lock();
        for (machine, priority) in machines {
            let group = machine.store.group();
            if priority == Priority::CatchingUp {
                queue.catching_up.insert(group, machine);
            } else if queue.background.remove(&group).is_some() || priority == Priority::Awaited {
                // A follower that is asked a second time must not fall further behind: it may have to lead at any moment.
                queue.awaited.insert(group, machine);
            } else {
                queue.background.insert(group, machine);
            }
        }
        if !queue.is_running && self.has_work(&queue) {
            queue.is_running = true;
            drop(queue);
            let applier = self.clone();
            self.thread.offload(Box::new(move || applier.run()));
        }
    }

    /// Applies a lone write on the caller's thread, because waking the applier's would take longer. Leaves it to that
    /// thread if it is running anyway, or if the store is behind and might make the caller wait.
    pub fn apply_on_caller(self: &Arc<Self>, machine: Arc<Machine>) {
        let may_block = self.kv.backlog() > 0 || !self.thread.allows_caller_to_run();
        if may_block || std::mem::replace(&mut self.queue.lock().is_running, true) {
            return self.schedule([(machine, Priority::Awaited)]);
        }

        let _guard = self.failure.on_panic("applying log entries");
        let unfinished = self.round([(machine.store.group(), machine)], BATCH_BYTES_MAX);

        // Other groups may have been queued meanwhile.
        self.queue.lock().is_running = false;
        self.schedule(unfinished.into_iter().map(|(_, machine)| (machine, Priority::Awaited)));
    }

    fn has_work(&self, queue: &Queue) -> bool {
        !queue.awaited.is_empty() || !queue.background.is_empty() || self.may_catch_up(queue)
    }

    fn may_catch_up(&self, queue: &Queue) -> bool {
        !queue.catching_up.is_empty() && self.kv.backlog() < BACKLOG_CATCHING_UP_MAX
    }

    fn run(&self) {
        let _guard = self.failure.on_panic("applying log entries");
        loop {
            let mut queue = self.queue.lock();
            if !self.has_work(&queue) {
                queue.is_running = false;
                return;
            }
            let (awaited, other) = (std::mem::take(&mut queue.awaited), queue.background.pop_first());
            let late = self.may_catch_up(&queue).then(|| queue.catching_up.pop_first());
            drop(queue);
            let voters = self
                .round(awaited, BATCH_BYTES_MAX)
                .into_iter()
                .chain(self.round(other, BATCH_BYTES_MAX));
            let late = self.round(late.flatten(), CATCHING_UP_BYTES_MAX);
            let mut queue = self.queue.lock();
            // A replica that was asked for meanwhile may be a newer one of the same group.
            for (group, machine) in voters {
                queue.awaited.entry(group).or_insert(machine);
            }
            for (group, machine) in late {
                queue.catching_up.entry(group).or_insert(machine);
            }
        }
    }

    /// Applies one batch of each group, and returns those that need more. All answers leave together, so the runtime is woken once.
    fn round(
        &self,
        machines: impl IntoIterator<Item = (GroupId, Arc<Machine>)>,
        bytes_max: usize,
    ) -> Vec<(GroupId, Arc<Machine>)> {
        let (mut answers, mut unfinished) = (Vec::new(), Vec::new());
        for (group, machine) in machines {
            let target = machine.target();
            let began = self.clock.monotonic();
            let applied = machine.apply(bytes_max);
            let took = self.clock.monotonic().saturating_sub(began);
            self.metrics.apply.observe(took);
            match applied {
                Ok(more) => answers.extend(more),
                Err(error) => self.failure.report(error.to_string()),
            }
            if machine.is_open() && machine.applied_index() < target {
                unfinished.push((group, machine));
            }
        }
        for (proposal, replies) in answers {
            proposal.answer(Ok(replies));
        }
        unfinished
    }
}
