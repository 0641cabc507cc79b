//! `xcron export`: writes tasks as lines of JSON, for `xcron import` and for people. It reads a running cluster through `GET
//! /v1/export`, or the data directory of a stopped node under its lock.
//!
//! `core/export.rs` owns the form of a line. Called by `cli.rs`.

use std::io::{self, BufWriter, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;

use crate::cli::online::Online;
use crate::config::Config;
use crate::core::export::{is_exported, line};
use crate::node::Offline;

const EXAMPLES: &str = "\
Examples:
  xcron export > tasks.ndjson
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
}

/// Runs the command.
pub(super) fn run(args: Args) -> anyhow::Result<ExitCode> {
    match args.data {
        Some(data) => of_directory(data, args.header_key_file.unwrap_or_default(), args.finished),
        None => of_cluster(&args.online, args.finished),
    }
}

fn of_cluster(online: &Online, finished: bool) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let api = online.api()?;
    api.refuse_namespace()?;
    let mut out = io::stdout().lock();
    let mut next = Some(format!("/v1/export?finished={finished}"));
    while let Some(path) = next.take() {
        let (lines, following) = runtime.block_on(api.page(&path))?;
        if let Err(error) = out.write_all(&lines) {
            super::unless_closed(Err(error))?;
            break;
        }
        next = following;
    }
    super::unless_closed(out.flush())?;
    Ok(ExitCode::SUCCESS)
}

fn of_directory(data: PathBuf, header_key_file: PathBuf, finished: bool) -> anyhow::Result<ExitCode> {
    let config = Config {
        data,
        header_key_file,
        ..Config::default()
    };
    let mut directory = Offline::open(&config)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    // Even if the log cannot be applied, the tasks in the store are exported.
    let replayed = runtime.block_on(directory.replay());
    let mut out = BufWriter::new(io::stdout().lock());
    let written = directory.each_task(|spec, state| -> anyhow::Result<()> {
        if is_exported(state.life, finished) {
            anyhow::ensure!(
                !spec.definition.callback.has_sealed(),
                "the export is not whole: the headers of task {} are encrypted with a key that --header-key-file must have",
                spec.id
            );
            serde_json::to_writer(&mut out, &line(&spec, &state)?)?;
            out.write_all(b"\n")?;
        }
        Ok(())
    });
    written?;
    super::unless_closed(out.flush())?;
    replayed.context(
        "the export is not whole: the log cannot be applied, and what it holds beyond the state is missing. If another node of the \
         cluster has its directory yet, export that one as well",
    )?;
    Ok(ExitCode::SUCCESS)
}
