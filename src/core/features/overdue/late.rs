//! Work that finished after its deadline without having been reported as overdue, for example because xcron was down,
//! and work that was lost without leaving an open failure.
//!
//! The node that made the attempt keeps a bounded tally in memory, and lists it in the health report for a day. Times
//! are in milliseconds since the Unix epoch.

use std::collections::BTreeMap;

use crate::directory::Directory;
use crate::features::alerts::coverage::has_fallback_rule;
use crate::features::alerts::event;
use crate::features::alerts::loss::Loss;
use crate::features::overdue::assess::DEFAULT_OVERDUE_AFTER_MS;
use crate::features::overdue::findings::matching_rules;
use crate::features::periods::dates::Dates;
use crate::task::{FireKey, Task, TaskState};
use xcron_types::health::{FindingKind, FindingSeverity, HealthFinding};
use xcron_types::id::TaskId;
use xcron_types::instant::duration;
use xcron_types::json::Timestamp;

const KEPT_MS: u64 = 24 * 3_600_000;
/// A run that finishes this long after the previous one starts a new count. Until then, lost work needs attention.
const EPISODE_GAP_MS: u64 = 3_600_000;
/// Maximum number of findings for each namespace. The oldest makes room for a new one.
const FINDINGS_MAX: usize = 20;

/// A run that has just ended, or that a receiver has just accepted as a job.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct FinishedRun<'a> {
    task_id: &'a TaskId,
    state: &'a TaskState,
    fire: FireKey,
    finished_ms: u64,
    pub created_ms: u64,
    pub overdue_after_ms: Option<u64>,
    /// The end of the latest pause with an end of the task's flows, or 0.
    pub paused_until_ms: u64,
    /// The whole task. Needed only if it has `period`.
    pub task: Option<&'a Task>,
}

impl<'a> FinishedRun<'a> {
    /// `state` is that from before the attempt.
    pub fn new(task_id: &'a TaskId, state: &'a TaskState, fire: FireKey, finished_ms: u64) -> Self {
        Self {
            task_id,
            state,
            fire,
            finished_ms,
            created_ms: 0,
            overdue_after_ms: None,
            paused_until_ms: 0,
            task: None,
        }
    }

    /// How long after its due time the run finished, if that is beyond its deadline and nobody has been told.
    pub fn unreported_delay_ms(&self) -> Option<u64> {
        let marks = self.state.overdue.as_deref();
        if !self.fire.trigger.is_scheduled() || marks.is_some_and(|marks| marks.has_reported(self.fire)) {
            return None;
        }

        // The deadline counts from the write that created, changed or resumed the task, if that is later.
        let due_ms = self.due_ms();
        let written_ms = self.state.last_write_ms().unwrap_or(0).max(self.created_ms);
        let resumed_ms = marks.map_or(0, |marks| marks.resumed_ms).max(self.paused_until_ms);
        let from_ms = due_ms.max(written_ms).max(resumed_ms);

        let deadline_ms = from_ms + self.overdue_after_ms.unwrap_or(DEFAULT_OVERDUE_AFTER_MS);
        (self.finished_ms > deadline_ms).then(|| self.finished_ms - due_ms)
    }

    /// The time from which the run's lateness counts.
    fn due_ms(&self) -> u64 {
        self.period_due_ms().unwrap_or_else(|| self.state.start_ms(self.fire))
    }

    /// Returns the time at which this run's period (the day, week or month that it processes) should have started
    /// running. For example, a run that is created at 11:00 after an outage may be for a period that was due at 03:00.
    ///
    /// `None` if the run processes no period, or if its lateness should count from its own due time.
    fn period_due_ms(&self) -> Option<u64> {
        let period_index = self.fire.trigger.period()?.index;
        let task = self.task?;
        let period_dates = Dates::of(task)?;

        // A period that waits for other tasks is due only once they are done, so its time in the schedule does not
        // count.
        let parent_tasks = &task.definition.period.as_ref()?.needs;
        if !parent_tasks.is_empty() {
            return None;
        }

        // Searching the schedule can be slow. If it takes too many steps, give up rather than block this thread.
        let scheduled_ms = period_dates.due_ms_within_search_budget(period_index)?;

        // A task cannot be late for a due time from before its creation.
        if scheduled_ms < self.created_ms {
            return None;
        }

        // `is_touched` is set when a client moves the task's due time, which overrides the schedule.
        if self.state.is_touched {
            return None;
        }

        let jitter_ms = self.state.delay_ms;
        Some(scheduled_ms + jitter_ms)
    }
}

/// The runs that have recently finished late on one node, by namespace.
#[derive(Debug, Default)]
pub struct LateWork(BTreeMap<String, Vec<Episode>>);

#[derive(Debug)]
struct Episode {
    finding: HealthFinding,
    first_task: String,
    longest_ms: u64,
    last_ms: u64,
}

