//! `GET /v1/health`: the one report from which the dashboard and `xcron check` take their verdict.

mod coverage;
mod settings;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::extract::State;
use futures_util::future::{OptionFuture, join, join_all, join5};

use crate::auth::access::Caller;
use crate::auth::audit::Change;
use crate::auth::url_visibility::UrlVisibility;
use crate::http::{ApiError, Context, Json, Operation, Routes, WithExtension};
use crate::v1::backup::{await_group_call, cluster_secret_fingerprints};
use crate::v1::channels::redacted_for;
use crate::v1::writes::check_note;
use crate::{ApiState, Shared};
use xcron_cluster::admin::activity::Observation;
use xcron_cluster::admin::zone_summary;
use xcron_cluster::router::health::WorkReport;
use xcron_core::activity::Breaker;
use xcron_core::directory::Directory;
use xcron_core::features::calendars::{CalendarId, running_out_warning, runs_out_after};
use xcron_core::features::overdue::item::command;
use xcron_core::flow::parts_of;
use xcron_schedule::Day;
use xcron_types::cluster::{ClusterProblem, ClusterStatus, GroupStatus, NodeSettings};
use xcron_types::health::{ExpiredResolved, FindingKind, FindingSeverity, HealthFinding, HealthReport, ResolveExpired};
use xcron_types::id::Namespace;
use xcron_types::json::Timestamp;
use xcron_types::language::Language;
use xcron_types::problem::Code;

/// For this long after a node has started, differing settings are taken for a rolling change that is under way.
const SETTINGS_GRACE_SECS: u64 = 600;
/// The flags of a suggested `xcron` command that needs none.
const NO_FLAGS: &str = "";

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
    only_namespace: Option<Namespace>,
) -> Result<Json<HealthReport>, ApiError> {
    let only_namespace = only_namespace.as_ref().map(Namespace::as_str);
    Ok(Json(
        build_health_report(&api, only_namespace, caller.namespace.is_none(), visibility).await,
    ))
}

/// Builds the health report for `only_namespace`, or for all if that is `None`.
///
/// `sees_cluster` means that the caller has access to all namespaces. Such a caller gets all of the cluster's problems,
/// with the names of the nodes. Other callers get only the problems that stop their tasks.
///
/// `visibility` decides whether a failing alert channel's finding may quote the reply of its service.
pub(crate) async fn build_health_report(
    api: &ApiState,
    only_namespace: Option<&str>,
    sees_cluster: bool,
    visibility: UrlVisibility,
) -> HealthReport {
    let inputs = ReportInputs::read(api, only_namespace, sees_cluster, visibility).await;
    let mut findings = inputs.into_findings(api, sees_cluster);

    // A finding without a namespace is about the cluster, and concerns every namespace.
    if only_namespace.is_some() {
        findings.retain(|finding| finding.namespace.is_none() || finding.namespace.as_deref() == only_namespace);
    }
    HealthReport::new(only_namespace.map(str::to_owned), findings)
}

/// Everything that is read from the cluster for one health report.
struct ReportInputs {
    /// The cluster's settings, such as its alert rules. Empty unless `is_directory_loaded`.
    directory: Arc<Directory>,
    is_directory_loaded: bool,
    cluster: ClusterState,
    unfinished_work: WorkReport,
    findings_by_node: BTreeMap<String, Vec<HealthFinding>>,
    settings_by_node: BTreeMap<String, NodeSettings>,
    calendar_and_channel_findings: Vec<HealthFinding>,
}

impl ReportInputs {
    /// Reads all inputs concurrently. `sees_cluster` means that the caller has access to all namespaces.
    async fn read(api: &ApiState, only_namespace: Option<&str>, sees_cluster: bool, visibility: UrlVisibility) -> Self {
        // The directory holds the cluster's replicated settings, such as alert rules and calendars.
        let known_directory = api.directory.known();
        let is_directory_loaded = known_directory.is_some();
        let directory = known_directory.unwrap_or_default();

        // During a rolling restart, an operator stops the next node as soon as the report is clean. A cached status
        // could be clean by mistake, so a caller with `sees_cluster` gets a fresh one.
        let read_fresh_status = OptionFuture::from(sees_cluster.then(|| api.cluster.status()));
        let (unfinished_work, fresh, cached, node_reports, calendar_and_channel_findings) = join5(
            api.health.work(only_namespace),
            read_fresh_status,
            api.cluster.observe(),
            fetch_node_findings_and_settings(api, sees_cluster),
            check_calendars_and_channels(api, &directory, only_namespace, visibility),
        )
        .await;

        let (findings_by_node, settings_by_node) = node_reports;
        Self {
            directory,
            is_directory_loaded,
            cluster: ClusterState { fresh, cached },
            unfinished_work,
            findings_by_node,
            settings_by_node,
            calendar_and_channel_findings,
        }
    }

