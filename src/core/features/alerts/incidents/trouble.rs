//! Tracks one subject: whether it is failing, and what the chat has been told about it.

mod members;
mod stored;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::features::alerts::incidents::observation::{Observation, Observations, URGENT_CAUSES};
use crate::features::alerts::incidents::subject::Subject;
use crate::features::alerts::message::EventKind;

pub(super) const MINUTE_MS: u64 = 60_000;
pub(super) const HOUR_MS: u64 = 60 * MINUTE_MS;
/// A recovery counts once it has lasted this long. The first relapse doubles that time.
pub(super) const SETTLE_MS: u64 = 5 * MINUTE_MS;
/// A trouble that returns within this time has relapsed. The second relapse makes it unstable, until it has stayed good
/// or bad for this long. The time is a little over an hour, so that the failures of an hourly job belong together.
const STABLE_MS: u64 = HOUR_MS + SETTLE_MS;
/// News that is not urgent waits until this long after the previous notice.
pub(super) const NON_URGENT_DELAY_MS: u64 = 10 * MINUTE_MS;
/// Nodes that are absent in turn count as a rolling restart for at most this long.
const ROLLING_RESTART_MS_MAX: u64 = HOUR_MS;
/// Growth of unfinished work by this factor is news.
const GROWTH_FACTOR: u64 = 10;
const CAUSES_MAX: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Trouble {
    pub(super) subject: Subject,
    /// The subject as people know it, such as the task's name.
    pub(super) label: String,
    /// The latest event in words.
    pub(super) last_event: String,
    /// When the trouble's incident began.
    pub(super) began_ms: u64,
    /// When work last failed or became overdue.
    pub(super) last_failure_ms: u64,
    /// Since when nothing is left, or runs succeed and no new work fails.
    pub(super) quiet_since_ms: Option<u64>,
    /// How long the trouble must stay quiet to count as recovered.
    pub(super) settle_ms: u64,
    pub(super) stage: Stage,
    /// When a notice is due because of something that the readers do not know yet.
    pub(super) notice_due_ms: Option<u64>,
    pub(super) has_unreported_events: bool,
    /// The [`Observation::amount`] that the readers know of.
    pub(super) reported_severity: u64,
    /// The [`Observation::causes`] since the subject began to fail.
    pub(super) causes: BTreeSet<String>,
    /// For a health problem, the nodes that have been among [`Observation::absent_nodes`] ever since its wait began.
    /// Otherwise the tasks that the trouble stands for (`trouble/members.rs`).
    pub(super) members: BTreeMap<String, String>,
    /// The latest [`Observation::severity`]. 0 means that nothing is left to fix.
    pub(super) severity: u64,
    /// When the subject began to fail. `None` once a notice has said that it is no longer failing.
    pub(super) failing_since_ms: Option<u64>,
    /// The chat room that has heard of the trouble: [`Observations::room`] in hexadecimal.
    pub(super) room: Option<String>,
    /// The latest known target of a task.
    pub(super) last_target: Option<String>,
    /// Whether the trouble's texts can name nodes or other namespaces, although its subject does not show that.
    pub(super) is_only_for_operator: bool,
}

/// Variants are stored by position, so add new ones only at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Stage {
    New,
    /// A notice has reported only events that left nothing to do, so no all-clear follows.
    ReportedTransient,
    /// A notice has reported something to fix.
    ReportedOngoing,
    Over,
}

/// The facts beyond its own observation that decide whether a trouble is news, and how soon the news is sent.
pub(super) struct ReviewContext<'a> {
    /// The known causes of an outage of the subject's target, if the chat knows of one that still lasts.
    pub(super) known_outage: Option<&'a BTreeSet<String>>,
    /// The causes of the failures that the chat knows of.
    pub(super) known_causes: &'a BTreeSet<String>,
    /// Whether the chat knows of any such failure, even of one without a cause.
    pub(super) knows_of_failure: bool,
    pub(super) are_many_open: bool,
    pub(super) is_report_complete: bool,
    pub(super) last_notice_ms: u64,
    /// A task that began to fail before this time is not new.
    pub(super) new_after_ms: u64,
    pub(super) now_ms: u64,
}

impl ReviewContext<'_> {
    /// Whether a cause that is new to a trouble is sent at once.
    fn is_urgent(&self, cause: &str) -> bool {
        // Work passes through these while it catches up after a repair.
        let is_progress = matches!(cause, "queued" | "running") && self.knows_of_failure;
        URGENT_CAUSES.contains(&cause) || !(is_progress || self.known_causes.contains(cause))
    }
}

