//! Selects tasks by id or by a filter. A filter becomes a bulk operation: it is previewed, confirmed, and followed to its end.

use std::io::{self, BufRead, IsTerminal, Write};
use std::time::Duration;

use anyhow::{Context, bail};
use clap::ArgGroup;

use crate::online::Api;
use crate::output::{Show, print_notes};
use crate::{complain, print, terminal};
use xcron_types::common::Label;
use xcron_types::operations::{BulkAction, BulkPreview, BulkRequest, Operation, OperationStatus};
use xcron_types::tasks::Filter;
use xcron_types::text::escaped;
use xcron_types::text::{counted, thousands};
use xcron_types::v1::{Health, PauseRequest, StatusFilter};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("tasks").required(true).multiple(true).args(["ids", "labels", "prefix", "status", "health"])))]
pub(super) struct Selection {
    /// Task ids; or select tasks with --label, --prefix, --status and --health
    #[arg(value_name = "ID", conflicts_with_all = ["labels", "prefix", "status", "health"])]
    pub(super) ids: Vec<String>,
    #[command(flatten)]
    selectors: Selectors,
    /// Only count the selected tasks
    #[arg(long, conflicts_with = "ids")]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, conflicts_with = "ids")]
    yes: bool,
}

/// The flags that select the tasks of every bulk command.
#[derive(Debug, clap::Args)]
pub(super) struct Selectors {
    /// All tasks with this label, such as team=billing; can be repeated
    #[arg(long = "label", value_name = "NAME=VALUE")]
    labels: Vec<Label>,
    /// All tasks whose id starts with this prefix
    #[arg(long)]
    prefix: Option<String>,
    /// All `pending`, `paused` or `finished` tasks
    #[arg(long)]
    status: Option<StatusFilter>,
    /// All tasks with this health, such as `failing` or `retrying`
    #[arg(long)]
    health: Option<Health>,
}

impl Selectors {
    pub(super) fn filter(&self) -> Filter {
        Filter {
            status: self.status,
            health: self.health,
            id_prefix: self.prefix.clone(),
            label: self.labels.clone(),
            ..Filter::default()
        }
    }
}

impl Selection {
    pub(super) fn is_filter(&self) -> bool {
        self.ids.is_empty()
    }

    /// Builds the API filter that selects the tasks for a bulk `action`.
    fn filter(&self, action: BulkAction) -> Filter {
        // By default, select only the tasks that the action can change: pending ones to pause, paused ones to resume.
        let status = self.selectors.status.or(match action {
            BulkAction::Pause => Some(StatusFilter::Pending),
            BulkAction::Resume => Some(StatusFilter::Paused),
            _ => None,
        });
        Filter {
            status,
            ..self.selectors.filter()
        }
    }

    /// Previews the action on the tasks that match the filter, asks for confirmation, and waits until it is applied.
    /// `pause` has the end time and the note if the action is a pause.
    pub(super) async fn apply(
        &self,
        api: &Api,
        show: Show,
        action: BulkAction,
        pause: Option<PauseRequest>,
    ) -> anyhow::Result<()> {
        let mut request = BulkRequest::new(self.filter(action), action);
        let response = api.sdk().bulk_preview(&request).send().await?;
        let preview = response.value;
        print_notes(&preview.notes);

        // The node may stop counting before it has seen all tasks, and then a count of zero proves nothing.
        let is_empty = preview.count == 0 && !preview.more;
        // A script gets the same kind of object however many tasks match.
        let script_expects_result = !show.is_for_people() && (self.yes || self.dry_run);
        if is_empty && !script_expects_result {
            return Ok(show.text("no tasks match\n")?);
        }
        if self.dry_run {
            return show.done("", &response.body, &format!("dry run: would {}", summary(&preview)));
        }
        if !self.yes && !confirm(&question(&preview))? {
            bail!("cancelled; nothing was changed");
        }

        let pause = pause.unwrap_or_default();
        request.until = pause.until;
        request.note = pause.note;
        // The node starts the operation only with the token from its preview.
        request.confirm = Some(preview.confirm);

        let started = api.sdk().bulk(&request).await?;
        let ended = wait_until_ended(api, started).await?;
        print_result(show, &ended)?;
        fail_if_unfinished(&ended)
    }
}

