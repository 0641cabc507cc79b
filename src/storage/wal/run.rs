//! Runs the log's writer: on its own thread, or in another way that implements [`RunWriter`].
//!
//! A simulation has one thread for all nodes and calls [`Writer::step`] itself.

use std::fmt::Debug;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use crate::wal::{WalError, Writer};
use xcron_runtime::busy_threads::BusyThreads;

/// The longest time for which a batch waits for more writes.
const FILL_WAIT_MAX: Duration = Duration::from_millis(5);

/// Called when the writer has ended, with the error if the log has failed.
pub type Ended = Box<dyn FnOnce(Option<WalError>) + Send>;

/// Runs the writers of logs.
pub trait RunWriter: Debug + Send + Sync + 'static {
    /// Runs `writer` until it ends, and then calls `ended`.
    fn start(&self, writer: Writer, ended: Ended) -> io::Result<()>;
}

/// Runs each writer on its own thread, because it blocks in disk operations.
#[derive(Clone, Debug, Default)]
pub struct OwnThread {
    /// While these threads are saturated, a batch waits for more writes.
    pub api_threads: Arc<BusyThreads>,
}

impl RunWriter for OwnThread {
    fn start(&self, mut writer: Writer, ended: Ended) -> io::Result<()> {
        let api_threads = self.api_threads.clone();
        writer.before_each_batch(move || api_threads.wait_while_saturated(FILL_WAIT_MAX));

        let thread = std::thread::Builder::new().name("xcron-log".into());
        thread.spawn(move || ended(writer.run())).map(drop)
    }
}
