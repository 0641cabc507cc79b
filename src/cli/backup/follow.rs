//! `xcron backup follow`: writes a full snapshot (a *base*), and then saves the log entries of all Raft groups as they
//! are applied.
//!
//! A base and its log form a *series*, which goes through three states:
//!
//! 1. Forming: the log is already being saved while the base is written and verified. A failure discards the series.
//! 2. Restorable: the base is verified, and the log keeps growing.
//! 3. Closed: a newer series has become restorable, or this one has a gap or is damaged. It is pruned eventually.
//!
//! For example, while Tuesday's base is being written, new entries go to both Monday's and Tuesday's series, so every
//! point in time stays restorable. See doc/design/backups.md#continuous-backups.

use std::num::NonZeroUsize;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use tokio::sync::Notify;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{sleep, timeout};

use crate::backup::history::{directory_in, lineage_of};
use crate::backup::key::{BackupKey, KeyFile, PUBLIC_KEY_WARNING, pem_refusal};
use crate::backup::location::{Location, log_name};
use crate::backup::manifest::{SERIES, SeriesStart};
use crate::backup::problems::{Problems, Work};
use crate::backup::rotation::{self, CONTINUOUS};
use crate::backup::series::{self, Series, position_of};
use crate::backup::{create, probe, source};
use crate::complain;
use crate::exit::{CliError, Exit};
use xcron_client::Client;
use xcron_core::backup::BackupPart;
use xcron_core::backup::log::{ChainLink, LogObject, LogRead};
use xcron_runtime::clock::{Clock, SystemClock};
use xcron_types::backup::BackupLogRequest;
use xcron_types::id::GroupId;
use xcron_types::instant::rfc3339_ms;
use xcron_types::json::Timestamp;

const INTERVAL: Duration = Duration::from_secs(5);
const BASE_INTERVAL_MS: u64 = 24 * 3_600_000;
/// Delay before a failed base snapshot is tried again.
const BASE_PAUSE: Duration = Duration::from_mins(1);
/// How often `xcron backup follow` checks that no file of the backup that it is appending to has gone missing.
const CHECK_INTERVAL: Duration = Duration::from_mins(1);

type Background = JoinHandle<anyhow::Result<()>>;

struct Follower {
    client: Client,
    root: Location,
    keep: NonZeroUsize,
    /// The backup encryption keys. Each new series (a full snapshot and the log that follows it) is encrypted with the
    /// first key.
    keys: Vec<BackupKey>,
    new_base: bool,
    clock: SystemClock,
    problems: Problems,
    progress: Progress,
    /// Wakes the polling loop early, so that a failed base snapshot is reported at once.
    wake: Rc<Notify>,
}

/// A series (a full snapshot and the log that follows it) to which `xcron backup follow` is still appending log
/// entries.
struct OpenSeries {
    location: Location,
    start: SeriesStart,
    release: u16,
    length: u64,
    link: ChainLink,
}

#[derive(Default)]
struct Progress {
    /// The id of the cluster being backed up. Empty until `Follower::admit` has checked that this cluster may write to
    /// the backup location.
    cluster: String,
    /// How far the cluster's Raft logs have got, as `(epoch, position)`. The epoch counts how often the log positions
    /// have gone backwards, as when disks are reset to a snapshot. The position is the sum of all Raft groups' log
    /// positions. The pair orders backups without relying on clocks; see [`SeriesStart`].
    reach: (u64, u64),
    /// The latest batch of log entries that was saved to the backup. The next request to the cluster asks for the
    /// entries that follow it.
    last: Option<LogRead>,
    saved_ms: Option<u64>,
    restorable: Option<OpenSeries>,
    /// The new series (a full snapshot and the log that follows it) whose snapshot is not finished yet, and the
    /// background task that writes the snapshot.
    forming: Option<(OpenSeries, Background)>,
    pruning: Option<Background>,
    base_failed: Option<Duration>,
    files_checked: Option<Duration>,
}

