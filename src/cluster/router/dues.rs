//! The next due times of the cluster in order, and its failed fires: reads those of one group, and merges those of all groups.
//!
//! `timeline.rs` asks the groups.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::router::refusal::Refusal;
use xcron_core::apply::TimerKind;
use xcron_core::features::repeats::BulkRetryRules;
use xcron_core::origin::origin_text;
use xcron_core::target::Target;
use xcron_core::task::{Outcome, TaskView};
use xcron_storage::store::{GroupStore, Scanned};
use xcron_types::id::{GroupId, TaskId, TaskKey};

/// Entries of a group's due index that are read at once.
const SCAN_ROWS: usize = 256;
/// Most scans of a group for one list. Entries for retries and the end of retention may lie between the due times.
const SCANS_MAX: usize = 8;
/// The number of open failures after which a page of one task ends.
const TASK_PAGE_FAILURES: usize = 5_000;

/// A position in the order of due times, or of failures: instant, then task key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DueCursor {
    pub at_ms: u64,
    pub key: TaskKey,
}

/// Tasks in the order of their next due times.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Upcoming {
    pub tasks: Vec<TaskView>,
    /// Where the list continues; `None` at the end.
    pub next: Option<DueCursor>,
    /// The groups whose tasks are missing in the list.
    pub missing: Vec<Missing>,
}

/// Failed fires in the order in which they have ended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Failures {
    pub fires: Vec<FailedFire>,
    /// Where the list continues; `None` at the end.
    pub next: Option<DueCursor>,
    /// The groups whose fires are missing in the list.
    pub missing: Vec<Missing>,
}

/// A failed fire, with what its task can be found by.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedFire {
    pub task: TaskId,
    pub outcome: Outcome,
    /// The hashes of the task's labels.
    pub labels: Vec<u64>,
    pub target: Target,
    /// The same as text.
    pub origin: Option<String>,
    /// Its redrive has no outcome yet.
    pub is_redriven: bool,
    /// If it is in a range of failures, the time under which the index lists that range.
    pub range_ms: Option<u64>,
    pub retry_rules: BulkRetryRules,
}

impl Failures {
    /// One page of the open failures of a task, from the time `from_ms` in the index of failures on.
    pub fn of_task(view: &TaskView, from_ms: u64) -> Self {
        let mut page = Self::default();
        let times_ms: BTreeSet<u64> = view.state.open_failures().listed_times_ms().collect();
        for &at_ms in times_ms.range(from_ms..) {
            if page.fires.len() >= TASK_PAGE_FAILURES {
                page.next = Some(DueCursor::at(at_ms));
                break;
            }
            page.fires.extend(FailedFire::of(view, at_ms));
        }
        page
    }
}

