//! The pages for people: their routes, and what becomes of a refusal. Each page has a file here and a template in `templates/`.
//!
//! Everything comes from the calls of the API, made inside of the process with the rights of whoever looks (`ask.rs`). So a page shows
//! nothing that a client could not fetch. Pages work without script; the modules in `assets/` add what moves.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::response::Response;
use axum::routing::{MethodRouter, get, post};
use tower_service::Service as _;

use crate::dashboard::visit::{Page, Visit};
use crate::openapi::pages;

mod admin;
mod ask;
mod assets;
mod bulk;
mod cluster;
mod create;
mod definition;
mod edit;
mod failed;
mod fields;
mod findings;
mod flows;
mod forecast;
mod frame;
mod login;
mod model;
mod overview;
mod task;
mod tasks;
mod visit;

pub(crate) use assets::{ASSETS_PATH, asset};
pub(crate) use frame::not_ready;

/// The routes of the pages, and those of `api`.
pub(crate) fn with_pages(api: Router) -> Router {
    Router::new()
        .route("/", get(home))
        .route("/forecast", plain(forecast::page))
        .route("/tasks", with_form(tasks::page, bulk::submit))
        .route("/tasks/{id}", with_form(task::page, task::act))
        .route("/tasks/{id}/edit", with_form(edit::page, edit::submit))
        .route("/operations/{id}", with_form(bulk::progress, bulk::cancel))
        .route("/new", with_form(create::page, create::submit))
        .route("/failed", with_form(failed::page, failed::send_again))
        .route("/flows", with_form(flows::page, flows::change))
        .route("/cluster", with_form(cluster::page, cluster::drain))
        .route("/tokens", with_form(admin::tokens, admin::change_token))
        .route("/namespaces", with_form(admin::namespaces, admin::set_quota))
        .route("/audit", plain(admin::audit))
        .route("/login", with_form(login::page, login::enter))
        .route("/logout", with_form(login::page, login::leave))
        .route("/language", with_form(login::page, login::set_language))
        .route(ASSETS_PATH, get(asset))
        .with_state(api.clone())
        .merge(api)
}

/// `GET /`: the overview for a browser. Anything else gets the answer to an unknown path.
async fn home(State(mut api): State<Router>, request: Request) -> Response {
    if pages::is_wanted(&request) {
        return show(Visit::of(api, request).await, overview::page).await;
    }
    let Ok(answer) = api.call(request).await;
    answer
}

fn plain<P: Future<Output = Page> + Send + 'static>(page: fn(Arc<Visit>) -> P) -> MethodRouter<Router> {
    get(move |State(api), request| async move { show(Visit::of(api, request).await, page).await })
}

/// If the form is refused, the page comes again with the reason, and with what was typed.
fn with_form<P, S>(page: fn(Arc<Visit>) -> P, submit: fn(Arc<Visit>) -> S) -> MethodRouter<Router>
where
    P: Future<Output = Page> + Send + 'static,
    S: Future<Output = Page> + Send + 'static,
{
    plain(page).merge(post(move |State(api), request| async move {
        let visit = Visit::of(api, request).await;
        if visit.refusal().is_none() {
            match submit(visit.clone()).await {
                Ok(response) => return response,
                Err(refused) => visit.refuse(refused),
            }
        }
        show(visit, page).await
    }))
}

async fn show<P: Future<Output = Page>>(visit: Arc<Visit>, page: fn(Arc<Visit>) -> P) -> Response {
    let shown = async { visit.counted(page(visit.clone()).await?).await };
    shown.await.unwrap_or_else(|refused| {
        visit.refuse(refused);
        visit.refused_page()
    })
}
