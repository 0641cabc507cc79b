//! Many runs, each in its own process (see `os.rs`), several at a time. Owns the progress bar and the sums.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitCode, Output};
use std::str::FromStr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};
use parking_lot::Mutex;

/// States that at least one run of the swarm must reach. Otherwise the swarm does not test enough.
pub const SOMETIMES: &[&str] = &[
    "a batch with runs of several groups",
    "a batch of which only some runs failed",
    "a retry",
    "an answer that did not arrive",
    "a group fired by a second leader",
    "a fire repeated by another leader",
    "a call of unknown outcome",
    "a create of unknown outcome was repeated",
    "a delete that races a fire",
    "an update that races a fire",
    "an update of unknown outcome was repeated",
    "an at-most-once fire of unknown outcome",
    "a snapshot was received",
    "a store that stalled",
    "a damaged replica was repaired",
    "a node that stopped after a disk error",
    "a power cut in the middle of a write",
    "a damaged log that was refused",
    "a due time while a clock was wrong",
    "an attempt in flight when its node crashed",
    "a misfire was skipped",
    "a node that joined under load",
    "a rolling restart",
    "a restart of all others while a node was down",
    "a node that was drained",
    "another secret",
    "a bulk action was done",
    "an attempt withdrawn after it had connected",
    "a restored backup that was refused",
    "the directory was changed during faults",
    "a change of a calendar that was not confirmed",
    "a run that failed by its body",
    "a job that succeeded",
    "a job that failed",
    "a job that timed out",
    "a job that went silent",
    "a run that was cancelled",
    "a job that reported its end twice",
    "a report before its 202",
    "a report after a lost 202",
    "a late report",
    "a claim that lost",
    "an edit that named the runs it cancelled",
    "a job that was told to stop",
    "a job that outlived its leader",
    "a job that was run again",
    "a job that was redriven",
    "a delete that said no close to the due time",
    "a delete that said yes",
    "a delete that said maybe",
    "a due time that fired again after a revival",
    "a revival was repeated after a delete",
    "a restart after its task had fired",
    "a message that failed",
    "a message that arrived twice",
    "a message that only counts some events",
    "a recovery was reported",
];
/// Failures that are printed with their full output. Of the others only the seed is printed.
const PRINTED_MAX: usize = 3;
/// A run that needs more CPU time loops. Unlike real time, that does not depend on how busy the machine is.
const RUN_CPU_SECS_MAX: u64 = 300;
/// A run that takes longer in real time is blocked.
const RUN_SECS_MAX: u64 = 3_600;
/// Exit code of `timeout` when it has ended a run.
const TIMED_OUT: i32 = 124;
/// The signal that ends a process at its limit of CPU time.
const SIGXCPU: i32 = 24;

/// A range of seeds, with both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seeds {
    first: u64,
    last: u64,
}

impl Seeds {
    /// Each seed of the range.
    pub fn iter(self) -> impl Iterator<Item = u64> {
        self.first..=self.last
    }

    /// A range with one seed.
    pub fn one(seed: u64) -> Self {
        Self {
            first: seed,
            last: seed,
        }
    }
}

/// The text is not a range of seeds.
#[derive(Debug, PartialEq, Eq)]
pub struct NoSeeds;

impl std::error::Error for NoSeeds {}

impl std::fmt::Display for NoSeeds {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("give two numbers, the first not above the second, as 1..200")
    }
}

impl FromStr for Seeds {
    type Err = NoSeeds;

    fn from_str(text: &str) -> Result<Self, NoSeeds> {
        let (first, last) = text.split_once("..").ok_or(NoSeeds)?;
        let number = |text: &str| text.parse::<u64>().map_err(|_| NoSeeds);
        let (first, last) = (number(first)?, number(last)?);
        (first <= last).then_some(Self { first, last }).ok_or(NoSeeds)
    }
}

/// Sums over all runs.
#[derive(Default)]
struct Sums {
    failed: Vec<String>,
    reached: BTreeMap<String, u64>,
    simulated_ms: u64,
}

/// Runs each scenario with its seed.
pub fn run(work: &[(&str, u64)], jobs: usize, twice: bool, sometimes: bool) -> ExitCode {
    let began = began();
    let bar = ProgressBar::new(work.len() as u64);
    let style = ProgressStyle::with_template("{bar:40} {pos}/{len} runs, {msg} failed, {elapsed} ({eta} left)");
    bar.set_style(style.expect("a constant template"));
    bar.set_message("0");
    bar.enable_steady_tick(Duration::from_secs(1));
    let (next, sums) = (AtomicUsize::new(0), Mutex::new(Sums::default()));
    std::thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            scope.spawn(|| {
                while let Some((name, seed)) = work.get(next.fetch_add(1, Ordering::SeqCst)) {
                    match judge(name, *seed, twice) {
                        Ok(output) => sums.lock().count(&output),
                        Err(text) => sums.lock().fail(name, *seed, &text, &bar),
                    }
                    bar.inc(1);
                }
            });
        }
    });
    bar.finish_and_clear();
    let sums = sums.into_inner();
    report(&sums, work.len(), began.elapsed(), sometimes)
}

#[expect(
    clippy::disallowed_methods,
    reason = "how long the runs take for people, outside every run"
)]
fn began() -> Instant {
    Instant::now()
}

