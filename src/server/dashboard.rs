//! Hosts the dashboard. Its client calls the API's router in process, with the identity and the context of the page's request.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::Response;
use axum::routing::get;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::BodyExt;
use tokio::task::JoinSet;
use tower_service::Service as _;
use tracing::Instrument;

use crate::auth::access::Identified;
use crate::auth::audit::PERSON;
use crate::dashboard::shared_reads::SharedReads;
use crate::http::body::read_body;
use crate::http::context::Context;
use crate::http::shares::Tenant;
use crate::openapi::pages;
use xcron_client::{Client, Transport, TransportError};
use xcron_core::form::schedule::ScheduleEnd;
use xcron_dashboard::Host;
use xcron_runtime::entropy::SystemEntropy;
use xcron_types::limits::REQUEST_BYTES_MAX;
use xcron_types::problem::Problem;

pub(crate) use xcron_dashboard::{ASSETS_PATH, asset, not_ready};

mod shared_reads;

/// The routes of the dashboard, and those of `api`.
pub(crate) fn with_pages(api: Router) -> Router {
    let site = Site {
        api: api.clone(),
        shared: Arc::default(),
    };
    let own = site.clone();
    xcron_dashboard::routes(move |request| Visitor::new(own.clone(), request))
        .route("/", get(home).with_state(site))
        .merge(api)
}

/// What all visitors have in common.
#[derive(Clone)]
struct Site {
    api: Router,
    shared: Arc<SharedReads>,
}

/// `GET /`: the overview for a browser. Other clients get the response for an unknown path.
async fn home(State(mut site): State<Site>, request: Request) -> Response {
    if pages::is_wanted(&request) {
        return xcron_dashboard::home(Visitor::new(site, &request), request).await;
    }
    let Ok(response) = site.api.call(request).await;
    response
}

/// The API, for the sender of one request.
#[derive(Clone)]
struct Visitor {
    site: Site,
    identified: Option<Identified>,
    person: Option<http::HeaderValue>,
    context: Context,
}

impl Visitor {
    fn new(site: Site, request: &Request) -> Self {
        let mut context = Context::of(request, &SystemEntropy::default());
        context.bodies.tenant = Tenant::of(request);
        Self {
            site,
            identified: request.extensions().get().cloned(),
            person: request.headers().get(PERSON).cloned(),
            context,
        }
    }
}

impl Transport for Visitor {
    fn send(&self, mut request: Request<Bytes>) -> BoxFuture<'_, Result<Response<xcron_client::Body>, TransportError>> {
        request.extensions_mut().insert(self.context.clone());
        if let Some(person) = &self.person {
            request.headers_mut().insert(PERSON, person.clone());
        }
        if let Some(identified) = &self.identified {
            request.extensions_mut().insert(identified.clone());
        }
        Box::pin(async move {
            let key = SharedReads::key(&request);
            let call = async {
                let mut api = self.site.api.clone();
                // A page makes several calls at once, and as tasks they use several cores. The set aborts its task when dropped.
                let mut task = JoinSet::new();
                task.spawn(api.call(request.map(Body::from)).in_current_span());
                let Ok(response) = task.join_all().await.remove(0);
                response
            };
            let response = match key {
                Some(key) => {
                    self.site
                        .shared
                        .get(key, self.context.server.clock.as_ref(), call)
                        .await
                }
                None => call.await,
            };
            Ok(response.map(|body| body.map_err(Into::into).boxed_unsync()))
        })
    }
}

impl Host for Visitor {
    fn client(&self) -> Client {
        Client::with_transport(self.clone())
    }

    fn request_id(&self) -> String {
        self.context.id.to_string()
    }

    fn is_secure(&self) -> bool {
        self.context.is_secure
    }

    fn now_ms(&self) -> u64 {
        self.context.server.clock.wall_ms()
    }

    fn check_token(&self, token: &str) -> Result<(), Box<Problem>> {
        let Some(access) = &self.context.server.access else {
            return Ok(());
        };
        let checked = access.check_token(token);
        checked.map_err(|error| Box::new(Problem::new(error.code, error.message)))
    }

    fn is_end_of_schedule(&self, problem: &Problem) -> bool {
        ScheduleEnd::of_problem(&problem.code, &problem.detail).is_some()
    }

    fn read_body(&self, request: Request) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(async move {
            let (parts, body) = request.into_parts();
            let whole = read_body(body, &parts.headers, REQUEST_BYTES_MAX, &self.context).await;
            whole.map(|whole| whole.bytes).map_err(|error| error.message)
        })
    }

    fn reserve(&self, page: Response) -> BoxFuture<'_, Result<Response, String>> {
        let bodies = &self.context.bodies;
        Box::pin(async move {
            let page = bodies.response_memory().keep_if_fits(bodies.tenant, page).await;
            page.map_err(|error| error.message)
        })
    }
}
