//! The content of an alert before a channel renders it: a few sample events, and counts of all events.
//!
//! These types are stored, so their encoding is frozen. Task ids and excerpts are user-supplied text, which a channel
//! must escape.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::reason::Reason;
use crate::task::FireKey;
use crate::widened;
use xcron_types::id::FireId;
use xcron_types::limits::{ALERT_COUNTS_MAX, ALERT_SAMPLES_MAX};

/// The kind of an alert event. Variants are stored by position, so add new ones only at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum EventKind {
    Failed,
    Skipped,
    /// A run has started too late, or has not started yet.
    Late,
    RunningTooLong,
    NoSuccess,
    /// A run has succeeded after the rule had alerted for its task.
    Recovered,
    /// The calendar of the task is near or past `valid_until`. Every rule reports it.
    CalendarExpires,
    /// A run was skipped or cancelled although nobody asked for that.
    Lost,
    /// A run or period is unfinished after its task's `overdue_after`.
    Overdue,
    /// The daily reminder about overdue periods that were already reported.
    StillOverdue,
}

impl EventKind {
    pub(crate) fn is_overdue(self) -> bool {
        matches!(self, Self::Overdue | Self::StillOverdue)
    }

    /// The kind's name in the API, which matches the name of the rule condition where there is one.
    pub fn name(self) -> &'static str {
        match self {
            Self::Failed => "failed",
            Self::Skipped => "skipped",
            Self::Late => "late",
            Self::Lost => "lost",
            Self::Overdue => "overdue",
            Self::StillOverdue => "still_overdue",
            Self::RunningTooLong => "running_longer_than",
            Self::NoSuccess => "no_success_for",
            Self::Recovered => "recovered",
            Self::CalendarExpires => "calendar_expires",
        }
    }
}

/// The run that an event is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventRun {
    /// The `webhook-id` of the run's requests.
    pub id: FireId,
    /// The run's due time and trigger.
    pub fire: FireKey,
    pub attempts: u16,
    /// Why the run ended. `None` while the run has no outcome.
    pub reason: Option<Reason>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredEvent", into = "StoredEvent")]
pub struct AlertEvent {
    pub kind: EventKind,
    /// When the event happened, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// The id of the task, without its namespace.
    pub task: String,
    /// The IANA name of the schedule's time zone. If `None`, times are shown in UTC.
    pub timezone: Option<String>,
    /// Scheme, host and port of the callback.
    pub target: String,
    /// The run that the event is about. `None` for [`EventKind::NoSuccess`] and [`EventKind::CalendarExpires`].
    pub run: Option<EventRun>,
    /// The number of runs that the event covers. More than 1 for several skipped, missed or overdue runs of one task.
    pub count: u64,
    pub consecutive_failures: u32,
    /// How late the run is, how long it has been running, or how long the task has had no success, in milliseconds.
    pub elapsed_ms: Option<u64>,
    /// The start of the response, the error, or a job's message and the end of its output. At most `ALERT_EXCERPT_BYTES_MAX`.
    pub excerpt: String,
    /// The number of open failures that the task still has. Set only in recovery events, and 0 in all others.
    pub open_failures: u16,
    /// Whether the task is recurring or has long jobs. An alert message that combines several events lists such tasks
    /// before plain one-shot tasks.
    pub is_prominent: bool,
}

/// The stored form of [`AlertEvent`]. The upper half of the field `consecutive_failures` holds `open_failures` and
/// `is_prominent`.
type StoredEvent = (
    EventKind,
    u64,
    String,
    Option<String>,
    String,
    Option<EventRun>,
    u64,
    u64,
    Option<u64>,
    String,
);

impl From<AlertEvent> for StoredEvent {
    /// Encodes an event. The stored tuple cannot gain fields, so three of the event's fields share one `u64`.
    fn from(event: AlertEvent) -> Self {
        // Bits 0 to 31 hold `consecutive_failures`, bit 32 `is_prominent`, and the higher bits `open_failures`.
        let packed = u64::from(event.consecutive_failures)
            | (u64::from(event.is_prominent) << 32)
            | (u64::from(event.open_failures) << 33);

        (
            event.kind,
            event.at_ms,
            event.task,
            event.timezone,
            event.target,
            event.run,
            event.count,
            packed,
            event.elapsed_ms,
            event.excerpt,
        )
    }
}

