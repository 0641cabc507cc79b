//! The bulk operations of this node: work that continues after its response.
//!
//! An operation exists only on the node that accepted it, and ends with that node's process. Its changes are not undone.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;
use uuid::Uuid;

use xcron_core::share::has_room;
use xcron_types::id::Namespace;
use xcron_types::json::{RawJson, Timestamp};
use xcron_types::limits::{
    OPERATION_FILTER_BYTES, OPERATIONS_KEPT, OPERATIONS_KEPT_IN_ALL, OPERATIONS_RUNNING_IN_ALL_MAX,
};
use xcron_types::operations::{BulkAction, Operation, OperationError, OperationStatus};

/// The number of errors that an operation keeps.
const ERRORS_SHOWN: usize = 10;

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
    cancel: watch::Sender<bool>,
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
    /// Enters a new operation. Old ones that have ended are forgotten.
    pub(crate) fn begin(
        &self,
        id: Uuid,
        action: BulkAction,
        namespace: Namespace,
        filter: RawJson,
        started_ms: u64,
    ) -> Result<Arc<Job>, TooMany> {
        let mut all = self.0.lock();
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
            cancel: watch::Sender::new(false),
        });
        all.insert(id, operation.clone());
        while let Some(surplus) = surplus(&all) {
            all.remove(&surplus);
        }
        Ok(operation)
    }

    /// An operation on the tasks of this namespace.
    pub(crate) fn get(&self, id: Uuid, namespace: &Namespace) -> Option<Arc<Job>> {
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

    /// What a bulk update has left out or removed so far.
    pub(crate) fn notes(&self) -> Vec<String> {
        self.notes.lock().clone()
    }

    pub(crate) fn set_notes(&self, notes: Vec<String>) {
        *self.notes.lock() = notes;
    }

    fn is_running(&self) -> bool {
        self.progress.lock().status == OperationStatus::Running
    }

    /// Requests that the operation ends.
    pub(crate) fn cancel(&self) {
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
            if progress.errors.len() < ERRORS_SHOWN {
                progress.errors.push(error);
            }
        }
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

    /// Begins an operation that is newer than all others.
    fn begin_in(operations: &Operations, namespace: &str, filter_bytes: usize) -> Result<Arc<Job>, TooMany> {
        let at_ms = operations
            .0
            .lock()
            .values()
            .map(|old| old.started_ms + 1)
            .max()
            .unwrap_or(0);
        operations.begin(
            Uuid::from_u128(at_ms.into()),
            BulkAction::Pause,
            name(namespace),
            "1".repeat(filter_bytes).parse().expect("a number"),
            at_ms,
        )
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
            operations.begin(
                Uuid::from_u128(number),
                BulkAction::Pause,
                Namespace::default(),
                "{}".parse().expect("JSON"),
                at_ms,
            )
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
