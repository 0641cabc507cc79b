//! Migrates the directories of `tests/releases/d25d430`, as they are and with changes. `tests/it/releases.rs` starts nodes on them.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::PathBuf;
use std::process::Command;

use bytes::Bytes;
use fjall::{Database, Keyspace, KeyspaceCreateOptions};

use super::*;
use crate::raft::records as raft;
use crate::raft::records::{LogId, Vote};
use xcron_core::apply::GroupState;
use xcron_core::op::Op;
use xcron_core::reason::Reason;
use xcron_core::stored::{self, versioned};
use xcron_core::task::{Phase, TaskState};
use xcron_runtime::disk::Room;
use xcron_storage::store::key::{self, Fact, Table};
use xcron_storage::store::{GroupStore, departure};
use xcron_types::id::{TaskId, TaskKey};

#[derive(Debug)]
struct Free(u64);

impl Disk for Free {
    fn room(&self) -> io::Result<Room> {
        Ok(Room {
            free_bytes: self.0,
            total_bytes: u64::MAX,
        })
    }
}

struct Old {
    data: DataDirectory,
    _directory: tempfile::TempDir,
}

impl Old {
    fn of(fixture: &str, node: &str) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let archive = format!(
            "{}/../../tests/releases/d25d430/{fixture}.tar.gz",
            env!("CARGO_MANIFEST_DIR")
        );
        let mut tar = Command::new("tar");
        tar.args(["xzf", &archive, "--no-same-owner", "-C"]);
        assert!(tar.arg(directory.path()).status().expect("tar runs").success());
        Self {
            data: DataDirectory::open(&directory.path().join(node)).expect("free"),
            _directory: directory,
        }
    }

    /// Changes the tables `spec` and `state`.
    fn edit(&self, edit: impl FnOnce(&Keyspace, &Keyspace) -> fjall::Result<()>) {
        let database = Database::builder(self.data.state()).open().expect("a store");
        let table = |name| {
            database
                .keyspace(name, KeyspaceCreateOptions::default)
                .expect("a table")
        };
        edit(&table("spec"), &table("state")).expect("writable");
    }

    fn forget_state(&self) {
        fs::remove_dir_all(self.data.state()).expect("there");
        self.edit(|_, _| Ok(()));
    }

    fn migrate(&self) -> Result<(), MigrationError> {
        migrate_now(&self.data, &Free(u64::MAX))
    }

    /// Why the migration fails. Checks that it has changed nothing outside the log.
    fn refusal(&self, free_bytes: u64) -> String {
        let before = contents(self.data.path());
        let error = migrate_now(&self.data, &Free(free_bytes)).expect_err("refused");
        assert!(before == contents(self.data.path()), "{error}");
        error.to_string()
    }

    /// The migrated store at the end of the logs.
    fn replayed(&self) -> (Identity, Arc<dyn Kv>) {
        self.migrate().expect("whole");
        let identity = self.data.identity().expect("migrated").expect("a node");
        let (log, _idle) = open_log(&self.data).expect("a log");
        let kv: Arc<dyn Kv> = Arc::new(Overlay::new(open_state(&self.data).expect("a store")));
        recover::replay(&log, &kv, identity.groups).expect("it applies");
        (identity, kv)
    }

    /// All rows of tasks, and the position and the facts of each group.
    fn replicated(&self) -> (Vec<xcron_storage::store::kv::Row>, Vec<(Vec<u8>, GroupState)>) {
        let (identity, kv) = self.replayed();
        let rows = Table::ALL.map(|table| kv.scan(table, &[0], &[0xff], usize::MAX).expect("readable"));
        let metas = identity.groups.with_directory().map(|group| {
            let (_, meta) = GroupStore::open(kv.clone(), identity.groups, group).expect("whole");
            (meta.applied, meta.state)
        });
        (rows.concat(), metas.collect())
    }
}

