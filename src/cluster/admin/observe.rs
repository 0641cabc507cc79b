//! Asks all nodes for their activity, about once a second while somebody wants to know. `activity.rs` adds it up.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join3;
use parking_lot::Mutex;
use xcron_core::activity::Measurements;
use xcron_core::features::alerts::successes::Successes;

use crate::admin::Cluster;
use crate::admin::activity::{Observation, Observer};
use crate::admin::checkup::Checkup;
use crate::admin::diagnosis;
use crate::admin::status::{Answer, Request, node_text};
use crate::admin::suspects::SuspectTargets;
use crate::peer::BoxFuture;
use xcron_core::activity::NodeActivity;
use xcron_core::features::alerts::channel::Channel;
use xcron_core::features::alerts::message::AlertMessage;
use xcron_runtime::recent::Recent;
use xcron_types::cluster::NodeSettings;
use xcron_types::health::HealthFinding;

/// A little less than a second, so that whoever asks every second gets a new observation each time.
const OBSERVATION_KEPT: Duration = Duration::from_millis(900);

/// Tells what this node does.
pub trait OwnActivity: Send + Sync + 'static {
    fn collect(&self, now_ms: u64) -> BoxFuture<'_, NodeActivity>;

    /// The targets to which this node's callbacks have failed to connect.
    fn suspects(&self) -> Option<&SuspectTargets> {
        None
    }

    /// Whether this node can connect to a target. `None` if it could not or may not try.
    fn probe(&self, _namespace: &str, _origin: &str) -> BoxFuture<'static, Option<bool>> {
        Box::pin(std::future::ready(None))
    }

    /// Sends an alert for another node. Returns the service's reply, or `None` after a failure.
    fn send_alert(
        &self,
        _key: &str,
        _channel: &Channel,
        _message: &AlertMessage,
    ) -> BoxFuture<'static, Option<String>> {
        Box::pin(std::future::ready(None))
    }

    fn measure(&self, _namespace: &str) -> Measurements {
        Measurements::default()
    }

    /// The problems that no other node can see, such as targets that this node's settings block.
    fn findings(&self) -> Vec<HealthFinding> {
        Vec::new()
    }

    /// Fills in when a run of this node last succeeded at each of the targets.
    fn successes(&self, targets: Successes) -> Successes {
        targets
    }

    /// Searches this node's audit log for another node. The search and its result are JSON.
    fn search_audit_log<'a>(&'a self, _search: &'a str) -> BoxFuture<'a, String> {
        Box::pin(std::future::ready(String::new()))
    }

    /// Looks up one of this node's bulk operations for another node. The query and its result are JSON.
    fn find_operation(&self, _query: &str) -> Option<String> {
        None
    }

    /// The settings and keys that this node should share with the others.
    fn settings(&self) -> NodeSettings {
        NodeSettings::default()
    }
}

pub struct Observing {
    pub(super) own: Box<dyn OwnActivity>,
    pub(super) checkup: Checkup,
    observer: Mutex<Observer>,
    recent: Recent<Observation>,
}

impl Observing {
    pub fn new(own: impl OwnActivity) -> Self {
        Self {
            own: Box::new(own),
            checkup: Checkup::default(),
            observer: Mutex::default(),
            recent: Recent::default(),
        }
    }
}

impl Cluster {
    pub(super) async fn own_activity(&self) -> NodeActivity {
        self.0.observing.own.collect(self.0.trusted_clock.best_ms()).await
    }

    pub(super) async fn recent_observation(&self) -> Arc<Observation> {
        let parts = &self.0;
        let observe = async {
            // Read before the nodes are asked: the seconds before it are complete in their answers.
            let now_ms = parts.trusted_clock.best_ms();
            let (status, others, own) = join3(
                self.status_with_problems(),
                self.ask_all(Request::Activity),
                self.own_activity(),
            )
            .await;
            let others = others.into_iter().filter_map(|(node, answer)| match answer {
                Answer::Activity(activity) => Some((node, activity)),
                _ => None,
            });
            let nodes = others.chain([(parts.node, own)]).collect();

            let observation = parts.observing.observer.lock().observe(now_ms, status, nodes);
            (observation, OBSERVATION_KEPT)
        };
        parts
            .observing
            .recent
            .get(parts.clock.as_ref(), Box::pin(observe))
            .await
    }

    pub(super) fn own_findings(&self) -> Answer {
        let mut findings = self.0.observing.own.findings();
        findings.extend(self.own_vitals().as_ref().and_then(diagnosis::finding));
        findings.extend(self.slow_link_finding());
        findings.extend(self.egress_findings());
        Answer::Findings(serde_json::to_string(&findings).expect("plain structs always encode"))
    }

    pub(super) async fn findings_of_all(&self) -> BTreeMap<String, Vec<HealthFinding>> {
        let answers = self.ask_all(Request::Findings).await.into_iter();
        let decode = |(node, answer)| match answer {
            Answer::Findings(json) => Some((node_text(node), serde_json::from_str(&json).ok()?)),
            _ => None,
        };
        answers
            .chain([(self.0.node, self.own_findings())])
            .filter_map(decode)
            .collect()
    }

    pub(super) fn own_settings(&self) -> Answer {
        Answer::Settings(serde_json::to_string(&self.0.observing.own.settings()).expect("plain structs always encode"))
    }

    pub(super) async fn settings_of_all(&self) -> BTreeMap<String, NodeSettings> {
        let answers = self.ask_all(Request::Settings).await.into_iter();
        let others = answers.filter_map(|(node, answer)| match answer {
            Answer::Settings(json) => Some((node_text(node), serde_json::from_str(&json).ok()?)),
            _ => None,
        });
        others
            .chain([(node_text(self.0.node), self.0.observing.own.settings())])
            .collect()
    }

    pub(super) fn own_measurements(&self, namespace: &str) -> Measurements {
        self.0.observing.own.measure(namespace)
    }

    pub(super) async fn measurements(&self, namespace: &str) -> Measurements {
        let mut all = self.own_measurements(namespace);
        for (_, answer) in self.ask_all(Request::Measure(namespace.to_owned())).await {
            if let Answer::Measured(other) = answer {
                all.add(other);
            }
        }
        all
    }
}
