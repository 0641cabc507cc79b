//! Prints the extra information in the response to a task create or update: notes, and the preview of a dry run.

use crate::online::Api;
use crate::output::{Show, print_notes};
use crate::resource_write::Notes;
use crate::task::schedule::zone;
use crate::{complain, print};
use xcron_client::Request;
use xcron_schedule::local_time;
use xcron_types::text::escaped;
use xcron_types::v1::{RenderedRequest, TaskRevision};

pub(super) fn report_notes(body: &[u8]) {
    let notes = serde_json::from_slice(body).map(|written: Notes| written.notes);
    print_notes(&notes.unwrap_or_default());
}

/// Reports a create that has changed nothing, because the same task already exists.
pub(super) fn report_existing(show: Show, task: &TaskRevision, response_body: &[u8]) -> anyhow::Result<()> {
    let id = &task.id;
    let Some(health) = task.finished else {
        return show.done(id, response_body, &format!("{id} already exists"));
    };

    let message = format!("{id} has already finished ({health}) and does not run again: use a new id for a new run");
    // A format such as `name` would not show it.
    if !show.is_for_people() {
        complain(&message);
    }
    show.done(id, response_body, &message)
}

/// Tells a person at a terminal when the task runs next, and in which zone. A script does not pay for this read.
pub(super) async fn report_next_run(api: &Api, show: Show, id: &str) {
    if show.is_interactive() {
        print_next_run(api, show, id).await;
    }
}

/// Says on standard error when the task runs next.
pub(super) async fn print_next_run(api: &Api, show: Show, id: &str) {
    let next_run = match api.auxiliary_client().tasks().get(id).await {
        Ok(task) => {
            let zone = zone(&task.definition.schedule).filter(|_| !show.utc);
            let pause = if task.paused.is_some() {
                ", but the task is paused"
            } else {
                ""
            };
            match task.next_start() {
                Some(at) => local_time(at.as_millis(), zone) + pause,
                None => "none is scheduled".to_owned(),
            }
        }
        Err(error) => format!("unknown ({error})"),
    };
    complain(&format!("next run: {next_run}"));
}

/// Sends `write`, a create or an update of a task, as a dry run. Prints the preview that the node returns: the task's
/// next runs, and the HTTP request that the task would send.
pub(super) async fn dry_run(show: Show, write: Request<TaskRevision>) -> anyhow::Result<()> {
    let response = write.dry_run().send().await?;
    if !show.is_for_people() {
        let id_field = "id";
        return show.one(&response.body, id_field);
    }

    let preview = response.value;
    let mut lines = [preview.text, preview.notes].concat();
    for run in preview.next {
        let due = run.local.unwrap_or_else(|| run.at.to_string());
        lines.push(format!("run: {due}"));
    }

    if let Some(RenderedRequest { url, headers, body, .. }) = preview.request {
        lines.push(format!("url: {url}"));
        lines.extend(headers.iter().map(|(name, value)| format!("header: {name}: {value}")));
        lines.extend(body.map(|body| format!("body: {body}")));
    }
    lines.push("dry run: nothing was changed".to_owned());

    let text: String = lines.iter().map(|line| escaped(line).into_owned() + "\n").collect();
    Ok(print(&text)?)
}
