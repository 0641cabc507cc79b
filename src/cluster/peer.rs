//! The interface between the parts of a node that call other nodes and the transport of the messages.
//!
//! Owns no protocol: messages are opaque bytes. The real transport is `net`; a simulation can replace it.

use std::fmt::Debug;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;

use crate::net::{CallError, Lane, Peers, Service};
use xcron_types::id::NodeId;

/// A boxed future, so that the traits here can be trait objects.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Calls other nodes.
pub trait Call: Debug + Send + Sync + 'static {
    /// Sends a request and waits for its answer, at most for `deadline`.
    fn call(
        &self,
        to: NodeId,
        service: Service,
        request: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Bytes, CallError>>;

    /// Sends a notice, which gets no answer and may be lost.
    fn tell(&self, to: NodeId, lane: Lane, notice: Bytes);
}

/// The implementation for a node without peers. Every call fails.
#[derive(Clone, Copy, Debug)]
pub struct NoPeers;

impl Call for NoPeers {
    fn tell(&self, _: NodeId, _: Lane, _: Bytes) {}

    fn call(&self, to: NodeId, _: Service, _: Bytes, _: Duration) -> BoxFuture<'_, Result<Bytes, CallError>> {
        let error = CallError::NotSent(format!("unknown node {to:016x}: this node has no peers"));
        Box::pin(async move { Err(error) })
    }
}

impl Call for Peers {
    fn tell(&self, to: NodeId, lane: Lane, notice: Bytes) {
        Self::tell(self, to, lane, notice);
    }

    fn call(
        &self,
        to: NodeId,
        service: Service,
        request: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Bytes, CallError>> {
        Box::pin(Self::call(self, to, service, request, deadline))
    }
}
