//! Incidents: decides when people hear of a trouble, so that one cause costs a few messages (doc/alerts.md#incidents).
//!
//! Each mailbox of a chat or a mail channel has an [`IncidentLog`]. A *review* compares the log with the health report
//! and the rule's new events (`incidents/observation.rs`), and may compose a *notice* (`incidents/notice.rs`). Every
//! notice lists all open incidents. Times are in milliseconds since the Unix epoch.
//!
//! | From | Event | To |
//! |---|---|---|
//! | none, or over | a review observes the trouble | new |
//! | new | a finding of the health report disappears during its wait | none |
//! | new | a notice is sent | reported |
//! | reported | an update is due, or the trouble gets worse | reported, with a notice |
//! | reported | nothing is observed for the settling time | over, with an all-clear |
//! | over | three hours pass | none |
//!
//! For example, a shop is down for a day. Its chat hears of it with the first overdue order, after 1, 4 and 16 hours,
//! and five minutes after the last order is released.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use serde::{Deserialize, Serialize};

use crate::auxiliary::{AuxKey, AuxKind, AuxRow};
use crate::features::alerts::message::EventDigest;
use crate::features::alerts::rows::{Mailbox, MailboxId};
use crate::features::alerts::sending::{has_passed, was_folded};

mod notice;
mod observation;
mod subject;
#[cfg(test)]
mod tests;

pub use notice::{Notice, NoticeEntry};
pub use observation::{Evidence, Observations};

use notice::EntryState;
use observation::Observation;
use subject::Subject;

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
/// Further incidents share one entry.
const INCIDENTS_MAX: usize = 32;
const CAUSES_MAX: usize = 8;
/// An incident is over once nothing has been observed for this long. Each relapse lengthens that time.
const SETTLE_MS: u64 = 5 * MINUTE_MS;
/// A trouble that returns within this time is the same incident. This is also the longest settling time.
const RELAPSE_MS: u64 = 3 * HOUR_MS;
/// Nodes that are absent in turn count as a rolling restart for at most this long.
const ROLLING_RESTART_MS_MAX: u64 = HOUR_MS;
/// News that is not urgent waits until this long after the previous notice.
const NON_URGENT_DELAY_MS: u64 = 15 * MINUTE_MS;
/// From this number of open incidents on, a new one is urgent only if its task has periods or a deadline.
const STORM_INCIDENTS: usize = 5;
/// Growth of unfinished work by this factor is news.
const GROWTH_FACTOR: u64 = 10;
/// An event after such a silence is news, because an old open failure must not hide a new outage.
const SILENCE_MS: u64 = 6 * HOUR_MS;
/// Like [`SILENCE_MS`], for tasks that set `overdue_after`.
const DEADLINE_SILENCE_MS: u64 = HOUR_MS;
/// The limit of [`Incident::realert_backoff_ms`]. It is less than a day, so that a daily run's failure stays news.
const SILENCE_MS_MAX: u64 = 20 * HOUR_MS;

/// The incidents of one mailbox, and which of them have been reported. Stored, so the encoding is frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncidentLog {
    /// Raised by each write, so that a review of an outdated log has no effect.
    pub(super) version: u64,
    /// The events that no review has seen yet.
    pub(super) new_events: EventDigest,
    /// The events that were reviewed since the last notice.
    pub(super) unreported_events: EventDigest,
    /// When the last notice was composed.
    pub(super) last_notice_ms: u64,
    /// Runs that finished late up to this time have been observed.
    late_runs_seen_until_ms: u64,
    incidents: Vec<Incident>,
}

impl AuxRow for IncidentLog {
    const KIND: AuxKind = AuxKind::Tracking;
}

/// The result of a review. Stored in the log, so the encoding is frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncidentUpdate {
    pub(super) mailbox: MailboxId,
    pub(super) log: IncidentLog,
    /// The text of the notice to send, and the number of open incidents.
    pub(super) notice: Option<(String, u64)>,
}