impl Trouble {
    pub(super) fn new(subject: Subject, now_ms: u64) -> Self {
        Self {
            subject,
            label: String::new(),
            last_event: String::new(),
            began_ms: now_ms,
            last_failure_ms: now_ms,
            quiet_since_ms: None,
            settle_ms: SETTLE_MS,
            stage: Stage::New,
            notice_due_ms: None,
            has_unreported_events: false,
            reported_severity: 0,
            causes: BTreeSet::new(),
            members: BTreeMap::new(),
            severity: 0,
            failing_since_ms: None,
            room: None,
            last_target: None,
            is_only_for_operator: false,
        }
    }

    pub(super) fn is_health_problem(&self) -> bool {
        matches!(self.subject, Subject::HealthProblem(_))
    }

    pub(super) fn is_unstable(&self) -> bool {
        self.settle_ms >= STABLE_MS
    }

    pub(super) fn has_settled(&self, now_ms: u64) -> bool {
        self.quiet_since_ms
            .is_some_and(|since_ms| now_ms >= since_ms + self.settle_ms)
    }

    /// Whether "it is failing now" is the last word on the subject, and is still true.
    pub(super) fn is_failing(&self, now_ms: u64) -> bool {
        self.failing_since_ms.is_some() && !self.has_settled(now_ms)
    }

    pub(super) fn is_cleared(&self, is_report_complete: bool, now_ms: u64) -> bool {
        self.severity == 0 && is_report_complete && self.has_settled(now_ms)
    }

    pub(super) fn can_be_forgotten(&self, now_ms: u64) -> bool {
        let Some(quiet_since_ms) = self.quiet_since_ms else {
            return false;
        };
        match self.stage {
            Stage::New => self.notice_due_ms.is_none(),
            Stage::Over => now_ms >= quiet_since_ms + STABLE_MS,
            Stage::ReportedTransient | Stage::ReportedOngoing => false,
        }
    }

    /// Resets the times that lie in the future, so that a clock which was once far ahead cannot postpone notices.
    pub(super) fn reset_times_from_wrong_clock(&mut self, now_ms: u64) {
        self.began_ms = self.began_ms.min(now_ms);
        self.last_failure_ms = self.last_failure_ms.min(now_ms);
        self.quiet_since_ms = self.quiet_since_ms.map(|since_ms| since_ms.min(now_ms));
        self.failing_since_ms = self.failing_since_ms.map(|since_ms| since_ms.min(now_ms));
        self.notice_due_ms = self
            .notice_due_ms
            .map(|due_ms| due_ms.min(now_ms + NON_URGENT_DELAY_MS));
    }

    /// Converts a trouble of release 0.5.0, which records no room, and has other values in the last two fields.
    pub(super) fn migrate(&mut self, observation: &Observation) {
        if self.room.is_some() {
            return;
        }

        self.settle_ms = self.settle_ms.min(STABLE_MS);
        self.severity = 0;
        self.failing_since_ms = None;
        if self.stage == Stage::ReportedOngoing {
            self.severity = observation.severity();
            self.failing_since_ms = Some(self.began_ms);
            self.remember_causes(observation);
        }
    }

    /// Records the room, and what the trouble's texts concern. Another room has heard nothing yet, so an open trouble is news there.
    pub(super) fn update_audience(&mut self, observations: &Observations, now_ms: u64) {
        let room = format!("{:x}", observations.room);
        if self.stage == Stage::ReportedOngoing && self.room.as_ref().is_some_and(|known| *known != room) {
            self.stage = Stage::New;
            self.reported_severity = 0;
            self.schedule_notice(now_ms);
        }
        self.room = Some(room);

        match (&self.subject, &observations.of(&self.subject).target) {
            (Subject::Task(_), Some(target)) => self.last_target = Some(target.clone()),
            (Subject::HealthProblem(_) | Subject::Others, _) if observations.covers_cluster => {
                self.is_only_for_operator = true;
            }
            _ => {}
        }
    }

    /// Updates the trouble from the latest facts, and schedules a notice if the chat does not know them.
    pub(super) fn observe(&mut self, observation: &Observation, context: &ReviewContext<'_>) {
        let opens_incident = observation.opens_incident && !self.is_echo(observation);
        if self.stage == Stage::Over && !opens_incident {
            return;
        }
        if self.label.is_empty() || observation.label_has_task_name {
            self.label.clone_from(&observation.label);
        }

        if opens_incident {
            if self.is_health_problem() {
                self.observe_health_problem(observation, context.now_ms);
            } else {
                self.observe_runs(observation, context);
            }
            self.end_instability_if_steady(context.now_ms);
        } else if !observation.members.is_empty() {
            // Failures open no incident while runs are on hold, but a notice shows their tasks all the same.
            self.observe_members(observation, context.new_after_ms, context.now_ms);
        }
        self.observe_recovery(observation, context);
    }