async fn read(client: &Client, request: &BackupLogRequest) -> anyhow::Result<LogRead> {
    Ok(LogRead::decode(&client.backup_log(request).await?)?)
}

/// Tells the cluster whether to expect a continuous backup from now on. While it expects one, the cluster reports a
/// problem if `xcron backup follow` is not running.
pub(crate) async fn expect(client: &Client, is_expected: bool) -> anyhow::Result<()> {
    let mut request = BackupLogRequest::default();
    let now = read(client, &request).await?;
    (request.cluster, request.stop) = (now.cluster, !is_expected);
    request.saved_at = Some(Timestamp::from_millis(now.began_ms));
    read(client, &request).await.map(drop)
}

/// Backs up the cluster continuously, and returns only on an error that retrying cannot fix. Killing the process at any
/// time is safe.
pub(super) async fn run(
    client: Client,
    location: &str,
    keep: NonZeroUsize,
    key_file: &KeyFile,
    new_base: bool,
) -> anyhow::Result<std::convert::Infallible> {
    let (keys, is_reloadable) = (key_file.read()?, key_file.is_reloadable());
    probe::warn_of_temporary_credentials(location);
    let mut follower = Follower {
        client,
        root: Location::create(location).await?,
        keep,
        keys,
        new_base,
        clock: SystemClock::default(),
        problems: Problems::default(),
        progress: Progress::default(),
        wake: Rc::default(),
    };
    loop {
        let next = follower.clock.monotonic() + INTERVAL;
        if !follower.progress.cluster.is_empty() {
            follower.adopt_keys(if is_reloadable {
                key_file.read()
            } else {
                Ok(follower.keys.clone())
            });
        }
        match read(&follower.client, &follower.progress.request()).await {
            Ok(read) => {
                if Box::pin(follower.step(read)).await? {
                    continue;
                }
            }
            Err(error) if is_fatal(&error) => return Err(error),
            Err(error) => complain(&format!("warning: cannot read the cluster; retrying: {error:#}")),
        }
        let _ = timeout(
            next.saturating_sub(follower.clock.monotonic()),
            follower.wake.notified(),
        )
        .await;
    }
}

fn is_fatal(error: &anyhow::Error) -> bool {
    matches!(
        Exit::of_error(error),
        Exit::Unauthorised | Exit::NotFound | Exit::Usage | Exit::Conflict
    )
}

fn key_id(key: Option<&BackupKey>) -> Option<&String> {
    key.map(|key| &key.id)
}

async fn result_of(task: Background) -> anyhow::Result<()> {
    task.await?
}

impl Follower {
    /// Switches to the keys just read from the key file. If the file is unusable, reports a problem and keeps the
    /// previous keys, so that the backup continues.
    fn adopt_keys(&mut self, read: anyhow::Result<Vec<BackupKey>>) {
        let checked = read.and_then(|keys| match keys.first() {
            Some(key) if key.is_public && key_id(self.keys.first()) != Some(&key.id) => Err(pem_refusal()),
            _ => Ok(keys),
        });
        match checked.map(|keys| self.keys = keys) {
            Err(error) => self
                .problems
                .set(Work::Key, format!("the previous key stays in use: {error:#}")),
            Ok(()) if self.keys.first().is_some_and(|key| key.is_public) => {
                self.problems.set(Work::Key, PUBLIC_KEY_WARNING.to_owned());
            }
            Ok(()) => self.problems.clear(Work::Key),
        }
    }

    /// Saves a batch of log entries. If the batch is the first from its cluster, as at startup, checks instead that
    /// this cluster may write to the backup location. Returns whether the next batch should be fetched without a delay.
    async fn step(&mut self, read: LogRead) -> anyhow::Result<bool> {
        let (cluster, mut has_more) = (read.cluster.clone(), false);
        if cluster == self.progress.cluster {
            has_more = read
                .slices
                .iter()
                .any(|slice| slice.digest.is_none() && !slice.entries.is_empty());
            self.save(read).await?;
        } else {
            match self.admit(&read).await {
                Ok(()) => return Ok(true),
                Err(error) if is_fatal(&error) => return Err(error),
                Err(error) => self.problems.set(
                    Work::Write,
                    format!("cannot check who owns the location; retrying: {error:#}"),
                ),
            }
        }
        self.problems.publish(&self.client, &cluster).await;
        Ok(has_more)
    }

