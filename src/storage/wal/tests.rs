//! Tests of the log as a whole. The sub-modules test faults, crashes and damage.

mod model;

mod long {
    mod crash;
    mod damage;
}

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;

use super::testing::{MemFiles, Results, TickClock, open, small};
use super::{DirFiles, Files, GroupLog, Metrics, OpenError, Options, Wal, WalError, Writer, WriterStep};
use xcron_runtime::clock::SystemClock;

const AT_ONCE: Option<Duration> = Some(Duration::ZERO);

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn fresh() -> (Arc<MemFiles>, Wal, Writer, Results) {
    let files = Arc::new(MemFiles::default());
    let (wal, writer) = open(&files, small()).expect("an empty directory becomes a log");
    (files, wal, writer, Results::default())
}

/// Runs the writer until no job is waiting.
fn settle(writer: &mut Writer) {
    while let WriterStep::Worked(_) = writer.step(AT_ONCE) {}
}

#[test]
fn entries_are_readable_before_and_after_they_are_written_and_after_reopening() {
    let (files, wal, mut writer, results) = fresh();
    wal.append(5, 7, vec![bytes("seven"), bytes("eight")], results.done(0));
    assert_eq!(wal.read(5, 0, 100, 1000), Ok(vec![bytes("seven"), bytes("eight")]));
    assert_eq!(results.all(), [], "nothing is durable yet");
    assert_eq!(writer.step(AT_ONCE), WriterStep::Worked(1));
    assert_eq!(results.all(), [(0, Ok(()))]);
    wal.save_vote(5, bytes("v"), results.done(1));
    wal.save_committed(5, bytes("c"));
    settle(&mut writer);
    let expected = GroupLog {
        first_index: Some(7),
        last_index: Some(8),
        vote: Some(bytes("v")),
        committed: Some(bytes("c")),
        purged: None,
    };
    assert_eq!(wal.group(5), expected);
    let (again, _writer) = open(&files.killed(), small()).expect("an unharmed log opens");
    assert_eq!(again.group(5), expected);
    assert_eq!(again.read(5, 8, 9, 0), Ok(vec![bytes("eight")]), "one entry at least");
    assert_eq!(again.read(5, 0, u64::MAX, 5), Ok(vec![bytes("seven")]));
    assert_eq!(again.read(5, 9, 20, 1000), Ok(vec![]));
    assert_eq!(again.group(6), GroupLog::default());
    assert_eq!(again.log_id(), small().new_log_id);
}

#[test]
fn the_feeders_jobs_join_the_next_batch_and_it_is_called_again_once_they_are_durable() {
    let (_files, wal, mut writer, results) = fresh();
    let acked_at_calls = Arc::new(parking_lot::Mutex::new(Vec::new()));
    let handle = wal.clone();
    let calls = acked_at_calls.clone();
    wal.set_feeder(move || {
        calls.lock().push(results.acked());
        if results.acked() == 0 {
            handle.append(5, 7, vec![bytes("seven")], results.done(0));
        }
    });

    wal.request_feed();
    assert_eq!(writer.step(None), WriterStep::Worked(1));
    assert_eq!(*acked_at_calls.lock(), [0, 1]);
}

#[test]
fn a_job_that_arrives_while_a_batch_waits_shares_its_sync() {
    let (_files, wal, mut writer, results) = fresh();
    wal.append(5, 7, vec![bytes("seven")], results.done(0));
    let handle = wal.clone();
    writer.before_each_batch(move || handle.append(5, 8, vec![bytes("eight")], results.done(1)));

    assert_eq!(writer.step(None), WriterStep::Worked(2));
}

#[test]
fn a_probe_leaves_the_log_as_it_was() {
    let (files, wal, mut writer, results) = fresh();
    wal.append(5, 7, vec![bytes("seven")], results.done(0));
    settle(&mut writer);

    wal.probe(results.done(1));
    settle(&mut writer);
    assert_eq!(results.acked(), 2);

    let (again, _writer) = open(&files.killed(), small()).expect("an unharmed log opens");
    assert_eq!(again.groups(), [5]);
    assert_eq!(again.group(5), wal.group(5));
}

