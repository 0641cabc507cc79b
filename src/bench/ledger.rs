//! What was sent and what was received, for each task, in 12 bytes.
//!
//! The load records each create and its answer. The thread of the sink records each callback. The report reads the sums.
//! Counts are exact for any number of tasks, times are kept in histograms. No I/O and no clock here.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicU8, AtomicU16, AtomicU32, Ordering};

use hdrhistogram::Histogram;
use parking_lot::Mutex;

use crate::callback::ReceivedCallback;
use crate::units::new_histogram;

/// The answer to a create, as the client knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum CreateAnswer {
    /// Not sent, not answered yet, or lost: the task may exist.
    Unknown = 0,
    /// Code 0: a callback is expected.
    Acked = 1,
    /// The task was not stored: a callback would be an error.
    Refused = 2,
}

/// The record of one task.
#[derive(Debug, Default)]
struct Task {
    /// Due time in Unix seconds. 0: never sent.
    due_s: AtomicU32,
    /// The milliseconds after that second.
    due_part_ms: AtomicU16,
    /// Hash of the fire id of the first callback.
    fire: AtomicU32,
    answer: AtomicU8,
    /// Number of callbacks, saturating.
    calls: AtomicU8,
}

/// The callbacks of the tasks that are due in one second.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Burst {
    /// Tasks with a callback.
    pub tasks: u64,
    /// Time of the first callback, in microseconds since the epoch.
    pub first_us: u64,
    /// Time of the last callback, in microseconds since the epoch.
    pub last_us: u64,
}

/// Sums over all callbacks.
#[derive(Debug, Clone)]
pub struct Arrivals {
    /// Lateness of the first callback of each task, in microseconds. 0 if it was early.
    pub lateness_us: Histogram<u64>,
    /// Key: due time in Unix seconds.
    pub bursts: BTreeMap<u32, Burst>,
    /// Callbacks before their due time.
    pub early: u64,
    /// The largest earliness, in microseconds.
    pub earliest_us: u64,
    /// Callbacks after the first one of their task.
    pub repeated: u64,
    /// Repeated callbacks with another fire id: not a retry, but a second fire.
    pub refired: u64,
    /// Tasks whose first callback was not the first attempt.
    pub retried: u64,
    /// Requests that belong to no task of this run, or that have wrong headers.
    pub strange: u64,
    /// What was wrong with the first of them.
    pub strange_example: Option<String>,
}

/// Sums over all tasks at the end.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CallbackCounts {
    /// Acknowledged creates.
    pub acked: u64,
    /// Acknowledged tasks without a callback.
    pub missing: u64,
    /// Tasks with a callback whose create has an unknown result.
    pub unknown_called: u64,
    /// Tasks with a callback whose create was refused.
    pub refused_called: u64,
}

/// The records of one run. Shared by the threads of the load and of the sink.
#[derive(Debug)]
pub struct TaskLedger {
    tasks: Vec<Task>,
    called: AtomicU32,
    arrivals: Mutex<Arrivals>,
}

impl TaskLedger {
    pub fn new(tasks: u32) -> Self {
        Self {
            tasks: (0..tasks).map(|_| Task::default()).collect(),
            called: AtomicU32::new(0),
            arrivals: Mutex::new(Arrivals {
                lateness_us: new_histogram(),
                bursts: BTreeMap::new(),
                early: 0,
                earliest_us: 0,
                repeated: 0,
                refired: 0,
                retried: 0,
                strange: 0,
                strange_example: None,
            }),
        }
    }

    /// Task `index` is about to be sent with this due time.
    pub fn sent(&self, index: u32, due_ms: u64) {
        if let Some(task) = self.task(index) {
            task.due_part_ms.store((due_ms % 1_000) as u16, Ordering::Relaxed);
            task.due_s
                .store(u32::try_from(due_ms / 1_000).unwrap_or(u32::MAX), Ordering::Release);
        }
    }

    pub fn answered(&self, index: u32, answer: CreateAnswer) {
        if let Some(task) = self.task(index) {
            task.answer.store(answer as u8, Ordering::Release);
        }
    }

