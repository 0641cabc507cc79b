//! `xcron task retry` with selectors: retries every matching open failure and waiting run, and reports what is left.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal};

use crate::exit::{CliError, Exit};
use crate::online::Api;
use crate::output::Show;
use crate::output::table::{Column, Row, Table, optional, rows};
use crate::task::paging::require_all_groups;
use crate::task::retry::warn_of_paused_flows;
use crate::{complain, print_status, terminal};
use xcron_client::Response;
use xcron_types::failures::{OmissionCause, RetriedRun, RetryRunsRequest, RetryRunsResponse};
use xcron_types::text::{counted, escaped, thousands};

/// Maximum number of tasks named in a note, and of refusals printed.
const NAMED_MAX: usize = 10;
/// Without a terminal, one line of progress is printed for this many pages.
const PAGES_PER_LINE: usize = 20;

const RUNS: Table<RetriedRun> = Table {
    columns: &[
        Column::id("task", |run| run.task.clone()),
        Column::id("webhook-id", |run| run.fire_id.clone()),
        Column::time("due", |run: &RetriedRun| run.due_at.to_string()).wide(),
        Column::text("period", |run: &RetriedRun| optional(run.period.as_ref())).wide(),
        Column::text("reason", |run: &RetriedRun| run.reason.clone()).wide(),
    ],
    id: |run| run.fire_id.clone(),
    if_empty: "no failed runs, and none that wait for a retry",
};

/// The sum of the pages so far.
#[derive(Default)]
struct Tally {
    pages: usize,
    runs: Vec<Row<RetriedRun>>,
    /// The runs that were left out, by the text that tells the user why, and what to do about them.
    omitted_by_explanation: BTreeMap<&'static str, OmittedRuns>,
    /// How many of those stay undone until a person acts.
    left_undone: u64,
    refused: usize,
    missing_groups: BTreeSet<u16>,
}

#[derive(Default)]
struct OmittedRuns {
    count: u64,
    example_tasks: BTreeSet<String>,
}

impl OmittedRuns {
    /// Counts the runs and names some of their tasks, as in "3 runs of billing, export".
    fn describe(&self) -> String {
        let mut tasks: Vec<&str> = self.example_tasks.iter().map(String::as_str).collect();
        // Only `NAMED_MAX` examples are collected, so a full list may lack further tasks.
        if tasks.len() == NAMED_MAX {
            tasks.push("...");
        }
        format!("{} of {}", counted(self.count, "run"), tasks.join(", "))
    }
}

/// Continues a bulk retry after its first response, and prints the result. Each request retries one page of runs.
pub(in crate::task) async fn follow(
    api: &Api,
    show: Show,
    mut request: RetryRunsRequest,
    mut first_page: Response<RetryRunsResponse>,
) -> anyhow::Result<()> {
    let verb = if request.dry_run {
        "dry run: would retry"
    } else {
        "retrying"
    };
    let mut tally = Tally::default();
    request.page_token = first_page.value.next_page_token.take();
    tally.add_page(first_page)?;

    while request.page_token.is_some() {
        tally.show_progress(verb);
        let result = api.sdk().retry_runs(&request).send().await;
        erase_progress();

        let mut page = match result {
            Ok(page) => page,
            Err(error) => {
                // The runs of earlier pages have been retried, so print them before failing.
                tally.print(show, verb)?;
                let advice = "stopped before the last run; repeat the command for the rest";
                return Err(anyhow::Error::new(error).context(advice));
            }
        };
        request.page_token = page.value.next_page_token.take();
        tally.add_page(page)?;
    }

    if tally.is_empty() {
        return print_no_matches(api, show);
    }
    tally.print(show, verb)?;
    // An accepted retry is not sent while its task's flow (a queue that tasks share) is paused.
    warn_of_paused_flows(api).await;
    tally.require_success()?;

    if tally.left_undone > 0 && !request.dry_run {
        let message = format!("{} left out, and still undone", counted(tally.left_undone, "run"));
        return Err(CliError::new(Exit::Conflict, message).into());
    }
    Ok(())
}

/// Says that no run has matched, and which namespace was searched.
fn print_no_matches(api: &Api, show: Show) -> anyhow::Result<()> {
    show.table(&[], &RUNS)?;
    let namespace = api
        .requested_namespace()
        .unwrap_or("the token's namespace, or `default`,");
    complain(&format!(
        "note: only {namespace} was searched; --namespace selects another"
    ));
    Ok(())
}

