//! Turns the server's health report into rows for the overview, each with a link to the page where the problem can be
//! fixed. The server alone decides what counts as a problem.

use std::collections::BTreeMap;

use crate::fields::encoded;
use crate::findings::{ProblemRow, Remedy, Severity, Subject};
use crate::format::{excerpt, grouped};
use crate::language::Locale;
use crate::visit::Visit;
use xcron_types::health::{FindingKind, FindingSeverity, HealthFinding, HealthReport};
use xcron_types::json::Date;
use xcron_types::language::Phrase;
use xcron_types::runs::Run;
use xcron_types::tokens::Scope;

/// Maximum number of rows per namespace and kind of finding. The last row summarises any further tasks.
const ROWS_MAX: usize = 5;

/// What went wrong with a one-shot task. Findings with equal values are grouped on the overview.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct RootCause<'r> {
    /// Why the oldest affected run is unfinished, such as `retrying`.
    state: Option<&'r str>,
    /// How the last attempt ended, such as `http_503`.
    last_error: Option<&'r str>,
}

impl<'r> RootCause<'r> {
    fn of(finding: &'r HealthFinding) -> Self {
        Self {
            state: finding.cause.as_deref(),
            last_error: finding.reason.as_deref(),
        }
    }
}

/// The runs of the findings that have no row of their own.
#[derive(Clone, Copy, Default)]
struct OmittedRuns {
    count: u64,
    is_lower_bound: bool,
}

impl OmittedRuns {
    fn of(findings: &[&HealthFinding]) -> Self {
        Self {
            count: findings.iter().map(|finding| finding.count).sum(),
            is_lower_bound: findings.iter().any(|finding| finding.at_least),
        }
    }

    fn text(self) -> String {
        grouped(self.count) + if self.is_lower_bound { "+" } else { "" }
    }
}

/// What the overview suggests doing about a finding.
struct Suggestion {
    label: Phrase<'static>,
    remedy: Remedy,
}

/// A link to a page of the dashboard. The path does not select a namespace yet.
struct PageLink {
    label: Phrase<'static>,
    path: String,
}

impl PageLink {
    fn new(label: Phrase<'static>, path: impl Into<String>) -> Self {
        let path = path.into();
        Self { label, path }
    }
}

/// Turns the findings of a health report into the overview's rows. A row about a task also quotes the response to its
/// callback, if `recent_runs` has it.
///
/// Each group of similar findings gets a limited number of rows. The group's last row stands in for the findings that
/// did not fit, as in "(and 12 more of other tasks)".
pub(crate) fn overview_rows(visit: &Visit, report: &HealthReport, recent_runs: &[Run]) -> Vec<ProblemRow> {
    let mut rows = Vec::new();
    for group in group_similar_findings(report) {
        let row_count = group.len().min(rows_max(group[0]));
        let (shown, hidden) = group.split_at(row_count);

        for (index, finding) in shown.iter().enumerate() {
            let is_last = index + 1 == row_count;
            let omitted_runs = if is_last {
                OmittedRuns::of(hidden)
            } else {
                OmittedRuns::default()
            };
            rows.push(build_row(visit, finding, omitted_runs, recent_runs));
        }
    }
    rows
}

/// Groups the report's findings by kind and namespace. Findings about one-shot tasks are also grouped by root cause,
/// and come after those about recurring tasks.
fn group_similar_findings(report: &HealthReport) -> impl Iterator<Item = Vec<&HealthFinding>> {
    let mut groups = BTreeMap::<_, Vec<&HealthFinding>>::new();
    for finding in &report.findings {
        if repeats_open_failure(report, finding) {
            continue;
        }

        let is_one_shot = !finding.recurring;
        let cause = if is_one_shot { root_cause(finding) } else { None };
        let key = (is_one_shot, finding.kind, &finding.namespace, cause);
        groups.entry(key).or_default().push(finding);
    }
    groups.into_values()
}

/// The number of rows for a group of findings that begins with `first`.
fn rows_max(first: &HealthFinding) -> usize {
    match first.kind {
        // These have no runs that one row could summarise, and each needs its own repair.
        FindingKind::Cluster | FindingKind::Node => usize::MAX,
        // One-shot tasks usually fail in large numbers for one reason, so all with the same cause share one row.
        kind if !first.recurring && first.count > 0 && kind != FindingKind::Channel => 1,
        _ => ROWS_MAX,
    }
}

