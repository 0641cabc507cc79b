//! The operations that delete a task with a verdict, revive it, and restart its countdown.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::op::{Create, Delete, Replace, Stamp};
use crate::task::lifecycle::{Deletion, Restarts};
use xcron_types::id::TaskKey;
use xcron_types::tasks::Fired;

/// In the log: append-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LifecycleOp<'a> {
    /// Deletes a task, and keeps what the leader has found.
    Delete {
        delete: Delete,
        /// The request's key.
        request: u128,
        fired: Fired,
        /// The leadership that has barred the task's sends. Under any other one, `fired` proves nothing.
        generation: u64,
    },
    /// Remembers a delete that found the task deleted, so that a repetition does not delete a revived one.
    DeleteAgain { key: TaskKey, deletion: Deletion },
    /// Remembers a write that changed nothing, so that a repetition does not revive the task after a delete.
    Confirm { key: TaskKey, revision: u32, stamp: Stamp },
    #[serde(borrow)]
    Start(Start<'a>),
    /// Moves the due time of a countdown that has not run out.
    Postpone {
        key: TaskKey,
        /// The revision for which this was decided.
        revision: u32,
        /// How many due times had an outcome or a live fire then.
        dues_past: u64,
        series: Restarts,
        stamp: Stamp,
    },
    #[serde(borrow)]
    Rearm(Rearm<'a>),
}

/// Stores a new task, in the place of a deleted one if there is one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Start<'a> {
    #[serde(borrow)]
    pub create: Create<'a>,
    /// How long after their due times its fires start, in milliseconds.
    pub delay_ms: u64,
    /// The revision of the deleted task. The new one has the next.
    pub revives: Option<u32>,
    pub series: Option<Restarts>,
}

/// Restarts a countdown with a new revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rearm<'a> {
    /// With `seen`, the task's live fires go on, and its next due time is moved. Without, all of them are cancelled.
    #[serde(borrow)]
    pub replace: Replace<'a>,
    /// How long after their due times its fires start, in milliseconds.
    pub delay_ms: u64,
    /// The next due time is not moved, but becomes a live fire.
    pub keeps_due: bool,
    /// When the series of restarts began, in milliseconds since the Unix epoch.
    pub since_ms: u64,
}

impl<'a> LifecycleOp<'a> {
    pub(super) fn task(&self) -> Option<&[u8]> {
        match self {
            Self::Start(start) => Some(&start.create.task),
            Self::Rearm(rearm) => Some(&rearm.replace.task),
            Self::Delete { .. } | Self::DeleteAgain { .. } | Self::Confirm { .. } | Self::Postpone { .. } => None,
        }
    }

    pub(super) fn task_mut(&mut self) -> Option<&mut Cow<'a, [u8]>> {
        match self {
            Self::Start(start) => Some(&mut start.create.task),
            Self::Rearm(rearm) => Some(&mut rearm.replace.task),
            Self::Delete { .. } | Self::DeleteAgain { .. } | Self::Confirm { .. } | Self::Postpone { .. } => None,
        }
    }

    pub(super) fn ends_fires_of(&self) -> Option<TaskKey> {
        match self {
            Self::Delete { delete, .. } => Some(delete.key),
            Self::Rearm(rearm) => Some(rearm.replace.key),
            Self::DeleteAgain { .. } | Self::Confirm { .. } | Self::Start(_) | Self::Postpone { .. } => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::op::{EncodedOps, Op, decode, join, needs};
    use crate::release::SECOND;
    use crate::stored::{decode_state, encode_state};
    use crate::target::Target;
    use crate::task::TaskState;

    const KEY: TaskKey = TaskKey([0xab; 16]);
    const TARGET: Target = Target([0xcd; 16]);
    const STAMP: Stamp = Stamp { request: 5, at_ms: 6 };
    const SERIES: Restarts = Restarts { since_ms: 7, due_ms: 8 };
    const DELETION: Deletion = Deletion {
        request: 5,
        revision: 2,
        fired: Some(Fired::Yes),
    };

    /// `K` stands for the key, `T` for the target; blanks are ignored.
    fn bytes(text: &str) -> Vec<u8> {
        let text = text.replace('K', &"ab".repeat(16)).replace('T', &"cd".repeat(16));
        let digits: Vec<u8> = text
            .chars()
            .filter_map(|digit| digit.to_digit(16)?.try_into().ok())
            .collect();
        digits.chunks(2).map(|pair| pair[0] * 16 + pair[1]).collect()
    }

    fn with_tasks() -> [(LifecycleOp<'static>, &'static str); 2] {
        let start = Start {
            create: Create {
                key: KEY,
                task: b"t"[..].into(),
                due_ms: 1,
                target: TARGET,
                stamp: Some(STAMP),
            },
            delay_ms: 3,
            revives: Some(2),
            series: Some(SERIES),
        };
        let rearm = Rearm {
            replace: Replace {
                key: KEY,
                task: b"t"[..].into(),
                revision: 2,
                due_ms: 1,
                target: TARGET,
                passed: None,
                stamp: STAMP,
                seen: None,
            },
            delay_ms: 3,
            keeps_due: true,
            since_ms: 7,
        };
        [
            (LifecycleOp::Start(start), "03 K 0174 01 T 010506 03 0102 010708"),
            (LifecycleOp::Rearm(rearm), "05 K 0174 02 01 T 00 0506 00 03 01 07"),
        ]
    }

    #[test]
    fn the_operations_keep_their_bytes() {
        let (key, revision, stamp) = (KEY, 2, STAMP);
        let delete = |fired| LifecycleOp::Delete {
            delete: Delete {
                key,
                revision,
                passed: None,
                at_ms: 3,
                expire_ms: 4,
            },
            request: 5,
            fired,
            generation: 9,
        };
        let postpone = LifecycleOp::Postpone {
            key,
            revision,
            dues_past: 3,
            series: SERIES,
            stamp,
        };
        let deletion = DELETION;
        let frozen = [
            (delete(Fired::No), "00 K 02000304 05 00 09"),
            (delete(Fired::Maybe), "00 K 02000304 05 02 09"),
            (LifecycleOp::DeleteAgain { key, deletion }, "01 K 05020101"),
            (LifecycleOp::Confirm { key, revision, stamp }, "02 K 02 0506"),
            (postpone, "04 K 02 03 0708 0506"),
        ];
        for (op, text) in frozen.into_iter().chain(with_tasks()) {
            let op = Op::Lifecycle(op);
            let entry = join([EncodedOps::one(&op)].iter());
            assert_eq!(entry, bytes(&format!("0101 19 {text}")), "{op:?}");
            assert!(needs(&op) >= SECOND);
            assert_eq!(decode(&entry), Ok(vec![op]));
        }
    }

    #[test]
    fn the_stored_deletes_and_series_keep_their_bytes() {
        let mut state = TaskState::new(8, TARGET);
        state.lifecycle.add(DELETION);
        state.lifecycle.set_series(Some(SERIES));
        let stored = encode_state(&state);
        assert!(stored.ends_with(&bytes("17 09 01 01 05020101 010708")), "{stored:02x?}");
        assert_eq!(decode_state(&stored), Ok(state));
    }
}
