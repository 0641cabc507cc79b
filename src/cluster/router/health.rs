//! The requests behind the health report: each group's leader says what work is unfinished there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};

use crate::peer::BoxFuture;
use crate::raft::Group;
use crate::router::alerts::alert_rows;
use crate::router::call::Router;
use crate::router::refusal::Refusal;
use crate::router::replica::{Replicas, fail_if_frozen};
use crate::router::rpc::{Route, requests};
use crate::router::survey::{IndexPosition, SurveyedTask, Surveys, WorkIndex};
use crate::router::{CallResult, Tasks};
use xcron_core::features::overdue::assess::OverdueContext;
use xcron_core::features::overdue::expired::ExpiredFailures;
use xcron_core::features::overdue::findings::WorkSummary;
use xcron_core::op::Op;
use xcron_core::op::alert::AlertOp;
use xcron_core::release::Feature;
use xcron_core::secondary_index::{Facet, WITH_PERIOD};
use xcron_core::task::{Life, TaskState};
use xcron_storage::store::{GroupStore, StoreError};
use xcron_types::health::{FindingKind, HealthFinding};
use xcron_types::id::{DEFAULT, GroupId, Namespace, TaskId, TaskKey};

/// A health report reads an index of tasks with unfinished work (a `WorkIndex`) directly if it has up to about this
/// many tasks in the whole cluster. For a larger index it uses the latest background scan.
const DIRECT_READ_TASKS_MAX: usize = 2_048;
/// Maximum number of namespaces per group that are checked for a missing alert rule.
const NAMESPACES_MAX: usize = 128;
const PARENTS_AT_ONCE: usize = 16;
/// How long the health report waits for the groups. Groups that have not responded are reported as unknown.
const DEADLINE: Duration = Duration::from_secs(3);

/// The API's access to the overdue and failed runs that the health report lists.
pub trait HealthCalls: Send + Sync + 'static {
    /// Collects the overdue and failed work of `only_namespace`, or of all namespaces if it is `None`.
    fn work<'a>(&'a self, only_namespace: Option<&'a str>) -> BoxFuture<'a, WorkReport>;

    /// Marks as resolved the namespace's open failures (failed runs that still need attention) whose tasks have
    /// expired, and returns their number.
    fn resolve_expired<'a>(&'a self, namespace: &'a str) -> BoxFuture<'a, CallResult<u64>>;

    /// Returns the cluster state that is needed to decide whether a task is overdue, or `None` until this node has
    /// loaded the directory (the replicated cluster settings).
    fn overdue_context(&self, now_ms: u64) -> Option<OverdueContext>;
}

/// The overdue and failed work in one Raft group, or in the whole cluster. Nodes send the report as JSON, so that later
/// releases can add fields.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WorkReport {
    pub findings: Vec<HealthFinding>,
    /// The namespaces that have pending tasks.
    pub namespaces: BTreeSet<String>,
    /// Number of groups that have not responded, or whose new leader has not finished its first background scan for
    /// unfinished work.
    pub unknown_groups: usize,
    /// For each task that another one needs, its id and the finding to report if it is gone. Only in the report of one
    /// group, because the parent may be in another.
    #[serde(default)]
    parents: Vec<(String, HealthFinding)>,
}

requests! { |replicas, group|
    /// Reads a group's [`WorkReport`] as JSON. This request is sent even during a rolling upgrade: a leader on an older
    /// release rejects it, and the health report shows only that leader's groups as unknown.
    ReadWork(id: GroupId, only: Option<String>) -> String {
        wire: ([28, 3], [18, 3], Feature::Alerts),
        to: (Route::Leader, id),
        serve: serde_json::to_string(&replicas.work(group, only.as_deref()).await?).expect("plain structs always encode"),
    }
    CloseExpired(id: GroupId, namespace: String) -> u64 {
        wire: ([28, 4], [18, 4], Feature::Overdue),
        to: (Route::Write, id),
        serve: replicas.close_expired(group, namespace).await?,
    }
}

