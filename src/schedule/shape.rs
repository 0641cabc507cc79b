//! Finds and counts due seconds without stepping through them. A *shape* is a set of seconds, and a second is due if it
//! is in a due shape and in no excluded shape.
//!
//! Time has four *levels*: the days of a window, the hours of a day, the minutes of an hour, and the seconds of a
//! minute. The *units* of a level are the bits of a word. Fully excluded units are removed at once. Units that the same
//! shapes cover in the same way have the same content, so only the first of them is searched. Seconds are counted from
//! the start of the window.

use crate::field::Bits;
use crate::steps;
use crate::times::{DAY, HOUR, MINUTE};

/// The number of days in a search window. Each day is one bit of a 64-bit mask. The last bit is kept free, because an
/// expression in another time zone, whose days begin at a different time, overlaps one more day.
pub(super) const WINDOW_DAYS: i64 = 63;

const LEVELS: usize = 4;
const SECONDS_LEVEL: usize = LEVELS - 1;
/// The length of one unit at each level of the search: day, hour, minute and second.
const SECONDS_PER_UNIT: [i64; LEVELS] = [DAY, HOUR, MINUTE, 1];
const UNIT_COUNT: [i64; LEVELS] = [WINDOW_DAYS, 24, 60, 60];
const ALL_UNITS: [Bits; LEVELS] = [
    lowest_bits(UNIT_COUNT[0]),
    lowest_bits(UNIT_COUNT[1]),
    lowest_bits(UNIT_COUNT[2]),
    lowest_bits(UNIT_COUNT[3]),
];

/// A set of instants, in whole seconds, that a schedule makes due or excludes.
#[derive(Clone, Copy)]
enum Shape {
    /// Every combination of the days, hours, minutes and seconds in `bits`. All masks after the index
    /// `finest_restricted_level` are full.
    Fields {
        bits: [Bits; LEVELS],
        finest_restricted_level: usize,
    },
    /// The seconds `phase + n * interval`. The pattern repeats after `periods[level]` days, hours, minutes or seconds,
    /// depending on the level.
    Every {
        interval: i64,
        phase: i64,
        periods: [i64; LEVELS],
    },
    Span {
        from: i64,
        end: i64,
    },
}

impl Shape {
    /// Views this set of seconds at a coarser `level`: in units of days (0), hours, minutes or seconds (3), counted
    /// from time `start`.
    ///
    /// Returns two masks with one bit for each unit: the units that contain any second of the set, and those known to
    /// lie completely within it. For example, the span from 01:30 to 03:00 touches hours 1 and 2, and covers hour 2.
    fn touched_and_covered_units(&self, level: usize, start: i64) -> (Bits, Bits) {
        let unit_seconds = SECONDS_PER_UNIT[level];

        match *self {
            // `start` is always the start of the next larger unit, so the masks of cron fields are already aligned.
            Self::Fields {
                bits,
                finest_restricted_level,
            } => {
                // A selected hour, for example, is covered only if all minutes and seconds are selected too.
                let covered = if level >= finest_restricted_level {
                    bits[level]
                } else {
                    0
                };
                (bits[level], covered)
            }
            // An interval no longer than a unit is due in every unit. Coverage matters only for exclusions, which are
            // never intervals, so both arms leave it empty.
            Self::Every { interval, .. } if interval <= unit_seconds => (ALL_UNITS[level], 0),
            Self::Every { interval, phase, .. } => {
                let mut due_offset = (phase - start).rem_euclid(interval);
                if level == SECONDS_LEVEL {
                    return (every_nth_bit_from(due_offset, interval) & ALL_UNITS[level], 0);
                }

                let mut touched = 0;
                while due_offset < unit_seconds * UNIT_COUNT[level] {
                    touched |= 1 << (due_offset / unit_seconds);
                    due_offset += interval;
                }
                (touched, 0)
            }
            Self::Span { from, end } => {
                let total_seconds = unit_seconds * UNIT_COUNT[level];
                let from = (from - start).clamp(0, total_seconds);
                let end = (end - start).clamp(0, total_seconds);

                let units_ended_by = |second: i64| lowest_bits(second / unit_seconds);
                let units_begun_before = |second: i64| lowest_bits((second + unit_seconds - 1) / unit_seconds);

                let touched = units_begun_before(end) & !units_ended_by(from);
                let covered = units_ended_by(end) & !units_begun_before(from);
                (touched, covered)
            }
        }
    }

    /// A bit mask of the units of `level` (days, hours, minutes or seconds), from `unit` on, in which this shape has
    /// the same seconds as in `unit`. The shape must have a second in `unit`.
    fn units_with_same_seconds(&self, level: usize, unit: i64) -> Bits {
        match self {
            Self::Fields { bits, .. } => bits[level],
            Self::Every { periods, .. } => every_nth_bit_from(unit, periods[level]),
            Self::Span { .. } => 1 << unit,
        }
    }
}

