//! The web dashboard. Each page has a file here and a template in `templates/`.
//!
//! Pages get all their data from the API, through a client with the visitor's permissions. So a page shows nothing that the visitor
//! could not fetch. They work without JavaScript; the modules in `assets/` add live updates.
//!
//! Pages work offline, and the content security policy allows only the node's own files. English strings are the
//! translation keys. Charts of runs, month views and dialogs are rendered by the node; scripts only add to them.
//!
//! Rejected:
//!
//! - Stored counts for filters: every create and run would pay for them. A count reads up to a limit instead, and
//!   pages show "1,000+".
//! - An index by name: every create would pay for it too, and people read such lists only while they are short.
//! - A test call as a temporary task: it would be retried, counted and alerted on, and could outlive the form.
//! - Fluent for translations: with two languages and no plurals, it only adds a second name per string.
//!
//! For the dashboard's live charts, each node keeps 120 seconds of attempt counts and lateness histograms in memory. A
//! node with dashboard viewers polls the others about once a second and shares the result, so more viewers add no peer
//! traffic.
//!
//! Cost: A node that had no viewers has not polled, so it cannot show a dead node's past activity, or earlier
//! elections.
//!
//! Rejected:
//!
//! - An event per run: 200 viewers of 2,000 runs/s need 400,000 events/s, and each sees one node.
//! - Reading `/metrics` in the browser: it covers one node, and has neither a history nor a maximum.
//! - Counts in gossip: clusters without viewers would pay too.
//! - `hdrhistogram`: it uses dense arrays, and our data is sparse.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::response::Response;
use axum::routing::{MethodRouter, get, post};
use futures_util::future::BoxFuture;

use crate::visit::{PageResult, Visit};

mod admin;
mod alerts;
mod api_text;
mod arg;
mod assets;
mod attention;
mod audit;
mod bulk;
mod calendars;
mod charts;
mod cluster;
mod confirm;
mod create;
mod definition;
mod edit;
mod error;
mod failed;
mod fields;
mod findings;
mod flows;
mod forecast;
mod form;
mod format;
mod frame;
mod host;
mod job_output;
mod language;
mod limits;
mod list;
mod login;
mod month;
mod move_tasks;
mod names;
mod overview;
mod periods;
mod postpone;
mod recent_runs;
mod retry;
mod revisions;
mod run;
mod run_list;
mod run_times;
mod runs;
mod saved;
mod search;
mod status;
mod target;
mod task;
mod task_form;
mod tasks;
#[cfg(test)]
mod tests;
mod time_range;
mod times;
mod visit;

pub use assets::{ASSETS_PATH, asset, asset_path};
pub use frame::{cookie, not_ready};
pub use host::{ACCEPTS_RECENT, Host};
pub use login::TOKEN_COOKIE;

/// Creates the [`Host`] through which the page for one request uses the server.
type ServerForRequest = Arc<dyn Fn(&Request) -> Box<dyn Host> + Send + Sync>;

/// The routes of all pages except [`home`]. `host_of` is called once for each request.
pub fn routes<H: Host>(host_of: impl Fn(&Request) -> H + Send + Sync + 'static) -> Router {
    pages(Arc::new(move |request| Box::new(host_of(request))))
}

