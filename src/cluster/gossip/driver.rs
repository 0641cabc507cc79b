//! The task that runs chitchat: starts it, passes this node's facts to it, computes views from its state, contacts
//! addresses that it does not know, and restarts it if it fails. Started by `gossip.rs`.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use chitchat::{ChitchatConfig, ChitchatHandle, ChitchatId, FailureDetectorConfig, spawn_chitchat};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::gossip::contacts::Contacts;
use crate::gossip::facts::{self, Facts};
use crate::gossip::readings::Readings;
use crate::gossip::retired::Retired;
use crate::gossip::transport::SealedTransport;
use crate::gossip::view::{ClusterView, ViewBuilder};
use crate::gossip::{DEAD_GRACE, HEARTBEAT_IGNORED, HEARTBEAT_PRIOR, PHI, SAMPLES};
use xcron_runtime::clock::Clock;
use xcron_types::id::NodeId;

/// The cluster name for chitchat. It is the same for all clusters, because the seal separates them.
/// The number keeps out nodes of the former consensus engine: they would become members that no replica can talk to.
const CHITCHAT_CLUSTER: &str = "xcron2";
/// How often to read chitchat's whole state. It does not announce every change, for example when it forgets a dead node.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Pause before chitchat is restarted after a failure. Doubled after each failed restart.
const REOPEN_PAUSE: Duration = Duration::from_secs(1);
const REOPEN_PAUSE_MAX: Duration = Duration::from_secs(30);
/// Maximum number of members that a leaving node informs directly. They inform the others.
const FAREWELLS_MAX: usize = 16;
/// Number of gossip rounds that a leaving node waits, so that the others can fetch its last facts.
const FAREWELL_ROUNDS: u32 = 2;

/// Whether and how the gossip must end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stop {
    /// It continues.
    No,
    /// It stops without a message, as after a crash.
    Silently,
    /// It stops after it has informed the other nodes.
    Politely,
}

/// Shared by the handles and the task.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) facts: Mutex<Facts>,
    /// Notified when the facts have changed.
    pub(super) changed: Notify,
    pub(super) stop: watch::Sender<Stop>,
    pub(super) view: watch::Sender<Arc<ClusterView>>,
    /// The node and incarnation of each process that has gone silent without announcing its stop.
    pub(super) vanished: Mutex<BTreeSet<(NodeId, u64)>>,
}

/// The state of the task.
pub(super) struct Gossip {
    pub(super) shared: Arc<Shared>,
    pub(super) transport: SealedTransport,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) listen: SocketAddr,
    pub(super) interval: Duration,
    pub(super) incarnation: u64,
    pub(super) seeds: watch::Receiver<BTreeSet<SocketAddr>>,
    pub(super) contacts: Contacts,
    pub(super) view_builder: ViewBuilder,
    pub(super) readings: Readings,
}

/// Why a session with chitchat has ended.
enum End {
    Stopped,
    /// chitchat has failed.
    Failed(String),
}

impl Gossip {
    /// Opens the socket and starts chitchat on it.
    pub(super) async fn open(&self) -> Result<ChitchatHandle, String> {
        let me = self.shared.facts.lock().clone();
        let config = ChitchatConfig {
            chitchat_id: ChitchatId::new(facts::name(me.node), self.incarnation, me.peer),
            cluster_id: CHITCHAT_CLUSTER.to_owned(),
            gossip_interval: self.interval,
            listen_addr: self.listen,
            // `Contacts` does this: it resolves names through `Network`, and does not forget addresses.
            seed_nodes: Vec::new(),
            failure_detector_config: FailureDetectorConfig::new(
                PHI,
                SAMPLES,
                HEARTBEAT_IGNORED,
                HEARTBEAT_PRIOR,
                DEAD_GRACE,
            ),
            marked_for_deletion_grace_period: DEAD_GRACE,
            catchup_callback: None,
            extra_liveness_predicate: None,
        };
        let encoded = me.encode(false).map(|(key, value)| (key.to_owned(), value));
        spawn_chitchat(config, encoded.to_vec(), &self.transport)
            .await
            .map_err(|error| format!("{error:#}"))
    }

    /// Runs until the gossip is stopped.
    pub(super) async fn run(mut self, first: ChitchatHandle) {
        let mut opened = Ok(first);
        let mut pause = REOPEN_PAUSE;
        loop {
            let error = match opened {
                Ok(handle) => match self.session(&handle).await {
                    End::Stopped => {
                        // It has ended in any case. An error means that it had already ended.
                        let _ = handle.shutdown().await;
                        return;
                    }
                    End::Failed(error) => {
                        pause = REOPEN_PAUSE;
                        error
                    }
                },
                Err(error) => {
                    pause = (pause * 2).min(REOPEN_PAUSE_MAX);
                    error
                }
            };
            self.transport.reporter.reopened(&error);
            tokio::select! {
                () = sleep(pause) => {}
                _ = stopped(&self.shared) => return,
            }
            // chitchat has lost its state, so its version numbers start again. With the old incarnation, other nodes
            // would ignore them.
            self.incarnation = self.clock.wall_ms().max(self.incarnation + 1);
            opened = self.open().await;
        }
    }

