//! The HTTP API: its routes, and what the handlers need. No other module depends on the HTTP server library.
//!
//! `compat.rs` has the three calls of `/xcron/`, `v1/` has all others. Each has a description of itself beside its handler
//! (`reference.rs`). `request.rs` checks requests, `envelope.rs` renders answers, `server.rs` handles the connections. The API decides nothing about tasks: it checks a request, passes it to
//! [`Tasks`], and renders the result. Used by `node.rs`.

use std::fmt;
use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use tokio::sync::watch;

use crate::clock::Clock;
use crate::cluster::ClusterCalls;
use crate::entropy::Entropy;
use crate::events::Events;
use crate::pace::CreatePace;
use crate::readiness::Readiness;
use crate::router::{DirectoryCalls, Tasks};
use crate::searches::Searches;
use crate::secret::ClusterSecret;
use reference::pages;
use reference::routes::Routes;

mod access;
mod answers;
mod audit;
mod audited;
mod backup;
mod bodies;
mod body;
mod call;
mod cluster;
mod compat;
mod context;
mod dashboard;
mod edit;
mod envelope;
mod error;
mod export;
mod flows;
mod guard;
mod health;
mod limits;
mod metrics;
mod monitoring;
mod namespaces;
mod operations;
mod page_tokens;
mod problem;
mod rate;
mod reference;
mod request;
mod schedule;
mod search;
mod secrets;
mod server;
mod shares;
mod sight;
mod team;
mod tls;
mod tokens;
mod v1;
mod verify;
mod waiting;

pub use access::{Access, AccessRules};
pub use audit::{Audit, AuditSink, AuditSinks};
pub use bodies::Bodies;
pub use guard::Guard;
pub use metrics::Metrics;
pub use monitoring::monitoring;
pub use operations::Operations;
pub use secrets::SigningSecrets;
pub use server::{Listen, ServeLimits, ServerParts, serve};
pub use tls::Certificate;
pub use v1::{BatchPlaces, Forecasts};
pub use waiting::{WaitingState, app_until};

/// What the handlers need.
#[derive(Clone)]
pub struct ApiState {
    pub tasks: Arc<dyn Tasks>,
    /// Changes facts about the whole cluster.
    pub directory: Arc<dyn DirectoryCalls>,
    /// Reads the state of the cluster, and drains nodes.
    pub cluster: Arc<dyn ClusterCalls>,
    /// Work that goes on after its request was answered.
    pub operations: Arc<Operations>,
    pub forecast: Arc<Forecasts>,
    pub signing_secrets: SigningSecrets,
    /// The time of a request, and the clock for its duration.
    pub clock: Arc<dyn Clock>,
    /// Source of the request ids and task ids.
    pub entropy: Arc<dyn Entropy>,
    /// Seals the tokens of pages.
    pub secret: ClusterSecret,
    /// The state that `/readyz` reports.
    pub readiness: watch::Receiver<Readiness>,
    pub metrics_text: Arc<dyn Fn() -> String + Send + Sync>,
    pub metrics: Arc<Metrics>,
    /// What happens on this node.
    pub events: Events,
    /// Who has changed something.
    pub audit: Audit,
    /// Places for the parts of batches.
    pub batches: Arc<BatchPlaces>,
    /// Makes creates give way to the fires.
    pub pace: Arc<CreatePace>,
    /// Runs long searches in schedules.
    pub searches: Searches,
    /// The setting of the same name; 0: no limit.
    pub requests_per_second: u32,
}

impl fmt::Debug for ApiState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ApiState")
            .field("readiness", &self.readiness)
            .finish_non_exhaustive()
    }
}

pub type App = Router;

type Shared = State<Arc<ApiState>>;

pub fn app(state: ApiState) -> App {
    let calls = routes()
        .router
        .fallback(compat::unknown_path)
        .method_not_allowed_fallback(compat::wrong_method)
        .with_state(Arc::new(state));
    dashboard::with_pages(calls)
}

/// All routes, with the description of each call.
fn routes() -> Routes {
    Routes::default()
        .on(&compat::CREATE, compat::create)
        .on(&compat::DELETE, compat::delete)
        .on(&compat::QUERY, compat::query)
        .merge(v1::routes())
        .merge(flows::routes())
        .merge(namespaces::routes())
        .merge(limits::routes())
        .merge(audited::routes())
        .merge(tokens::routes())
        .merge(secrets::routes())
        .merge(export::routes())
        .merge(backup::routes())
        .on(&cluster::STATUS, cluster::status)
        .on(&cluster::ACTIVITY, cluster::activity)
        .on(&verify::VERIFY, verify::verify)
        .on(&waiting::INIT, cluster::init)
        .on(&cluster::REPLICAS, cluster::replicas)
        .on(&cluster::DRAIN, cluster::drain)
        .on(&cluster::REMOVE, cluster::remove)
        .on(&cluster::ACCEPT_CLOCK, cluster::accept_clock)
        .on(&health::ALIVE, health::alive)
        .on(&health::READY, health::ready)
        .on(&health::METRICS, health::metrics)
        .on(&pages::OPENAPI, pages::openapi)
        .on(&pages::DOCS, pages::docs)
        .on(&pages::PROBLEMS, pages::problems)
        .on(&pages::PROBLEM, pages::problem)
}

#[cfg(test)]
mod tests;
#[cfg(test)]
pub(crate) use tests::open;