    /// Derives the findings of the health report. `sees_cluster` means that the caller has access to all namespaces.
    #[inline]
    fn into_findings(self, api: &ApiState, sees_cluster: bool) -> Vec<HealthFinding> {
        let unreadable_parts = self.unreadable_parts(sees_cluster);
        let directory = &self.directory;
        let status = self.cluster.status();

        // The cluster and its nodes.
        let problems = self.cluster.visible_problems(directory);
        let mut findings = check_cluster(api, directory, status, problems, sees_cluster);
        findings.extend(merge_node_findings(status, self.findings_by_node, sees_cluster));
        if sees_cluster {
            findings.extend(api.cluster.roster_findings(status));
        }

        // Settings that differ between nodes are expected while the nodes are restarted one by one.
        let is_rolling_restart = has_recently_started_node(status);
        let node_names = api.cluster.names();
        findings.extend(settings::findings(
            &self.settings_by_node,
            &node_names,
            is_rolling_restart,
        ));

        // A part that could not be read becomes a finding too, so that the report is never wrongly clean.
        for part in unreadable_parts {
            let message = format!("Could not read {part}");
            findings.push(HealthFinding::new(FindingKind::Unknown, None, message));
        }

        // The namespaces' tasks and resources.
        findings.extend(unreadable_work(api, &self.unfinished_work));
        findings.extend(self.unfinished_work.findings);
        findings.extend(self.calendar_and_channel_findings);
        findings.extend(check_flows(directory, &self.cluster.cached, api.clock.wall_ms()));

        // The alert rules are stored in the directory. If that is not loaded, they would all seem to be missing.
        if self.is_directory_loaded {
            let namespaces = &self.unfinished_work.namespaces;
            add_gaps_in_alerting(directory, namespaces, sees_cluster, &mut findings);
        }
        findings
    }

    /// Describes each input that could not be read, in words that complete "Could not read ...".
    #[inline]
    fn unreadable_parts(&self, sees_cluster: bool) -> Vec<String> {
        let mut parts = Vec::new();
        if !self.is_directory_loaded {
            parts.push("the alert rules, calendars and flows".to_owned());
        }

        for node_id in live_node_ids(self.cluster.status()) {
            if !self.findings_by_node.contains_key(node_id) {
                parts.push(format!("the problems of {}", node_label(node_id, sees_cluster)));
            }
        }
        parts
    }
}

/// The finding that some groups' unfinished work is unknown. Its `cause` makes a plain `xcron check` fail.
fn unreadable_work(api: &ApiState, work: &WorkReport) -> Option<HealthFinding> {
    let unread_groups = work.unknown_groups;
    if unread_groups == 0 {
        return None;
    }

    let total = api.tasks.group_count();
    let message = format!("Could not read all unfinished work in {unread_groups} of {total} groups");
    let mut finding = HealthFinding::new(FindingKind::Unknown, None, message);
    finding.cause = Some("work".to_owned());
    Some(finding)
}

/// The state of the cluster's nodes and Raft groups.
struct ClusterState {
    /// The status as of this request. It is read only for a caller with access to all namespaces.
    fresh: Option<ClusterStatus>,
    /// The state as of about a second ago, which all callers share.
    cached: Arc<Observation>,
}

impl ClusterState {
    /// Returns the newest status that was read.
    #[inline]
    fn status(&self) -> &ClusterStatus {
        match &self.fresh {
            Some(fresh) => fresh,
            None => &self.cached.status,
        }
    }

