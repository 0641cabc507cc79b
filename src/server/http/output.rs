//! The successful responses of handlers. They nest, as in `Tagged<Json<T>>`.

use std::marker::PhantomData;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, ETAG, HeaderName, HeaderValue, LINK, LOCATION};
use hyper::{StatusCode, Uri};
use schemars::JsonSchema;
use serde::Serialize;
use url::form_urlencoded;

use crate::http::signature::{JSON, NDJSON, Signature};

/// A value that a handler returns on success.
pub(crate) trait Output {
    /// Adds this type's statuses, bodies and headers to the operation's API description.
    fn describe(signature: &mut Signature);

    fn into_response(self) -> Response;
}

/// A response with a body of this media type.
pub(crate) fn media_response(status: StatusCode, media_type: &'static str, body: impl Into<Body>) -> Response {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    let media_type = HeaderValue::from_static(media_type);
    response.headers_mut().insert(CONTENT_TYPE, media_type);
    response
}

pub(crate) fn json_response(status: StatusCode, value: &impl Serialize) -> Response {
    let json = serde_json::to_vec(value).expect("plain structs always encode");
    media_response(status, JSON, json)
}

fn with_header(mut response: Response, name: HeaderName, value: Option<String>) -> Response {
    if let Some(value) = value.and_then(|value| HeaderValue::try_from(value).ok()) {
        response.headers_mut().insert(name, value);
    }
    response
}

macro_rules! json_outputs {
    ($($(#[$doc:meta])* $name:ident $status:ident;)*) => {$(
        $(#[$doc])*
        pub(crate) struct $name<T>(pub(crate) T);

        impl<T: Serialize + JsonSchema> Output for $name<T> {
            fn describe(signature: &mut Signature) {
                signature.json::<T>(StatusCode::$status.as_u16());
            }

            fn into_response(self) -> Response {
                json_response(StatusCode::$status, &self.0)
            }
        }
    )*};
}

json_outputs! {
    /// A JSON response with status 200. As a handler's argument, this type holds the parsed request body instead.
    Json OK;
    /// JSON with status 201.
    Created CREATED;
    /// JSON with status 202.
    Accepted ACCEPTED;
}

macro_rules! media_outputs {
    ($($(#[$doc:meta])* $name:ident $media_type:expr;)*) => {$(
        $(#[$doc])*
        pub(crate) struct $name(pub(crate) Body);

        impl Output for $name {
            fn describe(signature: &mut Signature) {
                signature.media(200, $media_type);
            }

            fn into_response(self) -> Response {
                media_response(StatusCode::OK, $media_type, self.0)
            }
        }
    )*};
}

media_outputs! {
    /// One JSON value per line.
    Ndjson NDJSON;
    /// Server-sent events.
    EventStream "text/event-stream";
    /// A response of arbitrary binary data.
    Binary "application/octet-stream";
}

/// The bytes of a request or a response that is documented as `T`, but that the handler parses or encodes itself.
pub(crate) struct JsonBytes<T> {
    pub(crate) bytes: Bytes,
    documented: PhantomData<fn() -> T>,
}

impl<T> JsonBytes<T> {
    pub(crate) fn new(bytes: impl Into<Bytes>) -> Self {
        Self {
            bytes: bytes.into(),
            documented: PhantomData,
        }
    }
}

impl<T: JsonSchema> Output for JsonBytes<T> {
    fn describe(signature: &mut Signature) {
        signature.json::<T>(200);
    }

    fn into_response(self) -> Response {
        media_response(StatusCode::OK, JSON, self.bytes)
    }
}

/// JSON with status 201 if the resource is new, else 200.
pub(crate) struct Upserted<T> {
    pub(crate) body: T,
    /// The path of the resource, if it is new.
    pub(crate) location: Option<String>,
}

impl<T: Serialize + JsonSchema> Output for Upserted<T> {
    fn describe(signature: &mut Signature) {
        Created::<T>::describe(signature);
        signature.response_header("Location", "The path of the new resource.");
        Json::<T>::describe(signature);
    }

    fn into_response(self) -> Response {
        match self.location {
            Some(path) => with_header(Created(self.body).into_response(), LOCATION, Some(path)),
            None => Json(self.body).into_response(),
        }
    }
}

/// Wraps a response, and adds a task's revision as its `ETag` header. Revision 0 adds no header.
pub(crate) struct WithEtag<R>(pub(crate) u32, pub(crate) R);

impl<R: Output> Output for WithEtag<R> {
    fn describe(signature: &mut Signature) {
        R::describe(signature);
        signature.response_header("ETag", "The task's revision, in quotes.");
    }

    fn into_response(self) -> Response {
        let Self(revision, inner) = self;
        let mut response = inner.into_response();

        let tag = match revision {
            0 => return response,
            // Nearly all tasks are timers that never change, and a static value needs no allocation.
            1 => HeaderValue::from_static("\"1\""),
            _ => HeaderValue::try_from(format!("\"{revision}\"")).expect("digits and quotes"),
        };
        response.headers_mut().insert(ETAG, tag);
        response
    }
}

/// Wraps a response, and adds a `Link` header if the path of a next page is given.
pub(crate) struct Page<R>(pub(crate) R, pub(crate) Option<String>);

impl<R: Output> Output for Page<R> {
    fn describe(signature: &mut Signature) {
        R::describe(signature);
        signature.response_header("Link", "The path of the next page (`rel=\"next\"`), if there is one.");
    }

    fn into_response(self) -> Response {
        let link = self.1.map(|path| format!("<{path}>; rel=\"next\""));
        with_header(self.0.into_response(), LINK, link)
    }
}

/// Returns the link to the next page: the request's path and query string, with `page_token` set to `token`.
pub(crate) fn next_page(uri: &Uri, token: &str) -> String {
    let pairs = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
    let query = form_urlencoded::Serializer::new(String::new())
        .extend_pairs(pairs.filter(|(name, _)| name != "page_token"))
        .append_pair("page_token", token)
        .finish();
    format!("{}?{query}", uri.path())
}

/// Wraps a response, and adds `Cache-Control: no-store`.
pub(crate) struct NoStore<R>(pub(crate) R);

impl<R: Output> Output for NoStore<R> {
    fn describe(signature: &mut Signature) {
        R::describe(signature);
    }

    fn into_response(self) -> Response {
        with_header(self.0.into_response(), CACHE_CONTROL, Some("no-store".to_owned()))
    }
}

/// Passes a value to the layers around the handler, in the extensions of the response.
pub(crate) struct WithExtension<R, E>(pub(crate) R, pub(crate) Option<E>);

impl<R: Output, E: Clone + Send + Sync + 'static> Output for WithExtension<R, E> {
    fn describe(signature: &mut Signature) {
        R::describe(signature);
    }

    fn into_response(self) -> Response {
        let mut response = self.0.into_response();
        if let Some(extension) = self.1 {
            response.extensions_mut().insert(extension);
        }
        response
    }
}

/// One of two responses.
pub(crate) enum Either<A, B> {
    Left(A),
    Right(B),
}

impl<A: Output, B: Output> Output for Either<A, B> {
    fn describe(signature: &mut Signature) {
        A::describe(signature);
        // Describe `B` separately, so that its headers are not added to the responses of `A`.
        let mut right = Signature::default();
        B::describe(&mut right);
        signature.responses.append(&mut right.responses);
    }

    fn into_response(self) -> Response {
        match self {
            Self::Left(left) => left.into_response(),
            Self::Right(right) => right.into_response(),
        }
    }
}
