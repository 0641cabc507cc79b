//! The responses to an unknown path, and to a method that a path does not support.

use std::sync::OnceLock;

use axum::extract::{Request, State};
use axum::response::Response;

use crate::http::context::Context;
use crate::http::error::ApiError;
use crate::{Shared, routes};
use xcron_types::problem::Code;

#[inline]
fn unknown_path_message() -> String {
    let endpoints = routes().endpoints.into_iter();
    let names = endpoints.map(|endpoint| format!("{} {}", endpoint.operation.method, endpoint.operation.path));
    format!(
        "path not found. /docs describes all endpoints: {}",
        names.collect::<Vec<_>>().join(", ")
    )
}

pub(crate) async fn unknown_path(State(api): Shared, request: Request) -> Response {
    static MESSAGE: OnceLock<String> = OnceLock::new();
    let id = Context::of(&request, api.entropy.as_ref()).id;
    ApiError::new(Code::NotFound, MESSAGE.get_or_init(unknown_path_message)).refusal(request.uri().path(), id)
}

pub(crate) async fn wrong_method(State(api): Shared, request: Request) -> Response {
    let id = Context::of(&request, api.entropy.as_ref()).id;
    let message = "method not allowed: the Allow header lists the methods of this path";
    ApiError::new(Code::MethodNotAllowed, message).refusal(request.uri().path(), id)
}
