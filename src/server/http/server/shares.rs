//! Shares the limit on concurrent requests fairly among callers, and limits event streams.
//!
//! Each request holds a permit, which is charged to a party: a set of callers, such as all tokens of one namespace. A
//! party gets another permit only while it holds fewer than are free. So the first party can take half, the next one
//! half of the rest, and the number of parties need not be known. Idle connections need no permit, because they are
//! closed to make room for new ones (`slots.rs`).

use std::sync::Arc;

use hyper::{Method, Request};
use parking_lot::Mutex;

use crate::auth::access::party::Party;
use crate::auth::access::{ANYBODY, Identified};
use crate::http::operation::{ALIVE_PATH, READY_PATH};
use xcron_core::access::Scope;
use xcron_core::share::FairShare;
use xcron_types::limits::{
    CLUSTER_SHARE_FACTOR, CONNECTIONS_PER_RESERVED, STREAMS_MAX, STREAMS_PER_NAMESPACE_MAX, STREAMS_PER_TOKEN_MAX,
};

const EVENTS_PATH: &str = "/v1/events";
/// A `DELETE` request under this path revokes a token.
const TOKENS_PATH: &str = "/v1/tokens/";

/// One server's pools of permits for concurrent requests and event streams.
#[derive(Clone, Debug)]
pub(super) struct Shares(Arc<Pools>);

#[derive(Debug)]
struct Pools {
    requests: Arc<Pool<Party>>,
    /// Extra permits that let an admin revoke a token while the `requests` pool is used up. They cover half of the
    /// connections that are held back from that pool. The other half is left for health checks and for sending
    /// rejections.
    revocations: Arc<Pool<Party>>,
    streams: Arc<Pool<Party>>,
    token_streams: Arc<Pool<Arc<str>>>,
}

/// The permits that a request holds until its response has ended.
#[derive(Debug, Default)]
pub(super) struct Permits {
    _request: Option<Permit<Party>>,
    _stream: Option<StreamPermits>,
}

/// The additional permits that an event stream holds.
#[derive(Debug)]
struct StreamPermits {
    _of_party: Permit<Party>,
    /// `None` on a node that needs no token.
    _of_token: Option<Permit<Arc<str>>>,
}

/// The concurrency limit that a rejected request has reached.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum LimitReached {
    #[error("too many concurrent requests for {0}: its share of `connections_max` on this node is in use")]
    Requests(Party),
    #[error(
        "too many event streams for {0} on this node: close one. A namespace has at most \
         {STREAMS_PER_NAMESPACE_MAX}, and a node {STREAMS_MAX} or half of `connections_max`"
    )]
    Streams(Party),
    #[error("token {0:?} already has {STREAMS_PER_TOKEN_MAX} event streams on this node: close one")]
    TokenStreams(Arc<str>),
}

impl Shares {
    pub(super) fn new(connections_max: usize) -> Self {
        let reserved = connections_max / CONNECTIONS_PER_RESERVED;
        Self(Arc::new(Pools {
            requests: Pool::new(connections_max - reserved),
            revocations: Pool::new(reserved / 2),
            streams: Pool::new(STREAMS_MAX.min(connections_max.div_ceil(2))),
            token_streams: Pool::new(usize::MAX),
        }))
    }

    /// Acquires the permits for a request, or returns the limit that it has reached.
    ///
    /// The permits count against `party`, the group that the caller belongs to, such as all tokens of one namespace.
    pub(super) fn take<B>(
        &self,
        request: &Request<B>,
        identity: &Identified,
        party: &Party,
    ) -> Result<Permits, LimitReached> {
        let path = request.uri().path();

        // Health checks need no permit, because they read no body and respond immediately.
        if [ALIVE_PATH, READY_PATH].contains(&path) {
            return Ok(Permits::default());
        }

        // An authenticated request for the event stream needs additional permits, because it stays open for long.
        let stream_permits = match identity.caller() {
            Some(caller) if path == EVENTS_PATH => Some(self.take_stream_permits(&caller.name, party)?),
            _ => None,
        };
        let request_permit = self.take_request_permit(request, identity, party)?;

        Ok(Permits {
            _request: Some(request_permit),
            _stream: stream_permits,
        })
    }

    /// Counts an event stream against both the caller's own token and its `party`.
    fn take_stream_permits(&self, token_name: &Arc<str>, party: &Party) -> Result<StreamPermits, LimitReached> {
        let token_permit = self.take_token_stream(token_name)?;
        let party_permit = self.take_stream(party)?;
        Ok(StreamPermits {
            _of_party: party_permit,
            _of_token: token_permit,
        })
    }

