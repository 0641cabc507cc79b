//! The API from the start of the process: a node that waits for its cluster, or reads its disk, already answers `/healthz` and
//! `/readyz`.
//!
//! Owns the task of the API server, and the switch from the API of a waiting node to the whole API. `node.rs` starts and stops
//! it.

use std::future::Future;
use std::num::NonZeroU32;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::OptionFuture;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;

use crate::config::Config;
use crate::node::upload::Uploads;
use crate::node::{ANSWER_GRACE, Basics};
use xcron_cluster::admin::init::{self, Init, InitRequests};
use xcron_cluster::router::DirectoryCalls;
use xcron_runtime::readiness::Readiness;
use xcron_runtime::secret::ClusterSecret;

/// How long the API waits for the secret. After that it responds anyway, so that health checks work on a stalled disk.
const SECRET_TIMEOUT: Duration = Duration::from_secs(2);
const SECRET_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The node's side of the API while it waits for its identity.
#[derive(Debug)]
pub struct Waiting {
    /// The state that `/readyz` shows.
    pub readiness: watch::Sender<Readiness>,
    /// Requests of `xcron cluster init`.
    pub requests: InitRequests,
    pub(super) uploads: Arc<Uploads>,
    /// Set if the node must refuse to initialise an empty cluster.
    pub(super) refusal: Option<String>,
}

/// The API's side of [`Waiting`], for [`super::run`].
#[derive(Debug)]
pub struct Shown {
    readiness: watch::Receiver<Readiness>,
    init: Init,
    uploads: Arc<Uploads>,
    /// Whether the API accepts no connection until the node has read its secret.
    pub(super) awaits_secret: bool,
}

pub fn waiting() -> (Waiting, Shown) {
    let (init, requests) = init::channel();
    let (readiness, seen) = watch::channel(Readiness::Starting);
    let uploads = Arc::new(Uploads::new(init.clone()));
    let waiting = Waiting {
        readiness,
        requests,
        uploads: uploads.clone(),
        refusal: None,
    };
    (
        waiting,
        Shown {
            readiness: seen,
            init,
            uploads,
            awaits_secret: false,
        },
    )
}

/// The sockets at which a node answers HTTP requests.
#[derive(Debug)]
pub struct Listeners<L> {
    pub api: L,
    /// For `metrics_listen`.
    pub metrics: Option<L>,
}

