//! Runs a node and stops it in order. `assemble.rs` puts it together.
//!
//! Everything outside the node comes in through [`World`]: `serve` passes the real one, the simulation its own.

mod activity;
mod answers;
mod assemble;
mod audit_file;
mod bootstrap;
mod certificate;
mod damage;
mod disk_monitor;
mod error;
mod flows;
mod found;
mod front;
mod gauges;
mod jobs;
mod known_peers;
mod metrics;
mod newcomer;
mod open;
mod outdated_peers;
mod readiness;
mod recover;
mod reload;
mod replay;
mod restore;
mod secret;
mod shared;
mod time;
mod trusted_time;
mod upload;
mod wait;
mod watchdog;
mod world;

use std::future::Future;
use std::net::SocketAddr;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use certificate::CertificateFiles;
use front::ApiServer;
use futures_util::future::LocalBoxFuture;
use known_peers::Memory;
use metrics::AllMetrics;
use parking_lot::Mutex;
use readiness::{Unserved, Verdicts, Watched};
use reload::reload;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::config::Config;
use xcron_cluster::admin::Cluster;
use xcron_cluster::gossip::ClusterView;
use xcron_cluster::net;
use xcron_cluster::raft::Groups;
use xcron_cluster::router::{DirectoryFollower, Router};
use xcron_fire::dispatch::Dispatcher;
use xcron_fire::firing::Firing;
use xcron_fire::test_clock::{ObservedDeliver, TestClock};
use xcron_fire::windows::Windows;
use xcron_runtime::clock::Clock;
use xcron_runtime::entropy::Entropy;
use xcron_runtime::failure::Failure;
use xcron_runtime::readiness::Readiness;
use xcron_runtime::secret::ClusterSecret;
use xcron_runtime::trusted_clock::TrustedClock;
use xcron_storage::identity::{Identity, IdentityError, IdentityStore, Stage};
use xcron_types::instant::rfc3339_ms;

pub use audit_file::last_forwarded;
pub use bootstrap::{Bootstrap, Bootstrapped, PeerAccess, bootstrap};
pub use error::{BootstrapError, NodeError};
use xcron_types::limits::ATTEMPT_TIMEOUT_MS_MAX;

pub use front::{Listeners, Shown, Waiting, waiting};
pub use open::{check_outbound, note_damage};
pub use recover::{Offline, Survey};
pub use replay::Replaying;
pub use restore::Restoring;
pub use secret::{check_files, public_key_files};
pub use world::{Basics, LogWorld, PeerWorld, World};
pub use xcron_runtime::socket::listen;

/// How long a drained node, which leads nothing, may take to make sure of it.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a drained node goes on serving, so that `xcron cluster drain --wait` can learn the result from the node itself.
const DRAINED_LINGER: Duration = Duration::from_secs(2);
/// How long a stopping node waits for running changes of members.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long open requests may take to end while the node stops.
const REQUESTS_TIMEOUT: Duration = Duration::from_secs(5);
/// Time that is reserved for closing the groups, whatever else a stop waits for.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
/// Time that is reserved for the last requests and callbacks after the leaderships have moved.
const LAST_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a stopping node counts a round of its firing loops.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// How much later than the router's deadline an answer may be sent.
const ANSWER_GRACE: Duration = Duration::from_secs(2);

