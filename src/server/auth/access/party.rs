//! Who is charged for what a request takes of a node: its connection, and its room in the audit log.

use std::fmt;
use std::sync::Arc;

use crate::auth::access::Unidentified;
use crate::auth::access::{ANYBODY, Identified};
use xcron_types::id::Namespace;

/// Those who have one share together.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Party {
    /// All callers that are confined to this namespace. More tokens get no larger share.
    Team(Namespace),
    /// The reports of this namespace's jobs. They have a share of their own, so that a busy client cannot fail a healthy job.
    Jobs(Namespace),
    /// A token of the whole cluster.
    Token(Arc<str>),
    /// The requests for this namespace on a node that needs no token.
    Open(Namespace),
    /// All callers that are not identified.
    Unknown,
}

impl Party {
    /// The party of a request with this query string.
    pub(crate) fn of(Identified(caller): &Identified, query: &str) -> Self {
        let caller = match caller {
            Ok(caller) => caller,
            Err(Unidentified::Job(namespace)) => return Self::Jobs(namespace.clone()),
            Err(_) => return Self::Unknown,
        };
        if let Some(own) = &caller.namespace {
            return Self::Team(own.clone());
        }
        if &*caller.name != ANYBODY {
            return Self::Token(caller.name.clone());
        }
        let named = ::url::form_urlencoded::parse(query.as_bytes()).find(|(name, _)| name == "namespace");
        let named = named.and_then(|(_, name)| Namespace::parse(&name).ok());
        Self::Open(named.unwrap_or_default())
    }

    /// Whether its callers may use every namespace.
    pub(crate) fn is_of_cluster(&self) -> bool {
        matches!(self, Self::Token(_) | Self::Open(_))
    }
}

impl fmt::Display for Party {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Team(namespace) => write!(f, "namespace {namespace}"),
            Self::Jobs(namespace) => write!(f, "the jobs of namespace {namespace}"),
            Self::Token(name) => write!(f, "token {name}"),
            Self::Open(namespace) => write!(f, "{ANYBODY} in {namespace}"),
            Self::Unknown => f.write_str("callers without a valid token"),
        }
    }
}
