//! Credentials: the requests and responses of `/v1/tokens`, `/v1/whoami` and `/v1/secrets`.

use std::borrow::Cow;
use std::fmt;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::id::Namespace;
use crate::json::{Duration, Timestamp};

/// The permission level of a token. Each scope includes the ones before it.
// Variants are stored by position, so add new ones only at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Scope {
    /// Read tasks, their history and the cluster's status.
    Read,
    /// Create, update, run and delete tasks.
    Write,
    /// Operate the cluster: flow limits, replicas and nodes.
    Operate,
    /// Manage tokens and quotas, and read secrets.
    Admin,
}

impl Scope {
    /// All scopes, narrowest first.
    pub const ALL: [Self; 4] = [Self::Read, Self::Write, Self::Operate, Self::Admin];

    /// The scope's name in the API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Operate => "operate",
            Self::Admin => "admin",
        }
    }

    /// Returns the scope with this API name, or `None` if the name is unknown.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|scope| scope.name() == name)
    }
}

// The schema is written by hand, because a derived one would be a union of constants, from which client generators make
// poor types.
impl JsonSchema for Scope {
    fn schema_name() -> Cow<'static, str> {
        "Scope".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "type": "string",
            "enum": Self::ALL.map(Self::name),
            "description": "`read` views tasks and the cluster, `write` also changes tasks, `operate` also the cluster, `admin` also tokens.",
        })
    }
}

/// A request to create a token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct NewToken {
    /// A name that says who uses the token.
    #[schemars(pattern("^[A-Za-z0-9._-]{1,64}$"))]
    pub name: String,
    /// The token's permission level.
    pub scope: Scope,
    /// Restrict the token to this namespace. Defaults to the request's namespace; without one, the token covers all namespaces and
    /// the cluster.
    pub namespace: Option<Namespace>,
    /// The token's lifetime, from 1 second to 10 years, such as `90d`. By default it never expires, unless a namespace's token
    /// creates it: then it expires with that token.
    pub expires_in: Option<Duration>,
}

/// A token, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Token {
    /// The token's name.
    pub name: String,
    /// `read`, `write`, `operate` or `admin`.
    // This is a string instead of a `Scope`, so that a client can show a scope that a newer server has added.
    pub scope: String,
    /// The namespace that the token is restricted to. Null means all.
    pub namespace: Option<String>,
    /// When the token was created.
    pub created_at: Timestamp,
    /// When the token expires. Null means never.
    pub expires_at: Option<Timestamp>,
}

/// A new token, with its secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CreatedToken {
    /// The bearer token. It cannot be retrieved again.
    pub token: String,
    /// The token's name, scope and lifetime.
    #[serde(flatten)]
    pub details: Token,
}

impl fmt::Debug for CreatedToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CreatedToken")
            .field("details", &self.details)
            .finish_non_exhaustive()
    }
}

/// The tokens of the cluster, or of one namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TokenList {
    /// The tokens, sorted by name.
    pub tokens: Vec<Token>,
}

/// A token was revoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TokenRevoked {
    /// Always true.
    pub revoked: bool,
}

/// The caller of a request, and the cluster that it has reached.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Identity {
    /// The token's name, or `anybody` without a token.
    pub name: String,
    /// `read`, `write`, `operate` or `admin`.
    pub scope: String,
    /// The namespace that the caller is restricted to. Null means all.
    pub namespace: Option<String>,
    /// The cluster's id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
}

impl Identity {
    /// Whether the caller has at least this scope. False for a scope that this release does not know.
    pub fn has(&self, scope: Scope) -> bool {
        Scope::parse(&self.scope) >= Some(scope)
    }
}

/// The secrets with which receivers verify the signatures of callbacks.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SigningSecrets {
    /// The receiver's scheme, host and port, or the name that tasks use in `callback.sign_with`.
    pub name: String,
    /// The namespace of the tasks that these secrets sign.
    pub namespace: String,
    /// One secret, or two while the cluster secret is being rotated. Receivers should accept both.
    pub secrets: Vec<String>,
}

impl fmt::Debug for SigningSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SigningSecrets")
            .field("name", &self.name)
            .field("namespace", &self.namespace)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_scope_grants_nothing() {
        let identity = |scope: &str| Identity {
            cluster: None,
            name: "a".into(),
            scope: scope.into(),
            namespace: None,
        };
        assert_eq!(
            Scope::ALL.map(|scope| identity("write").has(scope)),
            [true, true, false, false]
        );
        assert!(!identity("root").has(Scope::Read));
    }

    #[test]
    fn debug_output_hides_secrets() {
        let json = r#"{"token":"xcron_s3","secrets":["whsec_s3"],"name":"a","namespace":"b","scope":"read","created_at":"2027-01-01T00:00:00Z"}"#;
        let token: CreatedToken = serde_json::from_str(json).expect("valid");
        let secrets: SigningSecrets = serde_json::from_str(json).expect("valid");
        assert!(!format!("{token:?} {secrets:?}").contains("_s3"));
    }
}
