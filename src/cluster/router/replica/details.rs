//! Reads a task's history in full from the leader's replica.

use crate::router::details::{DetailsCall, DetailsReply, History};
use crate::router::fires::fires_of;
use crate::router::read::look_up;
use crate::router::refusal::Refusal;
use crate::router::replica::Replicas;
use xcron_core::task::TaskView;

impl Replicas {
    pub(super) async fn details(&self, call: &DetailsCall) -> Result<DetailsReply, Refusal> {
        let (id, before, limit) = match call {
            DetailsCall::History { id, before, limit } => (id, before, limit),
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
