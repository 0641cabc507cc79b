//! Runs the log's writer without a thread: once whenever there is work, for as long as a sync takes.

use std::io;
use std::sync::Arc;

use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use xcron_storage::wal::{Ended, RunWriter, Writer, WriterStep};

use crate::disk::Mount;

/// Runs of the writer, each as long as a sync.
#[derive(Debug)]
pub(super) struct Turns(pub Mount);

impl RunWriter for Turns {
    fn start(&self, writer: Writer, ended: Ended) -> io::Result<()> {
        tokio::spawn(run(self.0.clone(), writer, ended));
        Ok(())
    }
}

async fn run(mount: Mount, mut writer: Writer, ended: Ended) {
    let work = Arc::new(Notify::new());
    let result = work.clone();
    writer.on_work(move || result.notify_one());
    // Work that was submitted before the first run caused no notification.
    work.notify_one();
    loop {
        match writer.due_in() {
            Some(wait) => drop(timeout(wait, work.notified()).await),
            None => work.notified().await,
        }
        loop {
            writer.feed();
            // Entries that arrive during the sync go into the same batch, as on a real disk.
            sleep(mount.sync_time()).await;
            match writer.step(Some(std::time::Duration::ZERO)) {
                WriterStep::Worked(_) => {}
                WriterStep::Idle => break,
                WriterStep::Ended => return ended(writer.finish()),
            }
        }
    }
}
