//! Reads files again while a node runs, so that a new secret, certificate or credential needs no restart.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use xcron_runtime::blocking::on_runtime;
use xcron_runtime::metrics::Counter;

/// How often a file is read again.
const INTERVAL: Duration = Duration::from_secs(5);

/// Calls `read` again and again, on a thread for blocking work, until the future is dropped. An error is logged if the next call has
/// one too: a file may be read while it is written. `what` says what the error means.
pub(super) async fn reload<E: Display + Send + 'static>(
    failures: Counter,
    what: &'static str,
    read: impl Fn() -> Result<(), E> + Send + Sync + 'static,
) {
    let read = Arc::new(read);
    let mut was_wrong = false;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let read = read.clone();
        match on_runtime(move || read()).await {
            Ok(()) => was_wrong = false,
            Err(_) if !was_wrong => was_wrong = true,
            Err(error) => {
                failures.inc();
                tracing::warn!(%error, "{what}");
            }
        }
    }
}
