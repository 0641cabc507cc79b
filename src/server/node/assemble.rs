//! Puts a node together from its world and its settings, and starts its loops. `node.rs` runs and stops it.

mod messenger;

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;

use crate::Operations;
use crate::config::Config;
use crate::node::activity::ActivitySources;
use crate::node::answers::Answers;
use crate::node::disk_monitor::{trim, watch_disk};
use crate::node::error::NodeError;
use crate::node::flows::Homes;
use crate::node::jobs::{MemberOrigins, report_urls};
use crate::node::known_peers::Memory;
use crate::node::shared::OwnSettings;
use crate::node::time::{trusted_clock, watch_time};
use crate::node::world::World;
use crate::node::{Node, found};
use crate::risk_monitor::RiskMonitor;
use xcron_cluster::admin::{self, Cluster, Nodes, Routes};
use xcron_cluster::net::{self, Peers};
use xcron_cluster::peer::{Call, NoPeers};
use xcron_cluster::placement::{self, Placement};
use xcron_cluster::raft::{self, Groups};
use xcron_cluster::router::{self, DirectoryFollower, FlowLedgers, Quotas, Replicas, Router};
use xcron_fire::dispatch::{self, Dispatcher};
use xcron_fire::features::jobs::ReportUrls;
use xcron_fire::features::periods::{PeriodParts, keep_periods};
use xcron_fire::firing::{self, Firing};
use xcron_fire::flows::{FlowParts, keep_flows};
use xcron_fire::handover::keep_handovers;
use xcron_fire::test_clock::ObservedDeliver;
use xcron_fire::windows::Windows;
use xcron_runtime::disk::Space;
use xcron_runtime::failure::Failure;
use xcron_runtime::secret::ClusterSecret;
use xcron_runtime::trusted_clock::TrustedClock;
use xcron_storage::identity::{Identity, Stage};
use xcron_storage::wal::{self, Wal, WalError};

/// The settings and shared handles from which most of a node's parts are built.
struct CommonParts<'a, P> {
    config: &'a Config,
    world: &'a World<P>,
    groups: &'a Groups,
    windows: &'a Windows,
    space: &'a Space,
    trusted_clock: &'a TrustedClock,
    failure: &'a Failure,
}

impl Node {
    /// [`Self::assemble`] with a secret for this run alone.
    #[cfg(test)]
    pub(super) async fn start<P: net::ListenPeers>(config: Config, world: World<P>) -> Result<Self, NodeError> {
        let secret = ClusterSecret::generate(world.entropy.as_ref()).1;
        Self::assemble(config, world, secret).await
    }

