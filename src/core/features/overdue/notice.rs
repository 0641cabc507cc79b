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

/// The state of a task's daily reminder at the time of a report.
struct Reminder {
    /// Whether this report includes a reminder.
    is_due: bool,
    /// The next reminder is due one day after this time.
    next_counts_from_ms: u64,
}

impl Assessment<'_> {
    /// Adds to `report` the alerts for the task's newly overdue work, and a daily reminder if one is due. Also adds an
    /// updated record of what has been reported, so that the same alerts are not raised again.
    pub fn report(&self, key: TaskKey, all_rules: &RuleSet, report: &mut OverdueReport) {
        let overdue_items: Vec<&UnfinishedWork> = self.overdue().collect();
        if overdue_items.is_empty() {
            return;
        }

        let rules = self.rules_to_notify(key, all_rules);
        let Some(first_rule) = rules.first() else { return };

        // The task's state records which of its overdue work has been reported already.
        let reported_before = self.state.overdue.as_deref().cloned().unwrap_or_default();
        // All rules share one reminder time, which the first rule determines.
        let reminder = self.reminder(&reported_before, first_rule, &overdue_items);
        if !reminder.is_due && is_all_reported(&reported_before, &rules, &overdue_items) {
            return;
        }

        for rule in &rules {
            self.add_events(rule, &reported_before, reminder.is_due, report);
        }

        let reported_now = self.record_after_report(&reported_before, &rules, &reminder);
        report.marks.push((key, reported_now));
    }

    /// The alert rules that match the task and report overdue work.
    fn rules_to_notify<'r>(&self, key: TaskKey, rules: &'r RuleSet) -> Vec<&'r GroupRule> {
        let all_rules = rules.rules.iter().map(AsRef::as_ref);
        all_rules
            .filter(|rule| rule.when.reports_overdue() && rules.applies(rule, key, self.state))
            .collect()
    }

    /// Decides whether a reminder of the `overdue` work is due. The first is due a day after `rule` first alerted about
    /// the work, and each further one a day after the previous one.
    fn reminder(&self, reported_before: &OverdueMarks, rule: &GroupRule, overdue: &[&UnfinishedWork]) -> Reminder {
        let now_ms = self.context.now_ms;
        let last_notified_ms = if self.has_reported_any_work(reported_before) {
            // The time of the latest reminder, or of the first alert if there has been no reminder.
            reported_before.reminded_ms
        } else {
            // None of the work has been reported as overdue yet, but `rule` may have alerted about it as a failure.
            self.first_alert_ms(rule, overdue)
        };

        let has_day_passed = last_notified_ms + REMINDER_MS <= now_ms;

        // Only periods get reminders, because every period must be processed eventually. Other runs alert once.
        let is_due = has_day_passed && overdue.iter().any(|item| is_period(item));

        Reminder {
            is_due,
            // A reminder that is sent now restarts the one-day wait.
            next_counts_from_ms: if is_due { now_ms } else { last_notified_ms },
        }
    }

    /// Whether `marks` show any of the task's unfinished work as already reported.
    fn has_reported_any_work(&self, marks: &OverdueMarks) -> bool {
        self.unfinished.iter().any(|(item, _)| marks.has_reported(item.fire))
    }

    /// When `rule` first alerted about any of the `overdue` work. That is now, unless it has reported some of the work
    /// as failed before.
    fn first_alert_ms(&self, rule: &GroupRule, overdue: &[&UnfinishedWork]) -> u64 {
        let failure_alert_times = overdue.iter().filter_map(|item| self.failure_alerted_ms(rule, item));
        failure_alert_times.fold(self.context.now_ms, u64::min)
    }

    /// The task's record of reported work, as it must be once `rules` have been told of everything that is overdue now.
    fn record_after_report(&self, before: &OverdueMarks, rules: &[&GroupRule], reminder: &Reminder) -> OverdueMarks {
        let mut record = before.clone();
        record.rules = rules.iter().map(|rule| rule.id).collect();
        record.reminded_ms = reminder.next_counts_from_ms;

        // Keep unfinished work that was reported before, even if it is not overdue now. Otherwise another delay would
        // raise a second alert for it.
        let reported = self
            .unfinished
            .iter()
            .filter(|(item, deadline_ms)| *deadline_ms <= self.context.now_ms || before.has_reported(item.fire));
        record.set_reported(reported.map(|(item, _)| item.fire));
        record
    }

    /// Adds up to two events for `rule` to `report`: an alert about the overdue work that the rule has not reported
    /// yet, and, if `is_reminder_due`, a reminder of the periods that are still overdue.
    fn add_events(
        &self,
        rule: &GroupRule,
        reported_before: &OverdueMarks,
        is_reminder_due: bool,
        report: &mut OverdueReport,
    ) {
        let mut newly_overdue = Vec::new();
        let mut still_overdue = Vec::new();
        for item in self.overdue() {
            if !self.was_notified(rule, reported_before, item) {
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

    /// The time at which `rule` reported `item` as a failure. `None` if it has not.
    ///
    /// The task does not store its past alerts, so the answer is inferred.
    fn failure_alerted_ms(&self, rule: &GroupRule, item: &UnfinishedWork) -> Option<u64> {
        // `failed_after` is how many runs in a row must fail before the rule alerts. Without it, the rule ignores
        // failures.
        let threshold = rule.when.failed_after?;

        // A wait for a parent task that exceeds its time limit raises a failure alert too, and sets `has_alerted`.
        let has_waited_too_long = matches!(item.cause, Cause::Parent { has_alerted: true, .. });
        let alerted_ms = if has_waited_too_long {
            self.parent_wait_alerted_ms(rule)?
        } else {
            self.failed_run_alerted_ms(item, threshold)?
        };

        // A rule cannot have reported a failure from before its creation.
        let rule_key = format!("{}/{}", rule.namespace, rule.name);
        let created_ms = self.context.directory.rules.get(&rule_key)?.created_ms;
        (created_ms <= alerted_ms).then_some(alerted_ms)
    }

    /// When `rule` reported that the task has waited too long for a parent task. `None` if it has not.
    ///
    /// The task records which rules have alerted, but not when, so the current time stands in.
    fn parent_wait_alerted_ms(&self, rule: &GroupRule) -> Option<u64> {
        let has_rule_alerted = self.state.alerted.by(rule.id).is_some();
        has_rule_alerted.then_some(self.context.now_ms)
    }

    /// Returns the time at which a failed run of `item` raised an alert, or `None` if none did. The alert rule requires
    /// `threshold` failures in a row.
    fn failed_run_alerted_ms(&self, item: &UnfinishedWork, threshold: u32) -> Option<u64> {
        let raised_alert = |outcome: &Outcome| self.has_raised_failure_alert(outcome, threshold);

        // An item that is failed right now carries its failure.
        if let Cause::Failed(failure) | Cause::TaskOrPeriodRemoved(Some(failure)) = &item.cause {
            return raised_alert(failure).then_some(failure.at_ms);
        }

        // A period that failed earlier may be running again. Its failure is then only in the task's history.
        if is_period(item) {
            let run_of_item = item.run(self.state);
            let mut history = self.state.outcomes.iter();
            let failure = history.find(|outcome| outcome.run() == run_of_item && raised_alert(outcome))?;
            return Some(failure.at_ms);
        }

        None
    }

    /// Whether `outcome` has raised an alert under a rule that alerts after `threshold` failures in a row.
    fn has_raised_failure_alert(&self, outcome: &Outcome, threshold: u32) -> bool {
        match outcome.reason {
            // Missed periods, and runs that a restore leaves in doubt, alert at once.
            Reason::Missed | Reason::Restored => true,
            Reason::Cancelled | Reason::Deleted | Reason::Updated => false,
            // A later success may have reset the count to 0, but this failure itself still counts as one.
            _ if outcome.fire.has_own_body() => outcome.verdict == Verdict::Failed,
            _ => outcome.verdict == Verdict::Failed && self.state.consecutive_failures().max(1) >= threshold,
        }
    }

    /// Builds one alert event for a task's overdue runs and periods, `items`, with the details of the oldest. `None` if
    /// there are none.
    fn event(&self, kind: EventKind, items: &[&UnfinishedWork]) -> Option<AlertEvent> {
        let oldest = items.first()?;
        let task_id = self.task_id()?;
        let count = items.len() as u64;

        // If the task's flow is paused, the advice is `flow resume NAME`. But the name can be a URL, and alerts garble
        // URLs to prevent link previews. In that case suggest `flow list`, which needs no name.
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
        // With `completion`, the callback only starts a job, which reports its result later.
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

/// Whether earlier reports have covered all of the `overdue` work, and went to exactly these `rules`.
fn is_all_reported(reported_before: &OverdueMarks, rules: &[&GroupRule], overdue: &[&UnfinishedWork]) -> bool {
    let has_new_work = overdue.iter().any(|item| !reported_before.has_reported(item.fire));
    let has_same_rules = rules.iter().map(|rule| &rule.id).eq(&reported_before.rules);
    !has_new_work && has_same_rules
}

fn is_period(item: &UnfinishedWork) -> bool {
    item.fire.trigger.period().is_some()
}
