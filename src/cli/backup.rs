//! `xcron backup`: saves a running cluster, checks a backup, and makes a new cluster of one.
//!
//! `backup/create.rs` asks the cluster, `backup/location.rs` has the files, `backup/s3.rs` the way to a bucket,
//! `backup/rotation.rs` removes old backups, and `node/restore.rs` fills a directory.

mod create;
mod location;
mod rotation;
mod s3;

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, ensure};
use clap::Subcommand;
use indicatif::ProgressBar;

use crate::backup::location::{Location, Manifest};
use crate::online::{Api, Online};
use crate::{complain, print, process};
use xcron_core::backup::{BackupCheck, BackupPart, Inventory};
use xcron_runtime::clock::{Clock, SystemClock};
use xcron_server::config::{Config, parse_groups};
use xcron_server::node::Restoring;
use xcron_types::id::GroupCount;
use xcron_types::instant::instant_ms;

const EXAMPLES: &str = "\
Examples:
  xcron backup create /backups/monday
  xcron backup create s3://bucket/xcron/monday      with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION, AWS_ENDPOINT
  xcron backup create /backups --keep 7             into /backups/<time>; removes older backups there
  xcron backup verify /backups/monday
  xcron backup restore /backups/monday --data /var/lib/xcron --groups 128

A backup does not contain the cluster secret or the header keys: keep those files too.";

const RESTORED: &str = "\
The directory has the same digest, and is the only node of a new cluster.
  next: stop the old cluster, or both will run the tasks. Start this node with the old secret, and the others with empty directories and --join.
";
const FIRES: &str = "        Tasks that were due since the backup run then, even if they have already run.\n        Periods wait until you retry or resolve them.\n";
const HELD: &str = "        Runs are on hold until you run 'xcron cluster resume-firing'.\n";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Back up a running cluster's tasks, run history, tokens, flows and quotas
    Create {
        #[arg(help = "Directory or s3://BUCKET/PATH that does not contain a backup yet")]
        location: String,
        /// Save to a timestamped directory in LOCATION, verify it, and keep only this cluster's newest N backups there
        #[arg(long, value_name = "N", value_parser = parse_keep)]
        keep: Option<NonZeroUsize>,
        #[command(flatten)]
        online: Online,
    },
    /// Verify a backup's checksums and digests
    Verify { location: String },
    /// Restore a backup into the first data directory of a new cluster
    Restore {
        location: String,
        /// Empty directory; created if missing
        #[arg(long, value_name = "DIR")]
        data: PathBuf,
        /// Number of Raft groups [default: as in the backup]
        #[arg(long, value_name = "COUNT", value_parser = parse_groups)]
        groups: Option<GroupCount>,
        /// Run no tasks until 'xcron cluster resume-firing'
        #[arg(long)]
        hold_firing: bool,
    },
}

fn parse_keep(text: &str) -> Result<NonZeroUsize, &'static str> {
    text.parse().map_err(|_| "must be a whole number, at least 1")
}

pub(super) fn run(args: Args) -> anyhow::Result<ExitCode> {
    process::make_files_private();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let text = runtime.block_on(async {
        match args.command {
            Command::Create { location, keep, online } => save(&online.api()?, &location, keep).await,
            Command::Verify { location } => {
                let location = Location::open(&location).await?;
                let manifest = location.manifest().await?;
                read_all(&location, &manifest, |_| Ok(())).await?;
                Ok(format!("verified {manifest}\n"))
            }
            Command::Restore {
                location,
                data,
                groups,
                hold_firing,
            } => restore(&Location::open(&location).await?, data, groups, hold_firing).await,
        }
    })?;
    print(&text)?;
    Ok(ExitCode::SUCCESS)
}

async fn save(api: &Api, location: &str, keep: Option<NonZeroUsize>) -> anyhow::Result<String> {
    let Some(keep) = keep else {
        let manifest = create::create(api, location).await?;
        create::record(api).await;
        return Ok(format!("saved {manifest}\n"));
    };
    let now_ms = SystemClock::default().wall_ms();
    let own = rotation::inside(location, &rotation::name_at(now_ms));
    Location::refuse_data_directory(location)?;
    let manifest = create::create(api, &own).await?;
    // No backup is given up for one that cannot be read back.
    let written = Location::open(&own).await?;
    read_all(&written, &written.manifest().await?, |_| Ok(())).await?;
    create::record(api).await;
    print(&format!("saved {manifest}\nlocation {own}\n"))?;
    let pruned = rotation::prune(location, now_ms, &manifest.cluster, keep).await;
    pruned.context("the backup was saved, but old ones could not be removed")
}

async fn restore(
    location: &Location,
    data: PathBuf,
    groups: Option<GroupCount>,
    hold_firing: bool,
) -> anyhow::Result<String> {
    let manifest = location.manifest().await?;
    if instant_ms(&manifest.began_at) > Some(SystemClock::default().wall_ms()) {
        complain(
            "warning: this machine's clock is behind the time of the backup, so receivers may refuse the new generations",
        );
    }
    let groups = groups.map_or_else(|| parse_groups(&manifest.groups.to_string()), Ok)?;
    let mut config = Config {
        data,
        groups,
        ..Config::default()
    };
    process::fit(&mut config, process::raise_open_files())?;
    let mut restoring = Restoring::begin(&config)?;
    if hold_firing {
        restoring.hold_firing();
    }
    let unusable = || format!("not restored; empty {} before trying again", config.data.display());
    let read = read_all(location, &manifest, |part| Ok(restoring.add(part)?)).await;
    restoring
        .finish(read.with_context(unusable)?)
        .await
        .with_context(unusable)?;
    let firing = if hold_firing { HELD } else { FIRES };
    Ok(format!(
        "restored into {} groups: {manifest}\n{RESTORED}{firing}",
        groups.get()
    ))
}

/// Checks each part, and passes it to `take`.
async fn read_all(
    location: &Location,
    manifest: &Manifest,
    mut take: impl FnMut(BackupPart) -> anyhow::Result<()>,
) -> anyhow::Result<Inventory> {
    const UNUSABLE: &str = "the backup cannot be used";
    let (mut check, progress) = (BackupCheck::default(), ProgressBar::new(manifest.parts.len() as u64));
    for name in &manifest.parts {
        let part = location
            .part(name)
            .await
            .with_context(|| format!("{UNUSABLE}: parts/{name}"))?;
        check.add(&part).context(UNUSABLE)?;
        ensure!(
            part.head.groups.get() == manifest.groups,
            "{UNUSABLE}: manifest.json has a different number of groups"
        );
        take(part)?;
        progress.inc(1);
    }
    let found = check.finish().context(UNUSABLE)?;
    ensure!(
        manifest.describes(found),
        "{UNUSABLE}: its parts do not match manifest.json"
    );
    Ok(found)
}
