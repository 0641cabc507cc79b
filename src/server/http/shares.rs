//! Decides which account, usually a namespace, is charged for the memory of a request and its response. `bodies.rs`
//! limits each account's share of that memory.

use axum::extract::Request;
use xxhash_rust::xxh3::xxh3_64;

use crate::auth::access::{Identified, Unidentified};

/// The account to which the memory of a request and its response is charged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tenant {
    /// Unauthenticated callers, such as those of the login page.
    #[default]
    Anonymous,
    /// Callers with cluster-wide access whose request names no namespace.
    Operators,
    /// A namespace, identified by the hash of its name.
    Namespace(u64),
}

impl Tenant {
    pub(crate) fn named(namespace: &str) -> Self {
        Self::Namespace(xxh3_64(namespace.as_bytes()))
    }

    /// Returns the account, usually a namespace, that is charged for the memory of a request and its response.
    pub(crate) fn of(request: &Request) -> Self {
        // `Identified` holds the result of checking the request's API token.
        let token_check = request.extensions().get::<Identified>();
        let caller = match token_check {
            Some(Identified(Ok(caller))) => caller,
            // A job's report has no API token, so the token check fails, but its signed URL proves the namespace.
            Some(Identified(Err(Unidentified::Job(namespace)))) => return Self::named(namespace.as_str()),
            _ => return Self::Anonymous,
        };
        if let Some(namespace) = &caller.namespace {
            return Self::named(namespace.as_str());
        }

        // The caller has access to all namespaces, so charge the one that the request names, if any.
        let mut pairs = ::url::form_urlencoded::parse(request.uri().query().unwrap_or_default().as_bytes());
        match pairs.find(|(name, _)| name == "namespace") {
            Some((_, namespace)) => Self::named(&namespace),
            None => Self::Operators,
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;
    use crate::auth::access::{Caller, Unidentified};
    use xcron_types::id::Namespace;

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
        assert_eq!(of(Err(Unidentified::NoToken), "/?namespace=b"), Tenant::Anonymous);
        assert_eq!(of(Ok(Caller::anybody()), "/?namespace=b"), Tenant::named("b"));
        assert_eq!(of(Ok(Caller::anybody()), "/"), Tenant::Operators);
    }
}
