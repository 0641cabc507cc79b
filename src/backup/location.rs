//! The files of a backup, in a directory or in S3: `manifest.json`, and compressed parts that are named by their SHA-256.
//!
//! The manifest is written last, and never over another one. Without it there is no backup. A continuous backup adds
//! `series.json`, and numbered objects in `log/`. Only "not found" means that a file is absent: any other error of the store is returned.

pub(crate) mod lengths;
mod write_mode;

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use object_store::aws::AmazonS3;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ObjectStore, ObjectStoreExt, PutMode};
use xcron_core::backup::log::{ChainLink, LogObject, LogRead};

use crate::error::{BackupError, FailureKind, usage};
use crate::key::BackupKey;
use crate::location::lengths::LENGTHS;
use crate::location::write_mode::WriteMode;
use crate::manifest::{MANIFEST, Manifest, SERIES};
use crate::output::notify;
use crate::s3::{self, Credentials, KeyPrefixes, Variables};
use xcron_core::backup::BackupPart;
use xcron_core::backup::file::{checksum, compress, decompress};
use xcron_storage::identity::DataDirectory;

/// How often the manifest is written while the store says that another write is under way, and the time between two tries.
const TRIES_MAX: u32 = 5;
const PAUSE: Duration = Duration::from_secs(1);
pub const REQUESTS_AT_ONCE: usize = 8;

const CHECK_DIRECTORY: &str = "check the permissions and the free space of the directory";

#[derive(Clone)]
pub struct Location {
    /// The path of the directory, or the `s3://` URL.
    pub text: String,
    pub key: Option<BackupKey>,
    backend: Arc<Backend>,
    prefix: Path,
    /// The legacy [prefix](s3::prefixes) of a path in S3, if it has no backup itself. Stored backups
    /// may lie inside it. Credentials need not cover it, so a denied access there is no error.
    legacy_prefix: Option<Path>,
}

/// A bucket or a directory, with the ways of writing that it has turned out to need.
struct Backend {
    store: Arc<dyn ObjectStore>,
    /// `None` for a directory.
    bucket: Option<Bucket>,
    /// Replaces `store` once the bucket has asked for checksums.
    checksumming_store: OnceLock<Arc<dyn ObjectStore>>,
    /// A conditional write has failed where a plain one worked. In a directory, a conditional write is a hard link.
    lacks_conditional_writes: AtomicBool,
}

struct Bucket {
    name: String,
    credentials: Credentials,
}

/// What the store has under the name of a file that is about to be created.
#[derive(PartialEq, Eq)]
enum StoredFile {
    Absent,
    Identical,
}

/// The content of one numbered file in the log of a continuous backup.
pub(crate) struct LogFile {
    pub(crate) batch: LogRead,
    /// The checksum that the next file must include.
    pub(crate) checksum: ChainLink,
}

pub fn is_in_s3(location: &str) -> bool {
    location.starts_with("s3://")
}

impl Location {
    pub async fn open(text: &str) -> anyhow::Result<Self> {
        match text.split_once("://") {
            None if text.starts_with("s3:") => Err(usage(format!("{text}: write s3://BUCKET/PATH, with two slashes"))),
            None if std::fs::exists(text).is_ok_and(|exists| !exists) => Err(no_backup(text).into()),
            None => {
                let directory =
                    LocalFileSystem::new_with_prefix(text).map_err(|error| directory_error(text, &error))?;
                Ok(Self::new(text, Arc::new(directory.with_fsync(true)), None))
            }
            Some(("s3", rest)) => Self::in_bucket(text, rest).await,
            Some(_) => Err(usage(format!("{text}: must be a directory or s3://BUCKET/PATH"))),
        }
    }

    /// Creates an unencrypted location at the root of `store`. `text` is the location as the user wrote it. `bucket` is
    /// `None` for a local directory.
    fn new(text: &str, store: Arc<dyn ObjectStore>, bucket: Option<Bucket>) -> Self {
        // Assume that the store needs no checksums and supports conditional writes, until a write shows otherwise.
        let backend = Backend {
            store,
            bucket,
            checksumming_store: OnceLock::new(),
            lacks_conditional_writes: AtomicBool::new(false),
        };
        Self {
            text: text.to_owned(),
            key: None,
            backend: Arc::new(backend),
            prefix: Path::default(),
            legacy_prefix: None,
        }
    }

