//! `xcron task revisions` and `xcron task rollback`: the edits that a recurring task remembers.

use crate::apply::report::describe_change;
use crate::online::Api;
use crate::output::Show;
use crate::output::table::{Table, rows};
use crate::output::times::Times;
use crate::task::ids::validate_task_id;
use crate::task::schedule::look_up_zone;
use crate::task::written;
use crate::{complain, print};
use xcron_types::failures::OpenRuns;
use xcron_types::revisions::RevisionInfo;
use xcron_types::text::escaped;

/// Only for the formats of programs.
const REVISIONS: Table<RevisionInfo> = Table {
    columns: &[],
    id: |entry| entry.revision.to_string(),
    if_empty: "",
};

pub(super) async fn list(api: &Api, show: Show, id: &str) -> anyhow::Result<()> {
    let id = validate_task_id(id)?;
    let response = api.sdk().tasks().revisions(id).send().await?;
    if !show.is_for_people() {
        return show.table(&rows(&response.body, "revisions")?, &REVISIONS);
    }

    let list = response.value;
    if list.revisions.is_empty() {
        complain(&format!(
            "{id} has no remembered edits; only recurring tasks remember theirs"
        ));
        return Ok(());
    }

    let zone = look_up_zone(api, show, id).await;
    let times = show.times(zone.as_deref());
    let mut lines = Vec::new();
    for entry in &list.revisions {
        lines.push(heading(entry, list.current, &times));
        lines.extend(entry.note.iter().map(|note| format!("    note: {note}")));
        for change in &entry.changes {
            lines.push(format!("    {}", describe_change(change, zone.as_deref())));
        }
        if entry.omitted_changes > 0 {
            lines.push(format!("    further changes: {}", entry.omitted_changes));
        }
    }

    let text: String = lines.iter().map(|line| escaped(line).into_owned() + "\n").collect();
    Ok(print(&text)?)
}

fn heading(entry: &RevisionInfo, current: u32, times: &Times) -> String {
    let remark = if entry.revision == current {
        " (current)"
    } else if entry.kept {
        ""
    } else {
        " (too large to keep for a rollback)"
    };
    let name = format!("revision {}{remark}", entry.revision);
    let Some(at) = entry.at else { return name };

    let who = entry.who.as_deref().unwrap_or("an unknown caller");
    let rollback = entry.rollback_to.map(|to| format!(", rollback to revision {to}"));
    format!("{name}: {} by {who}{}", times.format(at), rollback.unwrap_or_default())
}

#[derive(Debug, clap::Args)]
pub(super) struct Rollback {
    /// Task id
    id: String,
    /// The revision to put back, as 'xcron task revisions' lists it
    revision: u32,
    /// Why, for the task's revisions
    #[arg(long)]
    note: Option<String>,
    /// keep or cancel all open runs [default: a new schedule cancels those whose due time it lacks, but no job]
    #[arg(long, value_name = "CHOICE")]
    open_runs: Option<OpenRuns>,
    /// Only check the rollback, and show the next runs
    #[arg(long)]
    dry_run: bool,
}

impl Rollback {
    pub(super) async fn run(self, api: &Api, show: Show) -> anyhow::Result<()> {
        let id = validate_task_id(&self.id)?;
        let mut request = api.sdk().tasks().rollback(id, self.revision);
        if let Some(note) = &self.note {
            request = request.note(note);
        }
        if let Some(choice) = self.open_runs {
            request = request.param("open_runs", choice);
        }
        if self.dry_run {
            return written::dry_run(show, request).await;
        }

        let response = request.raw().await?;
        let message = format!("{id} has the definition of revision {} again", self.revision);
        show.done(id, &response.body, &message)?;
        written::report_next_run(api, show, id).await;
        written::report_notes(&response.body);
        Ok(())
    }
}
