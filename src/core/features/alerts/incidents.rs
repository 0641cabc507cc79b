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

mod lifecycle;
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

    /// Updates the incidents from the latest `observations`. Returns a notice if it is time to send one to the channel.
    /// Notices are at least `notice_gap_ms` apart.
    pub fn review(
        &mut self,
        mut observations: Observations,
        mailbox: &Mailbox,
        notice_gap_ms: u64,
        now_ms: u64,
    ) -> Option<Notice> {
        // `observations` already includes the new events, so the next review must not see them again.
        self.mark_as_reviewed(&observations);
        // A clock that was once far ahead may have stored times in the future, which would postpone notices.
        self.reset_times_from_wrong_clock(now_ms);

        self.drop_long_ended_incidents(now_ms);
        // If the log is full, the remaining subjects share one "others" incident, so this merges their observations.
        self.add_new_incidents(&mut observations, now_ms);
        self.apply_observations(&observations, now_ms);

        let is_needed = self.is_notice_needed(mailbox, observations.is_report_complete, now_ms);
        if !is_needed || self.is_too_soon_for_notice(notice_gap_ms, now_ms) {
            return None;
        }
        Some(self.issue_notice(observations, now_ms))
    }

    /// Records that the events and late runs behind `observations` have been reviewed, so that the next review does not
    /// take them for new. The events are kept until the next notice, which counts them.
    fn mark_as_reviewed(&mut self, observations: &Observations) {
        let reviewed_events = take(&mut self.new_events);
        self.unreported_events.merge(reviewed_events);
        self.late_runs_seen_until_ms = observations.late_runs_seen_until_ms;
    }

    /// Updates each incident from what was observed about it, and drops those that need no more tracking.
    fn apply_observations(&mut self, observations: &Observations, now_ms: u64) {
        // Once the channel has heard of many open incidents, minor new ones wait for a shared notice, to avoid a flood.
        let reported = self.open().filter(|incident| incident.stage != Stage::New);
        let are_many_incidents_open = reported.count() >= STORM_INCIDENTS;
        let non_urgent_due_ms = self.last_notice_ms + NON_URGENT_DELAY_MS;

        for incident in &mut self.incidents {
            match observations.of(&incident.subject) {
                Some(observation) => incident.observe(observation, are_many_incidents_open, non_urgent_due_ms, now_ms),
                // The incident may be over, unless it is in a part of the health report that could not be read.
                None => incident.observe_nothing(observations.is_report_complete, now_ms),
            }
        }

        // Drop the new incidents that went away before their first notice was due.
        self.incidents.retain(|incident| !incident.can_be_forgotten(now_ms));
    }

    /// Whether an incident calls for a notice, or the previous notice must be repeated because it was dropped after
    /// the channel kept refusing it.
    fn is_notice_needed(&self, mailbox: &Mailbox, is_report_complete: bool, now_ms: u64) -> bool {
        let was_last_notice_dropped = was_folded(mailbox);
        let needs_notice = |incident: &Incident| incident.needs_notice(self.last_notice_ms, is_report_complete, now_ms);
        was_last_notice_dropped || self.incidents.iter().any(needs_notice)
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
    fn reset_times_from_wrong_clock(&mut self, now_ms: u64) {
        // Allow a minute of clock skew between nodes.
        let latest_plausible_ms = now_ms + MINUTE_MS;
        if self.last_notice_ms > latest_plausible_ms {
            // 0 means that no notice was ever sent, so the next one need not wait.
            self.last_notice_ms = 0;
        }
        if self.late_runs_seen_until_ms > latest_plausible_ms {
            // Runs that finished late up to this time count as handled, so 0 would report them all again.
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

    /// Opens an incident for each subject (a task, a target or a health problem) that needs one and has none yet, the
    /// most important first.
    ///
    /// The subjects that do not fit into the log share one incident, [`Subject::Others`], so their observations are
    /// merged.
    fn add_new_incidents(&mut self, observations: &mut Observations, now_ms: u64) {
        for subject in observations.subjects_needing_incident() {
            if self.has_incident(&subject) {
                continue;
            }
            if self.is_full() {
                // Make room by dropping the incidents that are over.
                self.incidents.retain(|incident| incident.stage != Stage::Over);
            }

            if self.is_full() {
                observations.merge_into_others(&subject);
                // The shared incident is added although the log is full, so the log can exceed its limit by one.
                if !self.has_incident(&Subject::Others) {
                    self.incidents.push(Incident::new(Subject::Others, now_ms));
                }
            } else {
                self.incidents.push(Incident::new(subject, now_ms));
            }
        }
    }

    fn is_full(&self) -> bool {
        self.incidents.len() >= INCIDENTS_MAX
    }

    fn has_incident(&self, subject: &Subject) -> bool {
        self.incidents.iter().any(|incident| incident.subject == *subject)
    }

    /// Builds the notice about all incidents that the channel should hear of, and marks those incidents as reported.
    fn issue_notice(&mut self, mut observations: Observations, now_ms: u64) -> Notice {
        let mut entries = Vec::new();
        for incident in &mut self.incidents {
            if let Some(entry) = report_incident(incident, &mut observations, now_ms) {
                entries.push(entry);
            }
        }
        self.last_notice_ms = now_ms;

        // The events stay in the log until the notice is stored as a message, which takes them over.
        let event_counts = self.unreported_events.totals.clone();
        Notice::new(entries, observations, event_counts, now_ms)
    }
}

/// Marks `incident` as reported, and returns its entry for the notice that is being built. The entry takes what was
/// observed about the incident out of `observations`. `None` if the notice has nothing to say about the incident.
fn report_incident(incident: &mut Incident, observations: &mut Observations, now_ms: u64) -> Option<NoticeEntry> {
    let mut observation = observations.take_or_empty(&incident.subject);
    observation.fill_in_missing_node_addresses(&incident.absent_nodes);

    // `None` means that the incident is left out of the notice.
    let shown_as = incident.mark_reported(&observation, observations.is_report_complete, now_ms)?;

    // An edit of the alert rule may have excluded runs that are still unfinished. The entry must not call them
    // resolved.
    let has_unmatched_runs = observations.subjects_with_unmatched_runs.contains(&incident.subject);
    Some(notice_entry(incident, shown_as, observation, has_unmatched_runs))
}

/// Describes `incident` for a notice. `observation` holds the latest facts about it.
///
/// `has_unmatched_runs` says that its task or target has unfinished runs which the alert rule does not cover, as after
/// the rule was narrowed.
fn notice_entry(
    incident: &Incident,
    state: EntryState,
    observation: Observation,
    has_unmatched_runs: bool,
) -> NoticeEntry {
    NoticeEntry {
        state,
        label: incident.label.clone(),
        last_event: incident.last_event.clone(),
        began_ms: incident.began_ms,
        subject: incident.subject.clone(),
        has_unmatched_runs,
        observation,
        // The receiver's last response has to be read first, so `set_response` fills it in later.
        response: String::new(),
    }
}