    /// Opens the location `text`, which is `s3://` followed by `bucket_and_path`, with the settings in the `AWS_*`
    /// environment variables.
    async fn in_bucket(text: &str, bucket_and_path: &str) -> anyhow::Result<Self> {
        s3::install_tls_provider();
        let (bucket_name, path) = bucket_and_path.split_once('/').unwrap_or((bucket_and_path, ""));
        let variables = Variables::new(std::env::vars_os())?;
        let bucket = Bucket {
            name: bucket_name.to_owned(),
            credentials: variables.credentials(),
        };
        let mut location = Self::new(text, Arc::new(variables.open(bucket_name)?), Some(bucket));

        location.select_key_prefix(path).await?;
        Ok(location)
    }

    /// Chooses the S3 key prefix for `path`. A stored backup may be under a legacy prefix, in which some characters of
    /// the path are percent-encoded.
    async fn select_key_prefix(&mut self, path: &str) -> anyhow::Result<()> {
        let KeyPrefixes { current, legacy } = s3::prefixes(path)?;
        self.prefix = current;
        let Some(legacy) = legacy else { return Ok(()) };

        // A manifest is not visible if it is missing, or if the credentials deny access to it.
        let only_legacy_has_backup =
            self.has_visible_manifest(&legacy).await? && !self.has_visible_manifest(&self.prefix).await?;
        if only_legacy_has_backup {
            self.prefix = legacy;
        } else {
            // Subdirectories of the legacy prefix may still hold old backups, so listings and deletes cover it too.
            self.legacy_prefix = Some(legacy);
        }
        Ok(())
    }

    /// Whether these credentials see a manifest under `prefix`. S3 denies access to a missing key to those who may not list it.
    async fn has_visible_manifest(&self, prefix: &Path) -> anyhow::Result<bool> {
        match self.store_at(prefix).head(&MANIFEST.into()).await {
            Ok(_) => Ok(true),
            Err(object_store::Error::NotFound { .. } | object_store::Error::PermissionDenied { .. }) => Ok(false),
            Err(error) => Err(self.failed(&error)),
        }
    }

    /// The location's path on the local disk, or `None` for a location in S3.
    fn local_directory(&self) -> Option<&str> {
        self.backend.bucket.is_none().then_some(self.text.as_str())
    }

    fn store_at(&self, prefix: &Path) -> PrefixStore<Arc<dyn ObjectStore>> {
        let store = self.backend.checksumming_store.get().unwrap_or(&self.backend.store);
        PrefixStore::new(store.clone(), prefix.clone())
    }

    fn store(&self) -> PrefixStore<Arc<dyn ObjectStore>> {
        self.store_at(&self.prefix)
    }

    /// A directory inside this location. The first write creates it.
    pub fn child(&self, name: &str) -> anyhow::Result<Self> {
        Ok(Self {
            text: join_path(&self.text, name),
            prefix: Path::parse(format!("{}/{name}", self.prefix))?,
            legacy_prefix: None,
            ..self.clone()
        })
    }

    fn refuse_data_directory(text: &str) -> anyhow::Result<()> {
        if DataDirectory::is_in(text.as_ref()) {
            return Err(usage(format!(
                "{text} is the data directory of a node: keep backups elsewhere"
            )));
        }
        Ok(())
    }

    /// Opens a location for writing, and creates its directory if that is missing.
    pub async fn prepare(text: &str) -> anyhow::Result<Self> {
        Self::refuse_data_directory(text)?;
        if !text.contains("://") && !text.starts_with("s3:") {
            std::fs::create_dir_all(text).with_context(|| format!("cannot create {text}"))?;
        }
        Self::open(text).await
    }

    /// A location for a new backup.
    pub async fn create(text: &str) -> anyhow::Result<Self> {
        let location = Self::prepare(text).await?;
        match location.store().head(&MANIFEST.into()).await {
            Err(object_store::Error::NotFound { .. }) => Ok(location),
            Err(error) => Err(location.failed(&error)),
            Ok(_) => Err(
                BackupError::new(FailureKind::Conflict, format!("{text} already contains a backup"))
                    .next("use a separate location for each backup")
                    .into(),
            ),
        }
    }

    /// Stores a part, and returns its name.
    pub(crate) async fn add(&self, part: &[u8]) -> anyhow::Result<String> {
        let file = self.encrypt(compress(part))?;
        let name = checksum(&file);
        self.put(&format!("parts/{name}"), &file.into(), PutMode::Overwrite)
            .await
            .map_err(|error| self.failed(&error))?;
        Ok(name)
    }

    pub async fn finish(&self, manifest: &Manifest) -> anyhow::Result<()> {
        self.put_new(MANIFEST, &manifest.encode()?.into()).await
    }

