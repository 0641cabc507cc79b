//! `/`: what needs attention, the last and the next 24 hours, and what is running.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use askama::Template;
use futures_util::future::{join, join4};
use tokio::time::timeout;

use crate::attention;
use crate::charts::Chart;
use crate::error::PageError;
use crate::fields::with_parameter;
use crate::findings::{self, ProblemRow, Remedy, Severity, Subject};
use crate::format::{percent, title_of};
use crate::host::ACCEPTS_RECENT;
use crate::list::{self, List, add_distinct};
use crate::visit::{PageResult, Visit};
use xcron_types::cluster::ClusterStatus;
use xcron_types::health::{FindingSeverity, HealthFinding, HealthReport};
use xcron_types::runs::{Run, RunFilter, Stats, StatsQuery};
use xcron_types::tasks::{Filter, KindFilter, ListOrder};
use xcron_types::tokens::Scope;
use xcron_types::v1::TaskInfo;

const JOBS: usize = 6;
const SCHEDULES: usize = 4;
const TIMERS: usize = 2;
/// Maximum number of other namespaces that are named as needing attention.
const OTHER_NAMESPACES: usize = 5;
/// How long a read may take. It waits seconds for a group without a leader, and the news of that must not wait.
const READ_TIMEOUT: Duration = Duration::from_secs(4);
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Template)]
#[template(path = "overview.html")]
struct Overview<'a> {
    v: &'a Visit,
    cluster: Option<ClusterStatus>,
    findings: Vec<ProblemRow>,
    /// `None`: it could not be read, as for the next two.
    stats: Option<Stats>,
    running: Option<List<TaskInfo>>,
    upcoming: Option<Vec<TaskInfo>>,
    /// Whether the namespace is known to have no task. Retrying and paused tasks are in none of the lists above.
    has_no_tasks: bool,
}

/// Reads what it can in time, and remembers whether that was everything.
struct Reader<'a> {
    v: &'a Visit,
    has_gaps: AtomicBool,
}

impl Reader<'_> {
    async fn read<T, E>(&self, reading: impl IntoFuture<Output = Result<T, E>>) -> Option<T> {
        let is_leaderless = self
            .v
            .cluster_activity
            .iter()
            .any(|activity| activity.groups_without_leader > 0);
        let read = timeout(
            if is_leaderless {
                LEADERLESS_TIMEOUT
            } else {
                READ_TIMEOUT
            },
            reading,
        )
        .await
        .ok()
        .and_then(Result::ok);
        self.has_gaps.fetch_or(read.is_none(), Ordering::Relaxed);
        read
    }

    async fn list<T>(&self, reading: impl Future<Output = Result<List<T>, PageError>>) -> Option<List<T>> {
        let list = self.read(reading).await?;
        self.has_gaps.fetch_or(!list.incomplete.is_empty(), Ordering::Relaxed);
        Some(list)
    }

    /// The first `count` tasks of this kind that are due.
    async fn next_due(&self, kind: KindFilter, count: usize) -> Option<Vec<TaskInfo>> {
        let filter = Filter {
            kind: Some(kind),
            order: Some(ListOrder::Due),
            ..Filter::default()
        };
        let request = self.v.in_namespace(self.v.api.tasks().list().query(&filter));
        let list = self.list(list::tasks(request.page_size(count), None, count)).await?;
        Some(list.entries)
    }

    async fn finds_no_task(&self) -> bool {
        let request = self.v.in_namespace(self.v.api.tasks().list()).page_size(1);
        let tasks = self.list(list::tasks(request, None, 1)).await;
        tasks.is_some_and(|tasks| tasks.entries.is_empty())
    }

    /// The first tasks with this health. An order reads several groups at once, but only so many tasks.
    async fn with_health(&self, health: &str, count: usize) -> Option<List<TaskInfo>> {
        let request = self.v.in_namespace(self.v.api.tasks().list());
        let request = request.param("health", health).page_size(count);
        self.list(async {
            match list::tasks(request.clone().param("order", "name"), None, count).await {
                Err(error) if error.status.is_client_error() => list::tasks(request, None, count).await,
                sorted => sorted,
            }
        })
        .await
    }

    /// The health report, and the latest runs that show what the receivers said.
    async fn health(&self) -> Option<(HealthReport, Vec<Run>)> {
        let v = self.v;
        // The report covers every namespace that the visitor may see, so the page is never green beside another team's failure.
        let request = v.api.health_report().header("cache-control", ACCEPTS_RECENT);
        let report = timeout(READ_TIMEOUT, request).await.ok()?.ok()?;
        let mut runs = Vec::new();
        if report.findings.iter().any(|finding| finding.task.is_some()) {
            let latest = |name, value| {
                self.read(
                    v.in_namespace(v.api.list_runs(&RunFilter::default()))
                        .param(name, value),
                )
            };
            let (failed, retrying) = join(latest("verdict", "failed"), latest("status", "retrying")).await;
            runs.extend(retrying.into_iter().chain(failed).flat_map(|page| page.runs));
        }
        Some((report, runs))
    }
}

