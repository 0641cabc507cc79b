//! Passes a command's output from its guard to the worker. A separate thread does the writing, so that a stalled worker
//! blocks neither the command nor the guard.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::capture::{Cleaner, CopyQueue, Tail};
use xcron_types::job_output::OutputUpdate;

const INTERVAL: Duration = Duration::from_secs(1);

/// A guard's message to the worker, with the output since the previous message.
#[derive(Serialize, Deserialize)]
pub(crate) struct NewOutput {
    pub(crate) live: Option<OutputUpdate>,
    /// The lines for the worker's log. Empty without `copy_output`.
    pub(crate) copied: Vec<String>,
}

pub(crate) struct Relay {
    pub(crate) tail: Arc<Mutex<Tail>>,
    copies: Option<Arc<Mutex<CopyQueue>>>,
    /// Dropping this sender makes the thread write its last message.
    running: mpsc::Sender<()>,
    thread: JoinHandle<()>,
}

impl Relay {
    /// Starts the thread that periodically sends the command's latest output to the worker, through this process's
    /// standard output. Secrets from `environment` are redacted. With `copies_output`, it also sends each line for the
    /// worker's own log.
    pub(crate) fn start(
        to_worker: io::Stdout,
        environment: &BTreeMap<String, String>,
        copies_output: bool,
    ) -> io::Result<Self> {
        let tail = Arc::new(Mutex::new(Tail::new(Cleaner::new(environment))));
        let copies = if copies_output {
            let queue = CopyQueue::new(Cleaner::new(environment));
            Some(Arc::new(Mutex::new(queue)))
        } else {
            None
        };

        // No message is sent on this channel: dropping `running` tells the thread to stop.
        let (running, stopped) = mpsc::channel();
        let thread = thread::Builder::new().spawn({
            let tail = tail.clone();
            let copies = copies.clone();
            move || {
                while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    let live = tail.lock().take_update();
                    send(&to_worker, live, copies.as_deref());
                }

                // Flush the remaining lines. No live update is needed, because the final report has the output.
                send(&to_worker, None, copies.as_deref());
            }
        })?;

        Ok(Self {
            tail,
            copies,
            running,
            thread,
        })
    }

    pub(crate) fn push(&self, bytes: &[u8]) {
        self.tail.lock().push(bytes);
        if let Some(copies) = &self.copies {
            copies.lock().push(bytes);
        }
    }

    /// Sends the remaining lines, and waits until they are written.
    pub(crate) fn finish(self) {
        if let Some(copies) = &self.copies {
            copies.lock().end_line();
        }

        drop(self.running);
        drop(self.thread.join());
    }
}

fn send(worker: &io::Stdout, live: Option<OutputUpdate>, copies: Option<&Mutex<CopyQueue>>) {
    let copied = copies.map(|copies| copies.lock().take_lines()).unwrap_or_default();
    if live.is_some() || !copied.is_empty() {
        write_line(worker, &NewOutput { live, copied });
    }
}

/// Writes a line of JSON. Errors are ignored, because the disk may be full or the worker dead.
pub(crate) fn write_line(mut stream: impl Write, message: &impl Serialize) {
    let line = format!("{}\n", serde_json::json!(message));
    drop(stream.write_all(line.as_bytes()));
}
