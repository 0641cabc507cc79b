//! The planned times of a run's attempts (doc/design/recovery.md#pacing).
//!
//! The first retries come at fixed times. Each run then shortens its waits by a factor of its own, between one half and
//! one. The waits double, so these factors spread the runs of one path evenly over each wait, even if they all failed
//! together. Times are in milliseconds since the Unix epoch.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::task::FireKey;
use xcron_types::id::TaskKey;

const SECOND_MS: u64 = 1_000;
const MINUTE_MS: u64 = 60 * SECOND_MS;
const HOUR_MS: u64 = 60 * MINUTE_MS;

/// The times of the first attempts after the very first. All runs have them in common, so that a batch stays together.
const FIRST_ATTEMPTS_MS: [u64; 6] = [
    0,
    SECOND_MS,
    3 * SECOND_MS,
    7 * SECOND_MS,
    15 * SECOND_MS,
    30 * SECOND_MS,
];
/// The number of attempts in a run's first hour.
const ATTEMPTS_IN_FIRST_HOUR: u16 = 12;
/// The times of the original API's attempts. The last is the run's deadline.
const SIX_ATTEMPTS_MS: [u64; 6] = [0, 5 * SECOND_MS, 5 * MINUTE_MS, 2 * HOUR_MS, 24 * HOUR_MS, 72 * HOUR_MS];
/// The number of different factors.
const PHASES: u64 = 1_024;

/// How many attempts may reach a handler that is not known to be safe to repeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Allowance {
    /// Twelve in the first hour, and then one in each hour.
    Hourly,
    /// Six in all, because the clients of the original API do not deduplicate.
    Six,
}

/// The plan of one run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pace {
    allowance: Allowance,
    first_ms: u64,
    /// Below [`PHASES`]. The higher it is, the shorter are the run's waits.
    phase: u64,
}

pub(super) struct NextAttempt {
    pub(super) planned_ms: u64,
    /// From this time on, the attempt leaves the run at most one ahead of its plan.
    pub(super) earliest_ms: u64,
}

impl Pace {
    /// The plan of the run `fire`, whose first attempt has ended at `first_ms`.
    pub(super) fn of(allowance: Allowance, key: TaskKey, fire: FireKey, first_ms: u64) -> Self {
        Self {
            allowance,
            first_ms,
            phase: xxh3_64_with_seed(&key.0, fire.due_ms) % PHASES,
        }
    }

    /// The attempt that follows `used` ones, of which the last has ended at `now_ms`. `None` if none is left.
    pub(super) fn next_attempt(self, used: u16, now_ms: u64) -> Option<NextAttempt> {
        let earliest_ms = self.attempt_ms(used - 1)?;
        // A run that is behind its plan does not make up for the attempts that it has missed.
        let mut planned_ms = self.attempt_ms(used)?.max(self.first_attempt_after_ms(now_ms));

        // Nor does a run that is ahead wait for more than an hour.
        if self.allowance == Allowance::Hourly {
            planned_ms = planned_ms.min(earliest_ms.max(now_ms + HOUR_MS));
        }
        Some(NextAttempt {
            planned_ms,
            earliest_ms,
        })
    }

    /// The first planned time after `now_ms`, or `now_ms` if there is none.
    pub(super) fn first_attempt_after_ms(self, now_ms: u64) -> u64 {
        let mut times_ms = (0..=u16::MAX).map_while(|index| self.attempt_ms(index));
        times_ms.find(|at_ms| *at_ms > now_ms).unwrap_or(now_ms)
    }

    /// The planned time of the attempt with this `index`, from 0.
    fn attempt_ms(self, index: u16) -> Option<u64> {
        let after_ms = match (self.allowance, usize::from(index)) {
            (Allowance::Six, at @ (0 | 1 | 5)) => SIX_ATTEMPTS_MS[at],
            (Allowance::Six, at) => self.spread(*SIX_ATTEMPTS_MS.get(at)?),
            (Allowance::Hourly, at) if at < FIRST_ATTEMPTS_MS.len() => FIRST_ATTEMPTS_MS[at],
            (Allowance::Hourly, _) => match index.checked_sub(ATTEMPTS_IN_FIRST_HOUR) {
                Some(hours) => self.spread(2 * HOUR_MS) + u64::from(hours) * HOUR_MS,
                None => self.spread((2 * HOUR_MS) >> (ATTEMPTS_IN_FIRST_HOUR - index)),
            },
        };
        Some(self.first_ms + after_ms)
    }

    fn spread(self, after_ms: u64) -> u64 {
        after_ms - after_ms * self.phase / (2 * PHASES)
    }
}
