//! Restores a backup as a new cluster, either into a local data directory or by uploading it to an uninitialised node.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail};
use base64::prelude::{BASE64_STANDARD, Engine};

use crate::backup::history::directory_in;
use crate::backup::source::{Point, Source};
use crate::exit::{CliError, Exit};
use crate::online::Api;
use crate::{complain, print, process};
use xcron_core::apply::digest_of_row;
use xcron_core::backup::{BackupCheck, BackupPart, BackupRow, Provenance, RestoreStep};
use xcron_core::directory::{Directory, Edit};
use xcron_core::stored::encode_directory;
use xcron_runtime::clock::{Clock, SystemClock};
use xcron_runtime::entropy::{Entropy, SystemEntropy};
use xcron_server::config::{Config, parse_groups};
use xcron_server::node::Restoring;
use xcron_types::backup::RestoreRequest;
use xcron_types::cluster::ClusterFounded;
use xcron_types::id::{GroupCount, GroupId, TaskKey};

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
const STOP_OLD: &str = "  next: stop the old cluster, or both will run the tasks.\n";
const REHEARSAL: &str =
    "This is a rehearsal: the new cluster sends no callbacks or alerts, and cannot write to a backup.\n";
/// Maximum number of retries of one upload step while the node is unavailable.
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
    /// Make a cluster for inspection only, which can never send callbacks or write to a backup
    #[arg(long)]
    rehearsal: bool,
}

/// The configuration for opening a task store in this process, sized to the machine's memory and open-file limit.
pub(crate) fn store_config() -> anyhow::Result<Config> {
    let mut config = Config::default();
    process::fit(&mut config, process::raise_open_files())?;
    // Use half the memory, because restoring a continuous backup keeps two stores open.
    config.memory_bytes = xcron_server::config::memory_budget() / 2;
    config.divide_memory(|_| true);
    Ok(config)
}

impl Restore {
    fn plan(&self, source: &Source) -> anyhow::Result<(GroupCount, Provenance)> {
        let (at_ms, manifest) = (source.at_ms()?, &source.manifest);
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

    /// Passes each backup part to `take`. On the way, edits the backup's directory (the replicated cluster settings) to
    /// record which cluster the new one was restored from, or that it is a rehearsal: a copy for inspection that sends
    /// no callbacks.
    ///
    /// These records are part of the restored data, so a node can never start without them.
    async fn read_marked(
        &self,
        source: &mut Source,
        mut take: impl AsyncFnMut(BackupPart) -> anyhow::Result<()>,
    ) -> anyhow::Result<BackupCheck> {
        let (cluster, seen, mut check) = (source.cluster().to_owned(), source.seen.clone(), BackupCheck::default());
        let (is_rewound, mut digest_change) = (!self.point.is_latest(), 0);
        let mark = async |mut part: BackupPart| {
            if part.head.group == GroupId::DIRECTORY {
                if part.from.is_empty() {
                    let old = directory_in(&part)?;
                    let mut lineage = old
                        .lineage()
                        .restored_from(&cluster, &seen, SystemClock::default().wall_ms());
                    lineage.is_rewound = is_rewound;
                    digest_change = replace_directory(&mut part.rows, &self.marked(old, Edit::lineage(&lineage))?);
                }
                part.head.state.digest = part.head.state.digest.wrapping_add(digest_change);
            }
            check.add(&part)?;
            take(part).await
        };
        source.read(mark).await?;
        Ok(check)
    }

    fn marked(&self, mut directory: Directory, lineage: Edit) -> anyhow::Result<Directory> {
        let mut edits = vec![Edit::follower_problem("")];
        if self.rehearsal {
            edits.extend([Edit::followed(None), Edit::rehearsal()]);
        } else {
            edits.push(lineage);
        }
        for edit in edits {
            match directory.edited(&edit) {
                Some(edited) => directory = edited,
                None if self.rehearsal => bail!("too many flows have limits, so the rehearsal cannot be recorded"),
                None => {
                    complain("warning: too many flows have limits, so the new cluster may need a new backup location");
                }
            }
        }
        Ok(directory)
    }

    /// The message that a finished restore prints. `next` is the advice on next steps. With `--rehearsal`, a notice
    /// that the cluster sends no callbacks is printed in place of that advice.
    fn report(&self, groups: GroupCount, source: &Source, next: &[&str]) -> String {
        let next = if self.rehearsal {
            REHEARSAL.to_owned()
        } else {
            next.concat()
        };
        format!("restored into {} groups: {}\n{next}", groups.get(), source.manifest)
    }

    pub(super) async fn fill(&self, location: &str, data: PathBuf, hold_firing: bool) -> anyhow::Result<String> {
        Restoring::check_empty(&data)?;
        let config = store_config()?;
        let mut source = self.point.open(location, &data, &config).await?;
        let (groups, provenance) = self.plan(&source)?;
        let (config, holds) = (
            Config { data, groups, ..config },
            hold_firing || self.rehearsal || self.point.is_given() || source.is_replayed(),
        );
        let mut restoring = Restoring::begin(&config)?;
        restoring.set_provenance(provenance);
        if holds {
            restoring.hold_firing();
        }
        let unusable = || format!("not restored; empty {} before trying again", config.data.display());
        let check = self
            .read_marked(&mut source, async |part| Ok(restoring.add(part)?))
            .await
            .with_context(unusable)?;
        let is_exact = restoring.is_exact();
        restoring.finish(check.finish()?).await.with_context(unusable)?;
        if !holds && !is_exact {
            complain(RISK);
        }
        Ok(self.report(groups, &source, &[RESTORED, &advice(holds, is_exact)]))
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
        let (mut request, has_run_since) = (RestoreRequest::default(), provenance.has_run_since);
        request.rehearsal = self.rehearsal.then_some(true);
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
        let check = self
            .read_marked(&mut source, async |part| {
                request.number += 1;
                send(api, &mut request, &RestoreStep::Part(part)).await.map(drop)
            })
            .await?;
        request.number += 1;
        loop {
            if let Some(founded) = send(api, &mut request, &RestoreStep::Finish(check.finish()?)).await? {
                let advice = advice(true, check.is_frozen() && !has_run_since);
                print(&self.report(groups, &source, &[STOP_OLD, &advice]))?;
                return Ok(founded);
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// Writes the cluster's metadata (`directory`) as the first of these backup rows, replacing any old copy. Returns the
/// change in the rows' checksum, which the caller must apply with a wrapping add.
fn replace_directory(rows: &mut Vec<BackupRow>, directory: &Directory) -> u64 {
    let (key, new) = (TaskKey([0; 16]), encode_directory(directory));
    let mut change = digest_of_row(key, &new);
    if let Some(BackupRow::Directory(old)) = rows.first() {
        change = change.wrapping_sub(digest_of_row(key, old));
        rows.remove(0);
    }
    rows.insert(0, BackupRow::Directory(new.into()));
    change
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
