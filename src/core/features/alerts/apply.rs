//! Applies alert operations. This file raises events, and `apply/relay.rs` moves them towards a channel.

use std::sync::Arc;

use std::iter::repeat_n;

use crate::apply::{Batch, View};
use crate::auxiliary::AuxKey;
use crate::features::alerts::apply::alerted::{
    forget_failure_alerts, mark_alerted, mark_reported, update_alerted_rules,
};
use crate::features::alerts::apply::evaluate::{OutcomeCheck, SelectedRules, TaskFindings};
use crate::features::alerts::apply::excerpt::{ExcerptSource, calendar_expiry_excerpt};
use crate::features::alerts::conditions::{self, CheckContext, Finding};
use crate::features::alerts::event;
use crate::features::alerts::message::{AlertEvent, EventDigest, EventKind, EventRun};
use crate::features::alerts::rows::{Outbox, OutboxId};
use crate::features::alerts::rules::{GroupRule, RuleSet};
use crate::features::calendars::CalendarCopy;
use crate::history::ApplyRule;
use crate::op::Reply;
use crate::op::alert::AlertOp;
use crate::reason::Reason;
use crate::task::{Alerted, DurationCondition, FireKey, GONE, Life, Outcome, RuleId, Task, TaskState, Verdict};
use xcron_types::id::TaskKey;