/// The health report lists a failed period both as an open failure and as overdue, but the period needs only one row.
fn repeats_open_failure(report: &HealthReport, finding: &HealthFinding) -> bool {
    if finding.kind != FindingKind::Overdue || finding.periods.is_empty() {
        return false;
    }

    report.findings.iter().any(|other| {
        let is_same_task = other.namespace == finding.namespace && other.task == finding.task;
        let has_same_periods = other.count == finding.count && other.periods == finding.periods;
        other.kind == FindingKind::OpenFailures && is_same_task && has_same_periods
    })
}

/// Returns the root cause under which a finding about one-shot tasks is grouped. A finding without a `task` sums up the
/// tasks with that cause that the report does not list.
fn root_cause(finding: &HealthFinding) -> Option<RootCause<'_>> {
    let is_about_runs = matches!(
        finding.kind,
        FindingKind::Overdue | FindingKind::OpenFailures | FindingKind::Retrying
    );
    (is_about_runs || finding.task.is_some()).then(|| RootCause::of(finding))
}

/// Builds the overview's row for one finding of the health report.
///
/// The overview has no room for every finding. If similar ones are omitted after this row, `omitted_runs` counts their
/// runs, and the row's text ends like "(and 12 more of other tasks)".
fn build_row(visit: &Visit, finding: &HealthFinding, omitted_runs: OmittedRuns, recent_runs: &[Run]) -> ProblemRow {
    let mut text = description(visit, finding, omitted_runs);
    if let Some(namespace) = other_namespace(visit, finding) {
        text = visit.t("Namespace {}: {}").with(namespace).with(&text).into();
    }

    let covers_several_tasks = omitted_runs.count > 0 || finding.task.is_none();
    let suggestion = suggest_remedy(visit, finding, covers_several_tasks);

    let mut row = ProblemRow::new(severity(finding), text, suggestion.label, suggestion.remedy);
    row.task = task_to_link_to(visit, finding, &row.remedy).map(str::to_owned);
    row.quote = quote_error(visit, finding, recent_runs);
    row
}

/// Returns the finding's namespace, unless it is the one that the visitor is viewing.
fn other_namespace<'f>(visit: &Visit, finding: &'f HealthFinding) -> Option<&'f str> {
    finding.namespace.as_deref().filter(|name| *name != visit.namespace())
}

/// Returns the id of the finding's task, if the task is in the namespace that the visitor is viewing.
fn task_in_viewed_namespace<'f>(visit: &Visit, finding: &'f HealthFinding) -> Option<&'f str> {
    match other_namespace(visit, finding) {
        Some(_) => None,
        None => finding.task.as_deref(),
    }
}

/// Returns the id of the task whose page opens when the visitor clicks the text of a finding's row.
fn task_to_link_to<'f>(visit: &Visit, finding: &'f HealthFinding, remedy: &Remedy) -> Option<&'f str> {
    match remedy {
        Remedy::Page(_) => task_in_viewed_namespace(visit, finding),
        // The overview suggests a CLI command only for tasks that may have been deleted, and so may have no page.
        Remedy::Command(_) | Remedy::Pattern(_) => None,
    }
}

/// Returns an excerpt of the error behind a finding: an alert channel's latest error, or a receiver's response in
/// `recent_runs`. Returns an empty string if none is known.
fn quote_error(visit: &Visit, finding: &HealthFinding, recent_runs: &[Run]) -> String {
    let last_error = finding.reason.as_deref();
    if finding.kind == FindingKind::Channel {
        return last_error.map_or_default(excerpt);
    }

    // `recent_runs` covers only the namespace that the visitor is viewing.
    match task_in_viewed_namespace(visit, finding) {
        Some(task) => quote_response(recent_runs, task, last_error),
        None => String::new(),
    }
}

/// Returns an excerpt of the receiver's response to the first of `runs` that belongs to `task` and ended with `reason`.
/// Returns an empty string if there is none.
fn quote_response(runs: &[Run], task: &str, reason: Option<&str>) -> String {
    let run = runs
        .iter()
        .find(|run| run.task == task && run.reason.as_deref() == reason);
    let response = run.and_then(|run| run.excerpt.as_ref());
    response.map_or_default(excerpt)
}

