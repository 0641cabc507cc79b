//! The index terms of a task: the properties by which a list finds its tasks without reading all others. Also the order of the ids.
//!
//! They are derived from the state alone, as the timers of the due index are. `core/apply/changes.rs` reports what a batch changes,
//! and `store/index_terms.rs` stores it. See doc/design/storage.md#secondary-indexes.
//!
//! Index rows sort in the same order as the states, so a page token means the same with or without an index. A list
//! reads one index and applies its other filters to the results. Common values need no index, because a scan finds
//! them quickly. Only the id index, which serves `id_prefix`, has a row for every task, of about 40 bytes.
//!
//! Known limits:
//!
//! - Two broad filters with a small intersection still scan, and return short pages.
//! - A target that once exceeded 512 tasks stays unindexed.
//! - Replicas apply the log in different batches, so their rows in the target index may differ. The lists that they
//!   return are equal.

use serde::{Deserialize, Serialize};

use crate::group::hash_joined;
use crate::target::Target;
use crate::task::{Life, TaskState, Trigger};
use xcron_types::id::{DEFAULT, TaskId};

/// One property that tasks can have in common. Sent between nodes: append-only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum IndexTerm {
    /// A label ([`label`]).
    Label(u64),
    /// The target of the callback ([`IndexTerm::target`]).
    Target(u64),
    /// It has failed fires.
    Failed,
    /// A fire of it has failed at this instant, in milliseconds since the Unix epoch.
    FailedAt(u64),
    /// It is paused.
    Paused,
    /// The task is pending, in this namespace ([`IndexTerm::pending`]). Only counted.
    Pending(u64),
    /// A long job of it is running.
    Running,
    /// A run of it waits for its next attempt.
    Retrying,
    /// The task has a running job with this flow and place ([`IndexTerm::job`]). Only counted.
    Jobs(u64),
    /// It is pending, and follows a calendar ([`crate::features::calendars::CalendarId::users`]). Only counted.
    Calendar(u64),
}

/// What a list reads instead of all tasks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FoundBy {
    /// The tasks with this index term.
    IndexTerm(IndexTerm),
    /// The tasks whose id begins like this, in the form of [`id_text`].
    Ids(String),
}

impl IndexTerm {
    /// Of the pending tasks of a namespace.
    pub fn pending(name: &str) -> Self {
        Self::Pending(namespace(name))
    }

    /// Of the tasks of a flow (`None`: of any) with more than `place` running jobs. The counts of all places add up to its jobs.
    pub fn job(flow: Option<Target>, place: u8) -> Self {
        let mut bytes = *flow.unwrap_or_default().0.first_chunk().expect("a target has 16 bytes");
        bytes[7] = place;
        Self::Jobs(u64::from_be_bytes(bytes))
    }

    /// The index term of the same flow for place 0, if this is one of jobs.
    pub fn first_job(self) -> Option<Self> {
        let Self::Jobs(number) = self else { return None };
        Some(Self::Jobs(number & !0xff))
    }

    /// Other targets may have the same index term, though this is unlikely: the reader compares the whole target.
    pub fn target(target: Target) -> Self {
        let start = target.0.first_chunk().expect("a target has 16 bytes");
        Self::Target(u64::from_be_bytes(*start))
    }
}

/// `label("", DEFAULT)`.
const DEFAULT_HASH: u64 = 4_478_962_333_256_341_346;

/// The hash of a label, by which it is found. It is stored, so it is frozen.
pub fn label(name: &str, value: &str) -> u64 {
    // No label has a zero byte.
    hash_joined([name.as_bytes(), &[0], value.as_bytes()])
}

/// The hash by which the tasks of a namespace other than `default` are found. No label has an empty name.
pub fn namespace(name: &str) -> u64 {
    // Each create and each outcome asks for it.
    if name == DEFAULT { DEFAULT_HASH } else { label("", name) }
}

/// The hash by which the tasks of a flow are found. No label has a control character.
pub fn flow(name: &str) -> u64 {
    label("\0", name)
}

/// The same for the tasks of an owner.
pub fn owner(name: &str) -> u64 {
    label("\u{3}", name)
}

/// The hash by which periodic tasks are found. No label has a control character.
pub fn periodic() -> u64 {
    // `label("\u{1}", "periodic")`. Each outcome asks for it.
    9_808_653_934_513_325_415
}

/// Stand for labels of the tasks with `period`: all, those with an open period, those that wait for a parent, and those that their leader
/// has yet to look at. They are stored, so they are frozen.
pub const WITH_PERIOD: u64 = 1;
pub const WITH_OPEN_PERIOD: u64 = 2;
pub const BLOCKED: u64 = 3;
pub const UNCHECKED: u64 = 4;
/// Stands for a label of the tasks whose upgraded ledger has a period that is opened and not closed. Deleted tasks have it too.
pub const WITH_UNFINISHED_PERIOD: u64 = 5;
/// Stands for a label of the tasks whose schedule is a fixed delay.
pub const WITH_FIXED_DELAY: u64 = 7;