impl IncidentUpdate {
    pub fn new(mailbox: MailboxId, log: IncidentLog, notice: Option<&Notice>) -> Self {
        Self {
            mailbox,
            log,
            notice: notice.map(|notice| (notice.text(), notice.open_count())),
        }
    }
}

/// Stored, so the encoding is frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Incident {
    subject: Subject,
    /// The subject as people know it, such as the task's name.
    label: String,
    /// The latest event in words.
    last_event: String,
    began_ms: u64,
    last_event_ms: u64,
    /// Since when nothing has been observed.
    quiet_since_ms: Option<u64>,
    settle_ms: u64,
    stage: Stage,
    /// When a notice is due because of something that the readers do not know yet.
    notice_due_ms: Option<u64>,
    has_unreported_events: bool,
    /// The largest [`Observation::severity`] in a notice.
    reported_severity: u64,
    /// The reasons and causes that have been observed, such as `http_502`.
    causes: BTreeSet<String>,
    /// The nodes that have been among [`Observation::absent_nodes`] ever since the finding's wait began.
    absent_nodes: BTreeMap<String, String>,
    /// The silence after which an event alerts again, if longer than usual. It grows while work stays overdue, so
    /// that the rare orders of a small shop do not each cost a message during one outage.
    realert_backoff_ms: u64,
    /// Since when no task with `overdue_after` has been affected. `None` means that one is affected now.
    deadline_tasks_unaffected_since_ms: Option<u64>,
}

/// Variants are stored by position, so add new ones only at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Stage {
    New,
    /// A notice has reported only events that left nothing to do, so no all-clear follows.
    ReportedTransient,
    /// A notice has reported an ongoing trouble.
    ReportedOngoing,
    Over,
}

impl IncidentLog {
    pub fn row(mailbox: &MailboxId) -> AuxKey {
        let row = mailbox.row();
        Self::key([&b"incidents/"[..], &row.order].concat(), row.home)
    }

    /// Collects what `evidence` and the new events say about each incident.
    pub fn observe(&self, evidence: &Evidence<'_>) -> Observations {
        let mut observations = Observations::new(evidence, &self.new_events, self.late_runs_seen_until_ms);
        for incident in self.open() {
            observations.expect(&incident.subject);
        }
        observations
    }

    /// Updates the incidents from the latest `observations`, and returns the notice (the message for the channel) that
    /// is due, if any. Notices are at least `digest_ms` apart.
    pub fn review(
        &mut self,
        mut observations: Observations,
        mailbox: &Mailbox,
        digest_ms: u64,
        now_ms: u64,
    ) -> Option<Notice> {
        let new_events = take(&mut self.new_events);
        self.unreported_events.merge(new_events);
        self.late_runs_seen_until_ms = observations.late_runs_seen_until_ms;
        self.forget_future_times(now_ms);

        self.drop_long_ended_incidents(now_ms);
        self.add_new_incidents(&mut observations, now_ms);

        // While many incidents are open, most new ones wait until `non_urgent_due_ms`, so that they share a notice.
        let are_many_open = self.open().filter(|incident| incident.stage != Stage::New).count() >= STORM_INCIDENTS;
        let non_urgent_due_ms = self.last_notice_ms + NON_URGENT_DELAY_MS;
        for incident in &mut self.incidents {
            match observations.of(&incident.subject) {
                Some(observation) => incident.observe(observation, are_many_open, non_urgent_due_ms, now_ms),
                None => incident.observe_nothing(observations.is_report_complete, now_ms),
            }
        }
        // Drop the new incidents whose trouble has gone before it was worth a notice.
        self.incidents.retain(|incident| !incident.can_be_forgotten(now_ms));

        let is_due =
            |incident: &Incident| incident.needs_notice(self.last_notice_ms, observations.is_report_complete, now_ms);
        // A message that the channel keeps refusing is dropped ("folded" into the next), so the notice must be
        // repeated.
        let was_last_notice_dropped = was_folded(mailbox);
        let is_needed = was_last_notice_dropped || self.incidents.iter().any(is_due);
        if !is_needed || self.is_too_soon_for_notice(digest_ms, now_ms) {
            return None;
        }
        Some(self.compose(observations, now_ms))
    }

