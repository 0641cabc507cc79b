//! `xcron task logs --follow`: polls one run through its attempts, until its job has ended.

use std::io;
use std::time::Duration;

use tokio::time::sleep;

use crate::complain;
use crate::task::logs::lines::NewLines;
use crate::task::logs::run::{Run, kept_output, not_found};
use crate::task::logs::write_output;
use crate::task::wait::through_outage;
use xcron_client::Client;
use xcron_types::job_output::LiveOutput;
use xcron_types::task::Trigger;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How many polls wait for a stopping job's last output. A job whose worker has died never sends it.
const STOPPING_POLLS_MAX: u32 = 60;
/// A line without its line feed is shown after this many polls without a new line, because it may explain a hang.
const QUIET_POLLS: u32 = 5;

/// Prints a run's output as it arrives, across its attempts. `fire_id` names the run, if the user did.
///
/// A run can have its outcome while its job is still stopping, as after a cancellation. So following ends when the run
/// has ended and its job has either stopped, or has had [`STOPPING_POLLS_MAX`] polls to do so.
pub(super) async fn follow(client: &Client, id: &str, fire_id: Option<&str>) -> anyhow::Result<()> {
    let mut run = started_run(client, id, fire_id).await?;
    let mut printer = AttemptPrinter::new(run.log.last().map_or(1, |last| last.attempt));
    let mut status_line = Notice::default();
    let mut stopping_polls = 0;

    loop {
        let expects_more_output = run.may_print_more() && stopping_polls < STOPPING_POLLS_MAX;
        printer.print_ended_attempts(&run, expects_more_output)?;
        printer.print_live(run.live_output(client, id).await)?;
        status_line.show(run.summary());

        let has_ended = run.outcome.is_some();
        if has_ended && !expects_more_output {
            break;
        }
        if has_ended {
            if stopping_polls == 0 {
                complain("waiting up to a minute for the job to stop");
            }
            stopping_polls += 1;
        }

        sleep(POLL_INTERVAL).await;
        let newer = through_outage(async || Run::get(client, id, Some(&run.fire_id)).await).await?;
        let was_retried = newer.trigger != run.trigger || (has_ended && newer.outcome.is_none());
        if was_retried {
            // A manual retry keeps the run's id, but numbers its attempts anew.
            complain("the run was retried");
            printer = AttemptPrinter::new(1);
            stopping_polls = 0;
        }
        run = newer;
    }

    if run.may_print_more() {
        complain("the job has not confirmed that it stopped, so its output may be incomplete");
    }
    Ok(())
}

/// Finds the run to follow. Waits for a queued run or the first one, so that this command can come right after
/// `task create`, `run` or `retry`.
async fn started_run(client: &Client, id: &str, fire_id: Option<&str>) -> anyhow::Result<Run> {
    let mut waiting = Notice::default();
    loop {
        // Read the queue first, so that a run that starts between the two requests is not missed.
        let task = through_outage(async || Ok(client.tasks().get(id).await?)).await?;
        let run = through_outage(async || Run::find(client, id, fire_id).await).await?;

        // A call to `on_result` is queued like a run, but has none of the job's output.
        let mut queued = task
            .queued
            .iter()
            .filter(|queued| queued.trigger != Trigger::Result.into());
        let is_queued = match &run {
            // The run has started already.
            Some(run) if run.outcome.is_none() => false,
            // The named run has ended, but a retry of it may be queued.
            Some(run) if fire_id.is_some() => queued.any(|queued| queued.due_at == run.due_at),
            // Otherwise, wait for any run that is about to start. An at-most-once run is recorded as claimed just
            // before its request is sent.
            _ => queued.next().is_some() || task.claimed.is_some(),
        };
        let awaits_first_run =
            run.is_none() && fire_id.is_none() && task.next_due_at.is_some() && task.paused.is_none();
        if !is_queued && !awaits_first_run {
            return run.ok_or_else(|| not_found(id, fire_id));
        }

        waiting.show(match task.next_due_at {
            Some(due_at) if !is_queued => format!("waiting for the first run, which is due at {due_at}"),
            _ => "waiting for the queued run to start".to_owned(),
        });
        sleep(POLL_INTERVAL).await;
    }
}

/// A line on standard error that is printed only when it changes.
#[derive(Default)]
struct Notice(String);

impl Notice {
    fn show(&mut self, text: String) {
        if text != self.0 {
            complain(&text);
            self.0 = text;
        }
    }
}

/// Prints the output of one attempt, and then moves on to the next.
#[derive(Default)]
struct AttemptPrinter {
    current_attempt: u16,
    is_fully_printed: bool,
    lines: NewLines,
    quiet_polls: u32,
    notice: Notice,
}

impl AttemptPrinter {
    fn new(current_attempt: u16) -> Self {
        Self {
            current_attempt,
            ..Self::default()
        }
    }

    /// Prints the remaining output of each attempt that has ended since the last poll. The last attempt is skipped
    /// while its job may still write output, as `expects_more_output` says.
    fn print_ended_attempts(&mut self, run: &Run, expects_more_output: bool) -> io::Result<()> {
        let attempts = &run.log;
        for (index, attempt) in attempts.iter().enumerate() {
            if attempt.attempt > self.current_attempt {
                complain(&format!("attempt {}:", attempt.attempt));
                *self = Self::new(attempt.attempt);
            }

            let is_still_writing = expects_more_output && index + 1 == attempts.len();
            if attempt.attempt != self.current_attempt || is_still_writing || self.is_fully_printed {
                continue;
            }

            write_output(&self.lines.finish(kept_output(attempt)))?;
            self.is_fully_printed = true;
        }
        Ok(())
    }

    /// Prints the new complete lines of a running job. If the job stays quiet, also shows its unfinished line. A
    /// failure to read the output is only noted.
    fn print_live(&mut self, live: anyhow::Result<Option<LiveOutput>>) -> io::Result<()> {
        let live = match live {
            Ok(live) => live.unwrap_or_default(),
            // The final output comes from the history, so following is still worthwhile.
            Err(error) => {
                self.notice.show(format!("still waiting: {error:#}"));
                return Ok(());
            }
        };
        let Some(output) = &live.output else {
            return Ok(());
        };

        // `output` is only the end of the job's output, so the total count tells which of its lines are new.
        let total_line_count = live.lines;
        let new_lines = self.lines.update(output, total_line_count);
        if !new_lines.is_empty() {
            self.quiet_polls = 0;
            return write_output(&new_lines);
        }

        self.quiet_polls += 1;
        if self.quiet_polls.is_multiple_of(QUIET_POLLS) && !self.lines.unfinished().is_empty() {
            self.notice
                .show(format!("unfinished line: {}", self.lines.unfinished()));
        }
        Ok(())
    }
}
