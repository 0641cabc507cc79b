//! Resolves the host names of targets. There is at most one lookup for a name at a time. Its answer is kept as long as the name
//! server allows, and longer while no name server answers.
//!
//! Owns the times of an answer; `names/system.rs` asks the name servers. A name without an answer does not delay
//! others: a lookup needs no thread, and namespaces share the running lookups (`names/permits.rs`) and the cache
//! (`names/cache.rs`).

use std::fmt::Debug;
use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use self::cache::Cache;
use self::getaddrinfo::Getaddrinfo;
use self::permits::Permits;
use self::system::SystemLookup;
use crate::target_rules::TargetRules;
use xcron_runtime::clock::Clock;
use xcron_types::limits::{
    LOOKUP_MS_MAX, LOOKUP_PATIENCE_MS, LOOKUP_PROMPT_MS, NAME_AWAITED_MS, NAME_FAILED_MS, NAME_FRESH_MS_MAX,
    NAME_FRESH_MS_MIN, NAME_RECHECK_MS, NAME_STALE_AFTER_MS, NAME_STALE_MS,
};

mod cache;
mod getaddrinfo;
mod permits;
mod system;

/// Returns the resolver for this operating system.
pub(super) fn platform_lookup(clock: Arc<dyn Clock>) -> Arc<dyn Lookup> {
    if cfg!(target_os = "macos") {
        Arc::new(Getaddrinfo::default())
    } else {
        Arc::new(SystemLookup::new(clock))
    }
}

/// A positive answer of a name server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Found {
    /// At least one address, in the order in which to try them.
    pub(super) addresses: Arc<[IpAddr]>,
    /// How long the answer is valid.
    pub(super) ttl: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum LookupError {
    /// A name server has answered that there is none.
    #[error("host not found, or it has no address")]
    NoAddress,
    /// There was no answer.
    #[error("DNS lookup timed out")]
    NoAnswer,
    /// A name server reported an error, or its answer cannot be read.
    #[error("DNS lookup failed: {0}")]
    Failed(String),
    /// The name servers do not take the question.
    #[error("DNS query refused: {0}")]
    Refused(String),
    /// No name server could be asked: this node lacks a file, a port or a route. Carries the number of the system's error.
    #[error("cannot query any name server: {}", std::io::Error::from_raw_os_error(*.0))]
    Local(i32),
}

impl LookupError {
    /// Whether a name server has answered, so that older addresses are no longer valid.
    fn is_final(&self) -> bool {
        matches!(self, Self::NoAddress)
    }

    /// Whether the error concerns the name or its servers, and not this node.
    fn is_remembered(&self) -> bool {
        !matches!(self, Self::Local(_))
    }
}

/// The future of [`Lookup::lookup`].
pub(super) type LookupFuture = Pin<Box<dyn Future<Output = Result<Found, LookupError>> + Send>>;

/// Looks up the addresses of a name. Tests have their own implementation.
pub(super) trait Lookup: Debug + Send + Sync {
    /// `name` is the host as written in a URL. Dropping the future ends the lookup.
    fn lookup(&self, name: &str) -> LookupFuture;

    /// Changes with the settings of the resolver. Answers from before have expired then.
    fn version(&self) -> u64 {
        0
    }
}

/// The owner of names that no namespace has asked for. No namespace has this name.
const NOBODY: &str = "";

/// Cheap handle to the cache of names.
#[derive(Clone, Debug)]
pub(super) struct Names(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    lookup: Arc<dyn Lookup>,
    clock: Arc<dyn Clock>,
    names: Mutex<Cache<Known>>,
    permits: Permits,
    /// Longest wait for a lookup. It is shorter than the time for a connection, so that a failure is reported as one of the name.
    patience: Duration,
}

type Outcome = Result<Arc<[IpAddr]>, LookupError>;

