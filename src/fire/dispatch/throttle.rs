//! Limits log lines that would repeat: one line for each subject in a while, with the number of omitted lines.
//!
//! Pure and bounded.

use std::collections::HashMap;
use std::hash::Hash;

use parking_lot::Mutex;

/// Shortest time between two lines for one subject, in milliseconds.
const PAUSE_MS: u64 = 10_000;
/// Most subjects that are remembered. At the limit, a new subject has no line until an old one can be dropped.
const SUBJECTS_MAX: usize = 1_024;

/// The last line of each subject.
#[derive(Debug)]
pub(super) struct Throttle<K>(Mutex<HashMap<K, Line>>);

#[derive(Debug)]
struct Line {
    at_ms: u64,
    left_out: u64,
}

impl<K> Default for Throttle<K> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Eq + Hash> Throttle<K> {
    /// Whether to write a line for the subject now. Returns the number of lines that were omitted since its last one.
    pub(super) fn admit(&self, subject: K, now_ms: u64) -> Option<u64> {
        let mut lines = self.0.lock();
        if let Some(line) = lines.get_mut(&subject) {
            if now_ms < line.at_ms + PAUSE_MS {
                line.left_out += 1;
                return None;
            }
            line.at_ms = now_ms;
            return Some(std::mem::take(&mut line.left_out));
        }
        if lines.len() >= SUBJECTS_MAX {
            lines.retain(|_, line| now_ms < line.at_ms + PAUSE_MS);
        }
        if lines.len() >= SUBJECTS_MAX {
            return None;
        }
        let line = Line {
            at_ms: now_ms,
            left_out: 0,
        };
        lines.insert(subject, line);
        Some(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subject_has_one_line_in_a_while_with_the_number_of_omitted_ones() {
        let throttle = Throttle::default();
        assert_eq!(throttle.admit("a", 5), Some(0));
        assert_eq!(throttle.admit("a", 5), None);
        assert_eq!(throttle.admit("a", 4 + PAUSE_MS), None);
        assert_eq!(
            throttle.admit("b", 4 + PAUSE_MS),
            Some(0),
            "another subject has its own count"
        );
        assert_eq!(throttle.admit("a", 5 + PAUSE_MS), Some(2));
        assert_eq!(throttle.admit("a", 5 + 2 * PAUSE_MS), Some(0));
    }

    #[test]
    fn the_number_of_subjects_is_limited_and_old_ones_are_dropped() {
        let throttle = Throttle::default();
        assert!((0..SUBJECTS_MAX).all(|n| throttle.admit(n, 0).is_some()));
        assert_eq!(throttle.admit(SUBJECTS_MAX, 1), None);
        assert_eq!(throttle.admit(SUBJECTS_MAX, PAUSE_MS), Some(0));
    }
}
