//! Identifiers of tasks, shards, groups, nodes and fires. Pure values, and the hashes between them.
//!
//! The hashes decide where data is stored, so they are frozen; golden tests check them. They are SHA-256 shortened to
//! 128 bits, so that an attacker cannot create two ids with the same key.
//!
//! Internally, the task `clearing` has the id `clearing` in the namespace `default`, and `billing/clearing` in the
//! namespace `billing`. The ids that clients choose cannot contain `/`. Key, shard, run ids and jitter derive from
//! that string, so keys in `default` match those of releases without namespaces.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::limits::{SHARDS, TASK_ID_BYTES_MAX};

mod hash;
mod namespace;
mod node_key;

pub use namespace::{DEFAULT, Namespace, NamespaceError};
pub use node_key::{NodeKey, PublicKey};

/// The id of a task: 1 to 64 characters of `[A-Za-z0-9._:-]`, unique in its namespace. Created by the node that accepts the task,
/// or given by the client.
///
/// Stored, sent and logged as `id` in the namespace `default`, and as `namespace/id` in any other.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TaskId(Box<str>);

/// Why a text is not a task id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TaskIdError {
    /// Empty, or longer than [`TASK_ID_BYTES_MAX`].
    #[error("must be 1 to {TASK_ID_BYTES_MAX} characters long")]
    Length,
    /// A character outside `[A-Za-z0-9._:-]`.
    #[error("must contain only letters, digits and . _ : -")]
    Character,
    /// `.` and `..` have a special meaning in the path of a URL, and most clients remove them.
    #[error("must not be . or ..")]
    Dots,
}

impl TaskId {
    /// Checks the text of a client.
    #[inline]
    pub fn parse(text: &str) -> Result<Self, TaskIdError> {
        if text.is_empty() || text.len() > TASK_ID_BYTES_MAX {
            return Err(TaskIdError::Length);
        }
        if matches!(text, "." | "..") {
            return Err(TaskIdError::Dots);
        }
        let allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b':' | b'-');
        if !text.bytes().all(allowed) {
            return Err(TaskIdError::Character);
        }
        Ok(Self(text.into()))
    }

    /// Creates a new id (UUIDv7). The caller provides the time and the random bytes.
    pub fn generate(wall_ms: u64, random: [u8; 10]) -> Self {
        let id = uuid::Builder::from_unix_timestamp_millis(wall_ms, &random).into_uuid();
        Self((&*id.hyphenated().encode_lower(&mut uuid::Uuid::encode_buffer())).into())
    }

    /// The same id in this namespace.
    #[must_use]
    #[inline]
    pub fn within(self, namespace: &Namespace) -> Self {
        if namespace.as_str() == self.namespace() {
            return self;
        }
        if namespace.is_default() {
            return Self(self.id().into());
        }
        Self(format!("{namespace}/{}", self.id()).into())
    }

    /// The id as clients know it, without its namespace.
    #[inline]
    pub fn id(&self) -> &str {
        self.0.split_once('/').map_or(&self.0, |(_, id)| id)
    }

    /// The name of its namespace.
    #[inline]
    pub fn namespace(&self) -> &str {
        self.other_namespace().unwrap_or(namespace::DEFAULT)
    }

    /// The name of its namespace, if that is not `default`.
    #[inline]
    pub fn other_namespace(&self) -> Option<&str> {
        self.0.split_once('/').map(|(namespace, _)| namespace)
    }

    /// The whole text, with the namespace if it is not `default`.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The 128-bit key of the task, under which all its data is stored.
    #[inline]
    pub fn key(&self) -> TaskKey {
        TaskKey::of(self.0.as_bytes())
    }
}

impl fmt::Display for TaskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The 128-bit hash of a task id's text.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TaskKey(pub [u8; 16]);

impl TaskKey {
    /// The key of the id with this text ([`TaskId::as_str`]).
    #[inline]
    pub fn of(id: &[u8]) -> Self {
        Self(hash::of_task_id(id))
    }

    /// The shard that owns this key.
    #[inline]
    pub fn shard(self) -> Shard {
        let shard = u128::from_be_bytes(self.0) % u128::from(SHARDS);
        Shard(u16::try_from(shard).expect("a remainder of SHARDS fits u16"))
    }
}

impl fmt::Debug for TaskKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

/// The number of a shard, below [`SHARDS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Shard(pub u16);

/// A Raft group's number, from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct GroupId(pub u16);

