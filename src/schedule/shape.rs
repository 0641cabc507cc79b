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
        let length = LENGTH[level];
        match *self {
            Self::Fields { bits, whole_from } => (bits[level], if level >= whole_from { bits[level] } else { 0 }),
            Self::Every { interval, .. } if interval <= length => (ALL[level], 0),
            Self::Every { interval, phase, .. } => {
                let mut at = (phase - start).rem_euclid(interval);
                if level == SECONDS {
                    return (repeated(at, interval) & ALL[level], 0);
                }
                let mut touched = 0;
                while at < length * UNITS[level] {
                    touched |= 1 << (at / length);
                    at += interval;
                }
                (touched, 0)
            }
            Self::Span { from, end } => {
                let within = |second: i64| (second - start).clamp(0, length * UNITS[level]);
                let (from, end) = (within(from), within(end));
                let (down, up) = (
                    |at: i64| below(at / length),
                    |at: i64| below((at + length - 1) / length),
                );
                (up(end) & !down(from), down(end) & !up(from))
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
pub(super) struct Found {
    pub(super) count: u64,
    pub(super) first: i64,
    pub(super) last: i64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted {
    /// Stop at the first due time. Only [`Found::first`] is valid in the result.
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
    fn add_shifted(&mut self, role: Role, mut bits: [Bits; LEVELS], level: usize, ahead: i64) {
        if level == 0 || ahead == 0 {
            bits[0] = (bits[0] >> ahead) & ALL[0];
            let whole_from = (1..LEVELS).rfind(|level| bits[*level] != ALL[*level]).unwrap_or(0);
            if !bits.contains(&0) {
                self.0.push((Shape::Fields { bits, whole_from }, role));
            }
            return;
        }
        let (shown, digit, rest) = (bits[level], ahead % UNITS[level], ahead / UNITS[level]);
        for (units, carry) in [(shown >> digit, 0), ((shown << (UNITS[level] - digit)) & ALL[level], 1)] {
            if units != 0 {
                bits[level] = units;
                self.add_shifted(role, bits, level - 1, rest + carry);
            }
        }
    }

    /// Finds the due seconds. `None` if nothing is due, or if the budget of search steps is used up.
    pub(super) fn find(&self, wanted: Wanted) -> Option<Found> {
        let mut stack = (0..self.0.len()).map(|place| (place, 0)).collect();
        self.search(&mut stack, 0, 0, 0, wanted)
    }

    /// Recursively searches the units of `level` (days, hours, minutes or seconds) for due times, beginning at the
    /// second `start`. `stack[bottom..]` lists the shapes (sets of due or excluded seconds) that overlap those units.
    fn search(
        &self,
        stack: &mut Vec<ActiveShape>,
        bottom: usize,
        level: usize,
        start: i64,
        wanted: Wanted,
    ) -> Option<Found> {
        let top = stack.len();
        let taking = (top - bottom) as u64;
        steps::spend(taking)?;
        let (mut due, mut excluded) = (0, 0);
        for (place, touched) in &mut stack[bottom..] {
            let (shape, role) = &self.0[*place];
            let (some, whole) = shape.units(level, start);
            *touched = some;
            match role {
                Role::Due => due |= some,
                Role::Excluded => excluded |= whole,
            }
        }
        let mut open: Bits = due & !excluded;
        if level == SECONDS {
            return Found::of(open, 1, Found::ONE);
        }
        let mut found: Option<Found> = None;
        while open != 0 && (found.is_none() || wanted == Wanted::All) {
            steps::spend(taking)?;
            let (unit, mut alike) = (i64::from(open.trailing_zeros()), open);
            for at in bottom..top {
                let (place, touched) = stack[at];
                if touched >> unit & 1 == 1 {
                    alike &= self.0[place].0.alike(level, unit);
                    stack.push((place, 0));
                } else {
                    alike &= !touched;
                }
            }
            if let Some(each) = self.search(stack, top, level + 1, start + unit * LENGTH[level], wanted) {
                let more = Found::of(alike, LENGTH[level], each)?;
                found = Some(found.map_or(more, |found| found.and(more)));
            }
            stack.truncate(top);
            open &= !alike;
        }
        found
    }
}

impl Found {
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
    let (mut bits, mut width) = (if first < 64 { 1 << first } else { 0 }, period);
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
