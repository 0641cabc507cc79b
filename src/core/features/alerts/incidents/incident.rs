//! Combines the troubles of one namespace at one target into the incident that people read about.

use std::collections::{BTreeMap, BTreeSet};

use crate::features::alerts::incidents::entry::{EntryState, News, NoticeEntry};
use crate::features::alerts::incidents::observation::Observations;
use crate::features::alerts::incidents::part::EntryPart;
use crate::features::alerts::incidents::subject::Subject;
use crate::features::alerts::incidents::trouble::{NON_URGENT_DELAY_MS, SETTLE_MS, Stage, Trouble};

/// What a notice does besides reporting news.
#[derive(Clone, Copy)]
pub(super) struct Occasion {
    pub(super) previous_notice_ms: u64,
    pub(super) is_reminder: bool,
    /// Whether the previous notice may not have arrived, so that this one must stand in for it.
    pub(super) is_repeat: bool,
}

/// An incident is not stored, because an edit can move a task to another target.
pub(super) struct Incident<'log> {
    /// The target, or the only trouble's subject if that has no target.
    subject: Subject,
    pub(super) troubles: Vec<&'log mut Trouble>,
}

impl<'log> Incident<'log> {
    pub(super) fn group(troubles: &'log mut [Trouble], observations: &Observations) -> Vec<Self> {
        let mut by_subject = BTreeMap::<Subject, Vec<&mut Trouble>>::new();
        for trouble in troubles {
            let subject = observations.incident_of(&trouble.subject);
            by_subject.entry(subject).or_default().push(trouble);
        }
        let groups = by_subject.into_iter();
        groups.map(|(subject, troubles)| Self { subject, troubles }).collect()
    }

    /// The troubles that the chat knows as something to fix.
    fn reported(&self) -> impl Iterator<Item = &Trouble> {
        let troubles = self.troubles.iter().map(|trouble| &**trouble);
        troubles.filter(|trouble| trouble.stage == Stage::ReportedOngoing)
    }

    pub(super) fn is_open(&self) -> bool {
        self.reported().next().is_some()
    }

    /// Gives all troubles the incident's age, which then stays when the oldest of them ends.
    pub(super) fn share_age(&mut self) {
        let Some(began_ms) = self.reported().map(|trouble| trouble.began_ms).min() else {
            return;
        };
        for trouble in &mut self.troubles {
            if trouble.stage != Stage::Over {
                trouble.began_ms = began_ms;
            }
        }
    }

    /// Whether the chat has been told of a failure that still lasts.
    pub(super) fn has_known_failure(&self, now_ms: u64) -> bool {
        self.reported().any(|trouble| trouble.is_failing(now_ms))
    }

    /// The causes of the failures that the chat has been told of, and that still last.
    pub(super) fn known_causes(&self, now_ms: u64) -> BTreeSet<String> {
        let failing = self.reported().filter(|trouble| trouble.is_failing(now_ms));
        failing.flat_map(|trouble| &trouble.causes).cloned().collect()
    }

    /// The amount of unfinished work that the chat was last told of.
    fn reported_amount(&self) -> u64 {
        self.reported().map(|trouble| trouble.reported_severity).sum()
    }

    /// Gives each subject that begins to fail the target's latest recovery. A target that comes and goes is then called
    /// unstable even if it fails another task each time.
    pub(super) fn share_last_recovery(&mut self, observations: &Observations, now_ms: u64) {
        let troubles = self.troubles.iter();
        let recovered = troubles.filter(|trouble| trouble.has_settled(now_ms) || trouble.is_unstable());
        let latest = recovered
            .filter_map(|trouble| Some((trouble.quiet_since_ms?, trouble.settle_ms)))
            .max();
        let Some((since_ms, settle_ms)) = latest else { return };

        for trouble in &mut self.troubles {
            let is_closed = matches!(trouble.stage, Stage::New | Stage::Over) && trouble.failing_since_ms.is_none();
            if is_closed && observations.of(&trouble.subject).opens_incident {
                trouble.quiet_since_ms = Some(since_ms);
                trouble.settle_ms = settle_ms;
            }
        }
    }

    /// The causes that the chat knows of, if it was told that the target is failing, and no run has succeeded there since.
    ///
    /// An outage counts as known only after its first minutes, so that the chat learns the names of all tasks that fail
    /// together.
    pub(super) fn known_outage(&self, observations: &Observations, now_ms: u64) -> Option<BTreeSet<String>> {
        let failing: Vec<&Trouble> = self
            .reported()
            .filter(|trouble| trouble.is_failing(now_ms) && trouble.quiet_since_ms.is_none())
            .collect();
        let since_ms = failing.iter().filter_map(|trouble| trouble.failing_since_ms).min()?;

        if observations.last_success_at(&self.subject) > since_ms || now_ms < since_ms + NON_URGENT_DELAY_MS {
            return None;
        }
        Some(failing.iter().flat_map(|trouble| &trouble.causes).cloned().collect())
    }

    fn is_cleared(&self, observations: &Observations, now_ms: u64) -> bool {
        let is_cleared = |trouble: &Trouble| trouble.is_cleared(observations.is_report_complete, now_ms);
        self.is_open() && self.reported().all(is_cleared)
    }

    /// Whether some work that was failing has recovered, and nothing has failed since, although work is left.
    fn works_again(&self, observations: &Observations, now_ms: u64) -> bool {
        let recovered = self
            .reported()
            .filter(|trouble| trouble.failing_since_ms.is_some() && trouble.has_settled(now_ms));
        let Some(since_ms) = recovered.filter_map(|trouble| trouble.quiet_since_ms).max() else {
            return false;
        };

        // A trouble that is still settling is waited for, because one all-clear may then cover everything.
        let is_left_over = |trouble: &Trouble| trouble.quiet_since_ms.is_none() && trouble.last_failure_ms < since_ms;
        let is_calm = self
            .reported()
            .all(|trouble| trouble.has_settled(now_ms) || is_left_over(trouble));
        let has_work_left = self
            .reported()
            .any(|trouble| !observations.of(&trouble.subject).findings.is_empty());
        is_calm && has_work_left && observations.is_report_complete
    }

