//! The layout of all keys of the state.
//!
//! All numbers are big-endian, so that keys are sorted by number. The layouts are stored, so they must never change;
//! golden tests check them. `core/stored/` defines the values.

use xcron_core::apply::{DueEntry, TimerKind};
use xcron_core::auxiliary::{AuxKey, AuxKind};
use xcron_core::secondary_index::IndexTerm;
use xcron_core::target::Target;
use xcron_types::id::{GroupId, TaskId, TaskKey};

/// A table of the state. The ordinals and names are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Table {
    /// `shard u16 | key 16` -> task record.
    Task = 0,
    /// `shard u16 | key 16` -> state record.
    State = 1,
    /// `group u16 | at_ms u64 | key 16` -> `wake u8 | target 16`.
    Due = 2,
    /// `shard u16 | key 16 | number u32` -> page of the task's history.
    History = 3,
    /// The index terms and the ids of tasks, and how many tasks have some index terms: see [`index_term`], [`id`] and [`index_count`]. Also the
    /// [`auxiliary`] rows.
    IndexTerm = 4,
}

impl Table {
    /// Every table, in order.
    pub const ALL: [Self; 5] = [Self::Task, Self::State, Self::Due, Self::History, Self::IndexTerm];

    /// The name it is stored under.
    pub fn name(self) -> &'static str {
        match self {
            Self::Task => "task",
            Self::State => "state",
            Self::Due => "due",
            Self::History => "history",
            Self::IndexTerm => "facet",
        }
    }
}

/// Greater than every shard and group number, so no key of a task begins with it.
pub(super) const RESERVED: u16 = 0xffff;

/// Key of the row that ties a checkpoint to its tables (`fjall_kv/stamp.rs`), in the state table. It is above all other keys.
pub(super) const STAMP: [u8; 9] = [0xff; 9];

/// A fact about a group that is stored in addition to its rows. The ordinals are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Fact {
    /// The position in the group's log up to which a table has every change. Stored in every table.
    Applied = 1,
    /// The group has no due-index entry before this instant. Stored in the due table.
    LowWater = 2,
    /// A snapshot is being installed, so the group's rows are incomplete. Stored in the state table.
    Installing = 3,
    /// A replica of the group was removed or is being removed. The value has the promises of that replica. Stored in
    /// the state table.
    Departed = 4,
    /// The group's rows are damaged, and wait for a snapshot. The value has the cause. Stored in the state table.
    Damaged = 5,
}

/// Key of a task or a state.
pub fn task(key: TaskKey) -> [u8; 18] {
    let mut bytes = [0; 18];
    bytes[..2].copy_from_slice(&key.shard().0.to_be_bytes());
    bytes[2..].copy_from_slice(&key.0);
    bytes
}

/// Key of the directory, in the state table.
pub fn directory() -> [u8; 18] {
    let mut bytes = [0; 18];
    bytes[..2].copy_from_slice(&GroupId::DIRECTORY.0.to_be_bytes());
    bytes
}

/// Decodes a key of [`task`]. `None` if it has another length.
pub fn parse_task(bytes: &[u8]) -> Option<TaskKey> {
    Some(TaskKey(bytes.get(2..)?.try_into().ok()?))
}

/// Key of a page of a task's history.
pub fn page(of: TaskKey, number: u32) -> [u8; 22] {
    let mut bytes = [0; 22];
    bytes[..18].copy_from_slice(&task(of));
    bytes[18..].copy_from_slice(&number.to_be_bytes());
    bytes
}

/// First possible key of a shard.
pub fn shard(shard: u16) -> [u8; 2] {
    shard.to_be_bytes()
}

/// Key of a due-index entry.
pub fn due(group: GroupId, at_ms: u64, key: TaskKey) -> [u8; 26] {
    let mut bytes = [0; 26];
    bytes[..2].copy_from_slice(&group.0.to_be_bytes());
    bytes[2..10].copy_from_slice(&at_ms.to_be_bytes());
    bytes[10..].copy_from_slice(&key.0);
    bytes
}

/// First possible due-index key of a group at an instant.
pub fn due_from(group: GroupId, at_ms: u64) -> [u8; 26] {
    due(group, at_ms, TaskKey([0; 16]))
}