impl Router {
    pub fn surveys(&self) -> &Arc<Surveys> {
        &self.0.replicas.2
    }

    /// Returns the findings whose parent task no longer exists, or has lost its `period`. A parent is a task that
    /// another task waits for.
    ///
    /// Each item of `parents` has a parent's id, and the finding to report if that parent is gone.
    async fn find_gone_parents(&self, parents: Vec<(String, HealthFinding)>) -> CallResult<Vec<HealthFinding>> {
        // Group the findings by parent, so that each parent is read only once.
        let mut by_parent = BTreeMap::<TaskKey, (TaskId, Vec<HealthFinding>)>::new();
        for (parent, finding) in parents {
            if let Some(id) = parse_id_in_namespace_of(&finding, &parent) {
                let (_, findings) = by_parent.entry(id.key()).or_insert((id, Vec::new()));
                findings.push(finding);
            }
        }

        let reads = by_parent.into_values().map(async |(id, findings)| {
            let state = Tasks::stored_state(self, id).await?;
            let is_valid_parent = state.is_some_and(|state| is_live_with_period(&state));
            Ok(if is_valid_parent { Vec::new() } else { findings })
        });
        let reads: Vec<_> = reads.collect();
        stream::iter(reads).buffered(PARENTS_AT_ONCE).try_concat().await
    }
}

fn is_live_with_period(state: &TaskState) -> bool {
    // Only a task with a `period` has an active ledger.
    state.life != Life::Deleted && state.ledger.is_some()
}

/// Merges one group's report into the cluster's. The findings go to `summary`, which adds them up across groups.
fn merge_group_report(group_report: WorkReport, cluster_report: &mut WorkReport, summary: &mut WorkSummary) {
    // The cluster's report counts every group as unknown until it has sent a complete report.
    let is_complete = group_report.unknown_groups == 0;
    if is_complete {
        cluster_report.unknown_groups -= 1;
    }

    cluster_report.namespaces.extend(group_report.namespaces);
    cluster_report.parents.extend(group_report.parents);
    for finding in group_report.findings {
        summary.add(finding);
    }
}

impl HealthCalls for Router {
    /// Asks every group for its overdue and failed work, and merges the reports that arrive within `DEADLINE`.
    fn work<'a>(&'a self, only_namespace: Option<&'a str>) -> BoxFuture<'a, WorkReport> {
        Box::pin(async move {
            let group_count = usize::from(self.groups().count().get());
            let group_ids = self.groups().count().iter();

            // Every group counts as unknown until it has sent a complete report.
            let mut report = WorkReport {
                unknown_groups: group_count,
                ..WorkReport::default()
            };
            let mut summary = WorkSummary::default();

            let requests = group_ids.map(|group| ReadWork(group, only_namespace.map(str::to_owned)));
            let requests_at_once = group_count;
            let gathering = self.scatter(requests, requests_at_once, |_, json: String| {
                if let Ok(group_report) = serde_json::from_str::<WorkReport>(&json) {
                    merge_group_report(group_report, &mut report, &mut summary);
                }
            });
            // A timeout is no error: the groups that have not responded remain unknown.
            drop(tokio::time::timeout(DEADLINE, gathering).await);
            report.findings = summary.findings(only_namespace);

            // Report the tasks that wait for a parent task that is gone. The groups cannot check this themselves,
            // because the parent may be in another group.
            let parents = std::mem::take(&mut report.parents);
            match tokio::time::timeout(DEADLINE, self.find_gone_parents(parents)).await {
                Ok(Ok(findings)) => report.findings.extend(findings),
                // The parents could not be checked, so mark the report as incomplete.
                _ => report.unknown_groups = report.unknown_groups.max(1),
            }
            report
        })
    }

    fn resolve_expired<'a>(&'a self, namespace: &'a str) -> BoxFuture<'a, CallResult<u64>> {
        Box::pin(async move {
            let mut total = 0;
            self.ask_all(
                |group| CloseExpired(group, namespace.to_owned()),
                |_, count| total += count,
            )
            .await?;
            Ok(total)
        })
    }

