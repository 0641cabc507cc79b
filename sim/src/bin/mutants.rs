//! Tests the simulation itself: inserts known bugs into a copy of the product, and checks that each is found.
//!
//! A bug is a file of `sim/mutations/`. It has a line that describes the bug, and texts to find and replace. All bugs are
//! built into one copy. A variable of the environment switches one of them on.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, ExitStatus};
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context, bail, ensure};
use clap::Parser;
use parking_lot::Mutex;

/// The variable that switches a bug on.
const VARIABLE: &str = "XCRON_MUTATION";
/// The source of the module that the copy gets.
const SWITCH: &str = r#"//! Which bug is switched on.

/// Whether it is this one.
pub fn is_on(name: &str) -> bool {
    static ON: std::sync::OnceLock<String> = std::sync::OnceLock::new();
    ON.get_or_init(|| std::env::var("XCRON_MUTATION").unwrap_or_default()) == name
}
"#;

/// The name that is shown when a scenario fails, but no invariant.
const SCENARIO: &str = "scenario";

/// The scenario of the bugs that the proof of the five rules must find, and the name of its program in the copy.
const RULES: &str = "rules";
const RULES_PROGRAM: &str = "xcron-mutant-rules";

/// Time limit of one run.
const RUN_SECS_MAX: u64 = 300;
/// The search for a bug stops after this many runs without a verdict, because each may take [`RUN_SECS_MAX`].
const INCONCLUSIVE_RUNS_MAX: usize = 4;
/// Exit code of the simulation after a violation, or a panic that it has caught.
const BROKEN: i32 = 1;
/// Exit code of `timeout` when it has ended a run.
const TIMED_OUT: i32 = 124;
/// The signal that ends a process whose panic cannot unwind.
const SIGABRT: i32 = 6;

/// Puts known bugs into a copy of the product, one at a time, and counts the seeds until each is found.
#[derive(Debug, Parser)]
struct Args {
    /// Most seeds for one bug
    #[arg(long, default_value_t = 200)]
    seeds: u64,
    /// Runs at the same time
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Only these bugs
    names: Vec<String>,
}

/// A known bug.
struct Mutation {
    name: String,
    about: String,
    /// The scenario that finds it.
    scenario: String,
    edits: Vec<Edit>,
}

struct Edit {
    file: String,
    find: String,
    replace: String,
}

/// How one run of the simulation ended.
#[derive(Debug, PartialEq)]
enum Verdict {
    Passed,
    /// The named check failed.
    Violated(String),
    /// The run timed out, was killed or did not start. That can happen without any bug, so it proves nothing.
    Inconclusive(String),
}

impl Verdict {
    fn of(status: ExitStatus, stdout: &str) -> Self {
        match (status.code(), status.signal()) {
            (Some(0), _) => Self::Passed,
            (Some(BROKEN), _) | (_, Some(SIGABRT)) => {
                Self::Violated(first_violated(stdout).unwrap_or("a panic").to_owned())
            }
            (Some(TIMED_OUT), _) => Self::Inconclusive("timed out".to_owned()),
            _ => Self::Inconclusive(status.to_string()),
        }
    }
}

/// The runs with one bug that did not pass, by seed.
#[derive(Default)]
struct Search {
    violations: BTreeMap<u64, String>,
    inconclusive: BTreeMap<u64, String>,
}

impl Search {
    fn record(&mut self, seed: u64, verdict: Verdict) {
        match verdict {
            Verdict::Passed => {}
            Verdict::Violated(check) => {
                self.violations.insert(seed, check);
            }
            Verdict::Inconclusive(reason) => {
                self.inconclusive.insert(seed, reason);
            }
        }
    }

    fn is_over(&self) -> bool {
        !self.violations.is_empty() || self.inconclusive.len() >= INCONCLUSIVE_RUNS_MAX
    }

