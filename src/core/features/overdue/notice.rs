//! Decides what alert rules are told about overdue work: each item once, and a daily reminder of unfinished periods.
//!
//! The leader builds the events and puts them into the log operation, because replicas may use neither time zone rules
//! nor the directory (the replicated cluster settings) while they apply the log.

use crate::features::alerts::event;
use crate::features::alerts::message::{AlertEvent, EventKind, EventRun};
use crate::features::alerts::rules::{GroupRule, RuleSet};
use crate::features::overdue::assess::Assessment;
use crate::features::overdue::item::{Cause, Owed, command};
use crate::op::alert::OverdueReport;
use crate::reason::Reason;
use crate::task::{FireKey, Outcome, Verdict};
use xcron_types::id::TaskKey;

const REMINDER_MS: u64 = 24 * 60 * 60_000;

impl Assessment<'_> {
    /// Adds to `report` the task's overdue work that matching rules have not reported yet, and any daily reminder that
    /// is due.
    pub fn report(&self, key: TaskKey, rules: &RuleSet, report: &mut OverdueReport) {
        let (overdue, now_ms) = (self.overdue().collect::<Vec<_>>(), self.context.now_ms);
        let is_watching = |rule: &&GroupRule| rule.when.reports_overdue() && rule.matches(key, self.state);
        let rules: Vec<&GroupRule> = rules
            .rules
            .iter()
            .take_while(|_| !overdue.is_empty())
            .filter(is_watching)
            .collect();
        if rules.is_empty() {
            return;
        }
        let old = self.state.overdue.as_deref().cloned().unwrap_or_default();
        let mut marks = old.clone();
        let is_known = |item: &Owed| old.has_reported(item.fire);
        if !self.owed.iter().any(|(item, _)| is_known(item)) {
            // Count the day until the first reminder from the original failure alert. A period that failed long before
            // the cluster supported reminders therefore gets one at once.
            let failed_ms = overdue
                .iter()
                .filter_map(|item| self.failure_alerted_ms(rules[0], item));
            marks.reminded_ms = failed_ms.fold(now_ms, u64::min);
        }
        let has_reminder = marks.reminded_ms + REMINDER_MS <= now_ms && overdue.iter().any(|item| is_period(item));
        marks.rules = rules.iter().map(|rule| rule.id).collect();
        if !has_reminder && marks.rules == old.rules && overdue.iter().all(|item| is_known(item)) {
            return;
        }
        for rule in rules {
            let was_notified = |item: &&Owed| {
                (old.rules.contains(&rule.id) && is_known(item))
                    || self.failure_alerted_ms(rule, item).is_some()
                    || (self.state.is_timer_redrive(item.fire) && self.state.alerted.by(rule.id).is_some())
            };
            let (mut reminded, new): (Vec<&Owed>, Vec<&Owed>) = overdue.iter().copied().partition(was_notified);
            reminded.retain(|item| has_reminder && is_period(item));
            for event in [
                self.event(EventKind::Overdue, &new),
                self.event(EventKind::StillOverdue, &reminded),
            ]
            .into_iter()
            .flatten()
            {
                report.events.entry(rule.id).or_default().merge(event.into());
            }
        }
        if has_reminder {
            marks.reminded_ms = now_ms;
        }
        // A run or period stays marked as reported until it finishes, even while it is not overdue, so that another
        // delay does not raise a second alert.
        let reported = self
            .owed
            .iter()
            .filter(|(item, deadline_ms)| *deadline_ms <= now_ms || is_known(item));
        marks.set_reported(reported.map(|(item, _)| item.fire));
        report.marks.push((key, marks));
    }

    /// The first instant after `after_ms` at which there may be something new to report. A test clock that is being
    /// advanced stops at that instant, so that the report is made on time.
    pub fn next_report_ms(&self, after_ms: u64) -> Option<u64> {
        let reminder_ms = self.state.overdue.as_ref().map(|marks| marks.reminded_ms + REMINDER_MS);
        // A report being made at `after_ms` is not stored yet, so also include the reminder one day after it.
        let reminders = reminder_ms
            .into_iter()
            .chain([after_ms + REMINDER_MS])
            .filter(|_| self.overdue().any(is_period));
        let deadlines = self.owed.iter().map(|(_, deadline_ms)| *deadline_ms);
        deadlines.chain(reminders).filter(|at_ms| *at_ms > after_ms).min()
    }

    /// The time at which `rule` reported this item as a failure. `None` if it has not.
    fn failure_alerted_ms(&self, rule: &GroupRule, item: &Owed) -> Option<u64> {
        let after = rule.when.failed_after?;
        let alerted_ms = |outcome: &Outcome| {
            let was_alerted = match outcome.reason {
                Reason::Missed | Reason::Restored => true,
                Reason::Cancelled | Reason::Deleted | Reason::Updated => false,
                _ => outcome.verdict == Verdict::Failed && self.state.consecutive_failures().max(1) >= after,
            };
            was_alerted.then_some(outcome.at_ms)
        };
        let at_ms = match &item.cause {
            Cause::Parent { has_alerted: true, .. } => self.state.alerted.by(rule.id).map(|_| self.context.now_ms)?,
            Cause::Failed(outcome) | Cause::Retired(Some(outcome)) => alerted_ms(outcome)?,
            // A failed period that is being retried is no longer `Cause::Failed`, so look for its failure among the
            // task's outcomes.
            _ if is_period(item) => {
                let run = item.run(self.state);
                self.state
                    .outcomes
                    .iter()
                    .filter(|outcome| outcome.run() == run)
                    .find_map(alerted_ms)?
            }
            _ => return None,
        };
        let stored = self
            .context
            .directory
            .rules
            .get(&format!("{}/{}", rule.namespace, rule.name))?;
        (stored.created_ms <= at_ms).then_some(at_ms)
    }

    fn event(&self, kind: EventKind, items: &[&Owed]) -> Option<AlertEvent> {
        let (oldest, id, count) = (items.first()?, self.state.extract.id.as_ref()?, items.len() as u64);
        let (mut advice, definition) = (oldest.advice(id, self.state), self.task.map(|task| &task.definition));
        // The renderer would break the URL in this command to prevent link previews. Suggest `flow list` instead, which
        // shows the flow's name intact.
        if advice.command.contains("://") {
            advice.command = command(id.namespace(), "flow list", "", "");
        }
        let live = self.state.live.iter().find(|live| live.fire == oldest.fire);
        Some(AlertEvent {
            kind,
            at_ms: self.context.now_ms,
            task: id.id().to_owned(),
            timezone: definition
                .and_then(|definition| definition.timezone())
                .map(str::to_owned),
            target: definition.map_or_else(
                || "a deleted task".to_owned(),
                |definition| event::target(&definition.callback.url),
            ),
            run: Some(EventRun {
                id: oldest.run(self.state).id(id.key()),
                fire: FireKey {
                    due_ms: oldest.due_ms.min(oldest.fire.due_ms),
                    ..oldest.fire
                },
                attempts: live.map_or(0, |live| live.attempts),
                reason: oldest.cause.reason(),
            }),
            count,
            consecutive_failures: self.state.consecutive_failures(),
            elapsed_ms: Some(self.context.now_ms.saturating_sub(oldest.due_ms)),
            excerpt: format!(
                "{}: {}\nRun: {}",
                self.subject(items, count),
                advice.why,
                advice.command
            ),
            open_failures: 0,
            is_prominent: self.state.is_recurring()
                || definition.is_none_or(|definition| definition.callback.completion().is_some()),
        })
    }
}

fn is_period(item: &Owed) -> bool {
    item.fire.trigger.period().is_some()
}
