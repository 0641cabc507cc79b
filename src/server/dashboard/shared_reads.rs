//! Briefly caches API responses for dashboard viewers with the same permissions, so that the load does not grow with
//! the number of viewers.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use hyper::header::CACHE_CONTROL;
use hyper::{Method, StatusCode, Uri};
use parking_lot::Mutex;

use crate::auth::access::Caller;
use crate::auth::url_visibility::UrlVisibility;
use xcron_core::access::Scope;
use xcron_dashboard::ACCEPTS_RECENT;
use xcron_runtime::clock::Clock;
use xcron_runtime::recent::Recent;
use xcron_types::id::Namespace;

/// How long a response is cached: the maximum age that [`ACCEPTS_RECENT`] allows.
const CACHE_TIME: Duration = Duration::from_secs(2);
/// Maximum number of cached responses. Further requests bypass the cache.
const ENTRIES_MAX: usize = 128;
const ENTRIES_PER_NAMESPACE_MAX: usize = 32;
const BYTES_MAX: usize = 256 << 10;

/// The cache key: the caller's permissions and the requested URI.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Key {
    scope: Scope,
    visibility: UrlVisibility,
    namespace: Option<Namespace>,
    uri: Uri,
}

struct Entry {
    key: Key,
    /// When the entry was last requested, on the monotonic clock.
    last_requested: Duration,
    response: Arc<Recent<Response<Bytes>>>,
}

#[derive(Default)]
pub(super) struct SharedReads {
    entries: Mutex<Vec<Entry>>,
}

impl SharedReads {
    /// Returns the request's cache key. Returns `None` unless it is a `GET` from an authenticated caller that accepts a
    /// cached response.
    pub(super) fn key(request: &Request<Bytes>) -> Option<Key> {
        if request.method() != Method::GET || request.headers().get(CACHE_CONTROL)? != ACCEPTS_RECENT {
            return None;
        }

        let caller = Caller::of(request.extensions()).ok()?;
        Some(Key {
            scope: caller.scope,
            visibility: caller.url_visibility(),
            namespace: caller.namespace.clone(),
            uri: request.uri().clone(),
        })
    }

    /// Returns the cached response for `key`, or else awaits `call`. Concurrent requests share one call.
    pub(super) async fn get(&self, key: Key, clock: &dyn Clock, call: impl Future<Output = Response>) -> Response {
        let Some(cache_slot) = self.slot_unless_full(&key, clock.monotonic()) else {
            return call.await;
        };

        let fetch_response = async {
            let response = into_shareable(call.await).await;

            // Do not cache errors and large responses: remove the slot, so that later requests cannot find it. The
            // requests that already hold the slot still get the response.
            if response.status() != StatusCode::OK || response.body().len() > BYTES_MAX {
                self.entries.lock().retain(|entry| entry.key != key);
            }

            // The second value tells the slot how long the response stays fresh.
            (response, CACHE_TIME)
        };

        // The slot awaits `fetch_response` only if it has no fresh response, and no other request is fetching one.
        let response = cache_slot.get(clock, fetch_response).await;
        Response::clone(&response).map(Body::from)
    }

    /// Finds or creates the cache slot for `key`. Returns `None` if the cache, or the namespace's part of it, is full.
    fn slot_unless_full(&self, key: &Key, now: Duration) -> Option<Arc<Recent<Response<Bytes>>>> {
        let mut entries = self.entries.lock();
        entries.retain(|entry| now < entry.last_requested + CACHE_TIME);

        if let Some(entry) = entries.iter_mut().find(|entry| entry.key == *key) {
            entry.last_requested = now;
            return Some(entry.response.clone());
        }

        let in_namespace = entries.iter().filter(|entry| entry.key.namespace == key.namespace);
        if entries.len() >= ENTRIES_MAX || in_namespace.count() >= ENTRIES_PER_NAMESPACE_MAX {
            return None;
        }

        let response = Arc::<Recent<_>>::default();
        entries.push(Entry {
            key: key.clone(),
            last_requested: now,
            response: response.clone(),
        });
        Some(response)
    }
}

/// Reads a response into memory, so that it can be copied for several requests. A failed read gives an empty 500.
async fn into_shareable(response: Response) -> Response<Bytes> {
    let (mut head, body) = response.into_parts();
    let body = to_bytes(body, usize::MAX).await.unwrap_or_else(|_| {
        head.status = StatusCode::INTERNAL_SERVER_ERROR;
        Bytes::new()
    });

    // Extensions belong to the request that made the call, so other requests must not get copies of them.
    head.extensions.clear();
    Response::from_parts(head, body)
}

#[cfg(test)]
mod tests {
    use xcron_runtime::clock::SystemClock;

    use super::*;

    fn key(scope: Scope, namespace: &str, path: &str) -> Key {
        let (namespace, uri) = (namespace.parse().ok(), path.parse().expect("a path"));
        Key {
            scope,
            visibility: UrlVisibility::Whole,
            namespace,
            uri,
        }
    }

    async fn read(shared: &SharedReads, key: Key, status: u16, text: &'static str) -> Bytes {
        let call = async { Response::builder().status(status).body(text.into()).expect("valid") };
        let response = shared.get(key, &SystemClock::default(), call).await;
        to_bytes(response.into_body(), usize::MAX).await.expect("in memory")
    }

    #[tokio::test(start_paused = true)]
    async fn a_response_is_shared_only_with_the_same_permissions() {
        let shared = SharedReads::default();
        read(&shared, key(Scope::Write, "a", "/x"), 200, "secret").await;
        assert_eq!(read(&shared, key(Scope::Write, "a", "/x"), 200, "own").await, "secret");
        for other in [
            key(Scope::Read, "a", "/x"),
            key(Scope::Write, "b", "/x"),
            key(Scope::Write, "a", "/y"),
        ] {
            assert_eq!(read(&shared, other, 200, "own").await, "own");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_error_is_not_kept() {
        let shared = SharedReads::default();
        read(&shared, key(Scope::Read, "a", "/x"), 503, "error").await;
        assert_eq!(read(&shared, key(Scope::Read, "a", "/x"), 200, "own").await, "own");
    }

    #[test]
    fn one_namespace_leaves_room_for_others() {
        let shared = SharedReads::default();
        let has_room = |namespace, number: usize| {
            let key = key(Scope::Read, namespace, &format!("/{number}"));
            shared.slot_unless_full(&key, Duration::ZERO).is_some()
        };
        let kept = (0..ENTRIES_MAX).filter(|number| has_room("a", *number)).count();
        assert_eq!((kept, has_room("b", 0)), (ENTRIES_PER_NAMESPACE_MAX, true));
    }
}
