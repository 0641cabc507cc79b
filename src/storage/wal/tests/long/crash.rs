//! Power failures at any moment: all acknowledged operations are there, and the log is in a state that it really had.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::wal::testing::{Dice, MemFiles, Model, Results, open, random_act, small, view};
use crate::wal::tests::{AT_ONCE, bytes, settle};
use crate::wal::{OpenError, WriterStep};

/// A second power failure may happen while the log is opened, between any two of its writes.
fn cut_while_opening(files: Arc<MemFiles>, dice: &mut Dice) -> Arc<MemFiles> {
    let counters = [&files.faults.writes, &files.faults.syncs, &files.faults.creates];
    for counter in counters {
        counter.store(i64::try_from(dice.roll(6)).expect("small") - 1, Ordering::Relaxed);
    }
    let opened = open(&files, small());
    assert!(!matches!(opened, Err(OpenError::Damaged { .. })), "{opened:?}");
    for counter in counters {
        counter.store(-1, Ordering::Relaxed);
    }
    if opened.is_err() { files.power_cut(dice) } else { files }
}

/// Opens, writes and crashes several times on one disk.
fn check(seed: u64) {
    let dice = &mut Dice(seed);
    let mut files = Arc::new(MemFiles::default());
    let mut base = Model::default();
    for life in 0..6 {
        let (wal, mut writer) =
            open(&files, small()).unwrap_or_else(|error| panic!("seed {seed}, life {life}: {error}"));
        let found = view(&wal, usize::MAX).expect("all is readable");
        assert_eq!(
            found,
            base.view(),
            "seed {seed}, life {life}: opening again shows the same"
        );
        let results = Results::default();
        let mut history = vec![base.clone()];
        let acts = dice.index(150);
        for job in 0..acts {
            let mut model = history[job].clone();
            let (group, act) = random_act(dice);
            model.act(&wal, group, act, results.done(job));
            history.push(model);
            if dice.roll(4) == 0 {
                assert!(matches!(writer.step(AT_ONCE), WriterStep::Worked(_)));
            }
        }
        // The power failure may come between a write and its sync, or during maintenance.
        let faults = &files.faults;
        let counter = [&faults.syncs, &faults.writes, &faults.creates][dice.index(3)];
        counter.store(i64::try_from(dice.roll(5)).expect("small"), Ordering::Relaxed);
        for _ in 0..dice.roll(4) {
            writer.step(AT_ONCE);
        }
        let acked = results.acked();
        drop((wal, writer));
        // Sometimes only the process dies at first. Data that was not synced is then still there, until the machine
        // fails too.
        if dice.roll(4) > 0 {
            files = files.power_cut(dice);
        }
        files = cut_while_opening(files, dice);
        let (wal, _writer) = open(&files, small()).unwrap_or_else(|error| panic!("seed {seed}, life {life}: {error}"));
        let found = view(&wal, usize::MAX).expect("all is readable");
        let survived = (acked..history.len()).rev().find(|job| history[*job].view() == found);
        let Some(survived) = survived else {
            panic!(
                "seed {seed}, life {life}: {acked} of {acts} were acknowledged, but the log matches none of the later states"
            );
        };
        base = history.swap_remove(survived);
        // Data that was found once must also survive another power failure.
        if dice.roll(2) == 0 {
            files = files.power_cut(dice);
        }
    }
}

#[test]
fn acknowledged_operations_survive_power_cuts() {
    (0..120).for_each(check);
}

/// The process dies after it has written, but not synced, that an old segment is no longer needed. The next process
/// must make this durable before it removes the segment.
#[test]
fn a_segment_is_removed_only_after_the_watermark_is_synced() {
    for syncs in 0..6 {
        let files = Arc::new(MemFiles::default());
        let (wal, mut writer) = open(&files, small()).expect("a new log");
        let results = Results::default();
        for index in 1..40 {
            wal.append(1, index, vec![vec![1; 700].into()], results.done(0));
            settle(&mut writer);
        }
        wal.purge(1, 39, bytes("mark"), results.done(0));
        files.faults.syncs.store(syncs, Ordering::Relaxed);
        settle(&mut writer);
        drop((wal, writer));
        files.faults.syncs.store(syncs, Ordering::Relaxed);
        let opened_in_between = open(&files, small()).is_ok();
        files.faults.syncs.store(-1, Ordering::Relaxed);
        for seed in 0..20 {
            let left = files.power_cut(&mut Dice(seed));
            let opened = open(&left, small());
            assert!(
                opened.is_ok(),
                "{syncs} syncs, seed {seed}, in between {opened_in_between}: {opened:?}"
            );
        }
    }
}
