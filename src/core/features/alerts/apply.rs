//! Applies alert operations. This file raises events, and `apply/relay.rs` moves them towards a channel.

use std::sync::Arc;

use crate::apply::{Batch, View};
use crate::features::alerts::conditions::{self, Finding};
use crate::features::alerts::event;
use crate::features::alerts::message::{AlertEvent, EventDigest, EventKind, EventRun};
use crate::features::alerts::rows::{Outbox, OutboxId};
use crate::features::alerts::rule::Conditions;
use crate::features::alerts::rules::{GroupRule, RuleSet};
use crate::features::calendars::{CalendarCopy, running_out_warning};
use crate::flow::parts_of;
use crate::op::Reply;
use crate::op::alert::AlertOp;
use crate::reason::Reason;
use crate::task::{Alerted, FireKey, GONE, Lasting, Life, Outcome, RuleId, Task, TaskState, Verdict};
use xcron_types::id::TaskKey;
use xcron_types::language::Language;

mod incidents;
mod relay;
mod shared;
#[cfg(test)]
mod tests;

impl<V: View> Batch<'_, V> {
    pub(crate) fn alert(&mut self, op: &AlertOp) -> Result<Reply, V::Error> {
        let is_done = match op {
            AlertOp::SetRules { rules, replaces } => self.set_rules(rules, *replaces)?,
            AlertOp::Inspect(key, look) => self.inspect(*key, look.at_ms, |rule, state, created_ms| {
                rule.overdue(*key, state, *look, created_ms)
            })?,
            AlertOp::ReportOverdue(report) => self.report_overdue(report)?,
            AlertOp::ResolveExpired(row, seen) => self.resolve_expired(row, *seen)?,
            AlertOp::Shared(op) => self.relay_shared(op)?,
            AlertOp::EditRules { base, changed, removed } => self.edit_rules(*base, changed, removed)?,
            AlertOp::Close {
                mailbox,
                message,
                at_ms,
                ending,
            } => self.close_message(mailbox, *message, *at_ms, ending)?,
            AlertOp::Seal(outbox) => self.seal_events(*outbox)?,
            AlertOp::Collect(outbox, batch) => self.collect_events(*outbox, batch)?,
            AlertOp::Acknowledge(outbox, number) => self.acknowledge_events(*outbox, *number)?,
            AlertOp::Compose { mailbox, at_ms } => self.compose_message(mailbox, *at_ms)?,
            AlertOp::Sent {
                mailbox,
                message,
                at_ms,
            } => self.end_send(mailbox, *message, Ok(*at_ms))?,
            AlertOp::NotSent {
                mailbox,
                message,
                failure,
            } => self.end_send(mailbox, *message, Err(failure))?,
            AlertOp::Discard { row, version } => {
                self.alert_rules()?.version == *version && self.remove_row(row.clone())?
            }
        };
        Ok(if is_done { Reply::Done } else { Reply::Changed })
    }

    /// Queues alert events about a run's new outcome, for each alert rule that matches the task.
    pub(crate) fn raise_alerts(&mut self, key: TaskKey, outcome: &Outcome) -> Result<(), V::Error> {
        let is_eventful = |state: &&mut TaskState| !conditions::is_uneventful(state, outcome);
        let Some(state) = self.state_mut(key).filter(is_eventful) else {
            return Ok(());
        };
        if state.life == Life::Deleted {
            state.alerted = Alerted::default();
            return Ok(());
        }
        let is_repeat = state.is_timer_redrive(outcome.fire) && self.keeps_ledgers()?;
        let rules = self.alert_rules()?;
        let has_ended_task =
            self.is_tracking()? && outcome.http_status() == Some(GONE) && outcome.reason == Reason::Gone;
        let find = |rule: &GroupRule, state: &TaskState, created_ms| {
            // A rule that no longer matches the task must still report the recovery from an earlier alert.
            let mut when = if rule.matches(key, state) {
                rule.when
            } else {
                Conditions::default()
            };
            if (has_ended_task && state.is_recurring()) || matches!(outcome.reason, Reason::Missed | Reason::Restored) {
                // No further failures will follow to reach the rule's threshold, so alert on this one.
                when.failed_after = when.failed_after.map(|_| 1);
            }
            if is_repeat && state.alerted.by(rule.id).is_some() {
                when.failed_after = None;
            }
            conditions::at_outcome(&when, state.alerted.by(rule.id), state, outcome, created_ms)
        };
        let raised = self.raise(key, outcome, None, find)?;
        if let Some(state) = self.state_mut(key) {
            update_alert_marks(key, state, outcome, &rules, &raised);
        }
        Ok(())
    }

    /// Raises a recovery event when a failed run turns out to have succeeded, for each rule that reported the failure.
    pub(crate) fn raise_late_success(
        &mut self,
        key: TaskKey,
        failure: &Outcome,
        at_ms: u64,
        reason: Reason,
    ) -> Result<(), V::Error> {
        let find = |rule: &GroupRule, state: &TaskState, _| {
            // A later success may have cleared `state.alerted`, the record of which rules alerted. So also notify the
            // rules that report every failure, because they must have reported this one.
            let reports_every_failure =
                rule.when.failed_after == Some(1) && failure.verdict == Verdict::Failed && rule.matches(key, state);
            let was_notified = reports_every_failure || state.alerted.by(rule.id).is_some();
            Vec::from_iter(was_notified.then_some(Finding::at_once(EventKind::Recovered)))
        };
        let text = "This run has succeeded after all. Do not repeat it.";
        self.raise(
            key,
            &Outcome {
                reason,
                at_ms,
                ..*failure
            },
            Some(text),
            find,
        )?;
        if let Some(state) = self.state_mut(key).filter(|state| state.open_failures() == 0) {
            state
                .alerted
                .edit(|marks| marks.rules.retain(|_, lasting| !lasting.is_empty()));
        }
        Ok(())
    }

    /// Raises a failure event when a worker takes over a job that lost its heartbeat, because the work may be done
    /// twice. `silent` describes the lost job.
    pub(crate) fn raise_takeover(&mut self, key: TaskKey, silent: &Outcome) -> Result<(), V::Error> {
        let find = |rule: &GroupRule, state: &TaskState, _| {
            let is_wanted = rule.when.failed_after.is_some() && rule.matches(key, state);
            Vec::from_iter(is_wanted.then_some(Finding::at_once(EventKind::Failed)))
        };
        let text =
            "The job went silent, and another receiver has taken it over. Check that its work was not done twice.";
        self.raise(key, silent, Some(text), find).map(drop)
    }

    /// Raises a failure event saying that `count` periods have waited too long for a parent task, for each matching
    /// rule that reports failures.
    pub(crate) fn raise_overdue(&mut self, key: TaskKey, text: &str, count: u64, at_ms: u64) -> Result<(), V::Error> {
        let rules = self.alert_rules()?;
        let find = |rule: &GroupRule, state: &TaskState, _| {
            Vec::from_iter(rule.when.failed_after.filter(|_| rule.matches(key, state)))
        };
        let Some(((task, found), state)) = self.findings(key, &rules, find)?.zip(self.state_mut(key)) else {
            return Ok(());
        };
        let event = AlertEvent {
            count,
            excerpt: text.to_owned(),
            ..event::describe(Finding::at_once(EventKind::Failed), at_ms, &task, state, None)
        };
        // Remember which rules alerted, so that they report the recovery later.
        state.alerted.edit(|marks| {
            for (rule, _) in &found {
                marks.rules.entry(*rule).or_default();
            }
        });
        self.add_events(
            task.id.namespace(),
            found.into_iter().map(|(rule, _)| (rule, event.clone())).collect(),
        )
    }

    /// Queues an alert event about `outcome` for each met condition that `find` returns for a rule, and returns the
    /// rule and kind of each event. The event quotes `text`, or else the receiver's response.
    fn raise(
        &mut self,
        key: TaskKey,
        outcome: &Outcome,
        text: Option<&str>,
        find: impl Fn(&GroupRule, &TaskState, u64) -> Vec<Finding>,
    ) -> Result<Vec<(RuleId, EventKind)>, V::Error> {
        let rules = self.alert_rules()?;
        let Some((task, mut found)) = self.findings(key, &rules, find)? else {
            return Ok(Vec::new());
        };
        found.retain(|(_, finding)| {
            finding.kind != EventKind::Lost || !conditions::is_by_policy(outcome, &task.definition)
        });
        let detail = self.detail(key, outcome.fire, outcome.attempts)?;
        let excerpt = text
            .map(str::to_owned)
            .or(detail.as_ref().map(event::excerpt))
            .unwrap_or_default();
        let excerpt = match (outcome.fire.trigger.period(), outcome.count) {
            (Some(run), count) if outcome.reason == Reason::Restored => format!(
                "Periods in doubt: {count}, from {} on. They may be done already: check before you retry.",
                run.label()
            ),
            (Some(run), 1) => format!("Period {}. {excerpt}", run.label()).trim_end().to_owned(),
            (Some(run), count) => format!("{count} periods, from {} on.", run.label()),
            (None, _) => match self.state_mut(key).and_then(|state| state.timer_key(&task.definition)) {
                Some(timer) if self.keeps_ledgers()? => format!("Timer {timer}. {excerpt}").trim_end().to_owned(),
                _ => excerpt,
            },
        };
        let note = self
            .state_mut(key)
            .and_then(|state| state.ledger.as_ref()?.review_note(outcome));
        let excerpt = note.map(|note| format!("{excerpt} {note}")).unwrap_or(excerpt);
        let run = EventRun {
            id: outcome.run().id(key),
            fire: outcome.fire,
            attempts: outcome.attempts,
            reason: Some(outcome.reason),
        };
        let mut events = Vec::new();
        for &(rule, finding) in &found {
            let Some(state) = self.state_mut(key) else { break };
            let is_counted = matches!(finding.kind, EventKind::Skipped | EventKind::Lost)
                || (finding.kind == EventKind::Failed && outcome.fire.trigger.period().is_some());
            let event = AlertEvent {
                count: if is_counted { outcome.count } else { 1 },
                excerpt: excerpt.clone(),
                ..event::describe(finding, outcome.at_ms, &task, state, Some(run))
            };
            events.push((rule, event));
        }
        self.add_events(task.id.namespace(), events)?;
        Ok(found.into_iter().map(|(rule, finding)| (rule, finding.kind)).collect())
    }

    /// Raises one calendar expiry event for each rule that matches any of `tasks`.
    pub(crate) fn warn_of_expiry(
        &mut self,
        copy: &CalendarCopy,
        tasks: &[TaskKey],
        at_ms: u64,
    ) -> Result<(), V::Error> {
        let mut rules = RuleSet::clone(&*self.alert_rules()?);
        // Replicas of different releases store the same text here: `CalendarOp::Warn` is logged only for a calendar
        // with `valid_until`, whose warning has never changed.
        let warning = running_out_warning(parts_of(&copy.key).1, &copy.calendar.days, at_ms, Language::English);
        for key in tasks {
            self.touch(*key)?;
            let find = |rule: &GroupRule, state: &TaskState, _| Vec::from_iter(rule.matches(*key, state).then_some(()));
            let Some((task, found)) = self.findings(*key, &rules, find)? else {
                continue;
            };
            for (rule, ()) in found {
                let Some(state) = self.state_mut(*key) else { break };
                let event = AlertEvent {
                    excerpt: warning.clone().unwrap_or_default(),
                    ..event::describe(Finding::at_once(EventKind::CalendarExpires), at_ms, &task, state, None)
                };
                self.add_event(rule, event)?;
                rules.rules.retain(|other| other.id != rule);
            }
        }
        Ok(())
    }

    /// Returns the alert rules as this Raft group stores them. They are decoded only once for each batch of log
    /// entries.
    fn alert_rules(&mut self) -> Result<Arc<RuleSet>, V::Error> {
        if let Some(rules) = &self.alert_rules {
            return Ok(rules.clone());
        }
        let rules = self.row(&RuleSet::row(self.view.home()))?.unwrap_or_default();
        Ok(self.alert_rules.insert(Arc::new(rules)).clone())
    }

    fn set_rules(&mut self, rules: &RuleSet, replaces: Option<u64>) -> Result<bool, V::Error> {
        let version = self.alert_rules()?.version;
        if rules.version <= version && replaces != Some(version) {
            return Ok(false);
        }
        self.alert_rules = None;
        self.put_row(RuleSet::row(self.view.home()), rules)?;
        Ok(true)
    }

    fn edit_rules(&mut self, base: u64, changed: &RuleSet, removed: &[RuleId]) -> Result<bool, V::Error> {
        let (copy, mut new) = (self.alert_rules()?, changed.clone());
        new.rules.extend(
            copy.rules
                .iter()
                .filter(|rule| changed.get(rule.id).is_none() && !removed.contains(&rule.id))
                .cloned(),
        );
        new.rules.sort_by_key(|rule| rule.id);
        Ok(copy.version == base && self.set_rules(&new, None)?)
    }

    /// Raises an event for each time-based condition that `find` returns for a rule.
    fn inspect(
        &mut self,
        key: TaskKey,
        at_ms: u64,
        find: impl Fn(&GroupRule, &TaskState, u64) -> Vec<(Lasting, u64)>,
    ) -> Result<bool, V::Error> {
        self.touch(key)?;
        let rules = self.alert_rules()?;
        let Some((task, found)) = self.findings(key, &rules, find)? else {
            return Ok(false);
        };
        let (is_any, mut events) = (!found.is_empty(), Vec::new());
        for (rule, (overdue, elapsed_ms)) in found {
            let Some(state) = self.state_mut(key) else { break };
            let run = overdue.fire().map(|fire| open_run(key, state, fire));
            let event = event::describe(Finding::lasting(overdue, elapsed_ms), at_ms, &task, state, run);
            // Forget the alerts recorded for runs that are no longer pending, for example because a client moved the
            // due time.
            let is_current = |mark: &Lasting| mark.fire().is_none_or(|fire| conditions::is_open(state, fire));
            let marks = state.alerted.by(rule).into_iter().flatten().copied();
            let marks = marks.filter(is_current).chain([overdue]).collect();
            state.alerted.edit(|all| drop(all.rules.insert(rule, marks)));
            events.push((rule, event));
        }
        self.add_events(task.id.namespace(), events)?;
        Ok(is_any)
    }

    /// Calls `find` for each rule, and returns the task's definition with all results. Returns `None`, without reading
    /// the definition, if no rule finds anything.
    #[expect(clippy::type_complexity, reason = "it is taken apart at once")]
    fn findings<F>(
        &self,
        key: TaskKey,
        rules: &RuleSet,
        find: impl Fn(&GroupRule, &TaskState, u64) -> Vec<F>,
    ) -> Result<Option<(Task, Vec<(RuleId, F)>)>, V::Error> {
        let Some(state) = self.touched.get(&key).and_then(|touched| touched.after.as_ref()) else {
            return Ok(None);
        };
        let Some(first) = rules.rules.iter().position(|rule| !find(rule, state, 0).is_empty()) else {
            return Ok(None);
        };
        let task = self.definition(key)?;
        Ok(task.map(|task| {
            let of_rule = |rule: &GroupRule| std::iter::repeat(rule.id).zip(find(rule, state, task.created_ms));
            let found = rules.rules[first..].iter().flat_map(of_rule).collect();
            (task, found)
        }))
    }

    fn add_event(&mut self, rule: RuleId, mut event: AlertEvent) -> Result<(), V::Error> {
        if !self.is_tracking()? {
            (event.open_failures, event.is_prominent) = (0, false);
        }
        self.add_digest(rule, event.into())
    }

    /// Puts events into a rule's outbox, where they wait to be forwarded to the Raft group that sends the alerts. Does
    /// nothing if the rule was deleted.
    pub(crate) fn add_digest(&mut self, rule: RuleId, events: EventDigest) -> Result<(), V::Error> {
        if self.alert_rules()?.get(rule).is_none() {
            return Ok(());
        }
        let source = self.view.home();
        let row = OutboxId { rule, source }.row();
        let mut outbox: Outbox = self.row(&row)?.unwrap_or_default();
        outbox.open.merge(events);
        self.put_row(row, &outbox)
    }
}