/// The first few schedules and timers. Millions of timers must not bury the schedules.
fn upcoming(mut schedules: Vec<TaskInfo>, timers: Vec<TaskInfo>, running: &[TaskInfo]) -> Vec<TaskInfo> {
    // Among very many schedules, the list by due time omits those whose next run waits for the running one.
    let has_next_run = |task: &&TaskInfo| {
        task.definition.schedule.is_recurring() && task.paused.is_none() && task.next_start().is_some()
    };
    add_distinct(&mut schedules, running.iter().filter(has_next_run).cloned().collect());
    schedules.sort_by_key(TaskInfo::next_start);
    schedules.truncate(SCHEDULES);

    let mut tasks = schedules;
    tasks.extend(timers.into_iter().take(TIMERS));
    tasks.sort_by_key(TaskInfo::next_start);
    tasks
}

impl Overview<'_> {
    /// Nothing is scheduled, and nothing has run.
    fn is_new(&self) -> bool {
        let has_no_runs =
            (self.stats.as_ref()).is_some_and(|stats| stats.total == xcron_types::runs::VerdictCounts::default());
        has_no_runs && self.has_no_tasks
    }

    fn tone(&self) -> &'static str {
        match self.findings.first().map(|finding| finding.severity) {
            Some(Severity::Critical | Severity::Error) => "bad",
            Some(Severity::Warning) => "warn",
            Some(Severity::Notice) | None => "good",
        }
    }

    fn problems(&self) -> usize {
        self.findings
            .iter()
            .filter(|finding| finding.severity < Severity::Notice)
            .count()
    }
}

pub(crate) async fn page(v: Arc<Visit>) -> PageResult {
    v.who.as_ref().map_err(Clone::clone)?;
    check_namespace(&v).await?;
    let reader = Reader {
        v: &v,
        has_gaps: AtomicBool::new(false),
    };
    let cluster = async {
        // A denied request would appear in the audit log.
        v.has_cluster_wide_access().then_some(())?;
        v.api.cluster().param("cached", true).await.ok()
    };
    let stats = v.in_namespace(v.api.stats(&StatsQuery::default())).param("step", "30m");
    let (cluster, (stats, running), (schedules, timers), health) = Box::pin(join4(
        cluster,
        join(reader.read(stats), reader.with_health("running", JOBS)),
        join(
            reader.next_due(KindFilter::Periodic, SCHEDULES),
            reader.next_due(KindFilter::OneShot, TIMERS),
        ),
        reader.health(),
    ))
    .await;

    let running_tasks = running.as_ref().map_or_default(|list| list.entries.as_slice());
    let upcoming = schedules
        .zip(timers)
        .map(|(schedules, timers)| upcoming(schedules, timers, running_tasks));
    let has_no_tasks = upcoming.as_ref().is_some_and(Vec::is_empty) && Box::pin(reader.finds_no_task()).await;

    let mut findings: Vec<ProblemRow> = cluster
        .iter()
        .flat_map(|status| findings::of_cluster(&v, status))
        .collect();
    let lacks_report = health.is_none();
    if let Some((mut report, runs)) = health {
        // The rows above word some of the cluster's problems together with their remedies.
        report.findings.retain(|finding| !has_row(&findings, finding));
        if v.fields.given("namespace").is_some() {
            findings.extend(take_other_namespaces(&v, &mut report));
        }
        findings.extend(attention::overview_rows(&v, &report, &runs));
    }
    if lacks_report || reader.has_gaps.into_inner() || stats.iter().any(|stats| !stats.incomplete.is_empty()) {
        let what = v.t("Some data could not be loaded, so this page may be missing problems.");
        findings.push(ProblemRow::new(
            Severity::Warning,
            what,
            v.t("Refresh"),
            Remedy::Page(v.link_to("/")),
        ));
    }
    findings.sort_by_key(|finding| finding.severity);
    Ok(v.show(
        v.t("Overview"),
        &Overview {
            v: &v,
            cluster,
            findings,
            stats,
            running,
            upcoming,
            has_no_tasks,
        },
    ))
}

/// Removes the findings of other namespaces from `report`, because their figures are not those of the chosen one.
/// Returns a row for each of them that has a problem, so that the page is not green beside it.
fn take_other_namespaces(visit: &Visit, report: &mut HealthReport) -> Vec<ProblemRow> {
    let is_foreign =
        |finding: &mut HealthFinding| finding.namespace.as_ref().is_some_and(|name| name != visit.namespace());

    let mut troubled = BTreeSet::new();
    for finding in report.findings.extract_if(.., is_foreign) {
        if finding.severity != FindingSeverity::Note {
            troubled.extend(finding.namespace);
        }
    }

    let row = |name: String| {
        let overview = Remedy::Page(with_parameter("/", "namespace", &name));
        let text = visit.t("Namespace {} needs attention.").with(name);
        ProblemRow::new(Severity::Warning, text, visit.t("See why"), overview)
    };
    troubled.into_iter().take(OTHER_NAMESPACES).map(row).collect()
}

fn has_row(rows: &[ProblemRow], finding: &HealthFinding) -> bool {
    let subject = finding.problem.as_deref().map(Subject::of);
    subject.is_some() && rows.iter().any(|row| row.subject == subject)
}

/// An invalid or forbidden namespace is an error, not a gap.
async fn check_namespace(v: &Visit) -> Result<(), PageError> {
    if v.fields.given("namespace").is_none() {
        return Ok(());
    }
    match timeout(READ_TIMEOUT, v.in_namespace(v.api.list_flows())).await {
        Ok(Err(error)) => Some(PageError::from(error)).filter(|error| error.status.is_client_error()),
        _ => None,
    }
    .map_or(Ok(()), Err)
}
