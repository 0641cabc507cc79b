//! The bulk operations of this node: work that continues after its response.
//!
//! An operation is kept only by the node that accepted it, and ends with that node's process. Its changes are not undone.
//! Other nodes ask for it with a [`Lookup`].

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use uuid::Uuid;

use xcron_core::share::has_room;
use xcron_types::id::Namespace;
use xcron_types::json::{RawJson, Timestamp};
use xcron_types::limits::{
    OPERATION_FILTER_BYTES, OPERATIONS_KEPT, OPERATIONS_KEPT_IN_ALL, OPERATIONS_RUNNING_IN_ALL_MAX,
};
use xcron_types::operations::{BulkAction, Operation, OperationError, OperationStatus};
use xcron_types::tasks::Fired;

/// The number of errors that an operation keeps, and of deleted tasks whose callback came first.
const TASKS_SHOWN: usize = 10;

/// The operations of this node.
#[derive(Debug, Default)]
pub struct Operations(Mutex<BTreeMap<Uuid, Arc<Job>>>);

/// A running or ended operation.
#[derive(Debug)]
pub(crate) struct Job {
    id: Uuid,
    namespace: Namespace,
    started_ms: u64,
    /// How many operations it counts as: one with a long filter takes more memory.
    weight: usize,
    progress: Mutex<Operation>,
    notes: Mutex<Vec<String>>,
    /// Whether it has given up on a task after temporary failures.
    has_given_up: AtomicBool,
    cancel: watch::Sender<bool>,
}

/// Asks a node for one of its operations. Sent between nodes as JSON.
#[derive(Serialize, Deserialize)]
pub(crate) struct Lookup {
    pub(crate) id: String,
    pub(crate) namespace: String,
    pub(crate) cancels: bool,
}

/// The response to a [`Lookup`].
#[derive(Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) operation: Operation,
    /// Whether it has ended without reaching every task. Only then does its confirmation start it again.
    pub(crate) is_interrupted: bool,
}

/// The result of [`Operations::begin`].
#[derive(Debug)]
pub(crate) enum Begun {
    New(Arc<Job>),
    /// An operation with that id is running or complete.
    Already(Arc<Job>),
}

/// Too many operations are running.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TooMany {
    #[error(
        "this namespace already has {0} operations running on this node, which is its share; wait for one to end, or cancel one"
    )]
    Own(usize),
    #[error(
        "other namespaces already have {OPERATIONS_RUNNING_IN_ALL_MAX} operations running on this node; retry later or on another node"
    )]
    Others,
}

impl Operations {
    /// Enters a new operation, in place of an interrupted one with that id. Old ones that have ended are forgotten.
    pub(crate) fn begin(
        &self,
        id: Uuid,
        action: BulkAction,
        namespace: Namespace,
        filter: RawJson,
        started_ms: u64,
    ) -> Result<Begun, TooMany> {
        let mut all = self.0.lock();
        if let Some(earlier) = all.get(&id).filter(|earlier| !earlier.is_interrupted()) {
            return Ok(Begun::Already(earlier.clone()));
        }

        let running = || all.values().filter(|operation| operation.is_running());
        let own = running().filter(|operation| operation.namespace == namespace).count();
        if !has_room(own, running().count(), OPERATIONS_RUNNING_IN_ALL_MAX) {
            return Err(if own > 0 { TooMany::Own(own) } else { TooMany::Others });
        }
        let operation = Arc::new(Job {
            id,
            namespace,
            started_ms,
            weight: filter.as_str().len().div_ceil(OPERATION_FILTER_BYTES).max(1),
            progress: Mutex::new(Operation::new(
                id.to_string(),
                action,
                filter,
                Timestamp::from_millis(started_ms),
            )),
            notes: Mutex::default(),
            has_given_up: AtomicBool::new(false),
            cancel: watch::Sender::new(false),
        });
        all.insert(id, operation.clone());
        while let Some(surplus) = surplus(&all) {
            all.remove(&surplus);
        }
        Ok(Begun::New(operation))
    }

    /// Reports an operation, and cancels it if the lookup says so.
    pub(crate) fn report(&self, lookup: &Lookup) -> Option<Report> {
        let namespace = Namespace::parse(&lookup.namespace).ok()?;
        let job = self.get(Uuid::parse_str(&lookup.id).ok()?, &namespace)?;
        if lookup.cancels {
            job.cancel();
        }

        let mut operation = job.snapshot();
        operation.notes.clone_from(&job.notes.lock());
        Some(Report {
            operation,
            is_interrupted: job.is_interrupted(),
        })
    }

