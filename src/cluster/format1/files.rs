//! Copies, moves and removes the directories of a migration.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::format1::error::MigrationError;

/// The unit of `MetadataExt::blocks`.
const BLOCK_BYTES: u64 = 512;

pub(super) fn io_error_at(path: &Path) -> impl FnOnce(io::Error) -> MigrationError + use<> {
    let path = path.to_owned();
    move |error| MigrationError::Io { path, error }
}

/// Removes a directory with its content, if it exists.
pub(super) fn remove(path: &Path) -> Result<(), MigrationError> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(io_error_at(path)(error)),
        _ => Ok(()),
    }
}

/// Moves `name` from one directory to another, and syncs both so that the move is durable.
pub(super) fn rename(from: &Path, to: &Path, name: &str) -> Result<(), MigrationError> {
    let moved = fs::rename(from.join(name), to.join(name))
        .and_then(|()| File::open(to)?.sync_all())
        .and_then(|()| File::open(from)?.sync_all());
    moved.map_err(io_error_at(&from.join(name)))
}

/// Copies the directory of a fjall store recursively. Its table files never change, so they are hard-linked instead
/// where possible.
pub(super) fn copy(from: &Path, to: &Path) -> Result<(), MigrationError> {
    fs::create_dir(to).map_err(io_error_at(to))?;
    for entry in fs::read_dir(from).map_err(io_error_at(from))? {
        let name = entry.map_err(io_error_at(from))?.file_name();
        let source = from.join(&name);
        let target = to.join(&name);

        if source.is_dir() {
            copy(&source, &target)?;
            continue;
        }

        let is_table_file = from.ends_with("tables");
        let is_linked = is_table_file && fs::hard_link(&source, &target).is_ok();
        if !is_linked {
            fs::copy(&source, &target).map_err(io_error_at(&source))?;
        }
    }
    Ok(())
}

/// Returns the disk space that a directory uses, recursively. Unreadable entries count as 0.
pub(super) fn allocated_bytes(path: &Path) -> u64 {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    let bytes = |entry: fs::DirEntry| match entry.metadata() {
        Ok(file) if file.is_dir() => allocated_bytes(&entry.path()),
        file => file.map_or(0, |file| file.blocks() * BLOCK_BYTES),
    };
    entries.map(bytes).sum()
}
