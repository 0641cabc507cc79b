//! I44: each run is done once, or is listed as not done and counted in an alert. A failure stays open until it is done or resolved.
//!
//! It reads no node's state: only what the ledger's receivers, channel and operator have seen.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::ledger::{Execution, LedgerEntry, PERIOD_MS, PRICES, RERUN, RULE, TASKS};
use crate::history::{Answered, Attempt, History, Violation};
use crate::invariants::facts::{Run, broken, describe_attempt, due};
use xcron_core::features::alerts::message::EventKind;

/// The invariant.
pub const NAME: &str = "I44 done once, or told";

/// Checks each due time that all schedules have, or that a receiver has seen.
pub fn check(run: &Run<'_>) -> Vec<Violation> {
    let (history, owed) = (run.history, &run.history.ledger.owed_ms);
    let wrong = TASKS.into_iter().filter_map(|task| {
        let common = (owed.start.div_ceil(PERIOD_MS)..owed.end.div_ceil(PERIOD_MS)).map(|number| number * PERIOD_MS);
        let seen = history.attempts.iter().filter(|attempt| attempt.task == task);
        let dues: BTreeSet<u64> = common.chain(seen.map(|attempt| attempt.due_ms)).collect();
        dues.into_iter().find_map(|due_ms| {
            let one = DueTime { history, task, due_ms };
            let what = one
                .renamed()
                .or_else(|| one.started_twice())
                .or_else(|| one.forgotten())?;
            Some(broken(NAME, task, format!("{}: {what}", due(due_ms))))
        })
    });
    let untold = untold(history).map(|what| Violation {
        invariant: NAME,
        task: None,
        what,
    });
    wrong.chain(untold).collect()
}

struct DueTime<'a> {
    history: &'a History,
    task: &'a str,
    due_ms: u64,
}

impl DueTime<'_> {
    fn is_its(&self, attempt: &Attempt) -> bool {
        (attempt.task.as_str(), attempt.due_ms) == (self.task, self.due_ms)
    }

    fn attempts(&self) -> impl Iterator<Item = &Attempt> {
        self.history.attempts.iter().filter(|attempt| self.is_its(attempt))
    }

    fn executions(&self) -> impl Iterator<Item = (&Execution, &Attempt)> {
        let all = self.history.ledger.executions.iter();
        all.map(|job| (job, &self.history.attempts[job.attempt]))
            .filter(|(_, attempt)| self.is_its(attempt))
    }

    /// A receiver that deduplicates would do the work again.
    fn renamed(&self) -> Option<String> {
        let first = self.attempts().next()?;
        let other = self.attempts().find(|other| other.fire_id != first.fire_id)?;
        Some(format!(
            "two ids: {}, and {}",
            describe_attempt(first),
            describe_attempt(other)
        ))
    }

    /// Only a rerun or a redrive starts a job again, and neither does after its success. A restore forgets claims and successes.
    fn started_twice(&self) -> Option<String> {
        self.executions().enumerate().find_map(|(place, (second, again))| {
            let (first, _) = self.executions().take(place).find(|(first, request)| {
                let confirmed_us = first.confirmed_us.unwrap_or(u64::MAX);
                let mut undone = self.history.ledger.undone_us.iter();
                let is_undone =
                    undone.any(|us| us.start < confirmed_us && (first.claimed_us..second.claimed_us).contains(&us.end));
                // A worker that a redrive has started may claim its job with the URL of a later request.
                let has_started_it = |attempt: &Attempt| attempt.is_redrive() && attempt.at_us == second.claimed_us;
                let is_asked = again.is_redrive()
                    || self.attempts().any(has_started_it)
                    || request.is_redrive()
                    || self.task == RERUN && again.attempt != request.attempt;
                !is_undone && (!is_asked || first.attempt == second.attempt || confirmed_us < second.claimed_us)
            })?;
            Some(format!(
                "after {first:?} began {second:?}, by {}",
                describe_attempt(again)
            ))
        })
    }

    fn is_done(&self) -> bool {
        let has_worked = |attempt: &Attempt| matches!(attempt.answered, Answered::Status(200) | Answered::Unheard(200));
        self.task == PRICES && self.attempts().any(has_worked) || self.executions().any(|(job, _)| job.is_done)
    }

    fn is_owed(&self) -> bool {
        let ledger = &self.history.ledger;
        // A restore also undoes the edit that has added a due time.
        let is_kept = |attempt: &Attempt| !ledger.undone_us.iter().any(|us| us.contains(&attempt.at_us));
        // An edit that was made before the due time may remove it, although its request leaves before the edit commits.
        let is_raced = ledger
            .rescheduled
            .iter()
            .any(|(task, ms)| task == self.task && ms.contains(&self.due_ms));
        ledger.owed_ms.contains(&self.due_ms)
            && (self.due_ms.is_multiple_of(PERIOD_MS) || !is_raced && self.attempts().any(is_kept))
    }

    fn forgotten(&self) -> Option<String> {
        if self.is_done() || !self.is_owed() {
            return None;
        }
        let covers = |entry: &&LedgerEntry| {
            entry.task == self.task
                && (entry.due_ms..=entry.due_ms + (entry.dues - 1) * PERIOD_MS).contains(&self.due_ms)
        };
        let entries: Vec<&LedgerEntry> = self.history.ledger.entries.iter().filter(covers).collect();
        if entries.iter().all(|entry| entry.verdict == "delivered") {
            return Some(format!("it is neither done nor listed as not done: {entries:?}"));
        }
        if self.due_ms.is_multiple_of(PERIOD_MS) && entries.iter().all(|entry| entry.reason == "updated") {
            return Some(format!(
                "an edit has cancelled it, although the new schedule has it too: {entries:?}"
            ));
        }
        let is_open = entries
            .iter()
            .any(|entry| entry.is_open_or_resolved || entry.verdict.is_empty());
        (!is_open && entries.iter().any(|entry| is_failure(entry)))
            .then(|| format!("it is no open failure: {entries:?}"))
    }
}

fn is_failure(entry: &LedgerEntry) -> bool {
    entry.verdict == "failed" || entry.reason == "updated"
}

/// A reason with more losses than the channel has counted.
fn untold(history: &History) -> Option<String> {
    let arrived = history
        .runs
        .posted
        .iter()
        .filter(|posted| posted.has_arrived && posted.channel == RULE);
    let messages: BTreeMap<_, _> = arrived
        .map(|posted| (posted.message.id.to_string(), &posted.message.events))
        .collect();
    let mut losses = BTreeMap::<&str, Vec<&LedgerEntry>>::new();
    for entry in &history.ledger.entries {
        if entry.is_old && (is_failure(entry) || entry.verdict == "skipped") {
            losses.entry(&entry.reason).or_default().push(entry);
        }
    }
    losses.into_iter().find_map(|(reason, entries)| {
        let counts = messages.values().flat_map(|events| &events.counts);
        let its = counts
            .filter(|count| count.kind != EventKind::Recovered && count.reason.is_some_and(|its| its.name() == reason));
        let told: u64 = its.map(|count| count.count).sum();
        (told < entries.iter().map(|entry| entry.dues).sum())
            .then(|| format!("the channel has counted {told} of {entries:?}"))
    })
}
