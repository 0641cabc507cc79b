//! The Rust SDK of xcron.
