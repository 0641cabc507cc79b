//! The bodies of responses that are made while they are sent: they keep their connection busy, and end with the caller's token.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::{Body, Bytes};
use axum::response::Response;
use futures_util::future::BoxFuture;
use hyper::body::{Body as _, Frame, SizeHint};
use hyper::header::{HeaderName, HeaderValue};

use crate::http::server::shares::Permits;
use crate::http::server::slots::Slot;

/// With `no`, nginx passes each part of a response on at once. Otherwise it waits until its buffer is full.
const BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

/// A connection with a request. Dropping it makes the connection idle.
pub(super) struct BusyConnection {
    pub(super) slot: Arc<Slot>,
    pub(super) _permits: Permits,
}

impl Drop for BusyConnection {
    fn drop(&mut self) {
        self.slot.set_idle();
    }
}

struct Streamed {
    body: Body,
    revoked: BoxFuture<'static, ()>,
    _busy: BusyConnection,
}

/// The response, with its connection busy until its end. If the token is revoked before, the connection breaks: the end of a response would
/// claim that it is whole.
pub(super) fn keep_busy_until_body_ends(
    mut answer: Response,
    busy: BusyConnection,
    revoked: impl Future<Output = ()> + Send + 'static,
) -> Response {
    if answer.body().size_hint().exact().is_some() {
        return answer;
    }
    answer.headers_mut().insert(BUFFERING, HeaderValue::from_static("no"));
    answer.map(|body| {
        Body::new(Streamed {
            body,
            revoked: Box::pin(revoked),
            _busy: busy,
        })
    })
}

impl hyper::body::Body for Streamed {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.revoked.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Some(Err(axum::Error::new("the token is no longer valid"))));
        }
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