    fn overdue_context(&self, now_ms: u64) -> Option<OverdueContext> {
        self.surveys().overdue_context(now_ms)
    }
}

/// The findings about one group, while they are gathered from its indexes and from the background scans.
#[derive(Default)]
struct GroupWork<'a> {
    /// The only namespace to report, if any.
    only_namespace: Option<&'a str>,
    /// The findings from the indexes that were short enough to read now.
    summary: WorkSummary,
    /// The findings from the last finished scans of the longer indexes.
    background_findings: Vec<HealthFinding>,
    /// Findings that `summary` or `background_findings` may already count.
    possible_duplicates: Vec<HealthFinding>,
    /// The id of each task that another one waits for, with the finding to report if it is gone.
    findings_if_parent_is_gone: Vec<(String, HealthFinding)>,
    /// Whether a long index has no finished scan yet, so that the totals are unknown.
    awaits_first_scan: bool,
}

impl GroupWork<'_> {
    fn add_background_scans(&mut self, surveys: &Surveys, group: GroupId, index: WorkIndex) {
        match surveys.findings(group, self.only_namespace, |survey| survey.complete.get(&index)) {
            Some(findings) => self.background_findings.extend(findings),
            None => self.awaits_first_scan = true,
        }

        if let Some(findings) = surveys.findings(group, self.only_namespace, |survey| survey.partial.get(&index)) {
            self.possible_duplicates.extend(findings);
        }
    }

    /// Adds the findings about a task that was found in `index`, such as its overdue or failed runs.
    ///
    /// `may_be_duplicate` means that another index entry or a background scan may report the same task. The findings
    /// then go to `possible_duplicates` instead of `summary`, so that they are not counted twice.
    fn add_task(&mut self, task: &SurveyedTask, index: WorkIndex, context: &OverdueContext, may_be_duplicate: bool) {
        if self.only_namespace.is_some() && task.namespace() != self.only_namespace {
            return;
        }

        let assessment = task.assess(context);
        // Only a task with a `period` can wait for parent tasks. Those may be in other groups, so the node that merges
        // the groups' reports checks whether they still exist.
        let is_index_of_period_tasks = index == WorkIndex::Facet(Facet::Label(WITH_PERIOD));
        if is_index_of_period_tasks {
            self.findings_if_parent_is_gone
                .extend(assessment.findings_if_parents_are_gone());
        }

        for finding in assessment.findings() {
            if may_be_duplicate {
                self.possible_duplicates.push(finding);
            } else {
                self.summary.add(finding);
            }
        }
    }

    /// Adds the findings of the leader's spot checks of single tasks in this minute and the previous one, ahead of the
    /// other possible duplicates.
    fn add_spot_check_findings(&mut self, surveys: &Surveys, group: GroupId) {
        for minute in 0..2 {
            if let Some(mut findings) =
                surveys.findings(group, self.only_namespace, |survey| survey.sighted.get(minute))
            {
                findings.retain(|finding| finding.task.is_some());
                self.possible_duplicates.splice(0..0, findings);
            }
        }
    }

    /// Reads up to `tasks_max` tasks from one of the group's indexes of unfinished work, and adds their findings.
    ///
    /// If the index has more tasks, also adds the findings of the leader's `background_scans`, which read all of it.
    async fn add_index(
        &mut self,
        group: &Group,
        index: WorkIndex,
        background_scans: &Surveys,
        context: &OverdueContext,
        tasks_max: usize,
    ) -> Result<(), StoreError> {
        let store = group.store();
        // The index of due times is read only up to the present. Include the present itself, because a retry that is
        // due right now may be its task's only entry.
        let due_before_ms = context.now_ms + 1;
        let (candidates, next_page) = index.read(store, &IndexPosition::default(), due_before_ms, tasks_max)?;
        let is_whole_index = next_page.is_none();
        if !is_whole_index {
            self.add_background_scans(background_scans, group.id(), index);
        }

        for candidate in candidates {
            if let Some(task) = SurveyedTask::read(store, candidate.key, context.now_ms).await? {
                // A task may have several index entries, of which only the first counts.
                let may_be_duplicate = !is_whole_index || !index.counts(candidate, &task);
                self.add_task(&task, index, context, may_be_duplicate);
            }
        }
        Ok(())
    }

    /// Moves `background_findings` and `possible_duplicates` into `summary`.
    ///
    /// Both lists can come from earlier scans and be out of date, so up to `tasks_max` tasks of each are reread first.
    async fn merge_rechecked_findings(
        &mut self,
        store: &GroupStore,
        context: &OverdueContext,
        tasks_max: usize,
    ) -> Result<(), StoreError> {
        let background_findings = std::mem::take(&mut self.background_findings);
        for finding in recheck_findings(store, context, background_findings, tasks_max).await? {
            self.summary.add(finding);
        }

        let possible_duplicates = std::mem::take(&mut self.possible_duplicates);
        for finding in recheck_findings(store, context, possible_duplicates, tasks_max).await? {
            // Unlike `add`, `add_sighting` does not count the task's runs again if the summary already includes them.
            self.summary.add_sighting(finding);
        }
        Ok(())
    }
}

