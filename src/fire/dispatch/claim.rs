//! The claim of an at-most-once run, which the HTTP client makes once it has a connection for the run.

use std::fmt;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;

use crate::dispatch::loaded_task::LoadedTask;
use crate::dispatch::{Dispatcher, Queued};
use xcron_cluster::raft::Group;
use xcron_core::due::DueAttempt;
use xcron_outbound::deliver::PendingClaim;

pub(super) struct RunClaim {
    dispatcher: Dispatcher,
    group: Group,
    run: Queued,
    revision: u32,
    attempt: DueAttempt,
    /// Whether the log has accepted the claim. Empty until it was proposed.
    is_accepted: OnceLock<bool>,
}

impl RunClaim {
    pub(super) fn new(
        dispatcher: &Dispatcher,
        group: &Group,
        run: Queued,
        (task, attempt): (&LoadedTask, DueAttempt),
    ) -> Arc<Self> {
        Arc::new(Self {
            dispatcher: dispatcher.clone(),
            group: group.clone(),
            run,
            revision: task.state.revision,
            attempt,
            is_accepted: OnceLock::new(),
        })
    }

    pub(super) fn is_accepted(&self) -> Option<bool> {
        self.is_accepted.get().copied()
    }

    async fn propose_once(&self) -> bool {
        if let Some(is_accepted) = self.is_accepted() {
            return is_accepted;
        }

        let dispatcher = &self.dispatcher;
        if dispatcher.0.is_stopping.load(Ordering::SeqCst) {
            return false;
        }
        let Ok(now_ms) = dispatcher.look(self.run, self.attempt, || self.group.may_fire()) else {
            return false;
        };

        let window = dispatcher.0.parts.windows.of(self.run.group);
        window.with(|window| window.note_claim(&self.run.ticket()));
        let claiming = dispatcher.claim(&self.group, self.run, self.revision, self.attempt, now_ms);
        let is_accepted = claiming.await;
        *self.is_accepted.get_or_init(|| is_accepted)
    }
}

impl PendingClaim for RunClaim {
    fn make(&self) -> BoxFuture<'_, bool> {
        Box::pin(self.propose_once())
    }
}

impl fmt::Debug for RunClaim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RunClaim")
            .field("run", &self.run)
            .finish_non_exhaustive()
    }
}
