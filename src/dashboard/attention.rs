//! Turns the server's health report into rows for the overview, each with a link to the page where the problem can be
//! fixed. The server alone decides what counts as a problem.

use std::collections::BTreeMap;

use crate::fields::encoded;
use crate::findings::{Finding, Remedy, Severity, Subject};
use crate::format::{excerpt, grouped};
use crate::visit::Visit;
use xcron_types::health::{FindingKind, FindingSeverity, HealthFinding, HealthReport};
use xcron_types::json::Date;
use xcron_types::language::Phrase;
use xcron_types::runs::Run;
use xcron_types::tokens::Scope;

/// Maximum number of rows per namespace and kind of finding. The last row summarises any further tasks.
const ROWS_MAX: usize = 5;

/// Builds the overview's rows from a health report. `runs` are recent runs in the visitor's namespace, from which the
/// receivers' responses are quoted.
pub(crate) fn of_report(visit: &Visit, report: &HealthReport, runs: &[Run]) -> Vec<Finding> {
    // Group similar findings. Recurring tasks come first, because `false` sorts before `true`.
    let mut groups = BTreeMap::<_, Vec<&HealthFinding>>::new();
    for finding in &report.findings {
        if !repeats_open_failure(report, finding) {
            let is_one_shot = !finding.recurring;
            let cause = shared_cause(report, finding);
            let key = (is_one_shot, finding.kind, &finding.namespace, cause);
            groups.entry(key).or_default().push(finding);
        }
    }

    // Each group gets a limited number of rows. Its last row also counts the runs of the findings that got none.
    let mut rows = Vec::new();
    for findings in groups.into_values() {
        let row_count = findings.len().min(rows_max(findings[0]));
        let (shown, summarised) = findings.split_at(row_count);
        let summarised_runs = summarised.iter().map(|finding| finding.count).sum();

        for (index, finding) in shown.iter().enumerate() {
            let is_last = index + 1 == row_count;
            let other_runs = if is_last { summarised_runs } else { 0 };
            rows.push(row(visit, finding, other_runs, runs));
        }
    }
    rows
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

/// Returns the key by which health findings about one-shot tasks share a row on the overview: their cause and reason.
/// `None` for a recurring task.
///
/// A summary of unnamed tasks has no cause, so it joins the most common one among the named tasks that fit its reason.
/// If none fits, the summary gets its own row.
fn shared_cause<'r>(report: &'r HealthReport, finding: &'r HealthFinding) -> Option<[&'r Option<String>; 2]> {
    if finding.recurring {
        return None;
    }
    if finding.task.is_some() {
        return Some([&finding.cause, &finding.reason]);
    }

    let mut tasks_by_cause = BTreeMap::<_, usize>::new();
    for other in &report.findings {
        let is_named_one_shot = other.task.is_some() && !other.recurring;
        let is_alike = other.kind == finding.kind && other.namespace == finding.namespace;
        let fits_reason = finding.reason.is_none() || other.reason == finding.reason;
        if is_named_one_shot && is_alike && fits_reason {
            *tasks_by_cause.entry([&other.cause, &other.reason]).or_default() += 1;
        }
    }

    let (most_common, _) = tasks_by_cause.into_iter().max_by_key(|(_, tasks)| *tasks)?;
    Some(most_common)
}

/// Converts a `HealthFinding` from the server into a row of the overview, which the dashboard calls a `Finding`.
///
/// `other_runs` is the number of other tasks' runs that the row also summarises. If one of the recent `runs` has the
/// same task and reason, the row quotes the receiver's response.
fn row(visit: &Visit, finding: &HealthFinding, other_runs: u64, runs: &[Run]) -> Finding {
    let other_namespace = finding.namespace.as_deref().filter(|name| *name != visit.namespace());
    let text = description(visit, finding, other_runs);
    let (action_label, action) = suggested_action(visit, finding, other_runs, other_namespace);
    let mut row = Finding::new(severity(finding), text, action_label, action);

    // The recent runs, and the link to a task, exist only for the visitor's own namespace.
    let mut quote = None;
    if let Some(namespace) = other_namespace {
        let row_text = &row.what;
        row.what = visit.t("Namespace {}: {}").with(namespace).with(row_text).into();
    } else if let Some(task) = &finding.task {
        let run = runs
            .iter()
            .find(|run| run.task == *task && run.reason == finding.reason);
        quote = run.and_then(|run| run.excerpt.as_ref());

        // Setting `task` links the row to the task's page. A row that suggests a command may be about a deleted task.
        if matches!(row.remedy, Remedy::Page(_)) {
            row.task = Some(task.clone());
        }
    }

    if finding.kind == FindingKind::Channel {
        quote = finding.reason.as_ref();
    }
    row.quote = quote.map(excerpt).unwrap_or_default();
    row
}

/// Chooses how prominently the overview shows a finding. A broken alert channel is at least an error.
fn severity(finding: &HealthFinding) -> Severity {
    // A faulty node looks the same here as on the cluster's page.
    if let Some(problem) = &finding.problem
        && Subject::of(problem).is_faulty_node()
    {
        return Severity::Critical;
    }

    match (finding.severity, finding.kind) {
        (FindingSeverity::Critical, _) => Severity::Critical,
        (FindingSeverity::Unfinished, _) | (_, FindingKind::Channel) => Severity::Error,
        (FindingSeverity::Note, _) => Severity::Notice,
        _ => Severity::Warning,
    }
}

