//! Moves one incident through its stages, and decides when it calls for a notice. `incidents.rs` lists the transitions.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use crate::features::alerts::incidents::notice::EntryState;
use crate::features::alerts::incidents::observation::Observation;
use crate::features::alerts::incidents::subject::Subject;
use crate::features::alerts::incidents::{
    CAUSES_MAX, DEADLINE_SILENCE_MS, GROWTH_FACTOR, HOUR_MS, Incident, RELAPSE_MS, ROLLING_RESTART_MS_MAX, SETTLE_MS,
    SILENCE_MS, SILENCE_MS_MAX, Stage,
};

/// The value of [`Incident::deadline_tasks_unaffected_since_ms`] while the incident affects a task with a deadline.
const AFFECTED_NOW: Option<u64> = None;
/// The value of [`Incident::deadline_tasks_unaffected_since_ms`] if the incident has never affected such a task.
const NEVER_AFFECTED: Option<u64> = Some(0);

/// What has happened to an incident since the previous notice.
#[derive(Clone, Copy)]
enum Change {
    /// The incident has begun or grown worse, and something is left to fix.
    NeedsFixing,
    /// The change is worth a mention, but is no new call to act. A skipped run is an example.
    WorthMentioning,
    Nothing,
}

/// How soon the channel must hear of an observation about failed or overdue runs.
#[derive(Clone, Copy)]
enum Urgency {
    Urgent,
    /// The observation is new to the channel, but can wait to share a notice with other incidents.
    NotUrgent,
    /// The next regular update is soon enough.
    NothingNew,
}

impl Incident {
    /// Creates an incident that begins now and has not been reported. [`Self::observe`] fills in its details.
    pub(super) fn new(subject: Subject, now_ms: u64) -> Self {
        Self {
            subject,
            label: String::new(),
            last_event: String::new(),
            began_ms: now_ms,
            last_event_ms: now_ms,
            quiet_since_ms: None,
            // How long the incident must stay quiet before it ends.
            settle_ms: SETTLE_MS,
            stage: Stage::New,
            notice_due_ms: None,
            has_unreported_events: false,
            reported_severity: 0,
            causes: BTreeSet::new(),
            absent_nodes: BTreeMap::new(),
            realert_backoff_ms: 0,
            deadline_tasks_unaffected_since_ms: NEVER_AFFECTED,
        }
    }

    /// Updates the incident from the latest facts about it, and schedules a notice if they are new to the channel.
    ///
    /// A notice about runs that is not urgent is scheduled for `non_urgent_due_ms`. While many incidents are open,
    /// fewer notices count as urgent.
    pub(super) fn observe(
        &mut self,
        observation: &Observation,
        are_many_incidents_open: bool,
        non_urgent_due_ms: u64,
        now_ms: u64,
    ) {
        if self.stage == Stage::Over {
            if !observation.opens_incident {
                return;
            }
            self.reopen(now_ms);
        }

        // An incident ends only after a time without observations, so each observation postpones its end.
        self.postpone_end(observation, now_ms);
        self.update_label(observation);

        // Each of these does nothing unless the observation is news to the channel.
        if self.is_health_problem() {
            self.schedule_problem_notice(observation, now_ms);
        } else {
            self.schedule_run_notice(observation, are_many_incidents_open, non_urgent_due_ms, now_ms);
        }

        // An event after a long gap causes another notice. While work stays overdue, the required gap grows each time.
        self.update_realert_backoff(observation, now_ms);
        self.remember_facts(observation, now_ms);
    }

    /// Postpones the end of an incident that has just been observed. An incident ends once it has been quiet for a
    /// while.
    fn postpone_end(&mut self, observation: &Observation, now_ms: u64) {
        self.quiet_since_ms = if observation.is_ongoing() {
            // Something is left to fix, so the incident is not quiet.
            None
        } else {
            // Nothing is left to fix, so what was observed is a one-off event, such as a skipped run. The quiet time
            // starts again from that event.
            Some(now_ms)
        };
    }

    /// Sets the name by which notices call the incident. The first one stays, unless the observation has the task's
    /// current name.
    fn update_label(&mut self, observation: &Observation) {
        if self.label.is_empty() || observation.label_has_task_name {
            self.label.clone_from(&observation.label);
        }
    }

    /// Stores the facts that later observations are compared with, so that each fact causes only one notice.
    fn remember_facts(&mut self, observation: &Observation, now_ms: u64) {
        self.remember_effect_on_deadlines(observation, now_ms);
        self.remember_causes(observation);

        if let Some(event) = observation.last_event() {
            self.last_event = event;
            self.last_event_ms = now_ms;
            self.has_unreported_events = true;
        }
    }