    /// Whether the observation is only a delayed event about overdue work of a task that was reported, and has finished.
    fn is_echo(&self, observation: &Observation) -> bool {
        let Some(event) = &observation.event else { return false };
        let was_reported = self.subject.is_task() && matches!(self.stage, Stage::ReportedOngoing | Stage::Over);
        let is_from_before_recovery = Some(event.at_ms) <= self.quiet_since_ms;
        event.kind == EventKind::Overdue && was_reported && is_from_before_recovery && !observation.is_ongoing()
    }

    /// Applies the law: a new failure is news, unless the chat was told that this is failing now, and that is still true.
    fn observe_runs(&mut self, observation: &Observation, context: &ReviewContext<'_>) {
        let now_ms = context.now_ms;
        let is_unreported = match self.stage {
            Stage::New | Stage::Over => true,
            Stage::ReportedTransient => observation.is_ongoing(),
            Stage::ReportedOngoing => false,
        };
        let has_new_failure = is_unreported
            || observation.last_event().is_some()
            || observation.severity() > self.severity
            || observation.last_failure_ms > self.last_failure_ms;
        let has_begun_failing = is_unreported || (has_new_failure && !self.is_failing(now_ms));

        if has_new_failure {
            self.record_failure(now_ms);
            self.has_unreported_events = true;
        }
        if let Some(event) = observation.last_event() {
            self.last_event = event;
        }

        let mut new_causes = self.remember_causes(observation);
        if let Some(known) = context.known_outage {
            new_causes.retain(|cause| !known.contains(cause));
        }
        let is_new_outage = has_begun_failing && context.known_outage.is_none();
        let is_urgent = new_causes.iter().any(|cause| context.is_urgent(cause));

        let has_new_member = self.observe_members(observation, context.new_after_ms, now_ms);
        let has_new_task = has_new_member || (has_begun_failing && self.subject.is_task());

        if is_urgent || (is_new_outage && !context.are_many_open) {
            self.schedule_notice(now_ms);
        } else if is_new_outage || has_new_task || !new_causes.is_empty() || self.has_grown(observation) {
            self.schedule_notice(context.last_notice_ms + NON_URGENT_DELAY_MS);
        } else if is_unreported && self.notice_due_ms.is_none() {
            // One-shots have joined an outage that the chat knows of. The next notice counts them.
            self.set_reported_stage(observation);
        }
    }

    /// Schedules or cancels the notice about a health problem, such as an absent node. The problem must stay worse
    /// than already reported for [`Observation::debounce_ms`], so that a brief one alerts nobody.
    fn observe_health_problem(&mut self, observation: &Observation, now_ms: u64) {
        if self.severity == 0 {
            self.record_failure(now_ms);
        }

        // In a rolling restart some node is always absent, but each one soon returns, which restarts the wait.
        let have_nodes_returned = self.update_absent_nodes(&observation.absent_nodes);
        let is_rolling_restart = have_nodes_returned && now_ms < self.began_ms + ROLLING_RESTART_MS_MAX;
        if have_nodes_returned && !self.members.is_empty() {
            // Whatever the chat has heard was about other nodes.
            self.reported_severity = 0;
        }

        if observation.severity() <= self.reported_severity {
            self.reported_severity = observation.severity();
            self.notice_due_ms = None;
            return;
        }
        if is_rolling_restart {
            self.notice_due_ms = None;
        }
        self.notice_due_ms.get_or_insert(now_ms + observation.debounce_ms());
    }

    /// Stops tracking the nodes that have returned, and starts over with `absent_now` once none is left. Returns
    /// whether the last tracked node has just returned.
    fn update_absent_nodes(&mut self, absent_now: &BTreeMap<String, String>) -> bool {
        let had_absent_node = !self.members.is_empty();
        self.members.retain(|node, _| absent_now.contains_key(node));
        if !self.members.is_empty() {
            return false;
        }

        self.members.clone_from(absent_now);
        had_absent_node
    }

    fn record_failure(&mut self, now_ms: u64) {
        if !self.is_failing(now_ms) {
            let is_relapse = self
                .quiet_since_ms
                .is_some_and(|since_ms| now_ms < since_ms + STABLE_MS);
            self.settle_ms = match self.settle_ms {
                _ if !is_relapse => SETTLE_MS,
                SETTLE_MS => 2 * SETTLE_MS,
                _ => STABLE_MS,
            };
            self.causes.clear();
            if self.is_health_problem() {
                self.reported_severity = 0;
            }
            self.failing_since_ms = Some(now_ms);
        } else if self.is_unstable() && self.quiet_since_ms.is_some() {
            self.failing_since_ms = Some(now_ms);
        }

        if self.stage == Stage::Over {
            self.stage = Stage::New;
            self.began_ms = now_ms;
        }
        self.quiet_since_ms = None;
        self.last_failure_ms = now_ms;
    }