impl LateWork {
    /// Counts a run that has finished `delay_ms` after its due time. Does nothing if no alert rule covers its task.
    ///
    /// Late runs that follow each other closely are grouped into an episode, which the health report shows as one
    /// finding. Runs are grouped by task if the task is recurring, and by target otherwise.
    pub fn add(
        &mut self,
        run: &FinishedRun<'_>,
        delay_ms: u64,
        url: &str,
        labels: &[(String, String)],
        directory: &Directory,
    ) {
        let mut finding = finding_about(FindingKind::FinishedLate, run, url, labels, directory);
        if !finding.alert_rules.is_empty() || has_fallback_rule(directory, finding.kind) {
            finding.has_deadline = run.overdue_after_ms.is_some();
            finding.cause = Some("finished_late".to_owned());
            self.count(finding, run, delay_ms);
        }
    }

    /// Counts the `loss` of a run or of its notification, like [`Self::add`], but whether or not a rule covers its task.
    pub fn add_loss(
        &mut self,
        run: &FinishedRun<'_>,
        loss: Loss,
        url: &str,
        labels: &[(String, String)],
        directory: &Directory,
    ) {
        let mut finding = finding_about(FindingKind::LostWork, run, url, labels, directory);
        finding.cause = Some(loss.cause().to_owned());
        self.count(finding, run, 0);
    }

    fn count(&mut self, finding: HealthFinding, run: &FinishedRun<'_>, delay_ms: u64) {
        let Self(episodes_by_namespace) = self;
        let episodes = episodes_by_namespace
            .entry(run.task_id.namespace().to_owned())
            .or_default();

        // Take out the matching episode. Continue it if it is recent, and otherwise start a new one in its place.
        let position = episodes.iter().position(|episode| episode.includes(&finding));
        let matching_episode = position.map(|position| episodes.remove(position));
        let mut episode = match matching_episode {
            Some(earlier) if run.finished_ms < earlier.last_ms + EPISODE_GAP_MS => earlier,
            _ => Episode {
                finding,
                first_task: run.task_id.id().to_owned(),
                longest_ms: 0,
                last_ms: 0,
            },
        };
        episode.finding.count += 1;
        episode.longest_ms = episode.longest_ms.max(delay_ms);
        episode.last_ms = run.finished_ms;

        // The list is in order of last use, so a full list loses its least recent episode.
        if episodes.len() >= FINDINGS_MAX {
            episodes.remove(0);
        }
        episodes.push(episode);
    }

    /// The findings of the last day. Forgets older ones.
    pub fn findings(&mut self, now_ms: u64) -> Vec<HealthFinding> {
        self.0.retain(|_, episodes| {
            episodes.retain(|episode| now_ms < episode.last_ms + KEPT_MS);
            !episodes.is_empty()
        });
        let episodes = self.0.values().flatten();
        episodes.map(|episode| episode.describe(now_ms)).collect()
    }
}

/// Builds the health finding of this `kind` for a run, still without a message or a count.
fn finding_about(
    kind: FindingKind,
    run: &FinishedRun<'_>,
    url: &str,
    labels: &[(String, String)],
    directory: &Directory,
) -> HealthFinding {
    let mut finding = HealthFinding::new(kind, Some(run.task_id.namespace()), "");
    finding.alert_rules = matching_rules(directory, run.task_id, labels);

    // Name the task only if it is recurring. The many one-shots that are late after an outage then share one finding
    // per target.
    finding.recurring = run.state.is_recurring();
    if finding.recurring {
        let id_without_namespace = run.task_id.id();
        finding.task = Some(id_without_namespace.to_owned());
    }

    finding.target = Some(event::target(url));
    finding
}

impl Episode {
    fn includes(&self, finding: &HealthFinding) -> bool {
        let own = &self.finding;
        own.task == finding.task
            && own.target == finding.target
            && own.cause == finding.cause
            && own.has_deadline == finding.has_deadline
            && own.alert_rules == finding.alert_rules
    }

    fn describe(&self, now_ms: u64) -> HealthFinding {
        let task = &self.first_task;
        let delay = duration(self.longest_ms / 1_000 * 1_000);

        let mut finding = self.finding.clone();
        finding.since = Some(Timestamp::from_millis(self.last_ms));
        if finding.kind == FindingKind::LostWork {
            finding.name = Some(task.clone());
        }
        if finding.kind == FindingKind::LostWork && now_ms < self.last_ms + EPISODE_GAP_MS {
            finding.severity = FindingSeverity::Unfinished;
        }

        let is_notification = Loss::Notification.is_reported_by(&finding);
        let what_happened = match (finding.kind, finding.count) {
            (FindingKind::LostWork, _) if is_notification => "lost the notification to on_result".to_owned(),
            (FindingKind::LostWork, 1) => "was skipped".to_owned(),
            (FindingKind::LostWork, _) => "were skipped".to_owned(),
            (_, 1) => format!("finished {delay} late"),
            _ => format!("finished up to {delay} late"),
        };

        finding.message = match finding.count {
            1 => format!("{task} {what_happened}"),
            count if finding.recurring => format!("{count} runs of {task} {what_happened}"),
            count => format!("{task} and {} more {what_happened}", count - 1),
        };
        finding
    }
}