/// Chooses how prominently the overview shows a finding.
fn severity(finding: &HealthFinding) -> Severity {
    // A dead node, a full disk or a wrong clock is always critical, as it is on the cluster page.
    if let Some(problem) = &finding.problem
        && Subject::of(problem).is_faulty_node()
    {
        return Severity::Critical;
    }

    match finding.severity {
        FindingSeverity::Critical => Severity::Critical,
        // The server rates a finding as `Unfinished` if runs are overdue, have failed or are at risk.
        FindingSeverity::Unfinished => Severity::Error,
        // A broken alert channel is at least an error, because it hides other problems.
        _ if finding.kind == FindingKind::Channel => Severity::Error,
        FindingSeverity::Note => Severity::Notice,
        _ => Severity::Warning,
    }
}

/// Describes a finding in the visitor's language and time zone. `omitted_runs` counts the runs of further tasks that
/// have no row of their own in the overview, so that the text can mention them.
fn description(visit: &Visit, finding: &HealthFinding, omitted_runs: OmittedRuns) -> String {
    // The name of the affected channel, calendar or flow.
    let name = finding.name.as_deref().unwrap_or_default();

    match finding.kind {
        FindingKind::Overdue | FindingKind::OpenFailures | FindingKind::Retrying => {
            describe_unfinished_runs(visit, finding, omitted_runs)
        }
        FindingKind::ExpiredFailures => {
            let text = visit.t("Failed runs whose tasks have expired unresolved: {}");
            text.with(grouped(finding.count)).into()
        }
        FindingKind::Channel if !name.is_empty() => visit.t("Alerts are not reaching channel {}.").with(name).into(),
        FindingKind::Calendar => describe_expiring_calendar(visit, finding, name),
        FindingKind::Flow if finding.cause.as_deref() == Some("paused") => {
            visit.t("{} is paused: its callbacks are queued.").with(name).into()
        }
        FindingKind::Flow => visit.t("{} is not responding to callbacks.").with(name).into(),
        FindingKind::LostWork => describe_lost_work(visit, finding),
        FindingKind::NoAlertRule => describe_missing_alert_rule(visit, finding),
        _ => {
            // The dashboard has no wording of its own for the other kinds, so it shows the server's text.
            let Locale(language) = visit.locale;
            visit.times.localize_timestamps(&finding.text(language))
        }
    }
}

/// Suggests what to do about a problem in the health report: run a CLI command, open a page, or else just refresh the
/// overview.
///
/// `covers_several_tasks` is true if the finding's row also summarises similar findings about other tasks.
fn suggest_remedy(visit: &Visit, finding: &HealthFinding, covers_several_tasks: bool) -> Suggestion {
    if let Some(suggestion) = suggest_command(visit, finding) {
        return suggestion;
    }

    match link_to_helpful_page(visit, finding, covers_several_tasks) {
        Some(link) => Suggestion {
            label: link.label,
            remedy: Remedy::Page(url_in_namespace_of(visit, finding, link.path)),
        },
        None => Suggestion {
            label: visit.t("Refresh"),
            remedy: Remedy::Page(visit.link_to("/")),
        },
    }
}

/// Suggests the finding's CLI command for two problems that have no dashboard page: retired periods, and failures of
/// expired tasks. Returns `None` for any other finding.
fn suggest_command(visit: &Visit, finding: &HealthFinding) -> Option<Suggestion> {
    // A period is the day, week or month that a run processes. A task's periods are "retired" once the task is
    // deleted, or no longer has a `period` setting.
    let has_retired_periods = finding.cause.as_deref() == Some("retired");

    let label = match finding.kind {
        FindingKind::Overdue | FindingKind::OpenFailures | FindingKind::Retrying if has_retired_periods => {
            visit.t("To list its periods:")
        }
        // The tasks of these failures were removed at the end of their retention.
        FindingKind::ExpiredFailures => visit.t("Once the work is done, run:"),
        _ => return None,
    };

    // A `Pattern` is shown without a copy button, because the visitor has to fill in its placeholders first.
    let command_with_placeholders = finding.command.clone().unwrap_or_default();
    let remedy = Remedy::Pattern(command_with_placeholders);
    Some(Suggestion { label, remedy })
}

