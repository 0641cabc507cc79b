//! Who has sent a request, and whether it may use its endpoint.
//!
//! [`Access::identify`] reads the token once for each request. [`admit`] compares its scope with what the operation needs. Every route has
//! this step (`gate.rs`), so no handler can forget it. A token of one namespace sees only that one: its name is written
//! into the query string, which every handler of tasks reads.

use std::collections::HashMap;
use std::fmt;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::extract::Request;
use hyper::header::{AUTHORIZATION, COOKIE, HeaderMap, HeaderName};
use hyper::http::Extensions;
use hyper::http::uri::PathAndQuery;
use hyper::{Method, Uri};
use parking_lot::Mutex;

use crate::auth::access::secrets::SecretAccess;
use crate::http::error::ApiError;
use crate::http::operation::is_monitoring;
use crate::http::rate::{RequestClient, RequestRate};
use crate::http::signature::Endpoint;
use crate::risk_monitor::RiskMonitor;
use xcron_cluster::router::DirectoryCalls;
use xcron_core::access::{Scope, TOKEN_PREFIX, TokenDigest};
use xcron_core::directory::RevokedToken;
use xcron_dashboard::{TOKEN_COOKIE, cookie};
use xcron_fire::features::jobs::ReportUrls;
use xcron_runtime::clock::Clock;
use xcron_runtime::networks::Networks;
use xcron_types::id::Namespace;
use xcron_types::instant::rfc3339_ms;
use xcron_types::job_output::OUTPUT_PATH;
use xcron_types::jobs::REPORTS_PATH;
use xcron_types::problem::Code;

pub(crate) mod party;
pub(crate) mod secrets;

/// The name of a caller without a token.
pub(crate) const ANYBODY: &str = "anybody";
/// The name of a caller with the token that is derived from the cluster's secret.
pub(crate) const OPERATOR: &str = "operator";

/// Every callback has this header, in every release. A task can neither set it nor have a proxy remove it (`core/form/headers.rs`).
const CALLBACK: HeaderName = HeaderName::from_static("xcron-task-id");

/// How often the token of a request is checked again while its response is sent.
const REVOKED_INTERVAL: Duration = Duration::from_secs(1);

/// What the settings say about requests without a token.
#[derive(Clone, Debug)]
pub struct AccessRules {
    /// Whether requests without a token may do everything. `SecretAccess` still guards the secrets.
    pub is_open: bool,
    /// Most requests of one token, or of one address without a token.
    pub requests_per_second: Option<NonZeroU32>,
    /// From these addresses they may use the original API, in the namespace `default`.
    pub compat_without_token: Networks,
    /// These addresses may name the client for which they send a request.
    pub trusted_proxies: Networks,
}

/// Whether a token is one that only somebody with the cluster's secret can compute.
pub type IsOperator = Arc<dyn Fn(TokenDigest) -> bool + Send + Sync>;

/// Cheap handle to what the API knows of its callers.
#[derive(Clone)]
pub struct Access(Arc<Inner>);

struct Inner {
    report_urls: OnceLock<ReportUrls>,
    /// Learns which expiring tokens are in use.
    risk_monitor: OnceLock<Arc<RiskMonitor>>,
    rules: AccessRules,
    clock: Arc<dyn Clock>,
    is_operator: IsOperator,
    /// Set when the node serves.
    directory: OnceLock<Arc<dyn DirectoryCalls>>,
    tokens: Mutex<Tokens>,
    rate: Option<RequestRate>,
}

/// The tokens of one revision of the directory.
#[derive(Default)]
struct Tokens {
    revision: u64,
    callers: Callers,
    revoked: Vec<RevokedToken>,
    /// One of them is confined to a namespace.
    has_teams: bool,
}

/// The owners of tokens, and when each token expires.
type Callers = Arc<HashMap<TokenDigest, (Caller, Option<u64>)>>;

/// Who has sent a request.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    /// The name of the token.
    pub(crate) name: Arc<str>,
    pub(crate) scope: Scope,
    /// The only namespace that it can use.
    pub(crate) namespace: Option<Namespace>,
    pub(crate) secrets: SecretAccess,
}