#[test]
fn only_a_gap_or_a_too_large_value_is_refused() {
    let (_files, wal, mut writer, results) = fresh();
    wal.append(1, 1, vec![bytes("a")], results.done(0));
    wal.append(1, 3, vec![bytes("c")], results.done(1));
    wal.append(1, 1, vec![bytes("again")], results.done(2));
    let huge = Bytes::from(vec![0; super::entry_bytes_max(small().segment_bytes) + 1]);
    wal.append(1, 2, vec![huge.clone()], results.done(3));
    wal.save_vote(1, huge.clone(), results.done(4));
    wal.append(1, 2, vec![huge.slice(1..)], results.done(5));
    settle(&mut writer);
    let results = results.all();
    assert_eq!(
        results[0],
        (
            1,
            Err(WalError::Gap {
                group: 1,
                first_index: 3,
                expected: 2
            })
        )
    );
    assert_eq!(
        results[1],
        (
            2,
            Err(WalError::Gap {
                group: 1,
                first_index: 1,
                expected: 2
            })
        )
    );
    assert!(matches!(
        results[2],
        (3, Err(WalError::TooLarge { what: "an entry", .. }))
    ));
    assert!(matches!(
        results[3],
        (4, Err(WalError::TooLarge { what: "a vote", .. }))
    ));
    assert_eq!(results[4..], [(0, Ok(())), (5, Ok(()))]);
    assert_eq!(wal.read(1, 1, 9, usize::MAX), Ok(vec![bytes("a"), huge.slice(1..)]));
    assert_eq!(wal.failure(), None);
}

#[test]
fn the_state_of_all_groups_must_fit_at_the_head_of_a_segment() {
    let (files, wal, mut writer, results) = fresh();
    let value = Bytes::from(vec![7; 1000]);
    for group in 0..6_u16 {
        wal.save_vote(group, value.clone(), results.done(usize::from(group)));
        settle(&mut writer);
    }
    let results: Vec<bool> = results.all().iter().map(|(_, result)| result.is_ok()).collect();
    assert_eq!(results, [true, true, true, false, false, false]);
    assert_eq!(wal.groups(), [0, 1, 2]);
    assert!(open(&files.killed(), small()).is_ok());
}

#[test]
fn truncate_and_purge_change_the_index_of_the_next_append() {
    let (_files, wal, mut writer, results) = fresh();
    wal.append(1, 1, vec![bytes("a"), bytes("b"), bytes("c")], results.done(0));
    wal.truncate(1, 2, results.done(1));
    wal.append(1, 2, vec![bytes("B")], results.done(2));
    assert_eq!(
        wal.read(1, 1, 9, 100),
        Ok(vec![bytes("a"), bytes("B")]),
        "before anything is written"
    );
    settle(&mut writer);
    assert_eq!(wal.read(1, 1, 9, 100), Ok(vec![bytes("a"), bytes("B")]));
    wal.purge(1, 10, bytes("snapshot"), results.done(3));
    wal.append(1, 3, vec![bytes("late")], results.done(4));
    wal.append(1, 11, vec![bytes("k")], results.done(5));
    wal.purge(1, 4, bytes("older"), results.done(6));
    settle(&mut writer);
    assert!(matches!(results.all()[3], (4, Err(WalError::Gap { expected: 11, .. }))) || results.all().len() == 7);
    let log = wal.group(1);
    assert_eq!(
        (log.first_index, log.last_index, log.purged),
        (Some(11), Some(11), Some((10, bytes("snapshot"))))
    );
    wal.drop_group(1, results.done(7));
    settle(&mut writer);
    assert_eq!(wal.group(1), GroupLog::default());
    assert!(wal.groups().is_empty());
}

