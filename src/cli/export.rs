//! `xcron export`: writes tasks as lines of JSON, for `xcron import` and for people. It reads a running cluster through `GET
//! /v1/export`, or the data directory of a stopped node under its lock. `export/deleted.rs` reads a continuous backup.
//!
//! `core/export.rs` owns the form of a line.

use std::io::{self, BufWriter, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use futures_util::TryStreamExt;

use crate::backup::Point;
use crate::complain;
use crate::exit::usage;
use crate::online::{Api, Online};
use xcron_core::export::{GroupSet, LimitLine, alerting_lines, is_exported, ledger_text, limit_lines_of, text};
use xcron_server::config::Config;
use xcron_server::node::{Offline, Survey};
use xcron_types::id::GroupId;
use xcron_types::json::Timestamp;

mod deleted;

const EXAMPLES: &str = "\
Examples:
  xcron export --all > tasks.ndjson
  xcron export --as yaml > xcron.yaml
  xcron export --backup s3://bucket/xcron --key-file backup.key --deleted-since 30m > deleted.ndjson
  xcron export --data /var/lib/xcron > tasks.ndjson
  xcron export --data /var/lib/xcron | xcron import --api http://127.0.0.1:8000";

const NOT_WITH_BACKUP: [&str; 8] = [
    "api",
    "profile",
    "curl",
    "data",
    "finished",
    "all",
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
pub(super) struct Args {
    #[command(flatten)]
    online: Online,
    /// Read a stopped node's data directory instead of a cluster; it has only the groups that the node holds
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
    /// Include finished tasks that are still retained
    #[arg(long)]
    finished: bool,
    /// Include flows, their pauses, quotas, calendars, channels with their secrets, and alert rules. Tokens are never exported
    #[arg(long)]
    all: bool,
    /// Write one namespace as a file for 'xcron apply', without progress, and with *** for known secrets
    #[arg(long = "as", value_name = "FORMAT", value_parser = ["yaml"], conflicts_with_all = ["data", "finished", "all", "curl"])]
    form: Option<String>,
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
            runtime.block_on(deleted::write(
                location,
                &args.point,
                keys,
                api.requested_namespace(),
                &mut out,
            ))
        }
        (Some(data), _) => runtime.block_on(of_directory(data, &args, &mut out)),
        _ if args.form.is_some() => runtime.block_on(async {
            super::apply::export::write(&args.online.api()?, args.owner.as_deref(), &mut out).await
        }),
        _ => runtime.block_on(of_cluster(&args, &mut out)),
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
    let mut are_limits_known = true;
    if !api.prints_curl_commands() {
        match limits_of_cluster(&api).await {
            Ok((lines, tokens)) => write_limits(&lines, tokens, args.all, out)?,
            Err(error) if args.all => return Err(error),
            // If the node cannot be used at all, the next request says so.
            Err(_) => are_limits_known = false,
        }
    }
    let mut pages = api.sdk().export(args.finished).pages();
    while let Some(page) = pages.try_next().await? {
        out.write_all(&page.body)?;
    }
    let mut ledgers = api.sdk().list_ledgers().items();
    while let Some(ledger) = ledgers.try_next().await? {
        out.write_all(ledger_text(&ledger).as_bytes())?;
    }
    if !are_limits_known {
        complain("not exported: any flows with their pauses, quotas and tokens. The node did not list them");
    }
    Ok(())
}

/// The lines of flows, quotas, channels and alert rules, and the number of tokens.
async fn limits_of_cluster(api: &Api) -> anyhow::Result<(String, usize)> {
    let lines = String::from_utf8(api.sdk().export_limits().await?.0.into())?;
    Ok((lines, api.narrowed(api.sdk().list_tokens()).await?.tokens.len()))
}

/// Writes these lines if they are wanted, and names what is left out. They come before the tasks, so that an import
/// pauses a flow before its tasks exist.
fn write_limits(lines: &str, tokens: usize, is_wanted: bool, out: &mut impl Write) -> anyhow::Result<()> {
    if is_wanted {
        for line in lines.lines() {
            writeln!(out, "{}", xcron_types::text::escaped_json(line))?;
        }
    } else if !lines.is_empty() {
        let limits: Vec<LimitLine> = lines.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
        let flows = || limits.iter().filter_map(|line| line.flow.as_ref());
        let paused = flows().filter(|flow| flow.paused.is_some()).count();
        let quotas = limits.iter().filter(|line| line.quota.is_some()).count();
        let effect = if paused > 0 {
            ". Without it, the tasks of paused flows will run after an import"
        } else {
            ""
        };
        if flows().count() + quotas > 0 {
            complain(&format!(
                "not exported: flows ({}, paused: {paused}) and quotas ({quotas}). Add --all to include them{effect}",
                flows().count()
            ));
        }
        if let calendars @ 1.. = limits.iter().filter(|line| line.calendar.is_some()).count() {
            complain(&format!(
                "not exported: calendars ({calendars}). Add --all to include them: their tasks cannot be imported without them"
            ));
        }
        if let moves @ 1.. = limits.iter().filter(|line| line.moved.is_some()).count() {
            complain(&format!(
                "not exported: moves ({moves}). Add --all to include them: receivers that have moved may need them to verify signatures"
            ));
        }
        let channels = limits.iter().filter(|line| line.channel.is_some()).count();
        let alerts = limits.iter().filter(|line| line.alert.is_some()).count();
        if channels > 0 {
            complain(&format!(
                "not exported: channels ({channels}) and alert rules ({alerts}). Add --all to include them"
            ));
        }
    }
    if tokens > 0 {
        complain(&format!(
            "not exported: API tokens ({tokens}). Create new ones after an import, or use 'xcron backup', which keeps them"
        ));
    }
    Ok(())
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
    if let Ok(survey) = node.survey().await {
        name_missing(&survey, &wanted);
    }
    let limits = node.directory();
    if let Ok(directory) = &limits {
        let alerting = match alerting_lines(directory, None) {
            Err(sealed) if args.all => anyhow::bail!("{sealed}; pass their key with --header-key-file"),
            Err(sealed) => {
                complain(&format!("not exported: channels and alert rules; {sealed}"));
                String::new()
            }
            Ok(lines) => lines,
        };
        let lines = limit_lines_of(directory, None) + &alerting;
        write_limits(&lines, directory.tokens.len(), args.all, out)?;
    }
    node.each_task(|mut task, state| -> anyhow::Result<()> {
        if is_exported(state.life, args.finished || state.ledger.is_some())
            && wanted.contains(groups.group_of(task.id.key().shard()))
        {
            anyhow::ensure!(
                !task.definition.callback.has_sealed(),
                "the export is incomplete: the headers of task {} are encrypted; pass their key with --header-key-file",
                task.id
            );
            if let (Ok(directory), Some(_)) = (&limits, &state.ledger) {
                directory.attach_calendar(task.id.namespace(), &mut task.definition.bounds);
            }
            out.write_all(text(&task, &state)?.as_bytes())?;
        }
        Ok(())
    })?;
    node.each_retired_ledger(limits.as_ref().ok(), |key, ledger| -> anyhow::Result<()> {
        if wanted.contains(groups.group_of(key.shard())) {
            out.write_all(ledger_text(&ledger).as_bytes())?;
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
    limits
        .map(drop)
        .context("the export has all tasks, but flows, quotas and tokens cannot be read")
}

/// Names what only other nodes have.
fn name_missing(survey: &Survey, wanted: &GroupSet) {
    let missing: GroupSet = wanted.iter().filter(|group| !survey.holds(*group)).collect();
    if !missing.is_empty() {
        complain(&format!(
            "not exported: the tasks of groups {missing}. Other nodes have them"
        ));
    }
    if !survey.holds(GroupId::DIRECTORY) {
        complain("not exported: flows with their pauses, quotas and tokens. Other nodes have them");
    }
}
