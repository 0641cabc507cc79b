//! Asks all nodes when a run last succeeded at some targets (`core/features/alerts/successes.rs`).

use crate::admin::Cluster;
use crate::admin::status::{Answer, Request};
use xcron_core::features::alerts::successes::Successes;

impl Cluster {
    pub(super) fn own_successes(&self, targets: Successes) -> Successes {
        self.0.observing.own.successes(targets)
    }

    /// The latest success at each target, among the nodes that respond.
    pub(super) async fn successes_of_all(&self, targets: Successes) -> Successes {
        let mut latest = self.own_successes(targets.clone());
        if targets.is_empty() {
            return latest;
        }

        for (_, answer) in self.ask_all(Request::Successes(targets)).await {
            let Answer::Successes(successes) = answer else { continue };
            for (target, at_ms) in successes {
                let latest_ms = latest.entry(target).or_default();
                *latest_ms = at_ms.max(*latest_ms);
            }
        }
        latest
    }
}
