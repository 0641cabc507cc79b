//! The arguments of handlers: the path, the query string and the body. `headers.rs` has the headers.

use std::marker::PhantomData;

use axum::body::Body;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use bytes::Bytes;
use hyper::{HeaderMap, Uri};
use schemars::JsonSchema;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::auth::access::Caller;
use crate::http::bodies::Reservation;
use crate::http::body::{WholeBody, read_body};
use crate::http::context::Context;
use crate::http::error::ApiError;
use crate::http::output::{Json, JsonBytes};
use crate::http::signature::{Parameter, Signature};
use xcron_types::common::NamespaceQuery;
use xcron_types::id::{Namespace, TaskId};
use xcron_types::limits::REQUEST_BYTES_MAX;
use xcron_types::{json, query};

/// An argument of a handler. Arguments are extracted from left to right, and the first error is the response.
pub(crate) trait Input: Sized + Send {
    /// Adds the parameters, headers or body that this argument reads to the operation's API description.
    fn describe(_: &mut Signature) {}

    fn extract(request: &mut Incoming) -> impl Future<Output = Result<Self, ApiError>> + Send;
}

/// A request whose handler's arguments are being extracted.
pub(crate) struct Incoming {
    pub(crate) parts: Parts,
    pub(crate) context: Context,
    body: Body,
    /// Keeps the body charged against the memory limit until the handler returns, even if the handler drops the bytes.
    reservation: Option<Reservation>,
}

impl Incoming {
    pub(crate) fn new(parts: Parts, body: Body, context: Context) -> Self {
        Self {
            parts,
            context,
            body,
            reservation: None,
        }
    }

    pub(crate) fn query(&self) -> &str {
        self.parts.uri.query().unwrap_or_default()
    }

    /// Reads the whole body, within the limits on size, time and memory. A second call returns an empty body.
    pub(crate) async fn read_body(&mut self, bytes_max: usize) -> Result<Bytes, ApiError> {
        let body = std::mem::take(&mut self.body);
        let WholeBody { bytes, reservation } = read_body(body, &self.parts.headers, bytes_max, &self.context).await?;
        self.reservation.get_or_insert(reservation);
        Ok(bytes)
    }

    /// Clones the request and moves the unread body into the clone, for a handler that reads the body only after its
    /// own checks.
    pub(crate) fn detach(&mut self) -> Self {
        Self::new(self.parts.clone(), std::mem::take(&mut self.body), self.context.clone())
    }

    /// Drops the request, and returns the body's memory reservation. Keeping the headers would keep the connection's
    /// buffer in memory.
    pub(crate) fn finish(self) -> Option<Reservation> {
        self.reservation
    }
}

/// Passes an extraction error to the handler, instead of responding with it immediately.
impl<T: Input> Input for Result<T, ApiError> {
    fn describe(signature: &mut Signature) {
        T::describe(signature);
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        Ok(T::extract(request).await)
    }
}

impl<A: Input, B: Input> Input for (A, B) {
    fn describe(signature: &mut Signature) {
        A::describe(signature);
        B::describe(signature);
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        Ok((A::extract(request).await?, B::extract(request).await?))
    }
}

impl Input for Context {
    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        Ok(request.context.clone())
    }
}

impl Input for Caller {
    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        Ok(Self::of(&request.parts.extensions)?.clone())
    }
}

impl Input for Uri {
    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        Ok(request.parts.uri.clone())
    }
}

impl Input for HeaderMap {
    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        Ok(request.parts.headers.clone())
    }
}

/// Extracts a path parameter, such as `{id}` in `/v1/tasks/{id}`.
pub(crate) struct Path<T>(pub(crate) T);

pub(crate) trait PathParameter: Sized + Send {
    const DESCRIPTION: &str;
    /// An example value for the API reference. A test sends it, so it must be valid.
    const EXAMPLE: &str;

    /// The zero-based index of this parameter among the path's parameters.
    const PLACE: usize = 0;

    /// Parses the parameter from `text`, which is already percent-decoded.
    fn parse(text: String) -> Result<Self, ApiError>;
}

impl<T: PathParameter> Input for Path<T> {
    fn describe(signature: &mut Signature) {
        signature.parameters.push(Parameter::Path {
            description: T::DESCRIPTION,
            example: T::EXAMPLE,
            place: T::PLACE,
        });
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        let parameters = axum::extract::RawPathParams::from_request_parts(&mut request.parts, &()).await;
        let parameters = parameters.map_err(|_| ApiError::malformed("the path must be percent-encoded UTF-8"))?;

        let (_name, text) = parameters.iter().nth(T::PLACE).unwrap_or_default();
        T::parse(text.to_owned()).map(Self)
    }
}

