//! The backup follower, and the files of backups in a directory or in S3. See doc/design/backups.md.
//!
//! - [`follow`] is the long-running service that saves a cluster's changes continuously.
//! - [`create`] writes one full snapshot, [`verify`] reads it back, and [`rotation`] deletes old ones.
//! - [`location`], [`manifest`] and [`key`] define the files.
//! - [`series`] and [`history`] find out which of a location's backups is the latest.
//!
//! This crate knows a cluster only by its API. A restore needs a node's store, so it is in `cli/backup/restore.rs`.

pub mod create;
mod error;
pub mod follow;
pub mod history;
pub mod key;
pub mod location;
pub mod manifest;
pub mod output;
pub mod probe;
mod problems;
pub mod rotation;
mod s3;
pub mod series;
pub mod verify;

pub use error::{BackupError, FailureKind};