/// Builds the router. `server_for` gives each request its access to the server that embeds the dashboard.
///
/// This function is not generic, so that the pages are compiled in this crate and not in the server's.
fn pages(server_for: ServerForRequest) -> Router {
    Router::new()
        .route("/forecast", get_page(forecast::page))
        .route("/schedules", get_page(tasks::schedules))
        .route("/timers", get_page(tasks::timers))
        .route("/search", get_page(search::page))
        .route("/confirm", get_page(confirm::page))
        .route("/runs", with_form(runs::page, failed::retry))
        .route("/tasks/{id}/runs/{run}", with_form(run::page, run::retry))
        .route("/calendars", with_form(calendars::list, calendars::change))
        .route("/calendars/{id}", with_form(calendars::page, calendars::submit))
        .route("/alerts", with_form(alerts::page, alerts::act))
        .route(
            "/alerts/channel",
            with_form(alerts::forms::channel, alerts::forms::save_channel),
        )
        .route("/alerts/rule", with_form(alerts::forms::rule, alerts::forms::save_rule))
        .route("/tasks", get_page(tasks::page))
        .route("/tasks/{id}", with_form(task::page, task::act))
        .route("/tasks/{id}/edit", with_form(edit::page, edit::submit))
        .route("/selection", with_form(bulk::review, bulk::submit))
        .route("/operations/{id}", with_form(bulk::progress, bulk::cancel))
        .route("/new", with_form(create::page, create::submit))
        .route("/failed", with_form(failed::page, failed::retry))
        .route("/retry", with_form(retry::page, retry::submit))
        .route("/flows", with_form(flows::page, flows::change))
        .route("/flows/target", get_page(target::page))
        .route("/flows/move", with_form(move_tasks::page, move_tasks::submit))
        .route("/cluster", with_form(cluster::page, cluster::drain))
        .route("/tokens", with_form(admin::tokens, admin::change_token))
        .route("/namespaces", with_form(admin::namespaces, admin::set_quota))
        .route("/audit", get_page(audit::page))
        .route("/login", with_form(login::page, login::log_in))
        .route("/logout", with_form(login::page, login::log_out))
        .route("/language", with_form(login::page, login::set_language))
        // The time zone selector on every page posts here. The path has no page of its own, so `login::failure` shows
        // the form's error, or else redirects to the overview.
        .route("/times", with_form(login::failure, login::set_times))
        .route(ASSETS_PATH, get(asset))
        .with_state(server_for)
}

/// Renders the overview at `/`. The server routes this path itself, because only browsers get HTML there.
pub async fn home(host: impl Host, request: Request) -> Response {
    boxed_home(Box::new(host), request).await
}

fn boxed_home(host: Box<dyn Host>, request: Request) -> BoxFuture<'static, Response> {
    Box::pin(async move { show(Visit::new(host, request).await, overview::page).await })
}

/// Routes GET to `page`.
fn get_page<P: Future<Output = PageResult> + Send + 'static>(
    page: fn(Arc<Visit>) -> P,
) -> MethodRouter<ServerForRequest> {
    get(move |State(server_for): State<ServerForRequest>, request| async move {
        show(Visit::new(server_for(&request), request).await, page).await
    })
}

/// Routes GET to `page` and POST to `submit`. If `submit` fails, the page is shown again with the error and the
/// visitor's input.
fn with_form<P, S>(page: fn(Arc<Visit>) -> P, submit: fn(Arc<Visit>) -> S) -> MethodRouter<ServerForRequest>
where
    P: Future<Output = PageResult> + Send + 'static,
    S: Future<Output = PageResult> + Send + 'static,
{
    get_page(page).merge(post(
        move |State(server_for): State<ServerForRequest>, request| async move {
            // The router's state is a function that gives this request its access to the server.
            let visit = Visit::new(server_for(&request), request).await;
            // The visit already has an error if the request's body could not be read.
            if visit.error().is_none() {
                match submit(visit.clone()).await {
                    Ok(response) => return response,
                    Err(error) => visit.set_page_error(error),
                }
            }
            if confirm::has_typed_input(&visit)
                && let Ok(question) = confirm::page(visit.clone()).await
            {
                return question;
            }
            show(visit, page).await
        },
    ))
}

async fn show<P: Future<Output = PageResult>>(visit: Arc<Visit>, page: fn(Arc<Visit>) -> P) -> Response {
    let response = async { visit.reserve(page(visit.clone()).await?).await };
    response.await.unwrap_or_else(|error| {
        visit.set_page_error(error);
        visit.error_page()
    })
}