    /// Returns the cluster's problems that the caller may see. Only a caller with access to all namespaces has a fresh
    /// status, and sees all of them.
    #[inline]
    fn visible_problems(&self, directory: &Directory) -> Vec<ClusterProblem> {
        match &self.fresh {
            Some(fresh) => fresh.problems(),
            None => problems_for_teams(directory, &self.cached.status),
        }
    }
}

/// Lists the nodes whose gossip arrives (`alive`), or that respond over TCP.
fn live_node_ids(status: &ClusterStatus) -> impl Iterator<Item = &String> {
    let live_nodes = status.nodes.iter().filter(|node| node.alive || node.responds);
    live_nodes.map(|node| &node.id)
}

/// Names a node in a finding. Only a caller with access to all namespaces may learn its id.
fn node_label(node_id: &str, sees_cluster: bool) -> String {
    if sees_cluster {
        format!("node {node_id}")
    } else {
        "a node".to_owned()
    }
}

/// Whether a live node has started so recently that a rolling restart may be under way.
#[inline]
fn has_recently_started_node(status: &ClusterStatus) -> bool {
    status
        .nodes
        .iter()
        .any(|node| node.alive && node.since_secs < SETTINGS_GRACE_SECS)
}

/// Adds findings for what no alert rule covers: any of the `namespaces` that has no rule, overdue work in `findings`
/// that no rule reports, and the cluster itself.
///
/// `sees_cluster` is whether the caller may see findings about the cluster as a whole.
#[inline]
fn add_gaps_in_alerting(
    directory: &Directory,
    namespaces: &BTreeSet<String>,
    sees_cluster: bool,
    findings: &mut Vec<HealthFinding>,
) {
    findings.extend(coverage::namespaces_without_rules(directory, namespaces));
    let unreported_work = coverage::unreported_overdue_work(directory, findings);
    findings.extend(unreported_work);
    if sees_cluster {
        findings.extend(coverage::unmonitored_cluster(directory));
    }
}

/// Returns each node's findings about itself, and its settings, both by node id. Settings are read only
/// if `sees_cluster` is set. A node that returns findings but no settings then gets a finding that says so.
async fn fetch_node_findings_and_settings(
    api: &ApiState,
    sees_cluster: bool,
) -> (BTreeMap<String, Vec<HealthFinding>>, BTreeMap<String, NodeSettings>) {
    if !sees_cluster {
        return (api.cluster.node_findings().await, BTreeMap::new());
    }

    let (mut findings_by_node, settings_by_node) = join(api.cluster.node_findings(), api.cluster.node_settings()).await;
    for (id, findings) in &mut findings_by_node {
        if !settings_by_node.contains_key(id) {
            let message = "Could not read the settings";
            findings.push(HealthFinding::new(FindingKind::Unknown, None, message));
        }
    }
    (findings_by_node, settings_by_node)
}

/// Collects the findings that each live node reports about itself.
///
/// `sees_cluster` is false for a caller whose token is limited to one namespace. Such a caller gets no node ids, and
/// only findings that are about a namespace.
fn merge_node_findings(
    status: &ClusterStatus,
    mut findings_by_node: BTreeMap<String, Vec<HealthFinding>>,
    sees_cluster: bool,
) -> Vec<HealthFinding> {
    let mut findings = Vec::new();
    for node_id in live_node_ids(status) {
        let Some(reported) = findings_by_node.remove(node_id) else {
            continue;
        };

        let label = node_label(node_id, sees_cluster);
        for mut finding in reported {
            if !sees_cluster && finding.namespace.is_none() {
                continue;
            }

            finding.message = format!("{} (on {label})", finding.message.trim_end_matches('.'));
            finding.name = sees_cluster.then(|| node_id.clone());
            // Without node ids, the findings of several nodes can be identical.
            if !findings.contains(&finding) {
                findings.push(finding);
            }
        }
    }
    findings
}