    /// An operation on the tasks of this namespace.
    fn get(&self, id: Uuid, namespace: &Namespace) -> Option<Arc<Job>> {
        self.0
            .lock()
            .get(&id)
            .filter(|found| found.namespace == *namespace)
            .cloned()
    }

    /// All operations on the tasks of this namespace, the newest first.
    pub(crate) fn all(&self, namespace: &Namespace) -> Vec<Arc<Job>> {
        let mut all: Vec<_> = self.0.lock().values().cloned().collect();
        all.retain(|found| found.namespace == *namespace);
        all.sort_by_key(|operation| Reverse(operation.started_ms));
        all
    }
}

/// The ended operation to forget, if too many are kept: the oldest of the namespace that has the most.
fn surplus(all: &BTreeMap<Uuid, Arc<Job>>) -> Option<Uuid> {
    let mut places: BTreeMap<&Namespace, usize> = BTreeMap::new();
    for operation in all.values() {
        *places.entry(&operation.namespace).or_default() += operation.weight;
    }
    let is_full = places.values().sum::<usize>() > OPERATIONS_KEPT_IN_ALL;
    let ended = all.values().filter(|operation| !operation.is_running());
    let ended = ended.map(|operation| {
        (
            places[&operation.namespace],
            Reverse(operation.started_ms),
            operation.id,
        )
    });
    let (held, _, id) = ended.max()?;
    (is_full || held > OPERATIONS_KEPT).then_some(id)
}

impl Job {
    pub(crate) fn snapshot(&self) -> Operation {
        self.progress.lock().clone()
    }

    /// Records what the operation has left out or removed so far.
    pub(crate) fn set_notes(&self, notes: Vec<String>) {
        *self.notes.lock() = notes;
    }

    fn is_running(&self) -> bool {
        self.progress.lock().status == OperationStatus::Running
    }

    fn is_interrupted(&self) -> bool {
        match self.progress.lock().status {
            OperationStatus::Running => false,
            OperationStatus::Done => self.has_given_up.load(Ordering::Relaxed),
            _ => true,
        }
    }

    /// Requests that the operation ends.
    fn cancel(&self) {
        self.cancel.send_replace(true);
    }

    /// Completes when the operation is cancelled.
    pub(crate) async fn cancelled(&self) {
        let mut cancel = self.cancel.subscribe();
        // The sender is part of the operation, so it is there.
        drop(cancel.wait_for(|is_cancelled| *is_cancelled).await);
    }

    pub(crate) fn add(&self, done: u64, refused: impl IntoIterator<Item = OperationError>) {
        let mut progress = self.progress.lock();
        progress.done += done;
        for error in refused {
            progress.refused += 1;
            if progress.errors.len() < TASKS_SHOWN {
                progress.errors.push(error);
            }
        }
    }

    pub(crate) fn add_unchanged(&self) {
        let mut progress = self.progress.lock();
        progress.done += 1;
        progress.unchanged += 1;
    }

    /// Counts a deleted one-shot, unless its callback was certainly not sent.
    pub(crate) fn add_fired(&self, id: &str, fired: Option<Fired>) {
        if fired == Some(Fired::No) {
            return;
        }

        let mut progress = self.progress.lock();
        let tasks = progress.fired.get_or_insert_default();
        if fired == Some(Fired::Yes) {
            tasks.yes += 1;
        } else {
            tasks.maybe += 1;
        }
        if tasks.samples.len() < TASKS_SHOWN {
            tasks.samples.push(id.to_owned());
        }
    }

    pub(crate) fn note_giving_up(&self) {
        self.has_given_up.store(true, Ordering::Relaxed);
    }

