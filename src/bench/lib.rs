//! `xcron bench`: measures nodes from outside, over the public API.
//!
//! Owns the order of the phases: probes, creates, queries, callbacks, probes, report. It depends on nothing but the API, so
//! it measures any build and any number of nodes in the same way. It is a crate of its own because it is optimised, unlike the command line.

mod args;
mod beside;
pub mod callback;
mod client;
mod compare;
mod creates;
mod envelope;
mod figures;
mod interrupt;
mod ledger;
mod load;
mod probes;
mod progress;
mod query;
pub mod receiver;
mod report;
mod sink;
mod units;
mod wall;

#[cfg(test)]
mod tests;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use tokio::task::LocalSet;
use tokio::time::sleep;

pub use self::args::BenchArgs;
use self::args::Settings;
use self::figures::{Callbacks, Creates, Figures, Probe};
use self::interrupt::Interrupt;
use self::ledger::TaskLedger;
use self::progress::ProgressLine;
use self::sink::Sink;
use self::wall::wall_us;
use xcron_runtime::clock::Clock;

/// Time to wait after the last expected callback, to notice repeated ones.
const LINGER: Duration = Duration::from_secs(1);
const EXIT_INTERRUPTED: u8 = 130;

/// A benchmark whose arguments are valid.
#[derive(Debug)]
pub struct Bench {
    settings: Settings,
    earlier: Option<serde_json::Value>,
    is_json: bool,
}

impl Bench {
    pub fn new(args: BenchArgs) -> anyhow::Result<Self> {
        let is_json = args.json || args.output == "json";
        ensure!(
            !is_json || args.compare.is_none(),
            "--compare cannot be used with -o json"
        );

        Ok(Self {
            is_json,
            earlier: args.compare.as_deref().map(compare::read).transpose()?,
            settings: Settings::try_from(args)?,
        })
    }

    /// Returns the report and the exit code: 0 if it passed, 130 if it was interrupted, and 1 if callbacks were missing or early, or
    /// if no task was created.
    pub fn run(&self, clock: Arc<dyn Clock>) -> anyhow::Result<(String, ExitCode)> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let figures = LocalSet::new().block_on(&runtime, async {
            measure(&self.settings, clock, Interrupt::on_ctrl_c()).await
        })?;
        let comparison = match &self.earlier {
            Some(earlier) => compare::text(earlier, &serde_json::to_value(&figures)?),
            None => String::new(),
        };
        let report = if self.is_json {
            report::json(&figures)?
        } else {
            report::text(&figures)
        };
        let code = match (figures.failures().is_empty(), figures.interrupted) {
            (false, _) => ExitCode::FAILURE,
            (true, true) => ExitCode::from(EXIT_INTERRUPTED),
            (true, false) => ExitCode::SUCCESS,
        };
        Ok((format!("{comparison}{report}\n"), code))
    }
}

/// Runs all phases in order. An interrupt skips the remaining ones. Must run in a `LocalSet`.
async fn measure(settings: &Settings, clock: Arc<dyn Clock>, interrupt: Interrupt) -> anyhow::Result<Figures> {
    let ledger = Arc::new(TaskLedger::new(settings.tasks));
    let sink = Sink::start(settings.sink, Arc::clone(&ledger))?;
    reach_all(settings).await?;
    let before = probe(settings, &sink, &clock, &interrupt).await?;
    let load = load::run(settings, sink.callback_base(), &ledger, &clock, &interrupt);
    let (mut tally, beside) = beside::run(settings, clock.as_ref(), &interrupt, load).await;
    let (ids, last_due_s, acked) = (std::mem::take(&mut tally.ids), tally.last_due_s, tally.acked);
    let queries = match settings.queries {
        0 => None,
        _ => Some(query::run(settings, ids, &clock, &interrupt).await),
    };
    if let Some(wait) = settings.wait {
        let until_us = last_due_s.saturating_mul(1_000_000).saturating_add(units::micros(wait));
        await_callbacks(&ledger, acked, until_us, &clock, &interrupt).await;
    }
    // Taken before the second probe, so that callbacks after the wait do not count.
    let callbacks = settings.wait.map(|_| Callbacks::of(&ledger));
    let interrupted = interrupt.happened();
    let creates = Creates::of(tally, settings.tasks);
    let mut figures = Figures::new(settings, creates, queries.map(Into::into), callbacks, interrupted);
    figures.beside = beside.into_iter().map(|calls| (calls.name, calls.into())).collect();
    let after = probe(settings, &sink, &clock, &interrupt).await?;
    Ok(match before {
        Some(before) => figures.with_probes(before, after),
        None => figures,
    })
}

async fn reach_all(settings: &Settings) -> anyhow::Result<()> {
    for node in &settings.nodes {
        let reached = client::reach(node).await.map_err(anyhow::Error::msg);
        reached.with_context(|| {
            let authority = &node.authority;
            format!("cannot reach a node at {authority}; start one, or choose another with --api")
        })?;
    }
    Ok(())
}

async fn probe(
    settings: &Settings,
    sink: &Sink,
    clock: &Arc<dyn Clock>,
    interrupt: &Interrupt,
) -> anyhow::Result<Option<Probe>> {
    match &settings.probe_dir {
        Some(dir) if !interrupt.happened() => probes::run(settings, dir, sink, clock).await.map(Some),
        _ => Ok(None),
    }
}

/// Waits until every acknowledged task has a callback, and then for repeated ones, but not beyond `until_us`.
async fn await_callbacks(
    ledger: &TaskLedger,
    acked: u64,
    until_us: u64,
    clock: &Arc<dyn Clock>,
    interrupt: &Interrupt,
) {
    let mut progress = ProgressLine::new("callbacks", acked, clock);
    while !interrupt.happened() && wall_us() < until_us {
        // Counting all tasks is slow, so it begins only when there are enough callbacks. Tasks with an unknown create count
        // too.
        if ledger.tasks_called() >= acked && ledger.counts().missing == 0 {
            tokio::select! {
                () = sleep(LINGER) => {}
                () = interrupt.wait() => {}
            }
            break;
        }
        tokio::select! {
            () = sleep(ProgressLine::TICK) => progress.show(ledger.tasks_called(), ""),
            () = interrupt.wait() => {}
        }
    }
    progress.finish(ledger.tasks_called());
}
