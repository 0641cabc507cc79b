//! A group in memory, for tests of operations.

use std::collections::BTreeMap;
use std::convert::Infallible;

use bytes::Bytes;

use crate::apply::{Batch, Changes, GroupState, View};
use crate::auxiliary::{AuxKey, AuxRow};
use crate::intent::{Decision, Moment, Request, Sends, Undecided, decide_with};
use crate::op::{Op, Reply};
use crate::stored;
use crate::task::{HistoryPage, Task, TaskState};
use xcron_types::id::TaskKey;

/// The rows of a group, as the store holds them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemoryGroup {
    pub group: GroupState,
    /// The log entry of the next operations.
    pub log_index: u64,
    tasks: BTreeMap<TaskKey, Vec<u8>>,
    states: BTreeMap<TaskKey, Vec<u8>>,
    pages: BTreeMap<(TaskKey, u32), Vec<u8>>,
    auxiliary: BTreeMap<AuxKey, Vec<u8>>,
}

impl MemoryGroup {
    /// Decides a request as the group's leader would without a delete barrier.
    pub fn decide(&self, request: &Request, at: Moment) -> Result<Decision, Undecided<Infallible>> {
        decide_with(request, self, at, Sends::unknown(self.group.generation))
    }

    /// Applies the operations as one batch.
    pub fn apply_all(&mut self, ops: &[Op<'_>]) -> (Vec<Reply>, Changes) {
        let mut batch = Batch::new(self, self.group);
        batch.log_index = self.log_index;
        let Ok(replies) = ops.iter().map(|op| batch.apply(op)).collect();
        let (group, changes) = batch.finish();
        self.group = group;
        write(&mut self.tasks, changes.tasks.clone());
        write(&mut self.states, changes.states.clone());
        let pages = changes.pages.iter().cloned();
        write(&mut self.pages, pages.map(|(key, number, page)| ((key, number), page)));
        write(&mut self.auxiliary, changes.auxiliary.clone());
        (replies, changes)
    }

    pub fn apply(&mut self, op: Op<'_>) -> Reply {
        self.apply_all(&[op]).0[0]
    }

    /// The state of a task that exists.
    pub fn state_of(&self, key: TaskKey) -> TaskState {
        stored::decode_state(&self.states[&key]).expect("a stored state decodes")
    }

    /// All auxiliary rows of a kind, in order.
    pub fn rows<R: AuxRow>(&self) -> Vec<(AuxKey, R)> {
        let rows = self.auxiliary.iter().filter(|(key, _)| key.kind == R::KIND);
        let rows = rows.map(|(key, value)| (key.clone(), R::decode(value).expect("a stored row decodes")));
        rows.collect()
    }
}

fn write<K: Ord>(table: &mut BTreeMap<K, Vec<u8>>, rows: impl IntoIterator<Item = (K, Option<Vec<u8>>)>) {
    for (key, value) in rows {
        match value {
            Some(value) => table.insert(key, value),
            None => table.remove(&key),
        };
    }
}

impl View for MemoryGroup {
    type Error = Infallible;

    fn state(&self, key: TaskKey) -> Result<Option<TaskState>, Infallible> {
        Ok(self.states.contains_key(&key).then(|| self.state_of(key)))
    }

    fn task(&self, key: TaskKey) -> Result<Option<Task>, Infallible> {
        let task = self.tasks.get(&key);
        let mut task = task.map(|bytes| stored::decode_task(bytes).expect("a stored task decodes"));
        task.iter_mut()
            .try_for_each(|task| crate::features::calendars::attach(self, task))?;
        Ok(task)
    }

    fn page(&self, key: TaskKey, number: u32) -> Result<Option<HistoryPage>, Infallible> {
        let page = self.pages.get(&(key, number));
        Ok(page.map(|bytes| stored::decode_page(bytes).expect("a stored page decodes")))
    }

    fn auxiliary(&self, key: &AuxKey) -> Result<Option<Bytes>, Infallible> {
        Ok(self.auxiliary.get(key).cloned().map(Bytes::from))
    }
}
