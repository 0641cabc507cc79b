//! The files of a backup, in a directory or in S3: `manifest.json`, and compressed parts that are named by their SHA-256.
//!
//! The manifest is written last, and never over another one. Without it there is no backup.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::Bytes;
use object_store::local::LocalFileSystem;
use object_store::prefix::PrefixStore;
use object_store::{ObjectStore, ObjectStoreExt, PutMode};
use serde::{Deserialize, Serialize};

use crate::backup::s3::{self, Credentials, Variables};
use crate::exit::{CliError, Exit, usage};
use crate::{complain, tls};
use xcron_core::backup::file::{checksum, compress, decompress};
use xcron_core::backup::{BackupPart, Inventory};
use xcron_storage::identity::DataDirectory;

pub(super) const FORMAT: u32 = 1;
const MANIFEST: &str = "manifest.json";
/// How often the manifest is written while the store says that another write is under way, and the time between two tries.
const TRIES_MAX: u32 = 5;
const PAUSE: Duration = Duration::from_secs(1);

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
    /// The second [prefix](s3::prefixes) of a path in S3, if it has no backup itself. Backups may lie inside it. Credentials need
    /// not cover it, so its errors are ignored.
    encoded: Option<Box<dyn ObjectStore>>,
    /// `None` for a directory.
    bucket: Option<(String, Credentials)>,
}

impl Location {
    pub(super) async fn open(text: &str) -> anyhow::Result<Self> {
        match text.split_once("://") {
            None if text.starts_with("s3:") => Err(usage(format!("{text}: write s3://BUCKET/PATH, with two slashes"))),
            None => {
                let directory = LocalFileSystem::new_with_prefix(text).map_err(|_| no_backup(text))?;
                Ok(Self {
                    text: text.to_owned(),
                    store: Box::new(directory.with_fsync(true)),
                    encoded: None,
                    bucket: None,
                })
            }
            Some(("s3", rest)) => Self::in_bucket(text, rest).await,
            Some(_) => Err(usage(format!("{text}: must be a directory or s3://BUCKET/PATH"))),
        }
    }

