//! `xcron export`: writes tasks and their resources as lines of JSON, for `xcron import` and for people. It reads a running cluster through `GET
//! /v1/export`, or the data directory of a stopped node under its lock. `export/deleted.rs` reads a continuous backup.
//!
//! `core/export.rs` owns the form of a line.

use std::io::{self, BufWriter, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, bail, ensure};
use futures_util::TryStreamExt;

use crate::backup::Point;
use crate::complain;
use crate::exit::{CliError, Exit, usage};
use crate::export::marks::MarkedLines;
use crate::online::Online;
use xcron_core::directory::Directory;
use xcron_core::export::{
    GroupSet, LimitLine, ReadLine, alerting_lines, is_exported, ledger_text, limit_lines_of, text,
};
use xcron_runtime::clock::{Clock, SystemClock};
use xcron_server::config::Config;
use xcron_server::node::{Offline, Survey};
use xcron_types::id::GroupId;
use xcron_types::json::Timestamp;
use xcron_types::text::escaped_json;

mod deleted;
mod marks;

const EXAMPLES: &str = "\
Examples:
  xcron export > tasks.ndjson
  xcron export --as yaml > xcron.yaml
  xcron export --backup s3://bucket/xcron --key-file backup.key --deleted-since 30m > deleted.ndjson
  xcron export --data /var/lib/xcron > tasks.ndjson
  xcron export --data /var/lib/xcron | xcron import --api http://127.0.0.1:8000";

const NOT_WITH_BACKUP: [&str; 9] = [
    "api",
    "profile",
    "curl",
    "data",
    "finished",
    "all",
    "tasks_only",
    "form",
    "only_groups",
];

/// Arguments of `xcron export`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES, group = clap::ArgGroup::new("offline").args(["data", "backup"]))]
#[command(
    mut_arg("until", deleted_since),
    mut_args = |arg| if ["history", "key_file"].contains(&arg.get_id().as_str()) { only_with_backup(arg) } else { arg }
)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub(super) struct Args {
    #[command(flatten)]
    online: Online,
    /// Read a stopped node's data directory instead of a cluster
    #[arg(long, value_name = "DIR", conflicts_with_all = ["api", "profile", "curl"])]
    data: Option<PathBuf>,
    /// Read deleted tasks from a continuous backup instead, for 'xcron import --undelete'
    #[arg(long, value_name = "LOCATION", requires = "until", conflicts_with_all = NOT_WITH_BACKUP)]
    backup: Option<String>,
    #[command(flatten)]
    point: Point,
    /// Key file with which the node encrypted the tasks' headers and the channels' secrets
    #[arg(long, value_name = "FILE", requires = "offline")]
    header_key_file: Option<PathBuf>,
    /// Include finished tasks that have no open failures
    #[arg(long)]
    finished: bool,
    /// Include quotas. Tokens are never exported
    #[arg(long)]
    all: bool,
    /// Leave out flows with their pauses, calendars, channels and alert rules
    #[arg(long, conflicts_with = "all")]
    tasks_only: bool,
    /// Write one namespace as a file for 'xcron apply', with *** for known secrets
    #[arg(long = "as", value_name = "FORMAT", value_parser = ["yaml"], conflicts_with_all = ["data", "finished", "all", "tasks_only", "curl"])]
    form: Option<String>,
    /// With --as: leave out what a file cannot hold: unfinished runs, progress, countdowns and the pauses of flows
    #[arg(long, requires = "form", conflicts_with_all = ["offline", "finished", "all", "tasks_only", "curl"])]
    definitions_only: bool,
    /// With --as: only the tasks of this owner
    #[arg(long, value_name = "NAME", requires = "form")]
    owner: Option<String>,
    /// Export only these groups, such as 0-3,7 or 'none'; 'xcron recover' lists the missing ones
    #[arg(long, value_name = "LIST", requires = "data")]
    only_groups: Option<GroupSet>,
}

/// The conflicts are repeated, because clap waives `requires` when the required flag conflicts with a given one.
fn only_with_backup(flag: clap::Arg) -> clap::Arg {
    flag.requires("backup").conflicts_with_all(NOT_WITH_BACKUP)
}

