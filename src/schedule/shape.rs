//! Finds and counts due seconds without stepping through them. A *shape* is a set of seconds, and a second is due if it
//! is in a due shape and in no excluded shape.
//!
//! Time has four *levels*: the days of a window, the hours of a day, the minutes of an hour, and the seconds of a
//! minute. A *grid* is one such row of *units*, which are the bits of a word. Fully excluded units are removed at once.
//! Units that the same shapes cover in the same way have the same content, so only the first of them is searched.
//! Seconds are counted from the start of the window.

use crate::field::Bits;
use crate::steps;
use crate::times::{DAY, HOUR, MINUTE};

/// The number of days in a search window. Each day is one bit of a 64-bit mask. The last bit is kept free, because an
/// expression in another time zone, whose days begin at a different time, overlaps one more day.
pub(super) const WINDOW_DAYS: i64 = 63;

const LEVELS: usize = 4;
const DAYS_LEVEL: usize = 0;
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

/// A day divided into hours, an hour into minutes, a minute into seconds, or the whole window into days. A set of these
/// units is a bit mask, with the first unit in bit 0.
#[derive(Clone, Copy)]
struct Grid {
    /// The kind of unit, from [`DAYS_LEVEL`] to [`SECONDS_LEVEL`].
    level: usize,
    /// The second at which the first unit begins.
    start: i64,
}

/// How a set of seconds overlaps the units of a [`Grid`].
struct Coverage {
    /// The units that contain at least one second of the set.
    touched: Bits,
    /// The units that are known to lie completely within the set.
    covered: Bits,
}

impl Grid {
    const DAYS_OF_WINDOW: Self = Self {
        level: DAYS_LEVEL,
        start: 0,
    };

    fn unit_seconds(self) -> i64 {
        SECONDS_PER_UNIT[self.level]
    }

    fn total_seconds(self) -> i64 {
        self.unit_seconds() * UNIT_COUNT[self.level]
    }

    /// Divides one unit into the next smaller ones, such as hour 9 into its minutes.
    fn subdivide(self, unit: i64) -> Self {
        Self {
            level: self.level + 1,
            start: self.start + unit * self.unit_seconds(),
        }
    }

    /// A bit mask of the units that contain one of the seconds `phase + n * interval`.
    fn units_touched_by_interval(self, interval: i64, phase: i64) -> Bits {
        let all_units = ALL_UNITS[self.level];
        if interval <= self.unit_seconds() {
            return all_units;
        }

        let first_offset = (phase - self.start).rem_euclid(interval);
        if self.level == SECONDS_LEVEL {
            // Fast path: each bit is one second, so the bits are evenly spaced.
            return every_nth_bit_from(first_offset, interval) & all_units;
        }

        let mut touched = 0;
        let mut offset = first_offset;
        while offset < self.total_seconds() {
            touched |= 1 << (offset / self.unit_seconds());
            offset += interval;
        }
        touched
    }

    /// Finds the units that the seconds `from..end` touch, and those that they cover completely. For example, the span
    /// from 01:30 to 03:00 touches hours 1 and 2, and covers hour 2.
    fn coverage_by_span(self, from: i64, end: i64) -> Coverage {
        let from = (from - self.start).clamp(0, self.total_seconds());
        let end = (end - self.start).clamp(0, self.total_seconds());

        let unit_seconds = self.unit_seconds();
        let units_ended_by = |second: i64| lowest_bits(second / unit_seconds);
        let units_begun_before = |second: i64| lowest_bits((second + unit_seconds - 1) / unit_seconds);

        Coverage {
            touched: units_begun_before(end) & !units_ended_by(from),
            covered: units_ended_by(end) & !units_begun_before(from),
        }
    }
}

impl Shape {
    /// Finds the units of `grid`, such as the hours of one day, that this set of seconds touches, and those that it
    /// covers completely.
    fn coverage_of(&self, grid: Grid) -> Coverage {
        match *self {
            Self::Fields {
                bits,
                finest_restricted_level,
            } => {
                let touched = bits[grid.level];

                // A cron expression covers a matching hour, for example, only if it matches every minute and second.
                let matches_all_smaller_units = grid.level >= finest_restricted_level;
                let covered = if matches_all_smaller_units { touched } else { 0 };
                Coverage { touched, covered }
            }
            Self::Every { interval, phase, .. } => Coverage {
                touched: grid.units_touched_by_interval(interval, phase),
                // This matters only for exclusions, and an exclusion is never an interval.
                covered: 0,
            },
            Self::Span { from, end } => grid.coverage_by_span(from, end),
        }
    }

