//! Finds the overdue and failed work of a Raft group without reading the many tasks that are just waiting for their due
//! time.
//!
//! A task with unfinished work is in at least one [`WorkIndex`]. Leaders scan these indexes in the background, in
//! bounded steps (`fire/features/alerts/overdue.rs`), and leave the results in [`Surveys`]. A health report reads a
//! short index directly, and uses the latest background scan for a long one.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::router::scan;
use xcron_core::apply::{DueEntry, TimerKind, View, timers_of};
use xcron_core::directory::Directory;
use xcron_core::features::overdue::assess::{Assessment, OverdueContext, may_owe};
use xcron_core::features::overdue::gone;
use xcron_core::features::overdue::summary::WorkSummary;
use xcron_core::secondary_index::{IndexTerm, WITH_PERIOD, WITH_UNFINISHED_PERIOD, index_terms_of, periodic};
use xcron_core::target::Target;
use xcron_core::task::{Outcome, Task, TaskState};
use xcron_runtime::fair_queue::FairQueue;
use xcron_storage::store::{GroupStore, StoreError};
use xcron_types::health::HealthFinding;
use xcron_types::id::{GroupId, TaskId, TaskKey};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum WorkIndex {
    IndexTerm(IndexTerm),
    /// The entries of the due index (the group's timers, sorted by time) whose time has passed.
    Due,
}

/// The cursor of a scan through a [`WorkIndex`]. The default value is the start of the index.
#[derive(Clone, Debug, Default)]
pub struct IndexPosition {
    /// The position in a secondary index. Unused for the due index.
    row_key: Vec<u8>,
    /// The position in the due index. Unused for a secondary index.
    time_and_task: Option<(u64, TaskKey)>,
}

impl IndexPosition {
    fn in_secondary_index(row_key: Vec<u8>) -> Self {
        Self {
            row_key,
            ..Self::default()
        }
    }

    fn in_due_index(time_and_task: (u64, TaskKey)) -> Self {
        Self {
            time_and_task: Some(time_and_task),
            ..Self::default()
        }
    }
}

/// A task that may have unfinished work.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct WorkCandidate {
    pub key: TaskKey,
    /// The time and flow of the task's due index entry. `None` if the task was found through another index.
    pub timer: Option<(u64, Target)>,
}

impl WorkCandidate {
    fn from_secondary_index(key: TaskKey) -> Self {
        Self { key, timer: None }
    }

    /// `timer` is the task's entry in the due index. It also names the flow in which the task's callbacks are queued.
    fn from_due_index(key: TaskKey, at_ms: u64, timer: DueEntry) -> Self {
        let flow = timer.target;
        Self {
            key,
            timer: Some((at_ms, flow)),
        }
    }
}

impl WorkIndex {
    /// The indexes of unfinished work. A task that is in several is counted only in the first. Every task with `period` is read,
    /// because a skipped due time leaves a period unfinished without changing the task.
    pub const ALL: [Self; 7] = [
        Self::IndexTerm(IndexTerm::Label(WITH_UNFINISHED_PERIOD)),
        Self::IndexTerm(IndexTerm::Label(WITH_PERIOD)),
        Self::IndexTerm(IndexTerm::Retrying),
        Self::IndexTerm(IndexTerm::Running),
        Self::IndexTerm(IndexTerm::Failed),
        Self::IndexTerm(IndexTerm::Paused),
        Self::Due,
    ];