/// Prints the counts of a bulk operation that has ended.
pub(super) fn print_result(show: Show, operation: &Operation) -> anyhow::Result<()> {
    if !show.is_for_people() {
        return show.print_for_programs(&operation.id, &serde_json::to_vec(operation)?);
    }

    for error in &operation.errors {
        complain(&escaped(&format!("{}: {}", error.id, error.detail)));
    }

    let done = counted(operation.done, "task");
    let refused = match operation.refused {
        0 => String::new(),
        refused => format!(", {} refused", thousands(refused)),
    };
    let unchanged = match operation.unchanged {
        0 => String::new(),
        unchanged => format!(
            " ({} changed, {} unchanged)",
            thousands(operation.changed()),
            thousands(unchanged)
        ),
    };
    print(&format!("{}: {done} done{unchanged}{refused}\n", operation.action))?;

    if let Some(fired) = &operation.fired {
        let has_others = fired.yes + fired.maybe > fired.samples.len() as u64;
        let others = if has_others { ", ..." } else { "" };
        print(&format!(
            "callbacks that came first: {} sent, {} perhaps sent ({}{others})\n",
            thousands(fired.yes),
            thousands(fired.maybe),
            fired.samples.join(", ")
        ))?;
    }
    Ok(())
}

pub(super) fn fail_if_unfinished(operation: &Operation) -> anyhow::Result<()> {
    if operation.status != OperationStatus::Done {
        let reason = operation.reason.as_deref().unwrap_or_default();
        bail!("the operation ended early ({}): {reason}", operation.status);
    }
    if operation.refused > 0 {
        bail!(
            "the operation has left out {}; fix the cause, and select only those again",
            counted(operation.refused, "task")
        );
    }
    Ok(())
}

pub(super) fn question(preview: &BulkPreview) -> String {
    format!("{}? [y/N] ", summary(preview))
}

/// Describes an operation, as in `pause 2 tasks (a, b)`.
pub(super) fn summary(preview: &BulkPreview) -> String {
    let at_least = if preview.more { "at least " } else { "" };
    let count = counted(preview.count, "task");

    let samples = preview.samples.join(", ");
    let has_others = preview.count > preview.samples.len() as u64;
    let others = if has_others { ", ..." } else { "" };

    format!("{} {at_least}{count} ({samples}{others})", preview.action)
}

pub(crate) fn confirm(question: &str) -> anyhow::Result<bool> {
    if !io::stdin().is_terminal() {
        bail!("{question}\ncannot ask for confirmation without a terminal: pass --yes");
    }
    let mut stderr = terminal::errors();
    write!(stderr, "{question}")?;
    stderr.flush()?;
    let mut reply = String::new();
    io::stdin().lock().read_line(&mut reply)?;
    Ok(matches!(reply.trim(), "y" | "Y" | "yes"))
}

/// Waits for the operation to end.
pub(super) async fn wait_until_ended(api: &Api, mut operation: Operation) -> anyhow::Result<Operation> {
    while operation.status == OperationStatus::Running {
        tokio::time::sleep(POLL_INTERVAL).await;
        operation = (api.sdk().get_operation(&operation.id).await)
            .context("lost track of the operation, which stops if its node does; repeat the command to continue")?;
        terminal::progress(&counted(operation.done, "task"));
    }
    terminal::progress("");
    Ok(operation)
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::json;

    use super::*;

    #[derive(Debug, Parser)]
    struct Cli {
        #[command(flatten)]
        selection: Selection,
    }

    fn parse(words: &str) -> Result<Selection, clap::Error> {
        Cli::try_parse_from(["x"].into_iter().chain(words.split_whitespace())).map(|cli| cli.selection)
    }

    #[test]
    fn tasks_are_selected_by_ids_or_by_a_filter() {
        let selection = parse("--label a=b --label c=d --status pending").expect("valid");
        let filter = serde_json::to_value(selection.filter(BulkAction::Delete)).expect("JSON");
        assert_eq!(filter, json!({"label": ["a=b", "c=d"], "status": "pending"}));
        assert_eq!(parse("t-1 t-2").expect("valid").ids, ["t-1", "t-2"]);
        for invalid in ["", "--yes", "t-1 --label a=b", "t-1 --yes", "t-1 --dry-run"] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn pause_and_resume_select_only_tasks_that_they_can_change() {
        let selection = parse("--label a=b").expect("valid");
        let actions = [BulkAction::Pause, BulkAction::Resume, BulkAction::Delete];
        let expected = [Some(StatusFilter::Pending), Some(StatusFilter::Paused), None];
        assert_eq!(actions.map(|action| selection.filter(action).status), expected);
    }

    #[test]
    fn the_question_says_how_many() {
        let mut preview = BulkPreview::new(BulkAction::Pause, String::new());
        preview.count = 41_200;
        preview.more = true;
        preview.samples = vec!["a".to_owned(), "b".to_owned()];
        assert_eq!(question(&preview), "pause at least 41,200 tasks (a, b, ...)? [y/N] ");
    }
}