/// Why it is not known who has sent a request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unidentified {
    #[error("missing token: send `Authorization: Bearer TOKEN`; 'xcron token create' creates one")]
    NoToken,
    #[error("missing token: a callback to this API always needs one; add an `authorization` header to the task")]
    Callback,
    #[error("invalid or revoked token")]
    Unknown,
    #[error("token {name:?} expired at {at}")]
    Expired { name: String, at: String },
    /// A job of this namespace, with its signed report URL. It has no other rights.
    #[error("a report URL is no token")]
    Job(Namespace),
    /// It may have been revoked.
    #[error(
        "cannot verify the token, because this node has lost contact with the cluster or is still waiting for one; try another \
         node, or use the operator token ('xcron token operator')"
    )]
    Unconfirmed,
    /// The caller may be known, but is over its rate.
    #[error("rate limit exceeded: `requests_per_second` allows {per_second} per token, or per address without a token")]
    TooFast { per_second: u32, wait: Duration },
}

/// The caller of a request. The server adds it to every request.
#[derive(Clone, Debug)]
pub(crate) struct Identified(pub(crate) Result<Caller, Unidentified>);

impl Identified {
    /// Returns the caller, or `None` if the request has failed authentication.
    pub(crate) fn caller(&self) -> Option<&Caller> {
        self.0.as_ref().ok()
    }
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Access")
            .field("rules", &self.0.rules)
            .finish_non_exhaustive()
    }
}

impl Access {
    pub fn new(rules: AccessRules, is_operator: IsOperator, clock: Arc<dyn Clock>) -> Self {
        let rate = rules.requests_per_second;
        Self(Arc::new(Inner {
            rate: rate.map(|rate| RequestRate::new(rate, clock.clone())),
            rules,
            clock,
            is_operator,
            directory: OnceLock::new(),
            report_urls: OnceLock::new(),
            risk_monitor: OnceLock::new(),
            tokens: Mutex::default(),
        }))
    }

    /// From now on the tokens of the directory are known.
    pub fn follow(&self, directory: Arc<dyn DirectoryCalls>) {
        // This happens once: a node enters its cluster once.
        let _ = self.0.directory.set(directory);
    }

    /// From now on a report is charged to the namespace of its job.
    pub(crate) fn recognise_reports(&self, urls: ReportUrls) {
        self.0.report_urls.get_or_init(|| urls);
    }

    pub(crate) fn note_tokens_in(&self, risk_monitor: Arc<RiskMonitor>) {
        self.0.risk_monitor.get_or_init(|| risk_monitor);
    }

    pub(crate) fn trusted_proxies(&self) -> &Networks {
        &self.0.rules.trusted_proxies
    }

    /// Whether requests need no token.
    pub(crate) fn is_open(&self) -> bool {
        self.0.rules.is_open
    }

    /// `without_token` is the caller's access to secrets if it has no token, and the node needs none.
    pub(crate) fn identify(
        &self,
        headers: &HeaderMap,
        path: &str,
        client: IpAddr,
        without_token: SecretAccess,
    ) -> Identified {
        let token = self.token(headers);
        let job = path.strip_prefix(REPORTS_PATH).and_then(|token| {
            self.0
                .report_urls
                .get()?
                .namespace_of(token.trim_end_matches(OUTPUT_PATH))
        });
        let caller = match token {
            // A browser that is left open keeps sending its cookie, which is no use worth reporting.
            Some(token) => self.look_up(TokenDigest::of(token), bearer(headers).is_some()),
            None if headers.contains_key(CALLBACK) => self.callback_without_token(),
            None if bearer(headers).is_some() => self
                .without_token(path, client, without_token)
                .or(Err(Unidentified::Unknown)),
            None => self.without_token(path, client, without_token),
        };
        let caller = job.map_or(caller, |namespace| Err(Unidentified::Job(namespace)));
        if is_monitoring(path) {
            // Whoever watches the node must see it when it has too much to do.
            return Identified(caller);
        }
        let client = match &caller {
            Ok(caller) if token.is_some() => caller.as_client(),
            // Output has a rate of its own, so that it cannot use up that of heartbeats.
            Err(Unidentified::Job(namespace)) if path.ends_with(OUTPUT_PATH) => {
                RequestClient::Token(format!("output of {namespace} at {client}").into())
            }
            // The jobs of several teams may share an address.
            Err(Unidentified::Job(namespace)) => {
                RequestClient::Token(format!("jobs of {namespace} at {client}").into())
            }
            _ => RequestClient::Address(client.to_canonical()),
        };
        if let Some(rate) = &self.0.rate
            && let Err(wait) = rate.take(&client)
        {
            let per_second = rate.per_second();
            return Identified(Err(Unidentified::TooFast { per_second, wait }));
        }
        Identified(caller)
    }