    /// All indexes to scan: [`Self::ALL`], and the recurring tasks, among which are those that a 410 has ended.
    pub fn scanned() -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().chain([Self::recurring()])
    }

    pub fn recurring() -> Self {
        Self::IndexTerm(IndexTerm::Label(periodic()))
    }

    /// Returns a test for the tasks that a search of this index must assess. The recurring tasks with periods are left
    /// to their own index, because assessing them is most of an idle node's work.
    pub fn needs_assessment(self) -> fn(&TaskState) -> bool {
        if self == Self::recurring() {
            |state| !index_terms_of(state).any(|index_term| index_term == IndexTerm::Label(WITH_PERIOD))
        } else {
            |_| true
        }
    }

    /// Reads up to `limit` candidates, and returns them with the next cursor (`None` at the end). The due index is read
    /// only up to `before_ms`.
    pub fn read(
        self,
        store: &GroupStore,
        from: &IndexPosition,
        before_ms: u64,
        limit: usize,
    ) -> Result<(Vec<WorkCandidate>, Option<IndexPosition>), StoreError> {
        match self {
            Self::IndexTerm(index_term) => read_secondary_index(store, index_term, from, limit),
            Self::Due => read_due_index(store, from, before_ms, limit),
        }
    }

    /// Whether `task` should be counted at `candidate`, its entry in this index. A task can have entries in several
    /// indexes, and only its first counts, so that it is not counted twice.
    pub fn counts(self, candidate: WorkCandidate, task: &SurveyedTask) -> bool {
        if self != first_index_listing(task) {
            return false;
        }

        // Only the due index can list a task more than once.
        let Some((at_ms, _)) = candidate.timer else {
            return true;
        };
        let first_timer = timers_of(&task.state)
            .into_iter()
            .find(|(_, entry)| starts_run(entry.kind));
        first_timer.is_some_and(|(first_ms, _)| first_ms == at_ms)
    }
}

/// Returns the first of [`WorkIndex::scanned`] that lists the task.
fn first_index_listing(task: &SurveyedTask) -> WorkIndex {
    let lists_task =
        |index: &WorkIndex| index_terms_of(&task.state).any(|index_term| WorkIndex::IndexTerm(index_term) == *index);
    match WorkIndex::ALL.into_iter().find(lists_task) {
        Some(index) => index,
        None if task.ending_run.is_some() => WorkIndex::recurring(),
        None => WorkIndex::Due,
    }
}

/// Candidates from one index, and the position of the next page, if there is one.
type CandidatePage = (Vec<WorkCandidate>, Option<IndexPosition>);

/// Reads up to `limit` tasks from the secondary index of those that have `index_term`, a property such as being paused. Also
/// returns the position of the next page.
fn read_secondary_index(
    store: &GroupStore,
    index_term: IndexTerm,
    from: &IndexPosition,
    limit: usize,
) -> Result<CandidatePage, StoreError> {
    let Some(page) = scan::secondary_index_table(store, index_term, &from.row_key, limit)? else {
        // The store keeps no index for this property. That cannot hide any work: callers ask only about properties that
        // indicate unfinished work, and those all have an index.
        return Ok((Vec::new(), None));
    };

    let candidates = page
        .rows
        .iter()
        .map(|&(_, task)| WorkCandidate::from_secondary_index(task))
        .collect();
    let next_page = page.next.map(IndexPosition::in_secondary_index);
    Ok((candidates, next_page))
}

/// Reads up to `limit` timers before `before_ms`, and returns the tasks of those that start a run or a retry. Also
/// returns the position of the next page.
fn read_due_index(
    store: &GroupStore,
    from: &IndexPosition,
    before_ms: u64,
    limit: usize,
) -> Result<CandidatePage, StoreError> {
    let (start_ms, start_task) = start_of_due_scan(store, from);
    if start_ms >= before_ms {
        return Ok((Vec::new(), None));
    }

    let page = scan::due_index(store, (start_ms, start_task), before_ms, limit)?;
    let next_page = page.next.map(IndexPosition::in_due_index);

    let mut candidates = Vec::new();
    for (at_ms, task, timer) in page.rows {
        if starts_run(timer.kind) {
            candidates.push(WorkCandidate::from_due_index(task, at_ms, timer));
        }
    }
    Ok((candidates, next_page))
}

/// Returns the time and task key at which a scan of the due index continues. The index is sorted by that pair.
fn start_of_due_scan(store: &GroupStore, from: &IndexPosition) -> (u64, TaskKey) {
    // The index has no timer before its low-water mark, so never start earlier than that.
    let lowest_task_key = TaskKey([0; 16]);
    let index_start = (store.low_water_ms(), lowest_task_key);

    match from.time_and_task {
        Some(position) => position.max(index_start),
        None => index_start,
    }
}

fn starts_run(kind: TimerKind) -> bool {
    matches!(kind, TimerKind::Fire | TimerKind::Retry)
}

