//! Reads a task's history in full from the leader's replica.

use crate::router::details::{DetailsCall, DetailsReply, History};
use crate::router::fires::fires_of;
use crate::router::read::look_up;
use crate::router::refusal::Refusal;
use crate::router::replica::Replicas;
use xcron_core::apply::View;
use xcron_core::reason::Reason;
use xcron_core::task::{Life, TaskView};
use xcron_types::id::TaskId;

impl Replicas {
    async fn deletion(&self, id: &TaskId) -> Result<DetailsReply, Refusal> {
        let group = self.led(self.groups().group_of(id.key()))?;
        self.barrier(&group).await?;
        let state = group
            .store()
            .state(id.key())?
            .filter(|state| state.life == Life::Deleted);
        Ok(DetailsReply::Deletion(state.map(|state| {
            // The delete of a finished task leaves no outcome.
            let reserved_ms = state.expire_ms.unwrap_or(0).saturating_sub(self.0.retention_ms);
            let cancelled = state.outcomes.last().filter(|last| last.reason == Reason::Deleted);
            (
                cancelled.map_or(reserved_ms, |last| last.at_ms),
                state.lifecycle.fired(state.revision),
            )
        })))
    }

    pub(super) async fn details(&self, call: &DetailsCall) -> Result<DetailsReply, Refusal> {
        let (id, before, limit) = match call {
            DetailsCall::History { id, before, limit } => (id, before, limit),
            DetailsCall::Deletion(id) => return self.deletion(id).await,
            DetailsCall::Unreachable(id, flow) => {
                self.led(self.groups().group_of(id.key()))?;
                return Ok(DetailsReply::Unreachable(self.0.jobs.unreachable(*flow)));
            }
        };
        let group = self.led(self.groups().group_of(id.key()))?;
        self.barrier(&group).await?;
        let Some(TaskView { state, .. }) = look_up(&group, id)? else {
            return Ok(DetailsReply::History(None));
        };
        let mut stored = Vec::new();
        for attempt in &state.details {
            // It may have been removed since the state was read.
            let detail = group.store().row(&attempt.row(id.key()))?;
            stored.extend(detail.map(|detail| (*attempt, detail)));
        }
        let ended = fires_of(&group, id, state.clone(), *before, *limit)?;
        let history = History::new(ended, &state, *before, stored);
        Ok(DetailsReply::History(Some(Box::new(history))))
    }
}
