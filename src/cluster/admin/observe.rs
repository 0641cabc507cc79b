//! Asks all nodes for their activity, about once a second while somebody wants to know. `activity.rs` adds it up.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join3;
use parking_lot::Mutex;
use xcron_core::activity::Measurements;
use xcron_core::release::Feature;

use crate::admin::Cluster;
use crate::admin::activity::{Observation, Observer};
use crate::admin::status::{Answer, Request};
use crate::peer::BoxFuture;
use xcron_core::activity::NodeActivity;
use xcron_runtime::recent::Recent;

/// A little less than a second, so that whoever asks every second gets a new observation each time.
const OBSERVATION_KEPT: Duration = Duration::from_millis(900);

/// Tells what this node does.
pub trait OwnActivity: Send + Sync + 'static {
    fn collect(&self, now_ms: u64) -> BoxFuture<'_, NodeActivity>;

    fn measure(&self, _namespace: &str) -> Measurements {
        Measurements::default()
    }
}

pub struct Observing {
    own: Box<dyn OwnActivity>,
    observer: Mutex<Observer>,
    recent: Recent<Observation>,
}

impl Observing {
    pub fn new(own: impl OwnActivity) -> Self {
        Self {
            own: Box::new(own),
            observer: Mutex::default(),
            recent: Recent::default(),
        }
    }
}

impl Cluster {
    pub(super) async fn own_activity(&self) -> NodeActivity {
        self.0.observing.own.collect(self.0.trusted_clock.best_ms()).await
    }

    pub(super) async fn observation(&self) -> Arc<Observation> {
        let parts = &self.0;
        let observe = async {
            // Read before the nodes are asked: the seconds before it are complete in their answers.
            let now_ms = parts.trusted_clock.best_ms();
            let (status, others, own) =
                join3(self.status(), self.ask_all(Request::Activity), self.own_activity()).await;
            let others = others.into_iter().filter_map(|(node, answer)| match answer {
                Answer::Activity(activity) => Some((node, activity)),
                _ => None,
            });
            let nodes = others.chain([(parts.node, own)]).collect();
            (
                parts.observing.observer.lock().observe(now_ms, status, nodes),
                OBSERVATION_KEPT,
            )
        };
        parts
            .observing
            .recent
            .get(parts.clock.as_ref(), Box::pin(observe))
            .await
    }

    pub(super) fn own_measurements(&self, namespace: &str) -> Measurements {
        self.0.observing.own.measure(namespace)
    }

    pub(super) async fn measurements(&self, namespace: &str) -> Measurements {
        let mut all = self.own_measurements(namespace);
        let is_understood = self
            .0
            .view
            .borrow()
            .members
            .values()
            .all(|member| Feature::Charging.is_read_by(member.facts.commands));
        if is_understood {
            for (_, answer) in self.ask_all(Request::Measure(namespace.to_owned())).await {
                if let Answer::Measured(other) = answer {
                    all.add(other);
                }
            }
        }
        all
    }
}