pub(super) struct ApiServer {
    whole: Arc<OnceLock<crate::App>>,
    access: crate::Access,
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl ApiServer {
    /// Starts the API of a waiting node.
    pub(super) fn start<L: crate::Listen>(
        config: &Config,
        basics: &Basics,
        certificate: Option<crate::Certificate>,
        shown: Shown,
        listeners: Listeners<L>,
    ) -> Self {
        let whole = Arc::<OnceLock<crate::App>>::default();
        let metrics = basics.metrics.clone();
        let state = crate::WaitingState {
            readiness: shown.readiness,
            metrics_text: Arc::new(move || metrics.encode()),
            init: shown.init,
            restores: shown.uploads,
            entropy: basics.entropy.clone(),
        };
        let (stop, stopped) = oneshot::channel::<()>();
        let is_loopback = config.listen.ip().to_canonical().is_loopback();
        let access = access(config, basics);
        let parts = crate::ServerParts {
            app: crate::app_until(state, whole.clone()),
            whole: whole.clone(),
            guard: crate::Guard {
                is_loopback,
                hosts: config.allowed_hosts.0.clone().into(),
            },
            access: access.clone(),
            certificate,
            bodies: crate::Bodies::new(basics.clock.clone()),
            limits: limits(config),
            metrics: basics.metrics.api.clone(),
            audit: basics.audit.clone(),
            clock: basics.clock.clone(),
            entropy: basics.entropy.clone(),
        };
        // Monitoring ends with the API: its server is dropped then.
        let monitoring = listeners.metrics.map(|listener| {
            let parts = crate::ServerParts {
                app: crate::monitoring(&parts.app),
                whole: Arc::default(),
                guard: crate::Guard {
                    is_loopback: config
                        .metrics_listen
                        .0
                        .is_some_and(|address| address.ip().to_canonical().is_loopback()),
                    ..parts.guard.clone()
                },
                certificate: None,
                ..parts.clone()
            };
            crate::serve(listener, parts, std::future::pending())
        });
        let monitoring = OptionFuture::from(monitoring);
        let stopped = stopped.map(drop).shared();
        let serving = crate::serve(listeners.api, parts, stopped.clone());
        let runtime = basics
            .api_runtime
            .clone()
            .unwrap_or_else(tokio::runtime::Handle::current);
        let secret = basics.secret.clone();
        let task = runtime.spawn(async move {
            if shown.awaits_secret {
                wait_for_secret(&secret, stopped).await;
            }
            tokio::select! {
                () = serving => {}
                Some(()) = monitoring => {}
            }
        });
        Self {
            whole,
            access,
            stop,
            task,
        }
    }

    /// From now on `app` answers every request, and the tokens in the directory are accepted.
    pub(super) fn show(
        &self,
        app: crate::App,
        directory: Arc<dyn DirectoryCalls>,
        reports: &xcron_fire::features::jobs::ReportUrls,
    ) {
        self.access.recognise_reports(reports.clone());
        self.access.follow(directory);
        // This happens once: a node enters its cluster once.
        let _ = self.whole.set(app);
    }

    pub(super) fn note_tokens_in(&self, risk_monitor: Arc<crate::risk_monitor::RiskMonitor>) {
        self.access.note_tokens_in(risk_monitor);
    }

    /// Accepts no more connections. Completes when the open requests have ended.
    pub(super) fn stop(self) -> impl Future<Output = ()> {
        drop(self.stop);
        async move { drop(self.task.await) }
    }
}

fn limits(config: &Config) -> crate::ServeLimits {
    crate::ServeLimits {
        connections_max: config.connections_max,
        header_timeout: Duration::from_millis(config.header_timeout_ms),
        keep_alive: Duration::from_millis(config.keep_alive_ms),
        // Longer than the router's own deadline, so that its answer can still be sent.
        request_timeout: Duration::from_millis(config.request_timeout_ms) + ANSWER_GRACE,
    }
}

fn access(config: &Config, basics: &Basics) -> crate::Access {
    let rules = crate::AccessRules {
        is_open: !config.needs_token(),
        requests_per_second: NonZeroU32::new(config.requests_per_second),
        compat_without_token: config.compat_without_token.clone(),
        trusted_proxies: config.trusted_proxies.clone(),
    };
    let secret = basics.secret.clone();
    let is_operator = move |token| secret.get().is_some_and(|secret| secret.is_operator(token));
    crate::Access::new(rules, Arc::new(is_operator), basics.clock.clone())
}

/// Waits until the operator token can be verified, or the node stops. Meanwhile, clients wait in the listener's backlog.
async fn wait_for_secret(secret: &OnceLock<ClusterSecret>, stopped: impl Future<Output = ()>) {
    let polling = async {
        while secret.get().is_none() {
            tokio::time::sleep(SECRET_POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        _ = tokio::time::timeout(SECRET_TIMEOUT, polling) => {}
        () = stopped => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use xcron_runtime::entropy::SystemEntropy;

    #[tokio::test(start_paused = true)]
    async fn the_api_waits_until_the_secret_is_read() {
        let secret = OnceLock::new();
        let mut waiting = std::pin::pin!(wait_for_secret(&secret, std::future::pending()));
        assert!(tokio::time::timeout(SECRET_TIMEOUT / 4, &mut waiting).await.is_err());

        secret.get_or_init(|| ClusterSecret::generate(&SystemEntropy::default()).1);
        assert!(tokio::time::timeout(SECRET_TIMEOUT / 4, waiting).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_stop_ends_the_wait_for_the_secret() {
        let secret = OnceLock::new();
        let waiting = wait_for_secret(&secret, std::future::ready(()));
        assert!(waiting.now_or_never().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_secret_that_is_never_read_does_not_block_the_api() {
        let secret = OnceLock::new();
        assert!(
            tokio::time::timeout(2 * SECRET_TIMEOUT, wait_for_secret(&secret, std::future::pending()))
                .await
                .is_ok()
        );
    }
}