impl FailedFire {
    /// The open failures of a task that the index of failures lists under the time `at_ms`.
    pub(super) fn of(TaskView { task, state }: &TaskView, at_ms: u64) -> impl Iterator<Item = Self> {
        let origin = origin_text(&task.definition.callback.url);

        state.open_failures().listed_at(at_ms).map(move |failure| Self {
            task: task.id.clone(),
            outcome: failure.outcome,
            is_redriven: failure.is_being_retried,
            range_ms: failure.range_ms,
            labels: state.definition_summary.labels.clone(),
            target: state.target,
            origin: origin.clone(),
            retry_rules: BulkRetryRules::of(&task.definition),
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Missing {
    pub group: GroupId,
    pub reason: String,
}

/// The due times of one group, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Dues {
    pub(super) dues: Vec<DueCursor>,
    /// The list is complete up to here; `None`: it is complete.
    pub(super) known_to: Option<DueCursor>,
}

impl DueCursor {
    /// The first position of an instant.
    pub fn at(at_ms: u64) -> Self {
        let key = TaskKey([0; 16]);
        Self { at_ms, key }
    }

    fn of((at_ms, key): (u64, TaskKey)) -> Self {
        Self { at_ms, key }
    }

    /// The next position.
    fn following(self) -> Self {
        match u128::from_be_bytes(self.key.0).checked_add(1) {
            Some(key) => Self {
                key: TaskKey(key.to_be_bytes()),
                ..self
            },
            None => Self::at(self.at_ms.saturating_add(1)),
        }
    }
}

impl Dues {
    /// Reads up to `limit` due times from `from` on and before `before_ms`.
    pub(super) fn read(store: &GroupStore, from: DueCursor, before_ms: u64, limit: usize) -> Result<Self, Refusal> {
        let mut from = from.max(DueCursor::at(store.low_water_ms()));
        let mut dues = Vec::new();
        for scan in 0..SCANS_MAX {
            // Every group is asked, and for a short list the first few entries are usually enough.
            let wanted = if scan == 0 { limit.min(SCAN_ROWS) + 1 } else { SCAN_ROWS };
            let Scanned { found, stopped_at } = store.dues_bounded((from.at_ms, from.key), before_ms, wanted)?;
            let is_last = found.len() < wanted;
            for (at_ms, key, entry) in found {
                let at = DueCursor { at_ms, key };
                if dues.len() == limit {
                    let known_to = Some(at);
                    return Ok(Self { dues, known_to });
                }
                from = at.following();
                if entry.kind == TimerKind::Fire {
                    dues.push(at);
                }
            }
            if is_last {
                let known_to = stopped_at.map(DueCursor::of);
                return Ok(Self { dues, known_to });
            }
        }
        let known_to = Some(from);
        Ok(Self { dues, known_to })
    }

    /// Reads up to `limit` instants at which a fire has failed, from `from` on and before `before_ms`.
    pub(super) fn of_failures(
        store: &GroupStore,
        from: DueCursor,
        before_ms: u64,
        limit: usize,
    ) -> Result<Self, Refusal> {
        let rows = store.failed_fires_bounded((from.at_ms, from.key), before_ms, limit + 1)?;
        let mut dues: Vec<_> = rows.found.into_iter().map(DueCursor::of).collect();
        let known_to = dues.get(limit).copied().or(rows.stopped_at.map(DueCursor::of));
        dues.truncate(limit);
        Ok(Self { dues, known_to })
    }
}

/// Merges the lists of all groups into their first `limit` due times, as far as every list is complete. Also returns where to
/// continue.
pub(super) fn merge(groups: impl IntoIterator<Item = Dues>, limit: usize) -> (Vec<DueCursor>, Option<DueCursor>) {
    let (mut all, mut end): (Vec<DueCursor>, Option<DueCursor>) = Default::default();
    for group in groups {
        all.extend(group.dues);
        end = match (end, group.known_to) {
            (Some(end), Some(other)) => Some(end.min(other)),
            (end, other) => end.or(other),
        };
    }
    all.retain(|due| end.is_none_or(|end| *due < end));
    all.sort_unstable();
    let next = all.get(limit).copied().or(end);
    all.truncate(limit);
    (all, next)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn due(at_ms: u64, key: u8) -> DueCursor {
        DueCursor {
            at_ms,
            key: TaskKey([key; 16]),
        }
    }

    #[test]
    fn after_the_last_key_comes_the_next_instant() {
        assert!(due(1, 7) < due(1, 7).following() && due(1, 7).following() < due(1, 8));
        assert_eq!(due(1, 0xff).following(), due(2, 0));
    }

    proptest! {
        /// The pages contain every due time once and in order, whatever part each group returns.
        #[test]
        fn pages_of_all_groups_are_one_list(
            groups in proptest::collection::vec(proptest::collection::btree_set((0..20_u64, any::<u8>()), 0..30), 1..6),
            (shown, limit) in (1..8_usize, 1..9_usize),
        ) {
            // A task is in one group.
            let (count, is_in) = (groups.len(), |group: usize, key: u8, count: usize| usize::from(key) % count == group);
            let groups: Vec<Vec<DueCursor>> = groups
                .into_iter()
                .enumerate()
                .map(|(group, dues)| {
                    let own = dues.into_iter().filter(|(_, key)| is_in(group, *key, count));
                    own.map(|(at_ms, key)| due(at_ms, key)).collect()
                })
                .collect();
            let mut wanted = groups.concat();
            wanted.sort_unstable();
            let (mut found, mut from) = (Vec::new(), due(0, 0));
            loop {
                let parts = groups.iter().map(|dues| {
                    let rest: Vec<_> = dues.iter().copied().filter(|due| *due >= from).collect();
                    Dues { known_to: rest.get(shown).copied(), dues: rest.into_iter().take(shown).collect() }
                });
                let (page, next) = merge(parts, limit);
                found.extend(page);
                let Some(next) = next else { break };
                prop_assert!(next > from);
                from = next;
            }
            prop_assert_eq!(found, wanted);
        }
    }
}
