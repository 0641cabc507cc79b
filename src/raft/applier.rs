//! Applies the committed entries of all groups on one thread, so that a store that stalls does not stop heartbeats or fires.
//!
//! Groups for which a client waits go first. Between two rounds of them, one follower and one learner have their turn. Fed by `engine.rs`.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::blocking::Blocking;
use crate::failure::Failure;
use crate::id::GroupId;
use crate::raft::machine::Machine;

/// Whether somebody waits for the entries of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Priority {
    Awaited,
    Background,
    /// A learner may get a long log much faster than it can be applied. That must not delay the groups that this node leads.
    Learner,
}

#[derive(Debug)]
pub(super) struct Applier {
    thread: Arc<dyn Blocking>,
    failure: Failure,
    queue: Mutex<Queue>,
}

#[derive(Debug, Default)]
struct Queue {
    awaited: BTreeMap<GroupId, Arc<Machine>>,
    background: BTreeMap<GroupId, Arc<Machine>>,
    learners: BTreeMap<GroupId, Arc<Machine>>,
    is_running: bool,
}

impl Applier {
    pub fn new(thread: Arc<dyn Blocking>, failure: Failure) -> Self {
        Self {
            thread,
            failure,
            queue: Mutex::default(),
        }
    }

    pub fn schedule(self: &Arc<Self>, machines: impl IntoIterator<Item = (Arc<Machine>, Priority)>) {
        let mut queue = self.queue.lock();
        let was_running = queue.is_running;
        for (machine, priority) in machines {
            let group = machine.store.group();
            if priority == Priority::Learner {
                queue.learners.insert(group, machine);
            } else if queue.background.remove(&group).is_some() || priority == Priority::Awaited {
                // A follower that is asked a second time must not fall further behind: it may have to lead at any moment.
                queue.awaited.insert(group, machine);
            } else {
                queue.background.insert(group, machine);
            }
            queue.is_running = true;
        }
        if queue.is_running && !was_running {
            drop(queue);
            let applier = self.clone();
            self.thread.offload(Box::new(move || applier.run()));
        }
    }

    fn run(&self) {
        let _guard = self.failure.on_panic("applying log entries");
        loop {
            let mut queue = self.queue.lock();
            let (awaited, other) = (std::mem::take(&mut queue.awaited), queue.background.pop_first());
            let learner = queue.learners.pop_first();
            if awaited.is_empty() && other.is_none() && learner.is_none() {
                queue.is_running = false;
                return;
            }
            drop(queue);
            let voters = self.round(awaited).into_iter().chain(self.round(other));
            let learner = self.round(learner);
            let mut queue = self.queue.lock();
            // A replica that was asked for meanwhile may be a newer one of the same group.
            for (group, machine) in voters {
                queue.awaited.entry(group).or_insert(machine);
            }
            for (group, machine) in learner {
                queue.learners.entry(group).or_insert(machine);
            }
        }
    }

    /// Applies one batch of each group, and returns those that need more. All answers leave together, so the runtime is woken once.
    fn round(&self, machines: impl IntoIterator<Item = (GroupId, Arc<Machine>)>) -> Vec<(GroupId, Arc<Machine>)> {
        let (mut answers, mut unfinished) = (Vec::new(), Vec::new());
        for (group, machine) in machines {
            let target = machine.target();
            match machine.apply() {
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
