//! `xcron backup`: saves a running cluster, checks a backup, and makes a new cluster of one.

mod create;
mod follow;
mod key;
mod location;
mod manifest;
mod restore;
mod rotation;
mod s3;
mod source;

pub(super) use follow::expect;
pub(super) use restore::Restore;

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use clap::Subcommand;

use crate::backup::follow::Follower;
use crate::backup::key::KeyFile;
use crate::backup::location::Location;
use crate::backup::source::Point;
use crate::exit::{CliError, Exit};
use crate::online::{Api, Online};
use crate::{print, process};
use xcron_runtime::clock::{Clock, SystemClock};

const EXAMPLES: &str = "\
Examples:
  xcron backup follow s3://bucket/xcron             continuously, until it is stopped
  xcron backup restore s3://bucket/xcron --until 2026-12-24T07:59:00Z --data /var/lib/xcron
  xcron backup create /backups/monday
  xcron backup create s3://bucket/xcron/monday      with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION, AWS_ENDPOINT
  xcron backup create /backups --keep 7             into /backups/<time>; removes older backups there
  xcron backup verify /backups/monday
  xcron backup restore /backups/monday --data /var/lib/xcron --groups 128

A backup does not contain the cluster secret or the header keys: keep those files too.";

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
        keys: KeyFile,
        #[command(flatten)]
        online: Online,
    },
    /// Back up continuously: a base every day, and all changes every 5 seconds
    Follow {
        #[arg(required_unless_present = "stop", help = "Directory or s3://BUCKET/PATH")]
        location: Option<String>,
        /// Keep the newest N bases, each with its changes
        #[arg(long, value_name = "N", value_parser = parse_keep, default_value = "7")]
        keep: NonZeroUsize,
        /// Begin with a new base, for example because 'verify' has found damage
        #[arg(long)]
        new_base: bool,
        /// Tell the cluster that it has no continuous backup any more, so that it stops warning
        #[arg(long, conflicts_with = "location")]
        stop: bool,
        #[command(flatten)]
        keys: KeyFile,
        #[command(flatten)]
        online: Online,
    },
    /// Verify a backup's checksums and digests
    Verify {
        location: String,
        #[command(flatten)]
        point: Point,
    },
    /// Restore a backup into the first data directory of a new cluster
    Restore {
        location: String,
        /// Empty directory; created if missing
        #[arg(long, value_name = "DIR")]
        data: PathBuf,
        #[command(flatten)]
        restore: Restore,
        /// Run no tasks until 'xcron cluster resume-runs'; always so for a continuous backup
        #[arg(long = "hold-runs", alias = "hold-firing")]
        hold_firing: bool,
    },
}

fn parse_keep(text: &str) -> Result<NonZeroUsize, &'static str> {
    text.parse().map_err(|_| "must be a whole number, at least 1")
}

pub(super) fn run(args: Args) -> anyhow::Result<ExitCode> {
    process::make_files_private();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let text = tokio::task::LocalSet::new().block_on(&runtime, async {
        match args.command {
            Command::Create {
                location,
                keep,
                keys,
                online,
            } => save(&whole_cluster(&online)?, &location, keep, &keys).await,
            Command::Follow {
                location: Some(location),
                keep,
                new_base,
                keys,
                online,
                ..
            } => {
                let (key, client) = (keys.first()?, whole_cluster(&online)?.with_failover().await?);
                match (Follower {
                    client,
                    location,
                    keep,
                    key,
                    new_base,
                })
                .run()
                .await? {}
            }
            Command::Follow { online, .. } => {
                expect(whole_cluster(&online)?.sdk(), false).await?;
                Ok("the cluster expects no continuous backup until a follower runs again\n".to_owned())
            }
            Command::Verify { location, point } => {
                let mut source = point
                    .open(&location, &std::env::temp_dir(), &restore::store_config()?)
                    .await?;
                source.read(async |_| Ok(())).await?;
                Ok(format!("verified {}\n", source.manifest))
            }
            Command::Restore {
                location,
                data,
                restore,
                hold_firing,
            } => restore.fill(&location, data, hold_firing).await,
        }
    })?;
    print(&text)?;
    Ok(ExitCode::SUCCESS)
}

fn whole_cluster(online: &Online) -> anyhow::Result<Api> {
    let api = online.api()?;
    api.refuse_namespace()?;
    api.refuse_curl()?;
    Ok(api)
}

/// Fails unless a new cluster can keep its continuous backup there.
pub(super) async fn check_unused(location: &str) -> anyhow::Result<()> {
    Location::create(location).await?.probe().await?;
    anyhow::ensure!(
        rotation::list(location, rotation::CONTINUOUS).await?.is_empty(),
        "{location} has the backup of another cluster. To restore it, run 'xcron join' with that cluster's file (doc/backup.md)"
    );
    Ok(())
}

async fn save(api: &Api, location: &str, keep: Option<NonZeroUsize>, keys: &KeyFile) -> anyhow::Result<String> {
    let now_ms = SystemClock::default().wall_ms();
    let own = keep.map_or_else(
        || location.to_owned(),
        |_| rotation::inside(location, &rotation::name_at(now_ms)),
    );
    Location::refuse_data_directory(location)?;
    if keep.is_none()
        && rotation::list(location, rotation::CONTINUOUS)
            .await
            .is_ok_and(|all| !all.is_empty())
    {
        return Err(
            CliError::new(Exit::Conflict, format!("{location} has a continuous backup"))
                .next("use a separate location for each backup")
                .into(),
        );
    }
    let (written, manifest) = create::save_parts(api.sdk(), &own, keys.first()?).await?;
    written.finish(&manifest).await?;
    let Some(keep) = keep else {
        create::record(api.lookup()).await;
        return Ok(format!("saved {manifest}\n"));
    };
    // No backup is given up for one that cannot be read back.
    source::read_parts(&written, &written.manifest().await?, async |_| Ok(())).await?;
    create::record(api.lookup()).await;
    print(&format!("saved {manifest}\nlocation {own}\n"))?;
    let pruned = rotation::prune(location, "", now_ms, &manifest.cluster, keep).await;
    pruned.context("the backup was saved, but old ones could not be removed")
}
