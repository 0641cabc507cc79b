//! The operations that delete a task and record whether its callback was sent, bring a deleted task back, and restart a
//! countdown.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::op::{Create, Delete, Replace, Stamp};
use crate::stored::raw_cow;
use crate::target::Target;
use crate::task::lifecycle::{CheckedDelete, Deletion, Restarts};
use crate::task::{Outcome, PauseState};
use xcron_types::id::TaskKey;
use xcron_types::tasks::Fired;

/// An operation that deletes, re-creates or restarts a task. Stored in the log, so add variants only at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LifecycleOp<'a> {
    /// Deletes a task, and stores the leader's verdict on whether its callback was sent.
    Delete {
        delete: Delete,
        /// The idempotency key of the delete request.
        request: u128,
        fired: Fired,
        /// The generation of the leader that blocked the task's further sends and then decided whether its callback was
        /// sent (`fired`). Another leader may have sent the callback since, so the operation is rejected under any
        /// other generation.
        generation: u64,
    },
    /// Records a delete of an already deleted task, so that a retry of that request cannot delete a re-created task.
    DeleteAgain { key: TaskKey, deletion: Deletion },
    /// Records a write that changed nothing, so that a retry of that request cannot re-create the task after a delete.
    Confirm { key: TaskKey, revision: u32, stamp: Stamp },
    #[serde(borrow)]
    Start(Start<'a>),
    /// Moves the due time of a countdown (a one-shot task with `schedule.after`) that a client restarted before it ran
    /// out.
    Postpone {
        key: TaskKey,
        /// The task revision that the leader saw. The operation is rejected if the revision has changed.
        revision: u32,
        /// The number of the task's due times that had started or ended when the leader decided. The operation is
        /// rejected if that number has changed.
        dues_past: u64,
        series: Restarts,
        stamp: Stamp,
    },
    #[serde(borrow)]
    Rearm(Rearm<'a>),
    #[serde(borrow)]
    Undelete(Box<Undelete<'a>>),
}

/// Undoes a delete. Unlike after a [`Start`], the task keeps its history and the ids of its runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undelete<'a> {
    pub(crate) key: TaskKey,
    /// The encoded task, with the revision after the deleted one.
    #[serde(borrow, serialize_with = "raw_cow")]
    pub(crate) task: Cow<'a, [u8]>,
    pub(crate) target: Target,
    pub(crate) delay_ms: u64,
    pub(crate) checked: CheckedDelete,
    pub(crate) continuation: Continuation,
    pub(crate) stamp: Stamp,
    /// When the task expires if it has no run left, in milliseconds since the Unix epoch.
    pub(crate) expire_ms: u64,
}

/// The values of [`crate::task::TaskState`] with which an undeleted task continues.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Continuation {
    pub(crate) next_due_ms: Option<u64>,
    /// `None` means that no client has moved the next due time.
    pub(crate) moved_from_ms: Option<u64>,
    pub(crate) dues_past: u64,
    pub(crate) begun: u64,
    pub(crate) last_success_ms: Option<u64>,
    pub(crate) pause: Option<PauseState>,
    /// New outcomes: the runs in doubt, and the due times that were missed while the task was deleted.
    pub(crate) outcomes: Vec<Outcome>,
}

/// Creates a task, replacing the tombstone of a deleted task with the same id if there is one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Start<'a> {
    #[serde(borrow)]
    pub create: Create<'a>,
    /// The task's jitter: how long after their due times its runs start, in milliseconds.
    pub delay_ms: u64,
    /// The revision of the deleted task to replace, if any. The new task gets the next revision.
    pub revives: Option<u32>,
    pub series: Option<Restarts>,
}

/// Restarts a countdown (a one-shot task with `schedule.after`), and stores its definition as a new revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rearm<'a> {
    /// The new definition and due time. If `replace.seen` (the task state that the leader read) is set, unfinished runs
    /// continue and the next due time is moved. Otherwise the unfinished runs and the old next due time are all
    /// cancelled.
    #[serde(borrow)]
    pub replace: Replace<'a>,
    /// The task's jitter: how long after their due times its runs start, in milliseconds.
    pub delay_ms: u64,
    /// Whether the old next due time still gets its run, instead of being moved.
    pub keeps_due: bool,
    /// The time of the first of the consecutive restarts with no run in between, in milliseconds since the Unix epoch.
    /// `max_wait` counts from then.
    pub since_ms: u64,
}

