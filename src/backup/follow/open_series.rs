//! Appends to the log of one series, and notices when a second follower writes to it.

use std::time::Duration;

use bytes::Bytes;
use tokio::task::spawn_local;
use tokio::time::sleep;

use crate::error::{BackupError, FailureKind};
use crate::location::{Location, log_name};
use crate::manifest::SeriesStart;
use crate::problems::{Problems, Work};
use xcron_client::Client;
use xcron_core::backup::log::{ChainLink, LogObject, LogRead};

const WRITE_RETRY_DELAY: Duration = Duration::from_secs(5);

/// A series (a full snapshot and the log that follows it) to which `xcron backup follow` is still appending log
/// entries.
pub(super) struct OpenSeries {
    pub(super) location: Location,
    pub(super) start: SeriesStart,
    pub(super) release: u16,
    pub(super) log_file_count: u64,
    pub(super) last_checksum: ChainLink,
}

impl OpenSeries {
    pub(super) fn with_empty_log(location: Location, start: SeriesStart, release: u16) -> Self {
        Self {
            location,
            start,
            release,
            log_file_count: 0,
            // Each log file includes its predecessor's checksum, which is all zeros for the first.
            last_checksum: ChainLink::default(),
        }
    }

    /// Writes a batch of log entries as the next log file, and retries for as long as the backup store is down. Fails
    /// only if encryption fails, or if another `xcron backup follow` process has written that file.
    ///
    /// Newer entries need no buffer during an outage, because the nodes keep them until they are fetched.
    pub(super) async fn append(
        &mut self,
        batch: &LogRead,
        client: &Client,
        problems: &mut Problems,
    ) -> anyhow::Result<()> {
        // Each log file includes the checksum of the one before it, so the files form a chain.
        let (checksum, plaintext) = LogObject::encode(&self.last_checksum, batch);
        let name = log_name(self.log_file_count + 1);
        let file = Bytes::from(self.location.encrypt(plaintext)?);

        // `put_new` succeeds if an identical file exists, as after a write whose response was lost.
        while let Err(error) = self.location.put_new(&name, &file).await {
            if let Ok(Some(existing)) = self.location.read(&name).await
                && existing != file
            {
                return Err(self.other_writer_error());
            }

            let problem = format!("cannot write {name}; retrying: {}", error.root_cause());
            problems.set(Work::Write, problem);
            // Send the problem to the cluster now, because the caller cannot do so while this loop retries.
            problems.publish(client, &batch.cluster).await;
            sleep(WRITE_RETRY_DELAY).await;
        }

        problems.clear(Work::Write);
        self.log_file_count += 1;
        self.last_checksum = checksum;
        Ok(())
    }

    /// Whether the log file that was written last can be read back intact. Fails if a second `xcron backup follow`
    /// process has overwritten it, which is possible on stores without conditional writes.
    pub(super) async fn is_last_log_file_intact(&self) -> anyhow::Result<bool> {
        match self.location.intact_log_file(self.log_file_count).await? {
            Some(last) if last.checksum != self.last_checksum => Err(self.other_writer_error()),
            last => Ok(last.is_some()),
        }
    }

    fn other_writer_error(&self) -> anyhow::Error {
        BackupError::new(
            FailureKind::Conflict,
            format!("another follower writes to {}", self.location.text),
        )
        .next("run only one; the other goes on")
        .into()
    }

    /// Deletes this series (an unfinished snapshot and its log) in the background. If that fails, the regular cleanup
    /// of old backups deletes it once it is a day old.
    pub(super) fn discard(self) {
        spawn_local(async move { drop(self.location.remove().await) });
    }
}