impl Replicas {
    /// Reports the overdue and failed work in one group, of `only_namespace` or of all namespaces.
    ///
    /// To bound its cost, this reads only a limited number of tasks from each index. The rest is known from `surveys`,
    /// the results of the leader's background scans.
    async fn work(&self, group: &Group, only_namespace: Option<&str>) -> Result<WorkReport, Refusal> {
        let Self(parts, _, surveys) = self;
        let store = group.store();
        let group_count = self.count();
        let tasks_max = DIRECT_READ_TASKS_MAX.div_ceil(group_count);

        // Health reports read one group at a time, and the namespaces take turns.
        let _permit = surveys.readers.acquire(only_namespace.unwrap_or_default(), 1).await;
        // There is no context until this node has loaded the cluster's settings.
        let context = surveys.overdue_context(parts.clock.wall_ms()).ok_or(Refusal::Unknown)?;

        let mut work = GroupWork {
            only_namespace,
            ..GroupWork::default()
        };
        for index in WorkIndex::ALL {
            work.add_index(group, index, surveys, &context, tasks_max).await?;
        }
        work.add_spot_check_findings(surveys, group.id());
        work.merge_rechecked_findings(store, &context, tasks_max).await?;
        add_expired_failures(store, only_namespace, &mut work.summary).await?;

        // Listing the namespaces below reads the store without yielding, so let other async tasks run first.
        tokio::task::yield_now().await;
        Ok(WorkReport {
            findings: work.summary.findings(only_namespace),
            namespaces: namespaces_with_pending_tasks(store, only_namespace)?,
            // The group counts as unknown while the background scan that it needs has not finished once.
            unknown_groups: usize::from(work.awaits_first_scan),
            // Parent tasks may be in other groups, so the caller checks them, and reports the findings of missing ones.
            parents: work.findings_if_parent_is_gone,
        })
    }

    /// Marks the namespace's failures of expired tasks in one Raft group as resolved, and returns their number. The
    /// group can have several `ExpiredFailures` rows for one namespace after a restore into fewer groups.
    async fn close_expired(&self, group: &Group, namespace: &str) -> Result<u64, Refusal> {
        fail_if_frozen(group)?;
        let mut total = 0;
        for (row, expired) in alert_rows::<ExpiredFailures>(group.store(), namespace.as_bytes()).await? {
            // The scan is by prefix, so it also finds namespaces with longer names.
            if row.order == namespace.as_bytes() {
                self.propose(group, &Op::Alert(Box::new(AlertOp::ResolveExpired(row, expired.count))))
                    .await?;
                total += expired.count;
            }
        }
        Ok(total)
    }
}

