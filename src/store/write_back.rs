//! Has the kernel write fjall's journal to the disk while it grows. It promises nothing; it only makes the next sync short.
//!
//! fjall syncs a full journal of 64 MB under the lock of all commits. With all of it still in memory, nothing was applied for a fifth of
//! a second. Used by `fjall_kv.rs`.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};

use rustix::fs::{Advice, fadvise};

use crate::store::journal::journals;

/// Bytes of keys and values between two requests to the kernel.
const STEP_BYTES: usize = 2 << 20;

/// Its thread ends with it.
pub(super) struct WriteBack {
    bytes: AtomicUsize,
    wake: SyncSender<()>,
}

impl WriteBack {
    pub(super) fn start(state: PathBuf) -> io::Result<Self> {
        let (wake, woken) = sync_channel(1);
        std::thread::Builder::new()
            .name("xcron-journal".to_owned())
            .spawn(move || {
                for () in woken {
                    advise(&state);
                }
            })?;
        Ok(Self {
            bytes: AtomicUsize::new(0),
            wake,
        })
    }

    pub(super) fn note_written(&self, bytes: usize) {
        if self.bytes.fetch_add(bytes, Ordering::Relaxed) % STEP_BYTES + bytes >= STEP_BYTES {
            // If the channel is full, the thread will look again anyway.
            let _ = self.wake.try_send(());
        }
    }
}

/// Errors are left to fjall's own sync, which sees a failed write whoever has started it.
fn advise(state: &Path) -> Option<()> {
    let (_, newest) = journals(state).ok()?.pop()?;
    fadvise(File::open(newest).ok()?, 0, None, Advice::DontNeed).ok()
}
