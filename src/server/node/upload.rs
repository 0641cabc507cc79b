//! Receives a backup on a node that does not belong to a cluster yet, and creates a new cluster from it.
//!
//! An upload is a `Begin` step, any number of `Part` steps, and a `Finish` step. The data goes into a subdirectory
//! until it is verified, so after an interrupted restore the node still waits for a cluster, as it did before.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use crate::config::Config;
use crate::http::waiting::Restores;
use crate::node::restore::{Restoring, UPLOAD_PREFIX};
use xcron_cluster::admin::init::{Founded, Init, InitError};
use xcron_core::backup::{FINGERPRINT_NAME, Provenance, RestoreStep, fingerprints, is_other_secret};
use xcron_runtime::secret::{ClusterSecret, PEM_REFUSAL};
use xcron_storage::identity::{DataDirectory, Identity, IdentityError, Stage};
use xcron_types::id::{GroupCount, NodeId};

/// A restore is abandoned if the client sends nothing for this long.
const SILENCE_MAX: Duration = Duration::from_mins(10);
const STEPS_QUEUED_MAX: usize = 4;
const START_POLL_INTERVAL: Duration = Duration::from_millis(100);
const START_POLLS_MAX: u32 = 80;
const OTHER_SECRET: &str = "this node's secret is not that of the backup, so receivers would refuse all signatures. \
    Start the nodes with the old secret, or pass --new-secret";

#[derive(Debug)]
pub(super) struct Uploads {
    init: Init,
    /// The settings, data directory and secret to restore with. Set only while the node is waiting for a cluster.
    destination: Mutex<Option<Destination>>,
    node: OnceLock<NodeId>,
    /// The latest upload. Starting a new restore replaces it.
    current: tokio::sync::Mutex<Option<Upload>>,
    /// The restore that is waiting to become the new cluster.
    verified: Mutex<Option<VerifiedRestore>>,
    bootstrap_lock: tokio::sync::Mutex<()>,
}

#[derive(Debug)]
struct VerifiedRestore {
    data_path: PathBuf,
    groups: GroupCount,
}

#[derive(Clone, Debug)]
struct Destination {
    config: Config,
    data: Arc<DataDirectory>,
    secret: ClusterSecret,
}

#[derive(Debug)]
struct Upload {
    id: u32,
    next_step_number: u32,
    /// Passes the steps to the thread that restores them.
    step_sender: mpsc::Sender<RestoreStep>,
    result: Arc<RestoreResultSlot>,
}

/// Empty until the restore has ended. Then it holds the new cluster, or the reason for the failure.
type RestoreResultSlot = OnceLock<Result<Founded, InitError>>;

impl Upload {
    /// Passes `step` to the restore if it is the next one. Any other step, such as a repeated one, only asks for the
    /// result. Returns the new cluster once the restore has finished, and `None` until then.
    async fn accept_step(&mut self, step_number: u32, step: RestoreStep) -> Result<Option<Founded>, InitError> {
        if step_number == self.next_step_number {
            // Sending fails if the restore has already ended. Its result, returned below, gives the reason.
            drop(self.step_sender.send(step).await);
            self.next_step_number += 1;
        }
        self.result.get().cloned().transpose()
    }
}

fn failed(cause: impl std::fmt::Display) -> InitError {
    InitError::Failed(format!("{cause}"))
}

/// Returns the fingerprints by which a backup identifies a cluster secret without revealing it.
fn fingerprints_as_in_backups(secret: &ClusterSecret) -> Vec<String> {
    fingerprints(&secret.signing_texts(xcron_types::id::DEFAULT, FINGERPRINT_NAME))
}

/// Whether the secret was read from a PEM or SSH key file. Every line of the file counts as a key, so a well-known line
/// such as `BEGIN` gives it away.
fn is_from_pem_or_ssh_file(secret: &ClusterSecret) -> bool {
    secret.fingerprints().iter().any(|key| key.public)
}

/// Checks that a node with the cluster secret `secret` may restore a backup.
///
/// A secret can consist of several keys, as during a rotation. `backup_fingerprints` identifies each key of the cluster
/// that made the backup.
fn check_secret(
    secret: &ClusterSecret,
    backup_fingerprints: &[String],
    allows_other_secret: bool,
) -> Result<(), InitError> {
    let own_fingerprints = fingerprints_as_in_backups(secret);
    if !is_other_secret(backup_fingerprints, &own_fingerprints) {
        return Ok(());
    }

    // Another secret changes the signatures of all callbacks, so it needs the operator's consent.
    if !allows_other_secret {
        return Err(failed(OTHER_SECRET));
    }
    // Every line of a secret counts as a key. In a PEM or SSH key file, that would include the `BEGIN` line, which
    // everybody knows.
    if is_from_pem_or_ssh_file(secret) {
        return Err(failed(format!("the new cluster secret is refused: {PEM_REFUSAL}")));
    }
    Ok(())
}

