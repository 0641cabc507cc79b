//! `GET /v1/secrets/{name}`: the secrets with which receivers verify the signatures of a namespace's callbacks.

use std::sync::Arc;

use axum::extract::State;

use crate::Shared;
use crate::http::{ApiError, Json, NoStore, Operation, Path, PathParameter, Routes};
use xcron_core::form::secret_subject::subject_of;
use xcron_types::id::Namespace;
use xcron_types::problem::Code;
use xcron_types::tokens::{self, Scope};

/// Derives the secrets that sign callbacks, from a namespace and an origin or a `callback.sign_with` name. Returns `None` if the
/// node does not have the cluster's secret.
pub type SigningSecrets = Arc<dyn Fn(&str, &str) -> Option<Vec<String>> + Send + Sync>;

#[inline]
pub(crate) fn routes() -> Routes {
    Routes::default().route(&GET, get)
}

struct SecretName(String);

impl PathParameter for SecretName {
    const DESCRIPTION: &str =
        "The receiver's URL, with slashes written as `%2F`, or the name that tasks use in `callback.sign_with`.";
    const EXAMPLE: &str = "billing";

    fn parse(text: String) -> Result<Self, ApiError> {
        subject_of(&text).map(Self).map_err(ApiError::malformed)
    }
}

static GET: Operation = Operation {
    id: "getSecret",
    summary: "Get a signing secret",
    description: "Every target (scheme, host and port) and every name has a secret in each namespace, which is derived from the cluster secret.",
    scope: Some(Scope::Admin),
    ..Operation::get("/v1/secrets/{name}")
};

async fn get(
    State(api): Shared,
    Path(SecretName(name)): Path<SecretName>,
    namespace: Namespace,
) -> Result<NoStore<Json<tokens::SigningSecrets>>, ApiError> {
    let secrets = (api.signing_secrets)(namespace.as_str(), &name)
        .ok_or_else(|| ApiError::new(Code::Unavailable, "this node has not loaded the cluster secret"))?;
    Ok(NoStore(Json(tokens::SigningSecrets {
        name,
        namespace: namespace.to_string(),
        secrets,
    })))
}
