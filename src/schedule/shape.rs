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
const SECONDS: usize = LEVELS - 1;
/// The length in seconds of one unit at each level of the search: day, hour, minute and second. `UNITS` is the number
/// of units per level, and `ALL` is their bit mask.
const LENGTH: [i64; LEVELS] = [DAY, HOUR, MINUTE, 1];
const UNITS: [i64; LEVELS] = [WINDOW_DAYS, 24, 60, 60];
const ALL: [Bits; LEVELS] = [below(UNITS[0]), below(UNITS[1]), below(UNITS[2]), below(UNITS[3])];

/// A set of instants, in whole seconds, that a schedule makes due or excludes.
#[derive(Clone, Copy)]
enum Shape {
    /// Every combination of the days, hours, minutes and seconds in `bits`. `whole_from` is an index into `bits`, after
    /// which all masks are full. So at that level and finer ones, the shape contains every second of each selected day,
    /// hour or minute.
    Fields {
        bits: [Bits; LEVELS],
        whole_from: usize,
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
    /// Returns two bit masks over the units of `level` (days, hours, minutes or seconds), counted from the second
    /// `start`: the units that contain any second of this shape, and those known to be covered completely.
    fn units(&self, level: usize, start: i64) -> (Bits, Bits) {
        let unit_seconds = LENGTH[level];

        match *self {
            Self::Fields { bits, whole_from } => {
                let covered = if level >= whole_from { bits[level] } else { 0 };
                (bits[level], covered)
            }
            // An interval no longer than a unit is due in every unit.
            Self::Every { interval, .. } if interval <= unit_seconds => (ALL[level], 0),
            Self::Every { interval, phase, .. } => {
                let mut due_offset = (phase - start).rem_euclid(interval);
                if level == SECONDS {
                    return (repeated(due_offset, interval) & ALL[level], 0);
                }

                let mut touched = 0;
                while due_offset < unit_seconds * UNITS[level] {
                    touched |= 1 << (due_offset / unit_seconds);
                    due_offset += interval;
                }
                (touched, 0)
            }
            Self::Span { from, end } => {
                let total_seconds = unit_seconds * UNITS[level];
                let from = (from - start).clamp(0, total_seconds);
                let end = (end - start).clamp(0, total_seconds);

                let units_ended_by = |second: i64| below(second / unit_seconds);
                let units_begun_before = |second: i64| below((second + unit_seconds - 1) / unit_seconds);

                let touched = units_begun_before(end) & !units_ended_by(from);
                let covered = units_ended_by(end) & !units_begun_before(from);
                (touched, covered)
            }
        }
    }

    /// A bit mask of the units of `level` (days, hours, minutes or seconds), from `unit` on, in which this shape has
    /// the same seconds as in `unit`. The shape must have a second in `unit`.
    fn alike(&self, level: usize, unit: i64) -> Bits {
        match self {
            Self::Fields { bits, .. } => bits[level],
            Self::Every { periods, .. } => repeated(unit, periods[level]),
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
pub(super) struct DueSeconds {
    pub(super) count: u64,
    pub(super) first: i64,
    pub(super) last: i64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted {
    /// Stop at the first due time. Only [`DueSeconds::first`] is valid in the result.
    First,
    All,
}

#[derive(Default)]
pub(super) struct Shapes(Vec<(Shape, Role)>);

/// A shape (the instants of one schedule or exclusion) that overlaps the range of days, the day, the hour or the minute
/// being searched. Holds the shape's index, and a bit mask of the next smaller units that the shape touches, such as
/// the hours of that day.
type ActiveShape = (usize, Bits);

impl Shapes {
    pub(super) fn add_span(&mut self, role: Role, from: i64, end: i64) {
        if from < end {
            self.0.push((Shape::Span { from, end }, role));
        }
    }

    pub(super) fn add_every(&mut self, interval: i64, phase: i64) {
        let periods = LENGTH.map(|length| interval / common_divisor(interval, length));
        let every = Shape::Every {
            interval,
            phase,
            periods,
        };
        self.0.push((every, Role::Due));
    }

    /// Adds the seconds that match the days, hours, minutes and seconds in `bits`, on a clock that is `ahead` seconds
    /// (less than a day) ahead of the window's.
    pub(super) fn add_fields(&mut self, role: Role, bits: [Bits; LEVELS], ahead: i64) {
        self.add_shifted(role, bits, SECONDS, ahead);
    }

    /// Adds the times in `bits` after converting them from a clock that is `ahead` of the search window's clock. The
    /// shift is applied to the seconds, then the minutes, hours and days, as in long addition. Values with and without
    /// a carry become separate shapes (sets of seconds).
    ///
    /// `ahead` is counted in units of `level`, where level 0 is days and level 3 is seconds.
    fn add_shifted(&mut self, role: Role, mut bits: [Bits; LEVELS], level: usize, ahead: i64) {
        // Only whole days remain to be shifted, and they have no carry.
        if level == 0 || ahead == 0 {
            bits[0] = (bits[0] >> ahead) & ALL[0];
            let whole_from = (1..LEVELS).rfind(|level| bits[*level] != ALL[*level]).unwrap_or(0);
            if !bits.contains(&0) {
                self.0.push((Shape::Fields { bits, whole_from }, role));
            }
            return;
        }

        let shift_here = ahead % UNITS[level];
        let shift_above = ahead / UNITS[level];
        let without_carry = bits[level] >> shift_here;
        let with_carry = (bits[level] << (UNITS[level] - shift_here)) & ALL[level];

        for (units, carry) in [(without_carry, 0), (with_carry, 1)] {
            if units != 0 {
                bits[level] = units;
                self.add_shifted(role, bits, level - 1, shift_above + carry);
            }
        }
    }

    /// Finds the due seconds. `None` if nothing is due, or if the budget of search steps is used up.
    pub(super) fn find(&self, wanted: Wanted) -> Option<DueSeconds> {
        let mut stack = (0..self.0.len()).map(|place| (place, 0)).collect();
        self.search(&mut stack, 0, 0, 0, wanted)
    }

    /// Recursively searches the units of `level` (days, hours, minutes or seconds) for due times, beginning at the
    /// second `start`. `stack[frame_start..]` lists the shapes (sets of due or excluded seconds) that overlap those
    /// units.
    ///
    /// The result counts seconds from `start`. `None` if nothing is found within the budget of search steps.
    fn search(
        &self,
        stack: &mut Vec<ActiveShape>,
        frame_start: usize,
        level: usize,
        start: i64,
        wanted: Wanted,
    ) -> Option<DueSeconds> {
        let frame_end = stack.len();
        let shape_count = (frame_end - frame_start) as u64;
        steps::spend(shape_count)?;

        // A unit is a candidate if a due shape touches it, and no exclusion covers all of it.
        let mut due = 0;
        let mut excluded = 0;
        for (shape_index, touched_units) in &mut stack[frame_start..] {
            let (shape, role) = &self.0[*shape_index];
            let (touched, covered) = shape.units(level, start);
            *touched_units = touched;
            match role {
                Role::Due => due |= touched,
                Role::Excluded => excluded |= covered,
            }
        }

        let mut candidates: Bits = due & !excluded;
        if level == SECONDS {
            return DueSeconds::of(candidates, 1, DueSeconds::ONE);
        }

        let mut total: Option<DueSeconds> = None;
        while candidates != 0 && (total.is_none() || wanted == Wanted::All) {
            steps::spend(shape_count)?;

            // Push the shapes that touch the earliest candidate, and find the candidates that look the same inside.
            let unit = i64::from(candidates.trailing_zeros());
            let mut alike = candidates;
            for position in frame_start..frame_end {
                let (shape_index, touched) = stack[position];
                if touched >> unit & 1 == 1 {
                    alike &= self.0[shape_index].0.alike(level, unit);
                    stack.push((shape_index, 0));
                } else {
                    alike &= !touched;
                }
            }

            // One search of this unit gives the result for all units that are alike.
            if let Some(in_unit) = self.search(stack, frame_end, level + 1, start + unit * LENGTH[level], wanted) {
                let in_alike = DueSeconds::of(alike, LENGTH[level], in_unit)?;
                total = Some(total.map_or(in_alike, |total| total.and(in_alike)));
            }

            stack.truncate(frame_end);
            candidates &= !alike;
        }

        total
    }
}

impl DueSeconds {
    const ONE: Self = Self {
        count: 1,
        first: 0,
        last: 0,
    };

    /// Summarises the due times in `units`, given that every unit is `length` seconds long and contains the due times
    /// `each`. `None` if `units` is empty.
    fn of(units: Bits, length: i64, each: Self) -> Option<Self> {
        Some(Self {
            last: i64::from(units.checked_ilog2()?) * length + each.last,
            first: i64::from(units.trailing_zeros()) * length + each.first,
            count: u64::from(units.count_ones()) * each.count,
        })
    }

    fn and(self, other: Self) -> Self {
        Self {
            count: self.count + other.count,
            first: self.first.min(other.first),
            last: self.last.max(other.last),
        }
    }
}

/// A mask of the lowest `end` bits. `end` must be at most 63.
const fn below(end: i64) -> Bits {
    (1 << end) - 1
}

/// A mask with bit `first` set, and every `period`-th bit after it.
fn repeated(first: i64, period: i64) -> Bits {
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
