//! `GET /v1/health`: the one report from which the dashboard and `xcron check` take their verdict.

mod coverage;
mod settings;

use std::collections::{BTreeMap, BTreeSet};

use axum::extract::State;
use futures_util::future::{OptionFuture, join, join_all, join5};

use crate::auth::access::Caller;
use crate::auth::audit::Change;
use crate::auth::url_visibility::UrlVisibility;
use crate::http::{ApiError, Context, Extended, Json, Operation, Routes};
use crate::v1::backup::{of_groups, own_fingerprints};
use crate::v1::channels::redacted_for;
use crate::v1::writes::check_note;
use crate::{ApiState, Shared};
use xcron_cluster::admin::activity::Observation;
use xcron_cluster::admin::zone_summary;
use xcron_core::activity::Breaker;
use xcron_core::directory::Directory;
use xcron_core::features::calendars::{CalendarId, running_out_warning, runs_out_after};
use xcron_core::features::overdue::item::command;
use xcron_core::flow::parts_of;
use xcron_core::release::Feature;
use xcron_types::cluster::{ClusterStatus, GroupStatus, NodeSettings};
use xcron_types::health::{ExpiredResolved, FindingKind, FindingSeverity, HealthFinding, HealthReport, ResolveExpired};
use xcron_types::id::Namespace;
use xcron_types::json::Timestamp;
use xcron_types::language::Language;
use xcron_types::problem::Code;

/// For this long after a node has started, differing settings are taken for a rolling change that is under way.
const SETTINGS_GRACE_SECS: u64 = 600;

#[inline]
pub(super) fn routes() -> Routes {
    Routes::default()
        .route(&RESOLVE_EXPIRED, resolve_expired)
        .route(&REPORT, report)
}

static REPORT: Operation = Operation {
    id: "healthReport",
    summary: "Get the health report",
    description: "Lists overdue work, open failures, and the problems of nodes, backups, channels and calendars, for all namespaces \
                  that the token may see. The response is 200 whatever was found: read `status`.",
    ..Operation::get("/v1/health")
};

async fn report(
    State(api): Shared,
    caller: Caller,
    visibility: UrlVisibility,
    only: Option<Namespace>,
) -> Result<Json<HealthReport>, ApiError> {
    let only = only.as_ref().map(Namespace::as_str);
    Ok(Json(gather(&api, only, caller.namespace.is_none(), visibility).await))
}

/// Builds the report for the namespace `only`, or for all. Without `sees_cluster`, the report has only those problems
/// of the cluster that a team may see.
pub(crate) async fn gather(
    api: &ApiState,
    only: Option<&str>,
    sees_cluster: bool,
    visibility: UrlVisibility,
) -> HealthReport {
    let known = api.directory.known();
    let directory = known.clone().unwrap_or_default();
    let keys = directory.rules.keys().chain(directory.calendars.keys());
    let configured: BTreeSet<&str> = keys
        .map(|key| parts_of(key).0)
        .filter(|name| only.is_none_or(|only| only == *name))
        .collect();
    let settings = join_all(
        configured
            .into_iter()
            .map(|name| of_settings(api, &directory, name, visibility)),
    );
    // Callers with cluster-wide access get a fresh cluster status instead of the cached one. During a rolling restart,
    // an operator stops the next node as soon as this report is clean, so it must not be outdated.
    let fresh = OptionFuture::from(sees_cluster.then(|| api.cluster.status()));
    let (work, fresh, observed, (nodes, shared), settings) = join5(
        api.health.work(only),
        fresh,
        api.cluster.observe(),
        ask_nodes(api, sees_cluster),
        settings,
    )
    .await;

    let status = fresh.as_ref().unwrap_or(&observed.status);
    let mut findings = of_cluster(api, &directory, status, sees_cluster);
    let mut unread = Vec::from_iter(
        known
            .is_none()
            .then(|| "the alert rules, calendars and flows".to_owned()),
    );
    findings.extend(of_nodes(status, nodes, sees_cluster, &mut unread));
    let is_rolling = (status.nodes.iter()).any(|node| node.alive && node.since_secs < SETTINGS_GRACE_SECS);
    findings.extend(settings::findings(&shared, &api.cluster.names(), is_rolling));
    if work.unknown_groups > 0 {
        unread.push(format!(
            "all unfinished work in {} of {} groups",
            work.unknown_groups,
            api.tasks.group_count()
        ));
    }
    findings.extend(
        unread
            .iter()
            .map(|part| HealthFinding::new(FindingKind::Unknown, None, format!("Could not read {part}"))),
    );
    findings.extend(
        work.findings
            .into_iter()
            .chain(settings.into_iter().flatten())
            .chain(of_flows(&directory, &observed)),
    );
    if known.is_some() {
        let has_incidents = api.tasks.supports(Feature::Incidents);
        findings.extend(coverage::of_namespaces(&directory, &work.namespaces));
        if has_incidents {
            findings.extend(coverage::of_overdue_work(&directory, &findings));
        }
        if has_incidents && sees_cluster {
            findings.extend(coverage::of_cluster(&directory));
        }
    }

    findings.retain(|finding| only.is_none() || finding.namespace.is_none() || finding.namespace.as_deref() == only);
    HealthReport::new(only.map(str::to_owned), findings)
}

