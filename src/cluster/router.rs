//! The API's access to all tasks, whichever group and node they are on.
//!
//! Owns the trait [`Tasks`] and its outcomes, which distinguish "not done" from "may have been done". `rpc.rs` defines
//! a request to a group, `call.rs` finds the replica for it, and each feature's module has its own requests.

pub mod alerts;
mod backups;
pub mod calendars;
mod call;
pub mod continuity;
pub mod details;
mod directory;
mod dues;
mod fires;
mod flows;
mod forecast;
mod handlers;
mod handover;
pub mod health;
pub mod jobs;
mod pages;
mod pending;
mod periods;
mod quotas;
mod read;
mod reads;
mod refusal;
mod replica;
mod rpc;
pub mod runs;
mod scan;
mod selection;
pub mod survey;
mod tasks;
mod timeline;
mod turns;
mod wire;

#[cfg(test)]
mod tests;

use crate::peer::BoxFuture;
use crate::router::details::DeletedAt;
use xcron_core::forecast::exact::CountedMinutes;
use xcron_core::intent::{Rejection, Request, Written};
use xcron_core::quota::Exceeded;
use xcron_core::reason::Reason;
use xcron_core::secondary_index::{FoundBy, IndexTerm};
use xcron_core::target::Target;
use xcron_core::task::revisions::Revisions;
use xcron_core::task::{TaskState, TaskView};
use xcron_types::id::{GroupId, Namespace, NodeId, TaskId};
use xcron_types::ledgers::RetiredLedger;
use xcron_types::periods::{PeriodList, PeriodQuery};

pub use backups::{BackupCursor, BackupPage, BackupViews};
pub use call::{Router, RouterParts};
pub use directory::{DirectoryAge, DirectoryCalls, DirectoryFollower, KnownDirectory};
pub use dues::{DueCursor, FailedFire, Failures, Missing, Upcoming};
pub use fires::{EndedFire, Fires};
pub use flows::{Asked, FlowLedgers};
pub use forecast::Outlook;
pub use pages::{Cursor, Page, task_bytes};
pub use pending::PendingTasks;
pub use periods::answer_as_parent;
pub use quotas::Quotas;
pub use replica::{ReplicaParts, Replicas};

/// The result of a call.
pub type CallResult<T> = Result<T, Failed>;

/// Why a call did not succeed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failed {
    /// Not done, and never will be: the request is refused.
    Rejected(Rejection),
    /// Not done. The same request may succeed later.
    NotDone(NotDone),
    /// It is not known whether it was done.
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NotDone {
    TooMany {
        limit: &'static str,
        /// When to try again, in milliseconds from now.
        retry_after_ms: u64,
    },
    /// The disk of the leader is nearly full.
    DiskReserve,
    /// The namespace has or creates too many tasks.
    Quota(Exceeded),
    /// The group cannot do it now, for this reason.
    Unavailable(String),
}

pub use xcron_types::common::Consistency;