    /// "Unstable" is no longer true of a subject that has failed for a long time without a break.
    fn end_instability_if_steady(&mut self, now_ms: u64) {
        let has_lasted = self
            .failing_since_ms
            .is_some_and(|since_ms| now_ms >= since_ms + STABLE_MS);
        if self.is_unstable() && self.quiet_since_ms.is_none() && has_lasted {
            self.settle_ms = 2 * SETTLE_MS;
            if self.is_health_problem() {
                self.reported_severity = 0;
            }
            self.schedule_notice(now_ms);
        }
    }

    /// Starts the quiet time when the last unfinished work has gone, or when a run succeeds beside the unfinished ones.
    fn observe_recovery(&mut self, observation: &Observation, context: &ReviewContext<'_>) {
        if observation.last_success_ms > self.last_failure_ms {
            self.quiet_since_ms.get_or_insert(context.now_ms);
        }
        // The part of the report that could not be read may have more.
        if !context.is_report_complete {
            self.severity = self.severity.max(observation.severity());
            return;
        }

        let has_just_gone = self.severity > 0 && !observation.is_ongoing();
        if has_just_gone && !self.is_unstable() {
            self.quiet_since_ms = Some(context.now_ms);
        } else if !observation.is_ongoing() {
            self.quiet_since_ms.get_or_insert(context.now_ms);
        }
        self.severity = observation.severity();

        if self.is_health_problem() && !observation.is_ongoing() {
            self.notice_due_ms = None;
        }
    }

    /// Adds the observed causes to the known ones, as far as there is room. Returns those that it has added.
    fn remember_causes(&mut self, observation: &Observation) -> Vec<String> {
        let room = CAUSES_MAX.saturating_sub(self.causes.len());
        let new_causes: Vec<String> = observation
            .causes
            .difference(&self.causes)
            .take(room)
            .cloned()
            .collect();
        self.causes.extend(new_causes.iter().cloned());
        new_causes
    }

    fn has_grown(&self, observation: &Observation) -> bool {
        match self.subject {
            // This subject combines all those that did not fit the log, so any growth may be a separate outage.
            Subject::Others => observation.severity() > self.severity,
            _ => observation.severity() >= GROWTH_FACTOR * self.reported_severity.max(1),
        }
    }

    /// Makes a notice due at `due_ms`, unless one is due earlier.
    fn schedule_notice(&mut self, due_ms: u64) {
        self.notice_due_ms = Some(self.notice_due_ms.unwrap_or(due_ms).min(due_ms));
    }

    pub(super) fn is_news_due(&self, now_ms: u64) -> bool {
        // News of a trouble that has been repaired since can share the all-clear.
        let is_repaired = self.stage == Stage::ReportedOngoing && self.severity == 0;
        let wait_ms = if is_repaired { SETTLE_MS } else { 0 };
        self.notice_due_ms.is_some_and(|due_ms| due_ms + wait_ms <= now_ms)
    }

    fn set_reported_stage(&mut self, observation: &Observation) {
        if observation.is_ongoing() {
            self.stage = Stage::ReportedOngoing;
        } else if self.stage == Stage::New {
            self.stage = Stage::ReportedTransient;
        }
    }

    /// Records that a notice is showing `observation`, and returns whether that is news.
    ///
    /// News goes out with this notice even if it was due later. Only a health problem waits until it is due, because it
    /// may still turn out to be brief.
    pub(super) fn mark_reported(&mut self, observation: &Observation, is_report_complete: bool, now_ms: u64) -> bool {
        if self.is_health_problem() && !self.is_news_due(now_ms) {
            return false;
        }

        self.has_unreported_events = false;
        if is_report_complete || observation.amount() > self.reported_severity {
            self.reported_severity = observation.amount();
        }
        if self.notice_due_ms.take().is_none() {
            return false;
        }

        self.set_reported_stage(observation);
        // A problem's text can change. Keep the reported one, so that the all-clear repeats it.
        if self.is_health_problem() && observation.is_ongoing() {
            self.label.clone_from(&observation.label);
        }
        true
    }

    pub(super) fn end(&mut self) {
        self.stage = Stage::Over;
        self.reported_severity = 0;
        if !self.is_health_problem() {
            self.members.clear();
        }
        self.failing_since_ms = None;
    }
}
