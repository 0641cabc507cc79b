//! Runs the log's writer: on its own thread, or in another way that implements [`RunWriter`].
//!
//! A simulation has one thread for all nodes and calls [`Writer::step`] itself.

use std::fmt::Debug;
use std::io;

use crate::wal::{WalError, Writer};

/// Called when the writer has ended, with the error if the log has failed.
pub type Ended = Box<dyn FnOnce(Option<WalError>) + Send>;

/// Runs the writers of logs.
pub trait RunWriter: Debug + Send + Sync + 'static {
    /// Runs `writer` until it ends, and then calls `ended`.
    fn start(&self, writer: Writer, ended: Ended) -> io::Result<()>;
}

/// Runs each writer on its own thread, because it blocks in disk operations.
#[derive(Clone, Copy, Debug, Default)]
pub struct OwnThread;

impl RunWriter for OwnThread {
    fn start(&self, writer: Writer, ended: Ended) -> io::Result<()> {
        let thread = std::thread::Builder::new().name("xcron-log".into());
        thread.spawn(move || ended(writer.run())).map(drop)
    }
}
