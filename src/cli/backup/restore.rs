//! Restores a backup as a new cluster, either into a local data directory or by uploading it to an uninitialised node.

mod settings;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use base64::prelude::{BASE64_STANDARD, Engine};

use crate::backup::describe;
use crate::backup::restore::settings::SettingsRewriter;
use crate::backup::source::{OpenedBackup, Point};
use crate::exit::{CliError, Exit};
use crate::online::Api;
use crate::output::{Format, Show};
use crate::{complain, process};
use xcron_core::backup::{BackupCheck, BackupPart, Provenance, RestoreStep};
use xcron_runtime::clock::{Clock, SystemClock};
use xcron_runtime::entropy::{Entropy, SystemEntropy};
use xcron_server::config::{Config, parse_groups};
use xcron_server::node::Restoring;
use xcron_types::backup::RestoreRequest;
use xcron_types::cluster::ClusterFounded;
use xcron_types::id::GroupCount;
use xcron_types::problem::Code;
use xcron_types::text::counted;

const RESTORED: &str = "\
The directory has the same digest, and is the only node of a new cluster.
  next: stop the old cluster, or both will run the tasks. Start this node with the old secret, and the others with empty directories and --join.
";
const HELD: &str = "        Runs are on hold until you run 'xcron cluster resume-runs'.\n";
const REVIEW: &str = "        Tasks that were deleted after the backup are back: 'xcron cluster resume-runs --dry-run' lists what is overdue.\n";
const EXACT: &str = "        The old cluster was frozen, so nothing is lost or repeated. If it has run since, restore again with --ran-since.\n";
const STOP_OLD_CLUSTER_ADVICE: &str = "  next: stop the old cluster, or both will run the tasks.\n";
const REHEARSAL: &str =
    "This is a rehearsal: the new cluster sends no callbacks or alerts, and cannot write to a backup.\n";
