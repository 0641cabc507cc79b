//! Adds a rule's new events to the observations of their subjects.

use crate::features::alerts::channel::word;
use crate::features::alerts::incidents::evidence::Evidence;
use crate::features::alerts::incidents::observation::Observations;
use crate::features::alerts::incidents::subject::Subject;
use crate::features::alerts::message::{AlertEvent, EventCount, EventDigest, EventKind};

impl Observations {
    /// Records an alert rule's new `events` under their task or target, leaving out those that open no incident.
    ///
    /// `events` has a few of them in full (`samples`), and the number of events for each kind and target (`counts`).
    pub(super) fn add_events(&mut self, evidence: &Evidence<'_>, events: &EventDigest) {
        let report_warns_of_calendar = evidence.has_calendar_warning();

        for event in &events.samples {
            if event_opens_incident(event.kind, report_warns_of_calendar) {
                self.add_detailed_event(evidence, event);
            }
        }

        // Some targets and reasons have no sample, and are known only from their count.
        for count in &events.counts {
            if !has_sample_of(events, count) && event_opens_incident(count.kind, report_warns_of_calendar) {
                self.add_event_count(count);
            }
        }
    }

    /// Whether the run of an event may be in a part of the report that could not be read. It must then not count as
    /// finished.
    fn may_have_left_unread_work(&self, kind: EventKind) -> bool {
        !self.is_report_complete && matches!(kind, EventKind::Failed | EventKind::Overdue)
    }

    /// Records events of which only the number is known, with a summary such as "3 failed".
    fn add_event_count(&mut self, events: &EventCount) {
        let may_be_unread = self.may_have_left_unread_work(events.kind);
        let observation = self.get_or_create(Subject::Target(events.target.clone()));
        observation.is_unrecovered |= may_be_unread;
        observation.opens_incident = true;
        observation
            .causes
            .extend(events.reason.map(|reason| reason.name().into_owned()));

        let kind_in_words = word(events.kind);
        observation.event_summary = Some(format!("{} {kind_in_words}", events.count));
    }

    /// Records `event` as the latest of its task or target, together with its cause.
    fn add_detailed_event(&mut self, evidence: &Evidence<'_>, event: &AlertEvent) {
        let may_be_unread = self.may_have_left_unread_work(event.kind);
        let observation = self.get_or_create(evidence.subject_of(event));
        observation.is_unrecovered |= may_be_unread;
        observation.target = Some(event.target.clone());
        observation.opens_incident = true;
        observation.event = Some(event.clone());

        // Without a reason such as `http_502`, the kind is the cause. For overdue work, the health report has it.
        if let Some(reason) = event.run.and_then(|run| run.reason) {
            observation.causes.insert(reason.name().into_owned());
        } else if event.kind != EventKind::Overdue {
            observation.causes.insert(event.kind.name().to_owned());
        }
    }
}

/// Whether an alert event of this `kind` is a reason to open an incident.
fn event_opens_incident(kind: EventKind, report_warns_of_calendar: bool) -> bool {
    match kind {
        // Good news, and a reminder of what was already reported.
        EventKind::Recovered | EventKind::StillOverdue => false,
        // The health report's own warning opens an incident, which the event would duplicate.
        EventKind::CalendarExpires => !report_warns_of_calendar,
        _ => true,
    }
}

/// Whether `events` has a sample with the same kind, target and reason as `count`.
fn has_sample_of(events: &EventDigest, count: &EventCount) -> bool {
    let mut samples = events.samples.iter();
    samples.any(|sample| {
        let reason = sample.run.and_then(|run| run.reason);
        sample.kind == count.kind && sample.target == count.target && reason == count.reason
    })
}
