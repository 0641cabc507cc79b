//! I37: every failure that a rule matches is in a message to each of its channels, by name or in a count, and in only one. A message
//! that is sent again has the same id and content.

use std::collections::BTreeMap;

use crate::history::runs::ShownRun;
use crate::history::{Violation, true_us};
use crate::invariants::facts::{Facts, Run};
use xcron_core::features::alerts::message::{AlertEvent, AlertMessage, EventKind};
use xcron_core::task::Verdict;

/// The invariant.
pub const NAME: &str = "I37 failures are alerted";

/// Time after a failure, and after the last fault, until its message has arrived: a digest's interval, and a retry.
const SENT_US: u64 = 45_000_000;

/// Checks every channel of every rule.
pub fn check(run: &Run<'_>) -> Vec<Violation> {
    let wrong = run.history.runs.subscriptions.iter().filter_map(|(rule, channel)| {
        let (task, what) = match messages(run, rule, channel) {
            Ok(messages) => missing(run, &messages)?,
            Err(what) => (None, what),
        };
        Some(Violation {
            invariant: NAME,
            task,
            what: format!("rule {rule}, channel {channel}: {what}"),
        })
    });
    wrong.collect()
}

/// The messages that have arrived, without repeats.
fn messages<'a>(run: &Run<'a>, rule: &str, channel: &str) -> Result<Vec<&'a AlertMessage>, String> {
    let mut by_id: BTreeMap<String, &AlertMessage> = BTreeMap::new();
    for posted in &run.history.runs.posted {
        let message = &posted.message;
        if posted.has_arrived
            && (message.rule.as_str(), posted.channel.as_str()) == (rule, channel)
            && let Some(first) = by_id.insert(message.id.to_string(), message)
            && first != message
        {
            return Err(format!("two messages have one id: {first:?} and {message:?}"));
        }
    }
    Ok(by_id.into_values().collect())
}

/// The task that it concerns, and what is wrong.
fn missing(run: &Run<'_>, messages: &[&AlertMessage]) -> Option<(Option<String>, String)> {
    let watched = run.tasks.values();
    let watched = watched.filter(|facts| facts.contents().iter().any(|task| task.rules.is_watched));
    let mut failures: Vec<ShownRun> = watched.flat_map(Facts::runs).collect();
    failures.retain(|failure| failure.verdict == Verdict::Failed.name());
    let total: u64 = messages
        .iter()
        .map(|message| message.events.total_of(EventKind::Failed))
        .sum();
    if total > failures.len() as u64 {
        return Some((
            None,
            format!("{} runs have failed, and messages count {total}", failures.len()),
        ));
    }
    let samples = messages.iter().flat_map(|message| &message.events.samples);
    let samples: Vec<&AlertEvent> = samples.filter(|event| event.kind == EventKind::Failed).collect();
    for event in &samples {
        let is_its = |failure: &ShownRun| {
            let id = event.run.map(|run| run.id.to_string());
            (&failure.task, Some(&failure.fire_id), failure.at_ms) == (&event.task, id.as_ref(), event.at_ms)
        };
        let Some(place) = failures.iter().position(is_its) else {
            return Some((
                Some(event.task.clone()),
                format!("there is no such failure, or it is told twice: {event:?}"),
            ));
        };
        failures.remove(place);
    }
    let history = run.history;
    failures.retain(|failure| {
        true_us(failure.at_ms).max(history.healed_us) + run.clock_error_us() + SENT_US < history.ended_us
    });
    let counted = total - samples.len() as u64;
    let first = failures.first().filter(|_| failures.len() as u64 > counted)?;
    let what = format!(
        "{} failures are not named in any message, and only {counted} are counted; one is {first:?}",
        failures.len()
    );
    Some((Some(first.task.clone()), what))
}
