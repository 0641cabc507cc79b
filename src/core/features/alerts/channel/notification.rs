//! An alert message as a webhook channel receives it.

use std::collections::BTreeMap;

use crate::features::alerts::channel::ChannelKind;
use crate::features::alerts::channel::escape::sanitized;
use crate::features::alerts::channel::text::{link, render};
use crate::features::alerts::message::{AlertEvent, AlertMessage};
use xcron_types::alerts::{AlertNotification, NotifiedCount, NotifiedEvent, NotifiedIncident};
use xcron_types::json::Timestamp;
use xcron_types::text::escaped_except;

const SUMMARY_BYTES_MAX: usize = 1_000;

/// Builds the JSON body of an alert for a webhook channel. `dashboard` is the origin for links; without it, events have
/// no link.
///
/// The body counts all of the message's events, but lists only a sample of them in full.
pub fn notification(message: &AlertMessage, dashboard: Option<&str>) -> AlertNotification {
    let counts = message.events.counts.iter().map(|count| NotifiedCount {
        kind: count.kind.name().to_owned(),
        target: count.target.clone(),
        reason: count.reason.map(|reason| reason.name().into_owned()),
        count: count.count,
    });
    let sample_events = message
        .samples()
        .iter()
        .map(|event| notified_event(event, &message.namespace, dashboard));
    let incidents = message.pages().into_iter().map(|page| NotifiedIncident {
        key: page.shown_key(),
        state: page.state.name().to_owned(),
        summary: sanitized(&page.summary, SUMMARY_BYTES_MAX, ChannelKind::Webhook),
    });

    let mut totals = BTreeMap::new();
    for (kind, total) in &message.events.totals {
        totals.insert(kind.name().to_owned(), *total);
    }
    // A message about incidents also says how many are open.
    if let Some((_notice_text, open_incidents)) = message.notice() {
        totals.insert("open_incidents".to_owned(), open_incidents);
    }

    AlertNotification {
        id: message.id.to_string(),
        namespace: message.namespace.clone(),
        // A test message belongs to no rule.
        alert: (!message.is_test()).then(|| message.rule.clone()),
        created_at: Timestamp::from_millis(message.created_ms),
        text: render(message, ChannelKind::Webhook, dashboard).text,
        totals,
        counts: counts.collect(),
        events: sample_events.collect(),
        incidents: incidents.collect(),
    }
}

/// Converts an event to its form in a webhook's JSON body. `dashboard` is the origin for the event's link.
fn notified_event(event: &AlertEvent, namespace: &str, dashboard: Option<&str>) -> NotifiedEvent {
    let reason = event.run.and_then(|run| run.reason);

    NotifiedEvent {
        kind: event.kind.name().to_owned(),
        at: Timestamp::from_millis(event.at_ms),
        task: event.task.clone(),
        timezone: event.timezone.clone(),
        target: event.target.clone(),
        fire_id: event.run.map(|run| run.id.to_string()),
        due_at: event.run.map(|run| Timestamp::from_millis(run.fire.due_ms)),
        trigger: event.run.map(|run| run.fire.trigger.into()),
        attempts: event.run.map(|run| run.attempts),
        reason: reason.map(|reason| reason.name().into_owned()),
        runs: event.count,
        consecutive_failures: event.consecutive_failures,
        elapsed_ms: event.elapsed_ms,
        excerpt: escaped_except(&event.excerpt, &['\n', '\t']).into_owned(),
        link: dashboard.map(|origin| link(origin, namespace, event)),
    }
}
