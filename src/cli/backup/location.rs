//! The files of a backup, in a directory or in S3: `manifest.json`, and compressed parts that are named by their SHA-256.
//!
//! The manifest is written last, and never over another one. Without it there is no backup.

use std::fmt;
use std::time::Duration;

use anyhow::{Context, ensure};
use object_store::aws::AmazonS3Builder;
use object_store::local::LocalFileSystem;
use object_store::prefix::PrefixStore;
use object_store::{ObjectStore, ObjectStoreExt, PutMode, RetryConfig};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::cli::client;
use crate::cli::exit::{Complaint, Exit, usage};
use crate::core::backup::{BackupPart, Inventory};
use crate::identity::DataDirectory;
use crate::limits::{PEER_MESSAGE_BYTES_MAX, PEER_PARTS_BYTES_MAX};

pub(super) const FORMAT: u32 = 1;
const MANIFEST: &str = "manifest.json";
/// Less than a node keeps the view of a group.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Manifest {
    pub format: u32,
    pub cluster: String,
    /// The backup has everything that was acknowledged before this instant.
    pub began_at: String,
    pub groups: u16,
    pub tasks: u64,
    pub pending: u64,
    pub digest: String,
    pub parts: Vec<String>,
}

/// The file of a manifest.
#[derive(Serialize, Deserialize)]
struct Checked<M> {
    #[serde(flatten)]
    manifest: M,
    checksum: String,
}

impl Manifest {
    pub(super) fn describes(&self, found: Inventory) -> bool {
        (self.tasks, self.pending) == (found.tasks, found.pending) && self.digest == format!("{:032x}", found.digest)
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
        write!(
            f,
            "{tasks} tasks ({pending} pending) of cluster {cluster} as of {began_at}\ndigest {digest}"
        )
    }
}

pub(super) struct Location {
    text: String,
    store: Box<dyn ObjectStore>,
}

impl Location {
    pub(super) fn open(text: &str) -> anyhow::Result<Self> {
        let store: Box<dyn ObjectStore> = match text.split_once("://") {
            None if text.starts_with("s3:") => {
                return Err(usage(format!("{text}: write s3://BUCKET/PATH, with two slashes")));
            }
            None => Box::new(
                LocalFileSystem::new_with_prefix(text)
                    .map_err(|_| no_backup(text))?
                    .with_fsync(true),
            ),
            Some(("s3", rest)) => {
                client::choose_ciphers();
                let (bucket, path) = rest.split_once('/').unwrap_or((rest, ""));
                let retry = RetryConfig {
                    retry_timeout: RETRY_TIMEOUT,
                    ..RetryConfig::default()
                };
                Box::new(PrefixStore::new(
                    AmazonS3Builder::from_env()
                        .with_bucket_name(bucket)
                        .with_retry(retry)
                        .build()?,
                    path,
                ))
            }
            Some(_) => return Err(usage(format!("{text}: give a directory, or s3://BUCKET/PATH"))),
        };
        Ok(Self {
            text: text.to_owned(),
            store,
        })
    }

    pub(super) fn refuse_data_directory(text: &str) -> anyhow::Result<()> {
        if DataDirectory::is_in(text.as_ref()) {
            return Err(usage(format!(
                "{text} is the data directory of a node: keep backups elsewhere"
            )));
        }
        Ok(())
    }

    /// A location for a new backup.
    pub(super) async fn create(text: &str) -> anyhow::Result<Self> {
        Self::refuse_data_directory(text)?;
        if !text.contains("://") && !text.starts_with("s3:") {
            std::fs::create_dir_all(text).with_context(|| format!("cannot make {text}"))?;
        }
        let location = Self::open(text)?;
        match location.store.head(&MANIFEST.into()).await {
            Err(object_store::Error::NotFound { .. }) => Ok(location),
            Err(error) => Err(location.failed(&error)),
            Ok(_) => Err(Complaint::new(Exit::Conflict, format!("{text} has a backup already"))
                .next("give each backup a location of its own")
                .into()),
        }
    }

    /// Stores a part, and returns its name.
    pub(super) async fn add(&self, part: &[u8]) -> anyhow::Result<String> {
        let file = lz4_flex::block::compress(part);
        let name = checksum(&file);
        self.store
            .put(&format!("parts/{name}").into(), file.into())
            .await
            .map_err(|error| self.failed(&error))?;
        Ok(name)
    }