/// A task's definition and state, loaded for an [`Assessment`] of its unfinished work.
pub struct SurveyedTask {
    task: Option<Task>,
    state: TaskState,
    /// The run whose 410 response has ended this recurring task.
    ending_run: Option<Outcome>,
}

impl SurveyedTask {
    /// Loads a task, so that its overdue and failed runs can be assessed. Returns `None` if the task does not exist, or
    /// if its state shows that it has nothing to report.
    pub async fn read(store: &GroupStore, key: TaskKey, now_ms: u64) -> Result<Option<Self>, StoreError> {
        Self::read_if(store, key, now_ms, |_| true).await
    }

    /// Like [`Self::read`], but also returns `None` unless the task's state `is_wanted`.
    pub async fn read_if(
        store: &GroupStore,
        key: TaskKey,
        now_ms: u64,
        is_wanted: fn(&TaskState) -> bool,
    ) -> Result<Option<Self>, StoreError> {
        // Callers load many tasks in a row, and store reads are synchronous. Yield now and then, so that the other
        // work on this thread is not delayed.
        tokio::task::coop::consume_budget().await;
        let Some(state) = store.state(key)?.filter(is_wanted) else {
            return Ok(None);
        };

        // Always yield for a task with a ledger (its record of periods), because assessing one can take as long as
        // assessing hundreds of one-shot tasks.
        if state.any_ledger().is_some() {
            tokio::task::yield_now().await;
        }

        let may_be_overdue = may_owe(&state, now_ms);
        let has_unresolved_failures = !state.open_failures().is_empty();
        let ending_run = gone::ending_run(store, key, &state)?;
        if !may_be_overdue && !has_unresolved_failures && ending_run.is_none() {
            return Ok(None);
        }
        let task = store.task(key)?;
        Ok(Some(Self {
            task,
            state,
            ending_run,
        }))
    }

    pub(super) fn namespace(&self) -> Option<&str> {
        self.state.definition_summary.id.as_ref().map(TaskId::namespace)
    }

    pub fn assess<'a>(&'a self, context: &'a OverdueContext) -> Assessment<'a> {
        Assessment::new(self.task.as_ref(), &self.state, context).ended_by(self.ending_run)
    }
}

/// The results of the leader's search for overdue work in one group.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct GroupSurvey {
    /// The results of the latest finished scan of each index. `partial` has those of the scans in progress.
    pub complete: BTreeMap<WorkIndex, WorkSummary>,
    pub partial: BTreeMap<WorkIndex, WorkSummary>,
    /// Findings for tasks that were noticed before the regular scans reached them: one summary for the current minute,
    /// and one for the previous minute.
    pub sighted: [WorkSummary; 2],
}

/// The results of the background scans for overdue work, for each group that this node leads.
pub struct Surveys {
    pub groups: Mutex<BTreeMap<GroupId, GroupSurvey>>,
    /// This node's copy of the directory (the replicated cluster settings). Set when the leaders' background loops
    /// start.
    pub directory: OnceLock<watch::Receiver<Option<Arc<Directory>>>>,
    /// Lets health reports read one group at a time, alternating between namespaces, so that one team's reports cannot
    /// starve the others.
    pub(super) readers: FairQueue,
}

impl Default for Surveys {
    fn default() -> Self {
        Self {
            groups: Mutex::default(),
            directory: OnceLock::new(),
            readers: FairQueue::new(1),
        }
    }
}

impl Surveys {
    /// Returns the cluster state that is needed to decide whether a task is overdue, or `None` until this node has
    /// loaded the directory (the replicated cluster settings).
    pub fn overdue_context(&self, now_ms: u64) -> Option<OverdueContext> {
        Some(OverdueContext::new(now_ms, self.directory.get()?.borrow().clone()?))
    }

    /// Returns the findings in the summary that `part` selects from a group's survey, limited to the namespace `only`
    /// if given. Returns `None` if there is no such summary yet.
    pub(super) fn findings(
        &self,
        group: GroupId,
        only: Option<&str>,
        part: impl Fn(&GroupSurvey) -> Option<&WorkSummary>,
    ) -> Option<Vec<HealthFinding>> {
        Some(part(self.groups.lock().get(&group)?)?.findings(only))
    }
}
