//! Applies alert operations. This file raises events, and `apply/relay.rs` moves them towards a channel.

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
mod rules;
mod shared;
#[cfg(test)]
mod tests;

impl<V: View> Batch<'_, V> {
    /// Applies an alert operation from the Raft log.
    ///
    /// Events start in an *outbox* of the Raft group that raised them. `Seal` turns them into a batch, `Collect` copies
    /// that to a *mailbox* for each channel, and `Acknowledge` removes it from the outbox. `Compose` then turns a
    /// mailbox's events into a message.
    ///
    /// [`Reply::Changed`] means that the operation had no effect, because the stored state has changed since the leader
    /// proposed it.
    pub(crate) fn alert(&mut self, op: &AlertOp) -> Result<Reply, V::Error> {
        let is_applied = match op {
            AlertOp::SetRules { rules, replaces } => self.set_rules(rules, *replaces)?,
            AlertOp::Inspect(key, check) => {
                self.raise_time_based_alerts(*key, check.at_ms, |rule, state, created_ms| {
                    rule.overdue(*key, state, *check, created_ms)
                })?
            }
            AlertOp::ReportOverdue(report) => self.report_overdue(report)?,
            AlertOp::ResolveExpired(row, seen_count) => self.resolve_failures_of_expired_tasks(row, *seen_count)?,
            AlertOp::Shared(op) => self.apply_shared_outbox_or_incident_op(op)?,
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
            } => self.record_send_result(mailbox, *message, Ok(*at_ms))?,
            AlertOp::NotSent {
                mailbox,
                message,
                failure,
            } => self.record_send_result(mailbox, *message, Err(failure))?,
            AlertOp::Discard { row, version } => {
                self.alert_rules()?.version == *version && self.remove_row(row.clone())?
            }
        };

        Ok(if is_applied { Reply::Done } else { Reply::Changed })
    }

    /// Queues alert events about a run's new outcome, for each alert rule that matches the task.
    pub(crate) fn raise_alerts(&mut self, key: TaskKey, outcome: &Outcome) -> Result<(), V::Error> {
        let Some(state) = self.state_mut(key) else {
            return Ok(());
        };
        if conditions::is_uneventful(state, outcome) {
            return Ok(());
        }
        if state.life == Life::Deleted {
            state.alerted = Alerted::default();
            return Ok(());
        }

        // Replicas must raise identical events, so the special cases for SDK timers and for HTTP 410 apply only once
        // every replica's release has them.
        let is_sdk_timer_retry = state.is_timer_redrive(outcome.fire) && self.all_replicas_know_sdk_timers()?;
        let rules = self.alert_rules()?;
        let must_report_http_410 = self.must_report_http_410(outcome)?;

        let met_conditions = |rule: &GroupRule, state: &TaskState, task_created_ms| {
            // A rule that no longer matches the task must still report the recovery from an earlier alert.
            let mut alert_on = if rule.matches(key, state) {
                rule.when
            } else {
                Conditions::default()
            };
            let earlier_alerts = state.alerted.by(rule.id);

            if is_sdk_timer_retry && earlier_alerts.is_some() {
                // An SDK retries its timer until it succeeds, so only the first failure is worth an alert.
                alert_on.failed_after = None;
            } else if alert_on.failed_after.is_some()
                && bypasses_failure_threshold(outcome, state, must_report_http_410)
            {
                alert_on.failed_after = Some(1);
            }

            conditions::at_outcome(&alert_on, earlier_alerts, state, outcome, task_created_ms)
        };
        let raised = self.raise_events(key, outcome, ExcerptSource::ReceiverResponse, met_conditions)?;

        if let Some(state) = self.state_mut(key) {
            update_alerted_rules(key, state, outcome, &rules, &raised);
        }
        Ok(())
    }

    /// Whether alerts may treat an SDK's transactional timers specially. Replicas must raise identical events, and
    /// only the releases that keep ledgers recognise these timers.
    fn all_replicas_know_sdk_timers(&mut self) -> Result<bool, V::Error> {
        self.replicas_are_newer_than_0_3()
    }

    /// Whether the receiver has responded 410 Gone, and every replica alerts on that at once. Replicas must raise
    /// identical events, and only the releases that track runs have this alert.
    fn must_report_http_410(&mut self, outcome: &Outcome) -> Result<bool, V::Error> {
        Ok(self.is_tracking()? && outcome.http_status() == Some(GONE) && outcome.reason == Reason::Gone)
    }

    /// Raises a recovery event when a failed run turns out to have succeeded, for each rule that reported the failure.
    pub(crate) fn raise_late_success(
        &mut self,
        key: TaskKey,
        failure: &Outcome,
        at_ms: u64,
        reason: Reason,
    ) -> Result<(), V::Error> {
        // The copied verdict is outdated, but events do not include it.
        let success = Outcome {
            reason,
            at_ms,
            ..*failure
        };
        let text = "This run has succeeded after all. Do not repeat it.";

        self.raise_events(key, &success, ExcerptSource::Text(text), |rule, state, _| {
            // A later success may have cleared `state.alerted`, the record of which rules alerted. So also notify the
            // rules that report every failure, because they must have reported this one.
            let reports_every_failure =
                rule.when.failed_after == Some(1) && failure.verdict == Verdict::Failed && rule.matches(key, state);
            let was_notified = reports_every_failure || state.alerted.by(rule.id).is_some();
            if was_notified {
                vec![Finding::at_once(EventKind::Recovered)]
            } else {
                Vec::new()
            }
        })?;

        if let Some(state) = self.state_mut(key)
            && state.open_failures() == 0
        {
            forget_failure_alerts(state);
        }
        Ok(())
    }

    /// Raises a failure event when a worker takes over a job that lost its heartbeat, because the work may be done
    /// twice. `silent` describes the lost job.
    pub(crate) fn raise_takeover(&mut self, key: TaskKey, silent: &Outcome) -> Result<(), V::Error> {
        let text =
            "The job went silent, and another receiver has taken it over. Check that its work was not done twice.";

        self.raise_events(key, silent, ExcerptSource::Text(text), |rule, state, _| {
            failure_finding(rule, key, state)
        })?;
        Ok(())
    }

    /// Alerts that `count` periods have waited too long for a parent task. Such a wait counts as a failure, so each
    /// rule that reports the task's failures gets one event, which quotes `text`.
    pub(crate) fn raise_overdue(&mut self, key: TaskKey, text: &str, count: u64, at_ms: u64) -> Result<(), V::Error> {
        let rules = self.alert_rules()?;
        let matched = self.evaluate_alert_rules(key, &rules, |rule, state, _| failure_finding(rule, key, state))?;
        let Some(TaskFindings { task, findings }) = matched else {
            return Ok(());
        };
        let Some(state) = self.state_mut(key) else {
            return Ok(());
        };

        // All rules get the same event, which is about no single run.
        let failure = Finding::at_once(EventKind::Failed);
        let run = None;
        let event = AlertEvent {
            count,
            excerpt: text.to_owned(),
            ..event::describe(failure, at_ms, &task, state, run)
        };

        // Remember which rules alerted, so that they report the recovery later.
        state.alerted.edit(|marks| {
            for (rule, _) in &findings {
                marks.rules.entry(*rule).or_default();
            }
        });

        let events = findings.into_iter().map(|(rule, _)| (rule, event.clone())).collect();
        self.add_events(task.id.namespace(), events)
    }

    /// Queues an alert event about `outcome` for each met condition that `find` returns for a rule, and returns the
    /// rule and kind of each event.
    ///
    /// `find` gets a rule, the task's state and the task's creation time.
    ///
    /// `excerpt_source` says where the events' text comes from.
    fn raise_events(
        &mut self,
        key: TaskKey,
        outcome: &Outcome,
        excerpt_source: ExcerptSource<'_>,
        find: impl Fn(&GroupRule, &TaskState, u64) -> Vec<Finding>,
    ) -> Result<Vec<(RuleId, EventKind)>, V::Error> {
        let rules = self.alert_rules()?;
        let Some(TaskFindings { task, mut findings }) = self.evaluate_alert_rules(key, &rules, find)? else {
            return Ok(Vec::new());
        };

        // `Lost` reports a run that was dropped against the user's wishes, so it excludes skips that the task's own
        // policy asks for. `Skipped` reports those too.
        if conditions::is_by_policy(outcome, &task.definition) {
            findings.retain(|(_, finding)| finding.kind != EventKind::Lost);
        }

        let excerpt = self.event_excerpt(key, &task, outcome, excerpt_source)?;
        let run = EventRun {
            id: outcome.run().id(key),
            fire: outcome.fire,
            attempts: outcome.attempts,
            reason: Some(outcome.reason),
        };

        let mut events = Vec::new();
        for &(rule, finding) in &findings {
            let Some(state) = self.state_mut(key) else { break };
            // One outcome can stand for several skipped runs or failed periods.
            let count = match finding.kind {
                EventKind::Skipped | EventKind::Lost => outcome.count,
                EventKind::Failed if outcome.fire.trigger.period().is_some() => outcome.count,
                _ => 1,
            };
            let event = AlertEvent {
                count,
                excerpt: excerpt.clone(),
                ..event::describe(finding, outcome.at_ms, &task, state, Some(run))
            };
            events.push((rule, event));
        }
        self.add_events(task.id.namespace(), events)?;

        let raised = findings.into_iter().map(|(rule, finding)| (rule, finding.kind));
        Ok(raised.collect())
    }

    /// Builds the text of an alert event about `outcome`, taking its main part from `source`.
    ///
    /// The text begins with the run's period or, for a timer that an SDK has created, with the application's key. For
    /// example: `Timer order-7. Out of stock`. The key is left out until every replica's release adds it, because
    /// replicas must store identical text.
    fn event_excerpt(
        &mut self,
        key: TaskKey,
        task: &Task,
        outcome: &Outcome,
        source: ExcerptSource<'_>,
    ) -> Result<String, V::Error> {
        let detail = self.detail(key, outcome.fire, outcome.attempts)?;
        let mut excerpt = match source {
            ExcerptSource::Text(text) => text.to_owned(),
            ExcerptSource::ReceiverResponse => detail.as_ref().map(event::excerpt).unwrap_or_default(),
        };

        if let Some(period) = outcome.fire.trigger.period() {
            excerpt = period_excerpt(&period.label(), outcome, &excerpt);
        } else if let Some(state) = self.state_mut(key)
            && let Some(timer) = state.timer_key(&task.definition)
            && self.all_replicas_know_sdk_timers()?
        {
            excerpt = format!("Timer {timer}. {excerpt}");
            excerpt.truncate(excerpt.trim_end().len());
        }

        // If the period was marked as missed or in doubt without an attempt, say why.
        if let Some(state) = self.state_mut(key)
            && let Some(ledger) = &state.ledger
            && let Some(note) = ledger.review_note(outcome)
        {
            excerpt = format!("{excerpt} {note}");
        }
        Ok(excerpt)
    }

    /// Raises one calendar expiry event for each rule that matches any of `tasks`.
    ///
    /// The event names the first task that the rule matches. `copy` is this group's copy of the expiring calendar.
    pub(crate) fn warn_of_expiry(
        &mut self,
        copy: &CalendarCopy,
        tasks: &[TaskKey],
        at_ms: u64,
    ) -> Result<(), V::Error> {
        let mut unwarned_rules = RuleSet::clone(&*self.alert_rules()?);

        // Replicas must store identical text. They do, because this alert is raised only for a calendar with
        // `valid_until`, and every release words that warning alike.
        let (_, name) = parts_of(&copy.key);
        let warning = running_out_warning(name, &copy.calendar.days, at_ms, Language::English);

        for &key in tasks {
            self.load_task_for_alerts(key)?;
            let matched = self.evaluate_alert_rules(key, &unwarned_rules, |rule, state, _| {
                finding_if(rule.matches(key, state), EventKind::CalendarExpires)
            })?;
            let Some(TaskFindings { task, findings }) = matched else {
                continue;
            };

            for (rule, finding) in findings {
                let Some(state) = self.state_mut(key) else { break };
                let event = AlertEvent {
                    excerpt: warning.clone().unwrap_or_default(),
                    ..event::describe(finding, at_ms, &task, state, None)
                };
                self.add_event(rule, event)?;
                unwarned_rules.rules.retain(|other| other.id != rule);
            }
        }
        Ok(())
    }

    /// Raises an event for each time-based condition ([`Lasting`]), such as a late run, that `find` returns for a rule.
    /// Returns whether there was any.
    ///
    /// `find` gets a rule, the task's state and the task's creation time, and returns each condition with its duration.
    fn raise_time_based_alerts(
        &mut self,
        key: TaskKey,
        at_ms: u64,
        find: impl Fn(&GroupRule, &TaskState, u64) -> Vec<(Lasting, u64)>,
    ) -> Result<bool, V::Error> {
        self.load_task_for_alerts(key)?;
        let rules = self.alert_rules()?;
        let Some(TaskFindings { task, findings }) = self.evaluate_alert_rules(key, &rules, find)? else {
            return Ok(false);
        };
        let has_findings = !findings.is_empty();

        let mut events = Vec::new();
        for (rule, (condition, elapsed_ms)) in findings {
            let Some(state) = self.state_mut(key) else { break };
            let run = condition.fire().map(|fire| unfinished_run(key, state, fire));
            let finding = Finding::lasting(condition, elapsed_ms);

            events.push((rule, event::describe(finding, at_ms, &task, state, run)));
            mark_reported(state, rule, condition);
        }

        self.add_events(task.id.namespace(), events)?;
        Ok(has_findings)
    }

    /// Reads the task's state into this batch, which [`Self::evaluate_alert_rules`] requires.
    fn load_task_for_alerts(&mut self, key: TaskKey) -> Result<(), V::Error> {
        self.load_task(key)?;
        Ok(())
    }

    /// Collects the conditions that a task meets under each rule. `None` means that there is nothing to report.
    ///
    /// `find` gets a rule, the task's state and the task's creation time. Given the time 0, it must find everything
    /// that it would with the real time, and may find more.
    fn evaluate_alert_rules<F>(
        &self,
        key: TaskKey,
        rules: &RuleSet,
        find: impl Fn(&GroupRule, &TaskState, u64) -> Vec<F>,
    ) -> Result<Option<TaskFindings<F>>, V::Error> {
        let current_state = self.loaded_tasks.get(&key).and_then(|task| task.state.as_ref());
        let Some(state) = current_state else {
            return Ok(None);
        };

        // The creation time costs a read of the definition, so first rule out most tasks with the time 0.
        let Some(first_match) = rules.rules.iter().position(|rule| !find(rule, state, 0).is_empty()) else {
            return Ok(None);
        };
        let Some(task) = self.definition(key)? else {
            return Ok(None);
        };

        let mut findings = Vec::new();
        for rule in &rules.rules[first_match..] {
            for finding in find(rule, state, task.created_ms) {
                findings.push((rule.id, finding));
            }
        }
        Ok(Some(TaskFindings { task, findings }))
    }

    fn add_event(&mut self, rule: RuleId, mut event: AlertEvent) -> Result<(), V::Error> {
        // Until the group tracks runs, a replica of release 0.2.0 may exist, which does not store these fields.
        if !self.is_tracking()? {
            event.open_failures = 0;
            event.is_prominent = false;
        }

        self.add_to_outbox(rule, event.into())
    }

    /// Puts events into a rule's outbox, where they wait to be forwarded to the Raft group that sends the alerts. Does
    /// nothing if the rule was deleted.
    pub(crate) fn add_to_outbox(&mut self, rule: RuleId, events: EventDigest) -> Result<(), V::Error> {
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

/// The source of the text that an event quotes.
#[derive(Clone, Copy)]
enum ExcerptSource<'t> {
    ReceiverResponse,
    Text(&'t str),
}

/// Whether a failure alerts even if the rule asks for several in a row, because further failures might never follow.
fn bypasses_failure_threshold(outcome: &Outcome, state: &TaskState, is_receiver_gone: bool) -> bool {
    let has_ended_schedule = is_receiver_gone && state.is_recurring();
    let is_unattempted_period = matches!(outcome.reason, Reason::Missed | Reason::Restored);
    has_ended_schedule || is_unattempted_period
}

fn unfinished_run(key: TaskKey, state: &TaskState, fire: FireKey) -> EventRun {
    let live = state.live.iter().find(|live| live.fire == fire);
    EventRun {
        id: state.run(fire).id(key),
        fire,
        attempts: live.map_or(0, |live| live.attempts),
        reason: None,
    }
}

/// Updates the task's record of which rules have alerted, after `outcome` has raised the events in `raised`.
///
/// For each such rule, the record lists the ongoing conditions ([`Lasting`]) that it has reported, such as a late run,
/// so that none is reported twice.
fn update_alerted_rules(
    key: TaskKey,
    state: &mut TaskState,
    outcome: &Outcome,
    rules: &RuleSet,
    raised: &[(RuleId, EventKind)],
) {
    let is_success = outcome.verdict == Verdict::Delivered;

    // Later outcomes evict the last success from the state, so save its time if a rule will need it.
    let awaits_success = |rule: &GroupRule| rule.when.no_success_for_ms.is_some() && rule.matches(key, state);
    let no_success_since_ms = if !is_success && state.is_recurring() && rules.rules.iter().any(awaits_success) {
        Some(conditions::no_success_since_ms(state))
    } else {
        None
    };

    state.alerted.edit(|record| {
        record.no_success_since_ms = no_success_since_ms;

        // Forget deleted rules, and the conditions that this outcome ends.
        record.rules.retain(|rule, _| rules.get(*rule).is_some());
        for reported in record.rules.values_mut() {
            reported.retain(|condition| match condition {
                Lasting::Late(fire) | Lasting::Running(fire) => *fire != outcome.fire,
                Lasting::NoSuccess => !is_success,
            });
        }

        // A rule stays on record from its first alert until it has reported the recovery.
        for (rule, kind) in raised {
            if *kind == EventKind::Recovered {
                record.rules.remove(rule);
            } else {
                record.rules.entry(*rule).or_default();
            }
        }
    });
}

/// Forgets the rules that have alerted for this task, except those that reported a time-based condition, such as a late
/// run. Those have yet to report the recovery.
fn forget_failure_alerts(state: &mut TaskState) {
    state
        .alerted
        .edit(|record| record.rules.retain(|_, time_based| !time_based.is_empty()));
}

/// Records that `rule` has reported `condition`, so that it does not report it again.
fn mark_reported(state: &mut TaskState, rule: RuleId, condition: Lasting) {
    // Forget the runs that are no longer pending, for example because a client moved the due time.
    let mut reported = state.alerted.by(rule).unwrap_or_default().to_vec();
    reported.retain(|earlier| earlier.fire().is_none_or(|fire| conditions::is_open(state, fire)));
    reported.push(condition);

    state.alerted.edit(|marks| {
        marks.rules.insert(rule, reported);
    });
}

/// The conditions that a task meets, each with its rule.
struct TaskFindings<F> {
    task: Task,
    findings: Vec<(RuleId, F)>,
}

fn finding_if(is_met: bool, kind: EventKind) -> Vec<Finding> {
    if is_met {
        vec![Finding::at_once(kind)]
    } else {
        Vec::new()
    }
}

/// A failure, if `rule` reports this task's failures at any threshold.
fn failure_finding(rule: &GroupRule, key: TaskKey, state: &TaskState) -> Vec<Finding> {
    let reports_failures = rule.when.failed_after.is_some() && rule.matches(key, state);
    finding_if(reports_failures, EventKind::Failed)
}

/// Describes the periods of `outcome`, the first of which has this `label`.
fn period_excerpt(label: &str, outcome: &Outcome, response: &str) -> String {
    let count = outcome.count;
    if outcome.reason == Reason::Restored {
        format!("Periods in doubt: {count}, from {label} on. They may be done already: check before you retry.")
    } else if count == 1 {
        format!("Period {label}. {response}").trim_end().to_owned()
    } else {
        format!("{count} periods, from {label} on.")
    }
}
