//! The requests behind the health report: each group's leader says what work is unfinished there.

pub(super) mod namespaces;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};

use crate::peer::BoxFuture;
use crate::raft::Group;
use crate::router::alerts::alert_rows;
use crate::router::call::Router;
use crate::router::health::namespaces::{NamespaceSizes, namespaces_with_pending_tasks};
use crate::router::refusal::Refusal;
use crate::router::replica::{Replicas, fail_if_frozen};
use crate::router::rpc::{Route, requests};
use crate::router::survey::{IndexPosition, SurveyedTask, Surveys, WorkCandidate, WorkIndex};
use crate::router::{CallResult, Tasks};
use xcron_core::features::overdue::assess::{Assessment, OverdueContext};
use xcron_core::features::overdue::expired::ExpiredFailures;
use xcron_core::features::overdue::summary::WorkSummary;
use xcron_core::op::Op;
use xcron_core::op::alert::AlertOp;
use xcron_core::secondary_index::{IndexTerm, WITH_PERIOD};
use xcron_core::task::{Life, TaskState};
use xcron_storage::store::{GroupStore, StoreError};
use xcron_types::health::{FindingKind, HealthFinding};
use xcron_types::id::{GroupId, Namespace, TaskId, TaskKey};

/// A health report reads an index of tasks with unfinished work (a `WorkIndex`) directly if it has up to about this
/// many tasks in the whole cluster. For a larger index it uses the latest background scan.
const DIRECT_READ_TASKS_MAX: usize = 2_048;
const INDEX_OF_TASKS_WITH_PERIOD: WorkIndex = WorkIndex::IndexTerm(IndexTerm::Label(WITH_PERIOD));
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
    /// If a group is unknown only for some namespaces, their names. Only in the report of one group.
    #[serde(default)]
    unknown_namespaces: BTreeSet<String>,
}

requests! { |replicas, group|
    /// Reads a group's [`WorkReport`] as JSON.
    ReadWork(id: GroupId, only: Option<String>) -> String {
        wire: ([28, 3], [18, 3]),
        to: (Route::Leader, id),
        serve: serde_json::to_string(&replicas.report_work(group, only.as_deref()).await?).expect("plain structs always encode"),
    }
    CloseExpired(id: GroupId, namespace: String) -> u64 {
        wire: ([28, 4], [18, 4]),
        to: (Route::Write, id),
        serve: replicas.close_expired(group, namespace).await?,
    }
}

impl Router {
    pub fn surveys(&self) -> &Arc<Surveys> {
        &self.0.replicas.2
    }

    /// Asks every group for its overdue and failed work, and merges the reports that arrive within `DEADLINE`.
    async fn gather_group_reports(&self, only_namespace: Option<&str>) -> WorkReport {
        let group_count = self.task_group_count();
        let requests = self
            .task_group_ids()
            .map(|group| ReadWork(group, only_namespace.map(str::to_owned)));

        let mut merged = MergedReports::default();
        let requests_at_once = group_count;
        let gathering = self.scatter(requests, requests_at_once, |_, json: String| {
            if let Ok(group_report) = serde_json::from_str::<WorkReport>(&json) {
                merged.add(group_report);
            }
        });
        // A timeout is no error: every group without a complete, readable report counts as unknown.
        drop(tokio::time::timeout(DEADLINE, gathering).await);

        let mut findings = merged.summary.findings(only_namespace);
        for namespace in &merged.unknown_namespaces {
            let message = "Could not read all unfinished work: a new leader is still scanning it";
            findings.push(HealthFinding::new(FindingKind::Unknown, Some(namespace), message));
        }

        WorkReport {
            findings,
            unknown_namespaces: BTreeSet::new(),
            namespaces: merged.namespaces,
            unknown_groups: group_count - merged.complete_reports,
            // These are the tasks that other tasks wait for. The caller checks whether they still exist.
            parents: merged.parents,
        }
    }

