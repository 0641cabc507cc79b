//! The lock of a directory.

use std::fs::File;

/// A locked file, which is unlocked when this is dropped.
///
/// Closing it would not be enough: a child that another thread is starting has a copy of every open file, and so holds the lock too.
#[derive(Debug)]
pub(crate) struct HeldLock(pub(crate) File);

impl Drop for HeldLock {
    fn drop(&mut self) {
        // If this fails, the lock ends with the last copy of the file.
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
