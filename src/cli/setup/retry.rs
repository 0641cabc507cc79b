//! Repeats a call to a node that is still starting.

use std::time::Duration;

use crate::exit::Exit;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);
pub(super) const POLLS_MAX: u32 = 80;

pub(super) async fn retry_while_unavailable<T>(call: impl AsyncFn() -> anyhow::Result<T>) -> anyhow::Result<T> {
    for _ in 0..POLLS_MAX {
        match call().await {
            Err(error) if Exit::of_error(&error) == Exit::Unavailable => tokio::time::sleep(POLL_INTERVAL).await,
            result => return result,
        }
    }
    call().await
}
