//! Describes unfinished work for the health report.

use crate::directory::Directory;
use crate::features::alerts::event;
use crate::features::overdue::assess::Assessment;
use crate::features::overdue::gone;
use crate::features::overdue::item::{Cause, UnfinishedWork, command};
use crate::features::periods::coarse::coarsened;
use crate::reason::Reason;
use crate::task::{Delivery, Life, Outcome, Task, Trigger, Verdict};
use xcron_schedule::local_time;
use xcron_types::health::{FindingKind, HealthFinding};
use xcron_types::id::TaskId;
use xcron_types::json::Timestamp;

const PERIODS_NAMED: usize = 8;

impl Assessment<'_> {
    /// The task's entries for the health report. There is at most one of each kind: overdue work, open failures, runs
    /// that are being retried, and a schedule that a 410 has ended or that is coarser than the task's period.
    pub fn findings(&self) -> Vec<HealthFinding> {
        let overdue: Vec<&UnfinishedWork> = self.overdue().collect();

        let mut findings = Vec::new();
        findings.extend(self.finding(FindingKind::Overdue, &overdue));
        findings.extend(self.open_failures());

        // Retries are only an early warning, so they are left out once any work is overdue.
        if overdue.is_empty() {
            let retrying = self.unfinished_because(|cause| matches!(cause, Cause::Retrying(_) | Cause::Recovering(..)));
            findings.extend(self.finding(FindingKind::Retrying, &retrying));
        }

        findings.extend(self.schedule_rarer_than_period());
        findings.extend(self.ended_by_receiver());
        findings
    }

    fn unfinished_because(&self, is_wanted: impl Fn(&Cause) -> bool) -> Vec<&UnfinishedWork> {
        let items = self.unfinished.iter().map(|(item, _)| item);
        items.filter(|item| is_wanted(&item.cause)).collect()
    }

    /// The finding for the task's failed periods and failed runs, if it has any.
    fn open_failures(&self) -> Option<HealthFinding> {
        let mut failed_runs = Vec::new();
        let mut extra_count = 0;
        for failure in self.state.open_failures().condensed_without_periods() {
            let outcome = failure.outcome;
            let cause = if failure.is_being_retried {
                Cause::RetriedByClient(outcome)
            } else {
                Cause::Failed(outcome)
            };
            failed_runs.push(UnfinishedWork::new(outcome.fire, outcome.fire.due_ms, cause));
            extra_count += failure.runs.saturating_sub(1);
        }

        let mut failures = self.failed_periods();
        failures.extend(&failed_runs);
        self.finding_with_extra_count(FindingKind::OpenFailures, &failures, extra_count)
    }

    /// The periods that count as open failures. Other runs are no longer unfinished once they have failed.
    fn failed_periods(&self) -> Vec<&UnfinishedWork> {
        self.unfinished_because(Cause::needs_intervention)
    }

    fn ended_by_receiver(&self) -> Option<HealthFinding> {
        let run = self.ending_run?;
        let task = self.task?;
        let message = format!(
            "Task {} no longer runs, because its receiver responded 410 Gone at {}. Resume it once the receiver works, \
             or delete it",
            task.id.id(),
            local_time(run.at_ms, task.definition.timezone())
        );

        let mut finding = self.task_finding(task, gone::CAUSE, message);
        finding.command = Some(command(task.id.namespace(), "task resume", task.id.id(), ""));
        finding.target = Some(event::target(&task.definition.callback.url));
        finding.reason = Some(run.reason.name().into_owned());
        finding.since = Some(Timestamp::from_millis(run.fire.due_ms));
        finding.began_at = Some(Timestamp::from_millis(run.at_ms));
        Some(finding)
    }

    fn schedule_rarer_than_period(&self) -> Option<HealthFinding> {
        let task = self.task?;
        let periods = coarsened(task, self.state)?;
        let next = local_time(self.state.next_due_ms?, task.definition.timezone());

        let message = format!(
            "Task {} now runs only once in {periods} periods. Since its last edit, its periods wait until {next}. If \
             that is intended, this finding ends with that run",
            task.id.id()
        );
        Some(self.task_finding(task, "coarse_schedule", message))
    }

    /// Prepares a "parent is gone" finding for every parent task listed in `needs`, paired with the parent's id.
    ///
    /// This does not check whether a parent exists, because it may be in another Raft group. The node that merges the
    /// groups' health reports does that, and reports only the findings of missing parents.
    pub fn findings_if_parents_are_gone(&self) -> Vec<(String, HealthFinding)> {
        let Some(task) = self.task else { return Vec::new() };
        let has_ended = self.state.life != Life::Pending;
        if has_ended {
            return Vec::new();
        }

        let mut findings = Vec::new();
        let Some(period_settings) = &task.definition.period else {
            return findings;
        };
        for parent in &period_settings.needs {
            let message = format!(
                "Task {} needs {parent}, which was deleted or has no `period`. Put {parent} back, or remove it from `needs`",
                task.id.id()
            );
            let finding = self.task_finding(task, &format!("parent_gone:{parent}"), message);
            findings.push((parent.clone(), finding));
        }
        findings
    }

    /// A finding about the definition of a recurring task.
    fn task_finding(&self, task: &Task, cause: &str, message: String) -> HealthFinding {
        let namespace = task.id.namespace();
        let mut finding = HealthFinding::new(FindingKind::Task, Some(namespace), message);
        finding.task = Some(task.id.id().to_owned());
        finding.recurring = true;
        finding.count = 1;
        finding.cause = Some(cause.to_owned());
        finding.command = Some(command(namespace, "task explain", task.id.id(), ""));
        finding.alert_rules = matching_rules(&self.context.directory, &task.id, &task.definition.labels);
        finding
    }

    /// The application's own key for the task, if an SDK has created it as a transactional timer.
    fn sdk_timer_key(&self) -> Option<&str> {
        self.state.timer_key(&self.task?.definition)
    }

    /// Names the items at the start of a message, such as `Period 2027-03-02`. The caller appends why the oldest item
    /// is unfinished.
    pub(super) fn subject(&self, items: &[&UnfinishedWork], count: u64) -> String {
        let labels = period_labels(items);
        let more = if count > labels.len() as u64 { ", …" } else { "" };
        match (&labels[..], count) {
            ([], 1) => match self.sdk_timer_key() {
                Some(key) => format!("Timer {key}"),
                None => "One run".to_owned(),
            },
            ([], _) => format!("{count} runs; the oldest"),
            ([label], 1) => format!("Period {label}"),
            _ => format!("{count} periods ({}{more}); the oldest", labels.join(", ")),
        }
    }

    /// Builds one finding for `items`, with the details of the oldest. `None` if `items` is empty.
    fn finding(&self, kind: FindingKind, items: &[&UnfinishedWork]) -> Option<HealthFinding> {
        let extra_count = 0;
        self.finding_with_extra_count(kind, items, extra_count)
    }

    /// Builds one health finding for `items`, with the details of the oldest. `None` if `items` is empty.
    ///
    /// The finding's count also includes `extra_count` further runs, whose details the task no longer keeps.
    fn finding_with_extra_count(
        &self,
        kind: FindingKind,
        items: &[&UnfinishedWork],
        extra_count: u64,
    ) -> Option<HealthFinding> {
        let oldest = items.first()?;
        // The id is missing only in states that tests have built.
        let task_id = self.task_id()?;
        let count = items.len() as u64 + extra_count;

        let mut advice = oldest.advice(task_id, self.state);
        if self.has_failed_before_edit(oldest) {
            // After a move, the finding has the new target, which is not to blame.
            advice.explanation += ". That attempt was before the task's last change";
        }
        let due = local_time(oldest.due_ms, self.task.and_then(|task| task.definition.timezone()));
        let message = format!(
            "Task {} has unfinished work since {due}. {}: {}",
            task_id.id(),
            self.subject(items, count),
            advice.explanation
        );

        let mut finding = HealthFinding::new(kind, Some(task_id.namespace()), message);
        finding.count = count;
        finding.periods = period_labels(items);
        finding.recurring = self.state.is_recurring() || !finding.periods.is_empty();
        self.fill_in_task_details(&mut finding, task_id);

        finding.fire_id = Some(oldest.run(self.state).id(task_id.key()).to_string());
        finding.since = Some(Timestamp::from_millis(oldest.due_ms));
        if finding.recurring {
            finding.began_at = self.began_ms(kind, items).map(Timestamp::from_millis);
        }

        let how_last_attempt_ended = oldest.cause.reason();
        finding.reason = how_last_attempt_ended.map(|reason| reason.name().into_owned());

        let why_still_unfinished = advice.name;
        finding.cause = Some(why_still_unfinished.to_owned());
        finding.command = Some(advice.command);
        Some(finding)
    }

    /// When the trouble with `items` began. The result stays the same while further runs fail.
    fn began_ms(&self, kind: FindingKind, items: &[&UnfinishedWork]) -> Option<u64> {
        match kind {
            FindingKind::Overdue => {
                let times = self.unfinished.iter().map(|(item, deadline_ms)| match &item.cause {
                    Cause::Failed(failure) => first_failed_ms(item, failure).min(*deadline_ms),
                    _ => *deadline_ms,
                });
                times.min()
            }
            FindingKind::OpenFailures => {
                let runs = self
                    .state
                    .outcomes
                    .iter()
                    .filter(|run| run.fire.trigger != Trigger::Result);
                let successes = runs.filter(|run| run.verdict == Verdict::Delivered);
                let last_success_ms = successes.map(|run| run.at_ms).max();

                // A restore fails all unfinished periods at once, but a task that was overdue is no new trouble.
                let deadlines = self.unfinished.iter().map(|(_, deadline_ms)| *deadline_ms);
                let overdue_from_ms = deadlines.min().unwrap_or(u64::MAX);

                // An old failure that nobody has resolved must not hide a new one.
                let times = items.iter().map(|item| match &item.cause {
                    Cause::Failed(failure) if failure.reason == Reason::Restored => failure.at_ms.min(overdue_from_ms),
                    Cause::Failed(failure) => first_failed_ms(item, failure),
                    _ => item.due_ms,
                });
                let since_last_success = times.clone().filter(|at_ms| Some(*at_ms) > last_success_ms);
                since_last_success.min().or(times.min())
            }
            _ => None,
        }
    }

    /// Whether the item's last attempt has failed, and no attempt has followed the last write of an edited task.
    fn has_failed_before_edit(&self, item: &UnfinishedWork) -> bool {
        let attempts = self.state.attempts.iter();
        let last_ms = attempts
            .filter(|attempt| attempt.fire == item.fire)
            .map(|attempt| attempt.at_ms)
            .max();
        let is_edited = self.state.revision > 1;
        is_edited && item.cause.reason().is_some() && last_ms.is_some() && last_ms < self.state.last_write_ms()
    }

    /// Sets the fields of `finding` that describe the task itself, rather than its unfinished work.
    fn fill_in_task_details(&self, finding: &mut HealthFinding, task_id: &TaskId) {
        finding.task = Some(task_id.id().to_owned());
        // If an SDK has created the task as a timer, show the key by which the application knows that timer.
        finding.name = self.sdk_timer_key().map(str::to_owned);

        // A deleted task has no definition, but can still have unfinished periods.
        let definition = self.task.map(|task| &task.definition);
        if let Some(definition) = definition {
            finding.target = Some(event::target(&definition.callback.url));
            finding.has_deadline = definition.overdue_after_ms.is_some();
            finding.at_most_once = definition.delivery == Delivery::AtMostOnce;
        }

        let task_labels = definition.map_or(&[][..], |definition| &definition.labels);
        finding.alert_rules = matching_rules(&self.context.directory, task_id, task_labels);
    }
}

/// When `item` first failed. Its due time stands in if `failure` is that of a retry, or sums up several runs.
fn first_failed_ms(item: &UnfinishedWork, failure: &Outcome) -> u64 {
    if failure.fire.trigger.is_scheduled() && !failure.is_count() {
        failure.at_ms
    } else {
        item.due_ms
    }
}

/// The names of the alert rules that match a task.
pub(super) fn matching_rules(directory: &Directory, id: &TaskId, labels: &[(String, String)]) -> Vec<String> {
    let matching = directory.rules_of_task(id, labels).into_iter();
    matching.map(|(name, _)| name.to_owned()).collect()
}

fn period_labels(items: &[&UnfinishedWork]) -> Vec<String> {
    items
        .iter()
        .filter_map(|item| item.label())
        .take(PERIODS_NAMED)
        .collect()
}
