//! Lists all tasks in pages: defines a page, and reads its rows in a group that this node leads.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::raft::Group;
use crate::router::read::{look_up, look_up_in};
use crate::router::refusal::Refusal;
use crate::router::wire::SentTask;
use xcron_core::secondary_index::{IndexTerm, id_text, index_terms_of};
use xcron_core::stored;
use xcron_core::task::{Life, TaskState, TaskView};
use xcron_storage::store::group::TaskRow;
use xcron_storage::store::{GroupStore, Indexed, key};
use xcron_types::id::{GroupCount, GroupId, TaskId, TaskKey};
use xcron_types::limits::{ENTRY_BYTES_MAX, LIST_TASKS_MAX, PEER_MESSAGE_BYTES_MAX};

/// Most rows that are read for a page: this takes some milliseconds.
pub(super) const PAGE_ROWS_MAX: usize = 256;
/// Most rows that are read for a page of which few may be wanted.
const WALKED_ROWS_MAX: usize = 1_024;
/// A page of at least this size gets no further task, in bytes.
const PAGE_BYTES: usize = 1 << 20;
/// Longest row in a cursor, in bytes: an id with its namespace, and one further byte.
const CURSOR_ROW_BYTES_MAX: usize = 128;

// A page fits into one frame. No task is larger than a log entry.
const _: () = assert!(PAGE_BYTES + 2 * ENTRY_BYTES_MAX < PEER_MESSAGE_BYTES_MAX);
const _: () = assert!(PAGE_ROWS_MAX < LIST_TASKS_MAX);

/// Where a page begins. Its text form, as in URLs, is the group's number, a hyphen, and the row in hexadecimal digits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cursor {
    pub group: GroupId,
    /// The first row of the state table or, in a list by ids, the first text of an id. Empty for the start of the group.
    pub row: Vec<u8>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The tasks. The list may be empty although there are further pages.
    pub tasks: Vec<TaskView>,
    /// The start of the next page; `None` at the end.
    pub next: Option<Cursor>,
}

/// The text is not a valid cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "it is truncated, modified or from another export: use the one in the previous response's Link header, or omit it"
)]
pub struct NoCursor;

impl Default for Cursor {
    /// The start of the first group.
    fn default() -> Self {
        Self {
            group: GroupId(0),
            row: Vec::new(),
        }
    }
}

impl Cursor {
    /// The position after this task, in its group.
    pub fn behind(group: GroupId, key: TaskKey) -> Self {
        let row = after(&key::task(key));
        Self { group, row }
    }

    /// The position after this id, in a list by ids.
    pub fn behind_id(group: GroupId, id: &TaskId) -> Self {
        let row = after(id_text(id.other_namespace(), id.id()).as_bytes());
        Self { group, row }
    }

    /// At the first row of the next group, whether there is one or not.
    #[must_use]
    pub fn next_group(&self) -> Self {
        Self {
            group: GroupId(self.group.0.saturating_add(1)),
            row: Vec::new(),
        }
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-", self.group.0)?;
        self.row.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl FromStr for Cursor {
    type Err = NoCursor;

    fn from_str(text: &str) -> Result<Self, NoCursor> {
        let (group, digits) = text.split_once('-').ok_or(NoCursor)?;
        let is_hex = digits.bytes().all(|byte| byte.is_ascii_hexdigit());
        if !is_hex || digits.len() % 2 != 0 || digits.len() > 2 * CURSOR_ROW_BYTES_MAX {
            return Err(NoCursor);
        }
        let byte = |at: usize| u8::from_str_radix(&digits[at..at + 2], 16).map_err(|_| NoCursor);
        Ok(Self {
            group: GroupId(group.parse().map_err(|_| NoCursor)?),
            row: (0..digits.len()).step_by(2).map(byte).collect::<Result<_, _>>()?,
        })
    }
}

/// The first possible key after this one.
fn after(row: &[u8]) -> Vec<u8> {
    [row, &[0]].concat()
}

/// About the memory that a task takes, and at least its size between nodes. Every field counts, whatever limits it had when it was stored.
pub fn task_bytes(view: &TaskView) -> usize {
    size_of::<TaskView>() + stored::encode_task(&view.task).len() + stored::encode_state(&view.state).len()
}

/// Reads these tasks until the answer is full. Returns the existing ones, and how many keys were read.
pub(super) fn read_tasks(group: &Group, keys: &[TaskKey]) -> Result<(Vec<SentTask>, usize), Refusal> {
    let (mut tasks, mut bytes) = (Vec::new(), 0);
    for (read, key) in keys.iter().enumerate() {
        if bytes >= PAGE_BYTES {
            return Ok((tasks, read));
        }
        let Some(task) = group.store().task_without_calendar(*key)? else {
            continue;
        };
        let Some(view) = look_up(group, &task.id)? else {
            continue;
        };
        bytes += task_bytes(&view);
        tasks.push(SentTask(view));
    }
    Ok((tasks, keys.len()))
}

/// Tasks of one group, and the row where the next page continues.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Rows {
    pub(super) tasks: Vec<SentTask>,
    pub(super) next: Option<Vec<u8>>,
}

impl Rows {
    /// Reads the tasks of the group from the row `from` on.
    pub(super) fn read(group: &Group, from: &[u8]) -> Result<Self, Refusal> {
        Self::walk(group, from, PAGE_ROWS_MAX, |_| true)
    }

