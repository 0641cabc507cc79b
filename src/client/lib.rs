//! The Rust SDK of xcron.
//!
#![doc = include_str!("README.md")]

mod admin;
mod alerts;
mod batch;
mod builder;
mod calendars;
mod claim;
mod client;
mod clock;
mod error;
mod instance;
mod job_log;
mod jobs;
mod operations;
mod output_sender;
mod receiver;
mod reporter;
mod request;
mod runs;
mod sender;
mod sharing;
mod signature;
mod stream;
mod tasks;
mod test_node;
#[cfg(test)]
mod tests;
mod transport;

pub use builder::{Builder, endpoint_url};
pub use claim::Claim;
pub use client::Client;
pub use error::{BoxError, Error, Result};
pub use output_sender::OutputSender;
pub use receiver::{ReceivedRun, Receiver};
pub use reporter::{JobHeaders, Reporter};
pub use request::{JsonLines, Request, Response};
pub use signature::{SignatureError, is_test_call, verify_callback};
pub use stream::Stream;
pub use tasks::Tasks;
pub use test_node::TestNode;
pub use transport::{Body, Transport, TransportError};
pub use xcron_types as types;

/// Compiles the examples in the README that users last saw, to catch breaking changes.
#[cfg(doctest)]
#[doc = include_str!("../../tests/releases/6b0957a/examples/README.md")]
struct PublishedReadme;
