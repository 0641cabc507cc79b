//! `xcron task history`: lists the past runs of a task.

use http::StatusCode;

use crate::online::Api;
use crate::output::Show;
use crate::output::table::{Column, Row, Table, optional, rows};
use crate::output::times::Times;
use crate::output::words::{for_people, run_state};
use crate::task::attempts::{excerpt, format_run, reason};
use crate::task::ids::validate_task_id;
use crate::task::paging::Items;
use crate::task::schedule::look_up_zone;
use crate::{complain, print, terminal};
use xcron_client::Client;
use xcron_types::fires::{Attempt, FireInProgress, FirePage};
use xcron_types::text::escaped;
use xcron_types::v1::{Outcome, Trigger};

#[derive(Debug, clap::Args)]
pub(super) struct History {
    /// Task id
    id: String,
    /// Maximum number of runs to list
    #[arg(long, default_value_t = 20, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=1_000))]
    limit: u32,
    /// Show every attempt with its response, error and job output, including those of runs in progress
    #[arg(long)]
    responses: bool,
}

type Fire = xcron_types::fires::Fire;

/// A pipe gets all but the last.
const COLUMNS: &[Column<Fire>] = &[
    Column::lines("due", due),
    Column::text("trigger", |run: &Fire| {
        for_people(run.outcome.trigger.name()).to_owned()
    })
    .minor(),
    Column::text("verdict", status),
    Column::text("reason", |run| {
        reason(&run.outcome.reason, run.outcome.cause.as_deref())
    }),
    Column::text("attempts", |run: &Fire| run.outcome.attempts.to_string()).minor(),
    Column::time("ended", |run: &Fire| run.outcome.at.to_string()).minor(),
    Column::id("webhook-id", |run: &Fire| optional(run.outcome.fire_id.as_ref())).minor(),
    Column::lines("attempts made", attempts).wide(),
    Column::text("response", |run| excerpt(&run.log)),
];

const RUNS: Table<Fire> = Table {
    columns: COLUMNS.split_at(COLUMNS.len() - 1).0,
    id: |run| optional(run.outcome.fire_id.as_ref()),
    if_empty: "no finished runs yet: 'xcron task explain' shows runs in progress and the next run",
};

const WITH_RESPONSES: Table<Fire> = Table {
    columns: COLUMNS,
    ..RUNS
};

impl History {
    pub(super) async fn run(self, api: &Api, show: Show) -> anyhow::Result<()> {
        let id = validate_task_id(&self.id)?;
        let mut runs = Items::read(api.sdk().list_fires(id).decode_as::<FirePage>(), "fires", self.limit).await?;
        let in_progress = runs.beside::<FireInProgress>("in_progress")?;
        let zone = look_up_zone(api, show, id).await;
        for run in &mut runs.rows {
            run.zone.clone_from(&zone);
        }
        let times = show.times(zone.as_deref());
        let is_text = self.responses && show.is_for_people();
        for run in &in_progress {
            if is_text {
                print(&format_run(&heading(&run.value, &times), &run.value.log, &times))?;
            } else if show.is_interactive() {
                let last = &run.value.log[run.value.log.len().saturating_sub(1)..];
                print(&format_run(&heading(&run.value, &times), last, &times))?;
            } else if !self.responses {
                // Scripts expect only finished runs on standard output.
                complain(&format!(
                    "{} (--responses shows its attempts)",
                    heading(&run.value, &times)
                ));
            }
        }
        if runs.rows.is_empty() && !in_progress.is_empty() && (is_text || show.is_interactive()) {
            return runs.finish();
        }
        if is_text && !runs.rows.is_empty() {
            for Row { value: run, .. } in &runs.rows {
                let (due, outcome) = (due(run, &times).concat(), &run.outcome);
                let heading = format!(
                    "{} due {due}: {} ({})",
                    noun(outcome.trigger),
                    run_state(outcome.verdict, outcome.state),
                    outcome.reason
                );
                print(&format_run(&heading, &run.log, &times))?;
            }
            return runs.finish();
        }
        if self.responses && !show.is_for_people() && !in_progress.is_empty() {
            show.table(&in_progress, &IN_PROGRESS)?;
        }
        let has_responses = show.is_interactive() && runs.rows.iter().any(|run| !excerpt(&run.value.log).is_empty());
        runs.print(show, if has_responses { &WITH_RESPONSES } else { &RUNS })
    }
}

