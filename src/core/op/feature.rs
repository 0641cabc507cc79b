//! Maps each operation to the feature (`release.rs`) that a node must support to read it.

use crate::op::alert::AlertOp;
use crate::op::calendar::CalendarOp;
use crate::op::job::JobOp;
use crate::op::period::Change;
use crate::op::runs::RunsOp;
use crate::op::tracking::TrackingOp;
use crate::op::{AttemptResult, LifecycleOp, Op, Settle};
use crate::release::Feature;
use crate::stored;

/// The first release that can read this operation and the task in it.
pub fn needs(op: &Op<'_>) -> u16 {
    let own = op.feature().since();
    op.task().map_or(own, |task| own.max(stored::task_since(task)))
}

impl Op<'_> {
    /// The feature that introduced this operation. Nodes of releases before that feature cannot decode the operation.
    fn feature(&self) -> Feature {
        match self {
            // The operations of the first release.
            Self::Lead { .. }
            | Self::Create { .. }
            | Self::Replace { .. }
            | Self::Delete { .. }
            | Self::Claim { .. }
            | Self::Settle { .. }
            | Self::Reschedule { .. }
            | Self::Expire { .. }
            | Self::Pause { .. }
            | Self::Resume { .. }
            | Self::Run { .. }
            | Self::Touch { .. }
            | Self::Backfill { .. }
            | Self::Redrive { .. }
            | Self::SkipNext { .. }
            | Self::Amend { .. }
            | Self::CreateDelayed { .. }
            | Self::ReplaceDelayed { .. } => Feature::Base,

            Self::Trim { .. } => Feature::HistoryTrim,
            Self::Migrated { .. } => Feature::Migration,
            Self::Ledger(_) => Feature::Ledgers,
            Self::ChangeSchedule(..) => Feature::Tracking,
            // A turn is a slot in the rate limit that a set of tasks (a flow) shares.
            Self::Turn(_) => Feature::FlowTurns,
            Self::Attempted(attempt_report, _) => attempt_report_feature(attempt_report),

            // These are families of operations, whose members may have come with different features.
            Self::Edit(op) => op.feature(),
            Self::Job(op) => op.feature(),
            Self::Alert(op) => op.feature(),
            Self::Runs(op) => op.feature(),
            Self::Lifecycle(op) => op.feature(),
            Self::Calendar(op) => op.feature(),
            Self::Period(op) => op.change.feature(),
            Self::Tracking(op) => op.feature(),

            // `With` wraps another operation, and came with calendars. `max` picks the newer of the two features.
            Self::With(_, wrapped) => wrapped.feature().max(Feature::Calendars),
        }
    }
}

/// The feature that a node needs to read this report of an attempt in an [`Op::Attempted`].
fn attempt_report_feature(report: &Settle) -> Feature {
    // A run can be withheld after a restore from a backup, which belongs to `Continuity`.
    if report.result == AttemptResult::Withheld {
        Feature::Continuity
    } else {
        Feature::Responses
    }
}

impl JobOp {
    fn feature(&self) -> Feature {
        match self {
            Self::Accept { .. }
            | Self::Heartbeat { .. }
            | Self::Finish { .. }
            | Self::Late { .. }
            | Self::Extend { .. }
            | Self::TimeOut { .. }
            | Self::Cancel { .. } => Feature::Jobs,
        }
    }
}

impl RunsOp {
    fn feature(&self) -> Feature {
        match self {
            Self::Start | Self::RemoveRuns { .. } | Self::RemoveCounts { .. } => Feature::Runs,
            // `Charging` counts stored output against a namespace's quota.
            Self::DropOutput(_) => Feature::Charging,
        }
    }
}

impl LifecycleOp<'_> {
    fn feature(&self) -> Feature {
        match self {
            Self::Delete { .. }
            | Self::DeleteAgain { .. }
            | Self::Confirm { .. }
            | Self::Start { .. }
            | Self::Postpone { .. }
            | Self::Rearm { .. } => Feature::Lifecycle,
            Self::Undelete(_) => Feature::Undeletes,
        }
    }
}

impl TrackingOp {
    /// The feature that introduced this operation. Nodes whose release lacks that feature cannot read the operation.
    fn feature(&self) -> Feature {
        match self {
            Self::Freeze(_) => Feature::Continuity,
            Self::Park(_) | Self::Wake { .. } => Feature::Recovery,
            Self::KeepCauses | Self::SaveOutput { .. } | Self::DropOutput { .. } => Feature::JobOutput,
            Self::Start
            | Self::Report(_)
            | Self::Release { .. }
            | Self::Resolve { .. }
            | Self::Reindex { .. }
            | Self::RaiseGeneration(_)
            | Self::Position { .. }
            | Self::Postpone { .. } => Feature::Tracking,
        }
    }
}

impl AlertOp {
    /// The feature that introduced this operation. Nodes of releases before that feature cannot decode the operation.
    pub fn feature(&self) -> Feature {
        match self {
            Self::SetRules { .. }
            | Self::Inspect { .. }
            | Self::Seal { .. }
            | Self::Collect { .. }
            | Self::Acknowledge { .. }
            | Self::Compose { .. }
            | Self::Sent { .. }
            | Self::NotSent { .. }
            | Self::Discard { .. } => Feature::Alerts,
            Self::Shared(op) => op.feature(),
            // Despite its name, `Charging` covers more than the quota on stored output, including these two operations.
            Self::EditRules { .. } | Self::Close { .. } => Feature::Charging,
            Self::ReportOverdue(_) | Self::ResolveExpired(..) => Feature::Overdue,
        }
    }
}

impl CalendarOp {
    fn feature(&self) -> Feature {
        match self {
            Self::Set { .. } | Self::Remove { .. } | Self::Move { .. } | Self::Warn { .. } => Feature::Calendars,
            Self::WarnOfMissingYear { .. } => Feature::Overdue,
        }
    }
}

impl Change {
    fn feature(&self) -> Feature {
        match self {
            Self::Open(..) | Self::PutInDoubt(_) | Self::Start(_) | Self::Resolve(..) | Self::Parents(_) => {
                Feature::Periods
            }
            Self::OpenRanges(..) | Self::Review(_) => Feature::Ledgers,
        }
    }
}