    /// Drops the incidents that ended long ago, so that new trouble does not reopen one. They can still be here if the
    /// cluster was down.
    fn drop_long_ended_incidents(&mut self, now_ms: u64) {
        self.incidents
            .retain(|incident| incident.stage != Stage::Over || !incident.can_be_forgotten(now_ms));
    }

    fn is_too_soon_for_notice(&self, gap_ms: u64, now_ms: u64) -> bool {
        !has_passed(self.last_notice_ms + gap_ms, gap_ms, now_ms)
    }

    fn open(&self) -> impl Iterator<Item = &Incident> {
        self.incidents.iter().filter(|incident| incident.stage != Stage::Over)
    }

    /// Resets the stored times that lie in the future, so that a clock which was once far ahead cannot postpone
    /// notices.
    fn forget_future_times(&mut self, now_ms: u64) {
        if self.last_notice_ms > now_ms + MINUTE_MS {
            // As if no notice had been sent, so that the next one need not wait.
            self.last_notice_ms = 0;
        }
        if self.late_runs_seen_until_ms > now_ms + MINUTE_MS {
            // An earlier time would report old late runs again.
            self.late_runs_seen_until_ms = now_ms;
        }

        for incident in &mut self.incidents {
            incident.began_ms = incident.began_ms.min(now_ms);
            incident.last_event_ms = incident.last_event_ms.min(now_ms);
            incident.quiet_since_ms = incident.quiet_since_ms.map(|since_ms| since_ms.min(now_ms));
            incident.deadline_tasks_unaffected_since_ms = incident
                .deadline_tasks_unaffected_since_ms
                .map(|since_ms| since_ms.min(now_ms));
            // A notice may be scheduled ahead, but only by the longest regular delay.
            incident.notice_due_ms = incident
                .notice_due_ms
                .map(|due_ms| due_ms.min(now_ms + NON_URGENT_DELAY_MS));
        }
    }

    /// Adds an incident for each new trouble, the most important first, as far as there is room.
    ///
    /// A full log first drops the incidents that are over. Troubles that still do not fit share [`Subject::Others`].
    fn add_new_incidents(&mut self, observations: &mut Observations, now_ms: u64) {
        for subject in observations.troubles() {
            if self.incidents.iter().any(|incident| incident.subject == subject) {
                continue;
            }
            if self.incidents.len() >= INCIDENTS_MAX {
                self.incidents.retain(|incident| incident.stage != Stage::Over);
            }

            let has_room = self.incidents.len() < INCIDENTS_MAX;
            let subject = if has_room {
                subject
            } else {
                observations.move_to_others(&subject)
            };
            if self.incidents.iter().all(|incident| incident.subject != subject) {
                self.incidents.push(Incident::new(subject, now_ms));
            }
        }
    }

    /// Builds the notice about all incidents that the channel should hear of, and marks those incidents as reported.
    ///
    /// `unreported_events` is only counted here. It is emptied later, when the notice is stored as a message.
    fn compose(&mut self, mut observations: Observations, now_ms: u64) -> Notice {
        let mut entries = Vec::new();
        for incident in &mut self.incidents {
            let mut observation = observations.remove(&incident.subject);
            observation.fill_in_missing_node_addresses(&incident.absent_nodes);
            if let Some(state) = incident.record_notice(&observation, observations.is_report_complete, now_ms) {
                entries.push(NoticeEntry {
                    state,
                    label: incident.label.clone(),
                    last_event: incident.last_event.clone(),
                    began_ms: incident.began_ms,
                    subject: incident.subject.clone(),
                    has_work_outside_rule: observations.subjects_with_work_outside_rule.contains(&incident.subject),
                    observation,
                    // The caller reads the receiver's last response, and adds it with `set_response`.
                    response: String::new(),
                });
            }
        }

        self.last_notice_ms = now_ms;
        Notice::new(entries, observations, self.unreported_events.totals.clone(), now_ms)
    }
}

