//! What a handler knows about a request besides the request itself. The server makes it once for each request.

use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use axum::response::Response;
use hyper::header::{HeaderName, HeaderValue};
use tokio::sync::watch;
use tokio::time::timeout;
use uuid::Uuid;

use crate::auth::access::Access;
use crate::auth::audit::Audit;
use crate::http::bodies::Bodies;
use xcron_runtime::clock::{Clock, SystemClock};
use xcron_runtime::entropy::Entropy;

/// The header of every response with the id of its request.
const REQUEST_ID: HeaderName = HeaderName::from_static("xcron-request-id");

#[derive(Clone, Debug)]
pub(crate) struct Context {
    /// Identifies the request, in its response and in logs.
    pub(crate) id: Uuid,
    /// The address of the client. With port 0 if a trusted proxy has told none.
    pub(crate) client: Option<SocketAddr>,
    /// Whether the client has sent it over TLS.
    pub(crate) is_secure: bool,
    /// It seems to have come through a proxy, trusted or not.
    pub(crate) is_forwarded: bool,
    /// Longest time for each step of the request. `None` without a server, as in tests.
    pub(crate) timeout: Option<Duration>,
    /// The memory for the bodies of all requests.
    pub(crate) bodies: Bodies,
    pub(crate) server: Arc<Server>,
}

/// Each connection has a copy of its own, so that requests on different threads share no reference count.
#[derive(Clone, Debug)]
pub(crate) struct Server {
    /// Its sender is dropped when the server stops. `None` without a server.
    pub(crate) stopping: Option<watch::Receiver<()>>,
    /// Where changes and refusals are recorded.
    pub(crate) audit: Audit,
    pub(crate) clock: Arc<dyn Clock>,
    /// Checks the token of a login to the dashboard. `None` without a server.
    pub(crate) access: Option<Access>,
}

impl Server {
    /// For a router without a server, as in tests.
    pub(crate) fn none() -> Self {
        Self {
            stopping: None,
            audit: Audit::default(),
            access: None,
            clock: Arc::new(SystemClock::default()),
        }
    }
}

impl Context {
    /// The context that the server has made for this request.
    pub(crate) fn of(request: &Request, entropy: &dyn Entropy) -> Self {
        let made = request.extensions().get::<Self>().cloned();
        // Tests have no server, so no other request shares the memory.
        made.unwrap_or_else(|| Self {
            id: new_id(entropy),
            client: None,
            is_secure: false,
            is_forwarded: false,
            timeout: None,
            bodies: Bodies::new(Arc::new(SystemClock::default())),
            server: Arc::new(Server::none()),
        })
    }

    /// Completes when the server stops: a request that can go on for hours must end then.
    pub(crate) async fn stopped(&self) {
        match self.server.stopping.clone() {
            Some(mut stopping) => while stopping.changed().await.is_ok() {},
            None => pending().await,
        }
    }
}

/// Adds the id of a request to its response, and logs the response.
pub(crate) fn add_request_id_and_log(id: Uuid, client: Option<SocketAddr>, response: &mut Response) {
    tracing::debug!(request = %id, ?client, status = response.status().as_u16(), "responded");
    let id =
        HeaderValue::from_str(id.hyphenated().encode_lower(&mut Uuid::encode_buffer())).expect("digits and hyphens");
    response.headers_mut().insert(REQUEST_ID, id);
}

/// `None` if the work took longer than `limit`.
pub(crate) async fn within<T>(limit: Option<Duration>, work: impl Future<Output = T>) -> Option<T> {
    match limit {
        Some(limit) => timeout(limit, work).await.ok(),
        None => Some(work.await),
    }
}

pub(crate) fn new_id(entropy: &dyn Entropy) -> Uuid {
    let mut random = [0; 16];
    entropy.fill(&mut random);
    uuid::Builder::from_random_bytes(random).into_uuid()
}
