//! Work that goes on after its request was answered: pausing, resuming, deleting or firing all tasks that match a filter.
//!
//! An operation lives on the node that accepted it, and ends with it. What it has done stays done. `v1/bulk.rs` starts
//! operations, `v1/operations.rs` shows and cancels them.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;
use uuid::Uuid;

use xcron_core::share::has_room;
use xcron_types::id::Namespace;
use xcron_types::limits::{
    OPERATION_FILTER_BYTES, OPERATIONS_KEPT, OPERATIONS_KEPT_IN_ALL, OPERATIONS_RUNNING_IN_ALL_MAX,
};

/// Errors of single tasks that an operation shows.
const ERRORS_SHOWN: usize = 10;

/// The operations of this node.
#[derive(Debug, Default)]
pub struct Operations(Mutex<BTreeMap<Uuid, Arc<Operation>>>);

/// One operation.
#[derive(Debug)]
pub(crate) struct Operation {
    pub(crate) id: Uuid,
    pub(crate) action: &'static str,
    /// The namespace of its tasks.
    pub(crate) namespace: Namespace,
    /// The filter as the client wrote it.
    pub(crate) filter: String,
    pub(crate) started_ms: u64,
    progress: Mutex<Progress>,
    cancel: watch::Sender<bool>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Status {
    #[default]
    Running,
    /// Every matching task was reached.
    Done,
    Cancelled,
    /// It gave up before the end.
    Failed,
}

/// How far an operation is.
#[derive(Clone, Debug, Default)]
pub(crate) struct Progress {
    pub(crate) status: Status,
    /// Tasks to which the action was done.
    pub(crate) done: u64,
    /// Tasks to which it was not done.
    pub(crate) refused: u64,
    /// The first of them.
    pub(crate) errors: Vec<TaskError>,
    pub(crate) ended_ms: Option<u64>,
    /// Why it gave up.
    pub(crate) reason: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TaskError {
    pub(crate) id: String,
    pub(crate) code: String,
    pub(crate) detail: String,
}

/// So many operations run already.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TooMany {
    #[error(
        "{0} operations of this namespace run on this node already, which is its share: wait for one, or cancel one"
    )]
    Own(usize),
    #[error(
        "{OPERATIONS_RUNNING_IN_ALL_MAX} operations of other namespaces run on this node already: try later, or another node"
    )]
    Others,
}

impl Operations {
    /// Enters a new operation. Old ones that have ended are forgotten.
    pub(crate) fn begin(
        &self,
        id: Uuid,
        action: &'static str,
        (namespace, filter): (Namespace, String),
        started_ms: u64,
    ) -> Result<Arc<Operation>, TooMany> {
        let mut all = self.0.lock();
        let running = || all.values().filter(|operation| operation.is_running());
        let own = running().filter(|operation| operation.namespace == namespace).count();
        if !has_room(own, running().count(), OPERATIONS_RUNNING_IN_ALL_MAX) {
            return Err(if own > 0 { TooMany::Own(own) } else { TooMany::Others });
        }
        let operation = Arc::new(Operation {
            id,
            action,
            namespace,
            filter,
            started_ms,
            progress: Mutex::default(),
            cancel: watch::Sender::new(false),
        });
        all.insert(id, operation.clone());
        while let Some(surplus) = surplus(&all) {
            all.remove(&surplus);
        }
        Ok(operation)
    }

    /// An operation on the tasks of this namespace.
    pub(crate) fn get(&self, id: Uuid, namespace: &Namespace) -> Option<Arc<Operation>> {
        self.0
            .lock()
            .get(&id)
            .filter(|found| found.namespace == *namespace)
            .cloned()
    }

    /// All operations on the tasks of this namespace, the newest first.
    pub(crate) fn all(&self, namespace: &Namespace) -> Vec<Arc<Operation>> {
        let mut all: Vec<_> = self.0.lock().values().cloned().collect();
        all.retain(|found| found.namespace == *namespace);
        all.sort_by_key(|operation| Reverse(operation.started_ms));
        all
    }
}

/// The ended operation to forget, if too many are kept: the oldest of the namespace that has the most.
fn surplus(all: &BTreeMap<Uuid, Arc<Operation>>) -> Option<Uuid> {
    let mut places: BTreeMap<&Namespace, usize> = BTreeMap::new();
    for operation in all.values() {
        *places.entry(&operation.namespace).or_default() +=
            operation.filter.len().div_ceil(OPERATION_FILTER_BYTES).max(1);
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

impl Operation {
    pub(crate) fn progress(&self) -> Progress {
        self.progress.lock().clone()
    }

    fn is_running(&self) -> bool {
        self.progress.lock().status == Status::Running
    }

    /// Asks the operation to end.
    pub(crate) fn cancel(&self) {
        self.cancel.send_replace(true);
    }

    /// Completes when the operation was asked to end.
    pub(crate) async fn cancelled(&self) {
        let mut cancel = self.cancel.subscribe();
        // The sender is part of the operation, so it is there.
        drop(cancel.wait_for(|is_cancelled| *is_cancelled).await);
    }

    pub(crate) fn add(&self, done: u64, refused: impl IntoIterator<Item = TaskError>) {
        let mut progress = self.progress.lock();
        progress.done += done;
        for error in refused {
            progress.refused += 1;
            if progress.errors.len() < ERRORS_SHOWN {
                progress.errors.push(error);
            }
        }
    }

    pub(crate) fn end(&self, status: Status, reason: Option<String>, now_ms: u64) {
        let mut progress = self.progress.lock();
        progress.status = status;
        progress.reason = reason;
        progress.ended_ms = Some(now_ms);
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
    fn begin_in(operations: &Operations, namespace: &str, filter_bytes: usize) -> Result<Arc<Operation>, TooMany> {
        let at_ms = operations
            .0
            .lock()
            .values()
            .map(|old| old.started_ms + 1)
            .max()
            .unwrap_or(0);
        operations.begin(
            Uuid::from_u128(at_ms.into()),
            "pause",
            (name(namespace), " ".repeat(filter_bytes)),
            at_ms,
        )
    }

    fn run(operations: &Operations, namespace: &str, filter_bytes: usize, count: usize) {
        for _ in 0..count {
            let operation = begin_in(operations, namespace, filter_bytes).expect("none runs");
            operation.end(Status::Done, None, 0);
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
                "pause",
                (Namespace::default(), "{}".to_owned()),
                at_ms,
            )
        };
        for number in 0..u128::try_from(OPERATIONS_KEPT).expect("small") + 2 {
            let operation = begin(number).expect("none runs");
            operation.end(Status::Done, None, 0);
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
