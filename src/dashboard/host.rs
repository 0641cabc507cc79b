//! The interface that the server implements to host the dashboard.

use axum::body::Bytes;
use axum::extract::Request;
use axum::response::Response;
use futures_util::future::BoxFuture;

use xcron_client::Client;
use xcron_types::problem::{Code, Problem};

/// The `cache-control` value with which an API read accepts a cached response. That response may be two seconds old,
/// and shared among visitors with the same permissions.
pub const ACCEPTS_RECENT: &str = "max-age=2";

/// The services that the server provides to the dashboard for one page request.
///
/// The server authenticates the visitor and rejects cross-site requests before the dashboard is called. Error strings
/// are shown to the visitor.
pub trait Host: Send + Sync + 'static {
    /// A client whose requests are authorized and audited as the visitor's.
    fn client(&self) -> Client;

    /// A unique id of this request. Forms use it as their idempotency key.
    fn request_id(&self) -> String;

    /// Whether the browser uses HTTPS.
    fn is_secure(&self) -> bool;

    /// The node's time, in milliseconds since the Unix epoch.
    fn now_ms(&self) -> u64;

    /// Fails with the API's problem if the server would not accept `token`.
    fn check_token(&self, token: &str) -> Result<(), Box<Problem>>;

    /// Whether the API has refused to preview a stored schedule only because that schedule has no further runs.
    fn is_end_of_schedule(&self, problem: &Problem) -> bool {
        problem.code == Code::BadSchedule
    }

    /// Reads the body of a submitted form, within the server's limits on size, time and memory.
    fn read_body(&self, request: Request) -> BoxFuture<'_, Result<Bytes, String>>;

    /// Counts a page against the visitor's share of response memory until the browser has read it.
    fn reserve(&self, page: Response) -> BoxFuture<'_, Result<Response, String>>;
}
