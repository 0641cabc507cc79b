//! The seconds of one day, one bit each: to unite, exclude and count due times without stepping through them.

use std::ops::Range;

use crate::field::Bits;
use crate::times::{DAY, HOUR, MINUTE, Times};

const WORD: usize = 64;
const WORDS: usize = 1_350;
const _: () = assert!(DAY == 86_400 && WORDS * WORD == 86_400, "a day has whole words");

/// A set of seconds of a day, counted from its start.
pub(super) struct Seconds([u64; WORDS]);

impl Default for Seconds {
    fn default() -> Self {
        Self([0; WORDS])
    }
}

impl Seconds {
    /// Adds a second, or removes it.
    pub(super) fn put(&mut self, second: i64, is_in: bool) {
        self.put_minute(second, 1, is_in);
    }

    /// Adds these times of the local day that begins at `midnight`, or removes them, as far as they are in `range`.
    pub(super) fn put_times(&mut self, times: &Times, midnight: i64, range: &Range<i64>, is_in: bool) {
        for hour in numbers(times.hours) {
            for minute in numbers(times.minutes) {
                let at = midnight + hour * HOUR + minute * MINUTE;
                let (from, end) = ((range.start - at).clamp(0, MINUTE), (range.end - at).clamp(0, MINUTE));
                let wanted = ((1 << end) - 1) & !((1_u64 << from) - 1);
                self.put_minute(at, times.seconds & wanted, is_in);
            }
        }
    }

    /// Adds every `step`-th second from `first` on.
    pub(super) fn put_series(&mut self, first: i64, step: i64) {
        let (Ok(mut at), Ok(step)) = (usize::try_from(first), usize::try_from(step)) else {
            return;
        };
        // A word at a time: the series may have every second.
        let pattern = (0..WORD).step_by(step).fold(0_u64, |bits, place| bits | 1 << place);
        while at < WORDS * WORD {
            let within = at % WORD;
            self.0[at / WORD] |= pattern << within;
            at += (WORD - within).div_ceil(step) * step;
        }
    }

    /// Removes the seconds of a range, which may reach over the day.
    pub(super) fn remove(&mut self, range: Range<i64>) {
        let (mut at, end) = (range.start.clamp(0, DAY), range.end.clamp(0, DAY));
        while at < end {
            let length = (end - at).min(MINUTE);
            self.put_minute(at, (1 << length) - 1, false);
            at += length;
        }
    }

    /// The first second at `from` or later.
    pub(super) fn first_from(&self, from: i64) -> Option<i64> {
        self.words(from..DAY)
            .find(|(_, word)| *word != 0)
            .map(|(at, word)| at + i64::from(word.trailing_zeros()))
    }

    /// The number of seconds in the range, and the last one.
    #[cfg(test)]
    pub(super) fn count(&self, range: Range<i64>) -> (u64, Option<i64>) {
        self.words(range).fold((0, None), |(count, last), (at, word)| {
            let highest = word.checked_ilog2().map(|highest| at + i64::from(highest));
            (count + u64::from(word.count_ones()), highest.or(last))
        })
    }

    /// The words of a range within the day, each with its first second. What is outside of the range is left out of them.
    fn words(&self, range: Range<i64>) -> impl Iterator<Item = (i64, u64)> {
        let (from, end) = (place(range.start), place(range.end));
        (from / WORD..end.div_ceil(WORD)).map(move |number| {
            let start = number * WORD;
            let from = from.saturating_sub(start);
            let left_out = WORD - (end - start).min(WORD);
            let word = self.0[number] >> from << from << left_out >> left_out;
            (i64::try_from(start).expect("a second of a day"), word)
        })
    }

    /// Adds or removes up to 60 consecutive seconds from `at` on. `at` may be before the day if the seconds are not.
    fn put_minute(&mut self, at: i64, seconds: Bits, is_in: bool) {
        if seconds == 0 {
            return;
        }
        let seconds = seconds >> (-at).max(0);
        let at = place(at);
        let (number, shift) = (at / WORD, at % WORD);
        let rest = if shift == 0 { 0 } else { seconds >> (WORD - shift) };
        for (number, bits) in [(number, seconds << shift), (number + 1, rest)] {
            match self.0.get_mut(number) {
                Some(word) if is_in => *word |= bits,
                Some(word) => *word &= !bits,
                None => {}
            }
        }
    }
}

/// A second as the place of its bit.
fn place(second: i64) -> usize {
    usize::try_from(second.clamp(0, DAY)).expect("it is not negative")
}

fn numbers(bits: Bits) -> impl Iterator<Item = i64> + Clone {
    (0..60).filter(move |number| bits >> number & 1 == 1)
}
