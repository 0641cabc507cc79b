//! Watches the free space on the disk of the data directory, and decides whether new data may be accepted.
//!
//! A full disk stops the node. So a part of the disk is reserved for work that must continue: deletes, outcomes, and
//! the internal work of log and store. Before the reserve is used, `router/` refuses creates and updates. It accepts
//! them again when there is enough space. Run by `node.rs`.

mod metrics;

use std::fmt::Debug;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use crate::blocking::Blocking;

pub use metrics::Metrics;

/// The reserve: space for some segments of the log, and for tables that the store writes. On a small disk it is one fifth.
/// The space for the store's next merges comes on top of it.
const RESERVE_BYTES: u64 = 512 << 20;
const RESERVE_PART: u64 = 5;
/// Minimum reserve. It is enough for a start, deletes and outcomes: the next segment of the log, and all tables of the store.
const RESERVE_BYTES_MIN: u64 = 96 << 20;
/// Below this, a warning is logged. On a small disk it is three tenths, but always more than the reserve.
pub const LOW_BYTES: u64 = 4 << 30;
const LOW_TENTHS: u64 = 3;
/// The smallest disk for a new node: the first two segments of the log, the reserve, and the same space again for tasks.
pub const DISK_BYTES_MIN: u64 = 256 << 20;
/// How often the free space is checked while there is enough.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often it is checked when space is low. Writes between two checks must fit into the reserve.
const POLL_INTERVAL_SHORT: Duration = Duration::from_millis(100);

const _: () = assert!(RESERVE_BYTES < LOW_BYTES);
const _: () = assert!(10 < RESERVE_PART * LOW_TENTHS);
const _: () = assert!(2 * RESERVE_BYTES_MIN < DISK_BYTES_MIN);

/// The space on a disk, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Room {
    /// Free space that this process may use.
    pub free_bytes: u64,
    /// Size of the disk.
    pub total_bytes: u64,
}

/// Reports the space on a disk. Blocks.
pub trait Disk: Debug + Send + Sync + 'static {
    /// The current space.
    fn room(&self) -> io::Result<Room>;
}

/// The disk that contains a directory.
#[derive(Debug)]
pub struct DiskOf(pub PathBuf);

impl Disk for DiskOf {
    fn room(&self) -> io::Result<Room> {
        let found = rustix::fs::statvfs(&self.0)?;
        Ok(Room {
            free_bytes: found.f_bavail.saturating_mul(found.f_frsize),
            total_bytes: found.f_blocks.saturating_mul(found.f_frsize),
        })
    }
}

/// The level of free space.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
enum Level {
    Ample,
    Low,
    /// Only the reserve is left.
    Reserve,
}

impl Level {
    /// The level for this space. To leave a level, a little more space is needed than to enter it, so that it does not
    /// change all the time.
    fn of(room: Room, reserve_bytes: u64, before: Self) -> Self {
        let low_bytes = LOW_BYTES
            .min(room.total_bytes / 10 * LOW_TENTHS)
            .max(reserve_bytes / 4 * 5);
        let is_below = |bound: u64, level: Self| {
            let more = if before >= level { bound / 8 } else { 0 };
            room.free_bytes < bound + more
        };
        if is_below(reserve_bytes, Self::Reserve) {
            Self::Reserve
        } else if is_below(low_bytes, Self::Low) {
            Self::Low
        } else {
            Self::Ample
        }
    }
}

fn reserve_bytes(total_bytes: u64) -> u64 {
    RESERVE_BYTES.min(total_bytes / RESERVE_PART).max(RESERVE_BYTES_MIN)
}

/// The current level of free space, and the free bytes above the reserve. A cheap handle.
#[derive(Clone, Debug, Default)]
pub struct Space(Arc<AtomicU8>, Arc<AtomicU64>);

impl Space {
    /// Whether creates and updates may be accepted.
    pub fn takes_more(&self) -> bool {
        self.level() < Level::Reserve
    }

    /// Whether disk space is low.
    pub fn is_short(&self) -> bool {
        self.level() > Level::Ample
    }

    /// The free bytes above the reserve.
    pub fn spare_bytes(&self) -> u64 {
        self.1.load(Ordering::SeqCst)
    }

    fn level(&self) -> Level {
        let level = self.0.load(Ordering::SeqCst);
        let known = [Level::Low, Level::Reserve]
            .into_iter()
            .find(|known| *known as u8 == level);
        known.unwrap_or(Level::Ample)
    }

