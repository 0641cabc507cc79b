//! The time that disk calls need, and the points at which threads of a process can interleave.
//!
//! Each read and write takes virtual time. A job (`strands.rs`) yields at this point. The thread of the runtime cannot yield:
//! its time is added up, and the process is paused for it afterwards (`host.rs`), like a process with a blocked runtime.
//! Called by the parts of the disk before they take their locks.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::dice::Dice;
use crate::disk::Mount;
use crate::strands::{self, Strands};

/// Probability that a job runs during a read of the runtime's thread, in thousandths.
const MEETS_PERMILLE: u64 = 300;
/// Probability that a write waits for the disk, in thousandths.
const WAITS_PERMILLE: u64 = 20;
/// Longest wait of the applier for the processor, in microseconds.
const APPLIER_WAITS_US_MAX: u64 = 60_000;
/// How often a stalled store looks whether it may go on, in microseconds.
pub(super) const STALL_STEP_US: u64 = 50_000;
/// Bytes written per microsecond.
const BYTES_PER_US: u64 = 300;

thread_local! {
    /// This thread applies log entries.
    static IS_APPLIER: Cell<bool> = const { Cell::new(false) };
}

/// One run of a process, as its disk sees it.
#[derive(Debug)]
pub struct DiskTime {
    /// Its jobs.
    pub strands: Strands,
    /// How long the runtime's thread was blocked since the last question, in microseconds.
    blocked_us: AtomicU64,
    dice: Mutex<Dice>,
}

impl DiskTime {
    pub(super) fn new(dice: Dice) -> Arc<Self> {
        Arc::new(Self {
            strands: Strands::default(),
            blocked_us: AtomicU64::new(0),
            dice: Mutex::new(dice),
        })
    }

    /// How long the runtime's thread was blocked since the last call, in microseconds.
    pub fn take_blocked_us(&self) -> u64 {
        self.blocked_us.swap(0, Ordering::SeqCst)
    }

    /// Starts a round of the applier as a job. It waits for the processor once, and not at each of its thousands of reads.
    pub fn begin_applying(&self, job: strands::Job) {
        let waits_us = self.off_the_cpu_us(APPLIER_WAITS_US_MAX);
        self.strands.begin(Box::new(move || {
            IS_APPLIER.set(true);
            strands::pause(waits_us);
            job();
        }));
    }

    /// `true` with this probability, in thousandths.
    pub fn chance(&self, permille: u64) -> bool {
        self.dice.lock().chance(permille)
    }

    fn takes(&self, us: u64, off_cpu_us_max: u64) {
        if strands::is_job() && IS_APPLIER.get() {
            return strands::pause(us);
        }
        if strands::is_job() {
            return strands::pause(us + self.off_the_cpu_us(off_cpu_us_max));
        }
        self.blocked_us.fetch_add(us, Ordering::SeqCst);
        if self.strands.count() > 0 {
            let meets = {
                let mut dice = self.dice.lock();
                dice.chance(MEETS_PERMILLE).then(|| dice.bits())
            };
            if let Some(number) = meets {
                self.strands.turn(usize::try_from(number % 64).expect("small"));
            }
        }
    }
}

impl DiskTime {
    /// How long a thread waits for the processor: mostly 0, sometimes up to `most`.
    fn off_the_cpu_us(&self, most: u64) -> u64 {
        let mut dice = self.dice.lock();
        match dice.within(0..100) {
            0..60 => 0,
            60..95 => dice.within(0..3_000),
            _ => dice.within(5_000..most.max(5_001)),
        }
    }
}

impl Mount {
    fn takes(&self, us: u64) {
        let off_cpu_us_max = self.disk.0.lock().faults.off_cpu_us_max;
        self.work.takes(us, off_cpu_us_max);
    }

    /// A read of about this many rows.
    pub(super) fn reads(&self, rows: u64) {
        let us = self.work.dice.lock().within(2..10) + rows;
        self.takes(us);
    }

    /// A write of this many bytes without a sync.
    pub(super) fn writes(&self, bytes: u64) {
        let sync_us_max = self.disk.0.lock().faults.sync_us_max;
        let us = {
            let mut dice = self.work.dice.lock();
            let waits = dice.chance(WAITS_PERMILLE);
            let waits_us = if waits { dice.within(0..sync_us_max / 4 + 1) } else { 0 };
            dice.within(10..60) + bytes / BYTES_PER_US + waits_us
        };
        self.takes(us);
    }

    /// Whether the commits of this process wait.
    pub fn is_store_stalled(&self) -> bool {
        let inner = self.disk.0.lock();
        inner.is_store_stalled && inner.run == self.run
    }

    /// Waits while the store is stalled. No time passes while the runtime's thread waits, so that only breaks I28.
    pub(super) fn waits_for_store(&self) {
        while strands::is_job() && self.is_store_stalled() {
            self.takes(STALL_STEP_US);
        }
        if self.is_store_stalled() {
            self.takes(20 * STALL_STEP_US);
        }
    }

    /// A sync.
    pub(super) fn syncs(&self) {
        let time = self.sync_time();
        self.takes(u64::try_from(time.as_micros()).unwrap_or(u64::MAX));
    }

    /// Called between a finished write and the next operation.
    pub(super) fn wrote(&self) {
        self.takes(1);
    }
}