impl PathParameter for TaskId {
    const DESCRIPTION: &str = "The task id.";
    const EXAMPLE: &str = "clearing";

    fn parse(text: String) -> Result<Self, ApiError> {
        Self::parse(&text).map_err(|error| ApiError::malformed(format!("id {error}")))
    }
}

/// The task whose id is in the path, and whose namespace is in the query string.
pub(crate) struct TaskInPath(pub(crate) TaskId);

impl Input for TaskInPath {
    fn describe(signature: &mut Signature) {
        Path::<TaskId>::describe(signature);
        Namespace::describe(signature);
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        let Path(id) = Path::<TaskId>::extract(request).await?;
        Ok(Self(id.within(&Namespace::extract(request).await?)))
    }
}

/// Extracts the query parameters that `T` has fields for. A handler may take several `Query` arguments.
pub(crate) struct Query<T>(pub(crate) T);

impl<T: DeserializeOwned + JsonSchema + Send> Input for Query<T> {
    fn describe(signature: &mut Signature) {
        signature.query::<T>();
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        Ok(Self(query::parse(request.query())?))
    }
}

/// Like [`Query`], but uses the first value of a repeated parameter.
pub(crate) struct QueryFirst<T>(pub(crate) T);

impl<T: DeserializeOwned + JsonSchema + Send> Input for QueryFirst<T> {
    fn describe(signature: &mut Signature) {
        signature.query::<T>();
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        Ok(Self(query::parse_first(request.query())?))
    }
}

/// The namespace in the query string, or `default`.
impl Input for Namespace {
    fn describe(signature: &mut Signature) {
        signature.query::<NamespaceQuery>();
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        let NamespaceQuery { namespace } = query::parse(request.query())?;
        Ok(namespace.unwrap_or_default())
    }
}

#[derive(Deserialize, JsonSchema)]
struct NamespaceFilter {
    /// Restricts the request to this namespace. Default: the token's namespace, or all.
    #[schemars(example = &"billing")]
    namespace: Option<Namespace>,
}

/// Extracts the optional `namespace` query parameter, for operations that cover all namespaces when it is absent.
impl Input for Option<Namespace> {
    fn describe(signature: &mut Signature) {
        signature.query::<NamespaceFilter>();
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        Ok(query::parse::<NamespaceFilter>(request.query())?.namespace)
    }
}

impl<T: DeserializeOwned + JsonSchema + Send> Input for Json<T> {
    fn describe(signature: &mut Signature) {
        signature.body::<T>(true);
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        Ok(Self(json::parse(&request.read_body(REQUEST_BYTES_MAX).await?)?))
    }
}

/// An optional JSON body: `None` if the body is empty.
impl<T: DeserializeOwned + JsonSchema + Send> Input for Option<Json<T>> {
    fn describe(signature: &mut Signature) {
        signature.body::<T>(false);
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        let bytes = request.read_body(REQUEST_BYTES_MAX).await?;
        if bytes.is_empty() {
            return Ok(None);
        }
        Ok(Some(Json(json::parse(&bytes)?)))
    }
}

impl<T: JsonSchema> Input for JsonBytes<T> {
    fn describe(signature: &mut Signature) {
        signature.body::<T>(true);
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        Ok(Self::new(request.read_body(REQUEST_BYTES_MAX).await?))
    }
}

/// An optional unparsed JSON body: `None` if the body is empty.
impl<T: JsonSchema> Input for Option<JsonBytes<T>> {
    fn describe(signature: &mut Signature) {
        signature.body::<T>(false);
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        let json = JsonBytes::extract(request).await?;
        Ok((!json.bytes.is_empty()).then_some(json))
    }
}

/// An unread body: an array of `T`, or one `T` per line. The handler must limit its size, time and memory.
pub(crate) struct BodyStream<T> {
    pub(crate) body: Body,
    item: PhantomData<fn() -> T>,
}

impl<T: JsonSchema> Input for BodyStream<T> {
    fn describe(signature: &mut Signature) {
        signature.body::<Vec<T>>(true).accepts_ndjson = true;
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        Ok(Self {
            body: std::mem::take(&mut request.body),
            item: PhantomData,
        })
    }
}
