//! Writes a new node's settings and keys, and rolls them all back on failure. No existing file is ever lost.

use std::fs::{self, OpenOptions, Permissions};
use std::io::Write;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::exit::{CliError, Exit};
use crate::output::Format;

/// The files that a node creates in its data directory even before it joins a cluster.
const FILES_OF_WAITING_NODE: [&str; 5] = ["lock", "audit.log", "refused.log", "refused.log.1", "peers"];

/// Who may read a file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Readers {
    All,
    Node,
    Operator,
}

/// The files written for a new node. Dropping this value deletes them and restores any that they replaced, unless
/// `keep` was called.
pub(super) struct NewFiles {
    pub directory: PathBuf,
    pub data: PathBuf,
    /// The user id and group id that the node runs as, taken from the owner of the data directory.
    pub owner: (u32, u32),
    created: Vec<PathBuf>,
    /// The directory to which a repeated `join` moves the files that it replaces. They may hold the only copy of a key.
    old_files_directory: Option<PathBuf>,
}

pub(super) fn conflict(text: String) -> anyhow::Error {
    CliError::new(Exit::Conflict, text)
        .next("nothing was changed. If this machine is no node any more, move its old files away")
        .into()
}

impl NewFiles {
    pub(super) fn begin(directory: &Path, data: &Path) -> anyhow::Result<Self> {
        if contents(data).next().is_some() {
            return Err(conflict(format!("{} is not empty", data.display())));
        }
        Self::create(directory, data)
    }

    /// Like [`Self::begin`], for a stopped node that has never joined a cluster. Its existing files are moved aside.
    pub(super) fn begin_again(directory: &Path, data: &Path) -> anyhow::Result<Self> {
        let mut files = Self::create(directory, data)?;
        let replaced = tempfile::Builder::new()
            .prefix("before-join-")
            .tempdir_in(&files.directory)?;
        files.old_files_directory = Some(replaced.keep());
        Ok(files)
    }

    /// Creates the settings `directory` and the `data` directory if they are missing. The node will run as the owner of
    /// `data`.
    fn create(directory: &Path, data: &Path) -> anyhow::Result<Self> {
        for (path, mode) in [(directory, 0o755), (data, 0o700)] {
            if path.exists() {
                continue;
            }

            fs::create_dir_all(path).with_context(|| {
                format!(
                    "cannot create {}; run as root, or pass --directory and --data",
                    path.display()
                )
            })?;
            fs::set_permissions(path, Permissions::from_mode(mode))?;
        }

        let data_metadata = fs::metadata(data)?;
        Ok(Self {
            directory: directory.canonicalize()?,
            data: data.canonicalize()?,
            owner: (data_metadata.uid(), data_metadata.gid()),
            created: Vec::new(),
            old_files_directory: None,
        })
    }

    /// Writes a new file into the settings directory, and records it for a rollback. Only `readers` can read the file.
    ///
    /// An existing file is never overwritten. A repeated `xcron join` moves it aside, and otherwise it is an error.
    pub(super) fn write(&mut self, name: &str, readers: Readers, text: &str) -> anyhow::Result<PathBuf> {
        let path = self.directory.join(name);

        // When `xcron join` is repeated after a failure, move the file of the earlier attempt out of the way.
        if let Some(old_files_directory) = &self.old_files_directory
            && path.exists()
        {
            fs::rename(&path, old_files_directory.join(name))
                .with_context(|| format!("cannot move {}", path.display()))?;
        }

        // The file starts as private, so that nobody can open it before its permissions are set.
        let mut file = match OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {
                return Err(conflict(format!("{} exists", path.display())));
            }
            file => file.with_context(|| format!("cannot write {}", path.display()))?,
        };
        self.created.push(path.clone());

        file.write_all(text.as_bytes())?;
        match readers {
            Readers::All => file.set_permissions(Permissions::from_mode(0o644))?,
            Readers::Node => self.give_to_node(&path)?,
            // The file already belongs to the user who runs this command.
            Readers::Operator => {}
        }
        file.sync_all()?;
        Ok(path)
    }

    pub(super) fn give_to_node(&self, path: &Path) -> anyhow::Result<()> {
        chown(path, Some(self.owner.0), Some(self.owner.1))
            .with_context(|| format!("cannot give {} to the node's user", path.display()))
    }

    /// Adds the current content of the data directory to the files that a rollback deletes.
    pub(super) fn include_data_in_rollback(&mut self) {
        self.created.extend(contents(&self.data));
    }

    pub(super) fn keep(&mut self, format: Format) -> anyhow::Result<()> {
        fs::File::open(&self.directory)?.sync_all()?;
        self.created.clear();
        if let Some(replaced) = self.old_files_directory.take() {
            format.text(&format!(
                "moved this machine's earlier settings and keys to {}\n",
                replaced.display()
            ))?;
        }
        Ok(())
    }
}

/// Whether the data directory contains anything besides the files that a node creates before joining a cluster.
pub(super) fn has_data(data: &Path) -> bool {
    contents(data).any(|path| !FILES_OF_WAITING_NODE.iter().any(|name| path.ends_with(name)))
}

/// Whether a running node holds the directory's lock.
pub(super) fn is_locked(data: &Path) -> bool {
    fs::File::open(data.join("lock")).is_ok_and(|lock| lock.try_lock().is_err())
}

fn contents(data: &Path) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(data)
        .into_iter()
        .flatten()
        .flatten()
        .map(|file| file.path())
        .filter(|path| !path.ends_with("lost+found"))
}

impl Drop for NewFiles {
    fn drop(&mut self) {
        for path in &self.created {
            drop(fs::remove_file(path).or_else(|_| fs::remove_dir_all(path)));
        }

        if let Some(replaced) = &self.old_files_directory {
            for path in contents(replaced) {
                let original = self.directory.join(path.file_name().unwrap_or_default());
                drop(fs::rename(&path, original));
            }
            drop(fs::remove_dir(replaced));
        }
    }
}