/// Returns the findings about the cluster as a whole. `visible_problems` are the cluster's problems as this caller may
/// see them. Findings about zones and backups need `sees_cluster`, which is access to all namespaces.
fn check_cluster(
    api: &ApiState,
    directory: &Directory,
    status: &ClusterStatus,
    visible_problems: Vec<ClusterProblem>,
    sees_cluster: bool,
) -> Vec<HealthFinding> {
    // A Raft group without a leader runs none of its tasks. While there is one such group, all problems are critical.
    let is_leaderless = status.groups.iter().any(GroupStatus::is_leaderless);
    let severity = if is_leaderless {
        FindingSeverity::Critical
    } else {
        FindingSeverity::Warning
    };

    let mut findings = Vec::new();
    for problem in visible_problems {
        findings.push(problem_finding(FindingKind::Cluster, severity, problem));
    }

    if let Some(reason) = api.readiness.borrow().reason() {
        let message = format!("This node is not ready: {reason}");
        findings.push(text_finding(FindingKind::Node, FindingSeverity::Critical, message));
    }

    if sees_cluster {
        add_zone_and_backup_findings(api, directory, status, &mut findings);
    }

    findings
}

/// Adds a note on how the nodes are spread over zones, and a warning for each problem with backups.
fn add_zone_and_backup_findings(
    api: &ApiState,
    directory: &Directory,
    status: &ClusterStatus,
    findings: &mut Vec<HealthFinding>,
) {
    // The summary says which zone outages the cluster would survive. If it is also one of the cluster's problems, the
    // report has it already.
    if let Some(summary) = zone_summary(status)
        && !status.problems.contains(&summary)
    {
        findings.push(text_finding(FindingKind::Cluster, FindingSeverity::Note, summary));
    }

    // The fingerprints show whether the cluster was restored with a different secret than its backup had.
    let fingerprints = cluster_secret_fingerprints(api);
    for problem in directory.backup_findings(&fingerprints, api.clock.wall_ms()) {
        findings.push(problem_finding(FindingKind::Backup, FindingSeverity::Warning, problem));
    }
}

/// The cluster's problems as a token of one namespace sees them: only those that stop its tasks, without node names.
fn problems_for_teams(directory: &Directory, status: &ClusterStatus) -> Vec<ClusterProblem> {
    let mut problems = Vec::new();
    if status.groups.iter().any(GroupStatus::is_leaderless) {
        problems.push(ClusterProblem::TasksWithoutLeader);
    }
    problems.extend(directory.hold_finding());
    problems
}

fn problem_finding(kind: FindingKind, severity: FindingSeverity, problem: ClusterProblem) -> HealthFinding {
    let mut finding = HealthFinding::of_problem(kind, problem);
    finding.severity = severity;
    finding
}

fn text_finding(kind: FindingKind, severity: FindingSeverity, message: String) -> HealthFinding {
    let mut finding = HealthFinding::new(kind, None, message);
    finding.severity = severity;
    finding
}

/// Returns findings for the calendars and alert channels of the namespace `only_namespace`, or of all namespaces.
async fn check_calendars_and_channels(
    api: &ApiState,
    directory: &Directory,
    only_namespace: Option<&str>,
    visibility: UrlVisibility,
) -> Vec<HealthFinding> {
    // A channel gets messages only through alert rules, so only a namespace with rules can have a failing channel.
    let mut namespaces = BTreeSet::new();
    for key in directory.rules.keys().chain(directory.calendars.keys()) {
        let (namespace, _) = parts_of(key);
        if only_namespace.is_none_or(|wanted| wanted == namespace) {
            namespaces.insert(namespace);
        }
    }

    let mut checks = Vec::new();
    for namespace in namespaces {
        checks.push(async move {
            let mut findings = check_calendars(api, directory, namespace).await;
            let has_rules = directory.rules_of(namespace).next().is_some();
            if has_rules {
                findings.extend(check_channels(api, namespace, visibility).await);
            }
            findings
        });
    }
    join_all(checks).await.into_iter().flatten().collect()
}

