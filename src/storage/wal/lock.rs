//! A guard for a directory's lock file.

use std::fs::File;

/// A locked file that is explicitly unlocked on drop.
///
/// Closing the file would not be enough: a child process that another thread is spawning has a copy of every file
/// descriptor, and would keep the lock.
#[derive(Debug)]
pub(crate) struct HeldLock(pub(crate) File);

impl Drop for HeldLock {
    fn drop(&mut self) {
        // If unlocking fails, the lock is released when the last copy of the descriptor is closed.
        drop(self.0.unlock());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_ends_although_a_copy_of_its_file_is_open() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let open = || File::create(directory.path().join("lock")).expect("writable");
        let held = HeldLock(open());
        held.0.try_lock().expect("it is free");
        let _of_a_child = held.0.try_clone().expect("a free descriptor");
        assert!(open().try_lock().is_err());
        drop(held);
        assert!(open().try_lock().is_ok());
    }
}
