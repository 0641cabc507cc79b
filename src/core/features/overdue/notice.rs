//! Decides what alert rules are told about overdue work: each item once, and a daily reminder of unfinished periods.
//!
//! The leader builds the events and puts them into the log operation, because replicas may use neither time zone rules
//! nor the directory (the replicated cluster settings) while they apply the log.

use crate::features::alerts::event;
use crate::features::alerts::message::{AlertEvent, EventKind, EventRun};
use crate::features::alerts::rules::{GroupRule, RuleSet};
use crate::features::overdue::assess::Assessment;
use crate::features::overdue::item::{Cause, UnfinishedWork, namespace_command};
use crate::op::alert::OverdueReport;
use crate::reason::Reason;
use crate::task::overdue::OverdueMarks;
use crate::task::{FireKey, Outcome, Verdict};
use xcron_types::id::TaskKey;

const REMINDER_MS: u64 = 24 * 60 * 60_000;

impl Assessment<'_> {
    /// Adds to `report` the task's overdue work that matching rules have not reported yet, and any daily reminder that
    /// is due.
    pub fn report(&self, key: TaskKey, rules: &RuleSet, report: &mut OverdueReport) {
        let now_ms = self.context.now_ms;
        let overdue: Vec<&UnfinishedWork> = self.overdue().collect();
        if overdue.is_empty() {
            return;
        }

        let is_watching = |rule: &&GroupRule| rule.when.reports_overdue() && rule.matches(key, self.state);
        let watching_rules: Vec<&GroupRule> = rules.rules.iter().filter(is_watching).collect();
        if watching_rules.is_empty() {
            return;
        }

        // The task's marks record which work was reported, to which rules, and when they were last reminded.
        let old_marks = self.state.overdue.as_deref().cloned().unwrap_or_default();
        let mut marks = old_marks.clone();
        marks.rules = watching_rules.iter().map(|rule| rule.id).collect();

        // The first reminder is due a day after the first alert. All rules share one time, so use the first rule's.
        if !self.has_reported_any_work(&old_marks) {
            marks.reminded_ms = self.first_alert_ms(watching_rules[0], &overdue);
        }

        // Only overdue periods get reminders, because each period must be processed. Other runs alert once.
        let is_reminder_due = marks.reminded_ms + REMINDER_MS <= now_ms && overdue.iter().any(|item| is_period(item));
        let has_new_work = overdue.iter().any(|item| !old_marks.has_reported(item.fire));
        if !is_reminder_due && !has_new_work && marks.rules == old_marks.rules {
            return;
        }

        for rule in watching_rules {
            self.add_events(rule, &old_marks, is_reminder_due, report);
        }
        if is_reminder_due {
            marks.reminded_ms = now_ms;
        }

        self.mark_overdue_work_as_reported(&old_marks, &mut marks);
        report.marks.push((key, marks));
    }

    /// Whether `marks` show any of the task's unfinished work as already reported.
    fn has_reported_any_work(&self, marks: &OverdueMarks) -> bool {
        self.unfinished.iter().any(|(item, _)| marks.has_reported(item.fire))
    }

    /// When `rule` first alerted about any of the `overdue` work. That is now, unless it has reported some of
    /// the work as
    /// failed before.
    fn first_alert_ms(&self, rule: &GroupRule, overdue: &[&UnfinishedWork]) -> u64 {
        let failure_alert_times = overdue.iter().filter_map(|item| self.failure_alerted_ms(rule, item));
        failure_alert_times.fold(self.context.now_ms, u64::min)
    }

    /// Records in `marks` that the overdue work has been reported.
    ///
    /// Unfinished work that `old_marks` show as reported stays marked even if it is not overdue now. Otherwise another
    /// delay would raise a second alert for it.
    fn mark_overdue_work_as_reported(&self, old_marks: &OverdueMarks, marks: &mut OverdueMarks) {
        let reported = self
            .unfinished
            .iter()
            .filter(|(item, deadline_ms)| *deadline_ms <= self.context.now_ms || old_marks.has_reported(item.fire));
        marks.set_reported(reported.map(|(item, _)| item.fire));
    }

    /// Adds up to two events for `rule` to `report`: an alert about the overdue work that the rule has not reported
    /// yet, and, if `is_reminder_due`, a reminder of the periods that are still overdue.
    fn add_events(&self, rule: &GroupRule, marks: &OverdueMarks, is_reminder_due: bool, report: &mut OverdueReport) {
        let mut newly_overdue = Vec::new();
        let mut still_overdue = Vec::new();
        for item in self.overdue() {
            if !self.was_notified(rule, marks, item) {
                newly_overdue.push(item);
            } else if is_reminder_due && is_period(item) {
                still_overdue.push(item);
            }
        }

        let alert = self.event(EventKind::Overdue, &newly_overdue);
        let reminder = self.event(EventKind::StillOverdue, &still_overdue);
        for event in [alert, reminder].into_iter().flatten() {
            report.events.entry(rule.id).or_default().merge(event.into());
        }
    }

    /// Whether `rule` has already reported `item`, as overdue or as failed.
    fn was_notified(&self, rule: &GroupRule, marks: &OverdueMarks, item: &UnfinishedWork) -> bool {
        let was_reported_overdue = marks.rules.contains(&rule.id) && marks.has_reported(item.fire);
        if was_reported_overdue || self.failure_alerted_ms(rule, item).is_some() {
            return true;
        }

        // The retry of a timer continues the failure for which the rule has alerted.
        self.state.is_timer_redrive(item.fire) && self.state.alerted.by(rule.id).is_some()
    }

    /// The first instant after `after_ms` at which there may be something new to report. A test clock that is being
    /// advanced stops at that instant, so that the report is made on time.
    pub fn next_report_ms(&self, after_ms: u64) -> Option<u64> {
        let deadlines = self.unfinished.iter().map(|(_, deadline_ms)| *deadline_ms);
        if !self.overdue().any(is_period) {
            return deadlines.filter(|at_ms| *at_ms > after_ms).min();
        }

        // A report being made at `after_ms` is not stored yet, so also include the reminder one day after it.
        let stored_reminder_ms = self.state.overdue.as_ref().map(|marks| marks.reminded_ms + REMINDER_MS);
        let candidates = deadlines.chain(stored_reminder_ms).chain([after_ms + REMINDER_MS]);
        candidates.filter(|at_ms| *at_ms > after_ms).min()
    }

    /// The time at which `rule` reported this item as a failure. `None` if it has not.
    ///
    /// The task does not store its past alerts, so this is inferred from the rule's threshold and the task's current
    /// streak of failures.
    fn failure_alerted_ms(&self, rule: &GroupRule, item: &UnfinishedWork) -> Option<u64> {
        let threshold = rule.when.failed_after?;
        let raised_alert = |outcome: &Outcome| self.has_raised_failure_alert(outcome, threshold);

        let alerted_ms = match &item.cause {
            // Waiting too long for a parent task is reported as a failure too.
            Cause::Parent { has_alerted: true, .. } => {
                // The task records whether the rule has alerted, but not when. Use the current time instead.
                let has_rule_alerted = self.state.alerted.by(rule.id).is_some();
                if !has_rule_alerted {
                    return None;
                }
                self.context.now_ms
            }
            Cause::Failed(outcome) | Cause::TaskOrPeriodRemoved(Some(outcome)) => {
                if !raised_alert(outcome) {
                    return None;
                }
                outcome.at_ms
            }
            // The period may have failed and be under retry now. Its failure is then only in the task's history.
            _ if is_period(item) => {
                let run = item.run(self.state);
                let mut outcomes = self.state.outcomes.iter();
                let failure = outcomes.find(|outcome| outcome.run() == run && raised_alert(outcome))?;
                failure.at_ms
            }
            _ => return None,
        };

        // A rule cannot have reported a failure from before its creation.
        let rule_key = format!("{}/{}", rule.namespace, rule.name);
        let created_ms = self.context.directory.rules.get(&rule_key)?.created_ms;
        (created_ms <= alerted_ms).then_some(alerted_ms)
    }

    /// Whether `outcome` has raised an alert under a rule that alerts after `threshold` failures in a row.
    fn has_raised_failure_alert(&self, outcome: &Outcome, threshold: u32) -> bool {
        match outcome.reason {
            // Missed periods, and runs that a restore leaves in doubt, alert at once.
            Reason::Missed | Reason::Restored => true,
            Reason::Cancelled | Reason::Deleted | Reason::Updated => false,
            // A later success may have reset the count to 0, but this failure itself still counts as one.
            _ => outcome.verdict == Verdict::Failed && self.state.consecutive_failures().max(1) >= threshold,
        }
    }

    /// Builds one alert event for a task's overdue runs and periods, `items`, with the details of the oldest. `None` if
    /// there are none.
    fn event(&self, kind: EventKind, items: &[&UnfinishedWork]) -> Option<AlertEvent> {
        let oldest = items.first()?;
        let task_id = self.task_id()?;
        let count = items.len() as u64;

        // Alert messages alter URLs to prevent link previews. That would break the suggested `flow resume` command for
        // a flow whose name is a URL, so suggest `flow list` instead.
        let mut advice = oldest.advice(task_id, self.state);
        if matches!(&oldest.cause, Cause::FlowPaused(flow) if flow.contains("://")) {
            advice.command = namespace_command(task_id.namespace(), "flow list");
        }
        let subject = self.subject(items, count);

        let timezone = self.task.and_then(|task| task.definition.timezone());
        let callback = self.task.map(|task| &task.definition.callback);
        let target = match callback {
            Some(callback) => event::target(&callback.url),
            None => "a deleted task".to_owned(),
        };

        let is_deleted = self.task.is_none();
        let has_long_jobs = callback.is_some_and(|callback| callback.completion().is_some());

        Some(AlertEvent {
            kind,
            at_ms: self.context.now_ms,
            task: task_id.id().to_owned(),
            timezone: timezone.map(str::to_owned),
            target,
            run: Some(self.event_run(task_id.key(), oldest)),
            count,
            consecutive_failures: self.state.consecutive_failures(),
            elapsed_ms: Some(self.context.now_ms.saturating_sub(oldest.due_ms)),
            excerpt: format!("{subject}: {}\nRun: {}", advice.explanation, advice.command),
            // Only recovery events carry this count.
            open_failures: 0,
            // A message lists prominent events first, so that a flood of plain one-shots cannot hide them.
            is_prominent: self.state.is_recurring() || is_deleted || has_long_jobs,
        })
    }

    fn event_run(&self, key: TaskKey, item: &UnfinishedWork) -> EventRun {
        let live = self.state.live.iter().find(|live| live.fire == item.fire);

        EventRun {
            id: item.run(self.state).id(key),
            fire: FireKey {
                due_ms: item.due_ms.min(item.fire.due_ms),
                ..item.fire
            },
            attempts: live.map_or(0, |live| live.attempts),
            reason: item.cause.reason(),
        }
    }
}

fn is_period(item: &UnfinishedWork) -> bool {
    item.fire.trigger.period().is_some()
}
