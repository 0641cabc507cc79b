//! Sends one write for each of many runs.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use tokio::sync::Mutex;

use crate::ApiState;
use crate::http::ApiError;
use crate::http::call::write;
use crate::v1::writes::{bind_key_to_request, error_wording};
use xcron_core::intent::{Condition, Intent};
use xcron_types::id::{FireId, TaskId};

/// The number of concurrent writes, so that targets and groups get the runs gradually.
pub(super) const AT_ONCE: usize = 32;

/// A redrive, or a resolve, of any number of runs.
pub(super) struct RunWrites {
    /// The time limit of each write.
    pub(super) timeout: Option<Duration>,
    /// The idempotency key from which each run's own key is derived.
    pub(super) key: Option<u128>,
    /// With a note, the runs are resolved. Without one, they are redriven.
    pub(super) note: Option<String>,
}

impl RunWrites {
    /// The idempotency key that the task records for the write of this run.
    pub(super) fn idempotency_key_for(&self, run: FireId) -> Option<u128> {
        let name = if self.note.is_some() { "resolve" } else { "redrive" };
        bind_key_to_request(self.key, name, Condition::None, run.to_string().as_bytes())
    }

    /// Retries each of the runs. If `self.note` is set, resolves them instead, which closes their failures without
    /// running them again. Returns one result for each run, in the same order.
    pub(super) async fn send(&self, api: &ApiState, runs: Vec<(TaskId, FireId)>) -> Vec<Result<(), ApiError>> {
        let wording = error_wording(if self.note.is_some() { "resolved" } else { "redriven" });

        // Write only one run of each task at a time. A task may record which periods (such as days) it has processed.
        // Concurrent writes to that record would conflict, and have to be repeated.
        let task_locks: BTreeMap<_, _> = runs.iter().map(|(task, _)| (task.key(), Mutex::new(()))).collect();

        let writes = runs.into_iter().map(async |(task, run)| {
            let intent = match &self.note {
                Some(note) => Intent::Resolve(run, note.clone()),
                None => Intent::Redrive(run),
            };
            let _task_guard = task_locks[&task.key()].lock().await;
            write(api, self.timeout, self.idempotency_key_for(run), task, intent, &wording)
                .await
                .map(drop)
        });
        stream::iter(writes).buffered(AT_ONCE).collect().await
    }
}