    pub(crate) fn encrypt(&self, file: Vec<u8>) -> anyhow::Result<Vec<u8>> {
        match &self.key {
            Some(key) => key.encrypt(file),
            None => Ok(file),
        }
    }

    fn decrypt(&self, file: Bytes) -> anyhow::Result<Bytes> {
        match &self.key {
            Some(key) => Ok(key.decrypt(&file).context("it is damaged")?.into()),
            None => Ok(file),
        }
    }

    /// Writes a file. If the bucket rejects the write for lack of a checksum, repeats it with one, and sends checksums
    /// with all later writes too.
    async fn put(&self, name: &str, file: &Bytes, mode: PutMode) -> object_store::Result<()> {
        let try_put = async || {
            self.store()
                .put_opts(&name.into(), file.clone().into(), mode.clone().into())
                .await
                .map(drop)
        };

        let result = try_put().await;
        if result.as_ref().is_err_and(s3::wants_checksum)
            && let Some(client) = self.open_bucket_with_checksums()
        {
            // From now on, `store()` returns this client.
            self.backend.checksumming_store.get_or_init(|| Arc::new(client));
            return try_put().await;
        }
        result
    }

    /// Builds an S3 client that sends a checksum with each write. `None` for a local directory, or if building fails.
    fn open_bucket_with_checksums(&self) -> Option<AmazonS3> {
        let bucket = self.backend.bucket.as_ref()?;
        let variables = Variables::new(std::env::vars_os()).ok()?;
        variables.with_checksums().open(&bucket.name).ok()
    }

    /// Creates a file, and fails if one with other content exists. Repeating the call with the same bytes succeeds.
    ///
    /// Uses a conditional write ("create if absent"). If the store does not support that, falls back on a plain write,
    /// and remembers to do so next time.
    pub(crate) async fn put_new(&self, name: &str, file: &Bytes) -> anyhow::Result<()> {
        use object_store::Error::{AlreadyExists, Generic, NotImplemented};

        // Look first, because some stores ignore the condition and would overwrite the file.
        if self.fail_if_content_differs(name, file).await? == StoredFile::Identical {
            return Ok(());
        }

        let mut mode = self.backend.supported_write_mode();
        let mut tries = 0;
        while let Err(error) = self.put(name, file, mode.to_put_mode()).await {
            // The file may have been written despite the error, for example if only the response was lost.
            if self.fail_if_content_differs(name, file).await? == StoredFile::Identical {
                return Ok(());
            }

            tries += 1;
            match (&error, mode) {
                // The read above found no file, so the conflict is with a write that is still in progress. Wait for it.
                (AlreadyExists { .. }, _) if tries < TRIES_MAX => tokio::time::sleep(PAUSE).await,
                (NotImplemented { .. }, WriteMode::Conditional) => mode = WriteMode::Plain,
                // Some stores report missing support only as a generic error.
                (Generic { .. }, WriteMode::Conditional) => {
                    self.warn_of_failed_conditional_write(name);
                    mode = WriteMode::Plain;
                }
                _ => return Err(self.failed(&error)),
            }
        }

        self.backend.remember_write_mode(mode);
        Ok(())
    }

    /// Suggests turning conditional writes off. Says nothing for a local directory, because the setting is for S3 only.
    fn warn_of_failed_conditional_write(&self, name: &str) {
        if self.backend.bucket.is_some() {
            notify(&format!(
                "warning: a conditional write of {name} failed; trying a plain write; \
                 if the store does not support them, set AWS_CONDITIONAL_PUT=disabled"
            ));
        }
    }

    /// Fails if the file `name` exists with other bytes than `file`. Otherwise returns whether it exists.
    async fn fail_if_content_differs(&self, name: &str, file: &Bytes) -> anyhow::Result<StoredFile> {
        let unknown = "the backup may be incomplete; check it with 'xcron backup verify'";
        match self.read(name).await.context(unknown)? {
            Some(stored) if stored != file => {
                let text = format!("{}: another backup was written there concurrently", self.text);
                Err(BackupError::new(FailureKind::Failed, text)
                    .next("use a separate location for each backup")
                    .into())
            }
            Some(_) => Ok(StoredFile::Identical),
            None => Ok(StoredFile::Absent),
        }
    }

    /// Reads the backup's manifest. If there is none, the error suggests the newest backup in a subdirectory, if any.
    pub async fn manifest(&self) -> anyhow::Result<Manifest> {
        match self.read(MANIFEST).await? {
            Some(file) => Manifest::decode(&file),
            None => Err(self.missing_manifest_error().await.into()),
        }
    }