/// Runs a node until `shutdown` completes, it is drained, or a fault stops it. `open` completes once the node knows its identity;
/// until then the API answers that it waits, as `shown` says. `ready` is called once, when every group has a leader and the node
/// can serve.
pub async fn run<L: crate::Listen, P: net::ListenPeers>(
    config: Config,
    basics: Basics,
    shown: Shown,
    open: impl Future<Output = Result<World<P>, NodeError>>,
    listeners: Listeners<L>,
    ready: impl FnOnce(),
    shutdown: impl Future<Output = ()>,
) -> Result<(), NodeError> {
    let mut shutdown = pin!(shutdown);
    let mut renewing = JoinSet::new();
    let certificate = certificate(&config, &basics, &mut renewing)?;
    let served = certificate.clone().map(|files| files as crate::Certificate);
    let front = ApiServer::start(&config, &basics, served, shown, listeners);
    let world = tokio::select! {
        biased;
        () = &mut shutdown => {
            tracing::info!("the node was stopped before it joined a cluster");
            front.stop().await;
            return Ok(());
        }
        world = open => world?,
    };
    let memory = world.peers.as_ref().map(|peers| peers.memory.clone());
    let secret = secret::in_use(&basics, &world);
    let (awaited, monitor) = (newcomer::begin(&world)?, world.watchdog.clone());
    let node = Node::assemble(config, world, secret.clone()).await?;
    node.identity_store.note_sound()?;
    let verdicts = Verdicts::new(Readiness::Starting);
    let api = Arc::new(node.api(&verdicts, &basics, secret));
    if let Some(files) = certificate {
        node.risk_monitor.certificate.get_or_init(|| files);
    }
    front.note_tokens_in(node.risk_monitor.clone());
    front.show(
        crate::shared_app(api.clone()),
        node.directory.clone(),
        node.dispatcher.report_urls(),
    );
    let serving = node.watched().judge(&verdicts, &awaited, ready);
    let result = tokio::select! {
        biased;
        fault = node.failure.wait() => Err(NodeError::Fault(fault)),
        error = forgotten(memory.as_ref(), node.identity_store.as_ref()) => Err(error),
        duplicate = node.cluster.duplicate() => Err(BootstrapError::duplicate(node.groups.node(), &duplicate).into()),
        reason = node.serve_until_told(shutdown) => Ok(reason),
        never = serving => match never {},
        error = newcomer::delay_readiness(&node, &awaited) => Err(error.into()),
        never = watchdog::run(&node, &api, &verdicts, monitor) => match never {},
        never = Box::pin(crate::incidents::run(&api, node.groups.node(), node.directory.watch())) => match never {},
        never = node.cluster.keep_roster(node.directory.as_ref()) => match never {},
        drained = finish_drain(&node) => drained,
    };
    drop(api);
    let why = result
        .as_ref()
        .err()
        .map_or("the node is stopping".to_owned(), ToString::to_string);
    verdicts.node.send_replace(Readiness::NotReady(why.clone()));
    verdicts.cluster.send_replace(Readiness::NotReady(why));
    node.metrics.node.ready.set(false);
    let failure = node.failure.clone();
    match &result {
        Ok(reason) => node.stop(*reason, front).await,
        Err(_) => drop(front.stop()),
    }
    basics.audit.flush().await;
    // A fault during a regular stop is an error too.
    match failure.get() {
        Some(fault) => Err(NodeError::Fault(fault)),
        None => result.map(drop),
    }
}

/// [`run`] on the disk and the network of this machine. `api` is the address of the API's listener, and `opened` gets the node's identity.
#[inline]
pub fn run_on_this_machine<'a>(
    config: &'a Config,
    basics: &'a Basics,
    listeners: Listeners<TcpListener>,
    api: SocketAddr,
    opened: &'a dyn Fn(&Identity),
    ready: &'a dyn Fn(),
    shutdown: LocalBoxFuture<'a, ()>,
) -> LocalBoxFuture<'a, Result<(), NodeError>> {
    let (waiting, mut shown) = waiting();
    shown.awaits_secret = true;
    let open = async move {
        let readiness = waiting.readiness.clone();
        let world = World::open(config, basics, waiting, api).await;
        if config.idle_when_drained
            && let Err(NodeError::Enter(BootstrapError::Identity(error @ IdentityError::Drained(_)))) = &world
        {
            tracing::warn!("idling: {error}");
            readiness.send_replace(Readiness::NotReady(
                "this node was drained. To add it again, empty its volume".to_owned(),
            ));
            std::future::pending::<()>().await;
        }
        let world = world?;
        opened(&world.identity);
        Ok(world)
    };
    Box::pin(run(
        config.clone(),
        basics.clone(),
        shown,
        open,
        listeners,
        ready,
        shutdown,
    ))
}