/// Renames the flag of a backup's point in time, because an export begins at the point where a restore ends.
fn deleted_since(until: clap::Arg) -> clap::Arg {
    only_with_backup(until)
        .long("deleted-since")
        .help("With --backup: a time before the delete, or a duration such as 30m")
        .value_parser(|text: &str| crate::values::since(text).map(Timestamp::as_millis))
}

/// Runs the command.
pub(super) fn run(mut args: Args) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut out = BufWriter::new(super::terminal::exact());
    let exported = match (args.data.take(), &args.backup) {
        (_, Some(location)) => {
            let (api, keys) = (args.online.api()?, args.header_key_file.as_deref());
            MarkedLines::write_with(&mut out, |lines| {
                runtime.block_on(deleted::write(
                    location,
                    &args.point,
                    keys,
                    api.requested_namespace(),
                    lines,
                ))
            })
        }
        (Some(data), _) => {
            MarkedLines::write_with(&mut out, |lines| runtime.block_on(of_directory(data, &args, lines)))
        }
        _ if args.form.is_some() => runtime.block_on(async {
            let api = args.online.api()?;
            super::apply::export::write(&api, args.owner.as_deref(), args.definitions_only, &mut out).await
        }),
        _ => MarkedLines::write_with(&mut out, |lines| runtime.block_on(of_cluster(&args, lines))),
    };
    let flushed = out.flush();
    // The reader may stop early, as `head` does.
    let is_closed = |error: &anyhow::Error| {
        error
            .downcast_ref::<io::Error>()
            .is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
    };
    if !exported.as_ref().is_err_and(is_closed) {
        exported?;
    }
    super::unless_closed(flushed)?;
    Ok(ExitCode::SUCCESS)
}

async fn of_cluster(args: &Args, out: &mut impl Write) -> anyhow::Result<()> {
    let api = args.online.api()?;
    if let Some(namespace) = api.requested_namespace() {
        complain(&format!("not exported: all namespaces but {namespace}"));
    }
    if args.all {
        api.refuse_curl()?;
    }
    if !args.tasks_only && !api.prints_curl_commands() {
        let lines = String::from_utf8(api.sdk().export_limits().await?.0.into())?;
        write_resources(&lines, args.all, out)?;
    }

    let mut tasks = TaskWriter::new(out);
    let mut pages = api.sdk().export(args.finished).pages();
    while let Some(page) = pages.try_next().await? {
        tasks.write(str::from_utf8(&page.body)?)?;
    }
    let mut ledgers = api.sdk().list_ledgers().items();
    while let Some(ledger) = ledgers.try_next().await? {
        tasks.write(&ledger_text(&ledger))?;
    }
    tasks.finish()
}

/// Writes the lines of resources. They come before the tasks, so that an import pauses a flow before its tasks exist.
fn write_resources(lines: &str, with_quotas: bool, out: &mut impl Write) -> anyhow::Result<()> {
    for line in lines.lines() {
        if with_quotas || LimitLine::from_json(line.as_bytes())?.quota.is_none() {
            writeln!(out, "{}", escaped_json(line))?;
        }
    }
    Ok(())
}

/// Writes the lines of tasks, and notices those that lack some of their task's failures.
struct TaskWriter<'a, W> {
    out: &'a mut W,
    unlisted_failures: u64,
}

impl<'a, W: Write> TaskWriter<'a, W> {
    fn new(out: &'a mut W) -> Self {
        Self {
            out,
            unlisted_failures: 0,
        }
    }

    fn write(&mut self, lines: &str) -> anyhow::Result<()> {
        for line in lines.lines().filter(|line| line.contains("\"unlisted_failures\"")) {
            self.unlisted_failures += ReadLine::from_json(line.as_bytes())?.state.unlisted_failures;
        }
        Ok(self.out.write_all(lines.as_bytes())?)
    }

    fn finish(self) -> anyhow::Result<()> {
        if self.unlisted_failures == 0 {
            return Ok(());
        }
        let text = format!(
            "the export lacks {} open failures, because their tasks have more than a line can hold",
            self.unlisted_failures
        );
        let advice = "retry or resolve those of the tasks with `unlisted_failures`, or use 'xcron backup'";
        Err(CliError::new(Exit::Failed, text).next(advice).into())
    }
}

