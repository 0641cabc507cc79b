//! Applies alert operations. This file raises events, and `apply/relay.rs` moves them towards a channel.

use crate::apply::{Batch, View};
use crate::auxiliary::AuxKey;
use crate::features::alerts::apply::alerted::{
    forget_failure_alerts, mark_alerted, mark_reported, update_alerted_rules,
};
use crate::features::alerts::conditions::{self, Finding, Look};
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

mod alerted;
mod incidents;
mod relay;
mod rules;
mod shared;
#[cfg(test)]
mod tests;

impl<V: View> Batch<'_, V> {
    /// Applies an alert operation from the Raft log.
    ///
    /// An alert event waits in an outbox of the Raft group that raised it. It is then forwarded to a mailbox for each
    /// channel of its rule, and there becomes part of a message.
    ///
    /// [`Reply::Changed`] means that the operation had no effect, because the stored state has changed since the leader
    /// proposed it.
    pub(crate) fn alert(&mut self, op: &AlertOp) -> Result<Reply, V::Error> {
        let is_applied = match op {
            // Update this group's copy of the rules.
            AlertOp::SetRules { rules, replaces } => self.set_rules(rules, *replaces)?,
            AlertOp::EditRules { base, changed, removed } => self.edit_rules(*base, changed, removed)?,

            // Raise events.
            AlertOp::Inspect(key, check) => self.check_time_limits(*key, *check)?,
            AlertOp::ReportOverdue(report) => self.report_overdue(report)?,

            // Forward events from an outbox to the mailboxes.
            AlertOp::Seal(outbox) => self.seal_events(*outbox)?,
            AlertOp::Collect(outbox, batch) => self.collect_events(*outbox, batch)?,
            AlertOp::Acknowledge(outbox, number) => self.acknowledge_events(*outbox, *number)?,
            AlertOp::Shared(op) => self.apply_shared_outbox_or_incident_op(op)?,

            // Build a message, and record the attempts to send it.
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
            AlertOp::Close {
                mailbox,
                message,
                at_ms,
                ending,
            } => self.close_message(mailbox, *message, *at_ms, ending)?,

            // Clean up.
            AlertOp::ResolveExpired(row, seen_count) => self.resolve_failures_of_expired_tasks(row, *seen_count)?,
            AlertOp::Discard { row, version } => self.discard_unused_alert_row(row, *version)?,
        };

        Ok(if is_applied { Reply::Done } else { Reply::Changed })
    }

    /// Raises an event for each rule's time limit that the task exceeds, such as the limit for a late start. Returns
    /// whether there was any.
    fn check_time_limits(&mut self, key: TaskKey, check: Look) -> Result<bool, V::Error> {
        self.raise_time_based_alerts(key, check.at_ms, |rule, state, created_ms| {
            rule.overdue(key, state, check, created_ms)
        })
    }

    /// Removes a row that no rule needed when the rules had `rules_version`. Returns false if the row does not exist,
    /// or if the rules have changed since and so may need it again.
    fn discard_unused_alert_row(&mut self, row: &AuxKey, rules_version: u64) -> Result<bool, V::Error> {
        if self.alert_rules()?.version != rules_version {
            return Ok(false);
        }
        self.remove_row(row.clone())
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
            // A deleted task will never report a recovery, so forget its earlier alerts.
            state.alerted = Alerted::default();
            return Ok(());
        }

        // Replicas must raise identical events, so the special cases for SDK timers and for HTTP 410 apply only once
        // every replica's release has them.
        let is_sdk_timer_retry = state.is_timer_redrive(outcome.fire) && self.all_replicas_know_sdk_timers()?;
        let rules = self.alert_rules()?;
        let must_report_http_410 = self.must_report_http_410(outcome)?;

        let met_conditions = |rule: &GroupRule, state: &TaskState, task_created_ms| {
            let alert_on = effective_conditions(rule, key, state, outcome, is_sdk_timer_retry, must_report_http_410);
            let already_reported = state.alerted.by(rule.id);
            conditions::at_outcome(&alert_on, already_reported, state, outcome, task_created_ms)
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
        // `success.verdict` stays that of the failure, which is harmless because events do not include the verdict.
        let success = Outcome {
            reason,
            at_ms,
            ..*failure
        };
        let text = "This run has succeeded after all. Do not repeat it.";

        self.raise_events(key, &success, ExcerptSource::Text(text), |rule, state, _| {
            finding_if(has_reported_failure(rule, key, state, failure), EventKind::Recovered)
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

    /// Raises a failure event because `count` of the task's periods have waited too long for a task that they depend
    /// on. Each rule that reports the task's failures gets the event, which quotes `text`.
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
        mark_alerted(state, findings.iter().map(|(rule, _)| *rule));

        let events = findings.into_iter().map(|(rule, _)| (rule, event.clone())).collect();
        self.add_events(task.id.namespace(), events)
    }

    /// Queues an alert event about `outcome` for each condition that the task meets under each rule. Returns the rule
    /// and the kind of each event.
    ///
    /// `met_conditions` evaluates one rule, given the task's state and creation time.
    fn raise_events(
        &mut self,
        key: TaskKey,
        outcome: &Outcome,
        excerpt_source: ExcerptSource<'_>,
        met_conditions: impl Fn(&GroupRule, &TaskState, u64) -> Vec<Finding>,
    ) -> Result<Vec<(RuleId, EventKind)>, V::Error> {
        let rules = self.alert_rules()?;
        let Some(TaskFindings { task, mut findings }) = self.evaluate_alert_rules(key, &rules, met_conditions)? else {
            return Ok(Vec::new());
        };

        // A run does not count as lost if the task's own misfire or overlap policy asked to skip it.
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
            let event = AlertEvent {
                count: runs_covered(finding.kind, outcome),
                excerpt: excerpt.clone(),
                ..event::describe(finding, outcome.at_ms, &task, state, Some(run))
            };
            events.push((rule, event));
        }
        self.add_events(task.id.namespace(), events)?;

        let raised = findings.into_iter().map(|(rule, finding)| (rule, finding.kind));
        Ok(raised.collect())
    }

    /// Builds the text of an alert event about `outcome`. `source` provides the main part, and a prefix names the run's
    /// period or SDK timer, if it has one. For example: `Timer order-7. Out of stock`.
    fn event_excerpt(
        &mut self,
        key: TaskKey,
        task: &Task,
        outcome: &Outcome,
        source: ExcerptSource<'_>,
    ) -> Result<String, V::Error> {
        let last_attempt = self.detail(key, outcome.fire, outcome.attempts)?;
        let mut excerpt = match source {
            ExcerptSource::Text(text) => text.to_owned(),
            ExcerptSource::ReceiverResponse => last_attempt.as_ref().map(event::excerpt).unwrap_or_default(),
        };

        // Replicas must store identical text, so a timer is named only once every replica's release does that.
        if let Some(period) = outcome.fire.trigger.period() {
            excerpt = period_excerpt(&period.label(), outcome, &excerpt);
        } else if let Some(state) = self.state_mut(key)
            && let Some(timer) = state.timer_key(&task.definition)
            && self.all_replicas_know_sdk_timers()?
        {
            excerpt = format!("Timer {timer}. {excerpt}");
            excerpt.truncate(excerpt.trim_end().len());
        }

        // If the leader marked the period as missed or in doubt without attempting it, append its explanation.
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

        // Every replica must store identical text, so the language is fixed and the wording must not change.
        let (_namespace, name) = parts_of(&copy.key);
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

    /// Raises an event for each time-based condition, such as a late run, that the task meets under each rule. Returns
    /// whether there was any.
    ///
    /// `met_conditions` evaluates one rule, given the task's state and creation time. It returns each met condition
    /// with how long it has lasted, in milliseconds.
    fn raise_time_based_alerts(
        &mut self,
        key: TaskKey,
        at_ms: u64,
        met_conditions: impl Fn(&GroupRule, &TaskState, u64) -> Vec<(Lasting, u64)>,
    ) -> Result<bool, V::Error> {
        self.load_task_for_alerts(key)?;
        let rules = self.alert_rules()?;
        let Some(TaskFindings { task, findings }) = self.evaluate_alert_rules(key, &rules, met_conditions)? else {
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
    /// `met_conditions` evaluates one rule, given the task's state and creation time. It is first called with a
    /// creation time of 0, for which it may return too much but must miss nothing.
    fn evaluate_alert_rules<F>(
        &self,
        key: TaskKey,
        rules: &RuleSet,
        met_conditions: impl Fn(&GroupRule, &TaskState, u64) -> Vec<F>,
    ) -> Result<Option<TaskFindings<F>>, V::Error> {
        let current_state = self.loaded_tasks.get(&key).and_then(|task| task.state.as_ref());
        let Some(state) = current_state else {
            return Ok(None);
        };

        // The creation time is in the task's definition, which costs a read. Most tasks meet no condition, so check
        // with a placeholder first.
        let unknown_created_ms = 0;
        let may_alert = |rule: &GroupRule| !met_conditions(rule, state, unknown_created_ms).is_empty();
        let Some(first_match) = rules.rules.iter().position(may_alert) else {
            return Ok(None);
        };
        let Some(task) = self.definition(key)? else {
            return Ok(None);
        };

        let mut findings = Vec::new();
        for rule in &rules.rules[first_match..] {
            for finding in met_conditions(rule, state, task.created_ms) {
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

/// The conditions on which `rule` alerts for this outcome. They are the rule's own, except that the number of
/// consecutive failures that it requires (`failed_after`) is overridden for some failures.
fn effective_conditions(
    rule: &GroupRule,
    key: TaskKey,
    state: &TaskState,
    outcome: &Outcome,
    is_sdk_timer_retry: bool,
    is_receiver_gone: bool,
) -> Conditions {
    // A rule that does not match the task has no conditions. It can still report the recovery from an earlier alert.
    if !rule.matches(key, state) {
        return Conditions::default();
    }

    let mut alert_on = rule.when;
    if is_sdk_timer_retry && state.alerted.by(rule.id).is_some() {
        // The rule has alerted already. An SDK retries its timer until it succeeds, so do not alert on each retry.
        alert_on.failed_after = None;
    } else if alert_on.failed_after.is_some() && bypasses_failure_threshold(outcome, state, is_receiver_gone) {
        alert_on.failed_after = Some(1);
    }
    alert_on
}

/// Whether `rule` is known to have alerted on `failure`.
fn has_reported_failure(rule: &GroupRule, key: TaskKey, state: &TaskState, failure: &Outcome) -> bool {
    // `state.alerted` lists the rules that have alerted, but a later success may have cleared it. A rule that alerts
    // on every failure must have reported this one, even if it is no longer listed.
    let must_have_reported =
        rule.when.failed_after == Some(1) && failure.verdict == Verdict::Failed && rule.matches(key, state);
    must_have_reported || state.alerted.by(rule.id).is_some()
}

/// The number of runs that an event of this `kind` covers. One outcome can stand for several skipped runs, or for
/// several failed periods.
fn runs_covered(kind: EventKind, outcome: &Outcome) -> u64 {
    match kind {
        EventKind::Skipped | EventKind::Lost => outcome.count,
        EventKind::Failed if outcome.fire.trigger.period().is_some() => outcome.count,
        _ => 1,
    }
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
