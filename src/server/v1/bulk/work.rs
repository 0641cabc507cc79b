//! Carries out a bulk operation: reads the matching tasks page by page, writes to each, and counts the results.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt, TryStreamExt, stream};
use sha2::{Digest, Sha256};

use crate::ApiState;
use crate::auth::audit::recurring::RecurringTrail;
use crate::auth::audit::trail;
use crate::http::ApiError;
use crate::http::headers::key_of;
use crate::operations::Job;
use crate::v1::bulk::order::{Action, Confirmation};
use crate::v1::bulk::{CLOCKS_APART_MS, update};
use crate::v1::list::Matching;
use crate::v1::writes::error_wording;
use xcron_cluster::router::{Consistency, Failed, NotDone};
use xcron_core::features::undelete::bulk_delete_key;
use xcron_core::intent::{self, Intent, Rejection, Written};
use xcron_core::quota::Exceeded;
use xcron_core::task::TaskView;
use xcron_types::id::{FireId, TaskId};
use xcron_types::operations::{BulkAction, OperationError, OperationStatus};

/// How many pages of tasks an update writes at once. A page is from one group, and waits for that group's disks.
const UPDATED_PAGES_AT_ONCE: usize = 16;
/// How often an operation retries after a temporary failure, and the longest pause before a retry.
const TRIES_MAX: u32 = 70;
const TRY_PAUSE_MAX: Duration = Duration::from_secs(1);

/// An operation in progress.
pub(super) struct Work {
    pub(super) api: Arc<ApiState>,
    pub(super) operation: Arc<Job>,
    pub(super) action: Action,
    /// A write has the same key each time the same confirmation is sent, so it is done once.
    pub(super) confirmation: Confirmation,
    pub(super) recurring_trail: Option<RecurringTrail>,
}

impl Work {
    pub(super) async fn run(&self, matching: Matching) -> (OperationStatus, Option<String>) {
        let result = match self.action {
            Action::Uniform(..) => self.act_on_pages(matching, 1).await,
            Action::Update(..) => self.update_groups(matching).await,
        };

        match result {
            Ok(()) => (OperationStatus::Done, None),
            Err(error) => (OperationStatus::Failed, Some(error.message)),
        }
    }

    /// Works on several groups concurrently, so that a group that is electing a leader does not hold up the others.
    async fn update_groups(&self, matching: Matching) -> Result<(), ApiError> {
        let parts = matching.split_by_group(self.api.tasks.group_count());
        let pages_per_part = (UPDATED_PAGES_AT_ONCE / parts.len().max(1)).max(1);

        stream::iter(parts.into_iter().map(Ok))
            .try_for_each_concurrent(UPDATED_PAGES_AT_ONCE, |part| self.act_on_pages(part, pages_per_part))
            .await
    }

    async fn act_on_pages(&self, matching: Matching, pages_at_once: usize) -> Result<(), ApiError> {
        stream::try_unfold(matching, |matching| self.next_page(matching))
            .try_for_each_concurrent(pages_at_once, |tasks| self.act(tasks).map(Ok))
            .await
    }

    /// Reads the next tasks, and retries temporary failures.
    async fn next_page(&self, mut matching: Matching) -> Result<Option<(Vec<TaskView>, Matching)>, ApiError> {
        // A group on this node responds without yielding.
        tokio::task::yield_now().await;

        let mut tries = 0;
        loop {
            match matching.next(&self.api).await {
                Ok(page) => {
                    for id in matching.take_absent_ids() {
                        self.count_absent(&id);
                    }
                    return Ok(page.map(|tasks| (tasks, matching)));
                }
                Err(error) if tries == TRIES_MAX => return Err(error),
                Err(_) => tries += 1,
            }
            tokio::time::sleep(pause_after(tries)).await;
        }
    }

    /// Applies the action to these tasks, and retries temporary failures.
    async fn act(&self, tasks: Vec<TaskView>) {
        let mut left: Vec<_> = tasks.into_iter().filter_map(|view| self.plan(view)).collect();
        for tries in 0.. {
            self.operation.set_notes(self.action.notes());
            if left.is_empty() {
                return;
            }
            if tries > 0 {
                tokio::time::sleep(pause_after(tries)).await;
            }
            left = self.write(left, tries < TRIES_MAX).await;
        }
    }

