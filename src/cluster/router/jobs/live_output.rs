//! The latest output of the running jobs whose tasks this node leads.
//!
//! The output is kept in memory only, because a talkative job would otherwise add hundreds of megabytes a day to the
//! Raft log and to backups. Jobs send their output again every few seconds, so a new leader soon has it too.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use xcron_core::op::Op;
use xcron_core::op::tracking::TrackingOp;
use xcron_core::task::tracking::Execution;
use xcron_core::task::{FireKey, LongJob};
use xcron_types::id::TaskKey;
use xcron_types::limits::LIVE_OUTPUT_BYTES_MAX;

/// The bytes that an entry is charged besides its text, so that short texts are bounded too.
const ENTRY_BYTES: usize = 512;

/// One update of a job's output. Sent between nodes, so the format is frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::router) struct LiveText {
    pub(super) output: String,
    pub(super) lines: Option<u64>,
    pub(super) received_ms: u64,
}

/// The output of running jobs, bounded for the whole node. When it is full, the namespace that holds the most bytes
/// loses the text that it has not updated for the longest time.
#[derive(Default)]
pub struct LiveOutputs(Mutex<Texts>);

/// The last member is `None` for a running job. For a job that works on after its end, it is the job's last attempt,
/// because a rerun may be running beside it.
type RunKey = (TaskKey, FireKey, Option<u16>);

#[derive(Default)]
struct Texts {
    entries: BTreeMap<RunKey, Entry>,
    namespaces: BTreeMap<String, NamespaceUsage>,
    bytes: usize,
    last_sequence_number: u64,
}

struct Entry {
    namespace: String,
    /// Rises with each write, so the lowest number marks the least recently updated entry.
    sequence_number: u64,
    /// When the job began. A rerun is another job of the same run, and must not show this job's text.
    accepted_ms: u64,
    text: LiveText,
}

#[derive(Default)]
struct NamespaceUsage {
    bytes: usize,
    by_sequence_number: BTreeMap<u64, RunKey>,
}

impl LiveOutputs {
    /// Replaces a running job's output, and evicts stored output until the node is within its memory limit.
    pub(super) fn put(&self, namespace: &str, task: TaskKey, job: &LongJob, text: LiveText) {
        self.store(namespace, (task, job.fire, None), job.accepted_ms, text);
    }

    /// Like [`Self::put`], for a job that is stopping, or has resumed after a lost heartbeat. Only eviction frees its
    /// text.
    pub(super) fn put_late(&self, namespace: &str, task: TaskKey, execution: &Execution, text: LiveText) {
        let accepted_ms = 0;
        self.store(namespace, late_key(task, execution), accepted_ms, text);
    }

    fn store(&self, namespace: &str, run_key: RunKey, accepted_ms: u64, text: LiveText) {
        let mut texts = self.0.lock();
        // Number the writes, so that eviction can find a namespace's least recently updated output.
        texts.last_sequence_number += 1;
        let entry = Entry {
            namespace: namespace.to_owned(),
            sequence_number: texts.last_sequence_number,
            // The job's start time tells it apart from a rerun, which has the same `run_key`.
            accepted_ms,
            text,
        };
        texts.insert(run_key, entry);

        while texts.bytes > LIVE_OUTPUT_BYTES_MAX
            && let Some(run) = texts.next_to_evict()
        {
            texts.remove(run);
        }
    }

    pub(super) fn get(&self, task: TaskKey, job: &LongJob) -> Option<LiveText> {
        let texts = self.0.lock();
        let entry = texts.entries.get(&(task, job.fire, None))?;
        (entry.accepted_ms == job.accepted_ms).then(|| entry.text.clone())
    }

    pub(super) fn get_late(&self, task: TaskKey, execution: &Execution) -> Option<LiveText> {
        let texts = self.0.lock();
        Some(texts.entries.get(&late_key(task, execution))?.text.clone())
    }

