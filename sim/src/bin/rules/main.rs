//! The proof of the five rules (doc/start/rules.md): plays tasks through troubles on whole nodes in virtual time, and
//! compares what their receivers and chats saw with a model of the rules.
//!
//! A *world* is one cluster with many cases side by side. Virtual time needs a process of its own, so each world gets one.

mod case;
mod cluster;
mod compare;
mod model;
mod outside;
mod play;
mod table;

use std::process::{Command, ExitCode};

use clap::Parser;
use xxhash_rust::xxh3::xxh3_64;

use crate::case::WORLDS;
use crate::compare::clock;

const HISTORIES_PER_WORLD: usize = 100;
const STACK_BYTES: usize = 16 << 20;
const RULES_PAGE: &str = "doc/start/rules.md";

/// Compares whole nodes with a model of the five rules. Without an option, it plays every combination.
#[derive(Debug, Parser)]
struct Args {
    /// Play this many random histories instead, in worlds of 100
    #[arg(long, value_name = "COUNT")]
    random: Option<usize>,
    /// Play only this world
    #[arg(long, value_name = "SEED")]
    world: Option<u64>,
    /// Print the table of outcomes for the manual
    #[arg(long, conflicts_with_all = ["random", "world"])]
    table: bool,
}

fn main() -> anyhow::Result<ExitCode> {
    let args = Args::parse();
    if args.table {
        print!("{}", table::markdown());
        return Ok(ExitCode::SUCCESS);
    }

    let has_passed = if let Some(seed) = args.world {
        // Hash maps are seeded per thread, so the world needs a new thread.
        let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
        let world = thread.spawn(move || play_world(seed, args.random.is_some()))?;
        world.join().unwrap_or(false)
    } else {
        let is_table_current = has_current_table()?;
        play_all_worlds(args.random)? && is_table_current
    };
    Ok(if has_passed {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

fn play_all_worlds(histories: Option<usize>) -> anyhow::Result<bool> {
    let count = histories.map_or(WORLDS, |histories| histories.div_ceil(HISTORIES_PER_WORLD) as u64);
    let seeds: Vec<u64> = (0..count).collect();

    let mut has_passed = true;
    for side_by_side in seeds.chunks(std::thread::available_parallelism()?.get()) {
        let mut worlds = Vec::new();
        for seed in side_by_side {
            let mut command = Command::new(std::env::current_exe()?);
            command
                .arg(format!("--world={seed}"))
                .args(histories.map(|count| format!("--random={count}")));
            worlds.push(command.spawn()?);
        }
        for mut world in worlds {
            has_passed &= world.wait()?.success();
        }
    }
    Ok(has_passed)
}

/// Prints each difference from the model, and a hash of all that was observed, which a seed always reproduces.
fn play_world(seed: u64, is_random: bool) -> bool {
    let cases = if is_random {
        case::random(seed, HISTORIES_PER_WORLD)
    } else {
        case::combinations(seed)
    };
    let observed = play::play(seed, &cases);

    let mut wrong = 0;
    for (case, observed) in cases.iter().zip(&observed) {
        let differences = compare::differences(case, observed);
        if let Some(first) = differences.first() {
            let [from, until] = [case.times.from, case.times.until].map(clock);
            println!(
                "VIOLATION the model: {:?}, {:?} from {from} until {until}, {:?}: {first}",
                case.task, case.trouble, case.meanwhile
            );
            wrong += 1;
        }
    }

    let trace = xxh3_64(format!("{observed:?}").as_bytes());
    println!(
        "world {seed}: {wrong} of {} cases differ from the model; trace {trace:016x}",
        cases.len()
    );
    wrong == 0
}

fn has_current_table() -> anyhow::Result<bool> {
    let page = std::fs::read_to_string(format!("{}/../{RULES_PAGE}", env!("CARGO_MANIFEST_DIR")))?;
    let is_current = page.contains(&table::markdown());
    if !is_current {
        println!("{RULES_PAGE} lacks the table that --table prints");
    }
    Ok(is_current)
}
