//! Generates a scenario from a seed: the period units of the two tasks, the team's deploys, and the bank's responses.

use std::collections::BTreeMap;

use jiff::civil::{Date, date};
use jiff::{SignedDuration, Timestamp, ToSpan};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::campaign::judge::api::ZONE;
use crate::campaign::judge::script::pick;
use crate::campaign::judge::trial;

/// The first day that the clearing task must process, a Monday.
pub const FIRST: Date = date(2100, 3, 22);
pub const HOLIDAYS: [Date; 2] = [date(2100, 3, 24), date(2100, 3, 30)];
/// The tick at which teams move to a new cluster: noon on Monday, 29 March.
pub const MOVE_TICK: usize = 14;
/// The tick, on 3 April, at which the team deploys its complete file for the last time. No random steps happen from
/// then on.
pub const CALM_TICK: usize = 24;
pub const LAST_TICK: usize = 28;

pub fn midnight_before(day: Date) -> Timestamp {
    ZONE.1.to_timestamp(day.into()).expect("in range")
}

/// Returns the time of a tick. Even ticks are at 12:30. Odd ticks are at 00:30, when the previous day has ended but its
/// run at 01:00 is not due yet.
pub fn time_of(tick: usize) -> Timestamp {
    midnight_before(FIRST) + SignedDuration::from_mins(750 + 720 * i64::try_from(tick).expect("small"))
}

pub fn days() -> impl Iterator<Item = Date> {
    FIRST.series(1.day()).take(21)
}

#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Whether the clearing task's `period.unit` is `business_day` rather than `day`.
    pub has_calendar: bool,
    /// Whether the statement task's `period.unit` is `week` rather than `month`.
    pub is_weekly: bool,
    /// Whether the tasks in the apply file set `period.first`.
    pub has_first: bool,
    pub attempts: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mood {
    Works,
    Refuses,
    /// The bank processes the request, but xcron gets a 502, as if a proxy had lost the response.
    LosesResponse,
    /// The bank responds with 202 and starts a long job, which reports success just after the team's next step.
    IsSlow,
}

#[derive(Clone, Copy, Debug)]
pub enum Step {
    Bank(Mood),
    /// Changes a label in the file.
    Edit,
    /// Changes the clearing task's id in the apply file. If `apply` refuses, the operator follows the manual: finishes
    /// the open periods, pauses the old task, and sets `period.first` of the new one.
    Rename,
    /// Removes these tasks from the file.
    Prune {
        clearing: bool,
        statement: bool,
    },
    /// Deploys the tasks without `period` and `needs`, as if rolling back to an older version of the apply file.
    RollBack,
    /// Deploys both tasks with `period` again, which undoes `Prune` and `RollBack`.
    RollForward,
    /// A client of release 0.2.0 reads both tasks and writes them back.
    OldClient,
    /// Removes the past dates from the calendar.
    ForgetHolidays,
    /// Sets the clearing's `end_at` to this many hours after the start of today.
    End(i64),
    /// Exports everything, and imports it into a new cluster.
    Move {
        applies_first: bool,
    },
    /// Retries or resolves everything that is unfinished.
    Repair,
}

pub type Script = trial::Script<Settings, Step>;

pub fn draw(seed: u64) -> Script {
    let random = &mut StdRng::seed_from_u64(seed);
    let settings = Settings {
        has_calendar: random.random(),
        is_weekly: random.random(),
        has_first: random.random_bool(0.7),
        attempts: pick(random, &[1, 1, 2]),
    };
    let mut steps = BTreeMap::new();
    for _ in 0..random.random_range(3..9) {
        let tick = random.random_range(2..CALM_TICK);
        let (clearing, statement) = pick(random, &[(true, true), (true, false), (false, true)]);
        let mood = pick(
            random,
            &[
                Mood::Refuses,
                Mood::Refuses,
                Mood::LosesResponse,
                Mood::IsSlow,
                Mood::IsSlow,
            ],
        );
        let (step, sequel) = match random.random_range(0..16) {
            0..4 => (
                Step::Bank(mood),
                pick(random, &[Step::Bank(Mood::Works), Step::Prune { clearing, statement }]),
            ),
            4..6 => (Step::Rename, Step::Edit),
            6..8 => (Step::Prune { clearing, statement }, Step::RollForward),
            8..10 => (Step::RollBack, Step::RollForward),
            10 => (Step::OldClient, Step::Repair),
            12 => (
                Step::Bank(Mood::IsSlow),
                Step::Prune {
                    clearing: true,
                    statement,
                },
            ),
            13 => (Step::Bank(mood), pick(random, &[Step::Rename, Step::RollBack])),
            11 => (Step::ForgetHolidays, Step::Repair),
            _ => (
                Step::End(pick(random, &[24, 25, 36, 48, 72])),
                pick(random, &[Step::Edit, Step::OldClient]),
            ),
        };
        steps.insert(tick, step);
        steps.entry(tick + random.random_range(1..7)).or_insert(sequel);
    }
    if random.random_bool(0.4) {
        steps.insert(
            MOVE_TICK,
            Step::Move {
                applies_first: random.random(),
            },
        );
    }
    let steps = steps.into_iter().filter(|(tick, _)| *tick < CALM_TICK).collect();
    Script { seed, settings, steps }
}
