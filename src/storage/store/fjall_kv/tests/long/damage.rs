//! Damage of the store's files is found before anything is deleted, and a checkpoint opens only on its own tables.

use std::fs;
use std::os::unix::fs::FileExt;

use crate::store::GroupMeta;
use crate::store::commits::Commits;
use crate::store::fjall_kv::tests::*;
use crate::store::key::{self, Fact};
use xcron_types::id::GroupId;

type Files = BTreeMap<PathBuf, Vec<u8>>;

/// All files with content, apart from the empty journal.
fn files(directory: &Path) -> Files {
    let mut found = Files::new();
    for entry in fs::read_dir(directory).expect("a directory") {
        let path = entry.expect("readable").path();
        if path.is_dir() {
            found.extend(files(&path));
        } else if !path.ends_with("lock") && !path.ends_with("0.jnl") {
            found.insert(path.clone(), fs::read(path).expect("readable"));
        }
    }
    found
}

fn flushed(kv: &FjallKv, writes: Vec<Write>) {
    kv.commit(writes).expect("there is room");
    kv.flush().expect("there is room");
}

/// Commits, and returns the checkpoint that has the rows.
fn saved(kv: &FjallKv, writes: Vec<Write>) -> Vec<u8> {
    kv.commit(writes).expect("there is room");
    kv.contents.save(false).expect("there is room");
    fs::read(kv.contents.path.join("checkpoint")).expect("few rows stay in the checkpoint")
}

/// A closed store with a file in each table, and a checkpoint.
fn prepared() -> tempfile::TempDir {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let kv = opened(directory.path());
    flushed(&kv, everywhere(1));
    saved(&kv, everywhere(2));
    directory
}

#[track_caller]
fn expect_refused(state: &Path, named: &Path, whole_bytes_max: u64) {
    let refused = open::open(state, open::StoreMemory::of_cache(1 << 20), 100, whole_bytes_max).err();
    let text = refused.map_or_default(|error| error.to_string());
    let is_clear = text.contains(&named.display().to_string()) && text.contains("--rejoin");
    assert!(is_clear, "{}: {text:?}", named.display());
}

/// Flips each of these bits of a file in turn.
fn with_flipped(path: &Path, bytes: &[u8], bits: impl Iterator<Item = usize>, check: impl Fn()) {
    let file = fs::OpenOptions::new().write(true).open(path).expect("writable");
    for bit in bits {
        let put = |byte: u8| file.write_all_at(&[byte], bit as u64 / 8).expect("writable");
        put(bytes[bit / 8] ^ 1 << (bit % 8));
        check();
        put(bytes[bit / 8]);
    }
}

#[test]
fn every_flipped_bit_is_refused_and_nothing_is_changed() {
    let directory = prepared();
    let (state, before) = (directory.path(), files(directory.path()));
    let is_of_a_table = |path: &Path| path.parent().is_some_and(|parent| parent.ends_with("tables"));
    for (path, bytes) in before.iter().filter(|(path, _)| is_read(path)) {
        // One checksum covers a table's file from end to end. One of these files gets every bit, the others a bit of every few bytes.
        let is_sampled = is_of_a_table(path) && !path.ends_with("keyspaces/1/tables/0");
        let bits = (0..bytes.len() * 8).step_by(if is_sampled { 67 } else { 1 });
        with_flipped(path, bytes, bits, || expect_refused(state, path, u64::MAX));
    }
    assert!(before.len() >= 20 && files(state) == before);
    assert_eq!(values(&opened(state)), [Some(2); 5]);
}

/// Lists of files that `current` does not name are left over, and never read.
fn is_read(path: &Path) -> bool {
    let number = path
        .file_name()
        .and_then(|name| name.to_str()?.strip_prefix('v')?.parse::<u64>().ok());
    let current = || fs::read(path.with_file_name("current")).expect("it lies beside the lists");
    number.is_none_or(|number| current().starts_with(&number.to_le_bytes()))
}

#[test]
fn a_file_that_is_missing_cut_or_longer_is_refused_and_nothing_is_changed() {
    let directory = prepared();
    let (state, before) = (directory.path(), files(directory.path()));
    for (path, bytes) in before.iter().filter(|(path, _)| is_read(path)) {
        for changed in [&[][..], &bytes[..bytes.len() - 1], &[bytes, &[0][..]].concat()] {
            fs::write(path, changed).expect("writable");
            expect_refused(state, path, 0);
        }
        // Without its checkpoint a store is only older, which the log makes up for or reports.
        if !path.ends_with("checkpoint") {
            fs::remove_file(path).expect("it is there");
            expect_refused(state, path, 0);
        }
        fs::write(path, bytes).expect("writable");
    }
    let (meta, aside) = (verify::directory(state, 0), state.join("aside"));
    fs::rename(&meta, &aside).expect("it is there");
    expect_refused(state, &meta, 0);
    fs::rename(&aside, &meta).expect("it is there");
    assert_eq!(files(state), before);
}

