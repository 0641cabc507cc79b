//! `xcron task logs --follow`: polls one run through its attempts, until its job has ended.

use std::io;
use std::time::Duration;

use tokio::time::sleep;

use crate::task::logs::OutputWriter;
use crate::task::logs::lines::NewLines;
use crate::task::logs::run::{Run, has_late_result, kept_output, not_found};
use crate::task::wait::through_outage;
use crate::{complain, print_status};
use xcron_client::Client;
use xcron_types::fires::Attempt;
use xcron_types::job_output::LiveOutput;
use xcron_types::json::Timestamp;
use xcron_types::runs::RunStatus;
use xcron_types::v1::{TaskInfo, Trigger};

pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How many polls wait for a stopping job's last output. A job whose worker has died never sends it.
const STOPPING_POLLS_MAX: u32 = 60;
/// A line without its line feed is shown after this many polls without a new line, because it may explain a hang.
const QUIET_POLLS: u32 = 5;

/// Prints a run's output as it arrives, across its attempts. `id` is the task's id, and `fire_id` is the id of a run,
/// if the user gave one.
///
/// A cancelled run can end while its job is still stopping and printing. So after the run has ended, this waits a
/// limited time for the job to stop. A job that has resumed after a lost heartbeat is followed until it ends.
pub(super) async fn follow(
    client: &Client,
    id: &str,
    fire_id: Option<&str>,
    writer: OutputWriter,
) -> anyhow::Result<()> {
    let mut run = wait_for_run_to_start(client, id, fire_id).await?;
    let is_between_runs = fire_id.is_none() && run.outcome.is_some();
    // `run.log` lists the run's attempts. Printing starts at the latest one, so earlier output is not shown.
    let latest_attempt = run.log.last().map_or(1, |last| last.attempt);
    let mut printer = AttemptPrinter::new(writer, &run, latest_attempt);
    let mut status_line = Notice::default();
    let mut stop_wait = StopWait::default();
    // Whether the job works on, although its run no longer waits for it. Only the list of live output shows that.
    let mut has_resumed = false;

    loop {
        let live = run.live_output(client, id).await;
        if let Ok(listed) = &live {
            let had_resumed = has_resumed;
            has_resumed = listed.is_some() && !run.is_job_running_or_stopping();
            if had_resumed && listed.is_none() {
                // The job may have ended since `run` was read.
                run = through_outage(async || Run::get(client, id, Some(&run.fire_id)).await).await?;
            }
        }

        let expects_more_output = has_resumed || (run.is_job_running_or_stopping() && !stop_wait.has_timed_out());
        printer.print_ended_attempts(&run, expects_more_output)?;
        if expects_more_output {
            let is_late = run.status != RunStatus::Running;
            printer.print_live(live, is_late)?;
        }
        status_line.show(run.summary());

        let has_run_ended = run.outcome.is_some();
        if has_run_ended && !has_resumed {
            if !expects_more_output {
                // The job has stopped, or the wait for that has timed out.
                break;
            }
            // The run has ended, but its job is still stopping. `stop_wait` times out after a fixed number of polls.
            stop_wait.count_poll();
        }

        sleep(POLL_INTERVAL).await;
        let newer = through_outage(async || Run::get(client, id, Some(&run.fire_id)).await).await?;
        if was_retried_manually(&run, &newer) {
            // The retry keeps the run's id, but its attempts start again from 1.
            complain("the run was retried");
            printer = AttemptPrinter::new(writer, &run, 1);
            stop_wait = StopWait::default();
        }
        run = newer;
    }

    if run.is_job_running_or_stopping() {
        complain("the job has not confirmed that it stopped, so its output may be incomplete");
    }
    if is_between_runs {
        complain("this run had already ended; add --across-runs to wait for later runs");
    }
    Ok(())
}

/// Whether someone has retried a run between two reads of it. Then the run has a new trigger, or it had ended and is in
/// progress again.
fn was_retried_manually(before: &Run, after: &Run) -> bool {
    after.trigger != before.trigger || (before.outcome.is_some() && after.outcome.is_none())
}

/// Limits the wait for a job that is still stopping after its run has ended.
#[derive(Default)]
struct StopWait {
    polls: u32,
}

impl StopWait {
    /// Counts one poll of the wait. At the first one, tells the user that the wait has begun.
    fn count_poll(&mut self) {
        if self.polls == 0 {
            complain("waiting up to a minute for the job to stop");
        }
        self.polls += 1;
    }

    fn has_timed_out(&self) -> bool {
        self.polls >= STOPPING_POLLS_MAX
    }
}

/// Finds the run to follow. If a run is queued, or the task has yet to run for the first time, waits for that run to
/// start. So the command can come right after `task create`, `task run` or `task retry`.
///
/// `id` is the task's id, and `fire_id` is the id of a run, if the user gave one.
async fn wait_for_run_to_start(client: &Client, id: &str, fire_id: Option<&str>) -> anyhow::Result<Run> {
    let mut waiting = Notice::default();
    loop {
        // Read the task's queue before its history. In the other order, a run that starts between the two requests
        // would be in neither response.
        // `through_outage` repeats a request while the cluster is unavailable.
        let task = through_outage(async || Ok(client.tasks().get(id).await?)).await?;
        let run = through_outage(async || Run::find(client, id, fire_id).await).await?;

        let awaits_first_run = run.is_none() && fire_id.is_none() && task.paused.is_none();
        if should_wait_for_queued_run(&task, run.as_ref(), fire_id) {
            waiting.show("waiting for the queued run to start".to_owned());
        } else if awaits_first_run && let Some(due_at) = task.next_due_at {
            waiting.show(format!("waiting for the first run, which is due at {due_at}"));
        } else {
            return run.ok_or_else(|| not_found(id, fire_id));
        }

        sleep(POLL_INTERVAL).await;
    }
}

