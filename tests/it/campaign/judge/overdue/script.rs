//! Generates a scenario from a seed: the settings of five tasks, and a few incidents with their repairs, over three
//! nights at the end of a month.

use jiff::{SignedDuration, Timestamp};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::campaign::judge::script::pick;
use crate::campaign::judge::trial;

/// Noon on 30 March 2100. All times are in UTC.
pub const START: Timestamp = Timestamp::constant(4_110_091_200, 0);
pub const NIGHTS: i64 = 3;
/// The times, as hour and minute, at which the test checks and acts in each night. Work is due at 01:00, so they fall
/// both before and after each time at which it can become overdue.
const TICKS_OF_A_NIGHT: [(i64, i64); 7] = [(0, 30), (1, 10), (1, 20), (1, 50), (2, 20), (3, 30), (9, 0)];
pub const JOB_TIMEOUT: SignedDuration = SignedDuration::from_hours(2);

/// Returns the time of `hour` in the given night. Night 0 is the early morning of 31 March.
pub fn time_of(night: i64, hour: i64) -> Timestamp {
    START + SignedDuration::from_hours(12 + 24 * night + hour)
}

pub fn ticks() -> Vec<Timestamp> {
    let of_night =
        |night| TICKS_OF_A_NIGHT.map(|(hour, minute)| time_of(night, hour) + SignedDuration::from_mins(minute));
    (0..NIGHTS).flat_map(of_night).collect()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Task {
    /// A nightly task that processes one day per run.
    Clearing,
    /// A task that processes one month per run, and waits until `Clearing` has finished that month's days.
    Statement,
    /// A nightly task without periods.
    Report,
    /// An order's timeout: a one-shot task that is due in the first of the simulated nights.
    Order,
    /// A price change: a one-shot task that is due in the second of the simulated nights.
    Price,
}

impl Task {
    pub const ALL: [Self; 5] = [Self::Clearing, Self::Statement, Self::Report, Self::Order, Self::Price];

    pub fn id(self) -> &'static str {
        ["clearing", "statement", "report", "order", "price"][self as usize]
    }

    pub fn with_id(id: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|task| task.id() == id)
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// An explicit `overdue_after` for every task.
    pub overdue_mins: Option<i64>,
    pub attempts: u32,
    pub retry_mins: i64,
    pub is_in_order: bool,
    /// If set, the `Clearing` and `Price` tasks are long jobs (they report their outcome later) that take at least this
    /// many minutes.
    pub job_mins: Option<i64>,
    /// Whether the alert rule has `overdue` alerts turned off.
    pub is_muted: bool,
}

#[derive(Clone, Copy, Debug)]
pub enum Action {
    /// The receiver refuses the task's requests, until `Fix`.
    Break,
    Fix,
    Pause,
    /// A pause that ends after this many hours.
    PauseFor(i64),
    Resume,
    PauseFlow,
    ResumeFlow,
    SkipNext,
    /// Changes the schedule to this hour.
    Move(i64),
    Relabel,
    Cancel,
    Retry,
    Resolve,
    Redrive,
    Delete,
    /// Runs the command that the health report gives for the task's overdue work.
    FollowAdvice,
}

pub type Script = trial::Script<Settings, (Task, Action)>;

pub fn draw(seed: u64) -> Script {
    let random = &mut StdRng::seed_from_u64(seed);
    let (attempts, retry_mins) = pick(random, &[(1, 6), (2, 6), (3, 36), (4, 300), (4, 300), (4, 780)]);
    let settings = Settings {
        overdue_mins: pick(random, &[None, None, None, None, Some(5), Some(70)]),
        attempts,
        retry_mins,
        is_in_order: random.random_bool(0.3),
        job_mins: pick(random, &[None, None, None, None, Some(45), Some(75), Some(300)]),
        is_muted: random.random_bool(0.05),
    };
    let mut steps = Vec::new();
    for _ in 0..random.random_range(1..5) {
        let task = if random.random_bool(0.3) {
            Task::Clearing
        } else {
            pick(random, &Task::ALL)
        };
        let night = match task {
            Task::Clearing | Task::Report => random.random_range(0..2),
            Task::Order => 0,
            Task::Statement | Task::Price => 1,
        };
        let mut tick = night * TICKS_OF_A_NIGHT.len() + pick(random, &[0, 0, 0, 1, 2]);
        for action in mishap(random) {
            steps.push((tick, (task, action)));
            tick += pick(random, &[0, 1, 1, 2, 3, 6, 9]);
        }
    }
    steps.sort_by_key(|(tick, _)| *tick);
    Script { seed, settings, steps }
}

/// Generates the actions of one random incident: something goes wrong with a task, and the operator reacts.
fn mishap(random: &mut StdRng) -> Vec<Action> {
    use Action::{
        Break, Cancel, Delete, Fix, FollowAdvice, Move, Pause, PauseFlow, PauseFor, Redrive, Relabel, Resolve, Resume,
        ResumeFlow, Retry, SkipNext,
    };
    let repair = pick(random, &[Retry, Retry, Resolve, Redrive, FollowAdvice]);
    let (edit, pause) = (Move(pick(random, &[0, 3])), PauseFor(pick(random, &[1, 4, 30])));
    let meanwhile = pick(random, &[Relabel, Cancel, Delete, Retry, edit, pause]);
    match random.random_range(0..14) {
        0..3 => vec![Break, Fix, repair],
        3..7 => vec![Break, meanwhile, Fix, repair],
        7 => vec![Pause, meanwhile, pick(random, &[Resume, FollowAdvice])],
        8 => vec![pause, meanwhile, Resume],
        9 => vec![PauseFlow, meanwhile, pick(random, &[ResumeFlow, FollowAdvice])],
        10 => vec![SkipNext, meanwhile, repair],
        11..13 => vec![Break, Cancel, Cancel, Fix, repair],
        _ => vec![edit, Move(1)],
    }
}