mod alerted;
mod evaluate;
mod excerpt;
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
    /// Replies [`Reply::Changed`] ("the state has changed") if the operation was outdated, and so had no effect.
    pub(crate) fn alert(&mut self, op: &AlertOp) -> Result<Reply, V::Error> {
        let is_applied = match op {
            // Update this group's copy of the rules.
            AlertOp::SetRules { rules, replaces } => self.set_rules(rules, *replaces)?,
            AlertOp::EditRules { base, changed, removed } => self.edit_rules(*base, changed, removed)?,

            // Raise events for tasks that the leader has found to be late.
            AlertOp::Inspect(key, check) => self.check_time_limits(*key, *check)?,
            AlertOp::ReportOverdue(report) => self.report_overdue(report)?,

            // Forward events in three steps: close the outbox's batch, copy it to the mailboxes, and delete it.
            AlertOp::Seal(outbox) => self.seal_events(*outbox)?,
            AlertOp::Collect(outbox, batch) => self.collect_events(*outbox, batch)?,
            AlertOp::Acknowledge(outbox, number) => self.acknowledge_events(*outbox, *number)?,
            // Forward events from an outbox that all rules of a namespace share. `Shared` also carries the updates of
            // incidents, and an extra check for tasks without a recent success.
            AlertOp::Shared(op) => self.apply_shared_alert_op(op)?,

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
    fn check_time_limits(&mut self, key: TaskKey, check: CheckContext) -> Result<bool, V::Error> {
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
        // Most outcomes are timely successes, for which the rules need not even be read.
        if conditions::is_uneventful(state, outcome) {
            return Ok(());
        }
        if state.life == Life::Deleted {
            // A deleted task will never report a recovery, so forget its earlier alerts.
            state.alerted = Alerted::default();
            return Ok(());
        }

        self.check_rules_for_outcome(key, outcome)
    }

    /// Checks `outcome` against every alert rule, queues the resulting events, and records which rules have alerted.
    fn check_rules_for_outcome(&mut self, key: TaskKey, outcome: &Outcome) -> Result<(), V::Error> {
        // A timer is a task that a client SDK retries until it succeeds. Only its first failure should alert.
        let is_sdk_timer_retry = self.is_sdk_timer_retry(key, outcome)?;
        let rules = self.alert_rules()?;
        let check = OutcomeCheck {
            key,
            outcome,
            rules: &rules,
            is_sdk_timer_retry,
            // A logged 410 that has ended a recurring task alerts even if a rule waits for several failures.
            is_receiver_gone: self.must_report_http_410(outcome)?,
        };

        // `raise_events` reads the same rules itself, and evaluates them with the closure.
        let raised = self.raise_events(
            key,
            outcome,
            ExcerptSource::ReceiverResponse,
            |rule, state, created_ms| check.met_conditions(rule, state, created_ms),
        )?;

        if let Some(state) = self.state_mut(key) {
            update_alerted_rules(key, state, outcome, &rules, &raised);
        }
        Ok(())
    }

    /// Whether `outcome` comes from an SDK's retry of one of its failed timers.
    ///
    /// All replicas must raise identical events, so this is false while any runs a release that predates such timers.
    fn is_sdk_timer_retry(&mut self, key: TaskKey, outcome: &Outcome) -> Result<bool, V::Error> {
        let state = self.state_if_loaded(key);
        let is_retry = state.is_some_and(|state| state.is_timer_redrive(outcome.fire));
        Ok(is_retry && self.all_replicas_know_sdk_timers()?)
    }

    /// Whether alerts may treat an SDK's transactional timers specially. Replicas must raise identical events, and
    /// only the releases that keep ledgers recognise these timers.
    fn all_replicas_know_sdk_timers(&mut self) -> Result<bool, V::Error> {
        self.follows(ApplyRule::KeepLedgers)
    }

    /// Whether the receiver has responded 410 Gone, and every replica alerts on that at once. Replicas must raise
    /// identical events, and only the releases that track runs have this alert.
    fn must_report_http_410(&mut self, outcome: &Outcome) -> Result<bool, V::Error> {
        Ok(
            self.follows(ApplyRule::TrackRuns)?
                && outcome.http_status() == Some(GONE)
                && outcome.reason == Reason::Gone,
        )
    }

    /// Raises a recovery event when a failed run turns out to have succeeded, for each rule that reported the failure.
    ///
    /// The success became known at `at_ms`, and `reason` says how.
    pub(crate) fn raise_late_success(
        &mut self,
        key: TaskKey,
        failure: &Outcome,
        at_ms: u64,
        reason: Reason,
    ) -> Result<(), V::Error> {
        let success = Outcome {
            verdict: Verdict::Delivered,
            reason,
            at_ms,
            ..*failure
        };
        let text = "This run has succeeded after all. Do not repeat it.";
        let rules = self.alert_rules()?;
        let should_alert =
            |rule: &GroupRule, state: &TaskState| has_reported_failure(&rules, rule, key, state, failure);
        self.raise_event_with_text(key, &success, EventKind::Recovered, text, should_alert)?;

        // If no other failure needs attention, the task's next success must not announce a second recovery.
        if let Some(state) = self.state_mut(key)
            && state.open_failures().count() == 0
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

        let rules = self.alert_rules()?;
        let should_alert = |rule: &GroupRule, state: &TaskState| reports_failures(&rules, rule, key, state);
        self.raise_event_with_text(key, silent, EventKind::Failed, text, should_alert)
    }

    /// Queues an alert event of this `kind` about `outcome`, for each rule that `should_alert` accepts. The event
    /// quotes `text` instead of the receiver's response.
    fn raise_event_with_text(
        &mut self,
        key: TaskKey,
        outcome: &Outcome,
        kind: EventKind,
        text: &str,
        should_alert: impl Fn(&GroupRule, &TaskState) -> bool,
    ) -> Result<(), V::Error> {
        let met_conditions = |rule: &GroupRule, state: &TaskState, _task_created_ms: u64| {
            if should_alert(rule, state) {
                vec![Finding { kind, elapsed_ms: None }]
            } else {
                Vec::new()
            }
        };
        self.raise_events(key, outcome, ExcerptSource::Text(text), met_conditions)?;
        Ok(())
    }

    /// Alerts that `count` of the task's periods (such as days to process) have waited too long for another task.
    ///
    /// That counts as a failure, so each rule that reports the task's failures gets an event, which quotes `text`. The
    /// task must be loaded, or there are no events.
    pub(crate) fn raise_overdue(&mut self, key: TaskKey, text: &str, count: u64, at_ms: u64) -> Result<(), V::Error> {
        let rules = self.alert_rules()?;
        let selected = self.select_alert_rules(key, &rules.rules, |rule, state| {
            reports_failures(&rules, rule, key, state)
        })?;
        let Some(SelectedRules { task, rule_ids }) = selected else {
            return Ok(());
        };
        let Some(state) = self.state_mut(key) else {
            return Ok(());
        };

        let event = AlertEvent {
            count,
            excerpt: text.to_owned(),
            ..event_about_task(EventKind::Failed, at_ms, &task, state)
        };

        // Remember which rules alerted, so that they report the recovery later.
        mark_alerted(state, rule_ids.iter().copied());

        let events = rule_ids.into_iter().map(|rule_id| (rule_id, event.clone())).collect();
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
        let evaluated = self.evaluate_alert_rules(key, &rules.rules, met_conditions)?;
        let Some(TaskFindings { task, mut findings }) = evaluated else {
            return Ok(Vec::new());
        };

        // A task with `overlap: skip` may skip most of its due times, so those do not count as lost.
        let is_reported = outcome.reason != Reason::Overlap && self.follows(ApplyRule::FiveRules)?;
        if conditions::is_by_policy(outcome, &task.definition) && !is_reported {
            findings.retain(|(_, finding)| finding.kind != EventKind::Lost);
        }

        let excerpt = self.event_excerpt(key, &task, outcome, excerpt_source)?;
        let events = self.events_about_outcome(key, &task, outcome, &findings, &excerpt);
        self.add_events(task.id.namespace(), events)?;

        let raised = findings.into_iter().map(|(rule_id, finding)| (rule_id, finding.kind));
        Ok(raised.collect())
    }

    /// Builds one alert event about `outcome` for each of `findings`, the conditions that the task meets under each
    /// rule. All events quote `excerpt`. The task must be loaded, or there are no events.
    fn events_about_outcome(
        &self,
        key: TaskKey,
        task: &Task,
        outcome: &Outcome,
        findings: &[(RuleId, Finding)],
        excerpt: &str,
    ) -> Vec<(RuleId, AlertEvent)> {
        let Some(state) = self.state_if_loaded(key) else {
            return Vec::new();
        };
        let run = ended_run(key, outcome);

        let mut events = Vec::new();
        for &(rule_id, finding) in findings {
            let event = AlertEvent {
                count: runs_covered(finding.kind, outcome),
                excerpt: excerpt.to_owned(),
                ..event::describe(finding, outcome.at_ms, task, state, Some(run))
            };
            events.push((rule_id, event));
        }
        events
    }

    /// Alerts that `calendar`, which `tasks` use, is running out of dates.
    ///
    /// Each rule that matches any of the tasks gets one event, which names the first task that it matches.
    pub(crate) fn warn_of_expiry(
        &mut self,
        calendar: &CalendarCopy,
        tasks: &[TaskKey],
        at_ms: u64,
    ) -> Result<(), V::Error> {
        let mut unwarned_rules = self.alert_rules()?.rules.clone();
        let warning = calendar_expiry_excerpt(calendar, at_ms, self.follows(ApplyRule::KeepWork)?);

        for &key in tasks {
            let warned_rule_ids = self.raise_calendar_expiry(key, &unwarned_rules, &warning, at_ms)?;
            unwarned_rules.retain(|rule| !warned_rule_ids.contains(&rule.id));
        }
        Ok(())
    }

    /// Warns that the task's calendar is about to expire. Queues one event for each of `rules` that matches the task,
    /// and returns the ids of those rules.
    fn raise_calendar_expiry(
        &mut self,
        key: TaskKey,
        rules: &[Arc<GroupRule>],
        warning: &str,
        at_ms: u64,
    ) -> Result<Vec<RuleId>, V::Error> {
        self.load_task_for_alerts(key)?;
        let all_rules = self.alert_rules()?;
        let selected = self.select_alert_rules(key, rules, |rule, state| all_rules.applies(rule, key, state))?;
        let Some(SelectedRules { task, rule_ids }) = selected else {
            // No rule matches, or the task no longer exists.
            return Ok(Vec::new());
        };
        // The event needs both the definition (`task`) and the state, which was loaded above.
        let Some(state) = self.state_if_loaded(key) else {
            return Ok(Vec::new());
        };

        let event = AlertEvent {
            excerpt: warning.to_owned(),
            ..event_about_task(EventKind::CalendarExpires, at_ms, &task, state)
        };
        let copies = repeat_n(event, rule_ids.len());
        for (&rule_id, copy) in rule_ids.iter().zip(copies) {
            self.queue_for_single_rule(rule_id, copy)?;
        }
        Ok(rule_ids)
    }

    /// Raises an event for each time limit of each rule that the task exceeds, such as "a run starts at most 5 minutes
    /// late". Returns whether there was any.
    ///
    /// `exceeded_limits(rule, state, task_created_ms)` returns one `(limit, elapsed_ms)` for each limit of `rule` that
    /// is exceeded. A [`DurationCondition`] says which limit: a run that is 7 minutes late gives
    /// `(DurationCondition::Late(run), 420_000)`.
    fn raise_time_based_alerts(
        &mut self,
        key: TaskKey,
        at_ms: u64,
        exceeded_limits: impl Fn(&GroupRule, &TaskState, u64) -> Vec<(DurationCondition, u64)>,
    ) -> Result<bool, V::Error> {
        self.load_task_for_alerts(key)?;
        let rules = self.alert_rules()?;
        let Some(TaskFindings { task, findings }) = self.evaluate_alert_rules(key, &rules.rules, exceeded_limits)?
        else {
            return Ok(false);
        };
        let Some(state) = self.state_mut(key) else {
            return Ok(false);
        };

        let mut events = Vec::new();
        for (rule_id, (limit, elapsed_ms)) in findings {
            let finding = Finding::lasting(limit, elapsed_ms);
            let run = run_exceeding_limit(key, state, limit);
            events.push((rule_id, event::describe(finding, at_ms, &task, state, run)));

            // Keep the next check from reporting the same limit again.
            mark_reported(state, rule_id, limit);
        }

        let has_events = !events.is_empty();
        self.add_events(task.id.namespace(), events)?;
        Ok(has_events)
    }

    /// Reads the task's state into this batch, which [`Self::evaluate_alert_rules`] requires.
    fn load_task_for_alerts(&mut self, key: TaskKey) -> Result<(), V::Error> {
        self.load_task(key)?;
        Ok(())
    }

    /// Puts an event into the outbox that `rule` has to itself, instead of the one that a namespace's rules share.
    fn queue_for_single_rule(&mut self, rule: RuleId, mut event: AlertEvent) -> Result<(), V::Error> {
        // These fields are stored only once the group tracks runs.
        if !self.follows(ApplyRule::TrackRuns)? {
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

/// Whether `rule` is known to have alerted on `failure`.
fn has_reported_failure(rules: &RuleSet, rule: &GroupRule, key: TaskKey, state: &TaskState, failure: &Outcome) -> bool {
    // `state.alerted` lists the rules that have alerted, but a later success may have cleared it. A rule that alerts
    // on every failure must have reported this one, even if it is no longer listed.
    let must_have_reported =
        rule.when.failed_after == Some(1) && failure.verdict == Verdict::Failed && rules.applies(rule, key, state);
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

/// Describes the run that has ended with `outcome`, for an alert event.
fn ended_run(key: TaskKey, outcome: &Outcome) -> EventRun {
    EventRun {
        id: outcome.run().id(key),
        fire: outcome.fire,
        attempts: outcome.attempts,
        reason: Some(outcome.reason),
    }
}

/// Describes the run that is too late or too slow. `None` if the exceeded `limit` concerns the task as a whole.
fn run_exceeding_limit(key: TaskKey, state: &TaskState, limit: DurationCondition) -> Option<EventRun> {
    match limit {
        DurationCondition::Late(run) | DurationCondition::Running(run) => Some(unfinished_run(key, state, run)),
        DurationCondition::NoSuccess => None,
    }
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

/// Whether `rule` alerts on this task's failures, however many in a row it waits for.
fn reports_failures(rules: &RuleSet, rule: &GroupRule, key: TaskKey, state: &TaskState) -> bool {
    rule.when.failed_after.is_some() && rules.applies(rule, key, state)
}

/// Builds an alert event about the task as a whole, rather than about one of its runs.
fn event_about_task(kind: EventKind, at_ms: u64, task: &Task, state: &TaskState) -> AlertEvent {
    let finding = Finding { kind, elapsed_ms: None };
    let run = None;
    event::describe(finding, at_ms, task, state, run)
}
