//! Tests of the store on fjall as a whole: against a model, through crashes, and beside release 0.1.0.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use fjall::{Database, KeyspaceCreateOptions};
use proptest::prelude::*;

use super::contents::{Merge, UNMERGED_FULL, UNMERGED_URGENT};
use super::creation::Creation;
use super::*;
use crate::store::BACKLOG_FULL;

mod removed;

const ROWS: u64 = 2_000;

fn write(row: u64, value: Option<Vec<u8>>) -> Write {
    Write {
        table: Table::Task,
        key: row.to_be_bytes().to_vec(),
        value,
    }
}

/// The same row in all tables.
fn everywhere(value: u8) -> Vec<Write> {
    let in_table = |table| Write {
        table,
        ..write(1, Some(vec![value]))
    };
    Table::ALL.map(in_table).into()
}

fn values(kv: &dyn ReadKv) -> [Option<u8>; Table::ALL.len()] {
    Table::ALL.map(|table| Some(kv.get(table, &1_u64.to_be_bytes()).expect("readable")?[0]))
}

fn opened(path: &Path) -> FjallKv {
    FjallKv::open_sized(path, StoreMemory::of_cache(1 << 20), TABLES_OPEN_FOR_TWO_MERGES).expect("it opens")
}

/// A store whose threads are started by the test.
fn without_threads(path: &Path) -> FjallKv {
    FjallKv {
        contents: Arc::new(open::open(path, open::StoreMemory::of_cache(1 << 20), 100, u64::MAX).expect("it opens")),
        threads: Vec::new(),
        shares: &merger::SHARES,
        removed: AtomicU64::new(0),
        tombstones: Mutex::default(),
    }
}

fn eventually(holds: impl Fn() -> bool) -> bool {
    (0..6_000).any(|_| {
        std::thread::sleep(Duration::from_millis(10));
        holds()
    })
}

#[derive(Clone, Debug)]
enum Step {
    Commit(Vec<Write>),
    Save,
    Flush,
    Rewrite,
    View,
    Restart,
}

type Model = BTreeMap<(Table, Vec<u8>), Vec<u8>>;

fn steps() -> impl Strategy<Value = Vec<Step>> {
    // Some keys differ only behind their first 16 bytes, and some values fill a memtable.
    let key = (prop::sample::select(&[0_usize, 16][..]), 0_u8..12);
    let key = key.prop_map(|(common, last)| [vec![1; common], vec![last]].concat());
    let value = (any::<u8>(), prop::sample::select(&[0_usize, 1, 30, 30, 50_000][..]));
    let value = prop::option::weighted(0.7, value.prop_map(|(byte, length)| vec![byte; length]));
    let table = prop::sample::select(&[Table::State, Table::Due][..]);
    let write = (table, key, value).prop_map(|(table, key, value)| Write { table, key, value });
    let others = vec![Step::Save, Step::Flush, Step::Rewrite, Step::View, Step::Restart];
    let step = prop_oneof![
        3 => prop::collection::vec(write, 1..8).prop_map(Step::Commit),
        2 => prop::sample::select(others),
    ];
    prop::collection::vec(step, 1..80)
}

fn expect_same(kv: &dyn ReadKv, model: &Model) {
    for (table, (from, to, limit)) in [Table::State, Table::Due]
        .into_iter()
        .flat_map(|table| [(0, 99, 99), (1, 7, 3), (4, 9, 1), (9, 2, 9)].map(|scan| (table, scan)))
    {
        let rows = model
            .iter()
            .filter(|((of, key), _)| *of == table && (from..to).contains(&key[0]));
        let wanted: Vec<Row> = (rows.take(limit))
            .map(|((_, key), value)| (key.clone().into(), value.clone().into()))
            .collect();
        assert_eq!(kv.scan(table, &[from], &[to], limit).expect("readable"), wanted);
        for key in (from..to.min(12)).flat_map(|last| [vec![last], [vec![1; 16], vec![last]].concat()]) {
            let found = kv.get(table, &key).expect("readable");
            assert_eq!(found.as_deref(), model.get(&(table, key)).map(Vec::as_slice));
        }
    }
}

