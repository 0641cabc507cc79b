//! Maps each operation to the feature (`release.rs`) that a node must support to read it.

use crate::op::alert::AlertOp;
use crate::op::calendar::CalendarOp;
use crate::op::job::JobOp;
use crate::op::period::Change;
use crate::op::runs::RunsOp;
use crate::op::tracking::TrackingOp;
use crate::op::{LifecycleOp, Op};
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
            Self::Edit(edit) => edit.feature(),
            Self::Trim { .. } => Feature::HistoryTrim,
            Self::Migrated { .. } => Feature::Migration,
            // `Continuity` covers restores from a backup, which may withhold a run, and freezes of the cluster.
            Self::Attempted(settle, _) if settle.result == crate::op::AttemptResult::Withheld => Feature::Continuity,
            Self::Attempted(..) => Feature::Responses,
            Self::Job(op) => match **op {
                JobOp::Accept { .. }
                | JobOp::Heartbeat { .. }
                | JobOp::Finish { .. }
                | JobOp::Late { .. }
                | JobOp::Extend { .. }
                | JobOp::TimeOut { .. }
                | JobOp::Cancel { .. } => Feature::Jobs,
            },
            Self::Alert(op) => op.feature(),
            // `Charging` counts stored output against a namespace's quota.
            Self::Runs(RunsOp::DropOutput(_)) => Feature::Charging,
            Self::Runs(RunsOp::Start | RunsOp::RemoveRuns { .. } | RunsOp::RemoveCounts { .. }) => Feature::Runs,
            Self::Lifecycle(
                LifecycleOp::Delete { .. }
                | LifecycleOp::DeleteAgain { .. }
                | LifecycleOp::Confirm { .. }
                | LifecycleOp::Start { .. }
                | LifecycleOp::Postpone { .. }
                | LifecycleOp::Rearm { .. },
            ) => Feature::Lifecycle,
            Self::Lifecycle(LifecycleOp::Undelete(_)) => Feature::Undeletes,
            Self::Calendar(op) => op.feature(),
            // The wrapper itself came with calendars. Features are ordered by release, so `max` picks the newer one.
            Self::With(_, wrapped) => wrapped.feature().max(Feature::Calendars),
            Self::Period(op) => op.change.feature(),
            Self::Ledger(_) => Feature::Ledgers,
            Self::Turn(_) => Feature::FlowTurns,
            Self::ChangeSchedule(..) => Feature::Tracking,
            Self::Tracking(op) => match **op {
                TrackingOp::Freeze(_) => Feature::Continuity,
                TrackingOp::Park(_) | TrackingOp::Wake { .. } => Feature::Recovery,
                TrackingOp::KeepCauses | TrackingOp::SaveOutput { .. } | TrackingOp::DropOutput { .. } => {
                    Feature::JobOutput
                }
                TrackingOp::Start
                | TrackingOp::Report(_)
                | TrackingOp::Release { .. }
                | TrackingOp::Resolve { .. }
                | TrackingOp::Reindex { .. }
                | TrackingOp::RaiseGeneration(_)
                | TrackingOp::Position { .. }
                | TrackingOp::Postpone { .. } => Feature::Tracking,
            },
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
            // These two have nothing to do with charging for stored output, but were released together with it.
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
