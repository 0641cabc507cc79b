//! Records a task's lost runs as open failures, before their due times are skipped (`core/features/lost.rs`).

use crate::dispatch::Dispatcher;
use crate::dispatch::loaded_task::LoadedTask;
use crate::dispatch::read::Step;
use xcron_cluster::raft::Group;
use xcron_core::op::Op;
use xcron_core::op::calendar::Preconditions;
use xcron_core::task::{Task, TaskState};

impl Dispatcher {
    /// Commits the operation that `list_lost_runs` returns, if any. Returns the step to take instead of an attempt, or
    /// `None` if no run is lost.
    pub(super) async fn keep_lost_runs(
        &self,
        group: &Group,
        task: &LoadedTask,
        list_lost_runs: impl Fn(&Task, &TaskState) -> Option<Op<'static>> + Send + 'static,
    ) -> Option<Step> {
        let stored = task.stored_task.as_deref()?;
        let input = (stored, &task.state);
        let mut op = self
            .searches()
            .patiently(task.id.namespace(), input, list_lost_runs)
            .await?;
        if let calendar @ Some(_) = task.calendar() {
            let terms = Preconditions {
                key: task.id.key(),
                calendar,
                outset: None,
            };
            op = Op::With(Box::new(terms), Box::new(op));
        }

        match group.propose_waiting(&op).await {
            Ok(_) => Some(Step::ReloadTask),
            Err(_) => Some(Step::retry_later()),
        }
    }
}