#[test]
fn a_checkpoint_hides_no_table_that_is_lost_or_old() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let [path, empty, aside] = ["state", "empty", "aside"].map(|name| directory.path().join(name));
    drop(opened(&empty));
    let kv = opened(&path);
    kv.commit(everywhere(1)).expect("there is room");
    kv.flush().expect("there is room");
    kv.commit(everywhere(2)).expect("there is room");
    let tables = kv.contents.tables.each_ref().map(|table| table.path().to_owned());
    drop(kv);
    let rename = |from: &Path, to: &Path| std::fs::rename(from, to).expect("it is there");
    let expect_refused = |what: &str| {
        let error = FjallKv::open_sized(&path, StoreMemory::of_cache(1 << 20), 100).expect_err(what);
        assert!(
            matches!(error, KvError::Damaged { .. }) && error.to_string().contains(what),
            "{error}"
        );
    };
    for table in tables {
        rename(&table.join("current"), &aside);
        expect_refused("current is damaged: the file is missing");
        rename(&aside, &table.join("current"));
        rename(&table, &aside);
        expect_refused("` is missing");
        rename(&empty.join(table.strip_prefix(&path).expect("it lies there")), &table);
        expect_refused("older than the checkpoint");
        std::fs::remove_dir_all(&table).expect("it is there");
        rename(&aside, &table);
    }
    assert_eq!(values(&opened(&path)), [Some(2); 5], "a refusal changes nothing");
}

#[test]
fn a_read_of_a_damaged_file_names_it() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let kv = opened(directory.path());
    kv.commit(vec![write(1, Some(vec![0; 2_000]))]).expect("there is room");
    kv.flush().expect("there is room");
    let file = kv.contents.tables[0].path().join("tables/0");
    let mut bytes = std::fs::read(&file).expect("the first file");
    // In the first block, which is compressed.
    bytes[50] ^= 1;
    std::fs::write(&file, bytes).expect("writable");
    let wanted = Some(damaged(&file, &"block checksum mismatch"));
    assert_eq!(kv.get(Table::Task, &1_u64.to_be_bytes()).err(), wanted);
    assert_eq!(kv.scan(Table::Task, &[], &[9], 9).err(), wanted);
}

#[test]
fn few_rows_are_saved_without_new_files() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let kv = opened(directory.path());
    for value in 0..5 {
        kv.commit(everywhere(value)).expect("there is room");
        kv.contents.save(false).expect("there is room");
    }
    assert_eq!((kv.table_bytes(), kv.contents.layers().sealed.len()), (0, 1));
    let saved = checkpoint::read(directory.path(), &verify::ManifestVersions::new()).expect("undamaged");
    let row = saved.and_then(|rows| rows.get(Table::Due, &RowKey::new(&1_u64.to_be_bytes()))?.clone());
    assert_eq!(row.as_deref(), Some(&[4][..]));
}

#[test]
fn what_was_sealed_before_the_flusher_began_is_saved() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut kv = without_threads(directory.path());
    kv.commit(everywhere(1)).expect("there is room");
    drop(kv.view());
    kv.start("flush", flusher::flush).expect("a thread");
    drop(kv);
    assert_eq!(values(&opened(directory.path())), [Some(1); 5]);
}

#[test]
fn no_read_and_no_commit_waits_while_fjall_syncs() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let kv = opened(directory.path());
    kv.commit(everywhere(1)).expect("there is room");
    kv.flush().expect("there is room");
    std::thread::scope(|scope| {
        let tables = kv.contents.tables.iter();
        let _syncing: Vec<_> = tables
            .map(|table| fjall::AbstractTree::get_version_history_lock(&table.tree))
            .collect();
        let calls = scope.spawn(|| {
            assert_eq!(values(&kv), [Some(1); 5]);
            assert_eq!(kv.scan(Table::Due, &[], &[9], 9).expect("readable").len(), 1);
            assert!(kv.table_bytes() > 0 && kv.backlog() == 0);
            kv.commit(everywhere(2)).expect("there is room");
            assert_eq!(values(kv.view().as_ref()), [Some(2); 5]);
        });
        assert!(eventually(|| calls.is_finished()));
    });
}