    /// Recovers the data on disk, and starts the groups, their firing, and this node's part in the cluster.
    #[expect(
        clippy::too_many_lines,
        reason = "one list of the parts, in the order in which they start"
    )]
    pub(super) async fn assemble<P: net::ListenPeers>(
        config: Config,
        mut world: World<P>,
        secret: ClusterSecret,
    ) -> Result<Self, NodeError> {
        found::warn_of_groups(&config, world.identity.groups);
        let failure = Failure::default();
        let observed = observe(&mut world);
        let windows = Windows::new(world.identity.groups, world.metrics.fire.clone());
        let trusted_clock = trusted_clock(&config, &world);
        let (local, peers) = peers(&world).unzip();
        let call: Arc<dyn Call> = match &peers {
            Some(peers) => Arc::new(peers.clone()),
            None => Arc::new(NoPeers),
        };

        // Recover the log and the groups.
        let parts = raft_parts(&world, &windows, &call, &failure)?;
        let (groups, hosted) = Groups::start(parts, world.identity.stage == Stage::Founding).await?;
        mark_settled(&world)?;

        let mut watches = std::mem::take(&mut world.loops);
        let space = watch_disk(&world, &failure, &mut watches);
        let common = CommonParts {
            config: &config,
            world: &world,
            groups: &groups,
            windows: &windows,
            space: &space,
            trusted_clock: &trusted_clock,
            failure: &failure,
        };

        // Send the callbacks of the groups that this node leads.
        let origins = MemberOrigins::new(&config, &world);
        let dispatcher = dispatcher(&common, report_urls(&config, &world, secret, origins.clone()));
        let routes = routes(&world, call);
        let firing = Firing::start(firing_parts(&common, &dispatcher, &routes), hosted);

        // Serve requests, and maintain the stored data.
        maintain_store(&common, &mut watches);
        let replicas = replicas(&common, &dispatcher);
        maintain_runs(&config, &replicas, &failure, &mut watches);
        let router = Arc::new(router(&world, &replicas, &routes, &trusted_clock));
        watches.spawn(keep_handovers(groups.clone(), windows.clone(), router.clone()));

        // Follow the directory, and start the loops that depend on it.
        let directory = follow_directory(&world, &router, &replicas, &dispatcher, &mut watches);
        compact_logs(&groups, space.clone(), &directory, &mut watches);
        watches.spawn(keep_calendars(&common, &directory, &dispatcher));
        watches.spawn(periods(&common, &router));
        let risk_monitor = risk_monitor(&common, &mut watches);

        // Report on the cluster, and send its alerts.
        let operations = Arc::<Operations>::default();
        let sources = activity_sources(&common, &directory, &dispatcher, &risk_monitor, &operations);
        let cluster = part_in_cluster(&common, &directory, sources, routes, peers);
        watches.spawn(keep_alerts(&common, &router, &directory, &cluster));
        watches.extend(origins.map(|origins| origins.follow(cluster.clone())));

        // Respond to peers, and move groups towards the plan.
        let is_alone = world.peers.is_none();
        let clock = trusted_clock.clone();
        let (mut loops, moving) = cluster_loops(&config, &mut world, local, &groups, replicas, &cluster, clock);
        loops.spawn(admin::log_nodes(world.view.clone(), dispatcher.events().clone()));
        let searches = dispatcher.searches();
        watch_time(&mut loops, &groups, searches, &world, &trusted_clock, &failure);

        Ok(Self {
            risk_monitor,
            operations,
            config,
            channels: channel_parts(&world),
            test_calls: Arc::new(crate::TestCalls::new(world.deliver.clone())),
            clock: world.clock,
            entropy: world.entropy,
            metrics: world.metrics,
            failure,
            groups,
            router,
            directory,
            cluster,
            windows,
            dispatcher,
            firing,
            observed,
            view: world.view,
            is_alone,
            trusted_clock,
            unserved: Arc::default(),
            _loops: loops,
            _watches: watches,
            moving,
            identity_store: world.identity_store,
        })
    }
}

/// On the test clock, puts an observer in front of the callbacks.
fn observe<P>(world: &mut World<P>) -> Option<Arc<ObservedDeliver>> {
    world.clock.frozen()?;
    let observed = Arc::new(ObservedDeliver::new(world.deliver.clone(), world.clock.clone()));
    world.deliver = observed.clone();
    Some(observed)
}

fn raft_parts<P>(
    world: &World<P>,
    windows: &Windows,
    call: &Arc<dyn Call>,
    failure: &Failure,
) -> Result<raft::RaftParts, NodeError> {
    Ok(raft::RaftParts {
        node: world.identity.node,
        wal: open_log(world, failure)?,
        kv: world.kv.clone(),
        header_keys: world.header_keys.clone(),
        spools: world.spools.clone(),
        blocking: world.blocking.clone(),
        applying: world.applying.clone(),
        entropy: world.entropy.clone(),
        count: world.identity.groups,
        log_steps: world.log.steps,
        hook: Arc::new(windows.clone()),
        call: call.clone(),
        failure: failure.clone(),
        metrics: world.metrics.raft.clone(),
        clock: world.clock.clone(),
    })
}

/// Keeps the logs short: shorter while there is little space, and longer while a continuous backup lacks them.
#[inline]
fn compact_logs(groups: &Groups, space: Space, directory: &DirectoryFollower, watches: &mut JoinSet<()>) {
    let directory = directory.watch();
    let saved_ms = move || Some(directory.borrow().as_ref()?.followed()?.saved_ms);
    watches.spawn(raft::compact_followed_logs(
        groups.clone(),
        move || space.is_short(),
        saved_ms,
    ));
}

fn risk_monitor<P>(common: &CommonParts<'_, P>, watches: &mut JoinSet<()>) -> Arc<RiskMonitor> {
    let risk_monitor = Arc::new(RiskMonitor::new(
        common.world.deliver.clone(),
        common.config.target_rules(),
        common.config.is_set_up(),
    ));
    if risk_monitor.target_rules.is_some() {
        watches.spawn(
            risk_monitor
                .clone()
                .watch_blocked_targets(common.groups.clone(), common.world.metrics.fire.targets_blocked.clone()),
        );
    }
    risk_monitor
}

