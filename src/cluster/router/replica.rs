//! This node's replicas as requests see them. Decides and proposes the writes of the groups that it leads.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use crate::raft::{DeleteBarrier, Group, Groups, ProposeError};
use crate::router::backups::BackupViews;
use crate::router::flows::FlowLedgers;
use crate::router::quotas::Quotas;
use crate::router::read::READS_MAX;
use crate::router::refusal::Refusal;
use crate::router::replica::lifecycle::SharedDeadline;
use crate::router::survey::Surveys;
use crate::router::turns::EditQueues;
use xcron_core::apply::View;
use xcron_core::auxiliary::FreezeStage;
use xcron_core::directory::EditLog;
use xcron_core::features::alerts::pacing::{Pacer, SlotRequest};
use xcron_core::intent::{Decision, Intent, Moment, Rejection, Request, Undecided, Written, decide_unread};
use xcron_core::op::{EncodedOps, LifecycleOp, Op, Reply};
use xcron_core::secondary_index::{IndexTerm, retired_ledgers};
use xcron_core::task::Life;
use xcron_runtime::clock::Clock;
use xcron_runtime::disk::Space;
use xcron_runtime::searches::Searches;
use xcron_schedule::steps;
use xcron_types::id::GroupId;
use xcron_types::limits::RETIRED_LEDGERS_MAX;

mod batch;
mod lifecycle;
mod search;

/// How often a waiting call checks whether this node still has its lease.
const LEASE_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// After this number of checks in a row without a lease, the result of the call is unknown.
const LEASE_POLLS_MAX: u32 = 4;

pub struct ReplicaParts {
    pub groups: Groups,
    /// Longest time for one call. After it, the result is unknown.
    pub deadline: Duration,
    /// Wall time.
    pub clock: Arc<dyn Clock>,
    /// Whether the disk has space for new data.
    pub space: Space,
    /// How long the id of a deleted task stays taken, in milliseconds.
    pub retention_ms: u64,
    /// The limits of flows whose home this node leads.
    pub flows: FlowLedgers,
    /// The quotas of namespaces.
    pub quotas: Quotas,
    pub backups: BackupViews,
    pub jobs: Arc<dyn crate::router::jobs::JobHost>,
    /// Runs long searches in schedules.
    pub searches: Searches,
}

/// The groups of this node, for the calls of clients.
#[derive(Clone)]
pub struct Replicas(
    pub(super) Arc<ReplicaParts>,
    pub(super) Arc<Editing>,
    pub(super) Arc<Surveys>,
    pub(super) Arc<parking_lot::Mutex<Pacer>>,
);

/// Lets one edit of the directory be decided at a time.
#[derive(Default)]
pub(super) struct Editing {
    pub(super) queues: EditQueues,
    pub(super) recent_edits: tokio::sync::Mutex<EditLog>,
}

impl Replicas {
    pub fn new(parts: ReplicaParts) -> Self {
        Self(Arc::new(parts), Arc::default(), Arc::default(), Arc::default())
    }

    pub(super) fn groups(&self) -> &Groups {
        &self.0.groups
    }

    pub(super) fn quotas(&self) -> &Quotas {
        &self.0.quotas
    }

    pub(super) fn editing(&self) -> &Editing {
        &self.1
    }

    /// Returns the results of the leaders' background scans for overdue work.
    pub(super) fn background_scans(&self) -> &Surveys {
        &self.2
    }

    /// Asks this node's pacer for a slot for an alert message. See [`Pacer::ask`].
    pub(super) fn ask_pacer(&self, request: SlotRequest) -> u64 {
        self.3.lock().ask(request, self.0.clock.monotonic_ms())
    }

    /// How many groups the cluster has, besides the directory.
    pub fn count(&self) -> usize {
        usize::from(self.groups().count().get())
    }

    /// How many of them this node leads.
    pub fn note_led(&self) -> usize {
        self.0.flows.note_led(self.groups(), self.0.clock.as_ref())
    }

    /// The group, if this node leads it and has its lease.
    pub(super) fn led(&self, id: GroupId) -> Result<Group, Refusal> {
        let group = self.0.groups.get(id).ok_or(Refusal::NotLeader(None))?;
        if group.may_act() {
            Ok(group)
        } else {
            Err(Refusal::NotLeader(group.leader()))
        }
    }

