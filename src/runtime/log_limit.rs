//! Limits repeated log lines: a lasting problem is logged from time to time, with the number of omitted lines.
//!
//! A client, a peer or a target that causes problems must not be able to fill the disk with log lines. Used for every message
//! that may repeat.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

/// Shortest time between two lines about the same problem, unless another one is set.
const EVERY: Duration = Duration::from_mins(1);
/// Most problems that are remembered. Beyond it, new ones are not logged: there are too many to read.
const KEYS_MAX: usize = 256;

/// Remembers the last line for each key.
#[derive(Debug)]
pub struct LogLimit<K> {
    every: Duration,
    lines: Mutex<BTreeMap<K, Line>>,
}

#[derive(Debug)]
struct Line {
    at: Duration,
    /// Number of omitted lines since then.
    unlogged: u64,
}

impl<K> Default for LogLimit<K> {
    fn default() -> Self {
        Self::every(EVERY)
    }
}

impl<K> LogLimit<K> {
    /// Sets the shortest time between two lines with the same key.
    pub const fn every(every: Duration) -> Self {
        Self {
            every,
            lines: Mutex::new(BTreeMap::new()),
        }
    }
}

impl<K: Ord> LogLimit<K> {
    /// Whether to log this at `now` (monotonic). Returns the number of lines with this key that were omitted since the last one.
    pub fn line(&self, key: K, now: Duration) -> Option<u64> {
        let mut lines = self.lines.lock();
        if let Some(last) = lines.get_mut(&key) {
            if now < last.at + self.every {
                last.unlogged += 1;
                return None;
            }
            let unlogged = last.unlogged;
            *last = Line { at: now, unlogged: 0 };
            return Some(unlogged);
        }
        if lines.len() >= KEYS_MAX {
            lines.retain(|_, last| now < last.at + self.every);
        }
        if lines.len() >= KEYS_MAX {
            return None;
        }
        lines.insert(key, Line { at: now, unlogged: 0 });
        Some(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_problem_is_logged_once_a_minute_with_a_count() {
        let log = LogLimit::default();
        let at = Duration::from_secs;
        assert_eq!(log.line((1, "secret"), at(0)), Some(0));
        assert_eq!(log.line((1, "secret"), at(58)), None);
        assert_eq!(log.line((1, "secret"), at(59)), None);
        assert_eq!(log.line((2, "secret"), at(59)), Some(0));
        assert_eq!(log.line((1, "cluster"), at(59)), Some(0));
        assert_eq!(log.line((1, "secret"), at(60)), Some(2));
        assert_eq!(log.line((1, "secret"), at(120)), Some(0));
        let lines = (0..1_000)
            .filter(|node| log.line((*node, "flood"), at(121)).is_some())
            .count();
        // Keys that are older than a minute were dropped.
        assert_eq!(lines + 1, KEYS_MAX);
        assert_eq!(log.line((5_000, "flood"), at(122)), None);
        assert_eq!(log.line((5_000, "flood"), at(200)), Some(0), "old keys make room");
    }
}
