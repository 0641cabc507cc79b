//! Incidents: decides when people hear of a trouble, so that one cause costs a few messages (doc/reference/alerts.md#incidents).
//!
//! Each mailbox of a chat or a mail channel has an [`IncidentLog`]. A *review* compares the log with the health report
//! and the rule's new events (`incidents/observation.rs`), and may compose a *notice* (`incidents/notice.rs`). Every
//! notice lists all open incidents. Times are in milliseconds since the Unix epoch.
//!
//! The law is that the chat's last word on each incident must still be true, so each of these changes sends a notice:
//!
//! | Last word | Event | Next word |
//! |---|---|---|
//! | none, stuck or resolved | work fails or becomes overdue | failing; unstable at the second relapse |
//! | failing or unstable | a recurring task or a cause is new, or the work grows tenfold | the same; worse if the work has grown |
//! | failing or unstable | runs succeed again, but work is left | stuck |
//! | failing | a reminder finds no new failure | stuck |
//! | unstable | the work fails for an hour without a break | failing |
//! | any | nothing is left | resolved |
//!
//! The log stores a *trouble* for each recurring task, each target's one-shots and each health problem
//! (`incidents/trouble.rs`), so that none of them hides another. The troubles at one target form one incident
//! (`incidents/incident.rs`). Tasks for which the log has no room are members of their target's trouble
//! (`incidents/trouble/members.rs`).
//!
//! For example, a shop is down for a day. Its chat hears of it with the first overdue order, after 1, 4 and 16 hours,
//! and five minutes after the last order is released.
//!
//! A notice is an ordinary message, so it shares a channel's retries and rate limits. While one is undelivered, no
//! review runs, and events wait in the mailbox.
//!
//! The report cannot tell an outage from a few stuck runs, because both leave unfinished work. So a review also asks
//! the nodes when a run last succeeded at each affected target. A node records that in memory, and only for targets
//! that it was asked about. If a target gets no other runs, the first reminder without a new failure calls the
//! incident stuck, so that the next failure is news.
//!
//! The rule that covers the cluster gets no events from other namespaces. It follows their work from the report alone,
//! so it misses skipped runs there, and failures that close between two reviews.
//!
//! A node reads the report at most twice for all its mailboxes: once as an operator sees it, and once as teams do. A
//! log has at most 113 troubles and two digests.

use std::collections::BTreeSet;
use std::mem::take;

use serde::{Deserialize, Serialize};

use crate::auxiliary::{AuxKey, AuxKind, AuxRow};
use crate::features::alerts::message::EventDigest;
use crate::features::alerts::rows::{Mailbox, MailboxId};
use crate::features::alerts::sending::{has_passed, repeat_due_ms};

mod entry;
mod evidence;
mod incident;
mod notice;
mod observation;
mod part;
mod subject;
#[cfg(test)]
mod tests;
mod totals;
mod trouble;

pub use entry::NoticeEntry;
pub use evidence::Evidence;
pub use notice::Notice;
pub use observation::Observations;

use incident::{Incident, Occasion};
use subject::Subject;
use trouble::{HOUR_MS, MINUTE_MS, ReviewContext, Stage, Trouble};

/// From this number of recurring tasks on, further ones become members of their target's trouble.
const TASKS_MAX: usize = 32;
/// Like [`TASKS_MAX`], for a further task that has periods.
const TASKS_WITH_PERIODS_MAX: usize = 48;
/// Further targets and health problems share [`Subject::Others`].
const SUBJECTS_MAX: usize = 64;
/// From this number of open troubles on, a new one is urgent only for a new cause, for periods, or for a deadline.
const MANY_TROUBLES: usize = 5;
/// From this number of open incidents on, a cause is no longer new if any of them has it.
const MANY_INCIDENTS: usize = 5;
/// The health report shows a failing task after at most this long, even behind a large backlog.
const REPORT_LAG_MS: u64 = 10 * MINUTE_MS;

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
    troubles: Vec<Trouble>,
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

impl IncidentLog {
    pub fn row(mailbox: &MailboxId) -> AuxKey {
        let row = mailbox.row();
        Self::key([&b"incidents/"[..], &row.order].concat(), row.home)
    }

