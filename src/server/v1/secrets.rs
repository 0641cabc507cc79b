//! `GET /v1/secrets/{name}`: the secrets with which receivers check the signatures of a namespace's callbacks.

use std::sync::Arc;

use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::response::Response;
use hyper::header::{CACHE_CONTROL, HeaderValue};
use hyper::{StatusCode, Uri};
use schemars::JsonSchema;
use serde::Serialize;

use crate::compat::envelope::respond;
use crate::http::call::namespace;
use crate::http::error::{ApiError, Kind};
use crate::http::problem;
use crate::http::routes::Routes;
use crate::openapi::{Answer, Call, NAMESPACE, Parameter};
use crate::{ApiState, Shared};
use xcron_core::access::Scope;
use xcron_core::form::invalid::malformed;
use xcron_core::form::task::ID;
use xcron_types::id::TaskId;

/// Computes the secrets for a namespace and a name. `None` if the node does not have the cluster's secret.
pub type SigningSecrets = Arc<dyn Fn(&str, &str) -> Option<Vec<String>> + Send + Sync>;

static SHOW: Call = Call {
    id: "getSecret",
    title: "Shows the secret with which receivers check signatures",
    about: "Every name has one: it is computed from the cluster's secret, the namespace and the name.",
    parameters: &[
        Parameter::path(
            "name",
            ID,
            "The name that tasks have in `callback.sign_with`",
            "billing",
        ),
        NAMESPACE,
    ],
    answers: &[Answer::json::<Shown<'_>>(200, "The secret")],
    needs: Some(Scope::Admin),
    ..Call::get("/v1/secrets/{name}")
};

pub(crate) fn routes() -> Routes {
    Routes::default().on(&SHOW, show)
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "SigningSecrets")]
struct Shown<'a> {
    name: &'a str,
    namespace: &'a str,
    /// One, or two while the cluster's secret is changed: then receivers should accept both.
    secrets: Vec<String>,
}

type Name = Result<Path<String>, PathRejection>;

/// `GET /v1/secrets/{name}`.
async fn show(State(api): Shared, name: Name, uri: Uri) -> Response {
    shown(&api, name, &uri).unwrap_or_else(|error| problem::of(&error))
}

fn shown(api: &ApiState, name: Name, uri: &Uri) -> Result<Response, ApiError> {
    let Path(name) = name.map_err(|error| malformed(format!("the name in the path: {error}")))?;
    let name = TaskId::parse(&name).map_err(|error| malformed(format!("the name of a secret {error}")))?;
    let namespace = namespace(uri.query().unwrap_or_default())?;
    let (name, namespace) = (name.as_str(), namespace.as_str());
    let unread = || ApiError::new(Kind::Unavailable, "this node has not read the cluster's secret");
    let secrets = (api.signing_secrets)(namespace, name).ok_or_else(unread)?;
    let body = serde_json::to_vec(&Shown {
        name,
        namespace,
        secrets,
    });
    let mut response = respond(StatusCode::OK, body.expect("plain structs always encode"));
    response
        .headers_mut()
        .insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}
