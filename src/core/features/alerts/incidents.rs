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
//! | new | a notice is sent | told |
//! | told | an update is due, or the trouble gets worse | told, with a notice |
//! | told | nothing is observed for the settling time | over, with an all-clear |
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
const SIGNALS_MAX: usize = 8;
/// An incident is over once nothing has been observed for this long. Each relapse lengthens that time.
const SETTLE_MS: u64 = 5 * MINUTE_MS;
/// A trouble that returns within this time is the same incident. This is also the longest settling time.
const RELAPSE_MS: u64 = 3 * HOUR_MS;
/// News that is not urgent waits until this long after the previous notice.
const MINOR_NEWS_MS: u64 = 15 * MINUTE_MS;
/// From this number of open incidents on, a new one is urgent only if its task has periods or a deadline.
const STORM_INCIDENTS: usize = 5;
/// Growth of unfinished work by this factor is news.
const GROWTH_FACTOR: u64 = 10;
/// An event after such a silence is news, because an old open failure must not hide a new outage.
const SILENCE_MS: u64 = 6 * HOUR_MS;
/// Like [`SILENCE_MS`], for tasks that set `overdue_after`.
const DEADLINE_SILENCE_MS: u64 = HOUR_MS;
/// The limit of [`Incident::needed_silence_ms`]. It is less than a day, so that a daily run's failure stays news.
const SILENCE_MS_MAX: u64 = 20 * HOUR_MS;

/// The incidents of one mailbox, and which of them have been reported. Stored, so the encoding is frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncidentLog {
    /// Raised by each write, so that a review of an outdated log has no effect.
    pub(super) version: u64,
    /// The events that no review has seen yet.
    pub(super) new_events: EventDigest,
    /// The events that were reviewed since the last notice.
    pub(super) untold_events: EventDigest,
    /// When the last notice was composed.
    pub(super) noticed_ms: u64,
    /// Runs that finished late up to this time have been observed.
    late_seen_ms: u64,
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
    news_due_ms: Option<u64>,
    has_untold_events: bool,
    /// The largest [`Observation::weight`] in a notice.
    told_weight: u64,
    /// The reasons and causes that have been observed, such as `http_502`.
    signals: BTreeSet<String>,
    /// The nodes that have been among [`Observation::absent_nodes`] ever since the finding's wait began.
    absent_nodes: BTreeMap<String, String>,
    /// The silence after which an event is news, if that is longer than usual. It grows while work stays overdue, so
    /// that the rare orders of a small shop do not each cost a message during one outage.
    needed_silence_ms: u64,
    /// Since when no task with `overdue_after` has been affected. `None` means that one is affected now.
    deadlines_met_since_ms: Option<u64>,
}

/// Variants are stored by position, so add new ones only at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Stage {
    New,
    /// A notice has reported only events that left nothing to do, so no all-clear follows.
    Mentioned,
    /// A notice has reported a lasting trouble.
    Told,
    Over,
}

impl IncidentLog {
    pub fn row(mailbox: &MailboxId) -> AuxKey {
        let row = mailbox.row();
        Self::key([&b"incidents/"[..], &row.order].concat(), row.home)
    }

    /// Collects what `evidence` and the new events say about each incident.
    pub fn observe(&self, evidence: &Evidence<'_>) -> Observations {
        let mut observations = Observations::new(evidence, &self.new_events, self.late_seen_ms);
        for incident in self.open() {
            observations.expect(&incident.subject);
        }
        observations
    }

    /// Updates the incidents, and returns the notice that is due, if any. Notices are at least `digest_ms` apart.
    pub fn review(
        &mut self,
        mut observations: Observations,
        mailbox: &Mailbox,
        digest_ms: u64,
        now_ms: u64,
    ) -> Option<Notice> {
        let new_events = take(&mut self.new_events);
        self.untold_events.merge(new_events);
        self.late_seen_ms = observations.late_seen_ms;
        self.forget_future_times(now_ms);

        // No review may have run since an incident ended, as when the cluster was down.
        self.incidents
            .retain(|incident| incident.stage != Stage::Over || !incident.is_forgotten(now_ms));
        self.add_new_incidents(&mut observations, now_ms);

        // While many incidents are open, most new ones wait until `minor_news_ms`, so that they share a notice.
        let is_storm = self.open().filter(|incident| incident.stage != Stage::New).count() >= STORM_INCIDENTS;
        let minor_news_ms = self.noticed_ms + MINOR_NEWS_MS;
        for incident in &mut self.incidents {
            match observations.of(&incident.subject) {
                Some(observation) => incident.observe(observation, is_storm, minor_news_ms, now_ms),
                None => incident.observe_nothing(observations.is_complete, now_ms),
            }
        }
        self.incidents.retain(|incident| !incident.is_forgotten(now_ms));

        // A notice is also needed if the previous one could not be sent and was dropped (folded).
        let is_due = |incident: &Incident| incident.needs_notice(self.noticed_ms, observations.is_complete, now_ms);
        let is_needed = was_folded(mailbox) || self.incidents.iter().any(is_due);
        if !is_needed || !has_passed(self.noticed_ms + digest_ms, digest_ms, now_ms) {
            return None;
        }
        Some(self.compose(observations, now_ms))
    }

