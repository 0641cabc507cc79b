//! A node: its settings (`config`), how its parts are put together (`node`), and its HTTP API.
//!
//! `compat` has the three calls of `/xcron/`, `v1` has all others, and `http` what they share. The API checks a
//! request, passes it to [`Tasks`], and renders the result. It leaves decisions about tasks to `core`, except which
//! fields a `PUT` keeps although it omits them (`v1/replacement.rs`).
//!
//! In this crate, `#[inline]` marks code that rarely runs: startup, and the routes for administration. An inline, generic or `async`
//! function is compiled by its caller, here the unoptimised command line, which shortens the build. Code that must be fast is reached
//! through a plain function. See doc/design/code.md#build-profiles.
//!
//! # Bounds of the routes
//!
//! Every request counts towards its caller's share of connections and of the memory for bodies
//! (`src/server/http/server/tests/shares.rs`). These routes have a further bound:
//!
//! - `reports/{token}`: Each namespace's jobs have a share of connections. Reports are limited in size and rate
//!   (`tests/it/jobs.rs`).
//! - `channels`, `alerts`, `calendars`: A number and a size for each kind. A changed rule or calendar costs one log
//!   entry in each group (`src/core/features/alerts/channel/tests/directory.rs`,
//!   `src/core/features/alerts/apply/tests/shared.rs`).
//! - `alerts/{name}/messages`: Returns 20 messages with 3 events each.
//! - A calendar's dry run: Examines 1,000 tasks, in the queue of schedule searches (`src/runtime/searches.rs`).
//! - `callbacks:test`: A few slots for each namespace (`src/server/v1/test_call.rs`).
//! - `channels/{name}/test`: Shares the bound of `callbacks:test`, and waits a second before it is refused
//!   (`tests/it/long/channels.rs`).
//! - `runs`, `stats`: Reads only the namespace's rows, in at most 16 rounds of 32,768 for a page
//!   (`src/cluster/router/runs/tests.rs`).
//! - `audit`: Each node searches its memory for one page (`src/server/auth/audit/listed.rs`).
//! - `forecast` with `at`: One count at a time for each namespace, for at most 20 seconds
//!   (`src/cluster/router/forecast/exact.rs`).
//! - `tasks:count`: Counts a limited number of tasks.
//! - `fires:retry`: Searches and writes for about two seconds each, and retries one page of runs.
//! - `fires:resolve`: Resolves one page of runs.
//! - `backfill`: Reads one task's history, and makes at most one write for each of 100 due times.
//! - `cancel-run`, `deletion`, `position`, `request`, `undelete`: Concerns one task.
//! - `clock`, `secrets`, `export/limits`, `docs`: Reads from memory.
//! - `clock/advance`, `default-quota`, `backup/complete`, and those under `cluster`: Refuses a team's token
//!   (`src/server/tests/access.rs`).
//!
//! # Limits of the machine and of connections
//!
//! - **Open files** are budgeted at startup. The store is served first, because fjall stops when it cannot open a
//!   file. Settings that exceed their share are lowered with a warning.
//! - **`Transfer-Encoding: gzip`** without `chunked` gets 400, as RFC 9112 requires; with it, 501.
//! - **Logging** uses a bounded queue, so a slow reader blocks nothing.
//! - **A second stop signal** counts only after a second, because supervisor and terminal may each send one.
//! - **`Host` is checked on loopback,** because `Origin` does not stop DNS rebinding.
//!
//! Rejected:
//!
//! - Counting each `open`: fjall opens its own files.
//! - `tracing-appender`: it neither reports dropped lines nor bounds the final flush.
//!
//! A namespace gets another connection only while it holds fewer than are free, which needs no configuration and
//! always leaves room.
//!
//! A task could aim its callback at xcron's own API. A node recognises such a request by the header `xcron-task-id`,
//! which tasks cannot override.
//!
//! Rejected:
//!
//! - Queuing excess requests: they hold the very connections being protected.
//! - Closing busy connections: leaves writes with unknown outcomes.
//! - Recognizing callbacks by address: proxies and NAT change it.
//! - Also reading `Forwarded`: proxies pass on the header they do not set, so clients could spoof addresses.
//! - Waiting for audit writes: a slow disk would block revocations.
//! - An audit file per team: unbounded files and disk.

use std::fmt;
use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use tokio::sync::watch;