    /// Builds the error for a location that has no manifest. The user may have named the parent directory of several
    /// backups, so the error suggests the newest of them.
    async fn missing_manifest_error(&self) -> BackupError {
        // `backup create --keep` names each backup's directory by its start time, so the greatest name is the newest.
        let subdirectories = self.children().await.unwrap_or_default().into_iter();
        let newest = subdirectories
            .filter(|name| name.starts_with(|first: char| first.is_ascii_digit()))
            .max();

        let error = no_backup(&self.text);
        let Some(newest) = newest else {
            return error;
        };
        let advice = format!(
            "choose one of the backups inside it; the newest is {}",
            newest.escape_debug()
        );
        error.next(advice)
    }

    pub(crate) async fn part(&self, name: &str) -> anyhow::Result<BackupPart> {
        let file = self.read(&format!("parts/{name}")).await?.context("it is missing")?;
        ensure!(checksum(&file) == name, "its checksum is wrong");
        Ok(BackupPart::decode(&decompress(&self.decrypt(file)?)?)?)
    }

    /// The names of the files in one folder of this location.
    pub(crate) async fn files(&self, folder: &str) -> anyhow::Result<BTreeSet<String>> {
        if let Some(directory) = self.local_directory() {
            return directory_entries(&join_path(directory, folder));
        }
        let listed = self.store().list_with_delimiter(Some(&folder.into())).await;
        let files = listed.map_err(|error| self.failed(&error))?.objects;
        Ok(files
            .iter()
            .filter_map(|file| file.location.filename().map(str::to_owned))
            .collect())
    }

    async fn file_numbers(&self, folder: &str) -> anyhow::Result<BTreeSet<u64>> {
        Ok(self
            .files(folder)
            .await?
            .iter()
            .filter_map(|name| name.parse().ok())
            .collect())
    }

    /// Whether the base or the first `length` objects of the log lack a file. The files are only listed, not read.
    pub(crate) async fn lacks_files(&self, length: u64) -> anyhow::Result<bool> {
        let (manifest, parts, log) =
            tokio::try_join!(self.read(MANIFEST), self.files("parts"), self.file_numbers("log"))?;
        let has_base = manifest
            .and_then(|file| Manifest::decode(&file).ok())
            .is_some_and(|base| base.parts.iter().all(|name| parts.contains(name)));
        Ok(!has_base || (1..=length).any(|number| !log.contains(&number)))
    }

    /// When a file was written, by the clock of the store. `None` if the file is absent.
    pub(crate) async fn stored_ms(&self, name: &str) -> anyhow::Result<Option<u64>> {
        match self.store().head(&name.into()).await {
            Ok(file) => Ok(Some(file.last_modified.timestamp_millis().try_into().unwrap_or(0))),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(self.failed(&error)),
        }
    }

    /// Reads the log file with this number. Returns `None` if it is missing, damaged or encrypted with another key.
    pub(crate) async fn intact_log_file(&self, number: u64) -> anyhow::Result<Option<LogFile>> {
        let file = self.read(&log_name(number)).await?;
        let decoded = file.and_then(|file| LogObject::decode(&self.decrypt(file).ok()?).ok());
        Ok(decoded.map(|object| LogFile {
            batch: object.read,
            checksum: object.checksum,
        }))
    }

    pub async fn log_object(&self, number: u64) -> anyhow::Result<LogObject> {
        let file = self.read(&log_name(number)).await?.context("it is missing")?;
        Ok(LogObject::decode(&self.decrypt(file)?)?)
    }

    /// The names of the directories in this location.
    pub(crate) async fn children(&self) -> anyhow::Result<BTreeSet<String>> {
        if let Some(directory) = self.local_directory() {
            let mut names = directory_entries(directory)?;
            // Exclude only what is known to be a file. An entry that cannot be inspected may be the newest backup.
            names.retain(|name| !std::path::Path::new(&join_path(directory, name)).is_file());
            return Ok(names);
        }

        // S3 has no directories. The common prefixes of its keys take their place.
        let listed = self.store().list_with_delimiter(None).await;
        let mut children = listed.map_err(|error| self.failed(&error))?.common_prefixes;

        // Also list the legacy prefix. The credentials may lack access to it, which is no error.
        if let Some(legacy_prefix) = &self.legacy_prefix {
            let legacy_listing = self.store_at(legacy_prefix).list_with_delimiter(None).await;
            match legacy_listing.map_err(|error| self.failed(&error)) {
                Err(error) if FailureKind::of(&error) == FailureKind::StoreDenied => {}
                listed => children.extend(listed?.common_prefixes),
            }
        }

        let names = children.iter().filter_map(|path| path.filename().map(str::to_owned));
        Ok(names.collect())
    }