/// The kind of an index term, which is stored, and its value.
fn index_term_parts(index_term: IndexTerm) -> (u8, u64) {
    match index_term {
        IndexTerm::Label(hash) => (1, hash),
        IndexTerm::Target(start) => (2, start),
        IndexTerm::Failed => (3, 0),
        IndexTerm::FailedAt(at_ms) => (4, at_ms),
        IndexTerm::Paused => (5, 0),
        // 6 is that of the ids.
        IndexTerm::Pending(namespace) => (7, namespace),
        IndexTerm::Running => (8, 0),
        IndexTerm::Retrying => (9, 0),
        IndexTerm::Jobs(number) => (10, number),
        IndexTerm::Calendar(hash) => (11, hash),
    }
}

/// Stands for the kind of an index term in the rows of the ids.
const IDS: u8 = 6;

/// Key of a task's id: `group u16 | 6`, and then its text in the order of lists (`core::secondary_index::id_text`).
pub fn id(group: GroupId, id: &TaskId) -> Vec<u8> {
    // An id of another namespace is written as its text already.
    let slash: &[u8] = if id.other_namespace().is_some() { b"" } else { b"/" };
    join([&group.0.to_be_bytes(), &[IDS], slash, id.as_str().as_bytes()])
}

/// The start of the keys of all ids whose text begins like this.
pub fn id_start(group: GroupId, text: &[u8]) -> Vec<u8> {
    join([&group.0.to_be_bytes(), &[IDS], text])
}

/// The text in a key of [`id`], and the key of the task. `None` if it is too short.
pub fn parse_id(bytes: &[u8]) -> Option<(&[u8], TaskKey)> {
    let text = bytes.get(3..)?;
    // Without the namespace `default`.
    Some((text, TaskKey::of(text.strip_prefix(b"/").unwrap_or(text))))
}

/// The start of all keys of a group's tasks with this index term: `group u16 | kind u8 | value u64`.
pub fn index_term_start(group: GroupId, index_term: IndexTerm) -> [u8; 11] {
    let (kind, value) = index_term_parts(index_term);
    let mut bytes = [0; 11];
    bytes[..2].copy_from_slice(&group.0.to_be_bytes());
    bytes[2] = kind;
    bytes[3..].copy_from_slice(&value.to_be_bytes());
    bytes
}

/// Key of a task with this index term: the start, and then the key of its state. So an index term's tasks are in the order of the states.
/// Failed fires are in the order of their instants, and then of the tasks' keys, as due times are.
pub fn index_term(group: GroupId, index_term: IndexTerm, of: TaskKey) -> Vec<u8> {
    let start = index_term_start(group, index_term);
    match index_term {
        IndexTerm::FailedAt(_) => join([&start, &of.0]),
        IndexTerm::Label(_)
        | IndexTerm::Target(_)
        | IndexTerm::Failed
        | IndexTerm::Paused
        | IndexTerm::Pending(_)
        | IndexTerm::Jobs(_)
        | IndexTerm::Calendar(_)
        | IndexTerm::Running
        | IndexTerm::Retrying => join([&start, &task(of)]),
    }
}

/// Key of the number of tasks with this index term: `group u16 | 0 | kind u8 | value u64`.
pub fn index_count(group: GroupId, index_term: IndexTerm) -> [u8; 12] {
    let start = index_term_start(group, index_term);
    let mut bytes = [0; 12];
    bytes[..2].copy_from_slice(&start[..2]);
    bytes[3..].copy_from_slice(&start[2..]);
    bytes
}

/// Whether a key of the secondary index is one of [`index_count`].
pub(crate) fn is_index_count(bytes: &[u8]) -> bool {
    bytes.get(2) == Some(&0)
}

/// Whether a key of the secondary index belongs to a target.
pub(crate) fn is_of_target(bytes: &[u8]) -> bool {
    let kind = bytes.get(2 + usize::from(is_index_count(bytes)));
    kind == Some(&index_term_parts(IndexTerm::Target(0)).0)
}

