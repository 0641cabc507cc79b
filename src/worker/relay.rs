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
    log_lines: Option<Arc<Mutex<CopyQueue>>>,
    /// Dropping this sender makes the thread write its last message.
    stop_on_drop: mpsc::Sender<()>,
    thread: JoinHandle<()>,
}

impl Relay {
    /// Starts a thread that periodically sends the tail of the command's output to the worker, with the secrets from
    /// `environment` redacted. With `copies_output_to_worker_log`, the thread also sends the individual lines.
    pub(crate) fn start(
        to_worker: io::Stdout,
        environment: &BTreeMap<String, String>,
        copies_output_to_worker_log: bool,
    ) -> io::Result<Self> {
        let tail = Arc::new(Mutex::new(Tail::new(Cleaner::new(environment))));
        let log_lines = if copies_output_to_worker_log {
            let queue = CopyQueue::new(Cleaner::new(environment));
            Some(Arc::new(Mutex::new(queue)))
        } else {
            None
        };

        // No message is sent on this channel: dropping `stop_on_drop` tells the thread to stop.
        let (stop_on_drop, stopped) = mpsc::channel();
        let thread = thread::Builder::new().spawn({
            let tail = tail.clone();
            let log_lines = log_lines.clone();
            move || {
                while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    let new_tail = tail.lock().take_update();
                    send(&to_worker, new_tail, log_lines.as_deref());
                }

                // Flush the remaining lines. The tail is not needed, because the command's final report includes it.
                send(&to_worker, None, log_lines.as_deref());
            }
        })?;

        Ok(Self {
            tail,
            log_lines,
            stop_on_drop,
            thread,
        })
    }

    pub(crate) fn push(&self, bytes: &[u8]) {
        self.tail.lock().push(bytes);
        if let Some(log_lines) = &self.log_lines {
            log_lines.lock().push(bytes);
        }
    }

    /// Sends the remaining lines, and waits until they are written.
    pub(crate) fn finish(self) {
        if let Some(log_lines) = &self.log_lines {
            log_lines.lock().end_line();
        }

        drop(self.stop_on_drop);
        drop(self.thread.join());
    }
}

fn send(worker: &io::Stdout, live: Option<OutputUpdate>, log_lines: Option<&Mutex<CopyQueue>>) {
    let copied = log_lines.map_or_default(|log_lines| log_lines.lock().take_lines());
    if live.is_some() || !copied.is_empty() {
        write_line(worker, &NewOutput { live, copied });
    }
}

/// Writes a line of JSON. Errors are ignored, because the disk may be full or the worker dead.
pub(crate) fn write_line(mut stream: impl Write, message: &impl Serialize) {
    let line = format!("{}\n", serde_json::json!(message));
    drop(stream.write_all(line.as_bytes()));
}