    /// Records that the incident affects a task with a deadline, or the time at which it stopped doing so.
    fn remember_effect_on_deadlines(&mut self, observation: &Observation, now_ms: u64) {
        let was_affecting = self.deadline_tasks_unaffected_since_ms == AFFECTED_NOW;
        if observation.affects_task_with_deadline {
            self.deadline_tasks_unaffected_since_ms = AFFECTED_NOW;
        } else if was_affecting {
            self.deadline_tasks_unaffected_since_ms = Some(now_ms);
        }
    }

    /// Adds the observed causes, such as `http_502`, to the known ones, up to a total of [`CAUSES_MAX`].
    fn remember_causes(&mut self, observation: &Observation) {
        let room = CAUSES_MAX.saturating_sub(self.causes.len());
        let unknown_causes = observation.causes.difference(&self.causes);
        let new_causes: Vec<String> = unknown_causes.take(room).cloned().collect();
        self.causes.extend(new_causes);
    }

    fn is_health_problem(&self) -> bool {
        matches!(self.subject, Subject::HealthProblem(_))
    }

    /// Reopens an incident that was over. It must now stay quiet for twice as long as it just did before it ends again,
    /// up to a limit, so that a flapping trouble stays one incident.
    fn reopen(&mut self, now_ms: u64) {
        let gap_ms = now_ms - self.quiet_since_ms.unwrap_or(now_ms);
        self.settle_ms = (2 * gap_ms).clamp(self.settle_ms, RELAPSE_MS);
        self.stage = Stage::ReportedTransient;
        self.reported_severity = 0;
    }

    /// Schedules or cancels the notice about a health problem, such as an absent node. The problem must stay worse
    /// than already reported for [`Observation::debounce_ms`], so that a brief one alerts nobody.
    fn schedule_problem_notice(&mut self, observation: &Observation, now_ms: u64) {
        // In a rolling restart some node is always absent, but each one soon returns, which restarts the wait.
        let have_nodes_returned = self.update_absent_nodes(&observation.absent_nodes);
        let is_rolling_restart = have_nodes_returned && now_ms < self.began_ms + ROLLING_RESTART_MS_MAX;

        if observation.severity() <= self.reported_severity {
            self.notice_due_ms = None;
        } else if self.notice_due_ms.is_none() || is_rolling_restart {
            self.notice_due_ms = Some(now_ms + observation.debounce_ms());
        }
    }

    /// Stops tracking the nodes that have returned, and starts over with `absent_now` once none is left. Returns
    /// whether the last tracked node has just returned.
    fn update_absent_nodes(&mut self, absent_now: &BTreeMap<String, String>) -> bool {
        let had_absent_node = !self.absent_nodes.is_empty();
        self.absent_nodes.retain(|node, _| absent_now.contains_key(node));
        if !self.absent_nodes.is_empty() {
            return false;
        }

        self.absent_nodes.clone_from(absent_now);
        had_absent_node
    }

    /// Schedules a notice about failed or overdue runs if the observation is new to the channel. A notice that is
    /// already scheduled is never postponed.
    ///
    /// A new incident is normally urgent. While many are open, a minor one waits until `non_urgent_due_ms` instead, so
    /// that several share one notice.
    fn schedule_run_notice(
        &mut self,
        observation: &Observation,
        are_many_incidents_open: bool,
        non_urgent_due_ms: u64,
        now_ms: u64,
    ) {
        let due_ms = match self.urgency(observation, are_many_incidents_open, now_ms) {
            Urgency::Urgent => now_ms,
            Urgency::NotUrgent => non_urgent_due_ms,
            Urgency::NothingNew => return,
        };
        let scheduled_ms = self.notice_due_ms.unwrap_or(due_ms);
        self.notice_due_ms = Some(scheduled_ms.min(due_ms));
    }

    /// Decides how soon the channel must hear of an observation about failed or overdue runs.
    fn urgency(&self, observation: &Observation, are_many_incidents_open: bool, now_ms: u64) -> Urgency {
        if self.needs_announcement(observation) {
            // While many incidents are open, the less important ones wait, so that they share one notice.
            let can_wait = are_many_incidents_open && !is_important(observation);
            return if can_wait { Urgency::NotUrgent } else { Urgency::Urgent };
        }

        // The channel knows of the incident already, so only a change is worth a notice.
        if self.is_event_after_long_silence(observation, now_ms) || self.newly_affects_deadline(observation, now_ms) {
            Urgency::Urgent
        } else if self.has_grown(observation) || self.has_new_cause(observation) {
            Urgency::NotUrgent
        } else {
            Urgency::NothingNew
        }
    }

