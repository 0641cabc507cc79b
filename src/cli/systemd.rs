//! Notifies systemd of the node's state, and feeds its watchdog while the firing loops run.
//!
//! Without systemd it does nothing.

use std::time::Duration;

use sd_notify::NotifyState;

use xcron_runtime::metrics::Counter;

/// After this time the start counts as done although the node is not ready: it may wait for nodes that are started after it.
const START_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn ready() {
    notify(&[NotifyState::Ready, NotifyState::Status("running")]);
}

pub(super) fn stopping() {
    notify(&[NotifyState::Stopping, NotifyState::Status("handing over its tasks")]);
}

/// `rounds` rises while all firing loops run. It is 0 while the node waits for a cluster.
pub(super) async fn report(rounds: Counter) {
    notify(&[NotifyState::Status(
        "starting, or waiting for its cluster: see 'xcron check'",
    )]);
    let started = async {
        tokio::time::sleep(START_TIMEOUT).await;
        notify(&[NotifyState::Ready]);
    };
    let fed = async {
        if let Some(timeout) = sd_notify::watchdog_enabled() {
            feed(&rounds, timeout / 4, || notify(&[NotifyState::Watchdog])).await;
        }
    };
    tokio::join!(started, fed);
}

async fn feed(rounds: &Counter, interval: Duration, mut ping: impl FnMut()) {
    loop {
        let before = rounds.get();
        tokio::time::sleep(interval).await;
        if before == 0 || rounds.get() > before {
            ping();
        }
    }
}

pub(super) fn notify(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "sd_notify failed");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use xcron_runtime::metrics::Registry;

    #[tokio::test(start_paused = true)]
    async fn the_watchdog_is_not_fed_once_the_loops_hang() {
        let (rounds, mut pings) = (Counter::register(&mut Registry::default(), "rounds", "Rounds."), 0);
        let firing = async {
            tokio::time::sleep(Duration::from_millis(2_500)).await;
            for pause_secs in [1, 1, 60] {
                rounds.inc();
                tokio::time::sleep(Duration::from_secs(pause_secs)).await;
            }
        };
        tokio::select! {
            () = firing => {}
            () = feed(&rounds, Duration::from_secs(1), || pings += 1) => {}
        }
        assert_eq!(pings, 5, "two while it waited, and one for each round");
    }
}
