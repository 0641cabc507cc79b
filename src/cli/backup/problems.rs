//! The follower's current problems, which go to its log and to the cluster's health report.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::complain;
use xcron_client::Client;
use xcron_types::backup::BackupLogRequest;

/// An unchanged report is repeated this often, in case the cluster could not record it.
const REPEAT_INTERVAL: Duration = Duration::from_mins(1);

/// A part of the follower's work. Its problem stays until that part succeeds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Work {
    Write,
    Base,
    ReadBack,
    Key,
    Prune,
}

#[derive(Default)]
pub(super) struct Problems {
    current: BTreeMap<Work, String>,
    /// When the current problems were last sent to the cluster.
    sent: Option<Instant>,
}

impl Problems {
    pub(super) fn set(&mut self, work: Work, text: String) {
        if self.current.get(&work) != Some(&text) {
            complain(&format!("warning: {text}"));
            self.current.insert(work, text);
            self.sent = None;
        }
    }

    pub(super) fn clear(&mut self, work: Work) {
        if self.current.remove(&work).is_some() {
            self.sent = None;
        }
    }

    /// Sends the problems in a request of their own, because nodes of release 0.3.0 refuse the field.
    pub(super) async fn publish(&mut self, client: &Client, cluster: &str) {
        if self.sent.is_none_or(|sent| sent.elapsed() >= REPEAT_INTERVAL) {
            let mut request = BackupLogRequest::default();
            cluster.clone_into(&mut request.cluster);
            request.problem = Some(self.current.values().map(String::as_str).collect::<Vec<_>>().join("; "));
            drop(client.backup_log(&request).await);
            self.sent = Some(Instant::now());
        }
    }
}
