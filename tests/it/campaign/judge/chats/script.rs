//! Draws one team's tasks and troubles from a seed. Time is counted in ticks of five minutes.

use jiff::{SignedDuration, Timestamp};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use crate::campaign::judge::{api, trial};

pub const HOUR: usize = 12;
/// From this tick on everything works, so that every incident must end.
pub const REPAIR_TICK: usize = 7 * HOUR;
pub const LAST_TICK: usize = REPAIR_TICK + ticks(105);

pub const fn ticks(minutes: usize) -> usize {
    minutes / 5
}

pub fn time_of(tick: usize) -> Timestamp {
    api::time_of(0) + SignedDuration::from_mins(5 * i64::try_from(tick).expect("a small number"))
}

/// Such as `02:35`.
pub fn elapsed(tick: usize) -> String {
    format!("{:02}:{:02}", tick / HOUR, tick % HOUR * 5)
}

pub type Script = trial::Script<Settings, Step>;

/// The shop receives the one-shots, and the ledger the recurring tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Shop,
    Ledger,
}

impl Target {
    pub const ALL: [Self; 2] = [Self::Shop, Self::Ledger];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alerting {
    WorkingChat,
    FailingChat,
    DeadChat,
    NoRule,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OneShots {
    /// Retried until they succeed, and overdue after 15 minutes.
    Orders,
    /// Retried until they succeed, and overdue after ten seconds.
    Prices,
    /// Failed after three attempts in ten minutes.
    Mails,
}

#[derive(Clone, Copy, Debug)]
pub struct Settings {
    pub alerting: Alerting,
    pub one_shots: OneShots,
    ticks_between_one_shots: usize,
    /// Twelve daily jobs, half an hour apart, instead of one job that runs every 20 minutes.
    pub has_daily_jobs: bool,
    /// Otherwise runs are retried at each tick, which costs far fewer requests.
    retries_persistently: bool,
}

#[derive(Clone, Copy, Debug)]
pub enum Step {
    /// The target responds with this status for so many ticks.
    Outage(Target, u16, usize),
    /// The next one-shot gets a 500 until the next `Repair`.
    StuckRun,
    /// If the shop works, it accepts the stuck runs from now on, and the team retries all its unfinished one-shots.
    Repair,
    /// The chat responds with this status for so many ticks. With `None`, it closes the connection.
    ChatOutage(Option<u16>, usize),
}

impl Settings {
    /// The id and the definition of each task. Runs are due a minute before a tick, and retries have no jitter, so
    /// that all teams share the stops of the clock.
    pub fn tasks(self, url: impl Fn(Target) -> String) -> Vec<(String, Value)> {
        let due = |tick| (time_of(tick) - SignedDuration::from_mins(1)).to_string();
        let task = |target, schedule| {
            // The next run of a frequent job would end any other retries.
            let retry = if self.retries_persistently || target == Target::Ledger && !self.has_daily_jobs {
                json!({"persistent": true, "initial_delay": "5m", "jitter": "0%"})
            } else {
                json!({"max_attempts": REPAIR_TICK + 1, "initial_delay": "5m", "factor": 1, "jitter": "0%"})
            };
            json!({"schedule": schedule, "callback": {"url": url(target), "timeout": "10m"}, "retry": retry})
        };

        let mut tasks = Vec::new();
        for tick in (1..REPAIR_TICK + HOUR / 2).step_by(self.ticks_between_one_shots) {
            let mut one_shot = task(Target::Shop, json!({"at": due(tick)}));
            one_shot["labels"] = json!({"kind": "once"});
            match self.one_shots {
                OneShots::Orders => {}
                OneShots::Prices => one_shot["overdue_after"] = "10s".into(),
                OneShots::Mails => {
                    one_shot["retry"] = json!({"max_attempts": 3, "initial_delay": "5m", "factor": 1, "jitter": "0%"});
                }
            }
            tasks.push((format!("once-{tick}"), one_shot));
        }

        let (jobs, every, spacing) = if self.has_daily_jobs {
            (12, "24h", HOUR / 2)
        } else {
            (1, "20m", HOUR / 6)
        };
        for number in 1..=jobs {
            let schedule = json!({"every": every, "anchor": due(number * spacing)});
            // The law takes every failed run for unfinished work.
            let mut job = task(Target::Ledger, schedule);
            job["misfire"] = json!({"policy": "all"});
            tasks.push((format!("job-{number:02}"), job));
        }
        tasks
    }
}

fn pick<T: Copy>(random: &mut StdRng, choices: &[T]) -> T {
    *choices.choose(random).expect("there are choices")
}

pub fn draw(seed: u64) -> Script {
    let random = &mut StdRng::seed_from_u64(seed);
    // Fixed shares keep the operator's rule below the number of incidents that it follows separately.
    let alerting = match seed % 16 {
        0 => Alerting::NoRule,
        4 => Alerting::DeadChat,
        8 | 12 => Alerting::FailingChat,
        _ => Alerting::WorkingChat,
    };
    let settings = Settings {
        alerting,
        one_shots: pick(random, &[OneShots::Orders, OneShots::Prices, OneShots::Mails]),
        ticks_between_one_shots: pick(random, &[2, 3, 4, 6]),
        has_daily_jobs: alerting == Alerting::WorkingChat && random.random_bool(0.3),
        retries_persistently: random.random_bool(0.25),
    };

    let mut steps = Vec::new();
    let mut tick = random.random_range(1..HOUR);
    let is_calm = random.random_bool(0.1);
    let usual_target = pick(random, &[Target::Shop, Target::Shop, Target::Ledger]);
    if settings.has_daily_jobs && random.random_bool(0.25) {
        steps.push((tick, Step::Outage(Target::Ledger, 500, 6 * HOUR)));
        tick += 6 * HOUR;
    }
    while tick < REPAIR_TICK {
        let target = if random.random_bool(0.8) {
            usual_target
        } else {
            pick(random, &Target::ALL)
        };
        let status = pick(random, &[500, 500, 500, 502]);
        if alerting == Alerting::FailingChat && random.random_bool(0.6) {
            let response = pick(random, &[Some(404), Some(429), Some(500), None]);
            let outage = Step::ChatOutage(response, random.random_range(1..2 * HOUR));
            steps.push((tick + random.random_range(0..HOUR / 2), outage));
        }

        let (outages, lengths) = match if is_calm { 0 } else { random.random_range(0..10) } {
            // A deploy.
            0 | 1 => (1, 1..=2),
            2..=4 => (1, 3..=HOUR),
            5 => (1, HOUR..=6 * HOUR),
            // Flapping.
            6 => (random.random_range(3..8), 4..=7),
            other => {
                steps.push((tick, if other == 7 { Step::Repair } else { Step::StuckRun }));
                (0, 0..=0)
            }
        };
        for _ in 0..outages {
            let length = random.random_range(lengths.clone());
            steps.push((tick, Step::Outage(target, status, length)));
            tick += length + random.random_range(2..=5);
        }
        tick += random.random_range(1..2 * HOUR);
    }

    steps.retain(|(tick, _)| *tick < REPAIR_TICK);
    steps.push((REPAIR_TICK, Step::Repair));
    Script { seed, settings, steps }
}