impl Incident {
    /// Creates an incident that begins now and has not been reported. [`Self::observe`] fills in its details.
    fn new(subject: Subject, now_ms: u64) -> Self {
        Self {
            subject,
            label: String::new(),
            last_event: String::new(),
            began_ms: now_ms,
            last_event_ms: now_ms,
            quiet_since_ms: None,
            settle_ms: SETTLE_MS,
            stage: Stage::New,
            notice_due_ms: None,
            has_unreported_events: false,
            reported_severity: 0,
            causes: BTreeSet::new(),
            absent_nodes: BTreeMap::new(),
            realert_backoff_ms: 0,
            // No task with a deadline has ever been affected. `None` would mean that one is affected now.
            deadline_tasks_unaffected_since_ms: Some(0),
        }
    }

    /// Updates the incident from the latest facts about it, and schedules a notice if they are new to the channel.
    ///
    /// An incident is about either a health problem, such as an absent node, or failed or overdue runs. News about runs
    /// that is not urgent waits until `non_urgent_due_ms`. While many incidents are open (`are_many_open`), that
    /// applies to most new incidents too.
    fn observe(&mut self, observation: &Observation, are_many_open: bool, non_urgent_due_ms: u64, now_ms: u64) {
        if self.stage == Stage::Over {
            if !observation.opens_incident {
                return;
            }
            self.relapse(now_ms);
        }

        // An incident ends after a quiet time. An ongoing trouble stops that clock, and a transient event restarts it.
        self.quiet_since_ms = if observation.is_ongoing() { None } else { Some(now_ms) };
        if self.label.is_empty() || observation.label_has_task_name {
            self.label.clone_from(&observation.label);
        }

        if self.is_health_problem() {
            self.schedule_problem_notice(observation, now_ms);
        } else if let Some(due_ms) = self.when_to_report_runs(observation, are_many_open, non_urgent_due_ms, now_ms) {
            self.notice_due_ms = Some(self.notice_due_ms.map_or(due_ms, |earlier_ms| earlier_ms.min(due_ms)));
        }

        self.update_realert_backoff(observation, now_ms);
        self.remember_facts(observation, now_ms);
    }

    /// Stores the facts that later observations are compared with, so that each fact causes only one notice: whether a
    /// task with a deadline is affected, the causes (such as `http_502`), and the latest event.
    fn remember_facts(&mut self, observation: &Observation, now_ms: u64) {
        if observation.affects_task_with_deadline {
            self.deadline_tasks_unaffected_since_ms = None;
        } else {
            self.deadline_tasks_unaffected_since_ms.get_or_insert(now_ms);
        }

        let room = CAUSES_MAX.saturating_sub(self.causes.len());
        let unknown_causes = observation.causes.difference(&self.causes);
        let new_causes: Vec<String> = unknown_causes.take(room).cloned().collect();
        self.causes.extend(new_causes);

        if let Some(event) = observation.last_event() {
            self.last_event = event;
            self.last_event_ms = now_ms;
            self.has_unreported_events = true;
        }
    }

    fn is_health_problem(&self) -> bool {
        matches!(self.subject, Subject::HealthProblem(_))
    }