/// Whether a shape's seconds are due times or exclusions.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Due,
    Excluded,
}

/// Summarises a non-empty set of due seconds.
#[derive(Clone, Copy)]
pub(super) struct DueSummary {
    pub(super) count: u64,
    pub(super) first: i64,
    pub(super) last: i64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted {
    /// Stop at the first due time. Only [`DueSummary::first`] is valid in the result.
    First,
    All,
}

#[derive(Default)]
pub(super) struct Shapes {
    entries: Vec<(Shape, Role)>,
}

/// A shape (the instants of one schedule or exclusion) that overlaps the range of days, the day, the hour or the minute
/// being searched.
#[derive(Clone, Copy)]
struct ActiveShape {
    /// The shape's position in [`Shapes::entries`].
    index: usize,
    /// The next smaller units, such as the hours of that day, in which the shape has a second. Empty until the search
    /// has reached that level.
    touched_units: Bits,
}

impl ActiveShape {
    fn new(index: usize) -> Self {
        Self {
            index,
            touched_units: 0,
        }
    }
}

impl Shapes {
    pub(super) fn add_span(&mut self, role: Role, from: i64, end: i64) {
        if from < end {
            self.entries.push((Shape::Span { from, end }, role));
        }
    }

    pub(super) fn add_every(&mut self, interval: i64, phase: i64) {
        let periods = SECONDS_PER_UNIT.map(|length| interval / common_divisor(interval, length));
        let every = Shape::Every {
            interval,
            phase,
            periods,
        };
        self.entries.push((every, Role::Due));
    }

    /// Adds the seconds that match the days, hours, minutes and seconds in `bits`, on a clock that is `ahead` seconds
    /// (less than a day) ahead of the window's.
    pub(super) fn add_fields(&mut self, role: Role, bits: [Bits; LEVELS], ahead: i64) {
        self.add_shifted(role, bits, SECONDS_LEVEL, ahead);
    }

    /// Adds the times of a cron expression as due or excluded (`role`), after moving them earlier by `ahead`, to
    /// convert them to the time zone of the search.
    ///
    /// `bits` has a mask for each level: the days from the start of the search (level 0), hours, minutes and seconds
    /// (level 3). `ahead` is in units of `level`, and is never negative.
    ///
    /// Each call shifts one level, as in long subtraction. For example, 09:10 and 09:40 minus 30 minutes are 08:40,
    /// which borrows an hour, and 09:10, which does not. Their hours now differ, so they are added separately.
    fn add_shifted(&mut self, role: Role, mut bits: [Bits; LEVELS], level: usize, ahead: i64) {
        // Only whole days remain to be shifted, and they have nothing to borrow from.
        if level == 0 || ahead == 0 {
            bits[0] = (bits[0] >> ahead) & ALL_UNITS[0];
            self.add_unshifted(role, bits);
            return;
        }

        let shift_here = ahead % UNIT_COUNT[level];
        let shift_above = ahead / UNIT_COUNT[level];
        let without_borrow = bits[level] >> shift_here;
        let with_borrow = (bits[level] << (UNIT_COUNT[level] - shift_here)) & ALL_UNITS[level];

        for (units, borrow) in [(without_borrow, 0), (with_borrow, 1)] {
            if units != 0 {
                bits[level] = units;
                self.add_shifted(role, bits, level - 1, shift_above + borrow);
            }
        }
    }

    /// Adds every combination of the days, hours, minutes and seconds in `bits`, if there is any.
    fn add_unshifted(&mut self, role: Role, bits: [Bits; LEVELS]) {
        if bits.contains(&0) {
            return;
        }

        // The masks go from days to seconds. Above the last mask that has a gap, a unit is never selected as a whole.
        let is_restricted = |level: &usize| bits[*level] != ALL_UNITS[*level];
        let finest_restricted_level = (1..LEVELS).rfind(is_restricted).unwrap_or(0);
        let shape = Shape::Fields {
            bits,
            finest_restricted_level,
        };
        self.entries.push((shape, role));
    }

    /// Finds the due seconds. `None` if nothing is due, or if the budget of search steps is used up.
    pub(super) fn find(&self, wanted: Wanted) -> Option<DueSummary> {
        let mut stack = (0..self.entries.len()).map(ActiveShape::new).collect();
        self.search(&mut stack, 0, 0, 0, wanted)
    }