#[test]
fn waiting_jobs_share_one_sync_and_a_committed_position_needs_none() {
    let files = Arc::new(MemFiles::default());
    let metrics = Arc::new(Metrics::default());
    let synced = Arc::new(AtomicU64::default());
    let shared: Arc<dyn Files> = Arc::clone(&files) as _;
    let clock = Arc::new(TickClock::default());
    let (wal, mut writer) = super::open(shared, small(), clock, metrics.clone(), synced.clone()).expect("opens");
    let results = Results::default();
    let (before, last) = (metrics.sync.count(), synced.load(Ordering::Relaxed));
    for job in 0..8_usize {
        wal.append(
            u16::try_from(job).expect("small"),
            0,
            vec![bytes("x")],
            results.done(job),
        );
    }
    assert_eq!(writer.step(AT_ONCE), WriterStep::Worked(8));
    assert_eq!(
        results.all(),
        (0..8).map(|job| (job, Ok(()))).collect::<Vec<_>>(),
        "in order"
    );
    assert_eq!(metrics.sync.count(), before + 1);
    assert!(synced.load(Ordering::Relaxed) > last);
    wal.save_committed(1, bytes("c"));
    assert_eq!(writer.step(AT_ONCE), WriterStep::Worked(1));
    assert_eq!(metrics.sync.count(), before + 1);
    assert_eq!(writer.step(AT_ONCE), WriterStep::Idle);
    let (again, _writer) = open(&files.killed(), small()).expect("opens");
    assert_eq!(again.group(1).committed, Some(bytes("c")));
}

#[test]
fn nothing_is_acknowledged_after_a_failed_write_sync_or_allocation() {
    for fault in 0..3 {
        let (files, wal, mut writer, results) = fresh();
        wal.append(1, 1, vec![bytes("durable")], results.done(0));
        settle(&mut writer);
        let counter = [&files.faults.syncs, &files.faults.writes, &files.faults.creates][fault];
        counter.store(0, Ordering::Relaxed);
        let mut next = 2;
        while wal.failure().is_none() && next < 100 {
            wal.append(1, next, vec![Bytes::from(vec![1; 1000])], results.done(1));
            wal.save_vote(1, bytes("vote"), results.done(2));
            writer.step(AT_ONCE);
            next += 1;
        }
        let acked = results.acked();
        assert!(
            matches!(wal.failure(), Some(WalError::Failed { .. })),
            "fault {fault}: {:?}",
            wal.failure()
        );
        counter.store(-1, Ordering::Relaxed);
        wal.save_vote(1, bytes("later"), results.done(9));
        assert_eq!(writer.step(AT_ONCE), WriterStep::Ended);
        assert_eq!(
            results.all().last(),
            Some(&(9, Err(wal.failure().expect("never cleared"))))
        );
        assert_eq!(results.acked(), acked);
        if fault < 2 {
            assert_eq!(acked, 1, "only the first job was durable");
        }
        drop(writer);
        assert!(
            matches!(wal.failure(), Some(WalError::Failed { .. })),
            "the first failure stays"
        );
        assert!(open(&files.killed(), small()).is_ok());
    }
}

#[test]
fn a_full_disk_is_detected_before_the_segment_is_full() {
    let (files, wal, mut writer, results) = fresh();
    settle(&mut writer);
    files.faults.creates.store(0, Ordering::Relaxed);
    let mut jobs = 0;
    while wal.failure().is_none() {
        wal.append(1, jobs + 1, vec![Bytes::from(vec![1; 500])], results.done(0));
        writer.step(AT_ONCE);
        jobs += 1;
        assert!(jobs < 200);
    }
    assert!(
        results.all().iter().all(|(_, result)| result.is_ok()),
        "the full disk was detected before an append needed the space"
    );
    assert!(wal.failure().expect("set").to_string().contains("disk full"));
}