#[test]
fn unsaved_memtables_are_a_backlog_and_then_stop_commits() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut kv = without_threads(directory.path());
    let contents = kv.contents.clone();
    let is_full = |row: &u64| {
        kv.commit(vec![write(*row, Some(vec![0; 1_000]))])
            .expect("there is room");
        assert!(contents.layers().sealed.len() >= 2 || kv.backlog() == 0);
        kv.backlog() == BACKLOG_FULL
    };
    (0..ROWS)
        .find(is_full)
        .expect("the backlog is full before commits stop");
    let put = |row: u64| {
        contents.put(vec![(
            Table::Due,
            RowKey::new(&row.to_be_bytes()),
            Some([0; 1_000].into()),
        )])
    };
    std::thread::scope(|scope| {
        let more = scope.spawn(|| (0..ROWS).try_for_each(put));
        assert!(eventually(|| contents.layers().sealed.len() >= 3));
        std::thread::sleep(Duration::from_millis(200));
        let has_waited = !more.is_finished();
        kv.commit_fact(write(0, None)).expect("it does not wait");
        kv.start("flush", flusher::flush).expect("a thread");
        assert_eq!((more.join().expect("no panic"), has_waited), (Ok(()), true));
    });
}

#[test]
fn unmerged_files_are_a_backlog_that_ends_without_further_commits() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut kv = without_threads(directory.path());
    kv.start("flush", flusher::flush).expect("a thread");
    for file in 1..=UNMERGED_FULL {
        assert!(file > usize::from(merger::MERGED_AT_ONCE) || kv.backlog() == 0);
        let rows = [0, ROWS].map(|row| write(row, Some(file.to_be_bytes().to_vec())));
        kv.commit(rows.into()).expect("commits go on");
        kv.flush().expect("there is room");
    }
    assert_eq!(kv.backlog(), BACKLOG_FULL);
    kv.start("merge", |contents| merger::merge(contents, &Table::ALL))
        .expect("a thread");
    assert!(eventually(|| kv.backlog() == 0));
    let row = kv.get(Table::Task, &ROWS.to_be_bytes()).expect("readable");
    assert_eq!(row.as_deref(), Some(&UNMERGED_FULL.to_be_bytes()[..]));
}

#[test]
fn the_index_terms_are_merged_before_the_other_tables() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let kv = opened(directory.path());
    // The first files go to empty levels without a merge.
    let files = merger::INDEX_TERMS_MERGED_AT_ONCE + 4;
    for file in 1..=files {
        kv.commit(everywhere(file)).expect("there is room");
        kv.flush().expect("there is room");
    }
    let unmerged = |table: Table| kv.contents.layers().runs[table as usize].unmerged;
    let bound = usize::from(merger::INDEX_TERMS_MERGED_AT_ONCE);
    assert!(eventually(|| unmerged(Table::IndexTerm) < bound));
    assert!(unmerged(Table::Task) > bound);
    assert_eq!(values(&kv), [Some(files); 5]);
}

#[test]
fn a_second_merge_begins_only_when_the_merges_are_behind() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut kv = without_threads(directory.path());
    kv.start("flush", flusher::flush).expect("a thread");
    // A merge that never ends.
    assert_eq!(
        kv.contents.begin_merge(&[], |_| Some(Table::Task)),
        Some(Merge::Levels(Table::Task))
    );
    kv.start("merge", |contents| merger::merge(contents, &[Table::State]))
        .expect("a thread");
    let unmerged = || kv.contents.layers().runs[Table::State as usize].unmerged;
    for file in 0..UNMERGED_URGENT {
        assert_eq!(unmerged(), file);
        kv.commit(everywhere(1)).expect("there is room");
        kv.flush().expect("there is room");
    }
    assert!(eventually(|| unmerged() < UNMERGED_URGENT));
}

#[test]
fn each_table_has_one_thread_that_merges_it() {
    let mut shared = merger::SHARES.concat();
    shared.sort_unstable();
    assert_eq!(shared, Table::ALL);
}

#[test]
fn release_0_1_0_and_this_one_can_take_turns() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    // It reads through fjall, and writes to the journal.
    let earlier = |found: u8, value: u8| {
        let (database, tables) = open::open_tables(directory.path(), found == 0, 1 << 20, 100).expect("it opens");
        let mut batch = database.batch();
        for table in &tables {
            let row = table.get(1_u64.to_be_bytes()).expect("readable");
            assert_eq!(row.map_or(0, |row| row[0]), found);
            batch.insert(table, 1_u64.to_be_bytes(), [value]);
        }
        batch.commit().expect("there is room");
    };
    earlier(0, 1);
    let kv = opened(directory.path());
    assert_eq!(values(&kv), [Some(1); 5]);
    kv.commit(everywhere(2)).expect("there is room");
    drop(kv);
    let kv = opened(directory.path());
    assert_eq!(values(&kv), [Some(2); 5], "the journal counts once");
    kv.flush().expect("there is room");
    // Not flushed, as after a crash: only the checkpoint has it.
    kv.commit(everywhere(3)).expect("there is room");
    drop(kv);
    earlier(2, 4);
    assert_eq!(values(&opened(directory.path())), [Some(4); 5]);
}

