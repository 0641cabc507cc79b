//! Decides who gets at secrets. A token's scope decides that. Without a token, only the node's own account and root do.

use std::sync::Arc;

use crate::http::error::ApiError;
use crate::http::operation::Operation;
use xcron_core::access::Scope;
use xcron_runtime::account::ClientAccount;
use xcron_types::problem::Code;

/// The operations for admins that lead to no secret. Any other one is assumed to, so that a new one is safe by default.
const ADMIN_OPERATIONS_WITHOUT_SECRETS: [&str; 9] = [
    "audit",
    "clusterSettings",
    "completeBackup",
    "patchDefaultQuota",
    "patchNamespace",
    "putDefaultQuota",
    "putNamespace",
    "revokeToken",
    "tokens",
];

/// Whether a caller gets at the secrets that its scope covers.
#[derive(Clone, Debug)]
pub(crate) enum SecretAccess {
    /// The caller has a token, or a setting admits its address.
    Granted,
    /// The caller has no token, and has connected to the node directly.
    IfOwner(Arc<ClientAccount>),
    /// A proxy or a node has sent the request for somebody else, so the connection's account is not the caller's.
    Denied,
}

impl SecretAccess {
    /// Like [`Self::is_granted`], but `false` if finding out would slow the request down.
    pub(crate) fn is_known_to_be_granted(&self) -> bool {
        match self {
            Self::Granted => true,
            Self::IfOwner(account) => account.is_known_owner(),
            Self::Denied => false,
        }
    }

    pub(crate) async fn is_granted(&self) -> bool {
        match self {
            Self::IfOwner(account) => Box::pin(account.is_owner()).await,
            Self::Granted | Self::Denied => self.is_known_to_be_granted(),
        }
    }

    pub(crate) async fn require(&self) -> Result<(), ApiError> {
        if self.is_granted().await {
            return Ok(());
        }
        let message = "this request gives access to secrets, so it needs a token, unless it comes directly from the node's own \
                       account or from root; as one of those, 'xcron token create' creates one";
        Err(ApiError::new(Code::NotAllowed, message))
    }
}

/// Whether `operation` returns secrets, or yields a token with which they can be read.
pub(crate) fn leads_to_secrets(operation: &Operation) -> bool {
    operation.scope == Some(Scope::Admin) && !ADMIN_OPERATIONS_WITHOUT_SECRETS.contains(&operation.id)
}
