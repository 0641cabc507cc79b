//! Opens the world for `serve`: the configured data directory, and the clock and network of this machine.
//!
//! `bootstrap.rs` finds the identity of the node. Called through `node::run`.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::config::Config;
use crate::node::audit_file::keep_in_files;
use crate::node::bootstrap::{self, Bootstrap, Bootstrapped, PeerAccess};
use crate::node::damage::needs_rejoin;
use crate::node::error::NodeError;
use crate::node::front::Waiting;
use crate::node::reload::reload;
use crate::node::secret;
use crate::node::trusted_time::{TRUSTED_TIME_FILE, TrustedTimeFile};
use crate::node::world::{Basics, LogWorld, World};
use xcron_cluster::gossip::{Membership, UdpNetwork};
use xcron_cluster::net::TcpDial;
use xcron_cluster::{format1, raft};
use xcron_outbound::channels::NetworkMessenger;
use xcron_outbound::deliver::{DeliverBuildError, DeliverOptions, HttpDeliver};
use xcron_runtime::blocking::Threads;
use xcron_runtime::clock::Clock;
use xcron_runtime::disk::{DISK_BYTES_MIN, Disk, DiskOf};
use xcron_runtime::metrics::Counter;
use xcron_runtime::secret::ClusterSecret;
use xcron_runtime::socket::listen;
use xcron_runtime::trust::certificates_in;
use xcron_storage::header_keys::HeaderKeys;
use xcron_storage::identity::{DataDirectory, IdentityError};
use xcron_storage::store::fjall_kv::FjallKv;
use xcron_storage::wal;
use xcron_types::limits::IDLE_PER_TARGET_MAX;

/// Every error text for damaged data on this disk contains this flag.
const REJOIN: &str = "--rejoin";

impl LogWorld {
    /// The log of a data directory, with its own thread for the writer.
    fn of(data: &DataDirectory, basics: &Basics, has_peers: bool) -> Result<Self, NodeError> {
        // In a cluster, round trips fill the batches anyway, and the waits of leader and followers would add up.
        let api_threads = if has_peers {
            Arc::default()
        } else {
            basics.api_threads.clone()
        };

        Ok(Self {
            files: Arc::new(data.open_log()?),
            segment_bytes: wal::Options::default().segment_bytes,
            steps: raft::LogSteps::default(),
            runner: Arc::new(wal::OwnThread { api_threads }),
        })
    }
}

