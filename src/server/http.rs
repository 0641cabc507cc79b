//! The HTTP layer that all routes share: connections, limits on bodies and rates, errors, and the monitoring routes.
//!
//! A handler is `async fn(State, inputs...) -> Result<impl Output, ApiError>`. [`Routes::route`] registers it with its
//! [`Operation`], and the OpenAPI document is generated from both.

pub(crate) use context::Context;
pub(crate) use error::ApiError;
pub(crate) use headers::{Conditions, IdempotencyKey, IfMatch, NoConditions};
pub(crate) use input::{BodyStream, Incoming, Input, Path, PathParameter, Query, QueryFirst, TaskInPath};
pub(crate) use operation::{DEFINITIONS, Operation, READS, WRITES};
pub(crate) use output::{
    Accepted, Binary, Created, Either, EventStream, Json, JsonBytes, Ndjson, NoStore, Output, Page, Upserted, WithEtag,
    WithExtension, next_page,
};
pub(crate) use routes::{CountedByHandler, Routes};
pub(crate) use signature::Signature;

pub(crate) mod addresses;
pub(crate) mod bodies;
pub(crate) mod body;
pub(crate) mod call;
pub(crate) mod context;
pub(crate) mod error;
pub(crate) mod fallback;
pub(crate) mod guard;
pub(crate) mod handler;
pub(crate) mod headers;
pub(crate) mod health;
pub(crate) mod input;
pub(crate) mod metrics;
pub(crate) mod monitoring;
pub(crate) mod objections;
pub(crate) mod operation;
pub(crate) mod output;
pub(crate) mod problem;
pub(crate) mod rate;
pub(crate) mod response_memory;
pub(crate) mod routes;
pub(crate) mod search;
pub(crate) mod server;
pub(crate) mod shares;
pub(crate) mod signature;
pub(crate) mod tls;
pub(crate) mod waiting;