    fn open(&self) -> impl Iterator<Item = &Incident> {
        self.incidents.iter().filter(|incident| incident.stage != Stage::Over)
    }

    /// Resets the stored times that lie in the future, so that a clock which was once far ahead cannot postpone
    /// notices.
    fn forget_future_times(&mut self, now_ms: u64) {
        if self.noticed_ms > now_ms + MINUTE_MS {
            self.noticed_ms = 0;
        }
        if self.late_seen_ms > now_ms + MINUTE_MS {
            self.late_seen_ms = now_ms;
        }

        for incident in &mut self.incidents {
            incident.began_ms = incident.began_ms.min(now_ms);
            incident.last_event_ms = incident.last_event_ms.min(now_ms);
            incident.quiet_since_ms = incident.quiet_since_ms.map(|since_ms| since_ms.min(now_ms));
            incident.deadlines_met_since_ms = incident.deadlines_met_since_ms.map(|since_ms| since_ms.min(now_ms));
            incident.news_due_ms = incident.news_due_ms.map(|due_ms| due_ms.min(now_ms + MINOR_NEWS_MS));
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

    /// Builds the notice about all incidents that the readers should hear of, and records that they were told.
    fn compose(&mut self, mut observations: Observations, now_ms: u64) -> Notice {
        let mut entries = Vec::new();
        for incident in &mut self.incidents {
            let mut observation = observations.remove(&incident.subject);
            observation.recall_addresses(&incident.absent_nodes);
            if let Some(state) = incident.record_notice(&observation, observations.is_complete, now_ms) {
                entries.push(NoticeEntry {
                    state,
                    label: incident.label.clone(),
                    last_event: incident.last_event.clone(),
                    began_ms: incident.began_ms,
                    subject: incident.subject.clone(),
                    has_unmatched_work: observations.unmatched.contains(&incident.subject),
                    observation,
                    response: String::new(),
                });
            }
        }

        self.noticed_ms = now_ms;
        Notice::new(entries, observations, self.untold_events.totals.clone(), now_ms)
    }
}

impl Incident {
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
            news_due_ms: None,
            has_untold_events: false,
            told_weight: 0,
            signals: BTreeSet::new(),
            absent_nodes: BTreeMap::new(),
            needed_silence_ms: 0,
            deadlines_met_since_ms: Some(0),
        }
    }

    /// Updates the incident from its latest observation, and schedules a notice if that shows something new to the
    /// channel's readers.
    ///
    /// `is_storm` means that many incidents are open. News that is not urgent is due at `minor_news_ms`.
    fn observe(&mut self, observation: &Observation, is_storm: bool, minor_news_ms: u64, now_ms: u64) {
        if self.stage == Stage::Over {
            if !observation.is_trouble {
                return;
            }
            self.relapse(now_ms);
        }

        // An event that leaves nothing to do restarts the quiet time after which the incident is over.
        self.quiet_since_ms = if observation.is_lasting() { None } else { Some(now_ms) };
        if self.label.is_empty() || observation.has_name {
            self.label.clone_from(&observation.label);
        }

        if matches!(self.subject, Subject::Finding(_)) {
            self.observe_finding(observation, now_ms);
        } else if let Some(due_ms) = self.work_notice_due_ms(observation, is_storm, minor_news_ms, now_ms) {
            self.news_due_ms = Some(self.news_due_ms.map_or(due_ms, |earlier_ms| earlier_ms.min(due_ms)));
        }

        self.note_silence(observation, now_ms);
        if observation.has_deadline {
            self.deadlines_met_since_ms = None;
        } else {
            self.deadlines_met_since_ms.get_or_insert(now_ms);
        }

        // Remember the causes, such as `http_502`, so that each is news only once.
        let room = SIGNALS_MAX.saturating_sub(self.signals.len());
        let new_signals: Vec<String> = observation
            .signals
            .difference(&self.signals)
            .take(room)
            .cloned()
            .collect();
        self.signals.extend(new_signals);
        if let Some(event) = observation.last_event() {
            self.last_event = event;
            self.last_event_ms = now_ms;
            self.has_untold_events = true;
        }
    }

