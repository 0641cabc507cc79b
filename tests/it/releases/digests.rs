//! Old log entries apply as they always have. Replays every stored log offline, with no clock and no new entries, and
//! compares the rows of each Raft group with the release's `digests.tsv`.
//!
//! A digest must never change: a node that applied an old entry differently would diverge from its peers. So
//! `scripts/renew.sh` leaves these files alone. The test writes only a missing one, for a new release.
//!
//! A line has the archive and the folder in it, the group, how its log was replayed, the number of entries that were
//! applied, and the digest.

use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use xcron_cluster::raft::records::AppliedPosition;
use xcron_cluster::raft::recover;
use xcron_storage::identity::DataDirectory;
use xcron_storage::store::overlay::Overlay;
use xcron_storage::store::{GroupMeta, GroupStore, Snapshot};
use xcron_storage::wal::Wal;
use xcron_types::id::{GroupCount, GroupId};

use super::fixture::{stored, unpack};
use super::offline::{ReplayedDirectory, base_of_backup, children, file_name, replay_onto_base};

macro_rules! releases {
    ($($test:ident: $release:literal,)*) => {$(
        #[tokio::test]
        async fn $test() {
            logs_give_the_same_rows($release).await;
        }
    )*};
}

releases! {
    the_logs_of_d25d430_give_the_same_rows: "d25d430",
    the_logs_of_0742030_give_the_same_rows: "0742030",
    the_logs_of_7924237_give_the_same_rows: "7924237",
    the_logs_of_359c0a0_give_the_same_rows: "359c0a0",
    the_logs_of_3fa4523_give_the_same_rows: "3fa4523",
    the_logs_of_4d078a7_give_the_same_rows: "4d078a7",
    the_logs_of_b9174d4_give_the_same_rows: "b9174d4",
    the_logs_of_6b0957a_give_the_same_rows: "6b0957a",
}

async fn logs_give_the_same_rows(release: &str) {
    let mut found = String::new();
    for archive in children(&stored(release)) {
        let Some(name) = file_name(&archive).strip_suffix(".tar.gz") else {
            continue;
        };
        let root = tempfile::tempdir().expect("a temporary directory");
        unpack(&archive, root.path());

        for folder in folders_with_a_log(root.path()) {
            let lines = if DataDirectory::is_in(&folder) {
                replay_directory(&folder).await
            } else {
                replay_backup(&folder)
            };
            let folder = folder.strip_prefix(root.path()).expect("it was unpacked there");
            for line in lines {
                writeln!(found, "{name}\t{}\t{line}", folder.display()).expect("a string grows");
            }
        }
    }

    let path = stored(release).join("digests.tsv");
    let Ok(saved) = fs::read_to_string(&path) else {
        fs::write(&path, found).expect("writable");
        panic!("{} was missing, and has been written; commit it", path.display());
    };
    let pairs = saved.lines().zip(found.lines());
    let changed: Vec<String> = pairs
        .filter(|(saved, found)| saved != found)
        .map(|(saved, found)| format!("was {saved}\nis  {found}"))
        .collect();
    assert!(changed.is_empty(), "replicas would diverge:\n{}", changed.join("\n"));
    assert_eq!(saved.lines().count(), found.lines().count());
}

/// The data directories and continuous backups in `folder`, at any depth.
fn folders_with_a_log(folder: &Path) -> Vec<PathBuf> {
    if folder.join("log").is_dir() {
        return vec![folder.to_owned()];
    }
    let folders = children(folder).into_iter().filter(|path| path.is_dir());
    folders.flat_map(|path| folders_with_a_log(&path)).collect()
}

/// Replays each group's log onto its stored rows, as a start does, and also onto an empty store if the log is complete.
async fn replay_directory(path: &Path) -> Vec<String> {
    let directory = ReplayedDirectory::open(path).await;
    let groups = directory.groups;

    let mut lines = Vec::new();
    for group in groups.with_directory() {
        let (_, before) = GroupStore::open(directory.on_disk.clone(), groups, group).expect("a group");
        let (store, after) = GroupStore::open(directory.replayed.clone(), groups, group).expect("a group");
        let count = applied_index(&after) - applied_index(&before);
        let digest = digest_of_rows(&store, &after);
        lines.push(format!("{}\tonto its rows\t{count}\t{digest:08x}", group.0));

        let Some(entries) = complete_log(&directory.log, group) else {
            continue;
        };
        // The rules can change in the middle of a batch, and a single entry's effect can be overwritten by the next.
        for (how, batch_size) in [("in one batch", entries.len()), ("entry by entry", 1)] {
            let digest = replay_from_nothing(groups, group, &entries, batch_size);
            lines.push(format!("{}\t{how}\t{}\t{digest:08x}", group.0, entries.len()));
        }
    }
    lines
}

fn applied_index(meta: &GroupMeta) -> u64 {
    let position = AppliedPosition::decode(&meta.applied).expect("a position");
    position.applied.index
}

/// The group's entries, unless the first ones have been purged.
fn complete_log(log: &Wal, group: GroupId) -> Option<Vec<Bytes>> {
    let span = log.group(group.0);
    if span.first_index != Some(1) {
        return None;
    }
    let entries = log.read(group.0, 1, span.last_index? + 1, usize::MAX);
    Some(entries.expect("the entries are whole"))
}

/// Returns a digest of the rows after every batch.
fn replay_from_nothing(groups: GroupCount, group: GroupId, entries: &[Bytes], batch_size: usize) -> u32 {
    let (store, mut meta) = GroupStore::open(Arc::new(Overlay::empty()), groups, group).expect("an empty group");
    let mut digest = crc32fast::Hasher::new();

    for (first, batch) in (1..).step_by(batch_size).zip(entries.chunks(batch_size)) {
        recover::replay_entries_with(&store, &mut meta, first, batch, None).expect("the entries apply");
        digest.update(&digest_of_rows(&store, &meta).to_be_bytes());
    }
    digest.finalize()
}

/// A digest of the group's replicated facts, and of the bytes of its rows in all tables, including the indexes.
fn digest_of_rows(store: &GroupStore, meta: &GroupMeta) -> u32 {
    let mut chunks = Snapshot::take(store, meta.clone()).chunks();
    let mut digest = crc32fast::Hasher::new();
    while let Some(chunk) = chunks.next_chunk().expect("the rows are readable") {
        digest.update(&chunk);
    }
    assert_eq!(chunks.fault(), None);
    digest.finalize()
}

/// Replays a continuous backup onto its base. Skips an encrypted one, whose restore other tests check.
fn replay_backup(path: &Path) -> Vec<String> {
    let Some(base) = base_of_backup(path) else {
        return Vec::new();
    };
    let mut base_indexes: Vec<_> = base.iter().map(|part| (part.head.group, part.head.log_index)).collect();
    base_indexes.dedup();

    let parts = replay_onto_base(path, base);
    let mut lines = Vec::new();
    for (group, base_index) in base_indexes {
        let mut digest = crc32fast::Hasher::new();
        let mut count = 0;
        for part in parts.iter().filter(|part| part.head.group == group) {
            digest.update(&part.encode());
            count = part.head.log_index - base_index;
        }
        lines.push(format!(
            "{}\tonto its base\t{count}\t{:08x}",
            group.0,
            digest.finalize()
        ));
    }
    lines
}