    /// Sends each write once, and returns those that must be sent next.
    async fn write(
        &self,
        writes: Vec<(intent::Request, FollowUp)>,
        may_retry: bool,
    ) -> Vec<(intent::Request, FollowUp)> {
        let (requests, follow_ups): (Vec<_>, Vec<_>) = writes.into_iter().unzip();
        let results = self.api.tasks.write_all(&requests).await;

        let mut left = Vec::new();
        for ((request, follow_up), result) in requests.into_iter().zip(follow_ups).zip(results) {
            match result {
                // The task is already counted, and its run may have ended meanwhile.
                Ok(_) | Err(Failed::Rejected(_)) if matches!(request.intent, Intent::Redrive(_)) => {}
                Ok(written) => {
                    self.count_success(&request.id, written, &follow_up);
                    for run in follow_up.runs_to_wake {
                        left.push((
                            self.request(request.id.clone(), Intent::Redrive(run)),
                            FollowUp::default(),
                        ));
                    }
                }
                // The task was deleted meanwhile.
                Err(Failed::Rejected(Rejection::NotFound | Rejection::Deleted | Rejection::Reserved { .. })) => {}
                // An update must start from the edit that someone else has made meanwhile.
                Err(Failed::Rejected(Rejection::Outdated { .. })) if may_retry => {
                    match self.api.tasks.read(request.id.clone(), Consistency::Linearizable).await {
                        Ok(view) => left.extend(self.plan(view)),
                        Err(_) => left.push((request, follow_up)),
                    }
                }
                Err(failed @ Failed::NotDone(NotDone::Quota(Exceeded::TaskBytes { .. }))) => {
                    self.refuse(&request.id, failed);
                }
                Err(Failed::NotDone(_) | Failed::Unknown) if may_retry => left.push((request, follow_up)),
                Err(failed @ (Failed::NotDone(_) | Failed::Unknown)) => {
                    self.operation.note_giving_up();
                    self.refuse(&request.id, failed);
                }
                Err(failed) => self.refuse(&request.id, failed),
            }
        }
        left
    }

    fn count_success(&self, id: &TaskId, written: Written, follow_up: &FollowUp) {
        if follow_up.unchanged_revision == Some(written.revision) {
            return self.operation.add_unchanged();
        }

        self.operation.add(1, None);
        if !follow_up.is_recurring && self.action.kind() == BulkAction::Delete {
            self.operation.add_fired(id.id(), written.fired);
        }
        if follow_up.is_recurring
            && let Some(trail) = &self.recurring_trail
        {
            trail.record(self.action.name(), id, trail::DONE);
        }
    }

    /// Counts an id that the request has named, but that no task has.
    fn count_absent(&self, id: &TaskId) {
        if self.action.kind() == BulkAction::Delete {
            self.operation.add_unchanged();
        } else {
            self.refuse(id, Failed::Rejected(Rejection::NotFound));
        }
    }

    /// Builds the write for one task, unless the task is left out or refused.
    fn plan(&self, view: TaskView) -> Option<(intent::Request, FollowUp)> {
        // A task from a clock that was far ahead is not new.
        let now_ms = self.api.clock.wall_ms();
        if (self.confirmation.counted_ms + 1..=now_ms + CLOCKS_APART_MS).contains(&view.task.created_ms) {
            return None;
        }

        let intent = match self.action.intent_for(&view, now_ms) {
            Ok(intent) => intent?,
            Err(invalid) => {
                self.refuse(&view.task.id, Failed::Rejected(Rejection::Invalid(invalid)));
                return None;
            }
        };
        // The list may be behind the leader, so a task that seems to need no change still gets its write.
        let may_be_unchanged = match intent {
            Intent::Resume => view.state.pause.is_none(),
            _ => self.action.is_done_for(&view),
        };
        let follow_up = FollowUp {
            is_recurring: view.state.is_recurring(),
            unchanged_revision: may_be_unchanged.then_some(view.state.revision),
            runs_to_wake: update::runs_to_wake(&view, &intent, now_ms),
        };
        let intent = match &self.action {
            Action::Update(_, editor) => Intent::By(Box::new(intent), Box::new(editor.clone())),
            Action::Uniform(..) => intent,
        };
        Some((self.request(view.task.id, intent), follow_up))
    }

    fn request(&self, id: TaskId, intent: Intent) -> intent::Request {
        let key_for =
            |subject: &dyn Display| key_of(&Sha256::digest(format!("{} {subject}", self.confirmation.identity)));
        let key = match &intent {
            Intent::Delete(_) => bulk_delete_key(key_for(&id)),
            Intent::Redrive(run) => key_for(run),
            _ => key_for(&id),
        };
        intent::Request {
            id,
            key,
            received_ms: self.api.clock.wall_ms(),
            intent,
        }
    }

    fn refuse(&self, id: &TaskId, failed: Failed) {
        let done = match self.action {
            Action::Uniform(BulkAction::Pause, _) => "paused",
            Action::Uniform(BulkAction::Resume, _) => "resumed",
            Action::Uniform(BulkAction::Delete, _) => "deleted",
            Action::Uniform(..) => "run",
            Action::Update(..) => "updated",
        };
        let error = error_wording(done).error(failed);
        self.operation.add(
            0,
            Some(OperationError {
                id: id.id().to_owned(),
                code: error.code,
                detail: error.message,
            }),
        );
    }
}

/// The first pauses are short, because an election is.
fn pause_after(tries: u32) -> Duration {
    (Duration::from_millis(50) * tries).min(TRY_PAUSE_MAX)
}

/// The steps that remain for a task once its write has succeeded.
#[derive(Default)]
struct FollowUp {
    is_recurring: bool,
    /// If the write leaves the task with this revision, it has changed nothing.
    unchanged_revision: Option<u32>,
    runs_to_wake: Vec<FireId>,
}