impl From<StoredEvent> for AlertEvent {
    /// Decodes an event. The stored tuple cannot gain fields, so three of the event's fields share `packed`.
    fn from((kind, at_ms, task, timezone, target, run, count, packed, elapsed_ms, excerpt): StoredEvent) -> Self {
        // Bits 0 to 31 hold `consecutive_failures`, bit 32 `is_prominent`, and the higher bits `open_failures`.
        let (consecutive_failures, upper_half) = widened::split(packed);

        Self {
            kind,
            at_ms,
            task,
            timezone,
            target,
            run,
            count,
            consecutive_failures,
            elapsed_ms,
            excerpt,
            open_failures: (upper_half >> 1).try_into().unwrap_or(u16::MAX),
            is_prominent: upper_half & 1 != 0,
        }
    }
}

/// The number of events with one combination of kind, target and reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventCount {
    pub kind: EventKind,
    /// Scheme, host and port of the callback.
    pub target: String,
    pub reason: Option<Reason>,
    pub count: u64,
}

/// A summary of any number of alert events in bounded space: a few samples, and counts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventDigest {
    /// Up to `ALERT_SAMPLES_MAX` events in full. The events of each task are in chronological order.
    pub samples: Vec<AlertEvent>,
    /// Event counts for the first `ALERT_COUNTS_MAX` combinations of kind, target and reason. The samples are counted
    /// too.
    pub counts: Vec<EventCount>,
    /// The number of events of each kind. Always exact, even if `counts` is full.
    pub totals: BTreeMap<EventKind, u64>,
    /// When the earliest and the latest event happened, in milliseconds since the Unix epoch.
    pub first_ms: u64,
    pub last_ms: u64,
}

impl From<AlertEvent> for EventDigest {
    fn from(event: AlertEvent) -> Self {
        Self {
            counts: vec![EventCount {
                kind: event.kind,
                target: event.target.clone(),
                reason: event.run.and_then(|run| run.reason),
                count: event.count,
            }],
            totals: [(event.kind, event.count)].into(),
            first_ms: event.at_ms,
            last_ms: event.at_ms,
            samples: vec![event],
        }
    }
}

impl EventDigest {
    pub fn is_empty(&self) -> bool {
        self.totals.is_empty()
    }

    /// The number of all events.
    pub fn total(&self) -> u64 {
        self.totals.values().fold(0, |sum, count| sum.saturating_add(*count))
    }

    /// The number of events of one kind.
    pub fn total_of(&self, kind: EventKind) -> u64 {
        self.totals.get(&kind).copied().unwrap_or(0)
    }

    /// The number of events about overdue work, including reminders.
    pub fn total_overdue(&self) -> u64 {
        self.total_of(EventKind::Overdue) + self.total_of(EventKind::StillOverdue)
    }

    /// Merges a digest of later events into this one.
    pub fn merge(&mut self, later: Self) {
        if self.is_empty() {
            *self = later;
            return;
        }
        if later.is_empty() {
            return;
        }

        self.first_ms = self.first_ms.min(later.first_ms);
        self.last_ms = self.last_ms.max(later.last_ms);

        for event in later.samples {
            self.add_sample(event);
        }
        for count in later.counts {
            self.add_count(count);
        }
        for (kind, count) in later.totals {
            let total = self.totals.entry(kind).or_default();
            *total = total.saturating_add(count);
        }
    }

    fn add_sample(&mut self, event: AlertEvent) {
        self.samples.push(event);
        self.samples.sort_by_key(|sample| !sample.is_prominent);

        if self.samples.len() > ALERT_SAMPLES_MAX {
            self.samples.remove(sample_to_drop(&self.samples));
        }
    }

    fn add_count(&mut self, new: EventCount) {
        let existing = self
            .counts
            .iter_mut()
            .find(|old| old.kind == new.kind && old.reason == new.reason && old.target == new.target);

        if let Some(existing) = existing {
            existing.count = existing.count.saturating_add(new.count);
        } else if self.counts.len() < ALERT_COUNTS_MAX {
            self.counts.push(new);
        }
    }
}

/// Returns the index of the sample event to drop when there are too many.
///
/// A sample that a later one has made redundant is dropped first, because that loses the least.
fn sample_to_drop(samples: &[AlertEvent]) -> usize {
    first_superseded_sample(samples).unwrap_or_else(|| least_useful_sample(samples))
}