/// Reads the certificate of the API, if there is one, and keeps it up to date.
#[inline]
fn certificate(
    config: &Config,
    basics: &Basics,
    renewing: &mut JoinSet<()>,
) -> Result<Option<Arc<CertificateFiles>>, NodeError> {
    if config.tls_cert_file == Path::new("") {
        return Ok(None);
    }
    let certificate = Arc::new(CertificateFiles::load(&config.tls_cert_file, &config.tls_key_file)?);
    let (current, metrics, clock) = (certificate.clone(), basics.metrics.api.clone(), basics.clock.clone());
    let (is_set_up, warned_day) = (config.is_set_up(), AtomicU64::new(0));
    renewing.spawn(reload(
        basics.metrics.node.reload_failures.clone(),
        "clients will reject the API's certificate: renew the one in tls_cert_file",
        move || {
            let Some(expiry_secs) = current.expiry_secs() else {
                return Ok(());
            };
            metrics.certificate_expiry.set(expiry_secs);
            let day = clock.real_ms() / 86_400_000;
            if let Some(warning) = crate::risk_monitor::certificate_warning(expiry_secs, clock.real_ms(), is_set_up)
                && warned_day.swap(day, Ordering::Relaxed) != day
            {
                tracing::warn!("{warning}");
            }
            if expiry_secs < clock.real_ms() / 1_000 {
                return Err(format!("it expired at {}", rfc3339_ms(expiry_secs * 1_000)));
            }
            Ok(())
        },
    ));
    let current = certificate.clone();
    renewing.spawn(reload(
        basics.metrics.node.reload_failures.clone(),
        "cannot reload the API's certificate; keeping the old one",
        move || current.renew(),
    ));
    Ok(Some(certificate))
}

/// Completes when other nodes have seen a later state of this node than its own, or when its knowledge of them cannot be stored.
async fn forgotten(memory: Option<&Memory>, identity_store: &dyn IdentityStore) -> NodeError {
    let Some(memory) = memory else {
        return std::future::pending().await;
    };
    tokio::select! {
        biased;
        () = memory.until_superseded() => bootstrap::mark_superseded(identity_store).into(),
        fault = memory.until_failed() => NodeError::Fault(fault),
    }
}

/// Completes when the node has been drained and may stop.
async fn finish_drain(node: &Node) -> Result<Reason, NodeError> {
    node.cluster.drained().await;
    tracing::info!("this node is drained; shutting down");
    mark_drained(node.identity_store.as_ref())?;

    tokio::time::sleep(DRAINED_LINGER).await;
    Ok(Reason::Drained)
}

/// Keeps a supervisor that restarts the process from undoing the drain.
fn mark_drained(identity_store: &dyn IdentityStore) -> Result<(), NodeError> {
    if let Some(identity) = identity_store.identity()? {
        let stage = Stage::Drained;
        identity_store.save(&Identity { stage, ..identity })?;
    }
    Ok(())
}

/// Why a node stops in order.
#[derive(Clone, Copy, Debug)]
enum Reason {
    /// The node received a signal at this monotonic time.
    Told(Duration),
    /// It was drained: it leads nothing and has no replicas.
    Drained,
}

/// The parts of a running node that several functions need.
struct Node {
    config: Config,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    metrics: Arc<AllMetrics>,
    failure: Failure,
    groups: Groups,
    router: Arc<Router>,
    directory: Arc<DirectoryFollower>,
    channels: crate::ChannelParts,
    test_calls: Arc<crate::TestCalls>,
    risk_monitor: Arc<crate::risk_monitor::RiskMonitor>,
    operations: Arc<crate::Operations>,
    cluster: Cluster,
    windows: Windows,
    dispatcher: Dispatcher,
    firing: Firing,
    /// Only on the test clock.
    observed: Option<Arc<ObservedDeliver>>,
    view: watch::Receiver<Arc<ClusterView>>,
    /// It has no peers.
    is_alone: bool,
    trusted_clock: TrustedClock,
    unserved: Arc<Mutex<Unserved>>,
    /// Loops for peers and gossip. They end with the node.
    _loops: JoinSet<()>,
    /// Loops that watch the disk, the log and the directory. They end with the node.
    _watches: JoinSet<()>,
    /// Placement. It ends first when the node stops.
    moving: JoinSet<()>,
    identity_store: Arc<dyn IdentityStore>,
}