    /// Decides a write and proposes the operation. If the task has changed since it was read, decides again.
    pub(super) async fn write(&self, request: &Request) -> Result<Written, Refusal> {
        let key = request.id.key();
        let group = self.led(self.0.groups.group_of(key))?;
        fail_if_frozen(&group)?;
        let mut is_settled = false;
        let mut fence_deadline = SharedDeadline::default();
        // On a full disk, or in a full namespace, nothing new is proposed, but a repeated create is still a success: it is read.
        let may_skip_read = matches!(request.intent, Intent::Create(_))
            && self.0.space.takes_more()
            && !self.quotas().has(request.id.namespace());
        let mut unread = if may_skip_read {
            steps::quickly(|| decide_unread(request, self.moment())).flatten()
        } else {
            None
        };
        for _ in 0..READS_MAX {
            let (decided, bar) = if let Some(decision) = unread.take() {
                (Ok(decision), None)
            } else {
                let mut fences =
                    Box::pin(self.set_delete_barriers(&group, &[(key, request)], |_| true, &mut fence_deadline)).await;
                let decided = self.decide(&group, request, fences.sends(0)).await?;
                // A delete that is refused must not hold up the fire while it waits for the barrier.
                let bar = fences.take(0).filter(|_| matches!(decided, Ok(Decision::Propose(..))));
                (decided, bar)
            };
            let refused = match decided {
                Ok(Decision::Propose(mut op, written)) => {
                    self.take_quota(&group, &op, written, request)?;
                    group.store().header_keys.seal(&mut op);
                    self.limits().check(&op)?;
                    let fences = bar.into_iter().collect();
                    if self.propose_barred(&group, EncodedOps::one(&op), fences).await? == [Reply::Done] {
                        return before_freeze(&group, written);
                    }
                    // The task has changed since it was read, or exists. An entry that was applied after the request came is as good as
                    // a read barrier.
                    is_settled = true;
                    continue;
                }
                Err(Undecided::Raced) => continue,
                Err(Undecided::View(error)) => return Err(error.into()),
                Ok(Decision::Already(written)) if is_settled => return Ok(written),
                Err(Undecided::Rejected(rejection)) if is_settled => return Err(Refusal::Rejected(rejection)),
                Ok(Decision::Already(_)) | Err(Undecided::Rejected(_)) => self.barrier(&group).await,
            };
            // A decision without a log entry is valid only for what was acknowledged before. So the task is read again after a
            // read barrier.
            refused?;
            is_settled = true;
        }
        Err(Refusal::Failed("too many concurrent updates; retry".into()))
    }

    /// The time and the settings for a decision.
    fn moment(&self) -> Moment {
        Moment {
            now_ms: self.0.clock.wall_ms(),
            retention_ms: self.0.retention_ms,
        }
    }

    /// What may be proposed now.
    fn limits(&self) -> Limits {
        Limits {
            takes_more: self.0.space.takes_more(),
            is_store_behind: self.0.groups.kv().backlog() == xcron_storage::store::BACKLOG_FULL,
        }
    }

    /// Whether the operation of a batch may be proposed.
    fn check(
        &self,
        limits: Limits,
        group: &Group,
        op: &Op<'_>,
        written: Written,
        request: &Request,
    ) -> Result<(), Refusal> {
        limits.check(op)?;
        self.take_quota(group, op, written, request)
    }

    /// Checks the size of a task, and counts a write that makes one more pending: a new task, or one that had finished.
    fn take_quota(&self, group: &Group, op: &Op<'_>, written: Written, request: &Request) -> Result<(), Refusal> {
        let namespace = request.id.namespace();
        check_ledger_room(group, op, request)?;
        if !self.quotas().has(namespace) {
            return Ok(());
        }
        if let Some(task) = op.task() {
            let checked = self.quotas().check_bytes(namespace, task.len());
            checked.map_err(Refusal::Quota)?;
        }
        let mut adds = written.is_new;
        if !adds
            && matches!(
                op.bare(),
                Op::Replace(_) | Op::ReplaceDelayed(..) | Op::ChangeSchedule(..) | Op::Lifecycle(LifecycleOp::Rearm(_))
            )
        {
            let state = group.store().state(request.id.key())?;
            adds = state.is_some_and(|state| state.life == Life::Finished);
        }
        if adds {
            self.quotas().take(namespace).map_err(Refusal::Quota)?;
        }
        Ok(())
    }

    pub(super) async fn propose(&self, group: &Group, op: &Op<'_>) -> Result<Reply, Refusal> {
        self.limits().check(op)?;
        let replies = self.propose_all(group, EncodedOps::one(op)).await?;
        Ok(replies.into_iter().next().expect("every operation has a reply"))
    }

    /// Proposes operations for one log entry. They have passed [`Limits::check`].
    async fn propose_all(&self, group: &Group, ops: EncodedOps) -> Result<Vec<Reply>, Refusal> {
        self.propose_barred(group, ops, Vec::new()).await
    }

