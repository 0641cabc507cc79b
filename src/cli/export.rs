//! `xcron export`: writes tasks as lines of JSON, for `xcron import` and for people. It reads a running cluster through `GET
//! /v1/export`, or the data directory of a stopped node under its lock.
//!
//! `core/export.rs` owns the form of a line. Called by `cli.rs`.

use std::io::{self, BufWriter, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use serde_json::Value;

use crate::cli::complain;
use crate::cli::exit::{CliError, Exit, usage};
use crate::cli::online::{Api, Online};
use xcron_core::export::{GroupSet, LimitLine, is_exported, limit_lines, text};
use xcron_server::config::Config;
use xcron_server::node::{Offline, Survey};
use xcron_types::id::GroupId;

const EXAMPLES: &str = "\
Examples:
  xcron export --all > tasks.ndjson
  xcron export --data /var/lib/xcron > tasks.ndjson
  xcron export --data /var/lib/xcron | xcron import --api http://127.0.0.1:8000";

/// Arguments of `xcron export`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Args {
    #[command(flatten)]
    online: Online,
    /// Read the data directory of a node that does not run, and not a cluster: the tasks of the groups that it holds
    #[arg(long, value_name = "DIR", conflicts_with_all = ["api", "profile", "curl"])]
    data: Option<PathBuf>,
    /// The file of keys with which that node has encrypted the headers of tasks
    #[arg(long, value_name = "FILE", requires = "data")]
    header_key_file: Option<PathBuf>,
    /// Finished tasks as well, as long as they are kept
    #[arg(long)]
    finished: bool,
    /// Flows with their pauses, and quotas as well. Tokens are never exported
    #[arg(long)]
    all: bool,
    /// Only the tasks of these groups, such as 0-3,7 or 'none'; 'xcron recover' names the groups that it lacks
    #[arg(long, value_name = "LIST", requires = "data")]
    only_groups: Option<GroupSet>,
}

/// Runs the command.
pub(super) fn run(mut args: Args) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut out = BufWriter::new(super::terminal::exact());
    let exported = match args.data.take() {
        Some(data) => runtime.block_on(of_directory(data, &args, &mut out)),
        None => runtime.block_on(of_cluster(&args, &mut out)),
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
    if let Some(namespace) = api.told_namespace() {
        complain(&format!("not exported: all namespaces but {namespace}"));
    }
    if args.all {
        api.refuse_curl()?;
    }
    let mut are_limits_known = true;
    if !api.only_prints() {
        match limits_of_cluster(&api).await {
            Ok((lines, tokens)) => write_limits(&lines, tokens, args.all, out)?,
            Err(error) if args.all && Exit::of_error(&error) == Exit::NotFound => {
                return Err(CliError::new(Exit::NotFound, "--all needs a node of release 0.2.0 or later").into());
            }
            Err(error) if args.all => return Err(error),
            // If the node cannot be used at all, the next request says so.
            Err(_) => are_limits_known = false,
        }
    }
    let mut next = Some(format!("/v1/export?finished={}", args.finished));
    while let Some(path) = next {
        let (lines, following) = api.page(&path).await?;
        out.write_all(&lines)?;
        next = following;
    }
    if !are_limits_known {
        complain("not exported: any flows with their pauses, quotas and tokens. The node did not list them");
    }
    Ok(())
}

/// The lines of flows and quotas, and the number of tokens.
async fn limits_of_cluster(api: &Api) -> anyhow::Result<(String, usize)> {
    let lines = String::from_utf8(api.get("/v1/export/limits").await?.into())?;
    let listed: Value = serde_json::from_slice(&api.get("/v1/tokens").await?)?;
    Ok((lines, listed["tokens"].as_array().map_or(0, Vec::len)))
}

/// Writes the lines of flows and quotas if they are wanted, and names what is left out. They come before the tasks, so that an import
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
            ". Without it, the tasks of paused flows fire after an import"
        } else {
            ""
        };
        complain(&format!(
            "not exported: flows ({}, paused: {paused}) and quotas ({quotas}). Add --all to include them{effect}",
            flows().count()
        ));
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
            "--only-groups has {}, but this cluster has the groups 0 to {last}",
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
        write_limits(&limit_lines(directory), directory.tokens.len(), args.all, out)?;
    }
    node.each_task(|task, state| -> anyhow::Result<()> {
        if is_exported(state.life, args.finished) && wanted.contains(groups.group_of(task.id.key().shard())) {
            anyhow::ensure!(
                !task.definition.callback.has_sealed(),
                "the export is not whole: the headers of task {} are encrypted with a key that --header-key-file must have",
                task.id
            );
            out.write_all(text(&task, &state)?.as_bytes())?;
        }
        Ok(())
    })?;
    if let Some(damage) = damage {
        let text =
            "the export may not be whole: the state cannot be read, so it has only the tasks that the log still has";
        return Err(anyhow::Error::new(damage).context(text));
    }
    replayed.context(
        "the export is not whole: the log cannot be applied, and what it holds beyond the state is missing. If another node of the \
         cluster has its directory yet, export that one as well",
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