    /// The first seed that found the bug, and the check that failed. That seed must pass without the bug.
    fn proof(mut self, run_without_bug: impl FnOnce(u64) -> Verdict) -> anyhow::Result<(u64, String)> {
        let Some((seed, check)) = self.violations.pop_first() else {
            match self.inconclusive.pop_first() {
                Some((seed, reason)) => bail!("NOT FOUND (seed {seed}: {reason})"),
                None => bail!("NOT FOUND"),
            }
        };

        match run_without_bug(seed) {
            Verdict::Passed => Ok((seed, check)),
            // A fault of the product, or of a check. `scripts/sim.sh` with this seed shows it.
            Verdict::Violated(reason) | Verdict::Inconclusive(reason) => {
                bail!("IT FAILS WITHOUT THE BUG (seed {seed}: {reason})")
            }
        }
    }
}

fn main() -> ExitCode {
    match prove(&Args::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

fn prove(args: &Args) -> anyhow::Result<()> {
    let sim = Path::new(env!("CARGO_MANIFEST_DIR"));
    let root = sim.parent().context("sim/ lies in the repository")?;
    let mutations = read(&sim.join("mutations"))?;
    let program = build(root, &mutations)?;
    let chosen = mutations
        .iter()
        .filter(|mutation| args.names.is_empty() || args.names.contains(&mutation.name));
    let chosen: Vec<_> = chosen.collect();
    ensure!(!chosen.is_empty(), "there are no such bugs in sim/mutations");
    println!(
        "{:<26} {:<34} {:>6}  {:<28} what it breaks",
        "bug", "scenario", "seeds", "found by"
    );
    let mut unproven = 0;
    for mutation in &chosen {
        let search = hunt(&program, mutation, args);
        let (seeds, by) = match search.proof(|seed| simulate(&program, mutation, seed, "")) {
            Ok((seed, check)) => (seed.to_string(), check),
            Err(error) => {
                unproven += 1;
                ("-".to_owned(), error.to_string())
            }
        };
        println!(
            "{:<26} {:<34} {seeds:>6}  {by:<28} {}",
            mutation.name, mutation.scenario, mutation.about
        );
    }
    ensure!(
        unproven == 0,
        "{unproven} of {} bugs were not found within {} seeds",
        chosen.len(),
        args.seeds
    );
    println!("OK: {} bugs, each found", chosen.len());
    Ok(())
}

/// Reads the files of all bugs.
fn read(directory: &Path) -> anyhow::Result<Vec<Mutation>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).context("sim/mutations cannot be read")? {
        let path = entry?.path();
        let name = path.file_stem().map(|stem| stem.to_string_lossy().into_owned());
        let text = fs::read_to_string(&path)?;
        let parsed = parse(&text).with_context(|| format!("{} is not a bug's file", path.display()))?;
        found.push(Mutation {
            name: name.context("a file has a name")?,
            ..parsed
        });
    }
    found.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(found)
}

fn parse(text: &str) -> Option<Mutation> {
    let mut parts = text.split("--- file ");
    let (about, scenario) = match parts.next()?.trim().split_once("\n--- scenario ") {
        Some((about, scenario)) => (about, scenario),
        None => (text.lines().next()?, "swarm"),
    };
    let edits = parts.map(|part| {
        let (file, rest) = part.split_once("\n--- find\n")?;
        let (find, replace) = rest.split_once("\n--- replace\n")?;
        Some(Edit {
            file: file.to_owned(),
            find: find.to_owned(),
            replace: replace.trim_end_matches('\n').to_owned(),
        })
    });
    Some(Mutation {
        name: String::new(),
        about: about.trim_start_matches("# ").to_owned(),
        scenario: scenario.to_owned(),
        edits: edits.collect::<Option<_>>()?,
    })
}

