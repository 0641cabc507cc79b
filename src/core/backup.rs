//! The parts of a backup, their bytes, and the check that they are a whole one.
//!
//! A backup has no indexes and no stored keys, so it fits any number of groups. `store/backup.rs` reads and writes the rows, and
//! the crate `xcron-backup` keeps the parts. See doc/design/backups.md#single-backups.

pub mod file;
pub mod log;
mod secret;

pub use secret::{FINGERPRINT_NAME, OTHER_SECRET, fingerprints, is_other_secret};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use crate::auxiliary::{AuxKey, AuxKind};
use crate::auxiliary::{AuxRow, Freeze, FreezeStage};
use crate::group::{GroupState, digest_of_row};
use crate::stored::{self, RecordError};
use xcron_types::id::{GroupCount, GroupId, TaskKey};

const PART_V1: u8 = 1;

/// The time of a restore is counted in ticks from 2026-01-01. No group has more than one election in a tick, and the count stays
/// within 31 bits until 2032.
const TICKS_FROM_MS: u64 = 1_767_225_600_000;
const TICK_MS: u64 = 100;
/// Room for the elections since the backup, if the clock gives no higher generation.
const GENERATIONS_SKIPPED: u64 = 1_000_000;

/// The generation at which a cluster begins that is restored at `now_ms`. Receivers refuse a lower one than they have seen, and they
/// may have seen those of any earlier restore. So it follows from the time alone, unless the clock is behind the backup's `highest`.
pub fn restored_generation(highest: u64, now_ms: u64) -> u64 {
    let ticks = now_ms.saturating_sub(TICKS_FROM_MS) / TICK_MS;
    if ticks > highest {
        ticks
    } else {
        highest.saturating_add(GENERATIONS_SKIPPED)
    }
}

/// The time of the restore from which a group with this generation descends, a tick later for each election since; 0 without one.
pub fn restored_ms(generation: u64) -> u64 {
    if generation < GENERATIONS_SKIPPED {
        return 0;
    }
    TICKS_FROM_MS.saturating_add(generation.saturating_mul(TICK_MS))
}

/// What a restore knows of its backup, besides the rows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provenance {
    /// The backup has every write that was acknowledged before.
    pub at_ms: u64,
    pub secrets: Vec<String>,
    /// The old cluster has run since, even if the backup shows it frozen.
    pub has_run_since: bool,
}

/// What `xcron cluster init --from-backup` sends to a waiting node. Append-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreStep {
    Begin {
        groups: GroupCount,
        provenance: Provenance,
        allows_other_secret: bool,
    },
    Part(BackupPart),
    Finish(Inventory),
}

impl RestoreStep {
    pub fn encode(&self) -> Vec<u8> {
        stored::versioned(PART_V1, self)
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        stored::decode("step of a restore", PART_V1, bytes)
    }
}

/// A stored record, as `core/stored/` encodes it. Append-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupRow {
    Task(TaskKey, Bytes),
    State(TaskKey, Bytes),
    /// With the number of the page.
    History(TaskKey, u32, Bytes),
    Directory(Bytes),
    Auxiliary(AuxKey, Bytes),
}

/// The moment at which a group was read. Frozen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupHead {
    pub groups: GroupCount,
    pub group: GroupId,
    /// The rows are the result of the group's log up to this entry.
    pub log_index: u64,
    pub state: GroupState,
}

/// Some rows of one group. Frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupPart {
    pub head: BackupHead,
    /// Where it begins; empty in the first part of a group.
    pub from: Vec<u8>,
    /// Where the group's next part begins.
    pub next: Option<Vec<u8>>,
    pub rows: Vec<BackupRow>,
}

/// Why parts are no backup.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BrokenBackup {
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error("a part is missing, or belongs to another backup")]
    Gap,
    #[error("the rows of group {} do not match the digest of its replicas", .0.0)]
    Digest(GroupId),
}

impl BackupPart {
    pub fn encode(&self) -> Vec<u8> {
        stored::versioned(PART_V1, self)
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        stored::decode("part of a backup", PART_V1, bytes)
    }
}

/// What a backup has. It does not depend on the number of groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    pub tasks: u64,
    pub pending: u64,
    /// The wrapping sum of the hashes of all rows.
    pub digest: u128,
}