    /// Work also goes away without a success, as when its task is deleted.
    fn has_success_since_failure(&self, observations: &Observations) -> bool {
        self.reported()
            .any(|trouble| observations.of(&trouble.subject).last_success_ms > trouble.last_failure_ms)
    }

    /// Whether the chat's last word on the incident is no longer true.
    pub(super) fn needs_notice(&self, observations: &Observations, now_ms: u64) -> bool {
        self.troubles.iter().any(|trouble| trouble.is_news_due(now_ms))
            || self.is_cleared(observations, now_ms)
            || self.works_again(observations, now_ms)
    }

    /// Marks the incident as reported, and returns its entry for the notice. `None` if there is nothing to say about it.
    pub(super) fn report(
        mut self,
        observations: &Observations,
        occasion: Occasion,
        now_ms: u64,
    ) -> Option<NoticeEntry> {
        let was_open = self.is_open();
        let amount_before = self.reported_amount();
        let mut has_news = false;
        let mut parts = Vec::new();

        for trouble in &mut self.troubles {
            let observation = observations.of(&trouble.subject);
            let has_events = trouble.has_unreported_events;
            let fails_again = trouble.failing_since_ms > Some(occasion.previous_notice_ms)
                && observation.amount() > trouble.reported_severity;
            let has_begun_failing = trouble.stage != Stage::ReportedOngoing || fails_again;
            let is_news = trouble.mark_reported(observation, observations.is_report_complete, now_ms);
            let is_shown = match trouble.stage {
                Stage::ReportedOngoing => true,
                Stage::ReportedTransient => is_news || has_events || occasion.is_repeat,
                Stage::New | Stage::Over => false,
            };

            has_news |= is_news;
            if is_shown {
                parts.extend(EntryPart::all_of(trouble, observation, is_news && has_begun_failing));
            }
            trouble.mark_members_named(observation);
        }
        if parts.is_empty() {
            return None;
        }

        let state = self.state(observations, occasion, now_ms);
        // The count of unlisted periods is a lower bound, so it can rise without any new work.
        let is_count_comparable = !parts.iter().any(EntryPart::has_unlisted_periods);
        let has_new_task = parts.iter().any(|part| part.is_new_task);
        let has_grown =
            amount_before > 0 && self.reported_amount() > amount_before && (is_count_comparable || has_new_task);
        let news = match state {
            EntryState::Failing if !was_open => News::Opened,
            EntryState::Failing if has_news && has_grown => News::Worse,
            EntryState::Stuck if self.works_again(observations, now_ms) => {
                if self.has_success_since_failure(observations) {
                    News::RunsSucceed
                } else {
                    News::Other
                }
            }
            _ if has_news || !state.is_open() => News::Other,
            _ => News::None,
        };

        self.record_last_word(state, observations, now_ms);
        Some(NoticeEntry::new(self.subject, state, news, parts))
    }

    fn state(&self, observations: &Observations, occasion: Occasion, now_ms: u64) -> EntryState {
        if !self.is_open() {
            // The work may have passed to another rule while its first notice was waiting.
            let is_handed_over = |trouble: &&mut Trouble| {
                trouble.last_event.is_empty() && observations.unreported_subjects.contains(&trouble.subject)
            };
            if self.troubles.iter().any(is_handed_over) {
                return EntryState::NoLongerFollowed;
            }
            return EntryState::Transient;
        }
        if self.is_cleared(observations, now_ms) {
            let mut subjects = self.reported().map(|trouble| &trouble.subject);
            if subjects.any(|subject| observations.unreported_subjects.contains(subject)) {
                return EntryState::NoLongerFollowed;
            }
            return EntryState::Cleared;
        }
        if self.works_again(observations, now_ms) {
            return EntryState::Stuck;
        }

        let failing: Vec<&Trouble> = self.reported().filter(|trouble| trouble.is_failing(now_ms)).collect();
        if failing.iter().any(|trouble| trouble.is_unstable()) {
            return EntryState::Unstable;
        }
        let is_observed = self
            .reported()
            .any(|trouble| observations.of(&trouble.subject).is_ongoing());
        if !is_observed {
            return EntryState::Unconfirmed;
        }

        // A target that gets no other runs shows neither a recovery nor an outage. So a reminder says "failing" only if
        // more work has failed since about the previous notice.
        let recent_ms = if occasion.is_reminder {
            occasion.previous_notice_ms + SETTLE_MS
        } else {
            0
        };
        let is_failing = failing
            .iter()
            .any(|trouble| trouble.is_health_problem() || trouble.last_failure_ms >= recent_ms);
        if is_failing {
            EntryState::Failing
        } else {
            EntryState::Stuck
        }
    }

    /// Once a notice has said anything but "failing now", the next failure is news.
    fn record_last_word(&mut self, state: EntryState, observations: &Observations, now_ms: u64) {
        for trouble in &mut self.troubles {
            if trouble.stage != Stage::ReportedOngoing {
                continue;
            }

            let has_settled = trouble.has_settled(now_ms);
            if trouble.is_cleared(observations.is_report_complete, now_ms) {
                trouble.end();
            } else if !trouble.is_health_problem() && (has_settled || !state.says_failing()) {
                trouble.failing_since_ms = None;
                if trouble.is_unstable() {
                    trouble.settle_ms = SETTLE_MS;
                }
            }
        }
    }
}
