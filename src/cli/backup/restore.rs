//! Restores a backup as a new cluster, either into a local data directory or by uploading it to an uninitialised node.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail};
use base64::prelude::{BASE64_STANDARD, Engine};

use crate::backup::source::{Point, Source};
use crate::exit::{CliError, Exit};
use crate::online::Api;
use crate::{complain, print, process};
use xcron_backup::history::directory_in;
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
use xcron_types::problem::Code;

const RESTORED: &str = "\
The directory has the same digest, and is the only node of a new cluster.
  next: stop the old cluster, or both will run the tasks. Start this node with the old secret, and the others with empty directories and --join.
";
const FIRES: &str = "        Tasks that were due since the backup run then, even if they have already run.\n        Periods wait until you retry or resolve them.\n";
const HELD: &str = "        Runs are on hold until you run 'xcron cluster resume-runs'.\n";
const DELETED_TASKS_WARNING: &str = "warning: tasks that were deleted after the backup, such as the timers of paid orders, run as soon as this node starts. \
    To review them first, empty the directory and restore with --hold-runs";
const REVIEW: &str = "        Tasks that were deleted after the backup are back: 'xcron cluster resume-runs --dry-run' lists what is overdue.\n";
const EXACT: &str = "        The old cluster was frozen, so nothing is lost or repeated. If it has run since, restore again with --ran-since.\n";
const STOP_OLD: &str = "  next: stop the old cluster, or both will run the tasks.\n";
const REHEARSAL: &str =
    "This is a rehearsal: the new cluster sends no callbacks or alerts, and cannot write to a backup.\n";