/// Words a finding in the visitor's language and time zone. `other_runs` counts the runs of other tasks that have no
/// row of their own in the overview, and that this text must therefore mention.
fn description(visit: &Visit, finding: &HealthFinding, other_runs: u64) -> String {
    let name = finding.name.as_deref().unwrap_or_default();

    match finding.kind {
        FindingKind::Overdue | FindingKind::OpenFailures | FindingKind::Retrying => {
            describe_unfinished_runs(visit, finding, other_runs)
        }
        FindingKind::ExpiredFailures => {
            let text = visit.t("Failed runs whose tasks have expired unresolved: {}");
            text.with(grouped(finding.count)).into()
        }
        FindingKind::Channel if !name.is_empty() => visit.t("Alerts are not reaching channel {}.").with(name).into(),
        FindingKind::Calendar => about_calendar(visit, finding, name),
        FindingKind::Flow if finding.cause.as_deref() == Some("paused") => {
            visit.t("{} is paused: its callbacks are queued.").with(name).into()
        }
        FindingKind::Flow => visit.t("{} is not responding to callbacks.").with(name).into(),
        FindingKind::NoAlertRule => about_rules(visit, finding),
        _ => visit.times.localize_timestamps(&finding.text(visit.locale.0)),
    }
}

/// Returns the label of a finding's suggested action, and that action: a page to open or a command to run. `other_runs`
/// counts the runs of other tasks that share the row. `other_namespace` is the finding's namespace if it differs from
/// the visitor's.
fn suggested_action(
    visit: &Visit,
    finding: &HealthFinding,
    other_runs: u64,
    other_namespace: Option<&str>,
) -> (Phrase<'static>, Remedy) {
    let name = finding.name.as_deref().unwrap_or_default();
    let task = finding.task.as_deref().unwrap_or_default();
    let cause = finding.cause.as_deref();
    // `Remedy::Pattern` displays a shell command in which the visitor may have to fill in placeholders.
    let show_command = || Remedy::Pattern(finding.command.clone().unwrap_or_default());

    let (label, path) = match finding.kind {
        FindingKind::Overdue | FindingKind::OpenFailures | FindingKind::Retrying => {
            // "retired" means that the task was deleted or has lost its `period`, so no page shows its periods.
            if cause == Some("retired") {
                return (visit.t("To list its periods:"), show_command());
            }
            link_to_unfinished_runs(visit, finding, other_runs)
        }
        FindingKind::ExpiredFailures => return (visit.t("Once the work is done, run:"), show_command()),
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

/// Returns the label and the path of the best page for a health finding's unfinished runs. If its row also stands for
/// `other_runs` of further tasks, a page that can retry them all is preferred, where there is one.
///
/// The finding's `cause` is the state that its runs are in, and `reason` is the error of the last attempt.
fn link_to_unfinished_runs(visit: &Visit, finding: &HealthFinding, other_runs: u64) -> (Phrase<'static>, String) {
    if other_runs > 0 {
        if finding.kind == FindingKind::OpenFailures {
            return (visit.t("Review and retry"), "/failed".to_owned());
        }
        if finding.cause.as_deref() == Some("retrying") && visit.may(Scope::Write) {
            return (visit.t("Retry all…"), "/retry".to_owned());
        }
    }

    let task_page = format!("/tasks/{}", encoded(finding.task.as_deref().unwrap_or_default()));

    // A run's own page explains the finding only if an attempt has gone wrong, which `reason` then describes.
    let is_single_failed_run = finding.reason.is_some() && finding.periods.is_empty() && finding.count == 1;
    match &finding.fire_id {
        Some(run) if is_single_failed_run => (visit.t("See why"), format!("{task_page}/runs/{run}")),
        Some(_) => (visit.t("See why"), task_page),
        None => (visit.t("View all"), "/runs".to_owned()),
    }
}

fn about_rules(visit: &Visit, finding: &HealthFinding) -> String {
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

/// Describes a task's overdue, failed or retrying runs in the visitor's language. `other_runs` counts the runs of other
/// tasks that share the row.
fn describe_unfinished_runs(visit: &Visit, finding: &HealthFinding, other_runs: u64) -> String {
    let task = finding.name.as_ref().or(finding.task.as_ref());
    let (Some(task), Some(since)) = (task, finding.since) else {
        return finding.message.clone();
    };
    let due = visit.times.absolute(since);

    let has_periods = !finding.periods.is_empty();
    let mut periods = finding.periods.join(", ");
    if finding.count > finding.periods.len() as u64 {
        periods.push_str(", …");
    }

    // The last placeholder of each sentence is for the cause.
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
    if other_runs == 0 {
        return sentence.into();
    }

    let summary = visit.t("{} (and {} more of other tasks)");
    summary.with(sentence).with(grouped(other_runs)).into()
}

fn about_calendar(visit: &Visit, finding: &HealthFinding, name: &str) -> String {
    let last_day = finding
        .since
        .and_then(|at| at.to_string().get(..10)?.parse::<Date>().ok());
    let Some(Date(last_day)) = last_day else {
        return finding.message.clone();
    };

    let text = visit.t("Calendar {} has no holidays after {}: only its weekend counts then.");
    text.with(name).with(visit.times.date(last_day)).into()
}