    /// A callback of task `index` arrived at `arrival_us`, in microseconds since the epoch. Called only by the sink's thread.
    pub fn called(&self, index: u32, callback: &ReceivedCallback<'_>, arrival_us: u64) {
        let due_s = self.task(index).map_or(0, |task| task.due_s.load(Ordering::Acquire));
        let Some(task) = self.task(index).filter(|_| due_s > 0) else {
            return self.strange(|| format!("task {index} of the URL was never sent by this run"));
        };
        let fire = callback.fire_id.map_or(0, hash);
        let calls = task.calls.load(Ordering::Relaxed);
        task.calls.store(calls.saturating_add(1), Ordering::Relaxed);
        let first = calls == 0;
        let mut arrivals = self.arrivals.lock();
        let due_us = u64::from(due_s) * 1_000_000 + u64::from(task.due_part_ms.load(Ordering::Relaxed)) * 1_000;
        if arrival_us < due_us {
            arrivals.early += 1;
            arrivals.earliest_us = arrivals.earliest_us.max(due_us - arrival_us);
        }
        if first {
            task.fire.store(fire, Ordering::Relaxed);
            arrivals.first_call(due_s, due_us, arrival_us, callback);
        } else {
            arrivals.repeated += 1;
            arrivals.refired += u64::from(task.fire.load(Ordering::Relaxed) != fire);
        }
        drop(arrivals);
        if first {
            self.called.fetch_add(1, Ordering::Release);
        }
        if let Some(why) = contradiction(callback, due_us / 1_000) {
            self.strange(|| format!("task {index}: {why}"));
        }
    }

    /// Counts a request to the sink that is not a callback of this run.
    pub fn strange(&self, why: impl FnOnce() -> String) {
        let mut arrivals = self.arrivals.lock();
        arrivals.strange += 1;
        if arrivals.strange_example.is_none() {
            arrivals.strange_example = Some(why());
        }
    }

    /// Number of tasks with a callback.
    pub(crate) fn tasks_called(&self) -> u64 {
        u64::from(self.called.load(Ordering::Acquire))
    }

    /// Sums over all tasks.
    pub fn counts(&self) -> CallbackCounts {
        let mut counts = CallbackCounts::default();
        for task in &self.tasks {
            let called = task.calls.load(Ordering::Relaxed) > 0;
            let answer = task.answer.load(Ordering::Acquire);
            if answer == CreateAnswer::Acked as u8 {
                counts.acked += 1;
                counts.missing += u64::from(!called);
            } else if answer == CreateAnswer::Refused as u8 {
                counts.refused_called += u64::from(called);
            } else {
                counts.unknown_called += u64::from(called);
            }
        }
        counts
    }

    pub fn arrivals(&self) -> Arrivals {
        self.arrivals.lock().clone()
    }

    fn task(&self, index: u32) -> Option<&Task> {
        self.tasks.get(usize::try_from(index).ok()?)
    }
}

impl Arrivals {
    fn first_call(&mut self, due_s: u32, due_us: u64, arrival_us: u64, callback: &ReceivedCallback<'_>) {
        self.lateness_us.saturating_record(arrival_us.saturating_sub(due_us));
        self.retried += u64::from(callback.attempt.is_some_and(|attempt| attempt > 1));
        let burst = self.bursts.entry(due_s).or_insert(Burst {
            tasks: 0,
            first_us: arrival_us,
            last_us: arrival_us,
        });
        burst.tasks += 1;
        burst.first_us = burst.first_us.min(arrival_us);
        burst.last_us = burst.last_us.max(arrival_us);
    }
}