    /// Counts a refused create for the health report if its token was revoked. A token that never existed counts for
    /// nothing, so that strangers cannot raise a finding.
    pub(crate) fn note_if_revoked<B>(&self, identity: &Identified, request: &Request<B>) {
        if !matches!(identity.0, Err(Unidentified::Unknown)) || !may_create(request.method(), request.uri().path()) {
            return;
        }
        let Some((token, risk_monitor)) = bearer(request.headers()).zip(self.0.risk_monitor.get()) else {
            return;
        };

        let digest = TokenDigest::of(token);
        let tokens = self.0.tokens.lock();
        if let Some(revoked) = tokens.revoked.iter().find(|revoked| revoked.digest == digest)
            && self.0.clock.real_ms() < revoked.forget_ms
        {
            risk_monitor
                .clients
                .note_revoked_create(revoked, self.0.clock.wall_ms());
        }
    }

    /// Completes when the token of a running request is not valid any more. Never for a request without a token.
    pub(crate) fn revoked(&self, headers: &HeaderMap) -> impl Future<Output = ()> + Send + 'static {
        let watched = self.token(headers).map(|token| (self.clone(), token.to_owned()));
        async move {
            let Some((access, token)) = watched else {
                return std::future::pending().await;
            };
            // Only a streamed response polls this future, so other requests hash their token just once.
            let digest = TokenDigest::of(&token);
            while access.owner(digest).is_ok() {
                tokio::time::sleep(REVOKED_INTERVAL).await;
            }
        }
    }

    /// Fails as a request with this token would.
    pub(crate) fn check_token(&self, token: &str) -> Result<(), ApiError> {
        self.owner(TokenDigest::of(token))?;
        Ok(())
    }

    /// The token of a request. An old cookie does not keep anybody from a node that needs no token. Neither does the token of
    /// another service, such as a proxy.
    fn token<'h>(&self, headers: &'h HeaderMap) -> Option<&'h str> {
        let is_good = |token: &&str| !self.0.rules.is_open || self.owner(TokenDigest::of(token)).is_ok();
        let own = bearer(headers).filter(|token| token.starts_with(TOKEN_PREFIX));
        // The dashboard's crate is not optimised, so requests without cookies must not call into it.
        if own.is_some() || !headers.contains_key(COOKIE) {
            return own;
        }
        cookie(headers, TOKEN_COOKIE).filter(is_good)
    }

    fn without_token(&self, path: &str, client: IpAddr, secrets: SecretAccess) -> Result<Caller, Unidentified> {
        let rules = &self.0.rules;
        if rules.is_open {
            return Ok(Caller {
                secrets,
                ..Caller::anybody()
            });
        }
        if path.starts_with("/xcron/") && rules.compat_without_token.contains(client) {
            return Ok(Caller {
                scope: Scope::Write,
                namespace: Some(Namespace::default()),
                ..Caller::anybody()
            });
        }
        Err(Unidentified::NoToken)
    }

    /// A callback comes from the address of a node, but with the will of whoever has made its task. So its address gives it no rights.
    /// An open node lets it in as long as there are no teams that it could cross: tasks may call the API to make further ones.
    fn callback_without_token(&self) -> Result<Caller, Unidentified> {
        if !self.0.rules.is_open {
            return Err(Unidentified::Callback);
        }
        let directory = self.0.directory.get();
        let callers = directory.and_then(|directory| self.callers(directory.as_ref()));
        match callers.map(|_| self.0.tokens.lock().has_teams) {
            Some(false) => Ok(Caller {
                secrets: SecretAccess::Denied,
                ..Caller::anybody()
            }),
            Some(true) => Err(Unidentified::Callback),
            None => Err(Unidentified::Unconfirmed),
        }
    }

    /// Whose token this is.
    fn owner(&self, digest: TokenDigest) -> Result<Caller, Unidentified> {
        self.look_up(digest, false)
    }

    /// Like [`Self::owner`]. With `is_use`, also records that a program depends on the token.
    fn look_up(&self, digest: TokenDigest, is_use: bool) -> Result<Caller, Unidentified> {
        if (self.0.is_operator)(digest) {
            return Ok(Caller {
                name: OPERATOR.into(),
                ..Caller::anybody()
            });
        }
        let directory = self.0.directory.get().filter(|directory| directory.is_confirmed());
        let callers = directory.and_then(|directory| self.callers(directory.as_ref()));
        let callers = callers.ok_or(Unidentified::Unconfirmed)?;
        let (caller, expire_ms) = callers.get(&digest).ok_or(Unidentified::Unknown)?;
        if is_use && let (Some(expire_ms), Some(risk_monitor)) = (expire_ms, self.0.risk_monitor.get()) {
            risk_monitor
                .clients
                .note_token(&caller.name, *expire_ms, self.0.clock.real_ms());
        }

        match expire_ms.filter(|expire_ms| *expire_ms <= self.0.clock.real_ms()) {
            Some(expire_ms) => Err(Unidentified::Expired {
                name: caller.name.to_string(),
                at: rfc3339_ms(expire_ms),
            }),
            None => Ok(caller.clone()),
        }
    }

    /// The owners of all tokens; `None` if the directory is not known yet.
    fn callers(&self, directory: &dyn DirectoryCalls) -> Option<Callers> {
        let known = directory.known()?;
        let mut tokens = self.0.tokens.lock();
        if tokens.revision != known.revision {
            let owner = |(name, token): (&String, &xcron_core::access::Token)| {
                // A name that this release does not accept has no tasks.
                let namespace = token.namespace.as_deref().map(Namespace::parse).transpose().ok()?;
                let caller = Caller {
                    name: name.as_str().into(),
                    scope: token.scope,
                    namespace,
                    secrets: SecretAccess::Granted,
                };
                Some((token.digest, (caller, token.expire_ms)))
            };
            tokens.callers = Arc::new(known.tokens.iter().filter_map(owner).collect());
            tokens.has_teams = known.tokens.values().any(|token| token.namespace.is_some());
            tokens.revoked = known.revoked_tokens().to_vec();
            tokens.revision = known.revision;
        }
        Some(tokens.callers.clone())
    }
}

