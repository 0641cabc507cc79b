//! Reads the store of format 1: a fjall database with the keyspaces `spec`, `state` and `due`. The key layout is the
//! same as in the current format.
//!
//! The keyspace `due` (the tasks' timers, sorted by time) is not read, because it can be derived from the task states.

use std::fmt::Display;
use std::path::Path;

use fjall::{Database, Keyspace, KeyspaceCreateOptions, Slice};

use crate::format1::error::MigrationError;
use crate::format1::files;
use crate::format1::records::{self, Meta, Removal, Rows, Spec, State};
use xcron_core::apply::digest_of_row;
use xcron_core::task::Life;
use xcron_storage::store::fjall_kv::{OPENING_THREAD, check_journals};
use xcron_storage::store::key::{self, Fact};
use xcron_types::id::{GroupCount, GroupId, TaskKey};

/// Maximum number of open files for the old database, which shares the process's limit with the new one.
const FILES_OPEN_MAX: usize = 64;

pub(super) struct OldState {
    specs: Keyspace,
    states: Keyspace,
    _database: Database,
}

fn damaged(what: impl Display) -> MigrationError {
    MigrationError::Damaged(format!("cannot read the state: {what}"))
}

/// Opens the fjall database at `path`. The database library panics on some kinds of corruption, so this runs it on a
/// separate thread, and turns a panic into an error.
fn open_database(path: &Path) -> Result<Database, MigrationError> {
    let builder = Database::builder(path).worker_threads(1);
    let builder = builder.max_cached_files(Some(FILES_OPEN_MAX));

    let thread = std::thread::Builder::new().name(OPENING_THREAD.to_owned());
    let handle = thread.spawn(move || builder.open()).map_err(files::io_error_at(path))?;
    let Ok(result) = handle.join() else {
        return Err(damaged("its files are inconsistent"));
    };

    result.map_err(|error| match error {
        // A full disk does not mean that the data is damaged.
        fjall::Error::Io(error) if error.kind() == std::io::ErrorKind::StorageFull => files::io_error_at(path)(error),
        error => damaged(error),
    })
}

impl OldState {
    /// Opens the old store. `path` must be a copy, because opening modifies the files.
    pub fn open(path: &Path) -> Result<Self, MigrationError> {
        check_journals(path).map_err(damaged)?;
        let database = open_database(path)?;

        let open_table = |name| {
            if !database.keyspace_exists(name) {
                return Err(damaged(format!("the table `{name}` is missing")));
            }
            database.keyspace(name, KeyspaceCreateOptions::default).map_err(damaged)
        };
        Ok(Self {
            specs: open_table("spec")?,
            states: open_table("state")?,
            _database: database,
        })
    }

    fn fact(&self, fact: Fact, group: GroupId) -> Result<Option<Slice>, MigrationError> {
        self.states.get(key::fact(fact, group)).map_err(damaged)
    }

    /// Reads a group's metadata. Returns `None` if the group has not applied any log entry.
    pub fn meta(&self, group: GroupId) -> Result<Option<Meta>, MigrationError> {
        let row = self.fact(Fact::Applied, group)?;
        let meta: Option<Meta> = row.map(|row| records::read("group", &row)).transpose()?;

        let specs_position = self.specs.get(key::fact(Fact::Applied, group)).map_err(damaged)?;
        if specs_position.as_deref() != meta.as_ref().map(|meta| &meta.position[..]) {
            return Err(damaged(format!(
                "the tables of group {group} are at different positions"
            )));
        }
        Ok(meta)
    }

    /// Returns the record of the last removal of the group's replica from this node, or `None` if there was none.
    pub(crate) fn last_removal(&self, group: GroupId) -> Result<Option<Removal>, MigrationError> {
        let Some(row) = self.fact(Fact::Departed, group)? else {
            return Ok(None);
        };
        let (is_done, tombstone): (bool, &[u8]) = records::read("departure", &row)?;
        let tombstone = records::read("departure", tombstone)?;
        Ok(Some(Removal { tombstone, is_done }))
    }

    /// Whether the node was stopped while it was installing a snapshot of the group.
    pub fn is_installing(&self, group: GroupId) -> Result<bool, MigrationError> {
        Ok(self.fact(Fact::Installing, group)?.is_some())
    }

    pub fn task(&self, key: TaskKey) -> Result<Option<Rows>, MigrationError> {
        let state = self.states.get(key::task(key)).map_err(damaged)?;
        state
            .map(|state| self.decode_and_load_definition(key, &state))
            .transpose()
    }

    /// Calls `visit` with the definition and state of each task of the group. Afterwards, fails unless the hashes of
    /// the task states add up to `expected_digest`.
    pub(crate) fn visit_and_verify_tasks(
        &self,
        groups: GroupCount,
        group: GroupId,
        expected_digest: u64,
        mut visit: impl FnMut(TaskKey, &Rows) -> Result<(), MigrationError>,
    ) -> Result<(), MigrationError> {
        let shards = groups.shards_of(group);
        let mut actual_digest = 0_u64;
        for row in self.states.range(key::shard(shards.start)..key::shard(shards.end)) {
            let (key_bytes, state_bytes) = row.into_inner().map_err(damaged)?;
            let key = key::parse_task(&key_bytes).ok_or_else(|| damaged("a row has an unexpected layout"))?;
            actual_digest = actual_digest.wrapping_add(digest_of_row(key, &state_bytes));

            let task = self.decode_and_load_definition(key, &state_bytes)?;
            visit(key, &task)?;
        }

        if actual_digest != expected_digest {
            return Err(damaged(format!("the tasks of group {group} do not match their digest")));
        }
        Ok(())
    }

    /// Decodes a task's state and loads its definition. The group's checksum covers only states, so this checks that
    /// the definition has the expected key and the same revision as the state.
    fn decode_and_load_definition(&self, key: TaskKey, state: &[u8]) -> Result<Rows, MigrationError> {
        let spec = self.specs.get(key::task(key)).map_err(damaged)?;
        let spec = spec.as_deref().map(Spec::decode).transpose()?;
        let state = State::decode(state)?;

        let wanted = (state.life != Life::Deleted).then_some((key, state.revision));
        if spec.as_ref().map(|spec| (spec.id.key(), spec.revision)) != wanted {
            return Err(damaged(format!("task {key:?} has no definition for its revision")));
        }
        Ok(Rows { spec, state })
    }
}