/// Chooses the page on which the visitor can investigate or fix a finding. Returns `None` if there is no such page.
fn link_to_helpful_page(visit: &Visit, finding: &HealthFinding, covers_several_tasks: bool) -> Option<PageLink> {
    // The name of the affected channel, calendar or flow.
    let name = finding.name.as_deref().unwrap_or_default();
    let task = finding.task.as_deref().unwrap_or_default();

    let link = match finding.kind {
        FindingKind::Overdue | FindingKind::OpenFailures | FindingKind::Retrying => {
            link_to_unfinished_runs(visit, finding, covers_several_tasks)
        }
        FindingKind::Channel if !name.is_empty() => PageLink::new(visit.t("Check the channel"), "/alerts"),
        FindingKind::Calendar => PageLink::new(visit.t("Add holidays"), format!("/calendars/{}", encoded(name))),
        FindingKind::Flow if finding.cause.as_deref() == Some("paused") => {
            PageLink::new(visit.t("Resume it"), format!("/flows?search={}", encoded(name)))
        }
        FindingKind::Flow => PageLink::new(visit.t("View the target"), format!("/flows?search={}", encoded(name))),
        FindingKind::LostWork => PageLink::new(visit.t("See why"), format!("/tasks/{}", encoded(name))),
        FindingKind::Task | FindingKind::FinishedLate if !task.is_empty() => {
            PageLink::new(visit.t("See why"), format!("/tasks/{}", encoded(task)))
        }
        FindingKind::NoAlertRule => PageLink::new(visit.t("Set one up"), "/alerts"),
        _ => return None,
    };
    Some(link)
}

/// Turns `path` into a URL that opens the page in the finding's namespace, even if the visitor is viewing another one.
fn url_in_namespace_of(visit: &Visit, finding: &HealthFinding, path: String) -> String {
    match other_namespace(visit, finding) {
        Some(namespace) if path.contains('?') => format!("{path}&namespace={namespace}"),
        Some(namespace) => format!("{path}?namespace={namespace}"),
        None => visit.link_to(path),
    }
}

/// Chooses the page that best helps with a finding's overdue, failed or retrying runs.
fn link_to_unfinished_runs(visit: &Visit, finding: &HealthFinding, covers_several_tasks: bool) -> PageLink {
    // If the overview's row covers several tasks, prefer a page that can retry all their runs at once.
    if covers_several_tasks {
        if finding.kind == FindingKind::OpenFailures {
            return PageLink::new(visit.t("Review and retry"), "/failed");
        }
        // `cause` says why the oldest run is unfinished. Even an overdue run may be waiting for its next attempt.
        let is_waiting_for_retry = finding.cause.as_deref() == Some("retrying");
        if is_waiting_for_retry && visit.may(Scope::Write) {
            return PageLink::new(visit.t("Retry all…"), "/retry");
        }
    }

    let task_page = format!("/tasks/{}", encoded(finding.task.as_deref().unwrap_or_default()));
    // `fire_id` is the id of the oldest affected run. A finding that sums up several tasks has none.
    match &finding.fire_id {
        Some(run_id) if is_single_run_with_error(finding) => {
            PageLink::new(visit.t("See why"), format!("{task_page}/runs/{run_id}"))
        }
        Some(_) => PageLink::new(visit.t("See why"), task_page),
        None => PageLink::new(visit.t("View all"), "/runs"),
    }
}

/// Whether a finding is about exactly one run, and that run has a failed attempt to show.
fn is_single_run_with_error(finding: &HealthFinding) -> bool {
    // `count` is a number of periods if the finding lists any, and otherwise a number of runs.
    let is_single_run = finding.periods.is_empty() && finding.count == 1;
    // `reason` says how the last attempt ended, such as `http_503`.
    let has_failed_attempt = finding.reason.is_some();
    is_single_run && has_failed_attempt
}

fn describe_lost_work(visit: &Visit, finding: &HealthFinding) -> String {
    let text = if finding.cause.as_deref() == Some("skipped") {
        visit.t("Skipped runs of {}: {}")
    } else {
        visit.t("Dropped result notifications of {}: {}")
    };
    let first_task = finding.name.as_deref().unwrap_or_default();
    let others = if finding.recurring || finding.count == 1 {
        ""
    } else {
        ", …"
    };
    text.with(format!("{first_task}{others}"))
        .with(grouped(finding.count))
        .into()
}

fn describe_missing_alert_rule(visit: &Visit, finding: &HealthFinding) -> String {
    let text = match finding.cause.as_deref() {
        Some("cluster") => {
            visit.t("No alert rule covers the cluster, so nobody is told about a dead node or a full disk.")
        }
        Some(_) => visit.t("No alert rule reports some overdue work, so nobody is told."),
        None => visit.t("There is no alert rule, so nobody is told about failed or overdue work."),
    };
    text.into()
}