/// Opens the store in `config.data` for a restore. The restored cluster will start with its runs on hold.
fn open_restore(config: &Config, node: NodeId, provenance: Provenance) -> Result<Restoring, InitError> {
    let mut restoring = Restoring::begin(config).map_err(failed)?;
    restoring.set_node(node);
    restoring.set_provenance(provenance);
    restoring.hold_firing();
    Ok(restoring)
}

fn is_upload(file_name: &str) -> bool {
    file_name
        .strip_prefix(UPLOAD_PREFIX)
        .is_some_and(|id| id.parse::<u32>().is_ok())
}

impl Uploads {
    pub(super) fn new(init: Init) -> Self {
        Self {
            init,
            destination: Mutex::default(),
            node: OnceLock::new(),
            current: tokio::sync::Mutex::default(),
            verified: Mutex::default(),
            bootstrap_lock: tokio::sync::Mutex::default(),
        }
    }

    /// Starts accepting restores, and deletes the partial uploads that an earlier process has left.
    pub(super) fn open(&self, config: &Config, data: &Arc<DataDirectory>, secret: &ClusterSecret) {
        for file in std::fs::read_dir(data.path()).into_iter().flatten().flatten() {
            if is_upload(&file.file_name().to_string_lossy()) {
                drop(std::fs::remove_dir_all(file.path()));
            }
        }

        *self.destination.lock() = Some(Destination {
            config: config.clone(),
            data: data.clone(),
            secret: secret.clone(),
        });
    }

    /// Sets the node id for the restored data. Called once the node is known to have no data of its own.
    pub(super) fn expect(&self, node: NodeId) {
        self.node.get_or_init(|| node);
    }

    pub(super) fn close(&self) {
        self.destination.lock().take();
    }

    /// Whether the node has started, and has stopped waiting for a cluster.
    fn has_cluster(&self) -> bool {
        self.destination.lock().is_none() && self.node.get().is_some()
    }

    /// Waits a limited time until the node has inspected its data directory. The API accepts requests before that.
    async fn wait_for_startup(&self) {
        for _ in 0..START_POLLS_MAX {
            if self.node.get().is_some() {
                break;
            }
            tokio::time::sleep(START_POLL_INTERVAL).await;
        }
    }

    /// Moves a verified restore into the data directory of the node that is bootstrapping the cluster. Returns `None`
    /// if no restore is ready.
    pub(super) fn adopt(&self, identity: &mut Identity) -> Option<Result<(), IdentityError>> {
        let VerifiedRestore { data_path, groups } = self.verified.lock().take()?;
        let data = self.destination.lock().as_ref()?.data.clone();

        identity.groups = groups;
        identity.stage = Stage::Settled;
        Some(data.adopt(&data_path, identity))
    }

    /// Checks the first step of the backup upload `id`, and starts the thread that restores the further steps.
    fn begin(self: &Arc<Self>, id: u32, first_step: RestoreStep) -> Result<Upload, InitError> {
        let RestoreStep::Begin {
            groups,
            provenance,
            allows_other_secret,
        } = first_step
        else {
            // The client is continuing an upload that this node no longer knows.
            return Err(failed(
                "the node has restarted, or another restore has begun; start again",
            ));
        };

        let not_waiting = || failed("this node is not waiting for a cluster");
        let Destination { config, secret, .. } = self.destination.lock().clone().ok_or_else(not_waiting)?;
        let node = *self.node.get().ok_or_else(not_waiting)?;

        check_secret(&secret, &provenance.secrets, allows_other_secret)?;

        // Restore into a subdirectory, so that a failed upload leaves the node's own data untouched.
        let config = Config {
            data: config.data.join(format!("{UPLOAD_PREFIX}{id}")),
            groups,
            ..config
        };
        Ok(self.spawn_restore(id, config, node, provenance))
    }

