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
use crate::router::replica::{Replicas, unless_frozen};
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
use xcron_core::task::Life;
use xcron_storage::store::{GroupStore, StoreError};
use xcron_types::health::{FindingKind, HealthFinding};
use xcron_types::id::{DEFAULT, GroupId, Namespace, TaskId, TaskKey};

/// A health report reads an index of tasks with unfinished work (a `WorkIndex`) directly if it has up to about this
/// many tasks in the whole cluster. For a larger index it uses the latest background scan.
const FRESH_TASKS: usize = 2_048;
/// Maximum number of namespaces per group that are checked for a missing alert rule.
const NAMESPACES_MAX: usize = 128;
const PARENTS_AT_ONCE: usize = 16;
/// How long the health report waits for the groups. Groups that have not responded are reported as unknown.
const DEADLINE: Duration = Duration::from_secs(3);

/// The API's access to the overdue and failed runs that the health report lists.
pub trait HealthCalls: Send + Sync + 'static {
    /// Collects the overdue and failed work of the namespace `only`, or of all namespaces if it is `None`.
    fn work<'a>(&'a self, only: Option<&'a str>) -> BoxFuture<'a, WorkReport>;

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

    /// Returns the findings of those `parents` that do not exist, or have no `period`. Reads each parent once.
    async fn find_gone_parents(&self, parents: Vec<(String, HealthFinding)>) -> CallResult<Vec<HealthFinding>> {
        let mut by_parent = BTreeMap::<TaskKey, (TaskId, Vec<HealthFinding>)>::new();
        for (parent, finding) in parents {
            let namespace = finding.namespace.as_deref().map(Namespace::parse);
            if let (Ok(id), Some(Ok(namespace))) = (TaskId::parse(&parent), namespace) {
                let id = id.within(&namespace);
                by_parent.entry(id.key()).or_insert((id, Vec::new())).1.push(finding);
            }
        }

        let reads = by_parent.into_values().map(async |(id, findings)| {
            let state = Tasks::stored_state(self, id).await?;
            let exists = state.is_some_and(|state| state.life != Life::Deleted && state.ledger.is_some());
            Ok(if exists { Vec::new() } else { findings })
        });
        let reads: Vec<_> = reads.collect();
        stream::iter(reads).buffered(PARENTS_AT_ONCE).try_concat().await
    }
}