impl Tally {
    /// Adds one response of a bulk retry to the totals. Prints refusals at once, up to `NAMED_MAX` over all pages.
    fn add_page(&mut self, response: Response<RetryRunsResponse>) -> anyhow::Result<()> {
        let page = response.value;
        self.pages += 1;
        self.runs.extend(rows(&response.body, "fires")?);

        // Runs that the node has skipped on purpose are grouped by the explanation that the user gets for them.
        for run in page.omitted {
            let goes_on_by_itself = matches!(run.cause, OmissionCause::Parent | OmissionCause::BeforeSince);
            self.left_undone += u64::from(!goes_on_by_itself);

            let omitted = self
                .omitted_by_explanation
                .entry(explain_omission(run.cause))
                .or_default();
            omitted.count += 1;
            if omitted.example_tasks.len() < NAMED_MAX {
                omitted.example_tasks.insert(run.task);
            }
        }

        for run in page.refused {
            self.refused += 1;
            if self.refused <= NAMED_MAX {
                complain(&escaped(&format!("{}: {}", run.fire.task, run.detail)));
            }
        }

        // These are the Raft groups that did not respond. Only the first one's reason is printed.
        for missing in page.incomplete {
            if self.missing_groups.is_empty() {
                complain(&escaped(&format!("some runs cannot be read: {}", missing.reason)));
            }
            self.missing_groups.insert(missing.group);
        }
        Ok(())
    }

    /// Fails if the node has refused to retry a run, or if a Raft group did not respond.
    fn require_success(&self) -> anyhow::Result<()> {
        if self.refused > 0 {
            let message = format!("{} could not be retried", counted(self.refused as u64, "run"));
            return Err(CliError::new(Exit::Conflict, message).into());
        }
        require_all_groups(self.missing_groups.len())
    }

    /// Whether every group has responded, and none has an unfinished run that matches.
    fn is_empty(&self) -> bool {
        self.runs.is_empty()
            && self.omitted_by_explanation.is_empty()
            && self.refused == 0
            && self.missing_groups.is_empty()
    }

    fn show_progress(&self, verb: &str) {
        let line = format!("{verb} {} so far", counted(self.runs.len() as u64, "run"));
        if io::stderr().is_terminal() {
            terminal::progress(&line);
        } else if self.pages.is_multiple_of(PAGES_PER_LINE) {
            complain(&line);
        }
    }

    /// Prints the retried runs with their totals, and a note for each reason why other runs were left out. `verb`
    /// starts the line of totals, as in "retrying 3 runs".
    fn print(&self, show: Show, verb: &str) -> anyhow::Result<()> {
        if !self.runs.is_empty() {
            show.table(&self.runs, &RUNS)?;
            print_status(&self.totals_line(verb));
        }

        for (explanation, omitted) in &self.omitted_by_explanation {
            let note = format!("note: left out {}: {explanation}", omitted.describe());
            complain(&escaped(&note));
        }
        Ok(())
    }

    /// Counts the retried runs by their state before the retry, as in "retrying 3 runs: 1 waiting, 2 failed". A run was
    /// either waiting for its next attempt, or had failed for good.
    fn totals_line(&self, verb: &str) -> String {
        let total = self.runs.len() as u64;
        let waiting = self.runs.iter().filter(|run| run.value.waiting).count() as u64;
        format!(
            "{verb} {}: {} waiting, {} failed",
            counted(total, "run"),
            thousands(waiting),
            thousands(total - waiting)
        )
    }
}

fn erase_progress() {
    const LINE_CHARS_MAX: usize = 48;
    terminal::progress(&" ".repeat(LINE_CHARS_MAX));
    terminal::progress("");
}

fn explain_omission(cause: OmissionCause) -> &'static str {
    match cause {
        OmissionCause::InDoubt => {
            "in doubt or at-most-once, so the work may be done; check that, then name the run or pass --in-doubt"
        }
        OmissionCause::Grace => "the grace has passed; resolve the run, or name it to send it late",
        OmissionCause::Paused => "held by a pause; use 'xcron task resume', then repeat this command",
        OmissionCause::Parent => "waiting for a parent task; no retry is needed once that succeeds",
        OmissionCause::TooOld => "older failures that are only counted; use 'xcron task backfill', then resolve them",
        OmissionCause::BeforeSince => "still waiting, but last failed before --since",
        _ => "see 'xcron task explain'",
    }
}
