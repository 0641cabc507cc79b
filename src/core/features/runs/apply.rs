//! Lists and counts the outcomes of runs, and removes the oldest of them.

use std::collections::BTreeMap;

use crate::apply::{Batch, View};
use crate::auxiliary::{AuxKey, AuxRow};
use crate::features::runs::{HOUR_MS, HourCounts, ListUsage, RunRow, RunSummary, RunUsage, excerpt, namespace_prefix};
use crate::history::ApplyRule;
use crate::op::Reply;
use crate::op::runs::{RemoveCounts, RemoveRuns, RunsOp};
use crate::reason::Reason;
use crate::task::{Outcome, TaskState, Trigger, Verdict};
use xcron_types::id::{DEFAULT, TaskId, TaskKey};

/// Whether a run gets a row in the list of runs. One-shot tasks that were simply delivered, or cancelled before any
/// attempt, are only counted, because most runs are of that kind when many tasks come due at once.
fn belongs_in_run_list(state: &TaskState, outcome: &Outcome) -> bool {
    match outcome.verdict {
        Verdict::Delivered => {
            state.was_job(outcome.fire)
                || state.tracking.resolution(outcome.run()).is_some() && outcome.reason == Reason::JobSucceeded
                || state.is_recurring()
        }
        Verdict::Cancelled => outcome.attempts > 0 || state.is_recurring(),
        Verdict::Failed | Verdict::Skipped => true,
    }
}

/// Subtracts a removed run from the list's size, and tells readers that the list is incomplete up to that run's end.
fn record_removed_run(list: &mut ListUsage, key: &AuxKey, row: &RunRow) {
    list.runs = list.runs.saturating_sub(1);
    list.bytes = list.bytes.saturating_sub(row.bytes(key));
    list.truncated_ms = list.truncated_ms.max(row.outcome.at_ms.saturating_add(1));
}

/// Records that the leader found no remaining run that ended before `before_ms`, so that scans can skip that part of
/// the list.
fn advance_scan_start(list: &mut ListUsage, before_ms: u64) {
    // The leader may have missed the runs added since the previous removal, so scans must still reach those.
    let oldest_unseen_ms = list.oldest_added_ms.take().unwrap_or(u64::MAX);
    list.oldest_ms = list.oldest_ms.max(before_ms.min(oldest_unseen_ms));
}