    /// The operation that stores the output of a job that is about to be ended without a final report.
    pub fn save_op(&self, task: TaskKey, job: &LongJob) -> Option<Op<'static>> {
        let text = self.get(task, job)?;
        let op = TrackingOp::SaveOutput {
            key: task,
            fire: job.fire,
            at_ms: text.received_ms,
            output: text.output,
        };
        Some(Op::Tracking(Box::new(op)))
    }

    /// Frees the output of a job that has ended. The text of a job that ends unnoticed, for example under another
    /// leader, cannot be read any more, and is evicted when its memory is needed.
    pub fn forget(&self, task: TaskKey, fire: FireKey) {
        self.0.lock().remove((task, fire, None));
    }
}

fn late_key(task: TaskKey, execution: &Execution) -> RunKey {
    (task, execution.fire, Some(execution.last_attempt()))
}

impl Entry {
    fn bytes(&self) -> usize {
        ENTRY_BYTES + self.text.output.capacity()
    }
}

impl Texts {
    fn insert(&mut self, run: RunKey, entry: Entry) {
        self.remove(run);

        let usage = self.namespaces.entry(entry.namespace.clone()).or_default();
        usage.bytes += entry.bytes();
        usage.by_sequence_number.insert(entry.sequence_number, run);

        self.bytes += entry.bytes();
        self.entries.insert(run, entry);
    }

    fn remove(&mut self, run: RunKey) {
        let Some(entry) = self.entries.remove(&run) else {
            return;
        };
        self.bytes -= entry.bytes();

        if let Some(usage) = self.namespaces.get_mut(&entry.namespace) {
            usage.bytes -= entry.bytes();
            usage.by_sequence_number.remove(&entry.sequence_number);
            if usage.by_sequence_number.is_empty() {
                self.namespaces.remove(&entry.namespace);
            }
        }
    }

    fn next_to_evict(&self) -> Option<RunKey> {
        let largest = self.namespaces.values().max_by_key(|usage| usage.bytes)?;
        largest.by_sequence_number.values().next().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use xcron_core::features::runs::testing::TERMS;

    const TASK: TaskKey = TaskKey([1; 16]);

    fn job(due_ms: u64) -> LongJob {
        LongJob {
            fire: FireKey::scheduled(due_ms),
            revision: 1,
            terms: TERMS,
            accepted_ms: due_ms,
            heard_ms: None,
            progress: None,
            message: String::new(),
        }
    }

    fn text() -> LiveText {
        LiveText {
            output: "x".repeat(16 << 10),
            lines: None,
            received_ms: 0,
        }
    }

    #[test]
    fn a_namespace_that_fills_the_memory_evicts_only_its_own_oldest_text() {
        let outputs = LiveOutputs::default();
        outputs.put("quiet", TASK, &job(0), text());
        for due_ms in 1..=3_000 {
            outputs.put("loud", TASK, &job(due_ms), text());
        }

        let is_kept = |due_ms| outputs.get(TASK, &job(due_ms)).is_some();
        assert_eq!([0, 1, 3_000].map(is_kept), [true, false, true]);
        assert!(outputs.0.lock().bytes <= LIVE_OUTPUT_BYTES_MAX);
    }

    #[test]
    fn a_rerun_does_not_show_the_text_of_the_failed_job() {
        let outputs = LiveOutputs::default();
        outputs.put("a", TASK, &job(1), text());
        let rerun = LongJob {
            accepted_ms: 2,
            ..job(1)
        };
        assert_eq!(outputs.get(TASK, &rerun), None);
    }

    #[test]
    fn an_ended_job_leaves_nothing_behind() {
        let outputs = LiveOutputs::default();
        outputs.put("a", TASK, &job(1), text());
        outputs.put("a", TASK, &job(1), text());
        outputs.forget(TASK, job(1).fire);

        let texts = outputs.0.lock();
        assert_eq!((texts.bytes, texts.entries.len(), texts.namespaces.len()), (0, 0, 0));
    }
}
