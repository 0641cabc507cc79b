//! `xcron task logs`: prints the output of one run, and follows it while the job runs.
//!
//! The job's lines go to standard output, and everything about the run goes to standard error.

use std::io::{self, Write};

use serde_json::json;

use self::run::Run;
use crate::exit::{CliError, Exit, usage};
use crate::online::Api;
use crate::output::{Form, Show, json_line};
use crate::task::ids::validate_task_id;
use crate::task::wait::printable;
use crate::{complain, print_status, terminal};
use xcron_client::Client;
use xcron_types::job_output::LiveOutput;
use xcron_types::json::Timestamp;
use xcron_types::tokens::Scope;

mod across;
mod follow;
mod lines;
pub(super) mod run;

const EXAMPLES: &str = "\
Examples:
  xcron task logs clearing
  xcron task logs clearing --follow
  xcron task logs poll --follow --across-runs
  xcron task logs clearing WEBHOOK-ID     a run from 'xcron runs --failed' or 'xcron task history'

xcron keeps the last 16 KiB of a job's output. For a task without a long job, this prints the kept response.
The exit code does not depend on the run's result.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Logs {
    /// Task id
    id: String,
    /// The run to print [default: the newest running job, or else the latest run]
    #[arg(value_name = "WEBHOOK-ID")]
    fire_id: Option<String>,
    /// Print new lines until the run ends, including those of its retries
    #[arg(short, long)]
    follow: bool,
    /// With --follow: go on with the task's later runs, until you interrupt it
    #[arg(long, requires = "follow", conflicts_with = "fire_id")]
    across_runs: bool,
}

impl Logs {
    /// `xcron task logs`: prints the output of one run. With `--follow`, keeps printing until the run ends.
    pub(super) async fn run(self, api: &Api, show: Show) -> anyhow::Result<()> {
        let id = validate_task_id(&self.id)?;
        // The flag `--curl` prints requests instead of sending them, but this command needs the responses.
        api.refuse_curl()?;
        let writer = match show.form() {
            Form::Table | Form::Wide => OutputWriter::Text,
            Form::Json => OutputWriter::Json,
            Form::Yaml | Form::Id => return Err(usage("this command prints text, or JSON with -o json")),
        };

        // The API hides a job's output from tokens without the scope `write`, so the job would seem to be silent.
        require_write_scope(api).await?;

        // Following can take long, so use a client that retries and moves on to other nodes.
        let client = api.with_failover().await?;
        let result = if self.across_runs {
            across::follow(&client, id, writer).await
        } else if self.follow {
            follow::follow(&client, id, self.fire_id.as_deref(), writer).await
        } else {
            self.print_once(&client, writer).await
        };

        // A closed pipe is no error, because a reader such as `head` may stop early.
        match result {
            Err(error) if error.downcast_ref().map(io::Error::kind) == Some(io::ErrorKind::BrokenPipe) => Ok(()),
            result => result,
        }
    }

    /// Prints a running job's output so far, or else the output that the history has kept of the run's last attempt.
    /// The run's state and other notes go to standard error.
    async fn print_once(&self, client: &Client, writer: OutputWriter) -> anyhow::Result<()> {
        let (run, live) = self.read_run_and_live_output(client).await?;

        let live_text = live.as_ref().and_then(|live| live.output.as_deref());
        let kept_text = run.log.last().and_then(run::kept_output);
        print_output(live_text.or(kept_text).unwrap_or_default(), &run, writer)?;

        print_status(&run.summary());
        if let Some(received_at) = live.and_then(|live| live.received_at) {
            note_age_of_output(client, received_at).await;
        }

        // A user who gives no run id is often looking for a failure, which may be in an earlier run than the one shown.
        let has_given_run_id = self.fire_id.is_some();
        let may_want_another_run = !has_given_run_id && !run.is_unresolved_failure();
        if may_want_another_run {
            note_unresolved_failures(client, &self.id).await;
        }
        Ok(())
    }

    /// Reads the run to print, and the output of its job so far. That output is `None` once the job has ended.
    async fn read_run_and_live_output(&self, client: &Client) -> anyhow::Result<(Run, Option<LiveOutput>)> {
        let mut run = Run::get(client, &self.id, self.fire_id.as_deref()).await?;
        let live = run.live_output(client, &self.id).await?;

        // A running job without live output may have ended between the two requests. Read the run again, to get its
        // final output.
        if live.is_none() && run.is_job_running_or_stopping() {
            run = Run::get(client, &self.id, Some(&run.fire_id)).await?;
        }
        Ok((run, live))
    }
}

/// Fails unless the token has the scope `write`. For other tokens the API omits a job's output, so that the job would
/// seem to have printed nothing.
async fn require_write_scope(api: &Api) -> anyhow::Result<()> {
    let token = api.auxiliary_client().whoami().await?;
    if token.has(Scope::Write) {
        return Ok(());
    }

    let text = "a job's output requires a token with the scope `write`";
    Err(CliError::new(Exit::Unauthorised, text).into())
}

/// Prints the `output` of `run`, ending in a line feed. If it is empty, says so on standard error.
fn print_output(output: &str, run: &Run, writer: OutputWriter) -> io::Result<()> {
    if output.is_empty() {
        if run.is_job_running_or_stopping() {
            complain("no output has arrived yet; --follow waits for it");
        } else {
            // The job is not running, and the task's history stores no output for the run's last attempt.
            complain("this run has no kept output");
        }
        return Ok(());
    }

    let attempt = run.log.last().map_or(1, |last| last.attempt);
    if output.ends_with('\n') {
        writer.write(&run.fire_id, attempt, output)
    } else {
        writer.write(&run.fire_id, attempt, &format!("{output}\n"))
    }
}

/// How a job's output is printed.
#[derive(Clone, Copy)]
enum OutputWriter {
    Text,
    /// One object for each piece of output, which names its run and its attempt.
    Json,
}

impl OutputWriter {
    /// Prints a job's text. Unlike [`crate::print`], this fails on a closed pipe, so that following ends.
    fn write(self, fire_id: &str, attempt: u16, text: &str) -> io::Result<()> {
        if text.is_empty() {
            return Ok(());
        }

        let printed = match self {
            Self::Text => printable(text),
            Self::Json => json_line(&json!({ "fire_id": fire_id, "attempt": attempt, "output": text }))?,
        };
        let mut out = terminal::out();
        out.write_all(printed.as_bytes())?;
        out.flush()
    }
}

async fn note_age_of_output(client: &Client, received_at: Timestamp) {
    if let Ok(clock) = client.clock().await {
        let age_secs = clock.now.as_millis().saturating_sub(received_at.as_millis()) / 1_000;
        complain(&format!("this output was received {age_secs}s ago"));
    }
}

/// Points out earlier failures, because the latest run may not be the one that the user was alerted about.
async fn note_unresolved_failures(client: &Client, id: &str) {
    if let Ok(task) = client.tasks().get(id).await
        && task.unfinished.open_failures > 0
    {
        complain(&format!(
            "note: the task has open failures; to print one, add its webhook-id from 'xcron runs --failed --task {id}'"
        ));
    }
}