/// Returns a finding for each calendar of the namespace that is running out of dates.
async fn check_calendars(api: &ApiState, directory: &Directory, namespace: &str) -> Vec<HealthFinding> {
    let now_ms = api.clock.wall_ms();

    let mut findings = Vec::new();
    for (name, calendar) in directory.calendars_of(namespace).collect::<Vec<_>>() {
        let Some(warning) = running_out_warning(name, &calendar.days, now_ms, Language::English) else {
            continue;
        };

        let mut finding = HealthFinding::new(FindingKind::Calendar, Some(namespace), warning);
        finding.name = Some(name.to_owned());
        // For a calendar, `since` holds the last date that it covers, which may be in the future.
        let last_day = runs_out_after(&calendar.days, now_ms);
        finding.since = last_day.map(utc_midnight);

        if calendar.days.valid_until.is_none() {
            // Without `valid_until`, the calendar's end is only inferred from its holidays. Report such a guess as a
            // note, which does not change the exit code of `xcron check`.
            finding.severity = FindingSeverity::Note;

            // Omit the guess entirely if no task uses the calendar.
            let is_unused = api.calendars.users(CalendarId::of(namespace, name)).await == Ok(0);
            if is_unused {
                continue;
            }
        }
        findings.push(finding);
    }
    findings
}

/// Returns the start of a day in UTC.
#[inline]
fn utc_midnight(Day(days_since_epoch): Day) -> Timestamp {
    const DAY_MS: u64 = 86_400_000;
    Timestamp::from_millis(days_since_epoch.unsigned_abs() * DAY_MS)
}

/// Returns a finding for each rule and channel of the namespace whose messages are not getting through.
async fn check_channels(api: &ApiState, namespace: &str, visibility: UrlVisibility) -> Vec<HealthFinding> {
    let Ok(deliveries) = api.alerts.deliveries(namespace).await else {
        let message = "Alerts may be delayed: the group that sends them is unavailable";
        return vec![HealthFinding::new(FindingKind::Channel, Some(namespace), message)];
    };

    let mut findings = Vec::new();
    for delivery in redacted_for(deliveries, visibility) {
        // A delivery is the state of one rule's messages to one channel. Both values are `None` unless it is failing.
        let Some(message) = delivery.problem() else { continue };
        let Some(failure) = delivery.failure else { continue };

        let mut finding = HealthFinding::new(FindingKind::Channel, Some(namespace), message);
        finding.count = delivery.waiting;
        finding.alert_rules = vec![delivery.rule];
        finding.command = Some(command(namespace, "channel test", &delivery.channel, NO_FLAGS));
        finding.name = Some(delivery.channel);
        finding.since = Some(Timestamp::from_millis(failure.since_ms));
        finding.reason = Some(failure.cause);
        findings.push(finding);
    }
    findings
}

/// Returns findings for flows (queues of callbacks) that are paused, or whose receiver does not respond. The findings
/// have only the severity `Note`, because the health report lists the delayed runs separately once they are overdue.
fn check_flows(directory: &Directory, cached_view: &Observation, now_ms: u64) -> Vec<HealthFinding> {
    let mut findings = Vec::new();
    for key in directory.limited_flow_keys(now_ms) {
        if directory.is_flow_paused(key, now_ms) {
            let mut finding = flow_finding(key, "paused", "flow resume");
            if let Some(until_ms) = directory.flow_pause_end_ms(key, now_ms) {
                finding.message = format!("{} until {}", finding.message, Timestamp::from_millis(until_ms));
            }
            findings.push(finding);
        }
    }

    for (key, activity) in &cached_view.flows {
        // The circuit breaker opens when the receiver does not respond.
        if activity.breaker == Breaker::Open {
            findings.push(flow_finding(key, "unresponsive", "flow show"));
        }
    }
    findings
}

fn flow_finding(key: &str, cause: &str, subcommand: &str) -> HealthFinding {
    let (namespace, name) = parts_of(key);

    let mut finding = HealthFinding::new(FindingKind::Flow, Some(namespace), format!("Flow {name} is {cause}"));
    finding.name = Some(name.to_owned());
    finding.cause = Some(cause.to_owned());
    finding.command = Some(command(namespace, subcommand, name, NO_FLAGS));
    finding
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
    Context { timeout, .. }: Context,
    namespace: Namespace,
    Json(request): Json<ResolveExpired>,
) -> Result<WithExtension<Json<ExpiredResolved>, Change>, ApiError> {
    check_note(&request.note, "why their work needs no run")?;

    let resolving = api.health.resolve_expired(namespace.as_str());
    let mut response = ExpiredResolved::default();
    response.resolved = await_group_call(timeout, "not all failures were resolved", resolving).await?;
    Ok(WithExtension(Json(response), Some(Change::of("resolve", &request))))
}