impl Caller {
    /// The caller that the server has put into the extensions of a request.
    pub(crate) fn of(extensions: &Extensions) -> Result<&Self, Unidentified> {
        let Identified(caller) = extensions.get().ok_or(Unidentified::NoToken)?;
        caller.as_ref().map_err(Clone::clone)
    }

    /// Whose rate its requests use. The tokens that a team makes itself share one, or the team could raise its rate at will.
    fn as_client(&self) -> RequestClient {
        let of_team = self.name.find(':').map(|colon| self.name[..=colon].into());
        RequestClient::Token(of_team.unwrap_or_else(|| self.name.clone()))
    }

    /// Somebody who needs no token, and may do everything.
    pub(crate) fn anybody() -> Self {
        Self {
            name: ANYBODY.into(),
            scope: Scope::Admin,
            namespace: None,
            secrets: SecretAccess::Granted,
        }
    }
}

/// Whether the route can create a task.
fn may_create(method: &Method, path: &str) -> bool {
    match *method {
        Method::PUT => path.starts_with("/v1/tasks/"),
        Method::POST => matches!(path, "/v1/tasks" | "/v1/tasks:batch" | "/xcron/createTask"),
        _ => false,
    }
}

/// The token in the header `Authorization`. Other kinds of authorization are for a proxy in front of the node.
fn bearer(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers
        .get(AUTHORIZATION)
        .and_then(|text| text.to_str().ok()?.split_once(' '))
        .unzip();
    let token = token.filter(|_| scheme.is_some_and(|scheme| scheme.eq_ignore_ascii_case("bearer")));
    token.map(str::trim)
}