/// Builds the copy with all bugs, and returns the path of its program.
fn build(root: &Path, mutations: &[Mutation]) -> anyhow::Result<PathBuf> {
    let target = std::env::var("CARGO_TARGET_DIR").map_or_else(|_| root.join("target"), |target| root.join(target));
    let tree = target.join("mutants");
    if tree.exists() {
        fs::remove_dir_all(&tree)?;
    }
    for part in [
        "Cargo.toml",
        "Cargo.lock",
        "src",
        "sim",
        "scripts",
        "tests/features",
        "tests/testkit",
    ] {
        copy(&root.join(part), &tree.join(part))?;
    }
    for mutation in mutations {
        for edit in &mutation.edits {
            let path = tree.join(&edit.file);
            let text = fs::read_to_string(&path)?;
            let places = text.matches(&edit.find).count();
            ensure!(
                places == 1,
                "sim/mutations/{}.txt: its text is {places} times in {}: bring it up to date with the source",
                mutation.name,
                edit.file
            );
            fs::write(&path, text.replace(&edit.find, &edit.replace))?;
        }
    }
    fs::write(tree.join("src/types/mutation.rs"), SWITCH)?;
    replace(
        &tree.join("src/types/lib.rs"),
        "pub mod id;",
        "pub mod mutation;\npub mod id;",
    )?;
    // Another name and version, so that nothing that was built without bugs is replaced.
    replace(&tree.join("sim/Cargo.toml"), "default-run = \"xcron-sim\"", "")?;
    replace(
        &tree.join("sim/Cargo.toml"),
        "[[bin]]\nname = \"xcron-sim\"",
        "[[bin]]\nname = \"xcron-mutants\"",
    )?;
    let rules_bin = |name| format!("[[bin]]\nname = \"{name}\"");
    replace(
        &tree.join("sim/Cargo.toml"),
        &rules_bin(RULES),
        &rules_bin(RULES_PROGRAM),
    )?;
    let version = concat!("\nversion = \"", env!("CARGO_PKG_VERSION"));
    replace(&tree.join("Cargo.toml"), version, &format!("{version}-mutants"))?;
    println!("building the product with {} bugs ...", mutations.len());
    let built = Command::new("cargo")
        .args(["build", "--quiet", "--offline", "--workspace"])
        .args(["--config", "scripts/fast-engine.toml"])
        .args(["--bin", "xcron-mutants", "--bin", RULES_PROGRAM])
        .arg("--manifest-path")
        .arg(tree.join("Cargo.toml"))
        .current_dir(root)
        .env("CARGO_TARGET_DIR", &target)
        .output()?;
    // The warnings come from the inserted bugs.
    let said = String::from_utf8_lossy(&built.stderr);
    ensure!(built.status.success(), "the product with bugs does not build:\n{said}");
    Ok(target.join("debug/xcron-mutants"))
}

fn replace(path: &Path, find: &str, with: &str) -> anyhow::Result<()> {
    let text = fs::read_to_string(path)?;
    ensure!(text.contains(find), "{} has no {find:?}", path.display());
    Ok(fs::write(path, text.replacen(find, with, 1))?)
}

fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    if from.is_dir() {
        fs::create_dir_all(to)?;
        for entry in fs::read_dir(from)? {
            let entry = entry?;
            copy(&entry.path(), &to.join(entry.file_name()))?;
        }
    } else {
        fs::create_dir_all(to.parent().context("a file lies in a directory")?)?;
        fs::copy(from, to).with_context(|| format!("{} cannot be copied", from.display()))?;
    }
    Ok(())
}

/// Runs one seed after another with the bug, until a check finds it.
fn hunt(program: &Path, mutation: &Mutation, args: &Args) -> Search {
    let next_seed = AtomicU64::new(1);
    let search = Mutex::new(Search::default());

    std::thread::scope(|scope| {
        for _ in 0..args.jobs.max(1) {
            scope.spawn(|| {
                while !search.lock().is_over() {
                    let seed = next_seed.fetch_add(1, Ordering::SeqCst);
                    if seed > args.seeds {
                        return;
                    }

                    let verdict = simulate(program, mutation, seed, &mutation.name);
                    search.lock().record(seed, verdict);
                }
            });
        }
    });
    search.into_inner()
}

/// Runs the mutation's scenario once, with the bug that `switched_on` names.
fn simulate(program: &Path, mutation: &Mutation, seed: u64, switched_on: &str) -> Verdict {
    let mut command = Command::new("timeout");
    command.arg(RUN_SECS_MAX.to_string()).env(VARIABLE, switched_on);
    if mutation.scenario == RULES {
        command.arg(program.with_file_name(RULES_PROGRAM));
        command.args(["--random", "100", "--world", &seed.to_string()]);
    } else {
        command.arg(program);
        command.args(["--seed", &seed.to_string(), "--scenario", &mutation.scenario]);
    }
    let output = command.output();

    match output {
        Ok(output) => Verdict::of(output.status, &String::from_utf8_lossy(&output.stdout)),
        Err(error) => Verdict::Inconclusive(error.to_string()),
    }
}