impl GroupId {
    /// The group of the directory (`core/directory.rs`). It has no tasks, and its number is above those of all shards.
    pub const DIRECTORY: Self = Self(0xfffe);
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The number of groups of a cluster, which never changes. It is a divisor of [`SHARDS`], so that every group owns the
/// same number of shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GroupCount(u16);

impl GroupCount {
    /// `None` unless `count` divides [`SHARDS`].
    pub fn new(count: u16) -> Option<Self> {
        (count != 0 && SHARDS.is_multiple_of(count)).then_some(Self(count))
    }

    /// The number of groups, without the group of the directory.
    pub fn get(self) -> u16 {
        self.0
    }

    /// The group that owns `shard`. Every group owns a continuous range of shards.
    pub fn group_of(self, shard: Shard) -> GroupId {
        GroupId(shard.0 / (SHARDS / self.0))
    }

    /// Every group that has tasks, in order.
    pub fn iter(self) -> impl Iterator<Item = GroupId> {
        (0..self.0).map(GroupId)
    }

    /// Every group. The group of the directory comes last.
    pub fn with_directory(self) -> impl Iterator<Item = GroupId> {
        self.iter().chain([GroupId::DIRECTORY])
    }

    /// The position of a group in [`Self::with_directory`]. `None` if there is no such group.
    pub fn position(self, group: GroupId) -> Option<usize> {
        match group {
            GroupId::DIRECTORY => Some(self.0.into()),
            GroupId(number) => (number < self.0).then_some(number.into()),
        }
    }

    /// The shards of `group`. The group of the directory has one shard, which contains no task.
    pub fn shards_of(self, group: GroupId) -> std::ops::Range<u16> {
        if group == GroupId::DIRECTORY {
            return group.0..group.0 + 1;
        }
        let width = SHARDS / self.0;
        group.0 * width..(group.0 + 1) * width
    }
}

/// A node's id. Created once, and stored in its data directory. It is never used again for another directory.
pub type NodeId = u64;

/// Shows a node's id as 16 hexadecimal digits. This form is used everywhere: in the log, in tables, metrics and errors.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct NodeHex(pub NodeId);

impl fmt::Display for NodeHex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for NodeHex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The ids of several nodes, as text.
pub fn nodes_text<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> String {
    let texts: Vec<String> = nodes.into_iter().map(|node| NodeHex(*node).to_string()).collect();
    texts.join(" ")
}

/// The id of one fire. All attempts of the fire have the same one, and it is sent as `webhook-id`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FireId([u8; 16]);

impl FireId {
    /// Reads the text of a `webhook-id`: 32 hexadecimal digits.
    pub fn parse(text: &str) -> Option<Self> {
        let is_hex = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let number = u128::from_str_radix(text, 16).ok().filter(|_| is_hex)?;
        Some(Self(number.to_be_bytes()))
    }

    /// The id of a test call: it begins with [`crate::webhook::TEST_ID_PREFIX`].
    #[must_use]
    pub fn of_test(mut self) -> Self {
        self.0[..8].copy_from_slice([[0x7e, 0x57]; 4].as_flattened());
        self
    }

    /// Derives the id from all parts that identify a fire. `beside` is `None` for a fire of the schedule. For any other
    /// fire it has the kind of trigger and a number.
    pub fn new(key: TaskKey, revision: u32, due_ms: u64, beside: Option<(u8, u32)>) -> Self {
        let mut hasher = hash::Hasher::new();
        hasher.update(&key.0);
        hasher.update(&revision.to_be_bytes());
        hasher.update(&due_ms.to_be_bytes());
        if let Some((trigger, number)) = beside {
            hasher.update(&[trigger]);
            hasher.update(&number.to_be_bytes());
        }
        Self(hasher.finish())
    }
}

impl From<[u8; 16]> for FireId {
    fn from(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }
}

impl FireId {
    /// The number in its last 16 digits.
    pub fn low_half(self) -> u64 {
        self.0.last_chunk().map_or(0, |low| u64::from_be_bytes(*low))
    }

    /// Appends its text. A burst does this for every run, so it avoids the formatting machinery.
    pub fn write_to(self, text: &mut String) {
        text.push_str(uuid::Uuid::from_bytes(self.0).simple().encode_lower(&mut [0; 32]));
    }
}

impl fmt::Display for FireId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

/// Identifies one start of a node's process. The directory counts the starts. If the directory was copied, two starts
/// can have the same count, and the random number distinguishes them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Start {
    /// Number of the start, from 1. 0 if nothing is known.
    pub counter: u64,
    /// A new random number for each start.
    pub nonce: u64,
}