/// Says why the finding's work is unfinished.
fn cause_text(visit: &Visit, finding: &HealthFinding) -> String {
    match finding.cause.as_deref().unwrap_or_default() {
        "redriving" => visit.t("The retry has not succeeded yet").into(),
        "queued" => visit.t("Waiting behind other runs").into(),
        "running" => visit.t("Running").into(),
        "calendar_ended" => visit.t("Calendar ended").into(),
        "flow_paused" => visit.t("Flow paused").into(),
        "held" | "frozen" => visit.t("All runs are on hold").into(),
        "not_started" => visit.t("The due time passed without a run").into(),
        "earlier_period" => visit.t("Waiting for an earlier period").into(),
        "retired" => visit.t("The task was deleted, or no longer has periods").into(),
        "parent" => visit.reason("waiting_for_parent"),
        other => visit.reason(finding.reason.as_deref().unwrap_or(other)),
    }
}

/// Describes a task's overdue, failed or retrying runs in the visitor's language. `omitted_runs` counts the runs of
/// further tasks that have no row of their own, so that the text can mention them.
fn describe_unfinished_runs(visit: &Visit, finding: &HealthFinding, omitted_runs: OmittedRuns) -> String {
    if finding.task.is_none() && !finding.recurring {
        return describe_unlisted_runs(visit, finding, omitted_runs);
    }

    // Prefer the name that an application has given the task, if any, to its id.
    let task = finding.name.as_ref().or(finding.task.as_ref());
    let (Some(task), Some(oldest_due_at)) = (task, finding.since) else {
        // Fall back to the server's English text.
        return finding.message.clone();
    };
    let due = visit.times.absolute(oldest_due_at);

    // A task with a `period` setting processes one day, week or month per run. The text then names those periods.
    let has_periods = !finding.periods.is_empty();
    let periods = list_periods(finding);

    // Each `with` fills the next `{}`. The last `{}` of every sentence is the cause, which is filled after the `match`.
    let sentence = match finding.kind {
        FindingKind::Retrying => visit.t("A run of {} is being retried: {}").with(task),
        FindingKind::Overdue if has_periods => visit
            .t("{} is overdue for {}, due {}: {}")
            .with(task)
            .with(periods)
            .with(due),
        FindingKind::Overdue => visit.t("{} is overdue, due {}: {}").with(task).with(due),
        // The remaining kind is `OpenFailures`.
        _ if has_periods => visit.t("{} has open periods, {}: {}").with(task).with(periods),
        _ if finding.count == 1 => visit.t("A run of {} failed: {}").with(task),
        _ => visit
            .t("{} runs of {} failed: {}")
            .with(grouped(finding.count))
            .with(task),
    };
    let sentence = sentence.with(cause_text(visit, finding));
    if omitted_runs.count == 0 {
        return sentence.into();
    }

    let summary = visit.t("{} (and {} more of other tasks)");
    summary.with(sentence).with(omitted_runs.text()).into()
}

/// Describes the runs of one-shot tasks with a cause of which the report lists no example.
fn describe_unlisted_runs(visit: &Visit, summary: &HealthFinding, mut runs: OmittedRuns) -> String {
    runs.count += summary.count;
    runs.is_lower_bound |= summary.at_least;

    let cause = if summary.cause.is_some() {
        cause_text(visit, summary)
    } else {
        visit.t("Various causes").into()
    };
    let text = match summary.kind {
        FindingKind::Retrying => visit.t("Further runs that are being retried: {} ({})"),
        FindingKind::Overdue => visit.t("Further overdue runs: {} ({})"),
        _ => visit.t("Further failed runs: {} ({})"),
    };
    text.with(runs.text()).with(cause).into()
}

/// Joins the labels of a finding's periods with commas. Adds an ellipsis if the finding counts more than it lists.
fn list_periods(finding: &HealthFinding) -> String {
    let mut periods = finding.periods.join(", ");
    if finding.count > finding.periods.len() as u64 {
        periods.push_str(", …");
    }
    periods
}

fn describe_expiring_calendar(visit: &Visit, finding: &HealthFinding, name: &str) -> String {
    let last_day = finding
        .since
        .and_then(|at| at.to_string().get(..10)?.parse::<Date>().ok());
    let Some(Date(last_day)) = last_day else {
        return finding.message.clone();
    };

    let text = visit.t("Calendar {} has no holidays after {}. Add the later ones.");
    text.with(name).with(visit.times.date(last_day)).into()
}
