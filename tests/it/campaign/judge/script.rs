//! What a seed decides: the settings of a story's task, the operator's actions, and the receiver's moods.
//!
//! Time passes in ticks, and every due time is on one, so that the clock stops no more often for many scripts than for one.
//! Any subset of a script's steps is a script too.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

pub const TICK_HOURS: i64 = 3;
pub const TICKS_PER_DAY: i64 = 24 / TICK_HOURS;
/// From this tick on the operator rests, and the receiver works.
pub const CALM_TICK: i64 = 4 * TICKS_PER_DAY;
/// Runs that are due by this tick must have ended by the last.
pub const LAST_OWED_TICK: i64 = CALM_TICK + 4;
pub const LAST_TICK: i64 = CALM_TICK + 12;
/// A job's timeout. It is over a day, so that a job can meet the next one.
pub const TIMEOUT_TICKS: i64 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Story {
    /// A long job on each business day, for a pool of two workers.
    Clearing,
    /// A request twice a day.
    Prices,
    /// A one-shot that releases an unpaid order.
    Order,
}

impl Story {
    pub const ALL: [Self; 3] = [Self::Clearing, Self::Prices, Self::Order];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Body {
    Plain,
    Batch,
    /// From `{{last_success}}` to `{{due}}`.
    Window,
}

#[derive(Clone, Copy, Debug)]
pub struct Settings {
    pub overlap: &'static str,
    pub body: Body,
    pub retry_ticks: i64,
    pub may_rerun: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Edit {
    Label,
    /// The same schedule in other words.
    Respell,
    /// Excludes a day of the next year.
    Exclude,
    /// To this tick of the day. A one-shot: this many ticks after the next.
    Move(i64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Via {
    Put,
    /// With this query.
    Patch(&'static str),
    Apply,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Edit(Edit, Via),
    Pause,
    Resume,
    SkipNext,
    /// To this many ticks from now.
    Touch(i64),
    Run,
    Cancel,
    /// The oldest open failure, by its id.
    Redrive,
    RedriveAll,
    Resolve,
    /// So many ticks back.
    Backfill(i64),
    TestCall,
    /// Makes the day so many days from now a holiday, or a business day again.
    Holiday(i64),
    DeleteIfUnsent,
}

/// How the receiver treats requests. The numbers are the ticks that a job takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mood {
    Works(i64),
    Refuses,
    /// It works, and a proxy responds with 502.
    LosesResponse(i64),
    /// The balancer gives the request to both workers.
    Doubles(i64),
    Fails(i64),
    /// The job's worker dies after the claim.
    Crashes,
    /// The job works on, but misses its first heartbeats.
    GoesSilent(i64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// It lasts until the next one.
    Receiver(Mood),
    /// A few minutes after the tick.
    Operator(Action),
    /// While a request of this tick waits for its response. Without one, as `Operator`.
    InFlight(Action),
}

#[derive(Clone, Debug)]
pub struct Script {
    pub seed: u64,
    pub story: Story,
    pub settings: Settings,
    /// Each with its tick.
    pub steps: Vec<(i64, Step)>,
}

impl Script {
    pub fn draw(seed: u64, story: Story) -> Self {
        let random = &mut StdRng::seed_from_u64(seed.wrapping_mul(3).wrapping_add(story as u64));
        let body = match story {
            Story::Clearing => pick(random, &[Body::Plain, Body::Plain, Body::Window]),
            Story::Prices => pick(random, &[Body::Plain, Body::Batch, Body::Window]),
            Story::Order => pick(random, &[Body::Plain, Body::Batch]),
        };
        let settings = Settings {
            overlap: match (story, body) {
                (Story::Order, _) => "allow",
                (_, Body::Window) => pick(random, &["queue_one", "skip"]),
                _ => pick(random, &["queue_one", "skip", "allow"]),
            },
            body,
            retry_ticks: pick(random, &[1, 1, 3]),
            may_rerun: story == Story::Clearing && random.random_bool(0.4),
        };
        let (mut steps, zeal) = (Vec::new(), pick(random, &[0.2, 0.5, 0.8]));
        for tick in 0..if story == Story::Order { 12 } else { CALM_TICK } {
            if tick == 0 || random.random_bool(0.2) {
                steps.push((tick, Step::Receiver(mood(random, story))));
            }
            if random.random_bool(zeal) {
                let step = pick(random, &[Step::Operator, Step::Operator, Step::InFlight]);
                steps.push((tick, step(action(random, story))));
            }
        }
        Self {
            seed,
            story,
            settings,
            steps,
        }
    }

    /// The script without each one of its steps, and without random sets of them.
    pub fn shorter(&self, random: &mut StdRng) -> Vec<Self> {
        let mut all = Vec::new();
        for place in 0..self.steps.len() {
            for kept in [1.0, 0.75, 0.5] {
                let mut script = self.clone();
                script.steps.remove(place);
                script.steps.retain(|_| random.random_bool(kept));
                all.push(script);
            }
        }
        all
    }
}

pub fn pick<T: Copy>(random: &mut StdRng, from: &[T]) -> T {
    from[random.random_range(0..from.len())]
}

fn mood(random: &mut StdRng, story: Story) -> Mood {
    if story != Story::Clearing {
        return pick(random, &[Mood::Works(0), Mood::Refuses, Mood::LosesResponse(0)]);
    }
    let ticks = pick(random, &[0, 1, 2, 3, 5, TIMEOUT_TICKS - 1, TIMEOUT_TICKS + 1]);
    match random.random_range(0..8) {
        0 => Mood::Refuses,
        1 => Mood::LosesResponse(ticks),
        2 => Mood::Doubles(ticks),
        3 => Mood::Fails(ticks),
        4 => Mood::Crashes,
        5 => Mood::GoesSilent(ticks),
        _ => Mood::Works(ticks),
    }
}

fn action(random: &mut StdRng, story: Story) -> Action {
    let query = pick(random, &["", "", "open_runs=keep", "open_runs=cancel"]);
    let via = pick(
        random,
        &[Via::Put, Via::Put, Via::Patch(query), Via::Patch(query), Via::Apply],
    );
    match (random.random_range(0..22), story) {
        (0..2, _) => Action::Edit(Edit::Label, via),
        (2, _) => Action::Edit(Edit::Respell, via),
        (3..5, _) => Action::Edit(Edit::Move(random.random_range(0..TICKS_PER_DAY)), via),
        (5, _) => Action::Pause,
        (6..9, _) => Action::Resume,
        (9, _) => Action::SkipNext,
        (10, _) => Action::Touch(random.random_range(1..11)),
        (11, _) => Action::Run,
        (12, _) => Action::Cancel,
        (13, _) => Action::Redrive,
        (14, _) => Action::RedriveAll,
        (15, _) => Action::Resolve,
        (16, _) => Action::TestCall,
        (_, Story::Order) => Action::DeleteIfUnsent,
        (17, _) => Action::Edit(Edit::Exclude, via),
        (18..20, _) => Action::Backfill(pick(random, &[4, 8, 16])),
        _ => Action::Holiday(random.random_range(0..3)),
    }
}