/// Adds the open failures of tasks that have expired, which no index of tasks lists.
async fn add_expired_failures(
    store: &GroupStore,
    only_namespace: Option<&str>,
    summary: &mut WorkSummary,
) -> Result<(), StoreError> {
    let prefix = only_namespace.unwrap_or_default().as_bytes();
    for (row, expired) in alert_rows::<ExpiredFailures>(store, prefix).await? {
        let mut finding = HealthFinding::new(FindingKind::ExpiredFailures, str::from_utf8(&row.order).ok(), "");
        finding.count = expired.count;
        summary.add(finding);
    }
    Ok(())
}

/// Updates the findings of a background scan by rereading up to `limit` of their tasks, so that a fix shows immediately
/// instead of after the next scan.
async fn recheck_findings(
    store: &GroupStore,
    context: &OverdueContext,
    mut findings: Vec<HealthFinding>,
    limit: usize,
) -> Result<Vec<HealthFinding>, StoreError> {
    // Sort recurring tasks to the front, so that `limit` favours them. The report lists them first.
    findings.sort_by_key(|finding| !finding.recurring);
    let keys_to_reread: BTreeSet<TaskKey> = findings.iter().filter_map(task_key_of).take(limit).collect();

    // Replace the findings of those tasks with current ones.
    findings.retain(|finding| task_key_of(finding).is_none_or(|key| !keys_to_reread.contains(&key)));
    for key in keys_to_reread {
        if let Some(task) = SurveyedTask::read(store, key, context.now_ms).await? {
            findings.extend(task.assess(context).findings());
        }
    }
    Ok(findings)
}

fn task_key_of(finding: &HealthFinding) -> Option<TaskKey> {
    let id = parse_id_in_namespace_of(finding, finding.task.as_deref()?)?;
    Some(id.key())
}

/// Parses `id` as that of a task in the finding's namespace. Returns `None` if the finding has no namespace, or if the
/// namespace or id is invalid.
fn parse_id_in_namespace_of(finding: &HealthFinding, id: &str) -> Option<TaskId> {
    let namespace = Namespace::parse(finding.namespace.as_deref()?).ok()?;
    let id = TaskId::parse(id).ok()?;
    Some(id.within(&namespace))
}

/// Returns the first entry of the index of ids at or after `from`, or `None` at its end. If the scan gives up after
/// skipping many deleted entries, returns the one at which it has stopped.
fn seek_id(store: &GroupStore, from: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
    let any_prefix = "";
    let rows = store.with_ids_bounded(any_prefix, from, 1)?;
    let first_id = rows.found.into_iter().next().map(|(id, _)| id);
    Ok(first_id.or(rows.stopped_at))
}

/// Returns the namespaces that have pending tasks in the group. With `only_namespace`, considers only that one.
fn namespaces_with_pending_tasks(
    store: &GroupStore,
    only_namespace: Option<&str>,
) -> Result<BTreeSet<String>, StoreError> {
    let names = match only_namespace {
        Some(name) => vec![name.to_owned()],
        None => list_namespaces(store)?,
    };

    let mut with_tasks = BTreeSet::new();
    for name in names {
        if store.facet_count(Facet::pending(&name))?.tasks > 0 {
            with_tasks.insert(name);
        }
    }
    Ok(with_tasks)
}

/// Lists the default namespace and the namespaces in the group's index of task ids, up to `NAMESPACES_MAX` names.
///
/// The index has sorted entries of the form `namespace/id`, so reading one entry per namespace is enough.
fn list_namespaces(store: &GroupStore) -> Result<Vec<String>, StoreError> {
    // The index stores the default namespace with an empty name, so the scan would not find its real name.
    let mut names = vec![DEFAULT.to_owned()];
    let mut from = Vec::new();

    while names.len() < NAMESPACES_MAX {
        let Some(entry) = seek_id(store, &from)? else {
            break;
        };
        let name = entry.split(|byte| *byte == b'/').next().unwrap_or_default();
        names.push(String::from_utf8_lossy(name).into_owned());

        // Skip the rest of this namespace. In ASCII, "0" follows "/", so "shop0" sorts after every "shop/...".
        from = [name, b"0"].concat();
    }
    Ok(names)
}