/// The output of the run, or what is wrong.
fn judge(name: &str, seed: u64, twice: bool) -> Result<String, String> {
    let verdict = child(name, seed, twice).and_then(|first| {
        if !twice || !first.status.success() {
            return Ok(first);
        }
        let second = child(name, seed, twice)?;
        if first.stdout == second.stdout {
            return Ok(second);
        }
        Err(io::Error::other(difference(&first.stdout, &second.stdout)))
    });
    let output = verdict.map_err(|error| error.to_string())?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let mut text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.code() == Some(TIMED_OUT) {
        text = format!("{text}ended after {RUN_SECS_MAX} s of real time: it is blocked\n");
    }
    if output.status.signal() == Some(SIGXCPU) {
        text = format!("{text}ended after {RUN_CPU_SECS_MAX} s of CPU time: it loops\n");
    }
    Err(text)
}

fn child(name: &str, seed: u64, twice: bool) -> io::Result<Output> {
    let limited = format!(r#"ulimit -c 0 && ulimit -S -t {RUN_CPU_SECS_MAX} && exec timeout {RUN_SECS_MAX} "$0" "$@""#);
    let mut command = Command::new("sh");
    command.args(["-c", &limited]).arg(std::env::current_exe()?);
    command.args(["--seed", &seed.to_string(), "--scenario", name]);
    if twice {
        command.args(["--trace", "debug"]);
    }
    command.output()
}

fn difference(first: &[u8], second: &[u8]) -> String {
    let (first, second) = (String::from_utf8_lossy(first), String::from_utf8_lossy(second));
    let same = first
        .lines()
        .zip(second.lines())
        .take_while(|(one, other)| one == other)
        .count();
    let line = |text: &str| text.lines().nth(same).unwrap_or("(the end)").to_owned();
    format!(
        "the same seed gave two traces; they differ from line {}:\n- {}\n+ {}\n",
        same + 1,
        line(&first),
        line(&second)
    )
}

impl Sums {
    /// Prints the failure at once: a campaign takes an hour, and may be stopped.
    fn fail(&mut self, name: &str, seed: u64, text: &str, bar: &ProgressBar) {
        let text = if self.failed.len() < PRINTED_MAX { text } else { "" };
        bar.suspend(|| println!("---- FAILED: {name}, seed {seed}\n{text}"));
        self.failed.push(format!("{name} {seed}"));
        bar.set_message(self.failed.len().to_string());
    }

    fn count(&mut self, output: &str) {
        for line in output.lines() {
            if let Some(reached) = line.strip_prefix("reached ") {
                for what in reached.split("; ").filter(|what| !what.is_empty()) {
                    *self.reached.entry(what.to_owned()).or_default() += 1;
                }
            }
            let simulated = line.strip_prefix("simulated ").and_then(|rest| rest.split_once(" s,"));
            if let Some((secs, _)) = simulated {
                let ms: u64 = secs.replace('.', "").parse().unwrap_or(0);
                self.simulated_ms += ms;
            }
        }
    }
}

#[expect(clippy::cast_precision_loss, reason = "figures for people")]
fn report(sums: &Sums, runs: usize, took: Duration, sometimes: bool) -> ExitCode {
    let (wall, simulated) = (took.as_secs_f64(), sums.simulated_ms as f64 / 1e3);
    println!(
        "{runs} runs in {wall:.0} s: {:.0} a minute, {:.0} simulated seconds in a second",
        runs as f64 * 60.0 / wall,
        simulated / wall
    );
    for (what, count) in &sums.reached {
        println!("{count:>7} x {what}");
    }
    let missing: Vec<_> = SOMETIMES
        .iter()
        .filter(|what| !sums.reached.contains_key(**what))
        .collect();
    for what in missing.iter().filter(|_| sometimes) {
        println!("never reached: {what}");
    }
    if !sums.failed.is_empty() {
        println!("FAILED: {} of {runs}: {}", sums.failed.len(), sums.failed.join(", "));
        return ExitCode::FAILURE;
    }
    if sometimes && !missing.is_empty() {
        println!(
            "FAILED: the runs never reached {} states that make them worth their time",
            missing.len()
        );
        return ExitCode::FAILURE;
    }
    println!("OK: {runs} runs, no promise was broken");
    ExitCode::SUCCESS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_are_a_range() {
        assert_eq!("3..9".parse(), Ok(Seeds { first: 3, last: 9 }));
        for bad in ["", "3", "9..3", "a..b", "1..=2"] {
            assert_eq!(bad.parse::<Seeds>(), Err(NoSeeds), "{bad}");
        }
    }

    #[test]
    fn the_output_of_a_run_is_counted() {
        let mut sums = Sums::default();
        sums.count("reached a; b\nsimulated 12.500 s, 3 nodes, 1 calls, 2 attempts\ntrace 00");
        sums.count("reached b\nsimulated 0.500 s, 3 nodes, 1 calls, 2 attempts\ntrace 00");
        assert_eq!(sums.simulated_ms, 13_000);
        assert_eq!(sums.reached.get("b"), Some(&2));
    }

    #[test]
    fn the_first_difference_is_shown() {
        let result = difference(b"a\nb\nc", b"a\nx\nc");
        assert!(
            result.contains("from line 2") && result.contains("- b") && result.contains("+ x"),
            "{result}"
        );
    }
}