    async fn session(&mut self, handle: &ChitchatHandle) -> End {
        let mut ended = pin!(handle.termination_watcher());
        let mut live = handle.with_chitchat(|chitchat| chitchat.live_nodes_watcher()).await;
        let mut ticks = interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let shared = self.shared.clone();
        loop {
            tokio::select! {
                stop = stopped(&shared) => {
                    if stop == Stop::Politely {
                        self.say_farewell(handle).await;
                    }
                    return End::Stopped;
                }
                ended = &mut ended => {
                    let error = ended.err().map_or_else(|| "no reason given".to_owned(), |error| format!("{error:#}"));
                    return End::Failed(error);
                }
                () = shared.changed.notified() => self.publish_facts(handle).await,
                Ok(()) = live.changed() => self.update_view(handle).await,
                Ok(()) = self.seeds.changed() => self.contact(handle),
                _ = ticks.tick() => {
                    self.update_view(handle).await;
                    self.contact(handle);
                }
            }
        }
    }

    /// Passes this node's facts to chitchat, which sends those that have changed.
    async fn publish_facts(&mut self, handle: &ChitchatHandle) {
        let encoded = self.shared.facts.lock().encode(false);
        set(handle, encoded).await;
        self.update_view(handle).await;
    }

    /// Computes a view from chitchat's state, and publishes it if it has changed.
    async fn update_view(&mut self, handle: &ChitchatHandle) {
        let (readings, reporter) = (&mut self.readings, &self.transport.reporter);
        let (heard, retired) = handle
            .with_chitchat(|chitchat| (readings.sightings(chitchat, reporter), Retired::of(chitchat)))
            .await;
        *self.transport.retired.lock() = retired;
        let vanished = heard.iter().filter(|process| !process.is_alive && !process.has_left);
        *self.shared.vanished.lock() = vanished
            .map(|process| (process.facts.node, process.incarnation))
            .collect();

        let me = self.shared.facts.lock().clone();
        let view = self
            .view_builder
            .view(&me, self.incarnation, heard, self.clock.monotonic_ms());
        for member in view.live().filter(|member| member.facts.node != me.node) {
            self.contacts.remember(member.facts.peer);
        }
        self.shared.view.send_if_modified(|shown| {
            let is_new = **shown != view;
            if is_new {
                *shown = Arc::new(view);
            }
            is_new
        });
    }

    /// Contacts addresses that chitchat does not contact itself.
    fn contact(&mut self, handle: &ChitchatHandle) {
        let is_reachable = |address: &&SocketAddr| address.is_ipv4() == self.listen.is_ipv4();
        let seeds = self.seeds.borrow_and_update();
        self.contacts
            .set_seeds(seeds.iter().filter(is_reachable).copied().collect());
        drop(seeds);
        let live = others(&self.shared.view.borrow());
        for address in self.contacts.due(&live) {
            // This only fails if chitchat has ended, which the session notices.
            let _ = handle.gossip(address);
        }
    }

    async fn say_farewell(&mut self, handle: &ChitchatHandle) {
        let encoded = self.shared.facts.lock().encode(true);
        set(handle, encoded).await;
        let live = others(&self.shared.view.borrow());
        for address in live.into_iter().take(FAREWELLS_MAX) {
            let _ = handle.gossip(address);
        }
        sleep(self.interval * FAREWELL_ROUNDS).await;
    }
}

async fn set(handle: &ChitchatHandle, encoded: [(&'static str, String); 4]) {
    let encoded = &encoded;
    handle
        .with_chitchat(|chitchat| {
            for (key, value) in encoded {
                chitchat.self_node_state().set(key, value);
            }
        })
        .await;
}

/// Completes when the gossip must stop.
async fn stopped(shared: &Shared) -> Stop {
    let mut stop = shared.stop.subscribe();
    let stop = stop.wait_for(|stop| *stop != Stop::No).await;
    stop.map_or(Stop::Silently, |stop| *stop)
}

/// The addresses of the other live members.
fn others(view: &ClusterView) -> BTreeSet<SocketAddr> {
    let others = view.live().filter(|member| member.facts.node != view.me);
    others.map(|member| member.facts.peer).collect()
}