/// Returns each node's findings about itself, and its settings, both by node id. Settings are read only
/// if `sees_cluster` is set.
async fn ask_nodes(
    api: &ApiState,
    sees_cluster: bool,
) -> (BTreeMap<String, Vec<HealthFinding>>, BTreeMap<String, NodeSettings>) {
    if !sees_cluster {
        return (api.cluster.node_findings().await, BTreeMap::new());
    }
    let (mut nodes, shared) = join(api.cluster.node_findings(), api.cluster.node_settings()).await;
    for (_, findings) in nodes.iter_mut().filter(|(id, _)| !shared.contains_key(*id)) {
        findings.push(HealthFinding::new(
            FindingKind::Unknown,
            None,
            "Could not read the settings",
        ));
    }
    (nodes, shared)
}

/// The findings from each node's report about itself. A live node that has not responded is added to `unread`.
fn of_nodes(
    status: &ClusterStatus,
    mut nodes: BTreeMap<String, Vec<HealthFinding>>,
    sees_cluster: bool,
    unread: &mut Vec<String>,
) -> Vec<HealthFinding> {
    let mut findings = Vec::new();
    for node in status.nodes.iter().filter(|node| node.alive || node.responds) {
        let name = if sees_cluster {
            format!("node {}", node.id)
        } else {
            "a node".to_owned()
        };
        let own = nodes.remove(&node.id);
        unread.extend(own.is_none().then(|| format!("the problems of {name}")));
        for mut finding in own
            .into_iter()
            .flatten()
            .filter(|finding| sees_cluster || finding.namespace.is_some())
        {
            finding.message = format!("{} (on {name})", finding.message.trim_end_matches('.'));
            finding.name = sees_cluster.then(|| node.id.clone());
            if !findings.contains(&finding) {
                findings.push(finding);
            }
        }
    }
    findings
}

/// Returns the findings about the cluster as a whole. A token restricted to a namespace (`sees_cluster` is false) gets
/// only the problems that keep its tasks from running, without node names.
fn of_cluster(api: &ApiState, directory: &Directory, status: &ClusterStatus, sees_cluster: bool) -> Vec<HealthFinding> {
    let finding = |kind, severity, line: String| {
        let mut finding = HealthFinding::new(kind, None, line);
        finding.severity = severity;
        finding
    };
    let is_leaderless = status.groups.iter().any(GroupStatus::is_leaderless);
    let problems = if sees_cluster {
        status.problems.clone()
    } else {
        let leaderless = is_leaderless.then(|| "Some groups have no leader: their tasks do not run".to_owned());
        leaderless.into_iter().chain(directory.hold_problem()).collect()
    };
    let severity = if is_leaderless {
        FindingSeverity::Critical
    } else {
        FindingSeverity::Warning
    };
    let mut findings: Vec<_> = problems
        .into_iter()
        .map(|line| finding(FindingKind::Cluster, severity, line))
        .collect();
    if let Some(reason) = api.readiness.borrow().reason() {
        findings.push(finding(
            FindingKind::Node,
            FindingSeverity::Critical,
            format!("This node is not ready: {reason}"),
        ));
    }
    if sees_cluster {
        let zones = zone_summary(status).filter(|line| !status.problems.contains(line));
        findings.extend(zones.map(|line| finding(FindingKind::Cluster, FindingSeverity::Note, line)));
        let fingerprints = own_fingerprints(api);
        let problems = directory.backup_problems(&fingerprints, api.clock.wall_ms());
        findings.extend(problems.map(|line| finding(FindingKind::Backup, FindingSeverity::Warning, line)));
    }
    if !api.tasks.supports(Feature::Overdue) {
        let line = "Overdue work raises no alerts while a node has an older release or allows a downgrade";
        findings.push(finding(FindingKind::Node, FindingSeverity::Note, line.to_owned()));
    }
    findings
}