    /// Counts the due seconds, and finds the first and the last, by descending from days to hours, minutes and seconds.
    /// With `Wanted::First`, stops at the first.
    ///
    /// One call searches the units of one `level`, such as the hours of the day that begins at time `start`. Masks have
    /// one bit for each unit. `stack[frame_start..]` lists the shapes (sets of due or excluded seconds) that overlap
    /// those units.
    ///
    /// The result counts seconds from `start`, and is `None` if nothing is due. If the thread's work budget runs out,
    /// the result may be `None` or incomplete; `steps::within`, which sets the budget, then discards it.
    fn search(
        &self,
        stack: &mut Vec<ActiveShape>,
        frame_start: usize,
        level: usize,
        start: i64,
        wanted: Wanted,
    ) -> Option<DueSummary> {
        let frame_end = stack.len();
        let shape_count = (frame_end - frame_start) as u64;
        steps::try_charge_search_budget(shape_count)?;

        let mut candidates = self.record_touched_and_find_candidates(&mut stack[frame_start..], level, start);
        if level == SECONDS_LEVEL {
            return DueSummary::of_seconds(candidates);
        }

        let mut total: Option<DueSummary> = None;
        while candidates != 0 && (total.is_none() || wanted == Wanted::All) {
            steps::try_charge_search_budget(shape_count)?;

            let unit = i64::from(candidates.trailing_zeros());
            let alike = candidates & self.push_shapes_and_find_alike_units(stack, frame_start, level, unit);

            // One search of the earliest candidate gives the result for all units that look the same inside.
            let unit_start = start + unit * SECONDS_PER_UNIT[level];
            if let Some(in_unit) = self.search(stack, frame_end, level + 1, unit_start, wanted) {
                let in_alike = DueSummary::repeated_in_units(alike, SECONDS_PER_UNIT[level], in_unit)?;
                total = Some(total.map_or(in_alike, |total| total.merged_with(in_alike)));
            }

            stack.truncate(frame_end);
            candidates &= !alike;
        }

        total
    }

    /// Prepares the search of one `unit` of time, such as hour 9 of a day: of the shapes (sets of seconds) in
    /// `stack[frame_start..]`, pushes those that have a second in that unit.
    ///
    /// Returns a mask of the units, from `unit` on, in which every shape has the same seconds as in `unit`. For "every
    /// 15 minutes from 9:00 to 11:45", those are hours 9, 10 and 11. The bits below `unit` have no meaning.
    fn push_shapes_and_find_alike_units(
        &self,
        stack: &mut Vec<ActiveShape>,
        frame_start: usize,
        level: usize,
        unit: i64,
    ) -> Bits {
        let frame_end = stack.len();
        let mut alike = Bits::MAX;
        for position in frame_start..frame_end {
            let ActiveShape { index, touched_units } = stack[position];
            if touched_units >> unit & 1 == 1 {
                let (shape, _role) = &self.entries[index];
                alike &= shape.units_with_same_seconds(level, unit);
                stack.push(ActiveShape::new(index));
            } else {
                // The shape is absent from `unit`, so any unit in which it is present differs.
                alike &= !touched_units;
            }
        }

        alike
    }

    /// Returns a mask of the units of time that may contain a due second. `level` selects the unit: days (0), hours,
    /// minutes or seconds (3). Bit 0 is the unit that begins at time `start`.
    ///
    /// Each of `shapes` is a set of seconds that are either due or excluded. Also records in each one which units it
    /// touches (has at least one second in).
    fn record_touched_and_find_candidates(&self, shapes: &mut [ActiveShape], level: usize, start: i64) -> Bits {
        let mut partly_due = 0;
        let mut fully_excluded = 0;
        for active in shapes {
            let (shape, role) = &self.entries[active.index];
            let (touched, covered) = shape.touched_and_covered_units(level, start);
            active.touched_units = touched;
            match role {
                Role::Due => partly_due |= touched,
                Role::Excluded => fully_excluded |= covered,
            }
        }

        partly_due & !fully_excluded
    }
}

impl DueSummary {
    /// Summarises a mask with one bit for each due second. `None` if it is empty.
    fn of_seconds(seconds: Bits) -> Option<Self> {
        let one_second = Self {
            count: 1,
            first: 0,
            last: 0,
        };
        Self::repeated_in_units(seconds, 1, one_second)
    }

    /// Summarises the due times in `units`, given that every unit is `length` seconds long and contains the due times
    /// `each`. `None` if `units` is empty.
    fn repeated_in_units(units: Bits, length: i64, each: Self) -> Option<Self> {
        Some(Self {
            last: i64::from(units.checked_ilog2()?) * length + each.last,
            first: i64::from(units.trailing_zeros()) * length + each.first,
            count: u64::from(units.count_ones()) * each.count,
        })
    }

    fn merged_with(self, other: Self) -> Self {
        Self {
            count: self.count + other.count,
            first: self.first.min(other.first),
            last: self.last.max(other.last),
        }
    }
}

/// A mask of the lowest `end` bits. `end` must be at most 63.
const fn lowest_bits(end: i64) -> Bits {
    (1 << end) - 1
}

/// A mask with bit `first` set, and every `period`-th bit after it.
fn every_nth_bit_from(first: i64, period: i64) -> Bits {
    let mut bits = if first < 64 { 1 << first } else { 0 };
    let mut width = period;
    while width < 64 {
        bits |= bits << width;
        width *= 2;
    }
    bits
}

fn common_divisor(one: i64, other: i64) -> i64 {
    if other == 0 {
        one
    } else {
        common_divisor(other, one % other)
    }
}