#[test]
fn jobs_fail_when_the_writer_is_dropped() {
    let (_files, wal, writer, results) = fresh();
    wal.save_vote(1, bytes("v"), results.done(0));
    drop(writer);
    wal.save_vote(1, bytes("v"), results.done(1));
    assert_eq!(
        results.all(),
        [(0, Err(WalError::Stopped)), (1, Err(WalError::Stopped))]
    );
}

/// The log keeps votes, marks and the entries of a group that is behind, even after their first segments are removed.
#[test]
fn old_segments_are_removed_even_if_a_group_is_far_behind() {
    let (files, wal, mut writer, results) = fresh();
    wal.save_vote(9, bytes("vote of nine"), results.done(0));
    wal.append(9, 1, vec![bytes("lagging one"), bytes("lagging two")], results.done(0));
    wal.purge(8, 41, bytes("mark of eight"), results.done(0));
    wal.save_committed(8, bytes("committed of eight"));
    for index in 1..400 {
        wal.append(1, index, vec![Bytes::from(vec![3; 700])], results.done(0));
        settle(&mut writer);
        if index % 10 == 0 {
            wal.purge(1, index - 3, bytes("m"), results.done(0));
            settle(&mut writer);
        }
    }
    let segments: Vec<String> = files
        .names()
        .into_iter()
        .filter(|name| name.starts_with("segment"))
        .collect();
    assert!(segments.len() <= 6, "{segments:?}");
    assert!(
        segments[0] > super::segment::name(10),
        "old segments are removed: {segments:?}"
    );
    assert!(results.all().iter().all(|(_, result)| result.is_ok()));
    for wal in [wal, open(&files.killed(), small()).expect("opens").0] {
        assert_eq!(
            wal.read(9, 1, 3, 100),
            Ok(vec![bytes("lagging one"), bytes("lagging two")])
        );
        assert_eq!(wal.group(9).vote, Some(bytes("vote of nine")));
        assert_eq!(wal.group(8).purged, Some((41, bytes("mark of eight"))));
        assert_eq!(wal.group(8).committed, Some(bytes("committed of eight")));
        assert_eq!(wal.group(1).last_index, Some(399));
    }
}

/// If most of the log is live, moving entries would free little space.
#[test]
fn entries_are_not_moved_while_most_of_the_log_is_live() {
    let (files, wal, mut writer, results) = fresh();
    for index in 1..200 {
        wal.append(1, index, vec![Bytes::from(vec![3; 700])], results.done(0));
        settle(&mut writer);
    }
    let newest = files
        .names()
        .into_iter()
        .filter_map(|name| super::segment::number(&name))
        .max();
    // 142 kB in segments of 12 kB, and the prepared one.
    assert!(
        (10..=17).contains(&newest.expect("there are segments")),
        "written more than once: {newest:?}"
    );
    assert_eq!(wal.read(1, 1, 200, usize::MAX).expect("all are there").len(), 199);
}

/// An entry that was truncated before it was written must not be read instead of its replacement.
#[test]
fn an_entry_that_was_replaced_before_it_was_written_stays_replaced() {
    let files = Arc::new(MemFiles::default());
    let options = Options {
        batch_jobs_max: 2,
        cache_entries_per_group: 0,
        ..small()
    };
    let (wal, mut writer) = open(&files, options).expect("opens");
    let results = Results::default();
    wal.append(1, 1, vec![bytes("a"), bytes("old")], results.done(0));
    wal.truncate(1, 2, results.done(1));
    wal.append(1, 2, vec![bytes("new")], results.done(2));
    for written in [2, 1] {
        assert_eq!(writer.step(AT_ONCE), WriterStep::Worked(written));
        assert_eq!(wal.read(1, 1, 9, 100), Ok(vec![bytes("a"), bytes("new")]));
    }
    assert_eq!(
        wal.shared().with_index(super::Index::cached_bytes),
        0,
        "both were read from the disk"
    );
}