/// Maximum number of retries of one upload step while the node is unavailable.
const RETRIES_MAX: u32 = 240;
const RETRY_DELAY: Duration = Duration::from_millis(250);

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Restore {
    #[command(flatten)]
    point_in_time: Point,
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
    /// Returns the number of Raft groups for the new cluster: `--groups`, or else the number in the backup.
    fn group_count(&self, backup: &OpenedBackup) -> anyhow::Result<GroupCount> {
        match self.groups {
            Some(groups) => Ok(groups),
            // Validate the backup's count with the parser of `--groups`, which takes text.
            None => Ok(parse_groups(&backup.manifest.groups.to_string())?),
        }
    }

    /// Collects what the new cluster records about its backup. Warns if the backup's time is ahead of the local clock.
    fn provenance(&self, backup: &OpenedBackup) -> anyhow::Result<Provenance> {
        let at_ms = backup.at_ms()?;
        warn_if_clock_is_behind(at_ms);

        Ok(Provenance {
            at_ms,
            secrets: backup.manifest.details.secrets.clone(),
            has_run_since: self.old_cluster_ran_after_restore_point(),
        })
    }

    /// Whether the flags show that the old cluster went on running after the state that is restored. That is so if the
    /// user says it with `--ran-since`, or if `--until` stops before the end of the backup.
    fn old_cluster_ran_after_restore_point(&self) -> bool {
        self.ran_since || !self.point_in_time.is_latest()
    }

    /// Reads the backup and passes each part to `on_part`. Returns the totals and checksums of the parts passed.
    ///
    /// The cluster settings in the backup are adapted to the new cluster on the way. Editing them here, and not after
    /// the restore, ensures that no node ever starts with the old cluster's settings.
    async fn read_parts_for_new_cluster(
        &self,
        backup: &mut OpenedBackup,
        mut on_part: impl AsyncFnMut(BackupPart) -> anyhow::Result<()>,
    ) -> anyhow::Result<BackupCheck> {
        let mut rewriter = SettingsRewriter::new(self, backup);
        let mut totals = BackupCheck::default();

        let rewrite_and_forward = async |mut part: BackupPart| {
            rewriter.rewrite(&mut part)?;
            totals.add(&part)?;
            on_part(part).await
        };

        backup.read(rewrite_and_forward).await?;
        Ok(totals)
    }

    /// The message that a finished restore prints. `next` is the advice on next steps. With `--rehearsal`, a notice
    /// that the cluster sends no callbacks is printed in place of that advice.
    fn report(&self, groups: GroupCount, backup: &OpenedBackup, next: &[&str]) -> String {
        let next = if self.rehearsal {
            REHEARSAL.to_owned()
        } else {
            next.concat()
        };
        format!(
            "restored into {}: {}\n{next}",
            counted(groups.get().into(), "group"),
            backup.manifest
        )
    }

    /// Restores the backup at `location` into the empty data directory `data`, and prints the result.
    ///
    /// The new cluster runs no tasks until the operator resumes them, unless the backup is of a frozen cluster and
    /// `hold_firing` (the flag `--hold-runs`) is not set.
    pub(super) async fn restore_into_directory(
        &self,
        location: &str,
        data: PathBuf,
        hold_firing: bool,
        format: Format,
    ) -> anyhow::Result<()> {
        Restoring::check_empty(&data)?;
        let config = store_config()?;
        // Open the backup as of the time that `--until` gives, or else at its latest state.
        let mut backup = self.point_in_time.open(location, &data, &config).await?;
        // The new cluster records where it came from, such as the time of the backup.
        let provenance = self.provenance(&backup)?;
        let groups = self.group_count(&backup)?;

        let config = Config { data, groups, ..config };
        // Only an exact restore can start without a hold, and not in these cases.
        let always_holds =
            hold_firing || self.rehearsal || self.point_in_time.is_given() || backup.is_continuous_backup();
        let mut restoring = Restoring::begin(&config)?;
        restoring.set_provenance(provenance);
        if always_holds {
            restoring.hold_firing();
        }

        let failure_context = || format!("not restored; empty {} before trying again", config.data.display());
        let totals = self
            .read_parts_for_new_cluster(&mut backup, async |part| Ok(restoring.add(part)?))
            .await
            .with_context(failure_context)?;
        // An exact restore loses and repeats nothing, because the old cluster has done nothing since the backup.
        let is_exact = restoring.is_exact();
        let inventory = totals.finish()?;
        restoring.finish(inventory).await.with_context(failure_context)?;

        let pauses_runs = always_holds || !is_exact;
        format.text(&self.report(groups, &backup, &[RESTORED, &advice(pauses_runs, is_exact)]))?;

        let mut result = describe(&backup.manifest, location);
        result["groups"] = groups.get().into();
        result["runs_held"] = pauses_runs.into();
        format.if_json(&result)
    }

    /// Restores the backup by sending it, part by part, to a node that belongs to no cluster yet.
    ///
    /// The node refuses a backup that was made under another cluster secret, unless `allows_other_secret` is set.
    pub(crate) async fn upload(
        &self,
        api: &Api,
        location: &str,
        allows_other_secret: bool,
        show: Show,
    ) -> anyhow::Result<ClusterFounded> {
        // The flag `--curl` prints requests instead of sending them, but a restore needs the responses.
        api.refuse_curl()?;
        check_node_has_no_cluster(api).await?;

        // A continuous backup is replayed into temporary files, which contain the tasks' data.
        process::make_files_private();

        // Open the backup as of `--until`, or else at its latest state.
        let mut backup = self
            .point_in_time
            .open(location, &std::env::temp_dir(), &store_config()?)
            .await?;
        // The new cluster records where it came from, such as the time of the backup.
        let provenance = self.provenance(&backup)?;
        let groups = self.group_count(&backup)?;

        let mut upload = self.new_upload(api)?;
        upload
            .send(&RestoreStep::Begin {
                groups,
                provenance,
                allows_other_secret,
            })
            .await?;
        let send_part = async |part: BackupPart| upload.send(&RestoreStep::Part(part)).await;
        let totals = self.read_parts_for_new_cluster(&mut backup, send_part).await?;
        // The last step carries the task counts and the digest of all parts that were sent.
        let cluster = upload.finish(&RestoreStep::Finish(totals.finish()?)).await?;

        // An exact restore loses and repeats nothing. For that, the old cluster must have been frozen during the backup
        // and ever since. `xcron cluster freeze` does that, by holding all runs and refusing writes.
        let is_exact = totals.is_frozen() && !self.old_cluster_ran_after_restore_point();
        // After an upload, the cluster always waits for the operator to resume its runs.
        let pauses_runs = true;
        show.text(&self.report(
            groups,
            &backup,
            &[STOP_OLD_CLUSTER_ADVICE, &advice(pauses_runs, is_exact)],
        ))?;
        Ok(cluster)
    }

    /// Prepares an upload to the node. Sends nothing yet.
    fn new_upload<'a>(&self, api: &'a Api) -> anyhow::Result<Upload<'a>> {
        // The node uses this id to tell the steps of this restore from those of another one.
        let random_id = u32::try_from(SystemEntropy::default().next_u64() >> 32)?;

        let mut request = RestoreRequest::default();
        request.restore = random_id;
        if self.rehearsal {
            request.rehearsal = Some(true);
        }
        Ok(Upload { api, request })
    }
}

