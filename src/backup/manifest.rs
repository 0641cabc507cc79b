//! The files that describe a backup. They are never encrypted.

use std::fmt;

use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};

use xcron_core::backup::file::checksum;
use xcron_core::backup::{BackupCheck, Inventory};

pub(crate) const FORMAT: u32 = 1;
pub const MANIFEST: &str = "manifest.json";
pub(crate) const SERIES: &str = "series.json";

/// The content of `series.json`, the first file of each series (a full snapshot and the log that follows it) in a
/// continuous backup. The file names the cluster that wrote the series, and lets that cluster's series be ordered
/// without relying on clocks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SeriesStart {
    pub cluster: String,
    /// The number of times that the cluster's log positions have gone backwards, as when its disks are reset to a
    /// snapshot.
    pub epoch: u64,
    /// The sum of the log positions of all Raft groups when this series (a full snapshot and its log) began.
    pub position: u64,
    pub began_ms: u64,
}

impl SeriesStart {
    pub(crate) fn encode(&self) -> anyhow::Result<Vec<u8>> {
        Ok(serde_json::to_vec_pretty(&Checked::new(self)?)?)
    }

    /// Parses `series.json`. Returns `None` if the file is malformed or its checksum is wrong.
    pub fn decode(file: &[u8]) -> Option<Self> {
        serde_json::from_slice::<Checked<Self>>(file).ok()?.verified().ok()
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Manifest {
    pub format: u32,
    pub cluster: String,
    /// The backup has everything that was acknowledged before this instant.
    pub began_at: String,
    pub groups: u16,
    pub tasks: u64,
    pub pending: u64,
    pub digest: String,
    pub parts: Vec<String>,
    #[serde(skip)]
    pub details: Details,
}

/// Fields that a stored manifest may lack. They have a separate checksum, because the main checksum covers a fixed
/// set of fields.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Details {
    /// The digest shown to users, from [`BackupCheck::content_digest`].
    pub content: Option<String>,
    /// The fingerprints of the cluster secret.
    pub secrets: Vec<String>,
    /// The id of the key that encrypts the backup's data files. `None` for an unencrypted backup.
    pub key: Option<String>,
    /// When the snapshot ended, by the cluster's clock; it contains no write that began later. Set only for the base
    /// snapshot of a continuous backup.
    pub ended_ms: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct File<M, D> {
    #[serde(flatten)]
    known: Checked<M>,
    details: Option<Checked<D>>,
}

#[derive(Serialize, Deserialize)]
struct Checked<M> {
    #[serde(flatten)]
    value: M,
    checksum: String,
}

impl<M: Serialize> Checked<M> {
    fn new(value: M) -> anyhow::Result<Self> {
        Ok(Self {
            checksum: checksum(&serde_json::to_vec(&value)?),
            value,
        })
    }

    fn verified(self) -> anyhow::Result<M> {
        let recomputed = Self::new(self.value)?;
        ensure!(
            recomputed.checksum == self.checksum,
            "{MANIFEST} is damaged: its checksum is wrong"
        );
        Ok(recomputed.value)
    }
}

impl Manifest {
    pub(crate) fn encode(&self) -> anyhow::Result<Vec<u8>> {
        Ok(serde_json::to_vec_pretty(&File {
            known: Checked::new(self)?,
            details: Some(Checked::new(&self.details)?),
        })?)
    }

    pub fn decode(file: &[u8]) -> anyhow::Result<Self> {
        let File::<Self, Details> { known, details } =
            serde_json::from_slice(file).with_context(|| format!("{MANIFEST} is damaged"))?;
        ensure!(
            known.value.format == FORMAT,
            "this backup was created by a later release: use that release"
        );
        Ok(Self {
            details: details.map(Checked::verified).transpose()?.unwrap_or_default(),
            ..known.verified()?
        })
    }

    pub fn count(&mut self, check: &BackupCheck) -> anyhow::Result<Inventory> {
        self.details.content = Some(format!("{:032x}", check.content_digest()));
        let inventory = check.finish()?;
        self.tasks = inventory.tasks;
        self.pending = inventory.pending;
        self.digest = format!("{:032x}", inventory.digest);
        Ok(inventory)
    }

    pub(crate) fn describes(&self, inventory: Inventory) -> bool {
        self.tasks == inventory.tasks
            && self.pending == inventory.pending
            && self.digest == format!("{:032x}", inventory.digest)
    }
}

impl fmt::Display for Manifest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            tasks,
            pending,
            cluster,
            began_at,
            digest,
            ..
        } = self;

        // Prefer the content digest, because a restore preserves it, so users can compare it with that of the restored
        // cluster. A stored manifest may have only `digest`, which a restore changes.
        let digest = self.details.content.as_ref().unwrap_or(digest);
        write!(
            f,
            "{tasks} tasks ({pending} pending) of cluster {cluster} as of {began_at}\ndigest {digest}"
        )
    }
}