    /// Like [`Self::propose_all`], but holds `fences` so that no callback of a task starts while its delete is pending.
    async fn propose_barred(
        &self,
        group: &Group,
        ops: EncodedOps,
        fences: Vec<DeleteBarrier>,
    ) -> Result<Vec<Reply>, Refusal> {
        if !ops.fits_entry() {
            let what = format!("the task is {} bytes, too large for a log entry", ops.bytes());
            return Err(Refusal::Failed(what));
        }
        replied(
            group,
            while_leading(group, self.0.deadline, pin!(group.propose_barred(ops, fences))).await,
        )
    }

    /// Waits until this replica has applied everything that was acknowledged before.
    pub(super) async fn barrier(&self, group: &Group) -> Result<(), Refusal> {
        match while_leading(group, self.0.deadline, pin!(group.read_barrier())).await {
            Some(Ok(())) => Ok(()),
            Some(Err(_)) => Err(Refusal::NotLeader(group.leader())),
            None => Err(Refusal::NotLeader(None)),
        }
    }

    /// This node's replica of the group, if it can be read.
    pub(super) async fn held(&self, group: GroupId) -> Result<Group, Refusal> {
        let group = self.0.groups.get(group).ok_or(Refusal::NotLeader(None))?;
        if group.is_readable().await {
            Ok(group)
        } else {
            Err(Refusal::NotLeader(None))
        }
    }
}

/// What the disk can hold.
#[derive(Clone, Copy)]
struct Limits {
    takes_more: bool,
    is_store_behind: bool,
}

impl Limits {
    fn check(self, op: &Op<'_>) -> Result<(), Refusal> {
        // Operations that end something are always allowed: the reserve is for them.
        if op.task().is_some() && !self.takes_more {
            return Err(Refusal::DiskReserve);
        }
        if op.task().is_some() && self.is_store_behind {
            return Err(Refusal::StoreBehind);
        }
        Ok(())
    }
}

/// Bounds a namespace's retired ledgers by refusing to begin further ones, because a delete must never be refused.
fn check_ledger_room(group: &Group, op: &Op<'_>, request: &Request) -> Result<(), Refusal> {
    let has_period = |task| xcron_core::stored::decode_task(task).is_ok_and(|task| task.definition.period.is_some());
    let needs_ledger = match request.intent.bare() {
        Intent::ImportLedger(_) => true,
        Intent::Patch(..) => op.task().is_some_and(has_period),
        intent => intent.period().is_some(),
    };
    let store = group.store();
    if !needs_ledger
        || store
            .state(request.id.key())?
            .is_some_and(|state| state.any_ledger().is_some())
    {
        return Ok(());
    }
    let share = RETIRED_LEDGERS_MAX.div_ceil(store.groups().get().into());
    let retired = store.with_index_term_bounded(
        IndexTerm::Label(retired_ledgers(Some(request.id.namespace()))),
        &[],
        share,
    )?;
    if retired.is_some_and(|rows| rows.found.len() >= share) {
        let why = "this namespace has too many ledgers of deleted tasks: see 'xcron task ledgers', and discard some with 'xcron task purge-ledger'";
        return Err(Refusal::Rejected(Rejection::PeriodConflict(why.to_owned())));
    }
    Ok(())
}

pub(super) fn fail_if_frozen(group: &Group) -> Result<(), Refusal> {
    if group.is_frozen() {
        Err(Refusal::Frozen)
    } else {
        Ok(())
    }
}

/// A slow write may have been logged after the freeze. A frozen backup could lack it, so it is not acknowledged.
pub(super) fn before_freeze<T>(group: &Group, result: T) -> Result<T, Refusal> {
    if group.store().freeze_stage() == FreezeStage::Settled {
        Err(Refusal::Unknown)
    } else {
        Ok(result)
    }
}

/// The result of a proposal; `None` if it was not awaited to its end.
pub(super) fn replied<T>(group: &Group, result: Option<Result<T, ProposeError>>) -> Result<T, Refusal> {
    match result {
        Some(Ok(replies)) => Ok(replies),
        Some(Err(ProposeError::NotLeader)) => Err(Refusal::NotLeader(group.leader())),
        Some(Err(ProposeError::Overloaded)) => Err(Refusal::Overloaded),
        Some(Err(ProposeError::Unknown)) | None => Err(Refusal::Unknown),
    }
}

/// Waits at most for `left` for `work`, while this node has its lease for the group. `None` after a while without the lease: a leader
/// without its replicas would wait forever.
pub(super) async fn while_leading<T>(
    group: &Group,
    mut left: Duration,
    mut work: Pin<&mut impl Future<Output = T>>,
) -> Option<T> {
    let mut polls = 0;
    while polls < LEASE_POLLS_MAX && !left.is_zero() {
        let wait = left.min(LEASE_POLL_INTERVAL);
        if let Ok(done) = tokio::time::timeout(wait, &mut work).await {
            return Some(done);
        }
        left = left.saturating_sub(wait);
        polls = if group.may_act() { 0 } else { polls + 1 };
    }
    None
}
