//! How memory that all requests use is divided among namespaces. `bodies.rs` has such memory for requests and for responses.
//!
//! A namespace may have a fixed part of what the others leave. So some always stays free, however many take all that they can, and
//! the number of namespaces need not be known.

use std::collections::BTreeMap;

use axum::extract::Request;
use xxhash_rust::xxh3::xxh3_64;

use crate::auth::access::Identified;
use crate::auth::access::Unidentified;

/// Whose share a request uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tenant {
    /// Callers that are not known, as at the login.
    #[default]
    Strangers,
    /// Callers of the whole cluster that name no namespace.
    Operators,
    /// The hash of its name.
    Namespace(u64),
}

impl Tenant {
    pub(crate) fn named(namespace: &str) -> Self {
        Self::Namespace(xxh3_64(namespace.as_bytes()))
    }

    /// Only a caller that may use every namespace chooses one by the query string.
    pub(crate) fn of(request: &Request) -> Self {
        let caller = match request.extensions().get() {
            Some(Identified(Ok(caller))) => caller,
            Some(Identified(Err(Unidentified::Job(namespace)))) => return Self::named(namespace.as_str()),
            _ => return Self::Strangers,
        };
        if let Some(own) = &caller.namespace {
            return Self::named(own.as_str());
        }
        let mut pairs = ::url::form_urlencoded::parse(request.uri().query().unwrap_or_default().as_bytes());
        let given = pairs.find(|(name, _)| name == "namespace");
        given.map_or(Self::Operators, |(_, name)| Self::named(&name))
    }
}

/// Who uses how much of some memory.
#[derive(Debug)]
pub(crate) struct Shares<T> {
    bytes_max: usize,
    percent: usize,
    used: usize,
    /// No entry is 0.
    tenants: BTreeMap<T, usize>,
}

impl<T: Copy + Ord> Shares<T> {
    /// A tenant may use `percent` of what the others leave of `bytes_max`.
    pub(crate) fn new(bytes_max: usize, percent: usize) -> Self {
        Self {
            bytes_max,
            percent,
            used: 0,
            tenants: BTreeMap::new(),
        }
    }

    pub(crate) fn used_by(&self, tenant: T) -> usize {
        self.tenants.get(&tenant).copied().unwrap_or(0)
    }

    /// Whether a request of the tenant, which has `held` bytes, can have `more`. A tenant's only request may use all that is free.
    pub(crate) fn fits(&self, tenant: T, held: usize, more: usize) -> bool {
        let own = self.used_by(tenant);
        let left = self.bytes_max.saturating_sub(self.used - own);
        let share = if own == held { left } else { left * self.percent / 100 };
        own + more <= share
    }

    /// Counts these bytes, whether they fit or not.
    pub(crate) fn add(&mut self, tenant: T, bytes: usize) {
        if bytes > 0 {
            self.used += bytes;
            *self.tenants.entry(tenant).or_default() += bytes;
        }
    }

    pub(crate) fn remove(&mut self, tenant: T, bytes: usize) {
        self.used -= bytes;
        match self.used_by(tenant) - bytes {
            0 => self.tenants.remove(&tenant),
            rest => self.tenants.insert(tenant, rest),
        };
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;
    use crate::auth::access::{Caller, Unidentified};
    use xcron_types::id::Namespace;

    #[test]
    fn each_tenant_gets_its_part_of_what_the_others_leave() {
        let mut shares = Shares::new(1_600, 25);
        let mut take_all = |name| {
            while shares.fits(Tenant::named(name), 0, 1) {
                shares.add(Tenant::named(name), 1);
            }
            shares.used_by(Tenant::named(name))
        };
        assert_eq!(["a", "b", "c"].map(&mut take_all), [400, 300, 225]);
        let last = Tenant::named("d");
        assert!(shares.fits(last, 0, 675) && !shares.fits(last, 0, 676));
        shares.remove(Tenant::named("a"), 400);
        assert_eq!((shares.used, shares.tenants.len()), (525, 2));
    }

    #[test]
    fn only_a_caller_of_all_namespaces_chooses_its_share() {
        let of = |caller, path| {
            let request = Request::get(path).extension(Identified(caller));
            Tenant::of(&request.body(Body::empty()).expect("a request"))
        };
        let team = Caller {
            namespace: Namespace::parse("a").ok(),
            ..Caller::anybody()
        };
        assert_eq!(of(Ok(team), "/?namespace=b"), Tenant::named("a"));
        assert_eq!(of(Err(Unidentified::NoToken), "/?namespace=b"), Tenant::Strangers);
        assert_eq!(of(Ok(Caller::anybody()), "/?namespace=b"), Tenant::named("b"));
        assert_eq!(of(Ok(Caller::anybody()), "/"), Tenant::Operators);
    }
}