    pub(super) async fn finish(&self, manifest: &Manifest) -> anyhow::Result<()> {
        let checksum = checksum(&serde_json::to_vec(manifest)?);
        let file = serde_json::to_vec_pretty(&Checked { manifest, checksum })?;
        let written = self
            .store
            .put_opts(&MANIFEST.into(), file.into(), PutMode::Create.into())
            .await;
        written.map(drop).map_err(|error| self.failed(&error))
    }

    pub(super) async fn manifest(&self) -> anyhow::Result<Manifest> {
        let Some(file) = self.read(MANIFEST).await? else {
            // `backup create --keep` puts each backup into a directory that is named by its time.
            let inside = self.children().await.unwrap_or_default().into_iter();
            let newest = inside
                .filter(|name| name.starts_with(|first: char| first.is_ascii_digit()))
                .max();
            let mut complaint = no_backup(&self.text);
            complaint.next = newest.map(|name| {
                format!(
                    "name one of the backups inside it; the newest is {}",
                    name.escape_debug()
                )
            });
            return Err(complaint.into());
        };
        let Checked::<Manifest> {
            manifest,
            checksum: stored,
        } = serde_json::from_slice(&file).with_context(|| format!("{MANIFEST} is damaged"))?;
        ensure!(
            manifest.format == FORMAT,
            "a later release has made this backup: use that one"
        );
        ensure!(
            stored == checksum(&serde_json::to_vec(&manifest)?),
            "{MANIFEST} is damaged: its checksum is wrong"
        );
        Ok(manifest)
    }

    pub(super) async fn part(&self, name: &str) -> anyhow::Result<BackupPart> {
        let file = self.read(&format!("parts/{name}")).await?.context("it is missing")?;
        ensure!(checksum(&file) == name, "its checksum is wrong");
        // The buffer is allocated whole, and only the part with the directory can need the large one.
        let unpacked = |bytes_max| lz4_flex::block::decompress(&file, bytes_max);
        let part = unpacked(PEER_MESSAGE_BYTES_MAX).or_else(|_| unpacked(PEER_PARTS_BYTES_MAX))?;
        Ok(BackupPart::decode(&part)?)
    }

    /// The names of the directories in this location.
    pub(super) async fn children(&self) -> anyhow::Result<Vec<String>> {
        let listed = self.store.list_with_delimiter(None).await;
        let children = listed.map_err(|error| self.failed(&error))?.common_prefixes;
        Ok(children
            .iter()
            .filter_map(|path| path.filename().map(str::to_owned))
            .collect())
    }

    /// Removes the files of a backup, and no others. The manifest goes first, so that what an interruption leaves is no backup.
    pub(super) async fn remove(&self) -> anyhow::Result<()> {
        let listed = self.store.list_with_delimiter(Some(&"parts".into())).await;
        let parts = listed.map_err(|error| self.failed(&error))?.objects;
        for file in std::iter::once(MANIFEST.into()).chain(parts.into_iter().map(|part| part.location)) {
            match self.store.delete(&file).await {
                Ok(()) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(self.failed(&error)),
            }
        }
        if !self.text.contains("://") {
            // A directory with somebody else's files stays.
            let _ = std::fs::remove_dir(format!("{}/parts", self.text));
            let _ = std::fs::remove_dir(&self.text);
        }
        Ok(())
    }

    async fn read(&self, name: &str) -> anyhow::Result<Option<bytes::Bytes>> {
        match async { self.store.get(&name.into()).await?.bytes().await }.await {
            Ok(file) => Ok(Some(file)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(self.failed(&error)),
        }
    }

    /// The library's text has all causes already.
    fn failed(&self, error: &object_store::Error) -> anyhow::Error {
        let next = if matches!(error, object_store::Error::AlreadyExists { .. }) {
            "another backup was made there meanwhile: give each a location of its own"
        } else if self.text.starts_with("s3://") {
            "check the bucket, AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_ENDPOINT; http needs AWS_ALLOW_HTTP=true"
        } else {
            "check the permissions and the free space of the directory"
        };
        Complaint::new(Exit::Failed, format!("{}: {error}", self.text))
            .next(next)
            .into()
    }
}

fn no_backup(text: &str) -> Complaint {
    Complaint::new(
        Exit::NotFound,
        format!("{text} has no {MANIFEST}: it is no backup, or one that was not finished"),
    )
}

fn checksum(file: &[u8]) -> String {
    let bytes: Vec<String> = Sha256::digest(file).iter().map(|byte| format!("{byte:02x}")).collect();
    bytes.concat()
}