mod long {
    mod damage;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { cases: 12, max_shrink_iters: 30, ..ProptestConfig::default() })]

        #[test]
        fn the_store_and_its_views_are_ordered_maps(steps in steps()) {
            let directory = tempfile::tempdir().expect("a temporary directory");
            let (mut kv, mut model, mut view) = (opened(directory.path()), Model::new(), None);
            for step in steps {
                match step {
                    Step::Commit(writes) => {
                        for Write { table, key, value } in writes.clone() {
                            match value {
                                Some(value) => model.insert((table, key), value),
                                None => model.remove(&(table, key)),
                            };
                        }
                        kv.commit(writes).expect("there is room");
                    }
                    Step::Save => kv.contents.save(false).expect("there is room"),
                    Step::Flush => kv.flush().expect("there is room"),
                    Step::Rewrite => kv.give_back(u64::MAX).expect("there is room"),
                    Step::View => view = Some((kv.view(), model.clone())),
                    Step::Restart => {
                        drop((view.take(), kv));
                        kv = opened(directory.path());
                    }
                }
                expect_same(&kv, &model);
                let whole = kv.scan(Table::State, &[], &[99], usize::MAX).expect("readable");
                assert!((1..4).all(|skipped_max| removed::in_steps(&kv, Table::State, skipped_max).0 == whole));
                if let Some((view, model)) = &view {
                    expect_same(view.as_ref(), model);
                }
            }
        }
    }

    #[test]
    fn a_flush_that_breaks_off_after_any_table_leaves_all_tables_together() {
        for broken in Table::ALL {
            let directory = tempfile::tempdir().expect("a temporary directory");
            let kv = opened(directory.path());
            kv.commit(everywhere(1)).expect("there is room");
            kv.flush().expect("there is room");
            let files = kv.contents.tables[broken as usize].path().join("tables");
            std::fs::rename(&files, directory.path().join("aside")).expect("it is there");
            kv.commit(everywhere(2)).expect("it is only in memory");
            let error = kv.flush().expect_err("no file can be made");
            assert_eq!(kv.commit(everywhere(3)), Err(error));
            drop(kv);
            std::fs::rename(directory.path().join("aside"), &files).expect("it is there");
            assert_eq!(values(&opened(directory.path())), [Some(2); 5], "{broken:?}");
        }
    }

    #[test]
    fn an_interrupted_creation_starts_again_and_a_complete_store_is_kept() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("state");
        let open = || FjallKv::open_sized(&path, StoreMemory::of_cache(1 << 20), 100);
        drop(open().expect("it is created"));
        let names = || {
            let files = std::fs::read_dir(&path).expect("it is there");
            let mut names: Vec<PathBuf> = files.map(|file| file.expect("readable").path()).collect();
            names.sort();
            names
        };
        let whole = names();
        assert!(whole.len() > 2, "{whole:?}");
        for kept in 0..=whole.len() {
            // The state after a kill: the mark, and only some of the files.
            drop(Creation::begin(&directory.path().join("other")).expect("writable"));
            std::fs::rename(
                directory.path().join("other.unfinished"),
                path.with_extension("unfinished"),
            )
            .expect("free");
            for file in names().into_iter().skip(kept) {
                let removed = if file.is_dir() {
                    std::fs::remove_dir_all(&file)
                } else {
                    std::fs::remove_file(&file)
                };
                removed.expect("it was there");
            }
            let kv = open().unwrap_or_else(|error| panic!("{kept} files were there: {error}"));
            kv.commit(vec![write(1, Some(vec![7]))]).expect("there is room");
            drop(kv);
            let kv = open().expect("it opens again");
            let row = kv.get(Table::Task, &1_u64.to_be_bytes()).expect("readable");
            assert_eq!(row.as_deref(), Some(&[7][..]), "a complete store is kept");
        }
    }
}