    /// Reads the tasks of the group with an index term. From the index, unless most tasks have this index term.
    pub(super) fn find(group: &Group, index_term: IndexTerm, from: &[u8]) -> Result<Self, Refusal> {
        let Some(indexed) = group.store().with_index_term_bounded(index_term, from, PAGE_ROWS_MAX)? else {
            let has = |state: &TaskState| index_terms_of(state).any(|own| own == index_term);
            return Self::walk(group, from, WALKED_ROWS_MAX, has);
        };
        Self::found(group, indexed)
    }

    /// Reads the tasks of the group whose ids begin with `start` (`core::secondary_index::id_text`), from the index.
    pub(super) fn with_ids(group: &Group, start: &str, from: &[u8]) -> Result<Self, Refusal> {
        Self::found(group, group.store().with_ids_bounded(start, from, PAGE_ROWS_MAX)?)
    }

    /// Reads the tasks of these rows of an index.
    fn found(group: &Group, indexed: Indexed) -> Result<Self, Refusal> {
        let rows = indexed.found;
        let keys: Vec<TaskKey> = rows.iter().map(|(_, key)| *key).collect();
        let (tasks, read) = read_tasks(group, &keys)?;
        let next = match rows.get(read) {
            Some((unread, _)) => Some(unread.clone()),
            None if rows.len() < PAGE_ROWS_MAX => indexed.stopped_at,
            None => rows.last().map(|(last, _)| after(last)),
        };
        Ok(Self { tasks, next })
    }

    /// Reads up to `rows_max` states, and the tasks that are wanted.
    fn walk(
        group: &Group,
        from: &[u8],
        rows_max: usize,
        is_wanted: impl Fn(&TaskState) -> bool,
    ) -> Result<Self, Refusal> {
        let (mut states, next) = group.store().states_bounded(from, rows_max)?;
        states.retain(|(_, _, state)| state.life != Life::Deleted && is_wanted(state));
        Self::of_states(group.store(), states, next)
    }

    /// Reads the tasks of these states until the page is full. `next` is the row behind them.
    pub(super) fn of_states(store: &GroupStore, states: Vec<TaskRow>, next: Option<Vec<u8>>) -> Result<Self, Refusal> {
        let (mut tasks, mut bytes) = (Vec::new(), 0);
        for (row, key, state) in states {
            if bytes >= PAGE_BYTES || tasks.len() >= PAGE_ROWS_MAX {
                return Ok(Self { tasks, next: Some(row) });
            }
            let Some(task) = store.task_without_calendar(key)? else {
                continue;
            };
            // The task was updated between the two reads: both rows are read again.
            let view = if task.revision == state.revision {
                Some(TaskView { task, state })
            } else {
                look_up_in(store, &task.id)?
            };
            let Some(view) = view else { continue };
            bytes += task_bytes(&view);
            tasks.push(SentTask(view));
        }
        Ok(Self { tasks, next })
    }

    /// The page for these rows of `group`.
    pub(super) fn page(self, group: GroupId, groups: GroupCount) -> Page {
        let following = GroupId(group.0 + 1);
        let next = match self.next {
            Some(row) => Some(Cursor { group, row }),
            None if following.0 < groups.get() => Some(Cursor {
                group: following,
                row: Vec::new(),
            }),
            None => None,
        };
        let tasks = self.tasks.into_iter().map(|sent| sent.0).collect();
        Page { tasks, next }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_survives_its_text_form_and_other_texts_are_refused() {
        for (group, row) in [(0, vec![]), (31, vec![0, 255, 16])] {
            let cursor = Cursor {
                group: GroupId(group),
                row,
            };
            assert_eq!(cursor.to_string().parse(), Ok(cursor));
        }
        assert_eq!(
            "31-00ff10".parse::<Cursor>().map(|cursor| cursor.row),
            Ok(vec![0, 255, 16])
        );
        let long = format!("1-{}", "00".repeat(129));
        for text in [
            "", "-", "1", "1-0", "1-0g", "x-00", "-1-00", "70000-", "1-00-00", "1-é", &long,
        ] {
            assert_eq!(text.parse::<Cursor>(), Err(NoCursor), "{text}");
        }
    }
}
