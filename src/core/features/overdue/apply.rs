//! Applies the operations that record reported overdue work, and that count the failures of expired tasks.
//!
//! Release 0.3.0 stores neither kind of record. Resuming a task or expiring one therefore writes these records only
//! once the group's log shows that all replicas are newer.

use crate::apply::{Batch, View};
use crate::auxiliary::{AuxKey, AuxRow};
use crate::features::overdue::expired::ExpiredFailures;
use crate::op::alert::OverdueReport;
use crate::op::{Reply, Resume};
use crate::task::overdue::OverdueMarks;
use crate::task::{Life, TaskState};
use xcron_types::id::TaskKey;

impl<V: View> Batch<'_, V> {
    /// Marks overdue work as reported, and queues its alert events. Returns whether the report was applied.
    ///
    /// The whole report is dropped if any of its tasks has had another overdue report since the leader read it. The
    /// leader's next scan then finds the remaining tasks again.
    pub(crate) fn report_overdue(&mut self, report: &OverdueReport) -> Result<bool, V::Error> {
        for (key, marks) in &report.marks {
            let stored = self.load_state(*key)?.and_then(|state| state.overdue.as_ref());
            if stored.is_some_and(|stored| stored.version != marks.version) {
                return Ok(false);
            }
        }

        for (key, marks) in &report.marks {
            let Some(state) = self.state_mut(*key) else { continue };
            replace_overdue_marks(state, marks);

            // Remember which rules alerted, so that they report the recovery when a later run succeeds.
            let has_runs_left = state.life == Life::Pending;
            if has_runs_left {
                state.alerted.edit(|alerted| {
                    for rule in &marks.rules {
                        alerted.rules.entry(*rule).or_default();
                    }
                });
            }
        }

        for (rule, events) in &report.events {
            self.add_to_outbox(*rule, events.clone())?;
        }
        Ok(true)
    }

    /// Resumes a task. If the pause had a planned end, also stores when it ended.
    ///
    /// Runs that such a pause has held back become overdue counting from that time, instead of from their due times.
    pub(crate) fn resume_and_note_end(&mut self, resume: &Resume) -> Result<Reply, V::Error> {
        let (loaded, _) = self.load_task(resume.key)?;
        let pause = loaded.state.as_ref().and_then(|state| state.pause.as_ref());
        let planned_end_ms = pause.and_then(|pause| pause.until_ms);

        let reply = self.resume(resume)?;

        // Write the time only if the pause has really ended, and no replica runs release 0.3.0, which cannot store it.
        if let Some(planned_end_ms) = planned_end_ms
            && self.replicas_are_newer_than_0_3()?
            && let Some(state) = self.state_mut(resume.key)
            && state.pause.is_none()
        {
            // A client may have resumed the task before the planned end.
            let actual_end_ms = planned_end_ms.min(resume.stamp.at_ms);
            let marks = state.overdue.get_or_insert_default();
            marks.resumed_ms = actual_end_ms;
        }
        Ok(reply)
    }

    /// If the task expires at `at_ms`, adds its unresolved failures to a counter of its namespace. They would otherwise
    /// vanish unnoticed with the task.
    pub(crate) fn count_expiring_failures(&mut self, key: TaskKey, at_ms: u64) -> Result<(), V::Error> {
        let Some(state) = self.load_state(key)? else {
            return Ok(());
        };

        let expires = state.life == Life::Finished && state.expire_ms.is_some_and(|expire_ms| expire_ms <= at_ms);
        if !expires || state.failed.is_empty() {
            return Ok(());
        }

        let open_failures = state.open_failures();
        // The id is missing only in states that tests have built.
        let Some(id) = state.extract.id.clone() else {
            return Ok(());
        };

        // Release 0.3.0 cannot store this count.
        if !self.replicas_are_newer_than_0_3()? {
            return Ok(());
        }

        let row = ExpiredFailures::key(id.namespace(), self.group_key());
        let mut expired: ExpiredFailures = self.row(&row)?.unwrap_or_default();
        expired.count += open_failures;
        self.put_row(row, &expired)
    }

    /// Marks failures of expired tasks as resolved, by subtracting `seen` from the count in `row`. `seen` is the count
    /// that the leader read, so failures added since then stay open.
    pub(crate) fn resolve_failures_of_expired_tasks(&mut self, row: &AuxKey, seen: u64) -> Result<bool, V::Error> {
        let before: ExpiredFailures = self.row(row)?.unwrap_or_default();
        match before.count.saturating_sub(seen) {
            0 => self.remove_row(row.clone()),
            count => self.put_row(row.clone(), &ExpiredFailures { count }).map(|()| true),
        }
    }
}

/// Replaces the task's record of which overdue work was reported with `marks`, and raises the record's version.
fn replace_overdue_marks(state: &mut TaskState, marks: &OverdueMarks) {
    let stored: &mut OverdueMarks = state.overdue.get_or_insert_default();

    // Keep the stored `resumed_ms`, because a pause may have ended since the leader read the task.
    let resumed_ms = stored.resumed_ms;
    stored.clone_from(marks);
    stored.resumed_ms = resumed_ms;

    stored.version = marks.version.wrapping_add(1);
}