impl HealthCalls for Router {
    fn work<'a>(&'a self, only: Option<&'a str>) -> BoxFuture<'a, WorkReport> {
        Box::pin(async move {
            let (count, mut summary) = (self.groups().count(), WorkSummary::default());
            let mut all = WorkReport {
                unknown_groups: count.get().into(),
                ..WorkReport::default()
            };
            let requests = count.iter().map(|group| ReadWork(group, only.map(str::to_owned)));
            let asking = self.scatter(requests, count.get().into(), |_, json: String| {
                let Ok(part) = serde_json::from_str::<WorkReport>(&json) else {
                    return;
                };
                all.unknown_groups -= usize::from(part.unknown_groups == 0);
                all.namespaces.extend(part.namespaces);
                all.parents.extend(part.parents);
                part.findings.into_iter().for_each(|finding| summary.add(finding));
            });
            drop(tokio::time::timeout(DEADLINE, asking).await);

            all.findings = summary.findings(only);
            let parents = std::mem::take(&mut all.parents);
            match tokio::time::timeout(DEADLINE, self.find_gone_parents(parents)).await {
                Ok(Ok(gone)) => all.findings.extend(gone),
                _ => all.unknown_groups = all.unknown_groups.max(1),
            }
            all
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

impl Replicas {
    async fn work(&self, group: &Group, only: Option<&str>) -> Result<WorkReport, Refusal> {
        let (surveys, store, limit) = (&self.2, group.store(), FRESH_TASKS.div_ceil(self.count()));
        let _reading = surveys.readers.acquire(only.unwrap_or_default(), 1).await;
        let context = surveys
            .overdue_context(self.0.clock.wall_ms())
            .ok_or(Refusal::Unknown)?;
        let (mut summary, mut is_counting) = (WorkSummary::default(), false);
        let (mut counted, mut sighted) = (Vec::new(), Vec::new());
        let mut parents = Vec::new();
        for index in WorkIndex::ALL {
            // Read up to and including `now_ms`. While a failed run is being retried, its task may be found only
            // through the retry's entry in the due index, and that entry can be due right now.
            let (candidates, next) = index.read(store, &IndexPosition::default(), context.now_ms + 1, limit)?;
            if next.is_some() {
                let complete = surveys.findings(group.id(), only, |survey| survey.complete.get(&index));
                is_counting |= complete.is_none();
                counted.extend(complete.into_iter().flatten());
                sighted.extend(
                    surveys
                        .findings(group.id(), only, |survey| survey.partial.get(&index))
                        .into_iter()
                        .flatten(),
                );
            }
            for candidate in candidates {
                let Some(task) = SurveyedTask::read(store, candidate.key, context.now_ms).await? else {
                    continue;
                };
                if only.is_some() && task.namespace() != only {
                    continue;
                }
                let assessment = task.assess(&context);
                if index == WorkIndex::Facet(Facet::Label(WITH_PERIOD)) {
                    parents.extend(assessment.findings_if_parents_are_gone());
                }

                let findings = assessment.findings();
                if next.is_none() && index.counts(candidate, &task) {
                    for finding in findings {
                        summary.add(finding);
                    }
                } else {
                    sighted.extend(findings);
                }
            }
        }
        for minute in 0..2 {
            let found = surveys.findings(group.id(), only, |survey| survey.sighted.get(minute));
            sighted.splice(
                0..0,
                found.into_iter().flatten().filter(|finding| finding.task.is_some()),
            );
        }
        refresh(store, &context, counted, limit)
            .await?
            .into_iter()
            .for_each(|finding| summary.add(finding));
        refresh(store, &context, sighted, limit)
            .await?
            .into_iter()
            .for_each(|finding| summary.add_sighting(finding));
        add_expired_failures(store, only, &mut summary).await?;
        tokio::task::yield_now().await;
        Ok(WorkReport {
            findings: summary.findings(only),
            namespaces: namespaces(store, only)?,
            unknown_groups: is_counting.into(),
            parents,
        })
    }

    /// Marks the namespace's failures of expired tasks in one Raft group as resolved, and returns their number. The
    /// group can have several `ExpiredFailures` rows for one namespace after a restore into fewer groups.
    async fn close_expired(&self, group: &Group, namespace: &str) -> Result<u64, Refusal> {
        unless_frozen(group)?;
        let mut total = 0;
        for (row, expired) in alert_rows::<ExpiredFailures>(group.store(), namespace.as_bytes()).await? {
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
    only: Option<&str>,
    summary: &mut WorkSummary,
) -> Result<(), StoreError> {
    for (row, expired) in alert_rows::<ExpiredFailures>(store, only.unwrap_or_default().as_bytes()).await? {
        let mut finding = HealthFinding::new(FindingKind::ExpiredFailures, str::from_utf8(&row.order).ok(), "");
        finding.count = expired.count;
        summary.add(finding);
    }
    Ok(())
}

/// Updates the findings of a background scan by rereading up to `limit` of their tasks, so that a fix shows immediately
/// instead of after the next scan.
async fn refresh(
    store: &GroupStore,
    context: &OverdueContext,
    mut old: Vec<HealthFinding>,
    limit: usize,
) -> Result<Vec<HealthFinding>, StoreError> {
    let key_of = |finding: &HealthFinding| {
        let namespace = Namespace::parse(finding.namespace.as_deref()?).ok()?;
        Some(TaskId::parse(finding.task.as_deref()?).ok()?.within(&namespace).key())
    };
    old.sort_by_key(|finding| !finding.recurring);
    let keys: BTreeSet<_> = old.iter().filter_map(key_of).take(limit).collect();
    old.retain(|finding| key_of(finding).is_none_or(|key| !keys.contains(&key)));
    for key in keys {
        let task = SurveyedTask::read(store, key, context.now_ms).await?;
        old.extend(task.iter().flat_map(|task| task.assess(context).findings()));
    }
    Ok(old)
}

/// The namespaces with pending tasks. The index of ids is sorted by namespace, so the search reads only one row per
/// namespace.
fn namespaces(store: &GroupStore, only: Option<&str>) -> Result<BTreeSet<String>, StoreError> {
    let mut names = vec![only.unwrap_or(DEFAULT).to_owned()];
    let mut next = only.is_none().then(Vec::new);
    while let Some(from) = next.take().filter(|_| names.len() < NAMESPACES_MAX) {
        let rows = store.with_ids_bounded("", &from, 1)?;
        if let Some(id) = rows.found.into_iter().next().map(|(id, _)| id).or(rows.stopped_at) {
            let name = id.split(|byte| *byte == b'/').next().unwrap_or_default();
            // Skip to the next namespace: in ASCII, "0" comes right after the "/" that ends a namespace's name.
            next = Some([name, b"0"].concat());
            names.push(String::from_utf8_lossy(name).into_owned());
        }
    }
    let mut with_tasks = BTreeSet::new();
    for name in names {
        if store.facet_count(Facet::pending(&name))?.tasks > 0 {
            with_tasks.insert(name);
        }
    }
    Ok(with_tasks)
}