#[test]
fn the_state_of_another_release_is_refused_and_left_alone() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let database = Database::builder(directory.path()).open().expect("it is created");
    let table = database.keyspace("spec", KeyspaceCreateOptions::default);
    let table = table.expect("it is created");
    table.insert("key", "value").expect("there is room");
    drop((table, database));
    for _ in 0..2 {
        let refused =
            FjallKv::open_sized(directory.path(), StoreMemory::of_cache(1 << 20), 100).expect_err("an unknown table");
        assert!(
            matches!(&refused, KvError::OtherRelease { table, .. } if table == "spec"),
            "{refused}"
        );
        assert!(!refused.to_string().contains("rejoin"), "this is not damage: {refused}");
    }
}

#[test]
fn the_space_of_removed_rows_is_freed_without_further_writes() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let kv = FjallKv::open_sized(directory.path(), StoreMemory::of_cache(1 << 20), 100).expect("it opens");
    let mut random = 1_u64;
    let mut noise = || {
        // Random values cannot be compressed.
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        random.to_be_bytes()
    };
    for row in 0..ROWS {
        let value = (0..1_024).flat_map(|_| noise()).collect();
        kv.commit(vec![write(row, Some(value))]).expect("there is room");
    }
    kv.give_back(u64::MAX).expect("there is room");
    let full = kv.table_bytes();
    assert!(full > ROWS * 8_000, "{full}");
    for row in 1..ROWS {
        kv.commit(vec![write(row, None)]).expect("there is room");
    }
    assert_eq!(kv.removed(), ROWS - 1);
    drop(kv);
    let kv = opened(directory.path());
    assert_eq!(kv.removed(), ROWS - 1, "they take space after a start too");
    kv.give_back(10_000).expect("there is not enough space");
    assert!(kv.table_bytes() >= full, "no table was rewritten");
    drop(kv);
    let kv = opened(directory.path());
    assert!(kv.removed() > 0, "their removal is in the files now");
    kv.give_back(20_000).expect("there is room for the row that is left");
    let left = kv.table_bytes();
    assert!(left < full / 100, "{left} of {full} bytes are left");
    let row = kv.get(Table::Task, &0_u64.to_be_bytes()).expect("it can be read");
    assert_eq!(row.map(|row| row.len()), Some(8_192));
    assert_eq!(
        kv.scan(Table::Task, &[], &[0xff; 9], 10).expect("it can be read").len(),
        1
    );
}

#[test]
fn a_view_of_a_range_keeps_only_the_files_of_that_range() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let kv = opened(directory.path());
    for row in 0..4 {
        kv.commit(vec![write(row, Some(vec![1]))]).expect("there is room");
        kv.flush().expect("there is room");
    }
    let (from, to) = (1_u64.to_be_bytes(), 3_u64.to_be_bytes());
    let view = kv.view_within(&Table::ALL.map(|_| (from.to_vec(), to.to_vec())));
    merger::rewrite(&kv.contents, Table::Task, u64::MAX).expect("there is room");
    let files = kv.contents.tables[Table::Task as usize].path().join("tables");
    assert!(eventually(|| files.read_dir().expect("readable").count() == 3));
    assert_eq!(view.scan(Table::Task, &from, &to, 9).expect("readable").len(), 2);
}

#[test]
fn a_large_memtable_is_sealed_once_it_stops_growing() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let kv = without_threads(directory.path());
    let size = kv.contents.memtable_bytes;
    // A row weighs three times its bytes.
    let sealed = [9, 9, size / 9, size / 30, 9].into_iter().zip(0..).map(|(bytes, row)| {
        kv.commit(vec![write(row, Some(vec![0; bytes]))])
            .expect("there is room");
        kv.contents.seal_if_calm(0);
        kv.contents.layers().sealed.len()
    });
    assert_eq!(sealed.collect::<Vec<_>>(), [0, 0, 0, 0, 1]);
}

#[test]
fn a_memtable_whose_rows_are_being_replaced_is_not_calm() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let kv = without_threads(directory.path());
    for _ in 0..2 {
        kv.commit(vec![write(0, Some(vec![0; kv.contents.memtable_bytes / 9]))])
            .expect("there is room");
        kv.contents.seal_if_calm(0);
    }
    assert!(kv.contents.layers().sealed.is_empty());
}
