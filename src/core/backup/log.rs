//! The log objects of a continuous backup. Each holds the new log entries of all groups, and the checksum of the
//! previous object.
//!
//! These types are stored, so their encoding is frozen. Times are in milliseconds since the Unix epoch. See
//! doc/design/backups.md#continuous-backups.
//!
//! A restore replays the entries over the base, in a scratch store with the original groups, and then restores that
//! store like a single backup. The replay must come first, because a restore raises the generations, and logged
//! outcomes name the old ones.
//!
//! - Time: Entries have no timestamps. Reads are linearizable, so an object has every write that was acknowledged
//!   before its read began, and none that began after the read ended. `--until` selects by the end of the read, and
//!   the result states its beginning.
//! - A group without a leader: The other groups are saved, but the backup's stated time does not advance.
//! - Log retention: The follower's progress is stored in the directory, so every replica keeps unsaved entries for up
//!   to an hour, within the log's usual size cap.
//! - Checks: Each object has the groups' state digests, which a replay must reproduce. The digests omit definitions
//!   and history, which the checksums cover. The follower also reads back what it writes.
//! - Freeze: A freeze goes through each group's log, and is recorded there as settled once no callback is in flight. A
//!   restore leaves no run in doubt only if all groups had settled in the same freeze.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::backup::file;
use crate::stored::{self, RecordError};

const LOG_V1: u8 = 1;
const WHAT: &str = "log object";

/// Consecutive applied log entries of one group, starting after the log index `after`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogSlice {
    pub after: u64,
    pub entries: Vec<Bytes>,
    /// The group's digest (a hash of all its replicated state) after the slice's last entry. `None` if the slice does
    /// not reach the group's newest entry.
    pub digest: Option<u64>,
}

impl LogSlice {
    pub fn last(&self) -> u64 {
        self.after.saturating_add(self.entries.len() as u64)
    }
}

/// The new log entries of all groups, as fetched by one request of the continuous backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogRead {
    pub cluster: String,
    /// The oldest release that any node of the cluster runs.
    pub release: u16,
    /// Whether the cluster has had a continuous backup before, or was restored from a backup.
    pub has_past: bool,
    /// The fingerprints of the cluster's secret.
    pub secrets: Vec<String>,
    /// When the read began. If the read [is whole](Self::is_whole), it covers every write acknowledged before this
    /// time.
    pub began_ms: u64,
    /// When the read ended. The read contains no write that began after this time.
    pub ended_ms: u64,
    /// One slice per group, in group order.
    pub slices: Vec<LogSlice>,
}

impl LogRead {
    pub fn encode(&self) -> Vec<u8> {
        stored::versioned(LOG_V1, self)
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        stored::decode(WHAT, LOG_V1, bytes)
    }

    pub fn is_whole(&self) -> bool {
        self.slices.iter().all(|slice| slice.digest.is_some())
    }

    pub fn positions(&self) -> Vec<u64> {
        self.slices.iter().map(LogSlice::last).collect()
    }

    /// Whether this read is from the same cluster as `before`, and starts in every group exactly where `before` ended.
    pub fn continues(&self, before: &Self) -> bool {
        self.cluster == before.cluster && self.slices.iter().map(|slice| slice.after).eq(before.positions())
    }
}

/// The SHA-256 checksum that links a log object to the next one. The first object's predecessor is all zeros.
pub type ChainLink = [u8; 32];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogObject {
    pub checksum: ChainLink,
    pub previous: ChainLink,
    pub read: LogRead,
}

impl LogObject {
    /// Encodes `read` as the object that follows `previous`. Returns the new object's checksum and its file content.
    pub fn encode(previous: &ChainLink, read: &LogRead) -> (ChainLink, Vec<u8>) {
        let rest = [&previous[..], &file::compress(&read.encode())].concat();
        let checksum: ChainLink = Sha256::digest(&rest).into();
        (checksum, [&checksum[..], &rest].concat())
    }

    /// Verifies and decodes one file of a continuous backup, which has three parts: the SHA-256 checksum of the rest,
    /// the checksum of the previous file, and the compressed log entries of all groups (a [`LogRead`]).
    pub fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        let damaged = || RecordError::Damaged {
            what: WHAT,
            reason: "its checksum is wrong".to_owned(),
        };

        let (&checksum, rest): (&ChainLink, _) = bytes.split_first_chunk().ok_or_else(damaged)?;
        if Sha256::digest(rest)[..] != checksum[..] {
            return Err(damaged());
        }

        let (&previous, compressed) = rest.split_first_chunk().ok_or_else(damaged)?;
        let encoded = file::decompress(compressed).map_err(|_| damaged())?;
        Ok(Self {
            checksum,
            previous,
            read: LogRead::decode(&encoded)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(after: u64) -> LogRead {
        let slices = vec![LogSlice {
            after,
            entries: vec![Bytes::from_static(b"e")],
            digest: Some(9),
        }];
        LogRead {
            cluster: "c".into(),
            release: 3,
            has_past: true,
            secrets: vec!["s".into()],
            began_ms: 4,
            ended_ms: 5,
            slices,
        }
    }

    #[test]
    fn the_bytes_are_frozen() {
        assert_eq!(
            read(7).encode(),
            b"\x01\x01c\x03\x01\x01\x01s\x04\x05\x01\x07\x01\x01e\x01\x09"
        );
    }

    #[test]
    fn every_flip_and_every_cut_is_noticed() {
        let (checksum, file) = LogObject::encode(&[1; 32], &read(7));
        assert_eq!(
            LogObject::decode(&file),
            Ok(LogObject {
                checksum,
                previous: [1; 32],
                read: read(7)
            })
        );
        for place in 0..file.len() {
            let mut flipped = file.clone();
            flipped[place] ^= 1;
            assert!(LogObject::decode(&flipped).is_err() && LogObject::decode(&file[..place]).is_err());
        }
    }

    #[test]
    fn a_read_continues_only_where_the_last_has_ended() {
        assert_eq!(
            [7, 8, 9].map(|after| read(after).continues(&read(7))),
            [false, true, false]
        );
    }
}
