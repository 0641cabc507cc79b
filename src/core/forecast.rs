//! How many fires the next day has in each minute, from the due index of one group.
//!
//! Owns the estimates, so that the work is bounded whatever the index holds. The keys of tasks are hashes. So of many tasks that are
//! due at the same instant, the lowest keys tell how many there are; and the tasks with the lowest keys are a fair sample of all.
//! Used by `router/forecast.rs`, which reads the index.

pub mod exact;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::apply::{DueEntry, TimerKind};
use crate::target::Target;
use xcron_schedule::{Timetable, steps};
use xcron_types::id::TaskKey;
use xcron_types::limits::{FORECAST_STEPS_MAX, QUICK_STEPS_MAX};

const MINUTE_MS: u64 = 60_000;
/// The minutes of a forecast.
pub const FORECAST_MINUTES: u16 = 1_440;
/// Most entries that are read of one instant, and of one minute. What is behind them is estimated.
const INSTANT_ENTRIES_MAX: usize = 32;
const MINUTE_ENTRIES_MAX: usize = 64;
/// So many more may be read in the whole day, up to the second number of one instant. A minute with a few bursts is not like its beginning.
const SPARE_ENTRIES: usize = 4_096;
const INSTANT_SPARE_MAX: usize = 256;
/// Most tasks whose schedules are read, and most minutes that are counted from these schedules.
const SAMPLE_MAX: usize = 500;
const SAMPLE_MINUTES_MAX: usize = 20_000;
/// Targets whose minutes are kept.
const TARGETS_KEPT: usize = 10;

/// The fires of a day.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forecast {
    /// Minutes with fires, counted from the first one, and their number of fires.
    pub minutes: BTreeMap<u16, u64>,
    /// The busiest targets.
    pub targets: BTreeMap<Target, TargetForecast>,
    /// Some fires were estimated, not counted.
    pub is_estimate: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetForecast {
    /// A task with this target.
    pub task: TaskKey,
    pub minutes: BTreeMap<u16, u64>,
}

impl TargetForecast {
    pub fn fires(&self) -> u64 {
        self.minutes.values().sum()
    }
}

impl Forecast {
    /// Adds the fires of another group.
    pub fn add(&mut self, other: Self) {
        let add = |sums: &mut BTreeMap<u16, u64>, minutes: BTreeMap<u16, u64>| {
            for (minute, fires) in minutes {
                *sums.entry(minute).or_default() += fires;
            }
        };
        add(&mut self.minutes, other.minutes);
        for (target, found) in other.targets {
            let task = found.task;
            let known = self.targets.entry(target).or_insert(TargetForecast {
                task,
                minutes: BTreeMap::new(),
            });
            add(&mut known.minutes, found.minutes);
        }
        self.is_estimate |= other.is_estimate;
    }

    /// Makes the fires of `sampled` parts stand for `all`.
    pub fn scale(&mut self, sampled: u64, all: u64) {
        let targets = self.targets.values_mut().map(|target| &mut target.minutes);
        for fires in targets.chain([&mut self.minutes]).flat_map(BTreeMap::values_mut) {
            *fires = fires.saturating_mul(all).saturating_add(sampled / 2) / sampled.max(1);
        }
        self.is_estimate |= sampled < all;
    }

    /// The targets with the most fires, the busiest first.
    pub fn busiest_targets(&self) -> Vec<(Target, &TargetForecast)> {
        let mut targets: Vec<_> = self.targets.iter().map(|(target, found)| (*target, found)).collect();
        targets.sort_by_key(|(_, found)| std::cmp::Reverse(found.fires()));
        targets.truncate(TARGETS_KEPT);
        targets
    }
}

/// The fires of one target, with fractions until all estimates are added.
struct Counted {
    task: TaskKey,
    minutes: BTreeMap<u16, f64>,
}

/// One entry of the due index, and for how many it stands.
struct Entry {
    at_ms: u64,
    key: TaskKey,
    target: Target,
    stands_for: f64,
}

/// A task of the sample whose later due times are being read.
struct Sampled {
    key: TaskKey,
    target: Target,
    timetable: Timetable,
    /// The last due time that is counted, and how many more it may have.
    last_ms: u64,
    runs: u64,
}

/// The later due times of the sample, as far as they are read.
#[derive(Default)]
struct Later {
    task: Option<Sampled>,
    /// For each task and minute: the first due time, and the number of fires.
    found: Vec<(Target, TaskKey, u64, f64)>,
    steps: u64,
}

/// Counts the entries of the due index as they are read.
pub struct DayCount {
    from_ms: u64,
    /// Where to read on.
    next: (u64, TaskKey),
    /// The entries of the current minute.
    minute: Vec<Entry>,
    spare: usize,
    counted: BTreeMap<Target, Counted>,
    /// The tasks with the lowest keys, and their next due times.
    sample: BTreeMap<TaskKey, (u64, Target)>,
    /// Of the tasks with lower keys, all are known.
    known_below: Option<TaskKey>,
    later: Later,
    is_estimate: bool,
}

