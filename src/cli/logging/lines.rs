//! The queue of log lines, and the thread that writes them.
//!
//! Logging never blocks. A line is lost and counted if the queue is full or the write fails.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::time::Duration;

/// Length of the queue. Further lines are lost.
const LINES_WAITING_MAX: usize = 4_096;
/// How long a process waits for its last lines when it ends.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);
/// Pause between two attempts to put the flush message into a full queue.
const FLUSH_POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Clone, Debug)]
pub(super) struct Lines {
    queue: SyncSender<Message>,
    lost: Arc<AtomicU64>,
}

#[derive(Debug)]
enum Message {
    Line(Vec<u8>),
    /// Answered when all lines before it are written.
    Flush(SyncSender<()>),
}

impl Lines {
    /// Starts the thread that writes to `out`. After lines were lost, the next successful write is followed by `report_lost`
    /// with their number.
    pub(super) fn start(
        out: impl Write + Send + 'static,
        report_lost: impl Fn(u64) + Send + 'static,
    ) -> io::Result<Self> {
        let (queue, waiting) = sync_channel(LINES_WAITING_MAX);
        let lost = Arc::new(AtomicU64::new(0));
        let counted = lost.clone();
        std::thread::Builder::new()
            .name("xcron-log".to_owned())
            .spawn(move || write_all(out, &waiting, &counted, report_lost))?;
        Ok(Self { queue, lost })
    }

    /// Adds a line to the queue, or counts it as lost.
    pub(super) fn push(&self, line: Vec<u8>) {
        if self.queue.try_send(Message::Line(line)).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Waits until all lines in the queue are written, up to [`FLUSH_TIMEOUT`].
    pub(super) fn flush(&self) {
        let (done, is_done) = sync_channel(1);
        let mut wish = Message::Flush(done);
        for _ in 0..FLUSH_TIMEOUT.as_millis() / FLUSH_POLL_INTERVAL.as_millis() {
            match self.queue.try_send(wish) {
                Ok(()) => {
                    // On a timeout the reader of the log has stopped. The lines are lost.
                    let _ = is_done.recv_timeout(FLUSH_TIMEOUT);
                    return;
                }
                Err(TrySendError::Full(unsent)) => wish = unsent,
                Err(TrySendError::Disconnected(_)) => return,
            }
            std::thread::sleep(FLUSH_POLL_INTERVAL);
        }
    }
}

fn write_all(mut out: impl Write, waiting: &Receiver<Message>, lost: &AtomicU64, report_lost: impl Fn(u64)) {
    while let Ok(message) = waiting.recv() {
        match message {
            Message::Line(line) => match out.write_all(&line) {
                Ok(()) => {
                    let lines = lost.swap(0, Ordering::Relaxed);
                    if lines > 0 {
                        report_lost(lines);
                    }
                }
                Err(_) => {
                    lost.fetch_add(1, Ordering::Relaxed);
                }
            },
            Message::Flush(done) => {
                let _ = out.flush();
                let _ = done.send(());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    /// Fails a given number of times, and then keeps what is written.
    #[derive(Clone, Default)]
    struct Device(Arc<Mutex<(u32, Vec<u8>)>>);

    impl Write for Device {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let mut device = self.0.lock();
            if device.0 > 0 {
                device.0 -= 1;
                return Err(io::ErrorKind::StorageFull.into());
            }
            device.1.extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn lost_lines_are_counted_and_reported() {
        let device = Device::default();
        device.0.lock().0 = 2;
        let told = Arc::new(AtomicU64::new(0));
        let telling = told.clone();
        let lines = Lines::start(device.clone(), move |lost| telling.store(lost, Ordering::SeqCst));
        let lines = lines.expect("a thread");
        for line in ["one\n", "two\n", "three\n"] {
            lines.push(line.as_bytes().to_vec());
        }
        lines.flush();
        assert_eq!(device.0.lock().1, b"three\n");
        assert_eq!(told.load(Ordering::SeqCst), 2);
    }

    /// Blocks every write.
    struct Stuck(Arc<Mutex<()>>);

    impl Write for Stuck {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            drop(self.0.lock());
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_blocked_log_blocks_no_caller() {
        let stuck = Arc::new(Mutex::new(()));
        let held = stuck.lock();
        let lines = Lines::start(Stuck(stuck.clone()), |_| {}).expect("a thread");
        for _ in 0..LINES_WAITING_MAX + 10 {
            lines.push(b"line\n".to_vec());
        }
        assert!(
            lines.lost.load(Ordering::SeqCst) >= 9,
            "one may be in the writer's hand"
        );
        lines.flush();
        drop(held);
    }
}
