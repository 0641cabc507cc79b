//! The stored form of an upgraded ledger. All types in here are stored: frozen.
//!
//! Each run rewrites its task's state, so the waiting periods of a long catch-up must take few bytes. They differ only in their dates.
//! A range therefore has one whole entry, and the steps from which the following ones are computed: 730 days in UTC are a single step
//! that is repeated 729 times. An entry that no step reproduces exactly begins a new range, so packing never loses anything.

use serde::{Deserialize, Serialize};

use crate::features::periods::ledger::{Entry, Parents, PeriodLedger, Stage, Upkeep};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PackedLedger {
    head: PeriodLedger,
    entries: Ranges,
    upkeep: Upkeep,
}

/// The first entry of each range, and its steps with their numbers of repetitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ranges(Vec<(Entry, Vec<(Step, u16)>)>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Step {
    /// More than 1 after days off.
    periods: u32,
    /// How much longer the period is than 24 hours for each of those, as when the clocks change.
    extra_ms: i64,
}

impl PackedLedger {
    pub(crate) fn of(ledger: &PeriodLedger) -> Self {
        Self {
            head: ledger.head(),
            entries: Ranges::of(ledger.entries.values()),
            upkeep: ledger.upkeep.clone().unwrap_or_default(),
        }
    }

    pub(crate) fn unpack(&self) -> Box<PeriodLedger> {
        let mut ledger = Box::new(self.head.clone());
        ledger.entries = self
            .entries
            .unpack()
            .into_iter()
            .map(|entry| (entry.run.index, entry))
            .collect();
        ledger.upkeep = Some(self.upkeep.clone());
        ledger
    }
}

impl Ranges {
    pub(crate) fn of<'e>(entries: impl IntoIterator<Item = &'e Entry>) -> Self {
        let (mut ranges, mut previous) = (Self(Vec::new()), None);
        for entry in entries {
            let step = previous
                .replace(entry)
                .and_then(|previous| Step::between(previous, entry));
            match step.zip(ranges.0.last_mut()) {
                None => ranges.0.push((entry.clone(), Vec::new())),
                Some((step, (_, steps))) => match steps.last_mut() {
                    Some((last, count)) if *last == step => *count += 1,
                    _ => steps.push((step, 1)),
                },
            }
        }
        ranges
    }

    pub(crate) fn unpack(&self) -> Vec<Entry> {
        let mut entries = Vec::new();
        for (first, steps) in &self.0 {
            entries.push(first.clone());
            for (step, count) in steps {
                entries.reserve((*count).into());
                for _ in 0..*count {
                    entries.push(step.after(&entries[entries.len() - 1]));
                }
            }
        }
        entries
    }
}

const DAY_MS: i64 = 86_400_000;

impl Step {
    fn between(previous: &Entry, entry: &Entry) -> Option<Self> {
        let periods = entry.run.index.checked_sub(previous.run.index)?;
        let length_ms = entry.span_ms.1.wrapping_sub(previous.span_ms.1).cast_signed();
        let step = Self {
            periods,
            extra_ms: length_ms - i64::from(periods) * DAY_MS,
        };
        (step.after(previous) == *entry).then_some(step)
    }

    fn after(self, previous: &Entry) -> Entry {
        let mut entry = previous.clone();
        let end_ms = previous
            .span_ms
            .1
            .wrapping_add_signed(i64::from(self.periods) * DAY_MS + self.extra_ms);
        entry.run.index += self.periods;
        entry.from = previous.run.unit.first_day(previous.run.index + 1);
        entry.span_ms = (previous.span_ms.1, end_ms);
        if previous.not_before_ms != 0 {
            entry.not_before_ms = end_ms;
        }
        // A child that catches up beside its parent waits for the parent's period with the same label.
        if let Stage::Waiting(Parents::Unmet { unmet, .. }) = &mut entry.stage
            && unmet.period == Some(previous.run.label())
        {
            unmet.period = Some(entry.run.label());
        }
        entry
    }
}
