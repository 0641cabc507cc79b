//! Decides which rules apply to a log entry. No other module knows how that is recorded.
//!
//! Replicas stop at different positions of their log, and a backup replays entries years later, yet all must compute
//! the same bytes. So an entry must always apply by the rules under which it was written, and only a logged operation
//! may change a group's rules. A group begins with the rules of 0.1.0. Each later `ApplyRule` is turned on by the first
//! operation that the releases before it cannot read, which writes a marker row. Nothing turns a rule off.
//!
//! | Rule | Since | Without it |
//! |---|---|---|
//! | `ApplyRule::ListRuns` | 0.2.0 | Outcomes are neither listed nor counted, and raise no alerts |
//! | `ApplyRule::TrackRuns` | 0.3.0 | Tasks have no [`crate::task::tracking`], and output has no quota |
//! | `ApplyRule::KeepLedgers` | 0.4.0 | A period ledger has no metadata, and is discarded when its task loses `period` |
//! | `ApplyRule::KeepCauses` | 0.5.0 | The response that explains an open failure is evicted like any other |
//! | `ApplyRule::KeepWork` | 0.7.0 | Open failures are forgotten after a time, or when there are many. Lost runs leave no failure. A late extension of a calendar counts only from its time. A running job ignores the heartbeat that a later report declares. A task with an owner expires while its schedule has runs left. A finished task expires before the end of its `history`. Missed periods are never in doubt. The list of runs does not record repairs |
//! | `ApplyRule::FiveRules` | 0.8.0 | A job's late doubt, and a restored cluster's adoption of a job, overlook the run's failure unless it is a recent one. A late success overlooks it in a page of ranges. A late doubt does not stop a queued retry. Dropping a retry whose work is done also drops the retries that wait for room. A prompt 502 or 503 uses no attempt, and the time for which a run is held counts towards its age. A record without a request counts as an attempt. The next due time waits for an owed run's retries. A success closes no earlier failure by itself. Only a callback that names its date keeps every failure and its lost runs. A skip by `misfire.policy: skip` is not lost. A due run that an edit or a resume queues does not count towards `max_runs` |
//!
//! Every leader turns the rules of the previous release on in its [first entry](first_entry_of_leader), and the last
//! rule as soon as every node knows it. Code that applies entries asks `Batch::follows`. A leader of 0.6.0 turned its
//! rules on a moment after its first entry, so even its entries may apply by the rules of 0.1.0, and a rule may begin
//! in the middle of a batch.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::auxiliary::{AuxKey, AuxKind, AuxRow, GroupTracking, ROW_V1};
use crate::op::tracking::TrackingOp;
use crate::op::{EncodedOps, Op};
use crate::stored;
use xcron_types::id::{GroupId, NodeId, TaskKey};

mod batch;
mod ledgers;
#[cfg(test)]
mod tests;

pub use batch::has_current_rules;

/// The first release (`release.rs`) that can read [`begin_current_rules`].
pub const CURRENT_RULES_SINCE: u16 = 8;

/// A change in how operations apply. The module's table describes each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ApplyRule {
    ListRuns,
    TrackRuns,
    KeepLedgers,
    KeepCauses,
    KeepWork,
    FiveRules,
}

impl ApplyRule {
    const ALL: [Self; 6] = [
        Self::ListRuns,
        Self::TrackRuns,
        Self::KeepLedgers,
        Self::KeepCauses,
        Self::KeepWork,
        Self::FiveRules,
    ];

    /// Whether the rule applies from `op` on, including `op` itself.
    fn begins_with(self, op: &Op<'_>) -> bool {
        match self {
            Self::ListRuns => {
                let is_of_second_release = matches!(
                    op,
                    Op::Attempted(..)
                        | Op::Job(_)
                        | Op::Alert(_)
                        | Op::Runs(_)
                        | Op::Lifecycle(_)
                        | Op::Calendar(_)
                        | Op::With(..)
                );
                is_of_second_release || Self::TrackRuns.begins_with(op)
            }
            Self::TrackRuns => matches!(
                op.bare(),
                Op::Tracking(_) | Op::ChangeSchedule(..) | Op::Period(_) | Op::Ledger(_)
            ),
            Self::KeepLedgers => matches!(op, Op::Ledger(_)) || Self::KeepCauses.begins_with(op),
            Self::KeepCauses => is_tracking_op(op, &TrackingOp::KeepCauses) || Self::KeepWork.begins_with(op),
            Self::KeepWork => is_tracking_op(op, &TrackingOp::KeepWork) || Self::FiveRules.begins_with(op),
            Self::FiveRules => is_tracking_op(op, &TrackingOp::FiveRules),
        }
    }

    /// The key of the row whose presence means that the rule applies in the group of `home`.
    fn marker_key(self, home: TaskKey) -> AuxKey {
        let (kind, order) = match self {
            Self::ListRuns => (AuxKind::Recording, ""),
            Self::TrackRuns => (GroupTracking::KIND, ""),
            Self::KeepLedgers => (AuxKind::LedgersKept, ""),
            Self::KeepCauses => (AuxKind::Tracking, "causes"),
            Self::KeepWork => (AuxKind::Tracking, "work"),
            Self::FiveRules => (AuxKind::Tracking, "five"),
        };
        let order = order.into();
        AuxKey { kind, order, home }
    }

    fn marker_value(self) -> Vec<u8> {
        match self {
            // This marker later holds the group's counters.
            Self::TrackRuns => GroupTracking::default().encode(),
            Self::ListRuns | Self::KeepLedgers | Self::KeepCauses | Self::KeepWork | Self::FiveRules => {
                stored::versioned(ROW_V1, &())
            }
        }
    }
}

fn is_tracking_op(op: &Op<'_>, wanted: &TrackingOp) -> bool {
    matches!(op, Op::Tracking(op) if **op == *wanted)
}

/// The operations with which `node` claims the leadership of a group. The first reply has the new generation.
pub fn first_entry_of_leader(group: GroupId, node: NodeId) -> EncodedOps {
    let mut ops = EncodedOps::one(&Op::Lead { node });
    // No rule concerns the directory's group, which has no tasks.
    if group != GroupId::DIRECTORY {
        ops.push(&Op::Tracking(Box::new(TrackingOp::KeepWork)));
    }
    ops
}

/// The operation that turns on every rule of this release. Repeating it changes nothing. The previous release
/// cannot read it.
pub fn begin_current_rules() -> Op<'static> {
    Op::Tracking(Box::new(TrackingOp::FiveRules))
}

/// Remembers which rules a store's group is known to follow, to save a read for each batch.
#[derive(Debug, Default)]
pub struct KnownRules([AtomicBool; ApplyRule::ALL.len()]);

impl KnownRules {
    /// For a view without a log, such as that of a dry run.
    pub fn current() -> &'static Self {
        static CURRENT: KnownRules = KnownRules([const { AtomicBool::new(true) }; ApplyRule::ALL.len()]);
        &CURRENT
    }

    /// Call this when the group's rows are replaced or removed.
    pub fn forget(&self) {
        for is_known in &self.0 {
            is_known.store(false, Ordering::Relaxed);
        }
    }
}

/// Whether each rule applies at the present point of a batch. `None` until the batch first asks.
#[derive(Default)]
pub(crate) struct BatchRules([Option<bool>; ApplyRule::ALL.len()]);