fn contents(path: &Path) -> BTreeMap<PathBuf, u32> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(path).expect("a directory") {
        let path = entry.expect("readable").path();
        if path.is_file() {
            found.insert(path.clone(), crc32fast::hash(&fs::read(path).expect("readable")));
        } else if !path.ends_with(LOG_DIRECTORY) {
            found.extend(contents(&path));
        }
    }
    found
}

fn row_of(id: &str) -> [u8; 18] {
    key::task(TaskId::parse(id).expect("an id").key())
}

mod long {
    use super::*;

    /// The rows of one side were computed by the old release, those of the other by `machine.rs`.
    #[test]
    fn replicas_at_different_positions_reach_the_same_rows() {
        for (fixture, node) in [("three-kill9", "n1"), ("three-kill9", "n2")] {
            let (ahead, behind) = (Old::of(fixture, node), Old::of(fixture, node));
            behind.forget_state();
            let rows = ahead.replicated();
            assert!(rows.0.len() > 50);
            assert_eq!(rows, behind.replicated(), "{node}");
        }
    }
}

#[test]
fn what_was_not_known_to_be_committed_stays_in_the_log_and_uncommitted() {
    let old = Old::of("three-kill9", "n1");
    let ends = |shift, commit: fn(&[u8]) -> u64| -> Vec<(u64, u64)> {
        let (log, _idle) = open_log(&old.data).expect("a log");
        let groups = (0..4).map(|group| log.group(group));
        let open = groups.filter_map(|group| Some((commit(&group.committed?) + shift, group.last_index? + shift)));
        open.filter(|(commit, last)| commit < last).collect()
    };
    let before = ends(1, |bytes| {
        let id: Option<records::LogId> = records::read("commit", bytes).expect("old");
        id.expect("some entry is committed").index
    });
    assert!(!before.is_empty());
    old.migrate().expect("whole");
    assert_eq!(ends(0, |bytes| raft::decode("commit", bytes).expect("new")), before);
}

#[test]
fn outcomes_get_their_reasons_and_revisions() {
    let old = Old::of("three-kill9", "n2");
    let (_, kv) = old.replayed();
    let state = |id| -> TaskState {
        let row = kv.get(Table::State, &row_of(id)).expect("readable");
        stored::decode_state(&row.expect("a task")).expect("a state")
    };
    let outcomes = |id| -> Vec<_> { state(id).outcomes.iter().map(|it| (it.reason, it.revision)).collect() };
    assert_eq!(outcomes("b-200"), [(Reason::Http(200), 1)]);
    assert_eq!(outcomes("b-410"), [(Reason::Gone, 1)]);
    assert_eq!(outcomes("b-retry-deleted"), [(Reason::Deleted, 1)]);
    let updates: Vec<_> = (3..11).map(|revision| (Reason::Updated, revision)).collect();
    assert_eq!(outcomes("b-updated"), updates);
    assert_eq!(state("b-amo-500").open_failures().count(), 1, "it can be redriven");
    assert!(matches!(state("b-500").live[0].phase, Phase::Retrying { .. }));
}

#[test]
fn leaders_of_one_term_get_different_terms_in_their_order() {
    let leaders = [(0, 1), (1, 5 << 40), (1, u64::MAX), (2, 1)];
    let terms = leaders.map(|(term, node)| {
        let leader = records::Leader { term, node };
        convert::log_id(records::LogId { leader, index: 0 }).term
    });
    assert_eq!(terms, [0x1_0000_0000, 0x2_0000_0500, 0x2_ffff_ffff, 0x3_0000_0000]);
}

#[test]
fn the_bytes_of_the_operation_are_frozen() {
    let op = Op::Migrated {
        key: TaskKey([7; 16]),
        task: None,
        state: Some(Bytes::from_static(b"s")),
    };
    assert_eq!(versioned(1, &op), [&[1, 0x14][..], &[7; 16], &[0, 1, 1, b's']].concat());
}

#[test]
fn too_little_space_is_refused() {
    let refusal = Old::of("one-clean", "n1").refusal(100 << 20);
    assert!(refusal.contains("the disk has 100 MiB") && !refusal.contains("--rejoin"));
}

