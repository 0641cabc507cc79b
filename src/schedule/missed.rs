//! Counts the due times that passed while no node fired them, without stepping through them.
//!
//! After a day of downtime there may be millions of tasks, each with up to 1,440 missed due times. So the count works by days:
//! its cost does not depend on the number of due times.

use crate::times::DAY;
use crate::zone::LAST_SECOND;
use crate::{Cron, steps};

/// Steps for a period between two clock changes, and for each of its days.
const STRETCH_STEPS: u64 = 40;
const DAY_STEPS: u64 = 5;

/// The due times that have passed since a given one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Missed {
    /// The latest due time that is not after now.
    pub latest_ms: u64,
    /// Number of due times before the latest one, with the given one.
    pub skipped: u64,
}

impl Cron {
    /// Counts from `due_ms`, a due time of this schedule, to `now_ms`, which is not before it. Both are in milliseconds since the
    /// Unix epoch. The cost grows with the number of days between them.
    pub fn missed(&self, due_ms: u64, now_ms: u64) -> Missed {
        let last = i64::try_from(now_ms / 1_000).map_or(LAST_SECOND, |now| now.min(LAST_SECOND));
        let mut from = i64::try_from(due_ms / 1_000).map_or(LAST_SECOND, |due| due.min(LAST_SECOND)) + 1;
        let mut missed = Missed {
            latest_ms: due_ms,
            skipped: 0,
        };
        while from <= last {
            let stretch = self.zone.offset_span_at(from);
            let end = stretch.end.min(last + 1);
            if steps::try_charge_search_budget(STRETCH_STEPS + ((end - from) / DAY).unsigned_abs() * DAY_STEPS)
                .is_none()
            {
                break;
            }
            let start = self.start_of_first_pass(from);
            let (mut count, mut latest) = self.pattern.count(start + stretch.offset, end + stretch.offset);
            latest = latest.map(|local| local - stretch.offset);
            if self.is_due_for_skipped_time(&stretch, from) && !self.pattern.matches(from + stretch.offset) {
                count += 1;
                latest = latest.or(Some(from));
            }
            if let Some(latest) = latest.and_then(|latest| u64::try_from(latest).ok()) {
                missed = Missed {
                    latest_ms: latest * 1_000,
                    skipped: missed.skipped + count,
                };
            }
            from = stretch.end;
        }
        missed
    }
}
