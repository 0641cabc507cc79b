//! What is stored about a group as a whole, and the number of the last commit to each of its tables.
//!
//! A commit changes all tables or none. But a damaged file can cost one table its newest rows. So each table has a row
//! with the number of its last commit, and the table of states has these numbers again. They are compared at each
//! start.

use serde::{Deserialize, Serialize};

use crate::store::error::StoreError;
use crate::store::fjall_kv::write_batch::WriteBatch;
use crate::store::key::{self, Fact, Table};
use crate::store::kv::{Kv, Write};
use xcron_core::apply::GroupState;
use xcron_core::stored::{self, RecordError};
use xcron_types::id::GroupId;

/// Versions 1 and 2 are not supported. Their tables lack rows that lists need.
const META_V3: u8 = 3;
const WHAT: &str = "group meta";

/// The data that is stored about a group as a whole.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupMeta {
    /// Position in the group's log and the membership there, encoded by the caller. Empty before the first entry.
    pub applied: Vec<u8>,
    /// The replicated facts of the group.
    pub state: GroupState,
}

impl GroupMeta {
    /// Reads the row in the table of states.
    pub fn decode(row: &[u8]) -> Result<Self, RecordError> {
        decode(row).map(|(meta, _)| meta)
    }
}

/// The number of the last commit to each table, in the order of [`Table::ALL`]. Every commit writes to the table of states, and the
/// first one to all. All are 0 before the first commit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Commits([u64; Table::ALL.len()]);

impl Commits {
    /// Counts a commit of `batch`, and adds the rows that record the commit to the batch.
    pub(super) fn record(&mut self, group: GroupId, meta: &GroupMeta, batch: &mut WriteBatch) {
        let number = self.0[Table::State as usize] + 1;
        for table in batch.tables() {
            self.0[table as usize] = number;
        }
        self.0[Table::State as usize] = number;
        if number == 1 {
            self.0 = [number; Table::ALL.len()];
        }

        let key = key::fact(Fact::Applied, group);
        for table in Table::ALL {
            if table == Table::State {
                batch.set(table, &key, Some(&stored::versioned(META_V3, &(meta, &*self))));
            } else if self.0[table as usize] == number {
                batch.set(table, &key, Some(&number.to_be_bytes()));
            }
        }
    }

    /// Counts a commit that changes only `meta`, and returns its rows.
    pub(super) fn rows(&mut self, group: GroupId, meta: &GroupMeta) -> Vec<Write> {
        let mut batch = WriteBatch::new();
        self.record(group, meta, &mut batch);
        batch.to_writes()
    }

    /// Reads the numbers from every table, with a point read and with a scan, and compares them. A missing row makes scans hide rows
    /// that point reads still see.
    pub(super) fn load(kv: &dyn Kv, group: GroupId) -> Result<(GroupMeta, Self), StoreError> {
        let torn = |what: String| StoreError::Torn { group, what };
        let key = key::fact(Fact::Applied, group);
        let mut rows = Vec::new();
        for table in Table::ALL {
            let row = kv.get(table, &key)?;
            let end = [&key[..], &[0]].concat();
            let scanned = kv.scan(table, &key, &end, 1)?.pop().map(|(_, value)| value);
            if row != scanned {
                return Err(torn(format!("table {} contains unreachable rows", table.name())));
            }
            rows.push(row);
        }
        if kv.get(Table::State, &key::fact(Fact::Installing, group))?.is_some() {
            return Err(torn("snapshot installation was interrupted".into()));
        }
        let state = rows[Table::State as usize].as_deref();
        let read = state.map(decode).transpose();
        let read = read.map_err(|error| StoreError::Record { group, error })?;
        for table in Table::ALL.into_iter().filter(|table| *table != Table::State) {
            let wanted = read
                .as_ref()
                .map(|(_, commits)| commits.0[table as usize].to_be_bytes().to_vec());
            if rows[table as usize].as_deref() != wanted.as_deref() {
                let what = format!(
                    "table {} does not match the commits recorded in table state",
                    table.name()
                );
                return Err(torn(what));
            }
        }
        Ok(read.unwrap_or_default())
    }
}

/// The number of a group's last commit, from its row in the table of states.
pub(super) fn last(row: &[u8]) -> Option<u64> {
    decode(row).ok().map(|(_, commits)| commits.0[Table::State as usize])
}

fn decode(row: &[u8]) -> Result<(GroupMeta, Commits), RecordError> {
    stored::decode(WHAT, META_V3, row)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn meta() -> GroupMeta {
        GroupMeta {
            applied: vec![0xaa],
            state: GroupState {
                generation: 5,
                leader: Some(7),
                pending: 3,
                digest: u64::from(u32::MAX),
            },
        }
    }

    #[test]
    fn the_stored_bytes_are_frozen() {
        let mut bytes = [3, 1, 0xaa, 5, 1, 7, 3, 0xff, 0xff, 0xff, 0xff, 0x0f, 1, 9, 2, 3, 4];
        let commits = Commits([1, 9, 2, 3, 4]);
        assert_eq!(decode(&bytes), Ok((meta(), commits)));
        assert_eq!(stored::versioned(META_V3, &(meta(), commits)), bytes);
        bytes[0] = 2;
        let refused = decode(&bytes).expect_err("an unsupported version");
        assert!(
            refused.to_string().contains("start the release that wrote it"),
            "{refused}"
        );
    }

    #[test]
    fn only_the_tables_of_a_commit_get_a_row() {
        let mut commits = Commits::default();
        let tables = |rows: Vec<Write>| rows.into_iter().map(|row| row.table).collect::<Vec<_>>();
        assert_eq!(tables(commits.rows(GroupId(1), &meta())), Table::ALL);
        let mut second = WriteBatch::new();
        second.set(Table::Due, &[1], None);
        commits.record(GroupId(1), &meta(), &mut second);
        assert_eq!(tables(second.to_writes())[1..], [Table::State, Table::Due]);
        assert_eq!(commits, Commits([1, 2, 2, 1, 1]));
    }
}