    /// Takes a permit for one request. Fails if `party` has used up its share.
    fn take_request_permit<B>(
        &self,
        request: &Request<B>,
        identity: &Identified,
        party: &Party,
    ) -> Result<Permit<Party>, LimitReached> {
        let mut permit = Pool::take(&self.0.requests, party, |held, free| is_within_share(party, held, free));

        // An admin must be able to revoke the very token that has used up the pool.
        if permit.is_none() && is_revocation_by_admin(request, identity) {
            permit = self.take_reserved_for_revocation(party);
        }
        permit.ok_or_else(|| LimitReached::Requests(party.clone()))
    }

    /// Takes one of the permits that are reserved for revoking tokens. One party gets at most about half of them, which
    /// leaves room for other admins.
    fn take_reserved_for_revocation(&self, party: &Party) -> Option<Permit<Party>> {
        Pool::take(&self.0.revocations, party, |held, free| held < free)
    }

    /// Counts an event stream against its token. Returns `None` on a node that needs no token.
    fn take_token_stream(&self, token: &Arc<str>) -> Result<Option<Permit<Arc<str>>>, LimitReached> {
        if &**token == ANYBODY {
            return Ok(None);
        }

        match Pool::take(&self.0.token_streams, token, |held, _| held < STREAMS_PER_TOKEN_MAX) {
            Some(permit) => Ok(Some(permit)),
            None => Err(LimitReached::TokenStreams(token.clone())),
        }
    }

    fn take_stream(&self, party: &Party) -> Result<Permit<Party>, LimitReached> {
        let fits = |held, free| {
            let is_below_cap = party.is_of_cluster() || held < STREAMS_PER_NAMESPACE_MAX;
            is_within_share(party, held, free) && is_below_cap
        };
        Pool::take(&self.0.streams, party, fits).ok_or_else(|| LimitReached::Streams(party.clone()))
    }
}

fn is_revocation_by_admin<B>(request: &Request<B>, identity: &Identified) -> bool {
    let is_revocation = request.method() == Method::DELETE && request.uri().path().starts_with(TOKENS_PATH);
    is_revocation && identity.caller().is_some_and(|caller| caller.scope == Scope::Admin)
}

/// Whether a party that has `held` permits may take one of the `free` ones.
fn is_within_share(party: &Party, held: usize, free: usize) -> bool {
    let factor = if party.is_of_cluster() { CLUSTER_SHARE_FACTOR } else { 1 };
    held < free * factor
}

/// The total number of permits, and how many of them each holder has.
#[derive(Debug)]
struct Pool<K> {
    capacity: usize,
    shares: Mutex<FairShare<K>>,
}

/// One permit from a [`Pool`]. Released on drop.
#[derive(Debug)]
struct Permit<K: Ord> {
    pool: Arc<Pool<K>>,
    holder: K,
}

impl<K: Ord + Clone> Pool<K> {
    fn new(permits: usize) -> Arc<Self> {
        Arc::new(Self {
            capacity: permits,
            shares: Mutex::default(),
        })
    }

    /// Takes a permit if one is free and `fits(held, free)` allows it. A holder's first permit does not depend on
    /// `fits`.
    fn take(pool: &Arc<Self>, holder: &K, fits: impl FnOnce(usize, usize) -> bool) -> Option<Permit<K>> {
        let mut shares = pool.shares.lock();
        let held = shares.held_by(holder);
        let free = pool.capacity - shares.used();
        if free == 0 || (held > 0 && !fits(held, free)) {
            return None;
        }

        shares.add(holder.clone(), 1);
        Some(Permit {
            pool: pool.clone(),
            holder: holder.clone(),
        })
    }
}

