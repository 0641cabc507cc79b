//! Tracks the current problems of `xcron backup follow`, and sends them to its log and to the cluster's health report.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::output::notify;
use xcron_client::Client;
use xcron_runtime::clock::{Clock, SystemClock};
use xcron_types::backup::BackupLogRequest;

/// How often an unchanged list of backup problems is sent to the cluster again, in case the cluster could not record
/// it.
const REPEAT_INTERVAL: Duration = Duration::from_mins(1);

/// An activity of `xcron backup follow` that can fail. Each activity has at most one current problem, which its next
/// success clears.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Work {
    Write,
    Snapshot,
    ReadBack,
    Key,
    Prune,
}

#[derive(Default)]
pub(crate) struct Problems {
    current: BTreeMap<Work, String>,
    /// When the problems were last sent to the cluster. `None` if they have changed since, or were never sent.
    current_sent_at: Option<Duration>,
    clock: SystemClock,
}

impl Problems {
    pub(crate) fn set(&mut self, work: Work, text: String) {
        if self.current.get(&work) != Some(&text) {
            notify(&format!("warning: {text}"));
            self.current.insert(work, text);
            self.current_sent_at = None;
        }
    }

    pub(crate) fn clear(&mut self, work: Work) {
        if self.current.remove(&work).is_some() {
            self.current_sent_at = None;
        }
    }

    fn has_changed_or_repeat_is_due(&self) -> bool {
        self.current_sent_at
            .is_none_or(|sent_at| self.clock.monotonic() >= sent_at + REPEAT_INTERVAL)
    }

    /// Sends the problems to the cluster if they have changed or a repeat is due.
    pub(crate) async fn publish(&mut self, client: &Client, cluster: &str) {
        if !self.has_changed_or_repeat_is_due() {
            return;
        }

        let texts: Vec<_> = self.current.values().map(String::as_str).collect();
        let mut request = BackupLogRequest::default();
        cluster.clone_into(&mut request.cluster);
        request.problem = Some(texts.join("; "));

        // An error can be ignored, because the next repeat sends the problems again.
        drop(client.backup_log(&request).await);
        self.current_sent_at = Some(self.clock.monotonic());
    }
}