/// Refuses a request whose caller may not use the endpoint. Confines a caller of one namespace to it.
pub(crate) fn admit(endpoint: &Endpoint, request: &mut Request) -> Result<(), ApiError> {
    let Some(needed) = endpoint.operation.scope else {
        return Ok(());
    };
    let needed = if limits_own_timers(endpoint, request) {
        Scope::Write
    } else {
        needed
    };
    let caller = Caller::of(request.extensions())?.clone();
    if caller.scope < needed {
        let (has, needed) = (caller.scope.name(), needed.name());
        let message = format!(
            "token {:?} has the scope {has:?}, but this request needs {needed:?}",
            caller.name
        );
        return Err(ApiError::new(Code::NotAllowed, message));
    }
    let Some(own) = caller.namespace else { return Ok(()) };
    if !endpoint.signature.has_namespace() {
        let message = format!(
            "token {:?} is limited to the namespace {own}, but this request covers the whole cluster",
            caller.name
        );
        return Err(ApiError::new(Code::NotAllowed, message));
    }
    confine(request, &own)
}

/// Whether an SDK sets the limits of its timers' flow, for which an application has only the scope `write`. Such a token could
/// avoid these limits anyway, by naming another flow in its tasks. Setting limits does not end a pause.
fn limits_own_timers(endpoint: &Endpoint, request: &Request) -> bool {
    let name = request.uri().path().strip_prefix("/v1/flows/");
    matches!(endpoint.operation.id, "putFlow" | "patchFlow") && name.is_some_and(xcron_core::flow::is_timers_flow)
}

/// Writes the namespace into the query string, unless it stands there already.
fn confine(request: &mut Request, own: &Namespace) -> Result<(), ApiError> {
    let uri = request.uri();
    let query = uri.query().unwrap_or_default();
    let mut given = ::url::form_urlencoded::parse(query.as_bytes()).filter(|(name, _)| name == "namespace");
    let mut is_there = false;
    if let Some((_, other)) = given.find(|(_, name)| {
        is_there = true;
        name != own.as_str()
    }) {
        let message = format!("the token is limited to the namespace {own}, but the request names {other:?}");
        return Err(ApiError::new(Code::NotAllowed, message));
    }
    if is_there {
        return Ok(());
    }
    let separator = if query.is_empty() { "" } else { "&" };
    let whole = format!("{}?{query}{separator}namespace={own}", uri.path());
    let mut parts = uri.clone().into_parts();
    let too_long = |_| ApiError::new(Code::Malformed, "the path and the query string are too long");
    parts.path_and_query = Some(PathAndQuery::try_from(whole).map_err(too_long)?);
    *request.uri_mut() = Uri::from_parts(parts).expect("only the query string has changed");
    Ok(())
}

impl From<Unidentified> for ApiError {
    fn from(why: Unidentified) -> Self {
        let code = match why {
            Unidentified::Unconfirmed => Code::Unavailable,
            Unidentified::NoToken
            | Unidentified::Callback
            | Unidentified::Job(_)
            | Unidentified::Unknown
            | Unidentified::Expired { .. } => Code::Unauthorised,
            Unidentified::TooFast { .. } => Code::TooManyRequests,
        };
        let retry_after_ms = match &why {
            Unidentified::TooFast { wait, .. } => u64::try_from(wait.as_millis()).ok(),
            _ => None,
        };
        Self {
            retry_after_ms,
            ..Self::new(code, why.to_string())
        }
    }
}

#[cfg(test)]
mod tests;