/// Reads an open failure with its last attempt, which the task keeps after the run has left its history.
pub(super) async fn open_failure(client: &Client, id: &str, fire_id: &str) -> xcron_client::Result<Option<Fire>> {
    let request = client.list_fires(id).param("open_failure", fire_id);
    match request.decode_as::<FirePage>().await {
        Ok(mut page) => Ok(page.fires.pop()),
        // The id is malformed.
        Err(error) if error.status() == Some(StatusCode::BAD_REQUEST) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Only for the formats of programs.
const IN_PROGRESS: Table<FireInProgress> = Table {
    columns: &[],
    id: |run| run.fire_id.clone(),
    if_empty: "",
};

/// The noun for an entry of the history. A call to `on_result` only reports a run, so its failure is not the run's.
fn noun(trigger: Trigger) -> &'static str {
    match trigger {
        Trigger::Result => "result notification",
        _ => "run",
    }
}

fn heading(run: &FireInProgress, times: &Times) -> String {
    let next = run
        .retry_at
        .map(|at| format!(", attempt {} at {}", run.attempts + 1, times.format(at)));
    format!(
        "{} due {}{}: {}{}",
        noun(run.trigger),
        times.format(run.due_at),
        own_body(run.body.as_deref(), run.note.as_deref()).concat(),
        run.status,
        next.unwrap_or_default()
    )
}

/// Prints the outcomes in the JSON of a task, newest first.
pub(super) fn print_latest(show: Show, task: &[u8], zone: Option<&str>) -> anyhow::Result<()> {
    let run = |mut row: Row<Outcome>| {
        row.zone = zone.map(str::to_owned);
        row.map(|outcome| Fire::new(outcome, Vec::new()))
    };
    let runs: Vec<_> = rows(task, "outcomes")?.into_iter().rev().map(run).collect();
    show.table(&runs, &RUNS)
}

/// The lines that describe a run's own body and its note. Most runs have neither.
fn own_body(body: Option<&str>, note: Option<&str>) -> Vec<String> {
    let body = body.map(|body| format!(" with body {}", escaped(body)));
    let note = note.map(|note| format!(" ({})", escaped(note)));
    body.into_iter().chain(note).collect()
}

/// One outcome can stand for several consecutive due times.
fn due(run: &Fire, times: &Times) -> Vec<String> {
    let due = run
        .outcome
        .period
        .as_ref()
        .map_or_else(|| times.format(run.outcome.due_at), |label| format!("for {label}"));
    match run.outcome.dues {
        0 | 1 => [
            vec![due],
            own_body(run.outcome.body.as_deref(), run.outcome.note.as_deref()),
        ]
        .concat(),
        dues => vec![format!("{due} and {} after it", dues - 1)],
    }
}

/// A narrow terminal omits the column of triggers, so the status itself says if it is a notification's.
fn status(run: &Fire) -> String {
    let state = run_state(run.outcome.verdict, run.outcome.state);
    if run.outcome.trigger == Trigger::Result && terminal::width().is_some() {
        return format!("notification {state}");
    }
    state
}

fn attempts(run: &Fire, times: &Times) -> Vec<String> {
    let line = |attempt: &Attempt| {
        let (at, took, node, index) = (attempt.started_at, attempt.took_ms, &attempt.node, attempt.log_index);
        let reason = reason(&attempt.reason, attempt.cause.as_deref());
        format!(
            "{}: {reason} after {took} ms, node {node}, log index {index}",
            times.format(at)
        )
    };
    run.log.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_shows_its_due_times_and_attempts() {
        let at = "2027-01-01T00:00:00.000Z";
        let run = serde_json::json!({
            "fire_id": "f", "due_at": at, "trigger": "schedule", "dues": 3, "verdict": "failed", "reason": "tls", "attempts": 1,
            "http_status": null, "sent": false, "at": at, "revision": 1,
            "log": [{"attempt": 1, "started_at": at, "took_ms": 7, "reason": "tls", "cause": "certificate_expired", "sent": false,
                "node": "aa", "generation": 1, "log_index": 5}],
        });
        let run: Fire = serde_json::from_value(run).expect("a run");
        assert_eq!(due(&run, &Times::default()), [format!("{at} and 2 after it")]);
        let attempt = format!("{at}: tls (certificate_expired) after 7 ms, node aa, log index 5");
        assert_eq!(attempts(&run, &Times::default()), [attempt]);
    }
}