/// The upload of a backup to a node, as a sequence of numbered steps: `Begin`, one `Part` for each part of the backup,
/// and `Finish`.
struct Upload<'a> {
    api: &'a Api,
    /// The request that is reused for every step. Its `number` is that of the next step.
    request: RestoreRequest,
}

impl Upload<'_> {
    /// Sends the next step.
    async fn send(&mut self, step: &RestoreStep) -> anyhow::Result<()> {
        send_step(self.api, &mut self.request, step).await?;
        self.request.number += 1;
        Ok(())
    }

    /// Repeats the last step until the node has initialised the new cluster, and returns that cluster.
    async fn finish(mut self, last_step: &RestoreStep) -> anyhow::Result<ClusterFounded> {
        loop {
            if let Some(cluster) = send_step(self.api, &mut self.request, last_step).await? {
                return Ok(cluster);
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// Warns if the local clock shows an earlier time than `backup_ms`.
///
/// Each callback carries a generation number, and receivers may reject one that is lower than they have seen. A
/// restored cluster derives its first generation from the clock, so it would be too low.
fn warn_if_clock_is_behind(backup_ms: u64) {
    if backup_ms > SystemClock::default().wall_ms() {
        complain(
            "warning: this machine's clock is behind the time of the backup, so receivers may refuse the new generations",
        );
    }
}

/// Fails if the node reports that it already belongs to a cluster.
async fn check_node_has_no_cluster(api: &Api) -> anyhow::Result<()> {
    let Ok(status) = api.auxiliary_client().cluster().await else {
        return Ok(());
    };

    let text = format!(
        "this node already belongs to cluster {}, and a restore never overwrites data",
        status.cluster
    );
    Err(CliError::new(Exit::Conflict, text)
        .next("'xcron cluster status' shows it. To replace it, see doc/operate/backup.md")
        .into())
}

fn advice(pauses_runs: bool, is_exact: bool) -> String {
    match (pauses_runs, is_exact) {
        (true, true) => [HELD, EXACT],
        (false, true) => [EXACT, ""],
        (_, false) => [HELD, REVIEW],
    }
    .concat()
}

/// Stores `step` in `request` and sends it, with retries while the node is unavailable. Returns the new cluster if the
/// node has initialised it by now, and `None` while the restore is still in progress.
async fn send_step(
    api: &Api,
    request: &mut RestoreRequest,
    step: &RestoreStep,
) -> anyhow::Result<Option<ClusterFounded>> {
    request.step = BASE64_STANDARD.encode(step.encode());

    let mut retries = 0;
    loop {
        // Unlike the main client, the auxiliary one ignores the flags `--curl` and `--idempotency-key`.
        let error = match api.auxiliary_client().restore_cluster(request).await {
            Ok(response) => return Ok(response.founded),
            Err(error) => error,
        };

        // To "found" a cluster is to initialise it. `NotFounded` means that the node has given up on that, so a retry
        // cannot succeed.
        let has_restore_failed = error.problem().is_some_and(|problem| problem.code == Code::NotFounded);
        let error = anyhow::Error::from(error);
        let is_node_unavailable = Exit::of_error(&error) == Exit::Unavailable;
        let is_retryable = !has_restore_failed && is_node_unavailable;
        if !is_retryable || retries == RETRIES_MAX {
            return Err(error);
        }

        retries += 1;
        tokio::time::sleep(RETRY_DELAY).await;
    }
}
