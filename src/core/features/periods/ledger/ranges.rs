//! Run-length encoding of a ledger's entries. [`Ranges`] is stored, so its encoding is frozen.
//!
//! Each run rewrites its task's state, so the waiting periods of a long catch-up must take few bytes. These periods
//! differ only in their dates. A range therefore has one whole entry, and the steps from which the following entries
//! are computed: 730 days in UTC are a single step repeated 729 times. An entry that no step reproduces exactly begins
//! a new range, so packing is lossless.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::OnceLock;

use serde::{Deserialize, Serialize};

use crate::features::periods::ledger::entry::{Entry, ParentStatus, Stage};

/// Run-length encoded ledger entries. Each range has its first entry, and the steps to the following entries with a
/// repeat count for each step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ranges(Vec<(Entry, Vec<(Step, u16)>)>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Step {
    /// The increase in the period index from the previous entry. More than 1 after days off.
    periods: u32,
    /// The period's length minus `periods` times 24 hours. Non-zero when the clocks change, for example.
    extra_ms: i64,
}

impl Ranges {
    /// Packs `entries`, which are in period order. An entry that no step derives from its predecessor begins a new
    /// range.
    pub(crate) fn of<'e>(entries: impl IntoIterator<Item = &'e Entry>) -> Self {
        let mut ranges = Self(Vec::new());
        let mut previous = None;

        for entry in entries {
            match previous.and_then(|previous| Step::between(previous, entry)) {
                Some(step) => ranges.append(step, 1),
                None => ranges.0.push((entry.clone(), Vec::new())),
            }
            previous = Some(entry);
        }

        ranges
    }

    /// Appends `count` repetitions of `step` to the last range.
    fn append(&mut self, step: Step, count: u16) {
        let Some((_, steps)) = self.0.last_mut() else { return };
        match steps.last_mut() {
            Some((last, known)) if *last == step => *known += count,
            _ => steps.push((step, count)),
        }
    }

    fn into_map(self) -> EntryMap {
        self.unpack()
            .into_iter()
            .map(|entry| (entry.run.index, entry))
            .collect()
    }

    /// Removes the backlog, and returns it still encoded. The backlog is the tail of a queue of periods that only wait
    /// for earlier ones to start. It is empty if there is no such queue.
    ///
    /// For example, of 730 waiting days, the first two stay and 728 are returned. The first is the next to start, and
    /// the second is the base from which the backlog is decoded later.
    fn split_off_backlog(&mut self) -> Vec<(Step, u16)> {
        // A range is one whole entry, followed by steps. Each step encodes one more entry.
        let Self(ranges) = self;
        let Some((first_entry, steps)) = ranges.last_mut() else {
            return Vec::new();
        };

        if starts_in_order(first_entry, steps) {
            split_after_one_step(steps)
        } else {
            Vec::new()
        }
    }

    pub(crate) fn unpack(&self) -> Vec<Entry> {
        let mut entries = Vec::new();
        for (first, steps) in &self.0 {
            entries.push(first.clone());
            for (step, count) in steps {
                entries.reserve((*count).into());
                for _ in 0..*count {
                    entries.push(step.next_entry(&entries[entries.len() - 1]));
                }
            }
        }
        entries
    }
}

/// Shortens a list of steps with repeat counts to a single step, and returns the rest.
///
/// For example, `[(a, 5), (b, 2)]` becomes `[(a, 1)]`, and the result is `[(a, 4), (b, 2)]`.
fn split_after_one_step(steps: &mut Vec<(Step, u16)>) -> Vec<(Step, u16)> {
    let Some(&(first_step, first_count)) = steps.first() else {
        return Vec::new();
    };

    let mut rest = std::mem::replace(steps, vec![(first_step, 1)]);
    rest[0] = (first_step, first_count - 1);
    rest.retain(|(_, count)| *count > 0);
    rest
}

/// Whether no period of a range can become ready to start before an earlier one. Only then may the later periods stay
/// encoded, because the search for the next period to start sees decoded entries only.
fn starts_in_order(first_entry: &Entry, steps: &[(Step, u16)]) -> bool {
    // All entries of a range are in the same stage as the first.
    let are_parents_done = first_entry.stage == Stage::Waiting(ParentStatus::Met);

    // A period may have to wait for its own end, so the ends must be in order too.
    are_parents_done && steps.iter().all(|(step, _)| step.never_ends_before_previous())
}

/// Makes the period of `entry` begin where that of `previous` ends, and last for `length_ms`.
///
/// This leaves no gap for days off. For example, if Monday follows Friday, Monday's period begins on Saturday.
fn place_directly_after(entry: &mut Entry, previous: &Entry, length_ms: i64) {
    // The entry stores its beginning both as a date and as a time.
    let day_after_previous = previous.run.unit.first_day(previous.run.index + 1);
    entry.from = day_after_previous;

    let start_ms = previous.end_ms();
    let end_ms = start_ms.wrapping_add_signed(length_ms);
    entry.span_ms = (start_ms, end_ms);
}

