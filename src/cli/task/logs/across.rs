//! `xcron task logs --follow --across-runs`: prints the output of every attempt of a task, until it is interrupted.
//!
//! It follows attempts and not runs, so that a run that waits hours for its retry does not hide the later ones.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::sleep;

use crate::task::logs::OutputWriter;
use crate::task::logs::follow::{AttemptPrinter, POLL_INTERVAL};
use crate::task::logs::run::{PAGE_SIZE, Run};
use crate::task::wait::through_outage;
use crate::{complain, print_status};
use xcron_client::Client;
use xcron_types::fires::Attempt;
use xcron_types::runs::RunStatus;

/// The number of finished runs that a poll reads, unless all of them are new.
const RUNS_PER_POLL: usize = 4;
/// The number of printed attempts that are remembered. It is far more than a page of the history has.
const PRINTED_MAX: usize = 20_000;

/// Identifies an attempt, and sorts by its start. A manual retry keeps the run's id, and counts its attempts from 1 again.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct AttemptKey {
    started_ms: u64,
    fire_id: String,
    number: u16,
}

impl AttemptKey {
    fn of(run: &Run, attempt: &Attempt) -> Self {
        Self {
            started_ms: attempt.started_at.as_millis(),
            fire_id: run.fire_id.clone(),
            number: attempt.attempt,
        }
    }
}

struct TaskFollower<'a> {
    client: &'a Client,
    task_id: &'a str,
    writer: OutputWriter,
    /// The attempts that have been printed, or that were over before the command began.
    printed: BTreeSet<AttemptKey>,
    /// The attempts whose jobs are still writing.
    live: BTreeMap<AttemptKey, AttemptPrinter>,
}

/// Prints the task's latest attempt and its running jobs, and then each later attempt.
pub(super) async fn follow(client: &Client, task_id: &str, writer: OutputWriter) -> anyhow::Result<()> {
    let mut follower = TaskFollower {
        client,
        task_id,
        writer,
        printed: BTreeSet::new(),
        live: BTreeMap::new(),
    };

    let (mut runs, _) = follower.read_runs(PAGE_SIZE).await?;
    let mut past = attempts_by_start(&runs);
    if past.pop_last().is_none() {
        complain("waiting for the first run");
    }
    past.retain(|_, (run, attempt)| !is_writing(run, attempt));
    follower.printed = past.into_keys().collect();

    loop {
        follower.print_news(&runs).await?;
        sleep(POLL_INTERVAL).await;
        runs = follower.read_new_runs().await?;
    }
}

impl TaskFollower<'_> {
    async fn read_runs(&self, count: usize) -> anyhow::Result<(Vec<Run>, bool)> {
        through_outage(async || Run::latest(self.client, self.task_id, count).await).await
    }

    /// Reads the history back to a run that an earlier poll has seen.
    async fn read_new_runs(&self) -> anyhow::Result<Vec<Run>> {
        let (runs, has_older) = self.read_runs(RUNS_PER_POLL).await?;
        if !has_older || self.has_printed_oldest(&runs) == Some(true) {
            return Ok(runs);
        }

        let (runs, has_older) = self.read_runs(PAGE_SIZE).await?;
        if has_older && self.has_printed_oldest(&runs) == Some(false) {
            complain("note: the task runs faster than this command can follow, so some runs may be left out");
        }
        Ok(runs)
    }

    /// Whether the oldest finished run of `runs` has been printed. `None` if no finished run has an attempt.
    fn has_printed_oldest(&self, runs: &[Run]) -> Option<bool> {
        let mut finished = runs.iter().rev().filter(|run| run.outcome.is_some());
        let key = finished.find_map(|run| Some(AttemptKey::of(run, run.log.last()?)))?;
        Some(self.printed.contains(&key))
    }

    /// Prints the output of `runs` that is new. Each run's state goes to standard error when its job is first seen, and
    /// when its latest attempt ends.
    async fn print_news(&mut self, runs: &[Run]) -> anyhow::Result<()> {
        let listed = attempts_by_start(runs);
        let mut still_live = BTreeMap::new();

        // Among attempts that began in one millisecond, as on the test clock, an earlier poll has seen the older one.
        let mut in_order: Vec<_> = listed.iter().collect();
        in_order.sort_by_key(|(key, _)| (key.started_ms, !self.live.contains_key(key)));

        for (key, (run, attempt)) in in_order {
            if self.printed.contains(key) {
                continue;
            }
            let known = self.live.remove(key);
            let is_new = known.is_none();
            let mut printer = known.unwrap_or_else(|| AttemptPrinter::new(self.writer, run, attempt.attempt));

            if is_writing(run, attempt) {
                if is_new {
                    print_status(&run.summary());
                }
                let output = run.live_output(self.client, self.task_id).await;
                printer.print_live(output, run.status != RunStatus::Running)?;
                still_live.insert(key.clone(), printer);
                continue;
            }

            printer.print_rest_of_output_once(attempt)?;
            if is_latest(run, attempt) {
                print_status(&run.summary());
            }
            self.printed.insert(key.clone());
        }

        // A job that is slow to stop may be further back in the history than this poll has read. A later poll that
        // reads more must not print it from its start again.
        let out_of_sight = std::mem::replace(&mut self.live, still_live);
        self.printed.extend(out_of_sight.into_keys());

        let surplus = self.printed.len().saturating_sub(PRINTED_MAX);
        let unlisted = self.printed.iter().filter(|key| !listed.contains_key(key));
        for key in unlisted.take(surplus).cloned().collect::<Vec<_>>() {
            self.printed.remove(&key);
        }
        Ok(())
    }
}

fn attempts_by_start(runs: &[Run]) -> BTreeMap<AttemptKey, (&Run, &Attempt)> {
    let mut attempts = BTreeMap::new();
    for run in runs {
        for attempt in &run.log {
            attempts.insert(AttemptKey::of(run, attempt), (run, attempt));
        }
    }
    attempts
}

fn is_latest(run: &Run, attempt: &Attempt) -> bool {
    run.log.last().is_some_and(|last| last.attempt == attempt.attempt)
}

fn is_writing(run: &Run, attempt: &Attempt) -> bool {
    is_latest(run, attempt) && run.is_job_running_or_stopping()
}