impl Node {
    /// Completes when the node should stop serving, after `signal`. If no other node could take over, it must wait for
    /// its callbacks in flight anyway, and so keeps working until those have ended.
    async fn serve_until_told(&self, signal: impl Future<Output = ()>) -> Reason {
        signal.await;
        let told_at = self.clock.monotonic();

        if !self.cluster.can_be_spared() {
            self.log_callbacks_in_flight();
            let reserved = SETTLE_TIMEOUT + TRANSFER_TIMEOUT + LAST_TIMEOUT + CLOSE_TIMEOUT;
            let longest = Duration::from_millis(self.config.stop_timeout_ms).saturating_sub(reserved);
            drop(tokio::time::timeout(longest, self.dispatcher.outlast_current_requests()).await);
        }
        Reason::Told(told_at)
    }

    fn log_callbacks_in_flight(&self) {
        if let (_, in_flight @ 1..) = self.dispatcher.load() {
            tracing::info!(in_flight, "waiting for in-flight callbacks");
        }
    }

    /// Stops in order, within the time that the reason allows.
    async fn stop(mut self, reason: Reason, front: ApiServer) {
        let end = match reason {
            Reason::Told(at) => at + Duration::from_millis(self.config.stop_timeout_ms),
            Reason::Drained => {
                let longest = TRANSFER_TIMEOUT + Duration::from_millis(ATTEMPT_TIMEOUT_MS_MAX) + 2 * REQUESTS_TIMEOUT;
                self.clock.monotonic() + longest
            }
        };
        let left = || end.saturating_sub(self.clock.monotonic());
        let left_for_callbacks = || left().saturating_sub(LAST_TIMEOUT + CLOSE_TIMEOUT);

        // Leaderships move to other nodes before this one closes its connections. Clients are served until then.
        self.cluster.settle_members(SETTLE_TIMEOUT.min(left())).await;
        self.moving.shutdown().await;
        // Groups that need this node's vote start no run once they know that it stops, so they learn it last.
        if !self.cluster.can_be_spared() {
            self.wait_for_callbacks(left_for_callbacks().saturating_sub(TRANSFER_TIMEOUT))
                .await;
        }
        self.cluster.announce_end(left()).await;
        self.cluster
            .hand_everything_over(left_for_callbacks().max(left() / 2))
            .await;
        self.wait_for_callbacks(left_for_callbacks()).await;

        self.cluster.leave_gossip().await;
        let api = front.stop();
        self.firing.stop(left().saturating_sub(CLOSE_TIMEOUT)).await;
        // Requests without an answer by then are cut off. For their clients the result is unknown.
        drop(tokio::time::timeout(REQUESTS_TIMEOUT.min(left().saturating_sub(CLOSE_TIMEOUT)), api).await);
        let close = async {
            self.groups.shutdown().await;
            let kv = self.groups.kv().clone();
            self.groups.blocking().run(move || kv.flush()).await
        };
        match tokio::time::timeout(left().max(CLOSE_TIMEOUT), close).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::warn!(%error, "the store did not close cleanly; all acknowledged writes are in the log");
            }
            Err(_) => {
                tracing::warn!("timed out closing the groups; all acknowledged writes are on disk");
            }
        }
    }

    /// Waits at most `longest` for the callbacks in flight. The groups that this node leads keep running meanwhile.
    async fn wait_for_callbacks(&self, longest: Duration) {
        self.log_callbacks_in_flight();

        let mut ended = std::pin::pin!(tokio::time::timeout(longest, self.dispatcher.wind_down()));
        while tokio::time::timeout(ROUND_INTERVAL, &mut ended).await.is_err() {
            // The service manager's watchdog is fed for as long as rounds are counted.
            self.windows.count_round();
        }
    }

    /// The input for `/readyz` and the gauges of the node.
    fn watched(&self) -> Watched {
        Watched {
            windows: self.windows.clone(),
            cluster: self.cluster.clone(),
            groups: self.groups.clone(),
            router: self.router.clone(),
            view: self.view.clone(),
            clock: self.clock.clone(),
            trusted_clock: self.trusted_clock.clone(),
            metrics: self.metrics.clone(),
            failure: self.failure.clone(),
            is_alone: self.is_alone,
            replicas: self.config.replicas,
            directory: self.directory.watch(),
            directory_age: self.directory.age(),
            needs_token: self.config.needs_token(),
            unserved: self.unserved.clone(),
        }
    }

    /// The API of a node that serves.
    #[inline]
    fn api(&self, verdicts: &Verdicts, basics: &Basics, secret: ClusterSecret) -> crate::ApiState {
        let known = basics.secret.clone();
        let signing_secrets = move |namespace: &str, name: &str| Some(known.get()?.signing_texts(namespace, name));
        crate::ApiState {
            secret,
            tasks: self.router.clone(),
            continuity: self.router.clone(),
            risk_monitor: self.risk_monitor.clone(),
            alerts: self.router.clone(),
            health: self.router.clone(),
            calendars: self.router.clone(),
            test_clock: self.test_clock(),
            directory: self.directory.clone(),
            channels: self.channels.clone(),
            cluster: Arc::new(self.cluster.clone()),
            operations: self.operations.clone(),
            forecast: Arc::new(crate::Forecasts::new(self.dispatcher.clone())),
            jobs: self.jobs(),
            test_calls: self.test_calls.clone(),
            runs: self.router.clone(),
            clock: Arc::new(self.trusted_clock.clone()),
            entropy: self.entropy.clone(),
            readiness: verdicts.cluster.subscribe(),
            node_readiness: verdicts.node.subscribe(),
            metrics_text: self.metrics_text(),
            metrics: self.metrics.api.clone(),
            events: self.dispatcher.events().clone(),
            audit: basics.audit.clone(),
            signing_secrets: Arc::new(signing_secrets),
            batches: Arc::default(),
            pace: self.dispatcher.pace().clone(),
            busy_threads: basics.api_threads.clone(),
            searches: self.dispatcher.searches().clone(),
            requests_per_second: self.config.requests_per_second,
            flow_requests_max: self.config.slow_limits().flow_requests_max(self.config.queue_limits()),
        }
    }

    fn test_clock(&self) -> Option<Arc<TestClock>> {
        Some(Arc::new(TestClock {
            observed: self.observed.clone()?,
            surveys: self.router.surveys().clone(),
            clock: self.clock.clone(),
            groups: self.groups.clone(),
            windows: self.windows.clone(),
            dispatcher: self.dispatcher.clone(),
            stuck: tokio::sync::Mutex::default(),
        }))
    }

    fn jobs(&self) -> Arc<crate::Jobs> {
        let (urls, has_public_url) = (
            self.dispatcher.report_urls().clone(),
            jobs::has_public_url(&self.config),
        );
        Arc::new(crate::Jobs::new(
            self.router.clone(),
            urls,
            has_public_url,
            self.clock.clone(),
        ))
    }

    /// Encodes the metrics. Sets the gauges for current values just before.
    fn metrics_text(&self) -> Arc<dyn Fn() -> String + Send + Sync> {
        let sources = Mutex::new(gauges::GaugeSources {
            metrics: self.metrics.clone(),
            groups: self.groups.clone(),
            windows: self.windows.clone(),
            dispatcher: self.dispatcher.clone(),
            trusted_clock: self.trusted_clock.clone(),
            view: self.view.clone(),
            unserved: self.unserved.clone(),
        });
        Arc::new(move || sources.lock().encode())
    }
}

#[cfg(test)]
mod tests;
