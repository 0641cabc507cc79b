//! Tells systemd how the node is, and feeds its watchdog as long as the loops run that look for due tasks.
//!
//! Without systemd it does nothing. Called by `serve.rs`.

use std::time::Duration;

use sd_notify::NotifyState;

use xcron_runtime::metrics::Counter;

/// After this time the start counts as done although the node is not ready: it may wait for nodes that are started after it.
const START_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn ready() {
    tell(&[NotifyState::Ready, NotifyState::Status("in its cluster")]);
}

pub(super) fn stopping() {
    tell(&[NotifyState::Stopping, NotifyState::Status("handing its tasks over")]);
}

/// `rounds` rises while all firing loops run. It is 0 while the node waits for a cluster.
pub(super) async fn report(rounds: Counter) {
    tell(&[NotifyState::Status(
        "starting, or waiting for its cluster: 'xcron check' says why",
    )]);
    let started = async {
        tokio::time::sleep(START_TIMEOUT).await;
        tell(&[NotifyState::Ready]);
    };
    let fed = async {
        if let Some(timeout) = sd_notify::watchdog_enabled() {
            feed(&rounds, timeout / 4, || tell(&[NotifyState::Watchdog])).await;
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

fn tell(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "cannot tell systemd how this node is");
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