    /// Reopens the incident with a settling time that outlasts such a gap, so that a flapping trouble stays one incident.
    fn relapse(&mut self, now_ms: u64) {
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

    /// Decides when to notify the channel of an incident about failed or overdue runs: at once if it is urgent, or else
    /// at `non_urgent_due_ms`. `None` if it can wait for the next regular update.
    ///
    /// `are_many_open` says that many incidents are open, in which case only the important new ones are urgent.
    fn when_to_report_runs(
        &self,
        observation: &Observation,
        are_many_open: bool,
        non_urgent_due_ms: u64,
        now_ms: u64,
    ) -> Option<u64> {
        // A transient incident, such as a skipped run, left nothing to fix. Once there is something, it counts as new.
        let has_become_ongoing = self.stage == Stage::ReportedTransient && observation.is_ongoing();
        if self.stage == Stage::New || has_become_ongoing {
            // Periods are important because each is a day, week or month of work that no later run makes up for.
            let is_urgent = !are_many_open || observation.affects_task_with_deadline || observation.has_periods();
            return Some(if is_urgent { now_ms } else { non_urgent_due_ms });
        }

        // A known incident is urgent again after a long time without events, or when it affects a task with
        // a deadline for the first time in hours.
        let were_long_unaffected = self
            .deadline_tasks_unaffected_since_ms
            .is_some_and(|since_ms| now_ms >= since_ms + RELAPSE_MS);
        if self.is_event_after_long_silence(observation, now_ms)
            || (observation.affects_task_with_deadline && were_long_unaffected)
        {
            return Some(now_ms);
        }

        // A higher severity (the number of unfinished runs) or a new cause, such as another HTTP status, is not urgent.
        let has_grown = match self.subject {
            // This entry stands for all troubles that did not fit the log, so any growth may be a new one.
            Subject::Others => observation.severity() > self.reported_severity,
            _ => observation.severity() >= GROWTH_FACTOR * self.reported_severity.max(1),
        };
        let has_new_cause = self.causes.len() < CAUSES_MAX && !observation.causes.is_subset(&self.causes);
        (has_grown || has_new_cause).then_some(non_urgent_due_ms)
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
    fn observe_nothing(&mut self, is_report_complete: bool, now_ms: u64) {
        // The trouble may be in a part of the report that could not be read.
        if !is_report_complete {
            return;
        }
        self.mark_quiet(now_ms);

        // A health problem that has gone before its notice was due alerts nobody. A failed run is still reported.
        if self.is_health_problem() {
            self.notice_due_ms = None;
        }

        // An incident that was reported as ongoing ends with an all-clear notice. A transient one ends silently, here.
        let is_fully_reported = self.notice_due_ms.is_none() && !self.has_unreported_events;
        if self.stage == Stage::ReportedTransient && is_fully_reported && self.has_been_quiet_long_enough(now_ms) {
            self.stage = Stage::Over;
        }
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

    fn can_be_forgotten(&self, now_ms: u64) -> bool {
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
    fn needs_notice(&self, last_notice_ms: u64, is_report_complete: bool, now_ms: u64) -> bool {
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
    /// An *ongoing* trouble has left something to fix, and a *transient* one, such as a skipped run, has not. An
    /// incident is cleared only if the whole health report could be read.
    fn record_notice(
        &mut self,
        observation: &Observation,
        is_report_complete: bool,
        now_ms: u64,
    ) -> Option<EntryState> {
        let has_unreported_events = take(&mut self.has_unreported_events);
        if self.is_cleared(is_report_complete, now_ms) {
            self.stage = Stage::Over;
            self.notice_due_ms = None;
            return Some(EntryState::Cleared);
        }

        // News, such as a new cause or much more failed work, calls for a notice by itself. Other events are more of
        // the same.
        let has_news = self.take_pending_news(observation, now_ms);
        match self.stage {
            Stage::ReportedOngoing if has_news && observation.is_ongoing() => Some(EntryState::Worse),
            Stage::ReportedOngoing => Some(EntryState::Unchanged),
            Stage::New | Stage::ReportedTransient if has_news && observation.is_ongoing() => {
                self.stage = Stage::ReportedOngoing;
                Some(EntryState::New)
            }
            Stage::New | Stage::ReportedTransient if has_news || has_unreported_events => {
                self.stage = Stage::ReportedTransient;
                Some(EntryState::Transient)
            }
            _ => None,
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
