//! The Rust SDK of xcron.
//!
#![doc = include_str!("README.md")]

mod admin;
mod alerts;
mod builder;
mod calendars;
mod client;
mod error;
mod jobs;
mod reporter;
mod request;
mod runs;
mod sender;
mod signature;
mod stream;
mod tasks;
#[cfg(test)]
mod tests;
mod transport;

pub use builder::{Builder, endpoint_url};
pub use client::Client;
pub use error::{BoxError, Error, Result};
pub use reporter::{JobHeaders, Reporter};
pub use request::{JsonLines, Request, Response};
pub use signature::{SignatureError, verify_callback};
pub use stream::Stream;
pub use transport::{Body, Transport, TransportError};
pub use xcron_types as types;