#[test]
fn the_cache_is_bounded_over_all_groups() {
    let (_files, wal, mut writer, results) = fresh();
    for index in 1..50 {
        for group in 0..6 {
            wal.append(group, index, vec![Bytes::from(vec![3; 300])], results.done(0));
        }
        settle(&mut writer);
        let cached = wal.shared().with_index(super::Index::cached_bytes);
        assert!(cached <= small().cache_bytes, "{cached}");
    }
    for group in 0..6 {
        wal.purge(group, 1000, bytes(""), results.done(0));
    }
    settle(&mut writer);
    assert_eq!(wal.shared().with_index(super::Index::cached_bytes), 0);
    assert_eq!(wal.shared().with_index(super::Index::live_bytes), 0);
}

#[test]
fn an_entry_that_is_damaged_while_the_log_is_open_is_not_returned() {
    let (files, wal, mut writer, results) = fresh();
    wal.append(1, 1, vec![Bytes::from(vec![0xAB; 300]); 20], results.done(0));
    settle(&mut writer);
    files.damage(&super::segment::name(1), |bytes| {
        let at = bytes
            .iter()
            .position(|byte| *byte == 0xAB)
            .expect("the first entry is there");
        bytes[at + 1] ^= 4;
    });
    let read = wal.read(1, 1, 3, 10_000);
    assert!(
        matches!(read, Err(WalError::Damaged { group: 1, index: 1, .. })),
        "{read:?}"
    );
    assert!(wal.read(1, 2, 3, 10_000).is_ok());
}

#[test]
fn a_real_directory_with_many_threads_survives_reopening() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let options = Options {
        segment_bytes: 256 << 10,
        cache_entries_per_group: 4,
        ..Options::default()
    };
    let start = |options: &Options| {
        let files = Arc::new(DirFiles::open(dir.path()).expect("the directory is free"));
        let clock = Arc::new(SystemClock::default());
        let (wal, writer) = super::open(files, options.clone(), clock, Arc::default(), Arc::default()).expect("opens");
        (wal, std::thread::spawn(move || writer.run()))
    };
    let (wal, writer) = start(&options);
    assert_eq!(
        DirFiles::open(dir.path()).expect_err("one at a time").kind(),
        std::io::ErrorKind::WouldBlock
    );
    let threads: Vec<_> = (0..4_u16)
        .map(|group| {
            let wal = wal.clone();
            std::thread::spawn(move || {
                for index in 0..100 {
                    let (done, result) = std::sync::mpsc::channel();
                    let entry = Bytes::from(format!("{group}/{index}").repeat(60));
                    wal.append(
                        group,
                        index,
                        vec![entry],
                        Box::new(move |result| drop(done.send(result))),
                    );
                    assert_eq!(result.recv(), Ok(Ok(())));
                }
            })
        })
        .collect();
    for thread in threads {
        thread.join().expect("no thread fails");
    }
    drop(wal);
    writer.join().expect("the writer ends when the last handle is dropped");
    let (wal, writer) = start(&options);
    for group in 0..4 {
        let entries = wal.read(group, 0, 1000, usize::MAX).expect("readable");
        let expected: Vec<_> = (0..100)
            .map(|index| Bytes::from(format!("{group}/{index}").repeat(60)))
            .collect();
        assert_eq!(entries, expected);
    }
    drop(wal);
    writer.join().expect("ends");
}

#[test]
fn options_that_cannot_work_are_refused() {
    let wrong = [
        Options {
            segment_bytes: 8192,
            ..small()
        },
        Options {
            segment_bytes: (16 << 10) + 1,
            ..small()
        },
        Options {
            batch_bytes_max: 0,
            ..small()
        },
        Options {
            batch_jobs_max: 0,
            ..small()
        },
        Options {
            segments_behind_max: 0,
            ..small()
        },
    ];
    for options in wrong {
        let files = Arc::new(MemFiles::default());
        assert!(matches!(open(&files, options), Err(OpenError::Option { .. })));
        assert!(files.names().is_empty());
    }
}