async fn of_directory(data: PathBuf, args: &Args, out: &mut impl Write) -> anyhow::Result<()> {
    let config = Config {
        data,
        header_key_file: args.header_key_file.clone().unwrap_or_default(),
        ..Config::default()
    };
    let (mut node, damage) = Offline::salvage(&config)?;
    let groups = node.groups();
    let wanted = args.only_groups.clone().unwrap_or_else(|| groups.iter().collect());
    if let Some(group) = wanted.iter().find(|group| group.0 >= groups.get()) {
        let last = groups.get() - 1;
        return Err(usage(format!(
            "--only-groups includes {}, but this cluster has groups 0 to {last}",
            group.0
        )));
    }

    // Even if the log cannot be applied, what is in the store is exported.
    let replayed = node.replay().await;
    let survey = node.survey().await;
    let directory = node.directory();
    if let Ok(directory) = &directory
        && !args.tasks_only
    {
        write_resources(&resource_lines(directory)?, args.all, out)?;
    }

    let mut tasks = TaskWriter::new(out);
    node.each_task(|mut task, state| -> anyhow::Result<()> {
        if !is_exported(&task, &state, args.finished) || !wanted.contains(groups.group_of(task.id.key().shard())) {
            return Ok(());
        }
        ensure!(
            !task.definition.callback.has_sealed(),
            "the export is incomplete: the headers of task {} are encrypted; pass their key with --header-key-file",
            task.id
        );
        if let (Ok(directory), Some(_)) = (&directory, &state.ledger) {
            directory.attach_calendar(task.id.namespace(), &mut task.definition.bounds);
        }
        tasks.write(&text(&task, &state, None)?)
    })?;
    node.each_retired_ledger(directory.as_ref().ok(), |key, ledger| -> anyhow::Result<()> {
        if wanted.contains(groups.group_of(key.shard())) {
            tasks.write(&ledger_text(&ledger))?;
        }
        Ok(())
    })?;

    if let Some(damage) = damage {
        let text = "the export may be incomplete: the state cannot be read, so it has only the tasks that are still in the log";
        return Err(anyhow::Error::new(damage).context(text));
    }
    replayed.context(
        "the export is incomplete: the log cannot be applied, so its latest changes are missing. If another node's data directory \
         still exists, export it too",
    )?;
    if !args.tasks_only {
        directory.context("the export has all tasks, but their resources cannot be read")?;
    }
    fail_if_on_other_nodes(&survey?, &wanted, args.tasks_only)?;
    tasks.finish()
}

fn resource_lines(directory: &Directory) -> anyhow::Result<String> {
    match alerting_lines(directory, None) {
        Ok(alerting) => Ok(limit_lines_of(directory, None, SystemClock::default().wall_ms()) + &alerting),
        Err(sealed) => bail!("{sealed}; pass their key with --header-key-file, or use --tasks-only"),
    }
}

/// Fails if only other nodes have some of what the user wants.
fn fail_if_on_other_nodes(survey: &Survey, wanted: &GroupSet, is_tasks_only: bool) -> anyhow::Result<()> {
    let missing: GroupSet = wanted.iter().filter(|group| !survey.holds(*group)).collect();
    let mut lacks = Vec::new();
    let mut flags = Vec::new();
    if !missing.is_empty() {
        let held: GroupSet = wanted.iter().filter(|group| survey.holds(*group)).collect();
        lacks.push(format!("the tasks of groups {missing}"));
        flags.push(format!("--only-groups {held}"));
    }
    if !is_tasks_only && !survey.holds(GroupId::DIRECTORY) {
        lacks.push("flows, calendars, channels and alert rules".to_owned());
        flags.push("--tasks-only".to_owned());
    }
    if lacks.is_empty() {
        return Ok(());
    }

    let text = format!(
        "the export is incomplete: only other nodes have {}",
        lacks.join(", and ")
    );
    let advice = format!(
        "export those from their directories, and this one with {}",
        flags.join(" ")
    );
    Err(CliError::new(Exit::Failed, text).next(advice).into())
}