fn open_run(key: TaskKey, state: &TaskState, fire: FireKey) -> EventRun {
    let live = state.live.iter().find(|live| live.fire == fire);
    EventRun {
        id: state.run(fire).id(key),
        fire,
        attempts: live.map_or(0, |live| live.attempts),
        reason: None,
    }
}

/// Updates the task's record of which rules have alerted, after `outcome` has raised the events in `raised`.
fn update_alert_marks(
    key: TaskKey,
    state: &mut TaskState,
    outcome: &Outcome,
    rules: &RuleSet,
    raised: &[(RuleId, EventKind)],
) {
    let is_success = outcome.verdict == Verdict::Delivered;
    let counts_time = |rule: &GroupRule| rule.when.no_success_for_ms.is_some() && rule.matches(key, state);
    let is_timed = !is_success && state.is_recurring() && rules.rules.iter().any(counts_time);
    let since_ms = is_timed.then(|| conditions::no_success_since_ms(state));
    state.alerted.edit(|marks| {
        marks.no_success_since_ms = since_ms;
        marks.rules.retain(|rule, _| rules.get(*rule).is_some());
        for reported in marks.rules.values_mut() {
            reported.retain(|mark| mark.fire().map_or(!is_success, |fire| fire != outcome.fire));
        }
        for (rule, kind) in raised {
            if *kind == EventKind::Recovered {
                marks.rules.remove(rule);
            } else {
                marks.rules.entry(*rule).or_default();
            }
        }
    });
}
