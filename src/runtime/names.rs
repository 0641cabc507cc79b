//! How gossip gets the resolver of the crate `outbound`.

use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;

/// Resolves names, without blocking a thread of the runtime.
pub trait Names: Debug + Send + Sync + 'static {
    /// The addresses of `host:port`.
    fn addresses<'a>(&'a self, host: &'a str) -> Addresses<'a>;
}

pub type Addresses<'a> = Pin<Box<dyn Future<Output = io::Result<Vec<SocketAddr>>> + Send + 'a>>;
