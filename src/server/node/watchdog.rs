//! Calls `watchdog_url` regularly while every group can start runs. A cluster that cannot start runs cannot send alerts
//! either, so an external monitor must alert when the calls stop.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::sleep;

use crate::node::Node;
use crate::node::readiness::Verdicts;
use xcron_outbound::deliver::HttpDeliver;

const INTERVAL: Duration = Duration::from_mins(1);
/// How soon the cluster is checked again after a watchdog call was withheld, so that a brief election does not cost a
/// whole interval.
const RECHECK: Duration = Duration::from_secs(2);

/// Calls `watchdog_url`, if it is set, once a minute while the cluster can start runs. Runs until the future is
/// dropped.
pub(super) async fn run(node: &Node, verdicts: &Verdicts, client: Option<HttpDeliver>) -> Infallible {
    let (Some(client), Ok(Some(url))) = (client, node.config.watchdog_url.url()) else {
        return std::future::pending().await;
    };
    let obstacle = || async {
        let can_fire = node.cluster.can_leaders_fire().await;
        verdicts
            .obstacle
            .lock()
            .or((!can_fire).then_some("a group has no leader that responds and can start runs"))
    };
    Box::pin(keep_calling(obstacle, || client.ping(url.clone()))).await
}

async fn keep_calling<O, C>(obstacle: impl Fn() -> O, call: impl Fn() -> C) -> Infallible
where
    O: Future<Output = Option<&'static str>>,
    C: Future<Output = Result<(), String>>,
{
    loop {
        let (mut last, mut logged) = (None, None);
        while let Some(reason) = obstacle().await {
            // Warn only from the second failed check on, because a startup or an election is usually over by then.
            if last.replace(reason).is_some() && logged.replace(reason) != Some(reason) {
                tracing::warn!(reason, "not calling watchdog_url");
            }
            sleep(RECHECK).await;
        }
        let next = sleep(INTERVAL);
        if let Err(error) = call().await {
            tracing::warn!(error, "the call of watchdog_url failed");
        }
        next.await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn it_calls_once_a_minute_except_during_an_obstacle() {
        let (now_secs, calls) = (Cell::new(0), RefCell::new(Vec::new()));
        let obstacle = || async { (100..200).contains(&now_secs.get()).then_some("held") };
        let slow_and_failing = || async {
            calls.borrow_mut().push(now_secs.get());
            sleep(Duration::from_secs(10)).await;
            Err("no response".to_owned())
        };
        let time = async {
            for secs in 1..300 {
                sleep(Duration::from_secs(1)).await;
                now_secs.set(secs);
            }
        };
        tokio::select! {
            biased;
            () = time => {}
            never = keep_calling(obstacle, slow_and_failing) => match never {},
        }
        assert_eq!(*calls.borrow(), [0, 60, 200, 260]);
    }
}