/// Whether the run to follow is still in the task's queue. `fire_id` is the id of the run that the user asked for, if
/// any. `found` is that run in the task's history. Without an id, it is the newest running job, or else the latest run.
fn should_wait_for_queued_run(task: &TaskInfo, found: Option<&Run>, fire_id: Option<&str>) -> bool {
    // A run that is not in the history may not have started yet.
    let Some(run) = found else {
        return has_run_about_to_start(task);
    };

    let is_in_progress = run.outcome.is_none();
    if is_in_progress {
        return false;
    }

    if fire_id.is_some() {
        // The run that the user asked for has ended, but a manual retry of it may be queued. The queue has no run ids,
        // so recognise the retry by its due time, which is that of the original run.
        queued_due_times(task).any(|due_at| due_at == run.due_at)
    } else {
        // The user wants the latest run, so one that is about to start is better than one that has ended.
        has_run_about_to_start(task)
    }
}

fn has_run_about_to_start(task: &TaskInfo) -> bool {
    // A run that must never be sent twice is listed as `claimed` from just before its request is sent.
    queued_due_times(task).next().is_some() || task.claimed.is_some()
}

/// The due times of the runs in the task's queue.
fn queued_due_times(task: &TaskInfo) -> impl Iterator<Item = Timestamp> {
    // The queue also holds calls that report a result to the task's `on_result` URL. They have no job output.
    task.queued
        .iter()
        .filter(|queued| queued.trigger != Trigger::Result)
        .map(|queued| queued.due_at)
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
pub(super) struct AttemptPrinter {
    writer: OutputWriter,
    fire_id: String,
    current_attempt: u16,
    is_fully_printed: bool,
    /// Whether live output has arrived after xcron had ended the attempt.
    has_printed_late_output: bool,
    lines: NewLines,
    quiet_polls: u32,
    notice: Notice,
}

impl AttemptPrinter {
    pub(super) fn new(writer: OutputWriter, run: &Run, current_attempt: u16) -> Self {
        Self {
            writer,
            fire_id: run.fire_id.clone(),
            current_attempt,
            is_fully_printed: false,
            has_printed_late_output: false,
            lines: NewLines::default(),
            quiet_polls: 0,
            notice: Notice::default(),
        }
    }

    /// Prints the remaining output of each attempt that has ended since the last poll. `expects_more_output` means
    /// that the job of the last attempt may still be writing, so that attempt does not count as ended.
    fn print_ended_attempts(&mut self, run: &Run, expects_more_output: bool) -> io::Result<()> {
        let attempts = &run.log;
        for (index, attempt) in attempts.iter().enumerate() {
            let number = attempt.attempt;
            if number < self.current_attempt {
                continue;
            }
            if number > self.current_attempt {
                // A new attempt has its own output, so start over with nothing printed.
                print_status(&format!("attempt {number}:"));
                *self = Self::new(self.writer, run, number);
            }

            let is_last = index + 1 == attempts.len();
            let is_still_writing = is_last && expects_more_output;
            if !is_still_writing {
                // This prints nothing if an earlier poll has already finished the attempt.
                self.print_rest_of_output_once(attempt)?;
            }
        }
        Ok(())
    }

    /// Prints the part of an ended attempt's output that was not printed while it ran. Does nothing if an earlier poll
    /// has already done that.
    pub(super) fn print_rest_of_output_once(&mut self, attempt: &Attempt) -> io::Result<()> {
        if self.is_fully_printed {
            return Ok(());
        }

        // Without a final report, the history has only what was saved when xcron ended the attempt. The job may have
        // printed more since then, and the saved lines must not be printed after those.
        let is_outdated = self.has_printed_late_output && !has_late_result(attempt);
        let final_output = if is_outdated { None } else { kept_output(attempt) };
        let rest = self.lines.take_unprinted(final_output);
        self.writer.write(&self.fire_id, self.current_attempt, &rest)?;
        self.is_fully_printed = true;
        Ok(())
    }

    /// Prints the complete lines that a running job has written since the last poll. `live` is the result of reading
    /// the job's output, and `is_late` says that xcron has already ended the job's attempt.
    pub(super) fn print_live(&mut self, live: anyhow::Result<Option<LiveOutput>>, is_late: bool) -> io::Result<()> {
        let live = match live {
            Ok(live) => live.unwrap_or_default(),
            // Keep following after an error, because the job's final output can still be read when it ends.
            Err(error) => {
                self.notice.show(format!("still waiting: {error:#}"));
                return Ok(());
            }
        };
        // There is no output if the job is not running, or if none has arrived from it yet.
        let Some(output) = &live.output else {
            return Ok(());
        };

        if is_late {
            self.has_printed_late_output = true;
            self.is_fully_printed = false;
        }

        // `output` is only the end of the job's output, so the total count tells which of its lines are new.
        let total_line_count = live.lines;
        let new_lines = self.lines.update(output, total_line_count);
        if !new_lines.is_empty() {
            self.quiet_polls = 0;
            return self.writer.write(&self.fire_id, self.current_attempt, &new_lines);
        }

        self.count_quiet_poll_and_show_unfinished_line();
        Ok(())
    }

    /// Counts a poll that found no new line. Every few such polls, shows the line that the job has begun but not
    /// finished, because it may explain why the job hangs.
    fn count_quiet_poll_and_show_unfinished_line(&mut self) {
        self.quiet_polls += 1;
        if self.quiet_polls.is_multiple_of(QUIET_POLLS) && !self.lines.unfinished().is_empty() {
            self.notice
                .show(format!("unfinished line: {}", self.lines.unfinished()));
        }
    }
}