/// Keeps a copy of the directory, and the limits of flows that it has.
fn follow_directory<P>(
    world: &World<P>,
    router: &Arc<Router>,
    replicas: &Replicas,
    dispatcher: &Dispatcher,
    watches: &mut JoinSet<()>,
) -> Arc<DirectoryFollower> {
    let directory = Arc::new(DirectoryFollower::new(router.clone(), world.clock.clone()));
    watches.spawn(directory.clone().follow());
    watches.spawn(router.clone().keep_quotas(directory.watch()));
    dispatcher.note_late_runs_for(directory.watch());
    let homes = Homes {
        node: world.identity.node,
        router: router.clone(),
        replicas: replicas.clone(),
    };
    watches.spawn(keep_flows(FlowParts {
        metrics: world.metrics.fire.clone(),
        dispatcher: dispatcher.clone(),
        ledgers: Arc::new(homes),
        directory: directory.watch(),
        clock: world.clock.clone(),
    }));
    directory
}

/// Starts the loops that trim histories on a full disk and verify the replicas.
fn maintain_store<P>(common: &CommonParts<'_, P>, watches: &mut JoinSet<()>) {
    let trim = trim::run(
        common.groups.clone(),
        common.space.clone(),
        common.world.view.clone(),
        common.failure.clone(),
        trim::POLL_INTERVAL,
    );
    watches.spawn(trim);

    let verify_interval = Duration::from_secs(common.config.store.verify_interval_secs);
    watches.spawn(common.groups.clone().keep_verified(verify_interval));
}

/// Starts the loops that maintain the lists of runs and their kept output.
fn maintain_runs(config: &Config, replicas: &Replicas, failure: &Failure, watches: &mut JoinSet<()>) {
    watches.spawn(replicas.clone().keep_runs(failure.clone()));
    watches.spawn(
        replicas
            .clone()
            .keep_output(config.fire.output_bytes_max, failure.clone()),
    );
}

fn channel_parts<P>(world: &World<P>) -> crate::ChannelParts {
    crate::ChannelParts {
        messenger: world.messenger.clone(),
        header_keys: world.header_keys.clone(),
    }
}

fn keep_alerts<P>(
    common: &CommonParts<'_, P>,
    router: &Arc<Router>,
    directory: &DirectoryFollower,
    cluster: &Cluster,
) -> impl Future<Output = ()> + use<P> {
    xcron_fire::features::alerts::keep_alerts(xcron_fire::features::alerts::AlertParts {
        groups: common.groups.clone(),
        router: router.clone(),
        directory: directory.watch(),
        windows: common.windows.clone(),
        messenger: Arc::new(messenger::ClusterMessenger {
            own: common.world.messenger.clone(),
            cluster: cluster.clone(),
        }),
        clock: common.world.clock.clone(),
        trusted_clock: common.trusted_clock.clone(),
        metrics: common.world.metrics.fire.clone(),
        failure: common.failure.clone(),
    })
}

fn keep_calendars<P>(
    common: &CommonParts<'_, P>,
    directory: &DirectoryFollower,
    dispatcher: &Dispatcher,
) -> impl Future<Output = ()> + use<P> {
    xcron_fire::features::calendars::keep_calendars(xcron_fire::features::calendars::CalendarParts {
        groups: common.groups.clone(),
        directory: directory.watch(),
        searches: dispatcher.searches().clone(),
        trusted_clock: common.trusted_clock.clone(),
        retention_ms: common.config.retention_secs * 1_000,
        failure: common.failure.clone(),
    })
}