/// Checks the parts of a backup, which come in the order of [`GroupCount::with_directory`].
#[derive(Clone, Debug, Default)]
pub struct BackupCheck {
    inventory: Inventory,
    groups: Option<GroupCount>,
    /// Number of groups that are whole.
    done: usize,
    /// The group that is not: where its next part begins, and the digest of its states so far.
    open: Option<(BackupHead, Vec<u8>, u64)>,
    /// The epoch of each group whose freeze has settled.
    frozen: Vec<u64>,
    content: u128,
}

impl BackupCheck {
    pub fn add(&mut self, part: &BackupPart) -> Result<(), BrokenBackup> {
        let (head, from, mut digest) = self.open.take().unwrap_or((part.head, Vec::new(), 0));
        let groups = *self.groups.get_or_insert(head.groups);
        let is_next = groups == head.groups && groups.position(head.group) == Some(self.done);
        if !is_next || head != part.head || from != part.from {
            return Err(BrokenBackup::Gap);
        }
        for row in &part.rows {
            digest = digest.wrapping_add(replicated_digest(row)?);
            self.inventory.tasks += u64::from(matches!(row, BackupRow::Task(..)));
            if let BackupRow::Auxiliary(key, bytes) = row
                && key.kind == AuxKind::Freeze
                && let Freeze {
                    epoch,
                    stage: FreezeStage::Settled,
                } = Freeze::decode(bytes)?
            {
                self.frozen.push(epoch);
            }
            // Each group of a restored cluster writes these anew.
            let is_derived = |kind| {
                matches!(
                    kind,
                    AuxKind::Recording
                        | AuxKind::Tracking
                        | AuxKind::RunUsage
                        | AuxKind::OutputUsage
                        | AuxKind::Calendar
                        | AuxKind::FlowTurns
                        | AuxKind::RestoredLedgers
                        | AuxKind::LedgersKept
                        | AuxKind::Freeze
                )
            };
            if matches!(row, BackupRow::Auxiliary(key, _) if is_derived(key.kind)) {
                continue;
            }
            let hash = xxh3_128(&stored::versioned(PART_V1, row));
            self.inventory.digest = self.inventory.digest.wrapping_add(hash);
            self.content = self.content.wrapping_add(match row {
                BackupRow::Directory(bytes) => {
                    let own = stored::decode_directory(bytes)?.without_marks();
                    if own == crate::directory::Directory::default() {
                        0
                    } else {
                        xxh3_128(&stored::encode_directory(&own))
                    }
                }
                _ => hash,
            });
        }
        match &part.next {
            Some(next) => self.open = Some((head, next.clone(), digest)),
            None if digest != head.state.digest => return Err(BrokenBackup::Digest(head.group)),
            None => {
                self.done += 1;
                self.inventory.pending = self.inventory.pending.saturating_add(head.state.pending);
            }
        }
        Ok(())
    }

    /// A digest without what backups, freezes and restores record of themselves, so a restored cluster has the same one.
    pub fn content_digest(&self) -> u128 {
        self.content
    }

    /// Whether all groups were read during one freeze.
    pub fn is_frozen(&self) -> bool {
        self.groups
            .is_some_and(|groups| usize::from(groups.get()) == self.frozen.len())
            && self.frozen.iter().all(|epoch| *epoch == self.frozen[0])
    }

    pub fn finish(&self) -> Result<Inventory, BrokenBackup> {
        let is_whole = self
            .groups
            .is_some_and(|groups| groups.with_directory().count() == self.done);
        is_whole.then_some(self.inventory).ok_or(BrokenBackup::Gap)
    }
}

/// The part of a row in [`GroupState::digest`], if this release can read it.
fn replicated_digest(row: &BackupRow) -> Result<u64, RecordError> {
    match row {
        BackupRow::Task(_, bytes) => stored::decode_task(bytes).map(|_| 0),
        BackupRow::History(_, _, bytes) => stored::decode_page(bytes).map(|_| 0),
        BackupRow::State(key, bytes) => stored::decode_state(bytes).map(|_| digest_of_row(*key, bytes)),
        BackupRow::Auxiliary(key, bytes) => Ok(key.digest(bytes)),
        BackupRow::Directory(bytes) => stored::decode_directory(bytes).map(|_| digest_of_row(TaskKey([0; 16]), bytes)),
    }
}

#[cfg(test)]
mod tests;
