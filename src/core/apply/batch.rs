//! The working set of a batch of operations. Each feature adds the methods for its own operations, and `apply.rs` calls them.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use crate::apply::changes::Tally;
use crate::apply::touched::{LoadedTask, TaskChange, TouchedRow};
use crate::auxiliary::AuxKey;
use crate::directory::Directory;
use crate::features::alerts::rules::RuleSet;
use crate::features::runs::HourCounts;
use crate::group::GroupState;
use crate::history::BatchRules;
use crate::stored::decode_task;
use crate::task::{Task, TaskState};
use crate::view::View;
use xcron_types::id::TaskKey;

/// A batch of operations that is being applied. Each operation sees the changes of the earlier ones.
pub struct Batch<'v, V> {
    pub(crate) view: &'v V,
    pub(crate) group: GroupState,
    /// Hashed, because an outcome looks its task up ten times. Boxed, because the map moves its values when it grows.
    pub(crate) loaded_tasks: HashMap<TaskKey, Box<LoadedTask>, foldhash::fast::FixedState>,
    /// The directory before and after this batch, if it was read.
    pub(super) directory: Option<(Directory, Directory)>,
    pub(super) rows: BTreeMap<AuxKey, TouchedRow>,
    /// The changed counts of runs, by namespace. They stay decoded until the end, so that an outcome costs only an addition.
    pub(crate) counts: BTreeMap<String, Vec<HourCounts>>,
    pub(crate) rules: BatchRules,
    /// `None` until it is read.
    pub(crate) alert_rules: Option<Arc<RuleSet>>,
    pub(crate) tally: Tally,
    /// The task whose definition the present operation has written, if it has or had `period`.
    pub(super) ledger_to_update: Option<TaskKey>,
    /// The log entry whose operations are applied next.
    pub log_index: u64,
}

impl<'v, V: View> Batch<'v, V> {
    /// Starts an empty batch of operations on top of the stored state in `view`. Only the Raft group's own state,
    /// `group`, is passed in. Tasks, rows and settings are read from `view` on first use.
    pub fn new(view: &'v V, group: GroupState) -> Self {
        Self {
            view,
            group,
            loaded_tasks: HashMap::default(),
            directory: None,
            rows: BTreeMap::new(),
            counts: BTreeMap::new(),
            rules: BatchRules::default(),
            alert_rules: None,
            tally: Tally::default(),
            ledger_to_update: None,
            log_index: 0,
        }
    }

    /// The definition of a task that this batch has read, with the batch's changes.
    pub(crate) fn definition(&self, key: TaskKey) -> Result<Option<Task>, V::Error> {
        Ok(match self.loaded_tasks.get(&key).map(|loaded| &loaded.definition) {
            Some(TaskChange::Keep) => self.view.task(key)?,
            Some(TaskChange::Put(bytes)) => decode_task(bytes).ok(),
            Some(TaskChange::Drop) | None => None,
        })
    }

    /// Returns the batch's working copy of a task, along with the counters for the metrics. The copy's `state` is
    /// `None` if the task does not exist.
    ///
    /// The first call for a task reads it from the store. It also keeps the unchanged state and its digest, so that the
    /// batch can later work out what has changed.
    pub(crate) fn load_task(&mut self, key: TaskKey) -> Result<(&mut LoadedTask, &mut Tally), V::Error> {
        let loaded = match self.loaded_tasks.entry(key) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let mut loaded = Box::<LoadedTask>::default();
                if let Some((state, digest)) = self.view.state_with_digest(key)? {
                    loaded.first_new_outcome = state.outcomes.len();
                    loaded.digest_before = digest;
                    loaded.state = Some(state.clone());
                    loaded.stored_state = Some(state);
                }
                entry.insert(loaded)
            }
        };
        Ok((loaded, &mut self.tally))
    }

    /// Loads a task into this batch, and returns its current state. `None` if the task does not exist.
    pub(crate) fn load_state(&mut self, key: TaskKey) -> Result<Option<&mut TaskState>, V::Error> {
        let (loaded, _) = self.load_task(key)?;
        Ok(loaded.state.as_mut())
    }

    /// The key under which the rows about this whole Raft group are stored.
    pub(crate) fn group_key(&self) -> TaskKey {
        self.view.home()
    }
}