impl<'a> LifecycleOp<'a> {
    pub(super) fn task(&self) -> Option<&[u8]> {
        match self {
            Self::Start(start) => Some(&start.create.task),
            Self::Rearm(rearm) => Some(&rearm.replace.task),
            Self::Undelete(undelete) => Some(&undelete.task),
            Self::Delete { .. } | Self::DeleteAgain { .. } | Self::Confirm { .. } | Self::Postpone { .. } => None,
        }
    }

    pub(super) fn task_mut(&mut self) -> Option<&mut Cow<'a, [u8]>> {
        match self {
            Self::Start(start) => Some(&mut start.create.task),
            Self::Rearm(rearm) => Some(&mut rearm.replace.task),
            Self::Undelete(undelete) => Some(&mut undelete.task),
            Self::Delete { .. } | Self::DeleteAgain { .. } | Self::Confirm { .. } | Self::Postpone { .. } => None,
        }
    }

    pub(super) fn ends_fires_of(&self) -> Option<TaskKey> {
        match self {
            Self::Delete { delete, .. } => Some(delete.key),
            Self::Rearm(rearm) => Some(rearm.replace.key),
            Self::Undelete(undelete) => Some(undelete.key),
            Self::DeleteAgain { .. } | Self::Confirm { .. } | Self::Start(_) | Self::Postpone { .. } => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::op::{EncodedOps, Op, decode, join};
    use crate::stored::{decode_state, encode_state};
    use crate::task::TaskState;
    use crate::task::lifecycle::ClearedState;

    const KEY: TaskKey = TaskKey([0xab; 16]);
    const TARGET: Target = Target([0xcd; 16]);
    const STAMP: Stamp = Stamp { request: 5, at_ms: 6 };
    const SERIES: Restarts = Restarts { since_ms: 7, due_ms: 8 };
    const DELETION: Deletion = Deletion {
        request: 5,
        revision: 2,
        fired: Some(Fired::Yes),
    };

    /// Decodes hexadecimal text. `K` stands for the task key and `T` for the target; spaces are ignored.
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
            assert_eq!(decode(&entry), Ok(vec![op]));
        }
    }

    #[test]
    fn an_undelete_keeps_its_bytes() {
        let op = Op::Lifecycle(LifecycleOp::Undelete(Box::new(Undelete {
            key: KEY,
            task: b"t".to_vec().into(),
            target: TARGET,
            delay_ms: 3,
            checked: CheckedDelete {
                revision: 2,
                last_delete: Some(4),
                exported_due_ms: None,
            },
            continuation: Continuation {
                next_due_ms: Some(8),
                moved_from_ms: Some(7),
                dues_past: 2,
                begun: 1,
                last_success_ms: Some(3),
                pause: None,
                outcomes: Vec::new(),
            },
            stamp: STAMP,
            expire_ms: 9,
        })));
        let entry = join([EncodedOps::one(&op)].iter());
        assert_eq!(
            entry,
            bytes("0101 19 06 K 0174 T 03 02010400 0108 0107 02 01 0103 00 00 0506 09")
        );
        assert_eq!(decode(&entry), Ok(vec![op]));
    }

    #[test]
    fn the_cleared_state_of_a_tombstone_keeps_its_bytes() {
        let mut state = TaskState::new(8, TARGET);
        state.lifecycle.add(DELETION);
        state.lifecycle.set_saved_for_undelete(Some(Box::new(ClearedState {
            series: Some(SERIES),
            ..ClearedState::default()
        })));
        let stored = encode_state(&state);
        assert!(
            stored.ends_with(&bytes("17 07 01 01 05020101 00 24 07 00 00 00 00 010708")),
            "{stored:02x?}"
        );
        assert_eq!(decode_state(&stored), Ok(state));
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
