//! Turns the server's health report into rows for the overview, each with a link to the page where the problem can be
//! fixed. The server alone decides what counts as a problem.

use std::collections::BTreeMap;

use crate::fields::encoded;
use crate::findings::{Finding, Remedy, Severity, Subject};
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

/// Turns the findings of a health report into the overview's rows. Rows quote receivers' responses from `recent_runs`.
///
/// Each group of similar findings gets a limited number of rows. The group's last row stands in for the findings that
/// did not fit, as in "(and 12 more of other tasks)".
pub(crate) fn overview_rows(visit: &Visit, report: &HealthReport, recent_runs: &[Run]) -> Vec<Finding> {
    let mut rows = Vec::new();
    for group in group_similar_findings(report) {
        let row_count = group.len().min(rows_max(group[0]));
        let (shown, hidden) = group.split_at(row_count);
        let hidden_run_count = hidden.iter().map(|finding| finding.count).sum();

        for (index, finding) in shown.iter().enumerate() {
            let is_last = index + 1 == row_count;
            let hidden_runs = if is_last { hidden_run_count } else { 0 };
            rows.push(build_row(visit, finding, hidden_runs, recent_runs));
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
        let cause = if is_one_shot { root_cause(report, finding) } else { None };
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

/// Returns the root cause under which a finding about one-shot tasks is grouped.
///
/// The report lists only some tasks individually, and sums up the rest in findings without a `task`. Such a summary
/// takes the most common root cause of the similar tasks that are listed. Returns `None` if there are no such tasks.
fn root_cause<'r>(report: &'r HealthReport, finding: &'r HealthFinding) -> Option<RootCause<'r>> {
    let is_summary = finding.task.is_none();
    if !is_summary {
        return Some(RootCause::of(finding));
    }

    let mut task_counts = BTreeMap::<_, usize>::new();
    for other in &report.findings {
        let is_listed_one_shot = other.task.is_some() && !other.recurring;
        let is_similar = other.kind == finding.kind && other.namespace == finding.namespace;
        let has_matching_error = finding.reason.is_none() || other.reason == finding.reason;
        if is_listed_one_shot && is_similar && has_matching_error {
            *task_counts.entry(RootCause::of(other)).or_default() += 1;
        }
    }

    let (most_common, _) = task_counts.into_iter().max_by_key(|(_, count)| *count)?;
    Some(most_common)
}

/// Builds the overview's row for one finding of the health report. `hidden_runs` counts the runs of further tasks that
/// have no row of their own, and that this row stands in for.
fn build_row(visit: &Visit, finding: &HealthFinding, hidden_runs: u64, recent_runs: &[Run]) -> Finding {
    let other_namespace = finding.namespace.as_deref().filter(|name| *name != visit.namespace());

    let mut text = description(visit, finding, hidden_runs);
    if let Some(namespace) = other_namespace {
        text = visit.t("Namespace {}: {}").with(namespace).with(&text).into();
    }
    let (action_label, action) = suggested_action(visit, finding, hidden_runs, other_namespace);
    let mut row = Finding::new(severity(finding), text, action_label, action);

    // Task links and `recent_runs` cover only the namespace that the visitor is viewing.
    let task_in_view = match other_namespace {
        Some(_) => None,
        None => finding.task.as_deref(),
    };

    // Link the row to the task's page, unless the row suggests a command: then the task may have been deleted.
    if matches!(row.remedy, Remedy::Page(_)) {
        row.task = task_in_view.map(str::to_owned);
    }

    if finding.kind == FindingKind::Channel {
        let channel_error = finding.reason.as_ref();
        row.quote = channel_error.map(excerpt).unwrap_or_default();
    } else if let Some(task) = task_in_view {
        row.quote = quote_response(recent_runs, task, finding.reason.as_deref());
    }
    row
}

/// Returns an excerpt of the receiver's response to the first of `runs` that belongs to `task` and ended with `reason`.
/// Returns an empty string if there is none.
fn quote_response(runs: &[Run], task: &str, reason: Option<&str>) -> String {
    let run = runs
        .iter()
        .find(|run| run.task == task && run.reason.as_deref() == reason);
    let response = run.and_then(|run| run.excerpt.as_ref());
    response.map(excerpt).unwrap_or_default()
}

/// Chooses how prominently the overview shows a finding.
fn severity(finding: &HealthFinding) -> Severity {
    // A dead node, a full disk or a wrong clock is always critical, as it is on the cluster page.
    if let Some(problem) = &finding.problem
        && Subject::of(problem).is_faulty_node()
    {
        return Severity::Critical;
    }

    match (finding.severity, finding.kind) {
        (FindingSeverity::Critical, _) => Severity::Critical,
        // A broken alert channel counts as an error, because it hides other problems.
        (FindingSeverity::Unfinished, _) | (_, FindingKind::Channel) => Severity::Error,
        (FindingSeverity::Note, _) => Severity::Notice,
        _ => Severity::Warning,
    }
}

/// Describes a finding in the visitor's language and time zone. `hidden_runs` counts the runs of further tasks that
/// have no row of their own in the overview, so that the text can mention them.
fn description(visit: &Visit, finding: &HealthFinding, hidden_runs: u64) -> String {
    // The name of the affected channel, calendar or flow.
    let name = finding.name.as_deref().unwrap_or_default();

    match finding.kind {
        FindingKind::Overdue | FindingKind::OpenFailures | FindingKind::Retrying => {
            describe_unfinished_runs(visit, finding, hidden_runs)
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
        FindingKind::NoAlertRule => describe_missing_alert_rule(visit, finding),
        _ => {
            let Locale(language) = visit.locale;
            visit.times.localize_timestamps(&finding.text(language))
        }
    }
}

/// Suggests what to do about a finding. Returns a label, and a page to open or a command to run.
///
/// `hidden_runs` counts the runs of further tasks that the finding's row stands in for. `other_namespace` is the
/// finding's namespace, if the visitor is viewing a different one.
fn suggested_action(
    visit: &Visit,
    finding: &HealthFinding,
    hidden_runs: u64,
    other_namespace: Option<&str>,
) -> (Phrase<'static>, Remedy) {
    let name = finding.name.as_deref().unwrap_or_default();
    let task = finding.task.as_deref().unwrap_or_default();
    let cause = finding.cause.as_deref();
    let command_to_fill_in = || Remedy::Pattern(finding.command.clone().unwrap_or_default());

    let (label, path) = match finding.kind {
        FindingKind::Overdue | FindingKind::OpenFailures | FindingKind::Retrying => {
            // If the task was deleted or no longer has a `period`, only the CLI can show its old periods.
            let no_longer_has_periods = cause == Some("retired");
            if no_longer_has_periods {
                return (visit.t("To list its periods:"), command_to_fill_in());
            }
            link_to_unfinished_runs(visit, finding, hidden_runs)
        }
        FindingKind::ExpiredFailures => return (visit.t("Once the work is done, run:"), command_to_fill_in()),
        FindingKind::Channel if !name.is_empty() => (visit.t("Check the channel"), "/alerts".to_owned()),
        FindingKind::Calendar => (visit.t("Add holidays"), format!("/calendars/{}", encoded(name))),
        FindingKind::Flow if cause == Some("paused") => {
            (visit.t("Resume it"), format!("/flows?search={}", encoded(name)))
        }
        FindingKind::Flow => (visit.t("View the target"), format!("/flows?search={}", encoded(name))),
        FindingKind::Task | FindingKind::FinishedLate if !task.is_empty() => {
            (visit.t("See why"), format!("/tasks/{}", encoded(task)))
        }
        FindingKind::NoAlertRule => (visit.t("Set one up"), "/alerts".to_owned()),
        _ => return (visit.t("Refresh"), Remedy::Page(visit.link_to("/"))),
    };

    let link = match other_namespace {
        Some(namespace) if path.contains('?') => format!("{path}&namespace={namespace}"),
        Some(namespace) => format!("{path}?namespace={namespace}"),
        None => visit.link_to(path),
    };
    (label, Remedy::Page(link))
}

/// Chooses the page that best helps with a finding's unfinished runs, and returns a label and the page's path.
/// `hidden_runs` counts the runs of further tasks that the finding's row stands in for.
fn link_to_unfinished_runs(visit: &Visit, finding: &HealthFinding, hidden_runs: u64) -> (Phrase<'static>, String) {
    // If the row covers several tasks, prefer a page that can retry all their runs at once.
    if hidden_runs > 0 {
        if finding.kind == FindingKind::OpenFailures {
            return (visit.t("Review and retry"), "/failed".to_owned());
        }
        if finding.cause.as_deref() == Some("retrying") && visit.may(Scope::Write) {
            return (visit.t("Retry all…"), "/retry".to_owned());
        }
    }

    let task_page = format!("/tasks/{}", encoded(finding.task.as_deref().unwrap_or_default()));

    // A run's page shows its attempts, so link to it if the finding is about one run with a failed attempt.
    let has_failed_attempt = finding.reason.is_some();
    let is_single_run = finding.periods.is_empty() && finding.count == 1;
    match &finding.fire_id {
        Some(run) if has_failed_attempt && is_single_run => (visit.t("See why"), format!("{task_page}/runs/{run}")),
        Some(_) => (visit.t("See why"), task_page),
        None => (visit.t("View all"), "/runs".to_owned()),
    }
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
        "flow_paused" => visit.t("Flow paused").into(),
        "held" | "frozen" => visit.t("All runs are on hold").into(),
        "not_started" => visit.t("The due time passed without a run").into(),
        "earlier_period" => visit.t("Waiting for an earlier period").into(),
        "retired" => visit.t("The task was deleted, or no longer has periods").into(),
        "parent" => visit.reason("waiting_for_parent"),
        other => visit.reason(finding.reason.as_deref().unwrap_or(other)),
    }
}

/// Describes a task's overdue, failed or retrying runs in the visitor's language. `hidden_runs` counts the runs of
/// further tasks that have no row of their own, so that the text can mention them.
fn describe_unfinished_runs(visit: &Visit, finding: &HealthFinding, hidden_runs: u64) -> String {
    // For a transactional timer, `name` is the key that its application gave it.
    let task = finding.name.as_ref().or(finding.task.as_ref());
    let (Some(task), Some(oldest_due_at)) = (task, finding.since) else {
        // Fall back to the server's English text.
        return finding.message.clone();
    };
    let due = visit.times.absolute(oldest_due_at);

    let has_periods = !finding.periods.is_empty();
    let periods = list_periods(finding);

    // Each sentence ends with a placeholder for the cause, which is filled after the `match`.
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
    if hidden_runs == 0 {
        return sentence.into();
    }

    let summary = visit.t("{} (and {} more of other tasks)");
    summary.with(sentence).with(grouped(hidden_runs)).into()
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

    let text = visit.t("Calendar {} has no holidays after {}: only its weekend counts then.");
    text.with(name).with(visit.times.date(last_day)).into()
}