    /// Deletes the files of a backup, and no others.
    pub(crate) async fn remove(&self) -> anyhow::Result<()> {
        delete_backup_files(&self.store())
            .await
            .map_err(|error| self.failed(&error))?;

        // Files under the legacy prefix without a manifest are leftovers, and are deleted
        // too. With a manifest, they are a separate, complete backup, which must stay.
        if let Some(legacy_prefix) = &self.legacy_prefix
            && let Err(object_store::Error::NotFound { .. }) = self.store_at(legacy_prefix).head(&MANIFEST.into()).await
        {
            let _ = delete_backup_files(&self.store_at(legacy_prefix)).await;
        }

        // On a local disk, remove the directories too. That fails, as it should, if they hold somebody else's files.
        if let Some(directory) = self.local_directory() {
            let _ = std::fs::remove_dir(format!("{directory}/parts"));
            let _ = std::fs::remove_dir(format!("{directory}/log"));
            let _ = std::fs::remove_dir(format!("{directory}/{LENGTHS}"));
            let _ = std::fs::remove_dir(directory);
        }
        Ok(())
    }

    pub async fn read(&self, name: &str) -> anyhow::Result<Option<Bytes>> {
        match async { self.store().get(&name.into()).await?.bytes().await }.await {
            Ok(file) => Ok(Some(file)),
            Err(error) if s3::lacks_bucket(&error) => Err(self.backup_error(FailureKind::NotFound, &error).into()),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(self.failed(&error)),
        }
    }

    fn failed(&self, error: &object_store::Error) -> anyhow::Error {
        let kind = if s3::is_denied(error) {
            FailureKind::StoreDenied
        } else {
            FailureKind::Failed
        };
        self.backup_error(kind, error).into()
    }

    /// The library's text has all causes already.
    fn backup_error(&self, kind: FailureKind, error: &object_store::Error) -> BackupError {
        let (text, next) = match &self.backend.bucket {
            Some(bucket) => s3::explain(error, &bucket.name, bucket.credentials),
            None => (error.to_string(), CHECK_DIRECTORY.to_owned()),
        };
        BackupError::new(kind, format!("{}: {text}", self.text)).next(next)
    }
}

pub fn log_name(number: u64) -> String {
    format!("log/{number:08}")
}

/// Deletes a backup's manifest, snapshot parts, numbered log files, records of the log's length and `series.json`.
async fn delete_backup_files(store: &impl ObjectStore) -> object_store::Result<()> {
    let mut files = store.list_with_delimiter(Some(&"parts".into())).await?.objects;

    // In these folders, a file whose name is not a number is not ours, and stays.
    for folder in [LENGTHS, "log"] {
        let mut listed = store.list_with_delimiter(Some(&folder.into())).await?.objects;
        listed.retain(|file| file.location.filename().is_some_and(|name| name.parse::<u64>().is_ok()));
        files.extend(listed);
    }

    let delete_if_present = async |path| match store.delete(&path).await {
        Err(object_store::Error::NotFound { .. }) => Ok(()),
        other => other,
    };

    // Delete the manifest first, so that an interruption leaves nothing that looks like a complete backup.
    delete_if_present(MANIFEST.into()).await?;
    let mut deletions = stream::iter(files)
        .map(|file| delete_if_present(file.location))
        .buffer_unordered(REQUESTS_AT_ONCE);
    while let Some(result) = deletions.next().await {
        result?;
    }

    // Delete `series.json` last, so that after an interruption it still says which cluster the leftovers belong to.
    delete_if_present(SERIES.into()).await
}

pub(crate) fn join_path(location: &str, name: &str) -> String {
    format!("{}/{name}", location.strip_suffix('/').unwrap_or(location))
}

/// Lists a directory. The library's own listing silently omits an entry that it cannot inspect, which could be the newest one.
fn directory_entries(path: &str) -> anyhow::Result<BTreeSet<String>> {
    let names: std::io::Result<_> = std::fs::read_dir(path).and_then(|entries| {
        entries
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
            .collect()
    });
    match names {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(BTreeSet::new()),
        names => Ok(names.map_err(|error| directory_error(path, &error))?),
    }
}

fn directory_error(path: &str, error: &dyn std::error::Error) -> BackupError {
    BackupError::new(FailureKind::Failed, format!("{path}: {error}")).next(CHECK_DIRECTORY)
}

fn no_backup(text: &str) -> BackupError {
    BackupError::new(
        FailureKind::NotFound,
        format!("{text} has no {MANIFEST}: it is not a backup, or the backup is unfinished"),
    )
}
