//! I45: each period is done once, under one id, and after the periods that it needs.
//!
//! It reads no node's state: only what the receivers and the operator have seen.

use crate::history::ledger::{PIPELINE, PeriodFact, owed_periods};
use crate::history::{Answered, Attempt, History, Violation};
use crate::invariants::facts::{Run, broken, describe_attempt};

/// The invariant.
pub const NAME: &str = "I45 each period once";

/// Checks each period of the pipeline.
pub fn check(run: &Run<'_>) -> Vec<Violation> {
    let of_task = |task| {
        owed_periods(task).into_iter().find_map(|label| {
            let period = Period {
                history: run.history,
                task,
                label,
            };
            Some(broken(NAME, task, format!("{}: {}", period.label, period.fault()?)))
        })
    };
    PIPELINE
        .into_iter()
        .filter(|_| !run.history.ledger.periods.is_empty())
        .filter_map(of_task)
        .collect()
}

struct Period<'a> {
    history: &'a History,
    task: &'a str,
    label: String,
}

impl Period<'_> {
    fn attempts(&self) -> impl Iterator<Item = &Attempt> {
        self.history
            .attempts
            .iter()
            .filter(|attempt| attempt.task == self.task && attempt.url.ends_with(&self.label))
    }

    /// The first time of such a fact, or never.
    fn first_us(&self, wanted: PeriodFact) -> u64 {
        let mut facts = self
            .history
            .ledger
            .periods
            .get(&(self.task.to_owned(), self.label.clone()))
            .into_iter()
            .flatten();
        facts
            .find(|(fact, _)| *fact == wanted)
            .map_or(u64::MAX, |(_, at_us)| *at_us)
    }

    fn done_us(&self) -> u64 {
        let delivered = self
            .attempts()
            .find(|attempt| attempt.answered == Answered::Status(200));
        delivered
            .map_or(u64::MAX, |attempt| attempt.at_us)
            .min(self.first_us(PeriodFact::Resolved))
    }

    fn needed(&self) -> Vec<Self> {
        let [file, day, month] = PIPELINE;
        let parent = (self.task == day).then(|| (file, self.label.clone()));
        let days = owed_periods(day)
            .into_iter()
            .filter(|label| self.task == month || (self.task == day && *label < self.label));
        days.map(|label| (day, label))
            .chain(parent)
            .map(|(task, label)| Self { task, label, ..*self })
            .collect()
    }

    fn fault(&self) -> Option<String> {
        let closed_us = self.first_us(PeriodFact::Closed);
        if closed_us < self.done_us() {
            return Some("listed as closed, and not done".to_owned());
        }
        if self.first_us(PeriodFact::Owed) < closed_us {
            return Some("neither closed nor listed as open".to_owned());
        }
        let first = self.attempts().next()?;
        if let Some(other) = self.needed().iter().find(|other| other.done_us() > first.at_us) {
            return Some(format!(
                "sent before {} of {}: {}",
                other.label,
                other.task,
                describe_attempt(first)
            ));
        }
        self.attempts().find_map(|attempt| {
            let faults = [
                (attempt.fire_id != first.fire_id, "under a second id"),
                (attempt.decided_us > closed_us, "after it was closed"),
                (
                    (self.first_us(PeriodFact::Moved)..self.first_us(PeriodFact::Named)).contains(&attempt.at_us),
                    "while it was in doubt",
                ),
            ];
            faults
                .iter()
                .find(|(is_so, _)| *is_so)
                .map(|(_, what)| format!("sent {what}: {}", describe_attempt(attempt)))
        })
    }
}