    /// Whether the incident has never been reported, or now needs fixing although it was reported as a one-off event,
    /// such as a skipped run.
    fn needs_announcement(&self, observation: &Observation) -> bool {
        self.stage == Stage::New || (self.stage == Stage::ReportedTransient && observation.is_ongoing())
    }

    /// Whether the incident affects a task with a deadline, after affecting none for at least [`RELAPSE_MS`].
    fn newly_affects_deadline(&self, observation: &Observation, now_ms: u64) -> bool {
        let were_long_unaffected = self
            .deadline_tasks_unaffected_since_ms
            .is_some_and(|since_ms| now_ms >= since_ms + RELAPSE_MS);
        observation.affects_task_with_deadline && were_long_unaffected
    }

    /// Whether the severity (the number of unfinished runs) has grown enough since it was reported to report it again.
    fn has_grown(&self, observation: &Observation) -> bool {
        match self.subject {
            // This incident combines all those that did not fit the log, so any growth may be a separate new one.
            Subject::Others => observation.severity() > self.reported_severity,
            _ => observation.severity() >= GROWTH_FACTOR * self.reported_severity.max(1),
        }
    }

    /// Whether the observation has a cause, such as an HTTP status, that the incident has not had before.
    fn has_new_cause(&self, observation: &Observation) -> bool {
        // A full set cannot remember another cause, which would then count as new every time.
        self.causes.len() < CAUSES_MAX && !observation.causes.is_subset(&self.causes)
    }

    fn is_event_after_long_silence(&self, observation: &Observation, now_ms: u64) -> bool {
        let usual_ms = if observation.affects_task_with_deadline {
            DEADLINE_SILENCE_MS
        } else {
            SILENCE_MS
        };
        let silence_ms = usual_ms.max(self.realert_backoff_ms);
        observation.last_event().is_some() && now_ms >= self.last_event_ms + silence_ms
    }

    /// Lengthens the backoff beyond a silence that has just ended, or resets it once nothing is overdue.
    fn update_realert_backoff(&mut self, observation: &Observation, now_ms: u64) {
        if !observation.has_overdue_work() {
            self.realert_backoff_ms = 0;
        } else if self.is_event_after_long_silence(observation, now_ms) {
            self.realert_backoff_ms = (2 * (now_ms - self.last_event_ms)).min(SILENCE_MS_MAX);
        }
    }

    /// Moves the incident towards its end, because neither the health report nor any event shows it any more.
    pub(super) fn observe_nothing(&mut self, is_report_complete: bool, now_ms: u64) {
        // The incident may still show in a part of the report that could not be read.
        if !is_report_complete {
            return;
        }
        self.mark_quiet(now_ms);

        // Cancel the notice about a health problem that has gone, such as an absent node that is back. A notice about
        // runs stays scheduled.
        if self.is_health_problem() {
            self.notice_due_ms = None;
        }

        if self.can_end_without_notice(now_ms) {
            self.stage = Stage::Over;
        }
    }

    /// Whether the incident can end silently: it had only one-off events such as skipped runs, the channel has heard of
    /// them all, and no more have come for a while. An incident that needed fixing gets an all-clear notice instead.
    fn can_end_without_notice(&self, now_ms: u64) -> bool {
        let had_only_one_off_events = self.stage == Stage::ReportedTransient;
        let has_more_to_report = self.notice_due_ms.is_some() || self.has_unreported_events;
        had_only_one_off_events && !has_more_to_report && self.has_been_quiet_long_enough(now_ms)
    }

    /// Records that the incident affects nothing at present.
    fn mark_quiet(&mut self, now_ms: u64) {
        self.quiet_since_ms.get_or_insert(now_ms);
        self.deadline_tasks_unaffected_since_ms.get_or_insert(now_ms);
        self.realert_backoff_ms = 0;
    }

    fn has_been_quiet_long_enough(&self, now_ms: u64) -> bool {
        self.quiet_since_ms
            .is_some_and(|since_ms| now_ms >= since_ms + self.settle_ms)
    }

    pub(super) fn can_be_forgotten(&self, now_ms: u64) -> bool {
        let Some(quiet_since_ms) = self.quiet_since_ms else {
            return false;
        };
        match self.stage {
            Stage::New => self.notice_due_ms.is_none(),
            Stage::Over => now_ms >= quiet_since_ms + RELAPSE_MS,
            Stage::ReportedTransient | Stage::ReportedOngoing => false,
        }
    }

    fn is_cleared(&self, is_report_complete: bool, now_ms: u64) -> bool {
        self.stage == Stage::ReportedOngoing && is_report_complete && self.has_been_quiet_long_enough(now_ms)
    }

