//! Applies the operations that record reported overdue work, and that count the failures of expired tasks.
//!
//! Resuming a task or expiring one writes these records only under [`ApplyRule::KeepLedgers`].

use crate::apply::{Batch, View};
use crate::auxiliary::{AuxKey, AuxRow};
use crate::features::overdue::expired::ExpiredFailures;
use crate::history::ApplyRule;
use crate::op::alert::OverdueReport;
use crate::op::{Reply, Resume};
use crate::task::overdue::OverdueMarks;
use crate::task::{Life, RuleId, TaskState};
use xcron_types::id::TaskKey;

impl<V: View> Batch<'_, V> {
    /// Applies the result of the leader's scan for overdue work: queues the alerts, and stores in each task what they
    /// were about, so that they are not sent twice.
    ///
    /// Returns false, and changes nothing, if the report is outdated. The leader's next scan then makes a new one.
    pub(crate) fn report_overdue(&mut self, report: &OverdueReport) -> Result<bool, V::Error> {
        if self.is_overdue_report_outdated(report)? {
            return Ok(false);
        }

        for (task_key, reported_work) in &report.marks {
            let Some(state) = self.state_mut(*task_key) else {
                continue;
            };
            store_reported_work(state, reported_work);
            // The same alert rules send a recovery message once a later run succeeds.
            remember_to_report_recovery(state, &reported_work.rules);
        }

        for (rule, events) in &report.events {
            self.add_to_outbox(*rule, events.clone())?;
        }
        Ok(true)
    }

    /// Whether any task in `report` has had another overdue report since the leader built this one. Also loads the
    /// tasks that it checks into the batch.
    fn is_overdue_report_outdated(&mut self, report: &OverdueReport) -> Result<bool, V::Error> {
        for (task_key, proposed) in &report.marks {
            // Each applied report raises the stored version.
            let stored = self.load_state(*task_key)?.and_then(|state| state.overdue.as_ref());
            if stored.is_some_and(|stored| stored.version != proposed.version) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Resumes a task. If the pause had a planned end, also stores when it ended, unless the resume had no effect.
    ///
    /// That time keeps a planned pause from raising overdue alerts. For example, if a task is paused until 12:00, a run
    /// that was due at 09:00 is by default not overdue until 12:15.
    pub(crate) fn resume_and_note_end(&mut self, resume: &Resume) -> Result<Reply, V::Error> {
        // Read the planned end first, because resuming removes the pause.
        let state = self.load_state(resume.key)?;
        let pause = state.and_then(|state| state.pause.as_ref());
        let planned_end_ms = pause.and_then(|pause| pause.until_ms);

        let reply = self.resume(resume)?;

        if let Some(planned_end_ms) = planned_end_ms {
            // A client may have resumed the task before the planned end.
            let actual_end_ms = planned_end_ms.min(resume.stamp.at_ms);
            self.store_pause_end(resume.key, actual_end_ms)?;
        }
        Ok(reply)
    }

    /// Stores that the task's pause ended at `end_ms`, so that overdue deadlines count from then. Does nothing if the
    /// task is still paused.
    fn store_pause_end(&mut self, key: TaskKey, end_ms: u64) -> Result<(), V::Error> {
        if !self.follows(ApplyRule::KeepLedgers)? {
            return Ok(());
        }

        if let Some(state) = self.state_mut(key)
            && state.pause.is_none()
        {
            let overdue_record = state.overdue.get_or_insert_default();
            overdue_record.resumed_ms = end_ms;
        }
        Ok(())
    }

    /// If the task expires at `at_ms`, adds its unresolved failures to a counter of its namespace. They would otherwise
    /// vanish unnoticed with the task.
    pub(crate) fn count_expiring_failures(&mut self, key: TaskKey, at_ms: u64) -> Result<(), V::Error> {
        let Some(state) = self.load_state(key)? else {
            return Ok(());
        };

        let expires = state.life == Life::Finished && state.expire_ms.is_some_and(|expire_ms| expire_ms <= at_ms);
        if !expires || !state.failures.has_recent_or_ranges() {
            return Ok(());
        }

        let open_failures = state.open_failures().count();

        // `definition_summary` is the state's copy of facts about the task. It lacks the id only in tests.
        let Some(id) = state.definition_summary.id.clone() else {
            return Ok(());
        };

        if !self.follows(ApplyRule::KeepLedgers)? {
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
fn store_reported_work(state: &mut TaskState, marks: &OverdueMarks) {
    let stored: &mut OverdueMarks = state.overdue.get_or_insert_default();

    // Keep the stored `resumed_ms`, because a pause may have ended since the leader read the task.
    let resumed_ms = stored.resumed_ms;
    stored.clone_from(marks);
    stored.resumed_ms = resumed_ms;

    stored.version = marks.version.wrapping_add(1);
}

/// Notes that `rules` have alerted about the task, so that they also report its recovery when a later run succeeds.
fn remember_to_report_recovery(state: &mut TaskState, rules: &[RuleId]) {
    let has_runs_left = state.life == Life::Pending;
    if !has_runs_left {
        return;
    }

    state.alerted.edit(|alerted| {
        for rule in rules {
            // Being a key of this map is what marks a rule as having alerted. An existing value stays as it is.
            alerted.rules.entry(*rule).or_default();
        }
    });
}