    /// Reopens the incident with a settling time that outlasts such a gap, so that a flapping trouble stays one incident.
    fn relapse(&mut self, now_ms: u64) {
        let gap_ms = now_ms - self.quiet_since_ms.unwrap_or(now_ms);
        self.settle_ms = (2 * gap_ms).clamp(self.settle_ms, RELAPSE_MS);
        self.stage = Stage::Mentioned;
        self.told_weight = 0;
    }

    /// Schedules or cancels the notice about a health finding that concerns no runs, such as an absent node. The
    /// finding must stay new, or worse than reported, for [`Observation::wait_ms`], so that a brief problem alerts
    /// nobody.
    fn observe_finding(&mut self, observation: &Observation, now_ms: u64) {
        // In a rolling restart some node is always missing, but never one node for long.
        let had_absent_node = !self.absent_nodes.is_empty();
        self.absent_nodes
            .retain(|node, _| observation.absent_nodes.contains_key(node));
        let is_rolling_restart = had_absent_node && self.absent_nodes.is_empty() && now_ms < self.began_ms + HOUR_MS;
        if self.absent_nodes.is_empty() {
            self.absent_nodes.clone_from(&observation.absent_nodes);
        }

        if is_rolling_restart || observation.weight() <= self.told_weight {
            self.news_due_ms = None;
        }

        if observation.weight() > self.told_weight {
            self.news_due_ms.get_or_insert(now_ms + observation.wait_ms());
        }
    }

    /// When a notice is due for this observation of a task or a target: at once if it is urgent, or else at
    /// `minor_news_ms`. `None` if it can wait for the next regular update. `is_storm` means that many incidents are
    /// open.
    fn work_notice_due_ms(
        &self,
        observation: &Observation,
        is_storm: bool,
        minor_news_ms: u64,
        now_ms: u64,
    ) -> Option<u64> {
        let is_unreported = self.stage == Stage::New || (self.stage == Stage::Mentioned && observation.is_lasting());
        if is_unreported {
            let is_urgent = !is_storm || observation.has_deadline || observation.has_periods();
            return Some(if is_urgent { now_ms } else { minor_news_ms });
        }

        // A known incident is urgent again after a long time without events, or when it affects a task with
        // `overdue_after` for the first time in hours.
        let were_deadlines_met = self
            .deadlines_met_since_ms
            .is_some_and(|since_ms| now_ms >= since_ms + RELAPSE_MS);
        if self.ends_silence(observation, now_ms) || (observation.has_deadline && were_deadlines_met) {
            return Some(now_ms);
        }

        // More unfinished work, or a new cause such as another HTTP status, is news but not urgent.
        let has_grown = match self.subject {
            Subject::Others => observation.weight() > self.told_weight,
            _ => observation.weight() >= GROWTH_FACTOR * self.told_weight.max(1),
        };
        let has_new_signal = self.signals.len() < SIGNALS_MAX && !observation.signals.is_subset(&self.signals);
        (has_grown || has_new_signal).then_some(minor_news_ms)
    }

    fn ends_silence(&self, observation: &Observation, now_ms: u64) -> bool {
        let usual_ms = if observation.has_deadline {
            DEADLINE_SILENCE_MS
        } else {
            SILENCE_MS
        };
        let silence_ms = usual_ms.max(self.needed_silence_ms);
        observation.last_event().is_some() && now_ms >= self.last_event_ms + silence_ms
    }

    /// Lengthens [`Self::needed_silence_ms`] beyond a silence that has just ended, or resets it once nothing is overdue.
    fn note_silence(&mut self, observation: &Observation, now_ms: u64) {
        if !observation.has_overdue_work() {
            self.needed_silence_ms = 0;
        } else if self.ends_silence(observation, now_ms) {
            self.needed_silence_ms = (2 * (now_ms - self.last_event_ms)).min(SILENCE_MS_MAX);
        }
    }