/// The first violated invariant of a run. The failure of a scenario is used only if no invariant failed.
fn first_violated(text: &str) -> Option<&str> {
    let result = text
        .lines()
        .filter_map(|line| line.strip_prefix("VIOLATION ")?.split_once(':'));
    let mut violated = result.map(|(by, _)| by);
    let first = violated.next()?;
    if first == SCENARIO {
        return Some(violated.find(|by| *by != SCENARIO).unwrap_or(first));
    }
    Some(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mutation_file_is_parsed() {
        let text = "# It breaks.\n--- scenario many_tasks_due_at_once\n--- file src/a.rs\n--- find\none\ntwo\n--- replace\nthree\n";
        let mutation = parse(text).expect("well formed");
        assert_eq!(
            (mutation.about.as_str(), mutation.scenario.as_str()),
            ("It breaks.", "many_tasks_due_at_once")
        );
        let plain = parse("# It breaks.\n--- file a\n--- find\n1\n--- replace\n2\n").expect("well formed");
        assert_eq!((plain.about.as_str(), plain.scenario.as_str()), ("It breaks.", "swarm"));
        let edit = &mutation.edits[0];
        assert_eq!((edit.find.as_str(), edit.replace.as_str()), ("one\ntwo", "three"));
        assert!(parse("# It breaks.\n--- file src/a.rs\n").is_none());
    }

    #[test]
    fn invariants_have_priority_over_scenarios() {
        let both = "VIOLATION scenario: a\nVIOLATION I5 delete is final: b\nVIOLATION I6 x: c\n";
        assert_eq!(first_violated(both), Some("I5 delete is final"));
        assert_eq!(first_violated("acts\nVIOLATION scenario: a\n"), Some("scenario"));
        assert_eq!(first_violated("thread panicked"), None);
    }

    fn exited_with(code: i32) -> Verdict {
        Verdict::of(ExitStatus::from_raw(code << 8), "")
    }

    /// A search whose runs ended with these exit codes, from seed 1 on.
    fn search_of(codes: &[i32]) -> Search {
        let mut search = Search::default();
        for (seed, code) in (1..).zip(codes) {
            search.record(seed, exited_with(*code));
        }
        search
    }

    #[test]
    fn a_run_that_times_out_finds_nothing() {
        let proof = search_of(&[0, TIMED_OUT]).proof(|_| Verdict::Passed);
        assert_eq!(
            proof.expect_err("no check failed").to_string(),
            "NOT FOUND (seed 2: timed out)"
        );
    }

    #[test]
    fn a_later_seed_can_find_the_bug_after_a_timeout() {
        assert!(!search_of(&[TIMED_OUT]).is_over());

        let proof = search_of(&[TIMED_OUT, BROKEN]).proof(|_| Verdict::Passed);
        assert_eq!(proof.expect("a check failed").0, 2);
    }

    #[test]
    fn the_seed_must_pass_without_the_bug() {
        for code in [BROKEN, TIMED_OUT] {
            assert!(search_of(&[BROKEN]).proof(|_| exited_with(code)).is_err(), "{code}");
        }
    }

    /// Works without a build: the text that each bug replaces must exist in the source.
    #[test]
    fn every_bug_matches_the_source() {
        let sim = Path::new(env!("CARGO_MANIFEST_DIR"));
        for mutation in read(&sim.join("mutations")).expect("readable") {
            assert!(!mutation.edits.is_empty(), "{} changes nothing", mutation.name);
            for edit in &mutation.edits {
                let text = fs::read_to_string(sim.join("..").join(&edit.file)).expect("a file of the product");
                assert_eq!(text.matches(&edit.find).count(), 1, "{}: {}", mutation.name, edit.find);
            }
        }
    }
}
