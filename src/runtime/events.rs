//! What happens on this node, for those who listen: fires that end, leaderships, and nodes that come and go.
//!
//! Telling never waits, and costs nothing while nobody listens. A listener that is too slow loses the oldest events and learns how
//! many. Each namespace has a channel of its own, so the fires of one neither wake the listeners of another nor push out their events.
//! `fire` and `cluster` tell, `api` listens.

use std::sync::Arc;

use parking_lot::RwLock;
use tokio::sync::broadcast;

use xcron_core::task::Outcome;
use xcron_types::id::{GroupId, Namespace, NodeId, TaskId};
use xcron_types::limits::EVENTS_KEPT;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A fire has its outcome.
    Fire {
        task: TaskId,
        labels: Vec<(String, String)>,
        outcome: Outcome,
    },
    /// This node leads a group since now, or no longer (`None`).
    Leader { group: GroupId, generation: Option<u64> },
    /// Another node is there (`new`, `back`) or is gone (`lost`, `left`).
    Node { node: NodeId, change: &'static str },
}

/// The events of a channel.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Topic {
    /// The fires of this namespace; `None`: of all.
    namespace: Option<Namespace>,
    /// Leaderships and nodes too.
    has_cluster: bool,
}

type Channel = (Topic, broadcast::Sender<Arc<Event>>);

/// A cheap handle.
#[derive(Clone, Debug, Default)]
pub struct Events(Arc<RwLock<Vec<Channel>>>);

impl Events {
    /// Whether anybody listens. Otherwise the event need not be made.
    pub fn is_heard(&self) -> bool {
        self.0.read().iter().any(|(_, channel)| channel.receiver_count() > 0)
    }

    pub fn tell(&self, event: Event) {
        let (event, mut has_unheard) = (Arc::new(event), false);
        for (_, channel) in self.0.read().iter().filter(|(topic, _)| topic.has(&event)) {
            has_unheard |= channel.send(event.clone()).is_err();
        }
        if has_unheard {
            self.0.write().retain(|(_, channel)| channel.receiver_count() > 0);
        }
    }

    /// All events from now on.
    pub fn listen(&self) -> broadcast::Receiver<Arc<Event>> {
        self.subscribe(Topic {
            namespace: None,
            has_cluster: true,
        })
    }

    /// The fires of one namespace from now on, and with `has_cluster` what happens to leaderships and nodes.
    pub fn listen_to(&self, namespace: Namespace, has_cluster: bool) -> broadcast::Receiver<Arc<Event>> {
        self.subscribe(Topic {
            namespace: Some(namespace),
            has_cluster,
        })
    }

    fn subscribe(&self, wanted: Topic) -> broadcast::Receiver<Arc<Event>> {
        let mut channels = self.0.write();
        channels.retain(|(_, channel)| channel.receiver_count() > 0);
        if let Some((_, channel)) = channels.iter().find(|(topic, _)| *topic == wanted) {
            return channel.subscribe();
        }
        let (channel, listener) = broadcast::channel(EVENTS_KEPT);
        channels.push((wanted, channel));
        listener
    }
}

impl Topic {
    fn has(&self, event: &Event) -> bool {
        match (event, &self.namespace) {
            (Event::Fire { task, .. }, Some(namespace)) => namespace.as_str() == task.namespace(),
            (Event::Fire { .. }, None) => true,
            (Event::Leader { .. } | Event::Node { .. }, _) => self.has_cluster,
        }
    }
}
