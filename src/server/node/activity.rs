//! Collects this node's activity from the firing, the groups and the disk. `cluster/admin/activity.rs` asks for it.

use std::sync::Arc;

use futures_util::future::BoxFuture;

use crate::node::metrics::AllMetrics;
use crate::node::outdated_peers;
use crate::node::shared::OwnSettings;
use crate::risk_monitor::RiskMonitor;
use crate::{Audit, Operations};
use tokio::sync::watch;
use xcron_cluster::admin::{OwnActivity, SuspectTargets};
use xcron_cluster::gossip::ClusterView;
use xcron_cluster::raft::{Group, Groups};
use xcron_cluster::router::KnownDirectory;
use xcron_core::activity::{AHEAD_SECS, DueCount, Measurements, NodeActivity};
use xcron_core::apply::{TimerKind, View};
use xcron_core::features::alerts::channel::Channel;
use xcron_core::features::alerts::message::AlertMessage;
use xcron_core::features::alerts::successes::Successes;
use xcron_core::features::runs::output::OutputUsage;
use xcron_fire::dispatch::Dispatcher;
use xcron_outbound::channels::Messenger;
use xcron_outbound::deliver::Deliver;
use xcron_runtime::clock::Clock;
use xcron_runtime::disk::Space;
use xcron_runtime::metrics::Gauge;
use xcron_runtime::trusted_clock::TrustedClock;
use xcron_types::cluster::NodeSettings;
use xcron_types::health::{FindingKind, FindingSeverity, HealthFinding};
use xcron_types::id::{GroupId, TaskKey};

/// Most entries of the due index that are read for one answer, in all groups together. That takes some milliseconds.
pub(super) const AHEAD_ROWS_MAX: usize = 8_192;

pub(super) struct ActivitySources {
    pub(super) settings: OwnSettings,
    pub(super) groups: Groups,
    pub(super) view: watch::Receiver<Arc<ClusterView>>,
    pub(super) space: Space,
    pub(super) risk_monitor: Arc<RiskMonitor>,
    pub(super) trusted_clock: TrustedClock,
    pub(super) output_bytes_max: u64,
    pub(super) dispatcher: Dispatcher,
    pub(super) directory: KnownDirectory,
    pub(super) metrics: Arc<AllMetrics>,
    pub(super) deliver: Arc<dyn Deliver>,
    pub(super) messenger: Arc<dyn Messenger>,
    pub(super) audit: Audit,
    pub(super) operations: Arc<Operations>,
}

impl ActivitySources {
    /// Warns of low space. Once only the reserve is left, the cluster's status has the problem instead.
    fn filling_disk(&self) -> Option<HealthFinding> {
        if !self.space.is_short() || !self.space.takes_more() {
            return None;
        }

        let spare_mib = self.space.spare_bytes() >> 20;
        let message = format!("The disk is filling. Creates are refused after {spare_mib} MiB more");
        Some(risk("disk_space", message))
    }
}

/// A finding about this node that puts work at risk. Its severity keeps the exit code of a plain `xcron check`.
fn risk(cause: &str, message: String) -> HealthFinding {
    let mut finding = HealthFinding::new(FindingKind::Node, None, message);
    finding.severity = FindingSeverity::Unfinished;
    finding.cause = Some(cause.to_owned());
    finding
}

impl OwnActivity for ActivitySources {
    fn search_audit_log<'a>(&'a self, search: &'a str) -> BoxFuture<'a, String> {
        Box::pin(async move {
            let Ok(search) = serde_json::from_str(search) else {
                return String::new();
            };
            let page = self.audit.search(self.groups.node(), &search).await;
            serde_json::to_string(&page).expect("plain structs always encode")
        })
    }

    fn find_operation(&self, query: &str) -> Option<String> {
        let report = self.operations.report(&serde_json::from_str(query).ok()?)?;
        serde_json::to_string(&report).ok()
    }