    /// Collects what `evidence` and the new events say about each incident.
    pub fn observe(&self, evidence: &Evidence<'_>) -> Observations {
        let mut observations = Observations::new(evidence, &self.new_events, self.late_runs_seen_until_ms);
        for trouble in &self.troubles {
            observations.expect(&trouble.subject, trouble.severity > 0, trouble.last_target.as_deref());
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
        // The next review must not take these events for new. They are kept for the next notice, which counts them.
        self.unreported_events.merge(take(&mut self.new_events));
        self.late_runs_seen_until_ms = observations.late_runs_seen_until_ms;
        self.reset_times_from_wrong_clock(now_ms);

        let repeat_due_ms = repeat_due_ms(mailbox, self.last_notice_ms);
        self.drop_old_troubles(&observations, repeat_due_ms.is_some(), now_ms);
        self.add_new_troubles(&mut observations, now_ms);
        self.update_troubles(&observations, now_ms);

        let is_reminder_due = self.is_reminder_due(now_ms);
        let is_repeat_due = repeat_due_ms.is_some_and(|due_ms| due_ms <= now_ms);
        let incidents = Incident::group(&mut self.troubles, &observations);
        let has_news = incidents
            .iter()
            .any(|incident| incident.needs_notice(&observations, now_ms));
        let is_too_soon = !has_passed(self.last_notice_ms + notice_gap_ms, notice_gap_ms, now_ms);
        if is_too_soon || !(has_news || is_reminder_due || is_repeat_due) {
            return None;
        }

        let occasion = Occasion {
            previous_notice_ms: self.last_notice_ms,
            is_reminder: is_reminder_due,
            is_repeat: repeat_due_ms.is_some(),
        };
        let entries = incidents
            .into_iter()
            .filter_map(|incident| incident.report(&observations, occasion, now_ms))
            .collect();

        // The events stay in the log until the notice is stored as a message, which takes them over. They can arrive
        // after the previous notice has shown their runs from the health report.
        let mut event_counts = self.unreported_events.totals.clone();
        if self.unreported_events.last_ms <= self.last_notice_ms {
            event_counts.clear();
        }
        self.last_notice_ms = now_ms;
        Some(Notice::new(entries, observations, event_counts, now_ms))
    }

    fn open(&self) -> impl Iterator<Item = &Trouble> {
        self.troubles.iter().filter(|trouble| trouble.stage != Stage::Over)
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

        for trouble in &mut self.troubles {
            trouble.reset_times_from_wrong_clock(now_ms);
        }
    }

    /// Ends the troubles that need no all-clear, and forgets those that can no longer relapse.
    fn drop_old_troubles(&mut self, observations: &Observations, must_repeat: bool, now_ms: u64) {
        for trouble in &mut self.troubles {
            let is_unread = must_repeat && now_ms < trouble.last_failure_ms + 24 * HOUR_MS;
            let has_more_to_report = is_unread || trouble.notice_due_ms.is_some() || trouble.has_unreported_events;
            if trouble.stage == Stage::ReportedTransient && trouble.has_settled(now_ms) && !has_more_to_report {
                trouble.end();
            }
        }
        self.troubles
            .retain(|trouble| !trouble.can_be_forgotten(now_ms) && !trouble.subject.is_obsolete());

        // An edit may have made the rule a team's.
        if !observations.sees_all_namespaces {
            self.troubles
                .retain(|trouble| trouble.subject.other_namespace(&observations.namespace).is_none());
        }
        if !observations.covers_cluster {
            self.troubles.retain(|trouble| !trouble.is_only_for_operator);
        }
    }

    /// Adds a trouble for each subject that needs one, the most important first. The observation of a subject that does
    /// not fit into the log is merged into that of a wider subject.
    fn add_new_troubles(&mut self, observations: &mut Observations, now_ms: u64) {
        let subjects: Vec<Subject> = observations.subjects().into_iter().cloned().collect();
        for subject in subjects {
            if self.trouble(&subject).is_some() {
                continue;
            }

            let observation = observations.of(&subject);
            let mut tracked = self.wider_subject_that_has(&subject, observations, now_ms);
            if tracked.is_none() && observation.opens_incident {
                let candidates = [subject.clone(), observations.incident_of(&subject), Subject::Others];
                tracked = candidates
                    .into_iter()
                    .find(|candidate| self.track(candidate, observation.has_periods(), now_ms));
            }
            if let Some(wider) = tracked.filter(|tracked| *tracked != subject) {
                observations.merge(&subject, wider);
            }
        }
    }

    fn trouble(&self, subject: &Subject) -> Option<&Trouble> {
        self.troubles.iter().find(|trouble| trouble.subject == *subject)
    }

    /// A task that began to fail before this time has been counted by a notice, if not named.
    fn new_after_ms(&self, now_ms: u64) -> u64 {
        self.last_notice_ms.min(now_ms.saturating_sub(REPORT_LAG_MS))
    }

    /// The wider subject under which the chat has heard of `subject`. A trouble of its own would announce it again.
    fn wider_subject_that_has(&self, subject: &Subject, observations: &Observations, now_ms: u64) -> Option<Subject> {
        let candidates = [observations.incident_of(subject), Subject::Others];
        let mut wider = candidates.iter().filter_map(|candidate| self.trouble(candidate));
        if subject.is_task()
            && let Some(trouble) = wider.clone().find(|trouble| trouble.has_member(subject))
        {
            return Some(trouble.subject.clone());
        }

        let trouble = wider.find(|trouble| trouble.stage == Stage::ReportedOngoing)?;
        let observation = observations.of(subject);
        let was_counted = if observation.opens_incident {
            subject.is_task() && !trouble.members.is_empty() && !observation.is_new(self.new_after_ms(now_ms))
        } else {
            // Failures open no incident during a hold, as after a restore, but they must keep theirs open.
            observations.are_runs_on_hold
        };
        was_counted.then(|| trouble.subject.clone())
    }

    /// Adds a trouble for `subject` unless it has one. Returns false if the log has no room for it.
    fn track(&mut self, subject: &Subject, has_periods: bool, now_ms: u64) -> bool {
        if self.trouble(subject).is_some() {
            return true;
        }

        let limit = match subject {
            Subject::Task(_) if has_periods => TASKS_WITH_PERIODS_MAX,
            Subject::Task(_) => TASKS_MAX,
            Subject::Target(_) | Subject::HealthProblem(_) => SUBJECTS_MAX,
            Subject::Others => usize::MAX,
        };
        let competes = |trouble: &Trouble| trouble.subject.is_task() == subject.is_task();
        let is_full = |troubles: &[Trouble]| troubles.iter().filter(|trouble| competes(trouble)).count() >= limit;
        if is_full(&self.troubles) {
            self.troubles
                .retain(|trouble| trouble.stage != Stage::Over || !competes(trouble));
        }
        if is_full(&self.troubles) {
            return false;
        }

        self.troubles.push(Trouble::new(subject.clone(), now_ms));
        true
    }

    fn update_troubles(&mut self, observations: &Observations, now_ms: u64) {
        for trouble in &mut self.troubles {
            trouble.migrate(observations.of(&trouble.subject));
            trouble.update_audience(observations, now_ms);
        }

        let are_many_open = self.open().filter(|trouble| trouble.stage != Stage::New).count() >= MANY_TROUBLES;
        let new_after_ms = self.new_after_ms(now_ms);
        let incidents = Incident::group(&mut self.troubles, observations);

        let mut widespread_causes = BTreeSet::new();
        let mut is_failure_widespread = false;
        if incidents.iter().filter(|incident| incident.is_open()).count() >= MANY_INCIDENTS {
            widespread_causes.extend(incidents.iter().flat_map(|incident| incident.known_causes(now_ms)));
            is_failure_widespread = incidents.iter().any(|incident| incident.has_known_failure(now_ms));
        }

        for mut incident in incidents {
            incident.share_last_recovery(observations, now_ms);
            let known_outage = incident.known_outage(observations, now_ms);
            let known_causes = &incident.known_causes(now_ms) | &widespread_causes;
            let context = ReviewContext {
                known_outage: known_outage.as_ref(),
                known_causes: &known_causes,
                knows_of_failure: is_failure_widespread || incident.has_known_failure(now_ms),
                are_many_open,
                is_report_complete: observations.is_report_complete,
                last_notice_ms: self.last_notice_ms,
                new_after_ms,
                now_ms,
            };

            for trouble in &mut incident.troubles {
                trouble.observe(observations.of(&trouble.subject), &context);
            }
            incident.share_age();
        }
    }

    /// Reminders get rarer as the oldest incident ages: after 1, 4 and 16 hours, and then daily. Any notice counts as one.
    fn is_reminder_due(&self, now_ms: u64) -> bool {
        let worth_a_reminder = self.troubles.iter().filter(|trouble| match trouble.stage {
            Stage::ReportedOngoing => trouble.severity > 0 || trouble.last_failure_ms == now_ms,
            Stage::ReportedTransient => trouble.has_unreported_events,
            Stage::New | Stage::Over => false,
        });
        if worth_a_reminder.count() == 0 {
            return false;
        }

        let began_ms = self.open().map(|trouble| trouble.began_ms).min().unwrap_or(now_ms);
        let interval_ms = (3 * self.last_notice_ms.saturating_sub(began_ms)).clamp(HOUR_MS, 24 * HOUR_MS);
        now_ms >= self.last_notice_ms + interval_ms
    }
}
