//! The instants at which a leader must look at a task. The due index is derived from them, so it always matches the states.

use std::collections::BTreeMap;

use crate::target::Target;
use crate::task::tracking::Execution;
use crate::task::{LiveFire, TaskState, Trigger};

/// Why a task has an entry in the due index. The ordinals are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum TimerKind {
    /// The start of the schedule's next fire.
    Fire = 1,
    /// The next attempt of a live fire, a claim without a report, or the end of a pause.
    Retry = 2,
    /// The end of the retention.
    Expire = 3,
    /// The next attempt of a call to `on_result`.
    Result = 4,
    /// The earliest instant at which a long job of the task is overdue.
    Job = 5,
}

/// The value of an entry of the due index: enough to queue a fire without reading its task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DueEntry {
    pub kind: TimerKind,
    /// Whose limits the callback shares.
    pub target: Target,
}

/// All instants at which the leader must look at a task, each with one entry. These are exactly its entries in the due index.
pub fn timers_of(state: &TaskState) -> BTreeMap<u64, DueEntry> {
    let next = state.next_start_ms().filter(|_| !state.admission(None).waits());
    let next = next.map(|at_ms| (at_ms, TimerKind::Fire));
    let (results, live): (Vec<&LiveFire>, Vec<_>) = (state.live.iter())
        .filter(|live| !live.is_running())
        .filter(|live| !state.must_stay(live))
        .partition(|live| live.fire.trigger == Trigger::Result);
    let live = live.into_iter().map(|live| (live.at_ms(), TimerKind::Retry));
    let resume = state.pause.as_ref().and_then(|pause| pause.until_ms);
    let doubt = state
        .ledger
        .as_ref()
        .and_then(|ledger| Some(ledger.silent_job?.deadline_ms));
    let resume = resume
        .into_iter()
        .chain(doubt)
        .chain(state.ledger_review_ms())
        .map(|at_ms| (at_ms, TimerKind::Retry));
    let expire = state.expire_ms.map(|at_ms| (at_ms, TimerKind::Expire));
    let target = state.lane(Trigger::Schedule);
    let mut timers = BTreeMap::new();
    for (at_ms, kind) in next.into_iter().chain(live).chain(resume).chain(expire) {
        let entry = timers.entry(at_ms).or_insert(DueEntry { kind, target });
        entry.kind = entry.kind.min(kind);
    }
    // They have a target of their own, so they cannot share an entry.
    let target = state.lane(Trigger::Result);
    for live in results {
        let kind = TimerKind::Result;
        add_apart(&mut timers, live.at_ms(), DueEntry { kind, target });
    }
    // A timeout waits for no target and no pause.
    let holds = state.tracking.executions.iter().filter_map(Execution::holds_until_ms);
    if let Some(at_ms) = state.running_jobs().map(|(live, _)| live.at_ms()).chain(holds).min() {
        let (kind, target) = (TimerKind::Job, Target::default());
        add_apart(&mut timers, at_ms, DueEntry { kind, target });
    }
    timers
}

/// Adds an entry at the first free instant from `at_ms` on.
fn add_apart(timers: &mut BTreeMap<u64, DueEntry>, at_ms: u64, entry: DueEntry) {
    let mut next = (0..=timers.len() as u64).map(|later| at_ms.saturating_add(later));
    let free = next.find(|at_ms| !timers.contains_key(at_ms));
    timers.extend(free.map(|at_ms| (at_ms, entry)));
}
