//! One receiver of one team, and what its records say about the work.
//!
//! A run is *troubled* from the tick at which it is overdue or has failed, until it is done. An *episode* begins with
//! the first troubled run after the receiver has accepted a run, or has changed its error.

use std::collections::BTreeMap;

use super::script::{REPAIR_TICK, ticks};

/// Episodes that are at most this far apart certainly count as one cause that comes and goes.
pub const FLAPPING_GAP: usize = ticks(50);
/// After so long without a new failure, a receiver that accepts runs has certainly recovered.
pub const RECOVERY: usize = ticks(15);

struct Run {
    troubled_from: usize,
    done_at: Option<usize>,
    is_stuck: bool,
}

#[derive(Default)]
pub struct Work {
    /// The ticks from a run's due time until it is troubled.
    grace: usize,
    /// The status of the latest outage, and the tick at which it is over.
    pub outage: (u16, usize),
    pub is_next_run_stuck: bool,
    runs: BTreeMap<String, Run>,
    /// Since when the receiver has accepted runs, and has refused none but those that were stuck and troubled before.
    pub good_since: Option<usize>,
    /// When the episode began, unless the receiver has accepted a run since.
    pub bad_since: Option<usize>,
    last_error: u16,
    last_refusal: usize,
    /// The latest tick with a troubled run, and the latest with a newly troubled one.
    pub last_trouble: Option<usize>,
    pub last_new_trouble: usize,
    /// How often in a row trouble has come after a short but full recovery, including the first time.
    pub flaps: usize,
    /// The episodes that justify messages. Those of an unstable cause do not.
    pub episodes: usize,
}

impl Work {
    pub fn new(grace: usize) -> Self {
        Self {
            grace,
            ..Self::default()
        }
    }

    pub fn is_down(&self, now: usize) -> bool {
        now < self.outage.1.min(REPAIR_TICK)
    }

    pub fn accept_stuck_runs(&mut self) {
        self.is_next_run_stuck = false;
        for run in self.runs.values_mut() {
            run.is_stuck = false;
        }
    }

    /// Records a request, and returns the status of the response.
    pub fn receive(&mut self, now: usize, run_id: &str) -> u16 {
        let is_down = self.is_down(now);
        let run = self.runs.entry(run_id.to_owned()).or_insert_with(|| Run {
            troubled_from: now + self.grace,
            done_at: None,
            is_stuck: std::mem::take(&mut self.is_next_run_stuck),
        });

        if !is_down && !run.is_stuck {
            // A run that is done in the tick of its deadline may have been overdue for a moment.
            if self.grace == ticks(15) && run.troubled_from == now && self.last_trouble != Some(now - 1) {
                self.episodes += 1;
            }
            run.done_at.get_or_insert(now);
            self.good_since.get_or_insert(now);
            self.bad_since = None;
            return 200;
        }

        if is_down || now <= run.troubled_from {
            self.good_since = None;
        }
        let status = if is_down { self.outage.0 } else { 500 };
        if status != self.last_error && self.last_trouble.is_some() {
            self.episodes += 1;
        }
        self.last_error = status;
        self.last_refusal = now;
        status
    }

    /// The number of runs that were troubled at every tick from `first` to `last`.
    pub fn troubled(&self, first: usize, last: usize) -> usize {
        let runs = self.runs.values();
        runs.filter(|run| run.troubled_from <= first && run.done_at.is_none_or(|done| done > last))
            .count()
    }

    /// The ticks since the last refusal or troubled run.
    pub fn calm_for(&self, now: usize) -> usize {
        now - self.last_refusal.max(self.last_trouble.unwrap_or(0))
    }

    /// Counts episodes, and returns whether a run has become troubled in this tick.
    pub fn end_tick(&mut self, now: usize) -> bool {
        let troubled = self.troubled(now, now);
        let is_new = troubled > self.troubled(now - 1, now);
        if is_new {
            let gap = self.last_trouble.map_or(usize::MAX, |last| now - last);
            if now - self.last_new_trouble > FLAPPING_GAP || self.flaps == 0 {
                self.flaps = 1;
            } else if gap > RECOVERY {
                self.flaps += 1;
            }
            if self.bad_since.is_none() && self.flaps <= 3 {
                self.episodes += 1;
            }
            self.bad_since.get_or_insert(now);
            self.good_since = None;
            self.last_new_trouble = now;
        }
        if troubled > 0 {
            self.last_trouble = Some(now);
        }
        // An outage that has lasted for an hour no longer comes and goes.
        if self.bad_since.is_some_and(|since| now - since >= ticks(60)) {
            self.flaps = 1;
        }
        is_new
    }
}