    /// A bit mask of the units of `grid`, from `unit` on, in which this shape has the same seconds as in `unit`. The
    /// shape must have a second in `unit`.
    fn units_with_same_seconds(&self, grid: Grid, unit: i64) -> Bits {
        match self {
            Self::Fields { bits, .. } => bits[grid.level],
            Self::Every { periods, .. } => every_nth_bit_from(unit, periods[grid.level]),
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

/// A recursive search for due seconds, which descends from days to hours, minutes and seconds.
struct Search<'s> {
    shapes: &'s [(Shape, Role)],
    wanted: Wanted,
    /// One frame for each recursive call. A frame lists the shapes that have a second in that call's grid.
    stack: Vec<ActiveShape>,
}

/// A shape that has a second in the grid being searched.
#[derive(Clone, Copy)]
struct ActiveShape {
    /// The shape's position in [`Shapes::entries`].
    index: usize,
    /// The units of the grid in which the shape has a second. Empty until the search of that grid has begun.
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

    /// Adds the times of a cron expression, moved earlier by `amount`. This converts them to another time zone.
    ///
    /// `bits` holds the masks of the matching days, hours, minutes and seconds, and `level` is an index into it.
    /// `amount` is in the units of that mask, and is never negative.
    ///
    /// This works like long subtraction: each call subtracts from one mask, and passes the rest on to the next larger
    /// unit. For example, subtracting 30 minutes from 09:10 borrows an hour, but subtracting them from 09:40 does not.
    fn add_shifted(&mut self, role: Role, mut bits: [Bits; LEVELS], level: usize, amount: i64) {
        // The recursion ends when only whole days, or nothing, remain to be subtracted.
        if level == DAYS_LEVEL || amount == 0 {
            bits[DAYS_LEVEL] = (bits[DAYS_LEVEL] >> amount) & ALL_UNITS[DAYS_LEVEL];
            self.add_unshifted(role, bits);
            return;
        }

        // For example, 90 minutes are 30 at this level and 1 at the level of hours.
        let amount_here = amount % UNIT_COUNT[level];
        let amount_above = amount / UNIT_COUNT[level];

        // Bit n stands for the value n, so a right shift subtracts. Values that would become negative wrap around.
        let not_wrapped = bits[level] >> amount_here;
        let wrapped = (bits[level] << (UNIT_COUNT[level] - amount_here)) & ALL_UNITS[level];

        // Only the wrapped values borrow from the larger unit, so the two groups continue separately.
        for (values, borrow) in [(not_wrapped, 0), (wrapped, 1)] {
            if values != 0 {
                bits[level] = values;
                self.add_shifted(role, bits, level - 1, amount_above + borrow);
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
        let mut search = Search {
            shapes: &self.entries,
            wanted,
            stack: (0..self.entries.len()).map(ActiveShape::new).collect(),
        };
        search.due_seconds_in(Grid::DAYS_OF_WINDOW, 0)
    }
}

impl Search<'_> {
    /// Counts the due seconds in `grid`, such as the hours of one day, and finds the first and the last, relative to
    /// the grid's start. `self.stack[frame_start..]` lists the due and excluded sets of seconds that overlap the grid.
    ///
    /// `None` if nothing is due. If the search budget runs out, the result may be wrong, and [`steps::within`] discards
    /// it.
    fn due_seconds_in(&mut self, grid: Grid, frame_start: usize) -> Option<DueSummary> {
        let frame_end = self.stack.len();
        let shape_count = (frame_end - frame_start) as u64;
        steps::try_charge_search_budget(shape_count)?;

        let mut candidate_units = self.mark_touched_units(grid, frame_start);
        if grid.level == SECONDS_LEVEL {
            return DueSummary::of_seconds(candidate_units);
        }

        let mut total: Option<DueSummary> = None;
        while candidate_units != 0 {
            steps::try_charge_search_budget(shape_count)?;

            // Search inside the earliest candidate.
            let unit = i64::from(candidate_units.trailing_zeros());
            let identical_units = candidate_units & self.push_frame_for_unit(grid, frame_start, unit);
            let due_in_unit = self.due_seconds_in(grid.subdivide(unit), frame_end);
            self.stack.truncate(frame_end);

            // The result also holds for all units with identical content, so they need no search of their own.
            candidate_units &= !identical_units;
            if let Some(due_in_unit) = due_in_unit {
                let due = DueSummary::repeated_in_units(identical_units, grid.unit_seconds(), due_in_unit)?;
                total = Some(total.map_or(due, |total| total.merged_with(due)));

                if self.wanted == Wanted::First {
                    break;
                }
            }
        }

        total
    }

    /// Prepares to search inside one `unit` of `grid`, such as hour 9 of a day. Of the shapes (sets of seconds) in
    /// `self.stack[frame_start..]`, pushes again those that have a second in that unit.
    ///
    /// Returns a bit mask of the units whose content is identical to that of `unit`, so that the caller can reuse its
    /// result. For "every 15 minutes from 9:00 to 11:45", these are hours 9, 10 and 11. Ignore the bits below `unit`.
    fn push_frame_for_unit(&mut self, grid: Grid, frame_start: usize, unit: i64) -> Bits {
        let frame_end = self.stack.len();
        let mut identical_units = Bits::MAX;

        for position in frame_start..frame_end {
            let ActiveShape { index, touched_units } = self.stack[position];
            let touches_unit = touched_units >> unit & 1 == 1;
            if touches_unit {
                let (shape, _role) = &self.shapes[index];
                identical_units &= shape.units_with_same_seconds(grid, unit);
                self.stack.push(ActiveShape::new(index));
            } else {
                // The shape is absent from `unit`, so any unit in which it is present differs.
                identical_units &= !touched_units;
            }
        }

        identical_units
    }

    /// Records for each shape (set of seconds) in `self.stack[frame_start..]` in which units of `grid`, such as the
    /// hours of one day, it has a second.
    ///
    /// Returns a bit mask of the units that are worth searching: some second is due, and no exclusion covers the unit.
    fn mark_touched_units(&mut self, grid: Grid, frame_start: usize) -> Bits {
        let mut partly_due = 0;
        let mut fully_excluded = 0;

        for active in &mut self.stack[frame_start..] {
            let (shape, role) = &self.shapes[active.index];
            let coverage = shape.coverage_of(grid);
            active.touched_units = coverage.touched;
            match role {
                Role::Due => partly_due |= coverage.touched,
                Role::Excluded => fully_excluded |= coverage.covered,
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