impl World<TcpListener> {
    /// Opens the data directory, and takes the clock and network of this machine. A node without data waits here until it is in a
    /// cluster.
    pub async fn open(config: &Config, basics: &Basics, waiting: Waiting, api: SocketAddr) -> Result<Self, NodeError> {
        let Basics {
            clock,
            entropy,
            metrics,
            audit,
            ..
        } = basics.clone();
        let header_keys = secret::header_keys(config)?;
        let data = open_data(config, clock.as_ref())?;
        // Before a secret is made: the next start would take it for a given one, and would not found a cluster.
        let listen = |address| listen(address).map_err(|error| NodeError::PeerListen { address, error });
        let listener = config.peer_listen.0.map(listen).transpose()?;
        let (secret_path, secret) = secret::secret(config, &data, entropy.as_ref())?;
        secret::warn_about_readable(config, &secret_path);
        // A process opens one world.
        let _ = basics.secret.set(secret.clone());
        format1::migrate(data.clone(), DiskOf(config.data.clone())).await?;
        let known_secret = secret.clone();
        keep_in_files(&audit, &config.data, config.audit_writes).map_err(NodeError::Audit)?;
        audit.trust(&config.sign_on_tokens);
        let waiting = prepared(waiting, config, &data, &secret);
        let options = deliver_options(config)?;
        let deliver = HttpDeliver::new(&options, secret.clone(), clock.clone(), entropy.clone())?;
        let messenger = messenger(config, api, &deliver, &header_keys, &secret, &clock);
        let peer_access = listener.map(|listener| PeerAccess {
            listener,
            secret,
            dialer: Arc::new(TcpDial),
        });
        let Bootstrapped { identity, view, peers } = bootstrap::bootstrap(Bootstrap {
            config,
            identity_store: data.clone(),
            peer_access,
            waiting,
            api,
            clock: clock.clone(),
            entropy: entropy.clone(),
            network: Arc::new(UdpNetwork(Arc::new(deliver.peer_names()))),
            metrics: metrics.membership.clone(),
        })
        .await?;
        let gossip = peers.as_ref().map(|peers| peers.membership.clone());
        let failures = &metrics.node.reload_failures;
        let loops = read_again((secret_path, known_secret), gossip, deliver.clone(), failures);
        let log = LogWorld::of(&data, basics, peers.is_some())?;
        let kv = FjallKv::open_sized(&data.state(), config.store.memory(), config.files.tables)?;

        Ok(Self {
            clock,
            entropy,
            metrics,
            audit,
            watchdog: Some(deliver.clone()),
            deliver: Arc::new(deliver),
            messenger,
            identity,
            log,
            kv: Arc::new(kv),
            header_keys,
            spools: Arc::new(data.open_spools()?),
            applying: Arc::new(Threads::named("xcron-apply", 1).map_err(NodeError::Thread)?),
            blocking: Arc::new(Threads::start().map_err(NodeError::Thread)?),
            disk: Arc::new(DiskOf(config.data.clone())),
            view,
            peers,
            trusted_time: Arc::new(TrustedTimeFile::new(config.data.join(TRUSTED_TIME_FILE))),
            identity_store: data,
            loops,
        })
    }
}

/// Gives a waiting node what it needs to respond to `xcron cluster init`.
fn prepared(mut waiting: Waiting, config: &Config, data: &Arc<DataDirectory>, secret: &ClusterSecret) -> Waiting {
    waiting.uploads.open(config, data, secret);
    waiting.refusal = secret::refusal_of_new_cluster(config).map(|error| error.to_string());
    waiting
}

fn messenger(
    config: &Config,
    api: SocketAddr,
    deliver: &HttpDeliver,
    header_keys: &HeaderKeys,
    secret: &ClusterSecret,
    clock: &Arc<dyn Clock>,
) -> Arc<NetworkMessenger> {
    Arc::new(NetworkMessenger {
        deliver: deliver.clone(),
        header_keys: header_keys.clone(),
        secret: secret.clone(),
        clock: clock.clone(),
        dashboard: dashboard_origin(config, api),
    })
}

/// Where the links in alerts lead. A node's own address is of use only to somebody on its machine.
fn dashboard_origin(config: &Config, api: SocketAddr) -> Option<String> {
    let has_tls = !config.tls_cert_file.as_os_str().is_empty();
    let own = format!("{}://{api}", if has_tls { "https" } else { "http" });
    let public = config.public_url.0.first().cloned();
    public.or(api.ip().to_canonical().is_loopback().then_some(own))
}

/// Reads the files of the secret and of the credentials again while the node runs.
fn read_again(
    (path, secret): (PathBuf, ClusterSecret),
    gossip: Option<Membership>,
    deliver: HttpDeliver,
    failures: &Counter,
) -> JoinSet<()> {
    let mut loops = JoinSet::new();
    let old = "cannot reload the cluster secret file; keeping the old keys";
    loops.spawn(reload(failures.clone(), old, move || {
        secret::renew(&path, &secret, gossip.as_ref())
    }));
    let old = "cannot reload the credentials file; keeping the old credentials";
    loops.spawn(reload(failures.clone(), old, move || deliver.renew_credentials()));
    loops
}