    pub(crate) fn end(&self, status: OperationStatus, reason: Option<String>, now_ms: u64) {
        let mut progress = self.progress.lock();
        progress.status = status;
        progress.reason = reason;
        progress.ended_at = Some(Timestamp::from_millis(now_ms));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use xcron_types::limits::OPERATIONS_RUNNING_MAX;

    fn name(text: &str) -> Namespace {
        Namespace::parse(text).expect("a name")
    }

    fn new_job(begun: Begun) -> Arc<Job> {
        match begun {
            Begun::New(job) => job,
            Begun::Already(job) => panic!("{job:?} exists"),
        }
    }

    #[test]
    fn an_operation_begins_again_only_if_it_was_interrupted() {
        for (status, begins_again) in [
            (OperationStatus::Running, false),
            (OperationStatus::Done, false),
            (OperationStatus::Failed, true),
        ] {
            let operations = Operations::default();
            let begin = || operations.begin(Uuid::nil(), BulkAction::Run, name("a"), "{}".parse().expect("JSON"), 0);
            new_job(begin().expect("none runs")).end(status, None, 0);
            assert_eq!(matches!(begin(), Ok(Begun::New(_))), begins_again, "{status}");
        }
    }

    /// Begins an operation that is newer than all others.
    fn begin_in(operations: &Operations, namespace: &str, filter_bytes: usize) -> Result<Arc<Job>, TooMany> {
        let at_ms = operations
            .0
            .lock()
            .values()
            .map(|old| old.started_ms + 1)
            .max()
            .unwrap_or(0);
        operations
            .begin(
                Uuid::from_u128(at_ms.into()),
                BulkAction::Pause,
                name(namespace),
                "1".repeat(filter_bytes).parse().expect("a number"),
                at_ms,
            )
            .map(new_job)
    }

    fn run(operations: &Operations, namespace: &str, filter_bytes: usize, count: usize) {
        for _ in 0..count {
            let operation = begin_in(operations, namespace, filter_bytes).expect("none runs");
            operation.end(OperationStatus::Done, None, 0);
        }
    }

    #[test]
    fn a_namespace_that_runs_its_share_leaves_room_for_others() {
        let operations = Operations::default();
        let begun = |namespace: &str| (0..80).filter(|_| begin_in(&operations, namespace, 2).is_ok()).count();
        assert_eq!([begun("a"), begun("b")], [OPERATIONS_RUNNING_MAX, 6]);
        let rest: usize = (0..40).map(|number| begun(&number.to_string())).sum();
        assert_eq!(OPERATIONS_RUNNING_MAX + 6 + rest, OPERATIONS_RUNNING_IN_ALL_MAX);
        assert_eq!(begin_in(&operations, "last", 2).err(), Some(TooMany::Others));
    }

    #[test]
    fn those_who_have_the_most_operations_lose_the_oldest() {
        let operations = Operations::default();
        run(&operations, "quiet", 2, 3);
        for number in 0..11 {
            run(&operations, &number.to_string(), 2, OPERATIONS_KEPT + 1);
        }
        assert_eq!(operations.all(&name("quiet")).len(), 3);
        assert_eq!(operations.0.lock().len(), OPERATIONS_KEPT_IN_ALL);
    }

    #[test]
    fn an_operation_with_a_long_filter_counts_as_several() {
        for (times, more, kept) in [(1, 0, 100), (1, 1, 50), (10, 0, 10)] {
            let operations = Operations::default();
            run(
                &operations,
                "a",
                times * OPERATION_FILTER_BYTES + more,
                OPERATIONS_KEPT + 1,
            );
            assert_eq!(operations.all(&name("a")).len(), kept);
        }
    }

    #[test]
    fn few_run_and_the_oldest_that_has_ended_is_forgotten() {
        let (operations, own) = (Operations::default(), Namespace::default());
        let begin = |number: u128| {
            let at_ms = u64::try_from(number).expect("small");
            operations
                .begin(
                    Uuid::from_u128(number),
                    BulkAction::Pause,
                    Namespace::default(),
                    "{}".parse().expect("JSON"),
                    at_ms,
                )
                .map(new_job)
        };
        for number in 0..u128::try_from(OPERATIONS_KEPT).expect("small") + 2 {
            let operation = begin(number).expect("none runs");
            operation.end(OperationStatus::Done, None, 0);
        }
        assert_eq!(operations.all(&own).len(), OPERATIONS_KEPT);
        let get = |number| operations.get(Uuid::from_u128(number), &own);
        assert!(get(1).is_none() && get(2).is_some());
        let other = Namespace::parse("other").expect("a name");
        assert!(operations.get(Uuid::from_u128(2), &other).is_none() && operations.all(&other).is_empty());
        for number in 1_000..1_000 + u128::try_from(OPERATIONS_RUNNING_MAX).expect("small") {
            assert!(begin(number).is_ok());
        }
        assert_eq!(begin(2_000).err(), Some(TooMany::Own(OPERATIONS_RUNNING_MAX)));
        assert_eq!(
            operations.all(&own)[0].id,
            Uuid::from_u128(999 + OPERATIONS_RUNNING_MAX as u128)
        );
    }
}
