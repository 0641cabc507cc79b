//! Calls `watchdog_url` regularly while every group can start runs, and the operator's alerts can be delivered.
//! Otherwise xcron cannot reach a person, so an external monitor must alert when the calls stop.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::sleep;

use crate::ApiState;
use crate::auth::url_visibility::UrlVisibility;
use crate::node::Node;
use crate::node::readiness::Verdicts;
use crate::v1::health::build_health_report;
use xcron_core::directory::Directory;
use xcron_core::flow::parts_of;
use xcron_outbound::deliver::HttpDeliver;
use xcron_types::health::{FindingKind, HealthReport, HealthStatus};

const INTERVAL: Duration = Duration::from_mins(1);
/// How soon the cluster is checked again after a watchdog call was withheld, so that a brief election does not cost a
/// whole interval.
const RECHECK: Duration = Duration::from_secs(2);
/// The further pause if the obstacle is in the health report, which costs more to read.
const HEALTH_REPORT_BACKOFF: Duration = Duration::from_secs(10);

/// Calls `watchdog_url`, if it is set, once a minute while the cluster can start runs. Runs until the future is
/// dropped.
pub(super) async fn run(node: &Node, api: &ApiState, readiness: &Verdicts, client: Option<HttpDeliver>) -> Infallible {
    let Some(client) = client else {
        std::future::pending::<!>().await;
    };
    let Ok(Some(url)) = node.config.watchdog_url.url() else {
        std::future::pending::<!>().await;
    };

    let obstacle = || find_obstacle(node, api, readiness);
    Box::pin(keep_calling(obstacle, || client.ping(url.clone()))).await
}

/// Returns the reason why `watchdog_url` must not be called now, or `None` if the node and the cluster are healthy.
/// That URL is a dead man's switch: an external monitor alerts when the calls stop.
async fn find_obstacle(node: &Node, api: &ApiState, readiness: &Verdicts) -> Option<&'static str> {
    let can_fire = node.cluster.can_leaders_fire().await;
    // A problem that this node has found in its own readiness check takes precedence.
    let local_obstacle = *readiness.obstacle.lock();
    if local_obstacle.is_some() {
        return local_obstacle;
    }
    if !can_fire {
        return Some("a group has no leader that responds and can start runs");
    }

    find_obstacle_in_health_report(api).await
}

/// Returns a problem in the cluster's health report that must stop the calls to `watchdog_url`, if there is one. An
/// external monitor expects those calls, and alerts the operator when they stop.
async fn find_obstacle_in_health_report(api: &ApiState) -> Option<&'static str> {
    let report = Box::pin(health_report_of_whole_cluster(api)).await;
    let cluster_settings = api.directory.known().unwrap_or_default();
    let obstacle = critical_health_or_stuck_alerts(&report, &cluster_settings);

    // After a problem, the caller checks again soon. Slow that down, because the report is costly to build.
    if obstacle.is_some() {
        sleep(HEALTH_REPORT_BACKOFF).await;
    }
    obstacle
}

/// Builds the health report for all namespaces, including the problems of the cluster and its nodes.
fn health_report_of_whole_cluster(api: &ApiState) -> impl Future<Output = HealthReport> {
    let only_namespace = None;
    let sees_cluster = true;
    build_health_report(api, only_namespace, sees_cluster, UrlVisibility::Masked)
}

/// Returns a reason to withhold the watchdog call, so that the external monitor alerts: the report is critical, or
/// every channel that gets the cluster's alerts is stuck.
fn critical_health_or_stuck_alerts(report: &HealthReport, directory: &Directory) -> Option<&'static str> {
    if report.status == HealthStatus::Critical {
        return Some("the health report is critical");
    }

    let mut operator_channels = Vec::new();
    for (key, rule) in &directory.rules {
        let (namespace, _) = parts_of(key);
        if rule.covers_cluster(namespace) {
            operator_channels.extend(rule.channels.iter().map(|channel| (namespace, channel.as_str())));
        }
    }

    let are_all_stuck = operator_channels
        .iter()
        .all(|(namespace, channel)| is_channel_stuck(report, namespace, channel));
    if !operator_channels.is_empty() && are_all_stuck {
        return Some("the operator's alerts cannot be delivered");
    }
    None
}

/// Whether the health report shows that an alert channel is failing and has unsent events.
///
/// A failure alone is not enough: it may be an email that went out to all recipients but one.
fn is_channel_stuck(report: &HealthReport, namespace: &str, channel: &str) -> bool {
    report.findings.iter().any(|finding| {
        let unsent_events = finding.count;
        finding.kind == FindingKind::Channel
            && unsent_events > 0
            && finding.namespace.as_deref() == Some(namespace)
            && finding.name.as_deref() == Some(channel)
    })
}

/// Calls the watchdog URL through `call` once per interval, except while `obstacle` returns a reason not to. An
/// external monitor alerts when the calls stop.
async fn keep_calling<O, C>(obstacle: impl Fn() -> O, call: impl Fn() -> C) -> Infallible
where
    O: Future<Output = Option<&'static str>>,
    C: Future<Output = Result<(), String>>,
{
    loop {
        let mut is_first_check = true;
        let mut logged_reason = None;
        while let Some(reason) = obstacle().await {
            // Warn only from the second failed check on, because a startup or an election is usually over by then.
            if !is_first_check && logged_reason != Some(reason) {
                tracing::warn!(reason, "not calling watchdog_url");
                logged_reason = Some(reason);
            }
            is_first_check = false;
            sleep(RECHECK).await;
        }

        // The interval starts before the call, so that a slow call does not delay the next one.
        let interval = sleep(INTERVAL);
        if let Err(error) = call().await {
            tracing::warn!(error, "the call of watchdog_url failed");
        }
        interval.await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use super::*;

    /// Whether the watchdog stops if these channels have an undelivered message. The operator has `chat` and `mail`.
    fn stops_for(stuck: &[(&str, &str)]) -> bool {
        let mut directory = Directory::default();
        for (key, channels) in [("default/all", &["chat", "mail"][..]), ("team/all", &["chat"])] {
            let rule = directory.rules.entry(key.to_owned()).or_default();
            rule.when.failed_after = Some(1);
            rule.channels = channels.iter().map(|name| (*name).to_owned()).collect();
        }

        let findings = stuck.iter().map(|(namespace, channel)| {
            let mut finding = xcron_types::health::HealthFinding::new(FindingKind::Channel, Some(namespace), "");
            finding.name = Some((*channel).to_owned());
            finding.count = 1;
            finding
        });
        critical_health_or_stuck_alerts(&HealthReport::new(None, findings.collect()), &directory).is_some()
    }

    #[test]
    fn it_stops_only_if_every_channel_of_the_operator_is_stuck() {
        assert!(stops_for(&[("default", "chat"), ("default", "mail")]));
        assert!(!stops_for(&[("default", "chat")]));
        assert!(!stops_for(&[("team", "chat"), ("default", "mail")]));
    }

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