/// The index of the first sample for which there is a later one of the same task and kind.
fn first_superseded_sample(samples: &[AlertEvent]) -> Option<usize> {
    samples.iter().enumerate().position(|(index, sample)| {
        let mut later_samples = samples[index + 1..].iter();
        later_samples.any(|later| later.kind == sample.kind && later.task == sample.task)
    })
}

/// The index of the sample that an alert can best do without. The criteria are, in this order:
///
/// 1. It is about a plain one-shot task, rather than a prominent one (a recurring task or a long job).
/// 2. Its kind is the most frequent, so that many failures do not crowd out one recovery.
/// 3. It is nearest to the end of `samples`.
fn least_useful_sample(samples: &[AlertEvent]) -> usize {
    let least_useful = samples.iter().enumerate().max_by_key(|&(index, sample)| {
        let is_plain_one_shot = !sample.is_prominent;
        let kind_frequency = samples.iter().filter(|other| other.kind == sample.kind).count();
        (is_plain_one_shot, kind_frequency, index)
    });
    least_useful.map_or(0, |(index, _)| index)
}

/// Who may read the text of a notice in the API. That depends on what its rule could see when it was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readers {
    /// Only tokens for all namespaces, because the notice may name nodes or other namespaces.
    Operators = 0,
    /// Also the tokens of the rule's namespace.
    Team = 1,
}

/// One alert message of a rule, which summarises one or more events.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertMessage {
    /// A unique id that stays the same across retries, so that a receiver can drop duplicates.
    pub id: FireId,
    pub namespace: String,
    /// The name of the rule.
    pub rule: String,
    /// When the message was composed, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    pub events: EventDigest,
}

impl AlertMessage {
    /// Whether this is a test message for a channel, which has no events and no rule.
    pub fn is_test(&self) -> bool {
        self.events.is_empty() && self.notice().is_none()
    }

    /// Makes this message a notice about incidents.
    ///
    /// The stored message cannot gain fields, so a dummy event in front of its example events (`samples`) carries the
    /// text and the number of open incidents. [`Self::notice`] recognises the dummy by its empty `task`.
    pub fn set_notice(&mut self, text: String, open_incidents: u64) {
        let dummy = AlertEvent {
            task: String::new(),
            excerpt: text,
            count: open_incidents,
            // This keeps the dummy in front if `samples` is sorted, because prominent events come first.
            is_prominent: true,
            // The other fields are fillers.
            kind: EventKind::StillOverdue,
            at_ms: self.created_ms,
            timezone: None,
            target: String::new(),
            run: None,
            consecutive_failures: 0,
            elapsed_ms: None,
            open_failures: 0,
        };
        self.events.samples.insert(0, dummy);
    }

    /// Records who may read the notice, in the dummy event's `consecutive_failures`.
    pub fn set_readers(&mut self, readers: Readers) {
        if self.notice().is_some() {
            self.events.samples[0].consecutive_failures = readers as u32;
        }
    }

    /// Removes the text of a notice that only operators may read.
    pub fn redact_for_team(&mut self) {
        if self.notice().is_some() && self.events.samples[0].consecutive_failures != Readers::Team as u32 {
            self.events.samples[0].excerpt.clear();
        }
    }

    /// The text and the number of open incidents, if this message is a notice.
    pub fn notice(&self) -> Option<(&str, u64)> {
        let first = self.events.samples.first().filter(|sample| sample.task.is_empty())?;
        Some((&first.excerpt, first.count))
    }

    /// The samples that are real events.
    pub(crate) fn samples(&self) -> &[AlertEvent] {
        &self.events.samples[usize::from(self.notice().is_some())..]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recurring_task_is_named_first_among_any_number_of_one_shots() {
        let mut digest = EventDigest::default();
        for number in 0..60 {
            let failures = widened::join(1, u32::from(number == 30));
            let stored = (
                EventKind::Failed,
                0,
                format!("t{number}"),
                None,
                String::new(),
                None,
                1,
                failures,
                None,
                String::new(),
            );
            digest.merge(AlertEvent::from(stored).into());
        }
        assert_eq!((digest.samples[0].task.as_str(), digest.total()), ("t30", 60));
    }
}