impl<K: Ord> Drop for Permit<K> {
    fn drop(&mut self) {
        self.pool.shares.lock().remove(&self.holder, 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::access::{Caller, Unidentified};
    use xcron_types::id::Namespace;

    fn caller(name: &str, namespace: Option<&str>) -> Identified {
        Identified(Ok(Caller {
            name: name.into(),
            namespace: namespace.map(|name| Namespace::parse(name).expect("a name")),
            ..Caller::anybody()
        }))
    }

    /// Sends a request `times` times. Returns the permits that were granted, and the last rejection message.
    fn ask(shares: &Shares, caller: &Identified, line: &str, times: usize) -> (Vec<Permits>, String) {
        let (method, uri) = line.split_once(' ').expect("a method and a path");
        let request = Request::builder().method(method).uri(uri).body(()).expect("a request");
        let party = Party::of(caller, request.uri().query().unwrap_or_default());
        let (mut permits, mut refusal) = (Vec::new(), String::new());
        for _ in 0..times {
            match shares.take(&request, caller, &party) {
                Ok(permit) => permits.push(permit),
                Err(why) => refusal = why.to_string(),
            }
        }
        (permits, refusal)
    }

    #[test]
    fn each_namespace_takes_half_of_what_is_left_whatever_its_tokens() {
        let shares = Shares::new(160);
        let (first, refusal) = ask(&shares, &caller("a1", Some("a")), "POST /v1/tasks", 750);
        assert_eq!(first.len(), 75);
        assert!(
            refusal.contains("for namespace a: its share of `connections_max`"),
            "{refusal}"
        );
        assert!(ask(&shares, &caller("a2", Some("a")), "GET /", 1).0.is_empty());
        let (second, _) = ask(&shares, &caller("b", Some("b")), "POST /v1/tasks", 750);
        let (unknown, _) = ask(&shares, &Identified(Err(Unidentified::NoToken)), "POST /login", 750);
        assert_eq!((second.len(), unknown.len()), (38, 19));
        drop((first, second, unknown));
        let counts = shares.0.requests.shares.lock();
        assert_eq!((shares.0.requests.capacity - counts.used(), counts.holders()), (150, 0));
    }

    #[test]
    fn a_caller_of_the_whole_cluster_leaves_an_eighth() {
        let shares = Shares::new(256);
        let (held, _) = ask(&shares, &caller(ANYBODY, None), "GET /v1/tasks?namespace=a", 2_560);
        assert_eq!(held.len(), 210);
        let (other, _) = ask(&shares, &caller(ANYBODY, None), "GET /v1/tasks?namespace=b", 1);
        assert_eq!(other.len(), 1, "without tokens the request names its namespace");
        drop((held, other));
        let (held, _) = ask(&shares, &caller("ci", None), "GET /v1/tasks?namespace=a", 2_560);
        let (other, _) = ask(&shares, &caller("ci", None), "GET /v1/tasks?namespace=b", 1);
        assert_eq!((held.len(), other.len()), (210, 0));
    }

    #[test]
    fn health_checks_and_revocations_pass_when_every_share_is_taken() {
        let shares = Shares::new(160);
        let team = |number: usize| caller("t", Some(&number.to_string()));
        let held: Vec<_> = (0..20).map(|n| ask(&shares, &team(n), "GET /", 160).0).collect();
        assert_eq!(held.iter().map(Vec::len).sum::<usize>(), 150);
        let (own, _) = ask(&shares, &team(0), "DELETE /v1/tokens/leaked", 100);
        let operator = caller("operator", None);
        let passed = ["GET /v1/tokens", "GET /healthz", "GET /readyz", "DELETE /v1/tokens/t"];
        let passed = passed.map(|line| ask(&shares, &operator, line, 1).0.len());
        assert_eq!((own.len(), passed), (3, [0, 1, 1, 1]));
    }

    #[test]
    fn streams_are_limited_for_a_token_for_a_namespace_and_in_all() {
        let shares = Shares::new(10_000);
        let listen = |name: &str, namespace, times| ask(&shares, &caller(name, namespace), "GET /v1/events", times);
        let (first, refusal) = listen("a1", Some("a"), STREAMS_PER_TOKEN_MAX);
        assert_eq!((first.len(), refusal.as_str()), (STREAMS_PER_TOKEN_MAX, ""));
        let (more, refusal) = listen("a1", Some("a"), 10 * STREAMS_PER_TOKEN_MAX);
        assert!(
            more.is_empty() && refusal.contains("token \"a1\" already has 128"),
            "{refusal}"
        );
        let (second, _) = listen("a2", Some("a"), 10 * STREAMS_PER_NAMESPACE_MAX);
        assert_eq!(first.len() + second.len(), STREAMS_PER_NAMESPACE_MAX);
        let (more, refusal) = listen("a3", Some("a"), 1);
        assert!(more.is_empty() && refusal.contains("for namespace a"), "{refusal}");
        let others = (0..STREAMS_MAX).map(|n| listen(&n.to_string(), None, 10).0);
        let others: Vec<_> = others.flatten().collect();
        assert_eq!(others.len(), STREAMS_MAX - STREAMS_PER_NAMESPACE_MAX);
        assert_eq!(ask(&shares, &caller("a1", Some("a")), "GET /v1/tasks", 1).0.len(), 1);
        drop(first);
        assert_eq!(listen("b", Some("b"), 1).0.len(), 1);
    }
}