/// The cache entry of a name.
#[derive(Debug, Default)]
struct Known {
    found: Option<Kept>,
    /// The error of the last lookup, and until when it is not repeated.
    failed: Option<(LookupError, Duration)>,
    /// Until then the name servers count as failing for this name, and an old address waits only briefly for a new one.
    failing_until: Duration,
    /// The current lookup.
    running: Option<Running>,
    /// An attempt was postponed until the lookup ends, and will ask for the result.
    is_awaited: bool,
}

#[derive(Clone, Debug)]
struct Running {
    outcome: watch::Receiver<Option<Outcome>>,
    began: Duration,
    /// Tells the lookup that its name counts for another namespace now.
    adopted: Arc<Notify>,
}

impl Running {
    /// The result of the lookup, if it comes in time.
    async fn ends_within(&mut self, time: Duration) -> Option<Outcome> {
        let ended = timeout(time, self.outcome.wait_for(Option::is_some)).await;
        // The sender is dropped only when the node stops.
        ended.ok()?.ok()?.clone()
    }
}

#[derive(Debug)]
struct Kept {
    addresses: Arc<[IpAddr]>,
    since: Duration,
    /// Until then there is no further lookup.
    fresh_until: Duration,
    /// The [version](Lookup::version) of the settings when the lookup began.
    version: u64,
}

impl Kept {
    /// Whether the addresses may still be used while no name server answers.
    fn is_usable(&self, now: Duration) -> bool {
        now < self.fresh_until + Duration::from_millis(NAME_STALE_MS)
    }
}

enum Next {
    Done(Outcome),
    Wait(Waiting),
}

/// A lookup is running.
struct Waiting {
    running: Running,
    /// How much longer it is new enough to hold a permit for it.
    prompt: Duration,
    /// The expired addresses, and how much longer they must not be used.
    old: Option<(Arc<[IpAddr]>, Duration)>,
}

impl Names {
    /// `lookups_max`: most concurrent lookups. `connect_time`: the time that an attempt has to connect, including the lookup.
    pub(super) fn new(
        lookup: Arc<dyn Lookup>,
        clock: Arc<dyn Clock>,
        lookups_max: usize,
        connect_time: Duration,
    ) -> Self {
        Self(Arc::new(Inner {
            lookup,
            clock,
            names: Mutex::default(),
            permits: Permits::new(lookups_max),
            patience: (connect_time * 4 / 5).min(Duration::from_millis(LOOKUP_PATIENCE_MS)),
        }))
    }

    /// The addresses of a name. If the caller stops waiting, the lookup continues for the next caller.
    pub(super) async fn addresses(&self, name: &str) -> Outcome {
        let Waiting { mut running, old, .. } = match self.next(name, None) {
            Next::Done(outcome) => return outcome,
            Next::Wait(waiting) => waiting,
        };
        let patience = old.as_ref().map_or(Duration::MAX, |(_, left)| *left);
        let outcome = running.ends_within(patience.min(self.0.patience)).await;
        match (outcome.unwrap_or(Err(LookupError::NoAnswer)), old) {
            (Err(error), Some((old, _))) if !error.is_final() => Ok(old),
            (outcome, _) => outcome,
        }
    }

    /// Whether the name has an address that may be used, or is known to have none. Waits only for a lookup that has just begun.
    /// The lookup and its answer count for `namespace`.
    pub(super) async fn is_settled(&self, name: &str, namespace: &str) -> bool {
        let Next::Wait(Waiting {
            mut running,
            prompt,
            old,
        }) = self.next(name, Some(namespace))
        else {
            return true;
        };
        running.ends_within(prompt).await.is_some() || old.is_some_and(|(_, left)| left <= prompt)
    }

    /// The addresses that the name had when it was last resolved. Starts no lookup.
    pub(super) fn last_known(&self, name: &str) -> Vec<IpAddr> {
        let mut names = self.0.names.lock();
        let found = names.get_mut(name).and_then(|known| known.found.as_ref());
        found.map_or_default(|found| found.addresses.to_vec())
    }