    /// Checks that the cluster that sent `read` may write to the backup location, and that the encryption key is
    /// acceptable. If possible, resumes appending to that cluster's latest series (a full snapshot and the log that
    /// follows it).
    async fn admit(&mut self, read: &LogRead) -> anyhow::Result<()> {
        self.progress.end_series().await;
        self.progress = Progress::default();
        let histories = series::survey(&self.root, &self.keys).await?;
        let own = histories.get(&read.cluster).map(Vec::as_slice).unwrap_or_default();
        if let Some(owner) = histories.keys().next().filter(|_| own.is_empty()) {
            let part = BackupPart::decode(&self.client.backup_group(GroupId::DIRECTORY.0).await?)?;
            let lineage = lineage_of(&directory_in(&part)?, &read.cluster, read.began_ms, &histories);
            if !lineage
                .ancestors
                .iter()
                .any(|ancestor| histories.contains_key(ancestor))
            {
                let text = format!(
                    "{} has the backup of another cluster, {owner}, and this one was not restored from it",
                    self.root.text
                );
                return Err(CliError::new(Exit::Conflict, text)
                    .next("restore that backup, or choose another location")
                    .into());
            }
        }
        if let Some(key) = self.keys.first().filter(|key| key.is_public)
            && !histories
                .values()
                .flatten()
                .any(|series| key_id(series.location.key.as_ref()) == Some(&key.id))
        {
            return Err(pem_refusal());
        }
        if let Some(latest) = own
            .iter()
            .find(|series| series.finished_ms.is_some() && series.is_managed())
        {
            self.resume(latest).await?;
        }
        self.progress.reach = own.iter().map(Series::reach).max().unwrap_or_default();
        self.progress.cluster.clone_from(&read.cluster);
        Ok(())
    }

    async fn resume(
        &mut self,
        Series {
            location,
            start,
            length,
            ..
        }: &Series,
    ) -> anyhow::Result<()> {
        // Append to the existing backup only if it is encrypted exactly when this process has a key. In particular, a
        // process that was given a key must never write plain text.
        if !self.new_base
            && location.key.is_none() == self.keys.is_empty()
            && let Some(first) = location.intact_log_object(1).await?
            && let Some(last) = location.intact_log_object(*length).await?
        {
            complain(&format!("continuing {}", location.text));
            self.progress.restorable = Some(OpenSeries {
                location: location.clone(),
                start: start.clone(),
                release: first.read.release,
                length: *length,
                link: last.checksum,
            });
            self.progress.last = Some(last.read);
        }
        Ok(())
    }

    async fn save(&mut self, read: LogRead) -> anyhow::Result<()> {
        if self.progress.last.as_ref().is_some_and(|last| !read.continues(last)) {
            complain("warning: the cluster no longer has the next entries, so the backup has a gap");
            self.progress.end_series().await;
        }
        match self.end_damaged_series().await {
            Ok(()) => self.problems.clear(Work::ReadBack),
            Err(error) if Exit::of_error(&error) == Exit::Conflict => return Err(error),
            Err(error) => self
                .problems
                .set(Work::ReadBack, format!("cannot read the backup back: {error:#}")),
        }
        self.collect_background_work().await;
        if read.is_whole() {
            let ((epoch, before), position) = (self.progress.reach, position_of(&read));
            self.progress.reach = (epoch + u64::from(position < before), position);
            if self.needs_base(&read)
                && let Err(error) = self.begin_series(&read).await
            {
                self.problems
                    .set(Work::Base, format!("cannot begin a base; retrying: {error:#}"));
            }
        }
        let Progress {
            restorable, forming, ..
        } = &mut self.progress;
        for series in restorable.iter_mut().chain(forming.as_mut().map(|(series, _)| series)) {
            series.append(&read, &self.client, &mut self.problems).await?;
        }
        let is_open = restorable.is_some() || forming.is_some();
        if read.is_whole() {
            self.progress.saved_ms = Some(read.began_ms);
        }
        self.progress.last = is_open.then_some(read);
        Ok(())
    }

