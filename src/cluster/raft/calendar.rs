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
    /// Commits a new version of a calendar, which takes effect a short delay after this call.
    ///
    /// The change is listed as pending until its result is known. So if the commit takes longer than the delay, the
    /// runs that use the calendar wait instead of starting with the old version.
    pub async fn set_calendar(&self, update: CalendarUpdate, clock: &dyn Clock) -> Result<(), ProposeError> {
        let generation = self.leads().ok_or(ProposeError::NotLeader)?.generation;
        let change = self.register_calendar_change(&update, generation, clock);

        let op = Op::Calendar(Box::new(CalendarOp::Set {
            update,
            at_ms: change.at_ms,
        }));
        let result = self.propose(&op).await;

        let mut pending_changes = self.0.calendar_changes.lock();
        match result {
            // The committed version also supersedes the older pending versions of this calendar.
            Ok(_) => pending_changes.retain(|other| {
                let is_same_calendar = other.id == change.id;
                let is_settled = is_same_calendar && other.version <= change.version;
                !is_settled
            }),
            // The change may still be committed, so it stays pending until a retry or a newer version is committed, or
            // this leadership ends.
            Err(ProposeError::Unknown) => {}
            // The change will never be committed.
            Err(ProposeError::NotLeader | ProposeError::Overloaded) => {
                if let Some(index) = pending_changes.iter().position(|other| *other == change) {
                    pending_changes.swap_remove(index);
                }
            }
        }
        result.map(drop)
    }

    /// Chooses the time at which a calendar `update` takes effect, and lists the change as pending. From that time on,
    /// runs that use the calendar wait until the change is committed.
    ///
    /// `generation` identifies this node's current leadership.
    fn register_calendar_change(&self, update: &CalendarUpdate, generation: u64, clock: &dyn Clock) -> ProposedChange {
        // Choose the time under the lock. Otherwise this thread could be paused past that time before it lists the
        // change, and a run could start with the old calendar meanwhile.
        let mut pending_changes = self.0.calendar_changes.lock();
        let change = ProposedChange {
            id: CalendarId::of_key(&update.key),
            generation,
            version: update.version,
            at_ms: clock.wall_ms() + CALENDAR_DELAY_MS,
        };

        // Drop the changes from earlier leaderships, which have been applied or lost by now.
        pending_changes.retain(|other| other.generation == generation);

        // Deleting a calendar reschedules no run, so runs need not wait for it.
        let is_deletion = update.days.is_none();
        if !is_deletion {
            pending_changes.push(change);
        }
        change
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