    /// Whether news, a regular update or the all-clear is due. `last_notice_ms` is the time of the previous notice.
    pub(super) fn needs_notice(&self, last_notice_ms: u64, is_report_complete: bool, now_ms: u64) -> bool {
        let is_ongoing = self.stage == Stage::ReportedOngoing && self.quiet_since_ms.is_none();

        // Updates get rarer as the incident ages: after 1, 4 and 16 hours, and then daily.
        let interval_ms = (3 * last_notice_ms.saturating_sub(self.began_ms)).clamp(HOUR_MS, 24 * HOUR_MS);
        let needs_update = (is_ongoing || self.has_unreported_events) && now_ms >= last_notice_ms + interval_ms;

        // News of a trouble that has been repaired since is left to the all-clear.
        let is_settling = self.stage == Stage::ReportedOngoing && self.quiet_since_ms.is_some();
        let has_news = !is_settling && self.notice_due_ms.is_some_and(|due_ms| due_ms <= now_ms);
        has_news || needs_update || self.is_cleared(is_report_complete, now_ms)
    }

    /// Advances the incident's stage because a notice is being sent. Returns how the notice shows the incident, or
    /// `None` to leave it out.
    ///
    /// The incident can be declared cleared only if the whole health report could be read (`is_report_complete`).
    pub(super) fn mark_reported(
        &mut self,
        observation: &Observation,
        is_report_complete: bool,
        now_ms: u64,
    ) -> Option<EntryState> {
        if self.is_cleared(is_report_complete, now_ms) {
            self.stage = Stage::Over;
            self.notice_due_ms = None;
            self.has_unreported_events = false;
            return Some(EntryState::Cleared);
        }

        let change = self.take_unreported_change(observation, now_ms);
        match self.stage {
            // The channel knows that something needs fixing, and hears of it in every notice until it is cleared.
            Stage::ReportedOngoing => match change {
                // There is more to fix than the channel was last told.
                Change::NeedsFixing => Some(EntryState::Worse),
                Change::WorthMentioning | Change::Nothing => Some(EntryState::Unchanged),
            },
            // The channel has heard nothing yet, or only of one-off events such as a skipped run. `announce` sets the
            // next stage.
            Stage::New | Stage::ReportedTransient => self.announce(change),
            Stage::Over => None,
        }
    }

    /// Sets the stage of an incident that the channel does not know as ongoing, because a notice is reporting `change`.
    /// Returns how the notice shows the incident, or `None` to leave it out.
    fn announce(&mut self, change: Change) -> Option<EntryState> {
        match change {
            Change::NeedsFixing => {
                self.stage = Stage::ReportedOngoing;
                Some(EntryState::New)
            }
            Change::WorthMentioning => {
                self.stage = Stage::ReportedTransient;
                Some(EntryState::Transient)
            }
            Change::Nothing => None,
        }
    }

    /// Returns what has happened to the incident since the previous notice, and marks that as reported.
    fn take_unreported_change(&mut self, observation: &Observation, now_ms: u64) -> Change {
        // Any event counts here, even a routine one such as yet another failure with a known cause.
        let has_events = take(&mut self.has_unreported_events);
        // News is a change that was important enough to schedule a notice, such as a new cause.
        let has_news = self.take_pending_news(observation, now_ms);

        if has_news && observation.is_ongoing() {
            Change::NeedsFixing
        } else if has_news || has_events {
            Change::WorthMentioning
        } else {
            Change::Nothing
        }
    }

    /// Marks `observation` as reported, and returns whether the incident has news for the notice that is being sent.
    ///
    /// News goes out with this notice even if it was due later. Only a health problem waits until it is due, because it
    /// may still turn out to be brief.
    fn take_pending_news(&mut self, observation: &Observation, now_ms: u64) -> bool {
        if self.is_health_problem() && self.notice_due_ms.is_some_and(|due_ms| due_ms > now_ms) {
            return false;
        }
        let has_news = self.notice_due_ms.take().is_some();
        self.reported_severity = self.reported_severity.max(observation.severity());

        // A problem's text can change. Keep the reported one, so that the all-clear repeats it.
        if has_news && self.is_health_problem() && observation.is_ongoing() {
            self.label.clone_from(&observation.label);
        }
        has_news
    }
}

/// Whether the affected runs are important enough for an immediate notice, however many incidents are open.
///
/// They are if their task has a deadline, or if each run processes its own period, such as one day's orders. No later
/// run makes up for such a run.
fn is_important(observation: &Observation) -> bool {
    observation.affects_task_with_deadline || observation.has_periods()
}