    fn needs_base(&self, read: &LogRead) -> bool {
        let is_current = |series: &OpenSeries| {
            read.began_ms.abs_diff(series.start.began_ms) < BASE_INTERVAL_MS
                && read.release <= series.release
                && key_id(series.location.key.as_ref()) == key_id(self.keys.first())
        };
        // Start no base snapshot while old ones are being pruned, because the pruning could delete the new one too.
        self.progress.forming.is_none()
            && self.progress.pruning.is_none()
            && !self.progress.restorable.as_ref().is_some_and(is_current)
            && self
                .progress
                .base_failed
                .is_none_or(|failed| self.clock.monotonic() >= failed + BASE_PAUSE)
    }

    async fn begin_series(&mut self, from: &LogRead) -> anyhow::Result<()> {
        let mut location = self.root.child(&(rotation::name_at(from.began_ms) + CONTINUOUS))?;
        location.key = self.keys.first().cloned();
        let (epoch, position) = self.progress.reach;
        let start = SeriesStart {
            cluster: from.cluster.clone(),
            epoch,
            position,
            began_ms: from.began_ms,
        };
        location.put_new(SERIES, &start.encode()?.into()).await?;
        let (saving, wake) = (
            save_base(self.client.clone(), location.clone(), start.clone()),
            self.wake.clone(),
        );
        let base = spawn_local(async move { saving.await.inspect_err(|_| wake.notify_one()) });
        let series = OpenSeries {
            location,
            start,
            release: from.release,
            length: 0,
            link: ChainLink::default(),
        };
        self.progress.forming = Some((series, base));
        Ok(())
    }

    /// Handles finished background tasks. When a new full snapshot is complete, it replaces the previous one as the
    /// backup that receives log entries, and the deletion of old backups starts.
    async fn collect_background_work(&mut self) {
        if let Some(pruning) = self.progress.pruning.take_if(|task| task.is_finished()) {
            match result_of(pruning).await {
                Ok(()) => self.problems.clear(Work::Prune),
                Err(error) => self
                    .problems
                    .set(Work::Prune, format!("old backups could not be removed: {error:#}")),
            }
        }
        let Some((series, base)) = self.progress.forming.take_if(|(_, base)| base.is_finished()) else {
            return;
        };
        if let Err(error) = result_of(base).await {
            self.give_up(series, &format!("{error:#}"));
            return;
        }
        self.problems.clear(Work::Base);
        let (root, keys, start, keep) = (self.root.clone(), self.keys.clone(), series.start.clone(), self.keep);
        self.progress.pruning = Some(spawn_local(
            async move { series::prune(&root, &keys, &start, keep).await },
        ));
        self.progress.restorable = Some(series);
    }

    fn give_up(&mut self, forming: OpenSeries, why: &str) {
        self.problems
            .set(Work::Base, format!("the new base failed; retrying in a minute: {why}"));
        self.progress.base_failed = Some(self.clock.monotonic());
        forming.discard();
    }

    /// Stops appending to any series (a full snapshot and its log) whose files are missing or damaged, so that a new
    /// snapshot is taken. Reads back the last log file on every call, and lists all files once per `CHECK_INTERVAL`.
    async fn end_damaged_series(&mut self) -> anyhow::Result<()> {
        if let Some((series, _)) = &self.progress.forming
            && !series.has_last_object().await?
            && let Some((series, base)) = self.progress.forming.take()
        {
            base.abort();
            self.give_up(series, "its log cannot be read back");
        }
        let Some(series) = &self.progress.restorable else {
            return Ok(());
        };
        let mut is_intact = series.has_last_object().await?;
        if self
            .progress
            .files_checked
            .is_none_or(|checked| self.clock.monotonic() >= checked + CHECK_INTERVAL)
            && is_intact
        {
            is_intact = !series.location.lacks_files(series.length).await?;
            self.progress.files_checked = Some(self.clock.monotonic());
        }
        if !is_intact {
            let text = format!(
                "files of {} are missing or damaged; taking a new base",
                series.location.text
            );
            self.problems.set(Work::Base, text);
            self.progress.restorable = None;
        }
        Ok(())
    }
}