/// All tasks of the cluster. After a success the change is durable, and every later call sees it.
pub trait Tasks: Send + Sync + 'static {
    /// Does a client's write. A repeated request gets the same answer, and is done once.
    fn write(&self, request: Request) -> BoxFuture<'_, CallResult<Written>>;

    /// Does many creates and deletes, each with its own result, in their order. Those of one task are done one after the other.
    fn write_all<'r>(&'r self, requests: &'r [Request]) -> BoxFuture<'r, Vec<CallResult<Written>>>;

    /// How long a batch should wait for each of its writes, so that this node's store catches up.
    fn pause_per_write(&self) -> std::time::Duration {
        std::time::Duration::ZERO
    }

    /// Whether fires are being attempted or recorded on this node.
    fn is_firing(&self) -> bool {
        false
    }

    /// Whether some group has no leader that this node knows.
    fn lacks_leader(&self) -> bool {
        false
    }

    /// Reads a task. A deleted task is not found.
    fn read(&self, id: TaskId, consistency: Consistency) -> BoxFuture<'_, CallResult<TaskView>>;

    /// Reads some tasks of one group, in the order of their rows, from the cursor on. Each page is as its group was at one moment of the
    /// call, or with [`Consistency::Stale`] shortly before; different pages are of different moments.
    fn page(&self, from: Cursor, consistency: Consistency) -> BoxFuture<'_, CallResult<Page>>;

    /// Reads some tasks of one group that have this index term, in the same order. The page may lack the latest changes.
    fn find(&self, index: FoundBy, from: Cursor) -> BoxFuture<'_, CallResult<Page>>;

    /// The newest fires of a task with numbers below `before`, at most `limit`. A deleted task is not found.
    fn fires(&self, id: TaskId, before: u64, limit: usize) -> BoxFuture<'_, CallResult<Fires>>;

    /// The same with the runs in progress, and the responses and reports of attempts. The default has neither.
    fn history(&self, id: TaskId, before: u64, limit: usize) -> BoxFuture<'_, CallResult<details::History>> {
        Box::pin(async move { Ok(self.fires(id, before, limit).await?.into()) })
    }

    /// The fires that have failed from `from` on and before `before_ms`, the oldest first: those of the first `limit` instants. It may lack
    /// the latest changes.
    fn failures(&self, from: DueCursor, before_ms: u64, limit: usize) -> BoxFuture<'_, Failures>;

    /// Up to `limit` tasks in the order of their next dues, from `from` on and before `before_ms`. It may lack the latest changes.
    fn next_dues(&self, from: DueCursor, before_ms: u64, limit: usize) -> BoxFuture<'_, Upcoming>;

    /// [`Self::page`] for the tasks of a namespace, with this index term if there is one. It spares the work for other tasks where it can, so
    /// the caller still checks each task.
    fn page_of<'r>(
        &'r self,
        namespace: &'r Namespace,
        index_term: Option<IndexTerm>,
        from: Cursor,
        consistency: Consistency,
    ) -> BoxFuture<'r, CallResult<Page>>;

    /// [`Self::failures`] for a namespace, likewise.
    fn failures_of<'r>(
        &'r self,
        _namespace: &'r Namespace,
        from: DueCursor,
        before_ms: u64,
        limit: usize,
    ) -> BoxFuture<'r, Failures> {
        self.failures(from, before_ms, limit)
    }

    /// [`Self::next_dues`] for a namespace, likewise.
    fn next_dues_of<'r>(
        &'r self,
        _namespace: &'r Namespace,
        from: DueCursor,
        before_ms: u64,
        limit: usize,
    ) -> BoxFuture<'r, Upcoming> {
        self.next_dues(from, before_ms, limit)
    }

    /// When and why the leader of this task has failed to connect to the target of its flow in advance. `None` also if it does not respond.
    fn unreachable(&self, _id: TaskId, _flow: Target) -> BoxFuture<'_, Option<(u64, Reason)>> {
        Box::pin(std::future::ready(None))
    }

    /// The adaptive limit for which runs of this flow are waiting on the task's leader. `None` means that no run is
    /// waiting for it, or that the leader did not respond.
    fn binding_limit(&self, _id: TaskId, _flow: Target) -> BoxFuture<'_, Option<usize>> {
        Box::pin(std::future::ready(None))
    }

    /// `None` unless the task is deleted.
    fn deletion(&self, _id: TaskId) -> BoxFuture<'_, CallResult<Option<DeletedAt>>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// The edits that a task remembers.
    fn revisions(&self, _id: TaskId) -> BoxFuture<'_, CallResult<Revisions>> {
        Box::pin(std::future::ready(Ok(Revisions::default())))
    }

    /// The state of a task, or its tombstone if it is deleted.
    fn stored_state(&self, _id: TaskId) -> BoxFuture<'_, CallResult<Option<TaskState>>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Whether a task is recurring, according to this node's replica of its group. `None` if the node has no replica.
    fn is_recurring_here(&self, _id: &TaskId) -> Option<bool> {
        Some(false)
    }

    /// Whether this node's replica lacks a task, but does not lead, and so may not have applied its create yet.
    fn may_lag_behind_create(&self, _id: &TaskId) -> bool {
        false
    }

    /// The state of a deleted task that has left a ledger.
    fn deleted_with_ledger(&self, _id: TaskId) -> BoxFuture<'_, CallResult<Option<TaskState>>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Up to `limit` retired ledgers of a namespace or of all, and where the list continues.
    fn retired_ledgers(
        &self,
        _namespace: Option<Namespace>,
        _from: Cursor,
        _limit: usize,
    ) -> BoxFuture<'_, CallResult<(Vec<RetiredLedger>, Option<Cursor>)>> {
        Box::pin(std::future::ready(Ok((Vec::new(), None))))
    }

    /// A page of the periods of a task.
    fn periods(&self, _id: TaskId, _query: PeriodQuery) -> BoxFuture<'_, CallResult<PeriodList>> {
        Box::pin(std::future::ready(Ok(PeriodList::default())))
    }

    /// Refuses a write that gives its task an unknown parent, or makes a cycle. [`Self::write`] does this itself.
    fn check_needs<'r>(&'r self, _request: &'r Request) -> BoxFuture<'r, CallResult<()>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// The number of groups that hold tasks.
    fn group_count(&self) -> u16;

    /// The first part of a group for a backup, or that of the cursor. `None`: there is no such group, or the cursor is lost.
    fn backup(&self, group: GroupId, cursor: Option<BackupCursor>) -> BoxFuture<'_, CallResult<Option<BackupPage>>>;

    /// Pending tasks of a namespace with a quota, about a second ago.
    fn pending_of(&self, namespace: &str) -> Option<u64>;

    /// Counts the pending tasks of one namespace, or of each.
    fn count_pending(&self, _only: Option<Namespace>) -> BoxFuture<'_, CallResult<PendingTasks>> {
        Box::pin(std::future::ready(Ok(PendingTasks::default())))
    }

    /// Counts every run of a few minutes, in one namespace or in all.
    fn count_runs(&self, only: Option<Namespace>, span: CountedMinutes) -> BoxFuture<'_, Outlook>;

    /// The fires of the day that begins at `from_ms`.
    fn forecast(&self, from_ms: u64) -> BoxFuture<'_, Outlook>;

    /// The same for one namespace. An implementation that cannot tell namespaces apart must show none of the fires.
    fn forecast_of(&self, _namespace: Namespace, _from_ms: u64) -> BoxFuture<'_, Outlook> {
        let (group, reason) = (GroupId(0), "forecasts by namespace are not supported".to_owned());
        Box::pin(std::future::ready(Outlook {
            missing: vec![Missing { group, reason }],
            ..Outlook::default()
        }))
    }
}

/// What gossip shows of leaders and other nodes.
pub trait LeaderHints: Send + Sync + 'static {
    /// The live node with the highest generation that says it leads the group. It may be wrong or outdated.
    fn leader(&self, group: GroupId) -> Option<NodeId>;

    fn live(&self) -> Vec<NodeId>;

    /// The newest release (`core/release.rs`) that all known nodes can read, including nodes that have just disappeared.
    fn release(&self) -> u16;

    /// Whether [`Self::release`] accounts for this node. After a restart, gossip knows nothing of a node that is down.
    fn knows(&self, node: NodeId) -> bool;
}