    /// Records the current space. Logs when the level changes. `merge_bytes` is what the store's next merges need.
    pub fn see(&self, room: Room, merge_bytes: u64, metrics: &Metrics) {
        metrics.free.set(room.free_bytes);
        metrics.used.set(room.total_bytes.saturating_sub(room.free_bytes));
        let before = self.level();
        let reserve_bytes = reserve_bytes(room.total_bytes) + merge_bytes;
        let level = Level::of(room, reserve_bytes, before);
        self.0.store(level as u8, Ordering::SeqCst);
        self.1
            .store(room.free_bytes.saturating_sub(reserve_bytes), Ordering::SeqCst);
        if level == before {
            return;
        }
        let (free_mib, reserve_mib) = (room.free_bytes >> 20, reserve_bytes >> 20);
        match level {
            Level::Ample => tracing::info!(free_mib, "the data disk has enough free space again"),
            Level::Low => tracing::warn!(
                free_mib,
                reserve_mib,
                "the data disk is nearly full: free some space. Creates and updates are refused once only the reserve \
                 is left"
            ),
            Level::Reserve => tracing::error!(
                free_mib,
                reserve_mib,
                "the data disk is full except for the reserve: creates and updates are refused until space is freed"
            ),
        }
    }

    /// Checks the disk regularly.
    pub async fn watch(
        self,
        disk: Arc<dyn Disk>,
        merge_bytes: impl Fn() -> u64,
        blocking: Arc<dyn Blocking>,
        metrics: Arc<Metrics>,
    ) {
        let mut is_told = false;
        loop {
            let asked = disk.clone();
            match blocking.run(move || asked.room()).await {
                Ok(room) => self.see(room, merge_bytes(), &metrics),
                Err(error) if !is_told => {
                    is_told = true;
                    tracing::warn!(%error, "cannot determine the free space on the data disk");
                }
                Err(_) => {}
            }
            let is_ample = self.level() == Level::Ample;
            tokio::time::sleep(if is_ample { POLL_INTERVAL } else { POLL_INTERVAL_SHORT }).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn seen(space: &Space, free_bytes: u64, total_bytes: u64) -> Level {
        let room = Room {
            free_bytes,
            total_bytes,
        };
        space.see(room, 0, &Metrics::default());
        space.level()
    }

    #[test]
    fn a_warning_comes_before_the_refusal_on_disks_of_any_size() {
        for (total, low, reserve) in [
            (DISK_BYTES_MIN, 119 << 20, RESERVE_BYTES_MIN - 1),
            (400 << 20, 119 << 20, RESERVE_BYTES_MIN - 1),
            (600 << 20, 179 << 20, 119 << 20),
            (10 * GIB, 3 * GIB - 1, (512 << 20) - 1),
            (2_000 * GIB, 4 * GIB - 1, (512 << 20) - 1),
        ] {
            let space = Space::default();
            assert_eq!(seen(&space, total / 2, total), Level::Ample);
            assert_eq!(seen(&space, low, total), Level::Low);
            assert!(space.takes_more());
            assert_eq!(seen(&space, reserve, total), Level::Reserve);
            assert!(!space.takes_more());
        }
    }

    #[test]
    fn the_space_of_the_next_merges_is_reserved_too() {
        let room = Room {
            free_bytes: 5 * GIB,
            total_bytes: 100 * GIB,
        };
        for (merge_bytes, level) in [
            (3 * GIB, Level::Ample),
            (4 * GIB, Level::Low),
            (5 * GIB, Level::Reserve),
        ] {
            let space = Space::default();
            space.see(room, merge_bytes, &Metrics::default());
            assert_eq!(space.level(), level);
        }
    }

    #[test]
    fn a_level_is_left_only_with_a_margin() {
        let (space, total) = (Space::default(), 100 * GIB);
        assert_eq!(seen(&space, 500 << 20, total), Level::Reserve);
        assert_eq!(
            seen(&space, 520 << 20, total),
            Level::Reserve,
            "the margin is not reached yet"
        );
        assert_eq!(seen(&space, 600 << 20, total), Level::Low);
        assert!(space.takes_more());
        assert_eq!(
            seen(&space, 4 * GIB + 1, total),
            Level::Low,
            "the margin is not reached yet"
        );
        assert_eq!(seen(&space, 5 * GIB, total), Level::Ample);
    }

    #[test]
    fn the_disk_of_a_directory_can_be_asked() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let room = DiskOf(directory.path().to_owned()).room().expect("a file system");
        assert!(room.total_bytes > 0 && room.free_bytes <= room.total_bytes);
        assert!(DiskOf(directory.path().join("missing")).room().is_err());
    }
}