/// Writes the full snapshot that a continuous backup's log builds on, and verifies it by reading all of it back.
async fn save_base(client: Client, location: Location, start: SeriesStart) -> anyhow::Result<()> {
    const UNREADABLE: &str = "it cannot be read back";
    let mut manifest = create::save_parts(&client, &location).await?;
    let end = read(&client, &BackupLogRequest::default()).await?;
    anyhow::ensure!(
        end.cluster == start.cluster,
        "another cluster responds at the same address"
    );
    (manifest.began_at, manifest.details.ended_ms) = (rfc3339_ms(start.began_ms), Some(end.ended_ms));
    source::read_parts(&location, &manifest, async |_| Ok(()))
        .await
        .context(UNREADABLE)?;
    location.finish(&manifest).await?;
    location.manifest().await.context(UNREADABLE)?;
    create::record(&client).await;
    complain(&format!(
        "saved a base of {} tasks in {}",
        manifest.tasks, location.text
    ));
    Ok(())
}

impl Progress {
    /// Stops appending log entries to any series (a full snapshot and its log). A series whose snapshot is still
    /// unfinished is deleted.
    async fn end_series(&mut self) {
        self.restorable = None;
        if let Some((series, base)) = self.forming.take() {
            base.abort();
            if result_of(base).await.is_err() {
                series.discard();
            }
        }
    }

    fn request(&self) -> BackupLogRequest {
        let mut request = BackupLogRequest::default();
        request.cluster.clone_from(&self.cluster);
        request.positions = self.last.as_ref().map(LogRead::positions).unwrap_or_default();
        request.saved_at = self.saved_ms.map(Timestamp::from_millis);
        request.restorable = self.restorable.is_some();
        request
    }
}

impl OpenSeries {
    /// Appends a batch of log entries, retrying for as long as the backup store is down. The nodes retain their logs
    /// meanwhile, so this process buffers nothing. Fails if another `xcron backup follow` process writes to the same
    /// log.
    async fn append(&mut self, read: &LogRead, client: &Client, problems: &mut Problems) -> anyhow::Result<()> {
        let (link, file) = LogObject::encode(&self.link, read);
        let (name, file) = (log_name(self.length + 1), Bytes::from(self.location.encrypt(file)?));
        while let Err(error) = self.location.put_new(&name, &file).await {
            if matches!(self.location.read(&name).await, Ok(Some(there)) if there != file) {
                return Err(self.conflict());
            }
            problems.set(
                Work::Write,
                format!("cannot write {name}; retrying: {}", error.root_cause()),
            );
            problems.publish(client, &read.cluster).await;
            sleep(INTERVAL).await;
        }
        problems.clear(Work::Write);
        (self.length, self.link) = (self.length + 1, link);
        Ok(())
    }

    /// Whether the log file that was written last can be read back intact. Fails if a second `xcron backup follow`
    /// process has overwritten it, which is possible on stores without conditional writes.
    async fn has_last_object(&self) -> anyhow::Result<bool> {
        match self.location.intact_log_object(self.length).await? {
            Some(last) if last.checksum != self.link => Err(self.conflict()),
            last => Ok(last.is_some()),
        }
    }

    fn conflict(&self) -> anyhow::Error {
        CliError::new(
            Exit::Conflict,
            format!("another follower writes to {}", self.location.text),
        )
        .next("run only one; the other goes on")
        .into()
    }

    /// Deletes this series (an unfinished snapshot and its log) in the background. If that fails, the regular cleanup
    /// of old backups deletes it once it is a day old.
    fn discard(self) {
        spawn_local(async move { drop(self.location.remove().await) });
    }
}
