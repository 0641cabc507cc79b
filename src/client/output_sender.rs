//! Sends the output of a running job to xcron, for the SDK's long jobs and for `xcron worker`.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::reporter::Reporter;
use xcron_types::job_output::OutputUpdate;
use xcron_types::jobs::REPORTS_PATH;

/// The time between two updates.
const UPDATE_INTERVAL: Duration = Duration::from_secs(3);
/// A request must end before the next update is due.
const REQUEST_TIMEOUT: Duration = UPDATE_INTERVAL;
/// Unchanged output is sent again after skipping this many updates, because a failover loses it.
const SKIPPED_UPDATES_MAX: u8 = 2;
/// The pause while a job has no output. It is short, so that the first lines appear soon.
const SILENT_PAUSE: Duration = Duration::from_secs(1);
/// The pause after a 4xx response.
const REFUSED_PAUSE: Duration = Duration::from_mins(1);

/// Paces the live output of one running job. [`Claim::log`](crate::Claim::log) uses it for you; you need it only if you
/// send a job's reports yourself.
#[derive(Debug, Default)]
pub struct OutputSender {
    /// The last update that a node has stored.
    last_stored: Option<OutputUpdate>,
    skipped_updates: u8,
    /// The index of the node to use. It is separate from the reporter's, so that output never redirects heartbeats.
    node_index: Option<usize>,
}

impl OutputSender {
    /// Sends `update` unless xcron has received it recently, and waits until the next update is due. Call this in a
    /// loop beside the job, and drop the future when the job ends. Errors are ignored, so that they cannot fail a job.
    pub async fn send_and_wait(&mut self, reporter: &Reporter, report_path: &str, update: OutputUpdate) {
        if update.output.is_empty() {
            return sleep(SILENT_PAUSE).await;
        }

        let next_update = sleep(UPDATE_INTERVAL);
        if self.last_stored.as_ref() == Some(&update) && self.skipped_updates < SKIPPED_UPDATES_MAX {
            self.skipped_updates += 1;
        } else {
            self.send(reporter, report_path, update).await;
        }
        next_update.await;
    }

    /// Makes one attempt to send a job's live output to a node. Remembers the update if the node has stored it, so that
    /// unchanged output need not be sent every time.
    async fn send(&mut self, reporter: &Reporter, report_path: &str, update: OutputUpdate) {
        // A failed request may still have reached the node, so forget the last stored update until one is confirmed.
        self.last_stored = None;
        // Restart the count of updates that were skipped for being unchanged.
        self.skipped_updates = 0;

        let node_index = self.node_index.unwrap_or_else(|| reporter.current_node_index());
        let token = report_path.trim_start_matches(REPORTS_PATH);
        let request = reporter.client(node_index).send_job_output(token, &update);
        let error_status = match timeout(REQUEST_TIMEOUT, request).await {
            Ok(Ok(receipt)) => {
                // A node discards the output if the job is not running, or if another receiver has claimed it.
                if receipt.kept {
                    self.last_stored = Some(update);
                }
                return;
            }
            Ok(Err(error)) => error.status(),
            Err(_timed_out) => None,
        };

        // The update has failed, so the next one goes to another node. `Reporter::client` wraps the index around.
        self.node_index = Some(node_index + 1);
        if error_status.is_some_and(|status| status.is_client_error()) {
            // A refusal, as of an expired report URL, is unlikely to end soon.
            sleep(REFUSED_PAUSE).await;
        }
    }
}