fn periods<P>(common: &CommonParts<'_, P>, router: &Arc<Router>) -> futures_util::future::BoxFuture<'static, ()> {
    Box::pin(keep_periods(PeriodParts {
        groups: common.groups.clone(),
        router: router.clone(),
        trusted_clock: common.trusted_clock.clone(),
        metrics: common.world.metrics.fire.clone(),
        failure: common.failure.clone(),
    }))
}

/// How this node presents itself to its peers, and the way to them; `None` for a node alone.
fn peers<P>(world: &World<P>) -> Option<(Arc<net::Local>, Peers)> {
    let peers = world.peers.as_ref()?;
    let local = Arc::new(net::Local {
        node: world.identity.node,
        key: world.identity.key,
        cluster: world.identity.cluster,
        secret: peers.secret.clone(),
        clock: world.clock.clone(),
        entropy: world.entropy.clone(),
        metrics: world.metrics.net.clone(),
        memory: Arc::new(peers.memory.clone()),
    });
    let calls = Peers::new(net::PeerParts {
        local: local.clone(),
        addresses: Arc::new(Nodes(world.view.clone())),
        dialer: peers.dialer.clone(),
    });
    Some((local, calls))
}

/// The sources of what this node tells its peers about its own activity.
fn activity_sources<P>(
    common: &CommonParts<'_, P>,
    directory: &DirectoryFollower,
    dispatcher: &Dispatcher,
    risk_monitor: &Arc<RiskMonitor>,
    operations: &Arc<Operations>,
) -> ActivitySources {
    ActivitySources {
        settings: OwnSettings::new(
            common.config,
            dispatcher.report_urls().secret.clone(),
            &common.world.header_keys,
        ),
        risk_monitor: risk_monitor.clone(),
        view: common.world.view.clone(),
        space: common.space.clone(),
        trusted_clock: common.trusted_clock.clone(),
        output_bytes_max: common.config.fire.output_bytes_max,
        groups: common.groups.clone(),
        dispatcher: dispatcher.clone(),
        directory: directory.watch(),
        metrics: common.world.metrics.clone(),
        deliver: common.world.deliver.clone(),
        messenger: common.world.messenger.clone(),
        audit: common.world.audit.clone(),
        operations: operations.clone(),
    }
}

fn part_in_cluster<P>(
    common: &CommonParts<'_, P>,
    directory: &DirectoryFollower,
    sources: ActivitySources,
    routes: Routes,
    peers: Option<Peers>,
) -> Cluster {
    let memory = common.world.peers.as_ref().map(|peers| peers.memory.clone());
    Cluster::new(admin::ClusterParts {
        observing: Arc::new(admin::Observing::new(sources)),
        remembered: Arc::new(move || memory.as_ref().map_or_default(Memory::addresses)),
        foreign: common.world.peers.as_ref().and_then(|peers| peers.foreign.clone()),
        node: common.world.identity.node,
        cluster: common.world.identity.cluster,
        view: common.world.view.clone(),
        directory: directory.watch(),
        directory_age: directory.age(),
        space: common.space.clone(),
        gossip: common.world.peers.as_ref().map(|peers| peers.membership.clone()),
        groups: common.groups.clone(),
        routes,
        health: Arc::default(),
        peers,
        metrics: common.world.metrics.cluster.clone(),
        clock: common.world.clock.clone(),
        trusted_clock: common.trusted_clock.clone(),
        replace_after_ms: common.config.replace_after_secs * 1_000,
        stopping: Arc::default(),
    })
}

/// Starts the loops for the cluster: the first set answers peers and publishes facts; the second set moves groups towards the
/// plan.
fn cluster_loops<P: net::ListenPeers>(
    config: &Config,
    world: &mut World<P>,
    local: Option<Arc<net::Local>>,
    groups: &Groups,
    replicas: Replicas,
    cluster: &Cluster,
    trusted_clock: TrustedClock,
) -> (JoinSet<()>, JoinSet<()>) {
    let (mut loops, mut moving) = (JoinSet::new(), JoinSet::new());
    loops.spawn(cluster.clone().watch_clock());
    loops.spawn(cluster.clone().watch_health());
    let (Some(peers), Some(local)) = (world.peers.take(), local) else {
        return (loops, moving);
    };
    let answers = Answers {
        groups: groups.clone(),
        replicas,
        cluster: cluster.clone(),
    };
    loops.spawn(peers.memory.clone().keep());
    loops.spawn(peers.memory.follow(world.view.clone()));
    let limits = net::ConnectionsMax::of_files(config.files.peers);
    loops.spawn(async move {
        if let Some(listener) = peers.listener.end().await {
            net::serve(listener, local, Arc::new(answers), limits, std::future::pending()).await;
        }
    });
    loops.spawn(cluster.clone().publish());
    let placement = Placement::new(placement::PlacementParts {
        node: world.identity.node,
        groups: groups.clone(),
        view: world.view.clone(),
        directory: cluster.directory(),
        clock: world.clock.clone(),
        trusted_clock,
        replace_after_ms: config.replace_after_secs * 1_000,
        callback: Duration::from_millis(config.fire.timeout_ms),
        stopping: cluster.stopping(),
    });
    let placement = placement.checking_successors(cluster.hand_over());
    moving.spawn(placement.checking_room(cluster.ask_for_room()).run());
    moving.spawn(placement::remove_lost_replicas(groups.clone(), world.view.clone()));
    (loops, moving)
}

fn routes<P>(world: &World<P>, direct: Arc<dyn Call>) -> Routes {
    Routes {
        direct,
        links: Arc::default(),
        view: world.view.clone(),
    }
}

fn firing_parts<P>(common: &CommonParts<'_, P>, dispatcher: &Dispatcher, routes: &Routes) -> firing::FiringParts {
    firing::FiringParts {
        windows: common.windows.clone(),
        dispatcher: dispatcher.clone(),
        nodes: Arc::new(routes.clone()),
        clock: common.world.clock.clone(),
        trusted_clock: common.trusted_clock.clone(),
        failure: common.failure.clone(),
        blocking: common.world.blocking.clone(),
        metrics: common.world.metrics.fire.clone(),
        window_ms: common.config.fire.window_ms,
        window_tasks_max: common.config.fire.window_tasks_max as usize,
        count: common.world.identity.groups,
    }
}

/// Marks the identity as settled. From now on, a missing log is a loss and a missing group is on other nodes. Neither may be
/// created again.
fn mark_settled<P>(world: &World<P>) -> Result<(), NodeError> {
    if world.identity.stage == Stage::Settled {
        return Ok(());
    }
    let settled = Identity {
        stage: Stage::Settled,
        ..world.identity.clone()
    };
    Ok(world.identity_store.save(&settled)?)
}

fn replicas<P>(common: &CommonParts<'_, P>, dispatcher: &Dispatcher) -> Replicas {
    Replicas::new(router::ReplicaParts {
        groups: common.groups.clone(),
        deadline: Duration::from_millis(common.config.request_timeout_ms),
        clock: Arc::new(common.trusted_clock.clone()),
        space: common.space.clone(),
        retention_ms: common.config.retention_secs * 1_000,
        flows: FlowLedgers::default(),
        quotas: Quotas::default(),
        backups: router::BackupViews::default(),
        jobs: Arc::new(dispatcher.clone()),
        searches: dispatcher.searches().clone(),
    })
}

fn router<P>(world: &World<P>, replicas: &Replicas, routes: &Routes, trusted_clock: &TrustedClock) -> Router {
    Router::new(router::RouterParts {
        forwarded: world.metrics.node.forwarded.clone(),
        node: world.identity.node,
        replicas: replicas.clone(),
        call: Arc::new(routes.clone()),
        hints: Arc::new(routes.clone()),
        clock: Arc::new(trusted_clock.clone()),
    })
}

fn dispatcher<P>(common: &CommonParts<'_, P>, report_urls: ReportUrls) -> Dispatcher {
    let parts = dispatch::DispatchParts {
        groups: common.groups.clone(),
        windows: common.windows.clone(),
        limits: common.config.queue_limits(),
        bursts: dispatch::BurstLimits {
            prepare_ms: common.config.fire.prepare_ms,
            prepared_bytes: usize::try_from(common.config.fire.prepared_bytes).unwrap_or(usize::MAX),
            preconnect_ms: common.config.fire.preconnect_ms,
            unrecorded_max: common.config.fire.unrecorded_max as usize,
        },
        lacks_files: common.config.fire.in_flight_max > common.config.files.in_flight,
        deliver: common.world.deliver.clone(),
        capture: common.config.fire.capture,
        report_urls,
        space: common.space.clone(),
        retry: common.config.retry.stated_policy(),
        retention_ms: common.config.retention_secs * 1_000,
        failed_retention_ms: match common.config.failed_retention_secs {
            0 => xcron_types::limits::FAILED_MS_MAX,
            secs => secs * 1_000,
        },
        expires_open_failures: common.config.failed_retention_secs != 0,
        clock: common.world.clock.clone(),
        trusted_clock: common.trusted_clock.clone(),
        entropy: common.world.entropy.clone(),
        metrics: common.world.metrics.fire.clone(),
        failure: common.failure.clone(),
    };
    let dispatcher = Dispatcher::counting_busy(parts, common.world.metrics.busy_responses.clone());
    dispatcher.set_slow_limits(common.config.slow_limits());
    dispatcher
}

/// Opens the log and starts its writer. The writer blocks on the disk, so it has its own thread.
fn open_log<P>(world: &World<P>, failure: &Failure) -> Result<Wal, NodeError> {
    let options = wal::Options {
        new_log_id: world.entropy.next_u64(),
        segment_bytes: world.log.segment_bytes,
        ..wal::Options::default()
    };
    let synced = world.peers.as_ref().map(|peers| peers.memory.own_log());
    let (wal, writer) = wal::open(
        world.log.files.clone(),
        options,
        world.clock.clone(),
        world.metrics.wal.clone(),
        synced.unwrap_or_default(),
    )?;
    let failure = failure.clone();
    let ended = move |error: Option<WalError>| {
        if let Some(error) = error {
            failure.report(error.to_string());
        }
    };
    world
        .log
        .runner
        .start(writer, Box::new(ended))
        .map_err(NodeError::Thread)?;
    Ok(wal)
}