    /// Starts a thread that restores a backup into `config.data`, and returns the upload that feeds it.
    fn spawn_restore(self: &Arc<Self>, id: u32, config: Config, node: NodeId, provenance: Provenance) -> Upload {
        let (step_sender, step_receiver) = mpsc::channel(STEPS_QUEUED_MAX);
        let result_slot = Arc::new(RestoreResultSlot::new());
        let upload = Upload {
            id,
            // Step 0 has begun the upload.
            next_step_number: 1,
            step_sender,
            result: result_slot.clone(),
        };

        let uploads = self.clone();
        let runtime = Handle::current();
        // `receive` is async but does blocking I/O, so it gets a thread of its own.
        tokio::task::spawn_blocking(move || {
            let result = match open_restore(&config, node, provenance) {
                Ok(restoring) => runtime.block_on(uploads.receive(restoring, step_receiver, &config)),
                Err(error) => Err(error),
            };
            // Only leftovers are removed: a successful restore has already moved its data out of the directory.
            drop(std::fs::remove_dir_all(&config.data));
            result_slot.get_or_init(|| result);
        });
        upload
    }

    /// Returns the cluster that this node is a member of. Call this only if there is one, because the underlying call
    /// would otherwise create it.
    async fn existing_cluster(&self) -> Result<Founded, InitError> {
        self.init.found().await
    }

    /// Writes the uploaded parts of a backup, verifies them, and bootstraps the cluster. Does blocking I/O although it
    /// is async, so it must run on a blocking thread.
    async fn receive(
        &self,
        mut restoring: Restoring,
        mut steps: mpsc::Receiver<RestoreStep>,
        config: &Config,
    ) -> Result<Founded, InitError> {
        let expected_inventory = loop {
            match tokio::time::timeout(SILENCE_MAX, steps.recv()).await {
                Ok(Some(RestoreStep::Part(part))) => restoring.add(part).map_err(failed)?,
                Ok(Some(RestoreStep::Finish(expected_inventory))) => break expected_inventory,
                // The client has gone silent or sent a second `Begin`, or a newer upload has replaced this one.
                _ => return Err(failed("the restore broke off; start again")),
            }
        };
        // The inventory has the backup's task counts and a hash of its rows, which the received parts must match.
        restoring.finish(expected_inventory).await.map_err(failed)?;

        let _bootstrap_guard = self.bootstrap_lock.lock().await;
        // A newer upload drops this one's sender, which closes the channel.
        if steps.is_closed() {
            return Err(failed("another restore has begun"));
        }
        self.bootstrap_from_restore(config).await
    }

    /// Has the node bootstrap a cluster from the verified restore in `config.data`. Fails if the node has become a
    /// member of another cluster in the meantime. The caller must hold `bootstrap_lock`.
    async fn bootstrap_from_restore(&self, config: &Config) -> Result<Founded, InitError> {
        // The node's startup code does the bootstrap. It takes the restore out of `verified` if it uses it.
        *self.verified.lock() = Some(VerifiedRestore {
            data_path: config.data.clone(),
            groups: config.groups,
        });
        let bootstrap_result = self.init.found().await;

        match (self.verified.lock().take(), bootstrap_result) {
            // The restore was not taken, so the result describes a cluster that already existed.
            (Some(_unused_restore), Ok(existing)) => Err(InitError::Member(existing.cluster)),
            (_, result) => result,
        }
    }
}

impl Restores for Uploads {
    fn has_begun(&self) -> bool {
        self.current.try_lock().map_or(true, |current| current.is_some())
    }

    /// Handles one step of the backup upload `id`. Returns the new cluster once the restore has finished, and `None`
    /// while it is still in progress.
    ///
    /// A node handles one upload at a time, so a new `id` replaces any upload in progress.
    fn take(
        self: Arc<Self>,
        id: u32,
        step_number: u32,
        step: RestoreStep,
    ) -> BoxFuture<'static, Result<Option<Founded>, InitError>> {
        Box::pin(async move {
            self.wait_for_startup().await;

            let mut current = self.current.lock().await;
            if let Some(upload) = current.as_mut().filter(|upload| upload.id == id) {
                return upload.accept_step(step_number, step).await;
            }

            // An unknown id begins a new upload, unless the node is already a member of a cluster.
            if self.has_cluster() {
                let existing = self.existing_cluster().await?;
                return Err(InitError::Member(existing.cluster));
            }
            // `step_number` needs no check here, because `begin` refuses every step but an upload's first.
            *current = Some(self.begin(id, step)?);
            Ok(None)
        })
    }
}