/// Decodes a key of a failed fire: its instant and its task. `None` if it has another length.
pub(crate) fn parse_failed_at(bytes: &[u8]) -> Option<(u64, TaskKey)> {
    let at_ms = u64::from_be_bytes(bytes.get(3..11)?.try_into().ok()?);
    Some((at_ms, TaskKey(bytes.get(11..)?.try_into().ok()?)))
}

/// Added to the kind of an auxiliary row, so that it is above the kinds of index terms.
const AUXILIARY: u8 = 0x80;

/// The start of the keys of a group's auxiliary rows of one kind: `group u16 | 0x80 + kind`.
pub(crate) fn auxiliary_start(group: GroupId, kind: AuxKind) -> [u8; 3] {
    let [high, low] = group.0.to_be_bytes();
    [high, low, AUXILIARY + kind as u8]
}

/// What sorts an auxiliary row within its kind: `order | home 16`.
pub fn auxiliary_position(key: &AuxKey) -> Vec<u8> {
    join([&key.order, &key.home.0])
}

/// Key of an auxiliary row: the start, and then its position.
pub fn auxiliary(group: GroupId, key: &AuxKey) -> Vec<u8> {
    join([&auxiliary_start(group, key.kind), &key.order, &key.home.0])
}

/// Whether a key of the secondary index is one of [`auxiliary`].
pub fn is_auxiliary(bytes: &[u8]) -> bool {
    bytes.get(2).is_some_and(|kind| *kind >= AUXILIARY)
}

/// Decodes a key of [`auxiliary`]. `None` if it is the key of something else.
pub fn parse_auxiliary(bytes: &[u8]) -> Option<AuxKey> {
    let (start, rest) = bytes.split_first_chunk::<3>()?;
    let (order, home) = rest.split_last_chunk()?;
    Some(AuxKey {
        kind: *AuxKind::ALL.get(usize::from(start[2].checked_sub(AUXILIARY)?))?,
        order: order.to_vec(),
        home: TaskKey(*home),
    })
}

/// Key of a fact about a group.
pub fn fact(fact: Fact, group: GroupId) -> [u8; 5] {
    let mut bytes = [0; 5];
    bytes[..2].copy_from_slice(&RESERVED.to_be_bytes());
    bytes[2] = fact as u8;
    bytes[3..].copy_from_slice(&group.0.to_be_bytes());
    bytes
}

/// The group in a key of [`fact`]. `None` if it is the key of something else.
pub(super) fn parse_fact(wanted: Fact, bytes: &[u8]) -> Option<GroupId> {
    let group = GroupId(u16::from_be_bytes(*bytes.last_chunk()?));
    (bytes == fact(wanted, group)).then_some(group)
}

/// Decodes a key of [`due`]. `None` if it has another length.
pub fn parse_due(bytes: &[u8]) -> Option<(GroupId, u64, TaskKey)> {
    let group = u16::from_be_bytes(bytes.get(..2)?.try_into().ok()?);
    let at_ms = u64::from_be_bytes(bytes.get(2..10)?.try_into().ok()?);
    let key = bytes.get(10..)?.try_into().ok()?;
    Some((GroupId(group), at_ms, TaskKey(key)))
}

/// The stored value of a due-index entry.
pub fn due_entry(entry: DueEntry) -> [u8; 17] {
    let mut bytes = [entry.kind as u8; 17];
    bytes[1..].copy_from_slice(&entry.target.0);
    bytes
}

/// Decodes a value of [`due_entry`]. `None` if it is not valid.
pub fn parse_due_entry(bytes: &[u8]) -> Option<DueEntry> {
    let (ordinal, target) = bytes.split_first()?;
    let kind = [
        TimerKind::Fire,
        TimerKind::Retry,
        TimerKind::Expire,
        TimerKind::Result,
        TimerKind::Job,
    ]
    .into_iter()
    .find(|known| *known as u8 == *ordinal)?;
    Some(DueEntry {
        kind,
        target: Target(target.try_into().ok()?),
    })
}

