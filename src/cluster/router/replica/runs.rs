//! Serves the calls for the list of runs from this node's replicas.

use crate::router::refusal::Refusal;
use crate::router::replica::Replicas;
use crate::router::runs::{self, RunsCall, RunsReply, read};
use xcron_runtime::failure::Failure;

impl Replicas {
    pub(super) async fn runs(&self, call: &RunsCall) -> Result<RunsReply, Refusal> {
        Ok(match call {
            RunsCall::List(group, asked) => RunsReply::Runs(read::runs(self.held(*group).await?.store(), asked).await?),
            RunsCall::Count(group, period) => {
                RunsReply::Counts(read::counts(self.held(*group).await?.store(), period).await?)
            }
        })
    }

    /// Makes the groups that this node leads record their runs, and removes the oldest. Runs for as long as it is polled.
    pub async fn keep_runs(self, failure: Failure) {
        let error = runs::keep_runs(self.groups(), self.0.hints.as_ref(), self.0.clock.as_ref()).await;
        failure.report(error.to_string());
    }

    /// Drops the oldest responses and job output of each namespace that has more than `bytes_max`. Runs for as long as it is polled.
    pub async fn keep_output(self, bytes_max: u64, failure: Failure) {
        failure.report(runs::keep_output(self.groups(), bytes_max).await.to_string());
    }
}