/// What is wrong with the headers of a callback, if anything.
fn contradiction(callback: &ReceivedCallback<'_>, due_ms: u64) -> Option<&'static str> {
    if callback.task_id.is_none() {
        Some("no header xcron-task-id")
    } else if callback.fire_id.is_none() {
        Some("no header webhook-id")
    } else if callback.attempt.is_none_or(|attempt| attempt == 0) {
        Some("no number in header xcron-attempt")
    } else if callback.due_ms != Some(due_ms) {
        Some("header xcron-due is not the requested due time")
    } else {
        None
    }
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "any 32 bits of the hash will do: it only tells two fire ids of one task apart"
)]
fn hash(bytes: &[u8]) -> u32 {
    let mut hasher = DefaultHasher::new();
    bytes.hash(&mut hasher);
    hasher.finish() as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    const DUE_S: u64 = 1_800_000_000;
    const DUE_US: u64 = DUE_S * 1_000_000;

    fn callback(fire_id: &'static [u8]) -> ReceivedCallback<'static> {
        ReceivedCallback {
            task_id: Some(b"task"),
            fire_id: Some(fire_id),
            due_ms: Some(DUE_S * 1_000),
            attempt: Some(1),
        }
    }

    fn ledger_of_acked(tasks: u32) -> TaskLedger {
        let ledger = TaskLedger::new(tasks);
        for index in 0..tasks {
            ledger.sent(index, DUE_S * 1_000);
            ledger.answered(index, CreateAnswer::Acked);
        }
        ledger
    }

    #[test]
    fn only_acknowledged_tasks_can_be_missing() {
        let ledger = ledger_of_acked(4);
        ledger.answered(1, CreateAnswer::Refused);
        ledger.answered(2, CreateAnswer::Unknown);
        ledger.called(0, &callback(b"f"), DUE_US);
        let counts = ledger.counts();
        assert_eq!((counts.acked, counts.missing), (2, 1));
        assert_eq!((counts.unknown_called, counts.refused_called), (0, 0));
        assert_eq!(ledger.tasks_called(), 1);
    }

    #[test]
    fn callbacks_without_an_acknowledged_create_are_counted_apart() {
        let ledger = ledger_of_acked(2);
        ledger.answered(0, CreateAnswer::Refused);
        ledger.answered(1, CreateAnswer::Unknown);
        ledger.called(0, &callback(b"f"), DUE_US);
        ledger.called(1, &callback(b"g"), DUE_US);
        let counts = ledger.counts();
        assert_eq!(
            (counts.unknown_called, counts.refused_called, counts.missing),
            (1, 1, 0)
        );
    }

    #[test]
    fn one_microsecond_before_the_due_time_is_early() {
        let ledger = ledger_of_acked(2);
        ledger.called(0, &callback(b"f"), DUE_US);
        assert_eq!(ledger.arrivals().early, 0);
        ledger.called(1, &callback(b"g"), DUE_US - 1);
        let arrivals = ledger.arrivals();
        assert_eq!((arrivals.early, arrivals.earliest_us), (1, 1));
        assert_eq!(arrivals.lateness_us.max(), 0);
    }

    #[test]
    fn repeats_and_second_fires_are_counted_apart() {
        let ledger = ledger_of_acked(1);
        for fire in [b"f", b"f", b"g"] {
            ledger.called(0, &callback(fire), DUE_US + 2_000);
        }
        let arrivals = ledger.arrivals();
        assert_eq!((arrivals.repeated, arrivals.refired, arrivals.strange), (2, 1, 0));
        assert_eq!((arrivals.lateness_us.len(), ledger.tasks_called()), (1, 1));
    }

    #[test]
    fn repeats_are_counted_beyond_the_range_of_a_record() {
        let ledger = ledger_of_acked(1);
        for _ in 0..300 {
            ledger.called(0, &callback(b"f"), DUE_US);
        }
        assert_eq!((ledger.arrivals().repeated, ledger.tasks_called()), (299, 1));
    }

    #[test]
    fn bursts_keep_the_first_and_last_arrival_of_their_second() {
        let ledger = ledger_of_acked(3);
        ledger.sent(2, (DUE_S + 1) * 1_000);
        for (index, arrival_us) in [(0, DUE_US + 500), (1, DUE_US + 100), (2, DUE_US + 1_000_007)] {
            ledger.called(index, &callback(b"f"), arrival_us);
        }
        let bursts: Vec<_> = ledger.arrivals().bursts.into_values().collect();
        let burst = |tasks, first, last| Burst {
            tasks,
            first_us: DUE_US + first,
            last_us: DUE_US + last,
        };
        assert_eq!(bursts, [burst(2, 100, 500), burst(1, 1_000_007, 1_000_007)]);
    }

    #[test]
    fn wrong_headers_are_counted_and_the_first_is_shown() {
        let ledger = ledger_of_acked(2);
        ledger.called(7, &callback(b"f"), DUE_US);
        ledger.called(
            0,
            &ReceivedCallback {
                due_ms: Some(1),
                ..callback(b"f")
            },
            DUE_US,
        );
        ledger.called(
            1,
            &ReceivedCallback {
                task_id: None,
                ..callback(b"f")
            },
            DUE_US,
        );
        let arrivals = ledger.arrivals();
        assert_eq!(arrivals.strange, 3);
        assert!(arrivals.strange_example.is_some_and(|why| why.contains("task 7")));
    }

    #[test]
    fn a_first_callback_with_a_later_attempt_counts_as_retried() {
        let ledger = ledger_of_acked(1);
        let second = ReceivedCallback {
            attempt: Some(2),
            ..callback(b"f")
        };
        ledger.called(0, &second, DUE_US);
        assert_eq!(ledger.arrivals().retried, 1);
    }
}
