//! Asks the leader of a task's group for its history in full.

use crate::router::call::{Router, unavailable};
use crate::router::details::{DeletedAt, DetailsCall, DetailsReply, History};
use crate::router::wire::{GroupCall, GroupReply};
use crate::router::{CallResult, Consistency, Failed};
use xcron_core::intent::Rejection;
use xcron_core::reason::Reason;
use xcron_core::release::Feature;
use xcron_core::target::Target;
use xcron_types::id::TaskId;

impl Router {
    pub(super) async fn history(&self, id: TaskId, before: u64, limit: usize) -> CallResult<History> {
        if !self.supports(Feature::Responses) {
            return self.history_without_details(id, before, limit).await;
        }
        let group = self.group_of(&id);
        let call = GroupCall::Details(DetailsCall::History { id, before, limit });
        match self.search(group, &call).await? {
            GroupReply::Details(DetailsReply::History(Some(history))) => Ok(*history),
            GroupReply::Details(DetailsReply::History(None)) => Err(Failed::Rejected(Rejection::NotFound)),
            _ => Err(unavailable("unexpected response from the task's group")),
        }
    }

    pub(super) async fn unreachable(&self, id: TaskId, flow: Target) -> Option<(u64, Reason)> {
        let group = self.group_of(&id);
        match self
            .search(group, &GroupCall::Details(DetailsCall::Unreachable(id, flow)))
            .await
        {
            Ok(GroupReply::Details(DetailsReply::Unreachable(failed))) => failed,
            _ => None,
        }
    }

    pub(super) async fn deletion(&self, id: TaskId) -> CallResult<Option<DeletedAt>> {
        let group = self.group_of(&id);
        match self
            .search(group, &GroupCall::Details(DetailsCall::Deletion(id)))
            .await?
        {
            GroupReply::Details(DetailsReply::Deletion(found)) => Ok(found),
            _ => Err(Failed::Unknown),
        }
    }

    /// Uses only calls that the first release knows.
    async fn history_without_details(&self, id: TaskId, before: u64, limit: usize) -> CallResult<History> {
        let mut state = self.read(id.clone(), Consistency::Linearizable).await?.state;
        let ended = self.fires(id, before, limit).await?;
        // A run may have ended between the two calls.
        let new = ended
            .fires
            .iter()
            .filter(|fire| !state.outcomes.contains(&fire.outcome));
        let new: Vec<_> = new.map(|fire| fire.outcome.fire).collect();
        state.live.retain(|live| !new.contains(&live.fire));
        Ok(History::new(ended, &state, before, Vec::new()))
    }
}
