//! Runner for randomised scenario tests: plays one script per seed, shrinks a failing script for each kind of fault,
//! and prints statistics.

use std::collections::BTreeMap;
use std::fmt::{Debug, Display};

use futures_util::{StreamExt, stream};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::campaign::judge::{NODES_AT_ONCE, SEEDS};
use crate::harness::setting;

/// The maximum number of simulated operators that act on one node at the same time. It is small because they start
/// `xcron` processes.
const OPERATORS_AT_ONCE: usize = 8;

/// How a test spreads its scripts over nodes, and how long it shrinks a fault.
pub struct Effort {
    /// The number of seeds that the gate plays.
    pub seeds: u64,
    pub scripts_per_node: usize,
    pub nodes_at_once: usize,
    pub shrink_rounds: u64,
}

impl Default for Effort {
    fn default() -> Self {
        Self {
            seeds: SEEDS,
            scripts_per_node: 128,
            nodes_at_once: NODES_AT_ONCE,
            shrink_rounds: setting("XCRON_TEST_JUDGE_SHRINKS", 4),
        }
    }
}

/// A scenario generated from a seed. Any subset of its steps must be valid too, so that failures can be shrunk.
#[derive(Clone, Debug)]
pub struct Script<Settings, Step> {
    pub seed: u64,
    pub settings: Settings,
    /// Each step with the number of its tick.
    pub steps: Vec<(usize, Step)>,
}

impl<Settings: Clone, Step: Copy> Script<Settings, Step> {
    pub fn steps_at(&self, tick: usize) -> Vec<Step> {
        let steps = self.steps.iter().filter(|(at, _)| *at == tick);
        steps.map(|(_, step)| *step).collect()
    }

    /// Returns candidates for shrinking: copies of the script with one step, or a random set of steps, removed.
    fn shorter(&self) -> Vec<Self> {
        let (mut all, mut random) = (Vec::new(), StdRng::seed_from_u64(self.seed));
        for index in 0..self.steps.len() {
            for kept in [1.0, 0.5] {
                let mut script = self.clone();
                script.steps.remove(index);
                script.steps.retain(|_| random.random_bool(kept));
                all.push(script);
            }
        }
        all
    }
}

/// The log, coverage counts and faults from playing one script.
#[derive(Clone, Default)]
pub struct Transcript {
    lines: Vec<String>,
    /// How often each situation was reached.
    reached: BTreeMap<String, usize>,
    /// Number of invariant violations, by kind of fault.
    faults: BTreeMap<&'static str, usize>,
}

impl Transcript {
    pub fn log(&mut self, now: impl Display, what: impl Display) {
        let what = what.to_string().trim_end().replace('\n', "\n      ");
        self.lines.push(format!("  {now} {what}"));
    }

    /// Counts the situation `what` as covered, ignoring any arguments in a step's `Debug` output.
    pub fn reach(&mut self, what: &str) {
        let name = what.split(['(', '{']).next().unwrap_or(what).trim_end();
        *self.reached.entry(name.to_owned()).or_default() += 1;
    }

    /// Counts a fault, and logs the first of its kind.
    pub fn fail(&mut self, now: impl Display, kind: &'static str, what: impl Display) {
        if !self.faults.contains_key(kind) {
            self.log(now, format_args!("FAULT, {kind}: {what}"));
        }
        *self.faults.entry(kind).or_default() += 1;
    }
}

/// Calls `step` for every simulated operator, for at most `OPERATORS_AT_ONCE` of them at a time.
pub async fn each<T>(operators: &mut [T], step: impl AsyncFn(&mut T)) {
    let operators = stream::iter(operators);
    operators
        .for_each_concurrent(OPERATORS_AT_ONCE, |operator| step(operator))
        .await;
}

/// Plays the script that `draw` generates for each seed. Panics if any script violates an invariant, or if the default
/// seeds never reach one of the comma-separated situations in `worth_reaching`.
///
/// `play` plays scripts on one node. It returns `None` for a script that cannot be judged, because a write got no clear response.
pub async fn judge<Settings: Clone + Debug, Step: Copy + Debug>(
    draw: fn(u64) -> Script<Settings, Step>,
    play: impl AsyncFn(&[Script<Settings, Step>]) -> Vec<Option<Transcript>>,
    kinds_of_fault: &[&str],
    worth_reaching: &str,
    regression_seeds: &[u64],
    effort: Effort,
) {
    let play_all = async |scripts: Vec<Script<Settings, Step>>| -> Vec<_> {
        let nodes = stream::iter(scripts.chunks(effort.scripts_per_node)).map(|scripts| play(scripts));
        let transcripts = nodes.buffered(effort.nodes_at_once).concat().await;
        let played = scripts.into_iter().zip(transcripts);
        played
            .filter_map(|(script, transcript)| Some((script, transcript?)))
            .collect()
    };
    let (first, count) = (
        setting("XCRON_TEST_SEED", 1),
        setting("XCRON_TEST_JUDGE_SEEDS", effort.seeds),
    );
    let mut seeds: Vec<u64> = (first..first + count).collect();
    seeds.extend(regression_seeds.iter().filter(|_| (first, count) == (1, effort.seeds)));
    let count = seeds.len();
    let mut played = play_all(seeds.into_iter().map(draw).collect()).await;
    assert!(!played.is_empty(), "no script got all its responses");
    // Coverage is reproducible only if all default seeds were played.
    let is_complete = first == 1 && (1..=effort.seeds).all(|seed| played.iter().any(|(script, _)| script.seed == seed));
    let mut reached = BTreeMap::<String, usize>::new();
    for (what, times) in played.iter().flat_map(|(_, transcript)| &transcript.reached) {
        *reached.entry(what.clone()).or_default() += times;
    }
    println!(
        "{} of {count} scripts were judged, and reached {reached:?}",
        played.len()
    );
    for kind in kinds_of_fault {
        let failing = played
            .iter()
            .filter_map(|(script, its)| Some((script.seed, *its.faults.get(kind)?)));
        let (seeds, times): (Vec<u64>, Vec<usize>) = failing.unzip();
        let (total, examples) = (times.iter().sum::<usize>(), &seeds[..seeds.len().min(10)]);
        println!("{kind}: {total} in {} seeds {examples:?}", seeds.len());
    }

    let mut shortest = BTreeMap::new();
    for rounds_left in (0..=effort.shrink_rounds).rev() {
        played.sort_by_key(|(script, _)| script.steps.len());
        let mut candidates = Vec::new();
        for (script, transcript) in &played {
            let mut is_shorter = false;
            for kind in transcript.faults.keys() {
                if shortest.get(kind).is_none_or(|(steps, _)| script.steps.len() < *steps) {
                    let story = format!("{script:?}\n{}", transcript.lines.join("\n"));
                    shortest.insert(*kind, (script.steps.len(), story));
                    is_shorter = true;
                }
            }
            if is_shorter && rounds_left > 0 {
                candidates.extend(script.shorter());
            }
        }
        played = play_all(candidates).await;
    }
    for (kind, (_, story)) in &shortest {
        println!("\n== {kind}: {story}");
    }
    assert!(
        shortest.is_empty(),
        "{:?}; repeat one seed with XCRON_TEST_SEED=N XCRON_TEST_JUDGE_SEEDS=1",
        shortest.keys()
    );
    let missed: Vec<_> = worth_reaching
        .split(", ")
        .filter(|what| !reached.contains_key(*what))
        .collect();
    assert!(!is_complete || missed.is_empty(), "no seed has reached {missed:?}");
}