    /// No server was reachable at the addresses of this name: the next caller starts a new lookup, but at most once in
    /// [`NAME_FRESH_MS_MIN`].
    pub(super) fn look_up_again_soon(&self, name: &str) {
        let mut names = self.0.names.lock();
        if let Some(found) = names.get_mut(name).and_then(|known| known.found.as_mut()) {
            let soon = found.since + Duration::from_millis(NAME_FRESH_MS_MIN);
            found.fresh_until = found.fresh_until.min(soon);
        }
    }

    /// `namespace` is given by a caller that will ask again before it uses the result.
    fn next(&self, name: &str, namespace: Option<&str>) -> Next {
        let (version, now) = (self.0.lookup.version(), self.0.clock.monotonic());
        let comes_back = namespace.is_some();
        let mut names = self.0.names.lock();
        let is_adopted = namespace.is_some_and(|namespace| names.adopt(name, namespace));
        let known = names.entry(name, namespace.unwrap_or(NOBODY));
        let found = known.found.as_ref().filter(|found| found.is_usable(now));
        if let Some(found) = found
            && now < found.fresh_until
            && version == found.version
        {
            return Next::Done(Ok(found.addresses.clone()));
        }
        let old = found.map(|found| found.addresses.clone());
        // On a busy node the caller may return late. If the error were forgotten by then, each return would start a new lookup,
        // and the caller would never get a result.
        let awaited = Duration::from_millis(if known.is_awaited { NAME_AWAITED_MS } else { 0 });
        if let Some((error, until)) = &known.failed
            && now < *until + awaited
        {
            known.is_awaited &= comes_back;
            return Next::Done(old.ok_or_else(|| error.clone()));
        }
        // From here on the running lookup counts, and the error of the last one is forgotten.
        known.failed = None;
        known.is_awaited |= comes_back && old.is_none();
        // A lookup whose task has panicked must not be waited for.
        known.running = known
            .running
            .take()
            .filter(|running| running.outcome.has_changed().is_ok());
        let is_new = known.running.is_none();
        let begin = || self.begin(name.into(), version, now, old.is_some());
        let running = known.running.get_or_insert_with(begin).clone();
        let is_failing = now < known.failing_until;
        if is_new {
            names.pin(name);
        } else if is_adopted {
            running.adopted.notify_one();
        }
        let left = |ms| (running.began + Duration::from_millis(ms)).saturating_sub(now);
        let stale_after_ms = if is_failing {
            LOOKUP_PROMPT_MS
        } else {
            NAME_STALE_AFTER_MS
        };
        Next::Wait(Waiting {
            prompt: left(LOOKUP_PROMPT_MS),
            old: old.map(|old| (old, left(stale_after_ms))),
            running,
        })
    }

    /// Runs in a separate task: the caller may stop waiting, and others may wait for the same lookup.
    fn begin(&self, name: Box<str>, version: u64, began: Duration, has_old: bool) -> Running {
        let (sender, outcome) = watch::channel(None);
        let (names, adopted) = (self.clone(), Arc::new(Notify::new()));
        let running = Running {
            outcome,
            began,
            adopted: adopted.clone(),
        };
        // A lookup that ended sooner for want of a permit would let the old address be used too early.
        let insists_until = began + Duration::from_millis(if has_old { NAME_STALE_AFTER_MS } else { 0 });
        tokio::spawn(async move {
            let time = Duration::from_millis(LOOKUP_MS_MAX);
            let answer = timeout(time, names.ask(&name, &adopted, insists_until)).await;
            let outcome = names.learn(&name, version, answer.unwrap_or(Err(LookupError::NoAnswer)));
            sender.send_replace(Some(outcome));
        });
        running
    }

    /// Asks with a permit of the namespace for which the name counts.
    async fn ask(&self, name: &str, adopted: &Notify, insists_until: Duration) -> Result<Found, LookupError> {
        loop {
            let owner = self.0.names.lock().owner(name).unwrap_or_else(|| NOBODY.into());
            let lookup = async { self.0.lookup.lookup(name).await };
            tokio::select! {
                biased;
                answer = self.0.permits.run(owner, lookup) => match answer {
                    Some(answer) => return answer,
                    None if self.0.clock.monotonic() < insists_until => {}
                    None => return Err(LookupError::NoAnswer),
                },
                () = adopted.notified() => {}
            }
        }
    }

