//! Finds and counts due seconds without stepping through them. A *shape* is a set of seconds, and a second is due if it
//! is in a due shape and in no excluded shape.
//!
//! Time has four *levels*: the days of a window, the hours of a day, the minutes of an hour, and the seconds of a
//! minute. A *grid* is one such row of *units*, which are the bits of a word. Fully excluded units are removed at once.
//! Units that the same shapes cover in the same way have the same content, so only the first of them is searched.
//! Seconds are counted from the start of the window.

use std::ops::Range;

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
    Cron {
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

    /// A mask with the bits of all units set, such as the 24 hours of a day.
    fn all_units(self) -> Bits {
        ALL_UNITS[self.level]
    }

    /// Whether the grid divides a minute into seconds, which cannot be divided further.
    fn has_seconds_as_units(self) -> bool {
        self.level == SECONDS_LEVEL
    }

    /// Finds the units of this grid that contain one of the seconds `phase + n * interval`.
    ///
    /// A grid divides a span of time into equal units, such as a day into 24 hours, and the result has a bit for each.
    /// For example, "every 10 hours from 02:00" sets bits 2, 12 and 22 of that day.
    fn units_touched_by_interval(self, interval: i64, phase: i64) -> Bits {
        // An interval that is no longer than a unit cannot skip one.
        if interval <= self.unit_seconds() {
            return self.all_units();
        }

        // The first occurrence, in seconds from the start of the grid.
        let first_offset = (phase - self.start).rem_euclid(interval);
        if self.has_seconds_as_units() {
            // Fast path: each bit is one second, so the bits are evenly spaced.
            return every_nth_bit_from(first_offset, interval) & self.all_units();
        }

        let mut touched = 0;
        let mut offset = first_offset;
        while offset < self.total_seconds() {
            let unit = offset / self.unit_seconds();
            touched |= 1 << unit;
            offset += interval;
        }
        touched
    }

    /// Finds the units of this grid that a cron expression touches, and those that it covers completely. For example,
    /// `* * 9 * * *` covers hour 9 of a day, but `0 0 9 * * *` only touches it.
    ///
    /// `bits` has the masks of the matching days, hours, minutes and seconds, and a level is an index into it. All
    /// masks after `finest_restricted_level` are full.
    fn coverage_by_cron(self, bits: &[Bits; LEVELS], finest_restricted_level: usize) -> Coverage {
        let touched = bits[self.level];

        // A higher level has smaller units.
        let restricts_smaller_units = finest_restricted_level > self.level;
        let covered = if restricts_smaller_units { 0 } else { touched };
        Coverage { touched, covered }
    }

    /// Finds the units of this grid that the seconds `phase + n * interval` touch.
    fn coverage_by_interval(self, interval: i64, phase: i64) -> Coverage {
        Coverage {
            touched: self.units_touched_by_interval(interval, phase),
            // The search reads `covered` only for times that a schedule excludes, and those are never an interval.
            covered: 0,
        }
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
    /// covers completely. For example, the span from 01:30 to 03:00 touches hours 1 and 2, and covers hour 2.
    fn coverage_of(&self, grid: Grid) -> Coverage {
        match self {
            Self::Cron {
                bits,
                finest_restricted_level,
            } => grid.coverage_by_cron(bits, *finest_restricted_level),
            Self::Every { interval, phase, .. } => grid.coverage_by_interval(*interval, *phase),
            Self::Span { from, end } => grid.coverage_by_span(*from, *end),
        }
    }

    /// A bit mask of the units of `grid`, from `unit` on, in which this shape has the same seconds as in `unit`. The
    /// shape must have a second in `unit`.
    fn units_with_same_seconds(&self, grid: Grid, unit: i64) -> Bits {
        match self {
            Self::Cron { bits, .. } => bits[grid.level],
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
    /// One [`Frame`] for each grid that is being searched, from the window down to the current one.
    stack: Vec<ActiveShape>,
}

/// The part `start..end` of [`Search::stack`], which lists the shapes that have a second in one grid.
#[derive(Clone, Copy)]
struct Frame {
    start: usize,
    end: usize,
}

impl Frame {
    fn positions(self) -> Range<usize> {
        self.start..self.end
    }

    fn shape_count(self) -> u64 {
        (self.end - self.start) as u64
    }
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

    fn has_second_in(self, unit: i64) -> bool {
        self.touched_units >> unit & 1 == 1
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

    /// Adds the times of a cron expression, moved earlier by `amount`. This converts them to another time zone. `role`
    /// says whether they are due times or exclusions.
    ///
    /// `bits` holds the masks of the matching days, hours, minutes and seconds, in that order. Bit 9 of the hours is
    /// 09:00, and bit 0 of the days is the search window's first day. `level` selects one mask, and `amount` is a
    /// non-negative number of its units.
    ///
    /// This works like long subtraction: each call subtracts from one mask, and passes the rest on to the next larger
    /// unit. For example, subtracting 30 minutes from 09:10 borrows an hour, but subtracting them from 09:40 does not.
    fn add_shifted(&mut self, role: Role, mut bits: [Bits; LEVELS], level: usize, amount: i64) {
        if amount == 0 {
            self.add_cron_shape(role, bits);
            return;
        }
        if level == DAYS_LEVEL {
            // There is no larger unit to borrow from, so days that move before the first one are dropped.
            bits[DAYS_LEVEL] >>= amount;
            self.add_cron_shape(role, bits);
            return;
        }

        // For example, 90 minutes are 30 at this level and 1 at the level of hours.
        let amount_here = amount % UNIT_COUNT[level];
        let amount_above = amount / UNIT_COUNT[level];
        // Subtracting 30 from the minutes 10 and 40 gives 40, which has wrapped into the previous hour, and 10.
        let Differences { not_wrapped, wrapped } = subtract_from_each(bits[level], amount_here, level);

        // Only the wrapped values borrow from the larger unit, so the two groups continue separately.
        for (values, borrow) in [(not_wrapped, 0), (wrapped, 1)] {
            if values != 0 {
                bits[level] = values;
                // `level - 1` is the next larger unit.
                self.add_shifted(role, bits, level - 1, amount_above + borrow);
            }
        }
    }

    /// Adds a shape (a set of seconds) with every combination of the days, hours, minutes and seconds in `bits`, unless
    /// it is empty. `role` says whether these are due times or exclusions.
    fn add_cron_shape(&mut self, role: Role, mut bits: [Bits; LEVELS]) {
        // The mask has room for 64 days, but a search window has only 63. Drop the last.
        bits[DAYS_LEVEL] &= ALL_UNITS[DAYS_LEVEL];
        if bits.contains(&0) {
            return;
        }

        // Find the smallest unit whose mask is not full. For "every second from 09:00 to 09:59", that is the hours. The
        // search then knows that a matching hour matches throughout, without looking at its minutes.
        // Levels 0 to 3 are days, hours, minutes and seconds. If levels 1 to 3 are full, a day matches throughout.
        let is_restricted = |level: &usize| bits[*level] != ALL_UNITS[*level];
        let finest_restricted_level = (1..LEVELS).rfind(is_restricted).unwrap_or(0);
        let shape = Shape::Cron {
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
        let all_shapes = Frame {
            start: 0,
            end: self.entries.len(),
        };
        search.due_seconds_in(Grid::DAYS_OF_WINDOW, all_shapes)
    }
}

impl Search<'_> {
    /// Counts the due seconds in `grid`, such as the hours of one day, and finds the first and the last, relative to
    /// the grid's start. `frame` lists the shapes (due or excluded sets of seconds) that overlap the grid.
    ///
    /// `None` if nothing is due.
    fn due_seconds_in(&mut self, grid: Grid, frame: Frame) -> Option<DueSummary> {
        // Give up at the search's work limit. The result is then wrong, but `steps::within`, which set the limit,
        // discards it.
        steps::try_charge_search_budget(frame.shape_count())?;

        let candidate_units = self.find_candidate_units(grid, frame);
        if grid.has_seconds_as_units() {
            // A second cannot be partly due or partly excluded, so each candidate is due.
            DueSummary::of_seconds(candidate_units)
        } else {
            self.due_seconds_in_units(candidate_units, grid, frame)
        }
    }

    /// Counts the due seconds in some units of `grid`, such as hours 9 to 17 of a day, and finds the first and the
    /// last. `remaining_units` has a bit for each unit to search. `frame` lists the shapes (due or excluded sets of
    /// seconds) that overlap the grid.
    ///
    /// `None` if nothing is due.
    fn due_seconds_in_units(&mut self, mut remaining_units: Bits, grid: Grid, frame: Frame) -> Option<DueSummary> {
        let mut total: Option<DueSummary> = None;

        while remaining_units != 0 {
            // Each shape costs a step. At the work limit, give up: `steps::within` then discards the result.
            steps::try_charge_search_budget(frame.shape_count())?;

            // Search only the earliest unit, and reuse the result for all units with the same pattern. For "every 15
            // minutes", each hour has the same four due seconds.
            let unit = i64::from(remaining_units.trailing_zeros());
            let identical_units = remaining_units & self.units_identical_to(unit, grid, frame);
            remaining_units &= !identical_units;
            let Some(due_in_each) = self.due_seconds_in_one_unit(unit, grid, frame) else {
                continue;
            };

            // This is never `None`, because `identical_units` includes `unit`.
            let due = DueSummary::repeated_in_units(identical_units, grid.unit_seconds(), due_in_each)?;
            // If only the first due second is wanted, the count and the last second may stay incomplete.
            if self.wanted == Wanted::First {
                return Some(due);
            }
            total = Some(total.map_or(due, |total| total.merged_with(due)));
        }

        total
    }

    /// Searches one `unit` of `grid` by dividing it further, such as hour 9 into its minutes. The result is relative to
    /// the unit's start.
    fn due_seconds_in_one_unit(&mut self, unit: i64, grid: Grid, frame: Frame) -> Option<DueSummary> {
        // Only the shapes that have a second in this unit matter to the inner search.
        let inner_frame = self.push_shapes_present_in(unit, frame);
        let due = self.due_seconds_in(grid.subdivide(unit), inner_frame);

        // Pop the inner frame again.
        self.stack.truncate(inner_frame.start);
        due
    }

    /// Returns a bit mask of the units of `grid`, such as the hours of one day, that have the same due seconds as
    /// `unit`. The bits below `unit` are unreliable, so the caller must ignore them.
    ///
    /// `frame` selects from `self.stack` the shapes (due or excluded sets of seconds) that overlap the grid.
    ///
    /// For example, for "every 15 minutes from 9:00 to 11:45", hours 9, 10 and 11 of a day are identical.
    fn units_identical_to(&self, unit: i64, grid: Grid, frame: Frame) -> Bits {
        // Start with all units, and let each shape rule out those in which it looks different.
        let mut identical_units = Bits::MAX;

        for active in &self.stack[frame.positions()] {
            if active.has_second_in(unit) {
                let (shape, _role) = &self.shapes[active.index];
                identical_units &= shape.units_with_same_seconds(grid, unit);
            } else {
                // The shape is absent from `unit`, so it must be absent from an identical unit too.
                identical_units &= !active.touched_units;
            }
        }

        identical_units
    }

    /// Pushes a new frame onto the stack, with those shapes of `frame` that have a second in `unit`, and returns it.
    fn push_shapes_present_in(&mut self, unit: i64, frame: Frame) -> Frame {
        let start = self.stack.len();
        for position in frame.positions() {
            let active = self.stack[position];
            if active.has_second_in(unit) {
                self.stack.push(ActiveShape::new(active.index));
            }
        }

        Frame {
            start,
            end: self.stack.len(),
        }
    }

    /// Returns a bit mask of the units of `grid`, such as the hours of one day, that may contain a due second.
    ///
    /// `frame` selects from `self.stack` the shapes (due or excluded sets of seconds) that overlap the grid. Each stack
    /// entry refers to its shape by an index into `self.shapes`.
    ///
    /// For example, with "every minute" due and 09:30 to 12:00 excluded, these are all hours except 10 and 11.
    fn find_candidate_units(&mut self, grid: Grid, frame: Frame) -> Bits {
        let mut partly_due = 0;
        let mut fully_excluded = 0;

        for active in &mut self.stack[frame.positions()] {
            let (shape, role) = &self.shapes[active.index];
            let coverage = shape.coverage_of(grid);
            match role {
                // One due second is enough to make a unit a candidate.
                Role::Due => partly_due |= coverage.touched,
                // An exclusion rules out a unit only if it includes every second of it.
                Role::Excluded => fully_excluded |= coverage.covered,
            }

            // Save where the shape has seconds, because the search of each candidate needs that again.
            active.touched_units = coverage.touched;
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

/// The results of subtracting one amount from each of a set of hours, minutes or seconds, as bit masks.
struct Differences {
    not_wrapped: Bits,
    /// The results that would have been negative, and have wrapped around.
    wrapped: Bits,
}

/// Subtracts `amount` from each of the hours, minutes or seconds in the mask `values`. `level` says which of these they
/// are. For example, subtracting 30 turns minute 40 into 10, and wraps minute 15 around to 45.
fn subtract_from_each(values: Bits, amount: i64, level: usize) -> Differences {
    // Bit n stands for the value n, so a right shift subtracts and a left shift adds.
    let not_wrapped = values >> amount;

    // Wrapping around adds a full turn: 15 - 30 + 60 is 45. The mask drops the values that did not need that.
    let wrapped = (values << (UNIT_COUNT[level] - amount)) & ALL_UNITS[level];
    Differences { not_wrapped, wrapped }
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