    fn findings(&self) -> Vec<HealthFinding> {
        let expiry_secs = self.metrics.api.certificate_expiry.get().unsigned_abs();
        let own = [
            self.risk_monitor
                .certificate_problem(expiry_secs, self.trusted_clock.real_ms()),
            self.trusted_clock
                .hold()
                .map(|_| "This node's clock has jumped, so it starts no runs".to_owned()),
        ];
        let own = own
            .into_iter()
            .flatten()
            .map(|line| HealthFinding::new(FindingKind::Node, None, line));
        let blocked = self.risk_monitor.problems().into_iter();
        let blocked =
            blocked.map(|(namespace, line)| HealthFinding::new(FindingKind::BlockedTarget, Some(&namespace), line));
        let mut findings: Vec<_> = own.chain(blocked).collect();

        findings.extend(self.filling_disk());
        let certificate = self.risk_monitor.unrenewed_certificate(self.trusted_clock.real_ms());
        findings.extend(certificate.map(|message| risk("certificate", message)));
        findings.extend(self.dispatcher.late_work());
        for peer in outdated_peers::to_report(&self.view.borrow()) {
            findings.push(risk("outdated_node", peer.to_string()));
        }

        let clients = &self.risk_monitor.clients;
        findings.extend(clients.refused_creates(self.trusted_clock.best_ms()));
        if let Some(directory) = self.directory.borrow().clone() {
            findings.extend(clients.expiring_tokens(&directory, self.trusted_clock.real_ms()));
        }
        findings
    }

    fn settings(&self) -> NodeSettings {
        self.settings.current()
    }

    fn measure(&self, namespace: &str) -> Measurements {
        let used = |number| {
            let group = self
                .groups
                .get(GroupId(number))
                .filter(|group| group.leads().is_some())?;
            let usage = group
                .store()
                .row::<OutputUsage>(&OutputUsage::row(namespace, group.store().home()));
            Some(usage.ok()?.unwrap_or_default().0)
        };
        let mut own = Measurements::default();
        own.output_bytes = (0..self.groups.count().get()).map(used).collect();
        (own.learned, own.output_bytes_max) = (self.dispatcher.learned(namespace), Some(self.output_bytes_max));
        own
    }

    fn successes(&self, targets: Successes) -> Successes {
        self.dispatcher.successes(targets)
    }

    fn suspects(&self) -> Option<&SuspectTargets> {
        Some(self.dispatcher.suspects())
    }

    fn probe(&self, namespace: &str, origin: &str) -> BoxFuture<'static, Option<bool>> {
        self.deliver.probe(namespace, origin)
    }

    fn send_alert(&self, key: &str, channel: &Channel, message: &AlertMessage) -> BoxFuture<'static, Option<String>> {
        let sending = self.messenger.send(key, channel, message);
        Box::pin(async move { sending.await.ok() })
    }

    fn collect(&self, now_ms: u64) -> BoxFuture<'_, NodeActivity> {
        Box::pin(async move {
            let directory = self.directory.borrow().clone().unwrap_or_default();
            let value = |gauge: &Gauge| u64::try_from(gauge.get()).unwrap_or(0);
            let mut activity = NodeActivity {
                disk_free_bytes: value(&self.metrics.space.free),
                disk_used_bytes: value(&self.metrics.space.used),
                sync_us: u64::try_from(self.metrics.wal.latest_sync.get().as_micros()).unwrap_or(u64::MAX),
                ..self
                    .dispatcher
                    .activity(now_ms, directory.limited_flow_keys(now_ms).into_iter())
            };
            let led: Vec<Group> = self
                .groups
                .with_tasks()
                .filter(|group| group.leads().is_some())
                .collect();
            for group in &led {
                activity.pending += group.pending();
                count_ahead(group, now_ms, AHEAD_ROWS_MAX / led.len(), &mut activity.ahead);
                tokio::task::yield_now().await;
            }
            activity
        })
    }
}

pub(super) fn count_ahead(group: &Group, now_ms: u64, rows_max: usize, counts: &mut [DueCount; 3]) {
    let ends_ms = AHEAD_SECS.map(|secs| now_ms + secs * 1_000);
    let [.., last_ms] = ends_ms;
    // A group that cannot be read stops the node by itself.
    let scanned = group
        .store()
        .dues_bounded((now_ms, TaskKey([0; 16])), last_ms, rows_max);
    let (rows, stopped_at) = scanned.map_or_default(|dues| (dues.found, dues.stopped_at));
    for (count, end_ms) in counts.iter_mut().zip(ends_ms) {
        let within = &rows[..rows.partition_point(|(at_ms, ..)| *at_ms < end_ms)];
        count.tasks += within
            .iter()
            .filter(|(.., entry)| entry.kind == TimerKind::Fire)
            .count() as u64;
        count.has_more |= within.len() == rows_max || stopped_at.is_some_and(|(at_ms, _)| at_ms < end_ms);
    }
}