    /// Stores the answer of a lookup.
    fn learn(&self, name: &str, version: u64, answer: Result<Found, LookupError>) -> Outcome {
        let now = self.0.clock.monotonic();
        let mut names = self.0.names.lock();
        // A name is never removed while its lookup runs.
        let known = names.entry(name, NOBODY);
        known.running = None;
        known.failing_until = Duration::ZERO;
        let outcome = match answer {
            Ok(found) => {
                let fresh = found.ttl.clamp(
                    Duration::from_millis(NAME_FRESH_MS_MIN),
                    Duration::from_millis(NAME_FRESH_MS_MAX),
                );
                known.failed = None;
                known.is_awaited = false;
                known.found = Some(Kept {
                    addresses: found.addresses.clone(),
                    since: now,
                    fresh_until: now + fresh,
                    version,
                });
                Ok(found.addresses)
            }
            Err(error) => {
                if error.is_final() {
                    known.found = None;
                } else if error.is_remembered() {
                    known.failing_until = now + Duration::from_millis(NAME_RECHECK_MS);
                }
                let until = now + Duration::from_millis(NAME_FAILED_MS);
                known.failed = error.is_remembered().then(|| (error.clone(), until));
                Err(error)
            }
        };
        names.release(name);
        outcome
    }
}

/// Resolves the host names of other nodes in the same way as those of targets, with separate limits: neither delays the other.
#[derive(Clone, Debug)]
pub struct PeerNames(Names);

impl xcron_runtime::names::Names for PeerNames {
    fn addresses<'a>(&'a self, host: &'a str) -> xcron_runtime::names::Addresses<'a> {
        Box::pin(Self::addresses(self, host))
    }
}

impl PeerNames {
    /// Uses the same name servers as `names`.
    pub(super) fn beside(names: &Names) -> Self {
        let Inner { lookup, clock, .. } = names.0.as_ref();
        // The names are those of `--join`. Each has at most one lookup, so their number is the limit.
        let time = Duration::from_millis(2 * LOOKUP_PATIENCE_MS);
        Self(Names::new(lookup.clone(), clock.clone(), usize::MAX, time))
    }

    pub async fn addresses(&self, text: &str) -> io::Result<Vec<SocketAddr>> {
        let parts = text
            .rsplit_once(':')
            .and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let (host, port) = parts.ok_or(io::ErrorKind::InvalidInput)?;
        let found = self.0.addresses(host).await.map_err(io::Error::other)?;
        Ok(found.iter().map(|address| SocketAddr::new(*address, port)).collect())
    }
}

/// The names of targets, with the addresses alone that callbacks may go to. The connection is made to one of these, so a name that
/// changes its address gains nothing.
#[derive(Clone, Debug)]
pub(super) struct TargetNames {
    pub(super) names: Names,
    pub(super) rules: Arc<TargetRules>,
}

/// The settings of this node do not allow callbacks to any address of the name.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("this node's settings allow none of the target's addresses")]
pub(super) struct NotAllowed;

impl Resolve for TargetNames {
    fn resolve(&self, name: Name) -> Resolving {
        let Self { names, rules } = self.clone();
        Box::pin(async move {
            let addresses = names.addresses(name.as_str()).await?;
            let allowed = addresses
                .iter()
                .filter(|address| rules.permits(name.as_str(), **address));
            // The port comes from the URL.
            let allowed: Vec<_> = allowed.map(|address| SocketAddr::new(*address, 0)).collect();
            if allowed.is_empty() {
                return Err(NotAllowed.into());
            }
            Ok(Box::new(allowed.into_iter()) as Addrs)
        })
    }
}

#[cfg(test)]
mod tests;
