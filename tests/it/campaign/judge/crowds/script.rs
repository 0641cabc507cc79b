//! Draws the waves in which one team's daily tasks begin to fail. Time is counted in ticks of five minutes.

use jiff::SignedDuration;
use jiff::tz::TimeZone;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use crate::campaign::judge::chats::script::{Target, ticks, time_of};
use crate::campaign::judge::trial;

const LAST_WAVE_TICK: usize = 17;
pub const LAST_TICK: usize = 24;

pub type Script = trial::Script<(), Step>;

#[derive(Clone, Copy, Debug)]
pub enum Step {
    /// The tasks of a wave come due, and are refused. A wave is known by its tick.
    Fail(Wave),
    /// The receiver accepts the tasks of this wave, and the team retries them.
    Repair(usize),
}

#[derive(Clone, Copy, Debug)]
pub struct Wave {
    size: usize,
    pub has_period: bool,
    /// Whether a run waits for a distant retry, and so becomes overdue. Otherwise it fails at once.
    is_retried: bool,
    pub target: Target,
    pub status: u16,
}

impl Wave {
    /// The ticks from the due time until a person should hear.
    pub fn grace(self) -> usize {
        if self.is_retried { ticks(15) } else { 0 }
    }

    /// No id is a part of another.
    pub fn ids(self, tick: usize) -> impl Iterator<Item = String> {
        let kind = if self.has_period { "day" } else { "job" };
        (0..self.size).map(move |number| format!("{kind}-{tick:02}-{number:03}"))
    }

    /// The task is due a minute before `tick`, so that all teams share the stops of the clock.
    pub fn task(self, tick: usize, id: &str, origin: &str) -> Value {
        let due = (time_of(tick) - SignedDuration::from_mins(1)).to_zoned_datetime(TimeZone::UTC);
        let attempts = if self.is_retried { 2 } else { 1 };
        let mut task = json!({
            "id": id,
            "schedule": {"cron": format!("{} {} * * *", due.minute(), due.hour()), "timezone": "UTC"},
            "callback": {"url": format!("{origin}/{id}"), "timeout": "10m"},
            "retry": {"max_attempts": attempts, "initial_delay": "6h", "max_delay": "6h", "jitter": "0%"},
            "labels": {"wave": tick.to_string()},
        });
        if self.has_period {
            task["period"] = json!({"unit": "day"});
        }
        task
    }
}

fn pick<T: Copy>(random: &mut StdRng, choices: &[T]) -> T {
    *choices.choose(random).expect("there are choices")
}

pub fn draw(seed: u64) -> Script {
    let random = &mut StdRng::seed_from_u64(seed);
    let is_all_repaired = random.random_bool(0.3);

    let mut steps = Vec::new();
    let mut tick = 1;
    let mut size = pick(random, &[1, 3, 25, 40, 40, 60, 120, 300]);
    while tick <= LAST_WAVE_TICK {
        let wave = Wave {
            size,
            has_period: random.random_bool(0.35),
            is_retried: random.random_bool(0.7),
            target: pick(random, &[Target::Shop, Target::Shop, Target::Shop, Target::Ledger]),
            status: pick(random, &[500, 500, 500, 500, 502]),
        };
        steps.push((tick, Step::Fail(wave)));

        let first_repair = tick + wave.grace() + 1;
        if is_all_repaired || random.random_bool(0.3) {
            let repair = random.random_range(first_repair..=(first_repair + 10).min(LAST_TICK - 3));
            steps.push((repair, Step::Repair(tick)));
        }

        tick += random.random_range(1..=6);
        size = pick(random, &[1, 1, 1, 1, 1, 2, 5, 40]);
    }

    Script {
        seed,
        settings: (),
        steps,
    }
}