/// Like `concat`, but the loops unroll and the parts of fixed length are copied inline.
#[inline]
fn join<const N: usize>(parts: [&[u8]; N]) -> Vec<u8> {
    let mut key = Vec::with_capacity(parts.iter().map(|part| part.len()).sum());
    for part in parts {
        key.extend_from_slice(part);
    }
    key
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use xcron_types::id::Namespace;
    use xcron_types::limits::SHARDS;

    #[test]
    fn layouts_are_frozen() {
        let key = TaskKey([0xab; 16]);
        assert_eq!(task(key)[..2], key.shard().0.to_be_bytes());
        assert_eq!(task(key)[2..], [0xab; 16]);
        assert_eq!(parse_task(&task(key)), Some(key));
        assert_eq!(parse_task(&task(key)[..17]), None);
        assert_eq!(
            (&page(key, 258)[..18], &page(key, 258)[18..]),
            (&task(key)[..], &[0, 0, 1, 2][..])
        );
        assert_eq!(due(GroupId(258), 3, key)[..10], [1, 2, 0, 0, 0, 0, 0, 0, 0, 3]);
        assert_eq!(fact(Fact::LowWater, GroupId(7)), [0xff, 0xff, 2, 0, 7]);
        for (kind, ordinal) in [
            (TimerKind::Fire, 1),
            (TimerKind::Retry, 2),
            (TimerKind::Expire, 3),
            (TimerKind::Result, 4),
            (TimerKind::Job, 5),
        ] {
            let entry = DueEntry {
                kind,
                target: Target([0xb0; 16]),
            };
            assert_eq!(due_entry(entry)[0], ordinal);
            assert_eq!(due_entry(entry)[1..], [0xb0; 16]);
            assert_eq!(parse_due_entry(&due_entry(entry)), Some(entry));
        }
        assert_eq!(parse_due_entry(&[9; 17]), None);
        let index_terms = [
            IndexTerm::Label(258),
            IndexTerm::Target(258),
            IndexTerm::Failed,
            IndexTerm::FailedAt(258),
            IndexTerm::Paused,
        ];
        for (index_term_of, kind, value) in index_terms
            .into_iter()
            .zip(1..)
            .map(|(index_term, kind)| (index_term, kind, if matches!(kind, 3 | 5) { [0, 0] } else { [1, 2] }))
        {
            let start = [&[0, 7, kind, 0, 0, 0, 0, 0, 0][..], &value].concat();
            assert_eq!(index_term_start(GroupId(7), index_term_of)[..], start);
            let rest = if kind == 4 { key.0.to_vec() } else { task(key).to_vec() };
            assert_eq!(index_term(GroupId(7), index_term_of, key), [&start[..], &rest].concat());
            assert_eq!(
                index_count(GroupId(7), index_term_of)[..],
                [&[0, 7, 0][..], &start[2..]].concat()
            );
        }
        assert_eq!(
            parse_failed_at(&index_term(GroupId(7), IndexTerm::FailedAt(258), key)),
            Some((258, key))
        );
        let other = Namespace::parse("b").expect("a name");
        for (task, row) in [
            (TaskId::parse("a").expect("an id"), &b"\x00\x07\x06/a"[..]),
            (TaskId::parse("a").expect("an id").within(&other), b"\x00\x07\x06b/a"),
        ] {
            assert_eq!(id(GroupId(7), &task), row);
            assert_eq!(parse_id(row), Some((&row[3..], task.key())));
        }
        assert_eq!(directory()[..3], [0xff, 0xfe, 0]);
        const { assert!(SHARDS < GroupId::DIRECTORY.0 && GroupId::DIRECTORY.0 < RESERVED) };
    }

    proptest! {
        #[test]
        fn due_keys_are_decoded_unchanged_and_sorted_by_time(
            group in 0..SHARDS, a in any::<(u64, [u8; 16])>(), b in any::<(u64, [u8; 16])>(),
        ) {
            let group = GroupId(group);
            let (one, two) = (due(group, a.0, TaskKey(a.1)), due(group, b.0, TaskKey(b.1)));
            prop_assert_eq!(parse_due(&one), Some((group, a.0, TaskKey(a.1))));
            prop_assert_eq!(one.cmp(&two), a.cmp(&b));
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..40)) {
            prop_assert_eq!(parse_due(&bytes).is_some(), bytes.len() == 26);
        }
    }
}