    /// Checks the parent tasks in `report.parents`, and adds a finding for each task that waits for a parent that is
    /// gone. The groups cannot check this themselves, because a parent may be in another group.
    async fn add_findings_of_gone_parents(&self, report: &mut WorkReport) {
        let parents = std::mem::take(&mut report.parents);
        if let Ok(Ok(findings)) = tokio::time::timeout(DEADLINE, self.find_gone_parents(parents)).await {
            report.findings.extend(findings);
        } else {
            // The group of some parent has failed or has not responded in time, so at least one group is unknown.
            report.unknown_groups = report.unknown_groups.max(1);
        }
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

/// The reports of several groups, merged into one.
#[derive(Default)]
struct MergedReports {
    /// Adds up the findings across groups.
    summary: WorkSummary,
    namespaces: BTreeSet<String>,
    parents: Vec<(String, HealthFinding)>,
    unknown_namespaces: BTreeSet<String>,
    /// The number of groups that have read everything, except perhaps in `unknown_namespaces`.
    complete_reports: usize,
}

impl MergedReports {
    fn add(&mut self, group_report: WorkReport) {
        // A group reports itself as unknown until it has finished its first background scan.
        let is_complete = group_report.unknown_groups == 0 || !group_report.unknown_namespaces.is_empty();
        if is_complete {
            self.complete_reports += 1;
        }

        self.namespaces.extend(group_report.namespaces);
        self.unknown_namespaces.extend(group_report.unknown_namespaces);
        self.parents.extend(group_report.parents);
        for finding in group_report.findings {
            self.summary.add(finding);
        }
    }
}

impl HealthCalls for Router {
    /// Collects the overdue and failed work of the whole cluster, of `only_namespace` or of all namespaces.
    fn work<'a>(&'a self, only_namespace: Option<&'a str>) -> BoxFuture<'a, WorkReport> {
        Box::pin(async move {
            let mut report = self.gather_group_reports(only_namespace).await;
            self.add_findings_of_gone_parents(&mut report).await;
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

/// Builds the report on one group's overdue and failed work.
///
/// The group has several indexes of tasks with unfinished work. A short index is read directly. For a long one, the
/// report uses the results of the leader's background scans. Those lag, and a neighbour's backlog must not delay a
/// team's findings. So the report then reads all tasks of each small namespace, and the newest troubles of the others.
struct GroupReportBuilder<'a> {
    group: &'a Group,
    /// The only namespace to report, if any.
    only_namespace: Option<&'a str>,
    background_scans: &'a Surveys,
    context: &'a OverdueContext,
    /// Maximum number of tasks to read from one index, or to reread for one namespace's findings.
    tasks_max: usize,
    /// Empty unless an index is long.
    sizes: NamespaceSizes,
    gathered: GatheredFindings,
}

#[derive(Default)]
struct GatheredFindings {
    /// The findings that go into the report.
    summary: WorkSummary,
    /// The findings from the last finished scans of the long indexes, which are not in `summary` yet.
    from_background_scans: Vec<HealthFinding>,
    /// Findings that `summary` or `from_background_scans` may already count.
    possible_duplicates: Vec<HealthFinding>,
    /// The id of each task that another one waits for, with the finding to report if it is gone.
    parents_to_check: Vec<(String, HealthFinding)>,
    /// Whether a long index has no finished scan yet, so that the totals are unknown.
    awaits_first_scan: bool,
    /// Whether a long index of unfinished work was taken from a scan, which may have missed the newest work.
    may_lag: bool,
}

impl GroupReportBuilder<'_> {
    /// Gathers the group's findings, such as overdue or failed runs, and returns its report.
    async fn build(mut self) -> Result<WorkReport, StoreError> {
        // Read each index of unfinished work, up to `self.tasks_max` tasks.
        // Only the index of due times uses this bound. The `+ 1` includes the work that is due right now.
        let due_before_ms = self.context.now_ms + 1;
        let mut pages = Vec::new();
        for index in WorkIndex::scanned() {
            let (entries, next_page) = index.read(
                self.group.store(),
                &IndexPosition::default(),
                due_before_ms,
                self.tasks_max,
            )?;
            pages.push((index, entries, next_page.is_some()));
        }

        if pages.iter().any(|(.., is_long)| *is_long) {
            self.add_tasks_by_namespace().await?;
        }
        for (index, entries, is_long) in pages {
            self.add_index(index, entries, is_long).await?;
        }
        // Add what the leader has recently found by checking single tasks.
        self.add_spot_check_findings();

        // If an index was too long to read here, `add_index` has fetched the findings of the leader's background scan
        // of it. Add them now.
        self.merge_background_findings().await?;
        // The sources above overlap. Findings that may be duplicates were set aside, and are now added only if new.
        self.merge_possible_duplicates().await?;
        // Expired tasks are in none of those sources, so their failures cannot be duplicates.
        add_expired_failures(self.group.store(), self.only_namespace, &mut self.gathered.summary).await?;

        // The last step reads the store without yielding, so let other async tasks run first.
        tokio::task::yield_now().await;
        self.into_report()
    }

    fn into_report(self) -> Result<WorkReport, StoreError> {
        let gathered = self.gathered;
        let is_unknown = gathered.awaits_first_scan && self.sizes.large.as_ref().is_none_or(|large| !large.is_empty());

        let mut findings = gathered.summary.findings(self.only_namespace);
        for finding in &mut findings {
            let is_about_runs = matches!(finding.kind, FindingKind::Overdue | FindingKind::OpenFailures);
            finding.at_least = gathered.may_lag && is_about_runs && !self.sizes.is_small(finding.namespace.as_deref());
        }

        Ok(WorkReport {
            findings,
            namespaces: namespaces_with_pending_tasks(self.group.store(), self.only_namespace)?,
            // This group counts as unknown until the background scan that it needs has finished once.
            unknown_groups: usize::from(is_unknown),
            unknown_namespaces: self.sizes.large.filter(|_| is_unknown).unwrap_or_default(),
            parents: gathered.parents_to_check,
        })
    }

    /// Adds the exact findings of the small namespaces, and those of the other namespaces' newest unfinished tasks.
    async fn add_tasks_by_namespace(&mut self) -> Result<(), StoreError> {
        let store = self.group.store();
        let sizes = NamespaceSizes::read(store, self.only_namespace, self.tasks_max).await?;
        for key in sizes.small.values().flatten() {
            if let Some(task) = SurveyedTask::read(store, *key, self.context.now_ms).await? {
                let assessment = task.assess(self.context);
                self.note_parents_to_check(&assessment);
                for finding in assessment.findings() {
                    self.gathered.summary.add(finding);
                }
            }
        }
        self.sizes = sizes;

        for key in store.recently_unfinished(self.only_namespace) {
            if let Some(task) = SurveyedTask::read(store, key, self.context.now_ms).await? {
                self.gathered
                    .possible_duplicates
                    .extend(task.assess(self.context).findings());
            }
        }
        Ok(())
    }

    /// Adds the findings of `entries`, the first page of one of the group's indexes of unfinished work.
    /// If the index is longer, also fetches the findings of the leader's background scan of the whole index, which
    /// `build` merges later.
    async fn add_index(
        &mut self,
        index: WorkIndex,
        entries: Vec<WorkCandidate>,
        needs_background_scan: bool,
    ) -> Result<(), StoreError> {
        let store = self.group.store();
        let now_ms = self.context.now_ms;

        if needs_background_scan {
            self.fetch_background_findings(index);
            self.gathered.may_lag |= WorkIndex::ALL.contains(&index);
        }

        for entry in entries {
            if let Some(task) = SurveyedTask::read(store, entry.key, now_ms).await? {
                // The task may already be counted by the background scan, or at another of its index entries. If so,
                // `add_task` sets its findings aside, to be merged later without counting them twice.
                let may_be_duplicate = needs_background_scan || has_earlier_index_entry(&task, index, entry);
                self.add_task(&task, index, may_be_duplicate);
            }
        }
        Ok(())
    }

    /// Fetches the findings of the leader's last finished scan of `index`, and of its scan in progress. They are set
    /// aside, to be merged later.
    fn fetch_background_findings(&mut self, index: WorkIndex) {
        let scans = self.background_scans;
        let group = self.group.id();

        match scans.findings(group, self.only_namespace, |survey| survey.complete.get(&index)) {
            Some(findings) => self.gathered.from_background_scans.extend(findings),
            None => self.gathered.awaits_first_scan = true,
        }

        // The scan in progress covers the same tasks again.
        if let Some(findings) = scans.findings(group, self.only_namespace, |survey| survey.partial.get(&index)) {
            self.gathered.possible_duplicates.extend(findings);
        }
    }

    /// Adds the findings about a task that was found in `index`, such as its overdue or failed runs.
    ///
    /// `may_be_duplicate` means that the task may also be counted elsewhere. Its findings are then set aside, to be
    /// merged later without counting them twice.
    fn add_task(&mut self, task: &SurveyedTask, index: WorkIndex, may_be_duplicate: bool) {
        let is_unwanted = self.only_namespace.is_some() && task.namespace() != self.only_namespace;
        if is_unwanted || self.sizes.is_small(task.namespace()) {
            return;
        }

        let assessment = task.assess(self.context);
        // Only a task with a `period` can wait for parent tasks.
        if index == INDEX_OF_TASKS_WITH_PERIOD {
            self.note_parents_to_check(&assessment);
        }

        for finding in assessment.findings() {
            if may_be_duplicate {
                self.gathered.possible_duplicates.push(finding);
            } else {
                self.gathered.summary.add(finding);
            }
        }
    }

    /// Notes the parent tasks that the assessed task waits for, each with the finding to report if it is gone. A parent
    /// may be in another group, so only the node that merges the groups' reports can check that.
    fn note_parents_to_check(&mut self, assessment: &Assessment<'_>) {
        let parents_with_findings = assessment.findings_if_parents_are_gone();
        self.gathered.parents_to_check.extend(parents_with_findings);
    }

    /// Adds the findings of the leader's spot checks of single tasks in this minute and the previous one, ahead of the
    /// other possible duplicates.
    fn add_spot_check_findings(&mut self) {
        let scans = self.background_scans;
        let group = self.group.id();

        for minute in 0..2 {
            if let Some(mut findings) = scans.findings(group, self.only_namespace, |survey| survey.sighted.get(minute))
            {
                findings.retain(|finding| finding.task.is_some());
                self.gathered.possible_duplicates.splice(0..0, findings);
            }
        }
    }

    /// Moves the findings of the leader's finished background scans into the report's summary.
    async fn merge_background_findings(&mut self) -> Result<(), StoreError> {
        let findings = std::mem::take(&mut self.gathered.from_background_scans);
        for finding in self.refresh(findings).await? {
            self.gathered.summary.add(finding);
        }
        Ok(())
    }

    /// Moves the findings that may already be counted into the report's summary, without counting any run twice.
    async fn merge_possible_duplicates(&mut self) -> Result<(), StoreError> {
        let findings = std::mem::take(&mut self.gathered.possible_duplicates);
        for finding in self.refresh(findings).await? {
            add_unless_counted(&mut self.gathered.summary, finding);
        }
        Ok(())
    }

    /// Updates findings that may be out of date by rereading up to `self.tasks_max` tasks of each namespace. Drops the
    /// findings of small namespaces, which the summary already has in full.
    async fn refresh(&self, findings: Vec<HealthFinding>) -> Result<Vec<HealthFinding>, StoreError> {
        let mut by_namespace = BTreeMap::<_, Vec<_>>::new();
        for finding in findings {
            if !self.sizes.is_small(finding.namespace.as_deref()) {
                by_namespace.entry(finding.namespace.clone()).or_default().push(finding);
            }
        }

        let mut current = Vec::new();
        for findings in by_namespace.into_values() {
            current.extend(recheck_findings(self.group.store(), self.context, findings, self.tasks_max).await?);
        }
        Ok(current)
    }
}

/// Whether `task` has another index entry that comes before its `entry` in `index`. A task is counted only at its first
/// entry.
fn has_earlier_index_entry(task: &SurveyedTask, index: WorkIndex, entry: WorkCandidate) -> bool {
    let is_first_entry = index.counts(entry, task);
    !is_first_entry
}

/// Lists the finding's task in `summary`, without counting its runs again if the summary already includes them.
fn add_unless_counted(summary: &mut WorkSummary, finding: HealthFinding) {
    summary.add_sighting(finding);
}

impl Replicas {
    /// Reports the overdue and failed work in one group, of `only_namespace` or of all namespaces.
    async fn report_work(&self, group: &Group, only_namespace: Option<&str>) -> Result<WorkReport, Refusal> {
        // This is the state that all health reports share: scan results, a queue of readers, and the settings.
        let background_scans = self.background_scans();

        // This node reads only one group at a time for health reports. Waiting reports take turns by namespace, so that
        // one namespace cannot starve the others.
        let permits = 1;
        let _turn = background_scans
            .readers
            .acquire(only_namespace.unwrap_or_default(), permits)
            .await;
        // Whether a task is overdue depends on the cluster's settings, so fail until this node has loaded them.
        let context = background_scans
            .overdue_context(self.0.clock.wall_ms())
            .ok_or(Refusal::Unknown)?;

        let builder = GroupReportBuilder {
            group,
            only_namespace,
            background_scans,
            context: &context,
            tasks_max: self.direct_read_limit_per_group(),
            sizes: NamespaceSizes::default(),
            gathered: GatheredFindings::default(),
        };
        Ok(builder.build().await?)
    }

    /// Returns one group's share of `DIRECT_READ_TASKS_MAX`, which limits the cost of a health report.
    fn direct_read_limit_per_group(&self) -> usize {
        let groups_in_cluster = self.count();
        DIRECT_READ_TASKS_MAX.div_ceil(groups_in_cluster)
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

/// Updates `findings` from a background scan by rereading up to `limit` of the tasks that they name. A problem that has
/// been fixed then leaves the report immediately, instead of after the next scan.
async fn recheck_findings(
    store: &GroupStore,
    context: &OverdueContext,
    mut findings: Vec<HealthFinding>,
    limit: usize,
) -> Result<Vec<HealthFinding>, StoreError> {
    // Sort recurring tasks to the front, so that `limit` favours them. The report lists them first.
    findings.sort_by_key(|finding| !finding.recurring);
    let keys_to_reread: BTreeSet<TaskKey> = findings.iter().filter_map(task_key_of).take(limit).collect();

    // Replace the findings of those tasks with current ones. A finding that names no task is kept.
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
