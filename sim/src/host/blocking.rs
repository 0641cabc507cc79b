//! The size of the disk, and blocking work, which runs as a job that takes turns with the other threads (`strands.rs`).

use xcron_runtime::blocking::{Blocking, Job};
use xcron_runtime::disk::{Disk, Room};

use crate::disk::Mount;

/// The jobs of one run of a process.
#[derive(Debug)]
pub(super) struct Jobs(pub Mount);

impl Blocking for Jobs {
    fn offload(&self, job: Job) {
        self.0.disk_time().strands.begin(job);
    }
}

/// How many rounds of the applier get a thread, in thousandths. The others are tasks of the runtime, which is far faster.
const APPLIED_APART_PERMILLE: u64 = 30;
/// How many lone writes the log's writer may apply itself, in thousandths. The others reach the applier's queue.
const APPLIED_BY_CALLER_PERMILLE: u64 = 500;

/// The thread that applies log entries.
#[derive(Debug)]
pub(super) struct Applying(pub Mount);

impl Blocking for Applying {
    fn offload(&self, job: Job) {
        let work = self.0.disk_time();
        if work.chance(APPLIED_APART_PERMILLE) {
            work.begin_applying(job);
        } else {
            let mount = self.0.clone();
            tokio::spawn(async move {
                if mount.is_store_stalled() {
                    work.begin_applying(job);
                } else {
                    job();
                }
            });
        }
    }

    fn allows_caller_to_run(&self) -> bool {
        !self.0.is_store_stalled() && self.0.disk_time().chance(APPLIED_BY_CALLER_PERMILLE)
    }
}

/// Always reports free space. A full disk shows in failed writes, like a disk that fills up between two checks.
#[derive(Debug)]
pub(super) struct Roomy;

impl Disk for Roomy {
    fn room(&self) -> std::io::Result<Room> {
        Ok(Room {
            free_bytes: 1 << 40,
            total_bytes: 2 << 40,
        })
    }
}