impl<V: View> Batch<'_, V> {
    pub(crate) fn runs(&mut self, op: &RunsOp) -> Result<Reply, V::Error> {
        match op {
            RunsOp::Start => Ok(Reply::Done),
            RunsOp::DropOutput(attempts) => self.drop_output(attempts),
            RunsOp::RemoveRuns(remove) => self.remove_runs(remove),
            RunsOp::RemoveCounts(remove) => self.remove_counts(remove),
        }
    }

    /// Records a run that has just ended. Every run is added to its namespace's hourly counts. Runs of interest, such
    /// as failures, also get a row in the list of runs.
    pub(crate) fn list_run(&mut self, key: TaskKey, outcome: &Outcome) -> Result<(), V::Error> {
        // A call to the task's `on_result` URL only reports another run's outcome, so it does not count.
        if outcome.fire.trigger == Trigger::Result {
            return Ok(());
        }
        let is_repair = self.record_repairs(key, outcome)?;
        let Some(state) = self.loaded_tasks.get(&key).and_then(|loaded| loaded.state.as_ref()) else {
            return Ok(());
        };

        let namespace = state.definition_summary.id.as_ref().map_or(DEFAULT, TaskId::namespace);
        let is_listed = is_repair || belongs_in_run_list(state, outcome);
        let hour = outcome.at_ms / HOUR_MS;

        // The batch keeps the counts in memory, so that many outcomes cause only one write.
        if let Some(hours) = self.counts.get_mut(namespace)
            && let Some(counts) = hours.iter_mut().find(|counts| counts.hour == hour)
        {
            counts.add(outcome);
        } else {
            let namespace = namespace.to_owned();
            let mut counts = self.load_or_create_counts(&namespace, hour)?;
            counts.add(outcome);
            self.counts.entry(namespace).or_default().push(counts);
        }

        if is_listed { self.add_run(key, outcome) } else { Ok(()) }
    }

    /// After a success, copies the task's resolutions to the rows of its latest failures, because a task that has
    /// succeeded may expire before those rows do. Returns whether `outcome` is a successful manual retry, whose row
    /// takes the place of the failure's.
    fn record_repairs(&mut self, key: TaskKey, outcome: &Outcome) -> Result<bool, V::Error> {
        if outcome.verdict != Verdict::Delivered {
            return Ok(false);
        }
        let Some(state) = self.state_mut(key) else {
            return Ok(false);
        };

        let mut repairs = Vec::new();
        for failure in state.outcomes.iter().filter(|earlier| earlier.is_undone()) {
            if let Some(resolution) = state.tracking.resolution(failure.run())
                && resolution.at_ms == outcome.at_ms
                && let Some(task) = &state.definition_summary.id
            {
                repairs.push((RunRow::key_of(task, failure), resolution.clone()));
            }
        }
        let is_retry = outcome.is_of_manual_retry();
        if (repairs.is_empty() && !is_retry) || !self.follows(ApplyRule::KeepWork)? {
            return Ok(false);
        }

        for (row_key, resolution) in repairs {
            let Some(mut row) = self.row::<RunRow>(&row_key)? else {
                continue;
            };
            let bytes_before = row.bytes(&row_key);
            row.resolution = Some(resolution);
            self.edit_usage(row.summary.task.namespace(), |usage| {
                let list = &mut usage.lists[row.outcome.verdict as usize];
                list.bytes = (list.bytes + row.bytes(&row_key)).saturating_sub(bytes_before);
            })?;
            self.put_row(row_key, &row)?;
        }
        Ok(is_retry)
    }

    fn counts_key(&self, namespace: &str, hour: u64) -> AuxKey {
        HourCounts::key(HourCounts::order(namespace, hour), self.group_key())
    }

    /// Reads a namespace's counts for one hour. If that hour has no row yet, adds it to the namespace's usage, and
    /// returns empty counts.
    fn load_or_create_counts(&mut self, namespace: &str, hour: u64) -> Result<HourCounts, V::Error> {
        if let Some(counts) = self.row(&self.counts_key(namespace, hour))? {
            return Ok(counts);
        }
        self.edit_usage(namespace, |usage| usage.add_hour(hour))?;
        let minutes = Vec::new();
        Ok(HourCounts { hour, minutes })
    }

    /// Writes the hourly counts that this batch has accumulated in memory to their rows.
    pub(crate) fn flush_counts(&mut self) {
        for (namespace, hours) in std::mem::take(&mut self.counts) {
            for counts in hours {
                let written = self.put_row(self.counts_key(&namespace, counts.hour), &counts);
                assert!(written.is_ok(), "the batch has read this row before");
            }
        }
    }

    /// Stores a finished run in the list of runs, unless it is there already. The task must be loaded into this batch.
    fn add_run(&mut self, key: TaskKey, outcome: &Outcome) -> Result<(), V::Error> {
        let Some(summary) = self.summarize_run(key, outcome)? else {
            // The task's id is unknown, so there is no namespace in which to list the run.
            return Ok(());
        };
        let row = RunRow {
            outcome: *outcome,
            summary,
            resolution: None,
        };

        let row_key = RunRow::key_of(&row.summary.task, outcome);
        let is_listed_already = self.row::<RunRow>(&row_key)?.is_some();
        if is_listed_already {
            return Ok(());
        }

        self.edit_usage(row.summary.task.namespace(), |usage| usage.add_run(&row_key, &row))?;
        self.put_row(row_key, &row)
    }

    /// Builds the summary that the list of runs shows for a finished run. `None` if the task has no state, or if its
    /// state lacks the task's id.
    ///
    /// The task must be loaded into this batch.
    fn summarize_run(&mut self, key: TaskKey, outcome: &Outcome) -> Result<Option<RunSummary>, V::Error> {
        let last_attempt = self.detail(key, outcome.fire, outcome.attempts)?;
        let task = self.definition(key)?;
        let Some(state) = &self.loaded_tasks[&key].state else {
            return Ok(None);
        };
        let Some(mut summary) = RunSummary::new(state, outcome.fire, task.as_ref(), &excerpt(last_attempt)) else {
            // The state lacks the task's id.
            return Ok(None);
        };

        // A run without attempts never started. `RunSummary::new` may still have found a start time: that of a run
        // which an earlier revision of the task made for the same due time.
        if outcome.attempts == 0 {
            summary.started_ms = None;
        }
        Ok(Some(summary))
    }

    /// Removes the old runs that the leader has chosen from a list of finished runs. Each namespace has one list for
    /// each verdict, such as failed.
    fn remove_runs(&mut self, removal: &RemoveRuns) -> Result<Reply, V::Error> {
        let Some(mut list_usage) = self.list_usage_unless_changed(removal)? else {
            // The list has changed since the leader chose the runs, so the leader has to choose again.
            return Ok(Reply::Changed);
        };

        self.remove_run_rows(removal, &mut list_usage)?;
        // Let later scans of the list skip the range that is now empty.
        advance_scan_start(&mut list_usage, removal.before_ms);
        // This counter serves as the list's version, so raising it invalidates any other planned removal.
        list_usage.removals += 1;

        self.edit_usage(&removal.namespace, |usage| {
            usage.lists[removal.verdict as usize] = list_usage;
        })?;
        Ok(Reply::Done)
    }

    /// Deletes the rows of the runs in `removal`, and subtracts them from `list_usage`. Ignores keys of other lists.
    fn remove_run_rows(&mut self, removal: &RemoveRuns, list_usage: &mut ListUsage) -> Result<(), V::Error> {
        let list_prefix = RunRow::prefix(&removal.namespace, removal.verdict);
        for key in &removal.keys {
            let sort_key = &key.order;
            let is_in_list = key.kind == RunRow::KIND && sort_key.starts_with(&list_prefix);
            if is_in_list && let Some(row) = self.row::<RunRow>(key)? {
                self.remove_row(key.clone())?;
                record_removed_run(list_usage, key, &row);
            }
        }
        Ok(())
    }

    /// Reads the size and bounds of the list of runs that `removal` trims. `None` if the list is gone, or was trimmed
    /// since the leader planned `removal`.
    fn list_usage_unless_changed(&mut self, removal: &RemoveRuns) -> Result<Option<ListUsage>, V::Error> {
        let Some(usage) = self.row::<RunUsage>(&RunUsage::key_of(&removal.namespace, self.group_key()))? else {
            return Ok(None);
        };

        // The number of removals so far serves as the list's version.
        let list = usage.lists[removal.verdict as usize];
        let is_unchanged = list.removals == removal.removals;
        Ok(is_unchanged.then_some(list))
    }

    /// Removes old statistics of a namespace: the rows in `removal.keys`, each of which counts the run outcomes of one
    /// hour.
    fn remove_counts(&mut self, removal: &RemoveCounts) -> Result<Reply, V::Error> {
        // Flush the counts that this batch holds in memory first, so that they cannot bring a removed row back.
        self.flush_counts();

        let prefix = namespace_prefix(&removal.namespace);
        let mut deleted_rows = 0;
        for key in &removal.keys {
            let sort_key = &key.order;
            let is_of_namespace = key.kind == HourCounts::KIND && sort_key.starts_with(&prefix);
            if is_of_namespace && self.remove_row(key.clone())? {
                deleted_rows += 1;
            }
        }

        self.edit_usage(&removal.namespace, |usage| {
            // `hours` counts the namespace's rows of statistics.
            usage.hours = usage.hours.saturating_sub(deleted_rows);
            // The leader has worked out the hour at which the remaining statistics begin.
            usage.first_hour = removal.first_hour;
        })?;
        Ok(Reply::Done)
    }

    fn edit_usage(&mut self, namespace: &str, edit: impl FnOnce(&mut RunUsage)) -> Result<(), V::Error> {
        let key = RunUsage::key_of(namespace, self.group_key());
        let mut usage = self.row(&key)?.unwrap_or_default();
        edit(&mut usage);
        if usage.is_empty() {
            self.remove_row(key).map(drop)
        } else {
            self.put_row(key, &usage)
        }
    }

    /// Replaces the backup's usage rows, `old`, with the usage measured in this group after the restore.
    pub fn restore_usage(&mut self, old: Vec<AuxKey>, new: BTreeMap<String, RunUsage>) -> Result<(), V::Error> {
        for key in old {
            self.remove_row(key)?;
        }
        for (namespace, usage) in new {
            self.edit_usage(&namespace, |stored| *stored = usage)?;
        }
        Ok(())
    }
}