/// The hash by which the retired ledgers of a namespace, or of all namespaces, are found.
pub fn retired_ledgers(namespace: Option<&str>) -> u64 {
    namespace.map_or(6, |name| label("\u{5}", name))
}

/// The text by which ids are sorted: those of a namespace are together. `namespace`: `None` for `default`. It is stored, so it is
/// frozen.
pub fn id_text(namespace: Option<&str>, id: &str) -> String {
    [namespace.unwrap_or_default(), "/", id].concat()
}

/// The id by which lists find the task. A deleted task has none.
pub fn listed_id(state: &TaskState) -> Option<&TaskId> {
    state
        .definition_summary
        .id
        .as_ref()
        .filter(|_| state.life != Life::Deleted)
}

/// All index terms of a task. A deleted task has only those of its retired ledger.
pub fn index_terms_of(state: &TaskState) -> impl Iterator<Item = IndexTerm> {
    let namespace = state.definition_summary.id.as_ref().map_or(DEFAULT, TaskId::namespace);
    let mut index_terms = if state.life == Life::Deleted {
        Vec::new()
    } else {
        index_terms_of_listed_task(state, namespace)
    };

    // A ledger outlives its task, so these index terms stay after a delete.
    if state.retired_ledger.is_some() {
        index_terms.push(IndexTerm::Label(retired_ledgers(None)));
        index_terms.push(IndexTerm::Label(retired_ledgers(Some(namespace))));
    }
    if let Some(ledger) = state.any_ledger()
        && ledger.is_upgraded()
        && ledger.oldest_unclosed().is_some()
    {
        index_terms.push(IndexTerm::Label(WITH_UNFINISHED_PERIOD));
    }
    index_terms.into_iter()
}

fn index_terms_of_listed_task(state: &TaskState, namespace: &str) -> Vec<IndexTerm> {
    let has_failures = state.failures.has_recent_or_ranges();
    let is_pending = state.life == Life::Pending;

    let mut index_terms = Vec::with_capacity(8);
    index_terms.push(IndexTerm::target(state.target));
    index_terms.extend(state.definition_summary.labels.iter().copied().map(IndexTerm::Label));
    if has_failures {
        index_terms.push(IndexTerm::Failed);
    }

    if let Some(ledger) = &state.ledger {
        if has_failures {
            index_terms.push(IndexTerm::Label(WITH_OPEN_PERIOD));
        }
        if ledger.unmet().next().is_some() {
            index_terms.push(IndexTerm::Label(BLOCKED));
        }
        if ledger.is_unchecked() {
            index_terms.push(IndexTerm::Label(UNCHECKED));
        }
    }

    if state.pause.is_some() {
        index_terms.push(IndexTerm::Paused);
    }
    if is_pending {
        index_terms.push(IndexTerm::pending(namespace));
    }
    if state.is_running() {
        index_terms.push(IndexTerm::Running);
    }
    if state.is_retry_indexed {
        index_terms.push(IndexTerm::Retrying);
    }

    for place in (0..=u8::MAX).take(state.active_jobs().count()) {
        index_terms.push(IndexTerm::job(Some(state.lane(Trigger::Schedule)), place));
        index_terms.push(IndexTerm::job(None, place));
    }
    if is_pending && let Some(calendar) = state.definition_summary.calendar {
        index_terms.push(calendar.users());
        index_terms.push(calendar.users_as_of(state.calendar_ms));
    }
    index_terms.extend(state.failures.indexed_times_ms().map(IndexTerm::FailedAt));
    index_terms
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_of_a_label_is_frozen_and_knows_name_and_value() {
        assert_eq!(label("team", "billing"), LABEL);
        assert_ne!(label("a", "bc"), label("ab", "c"));
        assert_eq!((periodic(), label("\u{1}", "periodic")), (PERIODIC, PERIODIC));
        assert_eq!(namespace(DEFAULT), label("", DEFAULT));
    }

    #[test]
    fn ids_are_sorted_by_namespace() {
        let mut texts = [(None, "b"), (Some("a"), "z"), (None, "a"), (Some("ab"), "a")]
            .map(|(namespace, id)| id_text(namespace, id));
        texts.sort_unstable();
        assert_eq!(texts, ["/a", "/b", "a/z", "ab/a"]);
    }

    /// Of `team=billing`.
    const LABEL: u64 = 16_340_292_542_145_271_762;
    const PERIODIC: u64 = 9_808_653_934_513_325_415;
}