#[test]
fn lost_rows_are_refused() {
    for (is_state, cause) in [(true, "do not match their digest"), (false, "has no definition")] {
        let old = Old::of("one-clean", "n1");
        old.edit(|specs, states| if is_state { states } else { specs }.remove(row_of("updated")));
        let refusal = old.refusal(u64::MAX);
        assert!(refusal.contains(cause) && refusal.contains("--rejoin"), "{refusal}");
    }
}

#[test]
fn a_state_behind_a_purged_log_is_refused() {
    let old = Old::of("one-purged", "n1");
    old.forget_state();
    let refusal = old.refusal(u64::MAX);
    assert!(refusal.contains("the state is at entry 0"), "{refusal}");
}

#[test]
fn a_damaged_file_is_refused_by_its_name() {
    for (file, at, cause) in [
        ("state/keyspaces/0/current", 0, "keyspaces/0"),
        ("state/keyspaces/1/v0", 100, "keyspaces/1/v0"),
        ("log/segment-0000000001", 5_000, "segment-0000000001"),
    ] {
        let old = Old::of("one-clean", "n1");
        let path = old.data.path().join(file);
        let mut bytes = fs::read(&path).expect("there");
        bytes[at] ^= 1;
        fs::write(path, bytes).expect("writable");
        let refusal = old.refusal(u64::MAX);
        assert!(refusal.contains("damaged") && refusal.contains(cause), "{refusal}");
    }
}

#[test]
fn a_replica_that_was_being_replaced_or_removed_keeps_only_its_promises() {
    let old = Old::of("three-clean", "n2");
    let leaving = versioned(1, &(false, versioned(1, &(None::<u8>, None::<u8>))));
    old.edit(|_, states| {
        states.insert(key::fact(Fact::Installing, GroupId(0)), [])?;
        states.insert(key::fact(Fact::Departed, GroupId(1)), leaving)
    });
    let (identity, kv) = old.replayed();
    let (log, _idle) = open_log(&old.data).expect("a log");
    for (group, is_hosted) in [(GroupId(0), true), (GroupId::DIRECTORY, true), (GroupId(1), false)] {
        let kept = departure::load(kv.as_ref(), group).expect("readable").expect("kept");
        let (vote, last): (Vote, LogId) = raft::decode("promises", &kept.promised).expect("readable");
        assert!(kept.is_done && last.index > 1 && vote.term >= last.term);
        let (_, meta) = GroupStore::open(kv.clone(), identity.groups, group).expect("whole");
        assert!(meta.applied.is_empty());
        assert_eq!(log.groups().contains(&group.0), is_hosted);
    }
}

#[test]
fn an_open_change_of_voters_is_refused() {
    let old = Old::of("three-clean", "n2");
    let (log, writer) = open_log(&old.data).expect("a log");
    let index = log.group(2).last_index.expect("entries") + 1;
    let joint = (vec![vec![1_u64, 2, 3], vec![1, 2, 4]], vec![1_u64, 2, 3, 4]);
    let entry = versioned(1, &((99_u64, 1_u64, index), 2_u8, joint));
    log.append(2, index, vec![entry.into()], Box::new(drop));
    drop(log);
    assert_eq!(writer.run(), None);
    assert!(old.refusal(u64::MAX).contains("group 2 was changing its voters"));
}

#[test]
fn a_node_that_was_not_settled_keeps_its_identity_and_starts_empty() {
    let old = Old::of("one-clean", "n1");
    let record = versioned(IDENTITY_V1, &(7_u64, 9_u128, 4_u16, Stage::Joining));
    old.data.save_identity_record(&record).expect("writable");
    old.migrate().expect("whole");
    let identity = old.data.identity().expect("migrated").expect("a node");
    assert_eq!(
        (identity.node, identity.cluster, identity.stage),
        (7, 9, Stage::Joining)
    );
    assert!(!old.data.state().exists());
}