    /// Records that a review has found no sign of the incident, which starts the quiet time after which it is over.
    /// Does nothing unless `is_complete`, because the trouble may be in a part of the health report that could not be
    /// read.
    fn observe_nothing(&mut self, is_complete: bool, now_ms: u64) {
        if !is_complete {
            return;
        }
        self.quiet_since_ms.get_or_insert(now_ms);
        self.deadlines_met_since_ms.get_or_insert(now_ms);
        self.needed_silence_ms = 0;

        if matches!(self.subject, Subject::Finding(_)) {
            self.news_due_ms = None;
        }
        // An incident that was never reported as lasting ends without an all-clear.
        let has_nothing_to_tell = self.news_due_ms.is_none() && !self.has_untold_events;
        if self.stage == Stage::Mentioned && has_nothing_to_tell && self.has_settled(now_ms) {
            self.stage = Stage::Over;
        }
    }

    fn has_settled(&self, now_ms: u64) -> bool {
        self.quiet_since_ms
            .is_some_and(|since_ms| now_ms >= since_ms + self.settle_ms)
    }

    fn is_forgotten(&self, now_ms: u64) -> bool {
        let Some(quiet_since_ms) = self.quiet_since_ms else {
            return false;
        };
        match self.stage {
            Stage::New => self.news_due_ms.is_none(),
            Stage::Over => now_ms >= quiet_since_ms + RELAPSE_MS,
            Stage::Mentioned | Stage::Told => false,
        }
    }

    fn is_cleared(&self, is_complete: bool, now_ms: u64) -> bool {
        self.stage == Stage::Told && is_complete && self.has_settled(now_ms)
    }

    /// Whether news, a regular update or the all-clear is due. `noticed_ms` is the time of the previous notice.
    fn needs_notice(&self, noticed_ms: u64, is_complete: bool, now_ms: u64) -> bool {
        let is_lasting = self.stage == Stage::Told && self.quiet_since_ms.is_none();

        // Updates get rarer as the incident ages: after 1, 4 and 16 hours, and then daily.
        let interval_ms = (3 * noticed_ms.saturating_sub(self.began_ms)).clamp(HOUR_MS, 24 * HOUR_MS);
        let needs_update = (is_lasting || self.has_untold_events) && now_ms >= noticed_ms + interval_ms;

        // News of a trouble that has been repaired since is left to the all-clear.
        let is_settling = self.stage == Stage::Told && self.quiet_since_ms.is_some();
        let has_news = !is_settling && self.news_due_ms.is_some_and(|due_ms| due_ms <= now_ms);
        has_news || needs_update || self.is_cleared(is_complete, now_ms)
    }

    /// Records that a notice is being sent. Returns how it shows this incident, or `None` if it leaves it out.
    ///
    /// `is_complete` says whether the whole health report could be read, which an all-clear requires.
    fn record_notice(&mut self, observation: &Observation, is_complete: bool, now_ms: u64) -> Option<EntryState> {
        let had_events = take(&mut self.has_untold_events);
        if self.is_cleared(is_complete, now_ms) {
            self.stage = Stage::Over;
            self.news_due_ms = None;
            return Some(EntryState::Cleared);
        }

        // Pending news goes out with this notice, unless it is a health finding that has not lasted long enough yet.
        let is_finding = matches!(self.subject, Subject::Finding(_));
        let is_waiting = is_finding && self.news_due_ms.is_some_and(|due_ms| due_ms > now_ms);
        let is_news = !is_waiting && self.news_due_ms.take().is_some();
        if !is_waiting {
            self.told_weight = self.told_weight.max(observation.weight());
        }
        // The all-clear quotes the text that the readers have got.
        if is_news && is_finding && observation.is_lasting() {
            self.label.clone_from(&observation.label);
        }

        match self.stage {
            Stage::Told if is_news && observation.is_lasting() => Some(EntryState::Worse),
            Stage::Told => Some(EntryState::Open),
            Stage::New | Stage::Mentioned if is_news && observation.is_lasting() => {
                self.stage = Stage::Told;
                Some(EntryState::New)
            }
            Stage::New | Stage::Mentioned if is_news || had_events => {
                self.stage = Stage::Mentioned;
                Some(EntryState::Passed)
            }
            _ => None,
        }
    }
}