/// Maximum number of retries of one upload step while the node is unavailable.
const TRIES_MAX: u32 = 240;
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
    /// Returns the new cluster's number of Raft groups, and the facts that it records about the backup.
    fn plan(&self, source: &Source) -> anyhow::Result<(GroupCount, Provenance)> {
        let at_ms = source.at_ms()?;
        // Callbacks carry a rising number, the generation, by which receivers reject outdated senders. A restored
        // cluster derives its first generation from the clock.
        if at_ms > SystemClock::default().wall_ms() {
            complain(
                "warning: this machine's clock is behind the time of the backup, so receivers may refuse the new generations",
            );
        }

        let groups = match self.groups {
            Some(groups) => groups,
            // Validate the backup's count with the parser of `--groups`, which takes text.
            None => parse_groups(&source.manifest.groups.to_string())?,
        };
        let user_says_cluster_was_unfrozen = self.ran_since;
        let old_cluster_ran_after_backup = user_says_cluster_was_unfrozen || !self.point_in_time.is_latest();
        let provenance = Provenance {
            at_ms,
            secrets: source.manifest.details.secrets.clone(),
            has_run_since: old_cluster_ran_after_backup,
        };
        Ok((groups, provenance))
    }

    /// Passes each backup part to `on_part`, and returns the running totals and checksums of those parts.
    ///
    /// On the way, edits the backup's directory (the replicated cluster settings): clears the old cluster's backup
    /// problem, and records either that this is a rehearsal, or the new cluster's lineage (which cluster it was
    /// restored from). As part of the restored data, this record cannot be missing when a node starts.
    async fn read_parts_for_new_cluster(
        &self,
        source: &mut Source,
        mut on_part: impl AsyncFnMut(BackupPart) -> anyhow::Result<()>,
    ) -> anyhow::Result<BackupCheck> {
        let cluster = source.cluster().to_owned();
        // With these, a later restore can tell whether an old cluster has added to its backup since.
        let last_backup_positions = source.last_backup_positions.clone();
        let mut totals = BackupCheck::default();
        let mut digest_change = 0;

        let edit_and_forward = async |mut part: BackupPart| {
            let is_directory = part.head.group == GroupId::DIRECTORY;
            let starts_group = part.from.is_empty();
            if is_directory && starts_group {
                let directory = directory_in(&part)?;
                let now_ms = SystemClock::default().wall_ms();
                let mut lineage = directory
                    .lineage()
                    .restored_from(&cluster, &last_backup_positions, now_ms);
                lineage.is_rewound = !self.point_in_time.is_latest();

                let directory = self.adapt_cluster_settings(directory, Edit::lineage(&lineage))?;
                digest_change = replace_directory(&mut part.rows, &directory);
            }

            // Every part of a group repeats the group's digest. That is the wrapping sum of its rows' hashes, so adding
            // the difference accounts for the edit.
            if is_directory {
                part.head.state.digest = part.head.state.digest.wrapping_add(digest_change);
            }

            totals.add(&part)?;
            on_part(part).await
        };

        source.read(edit_and_forward).await?;
        Ok(totals)
    }

    /// Adapts the backup's cluster settings to the new cluster. `lineage` records which cluster it was restored from. A
    /// rehearsal, which is only for inspection, is marked as such instead, and has no continuous backup.
    fn adapt_cluster_settings(&self, mut settings: Directory, lineage: Edit) -> anyhow::Result<Directory> {
        // The "follower" is `xcron backup follow`, the process that writes a continuous backup.
        let clear_backup_problem = Edit::follower_problem("");
        let mut edits = vec![clear_backup_problem];
        if self.rehearsal {
            let expect_no_backup = Edit::followed(None);
            edits.extend([expect_no_backup, Edit::rehearsal()]);
        } else {
            edits.push(lineage);
        }

        // The settings have no fields for these facts, and store each as a special entry in the table of rate limits
        // (flows). So an edit can fail if that table is full.
        for edit in edits {
            match settings.edited(&edit) {
                Some(edited) => settings = edited,
                None if self.rehearsal => bail!("too many flows have limits, so the rehearsal cannot be recorded"),
                None => {
                    // A full table may have no room for the lineage, without which the new cluster cannot show that it
                    // continues the old cluster's backup.
                    complain("warning: too many flows have limits, so the new cluster may need a new backup location");
                }
            }
        }
        Ok(settings)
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

    /// Restores the backup into the empty directory `data`, and returns the message to print.
    pub(super) async fn fill(&self, location: &str, data: PathBuf, hold_firing: bool) -> anyhow::Result<String> {
        Restoring::check_empty(&data)?;
        let config = store_config()?;
        let mut source = self.point_in_time.open(location, &data, &config).await?;
        let (groups, backup_metadata) = self.plan(&source)?;

        let config = Config { data, groups, ..config };
        // On hold, the new cluster runs nothing until the operator has reviewed it and resumes its runs. Only a plain
        // restore of a single backup leaves that choice to the user.
        let pauses_runs =
            hold_firing || self.rehearsal || self.point_in_time.is_given() || source.is_continuous_backup();
        let mut restoring = Restoring::begin(&config)?;
        restoring.set_provenance(backup_metadata);
        if pauses_runs {
            restoring.hold_firing();
        }

        let failure_context = || format!("not restored; empty {} before trying again", config.data.display());
        let totals = self
            .read_parts_for_new_cluster(&mut source, async |part| Ok(restoring.add(part)?))
            .await
            .with_context(failure_context)?;
        let is_exact = restoring.is_exact();
        restoring.finish(totals.finish()?).await.with_context(failure_context)?;

        // A restore is exact if the old cluster has done nothing since the backup. Otherwise deleted tasks may be back.
        if !pauses_runs && !is_exact {
            complain(DELETED_TASKS_WARNING);
        }
        Ok(self.report(groups, &source, &[RESTORED, &advice(pauses_runs, is_exact)]))
    }

    /// Restores the backup by sending it, part by part, to a node that belongs to no cluster yet.
    ///
    /// The node refuses a backup that was made under another cluster secret, unless `allows_other_secret` is set.
    pub(crate) async fn upload(
        &self,
        api: &Api,
        location: &str,
        allows_other_secret: bool,
    ) -> anyhow::Result<ClusterFounded> {
        // The flag `--curl` prints requests instead of sending them, but a restore needs the responses.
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
            .point_in_time
            .open(location, &std::env::temp_dir(), &store_config()?)
            .await?;
        let (groups, backup_metadata) = self.plan(&source)?;
        let has_run_since = backup_metadata.has_run_since;

        // All steps carry the same random id, by which the node tells this restore from another one.
        let mut request = RestoreRequest::default();
        request.restore = u32::try_from(SystemEntropy::default().next_u64() >> 32)?;
        // A rehearsal creates a cluster for inspection only, which sends no callbacks.
        if self.rehearsal {
            request.rehearsal = Some(true);
        }
        let begin = RestoreStep::Begin {
            groups,
            provenance: backup_metadata,
            allows_other_secret,
        };
        send(api, &mut request, &begin).await?;

        let upload_part = async |part| {
            request.number += 1;
            send(api, &mut request, &RestoreStep::Part(part)).await.map(drop)
        };
        let totals = self.read_parts_for_new_cluster(&mut source, upload_part).await?;

        // Repeat the last step until the node has initialised the cluster.
        request.number += 1;
        let finish = RestoreStep::Finish(totals.finish()?);
        let cluster = loop {
            if let Some(cluster) = send(api, &mut request, &finish).await? {
                break cluster;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        };

        // Nothing is lost or repeated if the old cluster has stayed frozen since the backup.
        let is_exact = totals.is_frozen() && !has_run_since;
        // After an upload, the cluster always waits for the operator to resume its runs.
        let pauses_runs = true;
        print(&self.report(groups, &source, &[STOP_OLD, &advice(pauses_runs, is_exact)]))?;
        Ok(cluster)
    }
}

/// Writes the cluster's metadata (`directory`) as the first of these backup rows, replacing any old copy. Returns the
/// change in the rows' checksum, which the caller must apply with a wrapping add.
fn replace_directory(rows: &mut Vec<BackupRow>, directory: &Directory) -> u64 {
    let key = TaskKey([0; 16]);
    let new = encode_directory(directory);

    let mut change = digest_of_row(key, &new);
    if let Some(BackupRow::Directory(old)) = rows.first() {
        change = change.wrapping_sub(digest_of_row(key, old));
        rows.remove(0);
    }
    rows.insert(0, BackupRow::Directory(new.into()));
    change
}

fn advice(pauses_runs: bool, is_exact: bool) -> String {
    match (pauses_runs, is_exact) {
        (true, true) => [HELD, EXACT],
        (true, false) => [HELD, REVIEW],
        (false, true) => [EXACT, ""],
        (false, false) => [FIRES, ""],
    }
    .concat()
}

/// Sends one step of a restore, and retries while the node is unavailable. Returns the new cluster once it exists.
async fn send(api: &Api, request: &mut RestoreRequest, step: &RestoreStep) -> anyhow::Result<Option<ClusterFounded>> {
    request.step = BASE64_STANDARD.encode(step.encode());

    let mut retries = 0;
    loop {
        let error = match api.lookup().restore_cluster(request).await {
            Ok(response) => return Ok(response.founded),
            Err(error) => error,
        };

        // To "found" a cluster is to initialise it. This code means that the node has given up, so retrying is useless.
        let has_restore_failed = error.problem().is_some_and(|problem| problem.code == Code::NotFounded);
        let error = anyhow::Error::from(error);
        if has_restore_failed || Exit::of_error(&error) != Exit::Unavailable || retries == TRIES_MAX {
            return Err(error);
        }

        retries += 1;
        tokio::time::sleep(RETRY_DELAY).await;
    }
}