/// Returns findings for a namespace's calendars that are running out of dates, and for its failing alert channels.
async fn of_settings(
    api: &ApiState,
    directory: &Directory,
    namespace: &str,
    visibility: UrlVisibility,
) -> Vec<HealthFinding> {
    let (mut findings, now_ms) = (Vec::new(), api.clock.wall_ms());
    for (name, calendar) in directory.calendars_of(namespace).collect::<Vec<_>>() {
        let Some(warning) = running_out_warning(name, &calendar.days, now_ms, Language::English) else {
            continue;
        };
        let mut finding = HealthFinding::new(FindingKind::Calendar, Some(namespace), warning);
        finding.name = Some(name.to_owned());
        finding.since =
            runs_out_after(&calendar.days, now_ms).map(|day| Timestamp::from_millis(day.0.unsigned_abs() * 86_400_000));
        if calendar.days.valid_until.is_none() {
            // Without `valid_until`, the calendar's end is only inferred from its holidays. Report such a guess as a
            // note, which does not change the exit code of `xcron check`.
            finding.severity = FindingSeverity::Note;
            if api.calendars.users(CalendarId::of(namespace, name)).await == Ok(0) {
                continue;
            }
        }
        findings.push(finding);
    }
    if directory.rules_of(namespace).next().is_none() {
        return findings;
    }
    let about_channels = |line: &str| HealthFinding::new(FindingKind::Channel, Some(namespace), line);
    match api.alerts.deliveries(namespace).await {
        Ok(deliveries) => findings.extend(redacted_for(deliveries, visibility).into_iter().filter_map(|delivery| {
            let mut finding = about_channels(&delivery.problem()?);
            finding.count = delivery.waiting;
            finding.alert_rules = vec![delivery.rule];
            finding.command = Some(command(namespace, "channel test", &delivery.channel, ""));
            (finding.name, finding.reason) = (Some(delivery.channel), Some(delivery.failure?.cause));
            Some(finding)
        })),
        Err(_) => findings.push(about_channels(
            "Alerts may be delayed: the group that sends them is unavailable",
        )),
    }
    findings
}

/// Returns findings for flows (queues of callbacks) that are paused, or whose receiver does not respond. The findings
/// have only the severity `Note`, because the health report lists the delayed runs separately once they are overdue.
fn of_flows(directory: &Directory, observed: &Observation) -> Vec<HealthFinding> {
    let paused = directory.user_flows().filter(|(_, limits)| limits.pause.is_some());
    let silent = observed
        .flows
        .iter()
        .filter(|(_, activity)| activity.breaker == Breaker::Open);
    let finding = |key: &str, cause: &str, verb: &str| {
        let (namespace, name) = parts_of(key);
        let mut finding = HealthFinding::new(FindingKind::Flow, Some(namespace), format!("Flow {name} is {cause}"));
        (finding.name, finding.cause) = (Some(name.to_owned()), Some(cause.to_owned()));
        finding.command = Some(command(namespace, verb, name, ""));
        finding
    };
    let paused = paused.map(|(key, _)| finding(key, "paused", "flow resume"));
    paused
        .chain(silent.map(|(key, _)| finding(key, "unresponsive", "flow show")))
        .collect()
}

static RESOLVE_EXPIRED: Operation = Operation {
    id: "resolveExpired",
    summary: "Resolve the failures of expired tasks",
    description: "A failed task that reaches the end of its retention leaves a count in the health report. This sets the \
                  namespace's count to zero.",
    problems: &[&[Code::Unknown]],
    examples: &[r#"{"note":"released by the nightly sweep"}"#],
    ..Operation::post("/v1/fires:resolve-expired")
};

async fn resolve_expired(
    State(api): Shared,
    Context { limit, .. }: Context,
    namespace: Namespace,
    Json(request): Json<ResolveExpired>,
) -> Result<Extended<Json<ExpiredResolved>, Change>, ApiError> {
    check_note(&request.note, "why their work needs no run")?;
    let mut response = ExpiredResolved::default();
    response.resolved = of_groups(
        limit,
        "not all failures were resolved",
        api.health.resolve_expired(namespace.as_str()),
    )
    .await?;
    Ok(Extended(Json(response), Some(Change::of("resolve", &request))))
}
