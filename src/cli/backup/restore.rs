//! Makes a new cluster of a backup: in a data directory, or on a node that is waiting.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use base64::prelude::{BASE64_STANDARD, Engine};

use crate::backup::source::{Point, Source};
use crate::exit::{CliError, Exit};
use crate::online::Api;
use crate::{complain, print, process};
use xcron_core::backup::{BackupCheck, Provenance, RestoreStep};
use xcron_runtime::clock::{Clock, SystemClock};
use xcron_runtime::entropy::{Entropy, SystemEntropy};
use xcron_server::config::{Config, parse_groups};
use xcron_server::node::Restoring;
use xcron_types::backup::RestoreRequest;
use xcron_types::cluster::ClusterFounded;
use xcron_types::id::GroupCount;
use xcron_types::instant::instant_ms;

const RESTORED: &str = "\
The directory has the same digest, and is the only node of a new cluster.
  next: stop the old cluster, or both will run the tasks. Start this node with the old secret, and the others with empty directories and --join.
";
const FIRES: &str = "        Tasks that were due since the backup run then, even if they have already run.\n        Periods wait until you retry or resolve them.\n";
const HELD: &str = "        Runs are on hold until you run 'xcron cluster resume-runs'.\n";
const RISK: &str = "warning: tasks that were deleted after the backup, such as the timers of paid orders, run as soon as this node starts. \
    To review them first, empty the directory and restore with --hold-runs";
const REVIEW: &str = "        Tasks that were deleted after the backup are back: 'xcron cluster resume-runs --dry-run' lists what is overdue.\n";
const EXACT: &str = "        The old cluster was frozen, so nothing is lost or repeated. If it has run since, restore again with --ran-since.\n";
/// A step is repeated so often while the node does not respond.
const TRIES_MAX: u32 = 240;
const PAUSE: Duration = Duration::from_millis(250);

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Restore {
    #[command(flatten)]
    point: Point,
    /// Number of Raft groups [default: as in the backup]
    #[arg(long, value_name = "COUNT", value_parser = parse_groups)]
    groups: Option<GroupCount>,
    /// The backup is of a frozen cluster, which was unfrozen afterwards
    #[arg(long)]
    ran_since: bool,
}

/// The settings of a store on this machine.
pub(super) fn store_config() -> anyhow::Result<Config> {
    let mut config = Config::default();
    process::fit(&mut config, process::raise_open_files())?;
    // A replay has two stores.
    config.memory_bytes = xcron_server::config::memory_budget() / 2;
    config.divide_memory(|_| true);
    Ok(config)
}

impl Restore {
    fn plan(&self, Source { manifest, .. }: &Source) -> anyhow::Result<(GroupCount, Provenance)> {
        let at_ms = instant_ms(&manifest.began_at).context("the backup has no valid time")?;
        if at_ms > SystemClock::default().wall_ms() {
            complain(
                "warning: this machine's clock is behind the time of the backup, so receivers may refuse the new generations",
            );
        }
        let provenance = Provenance {
            at_ms,
            secrets: manifest.details.secrets.clone(),
            has_run_since: self.ran_since || !self.point.is_latest(),
        };
        Ok((
            self.groups
                .map_or_else(|| parse_groups(&manifest.groups.to_string()), Ok)?,
            provenance,
        ))
    }

    pub(super) async fn fill(&self, location: &str, data: PathBuf, hold_firing: bool) -> anyhow::Result<String> {
        Restoring::check_empty(&data)?;
        let config = store_config()?;
        let mut source = self.point.open(location, &data, &config).await?;
        let (groups, provenance) = self.plan(&source)?;
        let (config, holds) = (
            Config { data, groups, ..config },
            hold_firing || self.point.is_given() || source.is_replayed(),
        );
        let mut restoring = Restoring::begin(&config)?;
        restoring.set_provenance(provenance);
        if holds {
            restoring.hold_firing();
        }
        let unusable = || format!("not restored; empty {} before trying again", config.data.display());
        let found = source
            .read(async |part| Ok(restoring.add(part)?))
            .await
            .with_context(unusable)?;
        let is_exact = restoring.is_exact();
        restoring.finish(found).await.with_context(unusable)?;
        if !holds && !is_exact {
            complain(RISK);
        }
        Ok(format!(
            "restored into {} groups: {}\n{RESTORED}{}",
            groups.get(),
            source.manifest,
            advice(holds, is_exact)
        ))
    }

    pub(crate) async fn upload(
        &self,
        api: &Api,
        location: &str,
        allows_other_secret: bool,
    ) -> anyhow::Result<ClusterFounded> {
        api.refuse_curl()?;
        if let Ok(status) = api.lookup().cluster().await {
            let text = format!(
                "this node already belongs to cluster {}, and a restore never overwrites data",
                status.cluster
            );
            return Err(CliError::new(Exit::Conflict, text)
                .next("'xcron cluster status' shows it. To replace it, see doc/backup.md")
                .into());
        }
        process::make_files_private();
        let mut source = self
            .point
            .open(location, &std::env::temp_dir(), &store_config()?)
            .await?;
        let (groups, provenance) = self.plan(&source)?;
        let (mut request, mut check, has_run_since) = (
            RestoreRequest::default(),
            BackupCheck::default(),
            provenance.has_run_since,
        );
        request.restore = u32::try_from(SystemEntropy::default().next_u64() >> 32)?;
        send(
            api,
            &mut request,
            &RestoreStep::Begin {
                groups,
                provenance,
                allows_other_secret,
            },
        )
        .await?;
        let found = source
            .read(async |part| {
                check.add(&part)?;
                request.number += 1;
                send(api, &mut request, &RestoreStep::Part(part)).await.map(drop)
            })
            .await?;
        request.number += 1;
        loop {
            if let Some(founded) = send(api, &mut request, &RestoreStep::Finish(found)).await? {
                let advice = advice(true, check.is_frozen() && !has_run_since);
                print(&format!(
                    "restored into {} groups: {}\n  next: stop the old cluster, or both will run the tasks.\n{advice}",
                    groups.get(),
                    source.manifest
                ))?;
                return Ok(founded);
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}

fn advice(holds: bool, is_exact: bool) -> String {
    match (holds, is_exact) {
        (true, true) => [HELD, EXACT],
        (true, false) => [HELD, REVIEW],
        (false, true) => [EXACT, ""],
        (false, false) => [FIRES, ""],
    }
    .concat()
}

async fn send(api: &Api, request: &mut RestoreRequest, step: &RestoreStep) -> anyhow::Result<Option<ClusterFounded>> {
    request.step = BASE64_STANDARD.encode(step.encode());
    let mut tries = 0;
    loop {
        let result = api.lookup().restore_cluster(request).await;
        let has_failed = result.as_ref().is_err_and(|error| {
            error
                .problem()
                .is_some_and(|problem| problem.code == xcron_types::problem::Code::NotFounded)
        });
        match result.map_err(anyhow::Error::from) {
            Err(error) if !has_failed && Exit::of_error(&error) == Exit::Unavailable && tries < TRIES_MAX => tries += 1,
            result => return Ok(result?.founded),
        }
        tokio::time::sleep(PAUSE).await;
    }
}
