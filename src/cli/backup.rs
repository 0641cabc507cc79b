//! `xcron backup`: saves a running cluster, checks a backup, and makes a new cluster of one.

pub(super) mod key_file;
mod restore;
mod source;

pub(super) use restore::{Restore, store_config};
pub(super) use source::Point;

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use clap::Subcommand;
use indicatif::ProgressBar;
use serde_json::{Value, json};

use crate::backup::key_file::KeyChoice;
use crate::exit::{CliError, Exit};
use crate::online::{Api, Online};
use crate::output::Format;
use crate::{complain, process};
use xcron_backup::key::{BackupKey, KeySource, PUBLIC_KEY_WARNING, pem_refusal};
use xcron_backup::location::{Location, is_in_s3};
use xcron_backup::output::{BackupOutput, ProgressMeter};
use xcron_backup::{create, follow, manifest, probe, rotation, series, verify};
use xcron_runtime::clock::{Clock, SystemClock};

const EXAMPLES: &str = "\
Examples:
  xcron backup follow s3://bucket/xcron --key-file backup.key     continuously, until it is stopped
  xcron backup restore s3://bucket/xcron --key-file backup.key --until 2026-12-24T07:59:00Z --data /var/lib/xcron
  xcron backup restore s3://bucket/xcron --key-file backup.key --rehearsal --data /var/tmp/rehearsal
  xcron backup create /backups/monday
  xcron backup create s3://bucket/xcron/monday --key-file backup.key
                                                    with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION, AWS_ENDPOINT
  xcron backup create /backups --keep 7             into /backups/<time>; removes older backups there
  xcron backup verify /backups/monday
  xcron backup restore /backups/monday --data /var/lib/xcron --groups 128

A backup does not contain the cluster secret or the header keys: keep those files too.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    format: Format,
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
        keys: KeyChoice,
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
        keys: KeyChoice,
        #[command(flatten)]
        online: Online,
    },
    /// Try the follower's operations on a location; 'xcron setup' runs this as the service's user
    #[command(hide = true)]
    Probe { location: String },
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
        /// Run no tasks until 'xcron cluster resume-runs' even if the backup is of a frozen cluster
        #[arg(long = "hold-runs")]
        hold_firing: bool,
    },
}

fn parse_keep(text: &str) -> Result<NonZeroUsize, &'static str> {
    text.parse().map_err(|_| "must be a whole number, at least 1")
}

pub(super) fn run(args: Args) -> anyhow::Result<ExitCode> {
    process::make_files_private();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let format = args.format;
    tokio::task::LocalSet::new().block_on(&runtime, async {
        match args.command {
            Command::Create {
                location,
                keep,
                keys,
                online,
            } => {
                let keys = keys.source_for(&location)?;
                save(&whole_cluster(&online)?, &location, keep, keys, format).await
            }
            Command::Follow {
                location: Some(location),
                keep,
                new_base,
                keys,
                online,
                ..
            } => {
                let keys = keys.source_for(&location)?;
                let client = whole_cluster(&online)?.with_failover().await?;
                match follow::run(client, &location, keep, keys, new_base).await? {}
            }
            Command::Probe { location } => probe::probe(&location).await,
            Command::Follow { online, .. } => {
                follow::expect(whole_cluster(&online)?.sdk(), false).await?;
                let text = "the cluster expects no continuous backup until a follower runs again\n";
                format.result(text, &json!({ "expected": false }))
            }
            Command::Verify { location, point } => {
                let mut source = point.open(&location, &std::env::temp_dir(), &store_config()?).await?;
                source.read(async |_| Ok(())).await?;
                format.result(
                    &format!("verified {}\n", source.manifest),
                    &describe(&source.manifest, &location),
                )
            }
            Command::Restore {
                location,
                data,
                restore,
                hold_firing,
            } => {
                restore
                    .restore_into_directory(&location, data, hold_firing, format)
                    .await
            }
        }
    })?;
    Ok(ExitCode::SUCCESS)
}

/// The JSON of a backup, with the same facts as the text of its manifest.
fn describe(manifest: &manifest::Manifest, location: &str) -> Value {
    json!({
        "location": location,
        "cluster": manifest.cluster,
        "as_of": manifest.began_at,
        "tasks": manifest.tasks,
        "pending": manifest.pending,
        "digest": manifest.details.content.as_ref().unwrap_or(&manifest.digest),
    })
}

fn whole_cluster(online: &Online) -> anyhow::Result<Api> {
    let api = online.api()?;
    api.refuse_namespace()?;
    api.refuse_curl()?;
    Ok(api)
}

/// Refuses a public key, unless `location` is a directory with a backup that uses it: an upgrade must not stop that.
async fn check_key(location: &str, key: Option<&BackupKey>) -> anyhow::Result<()> {
    let Some(key) = key.filter(|key| key.is_public) else {
        return Ok(());
    };
    if is_in_s3(location) {
        return Err(pem_refusal());
    }

    for (_, path) in rotation::list(location).await? {
        let file = Location::open(&path).await?.read(manifest::MANIFEST).await?;
        if file
            .and_then(|file| manifest::Manifest::decode(&file).ok()?.details.key)
            .as_ref()
            == Some(&key.id)
        {
            complain(&format!("warning: {PUBLIC_KEY_WARNING}"));
            return Ok(());
        }
    }
    Err(pem_refusal())
}

async fn save(
    api: &Api,
    location: &str,
    keep: Option<NonZeroUsize>,
    keys: KeySource<'_>,
    format: Format,
) -> anyhow::Result<()> {
    let now_ms = SystemClock::default().wall_ms();
    let key = keys.read()?.into_iter().next();
    let mut written = match keep {
        Some(_) => Location::prepare(location).await?.child(&rotation::name_at(now_ms))?,
        None => Location::create(location).await?,
    };
    if keep.is_none() && !series::names(&written).await?.is_empty() {
        return Err(
            CliError::new(Exit::Conflict, format!("{location} has a continuous backup"))
                .next("use a separate location for each backup")
                .into(),
        );
    }
    check_key(location, key.as_ref()).await?;
    written.key = key;
    let manifest = create::save_parts(api.sdk(), &written).await?;
    written.finish(&manifest).await?;
    let Some(keep) = keep else {
        create::record(api.auxiliary_client()).await;
        return format.result(&format!("saved {manifest}\n"), &describe(&manifest, location));
    };
    // No backup is given up for one that cannot be read back.
    verify::read_parts(&written, &written.manifest().await?, async |_| Ok(())).await?;
    create::record(api.auxiliary_client()).await;
    let text = format!("saved {manifest}\nlocation {}\n", written.text);
    format.result(&text, &describe(&manifest, &written.text))?;

    let pruned = rotation::prune(location, now_ms, &manifest.cluster, keep).await;
    let removals = pruned.context("the backup was saved, but old ones could not be removed")?;
    Ok(format.text(&removals)?)
}

/// Shows the messages and the progress of backups on standard error.
pub(super) struct Terminal;

impl BackupOutput for Terminal {
    fn notify(&self, text: &str) {
        complain(text);
    }

    fn start_progress(&self, steps: u64) -> Box<dyn ProgressMeter> {
        Box::new(TerminalMeter(ProgressBar::new(steps)))
    }
}

struct TerminalMeter(ProgressBar);

impl ProgressMeter for TerminalMeter {
    fn advance(&self) {
        self.0.inc(1);
    }

    fn notify(&self, text: &str) {
        self.0.suspend(|| complain(text));
    }
}