/// The progress of a node: from its own directory, or as another node remembers it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// Its newest start.
    pub start: Start,
    /// Number of the last frame of its log on its disk. 0 if it is not known.
    pub log: u64,
}

impl Progress {
    /// Whether `seen` is later than this progress of the same node. Then the node runs on an older copy of its directory.
    ///
    /// The logs of the same start are not compared, because messages on two connections can arrive in another order.
    pub fn is_behind(self, seen: Self) -> bool {
        let is_same = seen.start == self.start;
        let is_forgotten = seen.start.counter >= self.start.counter && !is_same;
        is_forgotten || (!is_same && self.log != 0 && seen.log > self.log)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_are_frozen() {
        let key = TaskId::parse("order-1").expect("valid").key();
        assert_eq!(format!("{key:?}"), "0bafe22156d2698c143b86040446d366");
        assert_eq!(key.shard(), Shard(870));
        let fire = FireId::new(key, 1, 1_772_323_200_000, None);
        assert_eq!(fire.to_string(), "a037969387e65d81c692da75d980e3b0");
        assert_eq!(FireId::parse(&fire.to_string()), Some(fire));
        for wrong in ["", "a0", "+037969387e65d81c692da75d980e3b0"] {
            assert_eq!(FireId::parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn every_shard_belongs_to_exactly_one_group() {
        for count in [1, 32, 64, 10_240] {
            let groups = GroupCount::new(count).expect("a divisor");
            let mut owned = 0;
            for group in groups.iter() {
                for shard in groups.shards_of(group) {
                    assert_eq!(groups.group_of(Shard(shard)), group);
                    owned += 1;
                }
            }
            assert_eq!(owned, SHARDS);
        }
        let groups = GroupCount::new(32).expect("a divisor");
        for (at, group) in groups.with_directory().enumerate() {
            assert_eq!(groups.position(group), Some(at));
        }
        assert_eq!(groups.position(GroupId(32)), None);
        assert!(
            groups.shards_of(GroupId::DIRECTORY).start > SHARDS,
            "its rows come after those of all tasks"
        );
        assert_eq!(GroupCount::new(33), None);
        assert_eq!(GroupCount::new(0), None);
    }

    #[test]
    fn a_node_is_shown_by_all_its_digits() {
        assert_eq!(NodeHex(0x2a).to_string(), "000000000000002a");
        assert_eq!(format!("{:?}", NodeHex(u64::MAX)), "ffffffffffffffff");
        assert_eq!(nodes_text(&[1, 0xabc]), "0000000000000001 0000000000000abc");
    }

    #[test]
    fn task_ids_are_checked() {
        assert!(TaskId::parse("a.b_c:d-9").is_ok());
        assert_eq!(TaskId::parse(""), Err(TaskIdError::Length));
        assert_eq!(TaskId::parse(&"x".repeat(65)), Err(TaskIdError::Length));
        assert_eq!(TaskId::parse("a b"), Err(TaskIdError::Character));
        assert_eq!(TaskId::parse(".."), Err(TaskIdError::Dots));
        assert_eq!(TaskId::parse("ü"), Err(TaskIdError::Character));
    }

    #[test]
    fn a_generated_id_is_a_uuid_v7_and_valid() {
        let id = TaskId::generate(1_772_323_200_000, [7; 10]);
        assert_eq!(TaskId::parse(id.as_str()), Ok(id.clone()));
        assert_eq!(id.as_str().as_bytes()[14], b'7');
    }

    #[test]
    fn an_older_copy_of_a_node_is_behind_its_known_progress() {
        let at = |counter, nonce, log| Progress {
            start: Start { counter, nonce },
            log,
        };
        let seen = at(7, 70, 1_000);
        for (own, is_behind, why) in [
            (at(8, 80, 1_000), false, "the next start"),
            (at(7, 70, 1_000), false, "the same start"),
            (at(7, 70, 999), false, "the same start, with messages in another order"),
            (at(9, 90, 2_000), false, "later ones were not seen"),
            (at(6, 60, 1_000), true, "an earlier start"),
            (at(7, 71, 1_000), true, "another start of the same count"),
            (at(8, 80, 999), true, "its log ends before what it has confirmed"),
            (at(8, 80, 0), false, "the position of its log is not known yet"),
        ] {
            assert_eq!(own.is_behind(seen), is_behind, "{why}");
        }
        assert!(
            !at(1, 5, 3).is_behind(Progress::default()),
            "nothing is known about the node"
        );
    }
}