    async fn in_bucket(text: &str, rest: &str) -> anyhow::Result<Self> {
        tls::install_provider();
        let (name, path) = rest.split_once('/').unwrap_or((rest, ""));
        let variables = Variables::new(std::env::vars_os())?;
        let bucket = variables.open(name)?;
        let under = |prefix| Box::new(PrefixStore::new(bucket.clone(), prefix)) as Box<dyn ObjectStore>;
        let mut stores = s3::prefixes(path)?.into_iter().map(under);
        let (mut store, mut encoded) = (stores.next().expect("a path has a prefix"), stores.next());
        let manifest = MANIFEST.into();
        let is_there = match &encoded {
            Some(encoded) => encoded.head(&manifest).await.is_ok() && is_missing(&store.head(&manifest).await),
            None => false,
        };
        if let Some(encoded) = encoded.take_if(|_| is_there) {
            store = encoded;
        }
        Ok(Self {
            text: text.to_owned(),
            store,
            encoded,
            bucket: Some((name.to_owned(), variables.credentials())),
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
            std::fs::create_dir_all(text).with_context(|| format!("cannot create {text}"))?;
        }
        let location = Self::open(text).await?;
        match location.store.head(&MANIFEST.into()).await {
            Err(object_store::Error::NotFound { .. }) => Ok(location),
            Err(error) => Err(location.failed(&error)),
            Ok(_) => Err(
                CliError::new(Exit::Conflict, format!("{text} already contains a backup"))
                    .next("use a separate location for each backup")
                    .into(),
            ),
        }
    }

    /// Stores a part, and returns its name.
    pub(super) async fn add(&self, part: &[u8]) -> anyhow::Result<String> {
        let file = compress(part);
        let name = checksum(&file);
        self.store
            .put(&format!("parts/{name}").into(), file.into())
            .await
            .map_err(|error| self.failed(&error))?;
        Ok(name)
    }

    pub(super) async fn finish(&self, manifest: &Manifest) -> anyhow::Result<()> {
        let checksum = checksum(&serde_json::to_vec(manifest)?);
        let file = Bytes::from(serde_json::to_vec_pretty(&Checked { manifest, checksum })?);
        // Some stores ignore the condition of the write.
        self.has_manifest(&file).await?;
        let (mut mode, mut tries) = (PutMode::Create, 0);
        loop {
            let (path, options) = (MANIFEST.into(), mode.clone().into());
            let Err(error) = self.store.put_opts(&path, file.clone().into(), options).await else {
                return Ok(());
            };
            // A write that has failed may have been done, and a repeated one is then refused because of itself.
            if self.has_manifest(&file).await? {
                return Ok(());
            }
            tries += 1;
            match error {
                object_store::Error::AlreadyExists { .. } if tries < TRIES_MAX => tokio::time::sleep(PAUSE).await,
                object_store::Error::NotImplemented { .. } if mode == PutMode::Create => mode = PutMode::Overwrite,
                // Stores refuse a condition that they do not know in many ways.
                object_store::Error::Generic { .. } if mode == PutMode::Create && self.bucket.is_some() => {
                    complain(&format!(
                        "warning: a conditional write of {MANIFEST} failed; trying a plain write; \
                         if the store does not support them, set AWS_CONDITIONAL_PUT=disabled"
                    ));
                    mode = PutMode::Overwrite;
                }
                _ => return Err(self.failed(&error)),
            }
        }
    }

    /// Whether the manifest is this file. Another one is an error.
    async fn has_manifest(&self, file: &Bytes) -> anyhow::Result<bool> {
        let unknown = "the backup may be incomplete; check it with 'xcron backup verify'";
        match self.read(MANIFEST).await.context(unknown)? {
            Some(there) if there != file => {
                let text = format!("{}: another backup was written there concurrently", self.text);
                Err(CliError::new(Exit::Failed, text)
                    .next("use a separate location for each backup")
                    .into())
            }
            there => Ok(there.is_some()),
        }
    }

    pub(super) async fn manifest(&self) -> anyhow::Result<Manifest> {
        let Some(file) = self.read(MANIFEST).await? else {
            // `backup create --keep` puts each backup into a directory that is named by its time.
            let inside = self.children().await.unwrap_or_default().into_iter();
            let newest = inside
                .filter(|name| name.starts_with(|first: char| first.is_ascii_digit()))
                .max();
            let mut cli_error = no_backup(&self.text);
            cli_error.next = newest.map(|name| {
                format!(
                    "choose one of the backups inside it; the newest is {}",
                    name.escape_debug()
                )
            });
            return Err(cli_error.into());
        };
        let Checked::<Manifest> {
            manifest,
            checksum: stored,
        } = serde_json::from_slice(&file).with_context(|| format!("{MANIFEST} is damaged"))?;
        ensure!(
            manifest.format == FORMAT,
            "this backup was created by a later release: use that release"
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
        Ok(BackupPart::decode(&decompress(&file)?)?)
    }

    /// The names of the directories in this location.
    pub(super) async fn children(&self) -> anyhow::Result<BTreeSet<String>> {
        let listed = self.store.list_with_delimiter(None).await;
        let mut children = listed.map_err(|error| self.failed(&error))?.common_prefixes;
        if let Some(encoded) = &self.encoded
            && let Ok(listed) = encoded.list_with_delimiter(None).await
        {
            children.extend(listed.common_prefixes);
        }
        let names = children.iter().filter_map(|path| path.filename().map(str::to_owned));
        Ok(names.collect())
    }

    /// Removes the files of a backup, and no others. The manifest goes first, so that what an interruption leaves is no backup.
    pub(super) async fn remove(&self) -> anyhow::Result<()> {
        remove_from(&self.store).await.map_err(|error| self.failed(&error))?;
        if let Some(encoded) = &self.encoded
            && is_missing(&encoded.head(&MANIFEST.into()).await)
        {
            // The parts of an unfinished backup.
            let _ = remove_from(encoded).await;
        }
        if self.bucket.is_none() {
            // A directory with somebody else's files stays.
            let _ = std::fs::remove_dir(format!("{}/parts", self.text));
            let _ = std::fs::remove_dir(&self.text);
        }
        Ok(())
    }

    async fn read(&self, name: &str) -> anyhow::Result<Option<Bytes>> {
        match async { self.store.get(&name.into()).await?.bytes().await }.await {
            Ok(file) => Ok(Some(file)),
            Err(error) if s3::lacks_bucket(&error) => Err(self.cli_error(Exit::NotFound, &error).into()),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(self.failed(&error)),
        }
    }

    fn failed(&self, error: &object_store::Error) -> anyhow::Error {
        self.cli_error(Exit::Failed, error).into()
    }

    /// The library's text has all causes already.
    fn cli_error(&self, exit: Exit, error: &object_store::Error) -> CliError {
        let (text, next) = match &self.bucket {
            Some((bucket, credentials)) => s3::explain(error, bucket, *credentials),
            None => (
                error.to_string(),
                "check the permissions and the free space of the directory".to_owned(),
            ),
        };
        CliError::new(exit, format!("{}: {text}", self.text)).next(next)
    }
}

async fn remove_from(store: &impl ObjectStore) -> object_store::Result<()> {
    let parts = store.list_with_delimiter(Some(&"parts".into())).await?.objects;
    for file in std::iter::once(MANIFEST.into()).chain(parts.into_iter().map(|part| part.location)) {
        match store.delete(&file).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// S3 denies the access to a missing key to those who may not list it.
fn is_missing<T>(result: &object_store::Result<T>) -> bool {
    matches!(
        result,
        Err(object_store::Error::NotFound { .. } | object_store::Error::PermissionDenied { .. })
    )
}

fn no_backup(text: &str) -> CliError {
    CliError::new(
        Exit::NotFound,
        format!("{text} has no {MANIFEST}: it is not a backup, or the backup is unfinished"),
    )
}