const LOWEST: TaskKey = TaskKey([0; 16]);

impl DayCount {
    pub fn new(from_ms: u64) -> Self {
        Self {
            from_ms,
            next: (from_ms, LOWEST),
            minute: Vec::new(),
            spare: SPARE_ENTRIES,
            counted: BTreeMap::new(),
            sample: BTreeMap::new(),
            known_below: None,
            later: Later::default(),
            is_estimate: false,
        }
    }

    /// The end of the last minute.
    pub fn end_ms(&self) -> u64 {
        self.begin_ms(FORECAST_MINUTES)
    }

    /// Where to read the next entries.
    pub fn next(&self) -> (u64, TaskKey) {
        self.next
    }

    /// Takes the entries from [`Self::next`] on, in order. Those behind an estimate are not looked at.
    pub fn take(&mut self, entries: &[(u64, TaskKey, DueEntry)]) {
        for (at_ms, key, entry) in entries {
            self.next = match u128::from_be_bytes(key.0).checked_add(1) {
                Some(next) => (*at_ms, TaskKey(next.to_be_bytes())),
                None => (at_ms + 1, LOWEST),
            };
            if entry.kind != TimerKind::Fire {
                continue;
            }
            if self
                .minute
                .last()
                .is_some_and(|last| last.at_ms / MINUTE_MS != at_ms / MINUTE_MS)
            {
                self.close_minute(1.0);
            }
            self.minute.push(Entry {
                at_ms: *at_ms,
                key: *key,
                target: entry.target,
                stands_for: 1.0,
            });
            self.add_to_sample(*key, *at_ms, entry.target);
            let at_once = self
                .minute
                .iter()
                .rev()
                .take_while(|other| other.at_ms == *at_ms)
                .count();
            let is_beyond = at_once >= INSTANT_ENTRIES_MAX || self.minute.len() >= MINUTE_ENTRIES_MAX;
            if is_beyond && self.spare > 0 && at_once < INSTANT_SPARE_MAX {
                self.spare -= 1;
                continue;
            }
            if at_once >= INSTANT_ENTRIES_MAX {
                self.estimate_instant(*at_ms, *key, at_once);
                return;
            }
            if self.minute.len() >= MINUTE_ENTRIES_MAX {
                self.estimate_minute(*at_ms);
                return;
            }
        }
    }

    /// The last `count` entries are at one instant, and there are more. Their keys are in order and evenly spread.
    #[expect(clippy::cast_precision_loss, reason = "a small number")]
    fn estimate_instant(&mut self, at_ms: u64, highest: TaskKey, count: usize) {
        // Of n evenly spread keys, the lowest k cover k / (n + 1) of the range.
        let stands_for = (count - 1) as f64 / count as f64 / share_below(highest);
        let first = self.minute.len() - count;
        for entry in &mut self.minute[first..] {
            entry.stands_for = stands_for;
        }
        self.known_below = Some(self.known_below.map_or(highest, |known| known.min(highest)));
        self.next = (at_ms + 1, LOWEST);
        self.is_estimate = true;
    }

    /// The minute has more entries than are read: the rest of it is like its beginning.
    #[expect(clippy::cast_precision_loss, reason = "a minute has few milliseconds")]
    fn estimate_minute(&mut self, at_ms: u64) {
        let begin_ms = (at_ms / MINUTE_MS * MINUTE_MS).max(self.from_ms);
        let end_ms = (at_ms / MINUTE_MS + 1) * MINUTE_MS;
        self.close_minute((end_ms - begin_ms) as f64 / (at_ms + 1 - begin_ms) as f64);
        self.next = (end_ms, LOWEST);
        self.is_estimate = true;
    }

    fn close_minute(&mut self, factor: f64) {
        for entry in std::mem::take(&mut self.minute) {
            self.count(entry.target, entry.key, entry.at_ms, entry.stands_for * factor);
        }
    }

    fn count(&mut self, target: Target, task: TaskKey, at_ms: u64, fires: f64) {
        let minute = self.minute_of(at_ms);
        let counted = self.counted.entry(target).or_insert(Counted {
            task,
            minutes: BTreeMap::new(),
        });
        *counted.minutes.entry(minute).or_default() += fires;
    }

    fn add_to_sample(&mut self, key: TaskKey, at_ms: u64, target: Target) {
        self.sample.entry(key).or_insert((at_ms, target));
        if self.sample.len() > SAMPLE_MAX
            && let Some((highest, _)) = self.sample.pop_last()
        {
            self.known_below = Some(self.known_below.map_or(highest, |known| known.min(highest)));
        }
    }

