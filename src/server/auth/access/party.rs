//! Decides whose share of a node's connections and audit log space a request counts against.

use std::fmt;
use std::sync::Arc;

use crate::auth::access::Unidentified;
use crate::auth::access::{ANYBODY, Identified};
use xcron_types::id::Namespace;

/// A set of callers that together get one share of a node's connections and audit log space.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Party {
    /// All callers whose tokens are restricted to this namespace. Creating more tokens does not enlarge the share.
    NamespaceTokens(Namespace),
    /// The heartbeats and outcomes that this namespace's long-running jobs report. They have a share of their own, so
    /// that a busy client cannot crowd out a healthy job's reports and so make the job fail.
    Jobs(Namespace),
    /// One cluster-wide token, identified by its name.
    Token(Arc<str>),
    /// The requests for this namespace on a node that needs no token.
    NoTokenNeeded(Namespace),
    /// All callers that are not identified.
    Unknown,
}

impl Party {
    /// Returns the party that a request counts against. A party is a set of callers that share one allowance of
    /// connections and of audit log space.
    pub(crate) fn of(Identified(token_check): &Identified, query: &str) -> Self {
        let caller = match token_check {
            Ok(caller) => caller,
            // A long-running job reports its heartbeats and outcome without an API token, so it fails the token check.
            // The request is still legitimate: its signed URL proves the namespace.
            Err(Unidentified::Job(namespace)) => return Self::Jobs(namespace.clone()),
            Err(_) => return Self::Unknown,
        };

        if let Some(namespace) = &caller.namespace {
            return Self::NamespaceTokens(namespace.clone());
        }
        // On a node that requires no token, a caller without one gets the placeholder name `ANYBODY`.
        let has_token = &*caller.name != ANYBODY;
        if has_token {
            return Self::Token(caller.name.clone());
        }

        // This node needs no token, so only the query string can tell the namespaces apart.
        let mut parameters = ::url::form_urlencoded::parse(query.as_bytes());
        let namespace = match parameters.find(|(name, _)| name == "namespace") {
            Some((_, value)) => Namespace::parse(&value).unwrap_or_default(),
            None => Namespace::default(),
        };
        Self::NoTokenNeeded(namespace)
    }

    /// Whether this party's callers may use every namespace.
    pub(crate) fn is_of_cluster(&self) -> bool {
        matches!(self, Self::Token(_) | Self::NoTokenNeeded(_))
    }
}

impl fmt::Display for Party {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NamespaceTokens(namespace) => write!(f, "namespace {namespace}"),
            Self::Jobs(namespace) => write!(f, "the jobs of namespace {namespace}"),
            Self::Token(name) => write!(f, "token {name}"),
            Self::NoTokenNeeded(namespace) => write!(f, "{ANYBODY} in {namespace}"),
            Self::Unknown => f.write_str("callers without a valid token"),
        }
    }
}
