//! The log's interface to the disk: [`Files`] is the log's directory, [`LogFile`] one file in it. [`DirFiles`] is the
//! real directory.
//!
//! No other file of `wal` does I/O, so a simulator can implement these two traits and inject every disk fault. Owns no
//! format.

use std::fmt::Debug;
use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;

use crate::wal::lock::HeldLock;

/// A flat directory of files with plain names.
pub trait Files: Debug + Send + Sync {
    /// Names of all files, in any order.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Creates a file of exactly `bytes` bytes: `head` first, then zeros, with its space reserved on the disk. Replaces
    /// a file of that name.
    ///
    /// Atomic and durable: after this returns, the file and its name survive a power failure. After a crash during the
    /// call, the file is either complete or missing.
    fn create(&self, name: &str, bytes: u64, head: &[u8]) -> io::Result<Arc<dyn LogFile>>;
    /// Opens a file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Arc<dyn LogFile>>;
    /// Removes the file's name. Open handles can still read it. The removal is durable only after [`Files::sync_dir`]
    /// or a `create`.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes earlier removals durable.
    fn sync_dir(&self) -> io::Result<()>;
}

/// One open file. All calls block.
pub trait LogFile: Debug + Send + Sync {
    /// Fills `into` from `offset` on. It is an error if the file ends before that.
    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<()>;
    /// Writes all of `bytes` at `offset`. Durable only after [`LogFile::sync_data`].
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Makes all earlier writes durable.
    fn sync_data(&self) -> io::Result<()>;
    /// Current length of the file, in bytes.
    fn size_bytes(&self) -> io::Result<u64>;
}

/// Suffix of a file that is being created. The file gets its final name when it is complete.
const UNFINISHED: &str = ".new";
/// The file that is locked while a process has this directory open.
const LOCK: &str = "lock";

/// A directory of the file system. It is locked until this value is dropped.
#[derive(Debug)]
pub struct DirFiles {
    path: PathBuf,
    dir: File,
    _lock: HeldLock,
}

impl DirFiles {
    /// Opens an existing directory and locks it. Fails with [`io::ErrorKind::WouldBlock`] if another process has locked it.
    pub fn open(path: &Path) -> io::Result<Self> {
        let dir = File::open(path)?;
        let lock = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .mode(0o600)
            .open(path.join(LOCK))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::Error(error) => error,
            TryLockError::WouldBlock => io::Error::new(
                io::ErrorKind::WouldBlock,
                format!("{} is in use by another process: stop it first", path.display()),
            ),
        })?;
        Ok(Self {
            path: path.to_owned(),
            dir,
            _lock: HeldLock(lock),
        })
    }

    fn reserve(file: &File, bytes: u64) -> io::Result<()> {
        match fallocate(file, FallocateFlags::empty(), 0, bytes) {
            Ok(()) => Ok(()),
            // This file system has no fallocate. Writing zeros reserves the space too.
            Err(Errno::OPNOTSUPP) => zeros(file, bytes),
            Err(error) => Err(error.into()),
        }
    }
}

fn zeros(file: &File, bytes: u64) -> io::Result<()> {
    static BLOCK: [u8; 64 << 10] = [0; 64 << 10];
    let mut offset = 0;
    while offset < bytes {
        let part = usize::try_from(bytes - offset).map_or(BLOCK.len(), |left| left.min(BLOCK.len()));
        file.write_all_at(&BLOCK[..part], offset)?;
        offset += part as u64;
    }
    Ok(())
}

impl Files for DirFiles {
    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in std::fs::read_dir(&self.path)? {
            if let Ok(name) = entry?.file_name().into_string()
                && name != LOCK
                && !name.ends_with(UNFINISHED)
            {
                names.push(name);
            }
        }
        Ok(names)
    }

    fn create(&self, name: &str, bytes: u64, head: &[u8]) -> io::Result<Arc<dyn LogFile>> {
        let unfinished = self.path.join(format!("{name}{UNFINISHED}"));
        // Remove what a crash during an earlier call may have left.
        match std::fs::remove_file(&unfinished) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&unfinished)?;
        Self::reserve(&file, bytes)?;
        file.write_all_at(head, 0)?;
        file.sync_all()?;
        std::fs::rename(&unfinished, self.path.join(name))?;
        self.dir.sync_all()?;
        Ok(Arc::new(DiskFile(file)))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn LogFile>> {
        let file = OpenOptions::new().read(true).write(true).open(self.path.join(name))?;
        Ok(Arc::new(DiskFile(file)))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        std::fs::remove_file(self.path.join(name))
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.dir.sync_all()
    }
}

#[derive(Debug)]
struct DiskFile(File);

impl LogFile for DiskFile {
    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        self.0.read_exact_at(into, offset)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all_at(bytes, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn size_bytes(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_created_file_is_complete_private_and_listed_once() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let files = DirFiles::open(dir.path()).expect("free");
        std::fs::write(dir.path().join("a.new"), "left by a crash").expect("writable");
        let file = files.create("a", 100_000, b"head").expect("created");
        file.write_at(99_996, b"tail").expect("inside the file");
        file.sync_data().expect("synced");
        let mut ends = [[0; 6]; 2];
        file.read_at(0, &mut ends[0]).expect("read");
        file.read_at(99_994, &mut ends[1]).expect("read");
        assert_eq!(ends, [*b"head\0\0", *b"\0\0tail"]);
        assert!(file.read_at(99_995, &mut ends[0]).is_err(), "beyond the end");
        assert_eq!(file.size_bytes().expect("measured"), 100_000);
        let mode = std::fs::metadata(dir.path().join("a"))
            .expect("there")
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(files.list().expect("listed"), ["a"]);
        files.remove("a").expect("removed");
        assert!(file.read_at(0, &mut ends[0]).is_ok(), "an open handle still reads");
        assert!(files.open("a").is_err());
    }

    #[test]
    fn zeros_replace_a_missing_fallocate() {
        let file = tempfile::tempfile().expect("a temporary file");
        zeros(&file, 150_001).expect("written");
        assert_eq!(file.metadata().expect("measured").len(), 150_001);
    }
}