    /// Adds the later due times of periodic tasks: the index has only the next one of each. `timetable` reads the schedule of a
    /// task, and how many runs it may have after the next one; `None` if it is due once.
    pub fn add_later_dues<E>(
        &mut self,
        mut timetable: impl FnMut(TaskKey) -> Result<Option<(Timetable, u64)>, E>,
    ) -> Result<(), E> {
        while !self.add_some_later_dues(&mut timetable)? {}
        Ok(())
    }

    /// A part of [`Self::add_later_dues`] that is short enough for a thread that others wait for. Returns whether it was the last.
    pub fn add_some_later_dues<E>(
        &mut self,
        mut timetable: impl FnMut(TaskKey) -> Result<Option<(Timetable, u64)>, E>,
    ) -> Result<bool, E> {
        self.close_minute(1.0);
        let pause_at = self.later.steps + QUICK_STEPS_MAX;
        while self.later.steps < pause_at {
            let (has_more, taken) = steps::counted(|| self.read_later(&mut timetable));
            self.later.steps += taken;
            if !has_more? {
                let found = std::mem::take(&mut self.later.found);
                let share = self.known_below.map_or(1.0, share_below);
                self.is_estimate |= self.known_below.is_some() && !found.is_empty();
                for (target, key, at_ms, fires) in found {
                    self.count(target, key, at_ms, fires / share);
                }
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Reads one minute of a task, or the next task of the sample. `false` at the end of the sample.
    fn read_later<E>(
        &mut self,
        timetable: impl FnOnce(TaskKey) -> Result<Option<(Timetable, u64)>, E>,
    ) -> Result<bool, E> {
        let (end_ms, later) = (self.end_ms(), &mut self.later);
        if let Some(task) = &mut later.task
            && let Some((at_ms, fires)) = task.next_minute(end_ms)
        {
            later.found.push((task.target, task.key, at_ms, fires));
            return Ok(true);
        }
        later.task = None;
        let is_known = |(key, _): &(TaskKey, _)| self.known_below.is_none_or(|known| *key < known);
        let Some((key, (last_ms, target))) = self.sample.pop_first().filter(is_known) else {
            return Ok(false);
        };
        if later.found.len() >= SAMPLE_MINUTES_MAX || later.steps >= FORECAST_STEPS_MAX {
            self.known_below = Some(key);
            return Ok(false);
        }
        later.task = timetable(key)?.map(|(timetable, runs)| Sampled {
            key,
            target,
            timetable,
            last_ms,
            runs,
        });
        Ok(true)
    }

    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the cast saturates, and nothing is negative"
    )]
    pub fn finish(self) -> Forecast {
        let mut sums: BTreeMap<u16, f64> = BTreeMap::new();
        for (minute, fires) in self.counted.values().flat_map(|counted| &counted.minutes) {
            *sums.entry(*minute).or_default() += fires;
        }
        let whole = |minutes: BTreeMap<u16, f64>| {
            let minutes = minutes
                .into_iter()
                .map(|(minute, fires)| (minute, fires.round() as u64));
            minutes.collect::<BTreeMap<_, _>>()
        };
        let targets = self.counted.into_iter().map(|(target, Counted { task, minutes })| {
            let minutes = whole(minutes);
            (target, TargetForecast { task, minutes })
        });
        let all = Forecast {
            minutes: whole(sums),
            targets: targets.collect(),
            is_estimate: self.is_estimate,
        };
        let busiest = all.busiest_targets().into_iter();
        let targets = busiest.map(|(target, found)| (target, found.clone())).collect();
        Forecast { targets, ..all }
    }

    fn begin_ms(&self, minute: u16) -> u64 {
        (self.from_ms / MINUTE_MS + u64::from(minute)) * MINUTE_MS
    }

    fn minute_of(&self, at_ms: u64) -> u16 {
        let minute = (at_ms / MINUTE_MS).saturating_sub(self.from_ms / MINUTE_MS);
        u16::try_from(minute).unwrap_or(u16::MAX)
    }
}

/// The part of all keys that is not above this one.
#[expect(clippy::cast_precision_loss, reason = "a part of all keys")]
pub fn share_below(key: TaskKey) -> f64 {
    (u128::from_be_bytes(key.0) as f64 / u128::MAX as f64).max(f64::MIN_POSITIVE)
}

impl Sampled {
    /// The next minute with due times before `end_ms`: the first of them, and how many it has.
    #[expect(clippy::cast_precision_loss, reason = "a minute has few due times")]
    fn next_minute(&mut self, end_ms: u64) -> Option<(u64, f64)> {
        let first_ms = self.timetable.next_between(self.last_ms, end_ms)?;
        let minute = self
            .timetable
            .missed(first_ms, (first_ms / MINUTE_MS + 1) * MINUTE_MS - 1);
        self.last_ms = minute.latest_ms;
        let fires = self.runs.min(minute.skipped + 1);
        self.runs -= fires;
        (fires > 0).then_some((first_ms, fires as f64))
    }
}

#[cfg(test)]
mod tests;
