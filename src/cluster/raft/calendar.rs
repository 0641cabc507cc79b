//! Changes the copy of a business-day calendar that a Raft group stores for its tasks, so that no run that is due after
//! the change begins under the old version.
//!
//! The change takes effect `CALENDAR_DELAY_MS` after it is proposed. If committing it takes longer, the runs of the
//! tasks that use the calendar wait for the commit.

use crate::raft::error::ProposeError;
use crate::raft::group::{Group, ProposedChange};
use xcron_core::features::calendars::CalendarId;
use xcron_core::op::Op;
use xcron_core::op::calendar::{CalendarOp, CalendarUpdate};
use xcron_runtime::clock::Clock;
use xcron_types::limits::CALENDAR_DELAY_MS;

impl Group {
    /// Commits a new version of a calendar. The version takes effect after a short delay, which exceeds the clock skew
    /// between leaders.
    ///
    /// The commit may take longer than that delay. So the change is listed in `calendar_changes` meanwhile, and runs
    /// wait for any listed change that should already be in effect.
    pub async fn set_calendar(&self, update: CalendarUpdate, clock: &dyn Clock) -> Result<(), ProposeError> {
        let generation = self.leads().ok_or(ProposeError::NotLeader)?.generation;

        let change = {
            // Read the clock while holding the lock. A run that has checked the list without seeing this change has
            // then done so before `at_ms`, when the old version still applied.
            let mut changes = self.0.calendar_changes.lock();
            let change = ProposedChange {
                id: CalendarId::of_key(&update.key),
                generation,
                version: update.version,
                at_ms: clock.wall_ms() + CALENDAR_DELAY_MS,
            };

            // Forget the proposals of this node's earlier leaderships.
            changes.retain(|other| other.generation == generation);
            // Deleting a calendar reschedules no run, so runs need not wait for it.
            if update.days.is_some() {
                changes.push(change);
            }
            change
        };

        let op = Op::Calendar(Box::new(CalendarOp::Set {
            update,
            at_ms: change.at_ms,
        }));
        let result = self.propose(&op).await;

        let mut changes = self.0.calendar_changes.lock();
        match result {
            // Runs need no longer wait for this version of the calendar, or for an older one.
            Ok(_) => changes.retain(|other| other.id != change.id || other.version > change.version),
            // The change may still be committed, so runs must keep waiting for it.
            Err(ProposeError::Unknown) => {}
            // The change was refused, so nothing must wait for it.
            Err(ProposeError::NotLeader | ProposeError::Overloaded) => {
                if let Some(index) = changes.iter().position(|other| *other == change) {
                    changes.swap_remove(index);
                }
            }
        }
        result.map(drop)
    }

    /// Returns the highest version of calendar `id` that should already be in effect at `now_ms`, but that this leader
    /// has only proposed and not yet seen applied. `generation` identifies the leadership whose proposals count.
    pub fn proposed_calendar(&self, id: CalendarId, generation: u64, now_ms: u64) -> Option<u64> {
        let changes = self.0.calendar_changes.lock();
        let is_in_force =
            |change: &&ProposedChange| (change.id, change.generation) == (id, generation) && change.at_ms < now_ms;
        changes.iter().filter(is_in_force).map(|change| change.version).max()
    }
}