use crate::http::routes::Routes;
use crate::http::{fallback, health, waiting};
use crate::openapi::pages;
use xcron_cluster::admin::ClusterCalls;
use xcron_cluster::router::{DirectoryCalls, Tasks};
use xcron_fire::throttle::CreatePace;
use xcron_runtime::busy_threads::BusyThreads;
use xcron_runtime::clock::Clock;
use xcron_runtime::entropy::Entropy;
use xcron_runtime::events::Events;
use xcron_runtime::readiness::Readiness;
use xcron_runtime::searches::Searches;
use xcron_runtime::secret::ClusterSecret;

mod auth;
mod compat;
pub mod config;
mod dashboard;
mod http;
mod incidents;
pub mod node;
mod openapi;
mod operations;
pub mod risk_monitor;
mod v1;

pub use crate::auth::access::{Access, AccessRules};
pub use crate::auth::audit::{Audit, AuditSink, AuditSinks};
pub use crate::http::bodies::Bodies;
pub use crate::http::guard::Guard;
pub use crate::http::metrics::Metrics;
pub use crate::http::monitoring::monitoring;
pub use crate::http::server::{Listen, ServeLimits, ServerParts, serve};
pub use crate::http::tls::Certificate;
pub use crate::http::waiting::{WaitingState, app_until};
pub use crate::operations::Operations;
pub use crate::v1::secrets::SigningSecrets;
pub use crate::v1::{BatchPlaces, ChannelParts, Forecasts, Jobs, TestCalls};

/// What the handlers need.
#[derive(Clone)]
pub struct ApiState {
    pub continuity: Arc<dyn xcron_cluster::router::continuity::ContinuityCalls>,
    pub risk_monitor: Arc<risk_monitor::RiskMonitor>,
    pub tasks: Arc<dyn Tasks>,
    pub health: Arc<dyn xcron_cluster::router::health::HealthCalls>,
    /// Changes facts about the whole cluster.
    pub directory: Arc<dyn DirectoryCalls>,
    pub alerts: Arc<dyn xcron_cluster::router::alerts::AlertCalls>,
    pub calendars: Arc<dyn xcron_cluster::router::calendars::CalendarCalls>,
    pub channels: ChannelParts,
    /// Only under `xcron dev --clock`.
    pub test_clock: Option<Arc<xcron_fire::test_clock::TestClock>>,
    /// Reads the state of the cluster, and drains nodes.
    pub cluster: Arc<dyn ClusterCalls>,
    /// Work that goes on after its request was answered.
    pub operations: Arc<Operations>,
    pub forecast: Arc<Forecasts>,
    pub jobs: Arc<Jobs>,
    pub test_calls: Arc<TestCalls>,
    pub runs: Arc<dyn xcron_cluster::router::runs::RunCalls>,
    pub signing_secrets: SigningSecrets,
    /// The time of a request, and the clock for its duration.
    pub clock: Arc<dyn Clock>,
    /// Source of the request ids and task ids.
    pub entropy: Arc<dyn Entropy>,
    /// Seals the tokens of pages.
    pub secret: ClusterSecret,
    /// The state that `/readyz` reports.
    pub readiness: watch::Receiver<Readiness>,
    /// That of `/readyz?scope=node`.
    pub node_readiness: watch::Receiver<Readiness>,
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
    pub busy_threads: Arc<BusyThreads>,
    /// Runs long searches in schedules.
    pub searches: Searches,
    /// The setting of the same name; 0: no limit.
    pub requests_per_second: u32,
    /// The most requests that this node can have in flight for one flow.
    pub flow_requests_max: usize,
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

#[inline]
pub fn app(state: ApiState) -> App {
    shared_app(Arc::new(state))
}

/// Like [`app`], for a state that background loops use too.
#[inline]
fn shared_app(state: Arc<ApiState>) -> App {
    let calls = routes()
        .router
        .fallback(fallback::unknown_path)
        .method_not_allowed_fallback(fallback::wrong_method)
        .with_state(state);
    dashboard::with_pages(calls)
}

/// All routes, with the description of each call.
#[inline]
fn routes() -> Routes {
    compat::routes()
        .merge(v1::routes())
        .merge(waiting::routes())
        .merge(health::routes())
        .merge(pages::routes())
}

#[cfg(test)]
mod tests;
#[cfg(test)]
pub(crate) use tests::open;