#[test]
fn of_a_file_that_is_not_read_whole_every_bit_of_the_trailer_and_the_table_of_contents_is_checked() {
    let directory = prepared();
    let path = directory.path().join("keyspaces/1/tables/0");
    let bytes = fs::read(&path).expect("the first file");
    let contents = bytes
        .windows(4)
        .rposition(|word| word == b"TOC!")
        .expect("a table of contents");
    let refused = || expect_refused(directory.path(), &path, 0);
    with_flipped(&path, &bytes, contents * 8..bytes.len() * 8, refused);
}

#[test]
fn a_damaged_block_leaves_the_other_tables_to_salvage() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    flushed(&opened(directory.path()), everywhere(1));
    let path = directory.path().join("keyspaces/3/tables/0");
    with_flipped(&path, &fs::read(&path).expect("the first file"), 320..321, || {
        expect_refused(directory.path(), &path, verify::WHOLE_BYTES_MAX);
        let kv = FjallKv::open_to_salvage(directory.path(), 1 << 20, 100).expect("it opens");
        let read = |table| kv.get(table, &1_u64.to_be_bytes());
        assert!(matches!((read(Table::Task), read(Table::Due)), (Ok(Some(_)), Err(_))));
    });
}

#[test]
fn an_old_directory_that_was_copied_over_a_newer_one_is_refused() {
    let directory = prepared();
    let (state, old) = (directory.path(), files(directory.path()));
    let kv = opened(state);
    (3..6).for_each(|value| flushed(&kv, everywhere(value)));
    drop(kv);
    for (path, bytes) in old {
        fs::write(path, bytes).expect("writable");
    }
    let mixed = files(state);
    expect_refused(state, Path::new("current"), 0);
    assert_eq!(files(state), mixed);
}

#[test]
fn a_checkpoint_opens_only_on_its_own_tables() {
    let [directory, other] = [(); 2].map(|()| tempfile::tempdir().expect("a temporary directory"));
    // Of a store without files. One whose merges are further along is refused by an earlier check.
    let foreign = saved(&opened(other.path()), everywhere(3));
    let (state, path) = (directory.path(), directory.path().join("checkpoint"));
    let kv = opened(state);
    let old = saved(&kv, everywhere(1));
    let flushed_one = saved(&kv, everywhere(2));
    kv.flush().expect("there is room");
    drop(kv);
    for wrong in [old, foreign] {
        fs::write(&path, wrong).expect("writable");
        expect_refused(state, &path, 0);
    }
    // As after a crash between a flush and the removal of its checkpoint.
    fs::write(&path, flushed_one).expect("writable");
    assert_eq!(values(&opened(state)), [Some(2); 5]);
}

#[test]
fn a_checkpoint_without_a_stamp_opens_unless_the_tables_have_later_commits() {
    let (group, mut commits) = (GroupId(3), Commits::default());
    let [first, second, third] = [(); 3].map(|()| commits.rows(group, &GroupMeta::default()));
    let installed = Write {
        table: Table::State,
        key: key::fact(Fact::Installing, group).to_vec(),
        value: None,
    };
    let after_a_snapshot = [&first[..], &[installed]].concat();
    for (writes, opens) in [
        (first, false),
        (second.clone(), true),
        (third, true),
        (after_a_snapshot, true),
    ] {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (state, kv) = (directory.path(), opened(directory.path()));
        flushed(&kv, second.clone());
        let rows: Vec<_> = writes.into_iter().map(row).collect();
        let rows = rows.iter().map(|(table, key, value)| (*table, (key, value)));
        checkpoint::write(state, &kv.contents.tables, rows).expect("there is room");
        drop(kv);
        if opens {
            drop(opened(state));
        } else {
            expect_refused(state, &state.join("checkpoint"), 0);
        }
    }
}

#[test]
fn the_files_of_a_running_store_are_not_judged() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let kv = opened(directory.path());
    assert!(matches!(verify(directory.path()), Err(KvError::InUse { .. })));
    drop(kv);
    assert_eq!(verify(directory.path()), Ok(()));
}