/// If `entry` was copied from `previous` and so still waits for the parent task's period of the previous date, makes it
/// wait for that of its own date.
///
/// When a task and its parent catch up together, each period waits for the parent's period with the same label. This
/// adjustment lets one repeated step encode them all.
fn advance_awaited_parent_period(entry: &mut Entry, previous: &Entry) {
    if let Stage::Waiting(ParentStatus::Unmet { unmet: awaited, .. }) = &mut entry.stage
        && awaited.period == Some(previous.run.label())
    {
        awaited.period = Some(entry.run.label());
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
        (step.next_entry(previous) == *entry).then_some(step)
    }

    /// Whether the next period is certain to end no earlier than the previous one. A step is at least one day plus
    /// `extra_ms` long.
    fn never_ends_before_previous(self) -> bool {
        self.extra_ms >= -DAY_MS
    }

    /// Rebuilds the ledger entry that follows `previous`.
    ///
    /// To save space, a series of similar entries is stored as its first entry and the steps from each to the next.
    fn next_entry(self, previous: &Entry) -> Entry {
        let mut entry = previous.clone();
        // The index advances by more than 1 across days off, such as by 3 from Friday to Monday. Monday's period then
        // begins on Saturday, so there is no gap in time.
        entry.run.index += self.periods;
        place_directly_after(&mut entry, previous, self.period_length_ms());

        // If `previous` may not start until its period is over, neither may this entry. 0 means no such restriction.
        let waits_for_period_end = previous.not_before_ms != 0;
        if waits_for_period_end {
            entry.not_before_ms = entry.end_ms();
        }

        // If `previous` waits for another task to finish 2 March, for example, this entry waits for its 3 March.
        advance_awaited_parent_period(&mut entry, previous);
        entry
    }

    /// The length of the period that this step leads to. It is stored as its difference from one day per index. For
    /// example, a week advances the index by one, and so has six days in `extra_ms`.
    fn period_length_ms(self) -> i64 {
        i64::from(self.periods) * DAY_MS + self.extra_ms
    }
}

type EntryMap = BTreeMap<u32, Entry>;

/// A ledger's entries, keyed by period index. Behaves like a map, but unpacks a backlog of waiting periods only on
/// demand.
///
/// A run touches only the oldest waiting periods. The methods therefore work on `front` where they can, so that the
/// cost of a run does not depend on the length of the backlog.
#[derive(Clone, Debug, Default, Eq, Serialize, Deserialize)]
#[serde(from = "EntryMap", into = "EntryMap")]
pub(crate) struct Entries {
    front: EntryMap,
    /// The remaining entries, run-length encoded as differences starting from the last entry of `front`. That entry and
    /// all encoded ones wait only for the periods before them to start.
    backlog: Vec<(Step, u16)>,
    /// A cache of all entries in unpacked form, filled when a reader first needs the backlog.
    all: OnceLock<EntryMap>,
}

impl Entries {
    /// Decodes `ranges`, except for a backlog of waiting periods at their end.
    pub(crate) fn unpack(mut ranges: Ranges) -> Self {
        let backlog = ranges.split_off_backlog();

        Self {
            front: ranges.into_map(),
            backlog,
            all: OnceLock::new(),
        }
    }

    /// Packs all entries into ranges. The result does not depend on how many were unpacked, so all replicas write the
    /// same bytes.
    pub(crate) fn pack(&self) -> Ranges {
        let mut ranges = Ranges::of(self.front.values());
        for (step, count) in &self.backlog {
            ranges.append(*step, *count);
        }
        ranges
    }

    /// The unpacked entries, in order. Omits the packed backlog, whose periods merely wait behind the last entry
    /// returned.
    pub(crate) fn without_backlog(&self) -> impl Iterator<Item = &Entry> {
        self.front.values()
    }

    /// Whether the entry `index` can be read or changed without unpacking the backlog.
    fn is_in_front(&self, index: u32) -> bool {
        self.front.last_key_value().is_some_and(|(last, _)| index < *last)
    }

    pub(crate) fn at(&self, index: u32) -> Option<&Entry> {
        if self.is_in_front(index) {
            self.front.get(&index)
        } else {
            self.get(&index)
        }
    }

    pub(crate) fn at_mut(&mut self, index: u32) -> Option<&mut Entry> {
        self.map_to_edit(index).get_mut(&index)
    }

    /// Returns a map in which the caller may change or remove the entry `index`, but no other entry. Unpacks the
    /// backlog only if necessary.
    pub(crate) fn map_to_edit(&mut self, index: u32) -> &mut EntryMap {
        if self.is_in_front(index) {
            self.all.take();
            &mut self.front
        } else {
            self
        }
    }
}

impl Deref for Entries {
    type Target = EntryMap;

    fn deref(&self) -> &EntryMap {
        if self.backlog.is_empty() {
            &self.front
        } else {
            self.all.get_or_init(|| self.pack().into_map())
        }
    }
}

impl DerefMut for Entries {
    fn deref_mut(&mut self) -> &mut EntryMap {
        if !self.backlog.is_empty() {
            *self = self.pack().into_map().into();
        }
        &mut self.front
    }
}

impl PartialEq for Entries {
    fn eq(&self, other: &Self) -> bool {
        if self.backlog == other.backlog {
            self.front == other.front
        } else {
            **self == **other
        }
    }
}

impl From<EntryMap> for Entries {
    fn from(front: EntryMap) -> Self {
        Self {
            front,
            ..Self::default()
        }
    }
}

impl From<Entries> for EntryMap {
    fn from(mut entries: Entries) -> Self {
        std::mem::take(&mut *entries)
    }
}