/// Opens the data directory. With `--rejoin`, the old data is moved away first.
fn open_data(config: &Config, clock: &dyn Clock) -> Result<Arc<DataDirectory>, NodeError> {
    let data = Arc::new(DataDirectory::open(&config.data)?);
    if config.rejoin {
        if !data.may_be_set_aside() {
            return Err(data.healthy().into());
        }
        if let Some(aside) = data.set_aside(clock.wall_ms() / 1_000)? {
            tracing::warn!(directory = %aside.display(), "moved the old data aside; starting as a new node");
        }
    }
    // A directory of another release is refused before a secret or an audit log is made in it.
    match data.stored() {
        Ok(None) => {
            refuse_small_disk(config)?;
            if let Some(error) = secret::refusal_of_new_cluster(config).filter(|_| config.may_found_by_itself()) {
                return Err(error.into());
            }
        }
        Ok(Some(_)) | Err(IdentityError::Format1(_)) => {}
        Err(error) => return Err(error.into()),
    }
    Ok(data)
}

/// Refuses a small disk for a new node. A node that has tasks continues with the space that there is.
fn refuse_small_disk(config: &Config) -> Result<(), NodeError> {
    let room = DiskOf(config.data.clone()).room();
    // Some file systems report no size.
    let total_bytes = room.map_or(0, |room| room.total_bytes);
    if total_bytes == 0 || total_bytes >= DISK_BYTES_MIN {
        return Ok(());
    }
    let data = config.data.clone();
    Err(NodeError::SmallDisk { data, total_bytes })
}

fn deliver_options(config: &Config) -> Result<DeliverOptions, DeliverBuildError> {
    let named = |file: &PathBuf| Some(file.clone()).filter(|file| file != Path::new(""));
    let read = |path: PathBuf| {
        let no_pem =
            || io::Error::other("it contains no valid PEM certificate; convert DER and PKCS #7 files with openssl");
        let pem = std::fs::read(&path).and_then(|pem| certificates_in(&pem).map(|_| pem).ok_or_else(no_pem));
        pem.map_err(|error| DeliverBuildError::CaFile { path, error })
    };
    Ok(DeliverOptions {
        timeout_ms: config.fire.timeout_ms,
        connect_timeout_ms: config.fire.connect_timeout_ms,
        idle_per_target: (config.fire.in_flight_per_target_max as usize).min(IDLE_PER_TARGET_MAX),
        idle_total: config.files.idle as usize,
        lookups_max: config.fire.in_flight_max.min(config.files.in_flight) as usize,
        targets: config.target_rules(),
        extra_roots_pem: named(&config.fire.ca_file).map(read).transpose()?,
        credentials_file: named(&config.fire.credentials_file),
        proxy: config.fire.proxy.server()?,
        proxy_exceptions: config.fire.proxy_exceptions.clone(),
    })
}

/// Whether the settings for callbacks, and the files that they name, can be used.
pub fn check_outbound(config: &Config) -> Result<(), DeliverBuildError> {
    let Basics { clock, entropy, .. } = Basics::of_this_machine();
    let (_, any_secret) = ClusterSecret::generate(entropy.as_ref());
    HttpDeliver::new(&deliver_options(config)?, any_secret, clock, entropy).map(drop)
}

/// Notes a fault in the data directory if `--rejoin` is its remedy. From then on `--rejoin` is accepted. Also logs how
/// to save the tasks, because `--rejoin` gives them up here.
pub fn note_damage(config: &Config, error: &NodeError) {
    if !needs_rejoin(error) {
        return;
    }
    // An export cannot read what a migration cannot.
    if !matches!(error, NodeError::Migration(_)) {
        tracing::warn!(
            "{REJOIN} abandons the tasks in this directory. If no other node has them, first save those that are \
             readable: xcron export --data {} > tasks.ndjson",
            config.data.display()
        );
    }
    if let Err(error) = DataDirectory::note_damage(&config.data, &error.to_string()) {
        tracing::warn!(%error, "cannot record the damage in the data directory: --rejoin will be refused until this succeeds");
    }
}
