//! `xcron task move` and `xcron task update-many`: bulk updates.

use anyhow::bail;
use clap::ArgGroup;

use crate::online::Api;
use crate::output::{Show, print_notes};
use crate::print;
use crate::task::body;
use crate::task::selection::{
    Selectors, confirm, fail_if_unfinished, print_result, question, summary, wait_until_ended,
};
use xcron_types::operations::{BulkRequest, BulkUpdate};
use xcron_types::tasks::Filter;

#[derive(Debug, clap::Args)]
#[command(after_help = "It is safe to repeat the command, which then moves the tasks that are left.")]
pub(super) struct Move {
    #[arg(help = "The old URL prefix, such as https://old.example or https://shop.example/v1")]
    from: String,
    /// The prefix that replaces it
    to: String,
    #[command(flatten)]
    flags: UpdateFlags,
}

#[derive(Debug, clap::Args)]
#[command(mut_arg("patch", |flag| flag.required(true)))]
#[command(group(ArgGroup::new("tasks").required(true).multiple(true).args(["labels", "prefix", "status", "health", "target", "owner"])))]
pub(super) struct UpdateMany {
    #[command(flatten)]
    flags: UpdateFlags,
}

#[derive(Debug, clap::Args)]
struct UpdateFlags {
    /// JSON merge patch for each task, such as '{"retention":"7d"}'; @FILE reads it from a file
    #[arg(long, value_name = "JSON|@FILE")]
    patch: Option<String>,
    #[command(flatten)]
    selectors: Selectors,
    /// All tasks whose callback has this scheme, host and port
    #[arg(long, value_name = "URL")]
    target: Option<String>,
    /// All tasks of this owner; without this option, tasks that have an owner are refused
    #[arg(long, value_name = "NAME")]
    owner: Option<String>,
    /// Allow stored secret headers to go to another host; needs the scope `admin`
    #[arg(long)]
    send_secrets: bool,
    /// Why, for the revisions of recurring tasks
    #[arg(long)]
    note: Option<String>,
    /// Only count the tasks, and say what would be left out
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

impl Move {
    pub(super) async fn run(self, api: &Api, show: Show) -> anyhow::Result<()> {
        let mut update = BulkUpdate::default();
        update.from = Some(self.from);
        update.to = Some(self.to);
        self.flags.run(api, show, update).await
    }
}

impl UpdateMany {
    pub(super) async fn run(self, api: &Api, show: Show) -> anyhow::Result<()> {
        self.flags.run(api, show, BulkUpdate::default()).await
    }
}

impl UpdateFlags {
    async fn run(self, api: &Api, show: Show, mut update: BulkUpdate) -> anyhow::Result<()> {
        let is_move = update.from.is_some();
        update.patch = self.patch.as_deref().map(body::read).transpose()?;
        update.send_secrets = self.send_secrets.then_some(true);
        let filter = Filter {
            target: self.target,
            owner: self.owner,
            ..self.selectors.filter()
        };

        let mut bulk = BulkRequest::update(filter, update);
        bulk.note = self.note;
        let mut request = api.sdk().bulk_preview(&bulk);
        let is_reviewed = self.dry_run || !self.yes;
        if !is_reviewed {
            // Nobody reviews the count, so do not read all tasks twice.
            request = request.param("count_up_to", 1);
        }
        let response = request.send().await?;
        let preview = response.value;

        let is_empty = preview.count == 0 && !preview.more;
        let shown_notes = if is_reviewed || is_empty {
            &preview.notes[..]
        } else {
            &[]
        };
        print_notes(shown_notes);
        if is_empty && show.is_for_people() {
            // A move also concerns the signatures of tasks that have the new URL already, or get it later.
            if is_move && !self.dry_run {
                bulk.confirm = Some(preview.confirm);
                api.sdk().bulk(&bulk).await?;
            }
            return Ok(print("no tasks to change\n")?);
        }
        if self.dry_run {
            return show.done("", &response.body, &format!("dry run: would {}", summary(&preview)));
        }
        if !self.yes && !confirm(&question(&preview))? {
            bail!("cancelled; nothing was changed");
        }

        bulk.confirm = Some(preview.confirm);
        let started = api.sdk().bulk(&bulk).await?;
        let ended = wait_until_ended(api, started).await?;

        // The preview may not have seen all tasks.
        print_notes(ended.notes.iter().filter(|note| !shown_notes.contains(note)));
        print_result(show, &ended)?;

        fail_if_unfinished(&ended)
    }
}
